//! Decides the options of the mirror that a failback creates or reuses (pure).

use super::manage::filter_of;
use super::waiting::summary;
use super::{Overview, TopicView};
use crate::schema::mirror::{CLEANUP_KEYS, Mirror, MirrorOptions, MirroredTopic, NameFilter, TopicState};

/// The topics of a failback, and the mirrors that it starts from.
pub(super) struct Reversal<'a> {
    /// The name of the reverse mirror.
    pub(super) name: &'a str,
    pub(super) existing: Option<&'a MirrorOptions>,
    /// The mirrors and topics of the other cluster whose source is this one.
    pub(super) theirs: &'a Overview,
    /// The other cluster's topics that this run reverses, or that an earlier one has reversed.
    pub(super) copies: Vec<&'a TopicView>,
    /// Those that this run reverses.
    pub(super) pending: Vec<&'a TopicView>,
    pub(super) is_whole: bool,
}

impl Reversal<'_> {
    /// The options to store, and the warnings. `copy_acls` is left to the comparison of the ACLs.
    pub(super) fn options(&self) -> Result<(MirrorOptions, Vec<String>), String> {
        assert!(!self.copies.is_empty(), "a filter without names would select every topic");
        let mut warnings = Vec::new();
        let (topics, groups) = (self.topics(&mut warnings)?, self.groups(&mut warnings)?);
        let mut options = match self.existing {
            Some(existing) => {
                let mut merged = existing.clone();
                widen(&mut merged.topics, topics);
                merged
            }
            None => MirrorOptions { topics, groups, ..MirrorOptions::default() },
        };
        // Following the other cluster's log start would delete the records that it never copied.
        options.keep_deleted |= self.pending.iter().any(|it| may_lack_old_records(self.theirs, &it.topic));
        Ok((options, warnings))
    }

    fn topics(&self, warnings: &mut Vec<String>) -> Result<NameFilter, String> {
        let by_name = filter_of(&names_of(&self.copies));
        // After a partial failback the original selection would conflict with the remaining topics.
        if !self.is_whole {
            return Ok(by_name);
        }
        let originals: Vec<_> = self.copies.iter().map(|it| original(self.theirs, &it.topic)).collect();
        if let Some(Mirror { name, .. }) = originals.iter().flatten().find(|it| it.new_topics.is_some()) {
            return Err(format!(
                "Mirror {name} of the other cluster still copies new topics from this one, so the two mirrors would copy each \
                 other's changes. Run `ottla mirror promote {name}` or `ottla mirror failover {name}` there without --topics first"
            ));
        }
        let filters: Option<Vec<_>> = originals.into_iter().map(|it| Some(&it?.options.topics)).collect();
        Ok(filters.and_then(union).unwrap_or_else(|| {
            if self.existing.is_none_or(|it| !it.topics.include.is_empty()) {
                warnings.push(format!(
                    "The failback selects its topics by name, because an original mirror is deleted or the originals exclude \
                     different topics. To copy new topics of the other cluster too, run `ottla mirror alter {} --topics PATTERNS`",
                    self.name
                ));
            }
            by_name
        }))
    }

    /// A wider filter would overwrite the offsets and ACLs of this cluster's own groups, and a narrower one would leave groups behind.
    fn groups(&self, warnings: &mut Vec<String>) -> Result<NameFilter, String> {
        let fallback = self.existing.map(|it| it.groups.clone()).unwrap_or_default();
        let mut filters = Vec::from_iter(self.existing.map(|it| (format!("{} here", self.name), &it.groups)));
        for TopicView { topic, .. } in self.pending.iter().copied() {
            let known = original_options(self.theirs, topic).map(|it| &it.groups);
            let filter = (format!("{} in the other cluster", topic.mirror), known.unwrap_or(&fallback));
            if filters.contains(&filter) {
                continue;
            }
            filters.push(filter);
            if known.is_none() && fallback == NameFilter::default() {
                warnings.push(format!(
                    "Mirror {} is deleted, so its group filter is unknown, and mirror {1} overwrites the offsets of every group \
                     that reads these topics in both clusters. To prevent that, first run `ottla mirror create {1}` with --groups \
                     or --exclude-groups, and with a --topics pattern that matches no topic",
                    topic.mirror, self.name
                ));
            }
        }
        if filters.windows(2).any(|it| it[0].1 != it[1].1) {
            return Err(format!(
                "These mirrors select different groups: {}. Run one failback for each original mirror, with --topics and a mirror \
                 name of its own. Then select new topics with `ottla mirror alter NAME --topics PATTERNS`",
                summary(&Vec::from_iter(filters.into_iter().map(|it| it.0)))
            ));
        }
        Ok(filters.first().map_or(&fallback, |it| it.1).clone())
    }

    /// True if a mirror that copied one of the topics has copied their ACLs.
    pub(super) fn inherits_acls(&self) -> bool {
        self.copies.iter().filter_map(|it| original_options(self.theirs, &it.topic)).any(|it| it.copy_acls)
    }

    /// Turns `copy_acls` off while the other cluster copies this one's ACLs, and returns the warning. With brokers of an older
    /// release, each mirror would copy the other's copies, and so restore what is revoked at its target.
    pub(super) fn prevent_acl_loop(&self, options: &mut MirrorOptions) -> Option<String> {
        // A promotion that times out resumes the ACL sync.
        let is_draining = |name: &str| {
            self.theirs.topics().any(|it| it.topic.mirror == name && it.topic.state == TopicState::Draining)
        };
        let mut mirrors = self.theirs.mirrors.iter().map(|it| &it.mirror);
        let opposite =
            mirrors.find(|it| it.options.copy_acls && (it.new_topics.is_some() || is_draining(&it.name)))?;
        std::mem::take(&mut options.copy_acls).then(|| {
            format!(
                "Mirror {0} does not copy ACLs, because mirror {1} of the other cluster still copies this cluster's. Change ACLs \
                 in both clusters until {1} is promoted without --topics, and then run `ottla mirror alter {0} --acls`",
                self.name, opposite.name
            )
        })
    }
}

fn names_of(topics: &[&TopicView]) -> Vec<String> {
    topics.iter().map(|it| it.name.clone()).collect()
}

/// The options of a deleted mirror are unknown. `keep_deleted` may stand for the `start_at` of a mirror before an earlier failback.
pub(super) fn may_lack_old_records(theirs: &Overview, copy: &MirroredTopic) -> bool {
    copy.local_settings.iter().any(|key| CLEANUP_KEYS.contains(&key.as_str()))
        || original_options(theirs, copy).is_none_or(|it| it.start_at.is_some() || it.keep_deleted)
}

/// The mirror that copied the topic, unless it is deleted.
fn original<'a>(theirs: &'a Overview, copy: &MirroredTopic) -> Option<&'a Mirror> {
    let mut mirrors = theirs.mirrors.iter().map(|it| &it.mirror);
    mirrors.find(|it| it.name == copy.mirror && it.created_at <= copy.created_at)
}

fn original_options<'a>(theirs: &'a Overview, copy: &MirroredTopic) -> Option<&'a MirrorOptions> {
    original(theirs, copy).map(|it| &it.options)
}

/// The filter that selects what any of `filters` does. `None` if their exclusions differ, because one filter cannot express that.
fn union(mut filters: Vec<&NameFilter>) -> Option<NameFilter> {
    filters.dedup();
    let mut merged = filters.pop()?.clone();
    if filters.iter().any(|it| it.exclude != merged.exclude) {
        return None;
    }
    for filter in filters {
        widen(&mut merged, filter.clone());
    }
    Some(merged)
}

/// Adds to the selection of an earlier, partial failback, which alone would never find a new topic.
fn widen(filter: &mut NameFilter, added: NameFilter) {
    if filter.include.is_empty() || *filter == added {
        return;
    }
    if added.include.is_empty() {
        filter.include.clear();
    }
    for (patterns, added) in [(&mut filter.include, added.include), (&mut filter.exclude, added.exclude)] {
        patterns.extend(added);
        patterns.sort();
        patterns.dedup();
    }
}

//! Copies the offsets that a group commits on a copy back to the original topic. See `docs/architecture/mirroring.md`.
//!
//! Only commits of clients travel in either direction, so no offset returns to the cluster that it came from.

use std::collections::{BTreeMap, BTreeSet};

use super::calls::{MirrorCall, TOO_LARGE, age_ms, is_for, position};
use super::rpc::{CopyBack, SourceCommit, is_superseded};
use super::withheld::{Withheld, subscribes};
use super::{Accuracy, GroupMirror, MirrorPhase, hold, origin};
use crate::coordinator::group::command::{FetchedTopic, OffsetFetch};
use crate::coordinator::group::offsets;
use crate::coordinator::group::record::GroupRecord;
use crate::coordinator::group::state::{ClassicMetadata, CommittedOffset, GroupId, Hard};
use crate::metadata::MetadataImage;
use crate::schema::mirror::{CommitsOnCopy, OffsetOrigins, TopicState};
use crate::types::{CollectBTree, ErrorCode, Ms, TopicId};

/// Serves the OffsetFetch of a mirror. The origins must be from the same moment as the offsets.
pub fn fetch_with_origins(
    hard: &Hard,
    image: &MetadataImage,
    fetch: &OffsetFetch,
    now: Ms,
) -> Result<(Vec<FetchedTopic>, OffsetOrigins), ErrorCode> {
    let (id, mut origins) = (&fetch.group, OffsetOrigins::default());
    for (name, partitions) in hard.offsets.of(id).into_iter().flatten() {
        let topic = image.topics().id_of(name);
        let valid = partitions.iter().filter(|(_, it)| is_for(it, topic));
        let copied_back = valid.clone().filter(|(_, it)| origin::is_copied_back(it));
        let copied_back: BTreeSet<_> = copied_back.map(|it| *it.0).collect_btree();
        origins.copied_back.extend((!copied_back.is_empty()).then(|| (name.to_string(), copied_back)));
        // In the other states the two logs may differ. The commits of a group that follows again are about to be replaced.
        let copy = image.mirrored_topic(topic).filter(|it| {
            (it.state.is_copying() || it.state == TopicState::Paused)
                && !hold::states(hard, id).any(|state| state.mirror == it.mirror && state.is_following())
        });
        let commits = valid.filter(|(_, it)| !origin::is_copied(it));
        let ages_ms: BTreeMap<_, _> = commits.map(|(index, it)| (*index, age_ms(it, now))).collect_btree();
        match copy.and_then(|it| it.source_id) {
            _ if ages_ms.is_empty() => {}
            Some(original) => {
                _ = origins.commits_on_copies.insert(name.to_string(), CommitsOnCopy { original, ages_ms })
            }
            None if hard.mirror(id).is_some() && image.mirror_copy(topic).is_none() => {
                origins.commit_ages_ms.insert(name.to_string(), ages_ms);
            }
            None => {}
        }
    }
    if !origins.copied_back.is_empty() {
        origins.mirrored_clusters = image.mirrors().map(|it| it.source_cluster_id.clone()).collect_btree();
    }
    let followed = hold::states(hard, id).filter_map(|it| image.mirror(&it.mirror));
    origins.followed_clusters = followed.map(|it| it.source_cluster_id.clone()).collect_btree();
    Ok((offsets::fetch(hard, fetch)?, origins))
}

#[derive(Debug, PartialEq)]
enum Decision {
    Replace,
    Keep,
    /// The group has worked at the source since it last committed here, and would not continue there after a failover.
    Conflict,
}

/// `is_same_group` is false if the two groups may only share their name.
fn decide(stored: Option<&CommittedOffset>, commit: &SourceCommit, is_same_group: bool, now: Ms) -> Decision {
    let Some(stored) = stored else { return Decision::Replace };
    if origin::is_copied(stored) {
        let is_current = origin::is_copied_back(stored) && position(stored) == commit.position;
        return if is_current { Decision::Keep } else { Decision::Replace };
    }
    if stored.offset == commit.position.offset || !is_superseded(age_ms(stored, now), commit.age_ms) {
        Decision::Keep
    } else if is_same_group && commit.position.offset > stored.offset {
        Decision::Replace
    } else {
        Decision::Conflict
    }
}

impl MirrorCall<'_, '_> {
    /// Returns the topics with a conflict.
    pub(super) fn copy_back(
        &mut self,
        id: &GroupId,
        write: CopyBack,
    ) -> Result<BTreeSet<TopicId>, &'static str> {
        let (hard, image) = (self.hard, self.cx.cluster);
        if hard.share(id).is_some() {
            return Err("this cluster has a share group of that name");
        }
        let is_same_group = write.has_followed || self.state(id).is_some();
        let (withheld, mut records, mut conflicts) =
            (Withheld::by_mirrors(hard, id), Vec::new(), BTreeSet::new());
        for (topic, commits) in write.offsets {
            let is_writable = image.copied_topic(topic).is_none_or(|it| it.state == TopicState::Stopped);
            let Some(topic) = image.topics().get_by_id(topic).filter(|_| is_writable) else { continue };
            if withheld.contains(image, topic.id)
                || subscribes(hard, self.soft, id, &|name| *name == *topic.name)
            {
                continue;
            }
            for (index, commit) in commits.into_iter().filter(|it| !hard.has_pending(id, &topic.name, it.0)) {
                let stored = hard.offsets.get(id, &topic.name, index).filter(|it| is_for(it, topic.id));
                match decide(stored, &commit, is_same_group, self.cx.now) {
                    Decision::Replace => {
                        records.push(self.marked_record(
                            id,
                            topic,
                            index,
                            commit.position,
                            origin::COPIED_BACK,
                        ));
                    }
                    Decision::Keep => {}
                    Decision::Conflict => _ = conflicts.insert(topic.id),
                }
            }
        }
        if !records.iter().all(|it| it.fits(self.cx.max_batch_bytes)) {
            return Err(TOO_LARGE);
        }
        if !records.is_empty() && !hard.groups.contains_key(id) {
            let metadata = Some(ClassicMetadata::default());
            self.out.records.push(GroupRecord::Group { group: id.clone(), metadata });
        }
        // A group without commits of its own continues the source's, so either may later replace the other's offsets.
        if !records.is_empty() && hard.mirror(id).is_none() && self.offsets(id).next().is_none() {
            let state = GroupMirror {
                mirror: self.mirror.to_owned(),
                phase: MirrorPhase::Released,
                accuracy: Accuracy::Exact,
                topics: BTreeSet::new(),
                switched: BTreeSet::new(),
                is_ready: false,
            };
            hold::store(hard, self.soft, self.cx, id, vec![state], self.out);
        }
        self.out.records.append(&mut records);
        Ok(conflicts)
    }
}

//! What a mirror's status shows to be missing or stale. `list`, the health checks and the switch commands share these rules.

use std::time::Duration;

use tokio::time::timeout;

use super::waiting::summary;
use super::{MirrorView, TopicView};
use crate::admin::AdminClient;
use crate::admin::configs::{self, ConfigEntry, ConfigKind};
use crate::admin::text::duration;
use crate::schema::mirror::{GroupLocation, SkippedGroup, SyncStatus, TopicState};
use crate::telemetry::text::counted;
use crate::types::Ms;

/// For this long, a first copy passes compaction gaps among older records whatever `delete.retention.ms` is. Such gaps are usually
/// older than the copy too. This is Kafka's default retention.
#[doc(hidden)]
pub const FIRST_COPY_MS: Ms = 24 * 60 * 60 * 1_000;
const SETTINGS_TIMEOUT: Duration = Duration::from_secs(3);

impl TopicView {
    /// How a copy differs from its source without needing an operator: the skipped offsets, and the settings that were set here.
    pub fn notes(&self) -> Vec<String> {
        if !self.topic.state.is_copy() {
            return Vec::new();
        }
        let (name, statuses) = (&self.name, || self.partitions.iter().flatten());
        let gap = statuses().find_map(|it| Some((it.partition, it.last_gap.as_ref()?))).map(|(index, gap)| {
            let count = statuses().map(|it| it.skipped_offsets.max(0)).fold(0, i64::saturating_add);
            format!(
                "{name} has skipped {} that the source deleted before they were copied, such as {} to {} of {name}-{index}",
                counted(count as usize, "offset"),
                gap.start,
                gap.end.saturating_sub(1)
            )
        });
        gap.into_iter().chain(self.local_settings_note()).collect()
    }

    pub(super) fn local_settings_note(&self) -> Option<String> {
        let keys = Vec::from_iter(self.topic.local_settings.iter().map(String::as_str)).join(", ");
        (!keys.is_empty() && self.topic.state.is_copy())
            .then(|| format!("{} has its own {keys}, which does not follow the source", self.name))
    }
}

impl MirrorView {
    /// A line for each thing that the mirror selects and does not copy.
    pub fn not_copied(&self) -> Vec<String> {
        let Some(sync) = &self.sync else { return Vec::new() };
        let topics =
            sync.skipped_topics.iter().map(|(name, why)| format!("Topic {name} is not mirrored: {why}"));
        let line = |(name, it): (&String, &SkippedGroup), verb: &str| {
            let topics =
                if it.topics.is_empty() { String::new() } else { format!(" on {}", it.topics.join(", ")) };
            format!("The offsets of group {name}{topics} are not {verb}: {}", it.reason)
        };
        let groups =
            sync.skipped_groups.iter().filter(|it| self.concerns(&it.1.topics)).map(|it| line(it, "copied"));
        let groups = groups.chain(sync.groups_not_copied_back.iter().map(|it| line(it, "copied back")));
        let records = self.topics.iter().filter_map(|it| above_high_watermark(sync, &it.name));
        topics.chain(groups).chain(records).collect()
    }

    /// Says which schema ids have another meaning at the source, if any do.
    pub fn schema_clash(&self) -> Option<String> {
        let schemas = &self.sync.as_ref().filter(|it| it.schemas.clashes > 0)?.schemas;
        let ids = Vec::from_iter(schemas.first_ids.iter().map(i32::to_string)).join(", ");
        let more = if schemas.clashes > schemas.first_ids.len() { ", …" } else { "" };
        Some(format!(
            "The registries of this cluster and of the source have different schemas under {} ({ids}{more}). Copied records \
             with such an id decode wrongly here",
            counted(schemas.clashes, "id")
        ))
    }

    /// An empty list stands for unknown topics.
    pub(super) fn concerns(&self, topics: &[String]) -> bool {
        topics.is_empty() || topics.iter().any(|it| self.topic(it).is_some())
    }

    /// Everything that a failover leaves missing or stale, besides the lag of each topic.
    pub(super) fn left_behind(&self) -> Vec<String> {
        if self.state() == TopicState::Stopped.name() {
            return Vec::new();
        }
        let mut lines = [self.not_copied(), self.errors()].concat();
        lines.extend(self.schema_clash());
        lines.extend(self.topics.iter().filter_map(TopicView::local_settings_note));
        let paused = self.topics.iter().filter(|it| it.topic.state == TopicState::Paused);
        lines.extend(
            paused
                .map(|it| format!("{} is PAUSED, so its settings and group offsets are stale too", it.name)),
        );
        let Some(sync) = &self.sync else { return lines };
        let copies_acls = if self.mirror.options.copy_acls { ", settings and ACLs" } else { " and settings" };
        for (what, age) in [
            (format!("Topics{copies_acls}"), sync.topics_age_ms),
            ("Group offsets".to_owned(), sync.groups_age_ms),
        ] {
            lines.push(match age {
                Some(ms) => format!("{what} were last synced {} ago", duration(ms)),
                None => format!("{what} have not been synced since the mirror's coordinator started"),
            });
        }
        let groups = sync
            .groups
            .iter()
            .filter(|it| self.concerns(&it.topics) && !sync.skipped_groups.contains_key(&it.group));
        for it in groups {
            let name = &it.group;
            lines.extend(it.error.as_ref().map(|why| format!("Group {name}: {why}")));
            if it.clamped_partitions > 0 {
                let partitions = counted(it.clamped_partitions as usize, "partition");
                lines.push(format!(
                    "Group {name} was ahead of the copy in {partitions}, and continues at the copy's end"
                ));
            }
            if it.source_members > 0 && it.location == GroupLocation::Source {
                lines.push(format!(
                    "Group {name} was active at the source, and repeats what it consumed after the last sync"
                ));
            }
        }
        if !sync.missing_users.is_empty() {
            lines.push(format!(
                "This cluster lacks these SCRAM users of the source: {}",
                sync.missing_users.join(", ")
            ));
        }
        lines.extend(sync.membership_notes());
        if sync.topics_age_ms.is_none() && self.mirror.options.copy_acls {
            lines.push("Users and their memberships could not be compared with the source's".to_owned());
        }
        lines
    }
}

/// A warning for the copies that may have missed a tombstone during [`FIRST_COPY_MS`]. Only this cluster is contacted.
pub(super) async fn unverified_deletions(client: &AdminClient, view: &MirrorView) -> Option<String> {
    let copies = view.topics.iter().filter(|it| it.topic.state != TopicState::Stopped);
    let mut names: Vec<_> = copies.map(|it| it.name.clone()).collect();
    let described = timeout(SETTINGS_TIMEOUT, configs::describe(client, ConfigKind::Topic, &names)).await;
    let mut settings = described.ok().and_then(Result::ok).into_iter().flatten();
    // A topic whose settings cannot be read is listed too.
    names.retain(|_| settings.next().and_then(Result::ok).is_none_or(|it| has_brief_tombstones(&it)));
    (!names.is_empty()).then(|| {
        format!(
            "Deleted keys may remain in a compacted topic whose first copy took longer than its delete.retention.ms. Unless that has \
             been checked, run `ottla mirror verify {}` when the source is reachable. This may apply to: {}",
            view.mirror.name,
            summary(&names)
        )
    })
}

fn has_brief_tombstones(settings: &[ConfigEntry]) -> bool {
    let value = |key: &str| settings.iter().find(|it| it.key == key).and_then(|it| it.value.as_deref());
    value("cleanup.policy").is_some_and(|it| it.contains("compact"))
        && value("delete.retention.ms")
            .and_then(|it| it.parse::<Ms>().ok())
            .is_none_or(|ms| ms < FIRST_COPY_MS)
}

pub(super) fn above_high_watermark(sync: &SyncStatus, topic: &str) -> Option<String> {
    let count = usize::try_from(*sync.above_high_watermark.get(topic)?).ok().filter(|it| *it > 0)?;
    Some(format!(
        "{topic} has {} above the source's high watermark, which cannot be copied until its ISR reaches min.insync.replicas",
        counted(count, "record")
    ))
}

//! What a mirror's status shows to be missing or stale. `list`, the health checks and the switch commands share these rules.

use super::MirrorView;
use crate::admin::text::duration;
use crate::schema::mirror::{GroupLocation, SyncStatus, TopicState};
use crate::telemetry::text::counted;

impl MirrorView {
    /// A line for each thing that the mirror selects and does not copy.
    pub fn not_copied(&self) -> Vec<String> {
        let Some(sync) = &self.sync else { return Vec::new() };
        let topics =
            sync.skipped_topics.iter().map(|(name, why)| format!("Topic {name} is not mirrored: {why}"));
        let groups = sync.skipped_groups.iter().filter(|it| self.concerns(&it.1.topics)).map(|(name, it)| {
            let topics =
                if it.topics.is_empty() { String::new() } else { format!(" on {}", it.topics.join(", ")) };
            format!("The offsets of group {name}{topics} are not copied: {}", it.reason)
        });
        let records = self.topics.iter().filter_map(|it| above_high_watermark(sync, &it.name));
        topics.chain(groups).chain(records).collect()
    }

    /// An empty list stands for unknown topics.
    fn concerns(&self, topics: &[String]) -> bool {
        topics.is_empty() || topics.iter().any(|it| self.topic(it).is_some())
    }

    /// Everything that a failover leaves missing or stale, besides the lag of each topic.
    pub(super) fn left_behind(&self) -> Vec<String> {
        if self.state() == TopicState::Stopped.name() {
            return Vec::new();
        }
        let mut lines = [self.not_copied(), self.errors()].concat();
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
        lines
    }
}

pub(super) fn above_high_watermark(sync: &SyncStatus, topic: &str) -> Option<String> {
    let count = usize::try_from(*sync.above_high_watermark.get(topic)?).ok().filter(|it| *it > 0)?;
    Some(format!(
        "{topic} has {} above the source's high watermark, which cannot be copied until its ISR reaches min.insync.replicas",
        counted(count, "record")
    ))
}

//! Reads the state of the cluster that a point will have. The order of the requests is what makes the point consistent.

use super::groups::{self, GroupOffsets, KnownGroups};
use super::layout::Layout;
use super::pending_commits;
use super::requests::{LedPartition, OffsetQuery, offsets};
use super::selection::TopicSelection;
use super::settings::{self, Topic};
use super::share_groups::{self, ShareGroups};
use super::stream::Bounds;
use crate::admin::AdminClient;
use crate::backup::format::Quota;
use crate::backup::{BackupError, schemas};
use crate::schema::messages::user_groups::UserGroups;
use crate::schema::mirror::SourceAcl;
use crate::types::{ErrorCode, Ms, Offset, PartitionIndex, WriteBug};

pub(super) struct Cut {
    pub(super) began: Ms,
    pub(super) time: Ms,
    pub(super) layout: Layout,
    /// Ordered by name.
    pub(super) topics: Vec<Topic>,
    /// Ordered by topic and index.
    pub(super) partitions: Vec<CutPartition>,
    pub(super) groups: GroupOffsets,
    pub(super) share_groups: ShareGroups,
    pub(super) acls: Option<Vec<SourceAcl>>,
    pub(super) user_groups: UserGroups,
    pub(super) quotas: Option<Vec<Quota>>,
    pub(super) warnings: Vec<String>,
}

pub(super) struct CutPartition {
    pub(super) led: LedPartition,
    /// The position in [`Cut::topics`].
    pub(super) topic: usize,
    pub(super) bounds: Bounds,
}

impl Cut {
    /// Fails if a leader, a group coordinator or the set of partitions changes meanwhile.
    pub(super) async fn take(
        client: &AdminClient,
        selection: &TopicSelection,
        known_groups: &KnownGroups,
    ) -> Result<Cut, BackupError> {
        let (began, mut warnings) = (client.now(), Vec::new());
        let layout = Layout::read(client, selection).await?;
        let topics = settings::topics(client, &layout, selection, &mut warnings).await?;
        let (acls, user_groups) = settings::acls(client, &mut warnings).await?.unzip();
        let user_groups = user_groups.unwrap_or_default();
        let quotas = settings::quotas(client, &mut warnings).await?;
        let mut partitions = Vec::new();
        for (at, topic) in topics.iter().enumerate() {
            for led in layout.partitions(&topic.point.name)? {
                let bounds = Bounds { began, epoch: led.epoch, policy: topic.policy, ..Bounds::default() };
                partitions.push(CutPartition { led, topic: at, bounds });
            }
        }
        let led: Vec<&LedPartition> = partitions.iter().map(|it| &it.led).collect();
        // An application purges up to its committed offsets, so offsets that are read later are not below these.
        let starts = offsets(client, &led, OffsetQuery::LogStart).await?;
        // What a group has consumed, and the output that it has committed with its offsets, is below the ends that are read later.
        let (mut groups, mut share_groups) =
            groups::read(client, &layout, known_groups, &mut warnings).await?;
        warnings.extend(pending_commits::wait(client, &layout, &led).await?);
        let first_ends = offsets(client, &led, OffsetQuery::LogEnd).await?;
        let ends = second_ends(client, &led).await?;
        // Only a leader responds to this, so the brokers were the leaders when they reported the ends.
        offsets(client, &led, OffsetQuery::LogStart).await?;
        let time = client.now();
        confirm(&layout, &Layout::read(client, selection).await?)?;
        for (at, it) in partitions.iter_mut().enumerate() {
            if !(starts[at] <= first_ends[at] && first_ends[at] <= ends[at]) {
                return Err(it.led.error(ErrorCode::OffsetNotAvailable));
            }
            it.bounds = Bounds { start: starts[at], first_end: first_ends[at], end: ends[at], ..it.bounds };
        }
        if WriteBug::BackupReadsOffsetsLast.is_planted() {
            groups = groups::read(client, &layout, known_groups, &mut Vec::new()).await?.0;
        } else {
            groups::limit_to(&mut groups, |topic, index| end_of(&partitions, topic, index));
        }
        share_groups::limit_to(&mut share_groups, |topic, index| end_of(&partitions, topic, index));
        Ok(Cut {
            began,
            time,
            layout,
            topics,
            partitions,
            groups,
            share_groups,
            acls,
            user_groups,
            quotas,
            warnings,
        })
    }

    /// Fetches name their topics, so their records belong to this cut only if the topics still have the same ids.
    pub(super) async fn confirm_topics(
        &self,
        client: &AdminClient,
        selection: &TopicSelection,
    ) -> Result<(), BackupError> {
        let later = Layout::read(client, selection).await?;
        let ids = later.topic_ids();
        match self.topics.iter().find(|it| ids.get(it.point.name.as_str()) != Some(&it.point.id)) {
            Some(topic) => Err(changed(&format!("topic {}", topic.point.name))),
            None if later.cluster_id != self.layout.cluster_id => Err(changed("the cluster id")),
            None => Ok(()),
        }
    }
}

/// A schema is registered before the first record that uses it, so the end of the schemas is read last.
async fn second_ends(client: &AdminClient, partitions: &[&LedPartition]) -> Result<Vec<Offset>, BackupError> {
    let from = partitions.partition_point(|it| &*it.name.topic < schemas::TOPIC);
    let to = partitions.partition_point(|it| &*it.name.topic <= schemas::TOPIC);
    let others = [&partitions[..from], &partitions[to..]].concat();
    let mut ends = offsets(client, &others, OffsetQuery::LogEnd).await?;
    let schema_ends = offsets(client, &partitions[from..to], OffsetQuery::LogEnd).await?;
    ends.splice(from..from, schema_ends);
    Ok(ends)
}

/// A transaction in the cut may have written to a partition that is new, and group offsets may belong to a topic that is gone.
fn confirm(before: &Layout, after: &Layout) -> Result<(), BackupError> {
    match before.difference(after) {
        Some(subject) => Err(changed(&subject)),
        None if !before.has_same_group_coordinators(after) => Err(changed("a group coordinator")),
        None => Ok(()),
    }
}

fn changed(subject: &str) -> BackupError {
    BackupError::Unavailable(format!("While the point was being taken, {subject} changed"))
}

fn end_of(partitions: &[CutPartition], topic: &str, index: PartitionIndex) -> Option<Offset> {
    partitions
        .binary_search_by(|it| it.led.key().cmp(&(topic, index)))
        .ok()
        .map(|at| partitions[at].bounds.end)
}

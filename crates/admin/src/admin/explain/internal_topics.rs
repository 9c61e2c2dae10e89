//! Findings about the internal topics in which coordinators store groups and transactions.
//!
//! A coordinator whose partition rejects writes still responds to describe requests, so its groups and transactions only look idle.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::{join, join_all};

use super::probe::{self, QUICK, Settings};
use super::writability::{self, WriteFacts, WriteRejection, write_rejection};
use super::{Finding, Severity};
use crate::admin::configs::ConfigKind;
use crate::admin::items::only;
use crate::admin::topics::{self, PartitionState};
use crate::admin::{AdminClient, AdminError, Target};
use crate::config::internal_topics::{CONSUMER_OFFSETS, SHARE_GROUP_STATE, TRANSACTION_STATE};
use crate::telemetry::text::id_list;
use crate::types::{CollectBTree, ErrorCode, NodeId, partition_for};

/// The most partitions that a finding describes.
const DETAILS_MAX: usize = 3;

pub(super) struct InternalTopic {
    name: &'static str,
    /// The code of the finding that a partition of the topic rejects writes.
    pub(super) code: &'static str,
    effect: &'static str,
}

pub(super) const OFFSETS: InternalTopic = InternalTopic {
    name: CONSUMER_OFFSETS,
    code: "OFFSETS_TOPIC_UNWRITABLE",
    effect: "the group's members can neither join nor commit",
};
pub(super) const TRANSACTIONS: InternalTopic = InternalTopic {
    name: TRANSACTION_STATE,
    code: "TRANSACTION_TOPIC_UNWRITABLE",
    effect: "its transactions can neither start nor end, and do not time out",
};
pub(super) const SHARE_STATE: InternalTopic = InternalTopic {
    name: SHARE_GROUP_STATE,
    code: "SHARE_STATE_TOPIC_UNWRITABLE",
    effect: "the group can neither start on a partition nor acknowledge records",
};

impl InternalTopic {
    /// The finding about the partitions that store `keys`, or about all partitions for `None`. Needs Describe on the topic.
    pub(super) async fn check(
        &self,
        client: &AdminClient,
        keys: Option<&[String]>,
    ) -> Result<Option<Finding>, AdminError> {
        if keys.is_some_and(<[String]>::is_empty) {
            return Ok(None);
        }
        let names = [self.name.to_owned()];
        let topic =
            only(probe::within(client, QUICK, Box::pin(topics::describe(client, Some(&names)))).await?)?;
        if let Some(error) = topic.error.filter(|it| it.code != ErrorCode::UnknownTopicOrPartition) {
            return Err(error.into());
        }
        let Ok(count @ 1..) = i32::try_from(topic.partitions.len()) else { return Ok(None) };
        let wanted: Option<BTreeSet<_>> =
            keys.map(|keys| keys.iter().map(|key| partition_for(key, count)).collect_btree());
        let mut by_leader = BTreeMap::<_, Vec<_>>::new();
        for partition in &topic.partitions {
            if wanted.as_ref().is_none_or(|it| it.contains(&partition.index)) {
                by_leader.entry(partition.leader).or_default().push(partition);
            }
        }
        let checks = by_leader.iter().map(|(leader, led)| self.check_leader(client, *leader, led));
        let rejections = Vec::from_iter(join_all(checks).await.into_iter().flatten());
        Ok(self.finding(&rejections))
    }

    /// The finding that the topic does not exist, for a caller that knows that clients have asked for it. `setting` is its replication
    /// factor.
    pub(super) async fn check_exists(
        &self,
        client: &AdminClient,
        setting: &str,
    ) -> Result<Option<Finding>, AdminError> {
        let names = [self.name.to_owned()];
        let topic =
            only(probe::within(client, QUICK, Box::pin(topics::describe(client, Some(&names)))).await?)?;
        let is_missing = topic.error.is_some_and(|it| it.code == ErrorCode::UnknownTopicOrPartition);
        Ok(is_missing.then(|| {
            Finding::new(
                self.code,
                Severity::Problem,
                format!("{} does not exist, so {}.", self.name, self.effect),
                vec!["The brokers create it on first use, and have not succeeded yet.".to_owned()],
                format!(
                    "Check that the cluster has as many brokers as {setting}. `ottla explain cluster` reports why the creation fails. \
                     The brokers keep trying, so the members need no restart."
                ),
            )
        }))
    }

    /// The name, the rejection and the evidence of each of `partitions` that rejects writes.
    async fn check_leader(
        &self,
        client: &AdminClient,
        leader: Option<NodeId>,
        partitions: &[&PartitionState],
    ) -> Vec<(String, WriteRejection, String)> {
        let (mut reports, mut settings) = (Vec::new(), Settings::default());
        if let Some(broker) = leader {
            let indexes = Vec::from_iter(partitions.iter().map(|it| it.index));
            let activity = probe::activity(client, broker, self.name, &indexes, false);
            let described = Settings::of(client, Target::Broker(broker), ConfigKind::Topic, self.name);
            let (activity, described) = Box::pin(join(activity, described)).await;
            (reports, settings) = (activity.map(|it| it.replicas).unwrap_or_default(), described);
        }
        let check = |it: &&PartitionState| {
            let name = format!("{}-{}", self.name, it.index);
            let report = reports.iter().find(|report| report.partition == it.index);
            let rejection = write_rejection(&WriteFacts {
                name: &name,
                has_leader: leader.is_some(),
                isr: &it.isr,
                replica_count: it.replicas.len(),
                leader: report.filter(|it| it.is_leader && it.error_code == 0),
                settings: &settings,
            })?;
            let limits =
                leader.map(|_| format!(". {}", settings.line(writability::SETTINGS))).unwrap_or_default();
            let state = format!(
                "{name} has the replicas {} and the ISR {}{limits}.",
                id_list(&it.replicas),
                id_list(&it.isr)
            );
            Some((name, rejection, state))
        };
        partitions.iter().filter_map(check).collect()
    }

    fn finding(&self, rejections: &[(String, WriteRejection, String)]) -> Option<Finding> {
        let (name, WriteRejection { remedy, runbook, .. }, _) = rejections.first()?;
        let details =
            rejections.iter().take(DETAILS_MAX).flat_map(|(_, it, state)| [&it.cause, state]).cloned();
        let more = rejections.len().saturating_sub(DETAILS_MAX);
        Some(Finding::new(
            self.code,
            Severity::Problem,
            format!("The coordinator cannot write to {name}, so {}.", self.effect),
            details.chain((more > 0).then(|| format!("{more} more"))).collect(),
            format!("{remedy} `ottla explain partition {name}` says how. See docs/runbooks/{runbook}.md."),
        ))
    }

    /// The evidence for a check that has failed.
    pub(super) fn gap(&self, error: &AdminError) -> String {
        format!("Whether {} accepts writes is unknown: {error}", self.name)
    }
}

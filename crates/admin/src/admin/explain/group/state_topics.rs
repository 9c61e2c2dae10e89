//! Checks the internal topics that store a group, and puts their faults before the symptoms.

use std::collections::BTreeSet;

use super::{NOT_FOUND, UNAVAILABLE, progress};
use crate::admin::explain::internal_topics::{InternalTopic, OFFSETS, SHARE_STATE, TRANSACTIONS};
use crate::admin::explain::probe::{self, QUICK};
use crate::admin::explain::{Finding, Severity};
use crate::admin::groups::{Group, GroupType};
use crate::admin::{AdminClient, AdminError, topics};
use crate::types::CollectBTree;

/// The code of the finding that the group's partition of `__consumer_offsets` rejects writes.
pub const OFFSETS_UNWRITABLE: &str = OFFSETS.code;
/// The same for `__share_group_state`.
pub const SHARE_STATE_UNWRITABLE: &str = SHARE_STATE.code;

/// The findings that a coordinator which cannot write causes. Their own advice blames the clients.
const SYMPTOMS: &[&str] = &[
    UNAVAILABLE,
    NOT_FOUND,
    "NO_MEMBERS",
    "WAITING_FOR_MEMBER",
    "REBALANCE_IN_PROGRESS",
    "REPEATED_REBALANCES",
    "PARTITIONS_UNASSIGNED",
    "MEMBER_NOT_COMMITTING",
    "OFFSET_NOT_MOVING",
    "OFFSETS_UNAVAILABLE",
    "COMMITS_REJECTED",
    "SHARE_STATE_LOST",
    "RECORDS_HELD",
    "RECORD_LOCK_LIMIT",
    "LAGGING",
    progress::UNKNOWN,
];

#[derive(Default)]
pub(super) struct StateTopics {
    causes: Vec<Finding>,
    /// The checks that have failed, as for a user who may describe only the group and its topics.
    gaps: Vec<String>,
}

impl StateTopics {
    pub(super) async fn check_offsets(&mut self, client: &AdminClient, group: &str) {
        self.add(&OFFSETS, Box::pin(OFFSETS.check(client, Some(&[group.to_owned()]))).await);
    }

    /// Checks the partitions that store a share group's state for the topics of its members.
    pub(super) async fn check_share_state(&mut self, client: &AdminClient, group: &Group) {
        let assigned = group.members.iter().flat_map(|it| &it.assignment).map(|it| &it.0);
        let names: BTreeSet<_> = group.subscribed_topics.iter().chain(assigned).collect_btree();
        if group.group_type != GroupType::Share || names.is_empty() {
            return;
        }
        let check = async {
            let names = Vec::from_iter(names.into_iter().cloned());
            let topics = probe::within(client, QUICK, topics::describe(client, Some(&names))).await?;
            let keys = topics.iter().flat_map(|topic| {
                topic.partitions.iter().map(|it| format!("{}:{}:{}", group.id, topic.id, it.index))
            });
            let keys = Vec::from_iter(keys);
            let unwritable = SHARE_STATE.check(client, Some(&keys)).await?;
            // A cluster that stores no share state assigns partitions without the topic.
            let is_unassigned = group.members.iter().all(|it| it.assignment.is_empty());
            if unwritable.is_some() || keys.is_empty() || !is_unassigned {
                return Ok(unwritable);
            }
            SHARE_STATE.check_exists(client, "share.coordinator.state.topic.replication.factor").await
        };
        self.add(&SHARE_STATE, Box::pin(check).await);
    }

    /// An application that cannot start a transaction has none open, and looks stalled. No request shows whether a group belongs to such an
    /// application, so the finding is a warning, and only for a group with symptoms that have no other cause.
    pub(super) async fn suspect_transactions(
        &self,
        client: &AdminClient,
        own: &[Finding],
    ) -> Option<Finding> {
        let is_stalled = own.iter().any(|it| SYMPTOMS.contains(&it.code) && it.code != "LAGGING");
        if !is_stalled || !self.causes.is_empty() || own.iter().any(|it| it.code == TRANSACTIONS.code) {
            return None;
        }
        let mut finding = Box::pin(TRANSACTIONS.check(client, None)).await.ok()??;
        finding
            .evidence
            .insert(0, "This stops the group only if its application uses transactions.".to_owned());
        Some(Finding { severity: Severity::Warning, ..finding })
    }

    fn add(&mut self, topic: &InternalTopic, result: Result<Option<Finding>, AdminError>) {
        match result {
            Ok(cause) => self.causes.extend(cause),
            Err(error) => self.gaps.push(topic.gap(&error)),
        }
    }

    /// Combines the checks with the group's `own` findings. A known cause also explains why the requests for those have timed out.
    pub(super) fn merge(self, own: Result<Vec<Finding>, AdminError>) -> Result<Vec<Finding>, AdminError> {
        let StateTopics { mut causes, gaps } = self;
        let mut own = match own {
            Err(error) if error.is_retriable() && !causes.is_empty() => {
                vec![Finding::incomplete(vec![format!("Describing the group failed: {error}")])]
            }
            other => other?,
        };
        own.retain(|it| causes.is_empty() || it.code != "NO_PROBLEM_FOUND");
        for symptom in own.iter_mut().filter(|it| SYMPTOMS.contains(&it.code)) {
            if let Some(cause) = causes.first() {
                symptom.next_step = format!("Resolve {} first.", cause.code);
            } else if symptom.severity != Severity::Info {
                symptom.evidence.extend_from_slice(&gaps);
            }
        }
        causes.append(&mut own);
        Ok(causes)
    }
}

//! A member of a streams group, as the topic has it: who it is, and what it has.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::tasks::{Assignment, TaskId};
use crate::coordinator::group::modern::{MemberEpochs, MemberState};

/// A member: one thread of an application. Shared, and replaced when something changes.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Member {
    /// Who it is (`StreamsGroupMemberMetadata`).
    pub metadata: Metadata,
    /// What it has (`StreamsGroupCurrentMemberAssignment`).
    pub current: Current,
}

/// Who a member is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Metadata {
    /// Its name across restarts, if it is a static member.
    pub instance_id: Option<Arc<str>>,
    /// Where it runs.
    pub rack_id: Option<Arc<str>>,
    /// What the client calls itself.
    pub client_id: Arc<str>,
    /// Where it is, as `/127.0.0.1`.
    pub client_host: Arc<str>,
    /// How long it may take to give up tasks.
    pub rebalance_timeout_ms: i32,
    /// The epoch of the topology that it runs; -1 if it is new.
    pub topology_epoch: i32,
    /// The instance of the application: members of one share a directory for their state.
    pub process_id: Arc<str>,
    /// Where other instances reach this one for interactive queries.
    pub endpoint: Option<Endpoint>,
    /// What standby copies are spread by.
    pub tags: BTreeMap<Arc<str>, Arc<str>>,
}

/// Where an instance is reached.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Endpoint {
    /// Its host.
    pub host: Arc<str>,
    /// Its port.
    pub port: u16,
}

impl Default for Metadata {
    fn default() -> Self {
        let nothing: Arc<str> = Arc::from("");
        Metadata {
            instance_id: None,
            rack_id: None,
            client_id: nothing.clone(),
            client_host: nothing.clone(),
            rebalance_timeout_ms: -1,
            topology_epoch: -1,
            process_id: nothing,
            endpoint: None,
            tags: BTreeMap::new(),
        }
    }
}

impl Metadata {
    /// True if assignments may depend on what differs (KIP-1071).
    pub(super) fn concerns_assignment(&self, other: &Metadata) -> bool {
        self.topology_epoch != other.topology_epoch
            || self.rack_id != other.rack_id
            || self.tags != other.tags
            || self.process_id != other.process_id
    }
}

/// What a member has.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Current {
    /// Its epochs.
    pub epochs: MemberEpochs,
    /// How far it has come.
    pub state: MemberState,
    /// What it may run.
    pub assigned: Assignment,
    /// What it has been told to give up and has not.
    pub revoking: Assignment,
    /// In which of its epochs it got each active task, be it that it has to give it up (KIP-1251).
    pub active_since: BTreeMap<TaskId, i32>,
}

impl Current {
    /// All tasks that it has, in any role, be it that it has to give them up; some twice.
    pub(super) fn tasks(&self) -> impl Iterator<Item = &TaskId> {
        self.assigned.iter().chain(self.revoking.iter()).map(|(task, _)| task)
    }

    /// In which epoch it got an active task; `None` if it has not got it.
    pub fn since(&self, task: &TaskId) -> Option<i32> {
        self.active_since.get(task).copied()
    }
}

impl Member {
    /// True if it has come to the target of that epoch.
    pub fn is_reconciled_to(&self, target: i32) -> bool {
        self.current.state == MemberState::Stable && self.current.epochs.current == target
    }
}

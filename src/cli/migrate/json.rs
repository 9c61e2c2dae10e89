//! The output of `ottla migrate check --json`. A field may be added, but not renamed, removed or given another type.

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::{Map, Value};

use super::report::Finding;
use crate::types::NodeId;

#[derive(Serialize)]
pub(super) struct CheckResult<'a> {
    pub(super) target: &'a str,
    pub(super) ready: bool,
    pub(super) carries_over: Map<String, Value>,
    pub(super) warnings: &'a [Finding],
    pub(super) blockers: &'a [Finding],
}

#[derive(Serialize)]
pub(super) struct MetadataLog {
    pub(super) start_offset: i64,
    pub(super) end_offset: i64,
    pub(super) epoch: i32,
}

/// The number of keys that are set for each type of resource.
#[derive(Serialize)]
pub(super) struct DynamicConfigs {
    pub(super) broker: usize,
    pub(super) client_metrics: usize,
    pub(super) group: usize,
    pub(super) topic: usize,
}

/// A field of `carries_over`. The name of the variant is its key.
#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum CarriedOver {
    NodeId(NodeId),
    Roles(Vec<&'static str>),
    ClusterId(String),
    Directories(Vec<String>),
    MetadataLog(MetadataLog),
    Features(BTreeMap<String, i16>),
    Voters(Vec<NodeId>),
    Brokers(Vec<NodeId>),
    Topics(usize),
    TieredTopics(usize),
    Partitions(usize),
    Reassignments(usize),
    Acls(usize),
    ScramUsers(usize),
    Quotas(usize),
    DelegationTokens(usize),
    DynamicConfigs(DynamicConfigs),
    LocalLogs(usize),
    LocalBytes(u64),
    RemoteStorage(String),
}

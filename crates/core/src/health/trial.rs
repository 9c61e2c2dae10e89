//! What a broker contributes to the trial of a cluster, which `admin::health` runs.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The client id of the trial, and the prefix of the group ids and transactional ids that it looks up.
pub const CLIENT_ID: &str = "ottla-health";
/// The most partitions of one internal topic that are tried.
pub const COORDINATORS_MAX: usize = 1000;

/// What the caller can try without creating a topic and without a denial, which the broker would log.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TrialPlan {
    /// The number of topics that the caller may not describe.
    pub hidden_topics: usize,
    /// For each coordinator topic that exists: a key for each partition, after the partition's name.
    pub keys: BTreeMap<String, Vec<(String, String)>>,
    /// The coordinator topics that exist, but whose keys the caller may not describe.
    pub denied: Vec<String>,
}

/// A failure in a step that the broker runs for the caller.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct BrokerFailure {
    /// A topic or a partition.
    pub subject: String,
    pub error: String,
    /// Only some clients need the subject, and none has asked for it recently.
    pub is_unused: bool,
}

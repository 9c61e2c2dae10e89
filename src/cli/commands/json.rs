//! The `--json` output of the commands. Scripts depend on it: a field may be added, but not renamed, removed or given another type.
//!
//! Keys are printed in alphabetical order. `None` is printed as `null` unless the field says otherwise.

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::Value;

use crate::admin::explain::FindingJson;
use crate::admin::items::TopicPartitions;
use crate::admin::queues::{PartitionQueue, QueueFigures};
use crate::admin::quotas::QuotaEntity;
use crate::admin::reassignment;
use crate::schema::balance::Objective;
use crate::types::{Ms, NodeId};

/// `login`.
#[derive(Serialize)]
pub(crate) struct Login<'a> {
    pub(crate) profile: &'a str,
    pub(crate) user: Option<&'a str>,
    /// Of the current token.
    pub(crate) expires_at: Ms,
}

/// `logout`.
#[derive(Serialize)]
pub(crate) struct Logout<'a> {
    pub(crate) profile: &'a str,
    pub(crate) was_logged_in: bool,
    pub(crate) revoked: bool,
}

/// A group of `dead-letters list`. The three states are null if the state topic cannot be read.
#[derive(Serialize)]
pub(crate) struct DeadLetterGroup<'a> {
    pub(crate) kind: &'a str,
    pub(crate) origin: &'a str,
    pub(crate) group: Option<&'a str>,
    pub(crate) exception: Option<&'a str>,
    pub(crate) message: Option<&'a str>,
    pub(crate) letters: u64,
    pub(crate) pending: Option<u64>,
    pub(crate) replayed: Option<u64>,
    pub(crate) stopped: Option<u64>,
    pub(crate) oldest_ms: Ms,
    pub(crate) newest_ms: Ms,
    pub(crate) first_partition: i32,
    pub(crate) first_offset: i64,
}

/// `dead-letters list`.
#[derive(Serialize)]
pub(crate) struct DeadLetters<'a> {
    pub(crate) dead_letters: Vec<DeadLetterGroup<'a>>,
    pub(crate) ungrouped: u64,
    pub(crate) unrecognized: u64,
}

/// Letters that `dead-letters replay` could not replay.
#[derive(Serialize)]
pub(crate) struct ReplayFailure<'a> {
    pub(crate) origin: &'a str,
    pub(crate) letters: u64,
    pub(crate) first_partition: i32,
    pub(crate) first_offset: i64,
    pub(crate) error: ErrorInfo,
}

/// `dead-letters replay`.
#[derive(Serialize)]
pub(crate) struct Replay<'a> {
    pub(crate) dry_run: bool,
    pub(crate) redelivered: u64,
    pub(crate) produced: u64,
    pub(crate) resumed: u64,
    pub(crate) replayed_earlier: u64,
    pub(crate) duplicates: u64,
    pub(crate) stopped: u64,
    pub(crate) deferred: u64,
    pub(crate) failed: u64,
    pub(crate) unrecognized: u64,
    pub(crate) failures: Vec<ReplayFailure<'a>>,
    pub(crate) other_groups: &'a BTreeMap<String, std::collections::BTreeSet<String>>,
    /// Why the replay has ended early.
    pub(crate) error: Option<ErrorInfo>,
}

/// The output of most commands: one named list of items.
#[derive(Serialize)]
pub(crate) struct Listing<'a> {
    #[serde(flatten)]
    pub(crate) items: BTreeMap<&'a str, &'a [Value]>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) dry_run: Option<bool>,
}

impl<'a> Listing<'a> {
    pub(crate) fn new(key: &'a str, items: &'a [Value]) -> Self {
        Listing { items: BTreeMap::from([(key, items)]), dry_run: None }
    }
}

/// An item of a list, with its outcome.
#[derive(Serialize)]
pub(crate) struct Item<T> {
    #[serde(flatten)]
    pub(crate) fields: T,
    pub(crate) error: Option<ErrorInfo>,
}

/// An item that belongs to a partition.
#[derive(Serialize)]
pub(crate) struct InPartition<'a, T> {
    pub(crate) topic: &'a str,
    pub(crate) partition: i32,
    #[serde(flatten)]
    pub(crate) fields: T,
}

/// The output of a command that failed as a whole.
#[derive(Serialize)]
pub(crate) struct Failure {
    pub(crate) error: ErrorInfo,
}

#[derive(Serialize)]
pub(crate) struct ErrorInfo {
    pub(crate) code: &'static str,
    pub(crate) message: String,
}

/// `apply`.
#[derive(Serialize)]
pub(crate) struct AppliedChange<'a> {
    pub(crate) action: &'a str,
    #[serde(rename = "type")]
    pub(crate) kind: &'a str,
    pub(crate) name: &'a str,
    pub(crate) file: Option<&'a str>,
    pub(crate) line: Option<usize>,
    pub(crate) differences: Vec<AppliedDifference<'a>>,
}

#[derive(Serialize)]
pub(crate) struct AppliedDifference<'a> {
    pub(crate) key: &'a str,
    pub(crate) from: Option<&'a str>,
    pub(crate) to: Option<&'a str>,
    pub(crate) data_loss: Option<&'a str>,
    pub(crate) warning: Option<&'a str>,
}

/// `acls list`, `add` and `remove`.
#[derive(Serialize)]
pub(crate) struct Acl<'a> {
    pub(crate) resource_type: &'a str,
    pub(crate) name: &'a str,
    pub(crate) pattern_type: &'a str,
    pub(crate) principal: &'a str,
    pub(crate) host: &'a str,
    pub(crate) operation: &'a str,
    pub(crate) permission: &'a str,
}

#[derive(Serialize)]
pub(crate) struct Broker<'a> {
    pub(crate) id: NodeId,
    pub(crate) host: &'a str,
    pub(crate) port: u16,
    pub(crate) rack: Option<&'a str>,
    pub(crate) fenced: bool,
    pub(crate) replicas: usize,
    pub(crate) leaders: usize,
}

#[derive(Serialize)]
pub(crate) struct Controller<'a> {
    pub(crate) id: NodeId,
    pub(crate) endpoints: &'a [String],
    pub(crate) lag: i64,
}

/// `cluster describe`.
#[derive(Serialize)]
pub(crate) struct Cluster<'a> {
    pub(crate) cluster_id: &'a str,
    pub(crate) active_controller: Option<NodeId>,
    pub(crate) brokers: Vec<Broker<'a>>,
    pub(crate) controllers: Vec<Controller<'a>>,
}

#[derive(Serialize)]
pub(crate) struct HealthProblem<'a> {
    pub(crate) kind: String,
    pub(crate) message: &'a str,
    pub(crate) items: Vec<&'a str>,
}

/// `cluster health`.
#[derive(Serialize)]
pub(crate) struct ClusterHealth<'a> {
    pub(crate) healthy: bool,
    pub(crate) problems: Vec<HealthProblem<'a>>,
    pub(crate) status: &'a str,
    pub(crate) findings: Vec<FindingJson<'a>>,
}

#[derive(Serialize)]
pub(crate) struct Config<'a> {
    pub(crate) key: &'a str,
    pub(crate) value: Option<&'a str>,
    pub(crate) source: &'a str,
    pub(crate) sensitive: bool,
    pub(crate) read_only: bool,
}

/// `configs describe`.
#[derive(Serialize)]
pub(crate) struct ResourceConfigs<'a> {
    pub(crate) r#type: &'a str,
    pub(crate) name: &'a str,
    pub(crate) configs: Vec<Config<'a>>,
}

/// `configs set` and `delete`.
#[derive(Serialize)]
pub(crate) struct ConfigChange<'a> {
    pub(crate) r#type: &'a str,
    pub(crate) name: &'a str,
    pub(crate) keys: &'a [&'a str],
}

/// `explain`.
#[derive(Serialize)]
pub(crate) struct Explanation<'a> {
    pub(crate) subject: &'a str,
    pub(crate) findings: Vec<FindingJson<'a>>,
}

/// `produce`.
#[derive(Serialize)]
pub(crate) struct Produced {
    pub(crate) records: u64,
}

/// `quotas list`.
#[derive(Serialize)]
pub(crate) struct Quota<'a> {
    pub(crate) entity: &'a QuotaEntity,
    pub(crate) values: &'a BTreeMap<String, f64>,
    pub(crate) error: Option<ErrorInfo>,
}

/// `quotas set` and `delete`.
#[derive(Serialize)]
pub(crate) struct QuotaChange<'a> {
    pub(crate) entity: &'a QuotaEntity,
    pub(crate) keys: Vec<&'a str>,
}

/// `groups list`.
#[derive(Serialize)]
pub(crate) struct GroupListing<'a> {
    pub(crate) group: &'a str,
    pub(crate) r#type: &'a str,
    pub(crate) protocol: &'a str,
    pub(crate) state: &'a str,
    pub(crate) paused: Option<bool>,
    pub(crate) coordinator: NodeId,
    pub(crate) error: Option<ErrorInfo>,
}

/// `groups describe`.
#[derive(Serialize)]
pub(crate) struct Group<'a> {
    pub(crate) group: &'a str,
    pub(crate) r#type: Option<&'a str>,
    pub(crate) state: Option<&'a str>,
    pub(crate) assignor: Option<&'a str>,
    pub(crate) coordinator: Option<NodeId>,
    pub(crate) lag: Option<i64>,
    pub(crate) uncommitted_partitions: Option<usize>,
    pub(crate) members: Vec<GroupMember<'a>>,
    pub(crate) offsets: Vec<InPartition<'a, GroupOffset<'a>>>,
    pub(crate) paused: Option<bool>,
    pub(crate) pause: Option<Pause<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) held_by_mirror: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) queue: Option<Queue<'a>>,
    pub(crate) error: Option<ErrorInfo>,
}

/// The records of a share group.
#[derive(Serialize)]
pub(crate) struct Queue<'a> {
    #[serde(flatten)]
    pub(crate) total: QueueFigures,
    pub(crate) dead: Option<i64>,
    pub(crate) dead_letter_topic: Option<&'a str>,
    pub(crate) partitions: Vec<InPartition<'a, &'a PartitionQueue>>,
    pub(crate) notes: Vec<String>,
}

#[derive(Serialize)]
pub(crate) struct GroupMember<'a> {
    pub(crate) member_id: &'a str,
    pub(crate) instance_id: Option<&'a str>,
    pub(crate) client_id: &'a str,
    pub(crate) host: &'a str,
    pub(crate) assignment: TopicPartitions,
}

#[derive(Serialize)]
pub(crate) struct GroupOffset<'a> {
    pub(crate) offset: Option<i64>,
    pub(crate) end_offset: Option<i64>,
    pub(crate) lag: Option<i64>,
    pub(crate) member_id: Option<&'a str>,
    pub(crate) error: Option<ErrorInfo>,
}

#[derive(Serialize)]
pub(crate) struct OffsetChange {
    pub(crate) previous_offset: Option<i64>,
    pub(crate) offset: Option<i64>,
    pub(crate) error: Option<ErrorInfo>,
}

/// `groups reset-offsets` and `seek`.
#[derive(Serialize)]
pub(crate) struct OffsetReset<'a> {
    pub(crate) offsets: Vec<InPartition<'a, OffsetChange>>,
    pub(crate) dry_run: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) paused: Option<bool>,
}

/// `groups delete`.
#[derive(Serialize)]
pub(crate) struct GroupName<'a> {
    pub(crate) group: &'a str,
}

/// `groups pause` and `resume`.
#[derive(Serialize)]
pub(crate) struct PauseChange<'a> {
    pub(crate) group: &'a str,
    pub(crate) paused: bool,
    pub(crate) changed: bool,
}

/// `groups history`.
#[derive(Serialize)]
pub(crate) struct Rebalance<'a> {
    pub(crate) time_ms: Ms,
    pub(crate) age: String,
    pub(crate) epoch: i32,
    pub(crate) cause: &'a str,
    pub(crate) duration_ms: Option<Ms>,
    pub(crate) member_id: Option<&'a str>,
    pub(crate) client_id: Option<&'a str>,
    pub(crate) host: Option<&'a str>,
    pub(crate) reason: Option<&'a str>,
    pub(crate) error: Option<ErrorInfo>,
}

#[derive(Serialize)]
pub(crate) struct Pause<'a> {
    pub(crate) state: &'a str,
    pub(crate) since_ms: Ms,
    pub(crate) principal: &'a str,
}

/// `topics alter`.
#[derive(Serialize)]
pub(crate) struct TopicChange<'a> {
    pub(crate) name: &'a str,
    pub(crate) partition_count: i32,
}

/// `topics list`.
#[derive(Serialize)]
pub(crate) struct TopicSummary<'a> {
    pub(crate) name: &'a str,
    pub(crate) id: Option<&'a str>,
    pub(crate) internal: bool,
    pub(crate) partition_count: usize,
    pub(crate) replication_factor: usize,
    pub(crate) error: Option<ErrorInfo>,
}

/// `topics check`. The topic is `None` for the cluster's limit, and the rule is `None` for a topic that could not be checked.
#[derive(Serialize)]
pub(crate) struct PolicyViolation<'a> {
    pub(crate) topic: Option<&'a str>,
    pub(crate) rule: Option<&'a str>,
    pub(crate) subject: Option<&'a str>,
    pub(crate) value: Option<&'a str>,
    pub(crate) allowed: Option<&'a str>,
    pub(crate) error: Option<ErrorInfo>,
}

/// `topics list --sizes`.
#[derive(Serialize)]
pub(crate) struct TopicSize<'a> {
    #[serde(flatten)]
    pub(crate) summary: TopicSummary<'a>,
    pub(crate) size_bytes: Option<u64>,
}

#[derive(Serialize)]
pub(crate) struct Partition<'a> {
    pub(crate) topic: &'a str,
    pub(crate) partition: i32,
    pub(crate) leader: Option<NodeId>,
    pub(crate) replicas: &'a [NodeId],
    pub(crate) isr: &'a [NodeId],
    pub(crate) start_offset: Option<i64>,
    pub(crate) end_offset: Option<i64>,
    pub(crate) error: Option<ErrorInfo>,
}

/// `topics describe`.
#[derive(Serialize)]
pub(crate) struct Topic<'a> {
    #[serde(flatten)]
    pub(crate) summary: TopicSummary<'a>,
    pub(crate) partitions: Vec<Partition<'a>>,
    pub(crate) configs: Option<BTreeMap<String, Option<String>>>,
}

/// `topics create`.
#[derive(Serialize)]
pub(crate) struct TopicName<'a> {
    pub(crate) name: &'a str,
}

/// `topics delete`.
#[derive(Serialize)]
pub(crate) struct TopicDeletion {
    pub(crate) name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) restorable_until: Option<String>,
    pub(crate) error: Option<ErrorInfo>,
}

/// `topics delete-records`.
#[derive(Serialize)]
pub(crate) struct RecordDeletion {
    pub(crate) start_offset: Option<i64>,
}

/// `topics list --deleted`.
#[derive(Serialize)]
pub(crate) struct DeletedTopic<'a> {
    pub(crate) name: &'a str,
    pub(crate) id: String,
    pub(crate) partition_count: i32,
    pub(crate) replication_factor: i32,
    pub(crate) deleted_at: String,
    pub(crate) restorable_until: String,
    pub(crate) error: Option<ErrorInfo>,
}

/// `topics restore`.
#[derive(Serialize)]
pub(crate) struct RestoredTopic<'a> {
    pub(crate) name: &'a str,
    pub(crate) new_name: Option<&'a str>,
    pub(crate) id: Option<String>,
    pub(crate) partition_count: Option<i32>,
    pub(crate) notes: &'a [String],
}

/// `topics purge`.
#[derive(Serialize)]
pub(crate) struct PurgedTopic<'a> {
    pub(crate) name: &'a str,
    pub(crate) id: Option<String>,
}

/// `txn list`.
#[derive(Serialize)]
pub(crate) struct TransactionListing<'a> {
    pub(crate) transactional_id: &'a str,
    pub(crate) state: &'a str,
    pub(crate) producer_id: i64,
    pub(crate) coordinator: NodeId,
    pub(crate) error: Option<ErrorInfo>,
}

/// `txn describe`.
#[derive(Serialize)]
pub(crate) struct Transaction<'a> {
    pub(crate) transactional_id: &'a str,
    pub(crate) state: Option<&'a str>,
    pub(crate) producer_id: Option<i64>,
    pub(crate) producer_epoch: Option<i16>,
    pub(crate) coordinator: Option<NodeId>,
    pub(crate) timeout_ms: Option<i32>,
    pub(crate) start_time_ms: Option<Ms>,
    pub(crate) partitions: Option<&'a TopicPartitions>,
}

/// `txn producers` and `find-hanging`.
#[derive(Serialize)]
pub(crate) struct Producer {
    pub(crate) producer_id: Option<i64>,
    pub(crate) producer_epoch: Option<i32>,
    pub(crate) last_sequence: Option<i32>,
    pub(crate) last_timestamp_ms: Option<Ms>,
    pub(crate) start_offset: Option<i64>,
}

/// `txn abort`.
#[derive(Serialize)]
pub(crate) struct AbortedTransaction<'a> {
    pub(crate) transactional_id: Option<&'a str>,
    pub(crate) producer_id: i64,
    pub(crate) topic: Option<&'a str>,
    pub(crate) partition: Option<i32>,
}

/// `users list`.
#[derive(Serialize)]
pub(crate) struct Credential<'a> {
    pub(crate) user: &'a str,
    pub(crate) mechanism: Option<&'a str>,
    pub(crate) iterations: Option<i32>,
    pub(crate) error: Option<ErrorInfo>,
}

/// `users set` and `delete`.
#[derive(Serialize)]
pub(crate) struct CredentialChange<'a> {
    pub(crate) user: &'a str,
    pub(crate) mechanism: Option<&'a str>,
}

/// `users groups`, `join` and `leave`.
#[derive(Serialize)]
pub(crate) struct Membership<'a> {
    pub(crate) user: &'a str,
    pub(crate) group: &'a str,
}

#[derive(Serialize)]
pub(crate) struct Move<'a> {
    pub(crate) topic: &'a str,
    pub(crate) partition: i32,
    pub(crate) from: &'a [NodeId],
    pub(crate) to: &'a [NodeId],
    pub(crate) error: Option<ErrorInfo>,
}

impl<'a> From<&'a reassignment::Move> for Move<'a> {
    fn from(it: &'a reassignment::Move) -> Move<'a> {
        Move {
            topic: &it.partition.topic,
            partition: it.partition.partition,
            from: &it.from,
            to: &it.to,
            error: None,
        }
    }
}

/// `cluster balance --cancel`.
#[derive(Serialize)]
pub(crate) struct CancelledGoals<'a> {
    pub(crate) dry_run: bool,
    pub(crate) cancelled: &'a [Objective],
}

/// The commands that move replicas.
#[derive(Serialize)]
pub(crate) struct Moves<'a> {
    pub(crate) dry_run: bool,
    /// True if the command did not wait, so `moves` are only planned.
    pub(crate) detached: bool,
    pub(crate) moves: Vec<Move<'a>>,
    pub(crate) log_dir_moves: Vec<LogDirMove<'a>>,
    pub(crate) bytes: u64,
    pub(crate) leaders_elected: usize,
}

#[derive(Serialize)]
pub(crate) struct Decommission<'a> {
    /// The first of `brokers`.
    pub(crate) broker: NodeId,
    pub(crate) brokers: &'a [NodeId],
    pub(crate) dry_run: bool,
    pub(crate) detached: bool,
    pub(crate) moves: Vec<Move<'a>>,
    pub(crate) unregistered: bool,
}

#[derive(Serialize)]
pub(crate) struct Election<'a> {
    pub(crate) topic: &'a str,
    pub(crate) partition: i32,
}

#[derive(Serialize)]
pub(crate) struct QuorumMember<'a> {
    pub(crate) id: NodeId,
    pub(crate) role: String,
    pub(crate) directory_id: String,
    pub(crate) endpoints: &'a [String],
    pub(crate) lag: i64,
    pub(crate) lag_ms: Option<Ms>,
}

#[derive(Serialize)]
pub(crate) struct VoterChange<'a> {
    pub(crate) id: NodeId,
    pub(crate) directory_id: &'a str,
}

#[derive(Serialize)]
pub(crate) struct Feature<'a> {
    pub(crate) name: &'a str,
    pub(crate) level: i16,
    pub(crate) min: i16,
    pub(crate) max: i16,
}

#[derive(Serialize)]
pub(crate) struct FeatureChange<'a> {
    pub(crate) name: &'a str,
    pub(crate) from: i16,
    pub(crate) to: i16,
}

#[derive(Default, Serialize)]
pub(crate) struct LogDir<'a> {
    pub(crate) broker: NodeId,
    pub(crate) path: Option<&'a str>,
    pub(crate) cordoned: bool,
    pub(crate) total_bytes: Option<u64>,
    pub(crate) usable_bytes: Option<u64>,
    pub(crate) replicas: Vec<LogDirReplica<'a>>,
}

#[derive(Serialize)]
pub(crate) struct LogDirReplica<'a> {
    pub(crate) topic: &'a str,
    pub(crate) partition: i32,
    pub(crate) bytes: u64,
    pub(crate) offset_lag: i64,
    pub(crate) future: bool,
}

#[derive(Serialize)]
pub(crate) struct LogDirMove<'a> {
    pub(crate) topic: &'a str,
    pub(crate) partition: i32,
    pub(crate) broker: NodeId,
    pub(crate) path: &'a str,
}

#[derive(Serialize)]
pub(crate) struct Reassignment<'a> {
    pub(crate) topic: &'a str,
    pub(crate) partition: i32,
    pub(crate) replicas: &'a [NodeId],
    pub(crate) adding: &'a [NodeId],
    pub(crate) removing: &'a [NodeId],
}

/// `reassign list`.
#[derive(Serialize)]
pub(crate) struct Reassignments<'a> {
    pub(crate) reassignments: Vec<Reassignment<'a>>,
}

#[derive(Serialize)]
pub(crate) struct Cancellation<'a> {
    pub(crate) topic: &'a str,
    pub(crate) partition: i32,
    pub(crate) error: Option<ErrorInfo>,
}

/// `reassign cancel`.
#[derive(Serialize)]
pub(crate) struct Cancellations<'a> {
    pub(crate) dry_run: bool,
    pub(crate) cancelled: Vec<Cancellation<'a>>,
}

#[derive(Serialize)]
pub(crate) struct LogProblem<'a> {
    pub(crate) file: &'a str,
    pub(crate) position: u64,
    pub(crate) message: &'a str,
}

/// `log verify`.
#[derive(Serialize)]
pub(crate) struct LogVerification<'a> {
    pub(crate) segments: usize,
    pub(crate) batches: usize,
    pub(crate) records: usize,
    pub(crate) problems: Vec<LogProblem<'a>>,
}

/// `log dump`. The records are in the JSON record format.
#[derive(Serialize)]
pub(crate) struct Batch<'a> {
    pub(crate) base_offset: i64,
    pub(crate) last_offset: i64,
    pub(crate) count: i32,
    pub(crate) position: u64,
    pub(crate) size: usize,
    pub(crate) max_timestamp: Ms,
    pub(crate) compression: Option<&'a str>,
    pub(crate) leader_epoch: i32,
    pub(crate) producer_id: i64,
    pub(crate) producer_epoch: i16,
    pub(crate) base_sequence: i32,
    pub(crate) transactional: bool,
    pub(crate) control: bool,
    pub(crate) crc: u32,
    pub(crate) error: Option<String>,
    pub(crate) file: &'a str,
    pub(crate) records: &'a [Value],
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::telemetry::text::json_value;

    #[test]
    fn an_item_is_one_object_with_sorted_keys_and_a_null_error() {
        let fields = InPartition { topic: "t", partition: 1, fields: () };
        let items = [json_value(&Item { fields, error: None })];
        assert_eq!(
            json_value(&Listing::new("offsets", &items)).to_string(),
            r#"{"offsets":[{"error":null,"partition":1,"topic":"t"}]}"#
        );
    }

    #[test]
    fn fields_that_do_not_apply_are_absent() {
        let deletion = TopicDeletion { name: "t".to_owned(), restorable_until: None, error: None };
        assert_eq!(json_value(&deletion).to_string(), r#"{"error":null,"name":"t"}"#);
        let reset = OffsetReset { offsets: Vec::new(), dry_run: false, paused: None };
        assert_eq!(json_value(&reset).to_string(), r#"{"dry_run":false,"offsets":[]}"#);
    }
}

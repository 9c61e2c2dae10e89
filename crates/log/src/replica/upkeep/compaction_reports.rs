//! How brokers ask each other how far their replicas are compacted.
//!
//! The query and the report are JSON in a tagged field of DescribeCluster. An older release ignores the tag, where a private RPC would make
//! it close the connection. An idle cluster sends no query.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::OnceLock;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

use crate::client::ToBrokers;
use crate::env::net::BoxFuture;
use crate::replica::manager::ReplicaManager;
use crate::replica::partition::{Partition, Role, State};
use crate::schema::COMPACTION_REPORT_TAG;
use crate::schema::api::DescribeClusterRequest;
use crate::types::{LeaderEpoch, NodeId, Offset, PartitionIndex, TopicId};

/// The most partitions in one request.
pub(super) const QUERIES_MAX: usize = 1000;
const JSON_BYTES_MAX: usize = 256 * QUERIES_MAX;
/// The longest wait for a response.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// For this long after a timeout a broker is not asked again, so that it does not delay the compaction of every log.
const SILENCE: Duration = Duration::from_secs(15);
/// How often a locked partition is tried again, and after how long. A hung disk can hold the lock forever.
pub(super) const LOCK_ATTEMPTS: usize = 40;
const LOCK_PAUSE: Duration = Duration::from_millis(5);
const LANE: &str = "compaction";

/// Sends a query to a broker, and returns the tagged field of the response.
pub(in crate::replica) type Transport =
    Box<dyn Fn(NodeId, Bytes) -> BoxFuture<'static, Result<Bytes, NoReport>> + Send + Sync>;

/// Why a replica's progress is unknown.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::replica) enum NoReport {
    Unreachable,
    Unsupported,
    Unavailable,
}

impl fmt::Display for NoReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            NoReport::Unreachable => "is down or does not respond",
            NoReport::Unsupported => "runs a release that does not report its compaction",
            NoReport::Unavailable => "is offline, corrupt or not following the leader",
        })
    }
}

/// A partition that is asked about.
#[derive(Clone, Copy)]
pub(super) struct Query {
    pub(super) partition: (TopicId, PartitionIndex),
    /// The sender waits until the replica is compacted up to this offset, or 0.
    pub(super) awaited: Offset,
}

/// The state of one replica.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Report {
    pub(super) leader_epoch: LeaderEpoch,
    /// Identifies the assignment that the replica knows.
    pub(super) partition_epoch: i32,
    /// `None` unless the log is intact and known to be a prefix of the leader's.
    pub(super) compacted_to: Option<Offset>,
    /// Below this offset the log lacks tombstones or markers, or a running pass may remove them.
    pub(super) removed_below: Offset,
}

/// The connection to the other brokers.
#[derive(Default)]
pub(in crate::replica) struct Peers {
    pub(in crate::replica) transport: OnceLock<Transport>,
    silent_until: Mutex<BTreeMap<NodeId, Instant>>,
}

impl Peers {
    /// Returns one result for each query, after `wait` at the latest.
    pub(super) async fn ask(
        &self,
        node: NodeId,
        queries: &[Query],
        wait: Duration,
    ) -> Vec<Result<Report, NoReport>> {
        assert!(queries.len() <= QUERIES_MAX, "the caller splits its queries");
        let reports = match self.call(node, encode_queries(queries), wait).await {
            Ok(json) => decode(&json, decode_report).filter(|it| it.len() == queries.len()),
            Err(why) => return vec![Err(why); queries.len()],
        };
        reports.unwrap_or_else(|| vec![Err(NoReport::Unsupported); queries.len()])
    }

    async fn call(&self, node: NodeId, json: Bytes, wait: Duration) -> Result<Bytes, NoReport> {
        let transport = self.transport.get().ok_or(NoReport::Unreachable)?;
        timeout(wait, transport(node, json)).await.unwrap_or_else(|_| {
            self.silent_until.lock().insert(node, Instant::now() + SILENCE);
            Err(NoReport::Unreachable)
        })
    }

    /// True if a request to `node` has timed out recently.
    pub(super) fn is_silent(&self, node: NodeId) -> bool {
        let mut silent = self.silent_until.lock();
        silent.retain(|_, until| Instant::now() < *until);
        silent.contains_key(&node)
    }
}

impl ReplicaManager {
    /// Lets this broker ask the others how far they have compacted. Without that, replicated logs keep all their tombstones.
    #[doc(hidden)]
    pub fn connect_cleaner(&self, brokers: ToBrokers) {
        let transport: Transport = Box::new(move |node, json| {
            let brokers = brokers.clone();
            Box::pin(async move {
                let mut request = DescribeClusterRequest::default();
                request.unknown_tagged_fields.insert(COMPACTION_REPORT_TAG, json);
                let response = brokers.call(node, LANE, 0, &request, Instant::now() + REQUEST_TIMEOUT).await;
                let mut response =
                    response.ok().filter(|it| it.error_code == 0).ok_or(NoReport::Unreachable)?;
                response.unknown_tagged_fields.remove(&COMPACTION_REPORT_TAG).ok_or(NoReport::Unsupported)
            })
        });
        assert!(self.shared.upkeep.peers.transport.set(transport).is_ok(), "the cleaner is connected once");
    }

    /// Responds to the query of another broker. Returns `None` if it is malformed or too large.
    #[doc(hidden)]
    pub async fn report_compaction(&self, json: &[u8]) -> Option<Bytes> {
        let (mut reports, mut attempts) = (Vec::new(), LOCK_ATTEMPTS);
        for Query { partition: (topic, index), awaited } in decode(json, decode_query)? {
            let report = match self.topic_by_id(topic).and_then(|topic| topic.partition(index).ok()) {
                Some(partition) => partition
                    .with_lock_soon(&mut attempts, |state| state.report_compaction(awaited))
                    .await
                    .flatten(),
                None => None,
            };
            reports.push(
                report.map(|it| (it.leader_epoch, it.partition_epoch, it.compacted_to, it.removed_below)),
            );
        }
        serde_json::to_vec(&reports).ok().map(Bytes::from)
    }
}

impl Partition {
    /// Runs `act`, which must not use the disk, under the partition's lock. Never blocks: waiting for the lock uses up `attempts`.
    pub(super) async fn with_lock_soon<T>(
        &self,
        attempts: &mut usize,
        act: impl FnOnce(&mut State) -> T,
    ) -> Option<T> {
        loop {
            if let Some(mut state) = self.state.try_lock() {
                return Some(act(&mut state));
            }
            *attempts = attempts.checked_sub(1)?;
            sleep(LOCK_PAUSE).await;
        }
    }
}

impl State {
    /// The state of this replica. Its cleaner is asked to reach `awaited`.
    pub(super) fn report_compaction(&mut self, awaited: Offset) -> Option<Report> {
        let (registration, log) = (self.registration.as_ref()?, self.log.get()?);
        if !self.upkeep.admission.was_checked() {
            return None;
        }
        // The offsets of a log that has diverged in an unclean election belong to other records.
        let is_current = match &self.role {
            Role::Leader(_) => true,
            Role::NotLeader { .. } => self.follower.is_validated_in(registration.leader_epoch),
            Role::Offline | Role::Gone(_) => return None,
        };
        if awaited <= log.log_end_offset() {
            self.upkeep.removal.awaited = self.upkeep.removal.awaited.max(awaited);
        }
        Some(Report {
            leader_epoch: registration.leader_epoch,
            partition_epoch: registration.partition_epoch,
            compacted_to: (is_current && !self.damage.is_known()).then(|| log.compacted_to()),
            removed_below: self.upkeep.removal.may_lack_below().min(log.log_end_offset()),
        })
    }
}

fn encode_queries(queries: &[Query]) -> Bytes {
    let rows = queries.iter().map(|it| (it.partition.0.0.to_string(), it.partition.1, it.awaited));
    serde_json::to_vec(&rows.collect::<Vec<_>>()).unwrap_or_default().into()
}

/// Decodes an array of rows. A later release may add columns.
fn decode<T>(json: &[u8], row: fn(&Value) -> Option<T>) -> Option<Vec<T>> {
    let json = Some(json).filter(|json| json.len() <= JSON_BYTES_MAX)?;
    let rows: Vec<Value> = serde_json::from_slice(json).ok()?;
    (rows.len() <= QUERIES_MAX).then(|| rows.iter().map(row).collect())?
}

fn int32(value: &Value) -> Option<i32> {
    value.as_i64()?.try_into().ok()
}

fn decode_query(row: &Value) -> Option<Query> {
    let topic = TopicId(Uuid::try_parse(row[0].as_str()?).ok()?);
    Some(Query { partition: (topic, int32(&row[1])?), awaited: row[2].as_i64()? })
}

fn decode_report(row: &Value) -> Option<Result<Report, NoReport>> {
    if row.is_null() {
        return Some(Err(NoReport::Unavailable));
    }
    Some(Ok(Report {
        leader_epoch: int32(&row[0])?,
        partition_epoch: int32(&row[1])?,
        compacted_to: row[2].as_i64(),
        removed_below: row[3].as_i64()?,
    }))
}

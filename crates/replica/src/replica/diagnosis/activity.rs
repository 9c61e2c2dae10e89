//! The state of a replica for `ottla explain`. Nothing here changes the partition.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use crate::health::Code;
use crate::replica::manager::{ReplicaManager, Slot, TopicReplicas};
use crate::replica::partition::{Partition, Role, State};
use crate::replica::replica_throttle::ReplicaThrottle;
use crate::replica::tiering::{TieredPartition, tiering_holds};
use crate::schema::messages::describe_partition_activity::{
    FollowerActivity, Hold, HoldReason, ReplicaActivity,
};
use crate::storage::StorageError;
use crate::types::{ErrorCode, PartitionIndex, TopicPartition};

/// A hung disk can hold locks forever. The wait halves after each timeout, so a request waits at most twice this long in all.
const LOCK_WAIT: Duration = Duration::from_secs(1);
/// The most bytes that one request reads in search of tombstones.
const TOMBSTONE_BYTES_MAX: u64 = 64 << 20;

/// Describes the replicas of a broker.
pub(in crate::replica) struct ActivityReport<'a> {
    replicas: &'a ReplicaManager,
}

impl<'a> ActivityReport<'a> {
    pub(in crate::replica) fn new(replicas: &'a ReplicaManager) -> Self {
        ActivityReport { replicas }
    }

    /// Describes this broker's replicas of `partitions`. It opens their logs. Blocks.
    pub(in crate::replica) fn describe_activity(
        &self,
        topic: &TopicReplicas,
        partitions: &BTreeSet<PartitionIndex>,
        includes_holds: bool,
        has_cleaner: bool,
    ) -> Vec<ReplicaActivity> {
        let (mut lock_wait, mut scan_budget) = (LOCK_WAIT, TOMBSTONE_BYTES_MAX);
        let mut describe = |index: PartitionIndex, activity: &mut ReplicaActivity| {
            let slot = usize::try_from(index).ok().and_then(|at| topic.partitions.get(at));
            activity.is_corrupt = matches!(slot, Some(Slot::Damaged));
            if activity.is_corrupt {
                let name = TopicPartition::new(Arc::clone(&topic.name), index);
                let failures = self.replicas.shared.conditions.open_failures.lock();
                activity.has_missing_files = matches!(failures.get(&name), Some((Code::LogFilesMissing, _)));
            }
            let partition = topic.partition(index)?;
            let Some(mut state) = partition.state_lock().try_lock_for(lock_wait) else {
                lock_wait /= 2;
                return Err(ErrorCode::RequestTimedOut);
            };
            describe_replica(&partition, &mut state, activity)?;
            drop(state);
            if includes_holds && activity.is_leader {
                activity.holds = self.holds(&partition, has_cleaner, &mut scan_budget)?;
            }
            Ok(())
        };
        let replicas = partitions.iter().map(|&partition| {
            let mut activity = ReplicaActivity { partition, ..ReplicaActivity::default() };
            activity.error_code = describe(partition, &mut activity).err().map_or(0, ErrorCode::code);
            activity
        });
        replicas.collect()
    }

    fn holds(
        &self,
        partition: &Partition,
        has_cleaner: bool,
        scan_budget: &mut u64,
    ) -> Result<Vec<Hold>, ErrorCode> {
        let now = self.replicas.env.clock.now();
        let mut holds = tiering_holds(partition, now).map_err(|_| ErrorCode::KafkaStorageError)?;
        let has_remote_retention = TieredPartition::new(partition).has_remote_retention();
        let failures = self.replicas.cleaner.failures(&partition.name());
        let mut state = partition.lock_for_request()?;
        let (high_watermark, is_corrupt) = (state.high_watermark(), state.is_corrupt());
        let log = state.log_if_any().ok_or(ErrorCode::NotLeaderOrFollower)?;
        if !has_remote_retention {
            holds.extend(log.retention().retention_holds(high_watermark, now).map_err(storage_error)?);
        }
        let Some((mut hold, scan)) =
            log.compactor().compaction_hold(high_watermark, now).map_err(storage_error)?
        else {
            return Ok(holds);
        };
        drop(state);
        if !has_cleaner {
            hold.reason = HoldReason::CleanerDisabled as i8;
        } else if failures > 0 || is_corrupt {
            (hold.reason, hold.count) = (HoldReason::CompactionFailed as i8, failures.into());
        }
        holds.push(hold);
        holds.extend(scan.run(scan_budget, now));
        Ok(holds)
    }
}

/// The log has already reported its failure.
fn storage_error(_: StorageError) -> ErrorCode {
    ErrorCode::KafkaStorageError
}

fn describe_replica(
    partition: &Partition,
    state: &mut State,
    activity: &mut ReplicaActivity,
) -> Result<(), ErrorCode> {
    activity.is_corrupt = state.is_corrupt();
    activity.has_missing_files =
        state.has_missing_files() || state.read_only_log().and_then(|log| log.lost_first_segment()).is_some();
    activity.is_disk_full = partition.log_dir().is_full();
    activity.high_watermark = state.high_watermark();
    (activity.throttles_followers, activity.is_throttled) =
        ReplicaThrottle::new(partition).throttles_in_effect();
    let log_end = state.log_if_any().map_or(0, |log| log.log_end_offset());
    match state.role() {
        Role::Offline => return Err(ErrorCode::KafkaStorageError),
        Role::Gone(error) => return Err(*error),
        Role::NotLeader { .. } => {}
        Role::Leader(leader) => {
            let now = partition.shared().now();
            activity.is_leader = true;
            activity.is_under_min_isr =
                leader.check_before_append(&partition.rules(&partition.settings())).is_err();
            activity.lacks_racks = leader.unmet_rack_rule().is_some();
            let followers = leader.followers().iter().map(|follower| {
                let [fetched_ms_ago, caught_up_ms_ago] =
                    follower.ms_since_progress(now).map(|ms| ms.unwrap_or(-1));
                FollowerActivity {
                    broker: follower.node,
                    log_end_offset: follower.log_end,
                    fetched_ms_ago,
                    appended_since_fetch: follower.appended_since_fetch(log_end).unwrap_or(-1),
                    caught_up_ms_ago,
                }
            });
            activity.followers = followers.collect();
        }
    }
    if let Some(registration) = state.registration() {
        (activity.adding, activity.removing) = (registration.adding.to_vec(), registration.removing.to_vec());
    }
    let log = state.log_if_any().ok_or(ErrorCode::NotLeaderOrFollower)?;
    activity.local_bytes = log.size().map_err(storage_error)? as i64;
    (activity.log_start_offset, activity.log_end_offset) = (log.log_start_offset(), log.log_end_offset());
    activity.last_stable_offset = log.last_stable_offset(activity.high_watermark).map_err(storage_error)?;
    Ok(())
}

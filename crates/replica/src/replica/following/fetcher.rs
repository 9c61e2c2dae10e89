//! Follows: one loop for each leader and each of its `num.replica.fetchers` slots.
//!
//! A loop fetches all its partitions in one stream, and appends each response as it arrives, without waiting for the disk. It sends a
//! request whenever it has processed a response, a sync has ended or its partitions have changed. [`follower`] (pure) makes the decisions.
//!
//! [`follower`]: super::follower

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::Key;
use super::assignment::Fetchers;
use super::fetch_requests::fetch_delay;
use super::fetch_session_state::SessionState;
use super::followed::{FollowError, FollowerReplica, Took, own_end_of};
use super::follower::{Fetched, Following, LogView, Next, Todo};
use super::leader_endpoint::{EndpointError, FetchedPartition, IN_SYNC_SLOTS, LeaderEndpoint};
use super::leader_stream::{LeaderStream, Received, StreamState};
use super::pending_reports::PendingReports;
use crate::replica::integrity::damage::Repair;
use crate::replica::partition::Partition;
use crate::replica::replica_throttle;
use crate::replica::stream::tags::FetchPosition;
use crate::replica::tiering::bootstrap;
use crate::storage::AppendError;
use crate::telemetry::Repeats;
use crate::types::{ErrorCode, FastMap, LeaderEpoch, Ms, NodeId, Offset, ShrinkIfSparse as _};

/// How often a request that waits for a busy connection is tried again.
const BUSY_RETRY: Duration = Duration::from_millis(1);
/// For how long nothing may come from a leader before the log says so: by then others lead in place of one that has died.
const SILENT_MS_MAX: Ms = 10_000;

/// What a loop is told. A partition is in it at most once.
#[derive(Default)]
pub(super) struct Inbox {
    changes: Mutex<BTreeMap<Key, Change>>,
    pub(super) wake: Notify,
    pub(super) fetches: crate::telemetry::Meter,
}

pub(super) enum Change {
    Follow(Arc<Partition>, LeaderEpoch),
    Leave,
    /// Another loop is to have it, once this one has let go.
    PassOn,
}

impl Inbox {
    pub(super) fn tell(&self, key: Key, change: Change) {
        self.changes.lock().insert(key, change);
        self.wake.notify_one();
    }

    pub(super) async fn changed(&self) {
        self.wake.notified().await;
    }

    pub(super) fn has_more_to_follow(&self) -> bool {
        self.changes.lock().values().any(|change| matches!(change, Change::Follow(..)))
    }
}

pub(super) struct Followed {
    pub(super) partition: Arc<Partition>,
    pub(super) following: Following,
}

/// One loop.
pub(super) struct Fetcher {
    pub(super) leader: NodeId,
    pub(super) slot: u32,
    pub(super) fetchers: Arc<Fetchers>,
    pub(super) endpoint: Arc<dyn LeaderEndpoint>,
    pub(super) inbox: Arc<Inbox>,
    pub(super) reports: Arc<PendingReports>,
    pub(super) stream: LeaderStream,
    pub(super) side_request: Option<JoinHandle<()>>,
    /// The outcome of the connection attempt in progress.
    pub(super) connecting: Option<oneshot::Receiver<Result<(), EndpointError>>>,
    pub(super) session: SessionState,
    /// The partitions to which a replication throttle or the balancer's pacing applies.
    pub(super) throttled: BTreeSet<Key>,
    /// What the log directories' news said when this loop looked at all its partitions for them.
    pub(super) room_changes: u64,
    /// The same for the partitions whose fetching is paused.
    pub(super) fetch_pauses: u64,
    pub(super) followed: FastMap<Key, Followed>,
    /// Partitions to look at before the next request: something has happened to them, or they are not being fetched. All
    /// others are fetched as the session has it. It may hold duplicates, and partitions that are no longer followed.
    pub(super) unsettled: Vec<Key>,
    /// Tiered partitions that have to skip the records which their leader has only in remote storage.
    pub(super) behind_local_start: BTreeSet<Key>,
    /// Empty tiered partitions that are not fetched until their leader has checked the remote segments that they would skip.
    pub(super) awaiting_check: BTreeSet<Key>,
    /// When it is asked again what the leader has deleted of logs without room.
    pub(super) starts_due: Ms,
    /// Partitions that cannot be followed yet, with their leader epochs. A corrupt log has to be truncated first, which waits for disk
    /// space and for the end of its handover.
    pub(super) postponed: BTreeMap<Key, (Arc<Partition>, LeaderEpoch)>,
    /// When they are looked at again.
    pub(super) room_due: Ms,
    /// Since when every fetch has failed, if the last one did.
    silent_since: Option<Ms>,
    /// What the log has said lately.
    pub(super) repeats: Repeats,
}

impl Fetcher {
    /// Starts the fetcher of `leader` and `slot`, and returns its inbox.
    pub(super) fn spawn(fetchers: &Arc<Fetchers>, leader: NodeId, slot: u32) -> Arc<Inbox> {
        let inbox: Arc<Inbox> = Arc::default();
        let endpoint = fetchers.endpoint(leader, slot);
        let fetcher = Fetcher {
            leader,
            slot,
            fetchers: Arc::clone(fetchers),
            endpoint: Arc::clone(&endpoint),
            inbox: Arc::clone(&inbox),
            reports: Arc::default(),
            stream: LeaderStream::new(endpoint, slot >= IN_SYNC_SLOTS),
            side_request: None,
            connecting: None,
            throttled: BTreeSet::new(),
            session: SessionState::default(),
            room_changes: fetchers.dir_news.room_changes(),
            fetch_pauses: 0,
            followed: FastMap::default(),
            unsettled: Vec::new(),
            behind_local_start: BTreeSet::new(),
            awaiting_check: BTreeSet::new(),
            starts_due: 0,
            postponed: BTreeMap::new(),
            room_due: 0,
            silent_since: None,
            repeats: Repeats::default(),
        };
        fetchers.env.tasks.spawn("replica fetcher", fetcher.run());
        inbox
    }

    async fn run(mut self) {
        loop {
            // A response without positions belongs to the partitions as the last request named them.
            if self.stream.state() != StreamState::Closing {
                self.take_changes().await;
            }
            if self.stream.state() == StreamState::Closed {
                self.follow_postponed().await;
                self.ask_bounds().await;
                self.ask_starts().await;
                if !self.behind_local_start.is_empty() || !self.awaiting_check.is_empty() {
                    Box::pin(self.skip_remote_records()).await;
                }
            }
            let is_busy = self.stream.is_busy();
            if self.stream.state() != StreamState::Closing && !is_busy {
                self.send_request().await;
            }
            let received = match self.stream.state() {
                StreamState::Closed => {
                    self.rest().await;
                    continue;
                }
                StreamState::Open => tokio::select! {
                    biased;
                    received = self.stream.receive() => received,
                    () = self.reports.flushed() => continue,
                    () = self.inbox.changed() => continue,
                    () = async { sleep(BUSY_RETRY).await }, if is_busy => continue,
                },
                StreamState::Closing if self.stream.is_one_at_a_time() => {
                    self.receive_with_side_requests().await
                }
                StreamState::Closing => self.stream.receive().await,
            };
            match received {
                Ok(received) => self.process(received).await,
                Err(why) => self.on_failure(&why),
            }
        }
    }

    /// Waits until there is something to do.
    async fn rest(&self) {
        let unsettled = self.unsettled.iter().filter_map(|key| self.followed.get(key));
        let now = self.fetchers.shared.now();
        let due = unsettled.filter_map(|f| match f.following.next(now) {
            Next::WaitUntil(at) => Some(at),
            Next::AwaitMetadata => None,
            Next::Fetch { .. } => Some(fetch_delay(&f.partition).map_or(Ms::MIN, |ms| now + ms)),
            Next::Bounds => Some(Ms::MIN),
        });
        let due = due.chain((!self.postponed.is_empty()).then_some(self.room_due));
        let told = self.inbox.wake.notified();
        match due.min() {
            None => told.await,
            Some(at) => {
                let ms = at.saturating_sub(self.fetchers.shared.now()).max(0) as u64;
                tokio::select! {
                    biased;
                    () = told => {}
                    () = self.fetchers.dir_news.room_changed() => {}
                    () = sleep(Duration::from_millis(ms)) => {}
                }
            }
        }
    }

    async fn take_changes(&mut self) {
        let mut changes = std::mem::take(&mut *self.inbox.changes.lock());
        for key in self.reports.take_corrupt() {
            if let Some(Followed { partition, following }) = self.followed.get(&key) {
                let again = Change::Follow(Arc::clone(partition), following.leader_epoch());
                changes.entry(key).or_insert(again);
            }
        }
        for (key, change) in changes {
            self.postponed.remove(&key);
            match change {
                Change::Follow(partition, epoch) => self.follow(key, partition, epoch, 0).await,
                Change::Leave => self.drop_out(key),
                Change::PassOn => match self.followed.get(&key).filter(|it| it.partition.is_damaged()) {
                    // The next fetcher would truncate the log, although this one may just have brought it into the ISR.
                    Some(Followed { partition, following }) => {
                        self.follow(key, Arc::clone(partition), following.leader_epoch(), 0).await
                    }
                    None => {
                        self.drop_out(key);
                        self.fetchers.passed_on(key, self.leader, self.slot);
                    }
                },
            }
        }
    }

    /// Begins to follow a partition, of which the leader has deleted what lies before `leader_start`, as far as is known.
    pub(super) async fn follow(
        &mut self,
        key: Key,
        partition: Arc<Partition>,
        epoch: LeaderEpoch,
        leader_start: Offset,
    ) {
        let is_fetched = self.followed.get(&key).is_some_and(|now| now.following.leader_epoch() == epoch);
        if is_fetched && partition.is_damaged() && !partition.lock().may_elect(self.fetchers.shared.node_id) {
            // Its leader may have taken it in just now, and it would be cut while it is in sync. It leaves once it hears of that.
            return;
        }
        let mut view = match partition.is_damaged() {
            true => Err(FollowError::NotFollowing),
            false => partition.reading(|| FollowerReplica::new(&partition, epoch).follow(&self.reports)),
        };
        // Also if that has shown itself only now.
        if partition.is_damaged() {
            self.drop_out(key);
            Repair::new(&partition).leave_if_damaged();
            if partition.lock().is_handing_over() {
                // The repair would truncate the last records, which the new leader has yet to fetch.
                self.postponed.insert(key, (partition, epoch));
                return;
            }
            let cut = Arc::clone(&partition);
            let may_go_on =
                self.blocking(move || FollowerReplica::new(&cut, epoch).cut_damage(leader_start)).await;
            view = may_go_on.and_then(|()| FollowerReplica::new(&partition, epoch).follow(&self.reports));
        }
        let view = match view {
            Ok(view) => view,
            Err(why) => {
                self.drop_out(key);
                tracing::debug!("Cannot follow {} in epoch {epoch}: {why:?}", partition.name());
                if matches!(why, FollowError::NoRoom) {
                    self.postponed.insert(key, (partition, epoch));
                }
                return;
            }
        };
        let (following, todo) = Following::begin(epoch, self.fetchers.settings.backoff_ms, view);
        if bootstrap::skips_uploaded(&partition) {
            self.behind_local_start.insert(key);
        }
        self.followed.insert(key, Followed { partition, following });
        self.unsettled.push(key);
        self.act(key, todo, None).await;
    }

    /// This loop does not follow the partition any more.
    pub(super) fn drop_out(&mut self, key: Key) {
        self.followed.remove(&key);
        self.followed.shrink_if_sparse();
        self.throttled.remove(&key);
        self.behind_local_start.remove(&key);
        self.awaiting_check.remove(&key);
        self.session.forget(key);
        if self.followed.is_empty() {
            self.silent_since = None;
        }
    }

    pub(super) fn on_failure(&mut self, why: &EndpointError) {
        tracing::debug!("Fetch from broker {} failed: {why}", self.leader);
        self.session.lost();
        self.unreachable(&why.to_string());
    }

    async fn process(&mut self, (response, positions): Received) {
        self.inbox.fetches.mark(1);
        let was_incremental = self.session.is_established();
        if !self.session.answered(response.error, response.session_id) {
            let of_session = matches!(
                response.error,
                ErrorCode::FetchSessionIdNotFound
                    | ErrorCode::InvalidFetchSessionEpoch
                    | ErrorCode::FetchSessionTopicIdError
            );
            tracing::debug!("Broker {} rejected a fetch with {}", self.leader, response.error);
            if !of_session || !was_incremental {
                self.unreachable(response.error.name());
            }
            return;
        }
        self.silent_since = None;
        let mut cuts = Vec::new();
        let now = self.fetchers.shared.now();
        let due = now + Ms::from(self.fetchers.settings.wait_ms_max);
        self.fetchers.shared.leader_contacts.on_response(self.leader, due);
        for (index, fetched) in response.partitions.into_iter().enumerate() {
            match self.took(&fetched, positions.as_ref().map(|all| all[index]), now) {
                Some((key, todo @ (Todo::Truncate(_) | Todo::StartOver(_)))) => cuts.push((key, todo)),
                Some((key, todo)) => self.act(key, todo, Some(&fetched)).await,
                None => {}
            }
        }
        self.cut(cuts).await;
    }

    /// None of the partitions can be fetched now.
    fn unreachable(&mut self, why: &str) {
        let now = self.fetchers.shared.now();
        let silent_since = *self.silent_since.get_or_insert(now);
        if now - silent_since >= SILENT_MS_MAX && self.repeats.is_due("silent") {
            tracing::warn!(
                "Cannot replicate {} partitions from their leader, broker {}: {why}. Check that it is running and that its advertised.listeners is reachable",
                self.followed.len(),
                self.leader
            );
        }
        for (key, followed) in &mut self.followed {
            followed.following.unreachable(now);
            self.unsettled.push(*key);
        }
    }

    /// Takes in what came of a partition, and says what that calls for. `read_at` is set if the leader streams.
    fn took(
        &mut self,
        fetched: &FetchedPartition,
        read_at: Option<FetchPosition>,
        now: Ms,
    ) -> Option<(Key, Todo)> {
        let key = (fetched.topic_id, fetched.partition);
        let Followed { partition, following } = self.followed.get_mut(&key)?;
        replica_throttle::record_fetched(partition, fetched.records.len());
        let asked = self.session.asked(key.0, key.1).map(|asked| asked.offset);
        let asked_at = match read_at {
            None => asked?,
            // Records that were in flight when a throttle paused the partition have used up its rate.
            Some(_)
                if asked.is_none() && (!self.throttled.contains(&key) || partition.is_fetching_paused()) =>
            {
                return None;
            }
            Some(read_at) => {
                let position = following.position();
                if read_at != position || !fetched.records.is_empty() {
                    self.session.repeat(key);
                }
                // Only the response to the fetch that this log would send now continues it.
                if read_at != position {
                    return None;
                }
                position.offset
            }
        };
        self.unsettled.push(key);
        let told = Fetched { error: fetched.error, diverging: fetched.diverging };
        if told.error.is_err() {
            tracing::debug!("Fetch of {} failed with {}", partition.name(), told.error);
        }
        // Only errors and divergence depend on the log end offset, which costs a lock.
        let needs_log_end = told.error.is_err() || told.diverging.is_some();
        let log_end = if needs_log_end { partition.log_offsets().1 } else { asked_at };
        if told.error == ErrorCode::OffsetMovedToTieredStorage && asked_at == log_end {
            self.behind_local_start.insert(key);
        }
        let own_end_of = |epoch| own_end_of(partition, epoch);
        Some((key, following.on_fetched(asked_at, told, log_end, own_end_of, now)))
    }

    /// Does to the log what an answer calls for.
    pub(super) async fn act(&mut self, key: Key, todo: Todo, fetched: Option<&FetchedPartition>) {
        let Some(Followed { partition, following }) = self.followed.get_mut(&key) else { return };
        let epoch = following.leader_epoch();
        let changed = match (todo, fetched) {
            (Todo::Nothing, _) | (Todo::Take, None) => return,
            (Todo::Take, Some(fetched)) => {
                let took = Took {
                    records: &fetched.records,
                    high_watermark: fetched.high_watermark,
                    log_start: fetched.log_start,
                };
                let (partition, now) = (Arc::clone(partition), self.fetchers.env.clock.now());
                let take = || partition.writing(|| FollowerReplica::new(&partition, epoch).take(took, now));
                match take() {
                    Err(FollowError::Refused(AppendError::UnexpectedOffset { .. })) => {
                        let (begins, records) = (Arc::clone(&partition), fetched.records.clone());
                        let begun = self
                            .blocking(move || FollowerReplica::new(&begins, epoch).begin_with(&records))
                            .await;
                        begun.and_then(|()| take())
                    }
                    taken => taken,
                }
            }
            (Todo::Truncate(_) | Todo::StartOver(_), _) => return self.cut(vec![(key, todo)]).await,
        };
        self.log_changed(key, changed);
    }

    pub(super) async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, FollowError> + Send + 'static,
    ) -> Result<T, FollowError> {
        self.fetchers.env.tasks.run_blocking(work).await.unwrap_or(Err(FollowError::NotFollowing))
    }

    pub(super) fn log_changed(&mut self, key: Key, changed: Result<LogView, FollowError>) {
        let Some(Followed { partition, following }) = self.followed.get_mut(&key) else { return };
        if self.unsettled.last() != Some(&key) {
            self.unsettled.push(key);
        }
        match changed {
            Ok(view) => following.log_changed(view),
            // Not the disk is at fault but what is on it, of which nobody else has to tell: the replica is to leave, and to be cut.
            Err(FollowError::Disk) if partition.is_damaged() => {
                let again = Change::Follow(Arc::clone(partition), following.leader_epoch());
                self.drop_out(key);
                // What has come of it meanwhile is newer.
                self.inbox.changes.lock().entry(key).or_insert(again);
                self.inbox.wake.notify_one();
            }
            // Another role is on its way here through the inbox, or the log is gone.
            Err(FollowError::NotFollowing | FollowError::Disk) => self.drop_out(key),
            Err(FollowError::Refused(why)) => {
                let name = partition.name().to_string();
                if self.repeats.is_due(&name) {
                    tracing::warn!(
                        "Cannot append the records of {name} from its leader, broker {}: {why}",
                        self.leader
                    );
                }
                self.try_again(key);
            }
            Err(FollowError::NoRoom) => self.try_again(key),
        }
    }

    /// Fetches from the end of the log as it is, after a while.
    fn try_again(&mut self, key: Key) {
        let Some(Followed { partition, following }) = self.followed.get_mut(&key) else { return };
        match FollowerReplica::new(partition, following.leader_epoch()).view() {
            Ok(view) => following.append_failed(view, self.fetchers.shared.now()),
            Err(_not_following) => self.drop_out(key),
        }
    }
}

//! Follows: one loop for each leader and each of its `num.replica.fetchers` slots.
//!
//! A loop fetches for all its partitions at once, appends what comes as it came, and fetches on without waiting for the
//! disk. When a sync has ended, the leader is told beside the fetch, which may be waiting for records. What [`follower`]
//! (pure) says is done; nothing is decided here.
//!
//! [`follower`]: super::follower

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::Key;
use super::assignment::Fetchers;
use super::fetch_session_state::SessionState;
use super::followed::{FetchState, FollowError, FollowerReplica, Took, own_end_of};
use super::follower::{Fetched, Following, LogView, Next, Todo};
use super::leader_endpoint::{
    EndpointError, FetchedFrom, FetchedPartition, FollowerFetchAnswer, FollowerFetchRequest, LeaderEndpoint,
};
use super::notice_delivery::send_notices;
use super::sync_notices::SyncNotices;
use crate::replica::integrity::damage::Repair;
use crate::replica::partition::Partition;
use crate::replica::replica_throttle;
use crate::replica::tiering::bootstrap;
use crate::storage::AppendError;
use crate::telemetry::Repeats;
use crate::types::{ErrorCode, FastMap, LeaderEpoch, Ms, NodeId, Offset, ShrinkIfSparse as _};

/// How long after a partition came to a loop whose fetch waits the leader is told to answer.
const END_WAIT_AFTER: Duration = Duration::from_millis(2);
/// How long after that it is told again.
const END_WAIT_AGAIN: Duration = Duration::from_millis(20);
/// For how long nothing may come from a leader before the log says so: by then others lead in place of one that has died.
const SILENT_MS_MAX: Ms = 10_000;

/// How often a partition whose fetching is paused is checked.
const PAUSED_CHECK_MS: Ms = 500;

/// For how long a partition must not be fetched.
fn fetch_delay(partition: &Partition) -> Option<Ms> {
    if partition.is_fetching_paused() {
        Some(PAUSED_CHECK_MS)
    } else {
        replica_throttle::fetch_delay(partition)
    }
}

/// What a loop is told. A partition is in it at most once.
#[derive(Default)]
pub(super) struct Inbox {
    changes: Mutex<BTreeMap<Key, Change>>,
    wake: Notify,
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

    fn has_more_to_follow(&self) -> bool {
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
    slot: u32,
    pub(super) fetchers: Arc<Fetchers>,
    pub(super) endpoint: Arc<dyn LeaderEndpoint>,
    inbox: Arc<Inbox>,
    notices: Arc<SyncNotices>,
    session: SessionState,
    /// What the log directories' news said when this loop looked at all its partitions for them.
    room_changes: u64,
    /// The same for the partitions whose fetching is paused.
    fetch_pauses: u64,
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
        let notices: Arc<SyncNotices> = Arc::default();
        let fetcher = Fetcher {
            leader,
            slot,
            fetchers: Arc::clone(fetchers),
            endpoint: Arc::clone(&endpoint),
            inbox: Arc::clone(&inbox),
            notices: Arc::clone(&notices),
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
        let sender = send_notices(endpoint, Arc::clone(&notices));
        notices.set_sender(fetchers.env.tasks.spawn_inline("replica sync notices", sender));
        inbox
    }

    async fn run(mut self) {
        loop {
            self.take_changes().await;
            self.follow_postponed().await;
            self.ask_bounds().await;
            self.ask_starts().await;
            if !self.behind_local_start.is_empty() || !self.awaiting_check.is_empty() {
                Box::pin(self.skip_remote_records()).await;
            }
            if let Some(request) = self.plan() {
                self.fetch(request).await;
            } else {
                self.rest().await;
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
                // Either way it is looked at what to do.
                let _woken_or_due = tokio::time::timeout(Duration::from_millis(ms), told).await;
            }
        }
    }

    async fn take_changes(&mut self) {
        let mut changes = std::mem::take(&mut *self.inbox.changes.lock());
        for key in self.notices.take_damaged() {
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
                Change::PassOn => {
                    self.drop_out(key);
                    self.fetchers.passed_on(key, self.leader, self.slot);
                }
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
            false => partition.reading(|| FollowerReplica::new(&partition, epoch).follow(&self.notices)),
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
            view = may_go_on.and_then(|()| FollowerReplica::new(&partition, epoch).follow(&self.notices));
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
        self.notices.retract(key);
        self.behind_local_start.remove(&key);
        self.awaiting_check.remove(&key);
        self.session.forget(key);
        if self.followed.is_empty() {
            self.silent_since = None;
        }
    }

    /// Brings the session up to date with partitions that something has happened to. True if the leader has yet to see of one
    /// of them whether the logs go together.
    fn settle(&mut self, now: Ms) -> bool {
        self.unsettled.extend(self.notices.take_fetched());
        let room_changes = self.fetchers.dir_news.room_changes();
        let fetch_pauses = self.fetchers.shared.fetch_pauses.load(Ordering::Acquire);
        if (self.room_changes, self.fetch_pauses) != (room_changes, fetch_pauses) {
            (self.room_changes, self.fetch_pauses) = (room_changes, fetch_pauses);
            self.unsettled.extend(self.followed.keys());
        }
        self.unsettled.sort_unstable();
        self.unsettled.dedup();
        let (mut still_unsettled, mut is_new) = (Vec::new(), false);
        for key in self.unsettled.drain(..) {
            let Some(Followed { partition, following }) = self.followed.get(&key) else { continue };
            let leader_epoch = following.leader_epoch();
            let from = match following.next(now) {
                // Its time comes: too much has been fetched for replicas that are held back.
                Next::Fetch { .. }
                    if fetch_delay(partition).is_some() || self.awaiting_check.contains(&key) =>
                {
                    still_unsettled.push(key);
                    None
                }
                Next::Fetch { offset, last_fetched_epoch } => {
                    let state = FollowerReplica::new(partition, leader_epoch).fetch_state();
                    is_new |= !state.as_ref().is_some_and(|state| state.is_validated);
                    state.map(|FetchState { log_start, synced, .. }| FetchedFrom {
                        topic_id: key.0,
                        partition: key.1,
                        offset,
                        last_fetched_epoch,
                        leader_epoch,
                        log_start,
                        synced,
                        bytes_max: replica_throttle::fetch_bytes_max(
                            partition,
                            self.fetchers.settings.partition_bytes_max,
                        ),
                    })
                }
                Next::WaitUntil(_) | Next::Bounds => {
                    still_unsettled.push(key);
                    None
                }
                // Until it comes through the inbox again.
                Next::AwaitMetadata => None,
            };
            match from {
                Some(from) if self.session.lacks_only_synced(&from) && self.notices.has_reported(&from) => {}
                Some(from) => self.session.want(from),
                None => self.session.forget(key),
            }
        }
        self.unsettled.extend(still_unsettled);
        is_new
    }

    /// The next fetch; `None` if nothing is to be fetched now.
    fn plan(&mut self) -> Option<FollowerFetchRequest> {
        let now = self.fetchers.shared.now();
        let is_new = self.settle(now);
        if self.session.is_idle() {
            return None;
        }
        let part = self.session.plan();
        self.notices.carried_by(&part.partitions);
        Some(FollowerFetchRequest {
            session_id: part.id,
            session_epoch: part.epoch,
            // Until it is answered the leader is told of no sync, which appends may wait for.
            wait_ms_max: if is_new { 0 } else { self.wait_ms_max(now) },
            bytes_min: self.fetchers.settings.bytes_min,
            bytes_max: self.fetchers.settings.response_bytes_max,
            partitions: part.partitions,
            forgotten: part.forgotten,
        })
    }

    /// How long the leader may hold a fetch. The wait ends with the first backoff: a follower often learns of an election before the new
    /// leader does, and acks=all writes would otherwise stall until the fetch of the other partitions times out. It also ends with a
    /// throttle's delay, so that a copy is spread evenly over time.
    fn wait_ms_max(&self, now: Ms) -> i32 {
        let unsettled = self.unsettled.iter().filter_map(|key| self.followed.get(key));
        let backoffs = unsettled.filter_map(|it| match it.following.next(now) {
            Next::WaitUntil(at) => i32::try_from(at - now).ok(),
            Next::Fetch { .. } if !self.awaiting_check.contains(&it.partition.key()) => {
                i32::try_from(fetch_delay(&it.partition).unwrap_or(0)).ok()
            }
            _ => None,
        });
        backoffs.fold(self.fetchers.settings.wait_ms_max, i32::min)
    }

    async fn fetch(&mut self, request: FollowerFetchRequest) {
        let answer = match self.answer_to(&request).await {
            Ok(answer) => answer,
            Err(why) => {
                tracing::debug!("Fetch from broker {} failed: {why}", self.leader);
                self.session.lost();
                self.unreachable(&why.to_string());
                return;
            }
        };
        self.inbox.fetches.mark(1);
        if !self.session.answered(answer.error, answer.session_id) {
            let of_session = matches!(
                answer.error,
                ErrorCode::FetchSessionIdNotFound
                    | ErrorCode::InvalidFetchSessionEpoch
                    | ErrorCode::FetchSessionTopicIdError
            );
            tracing::debug!("Broker {} rejected a fetch with {}", self.leader, answer.error);
            if !of_session || request.session_epoch == 0 {
                self.unreachable(answer.error.name());
            }
            return;
        }
        self.silent_since = None;
        let mut cuts = Vec::new();
        let now = self.fetchers.shared.now();
        for fetched in answer.partitions {
            match self.took(&fetched, now) {
                Some((key, todo @ (Todo::Truncate(_) | Todo::StartOver(_)))) => cuts.push((key, todo)),
                Some((key, todo)) => self.act(key, todo, Some(&fetched)).await,
                None => {}
            }
        }
        self.cut(cuts).await;
    }

    /// The answer to a fetch. Where there is more to follow meanwhile, the leader is told to answer now; it may not have got
    /// the fetch yet, so it is told until the answer is there.
    async fn answer_to(&self, request: &FollowerFetchRequest) -> Result<FollowerFetchAnswer, EndpointError> {
        let mut fetch = self.endpoint.fetch(request);
        loop {
            tokio::select! {
                biased;
                answer = &mut fetch => return answer,
                () = self.inbox.wake.notified() => {}
            }
            // What comes with one change of the metadata goes into one fetch.
            let mut pause = END_WAIT_AFTER;
            while self.inbox.has_more_to_follow() {
                if let Ok(answer) = tokio::time::timeout(pause, &mut fetch).await {
                    return answer;
                }
                self.notices.end_wait();
                pause = END_WAIT_AGAIN;
            }
        }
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

    /// Takes in what came of a partition, and says what that calls for.
    fn took(&mut self, fetched: &FetchedPartition, now: Ms) -> Option<(Key, Todo)> {
        let key = (fetched.topic_id, fetched.partition);
        let asked_at = self.session.asked(fetched.topic_id, fetched.partition)?.offset;
        let Followed { partition, following } = self.followed.get_mut(&key)?;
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
                replica_throttle::record_fetched(&partition, fetched.records.len());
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

//! Follows: one loop for each leader and each of its `num.replica.fetchers` slots.
//!
//! A loop fetches for all its partitions at once, appends what comes as it came, and fetches on without waiting for the
//! disk. When a sync has ended, the leader is told beside the fetch, which may be waiting for records. What [`follower`]
//! (pure) says is done; nothing is decided here.
//!
//! [`follower`]: super::follower

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::fetch_session_state::SessionState;
use super::followed::{FollowError, Took};
use super::follower::{Fetched, Following, LogView, Next, Todo};
use super::leader_endpoint::{
    Asked, EndpointError, FetchedFrom, FetchedPartition, FollowerFetchAnswer, FollowerFetchRequest,
    LeaderEndpoint, SyncedPartition,
};
use super::remote_leader::FETCH_LANES;
use super::sync_notices::SyncNotices;
use crate::client::ANSWER_BYTES_MAX;
use crate::config::BrokerConfig;
use crate::env::Env;
use crate::metadata::{NO_LEADER, Partition as Registration};
use crate::replica::manager::ReplicaManager;
use crate::replica::partition::Partition;
use crate::replica::shared::Shared;
use crate::replica::throttle::LOOK_FOR_ROOM_MS;
use crate::storage::AppendError;
use crate::storage::dir::DirNews;
use crate::telemetry::Repeats;
use crate::types::{ErrorCode, LeaderEpoch, Ms, NodeId, Offset, PartitionIndex, Threshold, TopicId};

type Key = (TopicId, PartitionIndex);

/// Most bytes that are asked for at once. One batch may come on top, and an answer that is not taken would come again and again.
const RESPONSE_BYTES_MAX: i32 = (ANSWER_BYTES_MAX / 2) as i32;
/// How long after a partition came to a loop whose fetch waits the leader is told to answer.
const END_WAIT_AFTER: Duration = Duration::from_millis(2);
/// How long after that it is told again.
const END_WAIT_AGAIN: Duration = Duration::from_millis(20);
/// Logs that are cut side by side.
const CUTS_AT_ONCE: usize = 64;
/// For how long nothing may come from a leader before the log says so: by then others lead in place of one that has died.
const SILENT_MS_MAX: Ms = 10_000;

/// Gives the way to a broker for a slot. Called once for each leader and slot; finds the broker anew when it has moved.
pub type Endpoints = Box<dyn Fn(NodeId, u32) -> Arc<dyn LeaderEndpoint> + Send + Sync>;

/// How to fetch.
#[derive(Clone, Copy, Debug)]
pub struct FetcherSettings {
    /// `num.replica.fetchers` to begin with, from 1 to 32; see [`ReplicaManager::set_fetchers`].
    pub slots: u32,
    /// `replica.fetch.wait.max.ms`.
    pub wait_ms_max: i32,
    /// `replica.fetch.min.bytes`.
    pub bytes_min: i32,
    /// `replica.fetch.response.max.bytes`, as far as such an answer can be taken.
    pub response_bytes_max: i32,
    /// `replica.fetch.max.bytes`.
    pub partition_bytes_max: u32,
    /// `replica.fetch.backoff.ms`.
    pub backoff_ms: Ms,
}

impl From<&BrokerConfig> for FetcherSettings {
    fn from(config: &BrokerConfig) -> FetcherSettings {
        FetcherSettings {
            slots: slots(config.num_replica_fetchers),
            wait_ms_max: config.replica_fetch_wait_max_ms,
            bytes_min: config.replica_fetch_min_bytes,
            response_bytes_max: config.replica_fetch_response_max_bytes.min(RESPONSE_BYTES_MAX),
            partition_bytes_max: config.replica_fetch_max_bytes.max(0) as u32,
            backoff_ms: config.replica_fetch_backoff_ms,
        }
    }
}

/// As many loops as there are connections for.
fn slots(fetchers: usize) -> u32 {
    fetchers.clamp(1, FETCH_LANES.len()) as u32
}

/// All loops of a broker.
pub(in crate::replica) struct Fetchers {
    env: Env,
    shared: Arc<Shared>,
    dir_news: Arc<DirNews>,
    endpoints: Endpoints,
    settings: FetcherSettings,
    state: Mutex<State>,
}

struct State {
    /// How many loops a leader's partitions are shared out to.
    slots: u32,
    /// A leader's loops stay, and rest while it leads nothing.
    inboxes: BTreeMap<(NodeId, u32), Arc<Inbox>>,
    followed: BTreeMap<Key, Assigned>,
}

/// Who fetches a partition from whom.
struct Assigned {
    partition: Arc<Partition>,
    leader: NodeId,
    epoch: LeaderEpoch,
    /// Of the loop that has it. Two that fetch in one epoch could undo what the other has done.
    slot: u32,
}

/// What a loop is told. A partition is in it at most once.
#[derive(Default)]
struct Inbox {
    changes: Mutex<BTreeMap<Key, Change>>,
    wake: Notify,
    fetches: crate::telemetry::Meter,
}

enum Change {
    Follow(Arc<Partition>, LeaderEpoch),
    Leave,
    /// Another loop is to have it, once this one has let go.
    PassOn,
}

impl Inbox {
    fn tell(&self, key: Key, change: Change) {
        self.changes.lock().insert(key, change);
        self.wake.notify_one();
    }

    fn has_more_to_follow(&self) -> bool {
        self.changes.lock().values().any(|change| matches!(change, Change::Follow(..)))
    }
}

impl Fetchers {
    /// A way to send follower requests to `node` over the connection of `slot`.
    pub(in crate::replica) fn endpoint(&self, node: NodeId, slot: u32) -> Arc<dyn LeaderEndpoint> {
        (self.endpoints)(node, slot)
    }

    /// Shares the partitions out to so many loops for each leader from now on.
    fn set_slots(self: &Arc<Self>, slots: u32) {
        let mut state = self.state.lock();
        state.slots = slots;
        let moves = state.followed.iter().filter(|(key, now)| now.slot != slot_of(**key, state.slots));
        let moves: Vec<_> = moves.map(|(key, now)| (*key, now.leader, now.slot)).collect();
        for (key, leader, slot) in moves {
            state.inbox(self, leader, slot).tell(key, Change::PassOn);
        }
    }

    /// The loop that had a partition has let it go.
    fn passed_on(self: &Arc<Self>, key: Key, leader: NodeId, by: u32) {
        let mut state = self.state.lock();
        let slot = slot_of(key, state.slots);
        let Some(now) = state.followed.get_mut(&key).filter(|now| (now.leader, now.slot) == (leader, by))
        else {
            return;
        };
        now.slot = slot;
        let follow = Change::Follow(Arc::clone(&now.partition), now.epoch);
        state.inbox(self, leader, slot).tell(key, follow);
    }

    /// Sees to it that `partition` is fetched from whom `registration` names, or from nobody.
    pub(in crate::replica) fn assign(
        self: &Arc<Self>,
        partition: &Arc<Partition>,
        registration: &Registration,
    ) {
        let key = (partition.topic_id(), partition.index());
        let (leader, epoch) = (registration.leader, registration.leader_epoch);
        let follows = leader != self.shared.node_id && leader != NO_LEADER;
        let mut state = self.state.lock();
        let mut slot = slot_of(key, state.slots);
        let before = state.followed.get(&key).map(|before| (before.leader, before.epoch, before.slot));
        if let Some((old, of, held)) = before
            && (old, of) == (leader, epoch)
        {
            if follows && !partition.is_damaged() {
                return;
            }
            slot = held;
        }
        if let Some((old, _, held)) = before
            && !(follows && (old, held) == (leader, slot))
        {
            state.inbox(self, old, held).tell(key, Change::Leave);
        }
        if follows && partition.followed_epoch() == Some(epoch) {
            let partition = Arc::clone(partition);
            state.inbox(self, leader, slot).tell(key, Change::Follow(Arc::clone(&partition), epoch));
            state.followed.insert(key, Assigned { partition, leader, epoch, slot });
        } else {
            state.followed.remove(&key);
        }
    }

    /// The partition is gone.
    pub(in crate::replica) fn leave(self: &Arc<Self>, topic_id: TopicId, partition: PartitionIndex) {
        let key = (topic_id, partition);
        let mut state = self.state.lock();
        if let Some(gone) = state.followed.remove(&key) {
            state.inbox(self, gone.leader, gone.slot).tell(key, Change::Leave);
        }
    }
}

/// Which of a leader's loops a partition is for.
fn slot_of(key: Key, slots: u32) -> u32 {
    let hash = (key.0.0.as_u128() as u64).wrapping_mul(31).wrapping_add(key.1 as u64);
    (hash % u64::from(slots)) as u32
}

impl State {
    fn inbox(&mut self, fetchers: &Arc<Fetchers>, leader: NodeId, slot: u32) -> Arc<Inbox> {
        let made = self.inboxes.entry((leader, slot)).or_insert_with(|| {
            let inbox: Arc<Inbox> = Arc::default();
            let endpoint = (fetchers.endpoints)(leader, slot);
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
                followed: BTreeMap::new(),
                unsettled: BTreeSet::new(),
                behind_local_start: BTreeSet::new(),
                starts_due: 0,
                without_room: BTreeMap::new(),
                room_due: 0,
                silent_since: None,
                repeats: Repeats::default(),
            };
            fetchers.env.tasks.spawn("replica fetcher", fetcher.run());
            fetchers.env.tasks.spawn("replica sync notices", tell_synced(endpoint, notices));
            inbox
        });
        Arc::clone(made)
    }
}

/// Tells the leader of ended syncs, all that gather while one notice is under way with the next.
async fn tell_synced(endpoint: Arc<dyn LeaderEndpoint>, notices: Arc<SyncNotices>) {
    loop {
        let (synced, end_wait) = notices.take().await;
        if end_wait && let Err(why) = endpoint.end_wait().await {
            // The wait ends by itself before long.
            tracing::debug!("Failed to end the wait of a follower fetch: {why}");
        }
        let told: Vec<SyncedPartition> = synced
            .into_iter()
            .filter_map(|partition| {
                let leader_epoch = partition.followed_epoch()?;
                Some(SyncedPartition {
                    topic_id: partition.topic_id(),
                    partition: partition.index(),
                    leader_epoch,
                    synced: partition.synced_end(leader_epoch)?,
                })
            })
            .collect();
        if !told.is_empty()
            && let Err(why) = endpoint.synced(&told).await
        {
            // The next fetch says it too.
            tracing::debug!("Failed to report synced offsets to the leader: {why}");
        }
    }
}

fn asked_of(key: Key, partition: &Partition, leader_epoch: LeaderEpoch) -> Asked {
    Asked { topic_id: key.0, topic: Arc::clone(partition.topic()), partition: key.1, leader_epoch }
}

struct Followed {
    partition: Arc<Partition>,
    following: Following,
}

/// One loop.
struct Fetcher {
    leader: NodeId,
    slot: u32,
    fetchers: Arc<Fetchers>,
    endpoint: Arc<dyn LeaderEndpoint>,
    inbox: Arc<Inbox>,
    notices: Arc<SyncNotices>,
    session: SessionState,
    /// What the log directories' news said when this loop looked at all its partitions for them.
    room_changes: u64,
    followed: BTreeMap<Key, Followed>,
    /// Partitions to look at before the next request: something has happened to them, or they are not being fetched. All
    /// others are fetched as the session has it.
    unsettled: BTreeSet<Key>,
    /// Tiered partitions that have to skip the records which their leader has only in remote storage.
    behind_local_start: BTreeSet<Key>,
    /// When it is asked again what the leader has deleted of logs without room.
    starts_due: Ms,
    /// Partitions that cannot be followed for want of room, each with the epoch: a damaged log has to be cut first.
    without_room: BTreeMap<Key, (Arc<Partition>, LeaderEpoch)>,
    /// When they are looked at again.
    room_due: Ms,
    /// Since when every fetch has failed, if the last one did.
    silent_since: Option<Ms>,
    /// What the log has said lately.
    repeats: Repeats,
}

impl Fetcher {
    async fn run(mut self) {
        loop {
            self.take_changes().await;
            self.look_for_room().await;
            self.ask_bounds().await;
            self.ask_starts().await;
            if !self.behind_local_start.is_empty() {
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
            Next::Fetch { .. } => Some(f.partition.is_held_back_for().map_or(Ms::MIN, |ms| now + ms)),
            Next::Bounds => Some(Ms::MIN),
        });
        let due = due.chain((!self.without_room.is_empty()).then_some(self.room_due));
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
            self.without_room.remove(&key);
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
    async fn follow(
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
            false => partition.follow(epoch, &self.notices),
        };
        // Also if that has shown itself only now.
        if partition.is_damaged() {
            self.drop_out(key);
            partition.leave_if_damaged();
            let cut = Arc::clone(&partition);
            let may_go_on = self.blocking(move || cut.cut_damage(epoch, leader_start)).await;
            view = may_go_on.and_then(|()| partition.follow(epoch, &self.notices));
        }
        let view = match view {
            Ok(view) => view,
            Err(why) => {
                self.drop_out(key);
                tracing::debug!("Cannot follow {} in epoch {epoch}: {why:?}", partition.name());
                if matches!(why, FollowError::NoRoom) {
                    self.without_room.insert(key, (partition, epoch));
                }
                return;
            }
        };
        let (following, todo) = Following::begin(epoch, self.fetchers.settings.backoff_ms, view);
        if partition.skips_uploaded() {
            self.behind_local_start.insert(key);
        }
        self.followed.insert(key, Followed { partition, following });
        self.unsettled.insert(key);
        self.act(key, todo, None).await;
    }

    /// Follows partitions for which there was no room, once there is some, or their leader has deleted what takes it.
    async fn look_for_room(&mut self) {
        if self.without_room.is_empty() || self.fetchers.shared.now() < self.room_due {
            return;
        }
        let waiting = self.without_room.iter();
        let asked: Vec<Asked> =
            waiting.map(|(key, (partition, epoch))| asked_of(*key, partition, *epoch)).collect();
        // Who does not answer has deleted nothing, as far as is known.
        let mut answers = self.endpoint.bounds(&asked).await.unwrap_or_default().into_iter();
        for (key, (partition, epoch)) in std::mem::take(&mut self.without_room) {
            let leader_start = answers.next().and_then(Result::ok).map_or(0, |(start, _)| start);
            if partition.has_no_room() && leader_start <= partition.log_offsets().0 {
                self.without_room.insert(key, (partition, epoch));
            } else {
                self.follow(key, partition, epoch, leader_start).await;
            }
        }
        self.room_due = self.fetchers.shared.now() + LOOK_FOR_ROOM_MS;
    }

    /// This loop does not follow the partition any more.
    fn drop_out(&mut self, key: Key) {
        self.followed.remove(&key);
        self.unsettled.remove(&key);
        self.behind_local_start.remove(&key);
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
        if self.room_changes != room_changes {
            self.room_changes = room_changes;
            self.unsettled.extend(self.followed.keys());
        }
        let (mut still_unsettled, mut is_new) = (BTreeSet::new(), false);
        for key in std::mem::take(&mut self.unsettled) {
            let Some(Followed { partition, following }) = self.followed.get(&key) else { continue };
            let leader_epoch = following.leader_epoch();
            let from = match following.next(now) {
                // Its time comes: too much has been fetched for replicas that are held back.
                Next::Fetch { .. } if partition.is_held_back_for().is_some() => {
                    still_unsettled.insert(key);
                    None
                }
                Next::Fetch { offset, last_fetched_epoch } => {
                    is_new |= !partition.fits(leader_epoch);
                    partition.fetched_bounds(leader_epoch).map(|(log_start, synced)| FetchedFrom {
                        topic_id: key.0,
                        partition: key.1,
                        offset,
                        last_fetched_epoch,
                        leader_epoch,
                        log_start,
                        synced,
                        bytes_max: self.fetchers.settings.partition_bytes_max,
                    })
                }
                Next::WaitUntil(_) | Next::Bounds => {
                    still_unsettled.insert(key);
                    None
                }
                // Until it comes through the inbox again.
                Next::AwaitMetadata => None,
            };
            match from {
                Some(from) => self.session.want(from),
                None => self.session.forget(key),
            }
        }
        self.unsettled = still_unsettled;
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
    /// leader does, and acks=all writes would otherwise stall until the fetch of the other partitions times out.
    fn wait_ms_max(&self, now: Ms) -> i32 {
        let unsettled = self.unsettled.iter().filter_map(|key| self.followed.get(key));
        let backoffs = unsettled.filter_map(|it| match it.following.next(now) {
            Next::WaitUntil(at) => i32::try_from(at - now).ok(),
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
        for fetched in answer.partitions {
            match self.took(&fetched) {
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
            self.unsettled.insert(*key);
        }
    }

    /// Takes in what came of a partition, and says what that calls for.
    fn took(&mut self, fetched: &FetchedPartition) -> Option<(Key, Todo)> {
        let key = (fetched.topic_id, fetched.partition);
        let asked_at = self.session.asked(fetched.topic_id, fetched.partition)?.offset;
        let now = self.fetchers.shared.now();
        let Followed { partition, following } = self.followed.get_mut(&key)?;
        self.unsettled.insert(key);
        let told = Fetched { error: fetched.error, diverging: fetched.diverging };
        if told.error.is_err() {
            tracing::debug!("Fetch of {} failed with {}", partition.name(), told.error);
        }
        let log_end = partition.log_offsets().1;
        if told.error == ErrorCode::OffsetMovedToTieredStorage && asked_at == log_end {
            self.behind_local_start.insert(key);
        }
        let own_end_of = |epoch| partition.own_end_of(epoch);
        Some((key, following.on_fetched(asked_at, told, log_end, own_end_of, now)))
    }

    /// Removes records from several logs side by side. Each has to have written down first that it is not durable so far any more, and what
    /// is written tells of all logs of a directory: so one write does for many.
    async fn cut(&mut self, cuts: Vec<(Key, Todo)>) {
        for some in cuts.chunks(Threshold::ConcurrentTruncations.or(CUTS_AT_ONCE)) {
            let mut under_way = Vec::with_capacity(some.len());
            for &(key, todo) in some {
                let Some(Followed { partition, following }) = self.followed.get(&key) else { continue };
                let (partition, epoch) = (Arc::clone(partition), following.leader_epoch());
                let cut = self.blocking(move || match todo {
                    Todo::Truncate(to) => partition.truncate(epoch, to),
                    Todo::StartOver(at) => partition.start_over(epoch, at),
                    Todo::Take | Todo::Nothing => partition.followed_view(epoch),
                });
                under_way.push(async move { (key, cut.await) });
            }
            let done = join_all(under_way).await;
            for (key, changed) in done {
                self.log_changed(key, changed);
            }
        }
    }

    /// Does to the log what an answer calls for.
    async fn act(&mut self, key: Key, todo: Todo, fetched: Option<&FetchedPartition>) {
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
                partition.took_from_leader(fetched.records.len());
                match partition.take(epoch, took, now) {
                    Err(FollowError::Refused(AppendError::UnexpectedOffset { .. })) => {
                        let (begins, records) = (Arc::clone(&partition), fetched.records.clone());
                        let begun = self.blocking(move || begins.begin_with(epoch, &records)).await;
                        begun.and_then(|()| partition.take(epoch, took, now))
                    }
                    taken => taken,
                }
            }
            (Todo::Truncate(_) | Todo::StartOver(_), _) => return self.cut(vec![(key, todo)]).await,
        };
        self.log_changed(key, changed);
    }

    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, FollowError> + Send + 'static,
    ) -> Result<T, FollowError> {
        self.fetchers.env.tasks.run_blocking(work).await.unwrap_or(Err(FollowError::NotFollowing))
    }

    fn log_changed(&mut self, key: Key, changed: Result<LogView, FollowError>) {
        let now = self.fetchers.shared.now();
        let Some(Followed { partition, following }) = self.followed.get_mut(&key) else { return };
        self.unsettled.insert(key);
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
                self.try_again(key, now);
            }
            Err(FollowError::NoRoom) => self.try_again(key, now),
        }
    }

    /// Fetches from the end of the log as it is, after a while.
    fn try_again(&mut self, key: Key, now: Ms) {
        let Some(Followed { partition, following }) = self.followed.get_mut(&key) else { return };
        match partition.followed_view(following.leader_epoch()) {
            Ok(view) => following.append_failed(view, now),
            Err(_not_following) => self.drop_out(key),
        }
    }

    /// The partitions that `wanted` is true of, to ask where their leader's logs begin and end.
    fn asking(&self, wanted: impl Fn(&Partition, Next) -> bool) -> (Vec<Key>, Vec<Asked>) {
        let now = self.fetchers.shared.now();
        let unsettled = self.unsettled.iter().filter_map(|key| self.followed.get_key_value(key));
        let asked = unsettled.filter(|(_, f)| wanted(&f.partition, f.following.next(now)));
        asked.map(|(key, f)| (*key, asked_of(*key, &f.partition, f.following.leader_epoch()))).unzip()
    }

    async fn ask_bounds(&mut self) {
        let (keys, asked) = self.asking(|_, next| next == Next::Bounds);
        if asked.is_empty() {
            return;
        }
        let mut answers = match self.endpoint.bounds(&asked).await {
            Ok(answers) => answers.into_iter(),
            Err(why) => {
                tracing::debug!("Request to broker {} failed: {why}", self.leader);
                Vec::new().into_iter()
            }
        };
        let now = self.fetchers.shared.now();
        let mut cuts = Vec::new();
        for key in keys {
            let answer = answers.next().unwrap_or(Err(ErrorCode::RequestTimedOut));
            let Some(Followed { partition, following }) = self.followed.get_mut(&key) else { continue };
            let todo = match partition.followed_view(following.leader_epoch()) {
                Ok(view) => following.on_bounds(answer, view, now),
                Err(_not_following) => {
                    self.drop_out(key);
                    continue;
                }
            };
            self.unsettled.insert(key);
            if matches!(todo, Todo::Truncate(_) | Todo::StartOver(_)) {
                cuts.push((key, todo));
            }
        }
        self.cut(cuts).await;
    }

    /// Restarts the logs in `behind_local_start` where their leader says. After a failure the next fetch puts a partition there again.
    async fn skip_remote_records(&mut self) {
        let keys: Vec<Key> = std::mem::take(&mut self.behind_local_start).into_iter().collect();
        for some in keys.chunks(Threshold::ConcurrentTruncations.or(CUTS_AT_ONCE)) {
            let this = &*self;
            let restarts = some.iter().filter_map(|key| this.followed.get_key_value(key)).map(|(&key, followed)| async move {
                let (partition, epoch) = (Arc::clone(&followed.partition), followed.following.leader_epoch());
                let response = match partition.local_start_request(epoch) {
                    Ok(request) => this.endpoint.local_start(request).await.map_err(|error| error.to_string()),
                    Err(why) => Err(why),
                };
                match response {
                    Ok(response) => Some((key, this.blocking(move || partition.restart_at(epoch, &response)).await)),
                    Err(why) => {
                        if this.repeats.is_due("tiered") {
                            tracing::warn!("Cannot start the replica of {} at its leader's local log start offset: {why}", partition.name());
                        }
                        None
                    }
                }
            });
            for (key, changed) in join_all(restarts).await.into_iter().flatten() {
                self.log_changed(key, changed);
            }
        }
    }

    /// Where logs have no room nothing is fetched for them, and they would not hear what their leader has deleted.
    async fn ask_starts(&mut self) {
        let now = self.fetchers.shared.now();
        if now < self.starts_due {
            return;
        }
        let (keys, asked) =
            self.asking(|partition, next| matches!(next, Next::Fetch { .. }) && partition.has_no_room());
        if asked.is_empty() {
            return;
        }
        self.starts_due = now + LOOK_FOR_ROOM_MS;
        // Who does not answer is asked again.
        let answers = self.endpoint.bounds(&asked).await.unwrap_or_default();
        for (key, answer) in keys.into_iter().zip(answers) {
            let (Some(followed), Ok((log_start, _))) = (self.followed.get(&key), answer) else { continue };
            if log_start <= followed.partition.log_offsets().0 {
                continue;
            }
            if followed.partition.has_only_records_before(log_start) {
                // The answer to a fetch would have led there.
                self.act(key, Todo::StartOver(log_start), None).await;
                continue;
            }
            let (partition, epoch) = (Arc::clone(&followed.partition), followed.following.leader_epoch());
            let taken = self.blocking(move || partition.take_start(epoch, log_start)).await;
            if matches!(taken, Err(FollowError::NotFollowing | FollowError::Disk)) {
                self.drop_out(key);
            }
        }
    }
}

impl ReplicaManager {
    /// Begins to fetch what other brokers lead, as the metadata names it from here on: call it before any is applied.
    pub fn start_fetching(&self, endpoints: Endpoints, settings: FetcherSettings) {
        let state = State { slots: settings.slots, inboxes: BTreeMap::new(), followed: BTreeMap::new() };
        let fetchers = Fetchers {
            env: self.env.clone(),
            shared: Arc::clone(&self.shared),
            dir_news: Arc::clone(self.logs.news()),
            endpoints,
            settings,
            state: Mutex::new(state),
        };
        if self.fetchers.set(Arc::new(fetchers)).is_err() {
            tracing::error!("The replica fetchers were started twice");
        }
    }

    /// Takes a new `num.replica.fetchers` into use. A partition changes from one loop to another between two fetches.
    pub fn set_fetchers(&self, count: usize) {
        if let Some(fetchers) = self.fetchers.get() {
            fetchers.set_slots(slots(count));
        }
    }

    /// The `num.replica.fetchers` in use; 0 before anything is fetched.
    #[cfg(test)]
    pub(crate) fn fetchers(&self) -> u32 {
        self.fetchers.get().map_or(0, |fetchers| fetchers.state.lock().slots)
    }

    /// The fetches per second of the slowest fetcher that has partitions, or 0 if none has any.
    pub(crate) fn min_fetch_rate(&self) -> f64 {
        let Some(state) = self.fetchers.get().map(|fetchers| fetchers.state.lock()) else { return 0.0 };
        let busy: std::collections::BTreeSet<_> =
            state.followed.values().map(|it| (it.leader, it.slot)).collect();
        busy.iter()
            .filter_map(|key| state.inboxes.get(key))
            .map(|it| it.fetches.per_second())
            .reduce(f64::min)
            .unwrap_or(0.0)
    }

    /// Tells partitions that are led here of syncs at a follower: the handling of ReplicaSynced. Partitions that are not here
    /// or are led by others are passed over; whoever leads them is told by the next fetch.
    pub fn on_synced(&self, told: &super::leader_endpoint::ReplicaSynced) {
        if told.end_wait {
            self.follower_waits().end(told.node);
        }
        for synced in &told.partitions {
            let Some(topic) = self.topic_by_id(synced.topic_id) else { continue };
            if let Ok(partition) = topic.partition(synced.partition) {
                partition.on_replica_synced(told.node, told.broker_epoch, synced.leader_epoch, synced.synced);
            }
        }
    }
}

#[cfg(test)]
#[path = "fetcher_test.rs"]
mod tests;

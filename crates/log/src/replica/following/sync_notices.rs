//! The synced offsets that a follower has yet to report to one leader, and whether a notice or a fetch reports them.
//!
//! An offset goes out with whichever is sent first. A fetch repeats a notice only if that failed, or is still the partition's latest after
//! [`REPEAT_AFTER`].

use std::collections::BTreeSet;
use std::sync::OnceLock;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::Key;
use super::leader_endpoint::{FetchedFrom, SyncedPartition};
use crate::env::InlineTask;
use crate::types::{FastMap, LeaderEpoch, Offset, ShrinkIfSparse as _, WriteBug};

/// The age at which a fetch repeats a notice. A response does not prove that the notice counts: a leader ignores or forgets notices when the
/// follower is removed from the ISR or registers again, and then relies on the offset in its fetch session.
pub(super) const REPEAT_AFTER: Duration = Duration::from_millis(250);
/// The minimum interval between two scans for such notices.
const SCAN_INTERVAL: Duration = Duration::from_millis(50);

/// The reports that one fetcher owes its leader. Its lock is a leaf lock, which may be taken under a partition's.
#[derive(Default)]
pub(in crate::replica) struct SyncNotices {
    news: Mutex<News>,
    wake: Notify,
    sender: OnceLock<InlineTask>,
}

#[derive(Default)]
struct News {
    /// The latest offset of each partition that no request has carried yet.
    queued: FastMap<Key, SyncedPartition>,
    /// The latest notice of each partition and when it was sent, until a fetch has to repeat it.
    sent: FastMap<Key, (SyncedPartition, Instant)>,
    scanned_at: Option<Instant>,
    end_wait: bool,
    /// True if the sender has found nothing to send, and waits to be woken.
    is_awaited: bool,
    /// Partitions whose synced offset or log start offset the next fetch has to report.
    fetched: BTreeSet<Key>,
    /// Partitions that are in sync, and damaged.
    damaged: BTreeSet<Key>,
}

fn key_of(notice: &SyncedPartition) -> Key {
    (notice.topic_id, notice.partition)
}

fn reports_same_offset(notice: &SyncedPartition, from: &FetchedFrom) -> bool {
    (notice.leader_epoch, notice.synced) == (from.leader_epoch, from.synced)
}

impl SyncNotices {
    /// Names the task that sends the notices.
    pub(super) fn set_sender(&self, sender: InlineTask) {
        assert!(self.sender.set(sender).is_ok(), "one task sends the notices of a fetcher");
    }

    /// Records that a sync has ended. The caller holds the partition's lock, so that no truncation can come between `State::synced_end`
    /// and this call. Without `synced_end`, only a fetch may report the sync. [`SyncNotices::flush`] has to follow.
    pub(in crate::replica) fn add(&self, key: Key, synced_end: Option<(LeaderEpoch, Offset)>) {
        let mut news = self.news.lock();
        let Some((leader_epoch, synced)) = synced_end else {
            news.fetched.insert(key);
            return;
        };
        news.queued.insert(key, SyncedPartition { topic_id: key.0, partition: key.1, leader_epoch, synced });
    }

    /// Sends the queued offsets, from this thread if the connection is ready. The caller holds no partition's lock.
    pub(in crate::replica) fn flush(&self) {
        let mut news = self.news.lock();
        if news.queued.is_empty() || !std::mem::take(&mut news.is_awaited) {
            return;
        }
        drop(news);
        let wake = || self.wake.notify_one();
        self.sender.get().map_or_else(wake, |sender| sender.poll_after(wake));
    }

    /// Drops the notices of a partition whose log may be truncated. A queued offset would count for the records that replace the tail.
    pub(in crate::replica) fn retract(&self, key: Key) {
        if WriteBug::SendsRetractedNotice.is_planted() {
            return;
        }
        let mut news = self.news.lock();
        news.queued.remove(&key);
        news.sent.remove(&key);
        news.queued.shrink_if_sparse();
        news.sent.shrink_if_sparse();
    }

    /// Records of the partition were deleted here: the next fetch says where its log begins now.
    pub(in crate::replica) fn log_start_moved(&self, key: Key) {
        self.news.lock().fetched.insert(key);
    }

    /// The log of the partition is damaged, and nothing is to be fetched for it while it leaves the in-sync replicas.
    pub(in crate::replica) fn found_damage(&self, key: Key) {
        self.news.lock().damaged.insert(key);
        self.end_wait();
    }

    /// Partitions that were found to be damaged since it was asked last.
    pub(super) fn take_damaged(&self) -> BTreeSet<Key> {
        std::mem::take(&mut self.news.lock().damaged)
    }

    /// A fetch that waits shall be answered now.
    pub(super) fn end_wait(&self) {
        self.news.lock().end_wait = true;
        self.wake.notify_one();
    }

    /// Returns the partitions that the next fetch should report, unordered and possibly repeated. Queued offsets stay queued until
    /// [`SyncNotices::carried_by`], because the fetch may have to leave their partitions out.
    pub(in crate::replica) fn take_fetched(&self) -> Vec<Key> {
        let now = Instant::now();
        let mut news = self.news.lock();
        let mut keys = Vec::from_iter(std::mem::take(&mut news.fetched));
        keys.extend(news.queued.keys());
        if news.scanned_at.is_none_or(|at| now >= at + SCAN_INTERVAL) {
            news.scanned_at = Some(now);
            keys.extend(news.sent.extract_if(|_, (_, at)| now >= *at + REPEAT_AFTER).map(|(key, _)| key));
        }
        keys
    }

    /// True if a recent notice has reported the synced offset of `from`, and has not failed.
    pub(super) fn has_reported(&self, from: &FetchedFrom) -> bool {
        let news = self.news.lock();
        news.sent
            .get(&(from.topic_id, from.partition))
            .is_some_and(|(sent, _)| reports_same_offset(sent, from))
    }

    /// Drops the queued offsets that a fetch is about to carry. If that fetch fails, the next one starts a session and repeats them.
    pub(super) fn carried_by(&self, fetch: &[FetchedFrom]) {
        let mut news = self.news.lock();
        for from in fetch {
            let key = (from.topic_id, from.partition);
            if news.queued.get(&key).is_some_and(|queued| reports_same_offset(queued, from)) {
                news.queued.remove(&key);
            }
        }
    }

    /// Waits until there is something to send.
    pub(super) async fn ready(&self) {
        let is_empty = || {
            let mut news = self.news.lock();
            news.is_awaited = news.queued.is_empty() && !news.end_wait;
            news.is_awaited
        };
        while is_empty() {
            self.wake.notified().await;
        }
    }

    /// Returns the next notice, sorted by partition, and whether the waiting fetch has to end.
    pub(super) fn take(&self, now: Instant) -> (Vec<SyncedPartition>, bool) {
        let mut news = self.news.lock();
        let mut notice: Vec<_> = news.queued.drain().map(|(_, synced)| synced).collect();
        news.sent.extend(notice.iter().map(|synced| (key_of(synced), (*synced, now))));
        let end_wait = std::mem::take(&mut news.end_wait);
        drop(news);
        notice.sort_unstable_by_key(key_of);
        (notice, end_wait)
    }

    /// Has a fetch replace a failed notice at once. The notice itself is never resent, because a log may have been truncated since.
    pub(super) fn failed(&self, notice: &[SyncedPartition]) {
        let mut news = self.news.lock();
        for key in notice.iter().map(key_of) {
            news.sent.remove(&key);
            news.fetched.insert(key);
        }
        drop(news);
        self.end_wait();
    }
}

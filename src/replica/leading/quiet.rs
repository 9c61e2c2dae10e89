//! Idle partitions, which a follower's fetch session does not look at.
//!
//! A follower that is in sync and has all there is leaves its session's news with the partition, and a round of the session passes
//! it by until the partition has said that something has happened to it: records, a high watermark, a log start, another role or
//! in-sync set. Everybody else is looked at in each round: who is not in sync may join once a broker is unfenced, or after
//! the controller has refused it, and nothing at the partition tells of that.
//!
//! To be looked at is how a follower shows that it keeps up. So before a partition says anything it writes down that the follower
//! has had everything until the last round of its session: what the leader concludes is the same as if it had looked each time.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::replica::partition::{Partition, Role, State};
use crate::replica::purgatory::FetchWaiter;
use crate::types::{Ms, NodeId, PartitionIndex, TopicId};

/// What ends any wait.
const AT_ONCE: i64 = i64::MAX / 2;

/// The partitions of one session that something has happened to since it looked at them.
#[derive(Default, Debug)]
pub struct SessionNews(Mutex<News>);

#[derive(Default, Debug)]
struct News {
    /// Each partition is there once: it has to be looked at before it says anything again.
    stirred: BTreeSet<(TopicId, PartitionIndex)>,
    /// When the last round began.
    round_at: Ms,
    /// What the session's fetch waits with.
    waiter: Option<Arc<FetchWaiter>>,
}

impl SessionNews {
    /// A round begins. Gives back what has to be looked at; what happens from here on ends the wait of `waiter`, which is armed.
    pub fn begin_round(&self, now: Ms, waiter: &Arc<FetchWaiter>) -> BTreeSet<(TopicId, PartitionIndex)> {
        let mut news = self.0.lock();
        news.round_at = now;
        if news.waiter.as_ref().is_none_or(|known| !Arc::ptr_eq(known, waiter)) {
            news.waiter = Some(Arc::clone(waiter));
        }
        std::mem::take(&mut news.stirred)
    }

    /// What has to be looked at besides, in the same round.
    pub fn take(&self) -> BTreeSet<(TopicId, PartitionIndex)> {
        std::mem::take(&mut self.0.lock().stirred)
    }

    fn round_at(&self) -> Ms {
        self.0.lock().round_at
    }

    /// Reports a change. Returns the session's waiter if the change does not end its wait.
    fn tell(&self, key: (TopicId, PartitionIndex), bytes: i64) -> Option<Arc<FetchWaiter>> {
        let mut news = self.0.lock();
        news.stirred.insert(key);
        news.waiter.as_ref().filter(|waiter| bytes == 0 || !waiter.arrived(bytes)).cloned()
    }
}

/// The followers that pass one partition by.
pub(in crate::replica) struct Quiet {
    partition: (TopicId, PartitionIndex),
    followers: Vec<(NodeId, Arc<SessionNews>)>,
    #[cfg(test)]
    pub(in crate::replica) read_count: usize,
}

impl Quiet {
    /// None at first.
    pub(in crate::replica) fn new(topic_id: TopicId, partition: PartitionIndex) -> Quiet {
        Quiet {
            partition: (topic_id, partition),
            followers: Vec::new(),
            #[cfg(test)]
            read_count: 0,
        }
    }

    /// From now on the session is told. False if another one of the same follower is that has gone round since this one did last:
    /// this one has been given up, or has the partition from the other one just now, and looks until it comes round again.
    fn add(&mut self, node: NodeId, news: &Arc<SessionNews>) -> bool {
        match self.followers.iter_mut().find(|(known, _)| *known == node) {
            Some((_, known)) if Arc::ptr_eq(known, news) => {}
            Some((_, known)) if known.round_at() >= news.round_at() => return false,
            Some((_, known)) => *known = Arc::clone(news),
            None => self.followers.push((node, Arc::clone(news))),
        }
        true
    }
}

/// What has happened to a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::replica) enum Stir {
    /// So many bytes have come.
    Records(i64),
    /// Something that a follower need not know before the next round.
    Soon,
    /// Something that it has to know now.
    Now,
}

impl Partition {
    /// How many followers do not look at it.
    #[cfg(test)]
    pub(crate) fn passed_by(&self) -> usize {
        self.lock().quiet.followers.len()
    }

    /// The number of reads since the last call.
    #[cfg(test)]
    pub(crate) fn take_read_count(&self) -> usize {
        std::mem::take(&mut self.lock().quiet.read_count)
    }

    /// A session that had this partition does not fetch it any more.
    pub fn forgotten_by(&self, session: &Arc<SessionNews>) {
        let mut state = self.lock();
        let State { quiet, role: Role::Leader(leader), .. } = &mut *state else { return };
        if let Some(at) = quiet.followers.iter().position(|(_, known)| Arc::ptr_eq(known, session)) {
            let (node, news) = quiet.followers.swap_remove(at);
            leader.stood_still(node, news.round_at());
        }
    }
}

impl State {
    /// Tells the sessions that pass the partition by to look at it again.
    pub(in crate::replica) fn stir(&mut self, what: Stir) {
        // Consumers see an append only when the high watermark passes it.
        if !matches!(what, Stir::Records(_)) {
            self.fetches.report_change();
        }
        let bytes = match what {
            Stir::Records(bytes) => bytes,
            Stir::Soon => 0,
            Stir::Now => AT_ONCE,
        };
        while let Some((node, news)) = self.quiet.followers.pop() {
            if let Role::Leader(leader) = &mut self.role {
                leader.stood_still(node, news.round_at());
            }
            if let Some(waiter) = news.tell(self.quiet.partition, bytes) {
                // Otherwise the next append would not wake the fetch.
                self.wake_on_append(&waiter);
            }
        }
    }

    /// Lets a follower that has just been served pass the partition by, if there is nothing that it could miss.
    pub(in crate::replica) fn may_be_passed_by(&mut self, node: NodeId, news: &Arc<SessionNews>) -> bool {
        let Some(log_end) = self.log_if_any().map(|log| log.log_end_offset()) else { return false };
        let Role::Leader(leader) = &self.role else { return false };
        // A replica outside the ISR holds the high watermark back until a timeout, which only a read notices. With a full ISR, every
        // advance has an event, so the follower need not poll for it.
        let is_isr_full = leader.isr().len() > leader.followers().len();
        let settled_to = if is_isr_full { log_end } else { self.high_watermark };
        leader.has_everything(node, log_end, settled_to) && self.quiet.add(node, news)
    }
}

#[cfg(test)]
#[path = "quiet_test.rs"]
mod tests;

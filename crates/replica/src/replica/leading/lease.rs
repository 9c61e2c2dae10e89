//! For how long this broker may act as a leader without hearing from the active controller.
//!
//! A broker that was stopped for a while, or cut off, cannot know whether others lead meanwhile what it led. Each heartbeat response
//! extends its lease, counted from the moment the heartbeat was *sent*; the controller fences a broker only after a longer time,
//! counted from the moment it *arrived*. So the lease always ends first, whatever happens to the response. Its clock keeps running
//! while the machine is suspended.
//!
//! When the lease has expired, the confirmations of other brokers take its place, partition by partition: see `confirmations`.
//!
//! What is appended with acks=all is safe without a lease, unless nobody else is in sync: an unclean election may have somebody lead
//! then who lacks it. What the lease protects besides are appends with acks=1, which another leader would know nothing of, and reads,
//! which would tell what is old.

use std::collections::BTreeSet;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use tokio::time::Instant;

use super::confirmations::{Confirmation, Confirmations};
use crate::env::Clock;
use crate::metadata::Brokers;
use crate::types::{Bug, ErrorCode, NodeId, Offset};

/// The end of a lease that has none.
const UNLIMITED: u64 = u64::MAX;

/// A broker's lease.
pub struct Lease {
    clock: Option<Arc<dyn Clock>>,
    /// Time counts from here if there is no clock that includes suspend.
    began: Instant,
    /// Nanoseconds on the clock of [`Lease::now`].
    ends: AtomicU64,
    /// How far this broker has to know the metadata log before it gets more, and until when that is asked of it.
    needed: Mutex<(Offset, Instant)>,
    /// How far this broker has applied the metadata log.
    applied: AtomicI64,
    /// When the oldest heartbeat without a response becomes overdue, on the same clock as `ends`.
    overdue_at: AtomicU64,
    confirmations: RwLock<Confirmations>,
    /// The broker is shutting down, and confirmations no longer count.
    is_retired: AtomicBool,
    /// A hung disk may block the request threads, so only the response to a probe can ask this broker to step down.
    are_requests_blocked: AtomicBool,
}

// The clock is only read, and a panic under one of the locks leaves entries that are each valid by themselves.
impl UnwindSafe for Lease {}
impl RefUnwindSafe for Lease {}

impl std::fmt::Debug for Lease {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Lease")
            .field("ends", &self.ends)
            .field("needed", &self.needed)
            .finish_non_exhaustive()
    }
}

impl Lease {
    /// A lease that holds for ever, for a node that is alone. The first [`Lease::extend`] limits it.
    pub fn unlimited() -> Lease {
        let began = Instant::now();
        Lease {
            clock: None,
            began,
            ends: AtomicU64::new(UNLIMITED),
            needed: Mutex::new((-1, began)),
            applied: AtomicI64::new(-1),
            overdue_at: AtomicU64::new(UNLIMITED),
            confirmations: RwLock::default(),
            is_retired: AtomicBool::new(false),
            are_requests_blocked: AtomicBool::new(false),
        }
    }

    /// The same, measured by [`Clock::since_boot`].
    pub(crate) fn unlimited_on(clock: Arc<dyn Clock>) -> Lease {
        Lease { clock: Some(clock), ..Lease::unlimited() }
    }

    /// The time on the lease's clock. A lease must be counted from a reading that was taken before its request was sent.
    #[doc(hidden)]
    pub fn now(&self) -> Duration {
        self.clock.as_ref().and_then(|clock| clock.since_boot()).unwrap_or_else(|| self.began.elapsed())
    }

    /// From now on it holds until `until`, or for as long as it holds already if that is longer. A broker of a cluster calls
    /// this once with the present before it leads anything, and then with every heartbeat that is answered.
    pub fn extend(&self, until: Instant) {
        self.extend_to(self.time_of(until));
    }

    fn extend_to(&self, until: Duration) {
        let until = nanos(until);
        let longer = |ends: u64| match ends {
            UNLIMITED => Some(until),
            ends if until > ends => Some(until),
            _ => None,
        };
        // It holds for longer already, otherwise.
        let _before = self.ends.try_update(Ordering::AcqRel, Ordering::Acquire, longer);
    }

    /// The same on a heartbeat that went out when this broker knew the metadata log up to `known`.
    pub fn extend_knowing(&self, until: Instant, known: Offset) {
        self.renew(self.time_of(until), known);
    }

    /// [`Lease::extend_knowing`] with a time on the clock of [`Lease::now`].
    #[doc(hidden)]
    pub fn renew(&self, until: Duration, known: Offset) {
        let needed = self.needed.lock();
        let (offset, asked_until) = *needed;
        if known >= offset || Instant::now() >= asked_until {
            self.extend_to(until);
        }
    }

    /// Ends it until this broker knows the metadata log up to `offset`: by then others lead some of what it leads, and it does not know
    /// what. One without a limit goes on, since its broker is beside the only controller, and knows everything.
    ///
    /// From `until` on the controller sees to that alone. An offset that never comes, as from a broker of another cluster, would else keep
    /// this one from leading for good.
    pub fn give_way(&self, offset: Offset, until: Instant) {
        let mut needed = self.needed.lock();
        if self.ends.load(Ordering::Acquire) != UNLIMITED && !Bug::LeadsByOldMetadata.is_planted() {
            let (before, asked_until) = *needed;
            let is_asked = Instant::now() < asked_until;
            *needed = (if is_asked { offset.max(before) } else { offset }, until);
            self.end();
        }
    }

    /// Ends it at once: the controller has said that this broker is fenced, or does not know it.
    pub fn end(&self) {
        self.ends.store(0, Ordering::Release);
    }

    /// `NOT_LEADER_OR_FOLLOWER` if it does not hold now. Without a limit, this does not look at the clock.
    pub fn check(&self) -> Result<(), ErrorCode> {
        match self.ends.load(Ordering::Acquire) {
            UNLIMITED => Ok(()),
            ends if nanos(self.now()) < ends => Ok(()),
            _over => Err(ErrorCode::NotLeaderOrFollower),
        }
    }

    /// Ends the lease, and ignores confirmations from now on. Other brokers take over as soon as this one closes its listeners.
    #[doc(hidden)]
    pub fn retire(&self) {
        self.is_retired.store(true, Ordering::Release);
        self.end();
    }

    /// Undoes [`Lease::retire`] for the partitions that need no lease.
    #[cfg(any(test, feature = "sim"))]
    #[doc(hidden)]
    pub fn reinstate(&self) {
        self.is_retired.store(false, Ordering::Release);
    }

    /// Records that a heartbeat is being sent, whose response is expected within `expected`.
    #[doc(hidden)]
    pub fn heartbeat_sent(&self, expected: Duration) {
        self.overdue_at.fetch_min(nanos(self.now() + expected), Ordering::AcqRel);
    }

    /// Records a response of the active controller.
    #[doc(hidden)]
    pub fn controller_responded(&self) {
        self.overdue_at.store(UNLIMITED, Ordering::Release);
    }

    /// True if no active controller responds to this broker's heartbeats.
    pub(super) fn is_heartbeat_overdue(&self) -> bool {
        nanos(self.now()) >= self.overdue_at.load(Ordering::Acquire)
    }

    /// See [`Confirmations::confirm`].
    pub(super) fn confirm(&self, peer: NodeId, confirmation: Confirmation, me: NodeId, brokers: &Brokers) {
        let mut confirmations = self.confirmations.write();
        confirmations.expire_witnesses(self.now());
        confirmations.confirm(peer, confirmation, me, brokers);
    }

    /// True if `peer` cannot have served a partition of this broker up to now, because the controller lease or its promise still holds.
    pub(super) fn excludes_takeover_by(&self, peer: NodeId) -> bool {
        self.check().is_ok() || self.confirmations.read().is_confirmed_by(peer, self.now())
    }

    pub(super) fn probe_returned(&self, peer: NodeId, round_trip: Duration) {
        self.confirmations.write().probe_returned(peer, round_trip);
    }

    /// See [`Confirmations::common_delay`].
    pub(super) fn common_delay(&self, peers: &BTreeSet<NodeId>) -> Option<Duration> {
        self.confirmations.read().common_delay(peers, self.now())
    }

    /// True if the majority does not last for another `margin`, and a new report of `peer` could add to it.
    pub(super) fn needs_witness(&self, peer: NodeId, margin: Duration) -> bool {
        let (confirmations, then) = (self.confirmations.read(), self.now() + margin);
        !confirmations.is_controller_outage(then) && !confirmations.is_witness(peer, then)
    }

    pub(super) fn is_witness(&self, peer: NodeId) -> bool {
        self.confirmations.read().is_witness(peer, self.now())
    }

    /// Ends the reports of a missing controller with the current lease, which shows that they are outdated.
    pub(super) fn outdate_witnesses(&self) {
        self.confirmations.write().limit_witnesses(self.now() + self.remaining());
    }

    /// See [`Confirmations::dispute`].
    pub(super) fn dispute(&self, peer: NodeId, offset: Offset) {
        self.confirmations.write().dispute(peer, offset);
    }

    /// Records that the partitions of this broker follow the metadata log up to `offset`.
    pub(super) fn applied(&self, offset: Offset) {
        self.applied.fetch_max(offset, Ordering::AcqRel);
        self.confirmations.write().applied(offset);
    }

    /// The time until the controller lease expires.
    pub(super) fn remaining(&self) -> Duration {
        Duration::from_nanos(self.ends.load(Ordering::Acquire)).saturating_sub(self.now())
    }

    /// True if the controller lease expired at least `time` ago, and the other brokers do not report a controller outage.
    pub(in crate::replica) fn is_cut_off_for(&self, time: Duration) -> bool {
        let ends = Duration::from_nanos(self.ends.load(Ordering::Acquire));
        self.now().saturating_sub(ends) >= time && !self.is_outage_likely()
    }

    pub(super) fn set_requests_blocked(&self, are_blocked: bool) {
        self.are_requests_blocked.store(are_blocked, Ordering::Release);
    }

    pub(in crate::replica) fn are_requests_blocked(&self) -> bool {
        self.are_requests_blocked.load(Ordering::Acquire)
    }

    /// See [`Confirmations::is_outage_likely`].
    pub(super) fn is_outage_likely(&self) -> bool {
        self.confirmations.read().is_outage_likely(self.now())
    }

    /// True if the controller seems to be down, and one of `peers` has no promise that lasts for another `margin`.
    pub(super) fn needs_majority(&self, peers: &BTreeSet<NodeId>, margin: Duration) -> bool {
        let (confirmations, now) = (self.confirmations.read(), self.now());
        (self.is_heartbeat_overdue() || confirmations.sample_lacks_controller(now))
            && peers.iter().any(|peer| !confirmations.is_confirmed_by(*peer, now + margin))
    }

    /// Whether a partition may be served although [`Lease::check`] fails. `followers` are its other replicas, each with true if it could be
    /// elected.
    pub(in crate::replica) fn check_confirmed(
        &self,
        followers: impl Iterator<Item = (NodeId, bool)>,
    ) -> Result<(), ErrorCode> {
        let (needed, asked_until) = *self.needed.lock();
        let has_yielded = self.applied.load(Ordering::Acquire) < needed && Instant::now() < asked_until;
        let (confirmations, now) = (self.confirmations.read(), self.now());
        let is_outage = confirmations.is_controller_outage(now);
        let mut may_have_taken_over = followers.filter(|&(peer, is_successor)| {
            let is_unconfirmed = is_successor && !is_outage && !confirmations.is_confirmed_by(peer, now);
            has_yielded || is_unconfirmed || confirmations.is_disputed_by(peer)
        });
        if self.is_retired.load(Ordering::Acquire) || may_have_taken_over.next().is_some() {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        Ok(())
    }

    fn time_of(&self, at: Instant) -> Duration {
        self.now() + at.saturating_duration_since(Instant::now())
    }
}

fn nanos(time: Duration) -> u64 {
    // Five hundred years are enough.
    u64::try_from(time.as_nanos()).unwrap_or(UNLIMITED).min(UNLIMITED - 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_unwind_safe() {
        fn check<T: UnwindSafe + RefUnwindSafe>() {}
        check::<Lease>();
    }

    #[tokio::test(start_paused = true)]
    async fn it_holds_until_its_end_and_no_longer() {
        let lease = Lease::unlimited();
        tokio::time::sleep(Duration::from_secs(1 << 20)).await;
        assert_eq!(lease.check(), Ok(()));
        lease.extend(Instant::now());
        assert_eq!(lease.check(), Err(ErrorCode::NotLeaderOrFollower), "limited, and over");
        let sent = Instant::now();
        lease.extend(sent + Duration::from_secs(2));
        lease.extend(sent + Duration::from_secs(1));
        tokio::time::sleep(Duration::from_millis(1900)).await;
        assert_eq!(lease.check(), Ok(()), "answers may come in another order");
        tokio::time::sleep(Duration::from_millis(100)).await;
        assert_eq!(lease.check(), Err(ErrorCode::NotLeaderOrFollower));
        lease.extend(Instant::now() + Duration::from_secs(2));
        assert_eq!(lease.check(), Ok(()));
        lease.end();
        assert_eq!(lease.check(), Err(ErrorCode::NotLeaderOrFollower));
    }

    #[tokio::test(start_paused = true)]
    async fn who_has_given_way_gets_no_more_before_it_knows_to_whom() {
        let lease = Lease::unlimited();
        let until = Instant::now() + Duration::from_secs(2);
        let give_way = |offset| lease.give_way(offset, Instant::now() + Duration::from_secs(9));
        give_way(7);
        assert_eq!(lease.check(), Ok(()), "beside the only controller");
        lease.extend_knowing(until, 3);
        assert_eq!(lease.check(), Ok(()));
        give_way(7);
        assert_eq!(lease.check(), Err(ErrorCode::NotLeaderOrFollower));
        give_way(5);
        // A heartbeat may have been on its way.
        lease.extend_knowing(until, 6);
        assert_eq!(lease.check(), Err(ErrorCode::NotLeaderOrFollower));
        lease.extend_knowing(until, 7);
        assert_eq!(lease.check(), Ok(()));

        give_way(Offset::MAX);
        tokio::time::sleep(Duration::from_secs(9)).await;
        lease.extend_knowing(Instant::now() + Duration::from_secs(2), 7);
        assert_eq!(lease.check(), Ok(()), "that is no offset of this cluster");
        give_way(8);
        lease.extend_knowing(Instant::now() + Duration::from_secs(2), 8);
        assert_eq!(lease.check(), Ok(()), "nor is it asked for again");
    }
}

//! Grants memory to whole requests, oldest first, so a request that has begun to arrive never waits again. Pure.
//!
//! If the oldest request does not fit, it gets the *overdraft* as soon as that is free, and stays outside the pool's count. So some request
//! can always finish, whatever its size, and the claims exceed the limit by at most one request.
//!
//! Senders that have stalled are evicted while other requests wait, if they hold the overdraft or half of the pool. Less than that slows
//! the others down but does not stop them, and a client that only pauses keeps its connection.

use std::collections::{BTreeMap, BTreeSet};
use std::task::Waker;
use std::time::Duration;

use tokio::time::Instant;

/// A call that takes longer is taken to be blocked on a disk.
pub(super) const BLOCKED_AFTER: Duration = Duration::from_millis(200);

/// Ascends with the age of the pool.
pub(super) type ClaimId = u64;

#[derive(Default)]
struct Entry {
    bytes: usize,
    /// The part of `bytes` that is in [`Pool::used`]: all of it, or none in the queue, with the overdraft and after a write-off.
    counted: usize,
    is_evicted: bool,
    waker: Option<Waker>,
}

impl Entry {
    fn wake(&mut self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}

#[derive(Default)]
pub(super) struct Pool {
    limit: usize,
    used: usize,
    next_id: ClaimId,
    claims: BTreeMap<ClaimId, Entry>,
    /// The claims that are not granted yet.
    queue: BTreeSet<ClaimId>,
    overdraft: Option<ClaimId>,
    /// The claims whose senders have stalled, and their counted bytes.
    stalled: BTreeMap<ClaimId, usize>,
    stalled_bytes: usize,
    /// The claims whose requests are in a call that may block, and since when.
    in_call: BTreeMap<ClaimId, Instant>,
}

impl Pool {
    pub(super) fn new(limit: usize) -> Pool {
        Pool { limit, ..Pool::default() }
    }

    pub(super) fn claimed_bytes(&self) -> usize {
        self.claims.iter().filter(|(id, _)| !self.queue.contains(id)).map(|(_, entry)| entry.bytes).sum()
    }

    pub(super) fn waiting(&self) -> usize {
        self.queue.len()
    }

    /// Asks for `bytes`. Returns the claim, and whether it is granted at once.
    pub(super) fn open(&mut self, bytes: usize) -> (ClaimId, bool) {
        self.next_id += 1;
        let id = self.next_id;
        self.claims.insert(id, Entry { bytes, ..Entry::default() });
        self.queue.insert(id);
        self.grant(BTreeSet::first);
        (id, !self.queue.contains(&id))
    }

    fn entry(&mut self, id: ClaimId) -> &mut Entry {
        self.claims.get_mut(&id).expect("a claim is open until its owner closes it")
    }

    /// Returns whether the claim is granted. If not, `waker` is woken when it is.
    pub(super) fn poll_granted(&mut self, id: ClaimId, waker: &Waker) -> bool {
        self.entry(id).waker = Some(waker.clone());
        !self.queue.contains(&id)
    }

    /// Notes that the sender has stalled, and returns whether it is evicted. If not, `waker` is woken when it is.
    pub(super) fn poll_evicted(&mut self, id: ClaimId, waker: &Waker) -> bool {
        let entry = self.entry(id);
        entry.waker = Some(waker.clone());
        let (counted, is_evicted) = (entry.counted, entry.is_evicted);
        if !is_evicted && self.stalled.insert(id, counted).is_none() {
            self.stalled_bytes += counted;
            self.evict_if_needed();
        }
        self.entry(id).is_evicted
    }

    /// Notes that the sender makes progress again. This cancels an eviction that its connection has not acted on yet.
    pub(super) fn resume(&mut self, id: ClaimId) {
        self.stalled_bytes -= self.stalled.remove(&id).unwrap_or(0);
        self.entry(id).is_evicted = false;
    }

    pub(super) fn enter_call(&mut self, id: ClaimId, now: Instant) {
        self.in_call.insert(id, now);
    }

    pub(super) fn leave_call(&mut self, id: ClaimId) {
        self.in_call.remove(&id);
    }

    /// Stops counting the claims whose calls have blocked.
    pub(super) fn write_off_blocked(&mut self, now: Instant) {
        let blocked = self.in_call.extract_if(.., |_, since| now - *since >= BLOCKED_AFTER);
        for (id, _) in blocked.collect::<Vec<_>>() {
            self.uncount(id);
        }
        self.grant(BTreeSet::first);
    }

    pub(super) fn close(&mut self, id: ClaimId) {
        let was_evicted = self.entry(id).is_evicted;
        self.resume(id);
        self.uncount(id);
        self.queue.remove(&id);
        self.in_call.remove(&id);
        self.claims.remove(&id);
        if !was_evicted {
            return self.grant(BTreeSet::first);
        }
        // The requests that queued along with a stalled one have probably stalled too. The newest must not wait for each to be found out.
        if self.overdraft.is_none()
            && let Some(&newest) = self.queue.last()
        {
            self.grant_overdraft(newest);
        }
        self.grant(BTreeSet::last);
    }

    fn uncount(&mut self, id: ClaimId) {
        self.used -= std::mem::take(&mut self.entry(id).counted);
        self.overdraft.take_if(|holder| *holder == id);
    }

    fn grant(&mut self, next: fn(&BTreeSet<ClaimId>) -> Option<&ClaimId>) {
        while let Some(&id) = next(&self.queue) {
            let bytes = self.entry(id).bytes;
            if bytes <= self.limit - self.used {
                self.used += bytes;
                self.entry(id).counted = bytes;
                self.dequeue(id);
            } else if self.overdraft.is_none() {
                self.grant_overdraft(id);
            } else {
                break;
            }
        }
        assert!(self.used <= self.limit, "a pool grants no more than its limit");
        assert!(self.queue.is_empty() || self.overdraft.is_some(), "some request can always finish");
        self.evict_if_needed();
    }

    fn grant_overdraft(&mut self, id: ClaimId) {
        self.overdraft = Some(id);
        self.dequeue(id);
    }

    fn dequeue(&mut self, id: ClaimId) {
        self.queue.remove(&id);
        self.entry(id).wake();
    }

    fn evict_if_needed(&mut self) {
        let holds_overdraft = self.overdraft.is_some_and(|id| self.stalled.contains_key(&id));
        if self.queue.is_empty() || !(holds_overdraft || self.stalled_bytes > self.limit / 2) {
            return;
        }
        self.stalled_bytes = 0;
        for id in std::mem::take(&mut self.stalled).into_keys() {
            let entry = self.entry(id);
            entry.is_evicted = true;
            entry.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Rng;

    fn is_granted(pool: &mut Pool, id: ClaimId) -> bool {
        pool.poll_granted(id, Waker::noop())
    }

    fn stall(pool: &mut Pool, id: ClaimId) -> bool {
        pool.poll_evicted(id, Waker::noop())
    }

    #[test]
    fn all_requests_finish_within_the_limit_and_one_request() {
        const SIZE_MAX: usize = 300;
        for seed in 0..200 {
            let mut rng = Rng::new(seed);
            let limit = rng.below(1000) as usize;
            let mut pool = Pool::new(limit);
            let (mut requests, mut unsent) = (Vec::new(), 40);
            while unsent > 0 || !requests.is_empty() {
                let runnable: Vec<_> =
                    (0..requests.len()).filter(|at| is_granted(&mut pool, requests[*at])).collect();
                assert!(requests.is_empty() || !runnable.is_empty(), "deadlock with seed {seed}");
                if unsent > 0 && (requests.is_empty() || rng.below(3) > 0) {
                    requests.push(pool.open(1 + rng.below(SIZE_MAX as u64) as usize).0);
                    unsent -= 1;
                } else {
                    let at = runnable[rng.below(runnable.len() as u64) as usize];
                    if rng.below(2) > 0 || stall(&mut pool, requests[at]) {
                        pool.close(requests.swap_remove(at));
                    }
                }
                assert!(pool.claimed_bytes() <= limit + SIZE_MAX, "seed {seed}");
            }
            assert_eq!((pool.used, pool.stalled_bytes, pool.overdraft), (0, 0, None));
        }
    }

    #[test]
    fn a_request_above_the_limit_leaves_the_pool_to_the_others() {
        let mut pool = Pool::new(100);
        assert!(pool.open(5000).1);
        assert!(pool.open(100).1);
    }

    #[test]
    fn a_small_claim_does_not_overtake_an_older_one() {
        let mut pool = Pool::new(100);
        let [(first, _), _overdraft, (older, _), (newer, _)] = [90, 90, 95, 10].map(|it| pool.open(it));
        assert!(!is_granted(&mut pool, older) && !is_granted(&mut pool, newer));
        pool.close(first);
        assert!(is_granted(&mut pool, older) && !is_granted(&mut pool, newer));
    }

    #[test]
    fn stalled_senders_are_evicted_only_when_they_hold_up_others() {
        let mut pool = Pool::new(100);
        let [a, b, _active, _overdraft] = [40, 20, 40, 40].map(|it| pool.open(it).0);
        assert!(!stall(&mut pool, a) && !stall(&mut pool, b), "no request waits");
        pool.resume(b);
        pool.open(50);
        assert!(!stall(&mut pool, a), "most of the pool is in use");
        assert!(stall(&mut pool, b) && stall(&mut pool, a));
    }

    #[test]
    fn the_newest_request_gets_the_overdraft_of_an_evicted_one() {
        let mut pool = Pool::new(10);
        let [holder, older, newest] = [50; 3].map(|it| pool.open(it).0);
        assert!(stall(&mut pool, holder));
        pool.close(holder);
        assert!(is_granted(&mut pool, newest) && !is_granted(&mut pool, older));
    }

    #[test]
    fn requests_that_are_blocked_on_a_disk_stop_counting() {
        let (mut pool, start) = (Pool::new(100), Instant::now());
        let [blocked, blocked_overdraft, next, last] = [100; 4].map(|it| pool.open(it).0);
        pool.enter_call(blocked, start);
        pool.enter_call(blocked_overdraft, start);
        pool.write_off_blocked(start + BLOCKED_AFTER / 2);
        assert_eq!(pool.waiting(), 2);
        pool.write_off_blocked(start + BLOCKED_AFTER);
        assert!(is_granted(&mut pool, next) && is_granted(&mut pool, last));
        pool.close(blocked);
        assert_eq!(pool.used, 100);
    }
}

//! A budget of memory that all users share, and of which none can take more than a part.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tokio::sync::watch;

/// The principal that holds memory. `None` on a cluster without logins, where the clients cannot be told apart and have no share.
pub(super) type Owner = Option<Arc<str>>;

pub(super) struct SharedBytes {
    bytes_max: usize,
    share_bytes: usize,
    /// Its receivers are woken when memory is released, and when a reservation starts to wait.
    state: watch::Sender<State>,
}

#[derive(Default)]
struct State {
    last_id: u64,
    total: Usage,
    by_owner: BTreeMap<Owner, Usage>,
}

#[derive(Default)]
struct Usage {
    bytes: usize,
    /// The oldest first.
    reservations: BTreeSet<u64>,
    /// The reservations that wait because of this limit.
    waiting: BTreeSet<u64>,
}

impl Usage {
    /// The oldest reservation may exceed the limit. Otherwise reservations that each hold a part could wait for each other.
    fn admits(&self, id: u64, bytes: usize, bytes_max: usize) -> bool {
        self.bytes + bytes <= bytes_max || self.reservations.first() == Some(&id)
    }

    fn set_waiting(&mut self, id: u64, is_waiting: bool) -> bool {
        if is_waiting { self.waiting.insert(id) } else { self.waiting.remove(&id) }
    }

    fn release(&mut self, id: u64, bytes: usize) {
        self.bytes -= bytes;
        self.reservations.remove(&id);
        self.waiting.remove(&id);
    }
}

/// Memory that is released when this is dropped.
pub(super) struct Reservation {
    budget: Arc<SharedBytes>,
    owner: Owner,
    id: u64,
    bytes: usize,
}

impl SharedBytes {
    pub(super) fn new(bytes_max: usize, share_bytes: usize) -> Arc<SharedBytes> {
        Arc::new(SharedBytes { bytes_max, share_bytes, state: watch::Sender::new(State::default()) })
    }

    /// True unless the budget, or the share of `owner`, is used up.
    pub(super) fn has_room(&self, owner: &Owner, bytes: usize) -> bool {
        let state = self.state.borrow();
        let own = state.by_owner.get(owner).filter(|_| owner.is_some()).map_or(0, |it| it.bytes);
        let fits = |used: usize, bytes_max: usize| used == 0 || used + bytes <= bytes_max;
        fits(state.total.bytes, self.bytes_max) && fits(own, self.share_bytes)
    }

    /// An empty reservation.
    pub(super) fn reservation(self: &Arc<Self>, owner: &Owner) -> Reservation {
        let mut id = 0;
        self.state.send_if_modified(|state| {
            state.last_id += 1;
            id = state.last_id;
            state.total.reservations.insert(id);
            state.by_owner.entry(owner.clone()).or_default().reservations.insert(id);
            false
        });
        Reservation { budget: Arc::clone(self), owner: owner.clone(), id, bytes: 0 }
    }
}

impl Reservation {
    /// Takes `bytes` more. If that fails, the reservation counts as waiting until it succeeds or is dropped.
    pub(super) fn try_grow(&mut self, bytes: usize) -> bool {
        let (budget, id, mut is_admitted) = (&self.budget, self.id, false);
        let share_bytes = if self.owner.is_some() { budget.share_bytes } else { usize::MAX };
        budget.state.send_if_modified(|state| {
            let own = state.by_owner.entry(self.owner.clone()).or_default();
            let is_within_share = own.admits(id, bytes, share_bytes);
            is_admitted = is_within_share && state.total.admits(id, bytes, budget.bytes_max);
            if is_admitted {
                own.bytes += bytes;
                state.total.bytes += bytes;
            }
            let has_changed = own.set_waiting(id, !is_within_share)
                | state.total.set_waiting(id, is_within_share && !is_admitted);
            has_changed && !is_admitted
        });
        if is_admitted {
            self.bytes += bytes;
        }
        is_admitted
    }

    /// Counts `bytes` in total, whatever the limits are, for memory that is already allocated and cannot be given up.
    pub(super) fn set(&mut self, bytes: usize) {
        let before = std::mem::replace(&mut self.bytes, bytes);
        self.budget.state.send_if_modified(|state| {
            let own = state.by_owner.entry(self.owner.clone()).or_default();
            own.bytes = own.bytes - before + bytes;
            state.total.bytes = state.total.bytes - before + bytes;
            bytes < before
        });
    }

    pub(super) async fn grow(&mut self, bytes: usize) {
        let mut changes = self.budget.state.subscribe();
        while !self.try_grow(bytes) {
            // The reservation keeps the sender alive.
            _ = changes.changed().await;
        }
    }

    /// Completes when another reservation waits for memory that this one could release.
    pub(super) async fn is_wanted(&self) {
        let mut changes = self.budget.state.subscribe();
        _ = changes.wait_for(|state| self.has_waiters(state)).await;
    }

    pub(super) fn is_wanted_now(&self) -> bool {
        self.has_waiters(&self.budget.state.borrow())
    }

    fn has_waiters(&self, state: &State) -> bool {
        !state.total.waiting.is_empty()
            || state.by_owner.get(&self.owner).is_some_and(|own| !own.waiting.is_empty())
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.budget.state.send_modify(|state| {
            state.total.release(self.id, self.bytes);
            let own = state.by_owner.entry(self.owner.clone()).or_default();
            own.release(self.id, self.bytes);
            if own.reservations.is_empty() {
                assert_eq!(own.bytes, 0, "only reservations hold memory");
                state.by_owner.remove(&self.owner);
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn an_owner_beyond_its_share_affects_only_itself() {
        let budget = SharedBytes::new(100, 25);
        let [mut oldest, mut second, mut other] =
            ["a", "a", "b"].map(|name| budget.reservation(&Some(name.into())));
        assert!(second.try_grow(20) && oldest.try_grow(20) && !second.try_grow(1) && other.try_grow(25));
        assert_eq!([&oldest, &other].map(|it| it.is_wanted().now_or_never().is_some()), [true, false]);
        drop(oldest);
        assert!(second.try_grow(1) && second.is_wanted().now_or_never().is_none());
        drop((second, other));
        let state = budget.state.borrow();
        assert!(state.by_owner.is_empty() && state.total.bytes == 0);
    }
}

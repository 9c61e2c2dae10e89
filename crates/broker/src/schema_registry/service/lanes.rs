//! A semaphore for each principal. A principal waits in its own lane before it joins a shared queue, so its backlog delays no other.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::security::Principal;

pub(super) struct Lanes {
    permits: usize,
    /// A lane exists while a request holds or awaits one of its permits.
    by_principal: Mutex<BTreeMap<Arc<str>, Weak<Semaphore>>>,
}

impl Lanes {
    pub(super) fn new(permits: usize) -> Lanes {
        Lanes { permits, by_principal: Mutex::default() }
    }

    pub(super) fn of(&self, principal: &Principal) -> Arc<Semaphore> {
        let mut lanes = self.by_principal.lock();
        lanes.get(principal.text()).and_then(Weak::upgrade).unwrap_or_else(|| {
            let lane = Arc::new(Semaphore::new(self.permits));
            lanes.retain(|_, it| it.strong_count() > 0);
            lanes.insert(Arc::clone(principal.text()), Arc::downgrade(&lane));
            lane
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_lane_blocks_only_its_principal_and_an_idle_one_is_freed() {
        let lanes = Lanes::new(1);
        let enter = |user| lanes.of(&Principal::user(user)).try_acquire_owned().ok();
        let held = enter("bob");
        assert!(held.is_some() && enter("bob").is_none() && enter("alice").is_some());
        drop(held);
        assert!(enter("carol").is_some());
        assert_eq!(lanes.by_principal.lock().len(), 1);
    }
}

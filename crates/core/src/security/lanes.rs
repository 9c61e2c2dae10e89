//! A semaphore for each key, such as a principal. A client waits in its own lane before it joins a shared queue, so its backlog
//! delays no other.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::Semaphore;

/// The default key is the text of a principal.
pub struct Lanes<K = Arc<str>> {
    permits: usize,
    /// A lane exists while a client holds it, or holds or awaits one of its permits.
    by_key: Mutex<BTreeMap<K, Weak<Semaphore>>>,
}

impl<K: Ord + Clone> Lanes<K> {
    /// Each lane has this many permits.
    pub fn new(permits: usize) -> Lanes<K> {
        Lanes { permits, by_key: Mutex::default() }
    }

    pub fn of(&self, key: &K) -> Arc<Semaphore> {
        let mut lanes = self.by_key.lock();
        lanes.get(key).and_then(Weak::upgrade).unwrap_or_else(|| {
            let lane = Arc::new(Semaphore::new(self.permits));
            lanes.retain(|_, it| it.strong_count() > 0);
            lanes.insert(key.clone(), Arc::downgrade(&lane));
            lane
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_lane_blocks_only_its_key_and_an_idle_one_is_freed() {
        let lanes = Lanes::new(1);
        let enter = |user: &'static str| lanes.of(&user).try_acquire_owned().ok();
        let held = enter("bob");
        assert!(held.is_some() && enter("bob").is_none() && enter("alice").is_some());
        drop(held);
        assert!(enter("carol").is_some());
        assert_eq!(lanes.by_key.lock().len(), 1);
    }
}

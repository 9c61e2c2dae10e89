//! Limits the scans of DescribeLogGaps, each of which blocks a thread.
//!
//! The turns are per log directory, so a hung disk delays no scan of another. A principal holds at most one of a directory's turns.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

const TURNS_PER_DIR: usize = 2;

/// The index of a log directory, and a principal or `None` for all of them.
type Key = (usize, Option<Arc<str>>);

#[derive(Default)]
pub(crate) struct ScanTurns {
    /// An entry lives as long as a scan holds it or waits for it.
    queues: Mutex<BTreeMap<Key, Weak<Semaphore>>>,
}

pub(crate) struct ScanTurn {
    _permits: [Option<OwnedSemaphorePermit>; 2],
}

impl ScanTurns {
    pub(crate) async fn take(&self, dir: usize, principal: &Arc<str>) -> ScanTurn {
        let own = self.queue((dir, Some(Arc::clone(principal))), 1).acquire_owned().await.ok();
        let shared = self.queue((dir, None), TURNS_PER_DIR).acquire_owned().await.ok();
        ScanTurn { _permits: [own, shared] }
    }

    fn queue(&self, key: Key, permits: usize) -> Arc<Semaphore> {
        let mut queues = self.queues.lock();
        queues.retain(|_, it| it.strong_count() > 0);
        queues.get(&key).and_then(Weak::upgrade).unwrap_or_else(|| {
            let queue = Arc::new(Semaphore::new(permits));
            queues.insert(key, Arc::downgrade(&queue));
            queue
        })
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn neither_one_principal_nor_one_directory_takes_all_turns() {
        let turns = ScanTurns::default();
        let take = |dir, principal: &str| turns.take(dir, &principal.into()).now_or_never();
        let first = take(0, "a");
        assert!(first.is_some() && take(0, "a").is_none());
        let second = take(0, "b");
        assert!(second.is_some() && take(0, "c").is_none());
        assert!(take(1, "a").is_some());
        drop(first);
        assert!(take(0, "c").is_some());
    }
}

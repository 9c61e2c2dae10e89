//! Limits the scans of DescribeLogGaps, each of which blocks a thread.
//!
//! The turns are per log directory, so a hung disk delays no scan of another. A principal holds at most one of a directory's turns.

use std::sync::Arc;

use tokio::sync::OwnedSemaphorePermit;

use crate::security::lanes::Lanes;

const TURNS_PER_DIR: usize = 2;

pub(crate) struct ScanTurns {
    by_dir_and_principal: Lanes<(usize, Arc<str>)>,
    by_dir: Lanes<usize>,
}

pub(crate) struct ScanTurn {
    _permits: [Option<OwnedSemaphorePermit>; 2],
}

impl Default for ScanTurns {
    fn default() -> ScanTurns {
        ScanTurns { by_dir_and_principal: Lanes::new(1), by_dir: Lanes::new(TURNS_PER_DIR) }
    }
}

impl ScanTurns {
    /// `dir` is the index of a log directory.
    pub(crate) async fn take(&self, dir: usize, principal: &Arc<str>) -> ScanTurn {
        let own = self.by_dir_and_principal.of(&(dir, Arc::clone(principal))).acquire_owned().await.ok();
        let shared = self.by_dir.of(&dir).acquire_owned().await.ok();
        ScanTurn { _permits: [own, shared] }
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

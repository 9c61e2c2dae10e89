//! Keeps the [intact mark](crate::env::File::is_intact) of an open file current across fsyncs.
//!
//! The mark is stored in the kernel. This copy saves reading it around every fsync. Another descriptor of the same file cannot
//! make the copy wrong by failing an fsync, because the kernel reports a write-back error to every descriptor that was open.

use std::fs::File;
use std::io;
use std::marker::PhantomData;

use parking_lot::Mutex;

use super::Platform;

pub(super) struct IntactMark<P> {
    state: Mutex<State>,
    platform: PhantomData<P>,
}

#[derive(Default)]
struct State {
    /// Whether a successful fsync leaves the file marked. `None` until the kernel has been asked.
    is_marked: Option<bool>,
    running_syncs: u32,
}

impl<P> std::fmt::Debug for IntactMark<P> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("IntactMark")
    }
}

impl<P: Platform> IntactMark<P> {
    pub(super) fn new() -> IntactMark<P> {
        IntactMark { state: Mutex::default(), platform: PhantomData }
    }

    pub(super) fn set(&self, file: &File, is_intact: bool) {
        let mut state = self.state.lock();
        P::set_intact(file, is_intact);
        let is_marked = is_intact && P::is_intact(file);
        if is_marked && state.running_syncs > 0 {
            P::set_syncing(file, true);
        }
        state.is_marked = Some(is_marked);
    }

    /// Runs `fsync`. If the process is killed before the last overlapping call returns, the next process sees an interrupted fsync.
    pub(super) fn sync(&self, file: &File, fsync: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        {
            let mut state = self.state.lock();
            // The trace of an earlier process's interrupted fsync stays until recovery has rewritten the tail.
            let is_marked =
                *state.is_marked.get_or_insert_with(|| P::is_intact(file) && !P::was_sync_interrupted(file));
            if is_marked && state.running_syncs == 0 {
                P::set_syncing(file, true);
            }
            state.running_syncs += 1;
        }
        let result = fsync();
        let mut state = self.state.lock();
        state.running_syncs -= 1;
        if result.is_err() {
            state.is_marked = Some(false);
            P::set_intact(file, false);
        } else if state.is_marked == Some(true) && state.running_syncs == 0 {
            P::set_syncing(file, false);
        }
        result
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::super::Linux;
    use super::*;

    fn marked() -> (File, IntactMark<Linux>) {
        let (file, mark) = (tempfile::tempfile_in("/dev/shm").expect("a file in memory"), IntactMark::new());
        mark.set(&file, true);
        (file, mark)
    }

    #[test]
    fn an_fsync_counts_as_interrupted_until_the_last_overlapping_one_returns() {
        let (file, mark) = marked();
        let outer = || {
            mark.sync(&file, || Ok(()))?;
            assert!(Linux::was_sync_interrupted(&file));
            Ok(())
        };
        mark.sync(&file, outer).unwrap();
        assert!(Linux::is_intact(&file) && !Linux::was_sync_interrupted(&file));
    }

    #[test]
    fn a_failed_fsync_removes_the_mark_for_good() {
        let (file, mark) = marked();
        let outer = || {
            mark.sync(&file, || Err(io::Error::other("write-back failed"))).unwrap_err();
            Ok(())
        };
        mark.sync(&file, outer).unwrap();
        mark.sync(&file, || Ok(())).unwrap();
        assert!(!Linux::is_intact(&file));
    }

    #[test]
    fn an_fsync_keeps_the_trace_of_an_earlier_interrupted_one() {
        let (file, _) = marked();
        Linux::set_syncing(&file, true);
        IntactMark::<Linux>::new().sync(&file, || Ok(())).unwrap();
        assert!(Linux::was_sync_interrupted(&file));
    }
}

//! Writes log lines on their own thread, so that a blocked stdout cannot stop the node.
//!
//! stdout blocks if it is a file on a hung disk, or a pipe that is not read. The thread that logs normally waits for its line, so that a
//! crash loses none. After [`WAIT`] it stops waiting, and lines are queued until the output has caught up.

use std::sync::Arc;
use std::time::Duration;
use std::{io, mem, thread};

use parking_lot::{Condvar, Mutex, MutexGuard};

/// Far below the shortest session timeout, because heartbeats log too.
const WAIT: Duration = Duration::from_millis(100);
/// Further lines are dropped and counted.
const QUEUED_BYTES_MAX: usize = 1 << 20;

#[derive(Default)]
pub(super) struct LineWriter {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    queued: String,
    lines_accepted: u64,
    lines_written: u64,
    lines_dropped: u64,
    is_behind: bool,
}

impl LineWriter {
    /// Starts the thread that calls `output`. It runs until the process exits.
    pub(super) fn start(output: impl Fn(&str) + Send + 'static) -> io::Result<Arc<LineWriter>> {
        let writer = Arc::new(LineWriter::default());
        let shared = Arc::clone(&writer);
        thread::Builder::new().name("log-writer".into()).spawn(move || shared.run(output))?;
        Ok(writer)
    }

    fn run(&self, output: impl Fn(&str)) {
        let mut state = self.state.lock();
        loop {
            self.changed.wait_while(&mut state, |state| state.queued.is_empty());
            let (text, accepted) = (mem::take(&mut state.queued), state.lines_accepted);
            MutexGuard::unlocked(&mut state, || output(&text));
            state.lines_written = accepted;
            state.is_behind &= !state.queued.is_empty();
            self.changed.notify_all();
        }
    }

    pub(super) fn write(&self, line: &str) {
        assert!(line.ends_with('\n'));
        let mut state = self.state.lock();
        if state.queued.len() >= QUEUED_BYTES_MAX {
            state.lines_dropped += 1;
            return;
        }
        state.queued.push_str(line);
        state.lines_accepted += 1;
        self.changed.notify_all();
        if !state.is_behind && !self.wait(&mut state, WAIT) {
            state.is_behind = true;
        }
    }

    /// Waits for the lines that are queued now. Returns false if `limit` passes first.
    pub(super) fn drain(&self, limit: Duration) -> bool {
        self.wait(&mut self.state.lock(), limit)
    }

    fn wait(&self, state: &mut MutexGuard<'_, State>, limit: Duration) -> bool {
        let accepted = state.lines_accepted;
        self.changed.wait_while_for(state, |state| state.lines_written < accepted, limit);
        state.lines_written >= accepted
    }

    /// The number of lines dropped since the last call, once a line that reports it can be queued.
    pub(super) fn take_dropped(&self) -> u64 {
        let mut state = self.state.lock();
        if state.queued.len() < QUEUED_BYTES_MAX { mem::take(&mut state.lines_dropped) } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn a_blocked_output_blocks_no_caller_and_keeps_the_first_lines_in_order() {
        let (entered, has_entered) = mpsc::sync_channel(1);
        let (disk, written) = (Arc::new(Mutex::new(())), Arc::new(Mutex::new(String::new())));
        let hang = disk.lock();
        let (shared_disk, shared_written) = (Arc::clone(&disk), Arc::clone(&written));
        let writer = LineWriter::start(move |text| {
            let _ = entered.try_send(());
            let _disk = shared_disk.lock();
            shared_written.lock().push_str(text);
        })
        .unwrap();

        writer.write("first\n");
        has_entered.recv().unwrap();
        let line = |number: usize| format!("{number:01023}\n");
        (0..1030).for_each(|number| writer.write(&line(number)));
        assert!(!writer.drain(Duration::ZERO));
        assert_eq!(writer.take_dropped(), 0, "the report would be dropped too");

        drop(hang);
        assert!(writer.drain(Duration::from_secs(60)));
        assert_eq!(*written.lock(), format!("first\n{}", (0..1024).map(line).collect::<String>()));
        assert_eq!((writer.take_dropped(), writer.take_dropped()), (6, 0));
        assert!(!writer.state.lock().is_behind);
    }
}

//! The log of one thread, for tests of what is said, and how often.

use std::io;
use std::sync::Arc;

use parking_lot::Mutex;
use tracing::dispatcher::{DefaultGuard, Dispatch, set_default};
use tracing::level_filters::LevelFilter;

/// Takes what this thread logs, from `info` up, for as long as it lives.
pub struct Lines {
    written: Written,
    _takes: DefaultGuard,
    _other: Dispatch,
}

#[derive(Clone, Default)]
struct Written(Arc<Mutex<Vec<u8>>>);

impl io::Write for Written {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Lines {
    pub fn take() -> Lines {
        // Where there is only one, an event that another thread comes to first counts as one that nobody wants.
        let other = Dispatch::new(tracing_subscriber::fmt().with_max_level(LevelFilter::OFF).finish());
        let written = Written::default();
        let writer = written.clone();
        let takes = tracing_subscriber::fmt()
            .with_max_level(LevelFilter::INFO)
            .without_time()
            .with_ansi(false)
            .with_writer(move || writer.clone())
            .finish();
        Lines { written, _takes: set_default(&Dispatch::new(takes)), _other: other }
    }

    /// The lines so far that have these words in them.
    pub fn with(&self, words: &str) -> Vec<String> {
        let written = String::from_utf8_lossy(&self.written.0.lock()).into_owned();
        written.lines().filter(|line| line.contains(words)).map(str::to_owned).collect()
    }
}

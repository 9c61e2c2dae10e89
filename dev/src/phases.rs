//! Prints how long each phase of a long command takes, so that a slow run shows where its time goes.

use std::time::Instant;

use parking_lot::Mutex;

/// The phases that have ended. Phases may run concurrently.
pub(crate) struct Phases {
    began: Instant,
    ended: Mutex<Vec<String>>,
}

impl Phases {
    pub(crate) fn new() -> Phases {
        Phases { began: Instant::now(), ended: Mutex::default() }
    }

    /// Announces `work`, runs it, and prints its duration.
    pub(crate) fn run<T>(&self, name: &str, work: impl FnOnce() -> T) -> T {
        let from = self.began.elapsed().as_secs();
        println!("\n--- {name}: started");
        let result = work();
        let to = self.began.elapsed().as_secs();
        let line = format!("{name}: {} s (from {from} s to {to} s)", to - from);
        println!("\n--- {line}");
        self.ended.lock().push(line);
        result
    }

    /// Prints the total and every phase again.
    pub(crate) fn summarize(&self) {
        println!("\n--- total: {} s", self.began.elapsed().as_secs());
        self.ended.lock().iter().for_each(|line| println!("{line}"));
        println!();
    }
}

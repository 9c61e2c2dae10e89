//! Runs a load that is a program of its own, with real clients.
//!
//! The program prints `start` and `stop` around the measured window, and then its results as one JSON object.

use std::io::{self, BufRead as _, BufReader};
use std::process::{Command, Stdio};

use serde_json::Value;

use super::wrong;
use crate::bench::broker::Broker;
use crate::bench::measure::Window;
use crate::bench::warm_up::Round;

/// The numbers that the program reports.
pub(crate) struct Results(Value);

impl Results {
    pub(crate) fn get(&self, name: &str) -> f64 {
        self.0[name].as_f64().unwrap_or(f64::NAN)
    }
}

/// Calls `at_start` with the program's process id, passes its value to `at_stop`, and waits until the program exits.
pub(crate) fn run<S, T>(
    mut program: Command,
    at_start: impl FnOnce(u32) -> S,
    at_stop: impl FnOnce(S) -> T,
) -> io::Result<(T, Results)> {
    let mut child = program.stdout(Stdio::piped()).spawn()?;
    let mut lines = BufReader::new(child.stdout.take().expect("it is piped")).lines().map_while(Result::ok);
    let started = lines.any(|line| line == "start").then(|| at_start(child.id()));
    let measured = started.filter(|_| lines.any(|line| line == "stop")).map(at_stop);
    let results = lines.last();
    let status = child.wait()?;
    match measured.zip(results) {
        Some((measured, results)) if status.success() => {
            Ok((measured, Results(serde_json::from_str(&results)?)))
        }
        _ => Err(wrong(format!("the clients failed: {status}"))),
    }
}

/// Runs the program as one round of a warm-up.
pub(in crate::bench) fn round(program: Command, brokers: &[Broker]) -> io::Result<Round> {
    let begin = |pid| Window::begin_for(brokers.iter().map(Broker::pid).collect(), pid);
    let (usage, results) = run(program, begin, |window| window.end())?;
    Ok(Round::of(results.get("records") as u64, &usage))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::install::command;

    #[test]
    fn results_count_only_after_a_whole_window_and_a_successful_exit() {
        let records = |script| Some(run(command("sh", &["-c", script]), drop, drop).ok()?.1.get("records"));
        assert_eq!(records(r#"echo start; echo stop; echo '{"records":7}'"#), Some(7.0));
        assert_eq!(records("echo start; echo stop; echo {}; exit 1"), None);
        assert_eq!(records("echo start; echo {}"), None);
    }
}

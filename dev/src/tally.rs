//! Counts test results, and keeps the names of what failed or was skipped for the end of the run.

/// The result of a check that is not run by a test harness.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Passed,
    /// With the cause.
    Failed(String),
    /// With the reason why the check cannot run on this machine.
    Skipped(String),
}

impl Outcome {
    /// Prints the outcome of the check `name`. Returns true if it passed.
    pub(crate) fn report(&self, name: &str) -> bool {
        match self {
            Outcome::Passed => println!("{name}: passed"),
            Outcome::Failed(why) => println!("{name}: FAILED: {why}"),
            Outcome::Skipped(why) => println!("{name}: skipped: {why}"),
        }
        *self == Outcome::Passed
    }
}

impl From<Result<(), String>> for Outcome {
    fn from(result: Result<(), String>) -> Outcome {
        result.map_or_else(Outcome::Failed, |()| Outcome::Passed)
    }
}

/// The results of one group of tests.
#[derive(Default, Debug)]
pub(crate) struct Tally {
    pub(crate) passed: u64,
    pub(crate) failed: u64,
    pub(crate) skipped: u64,
    /// The names of the failed tests, each with the first line of its reason if that is known.
    pub(crate) failures: Vec<String>,
    /// The names of the skipped checks, with the reasons. Test harnesses list their own.
    pub(crate) skips: Vec<String>,
}

impl Tally {
    /// Prints and counts the outcomes of checks.
    pub(crate) fn of(outcomes: impl IntoIterator<Item = (&'static str, Outcome)>) -> Tally {
        let mut tally = Tally::default();
        for (name, outcome) in outcomes {
            outcome.report(name);
            tally.record(name, outcome);
        }
        tally
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.passed + self.failed + self.skipped == 0
    }

    /// Adds the outcome of one check.
    pub(crate) fn record(&mut self, name: &str, outcome: Outcome) {
        match outcome {
            Outcome::Passed => self.passed += 1,
            Outcome::Failed(why) => {
                self.failed += 1;
                self.failures.push(format!("{name}: {}", why.lines().next().unwrap_or_default()));
            }
            Outcome::Skipped(why) => {
                self.skipped += 1;
                self.skips.push(format!("{name}: {why}"));
            }
        }
    }

    pub(crate) fn merge(&mut self, other: Tally) {
        self.passed += other.passed;
        self.failed += other.failed;
        self.skipped += other.skipped;
        self.failures.extend(other.failures);
        self.skips.extend(other.skips);
    }

    /// Reads one line of output of Rust's test harness.
    pub(crate) fn read_rust(&mut self, line: &str) {
        // With `--quiet`, the harness names a failed test in this form.
        self.failures.extend(line.strip_suffix(" --- FAILED").map(str::to_owned));
        let Some(line) = line.trim().strip_prefix("test ") else { return };
        if let Some(result) = line.strip_prefix("result: ") {
            self.add_counts(result.split_once(". ").map_or(result, |(_, counts)| counts), ';');
        } else if let Some(name) = line.strip_suffix(" ... FAILED") {
            self.failures.push(name.to_owned());
        }
    }

    /// Reads one line of output of pytest: an entry of its short summary, or its last line.
    pub(crate) fn read_pytest(&mut self, line: &str) {
        if let Some(entry) = line.strip_prefix("FAILED ").or_else(|| line.strip_prefix("ERROR ")) {
            let name = entry.split(" - ").next().unwrap_or(entry);
            // Captured log lines may start with ERROR too.
            if name.split("::").next().is_some_and(|file| file.ends_with(".py")) {
                self.failures.push(entry.to_owned());
            }
        } else if let Some((counts, time)) = line.trim_matches(['=', ' ']).rsplit_once(" in ")
            && time.starts_with(|c: char| c.is_ascii_digit())
        {
            self.add_counts(counts, ',');
        }
    }

    fn add_counts(&mut self, counts: &str, separator: char) {
        for part in counts.split(separator) {
            let Some((number, what)) = part.trim().split_once(' ') else { continue };
            let Ok(number) = number.parse::<u64>() else { continue };
            match what {
                "passed" | "xpassed" => self.passed += number,
                "failed" | "error" | "errors" => self.failed += number,
                "skipped" | "ignored" | "xfailed" => self.skipped += number,
                _ => {}
            }
        }
    }

    /// Formats the three counts.
    pub(crate) fn counts(&self) -> String {
        format!("{} passed, {} failed, {} skipped", self.passed, self.failed, self.skipped)
    }

    /// Formats the end of a run: skipped checks, failed tests, and the counts alone on the last line.
    pub(crate) fn summary(&self) -> String {
        let skips = self.skips.iter().map(|skip| format!("SKIPPED {skip}\n"));
        let failures = self.failures.iter().map(|name| format!("FAILED {name}\n"));
        skips.chain(failures).chain([self.counts()]).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rust_results_are_counted_and_failures_named() {
        let mut tally = Tally::default();
        for line in [
            "running 8 tests",
            "test wire::good ... ok",
            "test wire::bad ... FAILED",
            "wire::quiet --- FAILED",
            "test wire::java ... ignored, needs Java",
            "test result: FAILED. 5 passed; 2 failed; 2 ignored; 0 measured; 7 filtered out; finished in 0.1s",
        ] {
            tally.read_rust(line);
        }
        assert_eq!(tally.summary(), "FAILED wire::bad\nFAILED wire::quiet\n5 passed, 2 failed, 2 skipped");
    }

    #[test]
    fn pytest_results_are_counted_and_failures_named() {
        let mut tally = Tally::default();
        for line in [
            "5 passed words in a log line",
            "ERROR    kafka.conn:conn.py:393 Connect attempt failed",
            "FAILED compat-tests/test_kcat.py::test_codecs[gzip] - AssertionError: 3 failed in 2 s",
            "FAILED compat-tests/test_kcat.py::test_list",
            "ERROR compat-tests/test_start.py - ImportError",
            "===== 2 failed, 47 passed, 7 skipped, 68 deselected, 1 error in 101.14s (0:01:41) =====",
            "1 passed in 0.01s",
        ] {
            tally.read_pytest(line);
        }
        let entries = [
            "test_kcat.py::test_codecs[gzip] - AssertionError: 3 failed in 2 s",
            "test_kcat.py::test_list",
            "test_start.py - ImportError",
        ];
        assert_eq!(tally.failures, entries.map(|entry| format!("compat-tests/{entry}")));
        assert_eq!(tally.counts(), "48 passed, 3 failed, 7 skipped");
    }

    #[test]
    fn checks_are_listed_with_their_reasons() {
        let mut tally = Tally::default();
        tally.record("clippy", Outcome::Failed("2 findings\nthe details".to_owned()));
        tally.record("counts", Outcome::Skipped("another compiler".to_owned()));
        tally.record("ruff", Outcome::Passed);
        let expected =
            "SKIPPED counts: another compiler\nFAILED clippy: 2 findings\n1 passed, 1 failed, 1 skipped";
        assert_eq!(tally.summary(), expected);
    }
}

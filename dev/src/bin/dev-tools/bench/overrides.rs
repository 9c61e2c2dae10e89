//! Options that replace a scenario's default load parameters.

use std::io;

use clap::value_parser;

/// `None` keeps the scenario's default.
#[derive(clap::Args, Clone, Copy, Debug, serde::Serialize)]
pub(crate) struct Overrides {
    /// Partitions of the topic
    #[arg(long, value_name = "N", value_parser = value_parser!(i32).range(1..=100_000))]
    pub(super) partitions: Option<i32>,
    /// Producer connections to each leader
    #[arg(long, value_name = "N", value_parser = value_parser!(u16).range(1..))]
    pub(super) connections: Option<u16>,
    /// Requests in flight on each connection
    #[arg(long, value_name = "N", value_parser = value_parser!(u16).range(1..))]
    pub(super) in_flight: Option<u16>,
    /// Size limit of a batch, which has at least one record
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(..=1 << 20))]
    pub(super) batch_bytes: Option<u32>,
    /// Records per second
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..=10_000_000))]
    pub(super) rate: Option<u32>,
    /// Size of a record's value
    #[arg(long, value_name = "N", value_parser = value_parser!(u16).range(9..=8192))]
    pub(super) record_bytes: Option<u16>,
}

impl Overrides {
    /// Rejects an option that the scenario ignores, so that no result is recorded with parameters that it did not use.
    pub(super) fn check(&self, scenario: &str) -> io::Result<()> {
        let is_one_of = |prefixes: &[&str]| prefixes.iter().any(|prefix| scenario.starts_with(prefix));
        let saturates = is_one_of(&["produce-", "repl3-"]);
        let is_paced = is_one_of(&["production", "lagging-consumer", "fixed-rate", "large-log"]);
        let options = [
            ("--partitions", self.partitions.is_some(), saturates || is_paced || scenario == "curve"),
            (
                "--connections",
                self.connections.is_some(),
                saturates || is_one_of(&["sites", "rest-batch", "rest-single"]),
            ),
            ("--in-flight", self.in_flight.is_some(), saturates || scenario == "sites"),
            ("--batch-bytes", self.batch_bytes.is_some(), is_one_of(&["produce-max", "repl3-max", "sites"])),
            ("--rate", self.rate.is_some(), is_paced),
            ("--record-bytes", self.record_bytes.is_some(), is_one_of(&["curve", "fixed-rate"])),
        ];
        match options.into_iter().find(|(_, is_given, applies)| *is_given && !applies) {
            Some((option, ..)) => Err(io::Error::other(format!("{option} does not apply to {scenario}"))),
            None => Ok(()),
        }
    }
}

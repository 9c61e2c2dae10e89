//! Sets up the log on stdout. Times are UTC.
//!
//! The filter comes from `--log`, `OTTLA_LOG` or `KAFKA_LOG4J_ROOT_LOGLEVEL`, in this order, and defaults to `info`. It can name modules, as
//! in `info,ottla::storage=debug`. `KAFKA_LOG4J_LOGGERS` and `kafka-configs` set the levels of [loggers](log_level) on top of it.

mod format;
mod limit;
mod output;
mod writer;

use std::io::Write as _;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use clap::ValueEnum as _;
use tracing::level_filters::LevelFilter;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, reload};

pub(super) use self::format::LogFormat;
use self::output::LogOutput;
use self::writer::LineWriter;
use super::Environment;
use crate::env::Clock;
use crate::telemetry::log_level::{self, Level};
pub(crate) use crate::types::{Civil, civil};

/// The variable behind `--log-format`.
pub(super) const FORMAT_VARIABLE: &str = "OTTLA_LOG_FORMAT";
/// What a filter may name without a level.
const MODULES: [&str; 2] = ["ottla", "openraft"];
/// How long an exit waits for a blocked stdout.
const DRAIN_LIMIT: Duration = Duration::from_secs(2);

/// `None` if the thread could not be started.
static WRITER: OnceLock<Option<Arc<LineWriter>>> = OnceLock::new();

fn write_line(line: &str) {
    // A line that cannot be written is dropped: the disk is full or the reader has gone, and neither may stop the node.
    let output = |text: &str| drop(std::io::stdout().write_all(text.as_bytes()));
    match WRITER.get_or_init(|| LineWriter::start(output).ok()) {
        Some(writer) => writer.write(line),
        None => output(line),
    }
}

fn writer() -> Option<&'static LineWriter> {
    WRITER.get()?.as_deref()
}

fn report_dropped_lines() {
    if let dropped @ 1.. = writer().map_or(0, LineWriter::take_dropped) {
        tracing::warn!("Dropped {dropped} log lines while stdout was blocked");
    }
}

/// The filter that flag and environment ask for. One that is empty asks for nothing.
fn filter_text(flag: Option<&str>, environment: &Environment) -> String {
    let kafka = environment.get("KAFKA_LOG4J_ROOT_LOGLEVEL").map(|level| kafka_level(level));
    let own = [flag, environment.get("OTTLA_LOG").map(String::as_str)];
    let own = own.into_iter().flatten().find(|text| !text.trim().is_empty());
    own.or(kafka).unwrap_or("info").to_owned()
}

/// A word of a filter that is no level. It would pass for the name of a module, and nothing of all the others would be logged, not even
/// errors.
fn no_level(text: &str) -> Option<&str> {
    let is_word = |word: &&str| !word.is_empty() && word.bytes().all(|b| b.is_ascii_alphabetic());
    let is_known = |word: &str| MODULES.contains(&word) || word.parse::<LevelFilter>().is_ok();
    text.split(',').map(str::trim).filter(is_word).find(|word| !is_known(word))
}

/// log4j's levels, in ours.
fn kafka_level(level: &str) -> &'static str {
    match level.to_ascii_uppercase().as_str() {
        "OFF" => "off",
        "FATAL" | "ERROR" => "error",
        "WARN" => "warn",
        "DEBUG" => "debug",
        "TRACE" | "ALL" => "trace",
        _ => "info",
    }
}

/// Only the errors of the Raft library are logged unless the filter names it. Its `raft_inner` module reports each message that arrives
/// after a graceful shutdown as an error; the node logs the cause of any other stop itself.
fn with_quiet_raft(text: &str) -> String {
    if text.contains("openraft") {
        text.to_owned()
    } else {
        format!("openraft=error,openraft::raft::raft_inner=off,{text}")
    }
}

/// Starts writing log lines to stdout. Does nothing if the process already has a log.
///
/// # Errors
///
/// Returns a message if the filter or the format is invalid.
pub fn init(flag: Option<&str>, environment: &Environment, clock: Arc<dyn Clock>) -> Result<(), String> {
    let text = filter_text(flag, environment);
    if let Some(word) = no_level(&text) {
        let allowed = "off, error, warn, info, debug, trace, or MODULE=LEVEL";
        return Err(format!("Invalid log filter {text}: {word} is not a level; use {allowed}"));
    }
    let text = with_quiet_raft(&text);
    let filter = EnvFilter::try_new(&text).map_err(|error| format!("Invalid log filter {text}: {error}"))?;
    let (filter, handle) = reload::Layer::new(filter);
    let output = LogOutput::new(format(environment)?, clock, Box::new(write_line));
    if tracing_subscriber::registry().with(filter).with(output).try_init().is_err() {
        return Ok(());
    }
    let root_of = |directive: &str| {
        directive.trim().parse::<LevelFilter>().ok().filter(|_| !directive.trim().is_empty())
    };
    let root = text.split(',').filter_map(root_of).next_back().unwrap_or(LevelFilter::OFF);
    let modules: Vec<String> =
        text.split(',').filter(|it| root_of(it).is_none()).map(str::to_owned).collect();
    let apply = move |root: LevelFilter, targets: &[(&str, LevelFilter)]| {
        let targets = targets.iter().map(|(target, level)| format!("{target}={level}"));
        let directives: Vec<String> =
            [root.to_string()].into_iter().chain(modules.iter().cloned()).chain(targets).collect();
        let filter = EnvFilter::try_new(directives.join(",")).map_err(|error| error.to_string())?;
        handle.reload(filter).map_err(|error| error.to_string())
    };
    log_level::register(root, Box::new(apply));
    log_level::change(&kafka_loggers(environment))
}

pub(super) fn format(environment: &Environment) -> Result<LogFormat, String> {
    match environment.get(FORMAT_VARIABLE).map(|name| name.trim()) {
        None | Some("") => Ok(LogFormat::Text),
        Some(name) => LogFormat::from_str(name, true)
            .map_err(|_| format!("Invalid {FORMAT_VARIABLE} {name:?}: use text or json")),
    }
}

/// The levels in `KAFKA_LOG4J_LOGGERS`. Compose files name many Java classes that have no counterpart, so unknown loggers are skipped.
fn kafka_loggers(environment: &Environment) -> Vec<(&'static str, Option<Level>)> {
    let entries = environment.get("KAFKA_LOG4J_LOGGERS").map_or("", |list| list.trim_matches('"')).split(',');
    let entry = |(name, level): (&str, &str)| {
        let level = Level::from_name(&kafka_level(level.trim()).replace("off", "error").to_ascii_uppercase());
        Some((log_level::logger(name.trim())?, level))
    };
    entries.filter_map(|text| text.split_once('=')).filter_map(entry).collect()
}

/// Calls `with` on the log of this process, if [`init`] has set it up.
fn with_output<T>(with: impl Fn(&LogOutput) -> T) -> Option<T> {
    tracing::dispatcher::get_default(|dispatch| dispatch.downcast_ref::<LogOutput>().map(&with))
}

/// Prints the start-up banner. In a JSON log it becomes one event.
pub(super) fn banner(text: &str) {
    match with_output(|output| output.format) {
        Some(LogFormat::Json) => tracing::info!("{}", text.split_whitespace().collect::<Vec<_>>().join(" ")),
        _ => write_line(&format!("{text}\n")),
    }
}

/// Writes the summaries of suppressed lines when they are due, also if nothing else is logged. Never returns.
pub(super) async fn flush_periodically() {
    loop {
        tokio::time::sleep(Duration::from_secs(5)).await;
        with_output(|output| output.flush(false));
        report_dropped_lines();
    }
}

/// Writes the remaining summaries and queued lines before the process exits.
pub(super) fn flush() {
    with_output(|output| output.flush(true));
    report_dropped_lines();
    if let Some(writer) = writer() {
        writer.drain(DRAIN_LIMIT);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_are_gregorian() {
        let day = |ms| {
            let t = civil(ms);
            (t.year, t.month, t.day, t.hour, t.minute, t.second, t.millisecond)
        };
        assert_eq!(day(0), (1970, 1, 1, 0, 0, 0, 0));
        assert_eq!(day(1_795_188_572_123), (2026, 11, 20, 15, 29, 32, 123));
        assert_eq!(day(951_782_400_000), (2000, 2, 29, 0, 0, 0, 0));
        assert_eq!(day(-1), (1969, 12, 31, 23, 59, 59, 999));
    }

    #[test]
    fn levels_come_from_flag_environment_and_kafkas_variable() {
        let environment = |pairs: &[(&str, &str)]| -> Environment {
            pairs.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect()
        };
        let kafka = ("KAFKA_LOG4J_ROOT_LOGLEVEL", "FATAL");
        assert_eq!(filter_text(None, &environment(&[])), "info");
        assert_eq!(filter_text(None, &environment(&[kafka])), "error");
        assert_eq!(filter_text(None, &environment(&[kafka, ("OTTLA_LOG", "debug")])), "debug");
        assert_eq!(filter_text(Some("trace"), &environment(&[kafka])), "trace");
        assert_eq!(filter_text(Some(""), &environment(&[("OTTLA_LOG", " ")])), "info");
    }

    #[test]
    fn a_filter_that_would_hide_everything_by_mistake_is_refused() {
        for (text, wrong) in [
            ("warning", Some("warning")),
            ("info, verbose", Some("verbose")),
            ("WARN", None),
            ("ottla", None),
            ("info,ottla::storage=trace", None),
            ("ottla::node", None),
        ] {
            assert_eq!(no_level(text), wrong, "{text}");
        }
        let refused = init(Some("warning"), &Environment::new(), crate::env::Env::os().clock);
        assert!(refused.is_err_and(|why| why.contains("warning is not a level; use off, error, warn")));
    }

    #[test]
    fn a_raft_message_after_shutdown_is_no_error() {
        let _other = tracing::Dispatch::new(tracing_subscriber::registry());
        let subscriber = tracing_subscriber::registry().with(EnvFilter::new(with_quiet_raft("info")));
        tracing::subscriber::with_default(subscriber, || {
            assert!(!tracing::enabled!(target: "openraft::raft::raft_inner", tracing::Level::ERROR));
            assert!(tracing::enabled!(target: "openraft::core", tracing::Level::ERROR));
        });
    }

    /// It ends what a process writes to, so it runs in one of its own: this test again, told so by a variable.
    #[test]
    fn a_node_goes_on_when_its_lines_cannot_be_written() {
        const ALONE: &str = "OTTLA_TEST_WITHOUT_OUTPUT";
        const WENT_ON: i32 = 7;
        if std::env::var_os(ALONE).is_none() {
            let name = "cli::logging::tests::a_node_goes_on_when_its_lines_cannot_be_written";
            let mut again = std::process::Command::new(std::env::current_exe().unwrap());
            let ended = again.args(["--exact", name, "--nocapture"]).env(ALONE, "1").output().unwrap();
            assert_eq!(ended.status.code(), Some(WENT_ON));
            return;
        }
        // SAFETY: the path ends in a zero; nothing else of this process relies on where its output goes.
        let redirected = unsafe {
            let full = libc::open(c"/dev/full".as_ptr(), libc::O_WRONLY);
            [libc::dup2(full, 1), libc::dup2(full, 2)]
        };
        assert_eq!(redirected, [1, 2]);
        init(None, &Environment::new(), crate::env::Env::os().clock).unwrap();
        crate::cli::say("a banner");
        tracing::warn!("a line");
        std::process::exit(WENT_ON);
    }
}

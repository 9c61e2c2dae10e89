//! The levels of this process's log, which can change while it runs (KIP-412).
//!
//! There is the root logger, and one logger for each part of the node. Kafka's common logger names are accepted for the matching parts.

use std::collections::BTreeMap;
use std::sync::OnceLock;

use parking_lot::Mutex;
use tracing::level_filters::LevelFilter;

pub const ROOT: &str = "root";

/// The name of each logger, and the targets of its events.
const LOGGERS: &[(&str, &[&str])] = &[
    ("kafka", &["ottla"]),
    ("kafka.authorizer.logger", &["kafka.authorizer.logger"]),
    ("kafka.controller", &["ottla::controller"]),
    ("kafka.coordinator.group", &["ottla::coordinator::group"]),
    ("kafka.coordinator.transaction", &["ottla::coordinator::txn", "ottla::node::txn_work"]),
    ("kafka.log", &["ottla::storage"]),
    ("kafka.log.LogCleaner", &["ottla::storage::cleaner", "ottla::replica::compaction::cleaner"]),
    ("kafka.network", &["ottla::server"]),
    ("kafka.request.logger", &["kafka.request.logger"]),
    ("kafka.server.KafkaApis", &["ottla::api"]),
    ("kafka.server.ReplicaFetcherThread", &["ottla::replica::following"]),
    ("kafka.server.ReplicaManager", &["ottla::replica"]),
    ("kafka.server.share", &["ottla::share_partition", "ottla::coordinator::share"]),
    ("org.apache.kafka.common.security", &["ottla::security"]),
    ("org.apache.kafka.controller", &["ottla::controller"]),
    ("org.apache.kafka.coordinator.group", &["ottla::coordinator::group"]),
    ("org.apache.kafka.raft", &["ottla::quorum"]),
    ("state.change.logger", &["ottla::replica::roles", "ottla::replica::partition::leading"]),
];

/// Applies the root level and the levels of single targets.
type Apply = Box<dyn Fn(LevelFilter, &[(&str, LevelFilter)]) -> Result<(), String> + Send + Sync>;

struct Levels {
    apply: Apply,
    /// By logger name. The root is always present.
    set: Mutex<BTreeMap<&'static str, LevelFilter>>,
}

static LEVELS: OnceLock<Levels> = OnceLock::new();

/// A level under the name that Kafka's operators know.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Level(LevelFilter);

impl Level {
    /// The level of this name, in capitals. `FATAL` is the same as `ERROR`.
    pub fn from_name(name: &str) -> Option<Level> {
        let filter = match name {
            "TRACE" => LevelFilter::TRACE,
            "DEBUG" => LevelFilter::DEBUG,
            "INFO" => LevelFilter::INFO,
            "WARN" => LevelFilter::WARN,
            "ERROR" | "FATAL" => LevelFilter::ERROR,
            _ => return None,
        };
        Some(Level(filter))
    }

    /// Its name, in capitals.
    pub fn name(self) -> &'static str {
        match self.0 {
            LevelFilter::TRACE => "TRACE",
            LevelFilter::DEBUG => "DEBUG",
            LevelFilter::INFO => "INFO",
            LevelFilter::WARN => "WARN",
            LevelFilter::ERROR => "ERROR",
            LevelFilter::OFF => "OFF",
        }
    }
}

/// Registers the function that changes the root level. Only the first registration counts, because a process has one log.
pub fn set_with(change: impl Fn(LevelFilter) -> Result<(), String> + Send + Sync + 'static) {
    register(LevelFilter::current(), Box::new(move |root, _| change(root)));
}

/// [`set_with`] for a log that also has a level for each target.
pub fn register(root: LevelFilter, apply: Apply) {
    let _is_first = LEVELS.set(Levels { apply, set: Mutex::new([(ROOT, root)].into()) });
}

/// The level of the root logger.
pub fn current() -> Level {
    Level(
        LEVELS
            .get()
            .and_then(|levels| levels.set.lock().get(ROOT).copied())
            .unwrap_or_else(LevelFilter::current),
    )
}

/// Changes the level of the root logger until the process ends.
///
/// # Errors
///
/// Returns a message if the log has a fixed level or the change fails.
pub fn set(level: Level) -> Result<(), String> {
    change(&[(ROOT, Some(level))])
}

/// The registered spelling of a logger's name.
pub fn logger(name: &str) -> Option<&'static str> {
    LOGGERS.iter().map(|(known, _)| *known).chain([ROOT]).find(|known| *known == name)
}

/// Every logger with its level, which is inherited unless it is set.
pub fn all() -> Vec<(&'static str, Level)> {
    let (root, set) = (current(), LEVELS.get().map(|levels| levels.set.lock().clone()).unwrap_or_default());
    let by_target = targets(&set);
    let level = |target: &str| {
        let inherited = by_target.iter().filter(|(parent, _)| target.starts_with(parent));
        inherited.max_by_key(|(parent, _)| parent.len()).map_or(root, |(_, level)| Level(*level))
    };
    LOGGERS.iter().map(|(name, targets)| (*name, level(targets[0]))).chain([(ROOT, root)]).collect()
}

fn targets(set: &BTreeMap<&'static str, LevelFilter>) -> Vec<(&'static str, LevelFilter)> {
    let levels = LOGGERS.iter().filter_map(|(name, targets)| Some((*targets, *set.get(name)?)));
    levels.flat_map(|(targets, level)| targets.iter().map(move |target| (*target, level))).collect()
}

/// Sets the levels of several loggers at once. `None` makes a logger inherit its level again.
pub fn change(changes: &[(&'static str, Option<Level>)]) -> Result<(), String> {
    let levels = LEVELS.get().ok_or("the log of this process has a fixed level")?;
    let mut set = levels.set.lock();
    let mut changed = set.clone();
    for (name, level) in changes {
        match level {
            Some(level) => changed.insert(name, level.0),
            None => changed.remove(name),
        };
    }
    (levels.apply)(changed.get(ROOT).copied().unwrap_or(LevelFilter::INFO), &targets(&changed))?;
    *set = changed;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn levels_have_the_names_of_log4j() {
        for name in ["TRACE", "DEBUG", "INFO", "WARN", "ERROR"] {
            assert_eq!(Level::from_name(name).map(Level::name), Some(name));
        }
        assert_eq!(Level::from_name("FATAL").map(Level::name), Some("ERROR"));
        assert_eq!(Level::from_name("info"), None);
    }
}

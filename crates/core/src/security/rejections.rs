//! The requests that a node has recently rejected or throttled, in bounded memory. `api::rejections` decides what is recorded.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::acl::{Resource, ResourceType};
use crate::schema::messages::list_rejections::{ListedRejection, SCHEMA_VIOLATION};
use crate::telemetry::LogLimiter;
use crate::types::PartitionIndex;

/// How long an entry outlives its last request and that request's throttle time.
const RETENTION: Duration = Duration::from_secs(300);
/// A throttle time can be weeks, but the client will have reconnected long before.
const THROTTLE_RETENTION_MAX: Duration = Duration::from_secs(3600);
const ENTRIES_MAX: usize = 1000;
const LOG_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Default)]
pub struct RejectionLog(Mutex<State>);

struct State {
    entries: BTreeMap<u64, Entry>,
    evicted_at: Option<Instant>,
    /// An evicted entry loses its own limiter, so the lines of all entries are limited too.
    all_lines: LogLimiter,
}

struct Entry {
    last: ListedRejection,
    at: Instant,
    lines: LogLimiter,
}

impl Default for State {
    fn default() -> State {
        let all_lines = LogLimiter::new(ENTRIES_MAX as u64, LOG_INTERVAL);
        State { entries: BTreeMap::new(), evicted_at: None, all_lines }
    }
}

impl State {
    /// Frees half of the capacity at once, so that a flood of new names does not cost a scan for each.
    fn evict(&mut self, now: Instant) {
        self.entries.retain(|_, entry| entry.is_recent(now));
        let mut by_age: Vec<_> = self.entries.iter().map(|(key, entry)| (entry.at, *key)).collect();
        by_age.sort_unstable();
        for (_, key) in by_age.iter().rev().skip(ENTRIES_MAX / 2) {
            self.entries.remove(key);
            self.evicted_at = Some(now);
        }
    }
}

impl Entry {
    fn is_recent(&self, now: Instant) -> bool {
        let throttle = Duration::from_millis(self.last.throttle_ms.unsigned_abs());
        now - self.at < RETENTION + throttle.min(THROTTLE_RETENTION_MAX)
    }
}

/// All clients share the entry of an error. Each throttled client has its own, so that it can be matched with a group member.
/// So has each producer of invalid records, because all of them must be fixed before validation is enforced.
fn key_of(it: &ListedRejection) -> u64 {
    let client = (it.throttle_ms > 0 || it.reason == SCHEMA_VIOLATION).then_some((
        &it.principal,
        &it.client_id,
        &it.host,
    ));
    let mut hasher = DefaultHasher::new();
    (it.resource_type, &it.resource_name, &it.request, &it.reason, client).hash(&mut hasher);
    hasher.finish()
}

impl RejectionLog {
    /// Counts one request, or `count` records. Its texts must be bounded. If it `wants_line` and a log line is due, the entry is returned.
    pub fn record(&self, mut rejection: ListedRejection, wants_line: bool) -> Option<ListedRejection> {
        let (key, now) = (key_of(&rejection), Instant::now());
        let state = &mut *self.0.lock();
        let previous = state.entries.remove(&key).filter(|entry| entry.is_recent(now));
        if state.entries.len() >= ENTRIES_MAX {
            state.evict(now);
        }
        rejection.count = rejection.count.max(1) + previous.as_ref().map_or(0, |entry| entry.last.count);
        let mut lines = previous.map_or(LogLimiter::new(1, LOG_INTERVAL), |entry| entry.lines);
        let due = (wants_line && lines.admit(now) && state.all_lines.admit(now)).then(|| rejection.clone());
        state.entries.insert(key, Entry { last: rejection, at: now, lines });
        due
    }

    pub fn recent(&self) -> Vec<ListedRejection> {
        let (state, now) = (self.0.lock(), Instant::now());
        let recent = state.entries.values().filter(|entry| entry.is_recent(now));
        recent
            .map(|it| ListedRejection { age_ms: (now - it.at).as_millis() as i64, ..it.last.clone() })
            .collect()
    }

    /// True if [`RejectionLog::recent`] may lack evicted entries.
    pub fn is_partial(&self) -> bool {
        self.0.lock().evicted_at.is_some_and(|at| at.elapsed() < RETENTION)
    }
}

pub fn resource_of(it: &ListedRejection) -> Resource<'_> {
    ResourceType::from_code(it.resource_type)
        .map_or(Resource::Cluster, |kind| Resource::of(kind, &it.resource_name))
}

/// The words that follow the name of a request, such as ` for group billing`.
pub fn target_text(it: &ListedRejection, partition: Option<PartitionIndex>) -> String {
    let preposition = if it.request == "Produce" { "to" } else { "for" };
    match (resource_of(it), partition) {
        (Resource::Topic(name), Some(index)) => format!(" {preposition} {name}-{index}"),
        (Resource::Topic(name), None) => format!(" {preposition} topic {name}"),
        (Resource::Group(name), _) => format!(" for group {name}"),
        (Resource::TransactionalId(name), _) => format!(" for transactional id {name}"),
        _ => String::new(),
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    fn of(name: &str) -> ListedRejection {
        ListedRejection { resource_name: name.to_owned(), ..ListedRejection::default() }
    }

    #[tokio::test(start_paused = true)]
    async fn repeats_are_counted_and_logged_once_a_minute() {
        let log = RejectionLog::default();
        let logged = |name: &str| log.record(of(name), true).map(|it| it.count);
        assert_eq!([logged("a"), logged("a"), logged("b")], [Some(1), None, Some(1)]);
        advance(LOG_INTERVAL).await;
        assert_eq!(logged("a"), Some(3));
        advance(RETENTION).await;
        assert!(log.recent().is_empty());
        assert_eq!(logged("a"), Some(1));
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_stays_listed_while_it_is_throttled() {
        let log = RejectionLog::default();
        for (client_id, throttle_ms) in [("starved", 1_000_000), ("delayed", 10)] {
            log.record(ListedRejection { client_id: client_id.to_owned(), throttle_ms, ..of("a") }, false);
        }
        advance(RETENTION * 2).await;
        assert_eq!(log.recent().into_iter().map(|it| it.client_id).collect::<Vec<_>>(), ["starved"]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_flood_of_names_is_bounded_and_reported() {
        let log = RejectionLog::default();
        let lines = (0..3 * ENTRIES_MAX).filter_map(|n| log.record(of(&n.to_string()), true)).count();
        assert_eq!(lines, ENTRIES_MAX);
        assert!(log.recent().len() <= ENTRIES_MAX && log.is_partial());
        advance(RETENTION).await;
        assert!(!log.is_partial());
    }
}

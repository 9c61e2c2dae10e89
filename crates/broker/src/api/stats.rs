//! What a node counts about its connections and requests. It exists only on a node with an HTTP listener.
//!
//! Each connection records into one of several stripes, so threads rarely wait for each other. A scrape adds the stripes up.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use super::client_metrics::ClientMetrics;
use super::data::{Fetch, Produce};
use super::{ConnectionInfo, Served};
use crate::telemetry::Histogram;
use crate::telemetry::text::shortened;
use crate::types::{ErrorCode, Rng};
use crate::wire::versions;

const STRIPES: usize = 16;
/// Clients choose their software name and version, so further combinations are counted as [`OTHER_SOFTWARE`].
const SOFTWARE_KINDS_MAX: usize = 500;
const OTHER_SOFTWARE: &str = "other";
const UNKNOWN_SOFTWARE: &str = "unknown";
/// A connection keeps this much of its client id.
const CLIENT_ID_BYTES_MAX: usize = 256;
/// Above the highest version of any API.
const VERSIONS: usize = 32;
/// Above the highest public API key.
const PUBLIC_KEYS: usize = 128;

/// The phases of a request, in Kafka's terms.
#[derive(Clone, Copy)]
pub enum Phase {
    RequestQueue,
    Local,
    Remote,
    ResponseQueue,
    ResponseSend,
    Total,
}

pub(crate) const PHASES: usize = Phase::Total as usize + 1;

/// The value of the `request` label: a public API, with Fetch split by who sends it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct RequestKind(u8);

impl RequestKind {
    pub(crate) const PRODUCE: RequestKind = RequestKind(<Produce as Served>::KEY as u8);
    pub(crate) const FETCH: RequestKind = RequestKind(<Fetch as Served>::KEY as u8);
    pub(crate) const FETCH_CONSUMER: RequestKind = RequestKind(PUBLIC_KEYS as u8);
    pub(crate) const FETCH_FOLLOWER: RequestKind = RequestKind(PUBLIC_KEYS as u8 + 1);

    /// `None` for the private RPCs.
    pub(crate) fn of_key(api_key: i16) -> Option<RequestKind> {
        u8::try_from(api_key).ok().filter(|key| usize::from(*key) < PUBLIC_KEYS).map(RequestKind)
    }

    pub fn name(self) -> &'static str {
        match self {
            RequestKind::FETCH_CONSUMER => "FetchConsumer",
            RequestKind::FETCH_FOLLOWER => "FetchFollower",
            RequestKind(key) => versions::known(key.into()).map_or("Unknown", |api| api.name),
        }
    }
}

/// The counts of one [`RequestKind`].
#[derive(Clone, Default)]
pub struct RequestCounts {
    pub by_version: [u64; VERSIONS],
    pub phases: [Histogram; PHASES],
    /// The number of `NONE` error codes in responses.
    pub successes: u64,
    pub errors: BTreeMap<ErrorCode, u64>,
}

impl RequestCounts {
    pub(crate) fn add(&mut self, other: &RequestCounts) {
        self.by_version.iter_mut().zip(other.by_version).for_each(|(own, other)| *own += other);
        self.phases.iter_mut().zip(&other.phases).for_each(|(own, other)| own.add(other));
        self.successes += other.successes;
        other.errors.iter().for_each(|(error, count)| *self.errors.entry(*error).or_default() += count);
    }

    #[inline]
    pub(crate) fn count_request(&mut self, version: i16) {
        self.by_version[version as usize % VERSIONS] += 1;
    }

    /// Records the microseconds of each phase of a request that stands for `weight` requests.
    pub(crate) fn record_times(&mut self, phases_us: [u64; PHASES], weight: u64) {
        self.phases.iter_mut().zip(phases_us).for_each(|(phase, us)| phase.record_repeated(us, weight));
    }

    #[inline]
    pub(crate) fn count_error_code(&mut self, code: i16) {
        match code {
            0 => self.successes += 1,
            code => *self.errors.entry(ErrorCode::from_answer(code)).or_default() += 1,
        }
    }
}

/// The counts of some connections, by [`RequestKind`].
#[derive(Default)]
pub(crate) struct Stripe(Vec<Option<Box<RequestCounts>>>);

impl Stripe {
    #[inline]
    pub(crate) fn of(&mut self, kind: RequestKind) -> &mut RequestCounts {
        let at = usize::from(kind.0);
        if self.0.len() <= at {
            self.0.resize(at + 1, None);
        }
        self.0[at].get_or_insert_default()
    }
}

/// Keeps each lock in a cache line of its own.
#[derive(Default)]
#[repr(align(128))]
struct PaddedStripe(Mutex<Stripe>);

/// The listener of a connection, and the software name and version of its client.
pub(crate) type ConnectionKind = [Arc<str>; 3];

/// The lag of all groups that a broker coordinates, which the monitor computes periodically.
#[derive(Clone, Default)]
pub struct LagTotals {
    pub records: i64,
    pub seconds_max: f64,
    /// When a scrape or the console last read the lag.
    pub read_at: Option<Instant>,
    /// Names the groups that have no lag series.
    pub omitted: Option<String>,
}

/// How much of `queued.max.request.bytes` is in use, and how that slows clients down.
#[derive(Clone, Copy, Default, Debug)]
pub struct RequestMemoryUsage {
    pub used_bytes: usize,
    pub waiting_requests: usize,
    /// The sum of all waits that have ended.
    pub waited: std::time::Duration,
}

pub struct RequestStats {
    stripes: [PaddedStripe; STRIPES],
    next_number: AtomicUsize,
    /// The open connections, the oldest first.
    open: Mutex<BTreeMap<usize, Weak<ConnectionInfo>>>,
    pub lag: Mutex<LagTotals>,
    connections: Mutex<BTreeMap<ConnectionKind, u64>>,
    /// Responses that are ready but that their sockets have not accepted yet.
    pub queued_responses: AtomicUsize,
    pub client_metrics: ClientMetrics,
}

impl RequestStats {
    /// `rng` generates the ids of client instances.
    pub fn new(rng: Rng) -> RequestStats {
        RequestStats {
            stripes: Default::default(),
            next_number: AtomicUsize::new(0),
            open: Mutex::default(),
            lag: Mutex::default(),
            connections: Mutex::default(),
            queued_responses: AtomicUsize::new(0),
            client_metrics: ClientMetrics::new(rng),
        }
    }

    pub fn requests(&self) -> BTreeMap<RequestKind, RequestCounts> {
        let mut sums = BTreeMap::<_, RequestCounts>::new();
        for stripe in &self.stripes {
            for (kind, counts) in (0..).map(RequestKind).zip(&stripe.0.lock().0) {
                counts.iter().for_each(|counts| sums.entry(kind).or_default().add(counts));
            }
        }
        for kind in [RequestKind::FETCH_CONSUMER, RequestKind::FETCH_FOLLOWER] {
            if let Some(counts) = sums.get(&kind).cloned() {
                sums.entry(RequestKind::FETCH).or_default().add(&counts);
            }
        }
        sums
    }

    pub fn connections(&self) -> BTreeMap<ConnectionKind, u64> {
        self.connections.lock().clone()
    }

    /// The open connections, the oldest first.
    pub(crate) fn open_connections(&self) -> impl Iterator<Item = Arc<ConnectionInfo>> + use<> {
        // They are upgraded without the lock, because dropping the last reference to a connection takes it.
        let open: Vec<_> = self.open.lock().values().cloned().collect();
        open.into_iter().filter_map(|connection| connection.upgrade())
    }

    /// Counts a connection, and returns the kind under which it is counted.
    fn add_connection(&self, mut kind: ConnectionKind) -> ConnectionKind {
        let mut connections = self.connections.lock();
        if connections.len() >= SOFTWARE_KINDS_MAX && !connections.contains_key(&kind) {
            kind[1..].fill(OTHER_SOFTWARE.into());
        }
        let kind = connections.get_key_value(&kind).map_or(kind.clone(), |(shared, _)| shared.clone());
        *connections.entry(kind.clone()).or_default() += 1;
        kind
    }

    fn remove_connection(&self, kind: &ConnectionKind) {
        let mut connections = self.connections.lock();
        match connections.get_mut(kind) {
            Some(count @ 2..) => *count -= 1,
            _ => _ = connections.remove(kind),
        }
    }
}

/// The part of [`RequestStats`] that belongs to one connection.
pub struct ConnectionStats {
    pub(crate) node: Arc<RequestStats>,
    number: usize,
    pub(crate) opened: Instant,
    /// From the first request that has one.
    client_id: OnceLock<Box<str>>,
    kind: Mutex<ConnectionKind>,
}

impl ConnectionStats {
    pub fn new(node: &Arc<RequestStats>, listener: &Arc<str>) -> ConnectionStats {
        let kind =
            node.add_connection([Arc::clone(listener), UNKNOWN_SOFTWARE.into(), UNKNOWN_SOFTWARE.into()]);
        ConnectionStats {
            node: Arc::clone(node),
            number: node.next_number.fetch_add(1, Ordering::Relaxed),
            opened: Instant::now(),
            client_id: OnceLock::new(),
            kind: Mutex::new(kind),
        }
    }

    /// Adds a connection to [`RequestStats::open_connections`] until it is dropped.
    pub(crate) fn list(connection: &Arc<ConnectionInfo>) {
        if let Some(stats) = &connection.stats {
            stats.node.open.lock().insert(stats.number, Arc::downgrade(connection));
        }
    }

    #[inline]
    pub(super) fn note_client_id(&self, client_id: &str) {
        if !client_id.is_empty() {
            self.client_id.get_or_init(|| shortened(client_id, CLIENT_ID_BYTES_MAX).into());
        }
    }

    pub(super) fn client_id(&self) -> &str {
        self.client_id.get().map_or("", |client_id| client_id)
    }

    #[inline]
    pub(crate) fn stripe(&self) -> MutexGuard<'_, Stripe> {
        self.node.stripes[self.number % STRIPES].0.lock()
    }

    pub(super) fn set_software(&self, name: &str, version: &str) {
        let mut kind = self.kind.lock();
        self.node.remove_connection(&kind);
        *kind = self.node.add_connection([Arc::clone(&kind[0]), name.into(), version.into()]);
    }
}

impl Drop for ConnectionStats {
    fn drop(&mut self) {
        self.node.remove_connection(self.kind.get_mut());
        self.node.open.lock().remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn software_names_are_capped_and_leave_with_their_connections() {
        let (stats, listener) = (Arc::new(RequestStats::new(Rng::new(1))), Arc::from("PLAINTEXT"));
        let connect = |number: usize| {
            let connection = ConnectionStats::new(&stats, &listener);
            connection.set_software("client", &number.to_string());
            connection
        };
        let connections: Vec<_> = (0..2 * SOFTWARE_KINDS_MAX).map(connect).collect();
        assert_eq!(stats.connections().len(), SOFTWARE_KINDS_MAX + 1);
        assert_eq!(stats.connections().values().sum::<u64>(), connections.len() as u64);
        drop(connections);
        assert!(stats.connections().is_empty());
    }

    #[test]
    fn fetch_is_the_sum_of_consumer_and_follower_fetches() {
        let stats = Arc::new(RequestStats::new(Rng::new(1)));
        for kind in [RequestKind::FETCH_CONSUMER, RequestKind::FETCH_FOLLOWER] {
            ConnectionStats::new(&stats, &"A".into()).stripe().of(kind).count_request(12);
        }
        let names: Vec<_> =
            stats.requests().iter().map(|(kind, it)| (kind.name(), it.by_version[12])).collect();
        assert_eq!(names, [("Fetch", 2), ("FetchConsumer", 1), ("FetchFollower", 1)]);
    }
}

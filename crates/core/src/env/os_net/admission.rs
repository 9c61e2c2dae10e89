//! Keeps the connections of all listeners within the descriptor budget.
//!
//! When the budget is used up, a new connection replaces an idle one, and is closed if there is none. A connection on a listener for nodes
//! also replaces an active client, as it does under `max.connections`: without it nothing is replicated.
//!
//! A few spare descriptors take HTTP connections beyond the budget. As many take connections on a listener that nodes share with clients,
//! until a request shows which of the two has connected.

use std::collections::BTreeMap;
use std::io;
use std::ops::Deref;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::time::Instant;

use crate::env::open_files::{BUDGET, Budget, describe_limit};
use crate::env::shortage::{self, WARNING_INTERVAL};
use crate::telemetry::rate_limit::RateLimit;

/// When a connection that has never sent a byte counts as idle.
const SILENT_MAX: Duration = Duration::from_secs(1);
/// When any other connection counts as idle.
const IDLE_MAX: Duration = Duration::from_secs(10);
/// Added to [`IDLE_MAX`] while output waits. The kernel reports a slow reader's progress only after a large part of the send buffer.
const BLOCKED_GRACE: Duration = Duration::from_secs(50);
/// How long a connection on a spare descriptor has for its handshakes before another may replace it.
const IDENTIFY_MAX: Duration = Duration::from_secs(2);
/// The most connections that are compared to choose one to close.
const CANDIDATES_MAX: usize = 1024;
/// The most replaced connections that may still hold their descriptors. Nodes may cause twice as many.
const CLOSING_MAX: usize = 8;
/// How long a listener pauses so that their tasks can end.
const CLOSING_PAUSE: Duration = Duration::from_millis(5);
const NEVER: u64 = u64::MAX;

/// The connections of this process.
pub(super) static CONNECTIONS: Admission = Admission::new(&BUDGET);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    Client,
    Node,
    /// A client, unless [`Socket::identify`] reports a node.
    Shared,
    Http,
    Outgoing,
}

pub(super) struct Admission {
    budget: &'static Budget,
    /// Never held while a [`Socket`] is dropped.
    state: Mutex<State>,
    warning: RateLimit,
}

struct State {
    /// The connections that were not replaced, by id.
    open: BTreeMap<u64, Weak<Socket>>,
    /// The connections beyond the budget, by id. They are not in `open`.
    spare: BTreeMap<u64, (Origin, Weak<Socket>)>,
    closing: usize,
    /// The id at which the next search begins.
    cursor: u64,
    next_id: u64,
}

/// A socket that counts against the budget.
pub(super) struct Socket {
    stream: TcpStream,
    admission: &'static Admission,
    id: u64,
    origin: Origin,
    is_node: AtomicBool,
    opened: Instant,
    /// Whole seconds from `opened` to the last activity, or [`NEVER`] before the first input.
    last_active: AtomicU64,
}

/// Why a connection may be replaced. The greatest goes first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Expendable {
    ActiveClient,
    Idle,
    Silent,
}

impl Origin {
    fn is_client(self) -> bool {
        !matches!(self, Origin::Node | Origin::Outgoing)
    }
}

impl State {
    /// Returns false if the connection has been replaced.
    fn remove(&mut self, id: u64) -> bool {
        self.open.remove(&id).is_some() || self.spare.remove(&id).is_some()
    }
}

impl Admission {
    const fn new(budget: &'static Budget) -> Admission {
        let state =
            State { open: BTreeMap::new(), spare: BTreeMap::new(), closing: 0, cursor: 0, next_id: 0 };
        Admission { budget, state: Mutex::new(state), warning: RateLimit::once_per(WARNING_INTERVAL) }
    }

    /// Keeps a burst of new connections from outrunning the tasks of those that they replace.
    pub(super) async fn pace(&self) {
        if self.state.lock().closing >= CLOSING_MAX {
            tokio::time::sleep(CLOSING_PAUSE).await;
        }
    }

    /// Counts a connection, or closes it if the budget has no place for it. An outgoing one is always admitted.
    pub(super) fn admit(&'static self, stream: TcpStream, origin: Origin) -> io::Result<Arc<Socket>> {
        let allowed = self.budget.connections_max();
        let open = self.state.lock().open.len();
        let mut is_spare = false;
        if open >= allowed {
            let cause = || format!("{} leaves {allowed} for connections", describe_limit());
            if self.warning.allow() {
                shortage::warn(format!(
                    "Too many open files: {}. Closing idle connections; raise the limit",
                    cause()
                ));
            }
            if !self.close_one_for(origin) && origin != Origin::Outgoing {
                is_spare = self.free_spare_for(origin);
                if !is_spare {
                    return Err(io::Error::other(cause()));
                }
            }
            if open > allowed {
                // Files have claimed more of the budget since these connections were admitted.
                self.close_one_for(Origin::Client);
            }
        }
        self.budget.connections.fetch_add(1, Ordering::Relaxed);
        let mut state = self.state.lock();
        let (id, opened, last_active) = (state.next_id, Instant::now(), AtomicU64::new(NEVER));
        state.next_id += 1;
        let is_node = AtomicBool::new(origin == Origin::Node);
        let socket = Arc::new(Socket { stream, admission: self, id, origin, is_node, opened, last_active });
        if is_spare {
            state.spare.insert(id, (origin, Arc::downgrade(&socket)));
        } else {
            state.open.insert(id, Arc::downgrade(&socket));
        }
        Ok(socket)
    }

    /// Shuts down the most expendable connection, whose task then ends. Returns false if `newcomer` may replace none.
    pub(super) fn close_one_for(&self, newcomer: Origin) -> bool {
        let (candidates, now) = (self.candidates(newcomer), Instant::now());
        let ranked = candidates.iter().filter_map(|socket| Some((socket.rank(newcomer, now)?, socket)));
        let Some((_, socket)) = ranked.max_by(|a, b| a.0.cmp(&b.0)) else { return false };
        self.close(socket);
        true
    }

    /// Returns whether `newcomer` may use a spare descriptor. If its kind has used them up, it replaces the oldest such connection.
    fn free_spare_for(&self, newcomer: Origin) -> bool {
        let age_min = match newcomer {
            Origin::Http => Duration::ZERO,
            Origin::Shared => IDENTIFY_MAX,
            Origin::Client | Origin::Node | Origin::Outgoing => return false,
        };
        let allowed = self.budget.spare_connections_max();
        let state = self.state.lock();
        let same_kind = || state.spare.values().filter(|(origin, _)| *origin == newcomer);
        if same_kind().count() < allowed {
            return true;
        }
        if state.closing >= 2 * CLOSING_MAX {
            return false;
        }
        let oldest = same_kind().find_map(|(_, socket)| socket.upgrade());
        drop(state);
        let Some(oldest) = oldest.filter(|it| it.opened.elapsed() >= age_min) else { return false };
        self.close(&oldest);
        true
    }

    fn close(&self, socket: &Socket) {
        // This fails only if the peer has reset the connection, which ends its task too.
        let _ = rustix::net::shutdown(&socket.stream, rustix::net::Shutdown::Both);
        let mut state = self.state.lock();
        if state.remove(socket.id) {
            state.closing += 1;
        }
    }

    fn candidates(&self, newcomer: Origin) -> Vec<Arc<Socket>> {
        let mut state = self.state.lock();
        if state.closing >= if newcomer.is_client() { CLOSING_MAX } else { 2 * CLOSING_MAX } {
            return Vec::new();
        }
        let rotated = state.open.range(state.cursor..).chain(state.open.range(..state.cursor));
        let candidates: Vec<_> = rotated.take(CANDIDATES_MAX).filter_map(|(_, it)| it.upgrade()).collect();
        state.cursor = candidates.last().map_or(0, |last| last.id + 1);
        candidates
    }
}

impl Socket {
    pub(super) fn note_input(&self) {
        self.last_active.store(self.opened.elapsed().as_secs(), Ordering::Relaxed);
    }

    /// Called when a writer waits for the socket, so a response that fits into the send buffer costs nothing.
    pub(super) fn note_output(&self, is_blocked: bool) {
        if self.last_active.load(Ordering::Relaxed) != NEVER {
            let grace = if is_blocked { BLOCKED_GRACE } else { Duration::ZERO };
            self.last_active.store((self.opened.elapsed() + grace).as_secs(), Ordering::Relaxed);
        }
    }

    pub(super) fn is_shared(&self) -> bool {
        self.origin == Origin::Shared
    }

    /// Records what the peer is, and moves the connection from a spare descriptor into the budget. Returns false if it has to close.
    pub(super) fn identify(&self, is_node: bool) -> bool {
        self.is_node.store(is_node, Ordering::Relaxed);
        let admission = self.admission;
        let state = admission.state.lock();
        if !state.spare.contains_key(&self.id) {
            return true;
        }
        let open = state.open.len();
        drop(state);
        let origin = if is_node { Origin::Node } else { Origin::Client };
        if open >= admission.budget.connections_max() && !admission.close_one_for(origin) {
            return false;
        }
        let mut state = admission.state.lock();
        let Some((_, socket)) = state.spare.remove(&self.id) else { return false };
        state.open.insert(self.id, socket);
        true
    }

    /// Why `newcomer` may replace this connection, and for how long it has been inactive.
    fn rank(&self, newcomer: Origin, now: Instant) -> Option<(Expendable, Duration)> {
        let last_active = Some(self.last_active.load(Ordering::Relaxed)).filter(|&it| it != NEVER);
        let idle = now.saturating_duration_since(self.opened + Duration::from_secs(last_active.unwrap_or(0)));
        let is_node = self.is_node.load(Ordering::Relaxed);
        let reason = match (self.origin, newcomer) {
            (Origin::Outgoing, _) => return None,
            _ if last_active.is_none() && idle >= SILENT_MAX => Expendable::Silent,
            // On a shared listener without an authorizer, any client can pass for a node, so idle ones are replaced there too.
            (Origin::Node, _) if newcomer.is_client() => return None,
            _ if idle >= IDLE_MAX => Expendable::Idle,
            (_, Origin::Node) if !is_node => Expendable::ActiveClient,
            _ => return None,
        };
        Some((reason, idle))
    }
}

impl Deref for Socket {
    type Target = TcpStream;

    fn deref(&self) -> &TcpStream {
        &self.stream
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        self.admission.budget.connections.fetch_sub(1, Ordering::Relaxed);
        let mut state = self.admission.state.lock();
        if !state.remove(self.id) {
            state.closing -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Admits a connection that has sent a request.
    fn admit_active(admission: &'static Admission, origin: Origin) -> io::Result<Arc<Socket>> {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let stream = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        stream.set_nonblocking(true).unwrap();
        admission.admit(TcpStream::from_std(stream).unwrap(), origin).inspect(|it| it.note_input())
    }

    #[tokio::test(start_paused = true)]
    async fn http_gets_a_bounded_number_of_spare_descriptors() {
        static ONE: Budget = Budget::new(|| 2);
        static ADMISSION: Admission = Admission::new(&ONE);
        let client = admit_active(&ADMISSION, Origin::Client).unwrap();
        let probes = [(); 3].map(|()| admit_active(&ADMISSION, Origin::Http).unwrap());
        assert!(ADMISSION.state.lock().open.contains_key(&client.id));
        assert!(ADMISSION.state.lock().spare.keys().eq([&probes[1].id, &probes[2].id]));
        drop(probes);
        assert_eq!(ADMISSION.state.lock().closing, 0);
    }

    #[tokio::test(start_paused = true)]
    async fn only_a_node_replaces_an_active_client_on_a_shared_listener() {
        static ONE: Budget = Budget::new(|| 2);
        static ADMISSION: Admission = Admission::new(&ONE);
        let admit = || admit_active(&ADMISSION, Origin::Shared);
        let [client, _stalled, late] = [(); 3].map(|()| admit().unwrap());
        assert!(client.identify(false) && !late.identify(false));
        assert!(admit().is_err());
        tokio::time::advance(IDENTIFY_MAX).await;
        let follower = admit().unwrap();
        assert!(follower.identify(true));
        assert!(ADMISSION.state.lock().open.keys().eq([&follower.id]));
        assert!(!admit().unwrap().identify(false));
        tokio::time::advance(IDLE_MAX).await;
        assert!(admit().unwrap().identify(false), "an idle connection is replaced, whatever it claims to be");
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_that_receives_a_response_is_idle_only_once_it_stops_reading() {
        static ONE: Budget = Budget::new(|| 2);
        static ADMISSION: Admission = Admission::new(&ONE);
        let consumer = admit_active(&ADMISSION, Origin::Client).unwrap();
        for _ in 0..2 {
            consumer.note_output(true);
            tokio::time::advance(BLOCKED_GRACE).await;
            assert!(!ADMISSION.close_one_for(Origin::Client));
        }
        tokio::time::advance(IDLE_MAX).await;
        assert!(ADMISSION.close_one_for(Origin::Client));
    }

    #[tokio::test(start_paused = true)]
    async fn a_client_replaces_only_an_idle_connection_and_a_node_any_client() {
        static THREE: Budget = Budget::new(|| 6);
        static ADMISSION: Admission = Admission::new(&THREE);
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let admit = async |origin| ADMISSION.admit(TcpStream::connect(address).await.unwrap(), origin);
        let is_open = |socket: &Socket| ADMISSION.state.lock().open.contains_key(&socket.id);

        let node = admit(Origin::Node).await.unwrap();
        let (active, silent) = (admit(Origin::Client).await.unwrap(), admit(Origin::Client).await.unwrap());
        node.note_input();
        active.note_input();
        assert!(admit(Origin::Client).await.is_err());

        tokio::time::advance(SILENT_MAX).await;
        let newer = admit(Origin::Client).await.unwrap();
        newer.note_input();
        assert!(!is_open(&silent) && is_open(&active));

        let second_node = admit(Origin::Node).await.unwrap();
        second_node.note_input();
        assert!(!is_open(&active) && is_open(&newer));

        tokio::time::advance(IDLE_MAX).await;
        let _last = admit(Origin::Client).await.unwrap();
        assert!(!is_open(&newer) && is_open(&node) && is_open(&second_node));
        drop((silent, active, newer));
        assert_eq!(ADMISSION.state.lock().closing, 0);
    }
}

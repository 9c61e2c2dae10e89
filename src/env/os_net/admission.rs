//! Keeps the connections of all listeners within the descriptor budget.
//!
//! When the budget is used up, a new connection replaces an idle one, and is closed if there is none. A connection on a listener for nodes
//! also replaces an active client, as it does under `max.connections`: without it nothing is replicated.

use std::collections::BTreeMap;
use std::io;
use std::ops::Deref;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::time::Instant;

use crate::env::open_files::{BUDGET, Budget, describe_limit};
use crate::env::shortage::WARNING_INTERVAL;
use crate::telemetry::rate_limit::RateLimit;

/// When a connection that has never sent a byte counts as idle.
const SILENT_MAX: Duration = Duration::from_secs(1);
/// When any other connection counts as idle.
const IDLE_MAX: Duration = Duration::from_secs(10);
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
    opened: Instant,
    /// Whole seconds from `opened` to the last input, or [`NEVER`].
    last_input: AtomicU64,
}

/// Why a connection may be replaced. The greatest goes first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Expendable {
    ActiveClient,
    Idle,
    Silent,
}

impl Admission {
    const fn new(budget: &'static Budget) -> Admission {
        let state = State { open: BTreeMap::new(), closing: 0, cursor: 0, next_id: 0 };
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
        if open >= allowed {
            let cause = || format!("{} leaves {allowed} for connections", describe_limit());
            if self.warning.allow() {
                tracing::warn!("Too many open files: {}. Closing idle connections; raise the limit", cause());
            }
            if !self.close_one_for(origin) && origin != Origin::Outgoing {
                return Err(io::Error::other(cause()));
            }
            if open > allowed {
                // Files have claimed more of the budget since these connections were admitted.
                self.close_one_for(Origin::Client);
            }
        }
        self.budget.connections.fetch_add(1, Ordering::Relaxed);
        let mut state = self.state.lock();
        let (id, opened, last_input) = (state.next_id, Instant::now(), AtomicU64::new(NEVER));
        state.next_id += 1;
        let socket = Arc::new(Socket { stream, admission: self, id, origin, opened, last_input });
        state.open.insert(id, Arc::downgrade(&socket));
        Ok(socket)
    }

    /// Shuts down the most expendable connection, whose task then ends. Returns false if `newcomer` may replace none.
    pub(super) fn close_one_for(&self, newcomer: Origin) -> bool {
        let (candidates, now) = (self.candidates(newcomer), Instant::now());
        let ranked = candidates.iter().filter_map(|socket| Some((socket.rank(newcomer, now)?, socket)));
        let Some((_, socket)) = ranked.max_by(|a, b| a.0.cmp(&b.0)) else { return false };
        // This fails only if the peer has reset the connection, which ends its task too.
        let _ = rustix::net::shutdown(&socket.stream, rustix::net::Shutdown::Both);
        let mut state = self.state.lock();
        if state.open.remove(&socket.id).is_some() {
            state.closing += 1;
        }
        drop(state);
        true
    }

    fn candidates(&self, newcomer: Origin) -> Vec<Arc<Socket>> {
        let mut state = self.state.lock();
        if state.closing >= if newcomer == Origin::Client { CLOSING_MAX } else { 2 * CLOSING_MAX } {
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
        self.last_input.store(self.opened.elapsed().as_secs(), Ordering::Relaxed);
    }

    /// Why `newcomer` may replace this connection, and for how long it has had no input.
    fn rank(&self, newcomer: Origin, now: Instant) -> Option<(Expendable, Duration)> {
        let last_input = Some(self.last_input.load(Ordering::Relaxed)).filter(|&it| it != NEVER);
        let idle = now.saturating_duration_since(self.opened + Duration::from_secs(last_input.unwrap_or(0)));
        let reason = match (self.origin, newcomer) {
            (Origin::Outgoing, _) => return None,
            _ if last_input.is_none() && idle >= SILENT_MAX => Expendable::Silent,
            (Origin::Node, Origin::Client) => return None,
            _ if idle >= IDLE_MAX => Expendable::Idle,
            (Origin::Client, Origin::Node) => Expendable::ActiveClient,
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
        if state.open.remove(&self.id).is_none() {
            state.closing -= 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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

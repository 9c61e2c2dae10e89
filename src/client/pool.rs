//! Connections by the place that they lead to.

use std::collections::BTreeMap;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::protocol::Request;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::CallError;
use super::backoff::Backoff;
use super::conn::{Connection, ConnectionSettings};
use super::path::{self, CONNECT_MAX};
use super::probe::is_refused;
use crate::env::net::{BoxFuture, SecuredConn};
use crate::env::{Env, Net, Tasks};
use crate::types::Rng;

/// The first wait before connecting again; the longest is in the settings.
const RECONNECT_FIRST: Duration = Duration::from_millis(20);
/// Places that are remembered; beyond, those without a connection are forgotten.
const PEERS_MAX: usize = 1024;

/// Where a call goes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Peer {
    /// Name or address.
    pub host: Arc<str>,
    /// Port.
    pub port: u16,
    /// What the connection is for. A node answers the calls of one connection in turn, so what must not wait behind
    /// something slow goes by another lane.
    pub lane: &'static str,
}

/// The connections of one node to others, one for each [`Peer`]. Clones share them.
#[derive(Clone)]
pub struct Pool {
    shared: Arc<Shared>,
}

struct Shared {
    net: Arc<dyn Net>,
    tasks: Tasks,
    settings: ConnectionSettings,
    rng: Mutex<Rng>,
    slots: Mutex<BTreeMap<Peer, Arc<Slot>>>,
    totals: Arc<super::CallTotals>,
}

struct Slot {
    /// Held while a connection is made, so that callers who come together share it.
    link: tokio::sync::Mutex<Link>,
}

struct Link {
    connection: Option<Connection>,
    /// An unfinished attempt to connect, and when it began. The next caller resumes it, so callers whose deadlines are shorter than a
    /// round trip still get a connection eventually.
    connecting: Option<(BoxFuture<'static, io::Result<SecuredConn>>, Instant)>,
    /// When the connection is replaced because its SASL session nears its end. Calls in progress finish on the old one.
    replace_at: Option<Instant>,
    /// From then on, a call also opens the replacement in the background, so that no call has to wait for its login.
    renew_at: Option<Instant>,
    backoff: Backoff,
    /// Not to be tried before.
    next_attempt: Instant,
    last_failure: String,
}

impl Pool {
    /// A pool without connections.
    pub fn new(env: &Env, settings: ConnectionSettings) -> Pool {
        let shared = Shared {
            net: Arc::clone(&env.net),
            tasks: env.tasks.clone(),
            settings,
            rng: Mutex::new(env.seeds.rng()),
            slots: Mutex::default(),
            totals: Arc::default(),
        };
        Pool { shared: Arc::new(shared) }
    }

    pub(crate) fn totals(&self) -> Arc<super::CallTotals> {
        Arc::clone(&self.shared.totals)
    }

    /// Sends `request` to `peer` in `version` and waits for the answer, until `deadline`; connects first where there is
    /// no connection.
    ///
    /// # Errors
    ///
    /// See [`CallError`]. A peer that cannot be reached is tried again only after a wait; calls whose deadline lies
    /// before its end fail at once.
    pub async fn call<R: Request>(
        &self,
        peer: &Peer,
        version: i16,
        request: &R,
        deadline: Instant,
    ) -> Result<R::Response, CallError> {
        self.call_by(peer, version, request, deadline, deadline).await
    }

    /// The same with a time of its own for connecting, for those who have somebody else to ask.
    ///
    /// # Errors
    ///
    /// As [`Pool::call`].
    pub async fn call_by<R: Request>(
        &self,
        peer: &Peer,
        version: i16,
        request: &R,
        connected_by: Instant,
        deadline: Instant,
    ) -> Result<R::Response, CallError> {
        let connection = self.connection_by(peer, connected_by).await?;
        self.call_on(&connection, peer, version, request, deadline).await
    }

    /// The connection to `peer`, which is opened first if there is none.
    pub(super) async fn connection_by(
        &self,
        peer: &Peer,
        deadline: Instant,
    ) -> Result<Connection, CallError> {
        let connected = timeout_at(deadline, self.connection(peer, deadline)).await;
        connected
            .unwrap_or_else(|_| Err(CallError::Unreachable("the connection attempt timed out".to_owned())))
    }

    /// Makes a call on a connection to `peer`. The call fails early if a network partition has left the connection in TCP backoff.
    pub(super) async fn call_on<R: Request>(
        &self,
        connection: &Connection,
        peer: &Peer,
        version: i16,
        request: &R,
        deadline: Instant,
    ) -> Result<R::Response, CallError> {
        let mut call = pin!(connection.call_counted(version, request, deadline, &self.shared.totals));
        tokio::select! {
            biased;
            response = &mut call => response,
            () = path::until_stale(&*self.shared.net, &peer.host, peer.port, connection) => {
                Err(connection.close("it stayed silent after a network partition healed"))
            }
        }
    }

    /// True if the system there says that nobody listens any more: see [`is_refused`]. Knocks each time.
    pub(super) async fn is_refused(&self, peer: &Peer) -> bool {
        is_refused(&*self.shared.net, &peer.host, peer.port).await
    }

    fn slot(&self, peer: &Peer) -> Arc<Slot> {
        let mut slots = self.shared.slots.lock();
        if slots.len() >= PEERS_MAX && !slots.contains_key(peer) {
            slots.retain(|_, slot| {
                slot.link
                    .try_lock()
                    .is_ok_and(|link| link.connection.as_ref().is_some_and(|c| !c.is_closed()))
            });
        }
        let slot = slots.entry(peer.clone()).or_insert_with(|| {
            let link = Link {
                connection: None,
                connecting: None,
                replace_at: None,
                renew_at: None,
                backoff: Backoff::new(RECONNECT_FIRST, self.shared.settings.reconnect_max),
                next_attempt: Instant::now(),
                last_failure: String::new(),
            };
            Arc::new(Slot { link: tokio::sync::Mutex::new(link) })
        });
        Arc::clone(slot)
    }

    async fn connection(&self, peer: &Peer, deadline: Instant) -> Result<Connection, CallError> {
        let slot = self.slot(peer);
        let mut link = slot.link.lock().await;
        if let Some(connection) = link.connection.clone() {
            if !connection.is_closed() && link.replace_at.is_none_or(|at| Instant::now() < at) {
                if link.renew_at.take_if(|at| Instant::now() >= *at).is_some() {
                    self.renew(peer, Arc::clone(&slot), link.replace_at);
                }
                return Ok(connection);
            }
            // It was good once; if it is lost over and over, the waits below hold that up.
            link.connection = None;
        }
        link.connecting.take_if(|(_, began)| began.elapsed() >= CONNECT_MAX);
        if link.connecting.is_none() {
            if link.next_attempt > deadline {
                return Err(CallError::Unreachable(link.last_failure.clone()));
            }
            sleep_until(link.next_attempt).await;
            // What follows an attempt that is given up is another one, but not at once.
            link.next_attempt = Instant::now() + link.backoff.next(&mut self.shared.rng.lock());
        }
        let (attempt, began) = link.connecting.get_or_insert_with(|| (self.connect(peer), Instant::now()));
        let began = *began;
        let outcome = attempt.await;
        link.connecting = None;
        let why = match outcome {
            Ok(secured) => return Ok(self.install(&mut link, secured, began)),
            Err(e) => e.to_string(),
        };
        link.last_failure = format!("{}:{}: {why}", peer.host, peer.port);
        Err(CallError::Unreachable(link.last_failure.clone()))
    }

    fn connect(&self, peer: &Peer) -> BoxFuture<'static, io::Result<SecuredConn>> {
        let (net, host, port) = (Arc::clone(&self.shared.net), Arc::clone(&peer.host), peer.port);
        Box::pin(async move {
            let (conn, _took) = path::connect(&*net, &host, port).await?;
            let secured = tokio::time::timeout(CONNECT_MAX, net.secure(conn, &host)).await;
            secured
                .unwrap_or_else(|_| Err(io::Error::new(io::ErrorKind::TimedOut, "the handshake timed out")))
        })
    }

    /// Makes a connection whose attempt `began` then the one that calls use.
    fn install(&self, link: &mut Link, secured: SecuredConn, began: Instant) -> Connection {
        let SecuredConn { conn, session_lifetime } = secured;
        let after =
            |quarters| session_lifetime.and_then(|lifetime| began.checked_add(lifetime / 4 * quarters));
        (link.renew_at, link.replace_at) = (after(2), after(3));
        link.backoff.reset();
        link.connection
            .insert(Connection::new(conn, &self.shared.tasks, self.shared.settings.clone()))
            .clone()
    }

    /// Replaces the connection that is due at `replace_at`. If this fails or is too late, the first call after that time connects itself.
    fn renew(&self, peer: &Peer, slot: Arc<Slot>, replace_at: Option<Instant>) {
        let (pool, attempt, began) = (self.clone(), self.connect(peer), Instant::now());
        self.shared.tasks.spawn("connection renewal", async move {
            let Ok(secured) = attempt.await else { return };
            let mut link = slot.link.lock().await;
            if link.replace_at == replace_at {
                link.connecting = None;
                pool.install(&mut link, secured, began);
            }
        });
    }
}

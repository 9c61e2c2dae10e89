//! `max.connections`, of the broker and of single listeners, `max.connections.per.ip` and its overrides: who may connect.
//!
//! As in Kafka, who comes while the broker or the listener is full waits for somebody to leave, and who comes from an address
//! that has its number of connections is sent away. While the broker has more than it may have, because the limit was lowered or
//! another node came in, clients have to leave: those first on which nothing has happened for longest.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Poll, Waker};
use std::time::Duration;

use parking_lot::{Mutex, RwLock};
use tokio::sync::Notify;
use tokio::time::Instant;

use crate::telemetry::text::counted;

/// Counts connections of one broker: in all, by listener and by address.
pub struct ConnectionLimits {
    most: RwLock<Most>,
    counts: Mutex<Counts>,
    /// There may be a place.
    freed: Notify,
}

/// How many connections there may be. Of these numbers only `in_all` closes connections where there are more already.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Most {
    /// `max.connections`.
    pub in_all: usize,
    /// `listener.name.<listener>.max.connections`, by the listener's name in capitals. The others may have `in_all` each.
    pub per_listener: BTreeMap<String, usize>,
    /// `max.connections.per.ip`.
    pub per_ip: usize,
    /// `max.connections.per.ip.overrides`, with names looked up.
    pub per_ip_overrides: BTreeMap<IpAddr, usize>,
}

/// A listener, as far as its connections are counted.
#[derive(Clone, Debug)]
pub struct Entrance {
    /// The listener's name, in capitals.
    pub listener: Arc<str>,
    /// True where only other nodes connect. They find room however many clients there are elsewhere: without them nothing is
    /// replicated.
    pub is_for_nodes: bool,
}

#[derive(Default)]
struct Counts {
    in_all: usize,
    by_listener: BTreeMap<Arc<str>, usize>,
    by_ip: BTreeMap<IpAddr, usize>,
    /// Who may have to leave: all but those who came where only nodes connect. In the order in which they came.
    clients: BTreeMap<u64, Arc<Place>>,
    /// How many have ever come.
    came: u64,
}

/// Why a connection is not let in.
enum Refusal {
    /// There is no place on the broker or the listener.
    Full,
    /// Its address has as many as it may have.
    Address,
}

impl ConnectionLimits {
    /// Nobody is connected yet.
    pub fn new(most: Most) -> Arc<ConnectionLimits> {
        Arc::new(ConnectionLimits { most: RwLock::new(most), counts: Mutex::default(), freed: Notify::new() })
    }

    /// Other limits, for connections that come from now on, for those that wait, and for clients that are there.
    pub fn set(&self, most: Most) {
        {
            let mut now = self.most.write();
            *now = most;
            self.counts.lock().make_room(now.in_all);
        }
        self.freed.notify_waiters();
    }

    /// The limits, as they are now.
    pub fn most(&self) -> Most {
        self.most.read().clone()
    }

    /// Lets a connection in, until the permit is dropped, once there is a place for it; `None` where its address has too many.
    pub async fn admit(self: &Arc<Self>, entrance: &Entrance, ip: IpAddr) -> Option<ConnectionPermit> {
        loop {
            // Before the look, so that nobody who leaves is missed.
            let freed = self.freed.notified();
            match self.let_in(entrance, ip) {
                Ok(permit) => return Some(permit),
                Err(Refusal::Address) => return None,
                Err(Refusal::Full) => freed.await,
            }
        }
    }

    fn let_in(self: &Arc<Self>, entrance: &Entrance, ip: IpAddr) -> Result<ConnectionPermit, Refusal> {
        let (ip, listener) = (ip.to_canonical(), &entrance.listener);
        let most = self.most.read();
        let mut counts = self.counts.lock();
        let at_listener = counts.by_listener.get(listener).copied().unwrap_or(0);
        let at_listener_max = most.per_listener.get(&**listener).copied().unwrap_or(most.in_all);
        let is_full = !entrance.is_for_nodes && counts.in_all >= most.in_all;
        if is_full || at_listener >= at_listener_max {
            return Err(Refusal::Full);
        }
        let from_ip = counts.by_ip.get(&ip).copied().unwrap_or(0);
        if from_ip >= most.per_ip_overrides.get(&ip).copied().unwrap_or(most.per_ip) {
            return Err(Refusal::Address);
        }
        counts.in_all += 1;
        counts.by_listener.insert(Arc::clone(listener), at_listener + 1);
        counts.by_ip.insert(ip, from_ip + 1);
        counts.came += 1;
        let (number, place) = (counts.came, Place::new());
        if !entrance.is_for_nodes {
            counts.clients.insert(number, Arc::clone(&place));
        }
        counts.make_room(most.in_all);
        Ok(ConnectionPermit { limits: Arc::clone(self), listener: Arc::clone(listener), ip, number, place })
    }

    /// Names the limit for which connections wait at `entrance`.
    pub(super) fn describe_limit(&self, entrance: &Entrance) -> String {
        let (most, counts) = (self.most.read(), self.counts.lock());
        let at_listener = counts.by_listener.get(&entrance.listener).copied().unwrap_or(0);
        match most.per_listener.get(&*entrance.listener).filter(|max| at_listener >= **max) {
            Some(max) => {
                let name = entrance.listener.to_ascii_lowercase();
                format!(
                    "it has {} and listener.name.{name}.max.connections is {max}",
                    counted(at_listener, "connection")
                )
            }
            None => format!(
                "the node has {} and max.connections is {}",
                counted(counts.in_all, "connection"),
                most.in_all
            ),
        }
    }

    /// How many connections there are.
    pub fn connections(&self) -> usize {
        self.counts.lock().in_all
    }
}

impl Counts {
    /// Has clients leave for what there is beyond `max`. Those who were told before and are still there count as gone.
    fn make_room(&self, max: usize) {
        if self.in_all <= max {
            return;
        }
        let mut staying: Vec<_> = self.clients.values().filter(|place| !place.is_needed()).collect();
        let leaving = self.clients.len() - staying.len();
        let excess = (self.in_all - leaving).saturating_sub(max);
        // Looked at once each: they go on meanwhile.
        staying.sort_by_cached_key(|place| place.last_active());
        staying.iter().take(excess).for_each(|place| place.take_back());
    }
}

/// One connection's place, for the connection itself: when it was last used, and whether it is needed for another one.
pub struct Place {
    since: Instant,
    /// From then until something last happened.
    active_ns: AtomicU64,
    is_needed: AtomicBool,
    /// Whom to wake when it is needed.
    task: Mutex<Option<Waker>>,
}

impl Place {
    /// Taken and used now.
    pub fn new() -> Arc<Place> {
        Arc::new(Place {
            since: Instant::now(),
            active_ns: AtomicU64::new(0),
            is_needed: AtomicBool::new(false),
            task: Mutex::new(None),
        })
    }

    /// Has the calling task woken when the place is needed. Once is enough, and before the first look at [`Place::is_needed`].
    pub async fn occupy(&self) {
        poll_fn(|cx| {
            *self.task.lock() = Some(cx.waker().clone());
            Poll::Ready(())
        })
        .await;
    }

    /// Something happened on the connection.
    pub fn touch(&self) {
        self.active_ns.store(self.since.elapsed().as_nanos() as u64, Ordering::Relaxed);
    }

    /// When something last happened on the connection.
    pub fn last_active(&self) -> Instant {
        self.since + Duration::from_nanos(self.active_ns.load(Ordering::Relaxed))
    }

    /// True once the connection has to end.
    pub fn is_needed(&self) -> bool {
        self.is_needed.load(Ordering::Acquire)
    }

    fn take_back(&self) {
        // Before the lock: whoever occupies the place after it sees this.
        self.is_needed.store(true, Ordering::Release);
        if let Some(task) = self.task.lock().take() {
            task.wake();
        }
    }
}

/// One connection, as long as it is counted.
pub struct ConnectionPermit {
    limits: Arc<ConnectionLimits>,
    listener: Arc<str>,
    ip: IpAddr,
    /// Its key among the clients, if it is one.
    number: u64,
    place: Arc<Place>,
}

impl ConnectionPermit {
    /// What the connection is served with.
    pub fn place(&self) -> Arc<Place> {
        Arc::clone(&self.place)
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        {
            let mut counts = self.limits.counts.lock();
            counts.in_all -= 1;
            take_one(&mut counts.by_listener, &self.listener);
            take_one(&mut counts.by_ip, &self.ip);
            counts.clients.remove(&self.number);
        }
        self.limits.freed.notify_waiters();
    }
}

fn take_one<K: Ord>(counts: &mut BTreeMap<K, usize>, key: &K) {
    match counts.get_mut(key) {
        Some(1) | None => {
            counts.remove(key);
        }
        Some(n) => *n -= 1,
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{sleep, timeout};

    use super::*;

    /// What becomes of a connection. It stays among those that are `inside` if it is let in.
    async fn comes(
        limits: &Arc<ConnectionLimits>,
        inside: &mut Vec<ConnectionPermit>,
        (listener, is_for_nodes, ip): (&str, bool, &str),
    ) -> &'static str {
        let entrance = Entrance { listener: listener.into(), is_for_nodes };
        match timeout(Duration::from_secs(1), limits.admit(&entrance, ip.parse().unwrap())).await {
            Ok(Some(permit)) => {
                inside.push(permit);
                "in"
            }
            Ok(None) => "sent away",
            Err(_) => "waits",
        }
    }

    #[tokio::test(start_paused = true)]
    async fn limits_hold_in_all_by_listener_and_by_address() {
        let most = Most {
            in_all: 4,
            per_listener: BTreeMap::from([("B".to_owned(), 1)]),
            per_ip: 2,
            per_ip_overrides: BTreeMap::from([("10.0.0.2".parse().unwrap(), 1)]),
        };
        let (limits, mut inside) = (ConnectionLimits::new(most.clone()), Vec::new());
        for (what, who, expected) in [
            ("the first", ("A", false, "10.0.0.1"), "in"),
            ("the second", ("A", false, "::ffff:10.0.0.1"), "in"),
            ("two of one address", ("A", false, "10.0.0.1"), "sent away"),
            ("the third", ("B", false, "10.0.0.2"), "in"),
            ("one of this address, by its override", ("A", false, "10.0.0.2"), "sent away"),
            ("one at this listener", ("B", false, "10.0.0.3"), "waits"),
            ("and it may be another node", ("B", true, "10.0.0.3"), "waits"),
            ("the fourth", ("A", false, "10.0.0.3"), "in"),
            ("four in all", ("A", false, "10.0.0.4"), "waits"),
            ("but for other nodes", ("C", true, "10.0.0.4"), "in"),
            ("two of one address, whoever it is", ("C", true, "10.0.0.1"), "sent away"),
            ("the second node", ("C", true, "10.0.0.5"), "in"),
            ("the third node", ("C", true, "10.0.0.6"), "in"),
            ("the fourth node", ("C", true, "10.0.0.7"), "in"),
            ("four at any listener", ("C", true, "10.0.0.8"), "waits"),
        ] {
            assert_eq!(comes(&limits, &mut inside, who).await, expected, "{what}");
        }
        assert_eq!(limits.connections(), 8);
        inside.truncate(3);
        assert_eq!(
            comes(&limits, &mut inside, ("A", false, "10.0.0.4")).await,
            "in",
            "a place is free again"
        );
        assert_eq!(comes(&limits, &mut inside, ("A", false, "10.0.0.5")).await, "waits");
        limits.set(Most { in_all: 5, ..most });
        assert_eq!(comes(&limits, &mut inside, ("A", false, "10.0.0.5")).await, "in", "five, from now on");
    }

    #[tokio::test(start_paused = true)]
    async fn clients_that_were_quiet_for_longest_leave_where_there_are_too_many() {
        let most = |in_all| Most {
            in_all,
            per_listener: BTreeMap::new(),
            per_ip: 9,
            per_ip_overrides: BTreeMap::new(),
        };
        let (limits, mut inside) = (ConnectionLimits::new(most(4)), Vec::new());
        let (client, node) = (("A", false, "10.0.0.1"), ("B", true, "10.0.0.2"));
        for who in [node, client, client, client] {
            assert_eq!(comes(&limits, &mut inside, who).await, "in");
            sleep(Duration::from_millis(1)).await;
        }
        inside[1].place.touch();
        let leave = |inside: &[ConnectionPermit]| -> Vec<usize> {
            (0..inside.len()).filter(|&n| inside[n].place.is_needed()).collect()
        };
        assert_eq!(comes(&limits, &mut inside, client).await, "waits");
        assert!(leave(&inside).is_empty(), "nobody leaves for a client");
        assert_eq!(comes(&limits, &mut inside, node).await, "in");
        assert_eq!(leave(&inside), [2], "one leaves for a node");
        for (in_all, expected, what) in [
            (4, &[2][..], "who is about to leave is not there any more"),
            (3, &[2, 3][..], "another one leaves for a lower limit"),
            (1, &[1, 2, 3][..], "nodes stay"),
        ] {
            limits.set(most(in_all));
            assert_eq!(leave(&inside), expected, "{what}");
        }
        inside.retain(|permit| !permit.place.is_needed());
        assert_eq!(limits.connections(), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn who_waits_is_let_in_when_somebody_leaves_or_the_limit_rises() {
        let one =
            Most { in_all: 1, per_listener: BTreeMap::new(), per_ip: 9, per_ip_overrides: BTreeMap::new() };
        let limits = ConnectionLimits::new(one.clone());
        let entrance = Entrance { listener: "A".into(), is_for_nodes: false };
        let (ip, hour): (IpAddr, _) = ("10.0.0.1".parse().unwrap(), Duration::from_secs(3600));
        let first = limits.admit(&entrance, ip).await.expect("a place");
        let leaves = async move {
            sleep(hour).await;
            drop(first);
        };
        let (second, ()) = tokio::join!(limits.admit(&entrance, ip), leaves);
        let rises = async {
            sleep(hour).await;
            limits.set(Most { in_all: 2, ..one });
        };
        let (third, ()) = tokio::join!(limits.admit(&entrance, ip), rises);
        assert!(second.is_some() && third.is_some());
        assert_eq!(limits.connections(), 2);
    }
}

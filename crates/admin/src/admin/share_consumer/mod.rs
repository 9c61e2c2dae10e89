//! A member of a share group (KIP-932) that acknowledges explicitly.
//!
//! It has no task: requests make progress only while one of its futures is polled. They stay in flight when that future is dropped,
//! because a closed connection would release the acquired records, and cost each of them a delivery attempt.

mod delivery;
pub(super) mod membership;
pub(super) mod session;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use tokio::time::{Instant, timeout, timeout_at};

pub use self::delivery::{Acknowledgement, Delivery};
use self::membership::{Identity, Membership, Routes};
use self::session::{Call, Results, Session};
use super::record::{BATCH_BYTES_MAX, StoredRecord};
use super::{AdminClient, AdminError};
use crate::env::Env;
use crate::env::clock::at_or_never;
use crate::schema::api::ShareFetchResponse;
use crate::types::{ErrorCode, NodeId, Offset, TopicPartition};

const RETRY_BACKOFF: Duration = Duration::from_millis(100);
/// The time between heartbeats while something fails, and the shortest interval that a coordinator can set.
const REFRESH_INTERVAL_MIN: Duration = Duration::from_millis(250);
/// A member that does not leave is removed when its session expires.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(2);

/// Acknowledgements that a broker has rejected or not confirmed. Their records may be delivered again.
pub struct FailedAcknowledgement {
    pub partition: TopicPartition,
    pub first_offset: Offset,
    pub count: u64,
    pub error: AdminError,
}

enum Event {
    Refreshed(Box<Membership>, Result<Routes, AdminError>),
    Responded(NodeId, Result<ShareFetchResponse, AdminError>),
}

pub struct ShareConsumer {
    /// For the sessions. The heartbeats have another client, so that they do not queue behind a fetch.
    client: Arc<AdminClient>,
    identity: Identity,
    /// `None` while a heartbeat is in flight.
    membership: Option<Box<Membership>>,
    refreshed_at: Instant,
    refresh_at: Instant,
    sessions: BTreeMap<NodeId, Session>,
    calls: FuturesUnordered<BoxFuture<'static, Event>>,
    results: Results,
    /// Since when the requests to each leader have failed. `None` stands for the membership.
    failing_since: BTreeMap<Option<NodeId>, Instant>,
    /// The leader that was last asked for records.
    last_leader: NodeId,
    buffer: Vec<u8>,
}

impl ShareConsumer {
    /// The consumer opens connections of its own with the login of `client`, and joins the group in its first [`ShareConsumer::poll`].
    pub fn new(env: &Env, client: &AdminClient, group: &str, topics: &[String]) -> ShareConsumer {
        let identity = Identity::new(env, group);
        ShareConsumer {
            client: Arc::new(client.sibling()),
            membership: Some(Box::new(Membership::new(client.sibling(), identity.clone(), topics.to_vec()))),
            identity,
            refreshed_at: Instant::now(),
            refresh_at: Instant::now(),
            sessions: BTreeMap::new(),
            calls: FuturesUnordered::new(),
            results: Results::default(),
            failing_since: BTreeMap::new(),
            last_leader: -1,
            buffer: Vec::new(),
        }
    }

    /// Sends the queued acknowledgements, and returns records as soon as a leader has some, or none after `wait`.
    ///
    /// All fetches in flight together ask for at most `max_records`, which Kafka 4.1 rounds up to whole batches. It fails if an error
    /// is not retriable, or has lasted for the client's timeout.
    pub async fn poll(&mut self, max_records: u32, wait: Duration) -> Result<Vec<Delivery>, AdminError> {
        let deadline = Instant::now() + wait;
        while self.results.deliveries.is_empty() {
            let now = Instant::now();
            self.start_refresh(now);
            self.start_fetches(now, max_records, wait);
            self.start_acknowledgements(false);
            let resumptions = self.sessions.values().filter_map(|it| it.resume_at).filter(|at| *at > now);
            let wake_at = resumptions.chain(self.membership.as_ref().map(|_| self.refresh_at)).min();
            tokio::select! {
                biased;
                Some(event) = self.calls.next() => self.apply(event)?,
                () = at_or_never(wake_at.map(|at| at.min(deadline)).or(Some(deadline))) => {}
            }
            if Instant::now() >= deadline {
                break;
            }
        }
        Ok(std::mem::take(&mut self.results.deliveries))
    }

    /// True if the last fetch from every leader has found nothing. An empty poll alone does not show that.
    pub fn is_idle(&self) -> bool {
        let mut assigned = self.sessions.values().filter(|it| !it.assigned.is_empty()).peekable();
        assigned.peek().is_some() && assigned.all(|it| it.is_idle)
    }

    /// Passes each remaining record of `delivery` and its delivery count to `decide`, and queues the acknowledgement that it returns.
    /// After `None`, the next call continues with the same record. Fails if a batch cannot be read.
    pub fn process(
        &mut self,
        delivery: &mut Delivery,
        decide: &mut dyn FnMut(&StoredRecord<'_>, i16) -> Option<Acknowledgement>,
    ) -> Result<(), AdminError> {
        let (leader, mut batches) = (delivery.session.0, Vec::new());
        let result = delivery.read(&mut self.buffer, BATCH_BYTES_MAX, &mut batches, decide);
        let session = self.sessions.get_mut(&leader).expect("the delivery is from this consumer");
        session.acknowledge(delivery, batches, &mut self.results);
        result.map_err(AdminError::Other)
    }

    /// Sends the queued acknowledgements, waits for all requests to the leaders, and returns the records that they have acquired.
    /// It starts no fetch.
    pub async fn drain(&mut self) -> Vec<Delivery> {
        self.settle(false).await;
        std::mem::take(&mut self.results.deliveries)
    }

    /// Sends the queued acknowledgements, releases all other records, and leaves the group. Take the failures afterwards.
    pub async fn close(&mut self) {
        self.settle(true).await;
        let leave = async {
            while self.membership.is_none() {
                _ = self.calls.next().await.map(|event| self.apply(event));
            }
            self.membership.as_mut()?.leave().await.ok()
        };
        _ = timeout(LEAVE_TIMEOUT, Box::pin(leave)).await;
    }

    /// The acknowledgements that have failed since the last call.
    pub fn take_failures(&mut self) -> Vec<FailedAcknowledgement> {
        std::mem::take(&mut self.results.failures)
    }

    fn timeout(&self) -> Duration {
        Duration::from_millis(self.client.timeout_ms().unsigned_abs().into())
    }

    /// Runs until no session has a request left. An error matters only to the acknowledgements that it fails.
    async fn settle(&mut self, ends_sessions: bool) {
        let deadline = Instant::now() + self.timeout();
        loop {
            self.start_acknowledgements(ends_sessions);
            if !self.sessions.values().any(Session::is_busy) {
                return;
            }
            let Ok(Some(event)) = timeout_at(deadline, self.calls.next()).await else { break };
            _ = self.apply(event);
        }
        if ends_sessions {
            let error = AdminError::from(ErrorCode::RequestTimedOut);
            self.sessions.values_mut().for_each(|it| it.end(&error, &mut self.results));
        }
    }

    fn start_refresh(&mut self, now: Instant) {
        let Some(mut membership) = self.membership.take_if(|_| self.refresh_at <= now) else { return };
        self.calls.push(Box::pin(async move {
            let routes = membership.refresh().await;
            Event::Refreshed(membership, routes)
        }));
    }

    /// Divides the records among the leaders, who take turns if there are too few for all.
    fn start_fetches(&mut self, now: Instant, max_records: u32, wait: Duration) {
        let mut available =
            max_records.saturating_sub(self.sessions.values().map(Session::requested_records).sum());
        let leaders = self.sessions.values().filter(|it| !it.assigned.is_empty()).count();
        let portion = max_records.div_ceil(u32::try_from(leaders.max(1)).unwrap_or(u32::MAX));
        let mut ready = Vec::from_iter(self.sessions.iter_mut().filter(|it| it.1.may_fetch(now)));
        ready.sort_by_key(|it| *it.0 <= self.last_leader);
        for (&leader, session) in ready {
            let records = portion.min(available);
            if records > 0 {
                self.calls
                    .push(responded(leader, session.fetch(&self.client, &self.identity, records, wait)));
                (available, self.last_leader) = (available - records, leader);
            }
        }
    }

    /// Sends the acknowledgements that no fetch has taken along, and ends the sessions that have no partitions left.
    fn start_acknowledgements(&mut self, ends_sessions: bool) {
        for (&leader, session) in self.sessions.iter_mut().filter(|it| it.1.is_open() && !it.1.is_busy()) {
            let is_held = self.results.deliveries.iter().any(|it| it.session.0 == leader);
            let is_final = ends_sessions || (session.assigned.is_empty() && !is_held);
            if is_final || session.has_pending() {
                self.calls.push(responded(
                    leader,
                    session.send_acknowledgements(&self.client, &self.identity, is_final),
                ));
            }
        }
    }

    fn apply(&mut self, event: Event) -> Result<(), AdminError> {
        let (peer, result) = match event {
            Event::Refreshed(membership, routes) => {
                self.refreshed_at = Instant::now();
                self.refresh_at = self.refreshed_at + membership.heartbeat_interval.max(REFRESH_INTERVAL_MIN);
                self.membership = Some(membership);
                (None, routes.and_then(|it| self.assign(it)))
            }
            Event::Responded(leader, response) => {
                let session = self.sessions.get_mut(&leader).filter(|it| it.is_busy());
                let result = session.map_or(Ok(()), |it| it.complete(response, &mut self.results));
                (Some(leader), result)
            }
        };
        let Err(error) = result else {
            self.failing_since.remove(&peer);
            return Ok(());
        };
        self.refresh_at = self.refresh_at.min(self.refreshed_at + REFRESH_INTERVAL_MIN);
        let since = *self.failing_since.entry(peer).or_insert_with(Instant::now);
        if error.is_transient() && since.elapsed() < self.timeout() { Ok(()) } else { Err(error) }
    }

    fn assign(&mut self, Routes { mut by_leader, problem }: Routes) -> Result<(), AdminError> {
        self.failing_since.retain(|peer, _| peer.is_none_or(|it| by_leader.contains_key(&it)));
        for leader in by_leader.keys() {
            self.sessions.entry(*leader).or_insert_with(|| Session::new(*leader));
        }
        for (leader, session) in &mut self.sessions {
            session.assigned = by_leader.remove(leader).unwrap_or_default();
        }
        problem.map_or(Ok(()), Err)
    }
}

fn responded(leader: NodeId, call: Call) -> BoxFuture<'static, Event> {
    Box::pin(call.map(move |response| Event::Responded(leader, response)))
}

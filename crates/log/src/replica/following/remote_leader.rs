//! Leaders in other processes: [`LeaderEndpoint`] over connections between brokers.
//!
//! Where a leader can be reached is looked up in the newest image at each call, so that a broker which has come back at
//! another place is found at once. A broker answers the calls of one connection in turn, and a fetch may wait; so every
//! loop that fetches has a connection of its own, and what must not wait for it goes by others.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use kafka_protocol::protocol::{Request, StrBytes};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::assignment::Endpoints;
use super::leader_endpoint::{
    Asked, BoundsAnswer, EndpointError, FollowerFetchAnswer, FollowerFetchRequest, LeaderEndpoint,
    ReplicaSynced, SyncedPartition,
};
use super::leader_messages as messages;
use crate::client::{Connection, ToBrokers};
use crate::env::net::BoxFuture;
use crate::replica::leading::predecessors::AskToGiveWay;
use crate::schema::messages::remote_log::{LocalStartRequest, LocalStartResponse};
use crate::schema::messages::replica_synced::ReplicaSyncedRequest;
use crate::types::{BrokerEpoch, ErrorCode, NodeId};

/// Fetch with ids of topics, the epoch of the follower's registration, and what diverges.
const FETCH_VERSION: i16 = 18;
/// ListOffsets; later versions bring nothing that replicas ask for.
const BOUNDS_VERSION: i16 = 9;
/// ReplicaSynced.
const SYNCED_VERSION: i16 = 0;
/// After a response to a sync notice, further notices on that connection ask for none for this long. The next one then shows whether the
/// connection still works.
const ONE_WAY_FOR: Duration = Duration::from_millis(100);
/// How long a broker may take to give way before it is asked by another connection.
const GIVE_WAY_MAX: Duration = Duration::from_secs(5);

/// Connections that fetch from one broker, at most: `num.replica.fetchers` counts up to here.
pub(super) const FETCH_LANES: [&str; 32] = [
    "replica-0",
    "replica-1",
    "replica-2",
    "replica-3",
    "replica-4",
    "replica-5",
    "replica-6",
    "replica-7",
    "replica-8",
    "replica-9",
    "replica-10",
    "replica-11",
    "replica-12",
    "replica-13",
    "replica-14",
    "replica-15",
    "replica-16",
    "replica-17",
    "replica-18",
    "replica-19",
    "replica-20",
    "replica-21",
    "replica-22",
    "replica-23",
    "replica-24",
    "replica-25",
    "replica-26",
    "replica-27",
    "replica-28",
    "replica-29",
    "replica-30",
    "replica-31",
];
/// For questions beside the fetches.
const ASK_LANE: &str = "replica-ask";
/// For news of syncs, which produces wait for.
const SYNCED_LANE: &str = "replica-synced";

/// Who fetches: this broker, as it names itself to leaders. Clones share the epoch.
#[derive(Clone, Debug)]
pub struct FollowerIdentity {
    /// Its id.
    pub node_id: NodeId,
    /// The epoch of its registration, -1 until it is registered. Whoever registers it sets it.
    pub broker_epoch: Arc<AtomicI64>,
    /// The cluster that it belongs to. A leader of another one refuses it.
    pub cluster_id: Arc<str>,
}

impl FollowerIdentity {
    pub(in crate::replica) fn epoch(&self) -> BrokerEpoch {
        self.broker_epoch.load(Ordering::Acquire)
    }
}

/// What the ways to all leaders share.
struct Ways {
    brokers: ToBrokers,
    me: FollowerIdentity,
    timeout: Duration,
}

/// The way to one leader, for one loop.
struct RemoteLeader {
    ways: Arc<Ways>,
    leader: NodeId,
    /// Also carries the loop's other requests. The loop fetches nothing while it waits for them, so the TLS and SASL handshakes of another
    /// connection would stall all of its partitions.
    lane: &'static str,
    /// The connection on which the leader has last accepted a sync notice, and when.
    confirmed: Mutex<Option<(Connection, Instant)>>,
}

/// Gives the ways to leaders, by `brokers`. `timeout` is `replica.socket.timeout.ms`: how long an answer may take, the wait
/// of a fetch included.
pub fn remote_endpoints(brokers: ToBrokers, me: FollowerIdentity, timeout: Duration) -> Endpoints {
    let ways = Arc::new(Ways { brokers, me, timeout });
    Box::new(move |leader, slot| {
        let lane = FETCH_LANES[slot as usize % FETCH_LANES.len()];
        Arc::new(RemoteLeader { ways: Arc::clone(&ways), leader, lane, confirmed: Mutex::default() })
            as Arc<dyn LeaderEndpoint>
    })
}

/// Has brokers give way to `me`, by `brokers`. One of an older release only says that it has heard this: it gives way when it hears of the
/// change itself.
pub fn ask_to_give_way(brokers: ToBrokers, me: FollowerIdentity) -> AskToGiveWay {
    Box::new(move |broker, replaced_at| {
        let request = ReplicaSyncedRequest {
            broker_id: me.node_id,
            broker_epoch: me.epoch(),
            replaced_at,
            ..ReplicaSyncedRequest::default()
        };
        let brokers = brokers.clone();
        Box::pin(async move {
            let deadline = Instant::now() + GIVE_WAY_MAX;
            let answered = brokers.call(broker, ASK_LANE, SYNCED_VERSION, &request, deadline).await;
            if let Err(why) = &answered {
                tracing::debug!("Broker {broker} has not confirmed that it stepped down: {why}");
            }
            match answered {
                // A broker that did not authorize the request may still be leading.
                Ok(response) => response.error_code != ErrorCode::ClusterAuthorizationFailed.code(),
                // A process that is gone leads nothing.
                Err(_) => brokers.refuses_connections(broker).await,
            }
        })
    })
}

impl RemoteLeader {
    async fn call<R: Request>(
        &self,
        lane: &'static str,
        version: i16,
        request: &R,
    ) -> Result<R::Response, EndpointError> {
        let deadline = Instant::now() + self.ways.timeout;
        let answered = self.ways.brokers.call(self.leader, lane, version, request, deadline).await;
        answered.map_err(|why| EndpointError(why.to_string()))
    }

    async fn tell(&self, partitions: &[SyncedPartition], end_wait: bool) -> Result<(), EndpointError> {
        let told = ReplicaSynced {
            node: self.ways.me.node_id,
            broker_epoch: self.ways.me.epoch(),
            partitions: partitions.to_vec(),
            end_wait,
        };
        let (request, brokers, now) = (messages::synced_request(&told), &self.ways.brokers, Instant::now());
        let confirmed = self.confirmed.lock().clone().filter(|(_, at)| now < *at + ONE_WAY_FOR);
        if confirmed
            .is_some_and(|(connection, _)| brokers.try_send_one_way(&connection, SYNCED_VERSION, &request))
        {
            return Ok(());
        }
        let called = brokers.call_and_keep(
            self.leader,
            SYNCED_LANE,
            SYNCED_VERSION,
            &request,
            now + self.ways.timeout,
        );
        let (response, connection) = called.await.map_err(|why| EndpointError(why.to_string()))?;
        *self.confirmed.lock() = (response.error_code == 0).then(|| (connection, Instant::now()));
        match response.error_code {
            0 => Ok(()),
            code => Err(EndpointError(ErrorCode::from_answer(code).to_string())),
        }
    }
}

impl LeaderEndpoint for RemoteLeader {
    fn fetch<'a>(
        &'a self,
        request: &'a FollowerFetchRequest,
    ) -> BoxFuture<'a, Result<FollowerFetchAnswer, EndpointError>> {
        Box::pin(async move {
            let me = &self.ways.me;
            let request = messages::fetch_request(me.node_id, me.epoch(), request)
                .with_cluster_id(Some(StrBytes::from_string(me.cluster_id.as_ref().to_owned())));
            Ok(messages::fetch_answer(self.call(self.lane, FETCH_VERSION, &request).await?))
        })
    }

    fn bounds<'a>(&'a self, asked: &'a [Asked]) -> BoxFuture<'a, Result<Vec<BoundsAnswer>, EndpointError>> {
        Box::pin(async move {
            let [first, last] = messages::bounds_requests(self.ways.me.node_id, asked);
            // The log start is requested last, so that retention has the least time to move it before the next fetch.
            let last = self.call(self.lane, BOUNDS_VERSION, &last).await?;
            let first = self.call(self.lane, BOUNDS_VERSION, &first).await?;
            Ok(messages::bounds_answer(asked, &[first, last]))
        })
    }

    fn local_start(
        &self,
        request: LocalStartRequest,
    ) -> BoxFuture<'_, Result<LocalStartResponse, EndpointError>> {
        Box::pin(async move {
            let response = self.call(self.lane, 0, &request).await?;
            match response.error_code {
                0 => Ok(response),
                // The leader is checking its remote segments, and the fetcher waits for that.
                code if code == ErrorCode::OffsetNotAvailable.code() => Ok(response),
                code => Err(EndpointError(ErrorCode::from_answer(code).to_string())),
            }
        })
    }

    fn synced<'a>(&'a self, partitions: &'a [SyncedPartition]) -> BoxFuture<'a, Result<(), EndpointError>> {
        Box::pin(self.tell(partitions, false))
    }

    fn end_wait(&self) -> BoxFuture<'_, Result<(), EndpointError>> {
        Box::pin(self.tell(&[], true))
    }
}

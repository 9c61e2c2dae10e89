//! One of the two clusters of a verification, reached directly or through the brokers that have its credentials.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::future::join_all;
use kafka_protocol::protocol::{Decodable, Request};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::admin::failover::at_any_broker;
use crate::admin::leaders::partition_error;
use crate::admin::requests::{self, ListedOffsets};
pub(in crate::admin::mirrors) use crate::admin::requests::{ListedTopic, Listing, OffsetQuery};
use crate::admin::{AdminClient, AdminError, KafkaError, Target};
use crate::client::Retry;
use crate::schema::api::{ApiVersionsRequest, ApiVersionsResponse};
use crate::schema::messages::mirror::{MirrorResponse, ReadMirrorSourceRequest};
use crate::schema::mirror::omit_copies_of;
use crate::types::{ErrorCode, Ms, NodeId, Offset, TopicPartition};
use crate::wire::guard;

/// A broker serves the requests of a connection in turn, so each source broker gets one of these connections to a relaying broker.
const RELAY_CONNECTIONS: usize = 8;
/// Longer than a relaying broker waits for the source.
const CALL_TIMEOUT: Duration = Duration::from_secs(17);
/// Covers the replacement of a leader or a coordinator.
const RETRY_TIMEOUT: Duration = Duration::from_secs(15);
const REFRESH_INTERVAL: Duration = Duration::from_millis(200);
const PARTITIONS_PER_REQUEST: usize = 10_000;
const NO_LEADER: NodeId = -1;

pub(in crate::admin::mirrors) struct Site {
    clients: Vec<AdminClient>,
    relay: Option<Relay>,
    /// For a source, the id of the mirror's own cluster. What the source has copied from there is not the mirror's to copy.
    pub(super) mirrored_by: Option<String>,
    /// By topic and partition.
    leaders: Mutex<BTreeMap<String, Vec<Option<NodeId>>>>,
    /// The topics whose leaders are in doubt.
    stale: Mutex<BTreeSet<String>>,
    refreshed_at: tokio::sync::Mutex<Option<Instant>>,
}

struct Relay {
    mirror: String,
    brokers: Vec<NodeId>,
    /// Moves the connections on to the next brokers after one has failed.
    failures: AtomicUsize,
    versions: Mutex<BTreeMap<Target, ApiVersionsResponse>>,
}

impl Site {
    /// Opens connections of its own, so that long fetches delay no other request of `client`.
    pub(in crate::admin::mirrors) fn direct(client: &AdminClient) -> Site {
        Site::new(vec![client.sibling()], None)
    }

    /// The source of `mirror`, through `brokers` of the cluster of `client`.
    pub(in crate::admin::mirrors) fn relayed(
        client: &AdminClient,
        mirror: &str,
        brokers: Vec<NodeId>,
    ) -> Site {
        assert!(!brokers.is_empty());
        let relay = Relay {
            mirror: mirror.to_owned(),
            brokers,
            failures: AtomicUsize::new(0),
            versions: Mutex::default(),
        };
        Site::new((0..RELAY_CONNECTIONS).map(|_| client.sibling()).collect(), Some(relay))
    }

    fn new(clients: Vec<AdminClient>, relay: Option<Relay>) -> Site {
        Site {
            clients,
            relay,
            mirrored_by: None,
            leaders: Mutex::default(),
            stale: Mutex::default(),
            refreshed_at: Default::default(),
        }
    }

    /// The newest of `versions` that the broker supports.
    pub(super) async fn version<R: Request>(
        &self,
        target: Target,
        versions: RangeInclusive<i16>,
    ) -> Result<i16, AdminError> {
        let Some(relay) = &self.relay else {
            return Box::pin(self.clients[0].version::<R>(target, versions)).await;
        };
        if !relay.versions.lock().contains_key(&target) {
            let listed = self.relay_call::<ApiVersionsRequest>(relay, target, 3, Bytes::new()).await?;
            relay.versions.lock().insert(target, listed);
        }
        let known = relay.versions.lock();
        let api = known[&target].api_keys.iter().find(|it| it.api_key == R::KEY);
        let newest =
            api.map(|it| (it.max_version.min(*versions.end()), it.min_version.max(*versions.start())));
        newest.filter(|(newest, oldest)| newest >= oldest).map(|it| it.0).ok_or_else(|| {
            let why = format!("The source does not support API {} in versions {versions:?}", R::KEY);
            KafkaError::new(ErrorCode::UnsupportedVersion, why).into()
        })
    }

    /// Sends `request` once.
    pub(super) async fn call<R: Request>(
        &self,
        target: Target,
        versions: RangeInclusive<i16>,
        request: &R,
    ) -> Result<R::Response, AdminError> {
        let client = &self.clients[0];
        let Some(relay) = &self.relay else {
            let call = || client.call(target, versions.clone(), request);
            return match target {
                Target::Any => in_time(Box::pin(at_any_broker(client, call))).await,
                Target::Broker(NO_LEADER) => Err(ErrorCode::LeaderNotAvailable.into()),
                Target::Broker(_) => in_time(Box::pin(call())).await,
            };
        };
        if target == Target::Broker(NO_LEADER) {
            return Err(ErrorCode::LeaderNotAvailable.into());
        }
        let (version, mut body) = (self.version::<R>(target, versions).await?, BytesMut::new());
        request.encode(&mut body, version).map_err(|error| AdminError::Other(error.to_string()))?;
        self.relay_call::<R>(relay, target, version, body.freeze()).await
    }

    /// Sends a private RPC to a broker of a cluster that is reached directly.
    pub(super) async fn call_private<R: Request<Response = MirrorResponse>>(
        &self,
        broker: NodeId,
        request: &R,
    ) -> Result<MirrorResponse, AdminError> {
        assert!(self.relay.is_none());
        if broker == NO_LEADER {
            return Err(ErrorCode::LeaderNotAvailable.into());
        }
        in_time(Box::pin(self.clients[0].call_private(Target::Broker(broker), request))).await
    }

    async fn relay_call<R: Request>(
        &self,
        relay: &Relay,
        target: Target,
        api_version: i16,
        body: Bytes,
    ) -> Result<R::Response, AdminError> {
        let broker = if let Target::Broker(id) = target { id } else { -1 };
        let (lane, failures) =
            (broker.unsigned_abs() as usize % RELAY_CONNECTIONS, relay.failures.load(Ordering::Relaxed));
        let through = Target::Broker(relay.brokers[(lane + failures) % relay.brokers.len()]);
        let request = ReadMirrorSourceRequest {
            mirror: relay.mirror.clone(),
            broker,
            api_key: R::KEY,
            api_version,
            body,
        };
        let response = in_time(Box::pin(self.clients[lane].call_private(through, &request))).await;
        let response = response
            .and_then(|it| Ok(KafkaError::check(it.error_code, Some(&it.error_message)).map(|()| it.json)?));
        let mut body = response.inspect_err(|_| relay.failures.store(failures + 1, Ordering::Relaxed))?;
        let malformed = |why: String| AdminError::Other(format!("The source's response is malformed: {why}"));
        guard::check_response(R::KEY, api_version, &body, &guard::Limits::default())
            .map_err(|error| malformed(error.to_string()))?;
        Decodable::decode(&mut body, api_version).map_err(|error| malformed(error.to_string()))
    }

    /// Lists the named topics or all of them, and remembers their leaders.
    pub(in crate::admin::mirrors) async fn list(
        &self,
        names: Option<&[String]>,
    ) -> Result<Listing, AdminError> {
        let mut retry = self.retry();
        loop {
            match self.list_once(names).await {
                Ok(listing) => return Ok(listing),
                Err(error) => error.await_retry(&mut retry).await?,
            }
        }
    }

    async fn list_once(&self, names: Option<&[String]>) -> Result<Listing, AdminError> {
        let mut request = requests::metadata(names).with_include_topic_authorized_operations(true);
        if let Some(cluster_id) = self.mirrored_by.as_ref().filter(|_| names.is_none()) {
            request.unknown_tagged_fields = omit_copies_of(cluster_id);
        }
        let listing = Listing::new(self.call(Target::Any, 9..=12, &request).await?);
        if listing.brokers.is_empty() {
            return Err(AdminError::Unreachable("The cluster lists no brokers".to_owned()));
        }
        let leaders = |name: &String| listing.get(name).map(|it| it.leaders.clone()).unwrap_or_default();
        self.leaders.lock().extend(listing.topics.keys().map(|name| (name.clone(), leaders(name))));
        Ok(listing)
    }

    /// Paces the attempts of one request.
    pub(super) fn retry(&self) -> Retry {
        self.retry_for(RETRY_TIMEOUT)
    }

    pub(super) fn retry_for(&self, limit: Duration) -> Retry {
        self.clients[0].retry(limit)
    }

    /// A request to the result fails with `LEADER_NOT_AVAILABLE` if the partition has no leader.
    pub(super) fn leader(&self, partition: &TopicPartition) -> NodeId {
        let leaders = self.leaders.lock();
        let leader = leaders.get(&*partition.topic).and_then(|it| it.get(partition.partition as usize));
        leader.copied().flatten().unwrap_or(NO_LEADER)
    }

    /// Looks the leaders of these partitions up again. Concurrent callers share one request. A failure shows in their next attempt.
    pub(super) async fn refresh(&self, partitions: &[&TopicPartition]) {
        self.stale.lock().extend(partitions.iter().map(|it| it.topic.to_string()));
        let mut refreshed_at = self.refreshed_at.lock().await;
        if refreshed_at.is_none_or(|at| at.elapsed() >= REFRESH_INTERVAL) {
            let names = Vec::from_iter(std::mem::take(&mut *self.stale.lock()));
            drop(Box::pin(self.list_once(Some(&names))).await);
            *refreshed_at = Some(Instant::now());
        }
    }

    /// Returns a result for each query. All must be of one kind.
    pub(in crate::admin::mirrors) async fn offsets(
        &self,
        queries: &[(&TopicPartition, OffsetQuery)],
    ) -> Vec<Result<Offset, AdminError>> {
        self.records(queries).await.into_iter().map(|it| it.map(|(offset, _)| offset)).collect()
    }

    /// [`Site::offsets`], with the timestamps.
    pub(super) async fn records(
        &self,
        queries: &[(&TopicPartition, OffsetQuery)],
    ) -> Vec<Result<(Offset, Ms), AdminError>> {
        let omitted =
            || KafkaError::new(ErrorCode::LeaderNotAvailable, "The leader returned no offset").into();
        let mut results: Vec<_> = queries.iter().map(|_| Err(omitted())).collect();
        let (mut pending, mut retry) = (Vec::from_iter(0..queries.len()), self.retry());
        loop {
            let mut by_leader = BTreeMap::<NodeId, Vec<usize>>::new();
            pending.iter().for_each(|at| by_leader.entry(self.leader(queries[*at].0)).or_default().push(*at));
            let mut calls = Vec::new();
            for (leader, led) in &by_leader {
                calls.extend(
                    led.chunks(PARTITIONS_PER_REQUEST).map(|it| self.offsets_at(*leader, queries, it)),
                );
            }
            for (at, result) in join_all(calls).await.into_iter().flatten() {
                results[at] = result;
            }
            pending.retain(|at| results[*at].as_ref().is_err_and(AdminError::is_retriable));
            if pending.is_empty() || omitted().await_retry(&mut retry).await.is_err() {
                return results;
            }
            let failed: Vec<_> = pending.iter().map(|at| queries[*at].0).collect();
            self.refresh(&failed).await;
        }
    }

    pub(in crate::admin::mirrors) async fn offset(
        &self,
        partition: &TopicPartition,
        query: OffsetQuery,
    ) -> Result<Offset, AdminError> {
        Box::pin(self.offsets(&[(partition, query)])).await.remove(0)
    }

    async fn offsets_at(
        &self,
        leader: NodeId,
        queries: &[(&TopicPartition, OffsetQuery)],
        led: &[usize],
    ) -> Vec<(usize, Result<(Offset, Ms), AdminError>)> {
        let request = requests::list_offsets(led.iter().map(|at| (queries[*at].0.into(), queries[*at].1)));
        let listed = Box::pin(self.call(Target::Broker(leader), queries[led[0]].1.versions(), &request))
            .await
            .map(|it| ListedOffsets::new([it]));
        let result = |(partition, query): (&TopicPartition, OffsetQuery)| {
            let found = listed.as_ref().map_err(Clone::clone)?.record(partition.into(), query);
            found.map_err(|code| partition_error(partition, code, None))
        };
        led.iter().map(|at| (*at, result(queries[*at]))).collect()
    }
}

async fn in_time<T>(call: impl Future<Output = Result<T, AdminError>>) -> Result<T, AdminError> {
    requests::in_time(CALL_TIMEOUT, "A broker", call).await
}

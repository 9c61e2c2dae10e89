//! DescribeNodeActivity: the counters behind the console's charts, and the connected clients. A private RPC.

use std::sync::Arc;

use tokio::time::Instant;

use crate::api::stats::{Phase, RequestKind, RequestStats};
use crate::api::{Api, Broker, ConnectionInfo, On, RequestContext};
use crate::replica::Traffic;
use crate::schema::messages::describe_node_activity::{
    ConnectedClient, DescribeNodeActivityRequest, DescribeNodeActivityResponse, LatencyBucket, RemoteSize,
};
use crate::security::acl::{Operation, Resource};
use crate::telemetry::text::shortened;
use crate::types::{ErrorCode, Ms};

/// The most clients in one response.
const CLIENTS_MAX: usize = 10_000;
const PRINCIPAL_BYTES_MAX: usize = 1024;

/// Key 10027.
pub(crate) struct DescribeNodeActivity;

impl Api for DescribeNodeActivity {
    type Request = DescribeNodeActivityRequest;
    type Response = DescribeNodeActivityResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const ON: On = On::Broker;
    const DESCRIBES: bool = true;

    async fn handle(
        cx: &RequestContext,
        request: DescribeNodeActivityRequest,
    ) -> DescribeNodeActivityResponse {
        let failed = |error: ErrorCode| DescribeNodeActivityResponse {
            error_code: error.code(),
            ..Default::default()
        };
        if !cx.authorize(Operation::Describe, Resource::Cluster) {
            return failed(ErrorCode::ClusterAuthorizationFailed);
        }
        let (broker, stats) =
            (Arc::clone(&cx.broker), cx.connection.stats.as_ref().map(|it| Arc::clone(&it.node)));
        let describe = move || {
            let mut response = traffic(&broker);
            if request.with_remote_sizes {
                response.remote_sizes = remote_sizes(&broker, &request.topic);
            }
            if let Some(stats) = stats {
                add_requests(&mut response, &stats);
                add_clients(&mut response, &stats, &request);
            }
            response
        };
        match cx.broker.tasks.run_blocking(describe).await {
            Some(response) => cx.listed(response),
            None => failed(ErrorCode::BrokerNotAvailable),
        }
    }
}

fn traffic(broker: &Broker) -> DescribeNodeActivityResponse {
    let (totals, _) = broker.replicas.stats().traffic();
    DescribeNodeActivityResponse {
        taken_at: broker.clock.now(),
        bytes_in: totals[Traffic::BytesIn as usize].cast_signed(),
        bytes_out: totals[Traffic::BytesOut as usize].cast_signed(),
        records_in: totals[Traffic::MessagesIn as usize].cast_signed(),
        ..Default::default()
    }
}

/// As with DescribeLogDirs, Describe on the cluster reveals the names and sizes of all partitions.
fn remote_sizes(broker: &Broker, topic: &str) -> Vec<RemoteSize> {
    let topics = if topic.is_empty() {
        broker.replicas.topics()
    } else {
        Vec::from_iter(broker.replicas.topic(topic))
    };
    let mut sizes = Vec::new();
    for topic in topics {
        sizes.extend(topic.iter().filter_map(|partition| {
            let bytes = partition.remote_bytes()?.cast_signed();
            let size = RemoteSize { topic: Arc::clone(&topic.name), partition: partition.index(), bytes };
            partition.status()?.is_leader.then_some(size)
        }));
    }
    sizes
}

fn add_requests(response: &mut DescribeNodeActivityResponse, stats: &RequestStats) {
    let requests = stats.requests();
    let of = |kind: RequestKind| {
        let Some(counts) = requests.get(&kind) else { return (0, Vec::new()) };
        let bucket = |(bound, count): (u64, u64)| LatencyBucket {
            upper_bound_us: bound.cast_signed(),
            count: count.cast_signed(),
        };
        let latency = counts.phases[Phase::Total as usize].used_buckets().map(bucket).collect();
        (counts.by_version.iter().sum::<u64>().cast_signed(), latency)
    };
    response.is_monitored = true;
    (response.produce_requests, response.produce_latency) = of(RequestKind::PRODUCE);
    (response.fetch_requests, response.fetch_latency) = of(RequestKind::FETCH_CONSUMER);
    response.connections = stats.connections().values().sum::<u64>().cast_signed();
    let mut lag = stats.lag.lock();
    lag.read_at = Some(Instant::now());
    (response.lag_records, response.lag_seconds_max) = (lag.records, lag.seconds_max);
}

fn add_clients(
    response: &mut DescribeNodeActivityResponse,
    stats: &RequestStats,
    request: &DescribeNodeActivityRequest,
) {
    let Ok(clients_max @ 1..) = usize::try_from(request.clients_max) else { return };
    let (filter, now) = (request.client_filter.to_lowercase(), response.taken_at);
    let matches = |it: &ConnectedClient| {
        let texts = [
            &it.principal,
            &it.address,
            &it.listener,
            &it.client_id,
            &it.software_name,
            &it.software_version,
        ];
        texts.iter().any(|text| text.to_lowercase().contains(&filter))
    };
    for client in stats.open_connections().filter_map(|it| describe(it.current(), now)).filter(matches) {
        response.matching_clients += 1;
        if response.clients.len() < clients_max.min(CLIENTS_MAX) {
            response.clients.push(client);
        }
    }
}

/// Returns `None` for a client that has yet to log in, because it has no principal.
fn describe(connection: &ConnectionInfo, now: Ms) -> Option<ConnectedClient> {
    let has_principal = connection.session.is_none() || connection.authenticated.get().is_some();
    let stats = connection.stats.as_ref().filter(|_| has_principal)?;
    let (name, version) = connection.software.lock().clone().unwrap_or_default();
    let (mut peer, is_console) = (connection.peer, connection.is_console_user);
    peer.set_ip(peer.ip().to_canonical());
    Some(ConnectedClient {
        principal: shortened(connection.principal().text(), PRINCIPAL_BYTES_MAX).into_owned(),
        address: if is_console { peer.ip().to_string() } else { peer.to_string() },
        listener: if is_console { "console".to_owned() } else { connection.listener.name.to_string() },
        client_id: stats.client_id().to_owned(),
        software_name: name.to_string(),
        software_version: version.to_string(),
        connected_at: now - stats.opened.elapsed().as_millis() as Ms,
    })
}

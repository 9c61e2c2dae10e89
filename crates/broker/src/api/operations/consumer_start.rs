//! ConsumerStart: where a client began to read partitions, and where their logs start. A private RPC between brokers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use sha2::{Digest as _, Sha256};
use tokio::time::{Instant, timeout_at};

use crate::api::{Api, Broker, On, RequestContext};
use crate::coordinator::group::control::positions::{Starts, Survey, SurveyedPartition};
use crate::schema::api::ListOffsetsRequest;
use crate::schema::api::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use crate::schema::messages::consumer_start::{
    ConsumerStartRequest, ConsumerStartResponse, StartQuery, StartResult,
};
use crate::schema::text;
use crate::types::{CollectBTree, Ms, NodeId, TopicId};

const LEADER_TIMEOUT: Duration = Duration::from_secs(3);
const LANE: &str = "consumer start";
const LIST_OFFSETS_VERSION: i16 = 7;
const EARLIEST_TIMESTAMP: i64 = -2;

/// Key 10029.
pub(crate) struct ConsumerStart;

impl Api for ConsumerStart {
    type Request = ConsumerStartRequest;
    type Response = ConsumerStartResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const ON: On = On::InterBroker;

    async fn handle(cx: &RequestContext, request: ConsumerStartRequest) -> ConsumerStartResponse {
        ConsumerStartResponse { error_code: 0, partitions: describe(&cx.broker, request).await }
    }
}

/// Identifies a client at both its coordinator and its leaders. `host` has the form of a member's host, such as `/127.0.0.1`.
pub(in crate::api) fn client_hash(client_id: &str, host: &str) -> i64 {
    let digest = Sha256::new().chain_update(client_id).chain_update(host).finalize();
    i64::from_be_bytes(std::array::from_fn(|at| digest[at]))
}

async fn describe(broker: &Broker, request: ConsumerStartRequest) -> Vec<StartResult> {
    let (replicas, ConsumerStartRequest { active_ms, partitions }) = (Arc::clone(&broker.replicas), request);
    let describe = move |query: StartQuery| {
        let partition = replicas.topic_by_id(TopicId(query.topic_id))?.partition(query.partition).ok()?;
        let status = partition.status().filter(|status| status.is_leader)?;
        let client_start = partition.lowest_offset_lookup(query.client, active_ms).filter(|_| active_ms >= 0);
        Some(StartResult {
            log_start_offset: status.log_start_offset,
            high_watermark: status.high_watermark,
            client_start_offset: client_start.unwrap_or(-1),
        })
    };
    let describe_all =
        move || partitions.into_iter().map(describe).map(Option::unwrap_or_default).collect::<Vec<_>>();
    broker.tasks.run_blocking(describe_all).await.unwrap_or_default()
}

/// Asks the leaders about a survey that was requested at `began`. The result lacks the partitions whose leader does not respond.
pub(super) async fn find_starts(broker: &Broker, survey: &Survey, began: Instant) -> Starts {
    let mut by_leader: BTreeMap<NodeId, Vec<&SurveyedPartition>> = BTreeMap::new();
    for partition in &survey.partitions {
        by_leader.entry(partition.leader).or_default().push(partition);
    }
    let deadline = Instant::now() + LEADER_TIMEOUT;
    // The period must reach back to the first join, however long the request takes.
    let active_ms = survey.active_ms.map_or(-1, |ms| ms + (deadline - began).as_millis() as Ms);
    let mut calls = Vec::new();
    for (leader, partitions) in &by_leader {
        calls.push(ask_leader(broker, *leader, partitions, active_ms, deadline));
    }
    let results = join_all(calls).await;
    let found =
        by_leader.values().zip(results).flat_map(|(partitions, results)| partitions.iter().zip(results));
    found
        .filter(|(_, result)| result.log_start_offset >= 0)
        .map(|(it, result)| (it.key(), result))
        .collect_btree()
}

async fn ask_leader(
    broker: &Broker,
    leader: NodeId,
    partitions: &[&SurveyedPartition],
    active_ms: Ms,
    deadline: Instant,
) -> Vec<StartResult> {
    let mut request = ConsumerStartRequest { active_ms, partitions: Vec::new() };
    for it in partitions {
        let client = it.owner.as_ref().map_or(0, |(client_id, host)| client_hash(client_id, host));
        request.partitions.push(StartQuery { topic_id: it.topic_id.0, partition: it.index, client });
    }
    if leader == broker.config.node_id {
        return timeout_at(deadline, describe(broker, request)).await.unwrap_or_default();
    }
    if let Ok(response) = broker.brokers.call(leader, LANE, 0, &request, deadline).await {
        return response.partitions;
    }
    // A release without ConsumerStart closes the connection, but can report the log start offsets.
    let request = log_starts_request(broker.config.node_id, partitions);
    let response = broker.brokers.call(leader, LANE, LIST_OFFSETS_VERSION, &request, deadline).await;
    let results = response.into_iter().flat_map(|it| it.topics).flat_map(|it| it.partitions);
    results.map(|it| StartResult { log_start_offset: it.offset, ..StartResult::default() }).collect()
}

fn log_starts_request(sender: NodeId, partitions: &[&SurveyedPartition]) -> ListOffsetsRequest {
    let topics = partitions.chunk_by(|a, b| a.topic_id == b.topic_id).map(|of_topic| {
        let partitions = of_topic.iter().map(|it| ListOffsetsPartition {
            partition_index: it.index,
            current_leader_epoch: -1,
            timestamp: EARLIEST_TIMESTAMP,
        });
        ListOffsetsTopic { name: text(&of_topic[0].topic).into(), partitions: partitions.collect() }
    });
    ListOffsetsRequest { replica_id: sender.into(), topics: topics.collect(), ..Default::default() }
}

//! The requests to the leaders of the partitions that are being restored.

use std::collections::BTreeMap;

use futures_util::future::join_all;

use super::PlannedTopic;
use crate::admin::{AdminClient, AdminError, KafkaError, Target};
use crate::backup::format::PartitionPoint;
use crate::schema::messages::restore::{LogPiece, RESTORE_LOGS_MAX, RestoreLogsRequest, RestoredLog};
use crate::types::{CollectBTree, ErrorCode, NodeId, PartitionIndex, TopicId};

/// A topic of the plan that exists in the cluster.
#[derive(Clone, Copy)]
pub(super) struct Topic<'a> {
    pub(super) planned: &'a PlannedTopic,
    pub(super) id: TopicId,
}

#[derive(Clone, Copy)]
pub(super) struct Partition<'a> {
    pub(super) topic: Topic<'a>,
    pub(super) index: PartitionIndex,
    pub(super) point: &'a PartitionPoint,
}

/// A partition's leader, and what it reports.
pub(super) type Position = Result<(NodeId, RestoredLog), AdminError>;

impl<'a> Topic<'a> {
    pub(super) fn partitions(self) -> impl Iterator<Item = Partition<'a>> {
        let points = self.planned.stored().partitions.iter();
        points.zip(0..).map(move |(point, index)| Partition { topic: self, index, point })
    }
}

impl Partition<'_> {
    /// A piece without batches.
    pub(super) fn piece(&self) -> LogPiece {
        let (topic_id, log_start) = (self.topic.id.0, self.point.start);
        LogPiece { topic_id, partition: self.index, log_start, ..LogPiece::default() }
    }
}

/// Returns a result for each of `logs`.
pub(super) async fn send(
    client: &AdminClient,
    leader: NodeId,
    logs: Vec<LogPiece>,
) -> Vec<Result<RestoredLog, AdminError>> {
    let (count, request) = (logs.len(), RestoreLogsRequest { timeout_ms: client.timeout_ms(), logs });
    let response =
        Box::pin(client.call_private(Target::Broker(leader), &request)).await.and_then(|response| {
            KafkaError::check(response.error_code, None)?;
            let incomplete =
                || AdminError::Other(format!("The response of broker {leader} omits partitions"));
            (response.logs.len() == count).then_some(response.logs).ok_or_else(incomplete)
        });
    let checked = |log: RestoredLog| match KafkaError::check(log.error_code, Some(&log.error_message)) {
        // A new leader lacks batches that were not committed yet. The next pass sends them again.
        Err(error) if error.code == ErrorCode::OffsetOutOfRange => {
            Err(KafkaError { code: ErrorCode::NotLeaderOrFollower, ..error }.into())
        }
        result => result.map(|()| log).map_err(AdminError::from),
    };
    match response {
        Ok(logs) => logs.into_iter().map(checked).collect(),
        Err(error) => vec![Err(error); count],
    }
}

/// The committed position of every partition, by topic. It also has the leaders carry out their step of sealing.
pub(super) async fn survey(client: &AdminClient, topics: &[Topic<'_>]) -> Vec<Vec<Position>> {
    let names: Vec<String> = topics.iter().map(|it| it.planned.name.clone()).collect();
    let mut positions = Vec::new();
    let mut by_leader: BTreeMap<NodeId, Vec<_>> = BTreeMap::new();
    let metadata = Box::pin(client.metadata(Some(&names))).await;
    let listed = metadata.iter().flat_map(|it| &it.topics);
    let listed: BTreeMap<_, _> = listed.map(|it| (TopicId(it.topic_id), it)).collect_btree();
    for (at, topic) in topics.iter().enumerate() {
        let found = listed.get(&topic.id);
        let error = match (&metadata, found) {
            (Err(error), _) => error.clone(),
            (Ok(_), None) => KafkaError::new(ErrorCode::UnknownTopicId, "the topic was deleted").into(),
            (Ok(_), Some(_)) => ErrorCode::LeaderNotAvailable.into(),
        };
        positions.push(vec![Err(error); topic.planned.partitions]);
        let leaders =
            found.iter().flat_map(|it| &it.partitions).map(|it| (it.partition_index, it.leader_id.0));
        let leaders: BTreeMap<_, _> = leaders.collect_btree();
        for (index, partition) in topic.partitions().enumerate() {
            if let Some(leader) = leaders.get(&partition.index).filter(|it| **it >= 0) {
                by_leader.entry(*leader).or_default().push(((at, index), partition.piece()));
            }
        }
    }
    let mut calls = Vec::new();
    for (leader, pieces) in &by_leader {
        calls.push(survey_leader(client, *leader, pieces));
    }
    for ((at, index), position) in join_all(calls).await.into_iter().flatten() {
        positions[at][index] = position;
    }
    positions
}

async fn survey_leader(
    client: &AdminClient,
    leader: NodeId,
    pieces: &[((usize, usize), LogPiece)],
) -> Vec<((usize, usize), Position)> {
    let mut positions = Vec::new();
    for part in pieces.chunks(RESTORE_LOGS_MAX) {
        let (places, logs): (Vec<_>, Vec<_>) = part.iter().cloned().unzip();
        let results = send(client, leader, logs).await;
        positions.extend(places.into_iter().zip(results.into_iter().map(|it| it.map(|log| (leader, log)))));
    }
    positions
}

//! Inspects transactions and producers, and aborts transactions.

use std::collections::BTreeSet;

use super::items::{Partition, PartitionResults, TopicPartitions, at_leaders, has_code, item_error, only};
use super::{AdminClient, AdminError, CoordinatorKind, KafkaError, Target, mirrors, topics};
use crate::config::internal_topics::TRANSACTION_STATE;
use crate::schema::api::describe_producers_request::TopicRequest;
use crate::schema::api::describe_producers_response::ProducerState;
use crate::schema::api::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use crate::schema::api::{
    DescribeProducersRequest, DescribeTransactionsRequest, InitProducerIdRequest, ListTransactionsRequest,
    WriteTxnMarkersRequest,
};
use crate::schema::mirror::{MirrorQuery, TopicState};
use crate::schema::text;
use crate::types::{CollectBTree, ErrorCode, NodeId};

pub struct TransactionListing {
    pub id: String,
    pub coordinator: NodeId,
    pub producer_id: i64,
    pub state: String,
}

pub struct Transaction {
    pub coordinator: NodeId,
    pub producer_id: i64,
    pub producer_epoch: i16,
    pub state: String,
    pub timeout_ms: i32,
    pub start_time_ms: Option<i64>,
    pub partitions: TopicPartitions,
}

/// The transactional ids of all coordinators, in order. An empty filter matches everything.
pub async fn list(
    client: &AdminClient,
    states: &[String],
    producer_ids: &[i64],
) -> Result<Vec<TransactionListing>, AdminError> {
    let attempts = client.retrying(async || {
        let mut listed = Vec::new();
        for coordinator in client.broker_ids().await? {
            listed.extend(list_at(client, coordinator, states, producer_ids).await?);
        }
        listed.sort_by(|a, b| a.id.cmp(&b.id));
        Ok(listed)
    });
    attempts.await
}

/// The transactional ids of one coordinator. It is not retried.
pub async fn list_at(
    client: &AdminClient,
    coordinator: NodeId,
    states: &[String],
    producer_ids: &[i64],
) -> Result<Vec<TransactionListing>, AdminError> {
    let request = ListTransactionsRequest::default()
        .with_state_filters(states.iter().map(|it| text(it)).collect())
        .with_producer_id_filters(producer_ids.iter().map(|id| (*id).into()).collect());
    let response = client.call(Target::Broker(coordinator), 0..=1, &request).await?;
    KafkaError::check(response.error_code, None)?;
    if let Some(state) = response.unknown_state_filters.first() {
        return Err(AdminError::Usage(format!(
            "Invalid transaction state {state}: use Empty, Ongoing, PrepareCommit, PrepareAbort, CompleteCommit or CompleteAbort"
        )));
    }
    let listed = response.transaction_states.iter().map(|it| TransactionListing {
        id: it.transactional_id.to_string(),
        coordinator,
        producer_id: it.producer_id.0,
        state: it.transaction_state.to_string(),
    });
    Ok(listed.collect())
}

pub async fn describe(client: &AdminClient, id: &str) -> Result<Transaction, AdminError> {
    let request = DescribeTransactionsRequest::default().with_transactional_ids(vec![text(id).into()]);
    let attempts = client.retrying(async || {
        let coordinator = client.coordinator(CoordinatorKind::Transaction, id).await?;
        let state =
            only(client.call(Target::Broker(coordinator), 0..=0, &request).await?.transaction_states)?;
        KafkaError::check(state.error_code, None)?;
        Ok(Transaction {
            coordinator,
            producer_id: state.producer_id.0,
            producer_epoch: state.producer_epoch,
            state: state.transaction_state.to_string(),
            timeout_ms: state.transaction_timeout_ms,
            start_time_ms: Some(state.transaction_start_time_ms).filter(|ms| *ms >= 0),
            partitions: state
                .topics
                .into_iter()
                .map(|it| (it.topic.to_string(), it.partitions))
                .collect_btree(),
        })
    });
    attempts.await
}

/// The idempotent and transactional producers that the leader of each partition knows.
pub async fn producers(
    client: &AdminClient,
    partitions: &[Partition],
) -> Result<PartitionResults<Vec<ProducerState>>, AdminError> {
    at_leaders(client, partitions, async |leader, topics| {
        let topics = topics.into_iter().map(|(name, indexes)| {
            TopicRequest::default().with_name(text(&name).into()).with_partition_indexes(indexes)
        });
        let mut results = PartitionResults::new();
        for topic in client
            .call(leader, 0..=0, &DescribeProducersRequest::default().with_topics(topics.collect()))
            .await?
            .topics
        {
            for it in topic.partitions {
                let result = KafkaError::check(it.error_code, it.error_message.as_deref())
                    .map(|()| it.active_producers);
                results.insert((topic.name.to_string(), it.partition_index), result);
            }
        }
        Ok(results)
    })
    .await
}

/// The producers with an open transaction that was last written before `before_ms` and that no coordinator will complete (KIP-664).
/// An operator may abort what this returns, so a partition gets an error instead if a coordinator of its producers may have been missed.
pub async fn find_hanging(
    client: &AdminClient,
    partitions: &[Partition],
    before_ms: i64,
) -> Result<PartitionResults<Vec<ProducerState>>, AdminError> {
    let mut found = producers(client, partitions).await?;
    let mut ids = BTreeSet::new();
    for producers in found.values_mut().flatten() {
        producers.retain(|it| it.current_txn_start_offset >= 0 && it.last_timestamp <= before_ms);
        ids.extend(producers.iter().map(|it| it.producer_id.0));
    }
    if ids.is_empty() {
        return Ok(found);
    }
    let copies = mirrored_copies(client).await;
    found.retain(|(topic, _), _| !copies.contains(topic));
    let coordinators_before = coordinators(client).await;
    let wanted: Vec<i64> = ids.iter().copied().collect();
    for listing in list(client, &[], &wanted).await? {
        ids.remove(&listing.producer_id);
        let transaction = describe(client, &listing.id).await;
        if has_code(&transaction, ErrorCode::TransactionalIdNotFound) {
            continue;
        }
        for (topic, indexes) in transaction?.partitions {
            for index in indexes {
                if let Some(Ok(producers)) = found.get_mut(&(topic.clone(), index)) {
                    producers.retain(|it| it.producer_id.0 != listing.producer_id);
                }
            }
        }
    }
    let mut unlisted: Vec<Partition> = Vec::new();
    for (partition, result) in &found {
        if result.iter().flatten().any(|it| ids.contains(&it.producer_id.0)) {
            unlisted.push(partition.clone());
        }
    }
    if !unlisted.is_empty() {
        let checked = check_listing(client, coordinators_before).await.map_err(item_error);
        if let Err(error) = checked {
            found.extend(unlisted.into_iter().map(|partition| (partition, Err(error.clone()))));
        }
    }
    Ok(found)
}

/// The leader of each partition of `__transaction_state`. It fails if a partition has none.
async fn coordinators(client: &AdminClient) -> Result<Vec<NodeId>, AdminError> {
    let topic = only(topics::describe(client, Some(&[TRANSACTION_STATE.to_owned()])).await?)?;
    if let Some(error) = topic.error.filter(|it| it.code != ErrorCode::UnknownTopicOrPartition) {
        let why =
            format!("Cannot tell whether the open transaction hangs without describing {TRANSACTION_STATE}");
        return Err(KafkaError::new(error.code, why).into());
    }
    if let Some(offline) = topic.partitions.iter().find(|it| it.leader.is_none()) {
        let why = format!(
            "Do not abort the open transaction: it may be committed in {TRANSACTION_STATE}-{}, which has no leader",
            offline.index
        );
        return Err(KafkaError::new(ErrorCode::CoordinatorNotAvailable, why).into());
    }
    Ok(topic.partitions.iter().filter_map(|it| it.leader).collect())
}

/// Fails if [`list`] may have omitted a transactional id. ListTransactions reports neither an offline coordinator nor an id that an ACL hides.
async fn check_listing(
    client: &AdminClient,
    coordinators_before: Result<Vec<NodeId>, AdminError>,
) -> Result<(), AdminError> {
    // A broker checks the permission before it looks for the coordinator, and a wildcard ACL matches this id.
    let request = DescribeTransactionsRequest::default().with_transactional_ids(vec![text("*").into()]);
    let state = only(client.call(Target::Any, 0..=0, &request).await?.transaction_states)?;
    let denied = ErrorCode::TransactionalIdAuthorizationFailed;
    if state.error_code == denied.code() {
        let why = "Cannot tell whether the open transaction hangs without Describe on all transactional ids";
        return Err(KafkaError::new(denied, why).into());
    }
    let before = coordinators_before?;
    let after = coordinators(client).await?;
    if before != after {
        let why = "A transaction coordinator moved during the search. Run it again";
        return Err(KafkaError::new(ErrorCode::NotCoordinator, why).into());
    }
    Ok(())
}

/// The topics whose transactions belong to the source of a mirror. Empty if the cluster or the user's rights cannot tell.
async fn mirrored_copies(client: &AdminClient) -> BTreeSet<String> {
    let overview = Box::pin(mirrors::describe(client, &MirrorQuery::default())).await.unwrap_or_default();
    let copies =
        overview.topics().filter(|it| !matches!(it.topic.state, TopicState::Stopped | TopicState::Fenced));
    copies.map(|it| it.name.clone()).collect_btree()
}

/// Writes an abort marker for the open transaction of `producer`, without its coordinator.
pub async fn write_abort_marker(
    client: &AdminClient,
    partition: &Partition,
    producer: &ProducerState,
) -> Result<(), AdminError> {
    if mirrored_copies(client).await.contains(&partition.0) {
        let why = format!("Topic {} is a mirror's copy. Abort the transaction at the source", partition.0);
        return Err(KafkaError::new(ErrorCode::PolicyViolation, why).into());
    }
    let topic = WritableTxnMarkerTopic {
        name: text(&partition.0).into(),
        partition_indexes: vec![partition.1],
        ..Default::default()
    };
    let marker = WritableTxnMarker {
        producer_id: producer.producer_id,
        producer_epoch: i16::try_from(producer.producer_epoch).unwrap_or(i16::MAX),
        transaction_result: false,
        topics: vec![topic],
        coordinator_epoch: producer.coordinator_epoch.max(0),
        ..Default::default()
    };
    let request = WriteTxnMarkersRequest { markers: vec![marker], ..Default::default() };
    let results = at_leaders(client, std::slice::from_ref(partition), async |leader, _| {
        let result =
            only(only(only(client.call(leader, 1..=1, &request).await?.markers)?.topics)?.partitions)?;
        Ok([(partition.clone(), KafkaError::check(result.error_code, None))].into())
    });
    Ok(only(results.await?.into_values().collect())??)
}

/// Fences the producer of a transactional id, which makes the coordinator abort its open transaction.
pub async fn fence(client: &AdminClient, id: &str, timeout_ms: i32) -> Result<(), AdminError> {
    let request = InitProducerIdRequest::default()
        .with_transactional_id(Some(text(id).into()))
        .with_transaction_timeout_ms(timeout_ms);
    let attempts = client.retrying(async || {
        let coordinator = client.coordinator(CoordinatorKind::Transaction, id).await?;
        Ok(KafkaError::check(
            client.call(Target::Broker(coordinator), 0..=4, &request).await?.error_code,
            None,
        )?)
    });
    attempts.await
}

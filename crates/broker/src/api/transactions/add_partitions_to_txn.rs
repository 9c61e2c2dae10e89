//! AddPartitionsToTxn: what a transaction is about to write to (KIP-98), and for other brokers whether it is allowed to
//! (KIP-890).

use std::collections::BTreeSet;
use std::sync::Arc;

use futures_util::future::join_all;

use super::{answerable, ask, check_id, kept, mismatched};
use crate::api::internal_topics::is_internal;
use crate::api::{Api, Broker, On, RequestContext};
use crate::coordinator::shard::Producer;
use crate::coordinator::txn::command::{AddPartitions, Verify};
use crate::coordinator::txn::state::Partitions;
use crate::coordinator::txn::{Command, Reply};
use crate::metadata::MetadataImage;
use crate::schema::api::add_partitions_to_txn_request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use crate::schema::api::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult,
};
use crate::schema::api::{AddPartitionsToTxnRequest, AddPartitionsToTxnResponse};
use crate::security::acl::{Operation, Resource};
use crate::types::{CollectBTree, ErrorCode, PartitionIndex, TopicName, TransactionVersion};

/// From this version on requests come from brokers, and several transactions in one.
const BATCHED_FROM: i16 = 4;
/// From this version on clients know PRODUCER_FENCED (KIP-588).
const FENCED_FROM: i16 = 2;

/// Key 24.
pub struct AddPartitionsToTxn;

impl Api for AddPartitionsToTxn {
    type Request = AddPartitionsToTxnRequest;
    type Response = AddPartitionsToTxnResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=5;
    const ON: On = On::Broker;
    const PARKS: bool = true;

    async fn handle(cx: &RequestContext, request: AddPartitionsToTxnRequest) -> AddPartitionsToTxnResponse {
        let response = AddPartitionsToTxnResponse::default();
        if cx.version >= BATCHED_FROM {
            if !cx.authorize(Operation::ClusterAction, Resource::Cluster) {
                return response.with_error_code(ErrorCode::ClusterAuthorizationFailed.code());
            }
            // A transaction may have to wait for its predecessor; the others must not wait with it.
            let one = |transaction| add_partitions(&cx.broker, transaction, TransactionVersion::V2);
            let results = join_all(request.transactions.iter().map(one)).await;
            return response.with_results_by_transaction(results);
        }
        let transaction = AddPartitionsToTxnTransaction::default()
            .with_transactional_id(request.v3_and_below_transactional_id)
            .with_producer_id(request.v3_and_below_producer_id)
            .with_producer_epoch(request.v3_and_below_producer_epoch)
            .with_topics(request.v3_and_below_topics);
        if let Some(errors) = denied(cx, &transaction) {
            return response.with_results_by_topic_v3_and_below(errors);
        }
        let mut result = add_partitions(&cx.broker, &transaction, TransactionVersion::V0).await;
        let codes = result
            .topic_results
            .iter()
            .flat_map(|topic| &topic.results_by_partition)
            .map(|it| it.partition_error_code);
        cx.record_first_error(Resource::TransactionalId(&transaction.transactional_id), codes);
        for partition in result.topic_results.iter_mut().flat_map(|topic| &mut topic.results_by_partition) {
            if let Some(error) = ErrorCode::from_code(partition.partition_error_code) {
                partition.partition_error_code = answerable(cx, error, FENCED_FROM).code();
            }
        }
        response.with_results_by_topic_v3_and_below(result.topic_results)
    }
}

/// The errors for a producer that may not write to the transactional id or to one of the topics. No partition is added then.
fn denied(
    cx: &RequestContext,
    asked: &AddPartitionsToTxnTransaction,
) -> Option<Vec<AddPartitionsToTxnTopicResult>> {
    if let Err(error) = check_id(cx, Operation::Write, &asked.transactional_id) {
        return Some(every(&asked.topics, |_, _| error));
    }
    let names = asked.topics.iter().filter(|topic| !topic.partitions.is_empty()).map(|topic| &**topic.name);
    let denied: BTreeSet<&str> =
        names.filter(|name| !cx.authorize(Operation::Write, Resource::Topic(name))).collect_btree();
    if denied.is_empty() {
        return None;
    }
    refused(&cx.broker.image(), &asked.topics, TransactionVersion::V0, &denied)
}

/// Adds partitions to a transaction that this broker coordinates, or looks whether they were. `version` is that of the
/// transaction. Every partition asked for has its error in the answer.
pub async fn add_partitions(
    broker: &Broker,
    asked: &AddPartitionsToTxnTransaction,
    version: TransactionVersion,
) -> AddPartitionsToTxnResult {
    let errors = match judge(broker, asked, version).await {
        Ok(errors) => errors,
        Err(error) => every(&asked.topics, |_, _| error),
    };
    AddPartitionsToTxnResult::default()
        .with_transactional_id(asked.transactional_id.clone())
        .with_topic_results(errors)
}

async fn judge(
    broker: &Broker,
    asked: &AddPartitionsToTxnTransaction,
    version: TransactionVersion,
) -> Result<Vec<AddPartitionsToTxnTopicResult>, ErrorCode> {
    let id = kept(&asked.transactional_id)?;
    let refused = refused(&broker.image(), &asked.topics, version, &BTreeSet::new());
    if let Some(errors) = refused {
        return Ok(errors);
    }
    let producer = Producer { id: asked.producer_id.0, epoch: asked.producer_epoch };
    if asked.verify_only {
        let partitions =
            asked.topics.iter().map(|topic| (Arc::from(&**topic.name), topic.partitions.clone()));
        let verify = Verify { id: id.clone(), producer, partitions: partitions.collect() };
        return match ask(broker, &id, Command::Verify(verify)).await? {
            Reply::Verified(verified) => Ok(verified_answer(asked, verified?)),
            other => Err(mismatched(&other)),
        };
    }
    let mut partitions = Partitions::new();
    for topic in asked.topics.iter().filter(|topic| !topic.partitions.is_empty()) {
        let name: TopicName = Arc::from(&**topic.name);
        partitions.entry(name).or_default().extend(&topic.partitions);
    }
    let add = AddPartitions { id: id.clone(), producer, partitions, version };
    match ask(broker, &id, Command::AddPartitions(add)).await? {
        Reply::Added(added) => added.map(|()| every(&asked.topics, |_, _| ErrorCode::None)),
        other => Err(mismatched(&other)),
    }
}

/// The errors if any of the partitions cannot be in a transaction of `version`. Then none is added, and which it was that
/// failed, each one's error says.
fn refused(
    image: &MetadataImage,
    topics: &[AddPartitionsToTxnTopic],
    version: TransactionVersion,
    denied: &BTreeSet<&str>,
) -> Option<Vec<AddPartitionsToTxnTopicResult>> {
    // What coordinators keep is not for clients to write to, and the marker at the transaction's end would be written there
    // behind a coordinator's back.
    let is_named_by_client = !version.bumps_epoch();
    let error = |topic: &str, partition: PartitionIndex| {
        if denied.contains(topic) || (is_named_by_client && is_internal(topic)) {
            ErrorCode::TopicAuthorizationFailed
        } else if image.topics().partition(topic, partition).is_none() {
            ErrorCode::UnknownTopicOrPartition
        } else {
            ErrorCode::OperationNotAttempted
        }
    };
    let can_be = |topic: &AddPartitionsToTxnTopic| {
        topic.partitions.iter().all(|&index| error(&topic.name, index) == ErrorCode::OperationNotAttempted)
    };
    (!topics.iter().all(can_be)).then(|| every(topics, error))
}

/// The answer to a verification, which is in the order asked.
fn verified_answer(
    asked: &AddPartitionsToTxnTransaction,
    verified: Vec<(TopicName, Vec<(PartitionIndex, ErrorCode)>)>,
) -> Vec<AddPartitionsToTxnTopicResult> {
    let one = |&(index, error): &(PartitionIndex, ErrorCode)| {
        AddPartitionsToTxnPartitionResult::default()
            .with_partition_index(index)
            .with_partition_error_code(error.code())
    };
    let topics = asked.topics.iter().zip(verified).map(|(topic, (_, partitions))| {
        AddPartitionsToTxnTopicResult::default()
            .with_name(topic.name.clone())
            .with_results_by_partition(partitions.iter().map(one).collect())
    });
    topics.collect()
}

fn every(
    topics: &[AddPartitionsToTxnTopic],
    error: impl Fn(&str, PartitionIndex) -> ErrorCode,
) -> Vec<AddPartitionsToTxnTopicResult> {
    let of_topic = |topic: &AddPartitionsToTxnTopic| {
        let results = topic.partitions.iter().map(|&index| {
            AddPartitionsToTxnPartitionResult::default()
                .with_partition_index(index)
                .with_partition_error_code(error(&topic.name, index).code())
        });
        AddPartitionsToTxnTopicResult::default()
            .with_name(topic.name.clone())
            .with_results_by_partition(results.collect())
    };
    topics.iter().map(of_topic).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::test_image::image;
    use crate::schema::text;

    #[test]
    fn clients_take_no_topic_of_coordinators_into_a_transaction() {
        let image = image(&[("a", 1), ("__consumer_offsets", 1)], &[]);
        let errors = |names: [&str; 2], version| {
            let topic = |name| {
                AddPartitionsToTxnTopic::default().with_name(text(name).into()).with_partitions(vec![0])
            };
            let refused = refused(&image, &names.map(topic), version, &BTreeSet::new())?;
            let partitions = refused.into_iter().flat_map(|topic| topic.results_by_partition);
            Some(partitions.map(|partition| partition.partition_error_code).collect::<Vec<_>>())
        };
        let (client, broker) = (TransactionVersion::V0, TransactionVersion::V2);
        let not_attempted = ErrorCode::OperationNotAttempted.code();
        let unknown = ErrorCode::UnknownTopicOrPartition.code();
        let unauthorized = ErrorCode::TopicAuthorizationFailed.code();
        assert_eq!(errors(["a", "a"], client), None);
        assert_eq!(errors(["a", "b"], client), Some(vec![not_attempted, unknown]));
        assert_eq!(errors(["a", "__consumer_offsets"], client), Some(vec![not_attempted, unauthorized]));
        assert_eq!(errors(["a", "__consumer_offsets"], broker), None, "offsets are committed there");
    }
}

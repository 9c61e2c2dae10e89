//! DescribePartitionActivity: the state of this broker's replicas of a topic, and what keeps their segments. A private RPC.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::api::{Api, On, RequestContext};
use crate::replica::{CleanerSettings, Traffic};
use crate::schema::messages::describe_partition_activity::{
    DescribePartitionActivityRequest, DescribePartitionActivityResponse, PARTITIONS_MAX, ReplicaActivity,
};
use crate::schema::mirror::TopicState;
use crate::security::acl::{Operation, Resource};
use crate::types::ErrorCode;

/// Key 10022.
pub(crate) struct DescribePartitionActivity;

impl Api for DescribePartitionActivity {
    type Request = DescribePartitionActivityRequest;
    type Response = DescribePartitionActivityResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const ON: On = On::Broker;

    async fn handle(
        cx: &RequestContext,
        request: DescribePartitionActivityRequest,
    ) -> DescribePartitionActivityResponse {
        let sees_all_transactions =
            cx.security().authorizer.as_ref().is_none_or(|it| it.is_super_user(cx.principal()));
        let image = cx.broker.image();
        let copy = image.mirrored_topic(image.topics().id_of(&request.topic));
        let mirror =
            copy.filter(|it| it.state != TopicState::Stopped).map(|it| it.mirror.clone()).unwrap_or_default();
        let validated_records = validated_records(cx, &request.topic).unwrap_or_default();
        match describe(cx, request).await {
            Ok(replicas) => DescribePartitionActivityResponse {
                error_code: 0,
                sees_all_transactions,
                replicas,
                mirror,
                validated_records,
            },
            Err(error) => {
                DescribePartitionActivityResponse { error_code: error.code(), ..Default::default() }
            }
        }
    }
}

fn validated_records(cx: &RequestContext, topic: &str) -> Option<Vec<i64>> {
    let topic = cx.broker.replicas.topic(topic)?;
    let traffic = topic.iter().next().filter(|it| it.schema_validation().is_some())?.traffic();
    let kinds = [Traffic::ValidRecords, Traffic::InvalidRecords, Traffic::UncheckedRecords];
    Some(kinds.map(|kind| traffic.get(kind) as i64).to_vec())
}

async fn describe(
    cx: &RequestContext,
    request: DescribePartitionActivityRequest,
) -> Result<Vec<ReplicaActivity>, ErrorCode> {
    if !cx.authorize(Operation::Describe, Resource::Topic(&request.topic)) {
        return Err(ErrorCode::TopicAuthorizationFailed);
    }
    if request.partitions.len() > PARTITIONS_MAX {
        return Err(ErrorCode::InvalidRequest);
    }
    let broker = Arc::clone(&cx.broker);
    let topic = broker.replicas.topic(&request.topic).ok_or(ErrorCode::UnknownTopicOrPartition)?;
    let described = cx.broker.tasks.run_blocking(move || {
        let has_cleaner =
            broker.config.log_cleaner_enable && CleanerSettings::from(&**broker.layers.load()).passes_max > 0;
        let partitions = BTreeSet::from_iter(request.partitions);
        let mut replicas =
            broker.replicas.describe_activity(&topic, &partitions, request.includes_holds, has_cleaner);
        let (image, me) = (broker.image(), broker.config.node_id);
        // A directory that has failed is not online either, but its replicas report a storage error.
        for replica in replicas.iter_mut().filter(|it| it.error_code != ErrorCode::KafkaStorageError.code()) {
            let directory = image
                .topics()
                .partition(&request.topic, replica.partition)
                .and_then(|it| it.directory_of(me));
            replica.is_directory_missing = directory
                .zip(image.brokers().get(me))
                .is_some_and(|(directory, it)| !it.has_online_dir(directory));
        }
        replicas
    });
    described.await.ok_or(ErrorCode::BrokerNotAvailable)
}

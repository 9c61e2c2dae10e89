//! The access rule of every API, in the order of the keys.

use kafka_protocol::protocol::Request;

use super::Denial::{self, Each, Next, Omitted, Other, Whole};
use super::{AccessRule, Check};
use crate::api::Response;
use crate::schema::api;
use crate::schema::messages::{self, describe_lag, raft, remote_log, replica_synced};
use crate::security::acl::Operation::{
    self, Alter, AlterConfigs, ClusterAction, Create, CreateTokens, Delete, Describe, DescribeConfigs,
    DescribeTokens, IdempotentWrite, Read, Write,
};
use crate::security::acl::ResourceType::{
    self, Cluster, DelegationToken, Group, Topic, TransactionalId, User,
};
use crate::types::ErrorCode;

/// The rule of an API that only nodes call, and whose response has a top-level error code.
macro_rules! nodes_only {
    ($request:ty) => {
        AccessRule {
            key: <$request>::KEY,
            checks: &[check(ClusterAction, Cluster, Whole)],
            rejection: Some(|cx| {
                let mut response: <$request as Request>::Response = Default::default();
                response.error_code = ErrorCode::ClusterAuthorizationFailed.code();
                Response::encode(cx, &response)
            }),
        }
    };
}

const fn rule(key: i16, checks: &'static [Check]) -> AccessRule {
    AccessRule { key, checks, rejection: None }
}

const fn check(operation: Operation, kind: ResourceType, denial: Denial) -> Check {
    Check { operation, kind, denial, condition: "" }
}

impl Check {
    const fn when(self, condition: &'static str) -> Check {
        Check { condition, ..self }
    }
}

const FORBIDDEN: Denial = Other("status 403");

pub(super) const RULES: &[AccessRule] = &[
    rule(
        api::ProduceRequest::KEY,
        &[
            check(Write, TransactionalId, Whole).when("if a batch is transactional"),
            check(Write, Topic, Each),
            check(Alter, Cluster, Next).when("`__admin_client` writes to an internal topic"),
            check(ClusterAction, Cluster, Other("INVALID_TOPIC_EXCEPTION for the topic"))
                .when("`__admin_client` writes to an internal topic"),
        ],
    ),
    rule(
        api::FetchRequest::KEY,
        &[
            check(Read, Topic, Each).when("consumers"),
            check(ClusterAction, Cluster, Other("TOPIC_AUTHORIZATION_FAILED for every partition"))
                .when("with a replica id"),
            check(ClusterAction, Cluster, Whole).when("on a controller listener"),
        ],
    ),
    rule(
        api::ListOffsetsRequest::KEY,
        &[check(ClusterAction, Cluster, Next).when("with a replica id"), check(Describe, Topic, Each)],
    ),
    rule(
        api::MetadataRequest::KEY,
        &[
            check(Describe, Topic, Each).when("named topics"),
            check(Describe, Topic, Omitted).when("all topics"),
            check(Create, Cluster, Next).when("automatic creation"),
            check(Create, Topic, Each).when("automatic creation"),
            check(Describe, Cluster, Other("the set is empty")).when("authorized operations"),
        ],
    ),
    rule(api::OffsetCommitRequest::KEY, &[check(Read, Group, Whole), check(Read, Topic, Each)]),
    rule(
        api::OffsetFetchRequest::KEY,
        &[
            check(Describe, Group, Each),
            check(Describe, Topic, Each).when("named topics"),
            check(Describe, Topic, Omitted).when("all topics"),
        ],
    ),
    rule(
        api::FindCoordinatorRequest::KEY,
        &[
            check(Describe, Group, Each),
            check(Describe, TransactionalId, Each),
            check(ClusterAction, Cluster, Each).when("share coordinators"),
        ],
    ),
    rule(api::JoinGroupRequest::KEY, &[check(Read, Group, Whole)]),
    rule(api::HeartbeatRequest::KEY, &[check(Read, Group, Whole)]),
    rule(api::LeaveGroupRequest::KEY, &[check(Read, Group, Whole)]),
    rule(api::SyncGroupRequest::KEY, &[check(Read, Group, Whole)]),
    rule(api::DescribeGroupsRequest::KEY, &[check(Describe, Group, Each)]),
    rule(api::ListGroupsRequest::KEY, &[check(Describe, Cluster, Next), check(Describe, Group, Omitted)]),
    rule(api::SaslHandshakeRequest::KEY, &[]),
    rule(api::ApiVersionsRequest::KEY, &[]),
    rule(
        api::CreateTopicsRequest::KEY,
        &[
            check(Create, Cluster, Next),
            check(Create, Topic, Each),
            check(
                DescribeConfigs,
                Topic,
                Other("the topic is created, but its configuration is not returned"),
            ),
        ],
    ),
    rule(
        api::DeleteTopicsRequest::KEY,
        &[
            check(Delete, Cluster, Other("the next two checks decide")),
            check(Describe, Topic, Each),
            check(Delete, Topic, Each),
        ],
    ),
    rule(api::DeleteRecordsRequest::KEY, &[check(Delete, Topic, Each)]),
    rule(
        api::InitProducerIdRequest::KEY,
        &[
            check(Write, TransactionalId, Whole).when("with a transactional id"),
            check(IdempotentWrite, Cluster, Next).when("without a transactional id"),
            check(Write, Topic, Other("CLUSTER_AUTHORIZATION_FAILED"))
                .when("any topic, without a transactional id"),
        ],
    ),
    rule(
        api::OffsetForLeaderEpochRequest::KEY,
        &[check(ClusterAction, Cluster, Next), check(Describe, Topic, Each)],
    ),
    rule(
        api::AddPartitionsToTxnRequest::KEY,
        &[
            check(ClusterAction, Cluster, Whole).when("version 4 and later"),
            check(Write, TransactionalId, Whole).when("up to version 3"),
            check(
                Write,
                Topic,
                Other("TOPIC_AUTHORIZATION_FAILED for the topic, OPERATION_NOT_ATTEMPTED for the others"),
            )
            .when("up to version 3"),
        ],
    ),
    rule(
        api::AddOffsetsToTxnRequest::KEY,
        &[check(Write, TransactionalId, Whole), check(Read, Group, Whole)],
    ),
    rule(api::EndTxnRequest::KEY, &[check(Write, TransactionalId, Whole)]),
    rule(
        api::WriteTxnMarkersRequest::KEY,
        &[check(Alter, Cluster, Next), check(ClusterAction, Cluster, Whole)],
    ),
    rule(
        api::TxnOffsetCommitRequest::KEY,
        &[check(Write, TransactionalId, Whole), check(Read, Group, Whole), check(Read, Topic, Each)],
    ),
    rule(api::DescribeAclsRequest::KEY, &[check(Describe, Cluster, Whole)]),
    rule(api::CreateAclsRequest::KEY, &[check(Alter, Cluster, Whole)]),
    rule(api::DeleteAclsRequest::KEY, &[check(Alter, Cluster, Whole)]),
    rule(
        api::DescribeConfigsRequest::KEY,
        &[
            check(DescribeConfigs, Topic, Each),
            check(DescribeConfigs, Group, Each),
            check(DescribeConfigs, Cluster, Each).when("brokers, loggers and client metrics"),
        ],
    ),
    rule(
        api::AlterConfigsRequest::KEY,
        &[
            check(AlterConfigs, Topic, Each),
            check(AlterConfigs, Group, Each),
            check(AlterConfigs, Cluster, Each).when("brokers and client metrics"),
            check(Write, Topic, Other("TOPIC_AUTHORIZATION_FAILED for the group"))
                .when("a group's dead-letter topic"),
            check(Create, Cluster, Next).when("a missing dead-letter topic"),
            check(Create, Topic, Other("TOPIC_AUTHORIZATION_FAILED for the group"))
                .when("a missing dead-letter topic"),
        ],
    ),
    rule(api::AlterReplicaLogDirsRequest::KEY, &[check(Alter, Cluster, Whole)]),
    rule(api::DescribeLogDirsRequest::KEY, &[check(Describe, Cluster, Whole)]),
    rule(api::SaslAuthenticateRequest::KEY, &[]),
    rule(api::CreatePartitionsRequest::KEY, &[check(Alter, Topic, Each)]),
    rule(
        api::CreateDelegationTokenRequest::KEY,
        &[check(CreateTokens, User, Whole).when("for another owner")],
    ),
    rule(api::RenewDelegationTokenRequest::KEY, &[]),
    rule(
        api::ExpireDelegationTokenRequest::KEY,
        &[check(Alter, Cluster, Next).when("to remove another principal's token that has claimed groups")],
    ),
    rule(
        api::DescribeDelegationTokenRequest::KEY,
        &[
            check(Describe, DelegationToken, Next).when("tokens of other principals"),
            check(DescribeTokens, User, Omitted).when("tokens of other principals"),
        ],
    ),
    rule(api::DeleteGroupsRequest::KEY, &[check(Delete, Group, Each)]),
    rule(api::ElectLeadersRequest::KEY, &[check(Alter, Cluster, Whole)]),
    rule(
        api::IncrementalAlterConfigsRequest::KEY,
        &[
            check(AlterConfigs, Topic, Each),
            check(AlterConfigs, Group, Each),
            check(AlterConfigs, Cluster, Each).when("brokers, loggers and client metrics"),
            check(ClusterAction, Cluster, Each).when("loggers on a controller listener"),
            check(Write, Topic, Other("TOPIC_AUTHORIZATION_FAILED for the group"))
                .when("a group's dead-letter topic"),
            check(Create, Cluster, Next).when("a missing dead-letter topic"),
            check(Create, Topic, Other("TOPIC_AUTHORIZATION_FAILED for the group"))
                .when("a missing dead-letter topic"),
        ],
    ),
    rule(api::AlterPartitionReassignmentsRequest::KEY, &[check(Alter, Cluster, Whole)]),
    rule(
        api::ListPartitionReassignmentsRequest::KEY,
        &[
            check(Describe, Cluster, Whole),
            check(Describe, Topic, Omitted).when("`ottla apply` and `export` without that right"),
        ],
    ),
    rule(api::OffsetDeleteRequest::KEY, &[check(Delete, Group, Whole), check(Read, Topic, Each)]),
    rule(api::DescribeClientQuotasRequest::KEY, &[check(DescribeConfigs, Cluster, Whole)]),
    rule(api::AlterClientQuotasRequest::KEY, &[check(AlterConfigs, Cluster, Whole)]),
    rule(api::DescribeUserScramCredentialsRequest::KEY, &[check(Describe, Cluster, Whole)]),
    rule(api::AlterUserScramCredentialsRequest::KEY, &[check(Alter, Cluster, Whole)]),
    rule(
        api::DescribeQuorumRequest::KEY,
        &[
            check(ClusterAction, Cluster, Next).when("on a controller listener"),
            check(Describe, Cluster, Whole),
        ],
    ),
    nodes_only!(api::AlterPartitionRequest),
    rule(api::UpdateFeaturesRequest::KEY, &[check(Alter, Cluster, Whole)]),
    nodes_only!(api::EnvelopeRequest),
    nodes_only!(api::FetchSnapshotRequest),
    rule(
        api::DescribeClusterRequest::KEY,
        &[
            check(Alter, Cluster, Whole).when("on a controller listener"),
            check(Describe, Cluster, Other("the set is empty")).when("authorized operations"),
            check(Describe, Cluster, Next).when("health report"),
            check(ClusterAction, Cluster, Other("it says only whether a controller is active"))
                .when("health report"),
            check(Describe, Group, Omitted).when("names in warnings about dead letters and mirrors"),
            check(Describe, Topic, Omitted).when("names in warnings about dead letters and mirrors"),
        ],
    ),
    rule(api::DescribeProducersRequest::KEY, &[check(Read, Topic, Each)]),
    nodes_only!(api::BrokerRegistrationRequest),
    nodes_only!(api::BrokerHeartbeatRequest),
    rule(api::UnregisterBrokerRequest::KEY, &[check(Alter, Cluster, Whole)]),
    rule(
        api::DescribeTransactionsRequest::KEY,
        &[check(Describe, TransactionalId, Each), check(Describe, Topic, Omitted)],
    ),
    rule(api::ListTransactionsRequest::KEY, &[check(Describe, TransactionalId, Omitted)]),
    nodes_only!(api::AllocateProducerIdsRequest),
    rule(
        api::ConsumerGroupHeartbeatRequest::KEY,
        &[
            check(Read, Group, Whole),
            check(Describe, Topic, Whole).when("subscribed topics"),
            check(Describe, Topic, Omitted).when("matches of a regular expression"),
        ],
    ),
    rule(
        api::ConsumerGroupDescribeRequest::KEY,
        &[
            check(Describe, Group, Each),
            check(Describe, Topic, Other("TOPIC_AUTHORIZATION_FAILED for the group")).when("assigned topics"),
        ],
    ),
    nodes_only!(api::ControllerRegistrationRequest),
    rule(api::GetTelemetrySubscriptionsRequest::KEY, &[]),
    rule(api::PushTelemetryRequest::KEY, &[]),
    nodes_only!(api::AssignReplicasToDirsRequest),
    rule(api::ListConfigResourcesRequest::KEY, &[check(DescribeConfigs, Cluster, Whole)]),
    rule(
        api::DescribeTopicPartitionsRequest::KEY,
        &[
            check(Describe, Topic, Each).when("named topics"),
            check(Describe, Topic, Omitted).when("all topics"),
        ],
    ),
    rule(
        api::ShareGroupHeartbeatRequest::KEY,
        &[check(Read, Group, Whole), check(Describe, Topic, Whole).when("subscribed topics")],
    ),
    rule(
        api::ShareGroupDescribeRequest::KEY,
        &[
            check(Describe, Group, Each),
            check(Describe, Topic, Other("TOPIC_AUTHORIZATION_FAILED for the group")).when("assigned topics"),
        ],
    ),
    rule(api::ShareFetchRequest::KEY, &[check(Read, Group, Whole), check(Read, Topic, Each)]),
    rule(api::ShareAcknowledgeRequest::KEY, &[check(Read, Group, Whole), check(Read, Topic, Each)]),
    rule(api::AddRaftVoterRequest::KEY, &[check(Alter, Cluster, Whole)]),
    rule(api::RemoveRaftVoterRequest::KEY, &[check(Alter, Cluster, Whole)]),
    nodes_only!(api::UpdateRaftVoterRequest),
    rule(api::InitializeShareGroupStateRequest::KEY, &[check(ClusterAction, Cluster, Whole)]),
    rule(api::ReadShareGroupStateRequest::KEY, &[check(ClusterAction, Cluster, Whole)]),
    rule(api::WriteShareGroupStateRequest::KEY, &[check(ClusterAction, Cluster, Whole)]),
    rule(api::DeleteShareGroupStateRequest::KEY, &[check(ClusterAction, Cluster, Whole)]),
    rule(api::ReadShareGroupStateSummaryRequest::KEY, &[check(ClusterAction, Cluster, Whole)]),
    rule(
        api::StreamsGroupHeartbeatRequest::KEY,
        &[
            check(Read, Group, Whole),
            check(Describe, Topic, Whole).when("topics of the topology"),
            check(Create, Cluster, Next).when("missing internal topics"),
            check(Create, Topic, Other("the topic is not created, and the status says so"))
                .when("missing internal topics"),
        ],
    ),
    rule(
        api::StreamsGroupDescribeRequest::KEY,
        &[
            check(Describe, Group, Each),
            check(Describe, Topic, Other("TOPIC_AUTHORIZATION_FAILED for the group"))
                .when("topics of the topology"),
        ],
    ),
    rule(
        api::DescribeShareGroupOffsetsRequest::KEY,
        &[
            check(Describe, Group, Each),
            check(Describe, Topic, Each).when("named topics"),
            check(Describe, Topic, Omitted).when("all topics"),
        ],
    ),
    rule(api::AlterShareGroupOffsetsRequest::KEY, &[check(Read, Group, Whole), check(Read, Topic, Each)]),
    rule(api::DeleteShareGroupOffsetsRequest::KEY, &[check(Delete, Group, Whole), check(Read, Topic, Each)]),
    rule(api::StreamsGroupTopologyDescriptionUpdateRequest::KEY, &[check(Read, Group, Whole)]),
    rule(api::UnregisterControllerRequest::KEY, &[check(Alter, Cluster, Whole)]),
    nodes_only!(raft::RaftVoteRequest),
    nodes_only!(raft::RaftAppendEntriesRequest),
    nodes_only!(raft::RaftSnapshotRequest),
    nodes_only!(raft::RaftTransferLeaderRequest),
    nodes_only!(replica_synced::ReplicaSyncedRequest),
    nodes_only!(describe_lag::DescribeLagRequest),
    nodes_only!(remote_log::RemoteLogRequest),
    nodes_only!(remote_log::LocalStartRequest),
    rule(
        messages::describe_group_activity::DescribeGroupActivityRequest::KEY,
        &[check(Describe, Group, Whole), check(Describe, Topic, Omitted)],
    ),
    rule(
        messages::control_group::ControlGroupRequest::KEY,
        &[
            check(Read, Group, Whole),
            check(Read, Topic, Whole).when("for each topic whose offsets change"),
            check(Describe, Topic, Omitted).when("warnings about offsets"),
        ],
    ),
    rule(
        messages::describe_partition_activity::DescribePartitionActivityRequest::KEY,
        &[check(Describe, Topic, Whole)],
    ),
    rule(messages::explain_access::ExplainAccessRequest::KEY, &[check(Describe, Cluster, Whole)]),
    rule(messages::list_deleted_topics::ListDeletedTopicsRequest::KEY, &[check(Describe, Topic, Omitted)]),
    rule(
        messages::restore_topic::RestoreTopicRequest::KEY,
        &[
            check(Create, Cluster, Next),
            check(Create, Topic, Whole).when("to restore"),
            check(Read, Topic, Whole).when("on the old name, to restore under a new one"),
            check(Delete, Topic, Whole).when("to purge, or to restore under a new name"),
            check(Write, Topic, Whole).when("on the new name"),
            check(AlterConfigs, Topic, Whole).when("on the old name, to change the retention"),
        ],
    ),
    nodes_only!(messages::act_as_user::ActAsUserRequest),
    rule(
        messages::describe_node_activity::DescribeNodeActivityRequest::KEY,
        &[check(Describe, Cluster, Whole)],
    ),
    rule(
        messages::list_group_summaries::ListGroupSummariesRequest::KEY,
        &[check(Describe, Cluster, Next), check(Describe, Group, Omitted), check(Describe, Topic, Omitted)],
    ),
    nodes_only!(messages::consumer_start::ConsumerStartRequest),
    rule(
        messages::list_rejections::ListRejectionsRequest::KEY,
        &[
            check(Describe, Topic, Omitted),
            check(Describe, Group, Omitted),
            check(Describe, TransactionalId, Omitted),
            check(Describe, Cluster, Omitted).when("other entries, principals, and clients of other users"),
            check(DescribeConfigs, Topic, Omitted).when("error messages of a topic"),
            check(DescribeConfigs, Cluster, Omitted).when("error messages of a group"),
        ],
    ),
    rule(
        messages::describe_queue::DescribeQueueRequest::KEY,
        &[check(Describe, Group, Whole), check(Describe, Topic, Omitted)],
    ),
    nodes_only!(messages::describe_queue::DescribeSharePartitionsRequest),
    rule(
        messages::mirror::AlterMirrorRequest::KEY,
        &[
            check(Alter, Cluster, Whole).when("an operator's changes"),
            check(ClusterAction, Cluster, Whole).when("a broker's changes"),
            check(Delete, Topic, Whole).when("for each topic that a failback truncates"),
        ],
    ),
    rule(
        messages::mirror::DescribeMirrorsRequest::KEY,
        &[
            check(ClusterAction, Cluster, Other("the other checks decide")),
            check(Describe, Cluster, Whole),
            check(Describe, Topic, Omitted),
            check(Describe, Group, Omitted),
        ],
    ),
    rule(messages::mirror::CheckMirrorSourceRequest::KEY, &[check(Alter, Cluster, Whole)]),
    nodes_only!(messages::mirror::MirrorGroupsRequest),
    rule(
        messages::mirror::ReadMirrorSourceRequest::KEY,
        &[check(Alter, Cluster, Whole), check(Read, Topic, Whole).when("for each topic of a Fetch")],
    ),
    rule(
        messages::mirror::DescribeLogGapsRequest::KEY,
        &[check(Describe, Cluster, Whole), check(Read, Topic, Whole)],
    ),
    rule(
        messages::schema_registry::SchemaRegistryCallRequest::KEY,
        &[
            check(Read, Topic, Next).when("reading a subject"),
            check(Write, Topic, FORBIDDEN).when("reading a subject, or registering a version"),
            check(Delete, Topic, FORBIDDEN).when("deleting a subject or a version"),
            check(Describe, Topic, Omitted).when("listing subjects"),
            check(DescribeConfigs, Topic, FORBIDDEN).when("reading a subject's config or mode"),
            check(AlterConfigs, Topic, FORBIDDEN).when("changing a subject's config or mode"),
            check(DescribeConfigs, Cluster, FORBIDDEN).when("reading any other config or mode"),
            check(AlterConfigs, Cluster, FORBIDDEN).when("changing any other config or mode, or importing"),
        ],
    ),
    nodes_only!(messages::schema_registry::SchemaLogRequest),
    rule(
        messages::balance::AlterBalanceRequest::KEY,
        &[
            check(Alter, Cluster, Whole).when("an operator's goals"),
            check(ClusterAction, Cluster, Whole).when("the planning broker's moves"),
        ],
    ),
    rule(
        messages::balance::DescribeBalanceRequest::KEY,
        &[check(ClusterAction, Cluster, Next), check(Describe, Cluster, Whole)],
    ),
    nodes_only!(messages::balance::CollectLoadRequest),
    rule(
        messages::restore::AlterRestoreRequest::KEY,
        &[
            check(Alter, Cluster, Whole),
            check(Describe, Topic, Omitted).when("listing the topics"),
            check(Create, Cluster, Next).when("beginning a restore"),
            check(Create, Topic, Whole).when("beginning a restore"),
            check(Write, Topic, Whole).when("for each topic of a change"),
        ],
    ),
    rule(
        messages::restore::RestoreLogsRequest::KEY,
        &[check(Alter, Cluster, Whole), check(Write, Topic, Each)],
    ),
    nodes_only!(messages::report_racks::ReportRacksRequest),
    rule(messages::user_groups::AlterUserGroupsRequest::KEY, &[check(Alter, Cluster, Whole)]),
    rule(
        messages::redeliver_share_records::RedeliverShareRecordsRequest::KEY,
        &[check(Read, Group, Whole), check(Read, Topic, Whole)],
    ),
];

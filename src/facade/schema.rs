//! Messages declared once: the records that Kafka's own topics hold, and what kafka-protocol lacks or lags on.
//!
//! Take requests and responses from [`api`], which combines kafka-protocol's types with ottla's own [`messages`]. Both kinds are built with
//! `T::default()` and field assignments. The records of internal topics are in [`metadata`], [`quorum`], [`groups`], [`transactions`],
//! [`share_state`] and [`remote_log`].
//!
//! ottla's own types decode untrusted bytes safely. kafka-protocol's types need [`crate::wire::guard`] first.

pub use ottla_core::schema::api;
pub use ottla_core::schema::text;
pub(crate) use ottla_core::schema::*;

/// How a value of each of Kafka's types is written and read.
pub mod codec {
    pub use ottla_core::schema::codec::{
        Cx, DecodeError, EncodeError, Field, Nullable, decode_tagged, get_varint, is_set, key_and_value,
        put_varint, varint_size,
    };
}

/// The bytes that classic consumers exchange through JoinGroup and SyncGroup (KIP-429, KIP-792, KIP-881).
pub mod consumer_protocol {
    pub use ottla_core::schema::consumer_protocol::{
        ConsumerProtocolAssignment, ConsumerProtocolAssignmentTopicPartition, ConsumerProtocolSubscription,
        TopicPartition,
    };
}

/// The records of `__consumer_offsets`, as Apache Kafka 4.4 declares them.
pub mod groups {
    pub use ottla_core::schema::groups::{
        ClassicMemberMetadata, ClassicProtocol, ConsumerGroupCurrentMemberAssignmentKey,
        ConsumerGroupCurrentMemberAssignmentValue, ConsumerGroupMemberMetadataKey,
        ConsumerGroupMemberMetadataValue, ConsumerGroupMetadataKey, ConsumerGroupMetadataValue,
        ConsumerGroupPartitionMetadataKey, ConsumerGroupPartitionMetadataValue,
        ConsumerGroupRegularExpressionKey, ConsumerGroupRegularExpressionValue,
        ConsumerGroupTargetAssignmentMemberKey, ConsumerGroupTargetAssignmentMemberValue,
        ConsumerGroupTargetAssignmentMetadataKey, ConsumerGroupTargetAssignmentMetadataValue,
        CopartitionGroup, Endpoint, GroupMetadataKey, GroupMetadataValue, GroupRecord, KeyValue,
        LastAssignmentConfig, MemberMetadata, OffsetCommitKey, OffsetCommitValue, PartitionMetadata,
        ShareGroupCurrentMemberAssignmentKey, ShareGroupCurrentMemberAssignmentTopicPartitions,
        ShareGroupCurrentMemberAssignmentValue, ShareGroupMemberMetadataKey, ShareGroupMemberMetadataValue,
        ShareGroupMetadataKey, ShareGroupMetadataValue, ShareGroupStatePartitionMetadataKey,
        ShareGroupStatePartitionMetadataValue, ShareGroupTargetAssignmentMemberKey,
        ShareGroupTargetAssignmentMemberTopicPartition, ShareGroupTargetAssignmentMemberValue,
        ShareGroupTargetAssignmentMetadataKey, ShareGroupTargetAssignmentMetadataValue,
        StreamsGroupCurrentMemberAssignmentKey, StreamsGroupCurrentMemberAssignmentTaskIds,
        StreamsGroupCurrentMemberAssignmentValue, StreamsGroupMemberMetadataKey,
        StreamsGroupMemberMetadataValue, StreamsGroupMetadataKey, StreamsGroupMetadataValue,
        StreamsGroupTargetAssignmentMemberKey, StreamsGroupTargetAssignmentMemberValue,
        StreamsGroupTargetAssignmentMetadataKey, StreamsGroupTargetAssignmentMetadataValue,
        StreamsGroupTopologyKey, StreamsGroupTopologyTopicInfo, StreamsGroupTopologyValue, Subtopology,
        TaskIds, TopicConfig, TopicInfo, TopicMetadata, TopicPartition, TopicPartitions, TopicPartitionsInfo,
    };
}

/// The shape of a message as data: what the guard walks and what tests generate bytes from.
pub mod layout {
    pub use ottla_core::schema::layout::{FieldLayout, Kind, MessageLayout, StructLayout, Versions};
}

/// Messages of the wire that kafka-protocol lacks, or of which it lacks the newest versions, declared whole.
pub mod messages {
    pub(crate) use ottla_core::schema::messages::*;
    pub use ottla_core::schema::messages::{
        AddRaftVoterRequest, AddRaftVoterResponse, ApiVersionsRequest, ApiVersionsResponse,
        BrokerHeartbeatRequest, BrokerHeartbeatResponse, DeleteGroupsRequest, DeleteGroupsResponse,
        DescribeLogDirsRequest, DescribeLogDirsResponse, DescribeShareGroupOffsetsRequest,
        DescribeShareGroupOffsetsResponse, ListOffsetsRequest, ListOffsetsResponse, OffsetCommitRequest,
        OffsetFetchRequest, ReadShareGroupStateSummaryRequest, ReadShareGroupStateSummaryResponse,
        ShareAcknowledgeRequest, ShareAcknowledgeResponse, ShareFetchRequest, ShareFetchResponse,
        StreamsGroupDescribeRequest, StreamsGroupDescribeResponse, StreamsGroupHeartbeatRequest,
        StreamsGroupHeartbeatResponse, StreamsGroupTopologyDescriptionUpdateRequest,
        StreamsGroupTopologyDescriptionUpdateResponse, TxnOffsetCommitRequest, TxnOffsetCommitResponse,
        UnregisterControllerRequest, UnregisterControllerResponse, WriteShareGroupStateRequest,
        WriteShareGroupStateResponse, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
    };

    /// `AddRaftVoterRequest`.
    pub mod add_raft_voter_request {
        pub use ottla_core::schema::messages::add_raft_voter_request::{AddRaftVoterRequest, Listener};
    }

    /// `AddRaftVoterResponse`.
    pub mod add_raft_voter_response {
        pub use ottla_core::schema::messages::add_raft_voter_response::AddRaftVoterResponse;
    }

    /// `ApiVersionsRequest`.
    pub mod api_versions_request {
        pub use ottla_core::schema::messages::api_versions_request::ApiVersionsRequest;
    }

    /// `ApiVersionsResponse`.
    pub mod api_versions_response {
        pub use ottla_core::schema::messages::api_versions_response::{
            ApiVersion, ApiVersionsResponse, FinalizedFeatureKey, SupportedFeatureKey,
        };
    }

    /// `BrokerHeartbeatRequest`.
    pub mod broker_heartbeat_request {
        pub use ottla_core::schema::messages::broker_heartbeat_request::BrokerHeartbeatRequest;
    }

    /// `BrokerHeartbeatResponse`.
    pub mod broker_heartbeat_response {
        pub use ottla_core::schema::messages::broker_heartbeat_response::BrokerHeartbeatResponse;
    }

    /// `DefaultPrincipalData`: the client's principal inside an Envelope (KIP-590).
    pub mod default_principal_data {
        pub use ottla_core::schema::messages::default_principal_data::DefaultPrincipalData;
    }

    /// `DeleteGroupsRequest`.
    pub mod delete_groups_request {
        pub use ottla_core::schema::messages::delete_groups_request::DeleteGroupsRequest;
    }

    /// `DeleteGroupsResponse`.
    pub mod delete_groups_response {
        pub use ottla_core::schema::messages::delete_groups_response::{
            DeletableGroupResult, DeleteGroupsResponse,
        };
    }

    /// `DescribeLagRequest`, a private RPC with which a group coordinator gets consumer lag from a leader.
    pub mod describe_lag {
        pub use ottla_core::schema::messages::describe_lag::{
            DescribeLagRequest, DescribeLagResponse, LagQuery, LagResult,
        };
    }

    /// `DescribeLogDirsRequest`.
    pub mod describe_log_dirs_request {
        pub use ottla_core::schema::messages::describe_log_dirs_request::{
            DescribableLogDirTopic, DescribeLogDirsRequest,
        };
    }

    /// `DescribeLogDirsResponse`.
    pub mod describe_log_dirs_response {
        pub use ottla_core::schema::messages::describe_log_dirs_response::{
            DescribeLogDirsPartition, DescribeLogDirsResponse, DescribeLogDirsResult, DescribeLogDirsTopic,
        };
    }

    /// `DescribeShareGroupOffsetsRequest`.
    pub mod describe_share_group_offsets_request {
        pub use ottla_core::schema::messages::describe_share_group_offsets_request::{
            DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
            DescribeShareGroupOffsetsRequestTopic,
        };
    }

    /// `DescribeShareGroupOffsetsResponse`.
    pub mod describe_share_group_offsets_response {
        pub use ottla_core::schema::messages::describe_share_group_offsets_response::{
            DescribeShareGroupOffsetsResponse, DescribeShareGroupOffsetsResponseGroup,
            DescribeShareGroupOffsetsResponsePartition, DescribeShareGroupOffsetsResponseTopic,
        };
    }

    /// `ListOffsetsRequest`.
    pub mod list_offsets_request {
        pub use ottla_core::schema::messages::list_offsets_request::{
            ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic,
        };
    }

    /// `ListOffsetsResponse`.
    pub mod list_offsets_response {
        pub use ottla_core::schema::messages::list_offsets_response::{
            ListOffsetsPartitionResponse, ListOffsetsResponse, ListOffsetsTopicResponse,
        };
    }

    /// `OffsetCommitRequest`.
    pub mod offset_commit_request {
        pub use ottla_core::schema::messages::offset_commit_request::{
            OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
        };
    }

    /// `OffsetFetchRequest`.
    pub mod offset_fetch_request {
        pub use ottla_core::schema::messages::offset_fetch_request::{
            OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
        };
    }

    /// What controllers say to each other: Raft, in Kafka's frames, under keys of ours.
    pub mod raft {
        pub use ottla_core::schema::messages::raft::{
            RaftAppendEntriesRequest, RaftAppendEntriesResponse, RaftHead, RaftLogId, RaftSnapshotRequest,
            RaftSnapshotResponse, RaftTransferLeaderRequest, RaftTransferLeaderResponse, RaftVote,
            RaftVoteRequest, RaftVoteResponse,
        };
    }

    /// `ReadShareGroupStateSummaryRequest`.
    pub mod read_share_group_state_summary_request {
        pub use ottla_core::schema::messages::read_share_group_state_summary_request::{
            PartitionData, ReadShareGroupStateSummaryRequest, ReadStateSummaryData,
        };
    }

    /// `ReadShareGroupStateSummaryResponse`.
    pub mod read_share_group_state_summary_response {
        pub use ottla_core::schema::messages::read_share_group_state_summary_response::{
            PartitionResult, ReadShareGroupStateSummaryResponse, ReadStateSummaryResult,
        };
    }

    /// The private RPCs of tiered storage: `RemoteLogRequest` to the leader of a partition of `__remote_log_metadata`, and
    /// `LocalStartRequest` from a follower to its leader.
    pub mod remote_log {
        pub use ottla_core::schema::messages::remote_log::{
            LocalStartRequest, LocalStartResponse, RemoteLogRequest, RemoteLogResponse,
        };
    }

    /// `ReplicaSyncedRequest`, a private call between brokers: a follower's disk has caught up.
    pub mod replica_synced {
        pub use ottla_core::schema::messages::replica_synced::{
            ReplicaSyncedPartition, ReplicaSyncedRequest, ReplicaSyncedResponse, ReplicaSyncedTopic,
        };
    }

    /// `ShareAcknowledgeRequest`.
    pub mod share_acknowledge_request {
        pub use ottla_core::schema::messages::share_acknowledge_request::{
            AcknowledgePartition, AcknowledgeTopic, ShareAcknowledgeRequest,
        };
    }

    /// `ShareAcknowledgeResponse`.
    pub mod share_acknowledge_response {
        pub use ottla_core::schema::messages::share_acknowledge_response::{
            LeaderIdAndEpoch, NodeEndpoint, PartitionData, ShareAcknowledgeResponse,
            ShareAcknowledgeTopicResponse,
        };
    }

    /// `ShareFetchRequest`.
    pub mod share_fetch_request {
        pub use ottla_core::schema::messages::share_fetch_request::{
            AcknowledgementBatch, FetchPartition, FetchTopic, ForgottenTopic, ShareFetchRequest,
        };
    }

    /// `ShareFetchResponse`.
    pub mod share_fetch_response {
        pub use ottla_core::schema::messages::share_fetch_response::{
            AcquiredRecords, LeaderIdAndEpoch, NodeEndpoint, PartitionData, ShareFetchResponse,
            ShareFetchableTopicResponse,
        };
    }

    /// `StreamsGroupDescribeRequest`.
    pub mod streams_group_describe_request {
        pub use ottla_core::schema::messages::streams_group_describe_request::StreamsGroupDescribeRequest;
    }

    /// `StreamsGroupDescribeResponse`.
    pub mod streams_group_describe_response {
        pub use ottla_core::schema::messages::streams_group_describe_response::{
            Assignment, DescribedGroup, Endpoint, KeyValue, Member, StreamsGroupDescribeResponse,
            Subtopology, TaskIds, TaskOffset, TopicInfo, Topology, TopologyDescription,
            TopologyDescriptionGlobalStore, TopologyDescriptionNode, TopologyDescriptionSubtopology,
        };
    }

    /// `StreamsGroupHeartbeatRequest`.
    pub mod streams_group_heartbeat_request {
        pub use ottla_core::schema::messages::streams_group_heartbeat_request::{
            CopartitionGroup, Endpoint, KeyValue, StreamsGroupHeartbeatRequest, Subtopology, TaskIds,
            TaskOffset, TopicInfo, Topology,
        };
    }

    /// `StreamsGroupHeartbeatResponse`.
    pub mod streams_group_heartbeat_response {
        pub use ottla_core::schema::messages::streams_group_heartbeat_response::{
            Endpoint, EndpointToPartitions, Status, StreamsGroupHeartbeatResponse, TaskIds, TopicPartition,
        };
    }

    /// `StreamsGroupTopologyDescriptionUpdateRequest`.
    pub mod streams_group_topology_description_update_request {
        pub use ottla_core::schema::messages::streams_group_topology_description_update_request::{
            StreamsGroupTopologyDescriptionUpdateRequest, TopologyDescription,
            TopologyDescriptionGlobalStore, TopologyDescriptionNode, TopologyDescriptionSubtopology,
        };
    }

    /// `StreamsGroupTopologyDescriptionUpdateResponse`.
    pub mod streams_group_topology_description_update_response {
        pub use ottla_core::schema::messages::streams_group_topology_description_update_response::StreamsGroupTopologyDescriptionUpdateResponse;
    }

    /// `TxnOffsetCommitRequest`.
    pub mod txn_offset_commit_request {
        pub use ottla_core::schema::messages::txn_offset_commit_request::{
            TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
        };
    }

    /// `TxnOffsetCommitResponse`.
    pub mod txn_offset_commit_response {
        pub use ottla_core::schema::messages::txn_offset_commit_response::{
            TxnOffsetCommitResponse, TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
        };
    }

    /// `UnregisterControllerRequest`.
    pub mod unregister_controller_request {
        pub use ottla_core::schema::messages::unregister_controller_request::UnregisterControllerRequest;
    }

    /// `UnregisterControllerResponse`.
    pub mod unregister_controller_response {
        pub use ottla_core::schema::messages::unregister_controller_response::UnregisterControllerResponse;
    }

    /// `WriteShareGroupStateRequest`.
    pub mod write_share_group_state_request {
        pub use ottla_core::schema::messages::write_share_group_state_request::{
            PartitionData, StateBatch, WriteShareGroupStateRequest, WriteStateData,
        };
    }

    /// `WriteShareGroupStateResponse`.
    pub mod write_share_group_state_response {
        pub use ottla_core::schema::messages::write_share_group_state_response::{
            PartitionResult, WriteShareGroupStateResponse, WriteStateResult,
        };
    }

    /// `WriteTxnMarkersRequest`.
    pub mod write_txn_markers_request {
        pub use ottla_core::schema::messages::write_txn_markers_request::{
            WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest,
        };
    }

    /// `WriteTxnMarkersResponse`.
    pub mod write_txn_markers_response {
        pub use ottla_core::schema::messages::write_txn_markers_response::{
            WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
            WriteTxnMarkersResponse,
        };
    }
}

/// The records of `__cluster_metadata` (KIP-500), as Apache Kafka 4.4 declares them.
pub mod metadata {
    pub use ottla_core::schema::metadata::{
        AbortTransactionRecord, AccessControlEntryRecord, BeginTransactionRecord, BrokerEndpoint,
        BrokerFeature, BrokerRegistrationChangeRecord, ClearElrRecord, ClientQuotaRecord, ConfigRecord,
        DelegationTokenRecord, EndTransactionRecord, EntityData, FeatureLevelRecord, FenceBrokerRecord,
        MetadataRecord, NoOpRecord, PartitionChangeRecord, PartitionRecord, ProducerIdsRecord,
        RegisterBrokerRecord, RegisterControllerRecord, RemoveAccessControlEntryRecord,
        RemoveDelegationTokenRecord, RemoveTopicRecord, RemoveUserScramCredentialRecord, TopicRecord,
        UnfenceBrokerRecord, UnregisterBrokerRecord, UnregisterControllerRecord, UserScramCredentialRecord,
        ZkMigrationStateRecord,
    };
}

/// What the quorum of controllers writes: its state and its control records, as Apache Kafka 4.4 declares them.
pub mod quorum {
    pub use ottla_core::schema::quorum::{
        Endpoint, KRaftVersionFeature, KRaftVersionRecord, LeaderChangeMessage, LeaderChangeMessageVoter,
        QuorumStateData, SnapshotFooterRecord, SnapshotHeaderRecord, Voter, VotersRecord, VotersVoter,
    };
}

/// The records of `__remote_log_metadata` (KIP-405), as Apache Kafka 4.4 declares them.
pub mod remote_log {
    pub use ottla_core::schema::remote_log::{
        RemoteLogSegmentIdEntry, RemoteLogSegmentMetadataRecord, RemoteLogSegmentMetadataSnapshotRecord,
        RemoteLogSegmentMetadataUpdateRecord, RemotePartitionDeleteMetadataRecord, SegmentLeaderEpochEntry,
        TopicIdPartitionEntry,
    };
}

/// The layouts of every request of Apache Kafka 4.4, for the guard.
pub mod requests {
    pub use ottla_core::schema::requests::layout;
}

/// The layouts of every response of Apache Kafka 4.4.
pub mod responses {
    pub use ottla_core::schema::responses::layout;
}

/// The records of `__share_group_state` (KIP-932), as Apache Kafka 4.4 declares them.
pub mod share_state {
    pub use ottla_core::schema::share_state::{
        ShareSnapshotKey, ShareSnapshotValue, ShareUpdateKey, ShareUpdateValue, StateBatch,
    };
}

/// The records of `__transaction_state` (KIP-98), as Apache Kafka 4.4 declares them.
pub mod transactions {
    pub use ottla_core::schema::transactions::{PartitionsSchema, TransactionLogKey, TransactionLogValue};
}

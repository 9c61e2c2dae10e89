//! One file per Kafka API; the folder is its table of contents.

pub(crate) use ottla_broker::api::*;
pub use ottla_broker::api::{
    Answer, Api, Broker, ConnectionInfo, FutureResponse, LargeRequests, ListenerInfo, On, Part,
    ProducerIdStock, RateLimit, RequestContext, Response, Served, SignOfLife, Wait, connection_ended,
};

/// The SASL exchange, and the admin APIs for ACLs, client quotas, SCRAM credentials and delegation tokens.
pub mod access {
    pub use ottla_broker::api::access::{CreateAcls, DeleteAcls, DescribeAcls};
}

/// Automatic creation of requested topics (`auto.create.topics.enable`) and of internal topics.
pub mod auto_create {
    pub use ottla_broker::api::auto_create::auto_create;
}

/// What concerns the cluster as a whole: versions, brokers, quorum, features, disks.
pub mod cluster {
    pub use ottla_broker::api::cluster::{
        AddRaftVoter, AllocateProducerIds, AlterPartition, AlterReplicaLogDirs, ApiVersions,
        AssignReplicasToDirs, BrokerHeartbeat, BrokerRegistration, ControllerRegistration, DescribeCluster,
        DescribeLogDirs, DescribeQuorum, Envelope, FetchSnapshot, RaftAppendEntries, RaftSnapshot,
        RaftTransferLeader, RaftVote, RemoveRaftVoter, UnregisterBroker, UnregisterController,
        UpdateFeatures, UpdateRaftVoter,
    };
}

/// What concerns configurations: saying what they are and where they come from, and changing them.
pub mod configs {
    pub use ottla_broker::api::configs::{
        AlterConfigs, DescribeConfigs, IncrementalAlterConfigs, ListConfigResources,
    };
}

/// What concerns the records of partitions.
pub mod data {
    pub use ottla_broker::api::data::{
        DeleteRecords, DescribeProducers, Fetch, ListOffsets, OffsetForLeaderEpoch, Produce, RefusedBatches,
        ReplicaSynced,
    };
}

/// The group APIs: membership, committed offsets and administration.
pub mod groups {
    pub use ottla_broker::api::groups::{
        ConsumerGroupDescribe, ConsumerGroupHeartbeat, DeleteGroups, DescribeGroups, FindCoordinator,
        Heartbeat, JoinGroup, LeaveGroup, ListGroups, OffsetCommit, OffsetDelete, OffsetFetch,
        StreamsGroupDescribe, StreamsGroupHeartbeat, StreamsGroupTopologyDescriptionUpdate, SyncGroup,
        UnmadeTopics,
    };
}

/// Topics that Kafka keeps for itself.
pub mod internal_topics {
    pub use ottla_broker::api::internal_topics::is_internal;
}

/// THE list of what is served, and the way from a frame to its handler.
pub mod registry {
    pub(crate) use ottla_broker::api::registry::*;
    pub use ottla_broker::api::registry::{
        APIS, Entry, NOT_SERVED, PRIVATE, begin, find, find_private, log_refusal, may_overlap,
    };
}

/// The share group APIs (KIP-932): heartbeats, fetches, acknowledgements, administration and share state.
pub mod share {
    pub use ottla_broker::api::share::{
        AlterShareGroupOffsets, DeleteShareGroupOffsets, DeleteShareGroupState, DescribeShareGroupOffsets,
        InitializeShareGroupState, ReadShareGroupState, ReadShareGroupStateSummary, ShareAcknowledge,
        ShareFetch, ShareGroupDescribe, ShareGroupHeartbeat, WriteShareGroupState,
    };
}

/// What concerns topics: where their partitions are, making and removing them.
pub mod topics {
    pub use ottla_broker::api::topics::{
        AlterPartitionReassignments, CreatePartitions, CreateTopics, DeleteTopics, DescribeTopicPartitions,
        ElectLeaders, JustFenced, ListPartitionReassignments, Metadata,
    };
}

/// The transaction APIs: producer ids, the partitions of a transaction, and its commit or abort.
pub mod transactions {
    pub use ottla_broker::api::transactions::{
        AddOffsetsToTxn, AddPartitionsToTxn, AskCoordinator, DescribeTransactions, EndTxn, InitProducerId,
        ListTransactions, MarkerSenders, TxnOffsetCommit, TxnVerifier, WriteTxnMarkers, add_partitions,
        in_process, over_the_network, write_markers,
    };
}

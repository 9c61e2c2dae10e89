//! Every library path of release 6ecdbfe, under the features that it needs. This file must compile, and no line may be removed.
//!
//! `cargo dev check-release` also compares members and signatures.
#![allow(unused_imports)] // The imports are the test.

use ottla::api::access::{self as _, CreateAcls as _, DeleteAcls as _, DescribeAcls as _};
use ottla::api::auto_create::{self as _, auto_create as _};
use ottla::api::cluster::{
    self as _, AddRaftVoter as _, AllocateProducerIds as _, AlterPartition as _, AlterReplicaLogDirs as _,
    ApiVersions as _, AssignReplicasToDirs as _, BrokerHeartbeat as _, BrokerRegistration as _,
    ControllerRegistration as _, DescribeCluster as _, DescribeLogDirs as _, DescribeQuorum as _,
    Envelope as _, FetchSnapshot as _, RaftAppendEntries as _, RaftSnapshot as _, RaftTransferLeader as _,
    RaftVote as _, RemoveRaftVoter as _, UnregisterBroker as _, UnregisterController as _,
    UpdateFeatures as _, UpdateRaftVoter as _,
};
use ottla::api::configs::{
    self as _, AlterConfigs as _, DescribeConfigs as _, IncrementalAlterConfigs as _,
    ListConfigResources as _,
};
use ottla::api::data::{
    self as _, DeleteRecords as _, DescribeProducers as _, Fetch as _, ListOffsets as _,
    OffsetForLeaderEpoch as _, Produce as _, RefusedBatches as _, ReplicaSynced as _,
};
use ottla::api::groups::{
    self as _, ConsumerGroupDescribe as _, ConsumerGroupHeartbeat as _, DeleteGroups as _,
    DescribeGroups as _, FindCoordinator as _, Heartbeat as _, JoinGroup as _, LeaveGroup as _,
    ListGroups as _, OffsetCommit as _, OffsetDelete as _, OffsetFetch as _, StreamsGroupDescribe as _,
    StreamsGroupHeartbeat as _, StreamsGroupTopologyDescriptionUpdate as _, SyncGroup as _,
    UnmadeTopics as _,
};
use ottla::api::internal_topics::{self as _, is_internal as _};
use ottla::api::registry::{
    self as _, APIS as _, Entry as _, NOT_SERVED as _, PRIVATE as _, begin as _, find as _,
    find_private as _, log_refusal as _, may_overlap as _,
};
use ottla::api::share::{
    self as _, AlterShareGroupOffsets as _, DeleteShareGroupOffsets as _, DeleteShareGroupState as _,
    DescribeShareGroupOffsets as _, InitializeShareGroupState as _, ReadShareGroupState as _,
    ReadShareGroupStateSummary as _, ShareAcknowledge as _, ShareFetch as _, ShareGroupDescribe as _,
    ShareGroupHeartbeat as _, WriteShareGroupState as _,
};
use ottla::api::topics::{
    self as _, AlterPartitionReassignments as _, CreatePartitions as _, CreateTopics as _, DeleteTopics as _,
    DescribeTopicPartitions as _, ElectLeaders as _, JustFenced as _, ListPartitionReassignments as _,
    Metadata as _,
};
use ottla::api::transactions::{
    self as _, AddOffsetsToTxn as _, AddPartitionsToTxn as _, AskCoordinator as _, DescribeTransactions as _,
    EndTxn as _, InitProducerId as _, ListTransactions as _, MarkerSenders as _, TxnOffsetCommit as _,
    TxnVerifier as _, WriteTxnMarkers as _, add_partitions as _, in_process as _, over_the_network as _,
    write_markers as _,
};
use ottla::api::{
    self as _, Answer as _, Api as _, Broker as _, ConnectionInfo as _, FutureResponse as _,
    LargeRequests as _, ListenerInfo as _, On as _, Part as _, ProducerIdStock as _, RateLimit as _,
    RequestContext as _, Response as _, Served as _, SignOfLife as _, Wait as _, connection_ended as _,
};
#[cfg(feature = "dev")]
use ottla::cli::definition as _;
use ottla::cli::docker_start::{self as _, DockerStartArgs as _, prepare as _};
use ottla::cli::format::{self as _, FormatArgs as _, FormatOptions as _, Voters as _, format as _};
use ottla::cli::logging::{self as _, init as _};
use ottla::cli::releases::{self as _, level_of as _, levels as _, name_of as _};
use ottla::cli::sole_controller::{self as _, go_on_alone as _};
use ottla::cli::start::{self as _, StartArgs as _, prepare as _};
use ottla::cli::{self as _, CliError as _, Environment as _, run as _};
use ottla::client::{
    self as _, ANSWER_BYTES_MAX as _, Backoff as _, CallError as _, Connection as _, ConnectionSettings as _,
    Named as _, Peer as _, Place as _, Pool as _, Terms as _, ToBrokers as _, ToController as _,
    is_gone as _,
};
use ottla::config::alter::{
    self as _, Op as _, Resource as _, TEXT_BYTES_MAX as _, apply as _, too_long as _, validate as _,
    validate_broker_keys as _, validate_topic as _,
};
use ottla::config::broker::view::{self as _, BrokerConfig as _, ListenerPrincipal as _, Voter as _};
use ottla::config::broker::{
    self as _, AREAS as _, DYNAMIC_ONLY as _, NOT_DYNAMIC_YET as _, PLUGIN_KEYS as _, REMOVED as _,
    properties as _, property as _, split_listener_prefix as _, update_mode as _,
};
use ottla::config::client_metrics::{self as _, CLIENT_METRICS_PROPERTIES as _, property as _};
use ottla::config::directories::{
    self as _, DirectoryError as _, Ensemble as _, META_PROPERTIES as _, MetaProperties as _,
    is_untouched as _, new_directory_id as _,
};
use ottla::config::docs::{self as _, page as _};
use ottla::config::endpoint::{self as _, Endpoint as _, SecurityProtocol as _};
use ottla::config::file::{
    self as _, FILE_BYTES_MAX as _, FileError as _, Outside as _, parse as _, read as _, resolve as _,
    write as _,
};
use ottla::config::group::{self as _, GROUP_PROPERTIES as _, broker_synonym as _, property as _};
use ottla::config::layers::{
    self as _, Entry as _, Layers as _, Props as _, Source as _, Synonym as _, client_metrics_entries as _,
    text_of as _,
};
use ottla::config::property::{
    self as _, Check as _, ConfigError as _, Kind as _, Property as _, Secret as _, ShareOffsetReset as _,
    Unset as _, Update as _, Value as _, one_line as _, parse_share_offset_reset as _, split_list as _,
};
use ottla::config::setup::{self as _, LogDirectory as _, Setup as _};
use ottla::config::topic::{
    self as _, CompressionType as _, Durability as _, TOPIC_PROPERTIES as _, ThrottledReplicas as _,
    TimestampType as _, TopicConfig as _, broker_synonyms as _, property as _,
};
use ottla::config::values::{self as _, Values as _};
use ottla::config::{
    self as _, BrokerConfig as _, CompressionType as _, ConfigError as _, Durability as _, Endpoint as _,
    Entry as _, Layers as _, ListenerPrincipal as _, LogDirectory as _, Property as _, Props as _,
    Secret as _, SecurityProtocol as _, Setup as _, Source as _, Synonym as _, ThrottledReplicas as _,
    TimestampType as _, TopicConfig as _, Voter as _,
};
use ottla::controller::active::{self as _, ActiveController as _, Asker as _};
use ottla::controller::command::{
    self as _, ApiError as _, BrokerHeartbeat as _, BrokerRegistration as _, Command as _, ConfigChange as _,
    ConfigOp as _, ConfigValues as _, ControllerRegistration as _, CreatedConfigs as _, CreatedTopic as _,
    ElectionKind as _, FeatureUpdate as _, IsrChange as _, LogDirsState as _, NewPartitions as _,
    NewTopic as _, PartitionState as _, Reassignment as _, Reply as _, TopicRef as _,
};
use ottla::controller::decide::brokers::{self as _};
use ottla::controller::decide::change::{self as _};
use ottla::controller::decide::configs::{self as _};
use ottla::controller::decide::directories::{self as _};
use ottla::controller::decide::elections::{self as _};
use ottla::controller::decide::elr::{self as _, first_record as _};
use ottla::controller::decide::features::{self as _, kraft_version as _};
use ottla::controller::decide::partitions::{self as _};
use ottla::controller::decide::producer_ids::{self as _, BLOCK as _};
use ottla::controller::decide::reassign::{self as _};
use ottla::controller::decide::topics::{self as _, invalid_name as _};
use ottla::controller::decide::{
    self as _, BYTES_PER_COMMAND_MAX as _, Decision as _, Facts as _, RECORDS_PER_COMMAND_MAX as _,
    Rules as _, decide as _, encoded_size as _,
};
use ottla::controller::gone::{self as _, suspect as _};
use ottla::controller::liveness::{self as _, LEASE_ALONE_MS as _, Liveness as _};
use ottla::controller::placement::{self as _, UsableBroker as _, place as _};
use ottla::controller::remote::brokers::{
    self as _, ALLOCATE_VERSION as _, HEARTBEAT_VERSION as _, REGISTER_CONTROLLER_VERSION as _,
    REGISTER_VERSION as _, UNREGISTER_CONTROLLER_VERSION as _, UNREGISTER_VERSION as _, allocate_reply as _,
    allocate_request as _, heartbeat_reply as _, heartbeat_request as _, register_controller_request as _,
    register_request as _, unregister_controller_request as _, unregister_request as _,
};
use ottla::controller::remote::configs::{
    self as _, INCREMENTAL_VERSION as _, REPLACE_VERSION as _, incremental_reply as _,
    incremental_request as _, replace_reply as _, replace_request as _,
};
use ottla::controller::remote::envelope::{
    self as _, TAG_OFFSET as _, VERSION as _, address_from_wire as _, principal_from_wire as _, unwrap as _,
    wrap as _,
};
use ottla::controller::remote::features::{
    self as _, ALL_FAILED as _, VERSION as _, reply as _, request as _,
};
use ottla::controller::remote::partitions::{
    self as _, ALTER_VERSION as _, ASSIGN_VERSION as _, alter_reply as _, alter_request as _,
    assign_reply as _, assign_request as _,
};
use ottla::controller::remote::topics::{
    self as _, CREATE_PARTITIONS_VERSION as _, CREATE_VERSION as _, DELETE_VERSION as _, ELECT_VERSION as _,
    REASSIGN_VERSION as _, create_partitions_reply as _, create_partitions_request as _, create_reply as _,
    create_request as _, delete_reply as _, delete_request as _, elect_reply as _, elect_request as _,
    reassign_reply as _, reassign_request as _,
};
use ottla::controller::remote::{self as _};
use ottla::controller::service::{
    self as _, ControllerConfig as _, ControllerError as _, ControllerHandle as _, start as _,
};
use ottla::controller::{
    self as _, ActiveController as _, ApiError as _, Asker as _, Command as _, ControllerConfig as _,
    ControllerError as _, ControllerHandle as _, Reply as _, Rules as _, start as _,
};
use ottla::coordinator::group::assign::{self as _, Assignor as _, Candidate as _, Sizes as _, assign as _};
use ottla::coordinator::group::classic::group::{
    self as _, CONSUMER_PROTOCOL_TYPE as _, ClassicGroup as _, State as _,
};
use ottla::coordinator::group::classic::member::{self as _, Member as _};
use ottla::coordinator::group::classic::{
    self as _, ClassicGroup as _, Member as _, MemberId as _, State as _,
};
use ottla::coordinator::group::command::{
    self as _, Beaten as _, Command as _, CommitPartition as _, CommitTopic as _, ConsumerHeartbeat as _,
    DescribedConsumer as _, DescribedConsumerGroup as _, DescribedGroup as _, DescribedMember as _,
    FetchTopic as _, FetchedPartition as _, FetchedTopic as _, Heartbeat as _, Join as _, Joined as _,
    JoinedMember as _, Leave as _, Left as _, ListGroups as _, ListedGroup as _, OffsetCommit as _,
    OffsetDelete as _, OffsetFetch as _, Protocol as _, Refusal as _, Reply as _, ShareBeat as _,
    ShareHeartbeat as _, Sync as _, Synced as _, TopicErrors as _,
};
use ottla::coordinator::group::config::{
    self as _, Bounded as _, ConsumerConfigs as _, GroupConfigs as _, MigrationPolicy as _,
};
use ottla::coordinator::group::consumer::live::{self as _, Live as _, LiveGroup as _};
use ottla::coordinator::group::consumer::member::{
    self as _, Assigned as _, ClassicMember as _, Current as _, Member as _, MemberState as _,
    Subscription as _,
};
use ottla::coordinator::group::consumer::record::{
    self as _, Change as _, ConsumerRecord as _, ResolvedRegex as _,
};
use ottla::coordinator::group::consumer::state::{self as _, ConsumerGroup as _};
use ottla::coordinator::group::consumer::{
    self as _, Assigned as _, Change as _, ClassicMember as _, ConsumerGroup as _, ConsumerRecord as _,
    Member as _, MemberState as _, Resolution as _, Subscription as _,
};
use ottla::coordinator::group::describe::{self as _};
use ottla::coordinator::group::modern::hash::{self as _, group_hash as _, topic_hash as _};
use ottla::coordinator::group::modern::partitions::{
    self as _, Partitions as _, TopicIdPartition as _, by_topic as _,
};
use ottla::coordinator::group::modern::timers::{self as _, Watch as _, Watches as _};
use ottla::coordinator::group::modern::{
    self as _, GroupEpochs as _, INITIAL_EPOCH as _, JOIN_EPOCH as _, LEAVE_EPOCH as _,
    LEAVE_STATIC_EPOCH as _, METADATA_REFRESH_MS as _, MemberEpochs as _, MemberState as _, Partitions as _,
    TopicIdPartition as _,
};
use ottla::coordinator::group::offsets::{self as _};
use ottla::coordinator::group::pending::{self as _, Pending as _};
use ottla::coordinator::group::record::{self as _, GroupRecord as _};
use ottla::coordinator::group::shard::{self as _, GroupShard as _, Soft as _};
use ottla::coordinator::group::share::record::{
    self as _, Change as _, ShareGroupRecord as _, Subscription as _,
};
use ottla::coordinator::group::share::state::{
    self as _, Member as _, ShareGroup as _, StatePartitions as _, Topics as _,
};
use ottla::coordinator::group::share::{
    self as _, Change as _, Member as _, ShareGroup as _, ShareGroupConfigs as _, ShareGroupRecord as _,
    Topics as _,
};
use ottla::coordinator::group::state::{
    self as _, ClassicMetadata as _, CommittedOffset as _, Group as _, GroupId as _, Hard as _,
    MemberMetadata as _, Offsets as _, TopicOffsets as _,
};
use ottla::coordinator::group::streams::command::{
    self as _, DescribedStreamsGroup as _, EndpointPartitions as _, StreamsBeat as _, StreamsHeartbeat as _,
};
use ottla::coordinator::group::streams::description::{
    self as _, BYTES_MAX as _, Described as _, Known as _,
};
use ottla::coordinator::group::streams::endpoints::{self as _, Endpoints as _};
use ottla::coordinator::group::streams::live::{self as _, Live as _, Offsets as _};
use ottla::coordinator::group::streams::member::{
    self as _, Current as _, Endpoint as _, Member as _, Metadata as _,
};
use ottla::coordinator::group::streams::record::{
    self as _, Change as _, Epoch as _, StreamsRecord as _, Topology as _,
};
use ottla::coordinator::group::streams::state::{self as _, StreamsGroup as _};
use ottla::coordinator::group::streams::tasks::{
    self as _, Assignment as _, Role as _, SubtopologyId as _, TaskId as _, Tasks as _, by_subtopology as _,
};
use ottla::coordinator::group::streams::topics::{self as _, InternalTopic as _, Size as _, Topics as _};
use ottla::coordinator::group::streams::turn::{self as _, Lives as _};
use ottla::coordinator::group::streams::{
    self as _, ASSIGNOR as _, Change as _, Status as _, StreamsConfigs as _, StreamsGroup as _,
    StreamsRecord as _, Topology as _,
};
use ottla::coordinator::group::{self as _, Command as _, GroupConfigs as _, GroupShard as _, Reply as _};
use ottla::coordinator::led_partition::{self as _, LedPartition as _};
use ottla::coordinator::pattern::{self as _, Pattern as _};
use ottla::coordinator::routing::{
    self as _, CONSUMER_OFFSETS as _, SHARE_GROUP_STATE as _, TRANSACTION_STATE as _, partition_for as _,
    partition_of as _,
};
use ottla::coordinator::runtime::append::{self as _};
use ottla::coordinator::runtime::loader::{self as _, LoadError as _, Loaded as _, load as _};
use ottla::coordinator::runtime::mailbox::{self as _, Coordinator as _, Settings as _, TxnEnded as _};
use ottla::coordinator::runtime::{
    self as _, AppendError as _, Coordinator as _, PartitionLog as _, ReadError as _, Refused as _,
    Settings as _, SharedLog as _, TxnEnded as _,
};
use ottla::coordinator::shard::{
    self as _, Cx as _, Entry as _, LogRecord as _, Output as _, Producer as _, Shard as _,
    TEXT_BYTES_MAX as _, Ticket as _, Unreadable as _, Work as _,
};
use ottla::coordinator::share::command::{
    self as _, Command as _, Delete as _, Each as _, Found as _, Initialize as _, Of as _, Read as _,
    Reply as _, Summarize as _, Summary as _, Write as _,
};
use ottla::coordinator::share::config::{self as _, ShareConfigs as _};
use ottla::coordinator::share::record::{self as _, ShareRecord as _, Snapshot as _, Update as _};
use ottla::coordinator::share::shard::{self as _, ShareShard as _};
use ottla::coordinator::share::state::{
    self as _, Hard as _, ShareKey as _, ShareState as _, StateBatch as _, overlay as _,
};
use ottla::coordinator::share::{
    self as _, Command as _, Reply as _, ShareConfigs as _, ShareKey as _, ShareShard as _, StateBatch as _,
};
use ottla::coordinator::txn::command::{
    self as _, AddPartitions as _, Command as _, EndTxn as _, InitProducerId as _, ListTransactions as _,
    Listed as _, Markers as _, MarkersWritten as _, Reply as _, Verify as _, Work as _,
};
use ottla::coordinator::txn::config::{self as _, TxnConfigs as _};
use ottla::coordinator::txn::pending::{self as _, Routes as _, remove as _, route as _};
use ottla::coordinator::txn::record::{self as _, TxnRecord as _};
use ottla::coordinator::txn::shard::{self as _, Soft as _, TxnShard as _};
use ottla::coordinator::txn::state::{
    self as _, Hard as _, Partitions as _, State as _, Transaction as _, TransactionalId as _,
};
use ottla::coordinator::txn::{
    self as _, Command as _, EPOCH_LAST as _, EPOCH_MAX as _, Reply as _, TxnConfigs as _, TxnShard as _,
};
use ottla::coordinator::{self as _};
use ottla::env::clock::{self as _, Clock as _, at_or_never as _};
use ottla::env::disk::{
    self as _, DirEntry as _, Disk as _, File as _, LockGuard as _, Metadata as _, OpenMode as _,
    put_in_place as _, read_exact_at as _, read_file as _, replace_file as _, write_beside as _,
};
use ottla::env::net::{self as _, BoxFuture as _, Conn as _, Listener as _, Net as _, SecuredConn as _};
use ottla::env::object_store::{
    self as _, Bucket as _, ObjectInfo as _, ObjectStore as _, Provider as _, StoreFuture as _,
    UploadPart as _,
};
use ottla::env::open_files::{self as _, allow_all as _};
use ottla::env::rng::{self as _, Seeds as _};
use ottla::env::signal::{self as _, Signal as _, SignalWatch as _};
use ottla::env::tasks::{self as _, Tasks as _, Threads as _};
use ottla::env::{
    self as _, Allocator as _, Clock as _, Conn as _, Disk as _, Env as _, File as _, Listener as _,
    Net as _, ReadBuffer as _, Seeds as _, Signal as _, Tasks as _, Threads as _,
};
use ottla::metadata::acls::{self as _, Acl as _, Acls as _};
use ottla::metadata::apply::{self as _, ApplyError as _};
use ottla::metadata::brokers::{
    self as _, Broker as _, Brokers as _, Controller as _, Controllers as _, Endpoint as _, FeatureRange as _,
};
use ottla::metadata::checkpoint_file::{
    self as _, BOOTSTRAP_FILE as _, Checkpoint as _, CheckpointError as _, encode as _,
};
use ottla::metadata::configs::{
    self as _, ConfigMap as _, ConfigResource as _, Configs as _, ResourceType as _,
};
use ottla::metadata::delta::{self as _, MetadataDelta as _};
use ottla::metadata::features::{self as _, Features as _, METADATA_VERSION as _};
use ottla::metadata::image::{self as _, MetadataImage as _};
use ottla::metadata::producer_ids::{self as _, LastBlock as _, ProducerIds as _};
use ottla::metadata::quotas::{self as _, QuotaEntity as _, Quotas as _};
use ottla::metadata::scram::{
    self as _, SHA_256 as _, SHA_512 as _, ScramCredential as _, ScramCredentials as _,
};
use ottla::metadata::snapshot::{
    self as _, broker_record as _, controller_record as _, partition_record as _,
};
use ottla::metadata::supported::{
    self as _, KRAFT_VERSION as _, SUPPORTED as _, SupportedFeature as _, beyond as _, features as _,
    supported as _,
};
use ottla::metadata::tokens::{self as _, Token as _, Tokens as _};
use ottla::metadata::topics::directory::{self as _, LOST as _, MIGRATING as _, UNASSIGNED as _};
use ottla::metadata::topics::{
    self as _, NO_LEADER as _, Partition as _, ReplicaInDir as _, Topic as _, Topics as _,
};
use ottla::metadata::versions::{
    self as _, CONTROLLER_REGISTRATION as _, CONTROLLER_UNREGISTRATION as _, CORDONED_LOG_DIRS as _,
    ELIGIBLE_LEADER_REPLICAS as _, LOG_DIRS as _, METADATA_VERSION_MAX as _, METADATA_VERSION_MIN as _,
    record_version as _,
};
use ottla::metadata::{
    self as _, ApplyError as _, Broker as _, Brokers as _, ConfigResource as _, Configs as _,
    Controller as _, Controllers as _, Endpoint as _, FeatureRange as _, Features as _, MetadataDelta as _,
    MetadataImage as _, NO_LEADER as _, Partition as _, ReplicaInDir as _, ResourceType as _, Topic as _,
    Topics as _,
};
use ottla::node::{self as _, Node as _, NodeError as _, READY_LINE as _};
use ottla::quorum::{
    self as _, Heard as _, Leadership as _, METADATA_LOG_DIR as _, MetadataLogError as _, OBSERVER_TASK as _,
    PROPOSAL_BYTES_MAX as _, ProposeError as _, Publisher as _, Quorum as _, QuorumConfig as _,
    QuorumError as _, QuorumInfo as _, ReplicaInfo as _, StoppedController as _, Subscriber as _,
    Subscriptions as _, Voter as _, VoterChangeError as _, check_request as _, stored_image as _,
};
use ottla::replica::fetch_session::{
    self as _, EVICTION_MS_MIN as _, FINAL_EPOCH as _, FetchKey as _, Fetcher as _, INITIAL_EPOCH as _,
    Plan as _, Session as _, Sessions as _, Told as _, Wanted as _,
};
use ottla::replica::follower::{self as _, Fetched as _, Following as _, LogView as _, Next as _, Todo as _};
use ottla::replica::leader::{
    self as _, AfterAnswer as _, Altered as _, Follower as _, FollowerFetch as _, Leader as _, Local as _,
    Proposal as _, Rules as _,
};
use ottla::replica::leader_messages::{
    self as _, bounds_answer as _, bounds_requests as _, fetch_answer as _, fetch_request as _,
    synced_request as _, synced_told as _,
};
use ottla::replica::{
    self as _, Acks as _, AlterPartition as _, Append as _, AppendError as _, Appended as _,
    AskToGiveWay as _, Asked as _, AssignReplicasToDirs as _, BoundsAnswer as _, CleanerSettings as _,
    Deleted as _, EndpointError as _, Endpoints as _, FetchWaiter as _, FetchedFrom as _,
    FetchedPartition as _, FetcherSettings as _, FollowerFetchAnswer as _, FollowerFetchRequest as _,
    FollowerIdentity as _, FollowerRead as _, FollowerWaits as _, Isolation as _, IsrChange as _,
    LeaderEndpoint as _, Lease as _, OffsetAsker as _, OffsetAt as _, OffsetQuery as _, Partition as _,
    PartitionRead as _, PartitionSettings as _, ProduceWait as _, ProduceWaitSlot as _, Rack as _, Read as _,
    Reader as _, ReplicaManager as _, ReplicaSynced as _, SYNCED_END_OFFSET_TAG as _, SessionNews as _,
    SettingsOf as _, ShardedSessions as _, SyncedPartition as _, TopicReplicas as _, TxnBegin as _,
    TxnEnd as _, UNLIMITED_RATE as _, Verification as _, WaitingFetches as _, ask_to_give_way as _,
    remote_endpoints as _,
};
use ottla::schema::api::add_raft_voter_request::{self as _, AddRaftVoterRequest as _, Listener as _};
use ottla::schema::api::add_raft_voter_response::{self as _, AddRaftVoterResponse as _};
use ottla::schema::api::api_versions_request::{self as _, ApiVersionsRequest as _};
use ottla::schema::api::api_versions_response::{
    self as _, ApiVersion as _, ApiVersionsResponse as _, FinalizedFeatureKey as _, SupportedFeatureKey as _,
};
use ottla::schema::api::broker_heartbeat_request::{self as _, BrokerHeartbeatRequest as _};
use ottla::schema::api::broker_heartbeat_response::{self as _, BrokerHeartbeatResponse as _};
use ottla::schema::api::delete_groups_request::{self as _, DeleteGroupsRequest as _};
use ottla::schema::api::delete_groups_response::{
    self as _, DeletableGroupResult as _, DeleteGroupsResponse as _,
};
use ottla::schema::api::describe_log_dirs_request::{
    self as _, DescribableLogDirTopic as _, DescribeLogDirsRequest as _,
};
use ottla::schema::api::describe_log_dirs_response::{
    self as _, DescribeLogDirsPartition as _, DescribeLogDirsResponse as _, DescribeLogDirsResult as _,
    DescribeLogDirsTopic as _,
};
use ottla::schema::api::describe_share_group_offsets_request::{
    self as _, DescribeShareGroupOffsetsRequest as _, DescribeShareGroupOffsetsRequestGroup as _,
    DescribeShareGroupOffsetsRequestTopic as _,
};
use ottla::schema::api::describe_share_group_offsets_response::{
    self as _, DescribeShareGroupOffsetsResponse as _, DescribeShareGroupOffsetsResponseGroup as _,
    DescribeShareGroupOffsetsResponsePartition as _, DescribeShareGroupOffsetsResponseTopic as _,
};
use ottla::schema::api::list_offsets_request::{
    self as _, ListOffsetsPartition as _, ListOffsetsRequest as _, ListOffsetsTopic as _,
};
use ottla::schema::api::list_offsets_response::{
    self as _, ListOffsetsPartitionResponse as _, ListOffsetsResponse as _, ListOffsetsTopicResponse as _,
};
use ottla::schema::api::offset_commit_request::{
    self as _, OffsetCommitRequest as _, OffsetCommitRequestPartition as _, OffsetCommitRequestTopic as _,
};
use ottla::schema::api::offset_fetch_request::{
    self as _, OffsetFetchRequest as _, OffsetFetchRequestGroup as _, OffsetFetchRequestTopic as _,
    OffsetFetchRequestTopics as _,
};
use ottla::schema::api::read_share_group_state_summary_request::{
    self as _, PartitionData as _, ReadShareGroupStateSummaryRequest as _, ReadStateSummaryData as _,
};
use ottla::schema::api::read_share_group_state_summary_response::{
    self as _, PartitionResult as _, ReadShareGroupStateSummaryResponse as _, ReadStateSummaryResult as _,
};
use ottla::schema::api::share_acknowledge_request::{
    self as _, AcknowledgePartition as _, AcknowledgeTopic as _, ShareAcknowledgeRequest as _,
};
use ottla::schema::api::share_acknowledge_response::{
    self as _, LeaderIdAndEpoch as _, NodeEndpoint as _, PartitionData as _, ShareAcknowledgeResponse as _,
    ShareAcknowledgeTopicResponse as _,
};
use ottla::schema::api::share_fetch_request::{
    self as _, AcknowledgementBatch as _, FetchPartition as _, FetchTopic as _, ForgottenTopic as _,
    ShareFetchRequest as _,
};
use ottla::schema::api::share_fetch_response::{
    self as _, AcquiredRecords as _, LeaderIdAndEpoch as _, NodeEndpoint as _, PartitionData as _,
    ShareFetchResponse as _, ShareFetchableTopicResponse as _,
};
use ottla::schema::api::streams_group_describe_request::{self as _, StreamsGroupDescribeRequest as _};
use ottla::schema::api::streams_group_describe_response::{
    self as _, Assignment as _, DescribedGroup as _, Endpoint as _, KeyValue as _, Member as _,
    StreamsGroupDescribeResponse as _, Subtopology as _, TaskIds as _, TaskOffset as _, TopicInfo as _,
    Topology as _, TopologyDescription as _, TopologyDescriptionGlobalStore as _,
    TopologyDescriptionNode as _, TopologyDescriptionSubtopology as _,
};
use ottla::schema::api::streams_group_heartbeat_request::{
    self as _, CopartitionGroup as _, Endpoint as _, KeyValue as _, StreamsGroupHeartbeatRequest as _,
    Subtopology as _, TaskIds as _, TaskOffset as _, TopicInfo as _, Topology as _,
};
use ottla::schema::api::streams_group_heartbeat_response::{
    self as _, Endpoint as _, EndpointToPartitions as _, Status as _, StreamsGroupHeartbeatResponse as _,
    TaskIds as _, TopicPartition as _,
};
use ottla::schema::api::streams_group_topology_description_update_request::{
    self as _, StreamsGroupTopologyDescriptionUpdateRequest as _, TopologyDescription as _,
    TopologyDescriptionGlobalStore as _, TopologyDescriptionNode as _, TopologyDescriptionSubtopology as _,
};
use ottla::schema::api::streams_group_topology_description_update_response::{
    self as _, StreamsGroupTopologyDescriptionUpdateResponse as _,
};
use ottla::schema::api::txn_offset_commit_request::{
    self as _, TxnOffsetCommitRequest as _, TxnOffsetCommitRequestPartition as _,
    TxnOffsetCommitRequestTopic as _,
};
use ottla::schema::api::txn_offset_commit_response::{
    self as _, TxnOffsetCommitResponse as _, TxnOffsetCommitResponsePartition as _,
    TxnOffsetCommitResponseTopic as _,
};
use ottla::schema::api::unregister_controller_request::{self as _, UnregisterControllerRequest as _};
use ottla::schema::api::unregister_controller_response::{self as _, UnregisterControllerResponse as _};
use ottla::schema::api::write_share_group_state_request::{
    self as _, PartitionData as _, StateBatch as _, WriteShareGroupStateRequest as _, WriteStateData as _,
};
use ottla::schema::api::write_share_group_state_response::{
    self as _, PartitionResult as _, WriteShareGroupStateResponse as _, WriteStateResult as _,
};
use ottla::schema::api::write_txn_markers_request::{
    self as _, WritableTxnMarker as _, WritableTxnMarkerTopic as _, WriteTxnMarkersRequest as _,
};
use ottla::schema::api::write_txn_markers_response::{
    self as _, WritableTxnMarkerPartitionResult as _, WritableTxnMarkerResult as _,
    WritableTxnMarkerTopicResult as _, WriteTxnMarkersResponse as _,
};
use ottla::schema::api::{
    self as _, AddRaftVoterRequest as _, AddRaftVoterResponse as _, ApiVersionsRequest as _,
    ApiVersionsResponse as _, BrokerHeartbeatRequest as _, BrokerHeartbeatResponse as _,
    DeleteGroupsRequest as _, DeleteGroupsResponse as _, DescribeLogDirsRequest as _,
    DescribeLogDirsResponse as _, DescribeShareGroupOffsetsRequest as _,
    DescribeShareGroupOffsetsResponse as _, ListOffsetsRequest as _, ListOffsetsResponse as _,
    OffsetCommitRequest as _, OffsetFetchRequest as _, ReadShareGroupStateSummaryRequest as _,
    ReadShareGroupStateSummaryResponse as _, ShareAcknowledgeRequest as _, ShareAcknowledgeResponse as _,
    ShareFetchRequest as _, ShareFetchResponse as _, StreamsGroupDescribeRequest as _,
    StreamsGroupDescribeResponse as _, StreamsGroupHeartbeatRequest as _, StreamsGroupHeartbeatResponse as _,
    StreamsGroupTopologyDescriptionUpdateRequest as _, StreamsGroupTopologyDescriptionUpdateResponse as _,
    TxnOffsetCommitRequest as _, TxnOffsetCommitResponse as _, UnregisterControllerRequest as _,
    UnregisterControllerResponse as _, WriteShareGroupStateRequest as _, WriteShareGroupStateResponse as _,
    WriteTxnMarkersRequest as _, WriteTxnMarkersResponse as _,
};
use ottla::schema::codec::{
    self as _, Cx as _, DecodeError as _, EncodeError as _, Field as _, Nullable as _, decode_tagged as _,
    get_varint as _, is_set as _, key_and_value as _, put_varint as _, varint_size as _,
};
use ottla::schema::consumer_protocol::{
    self as _, ConsumerProtocolAssignment as _, ConsumerProtocolAssignmentTopicPartition as _,
    ConsumerProtocolSubscription as _, TopicPartition as _,
};
use ottla::schema::groups::{
    self as _, ClassicMemberMetadata as _, ClassicProtocol as _,
    ConsumerGroupCurrentMemberAssignmentKey as _, ConsumerGroupCurrentMemberAssignmentValue as _,
    ConsumerGroupMemberMetadataKey as _, ConsumerGroupMemberMetadataValue as _,
    ConsumerGroupMetadataKey as _, ConsumerGroupMetadataValue as _, ConsumerGroupPartitionMetadataKey as _,
    ConsumerGroupPartitionMetadataValue as _, ConsumerGroupRegularExpressionKey as _,
    ConsumerGroupRegularExpressionValue as _, ConsumerGroupTargetAssignmentMemberKey as _,
    ConsumerGroupTargetAssignmentMemberValue as _, ConsumerGroupTargetAssignmentMetadataKey as _,
    ConsumerGroupTargetAssignmentMetadataValue as _, CopartitionGroup as _, Endpoint as _,
    GroupMetadataKey as _, GroupMetadataValue as _, GroupRecord as _, KeyValue as _,
    LastAssignmentConfig as _, MemberMetadata as _, OffsetCommitKey as _, OffsetCommitValue as _,
    PartitionMetadata as _, ShareGroupCurrentMemberAssignmentKey as _,
    ShareGroupCurrentMemberAssignmentTopicPartitions as _, ShareGroupCurrentMemberAssignmentValue as _,
    ShareGroupMemberMetadataKey as _, ShareGroupMemberMetadataValue as _, ShareGroupMetadataKey as _,
    ShareGroupMetadataValue as _, ShareGroupStatePartitionMetadataKey as _,
    ShareGroupStatePartitionMetadataValue as _, ShareGroupTargetAssignmentMemberKey as _,
    ShareGroupTargetAssignmentMemberTopicPartition as _, ShareGroupTargetAssignmentMemberValue as _,
    ShareGroupTargetAssignmentMetadataKey as _, ShareGroupTargetAssignmentMetadataValue as _,
    StreamsGroupCurrentMemberAssignmentKey as _, StreamsGroupCurrentMemberAssignmentTaskIds as _,
    StreamsGroupCurrentMemberAssignmentValue as _, StreamsGroupMemberMetadataKey as _,
    StreamsGroupMemberMetadataValue as _, StreamsGroupMetadataKey as _, StreamsGroupMetadataValue as _,
    StreamsGroupTargetAssignmentMemberKey as _, StreamsGroupTargetAssignmentMemberValue as _,
    StreamsGroupTargetAssignmentMetadataKey as _, StreamsGroupTargetAssignmentMetadataValue as _,
    StreamsGroupTopologyKey as _, StreamsGroupTopologyTopicInfo as _, StreamsGroupTopologyValue as _,
    Subtopology as _, TaskIds as _, TopicConfig as _, TopicInfo as _, TopicMetadata as _,
    TopicPartition as _, TopicPartitions as _, TopicPartitionsInfo as _,
};
use ottla::schema::layout::{
    self as _, FieldLayout as _, Kind as _, MessageLayout as _, StructLayout as _, Versions as _,
};
use ottla::schema::messages::add_raft_voter_request::{self as _, AddRaftVoterRequest as _, Listener as _};
use ottla::schema::messages::add_raft_voter_response::{self as _, AddRaftVoterResponse as _};
use ottla::schema::messages::api_versions_request::{self as _, ApiVersionsRequest as _};
use ottla::schema::messages::api_versions_response::{
    self as _, ApiVersion as _, ApiVersionsResponse as _, FinalizedFeatureKey as _, SupportedFeatureKey as _,
};
use ottla::schema::messages::broker_heartbeat_request::{self as _, BrokerHeartbeatRequest as _};
use ottla::schema::messages::broker_heartbeat_response::{self as _, BrokerHeartbeatResponse as _};
use ottla::schema::messages::default_principal_data::{self as _, DefaultPrincipalData as _};
use ottla::schema::messages::delete_groups_request::{self as _, DeleteGroupsRequest as _};
use ottla::schema::messages::delete_groups_response::{
    self as _, DeletableGroupResult as _, DeleteGroupsResponse as _,
};
use ottla::schema::messages::describe_lag::{
    self as _, DescribeLagRequest as _, DescribeLagResponse as _, LagQuery as _, LagResult as _,
};
use ottla::schema::messages::describe_log_dirs_request::{
    self as _, DescribableLogDirTopic as _, DescribeLogDirsRequest as _,
};
use ottla::schema::messages::describe_log_dirs_response::{
    self as _, DescribeLogDirsPartition as _, DescribeLogDirsResponse as _, DescribeLogDirsResult as _,
    DescribeLogDirsTopic as _,
};
use ottla::schema::messages::describe_share_group_offsets_request::{
    self as _, DescribeShareGroupOffsetsRequest as _, DescribeShareGroupOffsetsRequestGroup as _,
    DescribeShareGroupOffsetsRequestTopic as _,
};
use ottla::schema::messages::describe_share_group_offsets_response::{
    self as _, DescribeShareGroupOffsetsResponse as _, DescribeShareGroupOffsetsResponseGroup as _,
    DescribeShareGroupOffsetsResponsePartition as _, DescribeShareGroupOffsetsResponseTopic as _,
};
use ottla::schema::messages::list_offsets_request::{
    self as _, ListOffsetsPartition as _, ListOffsetsRequest as _, ListOffsetsTopic as _,
};
use ottla::schema::messages::list_offsets_response::{
    self as _, ListOffsetsPartitionResponse as _, ListOffsetsResponse as _, ListOffsetsTopicResponse as _,
};
use ottla::schema::messages::offset_commit_request::{
    self as _, OffsetCommitRequest as _, OffsetCommitRequestPartition as _, OffsetCommitRequestTopic as _,
};
use ottla::schema::messages::offset_fetch_request::{
    self as _, OffsetFetchRequest as _, OffsetFetchRequestGroup as _, OffsetFetchRequestTopic as _,
    OffsetFetchRequestTopics as _,
};
use ottla::schema::messages::raft::{
    self as _, RaftAppendEntriesRequest as _, RaftAppendEntriesResponse as _, RaftHead as _, RaftLogId as _,
    RaftSnapshotRequest as _, RaftSnapshotResponse as _, RaftTransferLeaderRequest as _,
    RaftTransferLeaderResponse as _, RaftVote as _, RaftVoteRequest as _, RaftVoteResponse as _,
};
use ottla::schema::messages::read_share_group_state_summary_request::{
    self as _, PartitionData as _, ReadShareGroupStateSummaryRequest as _, ReadStateSummaryData as _,
};
use ottla::schema::messages::read_share_group_state_summary_response::{
    self as _, PartitionResult as _, ReadShareGroupStateSummaryResponse as _, ReadStateSummaryResult as _,
};
use ottla::schema::messages::remote_log::{
    self as _, LocalStartRequest as _, LocalStartResponse as _, RemoteLogRequest as _, RemoteLogResponse as _,
};
use ottla::schema::messages::replica_synced::{
    self as _, ReplicaSyncedPartition as _, ReplicaSyncedRequest as _, ReplicaSyncedResponse as _,
    ReplicaSyncedTopic as _,
};
use ottla::schema::messages::share_acknowledge_request::{
    self as _, AcknowledgePartition as _, AcknowledgeTopic as _, ShareAcknowledgeRequest as _,
};
use ottla::schema::messages::share_acknowledge_response::{
    self as _, LeaderIdAndEpoch as _, NodeEndpoint as _, PartitionData as _, ShareAcknowledgeResponse as _,
    ShareAcknowledgeTopicResponse as _,
};
use ottla::schema::messages::share_fetch_request::{
    self as _, AcknowledgementBatch as _, FetchPartition as _, FetchTopic as _, ForgottenTopic as _,
    ShareFetchRequest as _,
};
use ottla::schema::messages::share_fetch_response::{
    self as _, AcquiredRecords as _, LeaderIdAndEpoch as _, NodeEndpoint as _, PartitionData as _,
    ShareFetchResponse as _, ShareFetchableTopicResponse as _,
};
use ottla::schema::messages::streams_group_describe_request::{self as _, StreamsGroupDescribeRequest as _};
use ottla::schema::messages::streams_group_describe_response::{
    self as _, Assignment as _, DescribedGroup as _, Endpoint as _, KeyValue as _, Member as _,
    StreamsGroupDescribeResponse as _, Subtopology as _, TaskIds as _, TaskOffset as _, TopicInfo as _,
    Topology as _, TopologyDescription as _, TopologyDescriptionGlobalStore as _,
    TopologyDescriptionNode as _, TopologyDescriptionSubtopology as _,
};
use ottla::schema::messages::streams_group_heartbeat_request::{
    self as _, CopartitionGroup as _, Endpoint as _, KeyValue as _, StreamsGroupHeartbeatRequest as _,
    Subtopology as _, TaskIds as _, TaskOffset as _, TopicInfo as _, Topology as _,
};
use ottla::schema::messages::streams_group_heartbeat_response::{
    self as _, Endpoint as _, EndpointToPartitions as _, Status as _, StreamsGroupHeartbeatResponse as _,
    TaskIds as _, TopicPartition as _,
};
use ottla::schema::messages::streams_group_topology_description_update_request::{
    self as _, StreamsGroupTopologyDescriptionUpdateRequest as _, TopologyDescription as _,
    TopologyDescriptionGlobalStore as _, TopologyDescriptionNode as _, TopologyDescriptionSubtopology as _,
};
use ottla::schema::messages::streams_group_topology_description_update_response::{
    self as _, StreamsGroupTopologyDescriptionUpdateResponse as _,
};
use ottla::schema::messages::txn_offset_commit_request::{
    self as _, TxnOffsetCommitRequest as _, TxnOffsetCommitRequestPartition as _,
    TxnOffsetCommitRequestTopic as _,
};
use ottla::schema::messages::txn_offset_commit_response::{
    self as _, TxnOffsetCommitResponse as _, TxnOffsetCommitResponsePartition as _,
    TxnOffsetCommitResponseTopic as _,
};
use ottla::schema::messages::unregister_controller_request::{self as _, UnregisterControllerRequest as _};
use ottla::schema::messages::unregister_controller_response::{self as _, UnregisterControllerResponse as _};
use ottla::schema::messages::write_share_group_state_request::{
    self as _, PartitionData as _, StateBatch as _, WriteShareGroupStateRequest as _, WriteStateData as _,
};
use ottla::schema::messages::write_share_group_state_response::{
    self as _, PartitionResult as _, WriteShareGroupStateResponse as _, WriteStateResult as _,
};
use ottla::schema::messages::write_txn_markers_request::{
    self as _, WritableTxnMarker as _, WritableTxnMarkerTopic as _, WriteTxnMarkersRequest as _,
};
use ottla::schema::messages::write_txn_markers_response::{
    self as _, WritableTxnMarkerPartitionResult as _, WritableTxnMarkerResult as _,
    WritableTxnMarkerTopicResult as _, WriteTxnMarkersResponse as _,
};
use ottla::schema::messages::{
    self as _, AddRaftVoterRequest as _, AddRaftVoterResponse as _, ApiVersionsRequest as _,
    ApiVersionsResponse as _, BrokerHeartbeatRequest as _, BrokerHeartbeatResponse as _,
    DeleteGroupsRequest as _, DeleteGroupsResponse as _, DescribeLogDirsRequest as _,
    DescribeLogDirsResponse as _, DescribeShareGroupOffsetsRequest as _,
    DescribeShareGroupOffsetsResponse as _, ListOffsetsRequest as _, ListOffsetsResponse as _,
    OffsetCommitRequest as _, OffsetFetchRequest as _, ReadShareGroupStateSummaryRequest as _,
    ReadShareGroupStateSummaryResponse as _, ShareAcknowledgeRequest as _, ShareAcknowledgeResponse as _,
    ShareFetchRequest as _, ShareFetchResponse as _, StreamsGroupDescribeRequest as _,
    StreamsGroupDescribeResponse as _, StreamsGroupHeartbeatRequest as _, StreamsGroupHeartbeatResponse as _,
    StreamsGroupTopologyDescriptionUpdateRequest as _, StreamsGroupTopologyDescriptionUpdateResponse as _,
    TxnOffsetCommitRequest as _, TxnOffsetCommitResponse as _, UnregisterControllerRequest as _,
    UnregisterControllerResponse as _, WriteShareGroupStateRequest as _, WriteShareGroupStateResponse as _,
    WriteTxnMarkersRequest as _, WriteTxnMarkersResponse as _,
};
use ottla::schema::metadata::{
    self as _, AbortTransactionRecord as _, AccessControlEntryRecord as _, BeginTransactionRecord as _,
    BrokerEndpoint as _, BrokerFeature as _, BrokerRegistrationChangeRecord as _, ClearElrRecord as _,
    ClientQuotaRecord as _, ConfigRecord as _, DelegationTokenRecord as _, EndTransactionRecord as _,
    EntityData as _, FeatureLevelRecord as _, FenceBrokerRecord as _, MetadataRecord as _, NoOpRecord as _,
    PartitionChangeRecord as _, PartitionRecord as _, ProducerIdsRecord as _, RegisterBrokerRecord as _,
    RegisterControllerRecord as _, RemoveAccessControlEntryRecord as _, RemoveDelegationTokenRecord as _,
    RemoveTopicRecord as _, RemoveUserScramCredentialRecord as _, TopicRecord as _, UnfenceBrokerRecord as _,
    UnregisterBrokerRecord as _, UnregisterControllerRecord as _, UserScramCredentialRecord as _,
    ZkMigrationStateRecord as _,
};
use ottla::schema::quorum::{
    self as _, Endpoint as _, KRaftVersionFeature as _, KRaftVersionRecord as _, LeaderChangeMessage as _,
    LeaderChangeMessageVoter as _, QuorumStateData as _, SnapshotFooterRecord as _,
    SnapshotHeaderRecord as _, Voter as _, VotersRecord as _, VotersVoter as _,
};
use ottla::schema::remote_log::{
    self as _, RemoteLogSegmentIdEntry as _, RemoteLogSegmentMetadataRecord as _,
    RemoteLogSegmentMetadataSnapshotRecord as _, RemoteLogSegmentMetadataUpdateRecord as _,
    RemotePartitionDeleteMetadataRecord as _, SegmentLeaderEpochEntry as _, TopicIdPartitionEntry as _,
};
use ottla::schema::requests::{self as _, layout as _};
use ottla::schema::responses::{self as _, layout as _};
use ottla::schema::share_state::{
    self as _, ShareSnapshotKey as _, ShareSnapshotValue as _, ShareUpdateKey as _, ShareUpdateValue as _,
    StateBatch as _,
};
use ottla::schema::transactions::{
    self as _, PartitionsSchema as _, TransactionLogKey as _, TransactionLogValue as _,
};
use ottla::schema::{self as _, text as _};
use ottla::security::authorizer::{self as _, read_decisions as _};
use ottla::security::oauth::{self as _, fuzz as _};
use ottla::security::sasl::fuzz::{self as _, jaas as _, messages as _};
use ottla::security::sasl::{self as _};
use ottla::security::tls::fuzzing::{self as _, format_name as _, map_principal as _, read_store as _};
use ottla::security::tls::{self as _};
use ottla::security::{self as _};
use ottla::server::{
    self as _, ConnectionLimits as _, ConnectionPermit as _, ConnectionSettings as _, Entrance as _,
    ListenerSettings as _, Most as _, Place as _, RequestMemory as _, Server as _, serve as _,
};
use ottla::share_partition::client::{self as _, StateClient as _};
use ottla::share_partition::dead_letters::{self as _, DeadLetterError as _, DeadLetters as _};
use ottla::share_partition::session::{
    self as _, Ended as _, FINAL_EPOCH as _, INITIAL_EPOCH as _, SessionKey as _, Sessions as _,
    TopicIdPartition as _,
};
use ottla::share_partition::state::{
    self as _, AckBatch as _, AckId as _, AckType as _, Acquire as _, Acquired as _, BadState as _,
    Cause as _, Content as _, DeadLetter as _, Fetched as _, Limits as _, MemberId as _, Mode as _,
    ShareState as _,
};
use ottla::share_partition::{
    self as _, DeadLetters as _, Fetch as _, FetchFrom as _, Found as _, GroupSettings as _, SettingsOf as _,
    SharePartition as _, SharePartitions as _, StateClient as _, settings_of as _,
};
#[cfg(feature = "sim")]
use ottla::sim::checkers::{self as _, Checker as _, all as _};
#[cfg(feature = "sim")]
use ottla::sim::client::{self as _, Client as _};
#[cfg(feature = "sim")]
use ottla::sim::clock::{self as _, EPOCH as _, SimClock as _};
#[cfg(all(feature = "sim", feature = "schema-registry"))]
use ottla::sim::cluster::schema_registry::{self as _, run as _};
#[cfg(feature = "sim")]
use ottla::sim::cluster::{self as _, run as _};
#[cfg(feature = "sim")]
use ottla::sim::cluster_options::{
    self as _, ClusterOptions as _, Down as _, Fault as _, LinkFault as _, LinkStep as _, Step as _,
};
#[cfg(feature = "sim")]
use ottla::sim::disk::{self as _, Call as _, Fault as _, SECTOR_BYTES as _, SimDisk as _};
#[cfg(feature = "sim")]
use ottla::sim::fault_plan::{
    self as _, CatchUp as _, Disruption as _, EPISODE_KINDS as _, EPISODES_FROM as _, Episode as _,
    FaultPlan as _, QuorumKind as _, VoterRole as _,
};
#[cfg(feature = "sim")]
use ottla::sim::images::{self as _, Images as _};
#[cfg(feature = "sim")]
use ottla::sim::leaders::{self as _, Wanted as _, ask as _, given as _, replaced as _};
#[cfg(feature = "sim")]
use ottla::sim::logs::{self as _, are_the_same as _, have_rotted as _, is_rotten as _, rot as _};
#[cfg(feature = "sim")]
use ottla::sim::mirror::{self as _, run as _};
#[cfg(feature = "sim")]
use ottla::sim::model::{
    self as _, Commit as _, Counts as _, Event as _, KEEPER as _, KEPT as _, Model as _, OUTPUTS as _,
    Producer as _, Promises as _, SHORT_LIVED_FROM as _, Slot as _, Source as _, Step as _, Txn as _,
    Value as _, Verdict as _, key_of as _, topic_name as _,
};
#[cfg(feature = "sim")]
use ottla::sim::net::{self as _, SimNet as _, WINDOW_BYTES as _};
#[cfg(feature = "sim")]
use ottla::sim::node::{
    self as _, BLOCK_BYTES as _, CONTROLLER_PORT as _, DATA_DIR as _, LOG_DIRS as _, Machine as _, PORT as _,
    host_name as _, is_for_want_of_room as _, power_is_lost as _,
};
#[cfg(feature = "sim")]
use ottla::sim::old_release::{self as _, asked_anew as _, asked_by_log as _, features_of as _};
#[cfg(feature = "sim")]
use ottla::sim::options::{
    self as _, Ending as _, FullDisk as _, Life as _, Options as _, Raise as _, Upgrade as _,
};
#[cfg(feature = "sim")]
use ottla::sim::route::{self as _, Leader as _, Place as _, Routed as _};
#[cfg(feature = "sim")]
use ottla::sim::runner::{self as _, Outcome as _, run as _};
#[cfg(feature = "sim")]
use ottla::sim::sabotage::{self as _, Sabotage as _};
#[cfg(feature = "sim")]
use ottla::sim::storage::{self as _, Options as _, Stop as _, World as _, run_world as _};
#[cfg(feature = "sim")]
use ottla::sim::workload::commit::{self as _, run as _};
#[cfg(feature = "sim")]
use ottla::sim::workload::consume::{self as _, run as _};
#[cfg(feature = "sim")]
use ottla::sim::workload::crew::{self as _, run as _};
#[cfg(feature = "sim")]
use ottla::sim::workload::ends::{self as _, ask as _};
#[cfg(feature = "sim")]
use ottla::sim::workload::in_sync::{self as _, wait as _};
#[cfg(feature = "sim")]
use ottla::sim::workload::join::{self as _, run as _};
#[cfg(feature = "sim")]
use ottla::sim::workload::lag::{self as _, run as _};
#[cfg(feature = "sim")]
use ottla::sim::workload::outputs::{self as _, run as _};
#[cfg(feature = "sim")]
use ottla::sim::workload::produce::{self as _, Producing as _};
#[cfg(feature = "sim")]
use ottla::sim::workload::reassign::{self as _, run as _};
#[cfg(feature = "sim")]
use ottla::sim::workload::room::{self as _, FULL as _, is_made as _};
#[cfg(feature = "sim")]
use ottla::sim::workload::share::{self as _, run as _};
#[cfg(feature = "sim")]
use ottla::sim::workload::topics::{self as _, NAMES as _, run as _};
#[cfg(feature = "sim")]
use ottla::sim::workload::transform::{self as _, run as _};
#[cfg(feature = "sim")]
use ottla::sim::workload::trim::{self as _, remove_all as _, run as _};
#[cfg(feature = "sim")]
use ottla::sim::workload::upgrade::{self as _, run as _};
#[cfg(feature = "sim")]
use ottla::sim::workload::verify::{self as _, run as _};
#[cfg(feature = "sim")]
use ottla::sim::workload::{
    self as _, CREW as _, CREW_SESSION_MS as _, Context as _, DELIVERIES_MAX as _, Phase as _,
    SHARE_LOCK_MS as _, SHARERS as _, STREAMERS as _, TEAM as _, TRANSFORMERS as _, VERIFIER as _,
    groups_of as _, is_assigned_by_coordinator as _, rack_name as _,
};
#[cfg(feature = "sim")]
use ottla::sim::{self as _};
use ottla::storage::checkpoint::{
    self as _, CLEAN_SHUTDOWN as _, CLEANED as _, HIGH_WATERMARK as _, LOG_START as _, Offsets as _,
    PARTITION_METADATA as _, RECENT_POINTS as _, RECOVERY_POINT as _, partition_metadata_content as _,
    read_clean_shutdown as _, read_offsets as _, read_partition_metadata as _, read_recent_points as _,
    read_text as _, write_clean_shutdown as _, write_offsets as _, write_recent_points as _,
};
use ottla::storage::dir::{self as _, DirNews as _, LOCK_FILE as _, LogDir as _};
use ottla::storage::leader_epochs::{self as _, EpochEntry as _, LeaderEpochs as _};
use ottla::storage::producer_state::{
    self as _, BATCHES_RETAINED as _, BatchMetadata as _, ProducerEntry as _, ProducerError as _,
    ProducerState as _, ReplayError as _, SnapshotError as _, Verdict as _, VerificationGuard as _,
};
use ottla::storage::retention::{self as _, SegmentInfo as _, deletable as _};
use ottla::storage::validate::{
    self as _, AppendOrigin as _, AppendPlan as _, Payload as _, RECORD_ERRORS_MAX as _, RecordIssue as _,
    RefusedRecord as _, StoredError as _, TimestampType as _, ValidateConfig as _, ValidateError as _,
    check_stored as _, codec_allowed as _, validate as _,
};
use ottla::storage::{
    self as _, AbortedTxn as _, AppendBy as _, AppendError as _, AppendInfo as _, Checked as _,
    CleanerMemory as _, CleanerStep as _, Cleaning as _, CleanupPolicy as _, Cold as _, Compaction as _,
    ConfigOf as _, Damage as _, Dirty as _, Due as _, Examined as _, FileSlice as _, IndexJob as _,
    IndexMade as _, Log as _, LogConfig as _, Manager as _, ManagerConfig as _, Missing as _, ReadError as _,
    ReadOutcome as _, RecoveryProgress as _, Retired as _, SegmentCheck as _, StoppedDir as _,
    StorageError as _, SyncDone as _, SyncJob as _, TimestampFound as _, TxnIndexJob as _, TxnIndexMade as _,
    WaitsFor as _, first_damage as _,
};
use ottla::telemetry::log_level::{self as _, Level as _, current as _, set as _, set_with as _};
use ottla::telemetry::{self as _, Repeats as _};
use ottla::testing::{self as _, Cluster as _};
use ottla::types::{
    self as _, BrokerEpoch as _, Bug as _, CLUSTER_METADATA as _, ErrorCode as _, FastMap as _, FastSet as _,
    LeaderEpoch as _, Ms as _, NodeId as _, Offset as _, PartitionIndex as _, ProducerEpoch as _,
    ProducerId as _, Rng as _, TieringBug as _, TopicId as _, TopicName as _, TopicPartition as _,
    TransactionVersion as _, uuid_from_base64 as _, uuid_to_base64 as _,
};
use ottla::wire::batch::{
    self as _, Batch as _, BatchError as _, BatchHeader as _, HEADER_BYTES as _, LOG_OVERHEAD_BYTES as _,
    MAGIC as _, batches as _, checksum as _, set_base_offset as _, set_partition_leader_epoch as _,
    without_records as _,
};
use ottla::wire::compress::{
    self as _, Codec as _, CompressError as _, Compression as _, Inflate as _, Scratch as _, compress as _,
    decompress as _, plain as _, with_scratch as _,
};
use ottla::wire::control::{
    self as _, ControlError as _, ControlRecord as _, ControlType as _, EndTxnMarker as _, end_txn_batch as _,
};
use ottla::wire::frame::{
    self as _, FrameError as _, PREFIX_BYTES as _, begin as _, finish as _, size as _, take as _,
};
use ottla::wire::guard::{
    self as _, GuardError as _, Limits as _, check as _, check_layout as _, check_response as _, cost as _,
};
use ottla::wire::header::{
    self as _, HeaderError as _, RequestHeader as _, decode_response as _, encode_request as _,
    encode_response as _,
};
use ottla::wire::records::{
    self as _, BatchBuilder as _, Header as _, Headers as _, Record as _, RecordError as _, Records as _,
    put_record as _, put_varint as _, put_varlong as _, varint_bytes as _, varlong_bytes as _,
};
use ottla::wire::versions::{
    self as _, API_VERSIONS as _, APIS as _, ApiVersion as _, PRIVATE_APIS as _, PRODUCE as _, api as _,
    known as _,
};
use ottla::wire::{self as _};

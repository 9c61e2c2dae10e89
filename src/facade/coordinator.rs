//! State machines replayed from internal topics: the coordinators of groups, of share groups' positions and of transactions.

/// The group coordinator's state machine: one shard is one partition of `__consumer_offsets` (pure).
pub mod group {
    pub use ottla_coordinator::coordinator::group::{Command, GroupConfigs, GroupShard, Reply};

    /// The server-side partition assignors (KIP-848).
    pub mod assign {
        pub use ottla_coordinator::coordinator::group::assign::{Assignor, Candidate, Sizes, assign};
    }

    /// The runtime state of classic groups: members, pending joins and the generation.
    pub mod classic {
        pub use ottla_coordinator::coordinator::group::classic::{ClassicGroup, Member, MemberId, State};

        /// The state of one live classic group, and its elementary changes.
        pub mod group {
            pub use ottla_coordinator::coordinator::group::classic::group::{
                CONSUMER_PROTOCOL_TYPE, ClassicGroup, State,
            };
        }

        /// One member of a classic group.
        pub mod member {
            pub use ottla_coordinator::coordinator::group::classic::member::Member;
        }
    }

    /// The commands and replies of the group coordinator, independent of the wire format.
    pub mod command {
        pub use ottla_coordinator::coordinator::group::command::{
            Beaten, Command, CommitPartition, CommitTopic, ConsumerHeartbeat, DescribedConsumer,
            DescribedConsumerGroup, DescribedGroup, DescribedMember, FetchTopic, FetchedPartition,
            FetchedTopic, Heartbeat, Join, Joined, JoinedMember, Leave, Left, ListGroups, ListedGroup,
            OffsetCommit, OffsetDelete, OffsetFetch, Protocol, Refusal, Reply, ShareBeat, ShareHeartbeat,
            Sync, Synced, TopicErrors,
        };
    }

    /// The broker settings of the group coordinator.
    pub mod config {
        pub use ottla_coordinator::coordinator::group::config::{
            Bounded, ConsumerConfigs, GroupConfigs, MigrationPolicy,
        };
    }

    /// Consumer groups (KIP-848): the coordinator assigns, and leads each member there step by step.
    pub mod consumer {
        pub use ottla_coordinator::coordinator::group::consumer::{
            Assigned, Change, ClassicMember, ConsumerGroup, ConsumerRecord, Member, MemberState, Resolution,
            Subscription,
        };

        /// The state of consumer groups that is not stored: when to refresh their topic metadata.
        pub mod live {
            pub use ottla_coordinator::coordinator::group::consumer::live::{Live, LiveGroup};
        }

        /// A member of a consumer group, as the topic has it: what it wants, and what it has.
        pub mod member {
            pub use ottla_coordinator::coordinator::group::consumer::member::{
                Assigned, ClassicMember, Current, Member, MemberState, Subscription,
            };
        }

        /// Records of consumer groups as the shard sees them, and their form in the log.
        pub mod record {
            pub use ottla_coordinator::coordinator::group::consumer::record::{
                Change, ConsumerRecord, ResolvedRegex,
            };
        }

        /// A consumer group as the topic has it.
        pub mod state {
            pub use ottla_coordinator::coordinator::group::consumer::state::ConsumerGroup;
        }
    }

    /// ListGroups and DescribeGroups.
    pub mod describe {}

    /// What the groups of the newer protocols have in common: consumer groups (KIP-848), share groups (KIP-932) and streams groups
    /// (KIP-1071).
    pub mod modern {
        pub use ottla_coordinator::coordinator::group::modern::{
            GroupEpochs, INITIAL_EPOCH, JOIN_EPOCH, LEAVE_EPOCH, LEAVE_STATIC_EPOCH, METADATA_REFRESH_MS,
            MemberEpochs, MemberState, Partitions, TopicIdPartition,
        };

        /// One number for the topics that a group reads: it changes with what an assignment would have to consider.
        pub mod hash {
            pub use ottla_coordinator::coordinator::group::modern::hash::{group_hash, topic_hash};
        }

        /// Sets of partitions by the ids of their topics.
        pub mod partitions {
            pub use ottla_coordinator::coordinator::group::modern::partitions::{
                Partitions, TopicIdPartition, by_topic,
            };
        }

        /// Deadlines of members.
        pub mod timers {
            pub use ottla_coordinator::coordinator::group::modern::timers::{Watch, Watches};
        }
    }

    /// Committed offsets: commit, fetch, delete, expire.
    pub mod offsets {}

    /// Offsets of transactions that have not ended.
    pub mod pending {
        pub use ottla_coordinator::coordinator::group::pending::Pending;
    }

    /// Records of `__consumer_offsets` as the shard sees them, and their form in the log (`crate::schema::groups`).
    pub mod record {
        pub use ottla_coordinator::coordinator::group::record::GroupRecord;
    }

    /// The group coordinator as a `Shard`: which command goes where.
    pub mod shard {
        pub use ottla_coordinator::coordinator::group::shard::{GroupShard, Soft};
    }

    /// Share groups (KIP-932): members read the same partitions, so a rebalance revokes nothing first.
    pub mod share {
        pub use ottla_coordinator::coordinator::group::share::{
            Change, Member, ShareGroup, ShareGroupConfigs, ShareGroupRecord, Topics,
        };

        /// Records of share groups as the shard sees them, and their form in the log.
        pub mod record {
            pub use ottla_coordinator::coordinator::group::share::record::{
                Change, ShareGroupRecord, Subscription,
            };
        }

        /// A share group as the topic has it.
        pub mod state {
            pub use ottla_coordinator::coordinator::group::share::state::{
                Member, ShareGroup, StatePartitions, Topics,
            };
        }
    }

    /// What `__consumer_offsets` says: groups as last written, and committed offsets.
    pub mod state {
        pub use ottla_coordinator::coordinator::group::state::{
            ClassicMetadata, CommittedOffset, Group, GroupId, Hard, MemberMetadata, Offsets, TopicOffsets,
        };
    }

    /// Streams groups (KIP-1071): the coordinator gives out the tasks of a Kafka Streams application.
    pub mod streams {
        pub use ottla_coordinator::coordinator::group::streams::{
            ASSIGNOR, Change, Status, StreamsConfigs, StreamsGroup, StreamsRecord, Topology,
        };

        /// The commands and replies of streams groups.
        pub mod command {
            pub use ottla_coordinator::coordinator::group::streams::command::{
                DescribedStreamsGroup, EndpointPartitions, StreamsBeat, StreamsHeartbeat,
            };
        }

        /// Topology descriptions of streams groups (KIP-1331).
        pub mod description {
            pub use ottla_coordinator::coordinator::group::streams::description::{
                BYTES_MAX, Described, Known,
            };
        }

        /// Which partitions are found at which instance, for interactive queries.
        pub mod endpoints {
            pub use ottla_coordinator::coordinator::group::streams::endpoints::Endpoints;
        }

        /// What the topic does not say of streams groups.
        pub mod live {
            pub use ottla_coordinator::coordinator::group::streams::live::{Live, Offsets};
        }

        /// The stored state of a streams group member: its identity and its assignment.
        pub mod member {
            pub use ottla_coordinator::coordinator::group::streams::member::{
                Current, Endpoint, Member, Metadata,
            };
        }

        /// Records of streams groups as the shard sees them, and their form in the log.
        pub mod record {
            pub use ottla_coordinator::coordinator::group::streams::record::{
                Change, Epoch, StreamsRecord, Topology,
            };
        }

        /// A streams group as the topic has it.
        pub mod state {
            pub use ottla_coordinator::coordinator::group::streams::state::StreamsGroup;
        }

        /// Tasks of a topology, and what members do with them.
        pub mod tasks {
            pub use ottla_coordinator::coordinator::group::streams::tasks::{
                Assignment, Role, SubtopologyId, TaskId, Tasks, by_subtopology,
            };
        }

        /// What a topology needs of the cluster: which topics are there, how many partitions those that Kafka Streams keeps for itself
        /// are to have, and how many tasks there are.
        pub mod topics {
            pub use ottla_coordinator::coordinator::group::streams::topics::{InternalTopic, Size, Topics};
        }

        /// Carries out what was decided for streams groups: records, deadlines, and what is not in the topic.
        pub mod turn {
            pub use ottla_coordinator::coordinator::group::streams::turn::Lives;
        }
    }
}

/// A partition that this broker leads, as a coordinator's log.
pub mod led_partition {
    pub use ottla_coordinator::coordinator::led_partition::LedPartition;
}

/// Regular expressions of clients: names of topics and transactional ids that match.
pub mod pattern {
    pub use ottla_coordinator::coordinator::pattern::Pattern;
}

/// Which partition of an internal topic a key belongs to.
pub mod routing {
    pub use ottla_coordinator::coordinator::routing::{
        CONSUMER_OFFSETS, SHARE_GROUP_STATE, TRANSACTION_STATE, partition_for, partition_of,
    };
}

/// The half of a coordinator that meets the world, once for all of them: one task per partition of the internal topic that this
/// broker leads.
pub mod runtime {
    pub use ottla_coordinator::coordinator::runtime::{
        AppendError, Coordinator, PartitionLog, ReadError, Refused, Settings, SharedLog, TxnEnded,
    };

    /// Records into batches.
    pub mod append {}

    /// Reads a partition of an internal topic from its start and replays it.
    pub mod loader {
        pub use ottla_coordinator::coordinator::runtime::loader::{LoadError, Loaded, load};
    }

    /// The runtime of the coordinator shards: their leadership and their queues.
    pub mod mailbox {
        pub use ottla_coordinator::coordinator::runtime::mailbox::{Coordinator, Settings, TxnEnded};
    }
}

/// The contract between a coordinator's state machine and the runtime that drives it.
pub mod shard {
    pub use ottla_coordinator::coordinator::shard::{
        Cx, Entry, LogRecord, Output, Producer, Shard, TEXT_BYTES_MAX, Ticket, Unreadable, Work,
    };
}

/// The share coordinator's state machine (KIP-932): one shard is one partition of `__share_group_state` (pure).
pub mod share {
    pub use ottla_coordinator::coordinator::share::{
        Command, Reply, ShareConfigs, ShareKey, ShareShard, StateBatch,
    };

    /// The commands and replies of the share coordinator, independent of the wire format.
    pub mod command {
        pub use ottla_coordinator::coordinator::share::command::{
            Command, Delete, Each, Found, Initialize, Of, Read, Reply, Summarize, Summary, Write,
        };
    }

    /// Settings of the share coordinator.
    pub mod config {
        pub use ottla_coordinator::coordinator::share::config::ShareConfigs;
    }

    /// Records of `__share_group_state` as the shard sees them, and their form in the log (`crate::schema::share_state`).
    pub mod record {
        pub use ottla_coordinator::coordinator::share::record::{ShareRecord, Snapshot, Update};
    }

    /// The share coordinator as a `Shard`.
    pub mod shard {
        pub use ottla_coordinator::coordinator::share::shard::ShareShard;
    }

    /// What `__share_group_state` says.
    pub mod state {
        pub use ottla_coordinator::coordinator::share::state::{
            Hard, ShareKey, ShareState, StateBatch, overlay,
        };
    }
}

/// The transaction coordinator's state machine: one shard is one partition of `__transaction_state` (pure).
pub mod txn {
    pub use ottla_coordinator::coordinator::txn::{
        Command, EPOCH_LAST, EPOCH_MAX, Reply, TxnConfigs, TxnShard,
    };

    /// The commands and replies of the transaction coordinator, independent of the wire format.
    pub mod command {
        pub use ottla_coordinator::coordinator::txn::command::{
            AddPartitions, Command, EndTxn, InitProducerId, ListTransactions, Listed, Markers,
            MarkersWritten, Reply, Verify, Work,
        };
    }

    /// The broker settings of the transaction coordinator.
    pub mod config {
        pub use ottla_coordinator::coordinator::txn::config::TxnConfigs;
    }

    /// Markers that are owed: to whom, and what is left.
    pub mod pending {
        pub use ottla_coordinator::coordinator::txn::pending::{Routes, remove, route};
    }

    /// Records of `__transaction_state` as the shard sees them, and their form in the log (`crate::schema::transactions`).
    pub mod record {
        pub use ottla_coordinator::coordinator::txn::record::TxnRecord;
    }

    /// The transaction coordinator as a `Shard`.
    pub mod shard {
        pub use ottla_coordinator::coordinator::txn::shard::{Soft, TxnShard};
    }

    /// What `__transaction_state` says: transactional ids and how far their last transactions have come.
    pub mod state {
        pub use ottla_coordinator::coordinator::txn::state::{
            Hard, Partitions, State, Transaction, TransactionalId,
        };
    }
}

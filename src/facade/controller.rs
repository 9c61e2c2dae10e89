//! The brain of the cluster, on the quorum's leader.

pub(crate) use ottla_control::controller::*;
pub use ottla_control::controller::{
    ActiveController, ApiError, Asker, Command, ControllerConfig, ControllerError, ControllerHandle, Reply,
    Rules, start,
};

/// The active controller, in this process or another.
pub mod active {
    pub use ottla_control::controller::active::{ActiveController, Asker};
}

/// The commands and replies of the active controller.
pub mod command {
    pub(crate) use ottla_control::controller::command::*;
    pub use ottla_control::controller::command::{
        ApiError, BrokerHeartbeat, BrokerRegistration, Command, ConfigChange, ConfigOp, ConfigValues,
        ControllerRegistration, CreatedConfigs, CreatedTopic, ElectionKind, FeatureUpdate, IsrChange,
        LogDirsState, NewPartitions, NewTopic, PartitionState, Reassignment, Reply, TopicRef,
    };
}

/// What to write for a command (pure): image and command in, records and reply out.
pub mod decide {
    pub use ottla_control::controller::decide::{
        BYTES_PER_COMMAND_MAX, Decision, Facts, RECORDS_PER_COMMAND_MAX, Rules, decide, encoded_size,
    };

    /// Brokers and controllers: registered, fenced, let go.
    pub mod brokers {}

    /// The change of one partition, and all that follows from it.
    pub mod change {}

    /// Dynamic configuration: changed key by key, or replaced as a whole.
    pub mod configs {}

    /// The log directories of brokers: their replicas, and the effect of a failed or full directory (KIP-858).
    pub mod directories {}

    /// Elections of partition leaders: on request, and by themselves from time to time.
    pub mod elections {}

    /// `min.insync.replicas` while eligible leader replicas are on (KIP-966).
    pub mod elr {
        pub use ottla_control::controller::decide::elr::first_record;
    }

    /// Feature levels (KIP-584): raised and lowered.
    pub mod features {
        pub use ottla_control::controller::decide::features::kraft_version;
    }

    /// Partitions: added to topics, and their in-sync replicas changed by leaders.
    pub mod partitions {}

    /// Blocks of producer ids (KIP-730).
    pub mod producer_ids {
        pub use ottla_control::controller::decide::producer_ids::BLOCK;
    }

    /// Reassignments: partitions moved to other brokers (KIP-455).
    pub mod reassign {}

    /// Topic creation and deletion.
    pub mod topics {
        pub use ottla_control::controller::decide::topics::invalid_name;
    }
}

/// Detects that a broker's process has exited, without waiting for its session to expire.
pub mod gone {
    pub use ottla_control::controller::gone::suspect;
}

/// Broker sessions and leader leases, renewed by heartbeats.
pub mod liveness {
    pub use ottla_control::controller::liveness::{LEASE_ALONE_MS, Liveness};
}

/// Which brokers get the replicas of new partitions: Kafka's striped placement (pure).
pub mod placement {
    pub use ottla_control::controller::placement::{UsableBroker, place};
}

/// Sends each command to a remote controller as a Kafka request, and converts the response.
pub mod remote {

    /// Brokers and controllers: registrations, heartbeats, producer ids.
    pub mod brokers {
        pub use ottla_control::controller::remote::brokers::{
            ALLOCATE_VERSION, HEARTBEAT_VERSION, REGISTER_CONTROLLER_VERSION, REGISTER_VERSION,
            UNREGISTER_CONTROLLER_VERSION, UNREGISTER_VERSION, allocate_reply, allocate_request,
            heartbeat_reply, heartbeat_request, register_controller_request, register_request,
            unregister_controller_request, unregister_request,
        };
    }

    /// Configurations: IncrementalAlterConfigs and AlterConfigs.
    pub mod configs {
        pub use ottla_control::controller::remote::configs::{
            INCREMENTAL_VERSION, REPLACE_VERSION, incremental_reply, incremental_request, replace_reply,
            replace_request,
        };
    }

    /// The Envelope of a forwarded request (KIP-590), with the client's principal.
    pub mod envelope {
        pub use ottla_control::controller::remote::envelope::{
            TAG_OFFSET, VERSION, address_from_wire, principal_from_wire, unwrap, wrap,
        };
    }

    /// Feature levels: UpdateFeatures.
    pub mod features {
        pub use ottla_control::controller::remote::features::{ALL_FAILED, VERSION, reply, request};
    }

    /// In-sync replicas: AlterPartition (KIP-497), with the epochs of KIP-903.
    pub mod partitions {
        pub use ottla_control::controller::remote::partitions::{
            ALTER_VERSION, ASSIGN_VERSION, alter_reply, alter_request, assign_reply, assign_request,
        };
    }

    /// Topics: CreateTopics, DeleteTopics, CreatePartitions, ElectLeaders, AlterPartitionReassignments.
    pub mod topics {
        pub use ottla_control::controller::remote::topics::{
            CREATE_PARTITIONS_VERSION, CREATE_VERSION, DELETE_VERSION, ELECT_VERSION, REASSIGN_VERSION,
            create_partitions_reply, create_partitions_request, create_reply, create_request, delete_reply,
            delete_request, elect_reply, elect_request, reassign_reply, reassign_request,
        };
    }
}

/// The active controller: one queue, one decision after another, one entry in flight.
pub mod service {
    pub use ottla_control::controller::service::{
        ControllerConfig, ControllerError, ControllerHandle, start,
    };
}

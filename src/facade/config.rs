//! Configuration: Kafka's keys, their layers, and typed views of them.
//!
//! A value comes from the highest layer that has it: the default, the file, the cluster-wide dynamic setting, the broker's dynamic setting,
//! and the topic's own (KIP-226). Every key that Kafka knows either works or says why it has no effect. A typed view holds only validated values.

pub(crate) use ottla_core::config::*;
pub use ottla_core::config::{
    BrokerConfig, CompressionType, ConfigError, Durability, Endpoint, Entry, Layers, ListenerPrincipal,
    LogDirectory, Property, Props, Secret, SecurityProtocol, Setup, Source, Synonym, ThrottledReplicas,
    TimestampType, TopicConfig, Voter,
};

/// Validates AlterConfigs and IncrementalAlterConfigs, and computes a resource's new settings.
pub mod alter {
    pub use ottla_core::config::alter::{
        Op, Resource, TEXT_BYTES_MAX, apply, too_long, validate, validate_broker_keys, validate_topic,
    };
}

/// The keys of a broker and controller, by area.
pub mod broker {
    pub(crate) use ottla_core::config::broker::*;
    pub use ottla_core::config::broker::{
        AREAS, DYNAMIC_ONLY, NOT_DYNAMIC_YET, PLUGIN_KEYS, REMOVED, properties, property,
        split_listener_prefix, update_mode,
    };

    /// The broker's configuration in typed form, and what its values must be together.
    pub mod view {
        pub use ottla_core::config::broker::view::{BrokerConfig, ListenerPrincipal, Voter};
    }
}

/// The keys of a client-metrics subscription (resource type CLIENT_METRICS, KIP-714).
pub mod client_metrics {
    pub use ottla_core::config::client_metrics::{CLIENT_METRICS_PROPERTIES, property};
}

/// Whose a data directory is: its `meta.properties` (KIP-631, KIP-858).
pub mod directories {
    pub(crate) use ottla_core::config::directories::*;
    pub use ottla_core::config::directories::{
        DirectoryError, Ensemble, META_PROPERTIES, MetaProperties, is_untouched, new_directory_id,
    };
}

/// `docs/reference/configuration.md`, generated from the settings tables.
pub mod docs {
    pub use ottla_core::config::docs::page;
}

/// Listeners and the addresses they advertise.
pub mod endpoint {
    pub(crate) use ottla_core::config::endpoint::*;
    pub use ottla_core::config::endpoint::{Endpoint, SecurityProtocol};
}

/// Files of properties, as Java reads and writes them, and values that stand elsewhere.
pub mod file {
    pub(crate) use ottla_core::config::file::*;
    pub use ottla_core::config::file::{FILE_BYTES_MAX, FileError, Outside, parse, read, resolve, write};
}

/// The keys of a group (resource type GROUP, KIP-848, KIP-932, KIP-1071).
pub mod group {
    pub use ottla_core::config::group::{GROUP_PROPERTIES, broker_synonym, property};
}

/// Where a value comes from: default < file < cluster-wide dynamic < per-broker dynamic < the topic's own.
pub mod layers {
    pub(crate) use ottla_core::config::layers::*;
    pub use ottla_core::config::layers::{
        Entry, Layers, Props, Source, Synonym, client_metrics_entries, text_of,
    };
}

/// The definition of a configuration key: its type, default, bounds and update mode, and whether it has an effect.
pub mod property {
    pub use ottla_core::config::property::{
        Check, ConfigError, Kind, Property, Secret, ShareOffsetReset, Unset, Update, Value, one_line,
        parse_share_offset_reset, split_list,
    };
}

/// The validated configuration and directories with which a node starts.
pub mod setup {
    pub use ottla_core::config::setup::{LogDirectory, Setup};
}

/// The keys of a topic, and their typed view.
pub mod topic {
    pub use ottla_core::config::topic::{
        CompressionType, Durability, TOPIC_PROPERTIES, ThrottledReplicas, TimestampType, TopicConfig,
        broker_synonyms, property,
    };
}

/// Parsed values by key, from which the typed views are built.
pub mod values {
    pub use ottla_core::config::values::Values;
}

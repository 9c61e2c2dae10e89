//! The private RPCs behind the console, `ottla explain`, and the commands that go beyond Kafka.

pub mod act_as_user;
pub(super) mod alter_mirror;
pub(super) mod balance;
pub(super) mod check_mirror_source;
pub(super) mod consumer_start;
pub(crate) mod control_group;
pub(crate) mod describe_group_activity;
pub(super) mod describe_log_gaps;
pub(super) mod describe_mirrors;
pub(crate) mod describe_node_activity;
pub(crate) mod describe_partition_activity;
pub(crate) mod explain_access;
pub(crate) mod list_deleted_topics;
pub(crate) mod list_group_summaries;
pub(crate) mod list_rejections;
pub(super) mod read_mirror_source;
pub(super) mod restore_backup;
pub(crate) mod restore_topic;
pub(super) mod schema_registry;

//! The composition root: an environment and a configuration become a running broker, controller, or both.

pub(crate) use ottla_node::node::*;
pub use ottla_node::node::{Node, NodeError, READY_LINE};

// These tests need the simulator, which is built on the command line.
#[cfg(test)]
#[path = "node/fixture_test.rs"]
mod test_node;

#[cfg(test)]
#[path = "node/clients_gone_test.rs"]
mod clients_gone;

#[cfg(test)]
#[path = "node/acl_sweep_test.rs"]
mod acl_sweep;

#[cfg(test)]
#[path = "node/data_acls_test.rs"]
mod data_acls;

#[cfg(test)]
#[path = "node/access_apis_test.rs"]
mod access_apis;

#[cfg(test)]
#[path = "node/decompression_test.rs"]
mod decompression;

#[cfg(test)]
#[path = "node/led_partition_test.rs"]
mod led_partition;

#[cfg(test)]
#[path = "node/arriving_requests_test.rs"]
mod arriving_requests;

#[cfg(test)]
#[path = "node/request_memory_test.rs"]
mod request_memory;

#[cfg(test)]
#[path = "node/large_answers_test.rs"]
mod large_answers;

#[cfg(test)]
#[path = "node/fetch_waits_test.rs"]
mod fetch_waits;

#[cfg(test)]
#[path = "node/idle_fetch_test.rs"]
mod idle_fetch;

#[cfg(test)]
#[path = "node/topic_again_test.rs"]
mod topic_again;

#[cfg(test)]
#[path = "node/transactions_test.rs"]
mod transactions;

#[cfg(test)]
#[path = "node/share_fetch_test.rs"]
mod share_fetch;

#[cfg(test)]
#[path = "node/stop_test.rs"]
mod stop;

#[cfg(test)]
#[path = "node/strays_test.rs"]
mod strays;

#[cfg(test)]
#[path = "node/internal_topics_test.rs"]
mod internal_topics;

#[cfg(test)]
#[path = "node/group_authorization_test.rs"]
mod group_authorization_test;

#[cfg(test)]
#[path = "node/share_groups_test.rs"]
mod share_groups;

#[cfg(test)]
#[path = "node/secured_cluster_test.rs"]
mod secured_cluster;

#[cfg(test)]
#[path = "node/admin_authorization_test.rs"]
mod admin_authorization;

#[cfg(test)]
#[path = "node/forwarding_test.rs"]
mod forwarding;

#[cfg(test)]
#[path = "node/remote_controller_test.rs"]
mod remote_controller;

#[cfg(test)]
#[path = "node/remote_follower_test.rs"]
mod remote_follower;

#[cfg(test)]
#[path = "node/requests_test.rs"]
mod requests;

#[cfg(test)]
#[path = "node/quota_test.rs"]
mod quotas;

#[cfg(test)]
#[path = "node/transport_sweep_test.rs"]
mod transport_sweep_test;

#[cfg(test)]
#[path = "node/turns_test.rs"]
mod turns;

#[cfg(test)]
#[path = "node/session_test.rs"]
mod session;

#[cfg(test)]
#[path = "node/monitoring_test.rs"]
mod monitoring_test;

#[cfg(test)]
#[path = "node/mirror_forward_test.rs"]
mod mirror_forward_test;

#[cfg(test)]
#[path = "node/mirroring_test.rs"]
mod mirroring;

#[cfg(test)]
#[path = "node/dynamic_config_test.rs"]
mod dynamic_config;

#[cfg(test)]
#[path = "node/broker_life_test.rs"]
mod broker_life;

#[cfg(test)]
#[path = "node/log_targets_test.rs"]
mod log_targets;

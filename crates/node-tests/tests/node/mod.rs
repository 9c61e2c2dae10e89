//! Requests to real nodes, most of them on the simulated clock, disk and network.

pub(crate) use ottla_node::node::*;

#[path = "fixture_test.rs"]
mod test_node;

mod unformatted;

#[path = "clients_gone_test.rs"]
mod clients_gone;

#[path = "acl_sweep_test.rs"]
mod acl_sweep;

#[path = "data_acls_test.rs"]
mod data_acls;

#[path = "access_apis_test.rs"]
mod access_apis;

#[path = "decompression_test.rs"]
mod decompression;

#[path = "led_partition_test.rs"]
mod led_partition;

#[path = "arriving_requests_test.rs"]
mod arriving_requests;

#[path = "request_memory_test.rs"]
mod request_memory;

#[path = "large_answers_test.rs"]
mod large_answers;

#[path = "fetch_waits_test.rs"]
mod fetch_waits;

#[path = "idle_fetch_test.rs"]
mod idle_fetch;

#[path = "topic_again_test.rs"]
mod topic_again;

#[path = "transactions_test.rs"]
mod transactions;

#[path = "share_fetch_test.rs"]
mod share_fetch;

#[path = "stop_test.rs"]
mod stop;

#[path = "strays_test.rs"]
mod strays;

#[path = "internal_topics_test.rs"]
mod internal_topics;

#[path = "group_authorization_test.rs"]
mod group_authorization_test;

#[path = "share_groups_test.rs"]
mod share_groups;

#[path = "secured_cluster_test.rs"]
mod secured_cluster;

#[path = "admin_authorization_test.rs"]
mod admin_authorization;

#[path = "forwarding_test.rs"]
mod forwarding;

#[path = "remote_controller_test.rs"]
mod remote_controller;

#[path = "remote_follower_test.rs"]
mod remote_follower;

#[path = "requests_test.rs"]
mod requests;

#[path = "quota_test.rs"]
mod quotas;

#[path = "transport_sweep_test.rs"]
mod transport_sweep_test;

#[path = "turns_test.rs"]
mod turns;

#[path = "session_test.rs"]
mod session;

#[path = "listener_change_test.rs"]
mod listener_change;

#[path = "monitoring_test.rs"]
mod monitoring_test;

#[path = "mirror_forward_test.rs"]
mod mirror_forward_test;

#[path = "mirroring_test.rs"]
mod mirroring;

#[path = "dynamic_config_test.rs"]
mod dynamic_config;

#[path = "broker_life_test.rs"]
mod broker_life;

#[path = "log_targets_test.rs"]
mod log_targets;

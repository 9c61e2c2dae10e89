//! Scripted failures of simulated clusters.

use ottla_core::sim::store;
use ottla_sim::sim::*;

#[path = "backup_year_test.rs"]
mod backup_year;

#[path = "clock_test.rs"]
mod wall_clock;

#[path = "controller_outage_test.rs"]
mod controller_outage;

#[path = "corruption_sweep_test.rs"]
mod corruption_sweep;

#[path = "dead_leader_test.rs"]
mod dead_leader;

#[path = "isolated_controller_test.rs"]
mod isolated_controller;

#[path = "log_dirs_test.rs"]
mod log_dirs;

#[path = "long_link_test.rs"]
mod long_link;

#[path = "old_metadata_test.rs"]
mod old_metadata;

#[path = "planned_change_test.rs"]
mod planned_change;

#[path = "probe_load_test.rs"]
mod probe_load;

#[path = "queue_test.rs"]
mod queue;

#[path = "replaced_logs_test.rs"]
mod replaced_logs;

#[path = "rest_test.rs"]
mod rest;

#[path = "wrong_node_test.rs"]
mod wrong_node;

#[path = "scenario_test.rs"]
mod scenario;

#[path = "schema_registry_test.rs"]
mod schema_registry;

#[path = "secured_test.rs"]
mod secured;

#[path = "slow_cluster_test.rs"]
mod slow_cluster;

#[path = "slow_disk_test.rs"]
mod slow_disk;

#[path = "stale_metadata_test.rs"]
mod stale_metadata;

#[path = "tiered_test.rs"]
mod tiered;

#[path = "tiered_rig_test.rs"]
mod tiered_rig;

#[path = "tiered_loss_test.rs"]
mod tiered_loss;

#[path = "voters_test.rs"]
mod voters;

#[path = "group_control_test.rs"]
mod group_control;

#[path = "topic_restore_test.rs"]
mod topic_restore;

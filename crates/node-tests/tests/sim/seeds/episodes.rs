//! Clusters with fault episodes. Every kind of episode has a pinned seed.

use crate::sim::cluster::run;
use crate::sim::cluster_options::ClusterOptions;

use super::must_be_well;

/// Runs a seed, and requires that its trace has all of `evidence`, so that a seed whose fault no longer takes effect fails too.
fn passes_with(seed: u64, evidence: &[&str]) {
    let outcome = run(&ClusterOptions::from_seed(seed));
    must_be_well(&outcome);
    for text in evidence {
        assert!(outcome.trace.iter().any(|line| line.contains(text)), "seed {seed} has no `{text}`");
    }
    assert!(
        !outcome.trace.iter().any(|line| line.contains("\"0 probes succeeded")),
        "seed {seed} demands nothing"
    );
}

#[test]
fn a_round_trip_of_300_ms_causes_no_election_and_no_gap() {
    passes_with(300_012, &["Latency { round_trip_ms: 300", "probes succeeded under latency"]);
}

#[test]
fn a_dynamic_quorum_forms_under_latency() {
    passes_with(300_032, &["with voters [1, 2, 3]"]);
}

#[test]
fn brokers_serve_through_a_controller_outage() {
    passes_with(300_022, &["probes succeeded during the outage"]);
}

#[test]
fn a_controller_catches_up_from_an_older_copy_of_its_log() {
    passes_with(300_023, &["an older copy of its metadata log is restored"]);
}

#[test]
fn a_controller_catches_up_after_its_last_batch_is_corrupted() {
    passes_with(300_030, &["its last metadata batch"]);
}

#[test]
fn an_emptied_controller_that_installs_a_stale_snapshot_does_not_elect_itself() {
    passes_with(300_542, &["are emptied", "catches up"]);
}

#[test]
fn an_interrupted_voter_change_leaves_a_quorum_that_survives_its_leader() {
    passes_with(300_151, &["episode VoterChange", "AddRaftVoter of"]);
}

#[test]
fn metadata_survive_a_failed_fsync_a_restart_and_a_power_loss() {
    passes_with(300_103, &["fails after the fsync", "is without power"]);
}

#[test]
fn a_corrupted_replica_of_an_internal_topic_is_repaired() {
    passes_with(300_025, &["is corrupted at offset", "is repaired"]);
}

#[test]
fn replication_goes_on_while_sasl_sessions_are_renewed_over_slow_links() {
    passes_with(500_088, &["episode Latency"]);
}

#[test]
fn a_journal_is_replayed_on_a_full_disk() {
    passes_with(500_403, &["has room again"]);
}

#[test]
fn nodes_that_restart_on_each_others_addresses_reconnect() {
    passes_with(700_007, &["connections have reached the wrong node"]);
}

#[test]
fn a_node_outlasts_a_descriptor_shortage() {
    passes_with(700_006, &["file calls have failed with EMFILE", "socket calls have failed with EMFILE"]);
}

#[test]
fn records_survive_syncfs_with_few_logs_and_a_power_loss() {
    passes_with(700_013, &["has used syncfs", "episode FailedSync", "is without power"]);
}

#[test]
fn a_replaced_password_stays_invalid_through_a_full_restart() {
    passes_with(700_008, &["rejects the old password on port 9093 after its restart"]);
}

//! Which test runs in which tier. `cargo dev test` selects by these tables, and `tidy` checks that they cover every test file.

/// A tier includes the tiers before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Tier {
    /// `cargo dev test`.
    Quick,
    /// `cargo dev test --full`.
    Full,
    /// `cargo dev test --all`.
    All,
}

/// The files of `compat-tests/` with the smoke tests.
pub(crate) const SMOKE: &str = "test_smoke*.py";
pub(crate) const CLIENTS: &str = "test_*.py";
pub(crate) const RUNBOOKS: &str = "runbooks_*.py";
pub(crate) const LONG_MIRRORING: &str = "mirroring_*.py";
pub(crate) const PACKAGES: &str = "packages_*.py";
pub(crate) const HELM_CHART: &str = "helm_chart.py";
pub(crate) const CONNECT_PIPELINES: &str = "connect_pipelines.py";
pub(crate) const MIXED_RELEASES: &str = "mixed_releases.py";
pub(crate) const REHEARSAL: &str = "rehearsal.py";

/// The first pattern that matches a file of `compat-tests/` gives its tier.
const PYTHON_FILES: [(&str, Tier); 9] = [
    (SMOKE, Tier::Quick),
    (CLIENTS, Tier::Full),
    (RUNBOOKS, Tier::All),
    (LONG_MIRRORING, Tier::All),
    (PACKAGES, Tier::All),
    (HELM_CHART, Tier::All),
    (CONNECT_PIPELINES, Tier::All),
    (MIXED_RELEASES, Tier::All),
    (REHEARSAL, Tier::All),
];

/// In the names of the Rust tests that run whole simulations, and in no test that has a deadline in real time.
pub(crate) const SIMULATED: &str = "sim::";

/// Parts of the names of the Rust tests that the quick tier leaves to `--full`. Each takes more than about 5 s unoptimised.
pub const SLOW_RUST_TESTS: &[&str] = &[
    "a_short_run_of_the_benchmark_passes_its_own_checks",
    "coordinator::consumer_random::each_partition_has_one_reader",
    "coordinator::streams_random::each_task_is_processed_once",
    "groups_of_every_protocol_settle",
    "node::decompression::the_only_size_limit_is_max_decompressed_message_bytes",
    "node::large_answers::configurations_that_are_asked_for_again_and_again_are_described_until_the_answer_is_full",
    "node::large_answers::whoever_asks_for_all_topics_or_their_names_waits_for_a_turn_if_there_are_many",
    "node::transport_sweep_test::tls_requests_and_responses_arrive_in_full",
    "quorum::cluster_tests::an_observer_far_behind_gets_a_snapshot_and_writes_its_own",
    "quorum::cluster_tests::safety::an_emptied_controller_does_not_elect_itself_under_a_historical_voter_set",
    "quorum::cluster_tests::safety::slow_links_cause_no_election_and_a_failed_leader_is_still_replaced",
    "quorum::log_store::tests::openrafts_own_suite_passes",
    "replica::following::follower::tests::nothing_acknowledged_is_lost_whoever_leads",
    "replica::leading::fetch_session::tests::sessions_hold_only_so_many_partitions_together",
    "replica::leading::leader::tests::who_passes_idle_partitions_by_decides_as_who_looks_at_each",
    "replica::leading::leader::tests::whoever_may_be_elected_has_everything_below_the_high_watermark",
    "storage::cleaner::tests::compacted_logs_say_the_same",
    "storage::cleaner::tests::the_power_goes_at_every_disk_call_of_two_passes",
    "storage::cleaner::tests::the_power_goes_at_every_disk_call_of_two_passes_after_a_checkpoint",
    "the_backup_benchmark_restores_what_it_has_produced",
    "the_large_log_is_filled_after_a_warm_up_on_other_topics",
    "the_scale_benchmark_compares_two_binaries",
    "wire::hostile::hostile_lengths_in_every_place_of_every_message_cost_nothing",
    "sim::cluster::health::tests::a_check_that_never_reports_healthy_is_found",
    "sim::mirror::mirror_test::",
    "sim::samples::a_cluster_of_each_later_block_passes",
    "sim::samples::a_mirror_passes",
    "sim::samples::planned_work_passes",
    "sim::samples::two_sites_pass",
    "sim::scenarios::",
    "sim::seeds::",
    "sim::storage::tests::planted_bugs_in_the_order_of_writes_are_found",
];

/// The tier of a file of `compat-tests/`, by its name.
pub fn of_python_file(name: &str) -> Option<Tier> {
    PYTHON_FILES.iter().find(|(pattern, _)| matches(pattern, name)).map(|(_, tier)| *tier)
}

/// A pattern has at most one `*`.
fn matches(pattern: &str, name: &str) -> bool {
    match pattern.split_once('*') {
        Some((start, end)) => name.strip_prefix(start).is_some_and(|rest| rest.ends_with(end)),
        None => name == pattern,
    }
}

//! Clusters with SASL and ACLs under faults.

use super::cluster::run;
use super::cluster_options::ClusterOptions;

fn passes_with(seed: u64, mechanism: &str) {
    let outcome = run(&ClusterOptions::from_seed(seed));
    let end = outcome.trace[outcome.trace.len().saturating_sub(40)..].join("\n");
    assert_eq!(outcome.violation, None, "{end}\nagain: {}", outcome.command());
    for text in [&format!("the workload logs in with {mechanism}"), "denies a user without ACLs"] {
        assert!(outcome.trace.iter().any(|line| line.contains(text)), "seed {seed} has no `{text}`");
    }
}

#[test]
fn a_cluster_with_plain_and_acls_survives_its_faults() {
    passes_with(400_005, "PLAIN");
}

#[test]
fn a_cluster_with_scram_and_expiring_sessions_survives_its_faults() {
    passes_with(400_002, "SCRAM-SHA-256");
}

/// Runs the secured seed that `OTTLA_SECURED_SEED` names.
#[test]
#[ignore = "for a seed chosen by hand"]
fn a_chosen_seed() {
    let seed = std::env::var("OTTLA_SECURED_SEED").ok().and_then(|seed| seed.parse().ok()).expect("a seed");
    let outcome = run(&ClusterOptions::from_seed(seed));
    println!("{}", outcome.trace.join("\n"));
    assert_eq!(outcome.violation, None);
}

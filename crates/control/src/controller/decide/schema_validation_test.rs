//! The controller's checks of the topic settings for schema validation.

use super::*;
use crate::config::schema_validation::{CONTEXT, STRATEGIES};
use crate::controller::command::Command;
use crate::controller::decide::test_cluster::Cluster;

fn props(entries: &[(&str, &str)]) -> Props {
    entries.iter().map(|&(key, value)| (key.to_owned(), value.to_owned())).collect()
}

#[test]
fn an_older_broker_only_prevents_turning_validation_on() {
    let mut cluster = Cluster::new(3);
    let [on, off] = ["TRUE", "false"].map(|value| props(&[(SWITCHES[1], value)]));
    check_schema_validation(&cluster.facts(), &off, &on).unwrap();
    let mut old = cluster.registration(4, true, &[1004]);
    old.features.retain(|feature| &*feature.name != SCHEMA_VALIDATION);
    cluster.run(Command::RegisterBroker(old)).unwrap();
    let error = check_schema_validation(&cluster.facts(), &off, &on).unwrap_err();
    assert!(format!("{error:?}").contains("broker 4 runs an older release"));
    check_schema_validation(&cluster.facts(), &on, &on).unwrap();
    check_schema_validation(&cluster.facts(), &on, &off).unwrap();
}

#[test]
fn a_stored_custom_strategy_does_not_block_other_changes() {
    let cluster = Cluster::new(1);
    let is_valid = |current: &[(&str, &str)], next: &[(&str, &str)]| {
        alter::validate(&cluster.facts().layers(), Resource::Topic, &props(current), &props(next)).is_ok()
    };
    let custom = (STRATEGIES[1], "com.example.Strategy");
    assert!(!is_valid(&[], &[custom]));
    assert!(is_valid(&[custom], &[custom, (CONTEXT, ".staging")]));
    assert!(!is_valid(&[], &[(CONTEXT, ":.staging:")]));
}

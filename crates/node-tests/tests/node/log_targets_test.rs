//! Filters and Kafka's logger names depend on the log targets, which must not name the crate of a module.

use super::test_node::on_a_node;
use crate::telemetry::lines::Lines;

#[test]
fn every_crate_logs_under_the_target_ottla() {
    let lines = Lines::take();
    on_a_node(|_machine, _client| async {});
    for module in ["controller", "node", "cli"] {
        assert!(!lines.with(&format!(" ottla::{module}")).is_empty(), "{module}: {:#?}", lines.with(""));
    }
    assert_eq!(lines.with(" ottla_"), [""; 0]);
}

//! Settings for tests.

use super::Props;
use crate::types::CollectBTree;

/// The settings `pairs`, of which the last one counts.
pub fn props(pairs: &[(&str, &str)]) -> Props {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect_btree()
}

/// What the file of a broker says that is its own controller, with `more` over it.
pub fn one_node(more: &[(&str, &str)]) -> Props {
    let mut file = props(&[
        ("process.roles", "broker,controller"),
        ("node.id", "1"),
        ("controller.quorum.voters", "1@localhost:9093"),
        ("listeners", "PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093"),
        ("controller.listener.names", "CONTROLLER"),
    ]);
    file.extend(props(more));
    file
}

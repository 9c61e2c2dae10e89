//! The composition root: an environment and a configuration become a running broker, controller, or both.

pub(crate) use ottla_node::node::*;
pub use ottla_node::node::{Node, NodeError, READY_LINE};

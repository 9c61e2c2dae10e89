//! Starts a node from an empty disk, for tests whose listeners differ from those of the simulator's machines.

use crate::cli::Environment;
use crate::cli::start::{StartArgs, prepare};
use crate::env::Env;
use crate::node::Node;

/// Starts a node with exactly these properties.
pub(crate) async fn start_unformatted(env: &Env, overrides: Vec<String>) -> Node {
    start_with_cluster_id(env, Some("4L6g3nShT-eMCtK--X86sw".to_owned()), overrides).await
}

/// [`start_unformatted`], where `None` lets the cluster choose its id.
pub(crate) async fn start_with_cluster_id(
    env: &Env,
    cluster_id: Option<String>,
    overrides: Vec<String>,
) -> Node {
    let arguments = StartArgs { overrides, cluster_id, ..StartArgs::default() };
    let setup = prepare(env, &arguments, &Environment::new()).expect("a valid configuration");
    Node::start(env, &setup).await.expect("the node starts")
}

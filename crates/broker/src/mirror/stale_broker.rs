//! Keeps a client of the source away from a broker that has lost its controller.
//!
//! Such a Kafka broker goes on serving its last metadata, settings, ACLs and end offsets without an error. Only the other brokers show
//! that it is fenced: they no longer list it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{sleep, timeout};

use super::source::in_time;
use crate::admin::{AdminClient, AdminError, Target};
use crate::schema::api::MetadataRequest;
use crate::types::{CollectBTree, NodeId};

const WITNESSES_MAX: usize = 8;
const TIMEOUT: Duration = Duration::from_secs(5);
const WATCH_INTERVAL: Duration = Duration::from_secs(2);
/// A timeout closes a connection that other requests share, so it is no shorter than theirs.
const WATCH_TIMEOUT: Duration = Duration::from_secs(15);

/// Moves [`Target::Any`] to another broker if that one knows of a newer fencing. Fails if the source has several brokers, and no two
/// of them respond.
pub(super) async fn avoid(client: &AdminClient) -> Result<(), AdminError> {
    Box::pin(compare_brokers(client, TIMEOUT)).await
}

/// Repeats [`avoid`] for a user of the client that must not wait for a frozen broker. Never returns.
pub(super) async fn watch(current: &(dyn Fn() -> Option<Arc<AdminClient>> + Sync)) {
    loop {
        sleep(WATCH_INTERVAL).await;
        let Some(client) = current() else { continue };
        // The mirror's coordinator reports a failure.
        drop(Box::pin(compare_brokers(&client, WATCH_TIMEOUT)).await);
    }
}

async fn compare_brokers(client: &AdminClient, limit: Duration) -> Result<(), AdminError> {
    let mut brokers = in_time(limit, Box::pin(client.broker_ids())).await;
    // A reconnect would wait for a frozen bootstrap server beyond the limit, and so never try another broker.
    if matches!(brokers, Err(AdminError::Disconnected(_)))
        && timeout(limit, Box::pin(client.replace_bootstrap_link())).await.unwrap_or(false)
    {
        brokers = in_time(limit, Box::pin(client.broker_ids())).await;
    }
    let brokers = brokers?;
    if brokers.len() < 2 {
        return Ok(());
    }
    let request = MetadataRequest::default().with_topics(Some(Vec::new()));
    let mut calls = Vec::new();
    for &broker in &brokers[..brokers.len().min(WITNESSES_MAX)] {
        calls.push(in_time(limit, Box::pin(client.call(Target::Broker(broker), 9..=12, &request))));
    }
    let (responses, mut confirmations, mut failure) = (join_all(calls).await, 0, Ok(()));
    for (&witness, response) in brokers.iter().zip(responses) {
        match response {
            Ok(response) => {
                let listed: BTreeSet<NodeId> = response.brokers.iter().map(|it| it.node_id.0).collect_btree();
                if brokers.iter().all(|it| listed.contains(it)) {
                    confirmations += 1;
                } else if listed.contains(&witness) {
                    return in_time(limit, Box::pin(client.prefer_broker(witness))).await;
                }
            }
            Err(error) => failure = Err(error),
        }
    }
    if confirmations < 2 { failure } else { Ok(()) }
}

//! Moves a producer or a consumer away from a frozen broker.
//!
//! Such a broker keeps its connections open, so a request to it would use up the whole timeout. While a response is overdue, these
//! functions check whether another broker has taken over. A leader or coordinator that is merely slow keeps its request.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::sleep;

use super::leaders::Leaders;
use super::{AdminClient, AdminError, CoordinatorKind, KafkaError};
use crate::types::{CollectBTree, ErrorCode, NodeId, TopicPartition};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Runs `lookup` at the bootstrap server, and again at the most responsive broker if the response is overdue.
pub(super) async fn at_any_broker<T, F: Future<Output = T>>(
    client: &AdminClient,
    lookup: impl Fn() -> F,
) -> T {
    let reconnected = async {
        loop {
            sleep(CHECK_INTERVAL).await;
            if client.replace_bootstrap_link().await {
                return;
            }
        }
    };
    match unless(lookup(), reconnected).await {
        Some(result) => result,
        None => Box::pin(lookup()).await,
    }
}

/// Awaits `call`, or fails with a retriable error once `leader` leads none of `partitions`.
pub(super) async fn while_leader<T>(
    client: &AdminClient,
    leader: NodeId,
    partitions: &[TopicPartition],
    call: impl Future<Output = Result<T, AdminError>>,
) -> Result<T, AdminError> {
    let replaced = async {
        loop {
            sleep(CHECK_INTERVAL).await;
            let topics: BTreeSet<String> = partitions.iter().map(|it| it.topic.to_string()).collect_btree();
            let found = Leaders::fetch(client, Some(&Vec::from_iter(topics)), false).await;
            if found.is_ok_and(|leaders| partitions.iter().all(|it| leaders.of(it).ok() != Some(leader))) {
                return;
            }
        }
    };
    unless(call, replaced).await.ok_or_else(|| abandoned(ErrorCode::NotLeaderOrFollower, leader, "leader"))?
}

/// Awaits `call`, or fails with a retriable error once another broker coordinates `group`.
pub(super) async fn while_coordinator<T>(
    client: &AdminClient,
    coordinator: NodeId,
    group: &str,
    call: impl Future<Output = Result<T, AdminError>>,
) -> Result<T, AdminError> {
    let replaced = async {
        loop {
            sleep(CHECK_INTERVAL).await;
            if find_coordinator(client, group).await.is_ok_and(|found| found != coordinator) {
                return;
            }
        }
    };
    unless(call, replaced)
        .await
        .ok_or_else(|| abandoned(ErrorCode::NotCoordinator, coordinator, "coordinator"))?
}

pub(super) async fn find_coordinator(client: &AdminClient, group: &str) -> Result<NodeId, AdminError> {
    at_any_broker(client, || client.coordinator(CoordinatorKind::Group, group)).await
}

/// Drops `call` if `event` comes first, which closes its connection.
fn unless<T>(
    call: impl Future<Output = T>,
    event: impl Future<Output = ()>,
) -> impl Future<Output = Option<T>> {
    // Both can contain a whole handshake, and would multiply the size of every caller's future.
    let (call, event) = (Box::pin(call), Box::pin(event));
    async move {
        tokio::select! {
            biased;
            result = call => Some(result),
            () = event => None,
        }
    }
}

fn abandoned(code: ErrorCode, broker: NodeId, role: &str) -> AdminError {
    KafkaError::new(code, format!("Broker {broker} does not respond, and is no longer the {role}")).into()
}

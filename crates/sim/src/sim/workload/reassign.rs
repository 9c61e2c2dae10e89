//! Somebody who moves partitions between nodes while everything else goes on, and gives each its full number of replicas when
//! all is healed.

use std::io;
use std::time::Duration;

use tokio::time::sleep;

use super::{BACKOFF, Context, Phase, kafka_topic};
use crate::schema::api::AlterPartitionReassignmentsRequest;
use crate::schema::api::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use crate::sim::model::Slot;
use crate::sim::route::Routed;
use crate::types::{NodeId, Rng};

const REASSIGN_VERSION: i16 = 0;
/// The longest pause between two moves, in milliseconds.
const PAUSE_MS_MAX: u64 = 1500;

/// Moves until all is healed.
pub async fn run(cx: Context, mut rng: Rng) {
    while *cx.phase.borrow() == Phase::Work {
        sleep(Duration::from_millis(rng.below(PAUSE_MS_MAX))).await;
        let Some(mut client) = cx.connect().await else { continue };
        let slots = cx.slots();
        let slot = slots[rng.below(slots.len() as u64) as usize];
        let replicas = if cx.draws_replication() { 1 + rng.below(3) } else { 2 + rng.below(2) } as usize;
        // Whatever is refused or fails: the next one is drawn anew.
        let _ = reassign(&cx, &mut client, slot, replicas, &mut rng).await;
    }
    for slot in cx.slots() {
        loop {
            let Some(mut client) = cx.connect().await else { continue };
            let replicas = cx.replication(slot.0).factor as usize;
            if reassign(&cx, &mut client, slot, replicas, &mut rng).await.is_ok() {
                break;
            }
            sleep(BACKOFF).await;
        }
    }
}

/// Has `slot` move to some of the nodes.
async fn reassign(
    cx: &Context,
    client: &mut Routed,
    slot: Slot,
    replicas: usize,
    rng: &mut Rng,
) -> io::Result<()> {
    let mut nodes: Vec<NodeId> = (1..=cx.places.len() as NodeId).collect();
    let chosen: Vec<NodeId> =
        (0..replicas).map(|_| nodes.remove(rng.below(nodes.len() as u64) as usize)).collect();
    cx.model.note(format!("{slot:?} shall be on {chosen:?}"));
    let partition = ReassignablePartition::default()
        .with_partition_index(slot.1)
        .with_replicas(Some(chosen.into_iter().map(Into::into).collect()));
    let topic = ReassignableTopic::default().with_name(kafka_topic(slot.0)).with_partitions(vec![partition]);
    let request = AlterPartitionReassignmentsRequest::default()
        .with_timeout_ms(cx.timeout_ms())
        .with_topics(vec![topic]);
    let answer = client.any().await?.call(REASSIGN_VERSION, &request).await?;
    let partition = answer.responses.first().and_then(|topic| topic.partitions.first());
    match partition.map_or(answer.error_code, |partition| partition.error_code) {
        0 => Ok(()),
        code => Err(io::Error::other(format!("not reassigned: error {code}"))),
    }
}

//! Somebody who has old records removed (DeleteRecords).

use std::io;
use std::time::Duration;

use tokio::time::sleep;

use super::{BACKOFF, Context, EARLIEST, end_of, kafka_topic, ledger, list_offset};
use crate::schema::api::DeleteRecordsRequest;
use crate::schema::api::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use crate::sim::model::{Event, Slot};
use crate::sim::route::Routed;
use crate::types::{ErrorCode, Offset, Rng};

const DELETE_RECORDS_VERSION: i16 = 2;
/// The longest pause between two removals, in milliseconds.
const PAUSE_MS_MAX: u64 = 600;

/// Removes until it is told to finish.
pub async fn run(cx: Context, mut rng: Rng) {
    while !cx.is_finishing() {
        let Some(mut client) = cx.connect().await else { continue };
        while !cx.is_finishing() && trim(&cx, &mut client, &mut rng).await.is_ok() {}
        sleep(BACKOFF).await;
    }
}

async fn trim(cx: &Context, client: &mut Routed, rng: &mut Rng) -> io::Result<()> {
    sleep(Duration::from_millis(rng.below(PAUSE_MS_MAX))).await;
    let slots = cx.slots();
    let slot = slots[rng.below(slots.len() as u64) as usize];
    let start = list_offset(client, slot, EARLIEST).await?;
    let end = end_of(cx, client, slot).await?;
    let offset = start + rng.below((end - start).max(0) as u64 + 1) as i64;
    remove(cx, client, slot, offset).await
}

/// Removes all that is in a partition. Tries until it has.
pub async fn remove_all(cx: &Context, slot: Slot) {
    remove_committed(cx, slot).await;
}

/// [`remove_all`], which returns the offset below which the records are removed.
pub(super) async fn remove_committed(cx: &Context, slot: Slot) -> Offset {
    loop {
        let Some(mut client) = cx.connect().await else { continue };
        if let Ok(end) = high_watermark(cx, &mut client, slot).await
            && remove(cx, &mut client, slot, end).await.is_ok()
        {
            return end;
        }
        sleep(BACKOFF).await;
    }
}

/// A new leader lists no latest offset until its high watermark has reached the start of its epoch (KIP-207). That never happens while
/// `min.insync.replicas` needs a replica whose disk is full. Fetch still reports the high watermark, and DeleteRecords must accept it.
async fn high_watermark(cx: &Context, client: &mut Routed, slot: Slot) -> io::Result<Offset> {
    let is_unavailable = |error: &io::Error| {
        error.get_ref().and_then(|it| it.downcast_ref()) == Some(&ErrorCode::OffsetNotAvailable)
    };
    match end_of(cx, client, slot).await {
        Err(error) if is_unavailable(&error) && cx.replication(slot.0).needs_every_replica() => {
            cx.model.note(format!("{slot:?} lists no latest offset, so its high watermark is fetched"));
            let start = list_offset(client, slot, EARLIEST).await?;
            Ok(ledger::fetch(client, slot, start).await?.0)
        }
        listed => listed,
    }
}

/// Removes the records before `offset`.
pub(super) async fn remove(cx: &Context, client: &mut Routed, slot: Slot, offset: Offset) -> io::Result<()> {
    let partition = DeleteRecordsPartition::default().with_partition_index(slot.1).with_offset(offset);
    let topic = DeleteRecordsTopic::default().with_name(kafka_topic(slot.0)).with_partitions(vec![partition]);
    let request = DeleteRecordsRequest::default().with_timeout_ms(cx.timeout_ms()).with_topics(vec![topic]);
    cx.model.see(Event::Trimming { slot, offset });
    let answer = client.leader(slot).await?.call(DELETE_RECORDS_VERSION, &request).await?;
    let partition = answer.topics.first().and_then(|topic| topic.partitions.first());
    match partition {
        Some(partition) if partition.error_code == 0 => {
            cx.model.see(Event::Trimmed { slot, start: partition.low_watermark });
            Ok(())
        }
        _ => Err(io::Error::other("the records could not be removed")),
    }
}

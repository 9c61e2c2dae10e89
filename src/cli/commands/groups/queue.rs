//! The part of `ottla groups describe` that shows a share group's records.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::admin::group_offsets::Position;
use crate::admin::items::Partition;
use crate::admin::queues::{self, DeadLetters, Queue};
use crate::admin::text::duration;
use crate::admin::{AdminClient, AdminError};
use crate::cli::commands::json;
use crate::cli::commands::output::Output;
use crate::cli::commands::report::{cell, elements, in_partition};

const FIGURES: [&str; 6] =
    ["UNSETTLED", "WAITING", "IN-FLIGHT", "BACKING-OFF", "AWAITING-DEAD-LETTER", "OLDEST-UNSETTLED"];
const UNKNOWN: &str = "unknown";

/// Without `asks_coordinator`, only the public protocol is used.
pub(super) async fn load(
    client: &AdminClient,
    group: &str,
    positions: &BTreeMap<Partition, Position<'_>>,
    asks_coordinator: bool,
) -> Result<Queue, AdminError> {
    let report = if asks_coordinator { queues::report(client, group).await? } else { None };
    let mut queue = Queue::new(report.as_ref(), positions);
    // After a failure, the ages are shown as unknown.
    let _failed = Box::pin(queue.fetch_missing_ages(client, positions)).await;
    Ok(queue)
}

/// Replaces each lag with the unsettled records, if they are known. The public protocol has no lag until a group settles a record.
pub(super) fn correct_lags(queue: &Queue, positions: &mut BTreeMap<Partition, Position<'_>>) {
    for (partition, it) in &queue.partitions {
        if it.figures.unsettled.is_some() {
            positions.entry(partition.clone()).or_default().lag = it.figures.unsettled;
        }
    }
}

pub(super) fn field(queue: &Queue) -> json::Queue<'_> {
    json::Queue {
        total: queue.total(),
        dead: queue.dead_letters.count(),
        dead_letter_topic: queue.dead_letters.topic(),
        partitions: queue.partitions.iter().map(|(partition, it)| in_partition(partition, it)).collect(),
        notes: [queue.dead_letter_notes(), queue.unknown_notes(), Vec::from_iter(queue.dead_letters.note())]
            .concat(),
    }
}

/// Prints the `queue` field of a group: the totals, and the partitions if there are several.
pub(super) fn print(out: &Output, queue: &Value) {
    let partitions = elements(&queue["partitions"]);
    if partitions.is_empty() {
        return;
    }
    out.line("");
    let notes = elements(&queue["notes"]);
    let is_discarding = DeadLetters::NoTopic.note().is_some_and(|note| notes.iter().any(|it| *it == note));
    let dead = if is_discarding { "not kept".to_owned() } else { count(&queue["dead"]) };
    let dead = [dead, cell(&queue["dead_letter_topic"])];
    out.table(
        &[&FIGURES[..], &["DEAD", "DEAD-LETTER-TOPIC"]].concat(),
        [[&figures(queue)[..], &dead].concat()],
    );
    if partitions.len() > 1 {
        let row = |it: &Value| [&[cell(&it["topic"]), cell(&it["partition"])][..], &figures(it)].concat();
        out.line("");
        out.table(&[&["TOPIC", "PARTITION"][..], &FIGURES].concat(), partitions.iter().map(row));
    }
    for note in notes {
        out.line("");
        out.line(&cell(note));
    }
}

fn count(value: &Value) -> String {
    value.as_i64().map_or_else(|| UNKNOWN.to_owned(), |it| it.to_string())
}

/// The cells under [`FIGURES`].
fn figures(it: &Value) -> Vec<String> {
    let age = match it["oldest_unsettled_age_ms"].as_i64() {
        None => UNKNOWN.to_owned(),
        Some(_) if it["unsettled"] == 0 => "-".to_owned(),
        Some(ms) => duration(ms),
    };
    let counts = ["unsettled", "waiting", "in_flight", "backing_off", "awaiting_dead_letter"];
    counts.iter().map(|name| count(&it[name])).chain([age]).collect()
}

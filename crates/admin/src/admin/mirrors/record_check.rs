//! Compares the last records that two logs share according to their leader epochs.
//!
//! A cluster that is restored from a backup reuses both offsets and epochs, so only the records show where it has diverged.

use futures_util::future::join_all;

use super::diverged::offsets_of;
use super::log_reader::LogReader;
use crate::admin::fetching::EARLIEST;
use crate::admin::leaders::Leaders;
use crate::admin::{AdminClient, AdminError};
use crate::types::{Offset, TopicPartition};

const FIRST_WINDOW: Offset = 64;
const CONCURRENT_PARTITIONS: usize = 16;

/// A topic in one of the clusters.
struct Logs<'a> {
    client: &'a AdminClient,
    leaders: Leaders,
    starts: Vec<Offset>,
}

impl<'a> Logs<'a> {
    async fn open(client: &'a AdminClient, topic: &str, count: usize) -> Result<Logs<'a>, AdminError> {
        let starts = offsets_of(client, topic, count, EARLIEST).await?;
        let leaders = Leaders::fetch(client, Some(&[topic.to_owned()]), false).await?;
        Ok(Logs { client, leaders, starts })
    }

    fn start(&self, partition: &TopicPartition) -> Offset {
        self.starts[partition.partition as usize]
    }

    fn read(&self, partition: &TopicPartition, from: Offset, to: Offset) -> LogReader<'_> {
        LogReader::new(self.client, &self.leaders, partition.clone(), from.max(self.start(partition))..to)
    }
}

/// Lowers each of the `shared` offsets past the records that differ.
pub(super) async fn confirm_prefix(
    client: &AdminClient,
    other: &AdminClient,
    topic: &str,
    shared: &[Offset],
) -> Result<Vec<Offset>, AdminError> {
    let ours = Logs::open(client, topic, shared.len()).await?;
    let theirs = Logs::open(other, topic, shared.len()).await?;
    let mut confirmed = Vec::new();
    for ends in shared.chunks(CONCURRENT_PARTITIONS) {
        let mut checks = Vec::new();
        for (index, end) in (confirmed.len() as i32..).zip(ends) {
            checks.push(equal_until(&ours, &theirs, TopicPartition::new(topic, index), *end));
        }
        for end in join_all(checks).await {
            confirmed.push(end?);
        }
    }
    Ok(confirmed)
}

/// Steps back in growing windows until one begins with equal records. A record that only one log still has proves nothing.
async fn equal_until(
    ours: &Logs<'_>,
    theirs: &Logs<'_>,
    partition: TopicPartition,
    mut shared: Offset,
) -> Result<Offset, AdminError> {
    let start = ours.start(&partition);
    let (mut to, mut window, mut has_diverged) = (shared, FIRST_WINDOW, false);
    loop {
        let from = to.saturating_sub(window);
        let (mut here, mut there) = (ours.read(&partition, from, to), theirs.read(&partition, from, to));
        let (mut copy, mut equal_end) = (there.next().await?, None);
        while let Some(record) = here.next().await? {
            while copy.as_ref().is_some_and(|it| it.offset < record.offset) {
                copy = there.next().await?;
            }
            let is_equal = copy
                .as_ref()
                .filter(|it| it.offset == record.offset)
                .map(|it| it.content == record.content && here.batch == there.batch);
            // A truncation removes whole batches, so all of this one must be saved.
            if is_equal == Some(false) || here.batch.end > shared {
                has_diverged |= is_equal == Some(false);
                shared = shared.min(here.batch.start.max(start));
                break;
            }
            if is_equal == Some(true) {
                equal_end = Some(here.batch.end);
            }
        }
        if equal_end.is_some() || from <= start.max(theirs.start(&partition)) {
            return Ok(if has_diverged { shared.min(equal_end.unwrap_or(start)) } else { shared });
        }
        (to, window) = (from, window.saturating_mul(2));
    }
}

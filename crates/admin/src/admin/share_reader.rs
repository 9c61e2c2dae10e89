//! Hands the records of a share group to a sink, and accepts each one once the sink has flushed it.
//!
//! Every acquired record has used a delivery attempt, also if it is released. So the reader asks for no more than it will write, and
//! writes what it has acquired before it stops.

use std::io;
use std::pin::pin;
use std::time::Duration;

use tokio::time::Instant;

use super::configs::{self, ConfigKind};
use super::consumer::{ConsumerOptions, RecordSink};
use super::groups::{Group, GroupType};
use super::leaders::{Leaders, missing_topic};
use super::share_consumer::{Acknowledgement, Delivery, ShareConsumer};
use super::{AdminClient, AdminError, group_offsets};
use crate::env::Env;
use crate::telemetry::text::counted;

/// A stop waits this long for the fetches in flight.
const FETCH_WAIT: Duration = Duration::from_millis(250);
/// Kafka's default `max.poll.records`.
const WINDOW_MAX: u32 = 500;
/// A sink that takes longer for one poll gets one record at a time again, so that no lock expires while it blocks.
const SLOW_WRITE: Duration = Duration::from_millis(500);

/// Reads `options.topics` until `stop` completes, or a limit of `options` is reached. Its start, partitions and isolation level do not
/// apply. Returns the number of records, and fails if one of them may be delivered again.
pub async fn read(
    (env, client): (&Env, &AdminClient),
    group: &str,
    options: &ConsumerOptions,
    sink: &mut dyn RecordSink,
    stop: impl Future<Output = ()>,
) -> Result<u64, AdminError> {
    let leaders =
        client.retrying(async || Leaders::fetch(client, Some(&options.topics), false).await).await?;
    if let Some(topic) = options.topics.iter().find(|it| !leaders.0.contains_key(*it)) {
        return Err(missing_topic(topic));
    }
    let mut hint = Box::pin(start_hint(client, group, &options.topics)).await;
    let consumer = ShareConsumer::new(env, client, group, &options.topics);
    let mut reader = Reader { consumer, options, sink, count: 0, unacknowledged: 0, is_sink_closed: false };
    let mut result = reader.run(pin!(stop), &mut hint).await;
    if result.is_ok() && !reader.is_sink_closed {
        let remaining = reader.consumer.drain().await;
        result = reader.write_all(remaining).await;
    }
    reader.consumer.close().await;
    reader.report_failures();
    result?;
    if reader.unacknowledged > 0 {
        let records = counted(usize::try_from(reader.unacknowledged).unwrap_or(usize::MAX), "printed record");
        return Err(AdminError::Other(format!(
            "The acknowledgement of {records} failed, so the group may get them again"
        )));
    }
    Ok(reader.count)
}

/// Says why a new group gets none of the existing records. It is only a hint, so an error counts as the default setting.
async fn start_hint(client: &AdminClient, id: &str, topics: &[String]) -> Option<String> {
    let group = Group { id: id.to_owned(), group_type: GroupType::Share, ..Group::default() };
    let positions = group_offsets::committed(client, &group).await.ok()?;
    let is_new = |topic: &&String| {
        !positions.iter().any(|(it, position)| it.0 == **topic && position.offset.is_some())
    };
    let topic = topics.iter().find(is_new)?;
    let settings = configs::describe(client, ConfigKind::Group, &[group.id]).await.unwrap_or_default();
    let reset = settings.iter().flatten().find_map(|it| configs::value(it, "share.auto.offset.reset"));
    reset.is_none_or(|it| it.eq_ignore_ascii_case("latest")).then(|| {
        format!(
            "Share group {id} gets only the records of {topic} that were written after it first joined, because share.auto.offset.reset \
             is latest{}. To read the older ones, stop its members and run `ottla groups reset-offsets {id} --topic {topic} --to-earliest`.",
            if reset.is_none() { " by default" } else { "" }
        )
    })
}

struct Reader<'a> {
    consumer: ShareConsumer,
    options: &'a ConsumerOptions,
    sink: &'a mut dyn RecordSink,
    count: u64,
    unacknowledged: u64,
    is_sink_closed: bool,
}

impl Reader<'_> {
    fn remaining(&self) -> u64 {
        if self.is_sink_closed { 0 } else { self.options.max_records.unwrap_or(u64::MAX) - self.count }
    }

    async fn run(
        &mut self,
        mut stop: impl Future<Output = ()> + Unpin,
        hint: &mut Option<String>,
    ) -> Result<(), AdminError> {
        let (mut window, mut idle_since) = (1, None);
        while self.remaining() > 0 {
            let max_records = u32::try_from(self.remaining()).unwrap_or(u32::MAX).min(window);
            let deliveries = tokio::select! {
                biased;
                () = &mut stop => break,
                deliveries = self.consumer.poll(max_records, FETCH_WAIT) => deliveries?,
            };
            if let Some(hint) = hint.take_if(|_| self.count == 0 && self.consumer.is_idle()) {
                self.sink.warn(&hint);
            }
            let (began, count) = (Instant::now(), self.count);
            self.write_all(deliveries).await?;
            self.report_failures();
            if self.count > count {
                window = if began.elapsed() < SLOW_WRITE { WINDOW_MAX.min(2 * window) } else { 1 };
                idle_since = Some(Instant::now());
            } else if self.consumer.is_idle() {
                let idle = idle_since.get_or_insert_with(Instant::now).elapsed();
                if self.options.idle_timeout.is_some_and(|limit| idle >= limit) {
                    break;
                }
            }
        }
        Ok(())
    }

    async fn write_all(&mut self, deliveries: Vec<Delivery>) -> Result<(), AdminError> {
        for mut delivery in deliveries {
            self.write(&mut delivery)?;
            while !delivery.is_done()
                && let Some(decoder) = &self.options.decoder
                && decoder.load().await?
            {
                self.write(&mut delivery)?;
            }
        }
        Ok(())
    }

    /// Flushes each record by itself. After a failed flush of several, it would be unknown which of them were written.
    fn write(&mut self, delivery: &mut Delivery) -> Result<(), AdminError> {
        let (partition, mut remaining, mut written) = (delivery.partition.clone(), self.remaining(), Ok(()));
        let Reader { consumer, options, sink, count, .. } = self;
        let result = consumer.process(delivery, &mut |record, _| {
            if remaining == 0
                || options.decoder.as_ref().is_some_and(|it| !it.is_ready(&partition.topic, record))
            {
                return None;
            }
            written = sink.write(&partition, record).and_then(|()| sink.flush());
            written.as_ref().ok()?;
            (*count, remaining) = (*count + 1, remaining - 1);
            Some(Acknowledgement::Accept)
        });
        self.is_sink_closed |= written.is_err();
        match written {
            Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
                Err(AdminError::Other(format!("Cannot write the records: {error}")))
            }
            _ => result,
        }
    }

    fn report_failures(&mut self) {
        for it in self.consumer.take_failures() {
            self.unacknowledged += it.count;
            let records = counted(usize::try_from(it.count).unwrap_or(usize::MAX), "record");
            self.sink.warn(&format!(
                "Failed to acknowledge {records} of {} from offset {}: {}",
                it.partition, it.first_offset, it.error
            ));
        }
    }
}

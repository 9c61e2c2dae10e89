//! A client that checks `retention.bytes` on a tiered topic of its own.
//!
//! All of its batches have one record and the same size, so a range of offsets gives a size in bytes. Part of the retained data is in
//! both tiers.

use std::io;
use std::time::Duration;

use tokio::time::sleep;

use super::{BACKOFF, Context, EARLIEST, LATEST, list_offset};
use crate::env::Clock as _;
use crate::sim::model::Slot;
use crate::sim::route::Routed;
use crate::types::{ErrorCode, Ms, Offset};
use crate::wire::records::BatchBuilder;

/// The number of the topic.
pub(in crate::sim) const SIZED: u32 = 70;
const SLOT: Slot = (SIZED, 0);
const PRODUCE_VERSION: i16 = 9;
const INTERVAL: Duration = Duration::from_millis(60);
/// `retention.bytes`, in batches.
const RETAINED: Offset = 48;
/// `local.retention.bytes`, in batches.
const RETAINED_LOCALLY: Offset = 24;
/// `segment.bytes`, in batches.
const PER_SEGMENT: Offset = 6;

fn batch(timestamp: Ms) -> Vec<u8> {
    let mut batch = BatchBuilder::new(0);
    batch.append(timestamp, None, Some(&[b's'; 200]));
    batch.finish()
}

/// The state of the client.
pub(in crate::sim) struct SizedTopic {
    cx: Context,
    /// The end of the log if every batch without a response was appended.
    possible_end: Offset,
    /// No leader's log has ever been longer than this.
    longest: Offset,
}

impl SizedTopic {
    pub(in crate::sim) fn new(cx: &Context) -> SizedTopic {
        SizedTopic { cx: cx.another(), possible_end: 0, longest: 0 }
    }

    /// Produces forever, and reports a violation if retention keeps too little.
    pub(in crate::sim) async fn produce(&mut self) -> ! {
        loop {
            if let Ok(mut client) = self.connect().await {
                while self.append(&mut client).await.is_ok() {
                    sleep(INTERVAL).await;
                }
            }
            sleep(BACKOFF).await;
        }
    }

    /// Waits until retention has deleted all that it may. Returns the log start offset.
    pub(in crate::sim) async fn wait_for_retention(&self) -> Offset {
        loop {
            let offsets = async {
                let mut client = self.connect().await?;
                io::Result::Ok((
                    self.start(&mut client).await?,
                    list_offset(&mut client, SLOT, LATEST).await?,
                ))
            };
            match offsets.await {
                Ok((start, end)) if end - start <= RETAINED + PER_SEGMENT => return start,
                _ => sleep(BACKOFF).await,
            }
        }
    }

    /// The lowest first offset of a segment that may still be stored when the log starts at `start`.
    pub(in crate::sim) fn lowest_stored_base(start: Offset) -> Offset {
        start - PER_SEGMENT + 1
    }

    async fn connect(&self) -> io::Result<Routed> {
        let mut client = Routed::connect(&self.cx.net, self.cx.next_place(), self.cx.patience()).await?;
        let answer = client.ask(&[SIZED], false).await?;
        if answer.topics.iter().any(|topic| topic.error_code == ErrorCode::UnknownTopicOrPartition.code()) {
            let bytes = |batches: Offset| (batches * batch(0).len() as i64).to_string();
            let configs = vec![
                ("remote.storage.enable", "true".to_owned()),
                ("retention.ms", "-1".to_owned()),
                ("retention.bytes", bytes(RETAINED)),
                ("local.retention.bytes", bytes(RETAINED_LOCALLY)),
                ("internal.segment.bytes", bytes(PER_SEGMENT)),
            ];
            self.cx.create_topic(&mut client, SIZED, 1, configs).await?;
        }
        Ok(client)
    }

    async fn append(&mut self, client: &mut Routed) -> io::Result<()> {
        self.start(client).await?;
        self.possible_end += 1;
        self.longest = self.longest.max(self.possible_end);
        let request = self.cx.produce_request(SLOT, batch(self.cx.model.clock().now()));
        let answer = client.leader(SLOT).await?.call(PRODUCE_VERSION, &request).await?;
        match answer.responses.first().and_then(|topic| topic.partition_responses.first()) {
            Some(partition) if partition.error_code == 0 => {
                self.possible_end = partition.base_offset + 1;
                Ok(())
            }
            _ => Err(io::Error::other("the batch was not acknowledged")),
        }
    }

    async fn start(&self, client: &mut Routed) -> io::Result<Offset> {
        let start = list_offset(client, SLOT, EARLIEST).await?;
        // A batch whose request timed out may arrive after the next one was acknowledged.
        let longest = self.longest + 1;
        if start > 0 && longest - start < RETAINED {
            self.cx.model.violated(format!(
                "{SLOT:?} starts at {start} and has never exceeded {longest}, but retention.bytes keeps {RETAINED} batches"
            ));
        }
        Ok(start)
    }
}

//! One pass over a point: reads its chunks in order, and sends them to all leaders at once.
//!
//! A pass ends at its first error and retries nothing. The next one starts at what the leaders have committed.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, sleep_until};

use super::feed::Feed;
use super::logs::{self, Partition};
use crate::admin::{AdminClient, AdminError};
use crate::backup::format::{Chunk, StreamId};
use crate::backup::{BackupError, BackupStore, ChunkReader, Progress};
use crate::schema::messages::restore::{LogPiece, RESTORE_LOGS_MAX};
use crate::types::{CollectBTree, Ms, NodeId, Offset, WriteBug};

/// A broker serves the requests of a connection in turn. With two, it receives one request while it appends the other.
const CONNECTIONS: usize = 2;
const REQUEST_BYTES: usize = 4 << 20;
/// The most bytes that have been read and not acknowledged. An object counts until its last chunk is, because the chunks share its buffer.
const WINDOW_BYTES: usize = 32 << 20;
const OBJECT_BYTES_MIN: usize = 64 << 10;

/// A partition that lacks batches, with its leader and its committed log end offset.
pub(super) type Incomplete<'a> = (Partition<'a>, NodeId, Offset);

/// Why a pass ended early. A number is a position in its partitions.
pub(super) enum PassError {
    Store(BackupError),
    Partition(usize, AdminError),
}

/// What lasts from one pass to the next.
pub(super) struct Sender<'a> {
    store: &'a BackupStore,
    clients: [AdminClient; CONNECTIONS],
    progress: &'a Progress,
    throttle: Option<u64>,
    next_read: Instant,
    /// The bytes that the leaders have accepted.
    pub(super) bytes: u64,
}

struct Queued {
    partition: usize,
    offsets: std::ops::Range<Offset>,
    batches: Vec<Bytes>,
    bytes: usize,
    /// The size of the object that it keeps in memory.
    _object: Arc<usize>,
}

/// A leader and a connection to it. A partition always uses the same one, which keeps its batches in order.
type LaneId = (NodeId, usize);

#[derive(Default)]
struct Lane {
    queue: VecDeque<Queued>,
    is_busy: bool,
}

struct Queues<'a> {
    partitions: &'a [Incomplete<'a>],
    feeds: Vec<Feed<'a>>,
    by_stream: BTreeMap<StreamId, usize>,
    lanes: BTreeMap<LaneId, Lane>,
    objects: Vec<Arc<usize>>,
}

impl<'a> Sender<'a> {
    pub(super) fn new(
        store: &'a BackupStore,
        client: &AdminClient,
        throttle: Option<u64>,
        progress: &'a Progress,
    ) -> Sender<'a> {
        let clients = std::array::from_fn(|_| client.sibling());
        Sender { store, clients, progress, throttle, next_read: Instant::now(), bytes: 0 }
    }

    /// Sends the missing batches of `partitions`, which belong to one point. They may not be committed when it returns.
    pub(super) async fn pass(&mut self, partitions: &[Incomplete<'_>]) -> Result<(), PassError> {
        let Some((first, ..)) = partitions.first() else { return Ok(()) };
        let manifest = &first.topic.planned.manifest;
        let mut queues = Queues::new(partitions);
        let mut reader = ChunkReader::new(self.store, manifest, queues.wanted());
        let (mut requests, mut is_reading) = (FuturesUnordered::new(), true);
        loop {
            for (id, queued) in queues.due_requests() {
                requests.push(send(&self.clients[id.1], id, partitions, queued));
            }
            let may_read = is_reading && queues.held_bytes() < WINDOW_BYTES;
            tokio::select! {
                biased;
                Some(sent) = requests.next() => {
                    let (id, offsets, bytes) = sent?;
                    queues.lanes.entry(id).or_default().is_busy = false;
                    self.bytes += bytes;
                    self.progress.advance(offsets, bytes);
                }
                read = read_after(self.next_read, &mut reader), if may_read => {
                    if let Some(chunks) = read.map_err(PassError::Store)? {
                        let bytes = queues.add_chunks(&chunks)?;
                        if let Some(rate) = self.throttle {
                            self.next_read = Instant::now() + Duration::from_secs_f64(bytes as f64 / rate.max(1) as f64);
                        }
                    } else {
                        queues.add_tails(manifest.id.time);
                        is_reading = false;
                    }
                }
                else => return Ok(()),
            }
        }
    }
}

async fn read_after(
    time: Instant,
    reader: &mut ChunkReader,
) -> Result<Option<Vec<(Chunk, Bytes)>>, BackupError> {
    if Instant::now() < time {
        sleep_until(time).await;
    }
    reader.next().await
}

/// Returns the lane, and the offsets and bytes that were accepted.
async fn send(
    client: &AdminClient,
    lane: LaneId,
    partitions: &[Incomplete<'_>],
    mut queued: Vec<Queued>,
) -> Result<(LaneId, u64, u64), PassError> {
    let (mut pieces, mut offsets, mut bytes) = (BTreeMap::new(), 0, 0);
    for it in &mut queued {
        let partition = partitions[it.partition].0;
        let piece = pieces
            .entry(it.partition)
            .or_insert_with(|| LogPiece { follows: it.offsets.start, ..partition.piece() });
        piece.batches.append(&mut it.batches);
        offsets +=
            it.offsets.end.saturating_sub(it.offsets.start.max(partition.point.start)).max(0).unsigned_abs();
        bytes += it.bytes as u64;
    }
    let (places, pieces): (Vec<_>, Vec<_>) = pieces.into_iter().unzip();
    for (place, result) in places.into_iter().zip(logs::send(client, lane.0, pieces).await) {
        result.map_err(|error| PassError::Partition(place, error))?;
    }
    drop(queued);
    Ok((lane, offsets, bytes))
}

impl<'a> Queues<'a> {
    fn new(partitions: &'a [Incomplete<'a>]) -> Queues<'a> {
        Queues {
            partitions,
            feeds: partitions.iter().map(|(it, _, log_end)| Feed::new(it.point, *log_end)).collect(),
            by_stream: partitions.iter().enumerate().map(|(at, it)| (it.0.point.stream, at)).collect_btree(),
            lanes: BTreeMap::new(),
            objects: Vec::new(),
        }
    }

    fn wanted(&self) -> BTreeMap<StreamId, std::ops::Range<Offset>> {
        let ranges = self.by_stream.iter().map(|(stream, at)| (*stream, self.feeds[*at].missing()));
        ranges.filter(|(_, range)| !range.is_empty()).collect_btree()
    }

    fn held_bytes(&mut self) -> usize {
        self.objects.retain(|it| Arc::strong_count(it) > 1);
        self.objects.iter().map(|it| OBJECT_BYTES_MIN.max(**it)).sum()
    }

    /// Returns the size of the chunks.
    fn add_chunks(&mut self, chunks: &[(Chunk, Bytes)]) -> Result<usize, PassError> {
        // The buffer also has the unwanted bytes between chunks that were read together.
        let positions = chunks.iter().map(|(it, _)| it.position as usize);
        let ends = chunks.iter().map(|(it, bytes)| it.position as usize + bytes.len());
        let object = Arc::new(ends.max().unwrap_or(0) - positions.min().unwrap_or(0));
        for (chunk, bytes) in chunks {
            let Some(&at) = self.by_stream.get(&chunk.stream) else { continue };
            if WriteBug::RestoreSkipsLastChunk.is_planted() && chunk.to >= self.partitions[at].0.point.end {
                continue;
            }
            let follows = self.feeds[at].log_end();
            let batches = self.feeds[at]
                .chunk(bytes)
                .map_err(|why| PassError::Partition(at, AdminError::Other(why)))?;
            self.push(at, follows, batches, &object);
        }
        self.objects.push(object);
        Ok(chunks.iter().map(|(_, bytes)| bytes.len()).sum())
    }

    fn add_tails(&mut self, time: Ms) {
        for at in 0..self.feeds.len() {
            let follows = self.feeds[at].log_end();
            let batches = self.feeds[at].tail(time);
            self.push(at, follows, batches, &Arc::default());
        }
    }

    fn push(&mut self, partition: usize, follows: Offset, batches: Vec<Bytes>, object: &Arc<usize>) {
        if batches.is_empty() {
            return;
        }
        let (offsets, bytes) =
            (follows..self.feeds[partition].log_end(), batches.iter().map(Bytes::len).sum());
        let lane = self.lanes.entry((self.partitions[partition].1, partition % CONNECTIONS)).or_default();
        lane.queue.push_back(Queued { partition, offsets, batches, bytes, _object: Arc::clone(object) });
    }

    /// Takes the contents of one request from each idle lane.
    fn due_requests(&mut self) -> Vec<(LaneId, Vec<Queued>)> {
        let idle = self.lanes.iter_mut().filter(|(_, lane)| !lane.is_busy && !lane.queue.is_empty());
        let requests = idle.map(|(id, lane)| {
            let mut bytes = 0;
            let fitting = lane.queue.iter().take(RESTORE_LOGS_MAX).take_while(|it| {
                bytes += it.bytes;
                bytes <= REQUEST_BYTES
            });
            let count = fitting.count().max(1);
            lane.is_busy = true;
            (*id, lane.queue.drain(..count).collect())
        });
        requests.collect()
    }
}

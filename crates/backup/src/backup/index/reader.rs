//! Reads the chunks of a point in the order of their offsets.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use bytes::Bytes;
use tokio::sync::oneshot;

use crate::backup::format::{Chunk, IndexedObject, Manifest, PageRef, PointId, StreamId, StreamRanges};
use crate::backup::store::plan_reads;
use crate::backup::{BackupError, BackupStore};
use crate::types::Offset;

const PREFETCH_BYTES: u64 = 32 << 20;
const PREFETCH_OBJECTS: usize = 16;

/// The offsets that the chunks so far have not covered.
pub(in crate::backup) struct Coverage(StreamRanges);

impl Coverage {
    pub(in crate::backup) fn new(mut wanted: StreamRanges) -> Coverage {
        wanted.retain(|_, offsets| !offsets.is_empty());
        Coverage(wanted)
    }

    /// Takes the next offsets that the index has for a stream. Returns whether they are wanted, and fails if they follow a hole.
    pub(in crate::backup) fn advance(
        &mut self,
        stream: StreamId,
        offsets: &Range<Offset>,
    ) -> Result<bool, String> {
        let Some(left) = self.0.get_mut(&stream).filter(|left| offsets.end > left.start) else {
            return Ok(false);
        };
        if offsets.start > left.start {
            return Err(hole(stream, &(left.start..offsets.start.min(left.end))));
        }
        left.start = offsets.end;
        if left.is_empty() {
            self.0.remove(&stream);
        }
        Ok(true)
    }

    /// Fails unless everything is covered.
    pub(in crate::backup) fn finish(&self) -> Result<(), String> {
        self.0.first_key_value().map_or(Ok(()), |(stream, left)| Err(hole(*stream, left)))
    }
}

fn hole(stream: StreamId, offsets: &Range<Offset>) -> String {
    format!("its index lacks the offsets {offsets:?} of stream {stream}")
}

/// Walks the index, and holds one page at a time.
struct IndexCursor {
    store: BackupStore,
    point: PointId,
    pages: VecDeque<PageRef>,
    objects: VecDeque<IndexedObject>,
    coverage: Coverage,
}

impl IndexCursor {
    fn new(store: &BackupStore, manifest: &Manifest, wanted: StreamRanges) -> IndexCursor {
        IndexCursor {
            store: store.clone(),
            point: manifest.id,
            pages: manifest.pages.clone().into(),
            objects: VecDeque::new(),
            coverage: Coverage::new(wanted),
        }
    }

    /// The next object that has wanted chunks, with only those. Cancel-safe.
    async fn next(&mut self) -> Result<Option<IndexedObject>, BackupError> {
        let invalid = |why: String| self.store.invalid(&self.point.key(), why);
        while !self.coverage.0.is_empty() {
            let Some(mut object) = self.objects.pop_front() else {
                let Some(page) = self.pages.front() else { break };
                self.objects = self.store.page(page).await?.objects.into();
                self.pages.pop_front();
                continue;
            };
            for chunk in std::mem::take(&mut object.chunks) {
                if self.coverage.advance(chunk.stream, &(chunk.from..chunk.to)).map_err(invalid)? {
                    object.chunks.push(chunk);
                }
            }
            if !object.chunks.is_empty() {
                return Ok(Some(object));
            }
        }
        self.coverage.finish().map(|()| None).map_err(invalid)
    }
}

/// The bytes of the chunks that [`ChunkReader`] returns for each stream. It reads only the index, and fails if that has a hole.
pub async fn needed_bytes(
    store: &BackupStore,
    manifest: &Manifest,
    wanted: &StreamRanges,
) -> Result<BTreeMap<StreamId, u64>, BackupError> {
    let mut bytes: BTreeMap<StreamId, u64> = wanted.keys().map(|stream| (*stream, 0)).collect();
    let mut cursor = IndexCursor::new(store, manifest, wanted.clone());
    while let Some(object) = cursor.next().await? {
        for chunk in &object.chunks {
            *bytes.entry(chunk.stream).or_default() += u64::from(chunk.bytes);
        }
    }
    Ok(bytes)
}

type ObjectChunks = Vec<(Chunk, Bytes)>;

/// Downloads ahead on tasks of its own, which end when it is dropped.
pub struct ChunkReader {
    cursor: IndexCursor,
    /// The size and the result of each download, in order.
    downloads: VecDeque<(u64, oneshot::Receiver<Result<ObjectChunks, BackupError>>)>,
    /// An error of the index, which is returned after the objects before it.
    failure: Option<BackupError>,
}

impl ChunkReader {
    pub fn new(store: &BackupStore, manifest: &Manifest, wanted: StreamRanges) -> ChunkReader {
        ChunkReader {
            cursor: IndexCursor::new(store, manifest, wanted),
            downloads: VecDeque::new(),
            failure: None,
        }
    }

    /// The wanted chunks of the next object. The first and the last chunk of a stream may exceed the wanted range. `None` means that every
    /// range was covered. Cancel-safe. After an error the reader must be dropped.
    pub async fn next(&mut self) -> Result<Option<ObjectChunks>, BackupError> {
        while self.failure.is_none()
            && self.downloads.len() < PREFETCH_OBJECTS
            && self.downloads.iter().map(|(bytes, _)| bytes).sum::<u64>() < PREFETCH_BYTES
        {
            match self.cursor.next().await {
                Ok(Some(object)) => self.download(object),
                Ok(None) => break,
                Err(error) => self.failure = Some(error),
            }
        }
        let Some((_, download)) = self.downloads.front_mut() else {
            return self.failure.take().map_or(Ok(None), Err);
        };
        let result = download.await;
        self.downloads.pop_front();
        result.map_err(|_| BackupError::Unavailable("a download was interrupted".to_owned()))?.map(Some)
    }

    fn download(&mut self, object: IndexedObject) {
        let bytes =
            plan_reads(&object, &object.chunks).iter().map(|(range, _)| range.end - range.start).sum();
        let (store, (mut sender, receiver)) = (self.cursor.store.clone(), oneshot::channel());
        self.cursor.store.env().tasks.spawn("backup download", async move {
            let result = tokio::select! {
                biased;
                () = sender.closed() => return,
                result = store.read_chunks(&object, &object.chunks) => result,
            };
            let _reader_may_be_gone =
                sender.send(result.map(|it| object.chunks.into_iter().zip(it).collect()));
        });
        self.downloads.push_back((bytes, receiver));
    }
}

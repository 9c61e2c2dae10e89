//! An observer's copy of the metadata log.
//!
//! The observer normally waits for each write. While the disk is stalled it continues without, and the entries collect in memory, because
//! the broker needs current metadata for its other log directories. They are committed, so a crash loses nothing.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, timeout_at};

use super::log::MetadataLog;
use super::types::{Entry, LogId};
use crate::env::Tasks;
use crate::env::net::BoxFuture;
use crate::types::Offset;

/// How long the observer waits for one write.
const WRITE_WAIT: Duration = Duration::from_millis(500);
/// With so much in memory it waits for as long as the write takes.
const UNWRITTEN_BYTES_MAX: usize = 64 << 20;

pub(super) struct ObserverLog {
    tasks: Tasks,
    /// Locked only in blocking calls, one at a time.
    files: Arc<Mutex<MetadataLog>>,
    /// The first offset in the files.
    pub(super) start: Offset,
    /// The end of the log and its last entry, written or not.
    pub(super) end: Offset,
    pub(super) last: Option<LogId>,
    unwritten: Vec<Entry>,
    unwritten_bytes: usize,
    /// When the running call began, and the call. It returns the new `start`.
    running: Option<(Instant, BoxFuture<'static, io::Result<Offset>>)>,
}

impl ObserverLog {
    pub(super) fn new(tasks: Tasks, files: MetadataLog) -> ObserverLog {
        ObserverLog {
            tasks,
            start: files.contents.start_offset(),
            end: files.contents.end_offset(),
            last: files.contents.last_log_id(),
            files: Arc::new(Mutex::new(files)),
            unwritten: Vec::new(),
            unwritten_bytes: 0,
            running: None,
        }
    }

    /// Adds entries, which [`ObserverLog::flush`] writes.
    pub(super) fn append(&mut self, entries: Vec<Entry>) {
        for entry in entries {
            self.end += entry.payload.content.offsets();
            self.last = Some(entry.log_id);
            self.unwritten_bytes += entry.payload.memory();
            self.unwritten.push(entry);
        }
    }

    /// Writes and syncs all entries. False if the disk is stalled: a later call continues.
    pub(super) async fn flush(&mut self) -> io::Result<bool> {
        loop {
            if let Some((began, call)) = &mut self.running {
                let is_full = self.unwritten_bytes >= UNWRITTEN_BYTES_MAX;
                let done = if is_full { Ok(call.await) } else { timeout_at(*began + WRITE_WAIT, call).await };
                let Ok(start) = done else { return Ok(false) };
                self.running = None;
                self.start = start?;
            }
            if self.unwritten.is_empty() {
                return Ok(true);
            }
            let entries = std::mem::take(&mut self.unwritten);
            self.unwritten_bytes = 0;
            self.begin(move |files| {
                // Each entry has its batch, so the time, the leader and the voters are not used.
                files.append(entries, 0, 0, &BTreeMap::new())?;
                files.file_to_sync().map_or(Ok(()), |file| file.sync()).inspect_err(|_| files.fail())
            });
        }
    }

    /// Queues a blocking call on the files, which [`ObserverLog::flush`] runs. The previous flush must have returned true.
    pub(super) fn begin(&mut self, call: impl FnOnce(&mut MetadataLog) -> io::Result<()> + Send + 'static) {
        assert!(self.running.is_none() && self.unwritten.is_empty(), "the files change in the log's order");
        let (tasks, files) = (self.tasks.clone(), Arc::clone(&self.files));
        let call = move || {
            let mut files = files.lock();
            call(&mut files).map(|()| files.contents.start_offset())
        };
        let done = async move {
            tasks
                .run_blocking(call)
                .await
                .unwrap_or_else(|| Err(io::Error::other("the node is shutting down")))
        };
        self.running = Some((Instant::now(), Box::pin(done)));
    }

    /// Empties the log, which continues after the entry `last` at offset `end`. `store` writes the snapshot that ends there, and
    /// empties the files.
    pub(super) async fn reset_to(
        &mut self,
        last: LogId,
        end: Offset,
        store: impl FnOnce(&mut MetadataLog) -> io::Result<()> + Send + 'static,
    ) -> io::Result<()> {
        if let Some((_, call)) = self.running.take() {
            call.await?;
        }
        (self.unwritten, self.unwritten_bytes, self.last, self.end) = (Vec::new(), 0, Some(last), end);
        self.begin(store);
        self.flush().await.map(drop)
    }
}

//! The queue and the files of the audit log.
//!
//! A slow or full disk never delays a request. Events that do not fit into the queue or cannot be written are dropped, and an
//! event with their number is written as soon as that is possible.

use std::io::{self, IoSlice};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::event::{AuditEvent, AuditLine};
use crate::env::disk::OpenMode;
use crate::env::{Clock, Disk, Env, File};
use crate::telemetry::Repeats;
use crate::telemetry::text::{json_line, json_value};

pub(super) const QUEUE_BYTES_MAX: usize = 4 << 20;
/// The pause between two writes, which bounds the number of fsyncs.
const WRITE_INTERVAL: Duration = Duration::from_millis(100);

/// Which events are dropped first.
#[derive(Clone, Copy)]
pub(super) enum Priority {
    /// They may fill three quarters of the queue, so that a flood of denials does not hide an administrative operation.
    Low,
    High,
}

/// When the file is rotated, and how many rotated files are kept.
#[derive(Clone, Copy)]
pub(super) struct Rotation {
    pub(super) bytes_max: u64,
    pub(super) backups_max: u64,
}

pub(super) struct AuditWriter {
    clock: Arc<dyn Clock>,
    disk: Arc<dyn Disk>,
    path: PathBuf,
    rotation: Rotation,
    queue: Mutex<Queue>,
    has_events: Notify,
    /// Held while the files are written. It limits the warnings.
    writing: Mutex<Repeats>,
}

#[derive(Default)]
struct Queue {
    lines: Vec<u8>,
    dropped: usize,
}

impl AuditWriter {
    /// Fails if the file cannot be opened. Blocks.
    pub(super) fn start(env: &Env, path: PathBuf, rotation: Rotation) -> io::Result<Arc<AuditWriter>> {
        if let Some(directory) = path.parent().filter(|directory| !directory.as_os_str().is_empty()) {
            env.disk.create_dir_all(directory)?;
        }
        let writer = Arc::new(AuditWriter {
            clock: Arc::clone(&env.clock),
            disk: Arc::clone(&env.disk),
            path,
            rotation,
            queue: Mutex::default(),
            has_events: Notify::new(),
            writing: Mutex::default(),
        });
        writer.open()?;
        let (tasks, shared) = (env.tasks.clone(), Arc::clone(&writer));
        env.tasks.spawn("audit log", async move {
            loop {
                shared.has_events.notified().await;
                let writer = Arc::clone(&shared);
                tasks.run_blocking(move || writer.flush()).await;
                tokio::time::sleep(WRITE_INTERVAL).await;
            }
        });
        Ok(writer)
    }

    /// Queues an event. `event` is not called if the queue is full.
    pub(super) fn record<'a>(&self, priority: Priority, event: impl FnOnce() -> AuditEvent<'a>) {
        let bytes_max = match priority {
            Priority::Low => QUEUE_BYTES_MAX / 4 * 3,
            Priority::High => QUEUE_BYTES_MAX,
        };
        let is_full = self.queue.lock().lines.len() >= bytes_max;
        let line = (!is_full).then(|| self.line(event()));
        match (line, &mut *self.queue.lock()) {
            (Some(line), queue) if queue.lines.len() + line.len() <= QUEUE_BYTES_MAX => {
                queue.lines.extend(line)
            }
            (_, queue) => queue.dropped += 1,
        }
        self.has_events.notify_one();
    }

    /// Writes and syncs the queued events. Blocks.
    pub(super) fn flush(&self) {
        let warnings = self.writing.lock();
        let Queue { lines, mut dropped } = std::mem::take(&mut *self.queue.lock());
        let path = self.path.display();
        let mut unwritten = &lines[..];
        let mut result = self.append(&mut unwritten);
        if result.is_ok() && dropped > 0 {
            if warnings.is_due("dropped") {
                tracing::warn!("Dropped {dropped} events of the audit log {path}");
            }
            result = self.append(&mut &self.line(AuditEvent::Dropped { count: dropped })[..]);
        }
        if let Err(error) = result {
            dropped += unwritten.iter().filter(|byte| **byte == b'\n').count();
            self.queue.lock().dropped += dropped;
            if warnings.is_due("failed") {
                tracing::error!(
                    "Failed to write the audit log {path}: {error}. Events are dropped until it is writable"
                );
            }
        }
    }

    fn line(&self, event: AuditEvent<'_>) -> Vec<u8> {
        let mut line = json_line(&json_value(&AuditLine { timestamp: self.clock.now(), event })).into_bytes();
        line.push(b'\n');
        line
    }

    /// Writes whole lines, and rotates the file whenever the next line does not fit. Leaves in `lines` what it did not write.
    fn append(&self, lines: &mut &[u8]) -> io::Result<()> {
        while !lines.is_empty() {
            // The file is opened every time, because an external tool may have moved or truncated it.
            let (file, length) = self.open()?;
            let space = usize::try_from(self.rotation.bytes_max.saturating_sub(length)).unwrap_or(usize::MAX);
            let is_end = |byte: &u8| *byte == b'\n';
            let end = match lines[..space.min(lines.len())].iter().rposition(is_end) {
                Some(last) => last + 1,
                None if length == 0 => lines.iter().position(is_end).map_or(lines.len(), |last| last + 1),
                None => {
                    self.rotate()?;
                    continue;
                }
            };
            if let Err(error) =
                file.write_at(length, &[IoSlice::new(&lines[..end])]).and_then(|()| file.sync())
            {
                // If this fails too, `open` ends the partial line.
                _ = file.set_len(length);
                return Err(error);
            }
            *lines = &lines[end..];
            if length == 0 {
                self.path.parent().map_or(Ok(()), |directory| self.disk.sync_dir(directory))?;
            }
        }
        Ok(())
    }

    /// The file and its length. A line that a crash left incomplete is ended, so that it does not corrupt the next one.
    fn open(&self) -> io::Result<(Arc<dyn File>, u64)> {
        let file = self.disk.open(&self.path, OpenMode::Create)?;
        let mut length = file.len()?;
        let mut last = *b"\n";
        if length > 0 && file.read_at(length - 1, &mut last)? == 1 && last != *b"\n" {
            file.write_at(length, &[IoSlice::new(b"\n")])?;
            length += 1;
        }
        Ok((file, length))
    }

    /// Renames `audit.log` to `audit.log.1`, and so on. The oldest file is replaced.
    fn rotate(&self) -> io::Result<()> {
        let backup = |number: u64| {
            let mut path = self.path.clone();
            path.as_mut_os_string().push(format!(".{number}"));
            path
        };
        let last = self.rotation.backups_max;
        let free = (1..last).find(|number| !self.disk.exists(&backup(*number))).unwrap_or(last);
        for number in (1..free).rev() {
            self.disk.rename(&backup(number), &backup(number + 1))?;
        }
        self.disk.rename(&self.path, &backup(1))
    }
}

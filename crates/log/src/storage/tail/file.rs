//! A segment's file together with its tail. To readers and to syncs it is one file.

use std::io::{self, IoSlice};
use std::os::fd::BorrowedFd;
use std::path::Path;
use std::sync::{Arc, Weak};

use parking_lot::{Mutex, MutexGuard};

use super::buffer::{Buffer, Chunk};
use super::pool::{Evictable, TailPool};
use crate::env::aligned::block_bytes;
use crate::env::disk::read_exact_at;
use crate::env::{Conn, File, block_in_place};
use crate::types::{Ms, Threshold, WriteBug};

/// Fewer bytes go through the page cache, so that one sync of the file system can write those of many logs in parallel.
const DIRECT_BYTES_MIN: u64 = 32 << 10;
/// The most disk space that is reserved ahead of the appends. A tail reserves as much again as it has appended.
const RESERVE_BYTES_MAX: u64 = 8 << 20;

/// See the module.
pub(in crate::storage) struct TailedFile {
    this: Weak<dyn Evictable>,
    file: Arc<dyn File>,
    pool: Arc<TailPool>,
    /// Held while the tail is written, and locked before `tail`. Appends and reads do not wait for it.
    writer: Mutex<Writer>,
    tail: Mutex<Option<Tail>>,
}

#[derive(Default)]
struct Writer {
    direct: Option<Arc<dyn File>>,
    /// Whether a direct write may have left zeros after the last batch.
    is_padded: bool,
}

struct Tail {
    buffer: Buffer,
    /// The position of the first append.
    began_at: u64,
    /// The file has the bytes before this position.
    written: u64,
    /// Disk space is allocated up to this position, so writing the tail cannot find the disk full.
    reserved: u64,
    appended_at: Ms,
}

impl Tail {
    /// Up to where disk space should be reserved for a tail that ends at `end`.
    fn reserve_for(&self, end: u64) -> u64 {
        (end + (end - self.began_at).min(RESERVE_BYTES_MAX)).next_multiple_of(block_bytes() as u64)
    }
}

/// Writes and releases the tail when the segment is dropped. Readers may hold the file for longer, and a later write could overwrite
/// what the next owner of the segment has stored.
#[derive(Debug)]
pub(in crate::storage) struct TailOwner(pub(in crate::storage) Arc<TailedFile>);

impl Drop for TailOwner {
    fn drop(&mut self) {
        // After a failure, the pool keeps the journal from being freed.
        let _ = self.0.release();
    }
}

impl TailedFile {
    pub(in crate::storage) fn new(file: Arc<dyn File>, pool: &Arc<TailPool>) -> Arc<TailedFile> {
        Arc::new_cyclic(|this: &Weak<TailedFile>| TailedFile {
            this: this.clone(),
            file,
            pool: Arc::clone(pool),
            writer: Mutex::default(),
            tail: Mutex::default(),
        })
    }

    /// Appends to the tail at `position`, which is the end of the file. Returns `None` without memory or disk space.
    pub(in crate::storage) fn append(&self, position: u64, parts: &[IoSlice<'_>], now: Ms) -> Option<()> {
        let len: usize = parts.iter().map(|part| part.len()).sum();
        let mut locked = self.tail.lock();
        if locked.is_none() {
            drop(locked);
            self.begin(position, now)?;
            locked = self.tail.lock();
        }
        let mut spare = Vec::new();
        if let needed @ 1.. = locked.as_ref()?.buffer.chunks_needed(len) {
            drop(locked);
            spare = self.pool.take(needed)?;
            locked = self.tail.lock();
        }
        let tail = locked.as_mut().filter(|tail| tail.buffer.end() == position)?;
        let end = position + len as u64;
        if end > tail.reserved {
            let upto = tail.reserve_for(end);
            // A failed call may allocate a part, which the release of the tail frees.
            let from = std::mem::replace(&mut tail.reserved, upto);
            self.file.allocate(from, upto - from).ok()?;
        }
        parts.iter().for_each(|part| tail.buffer.extend(part, &mut spare));
        tail.appended_at = now;
        Some(())
    }

    /// Begins the tail with the file's last partial block, which a direct write has to repeat.
    fn begin(&self, end: u64, now: Ms) -> Option<()> {
        let mut partial = vec![0; end as usize % block_bytes()];
        let mut buffer = Buffer::new(end - partial.len() as u64);
        self.pool.has_capacity().then_some(())?;
        // The last append has just written these bytes, so they are cached.
        read_exact_at(&*self.file, buffer.start(), &mut partial).ok()?;
        buffer.extend(&partial, &mut self.pool.take(buffer.chunks_needed(partial.len()))?);
        *self.tail.lock() =
            Some(Tail { buffer, began_at: end, written: end, reserved: end, appended_at: now });
        self.pool.register(self.this.clone());
        Some(())
    }

    /// Writes the tail, and frees the padding and the reserved space. Readers can still use the memory. Blocks.
    pub(in crate::storage) fn finish(&self) -> io::Result<()> {
        self.finish_with(&mut self.lock_writer(), false)
    }

    /// [`TailedFile::finish`], and frees the memory. Blocks.
    pub(in crate::storage) fn release(&self) -> io::Result<()> {
        self.finish_with(&mut self.lock_writer(), true)
    }

    /// A request's thread may have to wait for a direct write here.
    fn lock_writer(&self) -> MutexGuard<'_, Writer> {
        self.writer.try_lock().unwrap_or_else(|| block_in_place(|| self.writer.lock()))
    }

    /// Extends a reservation that is half used. An append that had to do this would wait for the direct write in flight.
    fn reserve_ahead(&self) {
        let wanted = self.tail.lock().as_ref().and_then(|tail| {
            let (end, upto) = (tail.buffer.end(), tail.reserve_for(tail.buffer.end()));
            (tail.reserved < end.midpoint(upto)).then_some(tail.reserved..upto)
        });
        if let Some(range) = wanted.filter(|it| self.file.allocate(it.start, it.end - it.start).is_ok())
            && let Some(tail) = &mut *self.tail.lock()
        {
            tail.reserved = tail.reserved.max(range.end);
        }
    }

    fn finish_with(&self, writer: &mut Writer, frees_memory: bool) -> io::Result<()> {
        self.write_tail(writer, false)?;
        let mut locked = self.tail.lock();
        // Only the pool's release of an idle tail can be overtaken by an append.
        let Some(tail) = locked.as_mut().filter(|tail| tail.written == tail.buffer.end()) else {
            return Ok(());
        };
        if tail.reserved > tail.written {
            self.watch(self.file.set_len(tail.written))?;
            tail.reserved = tail.written;
        }
        let released = locked.take_if(|_| frees_memory);
        drop(locked);
        *writer = Writer::default();
        if released.is_some() {
            self.pool.remove_written(&self.this);
        }
        Ok(())
    }

    /// Writes what was appended before the call. The write always ends with a whole batch, so a kill leaves no torn one.
    fn write_tail(&self, writer: &mut Writer, may_be_direct: bool) -> io::Result<()> {
        self.pool.check()?;
        let (unwritten, bytes) = {
            let locked = self.tail.lock();
            let Some(tail) = locked.as_ref().filter(|tail| tail.written < tail.buffer.end()) else {
                return Ok(());
            };
            let unwritten = tail.written..tail.buffer.end();
            (unwritten.clone(), tail.buffer.snapshot(unwritten))
        };
        // The page cache would have to read a padded block from the disk first.
        let is_large = unwritten.end - unwritten.start >= Threshold::DirectWriteBytes.or(DIRECT_BYTES_MIN);
        let is_direct = may_be_direct && (is_large || writer.is_padded);
        if is_direct {
            writer.direct = writer.direct.take().or_else(|| self.file.open_direct());
            self.reserve_ahead();
        }
        let block = block_bytes() as u64;
        let (file, range) = match writer.direct.as_ref().filter(|_| is_direct) {
            Some(direct) => (direct, unwritten.start / block * block..unwritten.end.next_multiple_of(block)),
            None => (&self.file, unwritten.clone()),
        };
        writer.is_padded = range.end > unwritten.end;
        self.watch(file.write_at(range.start, &bytes.slices(range).collect::<Vec<_>>()))?;
        let chunks = bytes.chunks_before(unwritten.end);
        drop(bytes);
        if let Some(tail) = &mut *self.tail.lock() {
            tail.written = unwritten.end;
        }
        self.pool.add_written(self.this.clone(), chunks);
        Ok(())
    }

    fn watch(&self, result: io::Result<()>) -> io::Result<()> {
        result.or_else(|error| {
            // The next start must verify what a failed write has left.
            self.file.unmark();
            self.pool.fail(&error);
            self.pool.check()
        })
    }

    /// How many of `len` bytes from `offset` on precede the tail.
    fn stored_len(&self, offset: u64, len: u64) -> u64 {
        self.tail.lock().as_ref().map_or(len, |tail| len.min(tail.buffer.start().saturating_sub(offset)))
    }

    /// Copies what the tail has of `buf`. Returns the length of the part before the tail, and the number of bytes copied.
    fn read_tail(&self, offset: u64, buf: &mut [u8]) -> (usize, usize) {
        let locked = self.tail.lock();
        let Some(Tail { buffer, .. }) = &*locked else { return (buf.len(), 0) };
        let stored = buf.len().min(buffer.start().saturating_sub(offset) as usize);
        let mut copied = 0;
        for piece in buffer.slices(offset.max(buffer.start())..offset + buf.len() as u64) {
            buf[stored + copied..][..piece.len()].copy_from_slice(&piece);
            copied += piece.len();
        }
        (stored, copied)
    }
}

impl Evictable for TailedFile {
    fn evict(&self) -> Option<Arc<Chunk>> {
        self.tail.lock().as_mut().and_then(|tail| tail.buffer.pop_before(tail.written))
    }

    fn appended_at(&self) -> Option<Ms> {
        self.tail.lock().as_ref().map(|tail| tail.appended_at)
    }

    fn try_release(&self) {
        if let Some(mut writer) = self.writer.try_lock() {
            // The pool reports a failure.
            let _ = self.finish_with(&mut writer, true);
        }
    }
}

impl std::fmt::Debug for TailedFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.file.fmt(f)
    }
}

impl File for TailedFile {
    fn write_at(&self, offset: u64, parts: &[IoSlice<'_>]) -> io::Result<()> {
        self.release()?;
        self.file.write_at(offset, parts)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.release()?;
        self.file.set_len(len)
    }

    fn flush(&self) -> io::Result<()> {
        if WriteBug::SyncsFileSystemBeforeTails.is_planted() {
            return Ok(());
        }
        self.write_tail(&mut self.writer.lock(), true)
    }

    fn sync(&self) -> io::Result<()> {
        if !WriteBug::SyncsWithoutTail.is_planted() {
            self.write_tail(&mut self.writer.lock(), true)?;
        }
        self.file.sync()
    }

    fn confirm_sync(&self, dir: &Path) -> io::Result<()> {
        self.pool.check()?;
        self.file.confirm_sync(dir)
    }

    fn read_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<usize> {
        let (stored, copied) = self.read_tail(offset, buf);
        let read = if stored == 0 { 0 } else { self.file.read_at(offset, &mut buf[..stored])? };
        Ok(if read == stored { stored + copied } else { read })
    }

    fn read_resident(&self, offset: u64, buf: &mut [u8]) -> bool {
        let (stored, copied) = self.read_tail(offset, buf);
        stored + copied == buf.len() && (stored == 0 || self.file.read_resident(offset, &mut buf[..stored]))
    }

    fn is_resident(&self, offset: u64, len: u64) -> bool {
        let stored = self.stored_len(offset, len);
        stored == 0 || self.file.is_resident(offset, stored)
    }

    fn prefetch(&self, offset: u64, len: u64) -> io::Result<()> {
        match self.stored_len(offset, len) {
            0 => Ok(()),
            stored => self.file.prefetch(offset, stored),
        }
    }

    fn try_send(&self, conn: &dyn Conn, offset: u64, len: usize) -> Option<io::Result<usize>> {
        let locked = self.tail.lock();
        let held = locked.as_ref().map_or(u64::MAX..u64::MAX, |tail| tail.buffer.start()..tail.buffer.end());
        let range = offset..held.end.min(offset + len as u64);
        let bytes =
            locked.as_ref().filter(|_| held.contains(&offset)).map(|it| it.buffer.snapshot(range.clone()));
        drop(locked);
        match bytes {
            Some(bytes) => Some(conn.try_write(&bytes.slices(range).collect::<Vec<_>>(), false)),
            None if offset < held.start => {
                self.file.try_send(conn, offset, (range.end.min(held.start) - offset) as usize)
            }
            // The log has been truncated.
            None => Some(Ok(0)),
        }
    }

    fn len(&self) -> io::Result<u64> {
        let end = self.tail.lock().as_ref().map(|tail| tail.buffer.end());
        end.map_or_else(|| self.file.len(), Ok)
    }

    fn mark_intact(&self) {
        self.file.mark_intact();
    }

    fn is_intact(&self) -> bool {
        self.file.is_intact()
    }

    fn was_sync_interrupted(&self) -> bool {
        self.file.was_sync_interrupted()
    }

    fn unmark(&self) {
        self.file.unmark();
    }

    fn allocate(&self, offset: u64, len: u64) -> io::Result<()> {
        self.file.allocate(offset, len)
    }

    fn as_fd(&self) -> Option<BorrowedFd<'_>> {
        None
    }
}

//! The memory of all tails in a log directory.

use std::collections::VecDeque;
use std::io;
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, OnceLock, Weak};

use parking_lot::Mutex;

use super::buffer::{Chunk, chunk_bytes};
use crate::types::Ms;

/// A tail's last chunk cannot be evicted, so tails may number only this fraction of the chunks.
const CHUNKS_PER_TAIL_MIN: usize = 4;
/// A tail without appends is released after this time.
const IDLE_MS: Ms = 5000;

/// A tail, as its pool uses it.
pub(super) trait Evictable: Send + Sync {
    /// Removes the oldest chunk, if that has been written to the file.
    fn evict(&self) -> Option<Arc<Chunk>>;
    /// The time of the last append, or `None` if the tail has been released.
    fn appended_at(&self) -> Option<Ms>;
    /// Writes and releases the tail, unless another thread is writing it. Blocks.
    fn try_release(&self);
}

/// See the module. Its locks are never held together with a tail's.
pub(in crate::storage) struct TailPool {
    free_chunks: Arc<AtomicUsize>,
    chunks_max: usize,
    tails: Mutex<Vec<Weak<dyn Evictable>>>,
    /// An entry for each chunk that can be evicted, the oldest first.
    written: Mutex<VecDeque<Weak<dyn Evictable>>>,
    failure: OnceLock<String>,
}

impl TailPool {
    pub(in crate::storage) fn new(bytes: u64) -> Arc<TailPool> {
        let chunks_max = bytes as usize / chunk_bytes();
        Arc::new(TailPool {
            free_chunks: Arc::new(chunks_max.into()),
            chunks_max,
            tails: Mutex::default(),
            written: Mutex::default(),
            failure: OnceLock::new(),
        })
    }

    /// The bytes that the tails hold.
    pub(in crate::storage) fn used_bytes(&self) -> usize {
        (self.chunks_max - self.free_chunks.load(std::sync::atomic::Ordering::Relaxed)) * chunk_bytes()
    }

    /// True if another tail may begin.
    pub(in crate::storage) fn has_capacity(&self) -> bool {
        self.tails.lock().len() < self.chunks_max / CHUNKS_PER_TAIL_MIN
    }

    pub(super) fn register(&self, tail: Weak<dyn Evictable>) {
        let mut tails = self.tails.lock();
        if !tails.iter().any(|known| known.ptr_eq(&tail)) {
            tails.push(tail);
        }
    }

    /// Returns `count` empty chunks, for which it evicts the oldest written ones. Returns `None` if there are too few.
    pub(super) fn take(&self, count: usize) -> Option<Vec<Chunk>> {
        let mut taken = Vec::with_capacity(count);
        while taken.len() < count {
            match Chunk::allocate(&self.free_chunks) {
                Some(chunk) => taken.push(chunk),
                None => {
                    let oldest = self.written.lock().pop_front()?;
                    let evicted = oldest.upgrade().and_then(|tail| tail.evict());
                    taken.extend(evicted.and_then(Arc::into_inner).map(Chunk::cleared));
                }
            }
        }
        Some(taken)
    }

    /// Records that `count` more chunks of `tail` can be evicted.
    pub(super) fn add_written(&self, tail: Weak<dyn Evictable>, count: usize) {
        self.written.lock().extend(std::iter::repeat_n(tail, count));
    }

    /// Drops the entries of a released tail's chunks.
    pub(super) fn remove_written(&self, tail: &Weak<dyn Evictable>) {
        self.written.lock().retain(|known| !known.ptr_eq(tail));
    }

    /// Releases the idle tails, and on a full disk all, because they reserve disk space. Blocks.
    pub(in crate::storage) fn tick(&self, now: Ms, is_disk_full: bool) {
        let tails = self.tails.lock().clone();
        for weak in tails {
            let tail = weak.upgrade();
            let appended_at = || tail.as_ref().and_then(|tail| tail.appended_at());
            if appended_at().is_some_and(|at| is_disk_full || now.abs_diff(at) >= IDLE_MS.unsigned_abs()) {
                tail.iter().for_each(|tail| tail.try_release());
            }
            if appended_at().is_none() {
                self.tails.lock().retain(|known| !known.ptr_eq(&weak));
                // A tail that has begun in the meantime found itself registered.
                if appended_at().is_some() {
                    self.register(weak);
                }
            }
        }
    }

    pub(super) fn fail(&self, error: &io::Error) {
        self.failure.get_or_init(|| format!("cannot write the end of a segment: {error}"));
    }

    /// Fails once any tail could not be written. The error is never a full disk or a shortage, because the appends cannot be undone.
    pub(in crate::storage) fn check(&self) -> io::Result<()> {
        self.failure.get().map_or(Ok(()), |why| Err(io::Error::other(why.clone())))
    }
}

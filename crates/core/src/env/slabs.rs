//! Buffers for direct I/O that are contiguous in physical memory.
//!
//! A direct write from ordinary memory needs a descriptor for each page of 4 KiB, which limits the rate of a virtual disk. These buffers
//! are parts of huge pages, and need one each. Without huge pages they work the same, with ordinary pages.

use std::alloc::{Layout, handle_alloc_error};
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use memmap2::{MmapMut, MmapRaw};
use parking_lot::{Mutex, MutexGuard};

use super::aligned::PAGE_BYTES;

const HUGE_PAGE_BYTES: usize = 2 << 20;
const BUFFERS_PER_SLAB: usize = u64::BITS as usize;

/// Hands out buffers of one size. A slab is added only when all others are in use.
pub struct Slabs {
    buffer_bytes: usize,
    slabs: Mutex<Vec<Arc<Slab>>>,
}

struct Slab {
    map: MmapRaw,
    /// The position of the first buffer in `map`.
    start: usize,
    buffer_bytes: usize,
    /// A bit for each buffer that is free.
    free: AtomicU64,
}

/// A byte vector of fixed capacity, whose address is a multiple of 4,096.
pub struct SlabBuf {
    slab: Arc<Slab>,
    index: u32,
    len: usize,
}

impl Slabs {
    /// Only buffers of 32 KiB get huge pages.
    pub fn new(buffer_bytes: usize) -> Slabs {
        Slabs { buffer_bytes: buffer_bytes.next_multiple_of(PAGE_BYTES), slabs: Mutex::default() }
    }

    /// An empty buffer from the oldest slab that has one, so that the newer slabs become free.
    pub fn take(&self) -> SlabBuf {
        let mut slabs = self.slabs.lock();
        let slab = match slabs.iter().find(|slab| slab.free.load(Ordering::Relaxed) != 0) {
            Some(slab) => Arc::clone(slab),
            None => {
                // The kernel may compact memory to find a huge page, and other logs must not wait for that.
                let slab = MutexGuard::unlocked(&mut slabs, || Slab::new(self.buffer_bytes));
                Arc::clone(slabs.push_mut(Arc::new(slab)))
            }
        };
        // Bits are cleared only under the lock.
        let index = slab.free.load(Ordering::Relaxed).trailing_zeros();
        let before = slab.free.fetch_and(!(1 << index), Ordering::Acquire);
        assert!(before & (1 << index) != 0, "a buffer has one owner");
        SlabBuf { slab, index, len: 0 }
    }

    /// Returns the memory of the slabs whose buffers are all free.
    pub fn trim(&self) {
        let is_unused = |slab: &mut Arc<Slab>| slab.free.load(Ordering::Relaxed) == u64::MAX;
        let unused: Vec<_> = self.slabs.lock().extract_if(.., is_unused).collect();
        drop(unused);
    }
}

impl Slab {
    fn new(buffer_bytes: usize) -> Slab {
        let bytes = BUFFERS_PER_SLAB * buffer_bytes;
        let alignment = if bytes == HUGE_PAGE_BYTES { HUGE_PAGE_BYTES } else { PAGE_BYTES };
        // The part that only serves the alignment is never touched, and takes no memory.
        let Ok(mut map) = MmapMut::map_anon(bytes + alignment) else {
            handle_alloc_error(Layout::new::<[u8; HUGE_PAGE_BYTES]>())
        };
        let start = map.as_ptr().align_offset(alignment);
        if bytes == HUGE_PAGE_BYTES {
            fault_in_huge_page(&mut map, start);
        }
        Slab { map: map.into(), start, buffer_bytes, free: AtomicU64::new(u64::MAX) }
    }
}

/// The allocator disables huge pages for the whole process, so they are enabled for this one page fault. Each step is optional.
#[cfg(target_os = "linux")]
fn fault_in_huge_page(map: &mut MmapMut, start: usize) {
    use rustix::thread::{disable_transparent_huge_pages, transparent_huge_pages_are_disabled};
    if map.advise_range(memmap2::Advice::HugePage, start, HUGE_PAGE_BYTES).is_err() {
        return;
    }
    let was_enabled_here =
        transparent_huge_pages_are_disabled() == Ok(true) && disable_transparent_huge_pages(false).is_ok();
    map[start] = 1;
    if was_enabled_here {
        let _ = disable_transparent_huge_pages(true);
    }
}

#[cfg(not(target_os = "linux"))]
fn fault_in_huge_page(_: &mut MmapMut, _: usize) {}

impl SlabBuf {
    pub fn extend_from_slice(&mut self, bytes: &[u8]) {
        self.grow(bytes.len()).copy_from_slice(bytes);
    }

    /// Appends zeros until the length is at least `len`.
    pub fn pad_to(&mut self, len: usize) {
        self.grow(len.saturating_sub(self.len)).fill(0);
    }

    /// Adds `bytes` to the length, and returns them.
    fn grow(&mut self, bytes: usize) -> &mut [u8] {
        let from = self.len;
        assert!(bytes <= self.slab.buffer_bytes - from, "a buffer does not grow beyond its part of the slab");
        self.len += bytes;
        // SAFETY: the bytes are in this buffer's part of the mapping, which is initialized, and which `self` borrows exclusively.
        unsafe { std::slice::from_raw_parts_mut(self.address().add(from), bytes) }
    }

    fn address(&self) -> *mut u8 {
        self.slab
            .map
            .as_mut_ptr()
            .wrapping_add(self.slab.start + self.index as usize * self.slab.buffer_bytes)
    }
}

impl Deref for SlabBuf {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        // SAFETY: `len` is within this buffer's part of the mapping, which lives as long as `slab`. No other buffer has that part.
        unsafe { std::slice::from_raw_parts(self.address(), self.len) }
    }
}

impl Drop for SlabBuf {
    fn drop(&mut self) {
        self.slab.free.fetch_or(1 << self.index, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buffers_do_not_overlap_and_free_slabs_are_returned() {
        for bytes in [1024, 32 << 10] {
            let slabs = Slabs::new(bytes);
            let filled = |value: u8| {
                let mut buffer = slabs.take();
                buffer.extend_from_slice(&vec![value; bytes - 7]);
                buffer.pad_to(bytes);
                (value, buffer)
            };
            let mut buffers: Vec<_> = (1..=130).map(filled).collect();
            buffers.retain(|(value, _)| value % 2 == 0 && *value <= 128);
            buffers.extend((131..=194).map(filled));
            for (value, buffer) in &buffers {
                assert!(buffer.as_ptr().addr().is_multiple_of(PAGE_BYTES));
                assert_eq!(**buffer, [vec![*value; bytes - 7], vec![0; 7]].concat());
            }
            slabs.trim();
            assert_eq!(slabs.slabs.lock().len(), 2, "the freed buffers were used again");
            drop(buffers);
            slabs.trim();
            assert!(slabs.slabs.lock().is_empty());
        }
    }
}

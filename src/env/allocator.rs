//! The global allocator of the `ottla` binary: mimalloc, and a way to release 26 MB of tables that nothing reads.
//!
//! openraft keeps statistics in histograms of the `base2histogram` crate. The first histogram makes that crate compute the
//! bucket tables of all 16 precisions and keep them for good, although openraft uses only precision 3. A checkout replaces the
//! crate through `[patch]`, but `cargo package` drops that section. In a build from the package, the allocator notes where the
//! large tables are stored, and their pages are returned to the operating system.

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;

use mimalloc::MiMalloc;
use rustix::mm::{MapFlags, ProtFlags, mmap_anonymous};

/// The lowest precision whose table is released. The tables below it take 230 KB together.
const FIRST_PRECISION: usize = 10;
/// The number of released tables: precisions 10 to 16.
const TABLES: usize = 7;
/// A multiple of the page size of every supported system.
const PAGE_BYTES: usize = 64 << 10;

/// The size of a table: one `u64` for each bucket.
const fn table_bytes(precision: usize) -> usize {
    (size_of::<u64>() * (66 - precision)) << (precision - 1)
}

thread_local! {
    /// The address of each table, while this thread builds them.
    static NOTED_TABLES: Cell<Option<[*mut u8; TABLES]>> = const { Cell::new(None) };
}

/// mimalloc. With it as the global allocator, a node needs as little memory when it is built from the package as from a checkout.
pub struct Allocator;

// SAFETY: every call is passed on to mimalloc unchanged.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        if layout.size() >= table_bytes(FIRST_PRECISION) {
            // SAFETY: the caller upholds the contract of `alloc`.
            return unsafe { alloc_large(layout) };
        }
        // SAFETY: the caller upholds the contract of `alloc`.
        unsafe { MiMalloc.alloc(layout) }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller upholds the contract of `alloc_zeroed`.
        unsafe { MiMalloc.alloc_zeroed(layout) }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: the caller upholds the contract of `dealloc`, and mimalloc allocated the block.
        unsafe { MiMalloc.dealloc(block, layout) }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        // SAFETY: the caller upholds the contract of `realloc`, and mimalloc allocated the block.
        unsafe { MiMalloc.realloc(block, layout, new_size) }
    }
}

/// # Safety
///
/// The same as for [`GlobalAlloc::alloc`].
#[cold]
unsafe fn alloc_large(layout: Layout) -> *mut u8 {
    // SAFETY: the caller upholds the contract of `alloc`.
    let block = unsafe { MiMalloc.alloc(layout) };
    if let Some(mut tables) = NOTED_TABLES.get()
        && let Some(table) = (0..TABLES).find(|table| table_bytes(FIRST_PRECISION + table) == layout.size())
    {
        tables[table] = block;
        NOTED_TABLES.set(Some(tables));
    }
    block
}

/// Builds the histogram tables now and releases the unused ones. Does nothing under another global allocator, with the
/// patched crate, or if the tables exist already.
pub(crate) fn release_unused_histogram_tables() {
    // SAFETY: the versions of `base2histogram` that Cargo.toml allows store each table in one allocation that is never freed,
    // and read a table only for a histogram of its precision. openraft creates only histograms of the default precision, 3.
    unsafe { release_tables_built_by(|| _ = std::hint::black_box(base2histogram::Histogram::<()>::new())) }
}

/// # Safety
///
/// Every block of a table's size that `build` allocates must hold plain integers, and must never be read or freed afterwards.
unsafe fn release_tables_built_by(build: impl FnOnce()) {
    NOTED_TABLES.set(Some([std::ptr::null_mut(); TABLES]));
    build();
    let tables = NOTED_TABLES.take().into_iter().flatten().zip(FIRST_PRECISION..);
    for (table, precision) in tables.filter(|(table, _)| !table.is_null()) {
        let skipped = table.addr().next_multiple_of(PAGE_BYTES) - table.addr();
        let len = (table_bytes(precision) - skipped) / PAGE_BYTES * PAGE_BYTES;
        // Untouched pages replace the table. `MADV_DONTNEED` would do on Linux, but it frees nothing on macOS.
        let (protection, flags) = (ProtFlags::READ | ProtFlags::WRITE, MapFlags::PRIVATE | MapFlags::FIXED);
        // SAFETY: the range consists of whole pages inside a live block that nothing reads. A failure only costs memory.
        let _ = unsafe { mmap_anonymous(table.add(skipped).cast(), len, protection, flags) };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Allocates a block that is never freed and fills it with ones.
    fn filled(bytes: usize) -> (*mut u8, usize) {
        // SAFETY: the size is not zero, and the block is checked before it is written.
        unsafe {
            let block = Allocator.alloc(Layout::from_size_align(bytes, 8).unwrap());
            assert!(!block.is_null());
            block.write_bytes(1, bytes);
            (block, bytes)
        }
    }

    fn bytes_kept((block, bytes): (*mut u8, usize)) -> usize {
        // SAFETY: the block is live and initialized.
        unsafe { std::slice::from_raw_parts(block, bytes) }.iter().filter(|byte| **byte == 1).count()
    }

    #[test]
    fn only_the_large_tables_are_released() {
        let before = filled(table_bytes(11));
        let (mut tables, mut others) = (Vec::new(), vec![before]);
        // SAFETY: the blocks are never freed, and the test expects to read zeros from them.
        unsafe {
            release_tables_built_by(|| {
                tables.extend([10, 16].map(|precision| filled(table_bytes(precision))));
                others.extend([table_bytes(3), table_bytes(9), table_bytes(12) + 8].map(filled));
            });
        }
        assert!(tables.into_iter().all(|table| bytes_kept(table) < 2 * PAGE_BYTES));
        assert!(others.into_iter().all(|block| bytes_kept(block) == block.1));
    }
}

//! Makes data durable that a failed sync may have left in the page cache only.
//!
//! After a write-back error Linux marks the pages clean. The next process reads them back intact, and its sync succeeds without writing
//! them. Writing them again is not enough on ext4 (Linux 6.18): their extents are still marked unwritten while the cached pages count as
//! written, so the data reaches the device and reads as zeros once the pages are gone. A write converts the extent only if the pages
//! were evicted before it, or if it bypasses them.
//!
//! The bytes do not change and the file never gets shorter, so a crash at any point leaves everything that was durable.

use std::io::{self, IoSlice};
use std::ops::Range;

use super::aligned::{AlignedBuf, PAGE_BYTES};
use super::disk::{File, read_exact_at};

/// The kernel evicts only folios that are wholly inside a range. This is the largest folio of ext4 with blocks of 4 KiB.
const WINDOW_BYTES: u64 = 8 << 20;

/// Rewrites `range`, so that the next sync covers it. Returns the position up to which it has done so, which may be beyond the range.
/// Blocks.
///
/// Everything before the range must be durable, because it may be evicted. The caller verifies the bytes afterwards: until they are
/// rewritten, the kernel may replace them at any time with what the device has.
pub fn rewrite(file: &dyn File, range: Range<u64>) -> io::Result<u64> {
    let len = file.len()?;
    let (mut position, mut bytes) = (range.start, AlignedBuf::default());
    while position < range.end.min(len) {
        let start = position - position % PAGE_BYTES as u64;
        position = (start + 1).next_multiple_of(WINDOW_BYTES).min(len);
        bytes.clear();
        bytes.pad_to((position - start) as usize);
        read_exact_at(file, start, &mut bytes)?;
        rewrite_window(file, start, &mut bytes)?;
    }
    Ok(position)
}

fn rewrite_window(file: &dyn File, start: u64, bytes: &mut AlignedBuf) -> io::Result<()> {
    let is_evicted = file.evict(start - start % WINDOW_BYTES, WINDOW_BYTES)?;
    // A page stays cached while a process maps it, or a socket holds it after `sendfile`.
    if !is_evicted && let Some(direct) = file.open_direct() {
        let end = start + bytes.len() as u64;
        // Only the last window can end inside a page. Recovery removes the padding if a crash leaves it.
        bytes.pad_to(bytes.len().next_multiple_of(PAGE_BYTES));
        direct.write_at(start, &[IoSlice::new(bytes)])?;
        return if end.is_multiple_of(PAGE_BYTES as u64) { Ok(()) } else { file.trim_to(end) };
    }
    match file.write_at(start, &[IoSlice::new(bytes)]) {
        // A full copy-on-write file system rejects even an overwrite, which is not needed if the device has the bytes.
        Err(error) if is_evicted && is_full(&error) && reads_as(file, start, bytes)? => Ok(()),
        written => written,
    }
}

fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

fn reads_as(file: &dyn File, position: u64, expected: &[u8]) -> io::Result<bool> {
    let mut found = vec![0; expected.len()];
    read_exact_at(file, position, &mut found)?;
    Ok(found == expected)
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use super::*;
    use crate::env::Disk;
    use crate::env::disk::{OpenMode, read_file};
    use crate::sim::disk::{Call, Fault, SimDisk};
    use crate::types::{Rng, Threshold};

    const PATH: &str = "/file";
    const DURABLE_BYTES: usize = 5000;

    fn content(len: usize) -> Vec<u8> {
        let mut content = Vec::from_iter(1..=251).repeat(len.div_ceil(251));
        content.truncate(len);
        content
    }

    /// A file of which only `DURABLE_BYTES` have reached the device.
    fn after_failed_sync(content: &[u8]) -> (SimDisk, Arc<dyn File>) {
        let disk = SimDisk::new();
        let file = disk.open(Path::new(PATH), OpenMode::CreateNew).unwrap();
        file.write_at(0, &[IoSlice::new(&content[..DURABLE_BYTES])]).unwrap();
        disk.settle();
        file.write_at(DURABLE_BYTES as u64, &[IoSlice::new(&content[DURABLE_BYTES..])]).unwrap();
        disk.inject(Fault { path_contains: PATH.into(), call: Call::Sync, after: 0, times: 1 });
        file.sync().unwrap_err();
        (disk, file)
    }

    fn after_power_loss(disk: &SimDisk, seed: u64) -> Vec<u8> {
        disk.crash(&mut Rng::new(seed));
        read_file(disk, Path::new(PATH), u64::MAX).unwrap()
    }

    #[test]
    fn rewritten_bytes_are_durable_after_the_next_sync_even_if_their_pages_are_pinned() {
        Threshold::set_all(vec![(Threshold::DirectBlockBytes, 512)]);
        let content = content(WINDOW_BYTES as usize + 10_000);
        for is_pinned in [false, true] {
            let (disk, file) = after_failed_sync(&content);
            disk.set_pages_pinned(is_pinned);
            let first = DURABLE_BYTES as u64..DURABLE_BYTES as u64 + 1;
            assert_eq!(rewrite(&*file, first).unwrap(), WINDOW_BYTES);
            assert_eq!(rewrite(&*file, WINDOW_BYTES..u64::MAX).unwrap(), content.len() as u64);
            file.sync().unwrap();
            assert!(after_power_loss(&disk, 1) == content, "pinned: {is_pinned}");
        }
    }

    #[test]
    fn a_power_loss_at_any_call_leaves_what_was_durable() {
        Threshold::set_all(vec![(Threshold::DirectBlockBytes, 512)]);
        let content = content(20_000);
        for (is_pinned, seed) in (0..40).map(|seed| (seed % 2 == 0, seed)) {
            for call in 1.. {
                let (disk, file) = after_failed_sync(&content);
                disk.set_pages_pinned(is_pinned);
                disk.lose_power_at(disk.calls() + call);
                let is_done = rewrite(&*file, 0..u64::MAX).and_then(|_| file.sync()).is_ok();
                let found = after_power_loss(&disk, seed);
                assert!(found.starts_with(&content[..DURABLE_BYTES]), "seed {seed}, call {call}");
                if is_done {
                    break;
                }
            }
        }
    }

    #[test]
    fn a_rejected_overwrite_is_an_error_only_if_the_device_lacks_the_bytes() {
        let (disk, file) = after_failed_sync(&content(20_000));
        disk.reject_overwrites();
        assert_eq!(rewrite(&*file, 0..u64::MAX).unwrap_err().kind(), io::ErrorKind::StorageFull);
        // The file now reads as it is stored.
        assert_eq!(rewrite(&*file, 0..u64::MAX).unwrap(), 20_000);
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn a_real_file_with_mapped_pages_keeps_its_content_and_length() {
        let (disk, dir) = (crate::env::Env::os().disk, tempfile::tempdir().unwrap());
        let (path, content) = (dir.path().join("file"), content(200_000));
        let file = disk.open(&path, OpenMode::CreateNew).unwrap();
        file.write_at(0, &[IoSlice::new(&content)]).unwrap();
        // SAFETY: the mapping is never read.
        let mapping = unsafe { memmap2::MmapOptions::new().populate().map(&file.as_fd().unwrap()) }.unwrap();
        assert!(!file.evict(0, WINDOW_BYTES).unwrap());
        assert_eq!(rewrite(&*file, 5000..u64::MAX).unwrap(), 200_000);
        drop(mapping);
        assert!(read_file(&*disk, &path, u64::MAX).unwrap() == content);
    }
}

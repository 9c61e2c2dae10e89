//! Reads that never wait for the disk, on Linux.

use std::fs::File;
use std::io::IoSliceMut;
use std::os::unix::fs::FileExt as _;

use memmap2::MmapOptions;
use rustix::io::{Errno, ReadWriteFlags, preadv2};

use super::linux::{TMPFS, file_system_type};

const OVERLAYFS: u32 = 0x794c_7630;
/// The pages that one `mincore` call covers.
const PAGES_PER_CALL: usize = 256;

/// The result of `preadv2` with `RWF_NOWAIT`.
enum NoWaitRead {
    Read(usize),
    /// The first byte is not in the page cache, or that cannot be known.
    Cold,
    /// The flag is rejected, and no read waits for a disk.
    Tmpfs,
    /// The flag is rejected, and a mapping shows the page cache of the underlying file.
    Overlayfs,
}

fn read_no_wait(file: &File, offset: u64, buf: &mut [u8]) -> NoWaitRead {
    // rustix makes the system call itself. musl has no `preadv2` before 1.2.5.
    let is_unsupported = match preadv2(file, &mut [IoSliceMut::new(buf)], offset, ReadWriteFlags::NOWAIT) {
        Ok(read) => return NoWaitRead::Read(read),
        Err(error) => error == Errno::OPNOTSUPP,
    };
    match is_unsupported.then(|| file_system_type(file)).flatten() {
        Some(TMPFS) => NoWaitRead::Tmpfs,
        Some(OVERLAYFS) => NoWaitRead::Overlayfs,
        _ => NoWaitRead::Cold,
    }
}

/// Estimates whether a range is cached. Logs are read in order, so cached pages come in long runs, and three probes are enough.
pub(super) fn is_resident(file: &File, offset: u64, len: u64) -> bool {
    if len == 0 {
        return true;
    }
    let probe = |at: u64| matches!(read_no_wait(file, at, &mut [0]), NoWaitRead::Read(_));
    match read_no_wait(file, offset, &mut [0]) {
        NoWaitRead::Read(_) => probe(offset + len - 1) && (len < 128 * 1024 || probe(offset + len / 2)),
        NoWaitRead::Cold => false,
        NoWaitRead::Tmpfs => true,
        NoWaitRead::Overlayfs => usize::try_from(len).is_ok_and(|len| is_in_core(file, offset, len)),
    }
}

/// Fills `buf` from the page cache. Returns false if a part of the range is not cached or is beyond the end of the file.
pub(super) fn read_resident(file: &File, offset: u64, buf: &mut [u8]) -> bool {
    match read_no_wait(file, offset, buf) {
        NoWaitRead::Read(read) => read == buf.len(),
        NoWaitRead::Cold => false,
        NoWaitRead::Tmpfs => file.read_exact_at(buf, offset).is_ok(),
        NoWaitRead::Overlayfs => {
            is_in_core(file, offset, buf.len()) && file.read_exact_at(buf, offset).is_ok()
        }
    }
}

/// True if no page of the range is cached.
pub(super) fn is_evicted(file: &File, offset: u64, len: u64) -> bool {
    len == 0 || usize::try_from(len).is_ok_and(|len| all_pages(file, offset, len, false))
}

fn is_in_core(file: &File, offset: u64, len: usize) -> bool {
    all_pages(file, offset, len, true)
}

/// Asks `mincore` about every page of a range. The mapping is never read, so truncation or an I/O error cannot raise SIGBUS.
fn all_pages(file: &File, offset: u64, len: usize, are_cached: bool) -> bool {
    // SAFETY: the call takes no pointer.
    let page_bytes = unsafe { libc::sysconf(libc::_SC_PAGESIZE) } as usize;
    let lead = (offset % page_bytes as u64) as usize;
    let mut options = MmapOptions::new();
    let Ok(mapping) = options.offset(offset - lead as u64).len(lead + len).map_raw_read_only(file) else {
        return false;
    };
    (0..mapping.len()).step_by(PAGES_PER_CALL * page_bytes).all(|start| {
        let bytes = (mapping.len() - start).min(PAGES_PER_CALL * page_bytes);
        let mut pages = [0u8; PAGES_PER_CALL];
        // SAFETY: the range is inside the mapping and begins at a page. The call writes one byte for each of its pages.
        let result =
            unsafe { libc::mincore(mapping.as_mut_ptr().add(start).cast(), bytes, pages.as_mut_ptr()) };
        result == 0 && pages[..bytes.div_ceil(page_bytes)].iter().all(|page| (page & 1 != 0) == are_cached)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    #[test]
    fn mincore_reports_written_pages_and_not_holes_or_truncated_ones() {
        let file = tempfile::tempfile().unwrap();
        file.write_all_at(&vec![7; 3 * MIB], 0).unwrap();
        file.write_all_at(&[7], 64 * MIB as u64).unwrap();
        assert!(is_in_core(&file, 0, 3 * MIB));
        assert!(is_in_core(&file, 12_345, 2 * MIB));
        assert!(is_in_core(&file, 64 * MIB as u64, 1));
        assert!(!is_in_core(&file, 12_345, 32 * MIB));
        file.set_len(0).unwrap();
        assert!(!is_in_core(&file, 0, MIB));
    }
}

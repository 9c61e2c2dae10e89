//! File system calls that work on both Linux and macOS.
//!
//! This backend cannot ask whether bytes are in the page cache, so a cold read blocks the thread that serves the
//! request, as it does in Kafka. It reserves no disk space, and after a crash it always checks the whole unsynced tail.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use super::Platform;

/// The size of one read that loads the page cache.
const PREFETCH_BYTES: usize = 16 << 10;

/// The portable backend.
#[derive(Debug)]
pub(in crate::env) struct Portable;

impl Platform for Portable {
    #[cfg_attr(not(target_os = "linux"), allow(unused_variables))]
    fn tune(file: &File) {
        // This backend does not record failed syncs in the mark, so a later run on the Linux backend must not find one.
        #[cfg(target_os = "linux")]
        super::Linux::set_intact(file, false);
    }

    fn sync_data(file: &File) -> io::Result<()> {
        flush(file, File::sync_data)
    }

    fn sync_directory(dir: &File) -> io::Result<()> {
        flush(dir, File::sync_all)
    }

    fn sync_file_system(_: &Path) -> io::Result<bool> {
        Ok(false)
    }

    fn lock_for_java(file: &File) -> io::Result<()> {
        // On macOS `flock` and record locks exclude each other. The caller's `flock` already keeps Kafka out, and a
        // record lock on top of it would conflict with it.
        if !cfg!(target_os = "linux") {
            return Ok(());
        }
        match rustix::fs::fcntl_lock(file, rustix::fs::FlockOperation::NonBlockingLockExclusive) {
            Err(held @ rustix::io::Errno::WOULDBLOCK) => Err(held.into()),
            // Kafka cannot lock a file system without record locks either.
            _ => Ok(()),
        }
    }

    fn set_intact(_: &File, _: bool) {}

    fn is_intact(_: &File) -> bool {
        false
    }

    fn allocate(_: &File, _: u64, _: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn is_resident(_: &File, _: u64, _: u64) -> bool {
        true
    }

    fn read_resident(file: &File, offset: u64, buf: &mut [u8]) -> bool {
        file.read_exact_at(buf, offset).is_ok()
    }

    fn prefetch(file: &File, offset: u64, len: u64) -> io::Result<()> {
        let (mut at, end) = (offset, offset.saturating_add(len));
        let mut piece = [0; PREFETCH_BYTES];
        while at < end {
            let len = (end - at).min(PREFETCH_BYTES as u64) as usize;
            match rustix::io::retry_on_intr(|| rustix::io::pread(file, &mut piece[..len], at))? {
                0 => break,
                read => at += read as u64,
            }
        }
        Ok(())
    }
}

#[cfg(not(target_vendor = "apple"))]
fn flush(file: &File, sync: fn(&File) -> io::Result<()>) -> io::Result<()> {
    sync(file)
}

/// On macOS `fsync` leaves the data in the drive's volatile cache; only `F_FULLFSYNC` flushes it.
#[cfg(target_vendor = "apple")]
fn flush(file: &File, _: fn(&File) -> io::Result<()>) -> io::Result<()> {
    use rustix::io::{Errno, retry_on_intr};

    match retry_on_intr(|| rustix::fs::fcntl_fullfsync(file)) {
        // Some network file systems lack the call. Any other error is final: a second sync could succeed after the
        // kernel has dropped the pages.
        Err(Errno::NOTSUP | Errno::NOTTY | Errno::INVAL) => Ok(retry_on_intr(|| rustix::fs::fsync(file))?),
        done => Ok(done?),
    }
}

//! The kernel's counters of block I/O. A counter is NaN where the kernel has none, which the report shows as missing.

use std::io;
use std::path::Path;

use rustix::fs::{major, minor, stat, statvfs};

/// The unit of the kernel's statistics, whatever the device's sector size.
const SECTOR_BYTES: f64 = 512.0;

/// The writes that a block device has completed for all processes, including writeback and the file system's journal.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct DeviceWrites {
    pub(super) requests: f64,
    pub(super) bytes: f64,
}

impl DeviceWrites {
    /// Reads the totals of the device that stores `path`.
    pub(super) fn of(path: &Path) -> DeviceWrites {
        let file =
            stat(path).map(|it| format!("/sys/dev/block/{}:{}/stat", major(it.st_dev), minor(it.st_dev)));
        DeviceWrites::parse(
            &file.ok().and_then(|file| std::fs::read_to_string(file).ok()).unwrap_or_default(),
        )
    }

    fn parse(statistics: &str) -> DeviceWrites {
        let field = |index| number(statistics.split_whitespace().nth(index));
        DeviceWrites { requests: field(4), bytes: field(6) * SECTOR_BYTES }
    }

    pub(super) fn since(self, earlier: DeviceWrites) -> DeviceWrites {
        DeviceWrites { requests: self.requests - earlier.requests, bytes: self.bytes - earlier.bytes }
    }
}

/// Returns the bytes that a process has read from storage rather than from the page cache.
pub(super) fn bytes_read(pid: u32) -> f64 {
    let counters = std::fs::read_to_string(format!("/proc/{pid}/io")).unwrap_or_default();
    number(counters.lines().find_map(|line| line.strip_prefix("read_bytes: ")))
}

/// Returns the disk space that is available in the file system of `path`.
pub(super) fn free_bytes(path: &Path) -> io::Result<f64> {
    let space = statvfs(path)?;
    Ok(space.f_bavail as f64 * space.f_frsize as f64)
}

fn number(text: Option<&str>) -> f64 {
    text.and_then(|text| text.parse().ok()).unwrap_or(f64::NAN)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_are_the_difference_of_two_samples() {
        let [earlier, later] =
            ["  1 2 3 4   50 6 700 8\n", "  9 9 9 9   53 9 716 9\n"].map(DeviceWrites::parse);
        assert_eq!(later.since(earlier), DeviceWrites { requests: 3.0, bytes: 8192.0 });
    }

    #[test]
    fn a_file_system_without_a_device_does_not_report_zero_writes() {
        assert!(DeviceWrites::of(Path::new("/proc")).bytes.is_nan());
    }
}

//! Helpers for the tests of the archives.

use std::fs;
use std::path::{Path, PathBuf};

/// Writes the header of an AArch64 executable with one segment of the given type.
pub(super) fn executable(dir: &Path, segment_type: u8) -> PathBuf {
    let mut elf = [0; 120];
    elf[..6].copy_from_slice(b"\x7fELF\x02\x01");
    (elf[18], elf[32], elf[54], elf[56], elf[64]) = (183, 64, 56, 1, segment_type);
    fs::write(dir.join("binary"), elf).unwrap();
    dir.join("binary")
}

/// Asserts that an archive listing has an entry with this mode, owner and path.
pub(super) fn assert_listed(listing: &str, mode_and_owner: &str, path: &str) {
    let is_entry = |line: &str| line.starts_with(mode_and_owner) && line.ends_with(path);
    assert!(listing.lines().any(is_entry), "{path}:\n{listing}");
}

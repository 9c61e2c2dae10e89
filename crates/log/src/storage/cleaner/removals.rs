//! The marker that shows below which offset a log may lack tombstones and transaction markers.
//!
//! A replica that holds only a part of the records below that offset cannot continue from this log: it could keep a value and never receive
//! its tombstone. The marker is an empty file, `ottla-removed-below-<offset>`, which Kafka and older releases ignore.

use std::path::PathBuf;

use crate::env::disk::OpenMode;
use crate::storage::fault::{At, StorageError};
use crate::storage::files::Files;
use crate::types::Offset;

const PREFIX: &str = "ottla-removed-below-";

/// The marked offset, or 0. Blocks.
pub(in crate::storage) fn read(files: Files<'_>) -> Result<Offset, StorageError> {
    let entries = files.disk.list(files.dir).at(files.dir)?;
    let offsets = entries.iter().filter_map(|entry| entry.name.strip_prefix(PREFIX)?.parse().ok());
    Ok(offsets.fold(0, Offset::max))
}

/// Moves the marker from the offset that [`read`] returned. The caller syncs the directory. Blocks.
pub(super) fn advance(files: Files<'_>, from: Offset, to: Offset) -> Result<(), StorageError> {
    assert!(from < to, "the marker only moves forward");
    let path = |offset: Offset| -> PathBuf { files.dir.join(format!("{PREFIX}{offset}")) };
    if from > 0 && files.disk.exists(&path(from)) {
        files.disk.rename(&path(from), &path(to)).at(&path(from))
    } else {
        files.disk.open(&path(to), OpenMode::Create).map(drop).at(&path(to))
    }
}

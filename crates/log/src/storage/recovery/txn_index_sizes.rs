//! `txn-index-sizes`: the size of each transaction index that had entries when its segment or the log was closed.
//!
//! An emptied or outdated index looks valid, and `read_committed` consumers would get aborted records. One that is smaller than recorded
//! is removed, so that it is rebuilt from the log. A wrong entry costs only that rebuild, so the file is never synced, and
//! compaction does not update it. Each line is `<base offset> <bytes>`. Kafka and older releases ignore the file.

use std::collections::BTreeMap;

use super::number_pairs::{read, write};
use crate::storage::fault::{At, StorageError, unless_full};
use crate::storage::files::{Files, TXN_INDEX};
use crate::types::Offset;

const FILE_NAME: &str = "txn-index-sizes";

/// Records the size of the index at `base`, and forgets the indexes that are gone. Blocks.
pub(in crate::storage) fn record(files: Files<'_>, base: Offset) -> Result<(), StorageError> {
    // Compaction writes its indexes under other names, without the log's lock.
    let is_in_place = files.path(base, TXN_INDEX).extension().is_some_and(|it| it == TXN_INDEX);
    let Some(size) = index_size(files, base).filter(|_| is_in_place) else { return Ok(()) };
    let mut sizes = read(files, FILE_NAME)?;
    if sizes.insert(base, size) == Some(size) {
        return Ok(());
    }
    while let Some(deleted) = sizes.first_entry().filter(|first| index_size(files, *first.key()).is_none()) {
        deleted.remove();
    }
    unless_full(write(files, FILE_NAME, sizes))
}

/// Removes the indexes that are smaller than recorded. Blocks.
pub(super) fn remove_short_indexes(files: Files<'_>) -> Result<(), StorageError> {
    let is_short = |&(base, size): &(Offset, u64)| index_size(files, base).is_some_and(|found| found < size);
    let (short, intact): (BTreeMap<_, _>, BTreeMap<_, _>) =
        read(files, FILE_NAME)?.into_iter().partition(is_short);
    if short.is_empty() {
        return Ok(());
    }
    short.keys().try_for_each(|base| files.remove(*base, TXN_INDEX))?;
    files.disk.sync_dir(files.dir).at(files.dir)?;
    unless_full(write(files, FILE_NAME, intact))
}

fn index_size(files: Files<'_>, base: Offset) -> Option<u64> {
    files.disk.metadata(&files.path(base, TXN_INDEX)).ok().map(|file| file.len)
}

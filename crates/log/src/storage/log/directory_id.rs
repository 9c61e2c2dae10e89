//! The id of the log directory under which the cluster metadata registered a log (KIP-858).
//!
//! A broker may find a log in one directory while the metadata names another one that is gone. Either an operator carried the log over,
//! or an old disk is back with an outdated log. The stored id tells them apart: a log that was carried over has the id in the metadata.
//!
//! The id is the name of an empty file, `registered-in-<id>`, so that it appears atomically and needs no fsync of its own. Kafka and
//! older releases ignore the file. A log without it is accepted in any directory. It is removed before the broker reports another
//! directory for the replica, and written again once the metadata agrees.

use std::path::Path;

use uuid::Uuid;

use super::Log;
use crate::env::Disk;
use crate::env::disk::OpenMode;
use crate::storage::fault::{At, StorageError};
use crate::types::{uuid_from_base64, uuid_to_base64};

const PREFIX: &str = "registered-in-";

impl Log {
    /// The metadata names `id`, the directory that holds this log. A log that is not in use stores that when it is first used.
    pub(crate) fn register_in(&mut self, id: Uuid) {
        if self.registered_in.replace(id) != Some(id) {
            self.store_directory_id();
        }
    }

    /// The id that is stored in the log's directory. Blocks.
    pub(crate) fn stored_directory_id(&self) -> Result<Option<Uuid>, StorageError> {
        if !self.has_dir {
            return Ok(None);
        }
        let names = self.dir.watch(id_files(&**self.dir.disk(), &self.path))?;
        Ok(names.iter().find_map(|name| uuid_from_base64(name.strip_prefix(PREFIX)?)))
    }

    /// Removes the stored id, because the metadata is about to name another directory. Blocks.
    pub(crate) fn unregister_directory(&mut self) {
        self.registered_in = None;
        if self.has_dir && !self.dir.is_failed() {
            // A failure takes the log directory offline and is logged there.
            let _ = self.dir.watch(remove_directory_id(&**self.dir.disk(), &self.path));
        }
    }

    /// Creates the file if the id is known. The next sync of the log makes it durable.
    pub(super) fn store_directory_id(&mut self) {
        let Some(id) = self.registered_in.filter(|_| self.loaded && self.has_dir && !self.is_offline())
        else {
            return;
        };
        let (disk, path) = (&**self.dir.disk(), self.path.join(format!("{PREFIX}{}", uuid_to_base64(id))));
        if disk.exists(&path) {
            return;
        }
        let stored =
            remove_directory_id(disk, &self.path).and_then(|()| disk.open(&path, OpenMode::Create).at(&path));
        // The log is usable without the file. Any failure but a full disk takes the log directory offline.
        self.dir_dirty |= self.dir.watch(stored).is_ok();
    }
}

/// Durably removes the id from the log at `path`, if it has one. Blocks.
pub(in crate::storage) fn remove_directory_id(disk: &dyn Disk, path: &Path) -> Result<(), StorageError> {
    for name in id_files(disk, path)? {
        let file = path.join(name);
        disk.remove_file(&file).at(&file)?;
        disk.sync_dir(path).at(path)?;
    }
    Ok(())
}

fn id_files(disk: &dyn Disk, path: &Path) -> Result<Vec<String>, StorageError> {
    let names = disk.list(path).at(path)?.into_iter().map(|entry| entry.name);
    Ok(names.filter(|name| name.starts_with(PREFIX)).collect())
}

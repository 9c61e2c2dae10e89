//! Collects a command's records, in an order in which every prefix of their batches is safe.

use std::collections::BTreeSet;

use super::error::RegistryError;
use super::record::{DeletedId, Key, KeyEncoding, encode_version};
use super::replay::{RECORD_OVERHEAD_BYTES, RegistryState, id_key, indexed};
use super::version::SchemaVersion;

/// A record's key and value together. JSON escapes can make a record larger than its schema.
pub(crate) const RECORD_BYTES_MAX: usize = 4 << 20;
/// Every broker holds the whole state in memory. Replay ignores these limits, so that a migration loses nothing.
pub(super) const VERSIONS_MAX: usize = 500_000;
pub(super) const STORED_BYTES_MAX: usize = 1 << 30;

#[derive(Clone, Debug)]
pub(crate) struct SchemaRecord {
    pub(crate) key: Vec<u8>,
    /// `None` is a tombstone.
    pub(crate) value: Option<Vec<u8>>,
    /// Tells [`super::pack`] to keep this record in the batch of the previous one.
    pub(super) commits_with_previous: bool,
}

impl SchemaRecord {
    pub(super) fn new(key: Vec<u8>, value: Option<Vec<u8>>) -> SchemaRecord {
        SchemaRecord { key, value, commits_with_previous: false }
    }
}

pub(super) struct RecordWriter<'a> {
    pub(super) state: &'a RegistryState,
    records: Vec<SchemaRecord>,
    removed: BTreeSet<Key>,
}

impl<'a> RecordWriter<'a> {
    pub(super) fn new(state: &'a RegistryState) -> RecordWriter<'a> {
        RecordWriter { state, records: Vec::new(), removed: BTreeSet::new() }
    }

    pub(super) fn put(&mut self, key: &Key, value: String) {
        self.records.push(SchemaRecord::new(key.encode(), Some(value.into_bytes())));
    }

    pub(super) fn put_version(&mut self, version: &SchemaVersion) {
        self.remove_conflicts(version);
        self.put(&Key::of(version), encode_version(version));
    }

    /// Writes a tombstone for each encoding of the key. Redpanda uses one encoding per write, so they may not fit in one batch.
    ///
    /// The few tombstones that change the state go last and commit together. Alone, the last record's tombstone would uncover an older value.
    /// A tombstone for the encoding that sorts highest, or for Karapace's, would hide the other records only until compaction removes it.
    pub(super) fn remove(&mut self, key: &Key) {
        let Some(records) = self.state.records.get(key).filter(|_| self.removed.insert(key.clone())) else {
            return;
        };
        let encodings = records.iter().map(|it| &it.encoding);
        let (last, highest) = (records.last().map(|it| &it.encoding), encodings.clone().max());
        let (decisive, superseded): (Vec<_>, Vec<_>) =
            encodings.partition(|&it| it.is_karapaces() || [last, highest].contains(&Some(it)));
        for (index, encoding) in superseded.iter().chain(&decisive).enumerate() {
            let key = match encoding {
                KeyEncoding::Other { bytes, .. } => bytes.to_vec(),
                KeyEncoding::Current => key.encode(),
            };
            self.records.push(SchemaRecord {
                key,
                value: None,
                commits_with_previous: index > superseded.len(),
            });
        }
    }

    /// Records the id before the tombstone, after which compaction can remove every other trace of it.
    pub(super) fn remove_version(&mut self, version: &SchemaVersion) {
        self.remove_conflicts(version);
        let (id, schema) = (id_key(&version.subject, version.id), DeletedId::of(&version.schema));
        if self.state.deleted_id(&id) != Some(schema) {
            self.put(&id, schema.encode());
        }
        self.remove(&Key::of(version));
    }

    /// A record that was rejected for reusing this version's id would take the id once the version's first record is compacted.
    fn remove_conflicts(&mut self, version: &SchemaVersion) {
        for conflict in indexed(&self.state.conflicts, id_key(&version.subject, version.id)) {
            self.remove(&Key::of(conflict));
        }
    }

    /// Deletions skip this check, so that a full registry can be emptied.
    pub(super) fn check_capacity(&self) -> Result<(), RegistryError> {
        let sizes = self.records.iter().filter_map(|it| Some(it.key.len() + it.value.as_ref()?.len()));
        let largest = sizes.clone().max().unwrap_or(0);
        let bytes = self.state.stored_bytes() + sizes.map(|it| it + RECORD_OVERHEAD_BYTES).sum::<usize>();
        let versions = self.state.version_count();
        let message = if largest > RECORD_BYTES_MAX {
            format!("The record to store has {largest} bytes; the limit is {RECORD_BYTES_MAX}")
        } else if versions >= VERSIONS_MAX || bytes > STORED_BYTES_MAX {
            let usage = format!("{versions} of {VERSIONS_MAX} versions, {bytes} of {STORED_BYTES_MAX} bytes");
            format!("The schema registry is full: {usage}. Delete unused subjects permanently")
        } else {
            return Ok(());
        };
        Err(RegistryError::new(RegistryError::TOO_LARGE, message))
    }

    /// A command that writes first completes another registry's deletions, which compaction would otherwise undo.
    pub(super) fn finish(mut self) -> Vec<SchemaRecord> {
        let mut all = RecordWriter::new(self.state);
        if !self.records.is_empty() {
            // The highest ids go first, because they decide the next id.
            for (id, schema) in self.state.unrecorded_ids.iter().rev() {
                all.put(id, schema.encode());
            }
            self.state.partly_deleted.iter().for_each(|key| all.remove(key));
        }
        all.records.append(&mut self.records);
        all.records
    }
}

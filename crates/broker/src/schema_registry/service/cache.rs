//! Parsed schemas, bounded by their memory. Eviction is first in, first out, with a second chance for an entry that was used.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::RwLock;

use crate::schema_format::Schema;
use crate::schema_registry::state::{
    RegistryError, RegistryState, SchemaParser, SchemaVersion, StoredSchema,
};
use crate::types::FastMap;

const ENTRY_OVERHEAD_BYTES: usize = 256;

/// The address of a [`StoredSchema`], which belongs to one id of one context. After a reload, the same id and text can have other
/// referenced schemas, but they cannot have the same address.
type Key = usize;

pub(crate) struct SchemaCache {
    bytes_max: usize,
    entries: RwLock<Entries>,
}

#[derive(Default)]
struct Entries {
    by_key: FastMap<Key, Entry>,
    eviction_order: VecDeque<Key>,
    bytes: usize,
}

struct Entry {
    /// Keeps the key's address from being reused.
    _stored: Weak<StoredSchema>,
    parsed: Arc<dyn Schema>,
    bytes: usize,
    is_used: AtomicBool,
}

impl SchemaCache {
    pub(crate) fn new(bytes_max: usize) -> SchemaCache {
        SchemaCache { bytes_max, entries: RwLock::default() }
    }

    pub(super) fn bytes(&self) -> usize {
        self.entries.read().bytes
    }

    /// Never parses, and never waits for a thread that does.
    pub(crate) fn get(&self, version: &SchemaVersion) -> Option<Arc<dyn Schema>> {
        let entries = self.entries.read();
        let entry = entries.by_key.get(&Arc::as_ptr(&version.schema).addr())?;
        entry.is_used.store(true, Ordering::Relaxed);
        Some(Arc::clone(&entry.parsed))
    }

    /// Returns the evicted entries, so that they are freed outside of the lock. The new entry stays even if it alone exceeds the limit.
    fn insert(&self, stored: &Arc<StoredSchema>, parsed: Arc<dyn Schema>) -> Vec<Entry> {
        let (key, bytes) = (Arc::as_ptr(stored).addr(), parsed.memory_bytes() + ENTRY_OVERHEAD_BYTES);
        let (mut entries, mut evicted) = (self.entries.write(), Vec::new());
        if entries.by_key.contains_key(&key) {
            return evicted;
        }
        entries.bytes += bytes;
        while entries.bytes > self.bytes_max
            && let Some(oldest) = entries.eviction_order.pop_front()
        {
            if entries.by_key.get(&oldest).is_some_and(|it| it.is_used.swap(false, Ordering::Relaxed)) {
                entries.eviction_order.push_back(oldest);
            } else if let Some(entry) = entries.by_key.remove(&oldest) {
                entries.bytes -= entry.bytes;
                evicted.push(entry);
            }
        }
        entries.eviction_order.push_back(key);
        entries
            .by_key
            .insert(key, Entry { _stored: Arc::downgrade(stored), parsed, bytes, is_used: false.into() });
        evicted
    }
}

impl SchemaParser for SchemaCache {
    fn parse_stored(
        &self,
        state: &RegistryState,
        version: &SchemaVersion,
    ) -> Result<Arc<dyn Schema>, RegistryError> {
        if let Some(parsed) = self.get(version) {
            return Ok(parsed);
        }
        let parsed = state.parse(version)?;
        drop(self.insert(&version.schema, Arc::clone(&parsed)));
        Ok(parsed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema_registry::state::Deleted;

    #[test]
    fn the_unused_schema_is_evicted_and_contexts_share_nothing() {
        let (mut state, subjects) = (RegistryState::default(), ["s", ":.a:s", ":.b:s"]);
        for (offset, subject) in (0..).zip(subjects) {
            let key = format!(r#"{{"keytype":"SCHEMA","subject":"{subject}","version":1,"magic":1}}"#);
            let value =
                format!(r#"{{"subject":"{subject}","version":1,"id":1,"schema":"\"int\"","deleted":false}}"#);
            state.replay(offset, key.as_bytes(), Some(value.as_bytes())).unwrap();
        }
        let versions = subjects.map(|it| state.version(it, 1, Deleted::Exclude).unwrap());
        let bytes_max = 2 * (state.parse(versions[0]).unwrap().memory_bytes() + ENTRY_OVERHEAD_BYTES);
        let cache = SchemaCache::new(bytes_max);
        for at in [0, 1, 0, 2] {
            cache.parse_stored(&state, versions[at]).unwrap();
        }
        assert_eq!(versions.map(|it| cache.get(it).is_some()), [true, false, true]);
        assert_eq!(cache.bytes(), bytes_max);
    }
}

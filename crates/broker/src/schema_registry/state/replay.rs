//! The state, and the only code that changes it. Replay keeps the last record of each key and derives the indexes from those.

use std::sync::Arc;

use imbl::{OrdMap, OrdSet};

use super::error::quoted;
use super::query::Deleted;
use super::record::{DeletedId, Key, KeyEncoding, KeyType, RecordValue};
use super::subject::{DEFAULT_CONTEXT, qualify, scope_contains, split_subject};
use super::version::{Guid, SchemaVersion, word_signature};
use crate::schema_format::Origin;

/// An estimate of the memory that a record takes beyond its bytes.
pub(super) const RECORD_OVERHEAD_BYTES: usize = 1024;
/// The same for the index entry of a reference, besides the name of its context.
const REFERENCE_OVERHEAD_BYTES: usize = 128;

#[derive(Clone)]
pub(super) struct StoredRecord {
    pub(super) encoding: KeyEncoding,
    offset: i64,
    pub(super) bytes: usize,
    /// `None` after a tombstone for a newer encoding of the key, which leaves this record in the log.
    value: Option<RecordValue>,
}

#[derive(Clone, Default)]
pub(super) struct SubjectVersions {
    pub(super) all: OrdMap<i32, Arc<SchemaVersion>>,
    pub(super) live: OrdMap<i32, Arc<SchemaVersion>>,
}

/// Versions by some attribute, then by subject and version number.
pub(super) type VersionIndex<T> = OrdMap<(T, Arc<str>, i32), Arc<SchemaVersion>>;

/// A clone takes constant time and shares its memory.
#[derive(Clone, Default)]
pub struct RegistryState {
    /// One record for each encoding of the key, in log order.
    pub(super) records: OrdMap<Key, Vec<StoredRecord>>,
    pub(super) stored_bytes: usize,
    pub(super) version_count: usize,
    pub(super) subjects: OrdMap<Arc<str>, SubjectVersions>,
    pub(super) by_context_and_id: OrdMap<Arc<str>, VersionIndex<i32>>,
    pub(super) by_guid: VersionIndex<Guid>,
    /// The versions that another registry printed, by their [`word_signature`].
    pub(super) foreign_by_words: VersionIndex<u64>,
    /// The subjects outside the default context, by their name and then by their context.
    pub(super) namesakes: OrdMap<Arc<str>, OrdMap<Arc<str>, Arc<str>>>,
    pub(super) by_reference: VersionIndex<Key>,
    /// Records that give an id a second schema, by the id's key. They are not served.
    pub(super) conflicts: VersionIndex<Key>,
    /// Keys that another registry deleted under only one of their encodings. The next write completes the deletion.
    pub(super) partly_deleted: OrdSet<Key>,
    /// Ids that another registry deleted. The next write records them.
    pub(super) unrecorded_ids: OrdMap<Key, DeletedId>,
}

pub(super) fn id_key(subject: &str, id: i32) -> Key {
    KeyType::DeletedId.numbered_key(split_subject(subject).0, id)
}

pub(super) fn indexed<T: Ord + Clone>(
    index: &VersionIndex<T>,
    attribute: T,
) -> impl Iterator<Item = &Arc<SchemaVersion>> {
    let from = (attribute.clone(), Arc::default(), 0);
    index.range(from..).take_while(move |(key, _)| key.0 == attribute).map(|(_, version)| version)
}

fn update_index<T: Ord + Clone>(
    index: &mut VersionIndex<T>,
    attribute: T,
    version: &Arc<SchemaVersion>,
    is_present: bool,
) {
    let key = (attribute, version.subject.clone(), version.version);
    if is_present {
        index.insert(key, version.clone());
    } else {
        index.remove(&key);
    }
}

fn deleted_up_to(value: Option<&RecordValue>) -> Option<i32> {
    if let RecordValue::DeleteSubject { up_to_version } = value? { Some(*up_to_version) } else { None }
}

impl RegistryState {
    /// Applies one record of `_schemas`. An error says why the record is not served, and replay can continue.
    pub(crate) fn replay(&mut self, offset: i64, key: &[u8], value: Option<&[u8]>) -> Result<(), String> {
        // Karapace writes an empty value in place of a tombstone.
        let value = value.filter(|it| !it.is_empty());
        let mut bytes = key.len() + value.map_or(0, <[u8]>::len) + RECORD_OVERHEAD_BYTES;
        let Some((key, encoding)) = Key::decode(key)? else { return Ok(()) };
        if let KeyEncoding::Other { seq: Some(seq), .. } = encoding
            && seq != offset
            && let Some(value) = value
        {
            // If the topic was copied, stored records use this id, so it must never name another schema.
            if let RecordValue::Schema(version) = RecordValue::decode(&key, value)
                && self.versions_with_id(version.context(), version.id).next().is_none()
            {
                self.remember_id(id_key(&key.name, version.id), DeletedId::of(&version.schema));
            }
            return Err(format!(
                "its seq is {seq}: a Redpanda node lost a write race, or the topic was copied without its offsets"
            ));
        }
        let mut value = value.map(|it| RecordValue::decode(&key, it));
        // The versions of an id share one copy of the schema, and so one entry in the cache of parsed schemas.
        if let Some(RecordValue::Schema(version)) = &mut value
            && let Some(holder) = self.versions_with_id(version.context(), version.id).next()
            && holder.schema == version.schema
        {
            Arc::make_mut(version).schema = holder.schema.clone();
        }
        if let Some(RecordValue::Schema(version)) = &value {
            bytes += version.schema.references.len() * (REFERENCE_OVERHEAD_BYTES + version.context().len());
        }
        let replaced = self.value(&key).cloned();
        self.store(&key, StoredRecord { encoding, offset, bytes, value: value.clone() });
        self.update_indexes(&key, replaced.as_ref(), value.as_ref());
        match value {
            Some(RecordValue::Unreadable { id }) => {
                if let Some(id) = id {
                    self.remember_id(id_key(&key.name, id), DeletedId(None));
                }
                Err(format!(
                    "the {} value of {} is malformed or of an unsupported type",
                    key.key_type.name(),
                    quoted(&key.name)
                ))
            }
            Some(RecordValue::Schema(version)) if self.served(&key).is_none() => Err(format!(
                "version {} of {} has id {}, which names another schema",
                key.number,
                quoted(&key.name),
                version.id
            )),
            _ => Ok(()),
        }
    }

    pub(super) fn value(&self, key: &Key) -> Option<&RecordValue> {
        self.newest(key).map(|(_, value)| value)
    }

    /// The offset and value of the key's newest record in any encoding.
    fn newest(&self, key: &Key) -> Option<(i64, &RecordValue)> {
        self.records.get(key)?.iter().rev().find_map(|it| Some((it.offset, it.value.as_ref()?)))
    }

    pub(super) fn served(&self, key: &Key) -> Option<&Arc<SchemaVersion>> {
        self.subjects.get(&*key.name)?.all.get(&key.number)
    }

    /// The keys of the scope's SCHEMA records, served or not.
    pub(super) fn schema_keys(&self, scope: &str) -> Vec<Key> {
        let is_context = split_subject(scope).1.is_empty();
        let keys = self.records.range(KeyType::Schema.key(scope)..).map(|(key, _)| key);
        keys.take_while(|it| {
            it.key_type == KeyType::Schema && (*it.name == *scope || is_context && it.name.starts_with(scope))
        })
        .filter(|it| scope_contains(scope, &it.name))
        .cloned()
        .collect()
    }

    /// Whether a CLEAR_SUBJECT record covers this SCHEMA record and follows it.
    pub(super) fn precedes_clear(&self, key: &Key) -> bool {
        let offset = |key: &Key| self.newest(key).map(|(offset, _)| offset);
        let context = qualify(split_subject(&key.name).0, "");
        offset(&KeyType::ClearSubject.key(&key.name)).max(offset(&KeyType::ClearSubject.key(&context)))
            > offset(key)
    }

    fn store(&mut self, key: &Key, record: StoredRecord) {
        let records = self.records.entry(key.clone()).or_insert_with(|| Vec::with_capacity(1));
        if let Some(position) = records.iter().position(|it| it.encoding == record.encoding) {
            self.stored_bytes -= records.remove(position).bytes;
        }
        if record.value.is_some() {
            self.stored_bytes += record.bytes;
            records.push(record);
        } else if record.encoding.is_karapaces() || records.iter().all(|it| it.encoding < record.encoding) {
            // Hiding only some records could not be made permanent: other registries take any tombstone for the key's deletion.
            records.iter_mut().for_each(|it| it.value = None);
        }
        self.partly_deleted.remove(key);
        if records.is_empty() {
            self.records.remove(key);
        } else if records.iter().all(|it| it.value.is_none()) {
            self.partly_deleted.insert(key.clone());
        }
    }

    fn update_indexes(&mut self, key: &Key, replaced: Option<&RecordValue>, value: Option<&RecordValue>) {
        let affected = match key.key_type {
            KeyType::Schema => {
                if let Some(RecordValue::Schema(old)) = replaced {
                    update_index(&mut self.conflicts, id_key(&old.subject, old.id), old, false);
                }
                vec![key.clone()]
            }
            // Skipping the deleted versions keeps replay linear for a subject that is deleted and registered many times.
            KeyType::DeleteSubject
                if deleted_up_to(value) >= deleted_up_to(replaced) && self.conflicts.is_empty() =>
            {
                self.versions(&key.name, Deleted::Exclude).map(|it| Key::of(it)).collect()
            }
            KeyType::DeleteSubject | KeyType::ClearSubject => self.schema_keys(&key.name),
            KeyType::DeletedId => {
                self.unrecorded_ids.remove(key);
                return;
            }
            KeyType::Config | KeyType::Mode | KeyType::Context => return,
        };
        for key in &affected {
            self.refresh(key);
        }
    }

    /// Makes the indexes agree with the records of one version.
    fn refresh(&mut self, key: &Key) {
        let old = self.served(key).cloned();
        if let Some(old) = &old {
            self.set_served(old, false);
        }
        self.admit(key);
        if let Some(old) = old
            && self.versions_with_id(old.context(), old.id).next().is_none()
        {
            let id = id_key(&old.subject, old.id);
            // A replay of the compacted log would serve the oldest remaining record with this id.
            let mut waiting: Vec<Key> = indexed(&self.conflicts, id.clone()).map(|it| Key::of(it)).collect();
            waiting.sort_by_key(|key| self.newest(key).map(|(offset, _)| offset));
            waiting.iter().for_each(|key| self.admit(key));
            self.remember_id(id, DeletedId::of(&old.schema));
        }
    }

    /// Serves the key's record, unless it is cleared or its id names another schema.
    fn admit(&mut self, key: &Key) {
        let Some((offset, RecordValue::Schema(version))) = self.newest(key) else { return };
        let mut version = version.clone();
        let deletion = self.newest(&KeyType::DeleteSubject.key(&key.name)).filter(|(at, _)| *at > offset);
        let deleted_up_to = deleted_up_to(deletion.map(|(_, value)| value));
        // Any later DELETE_SUBJECT counts, because it may have replaced the one that preceded the CLEAR_SUBJECT.
        let is_cleared = (version.deleted || deleted_up_to.is_some()) && self.precedes_clear(key);
        let is_conflict = self
            .versions_with_id(version.context(), version.id)
            .next()
            .is_some_and(|it| !it.schema.is_same_but_for_layout(&version.schema));
        update_index(
            &mut self.conflicts,
            id_key(&key.name, version.id),
            &version,
            is_conflict && !is_cleared,
        );
        if !is_cleared && !is_conflict {
            if deleted_up_to >= Some(key.number) {
                Arc::make_mut(&mut version).deleted = true;
            }
            self.set_served(&version, true);
        }
    }

    fn set_served(&mut self, version: &Arc<SchemaVersion>, is_served: bool) {
        let subject = self.subjects.entry(version.subject.clone()).or_default();
        if is_served {
            self.version_count += 1;
            subject.all.insert(version.version, version.clone());
            if !version.deleted {
                subject.live.insert(version.version, version.clone());
            }
        } else {
            self.version_count -= 1;
            subject.all.remove(&version.version);
            subject.live.remove(&version.version);
            if subject.all.is_empty() {
                self.subjects.remove(&*version.subject);
            }
        }
        self.update_namesakes(&version.subject);
        if version.origin == Origin::Foreign {
            let signature = word_signature(version.context(), &version.schema.text);
            update_index(&mut self.foreign_by_words, signature, version, is_served);
        }
        let by_id = self.by_context_and_id.entry(version.context().into()).or_default();
        update_index(by_id, version.id, version, is_served);
        if by_id.is_empty() {
            self.by_context_and_id.remove(version.context());
        }
        for guid in version.guids() {
            update_index(&mut self.by_guid, guid, version, is_served);
        }
        for reference in &version.schema.references {
            let target = KeyType::Schema
                .numbered_key(&reference.qualified_subject(&version.subject), reference.version);
            update_index(&mut self.by_reference, target, version, is_served);
        }
    }

    fn update_namesakes(&mut self, subject: &Arc<str>) {
        let (context, name) = split_subject(subject);
        if context == DEFAULT_CONTEXT || name.is_empty() || name.starts_with(":.") {
            return;
        }
        let by_context = self.namesakes.entry(name.into()).or_default();
        if self.subjects.contains_key(&**subject) {
            by_context.insert(context.into(), subject.clone());
        } else {
            by_context.remove(context);
            if by_context.is_empty() {
                self.namesakes.remove(name);
            }
        }
    }

    fn remember_id(&mut self, id: Key, schema: DeletedId) {
        if self.deleted_id(&id).is_none() {
            self.unrecorded_ids.insert(id, schema);
        }
    }

    pub(super) fn deleted_id(&self, id: &Key) -> Option<DeletedId> {
        match self.value(id) {
            Some(RecordValue::DeletedId(schema)) => Some(*schema),
            _ => self.unrecorded_ids.get(id).copied(),
        }
    }
}

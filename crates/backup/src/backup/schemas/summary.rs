//! What a log of `_schemas` holds, with a digest in place of each schema. `docs/architecture/schema-records.md` describes the records.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::RecordRef;
use crate::admin::schemas::subject::{context, qualified};
use crate::types::Offset;

/// A subject, with its context, and a version.
pub(super) type VersionKey = (String, i32);
/// A context and an id.
pub(super) type IdKey = (String, i32);
pub(super) type Digest = [u8; 16];
/// Registries encode a key in several ways. A tombstone for an older encoding does not delete the record of a newer one.
type Encoding = (bool, Option<i64>, Option<i64>);

const DELETED_ID_PREFIX: &str = "__ottla_deleted_id:";
/// For each of the two logs. It suffices for about 200,000 versions.
const MEMORY_MAX: usize = 80 << 20;
const ENTRY_BYTES: usize = 350;
const REFERENCE_BYTES: usize = 64;

pub(super) struct Version {
    pub(super) id: i32,
    pub(super) digest: Digest,
    pub(super) is_deleted: bool,
    pub(super) references: Vec<VersionKey>,
    pub(super) record: RecordRef,
}

pub(super) struct Config {
    pub(super) is_alias: bool,
    pub(super) record: RecordRef,
}

/// The last record of each key. `None` is a deletion.
pub(super) struct Latest<K, V>(BTreeMap<K, (Encoding, Option<V>)>);

impl<K, V> Default for Latest<K, V> {
    fn default() -> Self {
        Latest(BTreeMap::new())
    }
}

impl<K: Ord, V> Latest<K, V> {
    pub(super) fn get(&self, key: &K) -> Option<&V> {
        self.entry(key).map(|(_, value)| value)
    }

    pub(super) fn entry(&self, key: &K) -> Option<(&K, &V)> {
        let (key, (_, value)) = self.0.get_key_value(key)?;
        Some((key, value.as_ref()?))
    }

    /// Whether the key has a value, or had one.
    pub(super) fn knows(&self, key: &K) -> bool {
        self.0.contains_key(key)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&K, &V)> {
        self.0.iter().filter_map(|(key, (_, value))| Some((key, value.as_ref()?)))
    }

    /// Returns whether the key is new.
    fn set(&mut self, key: K, encoding: Encoding, value: Option<V>) -> bool {
        let is_outdated = value.is_none() && self.0.get(&key).is_some_and(|(newest, _)| encoding < *newest);
        !is_outdated && self.0.insert(key, (encoding, value)).is_none()
    }
}

#[derive(Default)]
pub(super) struct Summary {
    pub(super) versions: Latest<VersionKey, Version>,
    pub(super) configs: Latest<String, Config>,
    pub(super) modes: Latest<String, String>,
    /// Every id that the log mentions, with its first schema unless compaction has removed that.
    pub(super) ids: BTreeMap<IdKey, Option<Digest>>,
    memory: usize,
}

pub(super) fn id_key(subject: &str, id: i32) -> IdKey {
    (context(subject).to_owned(), id)
}

impl Summary {
    pub(super) fn is_full(&self) -> bool {
        self.memory > MEMORY_MAX
    }

    /// Skips what the registry skips.
    pub(super) fn replay(&mut self, offset: Offset, key_bytes: &[u8], value: Option<&[u8]>) {
        let Ok(key) = serde_json::from_slice::<Value>(key_bytes) else { return };
        // Karapace writes an empty value in place of a tombstone.
        let value = value.filter(|it| !it.is_empty());
        let record = RecordRef { offset, bytes: value.map_or(0, <[u8]>::len) };
        let value = value.map(|it| serde_json::from_slice::<Value>(it).unwrap_or_default());
        let (seq, name) = (key["seq"].as_i64(), subject(&key["subject"]));
        if value.is_some() && seq.is_some_and(|it| it != offset) {
            return;
        }
        // Karapace's tombstones delete every encoding.
        let is_karapaces_tombstone = value.is_none() && key_bytes.starts_with(br#"{"subject""#);
        let encoding =
            (seq.is_none(), seq, if is_karapaces_tombstone { Some(i64::MAX) } else { key["magic"].as_i64() });
        let bytes = ENTRY_BYTES + name.len() + context(&name).len();
        let is_new = match (key["keytype"].as_str().unwrap_or_default(), value) {
            ("SCHEMA", value) => {
                let Some(number) = number(&key["version"]) else { return };
                let version = value.as_ref().and_then(|it| version(&name, it, record));
                let id = value.and_then(|it| self::number(&it["id"]));
                let is_new_id =
                    id.is_some_and(|id| self.add_id(id_key(&name, id), version.as_ref().map(|it| it.digest)));
                let references = version.iter().flat_map(|it| &it.references);
                self.memory += references.map(|it| REFERENCE_BYTES + it.0.len()).sum::<usize>();
                self.versions.set((name, number), encoding, version) || is_new_id
            }
            ("CONFIG", value) => {
                let is_alias = |it: &Value| it["alias"].as_str().is_some_and(|alias| !alias.is_empty());
                let config =
                    value.filter(Value::is_object).map(|it| Config { is_alias: is_alias(&it), record });
                self.configs.set(name, encoding, config)
            }
            ("MODE", value) => {
                let mode = value.as_ref().and_then(|it| it["mode"].as_str()).filter(|it| it.len() < 32);
                self.modes.set(name, encoding, mode.map(str::to_ascii_uppercase))
            }
            ("DELETE_SUBJECT", Some(value)) => {
                // Redpanda writes no version, and deletes them all.
                let last = value.get("version").map_or(Some(i32::MAX), number).unwrap_or(0);
                let versions = self.versions.0.range_mut((name.clone(), 0)..=(name, last));
                versions.filter_map(|(_, it)| it.1.as_mut()).for_each(|it| it.is_deleted = true);
                false
            }
            ("CLEAR_SUBJECT", Some(_)) => {
                let versions = self.versions.0.iter_mut();
                for (_, (_, version)) in
                    versions.filter(|((it, _), _)| name == *it || name == context_scope(it))
                {
                    version.take_if(|it| it.is_deleted);
                }
                false
            }
            ("NOOP", Some(_)) => {
                let deleted = name.strip_prefix(DELETED_ID_PREFIX).and_then(|it| it.split_once(':'));
                let Some((Ok(id), context)) = deleted.map(|(id, context)| (id.parse(), context)) else {
                    return;
                };
                self.add_id(id_key(&qualified(context, ""), id), None)
            }
            _ => false,
        };
        self.memory += if is_new { bytes } else { 0 };
    }

    /// Returns whether the id is new.
    fn add_id(&mut self, id: IdKey, digest: Option<Digest>) -> bool {
        let known = self.ids.len();
        let first = self.ids.entry(id).or_default();
        *first = first.or(digest);
        self.ids.len() > known
    }

    /// For each id that is served, its oldest version. The registry does not serve a later version that gives the id another schema.
    pub(super) fn holders(&self) -> BTreeMap<(&str, i32), (&VersionKey, &Version)> {
        let mut holders = BTreeMap::new();
        for (key, version) in self.versions.iter() {
            let holder = holders.entry((context(&key.0), version.id)).or_insert((key, version));
            if version.record.offset < holder.1.record.offset {
                *holder = (key, version);
            }
        }
        holders
    }

    pub(super) fn subjects(&self) -> BTreeSet<&String> {
        self.versions.iter().map(|(key, _)| &key.0).collect()
    }

    pub(super) fn effective_mode(&self, subject: &str) -> &str {
        let scopes = [":.__GLOBAL:".to_owned(), String::new(), context_scope(subject), subject.to_owned()];
        let modes = scopes.iter().filter_map(|it| self.modes.get(it));
        modes.fold("READWRITE", |wider, narrower| if wider == "READONLY_OVERRIDE" { wider } else { narrower })
    }
}

/// The name under which the subject's context has its settings. It is empty for the default context.
pub(super) fn context_scope(subject: &str) -> String {
    qualified(context(subject), "")
}

fn subject(value: &Value) -> String {
    let name = value.as_str().unwrap_or_default();
    name.strip_prefix(":.:").unwrap_or(name).to_owned()
}

fn number(value: &Value) -> Option<i32> {
    value.as_u64()?.try_into().ok()
}

fn version(name: &str, value: &Value, record: RecordRef) -> Option<Version> {
    let listed = value["references"].as_array().map_or(&[][..], Vec::as_slice);
    let target = |it: &Value| {
        let named = qualified(context(name), it["subject"].as_str()?);
        Some((subject(&named.into()), number(&it["version"])?))
    };
    Some(Version {
        id: number(&value["id"])?,
        digest: digest(value, listed)?,
        is_deleted: value["deleted"] == true,
        references: listed.iter().map(target).collect::<Option<_>>()?,
        record,
    })
}

/// It ignores the layout of the text, which Karapace changes whenever it writes a record.
fn digest(value: &Value, references: &[Value]) -> Option<Digest> {
    let text = value["schema"].as_str()?;
    let lines = || text.lines().map(str::trim).filter(|it| !it.is_empty()).collect();
    let schema = serde_json::from_str::<Value>(text).unwrap_or_else(|_| lines());
    let schema_type = value["schemaType"].as_str().unwrap_or("AVRO");
    let parts = json!([schema_type, schema, references, value["metadata"], value["ruleSet"]]);
    Sha256::digest(parts.to_string()).first_chunk().copied()
}

//! A registry on a log in memory.

use std::cell::Cell;
use std::sync::Arc;

use serde_json::{Value, json};

use super::*;
use crate::schema_format::Schema;

#[derive(Default)]
pub(super) struct TestRegistry {
    pub(super) state: RegistryState,
    pub(super) log: Vec<SchemaRecord>,
    pub(super) parse_count: Cell<usize>,
}

impl SchemaParser for TestRegistry {
    fn parse_stored(
        &self,
        state: &RegistryState,
        version: &SchemaVersion,
    ) -> Result<Arc<dyn Schema>, RegistryError> {
        self.parse_count.set(self.parse_count.get() + 1);
        state.parse(version)
    }
}

/// Requests return an error as its code.
impl TestRegistry {
    pub(super) fn append(&mut self, record: SchemaRecord) -> Result<(), String> {
        self.log.push(record.clone());
        self.state.replay(self.log.len() as i64 - 1, &record.key, record.value.as_deref())
    }

    /// Appends another registry's record. Null is a tombstone.
    pub(super) fn foreign(&mut self, key: &str, value: Value) -> Result<(), String> {
        self.append(SchemaRecord::new(key.into(), (!value.is_null()).then(|| value.to_string().into())))
    }

    /// The key of the next record in Redpanda's encoding (0), Confluent's old one (1), Karapace's (2) or the current one.
    pub(super) fn encoded(&self, key: &str, encoding: usize) -> String {
        match encoding {
            0 => redpanda_key(key, self.log.len()),
            1 => key.replace(r#""magic":1"#, r#""magic":0"#),
            2 => {
                let (key_type, rest) = key[1..key.len() - 1].split_once(',').unwrap();
                format!("{{{rest},{key_type}}}")
            }
            _ => key.to_owned(),
        }
    }

    pub(super) fn run(&mut self, command: Command) -> Result<Value, i32> {
        let (records, result) = decide(&self.state, &command, self, 7).map_err(|it| it.code)?;
        records.into_iter().for_each(|it| self.append(it).unwrap());
        Ok(result)
    }

    /// Returns the id and the version.
    pub(super) fn register(&mut self, subject: &str, body: Value) -> Result<(i64, i64), i32> {
        let result = self.run(register(subject, body))?;
        Ok((result["id"].as_i64().unwrap(), result["version"].as_i64().unwrap()))
    }

    pub(super) fn lookup(&self, subject: &str, body: Value) -> Result<i32, i32> {
        lookup(&self.state, subject, &request(body), false, Deleted::Exclude, self)
            .map(|it| it.id)
            .map_err(|it| it.code)
    }

    pub(super) fn delete(
        &mut self,
        subject: &str,
        version: Option<i32>,
        permanent: bool,
    ) -> Result<Value, i32> {
        let subject = subject.to_owned();
        self.run(match version {
            Some(version) => Command::DeleteVersion { subject, version, permanent },
            None => Command::DeleteSubject { subject, permanent },
        })
    }

    pub(super) fn purge(&mut self, subject: &str) {
        self.delete(subject, None, false).unwrap();
        self.delete(subject, None, true).unwrap();
    }

    pub(super) fn configure(&mut self, scope: &str, update: Value) -> Result<Value, i32> {
        self.run(Command::SetConfig {
            scope: scope.into(),
            update: update.as_object().unwrap().clone(),
            alias_setter: None,
        })
    }

    pub(super) fn set_mode(&mut self, scope: &str, mode: &str, force: bool) -> Result<Value, i32> {
        self.run(Command::SetMode { scope: scope.into(), mode: mode.into(), force })
    }

    pub(super) fn numbers(&self, subject: &str, deleted: Deleted) -> Vec<i32> {
        self.state.versions(subject, deleted).map(|it| it.version).collect()
    }

    pub(super) fn latest(&self, subject: &str) -> Value {
        self.state.version(subject, LATEST, Deleted::Include).unwrap().to_json().into()
    }

    /// Replays the log without the chosen records, as far as compaction may remove them: replaced records, and with `expire`,
    /// tombstones that have no earlier record left.
    pub(super) fn compacted(&self, is_chosen: &dyn Fn(usize) -> bool, expire: bool) -> RegistryState {
        let mut state = RegistryState::default();
        let mut kept = Vec::new();
        for (offset, record) in self.log.iter().enumerate() {
            let is_replaced = self.log[offset + 1..].iter().any(|it| it.key == record.key);
            let is_expired = expire && record.value.is_none() && !kept.contains(&&record.key);
            if !(is_chosen(offset) && (is_replaced || is_expired)) {
                kept.push(&record.key);
                let _ = state.replay(offset as i64, &record.key, record.value.as_deref());
            }
        }
        state
    }

    pub(super) fn compact_and_reload(&mut self) {
        self.state = self.compacted(&|_| true, true);
    }
}

pub(super) fn request(body: Value) -> SchemaRequest {
    serde_json::from_value(body).unwrap()
}

pub(super) fn register(subject: &str, body: Value) -> Command {
    Command::Register {
        subject: subject.into(),
        request: request(body),
        normalize: false,
        force: false,
        precheck: None,
    }
}

/// The body for an Avro record with these int fields. Those in upper case have no default.
pub(super) fn avro(fields: &str) -> Value {
    let field = |name: char| {
        format!(
            r#"{{"name":"{name}","type":"int"{}}}"#,
            if name.is_uppercase() { "" } else { r#","default":0"# }
        )
    };
    let fields: Vec<_> = fields.chars().map(field).collect();
    json!({"schema": format!(r#"{{"type":"record","name":"R","fields":[{}]}}"#, fields.join(","))})
}

/// The body for a record that uses the one of [`avro`].
pub(super) fn referrer(subject: &str, version: i32) -> Value {
    let schema = r#"{"type":"record","name":"Outer","fields":[{"name":"r","type":"R"}]}"#;
    json!({"schema": schema, "references": [{"name": "R", "subject": subject, "version": version}]})
}

pub(super) fn with(mut body: Value, fields: Value) -> Value {
    body.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    body
}

pub(super) fn with_id(fields: &str, id: i32) -> Value {
    with(avro(fields), json!({"id": id}))
}

pub(super) fn schema_key(subject: &str, version: i32, magic: u8) -> String {
    format!(r#"{{"keytype":"SCHEMA","subject":"{subject}","version":{version},"magic":{magic}}}"#)
}

pub(super) fn subject_key(key_type: &str, subject: &str) -> String {
    format!(r#"{{"keytype":"{key_type}","subject":"{subject}","magic":0}}"#)
}

pub(super) fn redpanda_key(key: &str, seq: usize) -> String {
    key.replace('}', &format!(r#","seq":{seq},"node":0}}"#))
}

/// What `command` would count towards a quota.
pub(super) fn written_bytes(state: &RegistryState, command: &Command, parser: &dyn SchemaParser) -> usize {
    quota_bytes(&decide(state, command, parser, 0).unwrap().0)
}

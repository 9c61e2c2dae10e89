//! Reads both logs of `_schemas`, and sends the cluster's registry what it lacks.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::compare::{self, IMPORT};
use super::summary::Summary;
use super::{RecordRef, SchemaChanges, SchemaVersion, TOPIC};
use crate::admin::record::{StoredRecord, records};
use crate::admin::schemas::takeover::SETTINGS;
use crate::admin::schemas::{call_registry, if_found, read_log, segment};
use crate::admin::{AdminClient, AdminError};
use crate::backup::format::Manifest;
use crate::backup::{BackupError, BackupStore, ChunkReader};
use crate::telemetry::text::escaped;
use crate::types::{ErrorCode, Offset};
use crate::wire::batch::batches;

/// The values that one pass over the backup's log collects.
const WINDOW_BYTES: usize = 16 << 20;
const RETRY_TIME: Duration = Duration::from_secs(30);
const RETRY_BACKOFF: Duration = Duration::from_millis(250);
const SCHEMA_FIELDS: [&str; 5] = ["schemaType", "schema", "references", "metadata", "ruleSet"];

pub(super) async fn plan(
    store: &BackupStore,
    client: &AdminClient,
    source: &Manifest,
) -> Result<SchemaChanges, BackupError> {
    let (mut backup, mut cluster) = (Summary::default(), Summary::default());
    read_backup(store, source, &mut |record| replay(&mut backup, record)).await?;
    read_log(client, TOPIC, &mut |record| replay(&mut cluster, record)).await?;
    if backup.is_full() || cluster.is_full() {
        return Err(BackupError::Rejected(format!(
            "Topic {TOPIC} has too many versions to compare the backup with the cluster. Restore into a cluster without that topic, or \
             pass --no-schemas"
        )));
    }
    let (doubts, mut different) = (compare::doubts(&backup, &cluster), Vec::new());
    let mut values = Values::new(store, source, doubts.iter().map(|it| it.record).collect());
    for doubt in doubts {
        let (path, body) = (
            format!("/subjects/{}?deleted=true", segment(&doubt.subject)?),
            values.next(&SCHEMA_FIELDS).await?,
        );
        let found = match if_found(call(client, "POST", &path, &body).await) {
            // A schema whose references the cluster lacks is invalid there.
            Err(AdminError::Kafka(error)) if error.code == ErrorCode::InvalidRequest => None,
            other => other?,
        };
        if found.is_none_or(|it| it["id"] != doubt.id) {
            different.push(doubt);
        }
    }
    compare::changes(&backup, &cluster, &different)
}

fn replay(summary: &mut Summary, record: &StoredRecord<'_>) -> bool {
    summary.replay(record.offset, record.key.unwrap_or_default(), record.value);
    !summary.is_full()
}

pub(super) async fn apply(
    store: &BackupStore,
    client: &AdminClient,
    source: &Manifest,
    changes: &SchemaChanges,
) -> Result<(), BackupError> {
    for subject in changes.modes.keys() {
        // Without `force`, IMPORT needs an empty subject, and removes its soft-deleted versions.
        change(client, "PUT", ["mode", subject, "?force=true"], &json!({"mode": IMPORT})).await?;
    }
    let wanted = changes.versions.iter().map(|it| it.record).chain(changes.configs.values().copied());
    let mut values = Values::new(store, source, wanted.collect());
    for SchemaVersion { subject, version, id, .. } in &changes.versions {
        let mut body = values.next(&SCHEMA_FIELDS).await?;
        (body["id"], body["version"]) = ((*id).into(), (*version).into());
        change(client, "POST", ["subjects", subject, "/versions"], &body).await?;
    }
    for SchemaVersion { subject, version, .. } in &changes.soft_deletes {
        let rest = format!("/versions/{version}?followAlias=false");
        change(client, "DELETE", ["subjects", subject, &rest], &Value::Null).await?;
    }
    for subject in changes.configs.keys() {
        let body = values.next(&SETTINGS.map(|it| it.0)).await?;
        change(client, "PUT", ["config", subject, ""], &body).await?;
    }
    for (subject, mode) in &changes.modes {
        let (method, body) = mode.as_ref().map_or(("DELETE", Value::Null), |it| ("PUT", json!({"mode": it})));
        change(client, method, ["mode", subject, ""], &body).await?;
    }
    Ok(())
}

async fn change(
    client: &AdminClient,
    method: &str,
    [root, subject, rest]: [&str; 3],
    body: &Value,
) -> Result<(), BackupError> {
    let response = call(client, method, &format!("/{root}/{}{rest}", segment(subject)?), body).await;
    response.map(drop).map_err(|error| {
        BackupError::Unavailable(escaped(&format!(
            "Cannot import subject {subject}: {error}. Subjects can stay in IMPORT mode, and reject new schemas, until a restore succeeds"
        )).into_owned())
    })
}

async fn call(client: &AdminClient, method: &str, path: &str, body: &Value) -> Result<Value, AdminError> {
    let (started, body) = (Instant::now(), if body.is_null() { String::new() } else { body.to_string() });
    loop {
        match call_registry(client, method, path, &body).await {
            Err(error) if error.is_retriable() && started.elapsed() < RETRY_TIME => {
                sleep(RETRY_BACKOFF).await
            }
            result => return result,
        }
    }
}

/// Passes the records of the backup's `_schemas` to `take`, until that returns false.
async fn read_backup(
    store: &BackupStore,
    source: &Manifest,
    take: &mut (dyn FnMut(&StoredRecord<'_>) -> bool + Send),
) -> Result<(), BackupError> {
    let Some(partition) = source.topic(TOPIC).and_then(|it| it.partitions.first()) else { return Ok(()) };
    let (range, mut buffer) = (partition.start..partition.end, Vec::new());
    let mut reader = ChunkReader::new(store, source, BTreeMap::from([(partition.stream, range.clone())]));
    let unreadable =
        |why: String| BackupError::Rejected(format!("Cannot read {TOPIC} in point {}: {why}", source.id));
    while let Some(chunks) = reader.next().await? {
        for (chunk, bytes) in chunks {
            for batch in batches(&bytes) {
                let batch = batch.map_err(|error| unreadable(error.to_string()))?;
                for record in records(&batch, &mut buffer).map_err(unreadable)? {
                    let record = record.map_err(unreadable)?;
                    let is_wanted = range.contains(&record.offset) && record.offset >= chunk.from;
                    if is_wanted && !batch.header().is_control() && !take(&record) {
                        return Ok(());
                    }
                }
            }
        }
    }
    Ok(())
}

/// Returns the values of records in a given order, and holds only a window of them.
struct Values<'a> {
    store: &'a BackupStore,
    source: &'a Manifest,
    wanted: std::vec::IntoIter<RecordRef>,
    window: BTreeMap<Offset, Vec<u8>>,
}

impl<'a> Values<'a> {
    fn new(store: &'a BackupStore, source: &'a Manifest, wanted: Vec<RecordRef>) -> Self {
        Values { store, source, wanted: wanted.into_iter(), window: BTreeMap::new() }
    }

    /// Those `fields` of the next value that are set.
    async fn next(&mut self, fields: &[&str]) -> Result<Value, BackupError> {
        if self.window.is_empty() {
            let mut bytes = 0;
            for record in self.wanted.as_slice() {
                self.window.insert(record.offset, Vec::new());
                bytes += record.bytes;
                if bytes >= WINDOW_BYTES {
                    break;
                }
            }
            let window = &mut self.window;
            read_backup(self.store, self.source, &mut |record| {
                window.entry(record.offset).and_modify(|it| it.extend(record.value.unwrap_or_default()));
                window.last_key_value().is_some_and(|(last, _)| record.offset < *last)
            })
            .await?;
        }
        let bytes = self.wanted.next().and_then(|it| self.window.remove(&it.offset));
        let Some(Value::Object(mut value)) = bytes.and_then(|it| serde_json::from_slice(&it).ok()) else {
            return Err(BackupError::Unavailable(format!(
                "A record of {TOPIC} in point {} cannot be read again",
                self.source.id
            )));
        };
        value.retain(|name, field| fields.contains(&name.as_str()) && !field.is_null());
        Ok(value.into())
    }
}

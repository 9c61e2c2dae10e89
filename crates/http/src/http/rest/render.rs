//! Writes stored records as JSON, in the format that the client has asked for.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use serde_json::value::RawValue;

use super::call::Call;
use super::error::RestError;
use super::formats::Format;
use super::json;
use super::schemas::{self, Encoding, SchemaRef};
use crate::admin::AdminClient;
use crate::admin::record::StoredRecord;
use crate::admin::record::conversion::RecordPart;
use crate::types::PartitionIndex;

/// A larger batch is an error, so that a decompression bomb cannot exhaust the memory.
pub(super) const BATCH_BYTES_MAX: usize = 32 << 20;
/// Records that are not in Confluent's wire format can each look like another schema id.
const SCHEMAS_MAX: usize = 100;

/// A schema that the registry has failed to return. Clones share it.
#[derive(Clone, Default)]
pub(super) struct SchemaOutage(Arc<Mutex<Option<(SchemaRef, RecordPart)>>>);

impl SchemaOutage {
    /// Fails until that schema loads. A job that is acquired meanwhile would lose a delivery attempt without reaching a worker.
    pub(super) async fn check(
        &self,
        call: &Call,
        client: &AdminClient,
        topic: &str,
    ) -> Result<(), RestError> {
        let Some((schema, part)) = *self.0.lock() else { return Ok(()) };
        match Box::pin(schemas::load(call, client, topic, schema, part)).await {
            Err(error) if error.status() >= 500 => return Err(error),
            _ => *self.0.lock() = None,
        }
        Ok(())
    }
}

pub(super) struct Renderer {
    outage: Option<SchemaOutage>,
    format: Format,
    topic: Arc<str>,
    /// A schema that cannot be loaded has the reason.
    schemas: BTreeMap<(SchemaRef, RecordPart), Result<Encoding, Arc<str>>>,
    /// The schema for which the reader has stopped.
    wanted: Option<(SchemaRef, RecordPart)>,
    pub(super) out: Vec<u8>,
    /// The records that are in `out`.
    pub(super) count: usize,
}

impl Renderer {
    pub(super) fn new(format: Format, topic: &Arc<str>) -> Renderer {
        Renderer {
            outage: None,
            format,
            topic: Arc::clone(topic),
            schemas: BTreeMap::new(),
            wanted: None,
            out: Vec::new(),
            count: 0,
        }
    }

    pub(super) fn reporting_to(self, outage: &SchemaOutage) -> Renderer {
        Renderer { outage: Some(outage.clone()), ..self }
    }

    /// Calls `step`, which reads batches of `bytes`, again after each schema for which it has stopped.
    pub(super) async fn run<S: Send + 'static>(
        mut self,
        call: &Call,
        client: &AdminClient,
        bytes: usize,
        mut state: S,
        step: fn(&mut Renderer, &mut S),
    ) -> Result<(Renderer, S), RestError> {
        loop {
            // Compressed records are several times as large.
            let work = move || {
                step(&mut self, &mut state);
                (self, state)
            };
            (self, state) = call.compute(8 * bytes, work).await?;
            let Some((schema, part)) = self.wanted.take() else { return Ok((self, state)) };
            let loaded = match schemas::load(call, client, &self.topic, schema, part).await {
                Err(error) if error.status() >= 500 => {
                    self.outage.inspect(|it| *it.0.lock() = Some((schema, part)));
                    return Err(error);
                }
                loaded => loaded.map_err(|error| error.message),
            };
            self.schemas.insert((schema, part), loaded);
        }
    }

    /// If this returns false, the reader must stop before the record.
    pub(super) fn is_ready(&mut self, record: &StoredRecord<'_>) -> bool {
        if self.format.has_schema() && self.schemas.len() < SCHEMAS_MAX {
            let named = RecordPart::BOTH.into_iter().filter(|part| part.of(record).is_some());
            let mut keys = named.filter_map(|part| Some((schemas::reference(record, part).ok()?, part)));
            self.wanted = keys.find(|key| !self.schemas.contains_key(key));
        }
        self.wanted.is_none()
    }

    pub(super) fn has_stopped(&self) -> bool {
        self.wanted.is_some()
    }

    /// Writes the record as an object without its closing brace. A record has no line break.
    pub(super) fn begin_record(&mut self, partition: PartitionIndex, record: &StoredRecord<'_>) {
        let out = &mut self.out;
        ["{\"topic\":\"", &self.topic, "\""].into_iter().for_each(|it| json::put(out, it));
        for (name, number) in
            [("partition", partition.into()), ("offset", record.offset), ("timestamp", record.timestamp)]
        {
            json::put_name(out, name);
            json::put_number(out, number);
        }
        for part in RecordPart::BOTH {
            let start = self.out.len();
            json::put_name(&mut self.out, part.name());
            if let Err(why) = self.write_part(record, part) {
                // A null would look like a tombstone.
                self.out.truncate(start);
                json::put_name(&mut self.out, &format!("{}_base64", part.name()));
                json::put_base64(&mut self.out, part.of(record));
                json::put_name(&mut self.out, &format!("{}_error", part.name()));
                json::put_inert_string(&mut self.out, &why);
            }
        }
        let out = &mut self.out;
        json::put(out, ",\"headers\":[");
        for (index, (key, value)) in record.headers.enumerate() {
            json::put(out, if index == 0 { "{\"key\":" } else { ",{\"key\":" });
            json::put_string(out, &String::from_utf8_lossy(key));
            json::put_name(out, "value");
            json::put_base64(out, value);
            out.push(b'}');
        }
        out.push(b']');
        self.count += 1;
    }

    fn write_part(&mut self, record: &StoredRecord<'_>, part: RecordPart) -> Result<(), String> {
        let out = &mut self.out;
        let Some(bytes) = part.of(record).filter(|_| self.format != Format::Binary) else {
            json::put_base64(out, part.of(record));
            return Ok(());
        };
        let text = || str::from_utf8(bytes).map_err(|_| "it is not UTF-8".to_owned());
        let why = match self.format {
            Format::Binary | Format::Text => return text().map(|it| json::put_string(out, it)),
            Format::Json => match serde_json::from_str::<&RawValue>(text()?) {
                Ok(valid) => {
                    json::put(out, &json::compact(valid.get(), false));
                    return Ok(());
                }
                Err(error) => format!("it is not JSON: {error}"),
            },
            Format::Avro | Format::Protobuf | Format::JsonSchema => match schemas::reference(record, part) {
                Ok(schema) => {
                    let encoding = self
                        .schemas
                        .get(&(schema, part))
                        .ok_or_else(|| format!("the response has more than {SCHEMAS_MAX} schemas"))?;
                    let decoded = encoding.as_ref().map_err(|why| why.to_string())?.decode(record, part)?;
                    json::put(out, &decoded);
                    return Ok(());
                }
                Err(why) => why,
            },
        };
        // Most topics with JSON or a schema have plain strings as keys.
        text().ok().filter(|_| part == RecordPart::Key).map(|it| json::put_string(out, it)).ok_or(why)
    }
}

//! Encodes and decodes keys and values with the schemas of the cluster's registry, which is asked with the rights of the user.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use super::call::Call;
use super::drafts::{SchemaSelector, SchemaSource, SubjectName};
use super::error::RestError;
use super::formats::Format;
use crate::admin::record::StoredRecord;
use crate::admin::record::conversion::RecordPart;
use crate::admin::schemas::{SchemaClient, SchemaDocument, SchemaEntry, header_name, subject};
use crate::admin::{AdminClient, AdminError};
pub(super) use crate::schema_format::framing::SchemaRef;
use crate::schema_format::framing::{self, Framed};
use crate::schema_format::json_text::count_values;
use crate::schema_format::{self, Budget, Schema, SchemaType};
use crate::types::ErrorCode;

/// After this time, a new version or a revoked permission takes effect.
const CACHE_TIME: Duration = Duration::from_secs(10);
const CACHE_BYTES_MAX: usize = 16 << 20;
const RETRY_TIME: Duration = Duration::from_secs(5);
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);
/// The Avro encoder builds a tree, with up to 100 bytes for each JSON value. The other formats have limits of their own.
const AVRO_VALUES_MAX: usize = 1_000_000;
/// The index path of the first Protobuf message.
const FIRST_MESSAGE: &[u32] = &[0];

/// A registered schema.
#[derive(Clone)]
pub(super) struct Encoding {
    /// -1 for a schema that was found by its GUID.
    pub(super) id: i32,
    pub(super) format: Format,
    pub(super) subject: Arc<str>,
    pub(super) version: Option<i32>,
    schema: Arc<dyn Schema>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Lookup {
    Selected(SchemaSelector),
    Stored(SchemaRef, RecordPart),
}

/// The principal, the topic and what it has looked up.
type CacheKey = (Arc<str>, String, Lookup);

/// All entries expire together, which also bounds the cache.
#[derive(Default)]
pub(super) struct SchemaCache(Mutex<Option<Generation>>);

struct Generation {
    began: Instant,
    bytes: usize,
    entries: BTreeMap<CacheKey, Encoding>,
}

impl SchemaCache {
    fn get(&self, key: &CacheKey) -> Option<Encoding> {
        let mut generation = self.0.lock();
        generation.take_if(|it| it.began.elapsed() >= CACHE_TIME || it.bytes > CACHE_BYTES_MAX);
        generation.as_ref()?.entries.get(key).cloned()
    }

    fn insert(&self, key: CacheKey, encoding: &Encoding) {
        let mut generation = self.0.lock();
        let generation = generation.get_or_insert_with(|| Generation {
            began: Instant::now(),
            bytes: 0,
            entries: BTreeMap::new(),
        });
        let text_bytes = match &key.2 {
            Lookup::Selected(SchemaSelector { source: SchemaSource::Text(text), .. }) => text.len(),
            _ => 0,
        };
        generation.bytes += encoding.schema.memory_bytes() + text_bytes + 1024;
        generation.entries.insert(key, encoding.clone());
    }
}

impl Encoding {
    pub(super) fn encode(&self, part: RecordPart, json: &[u8]) -> Result<Vec<u8>, RestError> {
        let mismatch = |why: &dyn std::fmt::Display| {
            RestError::bad_request(format!("The {} does not match schema id {}: {why}", part.name(), self.id))
        };
        let json = super::json::text(json)?;
        if self.format == Format::Avro && json.len() > AVRO_VALUES_MAX && count_values(json) > AVRO_VALUES_MAX
        {
            return Err(super::json::too_many(
                &format!("JSON values in the Avro {}", part.name()),
                AVRO_VALUES_MAX,
            ));
        }
        let payload = self
            .schema
            .encode(FIRST_MESSAGE, json, &mut Budget::for_payload(json.len()))
            .map_err(|error| mismatch(&error))?;
        Ok([framing::write(SchemaRef::Id(self.id), self.schema.schema_type(), FIRST_MESSAGE), payload]
            .concat())
    }

    /// Returns one line of JSON.
    pub(super) fn decode(&self, record: &StoredRecord<'_>, part: RecordPart) -> Result<String, String> {
        let data =
            framed(record, part)?.unframe(self.schema.schema_type()).map_err(|error| error.to_string())?;
        self.schema
            .decode(&data.message, data.payload, &mut Budget::for_payload(data.payload.len()))
            .map_err(|error| error.to_string())
    }
}

fn framed<'a>(record: &StoredRecord<'a>, part: RecordPart) -> Result<Framed<'a>, String> {
    let header = record.headers.filter(|(name, _)| *name == header_name(part)).last().and_then(|it| it.1);
    Framed::read(header, part.of(record).unwrap_or_default()).map_err(|error| error.to_string())
}

/// The schema that a key or value names, or why it names none.
pub(super) fn reference(record: &StoredRecord<'_>, part: RecordPart) -> Result<SchemaRef, String> {
    framed(record, part).map(|it| it.schema)
}

/// The schema that a produce request names.
pub(super) async fn resolve(
    call: &Call,
    client: &AdminClient,
    topic: &str,
    selector: &SchemaSelector,
) -> Result<Encoding, RestError> {
    let encoding = look_up(call, client, topic, Lookup::Selected(selector.clone())).await?;
    match selector.format.filter(|it| *it != encoding.format) {
        Some(wanted) => Err(invalid(format!(
            "Schema id {} has the format {:?}, not {wanted:?}",
            encoding.id, encoding.format
        ))),
        None => Ok(encoding),
    }
}

/// The schema that a stored record names.
pub(super) async fn load(
    call: &Call,
    client: &AdminClient,
    topic: &str,
    schema: SchemaRef,
    part: RecordPart,
) -> Result<Encoding, RestError> {
    look_up(call, client, topic, Lookup::Stored(schema, part)).await
}

async fn look_up(
    call: &Call,
    client: &AdminClient,
    topic: &str,
    lookup: Lookup,
) -> Result<Encoding, RestError> {
    let key = (Arc::clone(call.user.principal.text()), topic.to_owned(), lookup);
    if let Some(encoding) = call.server.schemas.get(&key) {
        return Ok(encoding);
    }
    let registry = SchemaClient::new(Box::new(client.sibling()), RETRY_TIME);
    let fetched = timeout(LOOKUP_TIMEOUT, Box::pin(fetch(call, &registry, topic, &key.2))).await;
    let encoding =
        fetched.map_err(|_| RestError::unavailable("The schema registry did not respond in time"))??;
    call.server.schemas.insert(key, &encoding);
    Ok(encoding)
}

async fn fetch(
    call: &Call,
    registry: &SchemaClient,
    topic: &str,
    lookup: &Lookup,
) -> Result<Encoding, RestError> {
    let context = call.server.backend.schema_context(topic);
    let (subject, entry) = match lookup {
        Lookup::Stored(schema, part) => {
            let subject = subject::of_topic(&context, topic, *part);
            let entry = registry.schema(*schema, &subject).await;
            (subject, entry)
        }
        Lookup::Selected(selector) => {
            let subject = subject::qualified(&context, &subject_name(call, topic, selector).await?);
            let entry = match &selector.source {
                SchemaSource::Id(id) => registry.schema(SchemaRef::Id(*id), &subject).await,
                SchemaSource::Version(version) => registry.version(&subject, *version).await,
                SchemaSource::Text(text) => {
                    let document = document(selector, text);
                    let registered = registry.register(&subject, &document, false, None).await;
                    registered.map(|(id, version)| SchemaEntry {
                        subject: None,
                        version,
                        id: Some(id),
                        guid: None,
                        document,
                    })
                }
            };
            (subject, entry)
        }
    };
    let entry = entry.map_err(of_registry)?;
    let subject = entry.subject.unwrap_or(subject);
    let schema = registry.parse(&subject, &entry.document).await.map_err(of_registry)?;
    let format = match entry.document.schema_type {
        SchemaType::Avro => Format::Avro,
        SchemaType::Json => Format::JsonSchema,
        SchemaType::Protobuf => Format::Protobuf,
    };
    Ok(Encoding {
        id: entry.id.unwrap_or(-1),
        format,
        subject: subject.into(),
        version: entry.version,
        schema,
    })
}

fn document(selector: &SchemaSelector, text: &str) -> SchemaDocument {
    let schema_type = match selector.format {
        Some(Format::Protobuf) => SchemaType::Protobuf,
        Some(Format::JsonSchema) => SchemaType::Json,
        _ => SchemaType::Avro,
    };
    SchemaDocument { schema_type, text: text.to_owned(), references: Vec::new() }
}

async fn subject_name(call: &Call, topic: &str, selector: &SchemaSelector) -> Result<String, RestError> {
    let (prefix, text) = match (&selector.subject, &selector.source) {
        (SubjectName::Given(name), _) => return Ok(name.clone()),
        (SubjectName::Record, SchemaSource::Text(text)) => (String::new(), text),
        (SubjectName::TopicRecord, SchemaSource::Text(text)) => (format!("{topic}-"), text),
        // An id is found in any subject of the topic's context.
        _ => return Ok(subject::of_topic("", topic, selector.part)),
    };
    let document = document(selector, text);
    let name = call.compute(10 * text.len(), move || {
        let source = schema_format::SchemaSource { text: &document.text, references: &[], is_stored: false };
        let schema = schema_format::parse(document.schema_type, source)
            .map_err(|error| invalid(format!("Invalid schema: {error}")))?;
        schema
            .record_name(FIRST_MESSAGE)
            .map(str::to_owned)
            .ok_or_else(|| invalid("The schema has no record name for its subject".to_owned()))
    });
    Ok(prefix + &name.await??)
}

fn invalid(why: String) -> RestError {
    RestError::new(RestError::INVALID_SCHEMA, why)
}

fn of_registry(error: AdminError) -> RestError {
    use ErrorCode::{InvalidRequest, PolicyViolation, ResourceNotFound};
    match error {
        AdminError::Kafka(it) if matches!(it.code, InvalidRequest | PolicyViolation | ResourceNotFound) => {
            invalid(it.message.unwrap_or_default())
        }
        AdminError::Usage(why) => invalid(why),
        other => other.into(),
    }
}

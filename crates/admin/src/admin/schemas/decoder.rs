//! Decodes keys and values to JSON. A decoder serves one command or one console request, so its cache never crosses users.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use tokio::time::{Instant, timeout};

use super::{SchemaClient, subject};
use crate::admin::record::StoredRecord;
use crate::admin::record::conversion::{Decoded, Decoder, RecordPart, SchemaLabel};
use crate::admin::{AdminError, KafkaError};
use crate::schema_format::framing::{Framed, KEY_HEADER, SchemaRef, VALUE_HEADER};
use crate::schema_format::{Budget, Schema};
use crate::types::ErrorCode;

const CACHE_BYTES_MAX: usize = 32 << 20;
pub(super) const CACHE_ENTRIES_MAX: usize = 2000;
/// A missing schema may still be imported, and a missing permission granted.
pub(super) const MISS_LIFETIME: Duration = Duration::from_secs(10);
/// How long a page waits for the registry in total.
pub(super) const PAGE_WAIT_MAX: Duration = Duration::from_secs(3);
/// On a page, a larger payload gets no larger work budget than one of this size.
const PAGE_BUDGET_BYTES: usize = 128 << 10;

/// The topic's subject is part of the key, because it selects the context of an id.
type CacheKey = (SchemaRef, String);

struct CacheEntry {
    schema: Result<Arc<dyn Schema>, String>,
    bytes: usize,
    loaded_at: Instant,
}

pub struct RecordDecoder {
    client: SchemaClient,
    parts: Vec<RecordPart>,
    context: String,
    cache: RefCell<BTreeMap<CacheKey, CacheEntry>>,
    /// The schemas of the record at which the reader stopped.
    wanted: Cell<Vec<CacheKey>>,
    /// Set for a page: how long it may still wait for the registry.
    wait_left: Cell<Option<Duration>>,
    problem: RefCell<Option<AdminError>>,
}

pub fn header_name(part: RecordPart) -> &'static [u8] {
    if part == RecordPart::Key { KEY_HEADER.as_bytes() } else { VALUE_HEADER.as_bytes() }
}

impl RecordDecoder {
    /// A failure of the registry fails the reader, which then stays before the record. `context` may be empty.
    pub fn for_command(client: SchemaClient, parts: &[RecordPart], context: &str) -> RecordDecoder {
        RecordDecoder {
            client,
            parts: parts.to_vec(),
            context: context.to_owned(),
            cache: RefCell::default(),
            wanted: Cell::default(),
            wait_left: Cell::new(None),
            problem: RefCell::default(),
        }
    }

    /// Once the registry has failed or used up its time, it gets no further request, and records stay undecoded.
    pub fn for_page(client: SchemaClient, context: &str) -> RecordDecoder {
        let decoder = RecordDecoder::for_command(client, &RecordPart::BOTH, context);
        RecordDecoder { wait_left: Cell::new(Some(PAGE_WAIT_MAX)), ..decoder }
    }

    fn has_given_up(&self) -> bool {
        self.wait_left.get() == Some(Duration::ZERO)
    }

    /// The error is the outcome for a part that needs no schema.
    fn framed<'a>(
        &self,
        topic: &str,
        record: &StoredRecord<'a>,
        part: RecordPart,
    ) -> Result<(Framed<'a>, CacheKey), Decoded> {
        let data = part.of(record).filter(|_| self.parts.contains(&part)).ok_or(Decoded::Skipped)?;
        let header = record.headers.filter(|(name, _)| *name == header_name(part)).last().and_then(|it| it.1);
        let framed = Framed::read(header, data).map_err(|error| match header {
            Some(_) => Decoded::Failed(format!("invalid schema id header: {error}")),
            None => Decoded::NoSchemaId,
        })?;
        let key = (framed.schema, subject::of_topic(&self.context, topic, part));
        Ok((framed, key))
    }

    fn is_cached(&self, key: &CacheKey) -> bool {
        self.cache
            .borrow()
            .get(key)
            .is_some_and(|it| it.schema.is_ok() || it.loaded_at.elapsed() < MISS_LIFETIME)
    }

    async fn fetch(&self, (schema, subject): &CacheKey) -> Result<Arc<dyn Schema>, AdminError> {
        let fetch = Box::pin(async {
            let entry = self.client.schema(*schema, subject).await?;
            self.client.parse(entry.subject.as_ref().unwrap_or(subject), &entry.document).await
        });
        let (Some(left), started) = (self.wait_left.get(), Instant::now()) else { return fetch.await };
        let result = timeout(left, fetch).await;
        // Zero is reserved for a failure, which has a cause to show.
        self.wait_left.set(Some(left.saturating_sub(started.elapsed()).max(Duration::from_nanos(1))));
        let late = format!("The schema registry did not respond within {} s", PAGE_WAIT_MAX.as_secs());
        result.unwrap_or(Err(AdminError::Unreachable(late)))
    }

    async fn load_wanted(&self) -> Result<bool, AdminError> {
        let wanted = self.wanted.take();
        for key in wanted.iter().filter(|key| !self.is_cached(key)) {
            let schema = match self.fetch(key).await {
                Ok(schema) => Ok(schema),
                Err(AdminError::Kafka(KafkaError {
                    code: ErrorCode::ResourceNotFound | ErrorCode::InvalidRequest,
                    message,
                    ..
                })) => Err(message.unwrap_or_default()),
                Err(AdminError::Kafka(error)) if error.code == ErrorCode::TopicAuthorizationFailed => {
                    self.problem.replace(Some(error.clone().into()));
                    Err(error.message.unwrap_or_default())
                }
                Err(error) if self.wait_left.get().is_none() => return Err(error),
                Err(error) => {
                    self.problem.replace(Some(error));
                    self.wait_left.set(Some(Duration::ZERO));
                    break;
                }
            };
            let bytes = schema.as_ref().map_or_else(String::len, |it| it.memory_bytes());
            self.cache
                .borrow_mut()
                .insert(key.clone(), CacheEntry { schema, bytes, loaded_at: Instant::now() });
        }
        if !wanted.is_empty() {
            self.evict_except(&wanted);
        }
        Ok(!wanted.is_empty())
    }

    /// Evicts misses first, and the oldest first. The `wanted` entries stay and are renewed, or the reader might never advance.
    fn evict_except(&self, wanted: &[CacheKey]) {
        let mut cache = self.cache.borrow_mut();
        for key in wanted {
            cache.entry(key.clone()).and_modify(|it| it.loaded_at = Instant::now());
        }
        while cache.len() > CACHE_ENTRIES_MAX
            || cache.values().map(|it| it.bytes).sum::<usize>() > CACHE_BYTES_MAX
        {
            let others = cache.iter().filter(|(key, _)| !wanted.contains(key));
            let Some(key) =
                others.min_by_key(|(_, it)| (it.schema.is_ok(), it.loaded_at)).map(|it| it.0.clone())
            else {
                break;
            };
            cache.remove(&key);
        }
    }

    fn decode_framed(&self, framed: &Framed<'_>, key: &CacheKey) -> Result<Decoded, String> {
        let schema =
            self.cache.borrow().get(key).ok_or("the schema registry is unavailable")?.schema.clone()?;
        let data = framed.unframe(schema.schema_type()).map_err(|error| error.to_string())?;
        let bytes_max = self.wait_left.get().map_or(usize::MAX, |_| PAGE_BUDGET_BYTES);
        let mut budget = Budget::for_payload(data.payload.len().min(bytes_max));
        let json =
            schema.decode(&data.message, data.payload, &mut budget).map_err(|error| error.to_string())?;
        let (id, guid) = match framed.schema {
            SchemaRef::Id(id) => (Some(id), None),
            SchemaRef::Guid(guid) => (None, Some(guid.to_string())),
        };
        let name = schema.record_name(&data.message).map(str::to_owned);
        Ok(Decoded::Json(json, SchemaLabel { id, guid, schema_type: schema.schema_type().name(), name }))
    }
}

impl Decoder for RecordDecoder {
    fn is_ready(&self, topic: &str, record: &StoredRecord<'_>) -> bool {
        let keys = RecordPart::BOTH.map(|part| self.framed(topic, record, part).ok().map(|it| it.1));
        let is_ready = self.has_given_up() || keys.iter().flatten().all(|key| self.is_cached(key));
        if !is_ready {
            self.wanted.set(keys.into_iter().flatten().collect());
        }
        is_ready
    }

    fn load(&self) -> LocalBoxFuture<'_, Result<bool, AdminError>> {
        Box::pin(self.load_wanted())
    }

    fn decode(&self, topic: &str, record: &StoredRecord<'_>) -> [Decoded; 2] {
        RecordPart::BOTH.map(|part| match self.framed(topic, record, part) {
            Ok((framed, key)) => self
                .decode_framed(&framed, &key)
                .unwrap_or_else(|why| Decoded::Failed(format!("{}: {why}", framed.schema))),
            Err(outcome) => outcome,
        })
    }

    fn problem(&self) -> Option<AdminError> {
        self.problem.borrow().clone()
    }
}

//! The steps that all produce routes share: schemas, partitions and the write.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use tokio::time::Instant;

use super::call::{Call, REQUEST_TIMEOUT, RequestMemory, check_partition};
use super::error::RestError;
use super::formats::{Format, Source};
use super::json::{self, Items};
use super::limits::Quota;
use super::schemas::{self, Encoding};
use crate::admin::AdminError;
use crate::admin::producer::partition_of_key;
use crate::admin::proxy::{ProxyRecord, TopicRoute};
use crate::admin::record::conversion::RecordPart;
use crate::api::cluster::node_report::min_isr_of;
use crate::http::shared_bytes::Reservation;
use crate::types::{Ms, Offset, PartitionIndex};

pub(super) const RECORDS_MAX: usize = 100_000;
pub(super) const HEADERS_MAX: usize = 1000;
const SCHEMAS_MAX: usize = 100;
/// The memory of a record or a header besides its bytes, including its part of the response.
const ITEM_BYTES: usize = 200;
/// In [`ProxyRecord::partition`], lets the key decide.
pub(super) const ANY_PARTITION: PartitionIndex = -1;

/// How a request names a schema.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
#[cfg_attr(not(feature = "schema-registry"), allow(dead_code))]
pub(super) struct SchemaSelector {
    pub(super) part: RecordPart,
    pub(super) source: SchemaSource,
    pub(super) subject: SubjectName,
    /// The format that the schema must have.
    pub(super) format: Option<Format>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
#[cfg_attr(not(feature = "schema-registry"), allow(dead_code))]
pub(super) enum SchemaSource {
    Id(i32),
    /// `None` is the latest version.
    Version(Option<i32>),
    /// It is registered.
    Text(Arc<str>),
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
#[cfg_attr(not(feature = "schema-registry"), allow(dead_code))]
pub(super) enum SubjectName {
    Topic,
    Record,
    TopicRecord,
    Given(String),
}

/// The records of a request. A key or value with a schema is still JSON.
#[derive(Default)]
pub(super) struct Drafts {
    /// A record that is invalid fails alone.
    pub(super) records: Vec<Result<ProxyRecord, RestError>>,
    pub(super) selectors: Vec<SchemaSelector>,
    /// The index of a record, and that of the selector for one of its parts.
    pub(super) encodings: Vec<(usize, usize)>,
}

/// A record that is in the log.
pub(super) struct Produced {
    pub(super) partition: PartitionIndex,
    pub(super) offset: Offset,
    pub(super) timestamp: Ms,
    /// Of the key and the value.
    pub(super) sizes: [Option<usize>; 2],
}

pub(super) struct Outcomes {
    pub(super) records: Vec<Result<Produced, RestError>>,
    /// For each selector.
    pub(super) schemas: Vec<Result<Encoding, RestError>>,
}

/// Parses the array of a record's headers, whose keys Strimzi calls `key`, and Confluent and Karapace call `name`.
pub(super) fn parse_headers(
    body: &Source<'_>,
    json: Option<&str>,
) -> Result<Vec<(Bytes, Option<Bytes>)>, RestError> {
    let mut headers = Vec::new();
    let Some(json) = json else { return Ok(headers) };
    let take = &mut |[key, name, value]: json::Members<'_, 3>| {
        let key =
            key.xor(name).ok_or_else(|| RestError::new(422, "A header needs either a key or a name"))?;
        let value = value.map(|it| Format::Binary.to_bytes(body, it, "value")).transpose()?;
        headers.push((Format::Text.to_bytes(body, key, "key")?, value));
        Ok(())
    };
    json::items(
        json,
        Items { what: "headers", names: &["key", "name", "value"], count_max: HEADERS_MAX, take },
    )?;
    Ok(headers)
}

pub(super) fn part_of(record: &mut ProxyRecord, part: RecordPart) -> &mut Option<Bytes> {
    if part == RecordPart::Key { &mut record.key } else { &mut record.value }
}

impl Drafts {
    /// Returns the index of `selector`.
    pub(super) fn add_selector(&mut self, selector: SchemaSelector) -> Result<usize, RestError> {
        if let Some(index) = self.selectors.iter().position(|it| *it == selector) {
            return Ok(index);
        }
        if self.selectors.len() == SCHEMAS_MAX {
            return Err(json::too_many("schemas", SCHEMAS_MAX));
        }
        self.selectors.push(selector);
        Ok(self.selectors.len() - 1)
    }

    /// Writes the records to `topic`. With `is_checked_together`, nothing is written if one of them is invalid.
    pub(super) async fn write(
        mut self,
        call: &Call,
        topic: &str,
        memory: &mut RequestMemory,
        is_checked_together: bool,
    ) -> Result<Outcomes, RestError> {
        let deadline = Instant::now() + REQUEST_TIMEOUT;
        let items: usize =
            self.records.iter().map(|it| 1 + it.as_ref().map_or(0, |it| it.headers.len())).sum();
        memory.add(call, items * ITEM_BYTES).await?;
        let client = call.client(Quota::Produce)?;
        let route = call.route(&client, topic, None, self.records.iter().any(Result::is_ok)).await?;
        let mut schemas = Vec::new();
        if !self.selectors.is_empty() {
            (self, schemas) =
                Box::pin(self.encode(call, &client.admin, topic, memory, is_checked_together)).await?;
        }
        self.assign_partitions(call, &route);
        let mut rejections = Vec::new();
        let valid = |(index, draft): (usize, Result<_, _>)| {
            draft.map_err(|error| rejections.push((index, error))).ok()
        };
        // This reuses the drafts' memory.
        let records: Vec<ProxyRecord> = self.records.into_iter().enumerate().filter_map(valid).collect();
        if is_checked_together && !rejections.is_empty() {
            return Err(rejections.swap_remove(0).1);
        }
        let lowest_id = call.server.backend.broker.metadata.load().lowest_usable_producer_id();
        let written = client
            .write(
                call.server.producer_ids.lease(lowest_id),
                route,
                &records,
                deadline.saturating_duration_since(Instant::now()),
                // Retries for one unavailable partition must not hold the memory that the writes to all others need.
                || !memory.reservation.as_ref().is_some_and(Reservation::is_wanted_now),
            )
            .await;
        let (mut outcomes, mut rejections) =
            (Vec::with_capacity(records.len() + rejections.len()), rejections.into_iter().peekable());
        // The records of a batch share their error, and so its message.
        let mut last_error: Option<(Arc<AdminError>, RestError)> = None;
        for (record, outcome) in records.iter().zip(written) {
            while let Some((_, error)) = rejections.next_if(|it| it.0 == outcomes.len()) {
                outcomes.push(Err(error));
            }
            let sizes = [&record.key, &record.value].map(|it| it.as_ref().map(Bytes::len));
            outcomes.push(match outcome {
                Ok(it) => Ok(Produced {
                    partition: record.partition,
                    offset: it.offset,
                    timestamp: it.timestamp,
                    sizes,
                }),
                Err(error) => {
                    last_error.take_if(|it| !Arc::ptr_eq(&it.0, &error));
                    Err(last_error
                        .get_or_insert_with(|| (Arc::clone(&error), RestError::from(&*error)))
                        .1
                        .clone())
                }
            });
        }
        outcomes.extend(rejections.map(|it| Err(it.1)));
        Ok(Outcomes { records: outcomes, schemas })
    }

    async fn encode(
        mut self,
        call: &Call,
        client: &crate::admin::AdminClient,
        topic: &str,
        memory: &mut RequestMemory,
        is_checked_together: bool,
    ) -> Result<(Drafts, Vec<Result<Encoding, RestError>>), RestError> {
        let mut schemas = Vec::new();
        for selector in &self.selectors {
            match schemas::resolve(call, client, topic, selector).await {
                Err(error) if is_checked_together || error.is_retriable() => return Err(error),
                resolved => schemas.push(resolved),
            }
        }
        let json_bytes = |it: &ProxyRecord| it.key.iter().chain(&it.value).map(Bytes::len).sum::<usize>();
        let work = self.records.iter().flatten().map(json_bytes).sum::<usize>();
        // Default values can make a record far larger than its JSON.
        let bytes_max = 2 * call.body_limits().bytes_max;
        let encode = move || {
            let mut bytes = 0;
            for &(index, selector) in &self.encodings {
                let (part, draft) = (self.selectors[selector].part, &mut self.records[index]);
                let Some(data) = draft.as_mut().ok().and_then(|it| part_of(it, part).as_mut()) else {
                    continue;
                };
                match schemas[selector]
                    .as_ref()
                    .map_err(RestError::clone)
                    .and_then(|it| it.encode(part, data))
                {
                    Ok(encoded) => (bytes, *data) = (bytes + encoded.len(), encoded.into()),
                    Err(error) if is_checked_together => return Err(error.at(format_args!("Record {index}"))),
                    Err(error) => *draft = Err(error),
                }
                if bytes > bytes_max {
                    return Err(RestError::new(
                        413,
                        format!("The encoded records have more than {bytes_max} bytes"),
                    ));
                }
            }
            Ok((self, schemas, bytes))
        };
        // Encoding takes about ten times as long as parsing.
        let (drafts, schemas, bytes) = call.compute(10 * work, encode).await??;
        memory.add(call, bytes).await?;
        Ok((drafts, schemas))
    }

    fn assign_partitions(&mut self, call: &Call, route: &TopicRoute) {
        let (count, mut keyless) = (route.leaders.len(), None);
        for draft in &mut self.records {
            let Ok(record) = draft else { continue };
            match (record.partition, &record.key) {
                (ANY_PARTITION, Some(key)) => record.partition = partition_of_key(key, count),
                (ANY_PARTITION, None) => {
                    record.partition = *keyless.get_or_insert_with(|| any_partition(call, route))
                }
                (index, _) => _ = check_partition(route, Some(index)).map_err(|error| *draft = Err(error)),
            }
        }
    }
}

/// Rotates among the partitions that can take a write, if there are any.
fn any_partition(call: &Call, route: &TopicRoute) -> PartitionIndex {
    let (broker, count) = (&call.server.backend.broker, route.leaders.len());
    let image = broker.metadata.load();
    let is_writable = |index: &PartitionIndex| {
        image.topics().partition(&route.name, *index).is_some_and(|it| {
            let min_isr = || it.effective_min_isr(min_isr_of(&image, &broker.layers.load(), &route.name));
            it.leader >= 0 && (it.isr.len() == it.replicas.len() || it.isr.len() >= min_isr())
        })
    };
    let first = (call.server.rotation.fetch_add(1, Ordering::Relaxed) % count) as PartitionIndex;
    (first..count as PartitionIndex).chain(0..first).find(is_writable).unwrap_or(first)
}

//! Produces the records of Confluent's v3 routes: one, a batch, or a stream of them.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use bytes::Bytes;
use futures_util::stream::{self, StreamExt as _};
use http_body_util::BodyExt as _;
use hyper::body::Body as _;
use jiff::Timestamp;
use serde_json::value::RawValue;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::call::{Call, RequestMemory, is_compressed};
use super::drafts::{
    ANY_PARTITION, Drafts, Outcomes, Produced, RECORDS_MAX, SchemaSelector, SchemaSource, SubjectName,
    parse_headers,
};
use super::error::RestError;
use super::formats::{Format, Source};
use super::json::{self, Items, Members};
use super::limits::{Quota, WaitingSlot};
use super::produce::schema_text;
use super::routes::Input;
use crate::admin::proxy::ProxyRecord;
use crate::admin::record::conversion::RecordPart;
use crate::http::request_body::{self, BodyError};
use crate::types::Ms;

const RECORD_FIELDS: [&str; 5] = ["value", "key", "partition_id", "timestamp", "headers"];
const ID_BYTES_MAX: usize = 80;
/// How long a stream may send no record.
const STREAM_IDLE_MAX: Duration = Duration::from_secs(60);
/// How long a chunked body may take to end after its first record, and still get the status of that record.
const END_WAIT: Duration = Duration::from_millis(200);

/// How a key or a value was given.
#[derive(Clone, Copy)]
enum PartKind {
    Plain(Format),
    /// The index of its selector.
    Schema(usize),
}

#[derive(Default)]
struct Parsed {
    drafts: Drafts,
    kinds: Vec<[Option<PartKind>; 2]>,
    /// The ids of a batch's entries.
    ids: Vec<String>,
}

impl Parsed {
    fn push(&mut self, body: &Source<'_>, members: Result<Members<'_, 5>, RestError>, now: Ms) {
        let mut kinds = [None; 2];
        let record = members.and_then(|[value, key, partition, timestamp, headers]| {
            let mut record = ProxyRecord {
                partition: json::integer(partition, "partition_id")?.unwrap_or(ANY_PARTITION),
                timestamp: timestamp.map(parse_time).transpose()?.unwrap_or(now),
                headers: parse_headers(body, headers)?,
                ..ProxyRecord::default()
            };
            if value.or(key).or(headers).is_none() {
                return Err(RestError::new(422, "The record has no key, value or header"));
            }
            (kinds[0], record.key) = self.part(body, key, RecordPart::Key)?.unzip();
            (kinds[1], record.value) = self.part(body, value, RecordPart::Value)?.unzip();
            Ok(record)
        });
        self.drafts.records.push(record);
        self.kinds.push(kinds);
    }

    fn part(
        &mut self,
        body: &Source<'_>,
        json: Option<&str>,
        part: RecordPart,
    ) -> Result<Option<(PartKind, Bytes)>, RestError> {
        let Some(json) = json else { return Ok(None) };
        let names =
            ["data", "type", "subject", "subject_name_strategy", "schema_id", "schema_version", "schema"];
        let [data, kind, subject, strategy, id, version, text] =
            json::members(json, &names).map_err(|it| it.at(format_args!("{}", part.name())))?;
        let format = kind.map(parse_type).transpose()?;
        let names_schema = [subject, strategy, id, version, text].iter().any(Option::is_some);
        let (id, version) = (json::integer(id, "schema_id")?, json::integer(version, "schema_version")?);
        let subject = subject.map(|it| json::string(it, "subject")).transpose()?;
        let strategy = strategy.map(parse_strategy).transpose()?;
        let Some(data) = data else { return Ok(None) };
        let plain = format
            .or((!names_schema && data.starts_with('"')).then_some(Format::Binary))
            .filter(|it| !it.has_schema());
        if let Some(format) = plain {
            if names_schema {
                return Err(RestError::bad_request("The types BINARY, JSON and STRING have no schema"));
            }
            return Ok(Some((PartKind::Plain(format), format.to_bytes(body, data, part.name())?)));
        }
        let source = match (id, version, text) {
            (Some(id), None, None) => SchemaSource::Id(id),
            (None, version, None) => SchemaSource::Version(version),
            (None, None, Some(text)) if format.is_some() => SchemaSource::Text(schema_text(text)?),
            _ => {
                return Err(RestError::bad_request(
                    "Give only one of schema_id, schema_version, and schema with its type",
                ));
            }
        };
        let subject = match (subject, strategy) {
            (Some(name), None) => SubjectName::Given(name.into_owned()),
            (None, None | Some(SubjectName::Topic)) => SubjectName::Topic,
            (None, Some(by_record)) if id.is_some() || text.is_some() => by_record,
            _ => {
                let why = "Give either subject or subject_name_strategy: TOPIC_NAME, or with schema or schema_id also RECORD_NAME or TOPIC_RECORD_NAME";
                return Err(RestError::bad_request(why));
            }
        };
        let selector = self.drafts.add_selector(SchemaSelector { part, source, subject, format })?;
        self.drafts.encodings.push((self.drafts.records.len(), selector));
        Ok(Some((PartKind::Schema(selector), Format::JsonSchema.to_bytes(body, data, part.name())?)))
    }

    /// Parses a sequence of JSON objects. One that is not valid JSON is the last, because the next one cannot be found.
    fn of_objects(body: &Bytes, now: Ms) -> Result<Parsed, RestError> {
        let mut parsed = Parsed::default();
        let source = &Source::new(body);
        for object in serde_json::Deserializer::from_str(json::text(body)?).into_iter::<&RawValue>() {
            if parsed.kinds.len() == RECORDS_MAX {
                return Err(json::too_many("records", RECORDS_MAX));
            }
            parsed.push(
                source,
                object
                    .map_err(|it| json::invalid(&it))
                    .and_then(|it| json::members(it.get(), &RECORD_FIELDS)),
                now,
            );
        }
        Ok(parsed)
    }

    fn of_batch(body: &Bytes, now: Ms) -> Result<Parsed, RestError> {
        let source = &Source::new(body);
        let (mut parsed, mut ids) = (Parsed::default(), BTreeSet::new());
        let take = &mut |[id, record @ ..]: Members<'_, 6>| {
            let id = id.map(|it| json::string(it, "id")).transpose()?.unwrap_or_default().into_owned();
            if !(1..=ID_BYTES_MAX).contains(&id.len()) || !ids.insert(id.clone()) {
                return Err(RestError::new(
                    422,
                    format!("Each entry needs another id of 1 to {ID_BYTES_MAX} bytes"),
                ));
            }
            parsed.push(source, Ok(record), now);
            parsed.ids.push(id);
            Ok(())
        };
        let [a, b, c, d, e] = RECORD_FIELDS;
        json::members_with_items(
            json::text(body)?,
            &[],
            Items { what: "entries", names: &["id", a, b, c, d, e], count_max: RECORDS_MAX, take },
        )?;
        Ok(parsed)
    }

    /// Returns the result of each record, as the members of a JSON object.
    async fn write(
        self,
        call: &Call,
        topic: &str,
        memory: &mut RequestMemory,
    ) -> Result<Vec<Result<String, RestError>>, RestError> {
        if self.kinds.is_empty() {
            return Err(RestError::new(422, "The request has no records"));
        }
        // A result repeats the topic's name, and is several times as large as one of v2.
        memory.add(call, self.kinds.len() * 2 * (topic.len() + 250)).await?;
        let outcomes = self.drafts.write(call, topic, memory, false).await?;
        let prefix = format!(
            "\"cluster_id\":{},\"topic_name\":\"{topic}\"",
            Value::from(&*call.server.backend.broker.cluster_id)
        );
        let bytes = 1000 * self.kinds.len();
        let describe = move || {
            let results = outcomes.records.iter().zip(self.kinds);
            results
                .map(|(outcome, kinds)| {
                    Ok(describe(&prefix, outcome.as_ref().map_err(RestError::clone)?, kinds, &outcomes))
                })
                .collect()
        };
        call.compute(bytes, describe).await
    }
}

fn parse_strategy(json: &str) -> Result<SubjectName, RestError> {
    match &*json::string(json, "subject_name_strategy")? {
        "TOPIC_NAME" => Ok(SubjectName::Topic),
        "RECORD_NAME" => Ok(SubjectName::Record),
        "TOPIC_RECORD_NAME" => Ok(SubjectName::TopicRecord),
        _ => Err(RestError::bad_request(
            "Invalid subject_name_strategy: use TOPIC_NAME, RECORD_NAME or TOPIC_RECORD_NAME",
        )),
    }
}

fn parse_type(json: &str) -> Result<Format, RestError> {
    let name = json::string(json, "type")?;
    let format = if name.eq_ignore_ascii_case("STRING") {
        Some(Format::Text)
    } else {
        Format::from_name(&name).filter(|it| *it != Format::Text)
    };
    format.ok_or_else(|| {
        RestError::bad_request("Invalid type: use BINARY, JSON, STRING, AVRO, PROTOBUF or JSONSCHEMA")
    })
}

fn parse_time(json: &str) -> Result<Ms, RestError> {
    let time = json::string(json, "timestamp")?
        .parse::<Timestamp>()
        .ok()
        .map(Timestamp::as_millisecond)
        .filter(|it| *it >= 0);
    time.ok_or_else(|| {
        RestError::bad_request("Invalid timestamp: use a time since 1970, such as 2026-01-31T08:00:00Z")
    })
}

fn type_name(format: Format) -> &'static str {
    match format {
        Format::Binary => "BINARY",
        Format::Text => "STRING",
        Format::Json => "JSON",
        Format::Avro => "AVRO",
        Format::Protobuf => "PROTOBUF",
        Format::JsonSchema => "JSONSCHEMA",
    }
}

fn describe(prefix: &str, produced: &Produced, kinds: [Option<PartKind>; 2], outcomes: &Outcomes) -> String {
    let Produced { partition, offset, timestamp, sizes } = produced;
    let time = Timestamp::from_millisecond(*timestamp).unwrap_or(Timestamp::MAX);
    let mut out =
        format!("{prefix},\"partition_id\":{partition},\"offset\":{offset},\"timestamp\":\"{time}\"");
    for ((part, kind), size) in RecordPart::BOTH.into_iter().zip(kinds).zip(sizes) {
        let described = match kind {
            None => continue,
            Some(PartKind::Plain(format)) => json!({"type": type_name(format), "size": size}),
            Some(PartKind::Schema(index)) => {
                let it =
                    outcomes.schemas[index].as_ref().expect("a record with an unknown schema is not written");
                let mut described = json!({"type": type_name(it.format), "size": size, "schema_id": it.id, "subject": &*it.subject});
                it.version.into_iter().for_each(|version| described["schema_version"] = version.into());
                described
            }
        };
        out.extend([",\"", part.name(), "\":", &described.to_string()]);
    }
    out
}

/// One line for each result.
fn lines(results: &[Result<String, RestError>]) -> Vec<u8> {
    let mut out = Vec::new();
    for result in results {
        match result {
            Ok(members) => {
                ["{\"error_code\":200,", members, "}"].into_iter().for_each(|it| json::put(&mut out, it))
            }
            Err(error) => out.extend(error.to_json()),
        }
        json::put(&mut out, "\r\n");
    }
    out
}

pub(super) async fn batch(call: Call, input: &Input<'_>, body: &mut Body) -> Result<Response, RestError> {
    call.check_quota(Quota::Produce)?;
    let (body, mut memory) = call.read_body(input.headers, body).await?;
    let now = call.server.env.clock.now();
    let mut parsed = call.compute(body.len(), move || Parsed::of_batch(&body, now)).await??;
    let (ids, mut lists) = (std::mem::take(&mut parsed.ids), [Vec::new(), Vec::new()]);
    for (id, result) in ids.iter().zip(parsed.write(&call, &input.topic, &mut memory).await?) {
        let out = &mut lists[usize::from(result.is_err())];
        json::put(out, if out.is_empty() { "{\"id\":" } else { ",{\"id\":" });
        json::put_inert_string(out, id);
        out.push(b',');
        match result {
            Ok(members) => json::put(out, &members),
            Err(error) => error.write_fields(out, "message"),
        }
        out.push(b'}');
    }
    Ok(call.respond(
        207,
        [&b"{\"successes\":["[..], &lists[0], b"],\"failures\":[", &lists[1], b"]}"].concat(),
        memory,
    ))
}

pub(super) async fn records(call: Call, input: &Input<'_>, body: &mut Body) -> Result<Response, RestError> {
    call.check_quota(Quota::Produce)?;
    if body.size_hint().exact().is_some() || is_compressed(input.headers)? {
        let (body, memory) = call.read_body(input.headers, body).await?;
        let (results, memory) = write_objects(&call, &input.topic, body, memory).await?;
        return complete_response(&call, &results, memory);
    }
    let (body, slot) = (std::mem::take(body), call.waiting_slot()?);
    let mut stream = RecordStream {
        call,
        topic: input.topic.to_string(),
        body,
        rest: Bytes::new(),
        has_ended: false,
        _slot: slot,
    };
    let (results, memory) =
        stream.write_next().await?.ok_or_else(|| RestError::new(422, "The request has no records"))?;
    // Many clients send a single record in chunks, and must get its status.
    if let [Err(_)] = results[..] {
        stream.await_data(END_WAIT).await?;
    }
    if stream.has_ended {
        return complete_response(&stream.call, &results, memory);
    }
    let first = stream.call.unsent(lines(&results), memory.reservation);
    let rest = stream::unfold(Some(stream), async |stream| {
        let mut stream = stream?;
        Some(match Box::pin(stream.write_next()).await.transpose()? {
            Ok((results, memory)) => (stream.call.unsent(lines(&results), memory.reservation), Some(stream)),
            Err(error) => (lines(&[Err(error)]).into(), None),
        })
    });
    Ok(json::response(200, Bytes::new())
        .map(|_| Body::from_stream(stream::iter([first]).chain(rest).map(Ok::<_, Infallible>))))
}

type Written = (Vec<Result<String, RestError>>, RequestMemory);

async fn write_objects(
    call: &Call,
    topic: &str,
    body: Bytes,
    mut memory: RequestMemory,
) -> Result<Written, RestError> {
    let now = call.server.env.clock.now();
    let parsed = call.compute(body.len(), move || Parsed::of_objects(&body, now)).await??;
    Ok((parsed.write(call, topic, &mut memory).await?, memory))
}

fn complete_response(
    call: &Call,
    results: &[Result<String, RestError>],
    memory: RequestMemory,
) -> Result<Response, RestError> {
    if let [Err(error)] = results {
        return Err(error.clone());
    }
    Ok(json::response(200, call.unsent(lines(results), memory.reservation)))
}

/// A chunked body, whose records are written as they arrive.
struct RecordStream {
    call: Call,
    topic: String,
    body: Body,
    /// What has arrived after the last complete object.
    rest: Bytes,
    has_ended: bool,
    _slot: WaitingSlot,
}

impl RecordStream {
    /// Waits for something other than white space, or for the end of the body.
    async fn await_data(&mut self, limit: Duration) -> Result<(), RestError> {
        let deadline = Instant::now() + limit;
        while !self.has_ended && self.rest.trim_ascii().is_empty() {
            match self.call.wait_until(deadline, self.body.frame()).await {
                None => break,
                Some(None) => self.has_ended = true,
                Some(Some(frame)) => {
                    self.rest = frame
                        .map_err(|_| self.call.body_error(BodyError::Incomplete))?
                        .into_data()
                        .unwrap_or_default()
                }
            }
        }
        Ok(())
    }

    /// Writes the next records that have arrived. Returns `None` at the end of the body.
    async fn write_next(&mut self) -> Result<Option<Written>, RestError> {
        self.await_data(STREAM_IDLE_MAX).await?;
        let call = &self.call;
        if self.has_ended {
            return Ok(None);
        }
        if call.must_end() {
            return Err(RestError::unavailable(
                "The broker is stopping, or the login has expired. Send the remaining records in a new request",
            ));
        }
        if self.rest.trim_ascii().is_empty() {
            return Err(RestError::new(
                408,
                format!("The stream has sent no record for {} s", STREAM_IDLE_MAX.as_secs()),
            ));
        }
        // The objects in an array would pass for a stream, whose status is 200 although each of them fails.
        if self.rest.trim_ascii().starts_with(b"[") {
            return Err(RestError::bad_request(
                "Expected a JSON object, or several without an array around them",
            ));
        }
        let (first, mut objects) = (Some(std::mem::take(&mut self.rest)), ObjectEnds::default());
        let is_enough = &mut |bytes: &[u8]| objects.scan(bytes);
        let read = request_body::read_until(
            &mut self.body,
            &call.server.request_bytes,
            &call.owner,
            call.body_limits(),
            first,
            is_enough,
        )
        .await;
        let (mut bytes, reservation) = read.map_err(|error| call.body_error(error))?;
        if objects.scan(&bytes) {
            self.rest = Bytes::copy_from_slice(&bytes.split_off(objects.last_end));
        }
        // The client cannot retry a part of a stream, so the stream slows down instead.
        while let Some(time) = call.check_quota(Quota::Produce).err().and_then(|it| it.retry_after) {
            tokio::time::sleep(time).await;
        }
        let memory = RequestMemory::new(bytes.len(), reservation);
        write_objects(call, &self.topic, bytes, memory).await.map(Some)
    }
}

/// Finds where the objects of a growing text end, and reads each byte once.
#[derive(Default)]
struct ObjectEnds {
    scanned: usize,
    depth: usize,
    is_in_string: bool,
    is_escaped: bool,
    last_end: usize,
}

impl ObjectEnds {
    /// Returns true if `bytes` has a complete object.
    fn scan(&mut self, bytes: &[u8]) -> bool {
        for (at, byte) in bytes.iter().enumerate().skip(self.scanned) {
            match byte {
                _ if self.is_escaped => self.is_escaped = false,
                b'\\' if self.is_in_string => self.is_escaped = true,
                b'"' => self.is_in_string = !self.is_in_string,
                b'{' if !self.is_in_string => self.depth += 1,
                b'}' if !self.is_in_string && self.depth <= 1 => (self.depth, self.last_end) = (0, at + 1),
                b'}' if !self.is_in_string => self.depth -= 1,
                _ => {}
            }
        }
        self.scanned = bytes.len();
        self.last_end > 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_of_an_object_is_found_however_it_is_split() {
        let (first, mut ends) = (r#" {"a":{"b":"}\"{\\"}}"#, ObjectEnds::default());
        let text = format!("{first}\n{{\"c\":");
        assert_eq!((0..=text.len()).find(|length| ends.scan(&text.as_bytes()[..*length])), Some(first.len()));
        assert!(ends.scan(text.as_bytes()) && ends.last_end == first.len());
    }
}

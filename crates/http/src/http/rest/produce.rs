//! Produces a raw body, or the records of a v2 request.

use std::sync::Arc;

use axum::body::Body;
use axum::http::HeaderName;
use axum::response::Response;
use bytes::Bytes;

use super::call::Call;
use super::drafts::{
    ANY_PARTITION, Drafts, HEADERS_MAX, Outcomes, RECORDS_MAX, SchemaSelector, SchemaSource, SubjectName,
    parse_headers, part_of,
};
use super::error::RestError;
use super::formats::{Format, Source};
use super::json::{self, Items};
use super::limits::Quota;
use super::routes::Input;
use crate::admin::proxy::ProxyRecord;
use crate::admin::record::conversion::RecordPart;
use crate::types::{Ms, PartitionIndex};

/// Whoever may read the topic would get these.
const SECRET_HEADERS: [&str; 3] = ["authorization", "proxy-authorization", "cookie"];

pub(super) async fn raw(call: Call, input: &Input<'_>, body: &mut Body) -> Result<Response, RestError> {
    call.check_quota(Quota::Produce)?;
    let mut record = raw_record(input)?;
    let source = match input.parameter("schema") {
        None => None,
        Some("latest") => Some(SchemaSource::Version(None)),
        Some(id) => Some(SchemaSource::Id(
            id.parse().map_err(|_| RestError::bad_request("Invalid schema: use latest or a schema id"))?,
        )),
    };
    let (value, mut memory) = call.read_body(input.headers, body).await?;
    (record.value, record.timestamp) = (Some(value), call.server.env.clock.now());
    let mut drafts = Drafts { records: vec![Ok(record)], ..Drafts::default() };
    if let Some(source) = source {
        drafts.selectors.push(SchemaSelector {
            part: RecordPart::Value,
            source,
            subject: SubjectName::Topic,
            format: None,
        });
        drafts.encodings.push((0, 0));
    }
    let produced = drafts.write(&call, &input.topic, &mut memory, true).await?.records.remove(0)?;
    let mut out = Vec::with_capacity(128);
    json::put(&mut out, "{\"topic\":");
    json::put_string(&mut out, &input.topic);
    for (name, number) in [
        ("partition", produced.partition.into()),
        ("offset", produced.offset),
        ("timestamp", produced.timestamp),
    ] {
        json::put_name(&mut out, name);
        json::put_number(&mut out, number);
    }
    out.push(b'}');
    Ok(call.respond(200, out, memory))
}

/// The record of a raw request, without its value.
fn raw_record(input: &Input<'_>) -> Result<ProxyRecord, RestError> {
    let copied = |name: &str| match HeaderName::try_from(name) {
        Ok(name) if !SECRET_HEADERS.contains(&name.as_str()) => {
            Ok(input.headers.get_all(name).into_iter().map(|it| Bytes::copy_from_slice(it.as_bytes())))
        }
        _ => Err(RestError::bad_request(
            "A header to copy needs a valid name, and must not have credentials or cookies",
        )),
    };
    let owned = |text: &str| Bytes::copy_from_slice(text.as_bytes());
    let key = match (input.parameter("key"), input.parameter("key_header")) {
        (Some(_), Some(_)) => return Err(RestError::bad_request("Use either key or key_header")),
        (None, Some(name)) => Some(copied(name)?.next().ok_or_else(|| {
            RestError::bad_request(format!("The request has no header {name} for its key"))
        })?),
        (key, None) => key.map(owned),
    };
    let mut headers = Vec::new();
    for header in input.parameters("header") {
        let (name, value) =
            header.split_once(':').ok_or_else(|| RestError::bad_request("Invalid header: use NAME:VALUE"))?;
        headers.push((owned(name), Some(owned(value))));
    }
    let mut names: Vec<&str> = Vec::new();
    for name in input.parameters("copy_header") {
        // Copying one header many times would multiply the size of the request.
        if !names.iter().any(|it| it.eq_ignore_ascii_case(name)) {
            headers.extend(copied(name)?.map(|value| (owned(name), Some(value))));
            names.push(name);
        }
    }
    if headers.len() > HEADERS_MAX {
        return Err(json::too_many("headers", HEADERS_MAX));
    }
    let partition =
        input.number("partition", 0..=i32::MAX.into())?.map_or(ANY_PARTITION, |it| it as PartitionIndex);
    Ok(ProxyRecord { partition, key, headers, ..ProxyRecord::default() })
}

pub(super) async fn records(call: Call, input: &Input<'_>, body: &mut Body) -> Result<Response, RestError> {
    call.check_quota(Quota::Produce)?;
    let (format, partition) = (Format::of_request(input)?, input.partition);
    if partition.is_some_and(|it| it < 0) {
        return Err(RestError::new(RestError::NO_PARTITION, "A partition's number is not negative"));
    }
    let (body, mut memory) = call.read_body(input.headers, body).await?;
    let now = call.server.env.clock.now();
    let drafts = call.compute(body.len(), move || parse(&body, format, partition, now)).await??;
    let parts: Vec<RecordPart> = drafts.selectors.iter().map(|it| it.part).collect();
    let outcomes = drafts.write(&call, &input.topic, &mut memory, true).await?;
    let (status, out) = results(&outcomes, &parts);
    Ok(call.respond(status, out, memory))
}

fn parse(
    body: &Bytes,
    format: Format,
    path_partition: Option<PartitionIndex>,
    now: Ms,
) -> Result<Drafts, RestError> {
    let (shared, mut drafts) = (&Source::new(body), Drafts::default());
    drafts.records.reserve(body.len().min(64 << 10) / 128);
    let take = &mut |[value, key, partition, timestamp, headers]: json::Members<'_, 5>| {
        let part = |json: Option<&str>, name| json.map(|it| format.to_bytes(shared, it, name)).transpose();
        drafts.records.push(Ok(ProxyRecord {
            partition: path_partition.or(json::integer(partition, "partition")?).unwrap_or(ANY_PARTITION),
            timestamp: json::integer(timestamp, "timestamp")?.unwrap_or(now),
            key: part(key, "key")?,
            value: part(value, "value")?,
            headers: parse_headers(shared, headers)?,
        }));
        Ok(())
    };
    let items = Items {
        what: "records",
        names: &["value", "key", "partition", "timestamp", "headers"],
        count_max: RECORDS_MAX,
        take,
    };
    let [key_schema, key_id, value_schema, value_id] = json::members_with_items(
        json::text(body)?,
        &["key_schema", "key_schema_id", "value_schema", "value_schema_id"],
        items,
    )?;
    if drafts.records.is_empty() {
        return Err(RestError::new(422, "The request has no records"));
    }
    for (part, text, id) in
        [(RecordPart::Key, key_schema, key_id), (RecordPart::Value, value_schema, value_id)]
    {
        let name = part.name();
        if !format.has_schema() {
            if text.or(id).is_some() {
                return Err(RestError::new(
                    422,
                    format!("A {name} schema needs the format avro, protobuf or jsonschema in Content-Type"),
                ));
            }
            continue;
        }
        let source = match (json::integer(id, "schema id")?, text) {
            (Some(id), _) => SchemaSource::Id(id),
            (None, Some(text)) => SchemaSource::Text(schema_text(text)?),
            (None, None) if drafts.records.iter_mut().flatten().all(|it| part_of(it, part).is_none()) => {
                continue;
            }
            (None, None) => {
                let code = if part == RecordPart::Key {
                    RestError::NO_KEY_SCHEMA
                } else {
                    RestError::NO_VALUE_SCHEMA
                };
                return Err(RestError::new(
                    code,
                    format!("A record has a {name}, so the request needs {name}_schema or {name}_schema_id"),
                ));
            }
        };
        let selector = drafts.add_selector(SchemaSelector {
            part,
            source,
            subject: SubjectName::Topic,
            format: Some(format),
        })?;
        drafts.encodings.extend((0..drafts.records.len()).map(|index| (index, selector)));
    }
    Ok(drafts)
}

/// A schema is usually a string with JSON in it, and may also be that JSON itself.
pub(super) fn schema_text(json: &str) -> Result<Arc<str>, RestError> {
    Ok(if json.starts_with('"') { json::string(json, "schema")?.into() } else { json.into() })
}

/// The status and the body. `parts` has the part of each schema.
fn results(outcomes: &Outcomes, parts: &[RecordPart]) -> (u16, Vec<u8>) {
    let mut out = Vec::with_capacity(80 * (outcomes.records.len() + 1));
    let code = |error: &RestError| match error.code {
        RestError::DENIED => RestError::DENIED,
        _ if error.is_retriable() => RestError::KAFKA_RETRIABLE,
        _ => RestError::KAFKA,
    };
    json::put(&mut out, "{\"offsets\":[");
    for (index, outcome) in outcomes.records.iter().enumerate() {
        json::put(&mut out, if index == 0 { "{\"partition\":" } else { ",{\"partition\":" });
        match outcome {
            Ok(produced) => {
                json::put_number(&mut out, produced.partition.into());
                json::put(&mut out, ",\"offset\":");
                json::put_number(&mut out, produced.offset);
                json::put(&mut out, ",\"error_code\":null,\"error\":null}");
            }
            Err(error) => {
                json::put(&mut out, "null,\"offset\":null,");
                RestError { code: code(error), ..error.clone() }.write_fields(&mut out, "error");
                out.push(b'}');
            }
        }
    }
    out.push(b']');
    for part in RecordPart::BOTH {
        json::put_name(&mut out, if part == RecordPart::Key { "key_schema_id" } else { "value_schema_id" });
        match parts.iter().zip(&outcomes.schemas).find(|it| *it.0 == part).and_then(|it| it.1.as_ref().ok()) {
            Some(encoding) => json::put_number(&mut out, encoding.id.into()),
            None => json::put(&mut out, "null"),
        }
    }
    let failures = || outcomes.records.iter().filter_map(|it| it.as_ref().err());
    let mut status = 200;
    if let Some(cause) = failures().find(|it| it.is_retriable()).or(failures().next()) {
        let why = format!(
            "{} of {} records were not acknowledged: {}",
            failures().count(),
            outcomes.records.len(),
            cause.message
        );
        let summary =
            RestError::new(Some(code(cause)).filter(|it| *it != RestError::KAFKA).unwrap_or(422), why);
        out.push(b',');
        summary.write_fields(&mut out, "message");
        status = summary.status();
    }
    out.push(b'}');
    (status, out)
}

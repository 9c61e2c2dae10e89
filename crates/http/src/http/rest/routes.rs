//! The table of routes, and the parameters of a request. `openapi.json` must have the same.

use std::borrow::Cow;
use std::ops::RangeInclusive;
use std::time::Duration;

use axum::body::Body;
use axum::http::request::Parts;
use axum::http::{HeaderMap, Method};
use axum::response::Response;
use bytes::Bytes;
use percent_encoding::percent_decode_str;

use super::call::Call;
use super::error::RestError;
use super::{json, metadata, produce, produce_v3, receipts, receive, records, stream};
use crate::admin::proxy::Settlement;
use crate::admin::requests::is_topic_name;
use crate::env::net::BoxFuture;
use crate::telemetry::text::shortened;
use crate::types::PartitionIndex;

const OPENAPI: &str = include_str!("openapi.json");
/// Load balancers close a connection that is silent for 60 s.
const WAIT_MS_MAX: i64 = 30_000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Route {
    Ready,
    OpenApi,
    Metadata(metadata::Subject),
    Produce,
    ProduceRaw,
    ProduceV3,
    ProduceV3Batch,
    Records,
    Stream,
    Receive,
    Settle(Settlement),
}

/// Strimzi's `async` asks for a response before the write is acknowledged, and is ignored.
const PRODUCE: &[&str] = &["async", "format"];
const STREAM: &[&str] = &["format", "isolation", "last_event_id", "offset"];
const RECEIPT: &[&str] = &["receipt"];

/// The method, the path, the route and its query parameters. Produce routes come first, because they are the busiest.
const ROUTES: &[(&str, &str, Route, &[&str])] = {
    use metadata::Subject;
    &[
        ("POST", "/topics/{topic}", Route::Produce, PRODUCE),
        (
            "POST",
            "/topics/{topic}/raw",
            Route::ProduceRaw,
            &["copy_header", "header", "key", "key_header", "partition", "schema"],
        ),
        ("POST", "/topics/{topic}/partitions/{partition}", Route::Produce, PRODUCE),
        ("POST", "/v3/clusters/{cluster}/topics/{topic}/records", Route::ProduceV3, &[]),
        ("POST", "/v3/clusters/{cluster}/topics/{topic}/records:batch", Route::ProduceV3Batch, &[]),
        ("POST", "/queues/{group}/{topic}/receive", Route::Receive, &["format", "max_records", "timeout"]),
        ("POST", "/queues/{group}/{topic}/accept", Route::Settle(Settlement::Accept), RECEIPT),
        ("POST", "/queues/{group}/{topic}/release", Route::Settle(Settlement::Release), RECEIPT),
        ("POST", "/queues/{group}/{topic}/reject", Route::Settle(Settlement::Reject), RECEIPT),
        ("POST", "/queues/{group}/{topic}/renew", Route::Settle(Settlement::Renew), RECEIPT),
        (
            "GET",
            "/topics/{topic}/partitions/{partition}/records",
            Route::Records,
            &["format", "isolation", "max_bytes", "max_records", "offset", "timeout"],
        ),
        ("GET", "/topics/{topic}/stream", Route::Stream, STREAM),
        ("GET", "/topics/{topic}/partitions/{partition}/stream", Route::Stream, STREAM),
        ("GET", "/brokers", Route::Metadata(Subject::Brokers), &[]),
        ("GET", "/v3/clusters", Route::Metadata(Subject::Clusters), &[]),
        ("GET", "/topics", Route::Metadata(Subject::Topics), &[]),
        ("GET", "/topics/{topic}", Route::Metadata(Subject::Topic), &[]),
        ("GET", "/topics/{topic}/partitions", Route::Metadata(Subject::Partitions), &[]),
        ("GET", "/topics/{topic}/partitions/{partition}", Route::Metadata(Subject::Partitions), &[]),
        ("GET", "/topics/{topic}/partitions/{partition}/offsets", Route::Metadata(Subject::Offsets), &[]),
        ("GET", "/ready", Route::Ready, &[]),
        ("GET", "/openapi.json", Route::OpenApi, &[]),
    ]
};

#[derive(Clone, Copy)]
pub(super) struct Matched {
    pub(super) template: &'static str,
    pub(super) route: Route,
    parameters: &'static [&'static str],
}

fn segments(path: &str) -> impl Iterator<Item = Cow<'_, str>> {
    path.strip_suffix('/').unwrap_or(path).split('/').map(|it| percent_decode_str(it).decode_utf8_lossy())
}

pub(super) fn find(method: &Method, path: &str) -> Result<Matched, RestError> {
    let parts: Vec<Cow<'_, str>> = segments(path).take(10).collect();
    let fits = |template: &str| {
        let mut parts = parts.iter();
        template.split('/').all(|it| {
            parts.next().is_some_and(|part| if it.starts_with('{') { !part.is_empty() } else { it == part })
        }) && parts.next().is_none()
    };
    if let Some(&(_, template, route, parameters)) =
        ROUTES.iter().find(|it| it.0 == method.as_str() && fits(it.1))
    {
        return Ok(Matched { template, route, parameters });
    }
    let methods: Vec<&str> = ROUTES.iter().filter(|it| fits(it.1)).map(|it| it.0).collect();
    if let Some(&first) = methods.first() {
        let allow = if methods.len() > 1 { "GET, POST" } else { first };
        return Err(RestError {
            allow: Some(allow),
            ..RestError::new(405, format!("This route takes only {allow}"))
        });
    }
    Err(RestError::new(
        404,
        match parts.get(1).map(|it| &**it) {
            Some("consumers") => {
                "Consumer instances are not served, because each would live on one broker. To share records among workers, use POST \
             /queues/GROUP/TOPIC/receive. To read in order, use GET /topics/TOPIC/stream or /topics/TOPIC/partitions/PARTITION/records"
            }
            _ => "There is no such route. GET /openapi.json lists the routes",
        },
    ))
}

pub(super) fn handle<'a>(
    route: Route,
    call: Call,
    input: &'a Input<'_>,
    body: &'a mut Body,
) -> BoxFuture<'a, Result<Response, RestError>> {
    // Each future has its own box, so a request that waits is no larger than its own handler.
    match route {
        Route::Ready => Box::pin(async move { metadata::ready(&call.server) }),
        Route::OpenApi => Box::pin(async { Ok(json::response(200, Bytes::from_static(OPENAPI.as_bytes()))) }),
        Route::Metadata(subject) => Box::pin(metadata::describe(call, subject, input)),
        Route::Produce => Box::pin(produce::records(call, input, body)),
        Route::ProduceRaw => Box::pin(produce::raw(call, input, body)),
        Route::ProduceV3 => Box::pin(produce_v3::records(call, input, body)),
        Route::ProduceV3Batch => Box::pin(produce_v3::batch(call, input, body)),
        Route::Records => Box::pin(records::read(call, input)),
        Route::Stream => Box::pin(stream::open(call, input)),
        Route::Receive => Box::pin(receive::receive(call, input)),
        Route::Settle(settlement) => Box::pin(receipts::settle(call, settlement, input, body)),
    }
}

/// The head of a request. What its path does not name is empty.
pub(super) struct Input<'a> {
    pub(super) headers: &'a HeaderMap,
    pub(super) topic: Cow<'a, str>,
    pub(super) group: Cow<'a, str>,
    pub(super) partition: Option<PartitionIndex>,
    query: Vec<(Cow<'a, str>, Cow<'a, str>)>,
}

impl<'a> Input<'a> {
    pub(super) fn new(matched: Matched, head: &'a Parts) -> Result<Input<'a>, RestError> {
        let query = form_urlencoded::parse(head.uri.query().unwrap_or_default().as_bytes()).collect();
        let mut input = Input {
            headers: &head.headers,
            topic: Cow::default(),
            group: Cow::default(),
            partition: None,
            query,
        };
        if let Some((name, _)) = input.query.iter().find(|it| !matched.parameters.contains(&&*it.0)) {
            let known =
                if matched.parameters.is_empty() { "none".to_owned() } else { matched.parameters.join(", ") };
            return Err(RestError::bad_request(format!(
                "Unknown parameter \"{}\". The parameters of this route: {known}",
                shortened(name, 100)
            )));
        }
        for (name, value) in matched.template.split('/').zip(segments(head.uri.path())) {
            match name {
                "{topic}" if !is_topic_name(&value) || matches!(&*value, "." | "..") => {
                    return Err(RestError::new(
                        RestError::NO_TOPIC,
                        "A topic's name has up to 249 letters, digits, dots, underscores and hyphens",
                    ));
                }
                "{topic}" => input.topic = value,
                "{group}" if value.trim().is_empty() || value.len() > 255 => {
                    return Err(RestError::bad_request(
                        "A group's name has 1 to 255 bytes, and is not blank",
                    ));
                }
                "{group}" => input.group = value,
                "{partition}" => {
                    input.partition =
                        Some(value.parse().map_err(|_| RestError::new(404, "A partition is a number"))?)
                }
                _ => {}
            }
        }
        Ok(input)
    }

    pub(super) fn parameters(&self, name: &str) -> impl Iterator<Item = &str> {
        self.query.iter().filter(move |it| it.0 == name).map(|it| &*it.1)
    }

    pub(super) fn parameter(&self, name: &str) -> Option<&str> {
        self.query.iter().rfind(|it| it.0 == name).map(|it| &*it.1)
    }

    pub(super) fn number(&self, name: &str, range: RangeInclusive<i64>) -> Result<Option<i64>, RestError> {
        let invalid = || {
            RestError::bad_request(format!(
                "Invalid {name}: use a number from {} to {}",
                range.start(),
                range.end()
            ))
        };
        self.parameter(name)
            .map(|text| text.parse().ok().filter(|it| range.contains(it)).ok_or_else(invalid))
            .transpose()
    }

    /// How long the request waits for records.
    pub(super) fn timeout(&self) -> Result<Duration, RestError> {
        Ok(Duration::from_millis(self.number("timeout", 0..=WAIT_MS_MAX)?.unwrap_or(0).unsigned_abs()))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use serde_json::Value;

    use super::*;

    #[test]
    fn the_openapi_document_has_exactly_the_routes_and_their_parameters() {
        let document: Value = serde_json::from_str(OPENAPI).unwrap();
        let resolved =
            |it: &Value| it["$ref"].as_str().map_or(it, |path| document.pointer(&path[1..]).unwrap()).clone();
        let mut documented = BTreeSet::new();
        for (path, item) in document["paths"].as_object().unwrap() {
            let item = resolved(item);
            for (method, operation) in
                item.as_object().unwrap().iter().filter(|it| it.1.get("responses").is_some())
            {
                let parameters = [&item, operation]
                    .into_iter()
                    .filter_map(|it| it["parameters"].as_array())
                    .flatten()
                    .map(resolved);
                let names = parameters
                    .filter(|it| it["in"] == "query")
                    .map(|it| it["name"].as_str().unwrap().to_owned());
                documented.insert((method.to_uppercase(), path.clone(), BTreeSet::from_iter(names)));
            }
        }
        let served = ROUTES
            .iter()
            .map(|it| (it.0.to_owned(), it.1.to_owned(), it.3.iter().map(|it| (*it).to_owned()).collect()));
        let served = BTreeSet::from_iter(served);
        assert_eq!(Vec::from_iter(documented.symmetric_difference(&served)), Vec::<&(_, _, _)>::new());
    }
}

//! Streams a topic or a partition as server-sent events. An event's id has the position in every partition, so any broker can continue.

use std::convert::Infallible;
use std::io::Write as _;
use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderMap, HeaderName, HeaderValue, header};
use axum::response::Response;
use bytes::Bytes;
use futures_util::stream::{self, StreamExt as _};
use tokio::time::Instant;

use super::call::Call;
use super::error::RestError;
use super::formats::header_text;
use super::json;
use super::limits::WaitingSlot;
use super::log_reader::{LogReader, Positions, Start, WriteRecord, outside_log, recreated};
use super::routes::Input;
use crate::admin::proxy::TopicRoute;
use crate::types::{Offset, PartitionIndex};

const MEDIA_TYPE: &str = "text/event-stream";
/// The id must fit into the header of a request.
const PARTITIONS_MAX: usize = 1000;
/// With more partitions, an id would be larger than most records.
const PARTITIONS_WITH_IDS_MAX: usize = 32;
const CHUNK_BYTES: usize = 256 << 10;
/// Keeps proxies from closing an idle stream. The permissions are checked as often.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(10);
/// A certificate is checked only when a stream begins.
const LIFETIME: Duration = Duration::from_secs(3600);

const WRITE_EVENT: WriteRecord = |renderer, positions, route, partition, record| {
    // The end of the previous event is written late, so that the last one of a chunk can still get an id.
    json::put(&mut renderer.out, if renderer.count == 0 { "data: " } else { "\ndata: " });
    renderer.begin_record(partition, record);
    json::put(&mut renderer.out, "}\n");
    if positions.len() <= PARTITIONS_WITH_IDS_MAX {
        write_id(&mut renderer.out, route, positions);
    }
};

/// Tells a topic from another of the same name.
fn topic_tag(route: &TopicRoute) -> u32 {
    route.id.0.as_u128() as u32
}

/// Writes the line `id: TAG:FIRST_PARTITION:OFFSET,OFFSET,…`.
fn write_id(out: &mut Vec<u8>, route: &TopicRoute, positions: &Positions) {
    _ = write!(out, "id: {:08x}:{}", topic_tag(route), positions.keys().next().unwrap_or(&0));
    for (index, offset) in positions.values().enumerate() {
        out.push(if index == 0 { b':' } else { b',' });
        json::put_number(out, *offset);
    }
    out.push(b'\n');
}

fn parse_id(id: &str, route: &TopicRoute, partition: Option<PartitionIndex>) -> Result<Positions, RestError> {
    let parse = || {
        let mut parts = id.splitn(3, ':');
        let (tag, first) =
            (u32::from_str_radix(parts.next()?, 16).ok()?, parts.next()?.parse::<PartitionIndex>().ok()?);
        let offsets = parts.next()?.split(',').map(|it| it.parse::<Offset>().ok().filter(|it| *it >= 0));
        let offsets: Vec<Offset> = offsets.collect::<Option<_>>()?;
        (first == partition.unwrap_or(0) && (partition.is_none() || offsets.len() == 1))
            .then_some((tag, first, offsets))
    };
    let (tag, first, offsets) = parse()
        .ok_or_else(|| RestError::bad_request("Last-Event-ID is not the id of an event of this route"))?;
    if tag != topic_tag(route) {
        return Err(recreated(route));
    }
    if offsets.len() > route.leaders.len() {
        return Err(RestError::unavailable("Last-Event-ID has more partitions than this broker knows yet"));
    }
    Ok((first..).zip(offsets).collect())
}

struct EventStream {
    reader: LogReader,
    is_whole_topic: bool,
    ends_at: Instant,
    /// The error of the last round, if it brought nothing.
    failure: Option<RestError>,
    is_idle: bool,
    _slot: WaitingSlot,
}

pub(super) async fn open(call: Call, input: &Input<'_>) -> Result<Response, RestError> {
    let (start, slot) = (Start::of(input)?.unwrap_or(Start::Latest), call.waiting_slot()?);
    let mut reader = Box::pin(LogReader::new(call, input)).await?;
    let last_id = Some(header_text(input.headers, "last-event-id"))
        .filter(|it| !it.is_empty())
        .or(input.parameter("last_event_id"));
    match last_id.filter(|it| !it.is_empty()) {
        Some(id) => reader.positions = parse_id(id, &reader.route, input.partition)?,
        None => {
            let partitions = input
                .partition
                .map_or_else(|| all_partitions(&reader.route).map(Vec::from_iter), |it| Ok(vec![it]))?;
            Box::pin(reader.seek(&partitions, start)).await?;
        }
    }
    let (is_whole_topic, ends_at) = (input.partition.is_none(), Instant::now() + LIFETIME);
    let mut events =
        EventStream { reader, is_whole_topic, ends_at, failure: None, is_idle: false, _slot: slot };
    let mut opening = b"retry: 1000\n".to_vec();
    write_id(&mut opening, &events.reader.route, &events.reader.positions);
    // The first round runs before the response begins, so that a missing permission gets its status.
    let first = [Some(json::line(opening).into()), Box::pin(events.read()).await?];
    let rest = stream::unfold(Some(events), async |events| {
        let mut events = events?;
        match events.next_chunk().await {
            Ok(chunk) => Some((chunk?, Some(events))),
            Err(error) => Some((error_event(&error).into(), None)),
        }
    });
    Ok(response(Body::from_stream(
        stream::iter(first.into_iter().flatten()).chain(rest).map(Ok::<_, Infallible>),
    )))
}

/// An `EventSource` reconnects after the end of a stream, but gives up after any status other than 200.
pub(super) fn retries_only_after_success(request: &HeaderMap, error: &RestError) -> bool {
    error.is_retriable() && header_text(request, header::ACCEPT).trim() == MEDIA_TYPE
}

/// A stream that has only the error.
pub(super) fn failed(error: &RestError) -> Response {
    let wait_ms = error.retry_after.map_or(0, |it| it.as_millis()).max(1000);
    response([format!("retry: {wait_ms}\n").into_bytes(), error_event(error)].concat().into())
}

fn response(body: Body) -> Response {
    let mut response = Response::new(body);
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(MEDIA_TYPE));
    // nginx would hold the events back until its buffer is full.
    response
        .headers_mut()
        .insert(HeaderName::from_static("x-accel-buffering"), HeaderValue::from_static("no"));
    response
}

fn error_event(error: &RestError) -> Vec<u8> {
    [&b"event: error\ndata: "[..], &error.to_json(), b"\n\n"].concat()
}

fn all_partitions(route: &TopicRoute) -> Result<std::ops::Range<PartitionIndex>, RestError> {
    match route.leaders.len() {
        count @ ..=PARTITIONS_MAX => Ok(0..count as PartitionIndex),
        count => Err(RestError::new(
            422,
            format!(
                "The topic has {count} partitions, and a stream at most {PARTITIONS_MAX}. Stream them one by one"
            ),
        )),
    }
}

impl EventStream {
    /// Returns `None` when the stream ends, and its client should reconnect.
    async fn next_chunk(&mut self) -> Result<Option<Bytes>, RestError> {
        let keep_alive_at = Instant::now() + KEEP_ALIVE_INTERVAL;
        loop {
            if self.is_idle {
                self.reader.wait(keep_alive_at, self.failure.as_ref()).await;
            }
            if self.reader.call.must_end() || Instant::now() >= self.ends_at {
                return Ok(None);
            }
            match Box::pin(self.read()).await? {
                Some(chunk) => return Ok(Some(chunk)),
                None if Instant::now() >= keep_alive_at => return Ok(Some(Bytes::from_static(b":\n\n"))),
                None => {}
            }
        }
    }

    /// Returns the events of one round of fetches. A retriable error is kept for the next wait.
    async fn read(&mut self) -> Result<Option<Bytes>, RestError> {
        let reader = &mut self.reader;
        if self.is_whole_topic && reader.positions.len() != reader.route.leaders.len() {
            // Everything in a new partition was written after the stream began.
            all_partitions(&reader.route)?.for_each(|it| _ = reader.positions.entry(it).or_insert(0));
        }
        let round = match reader.read((CHUNK_BYTES, usize::MAX), WRITE_EVENT).await {
            Ok(round) => round,
            Err(error) if error.is_retriable() => {
                (self.is_idle, self.failure) = (true, Some(error));
                return Ok(None);
            }
            Err(error) => return Err(error),
        };
        let mut out = round.renderer.out;
        if round.renderer.count > 0 {
            if reader.positions.len() > PARTITIONS_WITH_IDS_MAX {
                write_id(&mut out, &reader.route, &reader.positions);
            }
            out.push(b'\n');
        }
        let mut error = round.error;
        if let Some(range @ (partition, start, _)) = round.out_of_range {
            let position = reader.positions[&partition];
            if position < start {
                reader.positions.insert(partition, start);
                _ = writeln!(
                    out,
                    "event: gap\ndata: {{\"partition\":{partition},\"from_offset\":{position},\"to_offset\":{start}}}"
                );
                write_id(&mut out, &reader.route, &reader.positions);
                out.push(b'\n');
            } else {
                error = Some(outside_log(&reader.route, position, range));
            }
        }
        if let Some(error) = error.take_if(|it| !it.is_retriable()) {
            if out.is_empty() {
                return Err(error);
            }
            // A busy partition must not hide the failure of another.
            out.extend(error_event(&error));
            self.ends_at = Instant::now();
        }
        let has_new_partitions = self.is_whole_topic && reader.positions.len() < reader.route.leaders.len();
        (self.is_idle, self.failure) = (out.is_empty() && !round.has_advanced && !has_new_partitions, error);
        Ok((!out.is_empty()).then(|| reader.call.unsent(out, round.memory)))
    }
}

//! Reads the records of one partition from an offset, with a long poll.

use axum::http::HeaderName;
use axum::response::Response;
use tokio::time::Instant;

use super::call::{Call, MEMORY_WAIT, REQUEST_TIMEOUT};
use super::error::RestError;
use super::log_reader::{LogReader, Start, WriteRecord, outside_log};
use super::routes::Input;
use super::{FETCH_BYTES, json};

const RESPONSE_BYTES_MAX: i64 = 8 << 20;

const WRITE_ITEM: WriteRecord = |renderer, _, _, partition, record| {
    renderer.out.push(if renderer.count == 0 { b'[' } else { b',' });
    renderer.begin_record(partition, record);
    renderer.out.push(b'}');
};

pub(super) async fn read(call: Call, input: &Input<'_>) -> Result<Response, RestError> {
    let (began, timeout, start) =
        (Instant::now(), input.timeout()?, Start::of(input)?.unwrap_or(Start::Earliest));
    let bytes_max = input.number("max_bytes", 1..=RESPONSE_BYTES_MAX)?.map_or(FETCH_BYTES, |it| it as usize);
    let records_max = input.number("max_records", 1..=i32::MAX.into())?.map_or(usize::MAX, |it| it as usize);
    let partition = input.partition.expect("the route has a partition");
    let mut reader = Box::pin(LogReader::new(call, input)).await?;
    Box::pin(reader.seek(&[partition], start)).await?;
    let mut slot = None;
    let (body, memory) = loop {
        let failure = match Box::pin(reader.read((bytes_max, records_max), WRITE_ITEM)).await {
            Ok(mut round) if round.renderer.count > 0 => {
                round.renderer.out.push(b']');
                break (round.renderer.out, round.memory);
            }
            Ok(round) => match round.out_of_range {
                // Retention has moved the start since it was looked up.
                Some((_, offset, _))
                    if matches!(start, Start::Earliest) && offset > reader.positions[&partition] =>
                {
                    reader.positions.insert(partition, offset);
                    continue;
                }
                Some(range) => return Err(outside_log(&reader.route, reader.positions[&partition], range)),
                // Aborted records and markers do not show that the log has no more.
                None if round.has_advanced && began.elapsed() < REQUEST_TIMEOUT => continue,
                None => round.error,
            },
            Err(error) => Some(error),
        };
        let deadline = began
            + failure
                .as_ref()
                .map_or(timeout, |it| if it.status() == 503 { MEMORY_WAIT } else { REQUEST_TIMEOUT });
        let is_over = Instant::now() >= deadline || reader.call.must_end();
        match failure {
            Some(error) if is_over || !error.is_retriable() || error.status() == 429 => return Err(error),
            None if is_over => break (b"[]".to_vec(), None),
            _ if slot.is_none() => slot = Some(reader.call.waiting_slot()?),
            _ => {}
        }
        reader.wait(deadline, failure.as_ref()).await;
    };
    let mut response = json::response(200, reader.call.unsent(json::line(body), memory));
    response
        .headers_mut()
        .insert(HeaderName::from_static("kafka-next-offset"), reader.positions[&partition].into());
    Ok(response)
}

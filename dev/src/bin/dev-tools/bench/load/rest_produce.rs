//! Produces the same JSON records over the Kafka protocol or a route of the REST API. The event loop and the offset checks are those of
//! [`produce`], so the clients differ only in the bytes that they send and in how they parse a response.

use std::io;
use std::net::SocketAddr;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use ottla::types::Rng;
use ottla::wire::records::BatchBuilder;

use super::produce::{self, KafkaProtocol, Node, Plan, Produced, Protocol};
use super::wrong;
use crate::bench::client::Topic;
use crate::bench::frames::{self, Frame, Frames, now_ms};
use crate::bench::http;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Route {
    Kafka,
    /// The v2 route in the `json` format.
    Json,
    /// The v2 route in the `binary` format.
    Binary,
    /// The raw route, which takes one record.
    Raw,
}

/// Returns a JSON object of `bytes` bytes without white space, so that every route stores the same value.
fn value(rng: &mut Rng, bytes: usize) -> String {
    let (id, customer, amount) = (rng.next_u64() % 1_000_000, rng.next_u64() as u32, rng.next_u64() % 1000);
    let mut value =
        format!(r#"{{"id":{id},"customer":"{customer:08x}","amount":{amount}.25,"paid":true,"note":""#);
    while value.len() + 2 < bytes {
        value.push(char::from(b'a' + (rng.next_u64() % 26) as u8));
    }
    value + "\"}"
}

fn v2_body(values: impl Iterator<Item = String>) -> String {
    let records: Vec<String> = values.map(|value| format!(r#"{{"value":{value}}}"#)).collect();
    format!(r#"{{"records":[{}]}}"#, records.join(","))
}

/// Sends requests of `records` records, whose size and number of variants are those of `plan.shape`. `rest` is the node's REST listener.
pub(crate) fn run(
    route: Route,
    node: Node,
    rest: SocketAddr,
    topic: &Topic,
    records: usize,
    plan: &Plan,
) -> io::Result<Produced> {
    let name = &topic.name;
    let frames = Frames::build_with(topic, plan.shape.variants, |partition, salt, index| {
        let mut rng = Rng::new(salt);
        let values: Vec<String> = (0..records).map(|_| value(&mut rng, plan.shape.value_bytes)).collect();
        let (mut builder, now) = (BatchBuilder::new(0), now_ms());
        for value in &values {
            builder.append(now, None, Some(value.as_bytes()));
        }
        let batch = builder.finish();
        let batch_bytes = batch.len() as u64;
        let v2 = |format: &str, body: String| {
            let content_type = format!("application/vnd.kafka.{format}.v2+json");
            http::post(rest, &format!("/topics/{name}/partitions/{partition}"), &content_type, &body)
        };
        let request = match route {
            Route::Kafka => frames::produce(name, partition, index, batch)?,
            Route::Json => v2("json", v2_body(values.into_iter())),
            Route::Binary => {
                v2("binary", v2_body(values.iter().map(|it| format!("\"{}\"", BASE64_STANDARD.encode(it)))))
            }
            Route::Raw => {
                let target = format!("/topics/{name}/raw?partition={partition}");
                http::post(rest, &target, "application/json", &values[0])
            }
        };
        Ok((request, records as u64, batch_bytes))
    })?;
    match route {
        Route::Kafka => produce::run_frames(&KafkaProtocol(topic), &[node], topic, &frames, plan),
        _ => produce::run_frames(&RestProtocol(rest), &[node], topic, &frames, plan),
    }
}

struct RestProtocol(SocketAddr);

impl Protocol for RestProtocol {
    fn address(&self, _: &Node) -> SocketAddr {
        self.0
    }

    fn response(&self, bytes: &[u8], _: usize, frame: &Frame) -> io::Result<Option<(usize, i64)>> {
        let Some((length, body)) = http::response(bytes)? else { return Ok(None) };
        let base_offset = base_offset(body, frame).ok_or_else(|| {
            let start = String::from_utf8_lossy(&body[..body.len().min(300)]);
            wrong(format!(
                "the response does not match {} records for partition {}: {start}",
                frame.records, frame.partition
            ))
        })?;
        Ok(Some((length, base_offset)))
    }
}

/// Returns the first offset in `body` if the partition and the last offset match the request. Parsing every entry would make this
/// client more expensive than the Kafka one, and the load checks the end offsets anyway.
fn base_offset(body: &[u8], frame: &Frame) -> Option<i64> {
    const PARTITION: &[u8] = b"\"partition\":";
    const OFFSET: &[u8] = b"\"offset\":";
    let number_at = |start: usize| {
        let digits = body[start..].iter().take_while(|byte| byte.is_ascii_digit()).count();
        str::from_utf8(&body[start..start + digits]).ok()?.parse::<i64>().ok()
    };
    let partition = number_at(http::find(body, PARTITION)? + PARTITION.len())?;
    let first = number_at(http::find(body, OFFSET)? + OFFSET.len())?;
    let last = number_at(body.windows(OFFSET.len()).rposition(|window| window == OFFSET)? + OFFSET.len())?;
    (partition == i64::from(frame.partition) && last - first + 1 == frame.records as i64).then_some(first)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_json_of_the_requested_size() {
        let mut rng = Rng::new(1);
        for value in (0..100).map(|_| value(&mut rng, 100)) {
            assert_eq!(value.len(), 100);
            serde_json::from_str::<serde_json::Value>(&value).unwrap();
        }
    }

    #[test]
    fn a_response_must_have_the_partition_and_the_offsets_of_its_request() {
        let frame = |partition, records| Frame { at: 0, bytes: 0, partition, records, batch_bytes: 0 };
        let body = br#"{"offsets":[{"partition":3,"offset":9},{"partition":3,"offset":10}]}"#;
        assert_eq!(base_offset(body, &frame(3, 2)), Some(9));
        assert_eq!(base_offset(body, &frame(4, 2)), None);
        assert_eq!(base_offset(body, &frame(3, 3)), None);
        assert_eq!(base_offset(br#"{"offsets":[{"partition":3,"offset":null}]}"#, &frame(3, 1)), None);
    }
}

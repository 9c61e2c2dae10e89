//! Receipts, and the routes that accept, release, reject or renew their records.
//!
//! A receipt is no secret of the broker that issued it: it only names a record and the fetch that has acquired it. The leader compares
//! that and the user with the holder of the lock.

use std::collections::BTreeMap;

use axum::body::Body;
use axum::response::Response;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::{Buf as _, BufMut as _};
use futures_util::future::join_all;
use tokio::time::{Instant, timeout_at};
use uuid::Uuid;

use super::call::{Call, PooledClient, REQUEST_TIMEOUT};
use super::error::RestError;
use super::json;
use super::limits::Quota;
use super::routes::Input;
use crate::admin::AdminError;
use crate::admin::proxy::{QueueTarget, Settlement};
use crate::schema::api::share_fetch_request::AcknowledgementBatch;
use crate::types::{ErrorCode, Offset, PartitionIndex, TopicId};

pub(super) const RECEIPTS_MAX: usize = 500;
const RECEIPT_BYTES: usize = 44;
/// The most receipts with generous white space. A larger body is not parsed.
const BODY_BYTES_MAX: usize = 128 << 10;

/// The records of one partition that one fetch has acquired.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Lock {
    pub(super) holder: Uuid,
    pub(super) topic: TopicId,
    pub(super) partition: PartitionIndex,
}

impl Lock {
    pub(super) fn receipt(self, offset: Offset) -> String {
        let mut bytes = [*self.holder.as_bytes(), *self.topic.0.as_bytes()].concat();
        bytes.put_i32(self.partition);
        bytes.put_i64(offset);
        URL_SAFE_NO_PAD.encode(bytes)
    }

    fn of_receipt(receipt: &str) -> Option<(Lock, Offset)> {
        let bytes = URL_SAFE_NO_PAD.decode(receipt).ok().filter(|it| it.len() == RECEIPT_BYTES)?;
        let mut rest = &bytes[..];
        let [holder, topic] = [(); 2].map(|()| Uuid::from_u128(rest.get_u128()));
        Some((Lock { holder, topic: TopicId(topic), partition: rest.get_i32() }, rest.get_i64()))
            .filter(|it| it.1 >= 0)
    }
}

pub(super) async fn settle(
    call: Call,
    settlement: Settlement,
    input: &Input<'_>,
    body: &mut Body,
) -> Result<Response, RestError> {
    let (body, memory) = call.read_body(input.headers, body).await?;
    let mut receipts: Vec<String> = input.parameters("receipt").map(str::to_owned).collect();
    if body.len() > BODY_BYTES_MAX {
        return Err(json::too_many("receipts", RECEIPTS_MAX));
    }
    if !body.is_empty()
        && let [Some(list)] = json::members(json::text(&body)?, &["receipts"])?
    {
        receipts.extend(serde_json::from_str::<Vec<String>>(list).map_err(|error| json::invalid(&error))?);
    }
    match receipts.len() {
        0 => return Err(RestError::new(422, "The request has no receipts")),
        1..=RECEIPTS_MAX => {}
        _ => return Err(json::too_many("receipts", RECEIPTS_MAX)),
    }
    let parsed: Option<Vec<(Lock, Offset)>> = receipts.iter().map(|it| Lock::of_receipt(it)).collect();
    let parsed =
        parsed.ok_or_else(|| RestError::bad_request("A receipt is not one that receive has returned"))?;
    let mut by_lock = BTreeMap::<Lock, Vec<Offset>>::new();
    parsed.iter().for_each(|(lock, offset)| by_lock.entry(*lock).or_default().push(*offset));
    // A user who is throttled must still settle what it holds, or those records would be delivered again.
    let client = call.unchecked_client(Quota::Other);
    call.route(&client, &input.topic, None, false).await?;
    let deadline = Instant::now() + REQUEST_TIMEOUT;
    let settler = Settler {
        call: &call,
        client: &client,
        group: &input.group,
        topic: &input.topic,
        settlement,
        deadline,
    };
    let mut settling = Vec::new();
    for (lock, offsets) in by_lock {
        settling.push(settler.settle_each(lock, offsets));
    }
    let mut failures = BTreeMap::new();
    failures.extend(join_all(settling).await.into_iter().flatten());
    if settlement == Settlement::Renew && parsed.iter().any(|it| !failures.contains_key(it)) {
        super::memberships::stay_for_lock(&call, &input.group, &input.topic);
    }
    let mut out = b"{\"results\":[".to_vec();
    for (index, (receipt, key)) in receipts.iter().zip(&parsed).enumerate() {
        json::put(&mut out, if index == 0 { "{\"receipt\":" } else { ",{\"receipt\":" });
        json::put_string(&mut out, receipt);
        out.push(b',');
        match failures.get(key) {
            Some(error) => RestError::write_fields(error, &mut out, "error"),
            None => json::put(&mut out, "\"error_code\":null,\"error\":null"),
        }
        out.push(b'}');
    }
    out.push(b']');
    let failed = || parsed.iter().filter_map(|it| failures.get(it));
    let cause = failed().find(|it| it.is_retriable()).or(failed().next());
    if let Some(cause) = cause {
        out.push(b',');
        cause.write_fields(&mut out, "message");
    }
    out.push(b'}');
    Ok(call.respond(cause.map_or(200, RestError::status), out, memory))
}

struct Settler<'a> {
    call: &'a Call,
    client: &'a PooledClient,
    group: &'a str,
    topic: &'a str,
    settlement: Settlement,
    deadline: Instant,
}

impl Settler<'_> {
    /// Returns the failures. A leader applies a request as a whole, so one stale receipt would fail the others.
    async fn settle_each(&self, lock: Lock, mut offsets: Vec<Offset>) -> Vec<((Lock, Offset), RestError)> {
        offsets.sort_unstable();
        offsets.dedup();
        let mut failures = Vec::new();
        match self.settle(lock, &offsets).await {
            Ok(()) => {}
            Err(error) if error.code == RestError::STALE_RECEIPT && offsets.len() > 1 => {
                for offset in offsets {
                    failures.extend(
                        self.settle(lock, &[offset]).await.err().map(|error| ((lock, offset), error)),
                    );
                }
            }
            Err(error) => failures.extend(offsets.into_iter().map(|offset| ((lock, offset), error.clone()))),
        }
        failures
    }

    async fn settle(&self, lock: Lock, offsets: &[Offset]) -> Result<(), RestError> {
        let mut retry = self.client.admin.retry(self.deadline.saturating_duration_since(Instant::now()));
        loop {
            let result = timeout_at(self.deadline, Box::pin(self.send(lock, offsets))).await;
            match result.unwrap_or_else(|_| Err(ErrorCode::RequestTimedOut.into())) {
                Err(AdminError::Kafka(it))
                    if matches!(it.code, ErrorCode::InvalidRecordState | ErrorCode::InvalidRequest) =>
                {
                    let why = "The receipt is not valid for this user and queue: the record is settled, its lock has expired, or its \
                               leader has changed. A record that is not settled is delivered again";
                    return Err(RestError::new(RestError::STALE_RECEIPT, why));
                }
                Err(error) if error.is_retriable() && retry.pause().await => {}
                result => return Ok(result?),
            }
            self.client.set_metadata_offset(self.call.server.backend.broker.image().offset());
        }
    }

    async fn send(&self, lock: Lock, offsets: &[Offset]) -> Result<(), AdminError> {
        let route = self.client.route(self.topic, false).await?;
        if route.id != lock.topic || !route.has_partition(lock.partition) {
            return Err(ErrorCode::InvalidRecordState.into());
        }
        let batch = |run: &[Offset]| AcknowledgementBatch {
            first_offset: run[0],
            last_offset: run[run.len() - 1],
            acknowledge_types: vec![self.settlement as i8],
        };
        let batches = offsets.chunk_by(|a, b| *a == b - 1).map(batch).collect();
        let (leader, holder) = (route.leaders[lock.partition as usize], lock.holder.simple().to_string());
        self.client
            .acknowledge(
                QueueTarget { group: self.group, route: &route, leader, holder: &holder },
                lock.partition,
                batches,
            )
            .await
    }
}

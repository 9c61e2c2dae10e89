//! Client metrics (KIP-714): GetTelemetrySubscriptions and PushTelemetry.
//!
//! The receiver is the node's `/metrics` endpoint, so both APIs are served only by a broker with an HTTP listener. Any client may push,
//! so the instances, their series and the decompressed size of a push are all bounded.

mod instances;
mod otlp;
mod subscription;

use std::sync::Arc;

pub(crate) use self::instances::ClientMetrics;
use self::instances::{Push, SERIES_PER_CLIENT_MAX};
use self::subscription::{ClientIdentity, Rules};
use super::stats::RequestStats;
use super::{Api, On, RequestContext};
use crate::schema::api::{
    GetTelemetrySubscriptionsRequest, GetTelemetrySubscriptionsResponse, PushTelemetryRequest,
    PushTelemetryResponse,
};
use crate::schema::text;
use crate::telemetry::text::shortened;
use crate::types::ErrorCode;
use crate::wire::compress::{self, Codec};

/// In Kafka's order of preference.
const CODECS: [Codec; 4] = [Codec::Zstd, Codec::Lz4, Codec::Gzip, Codec::Snappy];
/// A push may decompress to this many times `telemetry.max.bytes`.
const EXPANSION_MAX: usize = 8;

/// Key 71.
pub(crate) struct GetTelemetrySubscriptions;

impl Api for GetTelemetrySubscriptions {
    type Request = GetTelemetrySubscriptionsRequest;
    type Response = GetTelemetrySubscriptionsResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const ON: On = On::Broker;

    async fn handle(cx: &RequestContext, request: Self::Request) -> Self::Response {
        let subscribed = receiver(cx).and_then(|stats| {
            let metrics = &stats.client_metrics;
            let id = Some(request.client_instance_id).filter(|id| !id.is_nil());
            let client = identity(cx, id.unwrap_or_else(|| metrics.new_instance_id()));
            let image = cx.broker.image();
            // librdkafka prints a line to standard error when it gets an id. Without one it stays silent, and asks again after the interval.
            if id.is_none() && cx.connection.is_librdkafka() && !metrics.has_subscriptions(&image) {
                return Ok((uuid::Uuid::nil(), Arc::new(Rules::default().subscription(&client))));
            }
            Ok((client.instance_id, metrics.subscribe(&image, client)?))
        });
        let response = GetTelemetrySubscriptionsResponse::default();
        match subscribed {
            Err(error) => response.with_error_code(error.code()),
            Ok((instance_id, subscription)) => response
                .with_client_instance_id(instance_id)
                .with_subscription_id(subscription.id)
                .with_accepted_compression_types(CODECS.map(|codec| codec.number() as i8).to_vec())
                .with_push_interval_ms(subscription.interval_ms)
                .with_telemetry_max_bytes(bytes_max(cx) as i32)
                .with_delta_temporality(true)
                .with_requested_metrics(subscription.prefixes.iter().map(|prefix| text(prefix)).collect()),
        }
    }
}

/// Key 72.
pub(crate) struct PushTelemetry;

impl Api for PushTelemetry {
    type Request = PushTelemetryRequest;
    type Response = PushTelemetryResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const ON: On = On::Broker;

    async fn handle(cx: &RequestContext, request: PushTelemetryRequest) -> PushTelemetryResponse {
        let error = push(cx, request).await.err().unwrap_or(ErrorCode::None);
        PushTelemetryResponse::default().with_error_code(error.code())
    }
}

async fn push(cx: &RequestContext, request: PushTelemetryRequest) -> Result<(), ErrorCode> {
    let (metrics, id, bytes_max) = (&receiver(cx)?.client_metrics, request.client_instance_id, bytes_max(cx));
    if id.is_nil() {
        return Err(ErrorCode::InvalidRequest);
    }
    let codec = u8::try_from(request.compression_type).ok().and_then(Codec::from_number);
    let push = Push {
        subscription_id: request.subscription_id,
        is_terminating: request.terminating,
        is_codec_supported: codec.is_some(),
        is_too_large: request.metrics.len() > bytes_max,
    };
    let subscription = metrics.admit(&cx.broker.image(), identity(cx, id), push)?;
    if request.metrics.is_empty() || subscription.prefixes.is_empty() {
        return Ok(());
    }
    let _turn = metrics.decoding.lock().await;
    let decode = move || {
        let (codec, mut buffer) = (codec.unwrap_or(Codec::None), Vec::new());
        let payload =
            compress::plain(codec, &request.metrics, EXPANSION_MAX * bytes_max, &mut buffer).ok()?;
        otlp::decode(payload, |name| subscription.wants(name), SERIES_PER_CLIENT_MAX)
    };
    let points = cx.broker.tasks.run_blocking(decode).await.flatten().ok_or(ErrorCode::InvalidRecord)?;
    metrics.store(id, points);
    Ok(())
}

fn receiver(cx: &RequestContext) -> Result<&Arc<RequestStats>, ErrorCode> {
    cx.connection.stats.as_ref().map(|stats| &stats.node).ok_or(ErrorCode::UnsupportedVersion)
}

fn bytes_max(cx: &RequestContext) -> usize {
    cx.broker.layers.load().number("telemetry.max.bytes").unsigned_abs() as usize
}

fn identity(cx: &RequestContext, instance_id: uuid::Uuid) -> ClientIdentity {
    let software = cx.connection.software.lock().clone();
    let (software_name, software_version) = software.unwrap_or_else(|| ("unknown".into(), "unknown".into()));
    ClientIdentity {
        instance_id,
        client_id: shortened(&cx.client_id, 255).into(),
        software_name: software_name.to_string(),
        software_version: software_version.to_string(),
        peer: cx.connection.peer,
        principal: Arc::clone(cx.principal().text()),
    }
}

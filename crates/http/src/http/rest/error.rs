//! The errors of the REST API, with the codes of Confluent's REST Proxy.

use std::sync::Arc;
use std::time::Duration;

use axum::http::{HeaderValue, header};
use axum::response::Response;

use super::json;
use crate::admin::AdminError;
use crate::http::api_login::LoginFailure;
use crate::http::authenticator::BASIC_CHALLENGE;
use crate::http::login_limit::ATTEMPT_INTERVAL;
use crate::telemetry::text::shortened;
use crate::types::ErrorCode;

/// A message may quote the request.
const MESSAGE_BYTES_MAX: usize = 2000;

#[derive(Clone, Debug)]
pub(super) struct RestError {
    /// The first three digits are the HTTP status.
    pub(super) code: u32,
    pub(super) message: Arc<str>,
    pub(super) retry_after: Option<Duration>,
    /// The method that the route has, for a 405.
    pub(super) allow: Option<&'static str>,
}

impl RestError {
    pub(super) const DENIED: u32 = 40301;
    pub(super) const NO_TOPIC: u32 = 40401;
    pub(super) const NO_PARTITION: u32 = 40402;
    pub(super) const STALE_RECEIPT: u32 = 40901;
    pub(super) const RECREATED_TOPIC: u32 = 40902;
    pub(super) const NOT_A_SHARE_GROUP: u32 = 40903;
    pub(super) const OUT_OF_RANGE: u32 = 41601;
    pub(super) const NO_KEY_SCHEMA: u32 = 42201;
    pub(super) const NO_VALUE_SCHEMA: u32 = 42202;
    pub(super) const INVALID_SCHEMA: u32 = 42205;
    pub(super) const KAFKA: u32 = 50002;
    pub(super) const KAFKA_RETRIABLE: u32 = 50003;

    pub(super) fn new(code: u32, message: impl AsRef<str>) -> RestError {
        RestError {
            code,
            message: shortened(message.as_ref(), MESSAGE_BYTES_MAX).into(),
            retry_after: None,
            allow: None,
        }
    }

    pub(super) fn bad_request(message: impl AsRef<str>) -> RestError {
        RestError::new(400, message)
    }

    pub(super) fn unavailable(message: impl AsRef<str>) -> RestError {
        RestError { retry_after: Some(Duration::from_secs(1)), ..RestError::new(503, message) }
    }

    pub(super) fn of_login((status, why): LoginFailure) -> RestError {
        let error = RestError::new(if status == 401 { 40101 } else { status.into() }, why);
        RestError { retry_after: (status == 429).then_some(ATTEMPT_INTERVAL), ..error }
    }

    /// Says which part of the request the error is about.
    pub(super) fn at(self, place: std::fmt::Arguments<'_>) -> RestError {
        RestError { message: format!("{place}: {}", self.message).into(), ..self }
    }

    pub(super) fn status(&self) -> u16 {
        (if self.code >= 1000 { self.code / 100 } else { self.code }) as u16
    }

    pub(super) fn is_retriable(&self) -> bool {
        self.code == RestError::KAFKA_RETRIABLE || self.retry_after.is_some()
    }

    /// Writes `"error_code":…,"NAME":"…"`.
    pub(super) fn write_fields(&self, out: &mut Vec<u8>, name: &str) {
        json::put(out, "\"error_code\":");
        json::put_number(out, self.code.into());
        json::put_name(out, name);
        json::put_inert_string(out, &self.message);
    }

    pub(super) fn to_json(&self) -> Vec<u8> {
        let mut out = vec![b'{'];
        self.write_fields(&mut out, "message");
        out.push(b'}');
        out
    }

    pub(super) fn response(&self) -> Response {
        let mut response = json::response(self.status(), json::line(self.to_json()).into());
        let headers = response.headers_mut();
        if let Some(time) = self.retry_after {
            headers.insert(header::RETRY_AFTER, (time.as_millis().div_ceil(1000).max(1) as u64).into());
        }
        if let Some(method) = self.allow {
            headers.insert(header::ALLOW, HeaderValue::from_static(method));
        }
        if self.status() == 401 {
            headers.insert(header::WWW_AUTHENTICATE, HeaderValue::from_static(BASIC_CHALLENGE));
        }
        response
    }
}

impl From<&AdminError> for RestError {
    fn from(error: &AdminError) -> RestError {
        use ErrorCode as Kafka;
        let code = match error {
            AdminError::Kafka(it) => match it.code {
                code if code.is_denial() => RestError::DENIED,
                Kafka::UnknownTopicOrPartition | Kafka::UnknownTopicId => RestError::NO_TOPIC,
                Kafka::MessageTooLarge | Kafka::RecordListTooLarge => 413,
                Kafka::InvalidRecord
                | Kafka::InvalidTimestamp
                | Kafka::InvalidTopicException
                | Kafka::PolicyViolation => 422,
                Kafka::GroupMaxSizeReached | Kafka::ShareSessionLimitReached => {
                    return RestError::unavailable(error.to_string());
                }
                code if code.is_retriable() => RestError::KAFKA_RETRIABLE,
                _ => RestError::KAFKA,
            },
            other if other.is_transient() => RestError::KAFKA_RETRIABLE,
            _ => RestError::KAFKA,
        };
        RestError::new(code, error.to_string())
    }
}

impl From<AdminError> for RestError {
    fn from(error: AdminError) -> RestError {
        RestError::from(&error)
    }
}

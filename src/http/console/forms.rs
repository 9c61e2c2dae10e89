//! Reads forms and query strings, within limits.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::request::Parts;
use axum::http::{Method, StatusCode, header};
use http_body_util::{BodyExt as _, LengthLimitError, Limited};
use hyper::body::Body as _;
use tokio::time::timeout;

use super::guards::Rejection;

/// Enough for a record of the default maximum size, even if every byte is percent-encoded.
pub(super) const FORM_BYTES_MAX: usize = 4 << 20;
/// For the forms that are read before the user is known. A bearer token can have several kilobytes.
pub(super) const SMALL_FORM_BYTES_MAX: usize = 32 << 10;
const FIELDS_MAX: usize = 10_000;
const BODY_TIMEOUT: Duration = Duration::from_secs(10);

/// The fields of a form or a query string, in their order. It has no `Debug`, because a field may be a password.
#[derive(Clone, Default)]
pub(super) struct FormFields(Arc<[(String, String)]>);

impl FormFields {
    /// Decodes `application/x-www-form-urlencoded`. Invalid UTF-8 is replaced.
    pub(super) fn parse(encoded: &[u8]) -> FormFields {
        FormFields(form_urlencoded::parse(encoded).into_owned().collect())
    }

    /// The first value of a field.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.all(name).next()
    }

    /// The first value of a field, or an empty text.
    pub(super) fn text(&self, name: &str) -> &str {
        self.get(name).unwrap_or_default()
    }

    pub(super) fn all<'a>(&'a self, name: &str) -> impl Iterator<Item = &'a str> {
        self.iter().filter(move |(key, _)| *key == name).map(|(_, value)| value)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(key, value)| (key.as_str(), value.as_str()))
    }
}

/// Returns the fields of the body of a POST, followed by those of the query string.
pub(super) async fn read(head: &Parts, body: Body, bytes_max: usize) -> Result<FormFields, Rejection> {
    let query = head.uri.query().unwrap_or_default().as_bytes();
    if head.method != Method::POST {
        return Ok(FormFields::parse(query));
    }
    let content_type =
        head.headers.get(header::CONTENT_TYPE).and_then(|it| it.to_str().ok()?.split(';').next());
    if !content_type.is_some_and(|it| it.trim().eq_ignore_ascii_case("application/x-www-form-urlencoded")) {
        let detail = "Send the form as application/x-www-form-urlencoded.";
        return Err(Rejection::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, "Unsupported form encoding", detail));
    }
    let too_large = || {
        let detail = format!(
            "A form may have at most {bytes_max} bytes and {FIELDS_MAX} fields. Nothing was changed."
        );
        Rejection::new(StatusCode::PAYLOAD_TOO_LARGE, "The form is too large", detail)
    };
    let incomplete = |status| {
        Rejection::new(
            status,
            "The form is incomplete",
            "The form did not arrive in full. Nothing was changed.",
        )
    };
    if body.size_hint().lower() > bytes_max as u64 {
        return Err(too_large());
    }
    let bytes = match timeout(BODY_TIMEOUT, Limited::new(body, bytes_max).collect()).await {
        Ok(Ok(collected)) => collected.to_bytes(),
        Ok(Err(error)) if error.is::<LengthLimitError>() => return Err(too_large()),
        Ok(Err(_)) => return Err(incomplete(StatusCode::BAD_REQUEST)),
        Err(_) => return Err(incomplete(StatusCode::REQUEST_TIMEOUT)),
    };
    if bytes.split(|byte| *byte == b'&').nth(FIELDS_MAX).is_some() {
        return Err(too_large());
    }
    Ok(FormFields::parse(&[&bytes, query].join(&b'&')))
}

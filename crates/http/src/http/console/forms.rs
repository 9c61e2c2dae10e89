//! Reads forms and query strings, within limits.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::request::Parts;
use axum::http::{Method, StatusCode, header};
use http_body_util::BodyExt as _;
use hyper::body::Body as _;
use tokio::time::timeout;

use super::guards::Rejection;

/// Enough for a record of the default maximum size, even if every byte is percent-encoded.
pub(super) const PAGE_FORM: FormLimits = FormLimits { bytes_max: 4 << 20, fields_max: 10_000 };
/// For the forms that are read before the user is known. A bearer token can have several kilobytes.
pub(super) const LOGIN_FORM: FormLimits = FormLimits { bytes_max: 32 << 10, fields_max: 32 };
/// A page splits a list into items and repeats a name in its links, which takes many times the memory of the text.
const FIELD_BYTES_MAX: usize = 256 << 10;
/// These hold a record, a schema, or an offset for each partition.
const LONG_FIELDS: [&str; 5] = ["key", "value", "schema", "plan", "cursor"];
const BODY_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, Copy)]
pub(super) struct FormLimits {
    bytes_max: usize,
    /// For the body and for the query string. A field of two bytes takes about 60 once it is decoded.
    fields_max: usize,
}

impl FormLimits {
    fn exceeded(self) -> Rejection {
        let FormLimits { bytes_max, fields_max } = self;
        let detail = format!(
            "A form may have at most {bytes_max} bytes and {fields_max} fields. Nothing was changed."
        );
        Rejection::new(StatusCode::PAYLOAD_TOO_LARGE, "The form is too large", detail)
    }

    fn check_fields(self, encoded: &[u8]) -> Result<(), Rejection> {
        encoded.split(|byte| *byte == b'&').nth(self.fields_max).map_or(Ok(()), |_| Err(self.exceeded()))
    }
}

/// The fields of a form or a query string, in their order. It has no `Debug`, because a field may be a password.
#[derive(Clone, Default)]
pub(super) struct FormFields(Arc<[(String, String)]>);

impl FormFields {
    /// Decodes `application/x-www-form-urlencoded`. Invalid UTF-8 is replaced.
    pub(super) fn parse(encoded: &[u8]) -> FormFields {
        FormFields(form_urlencoded::parse(encoded).into_owned().collect())
    }

    pub(super) fn single(name: &str, value: &str) -> FormFields {
        FormFields([(name.to_owned(), value.to_owned())].into())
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
pub(super) async fn read(head: &Parts, body: Body, limits: FormLimits) -> Result<FormFields, Rejection> {
    let query = head.uri.query().unwrap_or_default().as_bytes();
    limits.check_fields(query)?;
    if head.method != Method::POST {
        return Ok(FormFields::parse(query));
    }
    let content_type =
        head.headers.get(header::CONTENT_TYPE).and_then(|it| it.to_str().ok()?.split(';').next());
    if !content_type.is_some_and(|it| it.trim().eq_ignore_ascii_case("application/x-www-form-urlencoded")) {
        let detail = "Send the form as application/x-www-form-urlencoded.";
        return Err(Rejection::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, "Unsupported form encoding", detail));
    }
    let bytes = timeout(BODY_TIMEOUT, read_body(body, limits))
        .await
        .map_err(|_| incomplete(StatusCode::REQUEST_TIMEOUT))??;
    limits.check_fields(&bytes)?;
    let fields = FormFields(
        [&bytes[..], query].into_iter().flat_map(|it| form_urlencoded::parse(it).into_owned()).collect(),
    );
    if fields.iter().any(|(name, value)| value.len() > FIELD_BYTES_MAX && !LONG_FIELDS.contains(&name)) {
        let detail = format!(
            "A field other than a key, a value or a schema may have at most {FIELD_BYTES_MAX} bytes. Nothing was changed."
        );
        return Err(Rejection::new(StatusCode::PAYLOAD_TOO_LARGE, "The form is too large", detail));
    }
    Ok(fields)
}

/// Copies each frame and drops it. A frame of one byte would otherwise keep a whole read buffer of the connection allocated.
async fn read_body(mut body: Body, limits: FormLimits) -> Result<Vec<u8>, Rejection> {
    let announced = body.size_hint().lower();
    if announced > limits.bytes_max as u64 {
        return Err(limits.exceeded());
    }
    let mut bytes = Vec::new();
    while let Some(frame) = body.frame().await {
        let data = frame.map_err(|_| incomplete(StatusCode::BAD_REQUEST))?.into_data().unwrap_or_default();
        let length = bytes.len() + data.len();
        if length > limits.bytes_max {
            return Err(limits.exceeded());
        }
        // The allocator keeps each outgrown buffer for a while, so doubling ends once an eighth of the announced length has arrived.
        // A client cannot reserve memory with `Content-Length` alone.
        let capacity = if (length..=8 * length).contains(&(announced as usize)) {
            announced as usize
        } else {
            length.next_power_of_two().min(limits.bytes_max)
        };
        bytes.reserve_exact(capacity - bytes.len());
        bytes.extend_from_slice(&data);
    }
    Ok(bytes)
}

fn incomplete(status: StatusCode) -> Rejection {
    Rejection::new(status, "The form is incomplete", "The form did not arrive in full. Nothing was changed.")
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    async fn post(query: &str, body: Body) -> Result<usize, StatusCode> {
        let request = axum::http::Request::post(format!("/?{query}"))
            .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
        let (head, ()) = request.body(()).unwrap().into_parts();
        read(&head, body, LOGIN_FORM).await.map(|fields| fields.iter().count()).map_err(|it| it.status)
    }

    #[tokio::test]
    async fn a_body_in_single_bytes_keeps_no_read_buffer() {
        for (extra, expected) in [(0, Ok(1)), (1, Err(StatusCode::PAYLOAD_TOO_LARGE))] {
            let buffer = Bytes::from(vec![b'a'; 8192]);
            let frames = (0..LOGIN_FORM.bytes_max + extra).map(move |_| {
                assert!(buffer.is_unique(), "an earlier frame is still held");
                Ok::<_, std::io::Error>(buffer.slice(..1))
            });
            assert_eq!(post("", Body::from_stream(futures_util::stream::iter(frames))).await, expected);
        }
    }

    #[tokio::test]
    async fn a_login_has_few_fields_in_its_body_and_its_query() {
        let many = "a&".repeat(1000);
        assert_eq!(post("a=1", Body::from("b=2")).await, Ok(2));
        assert_eq!(post(&many, Body::empty()).await, Err(StatusCode::PAYLOAD_TOO_LARGE));
        assert_eq!(post("", Body::from(many)).await, Err(StatusCode::PAYLOAD_TOO_LARGE));
    }
}

//! The formats of keys and values, and the media types that name them.

use std::borrow::Cow;
use std::cell::RefCell;

use axum::http::{HeaderMap, HeaderValue, header};
use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use bytes::{Bytes, BytesMut};

use super::error::RestError;
use super::json;
use super::routes::Input;

const V2_TYPE: &str = "application/vnd.kafka.v2+json";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Format {
    Binary,
    Text,
    Json,
    Avro,
    Protobuf,
    JsonSchema,
}

const NAMES: [(&str, Format); 6] = [
    ("binary", Format::Binary),
    ("text", Format::Text),
    ("json", Format::Json),
    ("avro", Format::Avro),
    ("protobuf", Format::Protobuf),
    ("jsonschema", Format::JsonSchema),
];

const DECODED_CHUNK_BYTES: usize = 16 << 10;

/// A request's body, and the buffer that its decoded base64 values share.
pub(super) struct Source<'a> {
    bytes: &'a Bytes,
    decoded: RefCell<BytesMut>,
}

impl Source<'_> {
    pub(super) fn new(bytes: &Bytes) -> Source<'_> {
        Source { bytes, decoded: RefCell::default() }
    }
}

impl Format {
    pub(super) fn from_name(name: &str) -> Option<Format> {
        NAMES.iter().find(|it| it.0.eq_ignore_ascii_case(name)).map(|it| it.1)
    }

    pub(super) fn has_schema(self) -> bool {
        matches!(self, Format::Avro | Format::Protobuf | Format::JsonSchema)
    }

    /// `Some(None)` for a JSON type that names no format. Version 1 of Confluent's API has the same bodies.
    fn of_media_type(text: &str) -> Option<Option<Format>> {
        let media_type = text.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
        if media_type == "application/json" {
            return Some(None);
        }
        let middle = media_type.strip_prefix("application/vnd.kafka")?.strip_suffix("+json")?;
        match middle.strip_suffix(".v2").or(middle.strip_suffix(".v1")).unwrap_or(middle) {
            "" => Some(None),
            name => Format::from_name(name.strip_prefix('.')?).map(Some),
        }
    }

    fn of_parameter(input: &Input<'_>) -> Result<Option<Format>, RestError> {
        let invalid = || {
            RestError::bad_request(format!("Invalid format: use one of {}", NAMES.map(|it| it.0).join(", ")))
        };
        input.parameter("format").map(|name| Format::from_name(name).ok_or_else(invalid)).transpose()
    }

    /// The format of the records in a request.
    pub(super) fn of_request(input: &Input<'_>) -> Result<Format, RestError> {
        if let Some(format) = Format::of_parameter(input)? {
            return Ok(format);
        }
        match header_text(input.headers, header::CONTENT_TYPE) {
            "" | "application/octet-stream" => Ok(Format::Binary),
            named => Format::of_media_type(named).map(|it| it.unwrap_or(Format::Binary)).ok_or_else(|| {
                let why = "Send the records with Content-Type: application/vnd.kafka.FORMAT.v2+json, or with the parameter format. \
                           To write the body as one record, use POST /topics/TOPIC/raw";
                RestError::new(415, why)
            }),
        }
    }

    /// The format of the records in a response. Fails if the client accepts no JSON.
    pub(super) fn of_response(input: &Input<'_>) -> Result<Format, RestError> {
        if let Some(format) = Format::of_parameter(input)? {
            return Ok(format);
        }
        let accepted = || header_text(input.headers, header::ACCEPT).split(',');
        let is_wildcard = |it: &str| {
            matches!(
                it.split(';').next().unwrap_or_default().trim(),
                "" | "*/*" | "application/*" | "*/json" | "text/event-stream"
            )
        };
        if !accepted().any(|it| is_wildcard(it) || Format::of_media_type(it).is_some()) {
            return Err(RestError::new(
                406,
                "The response is JSON. Accept application/json or application/vnd.kafka.FORMAT.v2+json",
            ));
        }
        Ok(accepted().find_map(|it| Format::of_media_type(it)?).unwrap_or(Format::Binary))
    }

    /// The bytes that the member `name` stands for. `json` is a part of `body`, which the result may share. A format with a schema keeps
    /// the JSON, which is encoded once the schema is known.
    pub(super) fn to_bytes(self, body: &Source<'_>, json: &str, name: &str) -> Result<Bytes, RestError> {
        let shared = |text: Cow<'_, str>| match text {
            Cow::Borrowed(part) => body.bytes.slice_ref(part.as_bytes()),
            Cow::Owned(text) => text.into(),
        };
        match self {
            Format::Binary => {
                let invalid = || {
                    RestError::bad_request(format!(
                        "The {name} is not a base64 string, as the binary format requires"
                    ))
                };
                let text = json::string(json, name).map_err(|_| invalid())?;
                let engine = if text.len() % 4 == 0 { &STANDARD } else { &STANDARD_NO_PAD };
                let (mut decoded, bytes_max) = (body.decoded.borrow_mut(), text.len().div_ceil(4) * 3);
                if decoded.len() < bytes_max {
                    *decoded = BytesMut::zeroed(bytes_max.max(body.bytes.len().min(DECODED_CHUNK_BYTES)));
                }
                let length = engine.decode_slice(&*text, &mut decoded[..bytes_max]).map_err(|_| invalid())?;
                Ok(decoded.split_to(length).freeze())
            }
            Format::Text => json::string(json, name).map(shared),
            Format::Json | Format::JsonSchema => Ok(shared(json::compact(json, name == "key"))),
            Format::Avro | Format::Protobuf => Ok(shared(json.into())),
        }
    }
}

pub(super) fn header_text(headers: &HeaderMap, name: impl header::AsHeaderName) -> &str {
    headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

/// Labels a JSON response with the vendor type that the client has asked for.
pub(super) fn set_response_type(request: &HeaderMap, response: &mut HeaderMap) {
    let accepted = header_text(request, header::ACCEPT);
    if !accepted.contains("vnd.kafka") || header_text(response, header::CONTENT_TYPE) != "application/json" {
        return;
    }
    let format = accepted.split(',').find_map(|it| Format::of_media_type(it)?);
    let named = NAMES
        .iter()
        .find(|it| Some(it.1) == format)
        .map(|it| format!("application/vnd.kafka.{}.v2+json", it.0));
    response.insert(
        header::CONTENT_TYPE,
        named.and_then(|it| it.try_into().ok()).unwrap_or(HeaderValue::from_static(V2_TYPE)),
    );
}

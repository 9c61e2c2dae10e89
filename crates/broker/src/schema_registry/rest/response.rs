//! What handlers return, and the bodies of responses.

use serde_json::{Value, json};

use super::RestCall;
use super::access::Denial;
use crate::schema_format::{PrintStyle, SchemaType};
use crate::schema_registry::state::{Command, JsonObject, RegistryError, RegistryState, SchemaVersion};

const LIST_BYTES_MAX: usize = 32 << 20;

pub struct RestResponse {
    pub status: u16,
    pub body: Vec<u8>,
}

impl RestResponse {
    pub(super) fn json(value: &Value) -> RestResponse {
        RestResponse { status: 200, body: value.to_string().into_bytes() }
    }
}

impl From<RegistryError> for RestResponse {
    fn from(error: RegistryError) -> RestResponse {
        let body = json!({"error_code": error.code, "message": error.message});
        RestResponse { status: error.status(), ..RestResponse::json(&body) }
    }
}

pub(super) enum Outcome {
    Respond(RestResponse),
    /// The command is authorized.
    Submit(Box<Command>),
}

pub(super) enum RestError {
    Registry(RegistryError),
    Denied(Denial),
}

impl From<RegistryError> for RestError {
    fn from(error: RegistryError) -> RestError {
        RestError::Registry(error)
    }
}

impl From<Denial> for RestError {
    fn from(denial: Denial) -> RestError {
        RestError::Denied(denial)
    }
}

pub(super) type HandlerResult = Result<Outcome, RestError>;

pub(super) fn respond(value: Value) -> HandlerResult {
    Ok(Outcome::Respond(RestResponse::json(&value)))
}

pub(super) fn submit(command: Command) -> HandlerResult {
    Ok(Outcome::Submit(Box::new(command)))
}

pub(super) fn respond_with_list(items: &mut dyn Iterator<Item = Value>) -> HandlerResult {
    let mut body = String::from("[");
    for (index, item) in items.enumerate() {
        body.extend([if index > 0 { "," } else { "" }, &item.to_string()]);
        if body.len() >= LIST_BYTES_MAX {
            let why = format!(
                "The response exceeds {LIST_BYTES_MAX} bytes. Request it in pages, with offset and limit={index}"
            );
            return Err(RegistryError::new(RegistryError::TOO_LARGE, why).into());
        }
    }
    Ok(Outcome::Respond(RestResponse { status: 200, body: (body + "]").into_bytes() }))
}

impl RestCall {
    /// Responds with the items that `offset` and `limit` select.
    pub(super) fn respond_with_page(&self, items: &mut dyn Iterator<Item = Value>) -> HandlerResult {
        let (offset, limit) = self.request.page()?;
        respond_with_list(&mut items.skip(offset).take(limit))
    }

    pub(super) fn respond_with_text(&self, state: &RegistryState, version: &SchemaVersion) -> HandlerResult {
        let text = self.printed(state, version)?.unwrap_or_else(|| version.schema.text.to_string());
        Ok(Outcome::Respond(RestResponse { status: 200, body: text.into_bytes() }))
    }

    pub(super) fn entry(
        &self,
        state: &RegistryState,
        version: &SchemaVersion,
    ) -> Result<JsonObject, RestError> {
        let mut entry = version.to_json();
        if let Some(text) = self.printed(state, version)? {
            entry.insert("schema".to_owned(), text.into());
        }
        Ok(entry)
    }

    /// The schema in the requested `format`. `None` stands for the stored text, which is served even if it does not parse.
    fn printed(&self, state: &RegistryState, version: &SchemaVersion) -> Result<Option<String>, RestError> {
        match (self.request.print_style(), version.schema.schema_type) {
            (Some(style @ PrintStyle::Serialized), SchemaType::Protobuf)
            | (Some(style @ PrintStyle::Resolved), SchemaType::Avro) => {
                self.with_parser(|parser| Ok(Some(parser.parse_stored(state, version)?.print(style))))
            }
            _ => Ok(None),
        }
    }
}

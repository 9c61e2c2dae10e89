//! Takes the place of `schemas.rs` in a build without the schema registry.

use std::convert::Infallible;
use std::sync::Arc;

use super::call::Call;
use super::drafts::SchemaSelector;
use super::error::RestError;
use super::formats::Format;
use crate::admin::AdminClient;
use crate::admin::record::StoredRecord;
use crate::admin::record::conversion::RecordPart;

const NO_REGISTRY: &str = "this binary was built without the schema-registry feature";

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SchemaRef(Infallible);

#[derive(Default)]
pub(super) struct SchemaCache {}

/// No value of it exists.
pub(super) struct Encoding {
    pub(super) id: i32,
    pub(super) format: Format,
    pub(super) subject: Arc<str>,
    pub(super) version: Option<i32>,
    schema: Infallible,
}

impl Encoding {
    pub(super) fn encode(&self, _: RecordPart, _: &[u8]) -> Result<Vec<u8>, RestError> {
        match self.schema {}
    }

    pub(super) fn decode(&self, _: &StoredRecord<'_>, _: RecordPart) -> Result<String, String> {
        match self.schema {}
    }
}

pub(super) fn reference(_: &StoredRecord<'_>, _: RecordPart) -> Result<SchemaRef, String> {
    Err(NO_REGISTRY.to_owned())
}

pub(super) async fn resolve(
    call: &Call,
    _: &AdminClient,
    _: &str,
    _: &SchemaSelector,
) -> Result<Encoding, RestError> {
    let SchemaCache {} = &call.server.schemas;
    Err(RestError::new(RestError::INVALID_SCHEMA, format!("Schemas are not supported: {NO_REGISTRY}")))
}

pub(super) async fn load(
    _: &Call,
    _: &AdminClient,
    _: &str,
    schema: SchemaRef,
    _: RecordPart,
) -> Result<Encoding, RestError> {
    match schema.0 {}
}

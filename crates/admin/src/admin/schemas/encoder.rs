//! Encodes the keys or the values of records from JSON, with one registered schema.

use std::sync::Arc;

use super::decoder::header_name;
use super::transport::malformed;
use super::{SchemaClient, subject};
use crate::admin::AdminError;
use crate::admin::record::NewRecord;
use crate::admin::record::conversion::{Encoder, RecordPart};
use crate::schema_format::framing::{self, SchemaRef};
use crate::schema_format::{Budget, Schema, SchemaType};

pub struct RecordEncoder {
    part: RecordPart,
    id: SchemaRef,
    schema: Arc<dyn Schema>,
    /// The index path of the Protobuf message that the command names.
    message: Option<Vec<u32>>,
}

impl RecordEncoder {
    /// `selector` is an id or `SUBJECT[:VERSION]`, in `context`.
    pub async fn new(
        client: &SchemaClient,
        part: RecordPart,
        context: &str,
        selector: &str,
        message: Option<&str>,
    ) -> Result<RecordEncoder, AdminError> {
        let id = selector.parse().ok().map(SchemaRef::Id);
        let (name, version) = if id.is_some() { ("", None) } else { subject::split_version(selector) };
        let name = subject::qualified(context, name);
        let entry = match id {
            Some(id) => client.schema(id, &name).await?,
            None => client.version(&name, version).await?,
        };
        let schema = client.parse(entry.subject.as_ref().unwrap_or(&name), &entry.document).await?;
        let id = SchemaRef::Id(entry.id.ok_or_else(malformed)?);
        let encoder = RecordEncoder { part, id, schema, message: None };
        let message =
            message.map(|name| encoder.find_message(name)).transpose().map_err(AdminError::Usage)?;
        Ok(RecordEncoder { message, ..encoder })
    }

    fn find_message(&self, name: &str) -> Result<Vec<u32>, String> {
        self.schema.find_message(name).ok_or_else(|| format!("{} has no Protobuf message {name}", self.id))
    }
}

impl Encoder for RecordEncoder {
    fn part(&self) -> RecordPart {
        self.part
    }

    fn encode(&self, record: &mut NewRecord, name: Option<&str>) -> Result<(), String> {
        let Some(bytes) = self.part.of_new(record) else { return Ok(()) };
        let (part, schema_type) = (self.part.name(), self.schema.schema_type());
        let message = match (&self.message, name) {
            (Some(message), _) => message.clone(),
            (None, Some(name)) if schema_type == SchemaType::Protobuf => self.find_message(name)?,
            _ => vec![0],
        };
        let json = str::from_utf8(bytes).map_err(|_| format!("the {part} is not UTF-8"))?;
        let payload = self.schema.encode(&message, json, &mut Budget::for_payload(json.len()));
        let payload = payload.map_err(|error| format!("the {part} does not match {}: {error}", self.id))?;
        *bytes = [framing::write(self.id, schema_type, &message), payload].concat();
        // A deserializer would prefer the header of the record that this one was copied from.
        record.headers.retain(|(name, _)| name != header_name(self.part));
        Ok(())
    }
}

//! Registration and import: the choice of a schema's id, version and stored text.

use std::sync::Arc;

use serde_json::json;

use super::candidate::Candidate;
use super::command::{CommandResult, SchemaRequest};
use super::contract::DataContract;
use super::error::{RegistryError, quoted};
use super::query::Deleted;
use super::record::{DeletedId, KeyType, RecordValue};
use super::references::SchemaParser;
use super::replay::{RegistryState, id_key};
use super::settings::Mode;
use super::subject::{DEFAULT_CONTEXT, check_subject, split_subject};
use super::version::{SchemaVersion, StoredSchema};
use super::writer::RecordWriter;
use crate::schema_format::limits::SCHEMA_BYTES_MAX;
use crate::schema_format::{SchemaError, SchemaType};

/// The live version that this registration would return without writing, in any mode.
pub(crate) fn find_registered(
    state: &RegistryState,
    subject: &str,
    request: &SchemaRequest,
    normalize: bool,
    parser: &dyn SchemaParser,
) -> Result<Option<Arc<SchemaVersion>>, RegistryError> {
    Registration::new(state, subject, request, normalize, parser)?.existing()
}

pub(super) struct Registration<'a> {
    candidate: Candidate<'a>,
    is_import: bool,
    id: Option<i32>,
    version: Option<i32>,
}

impl<'a> Registration<'a> {
    pub(super) fn new(
        state: &'a RegistryState,
        subject: &'a str,
        request: &'a SchemaRequest,
        normalize: bool,
        parser: &'a dyn SchemaParser,
    ) -> Result<Registration<'a>, RegistryError> {
        let candidate = Candidate::new(state, subject, request, normalize, parser)?;
        let is_import = state.effective_mode(subject) == Mode::Import;
        // Clients send 0 or -1 for "none", but the oldest registries did assign id 0.
        let id = request.id.filter(|id| *id > 0 || is_import && *id == 0);
        Ok(Registration { candidate, is_import, id, version: request.version.filter(|it| *it > 0) })
    }

    fn existing(&self) -> Result<Option<Arc<SchemaVersion>>, RegistryError> {
        self.candidate.find(Deleted::Exclude, &|it| {
            self.id.is_none_or(|id| id == it.id) && self.version.is_none_or(|version| version == it.version)
        })
    }

    pub(super) fn write(
        &self,
        writer: &mut RecordWriter<'_>,
        now_ms: i64,
    ) -> Result<CommandResult, RegistryError> {
        if let Some(existing) = self.existing()? {
            return Ok(existing.to_json().into());
        }
        let Candidate { state, subject, .. } = self.candidate;
        check_subject(subject)?;
        state.check_writable(subject)?;
        let wrong_mode =
            |reason| Err(RegistryError::not_permitted(format!("Subject {} is {reason}", quoted(subject))));
        let mut version = match (self.is_import, self.id) {
            (false, None) => self.assign()?,
            (true, Some(id)) => self.import(id)?,
            (false, Some(_)) => return wrong_mode("not in import mode, so the request cannot choose an id"),
            (true, None) => return wrong_mode("in import mode, so the request needs an id"),
        };
        version.timestamp_ms = Some(now_ms);
        let bytes = version.schema.text.len();
        if bytes > SCHEMA_BYTES_MAX {
            return Err(SchemaError::LimitExceeded(format!(
                "its stored form has {bytes} bytes; the limit is {SCHEMA_BYTES_MAX}"
            ))
            .into());
        }
        check_guid_is_free(state, &version.schema, self.is_import)?;
        let context = KeyType::Context.key(version.context());
        if version.context() != DEFAULT_CONTEXT && state.value(&context).is_none() {
            writer.put(&context, format!(r#"{{"tenant":"default","context":{}}}"#, json!(version.context())));
        }
        writer.put_version(&version);
        writer.check_capacity()?;
        Ok(version.to_json().into())
    }

    fn assign(&self) -> Result<SchemaVersion, RegistryError> {
        let Candidate { state, subject, text, normalize, .. } = self.candidate;
        let number = self.next_version()?;
        if let Some(wanted) =
            self.version.or(self.candidate.contract.requested_version()).filter(|it| *it > 0 && *it != number)
        {
            return Err(RegistryError::invalid_schema(&format!(
                "the request has version {wanted}, but the next version is {number}"
            )));
        }
        let messages = self.candidate.incompatibilities(None)?;
        if !messages.is_empty() {
            let summary = "Schema being registered is incompatible with an earlier schema";
            let message = format!("{summary} for subject {subject:?}, details: [{}]", messages.join(", "));
            return Err(RegistryError::new(RegistryError::INCOMPATIBLE, message));
        }
        let context = split_subject(subject).0;
        let contract = self.candidate.merged_contract().with_version(number);
        let printed = self.schema(&self.candidate.parsed()?.printed.text, &contract);
        let holder_of = |schema: &Arc<StoredSchema>| {
            state
                .versions_with_guid(schema.guid)
                .find(|it| it.context() == context && it.schema == *schema)
                .cloned()
        };
        // A migrated schema keeps its id if it is soft-deleted in this subject, or if the request has its stored text.
        let holder = self
            .candidate
            .find(Deleted::Only, &|it| it.schema.contract == contract)?
            .or_else(|| holder_of(&printed))
            .or_else(|| holder_of(&self.schema(text, &contract)).filter(|_| !normalize));
        Ok(match holder {
            Some(holder) => self.new_version(number, holder.id, holder.schema.clone()),
            None => {
                self.new_version(number, successor(state.highest_id(context), "id of the context")?, printed)
            }
        })
    }

    fn import(&self, id: i32) -> Result<SchemaVersion, RegistryError> {
        let Candidate { state, subject, text, normalize, schema_type, ref contract, .. } = self.candidate;
        let number = self.version.map_or_else(|| self.next_version(), Ok)?;
        if let Ok(old) = state.version(subject, number, Deleted::Include)
            && old.id != id
        {
            return Err(RegistryError::not_permitted(format!(
                "Version {number} of subject {} already has id {}",
                quoted(subject),
                old.id
            )));
        }
        let (verbatim, printed) =
            (self.schema(text, contract), self.schema(&self.candidate.parsed()?.printed.text, contract));
        let schema = if let Some(holder) = state.versions_with_id(split_subject(subject).0, id).next() {
            self.candidate.is_same_as(holder)?.then(|| holder.schema.clone())
        } else if let Some(deleted) = state.deleted_id(&id_key(subject, id)) {
            [verbatim, printed].into_iter().find(|it| DeletedId::of(it) == deleted)
        } else {
            // Registries print Protobuf differently, and reprinting would change the GUID that records carry.
            let is_protobuf_text = schema_type == SchemaType::Protobuf && !self.candidate.is_descriptor();
            Some(if is_protobuf_text && !normalize { verbatim } else { printed })
        };
        let taken = || {
            format!(
                "Overwrite new schema with id {id} is not permitted: the id names, or once named, another schema"
            )
        };
        Ok(self.new_version(number, id, schema.ok_or_else(|| RegistryError::not_permitted(taken()))?))
    }

    /// A record that we cannot read keeps its number, so that it is not overwritten.
    fn next_version(&self) -> Result<i32, RegistryError> {
        let Candidate { state, subject, .. } = self.candidate;
        let mut keys = state.records.range(KeyType::Schema.all_numbers(subject)).map(|(key, _)| key);
        let highest = keys.rfind(|key| {
            state.served(key).is_some() || matches!(state.value(key), Some(RecordValue::Unreadable { .. }))
        });
        successor(highest.map_or(0, |it| it.number), "version of the subject")
    }

    fn schema(&self, text: &str, contract: &DataContract) -> Arc<StoredSchema> {
        StoredSchema::new(
            self.candidate.schema_type,
            text,
            self.candidate.references.clone(),
            contract.clone(),
        )
    }

    fn new_version(&self, version: i32, id: i32, schema: Arc<StoredSchema>) -> SchemaVersion {
        let subject = self.candidate.subject.into();
        SchemaVersion {
            subject,
            version,
            id,
            schema,
            deleted: false,
            timestamp_ms: None,
            foreign_guid: None,
            unknown_fields: Box::default(),
        }
    }
}

/// The MD5 input has no separators, so a client could otherwise take over another subject's GUID by moving text into metadata.
/// It also lacks the type. Only an import may differ in that, because its source has accepted both schemas.
fn check_guid_is_free(
    state: &RegistryState,
    schema: &StoredSchema,
    is_import: bool,
) -> Result<(), RegistryError> {
    let holder = state.versions_with_guid(schema.guid).next();
    if holder.is_none_or(|it| *it.schema == *schema || is_import && it.schema.has_same_content(schema)) {
        return Ok(());
    }
    let message = "The schema would have the GUID of another schema. Change its text or metadata";
    Err(RegistryError::not_permitted(message.to_owned()))
}

fn successor(highest: i32, what: &str) -> Result<i32, RegistryError> {
    highest.checked_add(1).ok_or_else(|| {
        RegistryError::not_permitted(format!("The highest {what} is {highest}, so none is left"))
    })
}

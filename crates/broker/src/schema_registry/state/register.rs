//! Registration and import: the choice of a schema's id, version and stored text.

use std::sync::Arc;

use serde_json::json;
use twox_hash::XxHash3_64;

use super::candidate::Candidate;
use super::command::{CommandResult, Precheck, SchemaRequest};
use super::contract::DataContract;
use super::error::{RegistryError, quoted};
use super::query::Deleted;
use super::record::{KeyType, RecordValue, extra_fields};
use super::references::SchemaParser;
use super::replay::{RegistryState, id_key};
use super::settings::Mode;
use super::subject::{DEFAULT_CONTEXT, check_subject, split_subject};
use super::version::{SchemaVersion, StoredSchema};
use super::writer::RecordWriter;
use crate::schema_format::limits::SCHEMA_BYTES_MAX;
use crate::schema_format::{Normalization, Origin, SchemaError, SchemaType, Search};

pub(crate) struct Registration<'a> {
    candidate: Candidate<'a>,
    is_import: bool,
    propagates_tags: bool,
    id: Option<i32>,
    version: Option<i32>,
}

impl<'a> Registration<'a> {
    pub(crate) fn new(
        state: &'a RegistryState,
        subject: &'a str,
        request: &'a SchemaRequest,
        normalize: bool,
        parser: &'a dyn SchemaParser,
    ) -> Result<Registration<'a>, RegistryError> {
        let is_import = state.effective_mode(subject) == Mode::Import;
        // Clients send 0 or -1 for "none", but the oldest registries did assign id 0.
        let id = request.id.filter(|id| *id > 0 || is_import && *id == 0);
        // Normalizing an imported schema would change the GUID that its records carry.
        let normalization = if is_import && id.is_some() {
            Normalization::Off
        } else {
            state.normalization(subject, normalize)
        };
        Ok(Registration {
            candidate: Candidate::new(
                state,
                subject,
                request,
                Search { normalization, is_lookup: false },
                parser,
            )?,
            is_import,
            propagates_tags: request.propagate_schema_tags == Some(true),
            id,
            version: request.version.filter(|it| *it > 0),
        })
    }

    /// The live version that this registration returns without writing, in any mode.
    pub(crate) fn existing(&self) -> Result<Option<Arc<SchemaVersion>>, RegistryError> {
        self.candidate.find(Deleted::Exclude, &|it| {
            self.id.is_none_or(|id| id == it.id) && self.version.is_none_or(|version| version == it.version)
        })
    }

    /// Runs the expensive steps of a registration that has no [`Registration::existing`] version.
    pub(crate) fn check(&self, force: bool) -> Result<Precheck, RegistryError> {
        self.check_mode()?;
        let version = if self.is_import { None } else { Some(self.assign(force, None)?) };
        let shared = version.filter(|it| it.id <= self.candidate.state.highest_id(it.context()));
        let text = if self.is_import { None } else { Some(self.candidate.stored_text()?) };
        let stored_text = text.filter(|it| it.len() <= SCHEMA_BYTES_MAX).map(str::to_owned);
        Ok(Precheck { inputs: self.hash_of_inputs(), shared_id: shared.map(|it| it.id), stored_text })
    }

    /// Covers all that the search and the comparison read. An id stands for its schema, because it never names another.
    fn hash_of_inputs(&self) -> u64 {
        let Candidate { state, subject, ref config, ref references, .. } = self.candidate;
        let versions: Vec<_> =
            state.versions(subject, Deleted::Exclude).map(|it| (it.version, it.id)).collect();
        let target = |it| state.target(subject, it, Deleted::Include).ok().map(|it| (it.version, it.id));
        let targets: Vec<_> = references.iter().map(target).collect();
        let inputs = json!([self.is_import, self.next_version().ok(), config, versions, targets]);
        XxHash3_64::oneshot(inputs.to_string().as_bytes())
    }

    fn check_mode(&self) -> Result<(), RegistryError> {
        let Candidate { state, subject, .. } = self.candidate;
        check_subject(subject)?;
        state.check_writable(subject)?;
        let reason = match (self.is_import, self.id) {
            (false, None) | (true, Some(_)) => return Ok(()),
            (false, Some(_)) => "not in import mode, so the request cannot choose an id",
            (true, None) => "in import mode, so the request needs an id",
        };
        Err(RegistryError::not_permitted(format!("Subject {} is {reason}", quoted(subject))))
    }

    fn check_compatibility(&self) -> Result<(), RegistryError> {
        let messages = self.candidate.incompatibilities(None)?;
        if messages.is_empty() {
            return Ok(());
        }
        let (summary, subject) =
            ("Schema being registered is incompatible with an earlier schema", self.candidate.subject);
        let message = format!("{summary} for subject {subject:?}, details: [{}]", messages.join(", "));
        Err(RegistryError::new(RegistryError::INCOMPATIBLE, message))
    }

    pub(super) fn write(
        &self,
        writer: &mut RecordWriter<'_>,
        force: bool,
        precheck: Option<&Precheck>,
        now_ms: i64,
    ) -> Result<CommandResult, RegistryError> {
        let precheck = precheck.filter(|it| it.inputs == self.hash_of_inputs());
        if precheck.is_none()
            && let Some(existing) = self.existing()?
        {
            return Ok(existing.to_json().into());
        }
        self.check_mode()?;
        let state = self.candidate.state;
        let mut version = match self.id {
            None => self.assign(force, precheck)?,
            Some(id) => self.import(id)?,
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

    fn assign(&self, force: bool, precheck: Option<&Precheck>) -> Result<SchemaVersion, RegistryError> {
        let Candidate { state, subject, .. } = self.candidate;
        let number = self.next_version()?;
        if let Some(wanted) =
            self.version.or(self.candidate.contract.requested_version()).filter(|it| *it > 0 && *it != number)
        {
            return Err(RegistryError::invalid_schema(&format!(
                "the request has version {wanted}, but the next version is {number}"
            )));
        }
        let checked_text = precheck.and_then(|it| it.stored_text.as_deref());
        match checked_text {
            Some(_) => self.candidate.check_references_and_rules()?,
            None => self.candidate.check_new()?,
        }
        if !force && precheck.is_none() {
            self.check_compatibility()?;
        }
        let latest = self.candidate.latest().map(|it| &it.schema);
        let has_tags =
            |text: &str| text.contains("confluent:tags") || text.contains("_meta)") && text.contains("tags");
        if self.propagates_tags && latest.is_some_and(|it| has_tags(&it.text)) {
            return Err(RegistryError::invalid_schema(
                "propagateSchemaTags is not supported. Write the tags in the schema",
            ));
        }
        let contract = self.candidate.merged_contract().with_version(number);
        contract
            .check_merged(latest.map(|it| &it.contract), number)
            .map_err(|it| RegistryError::invalid_schema(&it))?;
        let printed = self.schema(checked_text.map_or_else(|| self.candidate.stored_text(), Ok)?, &contract);
        Ok(match self.holder(&printed, precheck)? {
            Some(holder) => self.new_version(number, holder.id, holder.schema.clone(), holder.origin),
            None => {
                let id = successor(state.highest_id(split_subject(subject).0), "id of the context")?;
                self.new_version(number, id, printed, Origin::Own)
            }
        })
    }

    /// A version whose id the new one shares: a soft-deleted one of the subject, or any in the context.
    fn holder(
        &self,
        printed: &StoredSchema,
        precheck: Option<&Precheck>,
    ) -> Result<Option<Arc<SchemaVersion>>, RegistryError> {
        let Candidate { state, subject, text, search, .. } = self.candidate;
        let with_text = |text: &str| {
            let schema = self.schema(text, &printed.contract);
            let mut versions =
                state.versions_with_guid(schema.guid).filter(|it| it.schema.guid == schema.guid);
            versions.find(|it| it.context() == split_subject(subject).0 && it.schema == schema).cloned()
        };
        if let Some(Precheck { shared_id, .. }) = precheck {
            let shared = shared_id.and_then(|id| state.versions_with_id(split_subject(subject).0, id).next());
            return Ok(shared.cloned().or_else(|| with_text(&printed.text)));
        }
        // A version with references could outlive its targets, which the checks of this request have not seen.
        let is_eligible = |it: &SchemaVersion| {
            it.schema.references.is_empty() == printed.references.is_empty()
                && it.schema.contract == printed.contract
        };
        let parsed = &self.candidate.parsed()?.schema;
        let holder = self.candidate.find(Deleted::Only, &is_eligible)?;
        let holder = holder
            .or_else(|| with_text(&printed.text))
            .or_else(|| with_text(&parsed.earlier_text(search.normalization)?));
        if self.candidate.normalizes() {
            return Ok(holder);
        }
        Ok(holder.or_else(|| with_text(text)).or_else(|| self.candidate.find_foreign_holder(printed)))
    }

    fn import(&self, id: i32) -> Result<SchemaVersion, RegistryError> {
        let Candidate { state, subject, text, schema_type, ref contract, .. } = self.candidate;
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
            (self.schema(text, contract), self.schema(self.candidate.stored_text()?, contract));
        let schema = if let Some(holder) = state.versions_with_id(split_subject(subject).0, id).next() {
            (holder.schema.contract == *contract && self.candidate.has_same_schema(holder)?)
                .then(|| holder.schema.clone())
        } else if let Some(deleted) = state.deleted_id(&id_key(subject, id)) {
            let earlier = self.candidate.parsed()?.schema.earlier_text(Normalization::Off);
            let earlier = earlier.map(|it| self.schema(&it, contract));
            [verbatim, printed].into_iter().chain(earlier).find(|it| deleted.names(it))
        } else {
            // Registries print Protobuf differently, and reprinting would change the GUID that records carry.
            let is_protobuf_text = schema_type == SchemaType::Protobuf && !self.candidate.is_descriptor();
            Some(if is_protobuf_text { verbatim } else { printed })
        };
        let taken = || {
            format!(
                "Overwrite new schema with id {id} is not permitted: the id names, or once named, another schema"
            )
        };
        Ok(self.new_version(
            number,
            id,
            schema.ok_or_else(|| RegistryError::not_permitted(taken()))?,
            Origin::Foreign,
        ))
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

    fn new_version(&self, version: i32, id: i32, schema: Arc<StoredSchema>, origin: Origin) -> SchemaVersion {
        let subject = self.candidate.subject.into();
        SchemaVersion {
            subject,
            version,
            id,
            origin,
            unknown_fields: extra_fields(&schema, origin),
            schema,
            deleted: false,
            timestamp_ms: None,
            foreign_guid: None,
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
    let mut holders =
        [schema.guid, schema.earlier_guid].into_iter().filter_map(|it| state.versions_with_guid(it).next());
    if holders.all(|it| *it.schema == *schema || is_import && it.schema.has_same_content(schema)) {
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

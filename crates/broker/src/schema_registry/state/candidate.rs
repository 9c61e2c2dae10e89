//! The schema of a request.

use std::cell::OnceCell;
use std::sync::Arc;

use super::bounded_json::BoundedJson;
use super::command::{JsonObject, LATEST, SchemaRequest};
use super::contract::{DataContract, check_metadata, check_rule_set, contract_too_large};
use super::error::{RegistryError, quoted};
use super::query::Deleted;
use super::references::SchemaParser;
use super::replay::RegistryState;
use super::settings::Mode;
use super::version::{Reference, SchemaVersion};
use crate::schema_format::limits::REFERENCES_MAX;
use crate::schema_format::{self, Normalization, Schema, SchemaError, SchemaSource, SchemaType, Search};

pub(super) struct Candidate<'a> {
    pub(super) state: &'a RegistryState,
    pub(super) parser: &'a dyn SchemaParser,
    pub(super) subject: &'a str,
    pub(super) config: JsonObject,
    pub(super) search: Search,
    pub(super) schema_type: SchemaType,
    /// The text and the contract are as the request has them.
    pub(super) text: &'a str,
    pub(super) contract: DataContract,
    pub(super) references: Vec<Reference>,
    parsed: OnceCell<Result<ParsedCandidate, RegistryError>>,
}

pub(super) struct ParsedCandidate {
    pub(super) schema: Arc<dyn Schema>,
    stored_text: OnceCell<Result<String, RegistryError>>,
    /// Why only a more lenient registry accepts this schema. It can still be found and imported.
    pub(super) strict_error: Option<SchemaError>,
}

impl<'a> Candidate<'a> {
    pub(super) fn new(
        state: &'a RegistryState,
        subject: &'a str,
        request: &'a SchemaRequest,
        search: Search,
        parser: &'a dyn SchemaParser,
    ) -> Result<Candidate<'a>, RegistryError> {
        check_supported(request)?;
        let [metadata, rule_set] = [&request.metadata, &request.rule_set].map(|part| match part {
            None => Ok(&serde_json::Value::Null),
            Some(BoundedJson::Within(value)) => Ok(value),
            Some(BoundedJson::TooLarge) => Err(RegistryError::invalid_schema(&contract_too_large())),
        });
        let (metadata, rule_set) = (metadata?, rule_set?);
        check_metadata(metadata)
            .and_then(|()| check_rule_set(rule_set))
            .map_err(|it| RegistryError::invalid_schema(&it))?;
        let (schema_type, text, mut references) =
            match request.schema.as_deref().filter(|it| !it.trim().is_empty()) {
                Some(text) => {
                    (requested_type(request)?, text, request.references.clone().unwrap_or_default())
                }
                // A request with only metadata or rules applies them to the latest schema.
                None => match state.version(subject, LATEST, Deleted::Exclude) {
                    Ok(latest) if !metadata.is_null() || !rule_set.is_null() => {
                        (latest.schema.schema_type, &*latest.schema.text, latest.schema.references.clone())
                    }
                    _ => return Err(RegistryError::invalid_schema("the schema is empty")),
                },
            };
        let pinned: Result<(), RegistryError> =
            references.iter_mut().filter(|it| it.version == LATEST).try_for_each(|reference| {
                reference.version = state.target(subject, reference, Deleted::Exclude)?.version;
                Ok(())
            });
        // A denial goes first, because it does not reveal whether a subject exists.
        parser.authorize_references(state, subject, &references).and(pinned)?;
        let config = state.effective_config(subject);
        if search.normalization != Normalization::Off {
            references = sorted(references);
        }
        let contract = DataContract::new(metadata, rule_set);
        Ok(Candidate {
            state,
            parser,
            subject,
            config,
            search,
            schema_type,
            text,
            contract,
            references,
            parsed: OnceCell::new(),
        })
    }

    pub(super) fn parsed(&self) -> Result<&ParsedCandidate, RegistryError> {
        let parsed = self.parsed.get_or_init(|| {
            self.check_limits(self.text)?;
            let (schema, strict_error) = match self.parse(self.text, false)? {
                Ok(schema) => (schema, None),
                Err(error) => (self.parse(self.text, true)?.map_err(|_| error.clone())?, Some(error)),
            };
            Ok(ParsedCandidate { schema, stored_text: OnceCell::new(), strict_error })
        });
        parsed.as_ref().map_err(Clone::clone)
    }

    /// A subject with a larger schema from an earlier registry must keep working, so the limits apply neither to it nor to an import.
    fn check_limits(&self, text: &str) -> Result<(), RegistryError> {
        let check = |schema_type, text: &str, references: &[Reference]| -> Result<_, RegistryError> {
            let references = self.state.resolve_references(self.subject, references)?;
            let source = SchemaSource { text, references: &references, is_stored: false };
            Ok(schema_format::check_request_limits(schema_type, source))
        };
        let Err(error) = check(self.schema_type, text, &self.references)? else { return Ok(()) };
        let is_exempt = self.state.effective_mode(self.subject) == Mode::Import
            || self.latest().is_some_and(|it| {
                matches!(check(it.schema.schema_type, &it.schema.text, &it.schema.references), Ok(Err(_)))
            });
        if is_exempt { Ok(()) } else { Err(error.into()) }
    }

    /// The outer error is that of the references.
    pub(super) fn parse(
        &self,
        text: &str,
        is_stored: bool,
    ) -> Result<Result<Arc<dyn Schema>, SchemaError>, RegistryError> {
        let references = self.state.resolve_references(self.subject, &self.references)?;
        Ok(schema_format::parse(self.schema_type, SchemaSource { text, references: &references, is_stored }))
    }

    /// The text of a new version.
    pub(super) fn stored_text(&self) -> Result<&str, RegistryError> {
        let parsed = self.parsed()?;
        let text = parsed.stored_text.get_or_init(|| {
            // Printing can add to a schema, which would then exempt its subject from the limits.
            let text = parsed.schema.stored_text(self.search.normalization);
            self.check_limits(&text).map(|()| text)
        });
        text.as_deref().map_err(Clone::clone)
    }

    pub(super) fn normalizes(&self) -> bool {
        self.search.normalization != Normalization::Off
    }

    pub(super) fn latest(&self) -> Option<&'a Arc<SchemaVersion>> {
        self.state.versions(self.subject, Deleted::Exclude).next_back()
    }

    /// The contract of a new version.
    pub(super) fn merged_contract(&self) -> DataContract {
        self.contract.merged(self.latest().map(|it| &it.schema.contract), &self.config)
    }

    /// Whether the text is a Protobuf descriptor in base64.
    pub(super) fn is_descriptor(&self) -> bool {
        self.schema_type == SchemaType::Protobuf && !self.text.contains([';', '{'])
    }
}

fn check_supported(request: &SchemaRequest) -> Result<(), RegistryError> {
    if request.references.as_ref().is_some_and(|it| it.len() > REFERENCES_MAX) {
        let why = format!("The schema has more than {REFERENCES_MAX} references");
        return Err(RegistryError::new(RegistryError::TOO_LARGE, why));
    }
    if [&request.schema_tags_to_add, &request.schema_tags_to_remove]
        .into_iter()
        .flatten()
        .any(|it| !it.is_empty())
    {
        return Err(RegistryError::invalid_schema(
            "schemaTagsToAdd and schemaTagsToRemove are not supported. Write the tags in the schema",
        ));
    }
    Ok(())
}

fn requested_type(request: &SchemaRequest) -> Result<SchemaType, RegistryError> {
    let Some(name) = request.schema_type.as_deref().filter(|it| !it.is_empty()) else {
        return Ok(SchemaType::Avro);
    };
    SchemaType::from_name(name).ok_or_else(|| {
        RegistryError::invalid_schema(&format!("schemaType is {}, not AVRO, JSON or PROTOBUF", quoted(name)))
    })
}

pub(super) fn sorted(mut references: Vec<Reference>) -> Vec<Reference> {
    references.sort_unstable();
    references.dedup();
    references
}

//! The schema of a request, and the search for a version that already holds it.

use std::cell::OnceCell;
use std::sync::Arc;

use serde_json::Value;
use twox_hash::XxHash3_64;

use super::command::{JsonObject, LATEST, SchemaRequest};
use super::contract::{DataContract, check_metadata, check_rule_set};
use super::error::{RegistryError, quoted};
use super::query::Deleted;
use super::references::SchemaParser;
use super::replay::RegistryState;
use super::version::{Reference, SchemaVersion};
use crate::schema_format::{self, PrintStyle, Schema, SchemaSource, SchemaType};

pub(crate) fn lookup(
    state: &RegistryState,
    subject: &str,
    request: &SchemaRequest,
    normalize: bool,
    deleted: Deleted,
    parser: &dyn SchemaParser,
) -> Result<Arc<SchemaVersion>, RegistryError> {
    state.version(subject, LATEST, deleted)?;
    Candidate::new(state, subject, request, normalize, parser)?
        .find(deleted, &|_| true)?
        .ok_or_else(RegistryError::schema_not_found)
}

pub(super) struct Candidate<'a> {
    pub(super) state: &'a RegistryState,
    pub(super) parser: &'a dyn SchemaParser,
    pub(super) subject: &'a str,
    pub(super) config: JsonObject,
    pub(super) normalize: bool,
    pub(super) schema_type: SchemaType,
    /// The text and the contract are as the request has them.
    pub(super) text: &'a str,
    pub(super) contract: DataContract,
    pub(super) references: Vec<Reference>,
    parsed: OnceCell<Result<ParsedCandidate, RegistryError>>,
}

pub(super) struct ParsedCandidate {
    pub(super) schema: Arc<dyn Schema>,
    pub(super) printed: PrintedSchema,
    /// Why only an older registry accepts this schema. It can be found and imported, but not registered anew.
    strict_error: Option<RegistryError>,
}

pub(super) struct PrintedSchema {
    pub(super) text: String,
    hash: u64,
    is_normalized: bool,
}

impl PrintedSchema {
    fn new(schema: &dyn Schema, is_normalized: bool) -> PrintedSchema {
        let text = schema.print(if is_normalized { PrintStyle::Normalized } else { PrintStyle::Canonical });
        PrintedSchema { hash: XxHash3_64::oneshot(text.as_bytes()), text, is_normalized }
    }
}

impl<'a> Candidate<'a> {
    pub(super) fn new(
        state: &'a RegistryState,
        subject: &'a str,
        request: &'a SchemaRequest,
        normalize: bool,
        parser: &'a dyn SchemaParser,
    ) -> Result<Candidate<'a>, RegistryError> {
        let [metadata, rule_set] =
            [&request.metadata, &request.rule_set].map(|it| it.as_ref().unwrap_or(&Value::Null));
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
        for reference in references.iter_mut().filter(|it| it.version == LATEST) {
            reference.version = state.target(subject, reference, Deleted::Exclude)?.version;
        }
        let config = state.effective_config(subject);
        let normalize = normalize || config.get("normalize") == Some(&Value::Bool(true));
        if normalize {
            references = sorted(&references);
        }
        let contract = DataContract::new(metadata, rule_set);
        Ok(Candidate {
            state,
            parser,
            subject,
            config,
            normalize,
            schema_type,
            text,
            contract,
            references,
            parsed: OnceCell::new(),
        })
    }

    pub(super) fn parsed(&self) -> Result<&ParsedCandidate, RegistryError> {
        let parsed = self.parsed.get_or_init(|| {
            let references = self.state.resolve_references(self.subject, &self.references)?;
            let parse = |is_stored| {
                schema_format::parse(
                    self.schema_type,
                    SchemaSource { text: self.text, references: &references, is_stored },
                )
            };
            let (schema, strict_error) = match parse(false) {
                Ok(schema) => (schema, None),
                Err(error) => (parse(true).map_err(|_| error.clone())?, Some(error.into())),
            };
            Ok(ParsedCandidate {
                printed: PrintedSchema::new(&*schema, self.normalize),
                schema,
                strict_error,
            })
        });
        parsed.as_ref().map_err(Clone::clone)
    }

    /// The checks that apply to a new version, but not to a look-up or an import.
    pub(super) fn check_new(&self) -> Result<(), RegistryError> {
        for reference in &self.references {
            self.state.target(self.subject, reference, Deleted::Exclude)?;
        }
        if let Some(pair) = sorted(&self.references).windows(2).find(|it| it[0].name == it[1].name) {
            return Err(RegistryError::invalid_schema(&format!(
                "two references have the name {}",
                quoted(&pair[0].name)
            )));
        }
        self.parsed()?.strict_error.clone().map_or(Ok(()), Err)
    }

    /// The contract of a new version.
    pub(super) fn merged_contract(&self) -> DataContract {
        let latest = self.state.versions(self.subject, Deleted::Exclude).next_back();
        self.contract.merged(latest.map(|it| &it.schema.contract), &self.config)
    }

    /// The newest version that holds this schema. Equal text is preferred, because a migrated subject can have versions that we print alike.
    pub(super) fn find(
        &self,
        deleted: Deleted,
        is_eligible: &dyn Fn(&SchemaVersion) -> bool,
    ) -> Result<Option<Arc<SchemaVersion>>, RegistryError> {
        let newest = |has_text: &dyn Fn(&SchemaVersion) -> bool| {
            let mut versions = self.state.versions(self.subject, deleted);
            versions
                .rfind(|it| {
                    is_eligible(it)
                        && self.has_same_inputs(it)
                        && has_text(it)
                        && self.contract.matches(&it.schema.contract, &self.config)
                })
                .cloned()
        };
        let verbatim = newest(&|it| *it.schema.text == *self.text);
        if verbatim.is_some() && (!self.normalize || self.parsed().is_err()) {
            return Ok(verbatim);
        }
        let parsed = self.parsed()?;
        let found = newest(&|it| *it.schema.text == *parsed.printed.text)
            .or_else(|| newest(&|it| self.prints_like(it, &parsed.printed)))
            .or(verbatim);
        if found.is_none() && !self.normalize && self.is_descriptor() {
            // A descriptor has qualified type names, and must still find the version that was registered from its `.proto` file.
            let normalized = PrintedSchema::new(&*parsed.schema, true);
            return Ok(newest(&|it| self.prints_like(it, &normalized)));
        }
        Ok(found)
    }

    /// Whether the text is a Protobuf descriptor in base64.
    pub(super) fn is_descriptor(&self) -> bool {
        self.schema_type == SchemaType::Protobuf && !self.text.contains([';', '{'])
    }

    /// Whether `version` holds this schema with exactly this contract.
    pub(super) fn is_same_as(&self, version: &SchemaVersion) -> Result<bool, RegistryError> {
        Ok(self.has_same_inputs(version)
            && self.contract == version.schema.contract
            && (*version.schema.text == *self.text || self.prints_like(version, &self.parsed()?.printed)))
    }

    fn has_same_inputs(&self, version: &SchemaVersion) -> bool {
        let references = &version.schema.references;
        version.schema.schema_type == self.schema_type
            && (*references == self.references || self.normalize && sorted(references) == self.references)
    }

    /// Another registry may have printed the stored text, so it is compared as we print it.
    fn prints_like(&self, version: &SchemaVersion, wanted: &PrintedSchema) -> bool {
        let hash = &version.schema.printed_hashes[usize::from(wanted.is_normalized)];
        if hash.get().is_some_and(|it| *it != wanted.hash) {
            return false;
        }
        self.parser.parse_stored(self.state, version).is_ok_and(|stored| {
            let printed = PrintedSchema::new(&*stored, wanted.is_normalized);
            hash.get_or_init(|| printed.hash);
            printed.text == wanted.text
        })
    }
}

fn requested_type(request: &SchemaRequest) -> Result<SchemaType, RegistryError> {
    let Some(name) = request.schema_type.as_deref().filter(|it| !it.is_empty()) else {
        return Ok(SchemaType::Avro);
    };
    SchemaType::from_name(name).ok_or_else(|| {
        RegistryError::invalid_schema(&format!("schemaType is {}, not AVRO, JSON or PROTOBUF", quoted(name)))
    })
}

fn sorted(references: &[Reference]) -> Vec<Reference> {
    let mut references = references.to_vec();
    references.sort_unstable();
    references.dedup();
    references
}

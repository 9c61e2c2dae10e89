//! Decides whether the schema that a record names is registered under the right subject.

use std::fmt;
use std::sync::Arc;

use smallvec::SmallVec;

use crate::config::schema_validation::{SchemaValidation, SubjectRule};
use crate::schema_format::framing::{Framed, FramingError, SchemaRef};
use crate::schema_format::{PayloadError, Schema};
use crate::schema_registry::SchemaCache;
use crate::schema_registry::state::{RegistryState, SchemaParser as _, SchemaVersion};

/// In the steps of a [`Budget`](crate::schema_format::Budget).
const LOOKUP_STEPS: u64 = 50;
const PARSE_STEPS_PER_BYTE: u64 = 2;

/// Why a key or value was not accepted.
pub(super) enum Failure<'a> {
    Framing(FramingError),
    Unregistered(SchemaRef, &'a SubjectRule),
    Payload(SchemaRef, &'a SchemaVersion, PayloadError),
    TooLarge { bytes_max: usize },
    Unparsable(SchemaRef),
    WorkLimit,
}

/// The producer may lack the right to read a schema that it names, so these texts quote nothing of it.
impl fmt::Display for Failure<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Failure::Framing(error) => error.fmt(f),
            Failure::Unregistered(id, SubjectRule::Named(subject)) => {
                write!(f, "{id} is not registered under subject {subject}")
            }
            Failure::Unregistered(id, SubjectRule::RecordName(prefix)) => {
                write!(f, "{id} is not registered under subject {prefix}<its record name>")
            }
            Failure::Unregistered(id, SubjectRule::Any) => write!(f, "{id} is not registered"),
            Failure::Payload(id, ..) => write!(f, "the payload does not match {id}"),
            Failure::TooLarge { bytes_max } => write!(f, "the payload check is limited to {bytes_max} bytes"),
            Failure::Unparsable(id) => write!(f, "the broker cannot parse {id} or its references"),
            Failure::WorkLimit => f.write_str("checking the batch exceeds the work limit"),
        }
    }
}

/// A schema that passed the subject check.
pub(super) struct Resolved<'a> {
    pub(super) id: SchemaRef,
    pub(super) version: &'a SchemaVersion,
    /// The bytes that named it. Every record whose header or data starts with them resolves alike.
    pub(super) framing: SmallVec<u8, 24>,
    /// The schema and the index path, if payloads are checked.
    pub(super) payload_schema: Option<(Arc<dyn Schema>, Vec<u32>)>,
}

pub(super) struct Resolver<'a> {
    pub(super) rules: &'a SchemaValidation,
    /// `None` until the registry is loaded.
    pub(super) state: Option<&'a RegistryState>,
    pub(super) cache: &'a SchemaCache,
}

impl<'a> Resolver<'a> {
    /// Resolves the schema id at the start of `bytes`, and adds the work to `steps`.
    pub(super) fn resolve(
        &self,
        rule: &'a SubjectRule,
        bytes: &[u8],
        may_parse: bool,
        steps: &mut u64,
    ) -> Result<Resolved<'a>, Failure<'a>> {
        let framed = Framed::read(None, bytes).map_err(Failure::Framing)?;
        let id = framed.schema;
        let unregistered = || Failure::Unregistered(id, rule);
        let state = self.state.ok_or_else(unregistered)?;
        *steps += LOOKUP_STEPS;
        let version = match (rule, id) {
            (SubjectRule::Named(subject), _) => version_under(state, subject, id),
            (_, SchemaRef::Id(id)) => state.versions_with_id(&self.rules.context, id).next(),
            (_, SchemaRef::Guid(guid)) => {
                let mut versions =
                    state.versions_with_guid(guid.into_bytes()).inspect(|_| *steps += LOOKUP_STEPS);
                versions.find(|it| it.context() == self.rules.context)
            }
        };
        let mut version = version.ok_or_else(unregistered)?;
        // Some serializers omit Protobuf's index path, so it is read only where it matters.
        if !self.rules.checks_payload && !matches!(rule, SubjectRule::RecordName(_)) {
            return Ok(Resolved {
                id,
                version,
                framing: SmallVec::from(&bytes[..id.encoded_bytes()]),
                payload_schema: None,
            });
        }
        let unframed = framed.unframe(version.schema.schema_type).map_err(Failure::Framing)?;
        let schema = match self.cache.get(version) {
            Some(schema) => schema,
            None if may_parse => {
                let schema = self.cache.parse_stored(state, version).map_err(|_| Failure::Unparsable(id))?;
                *steps += PARSE_STEPS_PER_BYTE * schema.memory_bytes() as u64;
                schema
            }
            None => return Err(Failure::WorkLimit),
        };
        if let SubjectRule::RecordName(prefix) = rule {
            let name = schema.record_name(&unframed.message).ok_or_else(unregistered)?;
            *steps += name.len() as u64;
            version = version_under(state, &format!("{prefix}{name}"), id).ok_or_else(unregistered)?;
        }
        let framing = SmallVec::from(&bytes[..bytes.len() - unframed.payload.len()]);
        Ok(Resolved {
            id,
            version,
            framing,
            payload_schema: self.rules.checks_payload.then_some((schema, unframed.message)),
        })
    }
}

/// Soft-deleted versions count, because consumers can still fetch them.
fn version_under<'s>(
    state: &'s RegistryState,
    subject: &str,
    id: SchemaRef,
) -> Option<&'s Arc<SchemaVersion>> {
    let find = |subject: &str| match id {
        SchemaRef::Id(id) => state.subject_version_with_id(subject, id),
        SchemaRef::Guid(guid) => state.subject_version_with_guid(subject, guid.into_bytes()),
    };
    find(subject).or_else(|| find(&state.resolve_alias(subject)))
}

//! The parser of a request. Parsing follows references, whose content would show in printed schemas, in matches and in errors.

use std::cell::Cell;
use std::sync::Arc;

use super::RestCall;
use super::access::{DENIED, Denial};
use super::response::RestError;
use crate::schema_format::Schema;
use crate::schema_registry::state::{Reference, RegistryError, RegistryState, SchemaParser, SchemaVersion};

struct AuthorizingParser<'a> {
    call: &'a RestCall,
    last_denial: Cell<Option<Denial>>,
}

impl SchemaParser for AuthorizingParser<'_> {
    fn parse_stored(
        &self,
        state: &RegistryState,
        version: &SchemaVersion,
    ) -> Result<Arc<dyn Schema>, RegistryError> {
        self.authorize_references(state, &version.subject, &version.schema.references)?;
        self.call.registry.cache().parse_stored(state, version)
    }

    fn authorize_references(
        &self,
        state: &RegistryState,
        referrer: &str,
        references: &[Reference],
    ) -> Result<(), RegistryError> {
        self.call.caller.require_references(state, referrer, references).map_err(|denial| {
            self.last_denial.set(Some(denial));
            RegistryError::new(DENIED, "Authorization failed")
        })
    }
}

impl RestCall {
    /// Runs `job` with a parser that follows only the references that the caller may read.
    pub(super) fn with_parser<T>(
        &self,
        job: impl FnOnce(&dyn SchemaParser) -> Result<T, RestError>,
    ) -> Result<T, RestError> {
        let parser = AuthorizingParser { call: self, last_denial: Cell::new(None) };
        job(&parser).map_err(|error| match (error, parser.last_denial.take()) {
            (RestError::Registry(error), Some(denial)) if error.code == DENIED => denial.into(),
            (error, _) => error,
        })
    }
}

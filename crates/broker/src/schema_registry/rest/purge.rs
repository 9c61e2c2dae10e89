//! Authorizes the deletion that a change of mode entails: entering IMPORT without `force` permanently deletes the scope's subjects,
//! unless one of them has a live version.
//!
//! The leader decides on a later state. A request that would delete nothing now must therefore not reach it as one that can delete.

use super::response::{HandlerResult, Outcome, RestError};
use super::{RestCall, settings};
use crate::schema_registry::state::{Command, Deleted, Mode, RegistryError, RegistryState, split_subject};
use crate::security::acl::Operation;

pub(super) fn set_mode(call: &RestCall, state: &RegistryState) -> HandlerResult {
    let mut outcome = settings::set_mode(call, state)?;
    if call.caller.security.authorizer.is_some()
        && let Outcome::Submit(command) = &mut outcome
        && let Command::SetMode { scope, mode, force } = &mut **command
        && !*force
        && mode.as_str() == Mode::Import.name()
    {
        if state.mode(scope, true)? == Mode::Import {
            *force = true;
        } else {
            authorize_purge(call, state, scope)?;
        }
    }
    Ok(outcome)
}

fn authorize_purge(call: &RestCall, state: &RegistryState, scope: &str) -> Result<(), RestError> {
    let is_context = split_subject(scope).1.is_empty();
    let subjects = |deleted| state.subjects(scope, deleted).filter(move |it| is_context || *it == scope);
    if subjects(Deleted::Exclude).next().is_some() {
        return Err(RegistryError::import_over_live_subjects().into());
    }
    let purged = "each soft-deleted subject, which IMPORT deletes permanently unless force is set";
    let authorized = subjects(Deleted::Only).try_for_each(|it| call.caller.require(Operation::Delete, it));
    authorized.map_err(|denial| denial.described_as(purged).into())
}

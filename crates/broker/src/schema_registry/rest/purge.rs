//! Authorizes the deletion that a change of mode entails: entering IMPORT without `force` permanently deletes the scope's subjects,
//! unless one of them has a live version.

use super::access::Denial;
use super::response::{HandlerResult, Outcome};
use super::{RestCall, settings};
use crate::schema_registry::state::{Command, Deleted, Mode, RegistryState, split_subject};
use crate::security::acl::Operation;

pub(super) fn set_mode(call: &RestCall, state: &RegistryState) -> HandlerResult {
    let outcome = settings::set_mode(call, state)?;
    if call.caller.security.authorizer.is_some()
        && let Outcome::Submit(command) = &outcome
        && let Command::SetMode { scope, mode, force: false } = &**command
        && mode == Mode::Import.name()
        && state.mode(scope, true)? != Mode::Import
    {
        authorize_purge(call, state, scope)?;
    }
    Ok(outcome)
}

fn authorize_purge(call: &RestCall, state: &RegistryState, scope: &str) -> Result<(), Denial> {
    let is_context = split_subject(scope).1.is_empty();
    let subjects = |deleted| state.subjects(scope, deleted).filter(move |it| is_context || *it == scope);
    if subjects(Deleted::Exclude).next().is_some() {
        return Ok(());
    }
    subjects(Deleted::Only).try_for_each(|it| call.caller.require(Operation::Delete, it)).map_err(|denial| {
        denial.described_as("each soft-deleted subject, which IMPORT deletes permanently unless force is set")
    })
}

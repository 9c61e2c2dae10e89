//! The routes under `/subjects` and `/compatibility`.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::{Value, json};

use super::access::{Denial, GLOBAL_SCOPE};
use super::response::{HandlerResult, RestError, respond, submit};
use super::{BODY_BYTES_MAX, RestCall};
use crate::schema_registry::state::{
    Command, Deleted, LATEST, Mode, Registration, RegistryError, RegistryState, SchemaRequest, SchemaVersion,
    lookup, parse_version, qualify, split_subject, test_compatibility,
};
use crate::security::acl::Operation;
use crate::types::CollectBTree;

fn requested_number(call: &RestCall) -> Result<Option<i32>, RegistryError> {
    call.request.segment("{version}").map(parse_version).transpose()
}

fn requested_version(
    call: &RestCall,
    state: &RegistryState,
    deleted: Deleted,
) -> Result<Arc<SchemaVersion>, RestError> {
    let number = requested_number(call)?.unwrap_or(LATEST);
    let subject = call.subject_of_version(state, number, deleted);
    // This covers the other contexts too: subjects of one name belong to one topic.
    call.caller.require_read(&subject)?;
    Ok(Arc::clone(state.version_in_any_context(&subject, number, deleted)?))
}

fn schema_request(call: &RestCall) -> Result<SchemaRequest, RegistryError> {
    call.request.json_body(BODY_BYTES_MAX)
}

pub(super) fn list(call: &RestCall, state: &RegistryState) -> HandlerResult {
    let prefix = call.request.subject_prefix();
    let subjects = state.subjects(&prefix, call.request.deleted());
    call.respond_with_page(
        &mut subjects.filter(|it| call.caller.may(Operation::Describe, it)).map(Value::from),
    )
}

pub(super) fn list_versions(call: &RestCall, state: &RegistryState) -> HandlerResult {
    let (subject, deleted) = (call.subject(state), call.request.deleted());
    call.caller.require(Operation::Describe, &subject)?;
    call.check_follows_alias(&subject)?;
    state.version(&subject, LATEST, Deleted::included_if(!matches!(deleted, Deleted::Exclude)))?;
    call.respond_with_page(&mut state.versions(&subject, deleted).map(|it| it.version.into()))
}

pub(super) fn get(call: &RestCall, state: &RegistryState) -> HandlerResult {
    let version = requested_version(call, state, call.request.deleted())?;
    respond(call.entry(state, &version)?.into())
}

pub(super) fn get_text(call: &RestCall, state: &RegistryState) -> HandlerResult {
    call.respond_with_text(state, &*requested_version(call, state, call.request.deleted())?)
}

pub(super) fn get_by_metadata(call: &RestCall, state: &RegistryState) -> HandlerResult {
    let subject = call.subject(state);
    call.caller.require_read(&subject)?;
    let properties: Vec<_> = call.request.parameters("key").zip(call.request.parameters("value")).collect();
    let version = state.latest_with_metadata(&subject, &properties, call.request.deleted())?;
    respond(call.entry(state, version)?.into())
}

pub(super) fn list_referrers(call: &RestCall, state: &RegistryState) -> HandlerResult {
    let is_numbered = requested_number(call)? != Some(LATEST);
    let version = requested_version(call, state, Deleted::included_if(is_numbered))?;
    let includes_deleted = call.request.flag("deleted");
    let referrers = state.referrers(&version).filter(|it| includes_deleted || !it.deleted);
    let ids: BTreeSet<i32> = referrers
        .filter(|it| call.caller.may(Operation::Describe, &it.subject))
        .map(|it| it.id)
        .collect_btree();
    call.respond_with_page(&mut ids.into_iter().map(Value::from))
}

pub(super) fn look_up(call: &RestCall, state: &RegistryState) -> HandlerResult {
    let (subject, normalize) = (call.subject(state), call.request.flag("normalize"));
    call.caller.require_read(&subject)?;
    let (request, deleted) = (schema_request(call)?, call.request.deleted());
    let version =
        call.with_parser(|parser| Ok(lookup(state, &subject, &request, normalize, deleted, parser)?))?;
    respond(call.entry(state, &version)?.into())
}

/// Serializers register their schema at every start, so a version that exists needs neither the leader nor the right to write.
pub(super) fn register(call: &RestCall, state: &RegistryState) -> HandlerResult {
    let (subject, normalize, force) =
        (call.subject(state), call.request.flag("normalize"), call.request.flag("force"));
    let denial = || RestError::from(Denial::new(Operation::Write, &subject));
    call.caller.require_read(&subject).map_err(|_| denial())?;
    let (request, mut precheck) = (schema_request(call)?, None);
    let existing = call.with_parser(|parser| {
        let registration = Registration::new(state, &subject, &request, normalize, parser)?;
        let existing = registration.existing()?;
        if existing.is_none() {
            authorize_new_version(call, state, &subject, &request)?;
            precheck = Some(registration.check(force)?);
        }
        Ok(existing)
    });
    match existing {
        Ok(Some(version)) => respond(call.entry(state, &version)?.into()),
        Ok(None) => submit(Command::Register { subject, request, normalize, force, precheck }),
        Err(_) if !call.caller.may(Operation::Write, &subject) => Err(denial()),
        Err(error) => Err(error),
    }
}

fn authorize_new_version(
    call: &RestCall,
    state: &RegistryState,
    subject: &str,
    request: &SchemaRequest,
) -> Result<(), RestError> {
    call.require_change(state, Operation::Write, subject)?;
    // It has the effect of the compatibility level NONE.
    if call.request.flag("force") {
        call.require_change(state, Operation::AlterConfigs, subject)?;
    }
    // Subjects share their ids, so a client that chooses one affects all of them. Some clients send 0 for none.
    // While a context is imported, a subject that overrides the mode would take an id that the import still needs.
    let is_importing = |scope: &str| matches!(state.mode(scope, true), Ok(Mode::Import));
    let context = qualify(split_subject(subject).0, "");
    if request.id.is_some_and(|id| id > 0) || is_importing(subject) || is_importing(&context) {
        call.caller.require(Operation::AlterConfigs, GLOBAL_SCOPE)?;
    }
    Ok(())
}

pub(super) fn check(call: &RestCall, state: &RegistryState) -> HandlerResult {
    let (subject, normalize) = (call.subject(state), call.request.flag("normalize"));
    call.caller.require_read(&subject)?;
    let (number, request) = (requested_number(call)?, schema_request(call)?);
    let messages = call.with_parser(|parser| {
        Ok(test_compatibility(state, &subject, number, &request, normalize, parser)?)
    })?;
    let mut body = json!({"is_compatible": messages.is_empty()});
    if call.request.flag("verbose") {
        body["messages"] = messages.into();
    }
    respond(body)
}

pub(super) fn delete(call: &RestCall, state: &RegistryState) -> HandlerResult {
    let (subject, permanent) = (call.subject(state), call.request.flag("permanent"));
    call.require_change(state, Operation::Delete, &subject)?;
    call.check_follows_alias(&subject)?;
    submit(match requested_number(call)? {
        Some(version) => Command::DeleteVersion { subject, version, permanent },
        None => Command::DeleteSubject { subject, permanent },
    })
}

//! The routes under `/subjects` and `/compatibility`.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::{Value, json};

use super::access::{Denial, GLOBAL_SCOPE};
use super::response::{HandlerResult, RestError, respond, submit};
use super::{BODY_BYTES_MAX, RestCall};
use crate::schema_format::limits::REFERENCES_MAX;
use crate::schema_registry::state::{
    Command, Deleted, LATEST, Mode, RegistryError, RegistryState, SchemaRequest, SchemaVersion,
    find_registered, lookup, parse_version, test_compatibility,
};
use crate::security::acl::Operation;
use crate::types::CollectBTree;

type VersionResult = Result<Arc<SchemaVersion>, RestError>;

fn requested_subject(call: &RestCall, state: &RegistryState) -> String {
    state.resolve_alias(&call.request.qualified(call.request.segment("{subject}")))
}

fn requested_number(call: &RestCall) -> Result<Option<i32>, RegistryError> {
    call.request.segment("{version}").map(parse_version).transpose()
}

/// Runs `find` if the caller may read its result. Without a right on the subject every failure is a denial, so nothing is revealed.
fn find_readable(
    call: &RestCall,
    state: &RegistryState,
    subject: &str,
    find: &dyn Fn() -> VersionResult,
) -> VersionResult {
    let Err(denial) = call.caller.require_read(subject) else { return find() };
    // This spares parsing a schema for a request that cannot succeed.
    let is_referenced =
        state.versions(subject, Deleted::Include).any(|it| state.referrers(it).next().is_some());
    let found = is_referenced.then(find).and_then(Result::ok);
    let mut is_readable = call.caller.version_filter(state);
    Ok(found.filter(|it| is_readable(it)).ok_or(denial)?)
}

fn requested_version(call: &RestCall, state: &RegistryState, deleted: Deleted) -> VersionResult {
    let (subject, number) = (requested_subject(call, state), requested_number(call)?.unwrap_or(LATEST));
    find_readable(call, state, &subject, &|| Ok(Arc::clone(state.version(&subject, number, deleted)?)))
}

/// Decodes the body and authorizes its references, which error messages could quote and a registration would make readable.
fn schema_request(call: &RestCall, state: &RegistryState, subject: &str) -> Result<SchemaRequest, RestError> {
    let request: SchemaRequest = call.request.json_body(BODY_BYTES_MAX)?;
    let references = request.references.as_deref().unwrap_or_default();
    if references.len() > REFERENCES_MAX {
        let why = format!("The schema has {} references; the limit is {REFERENCES_MAX}", references.len());
        return Err(RegistryError::new(RegistryError::TOO_LARGE, why).into());
    }
    let mut is_readable = call.caller.version_filter(state);
    for reference in references {
        let target = reference.qualified_subject(subject);
        // The leader may resolve `latest` to another version than this state does.
        let version = state
            .version(&target, reference.version, Deleted::Include)
            .ok()
            .filter(|it| it.version == reference.version);
        if !version.is_some_and(|it| is_readable(it)) {
            call.caller.require_read(&target)?;
        }
    }
    Ok(request)
}

pub(super) fn list(call: &RestCall, state: &RegistryState) -> HandlerResult {
    let prefix = call.request.subject_prefix();
    let subjects = state.subjects(&prefix, call.request.deleted());
    call.respond_with_page(
        &mut subjects.filter(|it| call.caller.may(Operation::Describe, it)).map(Value::from),
    )
}

pub(super) fn list_versions(call: &RestCall, state: &RegistryState) -> HandlerResult {
    let (subject, deleted) = (requested_subject(call, state), call.request.deleted());
    call.caller.require(Operation::Describe, &subject)?;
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
    let subject = requested_subject(call, state);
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
    let (subject, normalize) = (requested_subject(call, state), call.request.flag("normalize"));
    let version = find_readable(call, state, &subject, &|| {
        let request = schema_request(call, state, &subject)?;
        Ok(lookup(state, &subject, &request, normalize, call.request.deleted(), call.parser())?)
    })?;
    respond(call.entry(state, &version)?.into())
}

/// Serializers register their schema at every start, so a version that exists needs neither the leader nor the right to write.
pub(super) fn register(call: &RestCall, state: &RegistryState) -> HandlerResult {
    let (subject, normalize) = (requested_subject(call, state), call.request.flag("normalize"));
    let registered =
        |request: &SchemaRequest| find_registered(state, &subject, request, normalize, call.parser());
    if !call.caller.may(Operation::Write, &subject) {
        let find = || {
            Ok(registered(&schema_request(call, state, &subject)?)?
                .ok_or_else(RegistryError::schema_not_found)?)
        };
        let version = find_readable(call, state, &subject, &find)
            .map_err(|_| Denial::new(Operation::Write, &subject))?;
        return respond(call.entry(state, &version)?.into());
    }
    let request = schema_request(call, state, &subject)?;
    if let Some(version) = registered(&request)? {
        return respond(call.entry(state, &version)?.into());
    }
    // Subjects share their ids, so a client that chooses one affects all of them. Some clients send 0 for none.
    if request.id.is_some_and(|id| id > 0) || matches!(state.mode(&subject, true), Ok(Mode::Import)) {
        call.caller.require(Operation::AlterConfigs, GLOBAL_SCOPE)?;
    }
    submit(Command::Register { subject, request, normalize })
}

pub(super) fn check(call: &RestCall, state: &RegistryState) -> HandlerResult {
    let (subject, normalize) = (requested_subject(call, state), call.request.flag("normalize"));
    call.caller.require_read(&subject)?;
    let (number, request) = (requested_number(call)?, schema_request(call, state, &subject)?);
    let messages = test_compatibility(state, &subject, number, &request, normalize, call.parser())?;
    let mut body = json!({"is_compatible": messages.is_empty()});
    if call.request.flag("verbose") {
        body["messages"] = messages.into();
    }
    respond(body)
}

pub(super) fn delete(call: &RestCall, state: &RegistryState) -> HandlerResult {
    let (subject, permanent) = (requested_subject(call, state), call.request.flag("permanent"));
    call.caller.require(Operation::Delete, &subject)?;
    submit(match requested_number(call)? {
        Some(version) => Command::DeleteVersion { subject, version, permanent },
        None => Command::DeleteSubject { subject, permanent },
    })
}

//! The routes under `/schemas`.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::{Value, json};
use uuid::Uuid;

use super::RestCall;
use super::access::Denial;
use super::response::{HandlerResult, RestError, respond, respond_with_list};
use crate::schema_registry::state::{Guid, RegistryError, RegistryState, SchemaVersion, split_subject};
use crate::security::acl::Operation;
use crate::types::CollectBTree;

const LISTED_SCHEMAS_MAX: usize = 1000;

fn requested_id(call: &RestCall) -> Option<i32> {
    call.request.segment("{id}")?.parse().ok()
}

fn requested_guid(call: &RestCall) -> Option<Guid> {
    Uuid::try_parse(call.request.segment("{guid}")?).ok().map(Uuid::into_bytes)
}

fn requested_subject(call: &RestCall, state: &RegistryState) -> String {
    state.resolve_alias(&call.request.qualified(call.request.parameter("subject")))
}

/// False if a newer state could find the requested id or GUID in another context, or report another `maxId`.
pub(super) fn is_unambiguous(call: &RestCall, state: &RegistryState) -> bool {
    let subject = requested_subject(call, state);
    !call.request.flag("fetchMaxId")
        && requested_guid(call).is_none_or(|guid| {
            state.versions_with_guid(guid).any(|it| it.context() == split_subject(&subject).0)
        })
        && requested_id(call).is_none_or(|id| match split_subject(&subject) {
            (context, "") => state.versions_with_id(context, id).next().is_some(),
            _ => state.subject_version_with_id(&subject, id).is_some(),
        })
}

/// The versions that have the requested id or GUID, including soft-deleted ones.
fn usages<'a>(
    call: &RestCall,
    state: &'a RegistryState,
    subject: &'a str,
) -> Box<dyn Iterator<Item = &'a Arc<SchemaVersion>> + 'a> {
    match (requested_id(call), requested_guid(call)) {
        (Some(id), _) => Box::new(state.versions_with_id(state.context_of_id(id, subject), id)),
        (_, Some(guid)) => {
            // The references of one GUID can name other schemas in each context, so the requested context goes first.
            let context = split_subject(subject).0;
            let own = state.versions_with_guid(guid).filter(move |it| it.context() == context);
            Box::new(own.chain(state.versions_with_guid(guid).filter(move |it| it.context() != context)))
        }
        _ => Box::new(std::iter::empty()),
    }
}

/// A readable version with the requested id or GUID, in the requested subject if possible.
fn find(call: &RestCall, state: &RegistryState) -> Result<Arc<SchemaVersion>, RestError> {
    let subject = requested_subject(call, state);
    let preferred = requested_id(call)
        .and_then(|id| state.subject_version_with_id(&subject, id))
        .or_else(|| state.subject_version_with_guid(&subject, requested_guid(call)?));
    let mut versions = preferred.into_iter().chain(usages(call, state, &subject)).peekable();
    let first = *versions.peek().ok_or_else(RegistryError::schema_not_found)?;
    let readable = versions.find(|it| call.caller.may_read(&it.subject));
    Ok(Arc::clone(readable.ok_or_else(|| Denial::by_id(first))?))
}

fn listed_usages(
    call: &RestCall,
    state: &RegistryState,
    includes_deleted: bool,
) -> Result<Vec<Arc<SchemaVersion>>, RestError> {
    let (readable, subject) = (find(call, state)?, requested_subject(call, state));
    let is_listed = |it: &&Arc<SchemaVersion>| {
        (includes_deleted || !it.deleted)
            && (Arc::ptr_eq(it, &readable) || call.caller.may(Operation::Describe, &it.subject))
    };
    Ok(usages(call, state, &subject).filter(is_listed).cloned().collect())
}

pub(super) fn get(call: &RestCall, state: &RegistryState) -> HandlerResult {
    let version = find(call, state)?;
    let mut entry = call.entry(state, &version)?;
    entry.remove("id");
    if call.request.flag("fetchMaxId") {
        entry.insert("maxId".to_owned(), state.highest_id(version.context()).into());
    }
    respond(entry.into())
}

pub(super) fn get_text(call: &RestCall, state: &RegistryState) -> HandlerResult {
    call.respond_with_text(state, &*find(call, state)?)
}

pub(super) fn list_subjects(call: &RestCall, state: &RegistryState) -> HandlerResult {
    let versions = listed_usages(call, state, call.request.flag("deleted"))?;
    let subjects: BTreeSet<&str> = versions.iter().map(|it| &*it.subject).collect_btree();
    call.respond_with_page(&mut subjects.into_iter().map(Value::from))
}

pub(super) fn list_versions(call: &RestCall, state: &RegistryState) -> HandlerResult {
    let versions = listed_usages(call, state, call.request.flag("deleted"))?;
    call.respond_with_page(
        &mut versions.iter().map(|it| json!({"subject": *it.subject, "version": it.version})),
    )
}

pub(super) fn list_ids(call: &RestCall, state: &RegistryState) -> HandlerResult {
    let versions = listed_usages(call, state, true)?;
    let ids: BTreeSet<(&str, i32)> = versions.iter().map(|it| (it.context(), it.id)).collect_btree();
    call.respond_with_page(&mut ids.into_iter().map(|(context, id)| json!({"context": context, "id": id})))
}

pub(super) fn list(call: &RestCall, state: &RegistryState) -> HandlerResult {
    let (prefix, deleted) = (call.request.subject_prefix(), call.request.deleted());
    let ((offset, limit), is_latest_only) = (call.request.page()?, call.request.flag("latestOnly"));
    let subjects = state.subjects(&prefix, deleted).filter(|subject| call.caller.may_read(subject));
    let versions = subjects.flat_map(|subject| {
        let mut versions = state.versions(subject, deleted);
        let latest = versions.next_back();
        versions.take_while(|_| !is_latest_only).chain(latest)
    });
    respond_with_list(
        &mut versions.skip(offset).take(limit.min(LISTED_SCHEMAS_MAX)).map(|it| it.to_json().into()),
    )
}

//! The routes under `/config`, `/mode` and `/contexts`. They do not resolve aliases, because an alias is itself a setting.

use serde_json::{Value, json};

use super::access::{Denial, GLOBAL_SCOPE};
use super::request::context_name;
use super::response::{HandlerResult, Outcome, respond, submit};
use super::{RestCall, RestResponse};
use crate::schema_registry::state::{
    Command, DEFAULT_CONTEXT, Deleted, JsonObject, Mode, RegistryError, RegistryState, qualify,
};
use crate::security::acl::Operation;

const SETTINGS_BYTES_MAX: usize = 64 << 10;
const CONTEXT_NOT_EMPTY: i32 = 42211;

fn authorized_scope(call: &RestCall, operation: Operation) -> Result<String, Denial> {
    let scope = call.request.qualified(call.request.segment("{subject}"));
    call.caller.require(operation, &scope).map(|()| scope)
}

/// A client whose base URL has a context expects `/config` and `/mode` to exist, as they do without one.
fn inherits(call: &RestCall) -> bool {
    call.request.flag("defaultToGlobal") || call.request.segment("{subject}").is_none()
}

pub(super) fn get_config(call: &RestCall, state: &RegistryState) -> HandlerResult {
    let scope = authorized_scope(call, Operation::DescribeConfigs)?;
    respond(state.config(&scope, inherits(call))?.into())
}

pub(super) fn set_config(call: &RestCall, _: &RegistryState) -> HandlerResult {
    let scope = authorized_scope(call, Operation::AlterConfigs)?;
    submit(Command::SetConfig { scope, update: call.request.json_body(SETTINGS_BYTES_MAX)? })
}

pub(super) fn delete_config(call: &RestCall, _: &RegistryState) -> HandlerResult {
    submit(Command::DeleteConfig { scope: authorized_scope(call, Operation::AlterConfigs)? })
}

pub(super) fn get_mode(call: &RestCall, state: &RegistryState) -> HandlerResult {
    let scope = authorized_scope(call, Operation::DescribeConfigs)?;
    respond(json!({"mode": state.mode(&scope, inherits(call))?.name()}))
}

pub(super) fn set_mode(call: &RestCall, _: &RegistryState) -> HandlerResult {
    let scope = authorized_scope(call, Operation::AlterConfigs)?;
    let body: JsonObject = call.request.json_body(SETTINGS_BYTES_MAX)?;
    let mode = Mode::parse(body.get("mode").and_then(Value::as_str).unwrap_or_default())?;
    if matches!(mode, Mode::Import) {
        call.caller.require(Operation::AlterConfigs, GLOBAL_SCOPE)?;
    }
    submit(Command::SetMode { scope, mode: mode.name().to_owned(), force: call.request.flag("force") })
}

pub(super) fn delete_mode(call: &RestCall, _: &RegistryState) -> HandlerResult {
    submit(Command::DeleteMode { scope: authorized_scope(call, Operation::AlterConfigs)? })
}

pub(super) fn list_contexts(call: &RestCall, state: &RegistryState) -> HandlerResult {
    let prefix = call.request.parameter("contextPrefix").unwrap_or_default();
    let is_visible = |context: &&str| {
        *context == DEFAULT_CONTEXT
            || state
                .subjects(&qualify(context, ""), Deleted::Include)
                .any(|it| call.caller.may(Operation::Describe, it))
    };
    let contexts = state.contexts().into_iter().filter(|it| it.starts_with(prefix));
    call.respond_with_page(&mut contexts.filter(is_visible).map(Value::from))
}

/// A context is listed only while it has subjects, so deleting an empty one writes nothing.
pub(super) fn delete_context(call: &RestCall, state: &RegistryState) -> HandlerResult {
    call.caller.require(Operation::AlterConfigs, GLOBAL_SCOPE)?;
    let scope = qualify(context_name(call.request.segment("{context}").unwrap_or_default())?, "");
    if state.subjects(&scope, Deleted::Include).next().is_some() {
        let why = "The context is not empty. Delete its subjects permanently first";
        return Err(RegistryError::new(CONTEXT_NOT_EMPTY, why).into());
    }
    Ok(Outcome::Respond(RestResponse { status: 204, body: Vec::new() }))
}

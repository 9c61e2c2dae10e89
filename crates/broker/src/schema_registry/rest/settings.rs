//! The routes under `/config`, `/mode` and `/contexts`. They do not resolve aliases, because an alias is itself a setting.

use serde_json::{Value, json};

use super::access::{Denial, GLOBAL_SCOPE};
use super::request::context_name;
use super::response::{HandlerResult, Outcome, respond, submit};
use super::{RestCall, RestResponse};
use crate::schema_registry::state::{
    BoundedJson, Command, DEFAULT_CONTEXT, Deleted, JsonObject, Mode, RegistryError, RegistryState,
    SETTINGS_BYTES_MAX, SettingsJson, qualify,
};
use crate::security::acl::Operation;

const CONTEXT_NOT_EMPTY: i32 = 42211;

fn authorized_scope(call: &RestCall, operation: Operation) -> Result<String, Denial> {
    let scope = call.request.qualified(call.request.segment("{subject}"));
    call.caller.require(operation, &scope).map(|()| scope)
}

/// `code` is the error for a body that is too deep, or has too many arrays and objects.
fn settings_body(call: &RestCall, code: i32) -> Result<JsonObject, RegistryError> {
    match call.request.json_body::<SettingsJson>(SETTINGS_BYTES_MAX)? {
        BoundedJson::Within(Value::Object(fields)) => Ok(fields),
        BoundedJson::Within(_) => Err(RegistryError::new(400, "The request body is not a JSON object")),
        BoundedJson::TooLarge => {
            Err(RegistryError::new(code, "The request body is too deep, or has too many arrays and objects"))
        }
    }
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
    let update = settings_body(call, RegistryError::INVALID_CONFIG)?;
    let alias_setter = call.authorize_alias(&scope, &update)?;
    submit(Command::SetConfig { scope, update, alias_setter })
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
    let body = settings_body(call, RegistryError::INVALID_MODE)?;
    let mode = Mode::parse(body.get("mode").and_then(Value::as_str).unwrap_or_default())?;
    if matches!(mode, Mode::Import) {
        call.caller.require(Operation::AlterConfigs, GLOBAL_SCOPE)?;
    }
    submit(Command::SetMode { scope, mode: mode.name().to_owned(), force: call.request.flag("force") })
}

pub(super) fn delete_mode(call: &RestCall, state: &RegistryState) -> HandlerResult {
    let scope = authorized_scope(call, Operation::AlterConfigs)?;
    if !call.request.flag("recursive") {
        return submit(Command::DeleteMode { scope });
    }
    for subject in state.scopes_with_mode(&scope) {
        call.caller
            .require(Operation::AlterConfigs, subject)
            .map_err(|it| it.described_as("each subject that has a mode"))?;
    }
    submit(Command::DeleteModes { scope })
}

/// Confluent's registry reports its group here, whose default name this is.
pub(super) fn get_cluster_id(call: &RestCall, _: &RegistryState) -> HandlerResult {
    let clusters =
        json!({"kafka-cluster": call.registry.cluster_id(), "schema-registry-cluster": "schema-registry"});
    respond(json!({"id": "", "scope": {"path": [], "clusters": clusters}}))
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

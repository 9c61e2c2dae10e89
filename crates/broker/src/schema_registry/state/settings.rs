//! Configs and modes, which a subject inherits from its context and then from the registry.

use serde_json::Value;

use super::command::{AliasSetter, JsonObject};
use super::compatibility::LEVELS;
use super::contract::{check_metadata, check_rule_set};
use super::error::{RegistryError, quoted};
use super::record::{KeyType, RecordValue};
use super::replay::RegistryState;
use super::subject::{GLOBAL_CONTEXT_SCOPE, check_subject, qualify, scope_contains, split_subject};
use crate::schema_format::Normalization;

pub(super) const LEVEL_FIELD: &str = "compatibilityLevel";
/// It repeats the alias, because an earlier release keeps the field when it changes the alias.
pub(super) const ALIAS_SETTER_FIELD: &str = "ottlaAliasSetter";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    ReadWrite,
    ReadOnly,
    /// Read-only, whatever the modes of narrower scopes are.
    ReadOnlyOverride,
    Import,
}

impl Mode {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Mode::ReadWrite => "READWRITE",
            Mode::ReadOnly => "READONLY",
            Mode::ReadOnlyOverride => "READONLY_OVERRIDE",
            Mode::Import => "IMPORT",
        }
    }

    pub(crate) fn parse(name: &str) -> Result<Mode, RegistryError> {
        let all = [Mode::ReadWrite, Mode::ReadOnly, Mode::ReadOnlyOverride, Mode::Import];
        all.into_iter().find(|it| it.name().eq_ignore_ascii_case(name)).ok_or_else(|| {
            let message =
                format!("Invalid mode {}. Valid values are {}", quoted(name), all.map(Mode::name).join(", "));
            RegistryError::new(RegistryError::INVALID_MODE, message)
        })
    }
}

/// The scopes whose settings apply to `scope`, the widest first.
fn enclosing_scopes(scope: &str) -> Vec<String> {
    let mut scopes = vec![
        GLOBAL_CONTEXT_SCOPE.to_owned(),
        String::new(),
        qualify(split_subject(scope).0, ""),
        scope.to_owned(),
    ];
    scopes.dedup();
    scopes
}

impl RegistryState {
    /// The body of `GET /config`. It always has a level, which clients require.
    pub(crate) fn config(&self, scope: &str, default_to_global: bool) -> Result<JsonObject, RegistryError> {
        let mut config = self.effective_config(scope);
        if !default_to_global && !scope.is_empty() {
            let own = self
                .own_config(scope)
                .ok_or_else(|| not_configured(RegistryError::CONFIG_NOT_FOUND, scope, "compatibility"))?;
            config.retain(|name, _| name == LEVEL_FIELD || own.contains_key(name));
        }
        Ok(config)
    }

    pub(crate) fn mode(&self, scope: &str, default_to_global: bool) -> Result<Mode, RegistryError> {
        if default_to_global || scope.is_empty() {
            return Ok(self.effective_mode(scope));
        }
        self.own_mode(scope).ok_or_else(|| not_configured(RegistryError::MODE_NOT_FOUND, scope, "mode"))
    }

    /// The subject's alias, or else the subject. The alias's own alias is not followed.
    pub(crate) fn resolve_alias(&self, subject: &str) -> String {
        match (self.value(&KeyType::Config.key(subject)), split_subject(subject)) {
            (Some(RecordValue::Config { alias: Some(alias), .. }), (context, name)) if !name.is_empty() => {
                qualify(context, alias)
            }
            _ => subject.to_owned(),
        }
    }

    /// `None` if the alias was set without an authorizer, or by another registry.
    pub(crate) fn alias_setter(&self, subject: &str) -> Option<AliasSetter> {
        let mut config = self.stored_config(subject)?;
        let setter = config.remove(ALIAS_SETTER_FIELD).filter(|it| it.get("alias") == config.get("alias"))?;
        serde_json::from_value(setter).ok()
    }

    fn stored_config(&self, scope: &str) -> Option<JsonObject> {
        let RecordValue::Config { json, .. } = self.value(&KeyType::Config.key(scope))? else { return None };
        serde_json::from_slice(json).ok()
    }

    pub(super) fn own_config(&self, scope: &str) -> Option<JsonObject> {
        let mut config = self.stored_config(scope)?;
        config.retain(|name, value| {
            !value.is_null() && !matches!(name.as_str(), "subject" | "offset" | "ts" | ALIAS_SETTER_FIELD)
        });
        Some(config)
    }

    pub(super) fn normalization(&self, subject: &str, is_requested: bool) -> Normalization {
        if is_requested {
            Normalization::Requested
        } else if self.effective_config(subject).get("normalize") == Some(&Value::Bool(true)) {
            Normalization::Configured
        } else {
            Normalization::Off
        }
    }

    /// `scope` and its subjects, as far as they have a mode of their own.
    pub(crate) fn scopes_with_mode<'a>(&'a self, scope: &'a str) -> impl Iterator<Item = &'a str> {
        let keys = self.records.range(KeyType::Mode.key(scope)..).map(|(key, _)| key);
        keys.take_while(move |it| it.key_type == KeyType::Mode && it.name.starts_with(scope))
            .map(|it| &*it.name)
            .filter(move |it| scope_contains(scope, it))
    }

    pub(super) fn effective_config(&self, scope: &str) -> JsonObject {
        let mut config = JsonObject::new();
        config.insert(LEVEL_FIELD.to_owned(), "BACKWARD".into());
        for scope in enclosing_scopes(scope) {
            config.remove("alias");
            config.extend(self.own_config(&scope).unwrap_or_default());
        }
        config
    }

    pub(super) fn own_mode(&self, scope: &str) -> Option<Mode> {
        if let RecordValue::Mode(mode) = self.value(&KeyType::Mode.key(scope))? { Some(*mode) } else { None }
    }

    pub(super) fn effective_mode(&self, scope: &str) -> Mode {
        let modes = enclosing_scopes(scope).into_iter().filter_map(|it| self.own_mode(&it));
        modes.fold(
            Mode::ReadWrite,
            |wider, narrower| if wider == Mode::ReadOnlyOverride { wider } else { narrower },
        )
    }

    pub(super) fn check_writable(&self, scope: &str) -> Result<(), RegistryError> {
        match self.effective_mode(scope) {
            Mode::ReadWrite | Mode::Import => Ok(()),
            _ if scope.is_empty() => {
                Err(RegistryError::not_permitted("The registry is in read-only mode".to_owned()))
            }
            _ => Err(RegistryError::not_permitted(format!("Subject {} is in read-only mode", quoted(scope)))),
        }
    }
}

fn not_configured(code: i32, scope: &str, setting: &str) -> RegistryError {
    RegistryError::new(
        code,
        format!("Subject {} does not have subject-level {setting} configured", quoted(scope)),
    )
}

/// Validates the body of `PUT /config`, and returns the fields to store. Null removes a field.
pub(super) fn checked_update(
    scope: &str,
    update: &JsonObject,
    current: &JsonObject,
) -> Result<JsonObject, RegistryError> {
    let mut accepted = JsonObject::new();
    for (name, value) in update {
        let one_of = |allowed: &[&str]| {
            let found =
                allowed.iter().find(|it| value.as_str().is_some_and(|text| text.eq_ignore_ascii_case(it)));
            found.map(|it| Value::from(*it)).ok_or_else(|| format!("valid values are {}", allowed.join(", ")))
        };
        let name = if name == "compatibility" { LEVEL_FIELD } else { name };
        let checked = match name {
            // A client that edits the result of a GET sends both fields. `compatibility` sorts first and wins.
            LEVEL_FIELD if accepted.get(name).is_some_and(|it| !it.is_null()) => continue,
            _ if value.is_null() => Ok(Value::Null),
            LEVEL_FIELD => one_of(&LEVELS),
            "compatibilityPolicy" => one_of(&["STRICT", "LENIENT"]),
            "normalize" | "validateFields" | "validateNewSchemas" | "validateRules" => {
                value.as_bool().map(Value::from).ok_or_else(|| "it must be true or false".to_owned())
            }
            "alias" if split_subject(scope).1.is_empty() && *value != "" => {
                Err("only a subject can have one".to_owned())
            }
            "alias" | "compatibilityGroup" => {
                value.as_str().map(Value::from).ok_or_else(|| "it must be a string".to_owned())
            }
            "defaultMetadata" | "overrideMetadata" => check_metadata(value).map(|()| value.clone()),
            "defaultRuleSet" | "overrideRuleSet" => check_rule_set(value).map(|()| value.clone()),
            // The result of a GET has the unknown fields that another registry stored.
            _ if current.get(name) == Some(value) => continue,
            _ => {
                let message = format!("The setting {} is not supported", quoted(name));
                return Err(RegistryError::new(RegistryError::INVALID_CONFIG, message));
            }
        };
        let label = if name == LEVEL_FIELD { "compatibility level" } else { name };
        let invalid =
            |reason| RegistryError::new(RegistryError::INVALID_CONFIG, format!("Invalid {label}: {reason}"));
        accepted.insert(name.to_owned(), checked.map_err(invalid)?);
    }
    if let Some(alias) = accepted.get("alias").and_then(Value::as_str).filter(|it| !it.is_empty()) {
        check_subject(&qualify(split_subject(scope).0, alias))?;
    }
    Ok(accepted)
}

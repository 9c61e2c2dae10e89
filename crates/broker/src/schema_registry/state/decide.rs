//! Turns a command into records, without changing the state.

use serde_json::json;

use super::command::{AliasSetter, Command, CommandResult, JsonObject};
use super::error::RegistryError;
use super::query::Deleted;
use super::record::{KeyType, encode_settings};
use super::references::SchemaParser;
use super::register::Registration;
use super::replay::{RECORD_OVERHEAD_BYTES, RegistryState};
use super::settings::{ALIAS_SETTER_FIELD, LEVEL_FIELD, Mode, checked_update};
use super::subject::{check_scope, qualify, split_subject};
use super::writer::{RecordWriter, SchemaRecord};

/// `state` must have replayed the whole log. The result holds once all records are committed, in the batches of [`super::pack`].
pub(crate) fn decide(
    state: &RegistryState,
    command: &Command,
    parser: &dyn SchemaParser,
    now_ms: i64,
) -> Result<(Vec<SchemaRecord>, CommandResult), RegistryError> {
    let mut writer = RecordWriter::new(state);
    let result = match command {
        Command::Register { subject, request, normalize, force, precheck } => {
            let registration = Registration::new(state, subject, request, *normalize, parser)?;
            registration.write(&mut writer, *force, precheck.as_ref(), now_ms)?
        }
        Command::DeleteVersion { subject, version, permanent } => {
            writer.delete_version(subject, *version, *permanent)?
        }
        Command::DeleteSubject { subject, permanent } => writer.delete_subject(subject, *permanent)?,
        Command::SetConfig { scope, update, alias_setter } => {
            writer.set_config(scope, update, alias_setter.as_ref())?
        }
        Command::DeleteConfig { scope } => {
            let old = state.config(scope, false).map_err(|_| RegistryError::subject_not_found(scope))?;
            state.check_writable(scope)?;
            writer.remove(&KeyType::Config.key(scope));
            old.into()
        }
        Command::SetMode { scope, mode, force } => writer.set_mode(scope, Mode::parse(mode)?, *force)?,
        Command::DeleteMode { scope } => {
            let old = state.mode(scope, false).map_err(|_| RegistryError::subject_not_found(scope))?;
            writer.remove(&KeyType::Mode.key(scope));
            json!({"mode": old.name()})
        }
        Command::DeleteModes { scope } => {
            state.scopes_with_mode(scope).for_each(|it| writer.remove(&KeyType::Mode.key(it)));
            state.own_mode(scope).map_or(json!({}), |old| json!({"mode": old.name()}))
        }
    };
    Ok((writer.finish(), result))
}

/// What these records count towards a quota.
pub(crate) fn quota_bytes(records: &[SchemaRecord]) -> usize {
    records
        .iter()
        .map(|it| it.key.len() + it.value.as_ref().map_or(0, |it| it.len() + RECORD_OVERHEAD_BYTES))
        .sum()
}

impl RecordWriter<'_> {
    fn set_config(
        &mut self,
        scope: &str,
        update: &JsonObject,
        alias_setter: Option<&AliasSetter>,
    ) -> Result<CommandResult, RegistryError> {
        check_scope(scope)?;
        let mut accepted = checked_update(scope, update, &self.state.effective_config(scope))?;
        self.state.check_writable(scope)?;
        let context = split_subject(scope).0;
        if let Some(alias) = accepted.get("alias").and_then(|it| it.as_str())
            && split_subject(&qualify(context, alias)).0 != context
            && self.state.versions(scope, Deleted::Include).next().is_some()
        {
            let message = "A subject with versions cannot be an alias into another context, where its ids name other schemas";
            return Err(RegistryError::not_permitted(message.to_owned()));
        }
        let old = self.state.own_config(scope).unwrap_or_default();
        let mut new = old.clone();
        new.extend(accepted.clone());
        new.retain(|_, value| *value != "" && !value.is_null());
        if new != old {
            // An operator who changes another field, or repeats the alias, does not become its setter.
            let setter = if new.get("alias") == old.get("alias") {
                self.state.alias_setter(scope)
            } else {
                alias_setter.cloned()
            };
            if let Some((alias, setter)) = new.get("alias").cloned().zip(setter) {
                let mut value = json!(setter);
                value["alias"] = alias;
                new.insert(ALIAS_SETTER_FIELD.to_owned(), value);
            }
            self.put(&KeyType::Config.key(scope), encode_settings(scope, new));
            self.check_capacity()?;
        }
        accepted.retain(|_, value| !value.is_null());
        if let Some(level) = accepted.remove(LEVEL_FIELD) {
            accepted.insert("compatibility".to_owned(), level);
        }
        Ok(accepted.into())
    }

    fn set_mode(&mut self, scope: &str, mode: Mode, force: bool) -> Result<CommandResult, RegistryError> {
        check_scope(scope)?;
        let state = self.state;
        if mode == Mode::Import && !force && state.effective_mode(scope) != Mode::Import {
            let versions: Vec<_> =
                state.schema_keys(scope).iter().filter_map(|key| state.served(key)).collect();
            if versions.iter().any(|it| !it.deleted) {
                return Err(RegistryError::import_over_live_subjects());
            }
            // Tombstones have the effect of Confluent's CLEAR_SUBJECT, and keep it under compaction.
            self.remove_unreferenced(&versions);
        }
        let mut fields = JsonObject::new();
        fields.insert("mode".to_owned(), mode.name().into());
        let old = state.own_mode(scope);
        if old != Some(mode) {
            self.put(&KeyType::Mode.key(scope), encode_settings(scope, fields.clone()));
        }
        // A full registry must be able to leave READONLY, in which nothing can be deleted.
        if old.is_none() {
            self.check_capacity()?;
        }
        Ok(fields.into())
    }
}

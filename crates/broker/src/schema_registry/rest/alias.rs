//! Authorizes aliases. The caller's rights on the target are not enough for a change: the user who set the alias chose where it goes.

use super::RestCall;
use super::access::{Caller, DENIED, Denial};
use super::response::RestError;
use crate::schema_registry::state::{
    AliasSetter, Deleted, JsonObject, LATEST, RegistryError, RegistryState, qualify, split_subject,
};
use crate::security::Principal;
use crate::security::acl::Operation;
use crate::telemetry::text::escaped;

impl RestCall {
    /// The subject in the path, which may be an alias.
    pub(super) fn named_subject(&self) -> String {
        self.request.qualified(self.request.segment("{subject}"))
    }

    /// The subject in the path, or the target of its alias.
    pub(super) fn subject(&self, state: &RegistryState) -> String {
        state.resolve_alias(&self.named_subject())
    }

    /// The subject that a request for one version reads. Clients resolve references with this request, so an alias must not replace
    /// a referenced version: they would decode stored records with another schema.
    pub(super) fn subject_of_version(&self, state: &RegistryState, number: i32, deleted: Deleted) -> String {
        let (named, target) = (self.named_subject(), self.subject(state));
        let is_referenced = named != target
            && number != LATEST
            && state.version(&named, number, deleted).is_ok_and(|it| state.referrers(it).next().is_some());
        if is_referenced { named } else { target }
    }

    /// Fails if the client asks for the subject itself, and the subject is an alias. The caller must have a right on the target.
    pub(super) fn check_follows_alias(&self, target: &str) -> Result<(), RegistryError> {
        let named = self.named_subject();
        if named == target
            || !self.request.parameter("followAlias").is_some_and(|it| it.eq_ignore_ascii_case("false"))
        {
            return Ok(());
        }
        let message = format!(
            "Subject {named} is an alias of subject {target}. Name that subject, or remove the alias"
        );
        Err(RegistryError::new(RegistryError::NOT_PERMITTED, escaped(&message)))
    }

    /// A user without rights on an alias gets the denial of any other subject, which reveals neither the alias nor its target.
    pub(super) fn conceal_alias(&self, denial: Denial) -> Denial {
        let named = self.named_subject();
        let is_target = named != denial.scope
            && self.registry.snapshot().is_some_and(|state| state.resolve_alias(&named) == denial.scope);
        let rights = [denial.operation, Operation::Describe, Operation::DescribeConfigs];
        if is_target && !rights.into_iter().any(|it| self.caller.may(it, &named)) {
            return Denial::new(denial.operation, &named);
        }
        denial
    }

    /// Authorizes a change of `target`, which is the request's [`RestCall::subject`].
    pub(super) fn require_change(
        &self,
        state: &RegistryState,
        operation: Operation,
        target: &str,
    ) -> Result<(), RestError> {
        self.caller.require(operation, target)?;
        let named = self.named_subject();
        if named == target || self.caller.security.authorizer.is_none() {
            return Ok(());
        }
        let cause = match state.alias_setter(&named).and_then(|it| self.caller.acting_as(&it)) {
            Some(setter) if setter.may(operation, target) => return Ok(()),
            Some(_) => format!("lacks {} on it", operation.name()),
            // The producers of a migrated alias keep working, but nothing is deleted on the word of an unknown user.
            None if operation == Operation::Write => return Ok(()),
            None => "is unknown".to_owned(),
        };
        let message = format!(
            "Authorization failed: subject {named} is an alias of subject {target}, and the user who set the alias {cause}"
        );
        Err(RegistryError::new(DENIED, escaped(&message)).into())
    }

    /// Authorizes the alias of a config update, and returns the user to store with it.
    pub(super) fn authorize_alias(
        &self,
        scope: &str,
        update: &JsonObject,
    ) -> Result<Option<AliasSetter>, RestError> {
        let alias = update.get("alias").and_then(|it| it.as_str()).filter(|it| !it.is_empty());
        let (Some(alias), Some(_)) = (alias, &self.caller.security.authorizer) else { return Ok(None) };
        self.caller.require_read(&qualify(split_subject(scope).0, alias))?;
        Ok(Some(AliasSetter {
            principal: self.caller.principal.text().to_string(),
            host: self.caller.address.to_string(),
            groups: self.caller.principal.claimed_group_names().map(str::to_owned).collect(),
        }))
    }
}

impl Caller {
    fn acting_as(&self, setter: &AliasSetter) -> Option<Caller> {
        let address = setter.host.parse().ok()?;
        // The stored groups must not outlast the setter's own membership.
        let principal = if setter.principal == **self.principal.text() {
            self.principal.clone()
        } else {
            let groups = setter.groups.iter().map(String::as_str);
            Principal::new(setter.principal.as_str()).with_claimed_groups(groups).ok()?
        };
        Some(Caller { principal, address, ..self.clone() })
    }
}

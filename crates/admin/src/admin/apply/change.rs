//! One change to the cluster: how it is shown, validated and carried out.

use std::fmt;

use super::{ApplyError, Position};
use crate::admin::acls::{self, Acl, Pattern};
use crate::admin::configs::{self, ConfigChange, ConfigKind, ConfigOperation};
use crate::admin::items::only;
use crate::admin::quotas::{self, DEFAULT_ENTITY, QuotaEntity};
use crate::admin::topics::{self, NewTopic};
use crate::admin::user_groups::{self, MembershipChange};
use crate::admin::users::{self, ScramMechanism};
use crate::admin::{AdminClient, AdminError};
use crate::env::Env;
use crate::schema::message_text;

pub struct Change {
    /// `create`, `update`, `set` or `delete`.
    pub action: &'static str,
    /// The entry that causes the change, unless the cause is that the file has none.
    pub at: Option<Position>,
    pub differences: Vec<Difference>,
    pub(super) request: Request,
}

/// A value that differs. `None` means that it is not set.
#[derive(PartialEq, Eq)]
pub struct Difference {
    pub key: String,
    pub from: Option<String>,
    pub to: Option<String>,
    /// The consequence, if the new value can delete records of an existing topic.
    pub data_loss: Option<&'static str>,
    /// Another consequence that needs a confirmation.
    pub warning: Option<&'static str>,
    /// The new value of a sensitive setting, for which `to` has only a placeholder.
    pub(super) secret: Option<String>,
    pub(super) at: Option<Position>,
}

impl Difference {
    pub(super) fn new(
        key: &str,
        from: Option<String>,
        to: Option<String>,
        at: Option<Position>,
    ) -> Difference {
        Difference { key: key.to_owned(), from, to, data_loss: None, warning: None, secret: None, at }
    }

    pub(super) fn config_change(&self) -> ConfigChange {
        let operation = if self.to.is_some() { ConfigOperation::Set } else { ConfigOperation::Delete };
        ConfigChange {
            key: self.key.clone(),
            operation,
            value: self.secret.clone().or_else(|| self.to.clone()),
        }
    }
}

pub(super) enum Request {
    CreateTopic(String, NewTopic),
    AddPartitions(String, i32),
    SetReplicationFactor(String, usize),
    /// The settings are the change's differences. The broker with the empty name stands for the broker defaults.
    AlterConfigs(ConfigKind, String),
    DeleteTopic {
        name: String,
        id: String,
    },
    SetCredential {
        user: String,
        mechanism: ScramMechanism,
        iterations: i32,
        password: String,
        /// False if the user may already have this password.
        is_different: bool,
    },
    DeleteCredential {
        user: String,
        mechanism: ScramMechanism,
    },
    AlterMembership(MembershipChange),
    CreateAcl(Acl),
    DeleteAcl(Acl),
    AlterQuota(QuotaEntity, Vec<(String, Option<f64>)>),
}

impl Change {
    /// The type and the name of what changes.
    pub fn subject(&self) -> (&'static str, String) {
        match &self.request {
            Request::CreateTopic(name, _)
            | Request::AddPartitions(name, _)
            | Request::SetReplicationFactor(name, _)
            | Request::AlterConfigs(ConfigKind::Topic, name)
            | Request::DeleteTopic { name, .. } => ("topic", name.clone()),
            Request::AlterConfigs(ConfigKind::Group, name) => ("group-settings", name.clone()),
            Request::AlterConfigs(..) => ("broker-defaults", String::new()),
            Request::SetCredential { user, mechanism, .. }
            | Request::DeleteCredential { user, mechanism } => {
                ("user", format!("{user} ({})", mechanism.name()))
            }
            Request::AlterMembership(it) => ("membership", format!("User:{} in Group:{}", it.user, it.group)),
            Request::CreateAcl(acl) | Request::DeleteAcl(acl) => ("acl", acl_name(acl)),
            Request::AlterQuota(entity, _) => {
                let parts = entity
                    .iter()
                    .rev()
                    .map(|(kind, name)| format!("{kind}={}", name.as_deref().unwrap_or(DEFAULT_ENTITY)));
                ("quota", parts.collect::<Vec<_>>().join(","))
            }
        }
    }

    /// The topic and its new replication factor, if this is such a change. The caller validates it and moves the replicas.
    pub fn replication_factor(&self) -> Option<(&str, usize)> {
        let Request::SetReplicationFactor(topic, factor) = &self.request else { return None };
        Some((topic, *factor))
    }

    /// True if the change only sets secrets that could not be compared, so that it may change nothing.
    pub fn is_unverified(&self) -> bool {
        match &self.request {
            Request::SetCredential { is_different, .. } => !is_different,
            Request::AlterConfigs(..) => {
                self.differences.iter().all(|it| it.secret.is_some() && it.from.is_some())
            }
            _ => false,
        }
    }

    pub fn needs_confirmation(&self) -> bool {
        self.deletes() || self.differences.iter().any(|it| it.warning.is_some())
    }

    /// True if a confirmation of `other` covers this change. A topic that was recreated is another topic.
    pub fn is_same_as(&self, other: &Change) -> bool {
        if let (Request::DeleteTopic { id, .. }, Request::DeleteTopic { id: other_id, .. }) =
            (&self.request, &other.request)
            && id != other_id
        {
            return false;
        }
        self.action == other.action
            && self.subject() == other.subject()
            && self.differences == other.differences
    }

    /// True if the change deletes its subject, a setting or records.
    pub fn deletes(&self) -> bool {
        self.is_destructive() || self.differences.iter().any(|it| it.to.is_none())
    }

    /// True if the change deletes its subject, or can delete records.
    pub(super) fn is_destructive(&self) -> bool {
        self.action == "delete" || self.differences.iter().any(|it| it.data_loss.is_some())
    }

    pub async fn execute(&self, client: &AdminClient, env: &Env) -> Result<(), AdminError> {
        self.send(client, env, false).await
    }

    /// Asks the broker whether it would accept the change. An error points at the setting that the broker's message names.
    pub(super) async fn validate(&self, client: &AdminClient, env: &Env) -> Result<(), ApplyError> {
        let Err(cause) = self.send(client, env, true).await else { return Ok(()) };
        if cause.is_retriable() {
            return Err(cause.into());
        }
        Err(self.locate(cause))
    }

    pub(super) fn locate(&self, cause: AdminError) -> ApplyError {
        let message = cause.to_string();
        let named = self.differences.iter().filter(|it| message_text::mentions(&message, &it.key));
        let at = named.max_by_key(|it| it.key.len()).and_then(|it| it.at).or(self.at);
        ApplyError { at, cause }
    }

    async fn send(&self, client: &AdminClient, env: &Env, validate_only: bool) -> Result<(), AdminError> {
        match &self.request {
            Request::CreateTopic(name, new) => topics::create(client, name, new, validate_only).await,
            Request::AddPartitions(name, count) => {
                topics::add_partitions(client, name, *count, &[], validate_only).await
            }
            Request::AlterConfigs(kind, name) => {
                let changes: Vec<_> = self.differences.iter().map(Difference::config_change).collect();
                configs::alter(client, *kind, name, &changes, validate_only).await
            }
            Request::AlterQuota(entity, values) => quotas::alter(client, entity, values, validate_only).await,
            Request::AlterMembership(change) => {
                user_groups::alter(client, std::slice::from_ref(change), validate_only).await.map(drop)
            }
            // The remaining requests have no validate-only form.
            _ if validate_only => Ok(()),
            Request::SetReplicationFactor(..) => unreachable!("the caller moves the replicas"),
            Request::DeleteTopic { name, .. } => topics::delete(client, name).await,
            Request::SetCredential { user, mechanism, iterations, password, .. } => {
                users::set(client, env, user, *mechanism, *iterations, password).await
            }
            Request::DeleteCredential { user, mechanism } => users::delete(client, user, *mechanism).await,
            Request::CreateAcl(acl) => {
                only(acls::create(client, std::slice::from_ref(acl)).await?)?.map_err(AdminError::Kafka)
            }
            Request::DeleteAcl(acl) => acls::delete(client, acl).await,
        }
    }
}

/// The type and the name of the subject.
impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.subject() {
            (kind, name) if name.is_empty() => f.write_str(kind),
            (kind, name) => write!(f, "{kind} {name}"),
        }
    }
}

pub(super) fn acl_name(acl: &Acl) -> String {
    let Acl {
        pattern: Pattern { resource_type, name, pattern_type },
        principal,
        host,
        operation,
        permission,
    } = acl;
    format!("{permission} {principal} from {host} to {operation} on {pattern_type} {resource_type} {name}")
}

//! Compares a manifest with the cluster, and returns the validated changes in the order in which to carry them out.

use std::collections::{BTreeMap, BTreeSet};

use super::change::{Request, acl_name};
use super::lockout::{self, Caller};
use super::manifest::{BROKER_DEFAULTS, Section, TopicSpec, UserSpec};
use super::scope::{NameKind, Scope};
use super::settings::{self, differences};
use super::user_groups::{GroupPlanner, WantedGroups};
use super::{ApplyError, Change, Difference, Manifest, Position, prune, replication, topic_policy};
use crate::admin::acls::{self, Acl};
use crate::admin::configs::{self, ConfigEntry, ConfigKind};
use crate::admin::data_loss::LossCheck;
use crate::admin::explain::AccessQuestion;
use crate::admin::items::has_code;
use crate::admin::quotas::{self, QuotaEntity};
use crate::admin::topics::{self, NewTopic, Topic};
use crate::admin::users::{self, DEFAULT_ITERATIONS, ScramMechanism};
use crate::admin::{AdminClient, AdminError, ClientSettings, KafkaError, Target, user_groups};
use crate::config::alter::Resource;
use crate::config::endpoint::SecurityProtocol;
use crate::env::Env;
use crate::metadata::versions::{CIDR_ACLS, SCRAM_CREDENTIALS};
use crate::security::acl::Operation;
use crate::security::principal::{GROUP_PREFIX, is_group};
use crate::security::sasl::jaas;
use crate::types::{CollectBTree, ErrorCode};

const KEYS_MOVE: &str = "The topic is compacted, and keys will map to other partitions. Their older records stay behind, where no \
                         later record or tombstone replaces them.";

#[derive(Default)]
pub struct Plan {
    pub changes: Vec<Change>,
    /// What is kept although the file omits it.
    pub notes: Vec<String>,
    /// What could not be checked or done.
    pub warnings: Vec<String>,
    /// True if a user lacks a credential for which the files have no password.
    lacks_credential: bool,
}

impl Plan {
    /// True if the cluster is known to differ from the files.
    pub fn has_drift(&self) -> bool {
        self.lacks_credential || self.changes.iter().any(|it| !it.is_unverified())
    }

    pub(super) fn add(
        &mut self,
        action: &'static str,
        at: Option<Position>,
        request: Request,
        differences: Vec<Difference>,
    ) {
        self.changes.push(Change { action, at, differences, request });
    }
}

pub struct Planner<'a> {
    pub env: &'a Env,
    pub client: &'a AdminClient,
    pub settings: &'a ClientSettings,
    /// The caller's principal, if the command line names it.
    pub principal: Option<&'a str>,
    pub prune: bool,
    /// The plan is only compared with the cluster, so the caller needs no permission to carry it out.
    pub is_drift_check: bool,
}

impl Planner<'_> {
    /// Changes nothing. Only the sections of the manifest are described, so the caller needs no permission for the others.
    pub async fn plan(&self, manifest: &Manifest) -> Result<Plan, ApplyError> {
        if let Some(at) = manifest.wrapped.filter(|_| self.prune) {
            return Err(at.error(
                "This KafkaTopic or KafkaUser is inside a resource that is skipped, so --prune could delete what it describes. \
                 Render that resource first, as with `oc process`, or leave it out",
            ));
        }
        let (mut plan, login) = (Plan::default(), self.settings.username(self.env)?);
        let scope = &manifest.scope;
        if let Some((at, wanted)) = &manifest.broker_defaults {
            let prune = self.prune && scope.is_whole(BROKER_DEFAULTS);
            Box::pin(settings::plan_broker_defaults(self.client, &mut plan, *at, wanted, prune)).await?;
        }
        if let Some(wanted) = &manifest.topics {
            self.topics(&mut plan, wanted, scope).await?;
        }
        if let Some(wanted) = &manifest.groups {
            Box::pin(settings::plan_groups(self.client, &mut plan, wanted, scope, self.prune)).await?;
        }
        if let Some(wanted) = manifest.quotas.as_ref().filter(|it| self.prune || !it.is_empty()) {
            self.quotas(&mut plan, wanted, scope).await?;
        }
        if let Some(wanted) = &manifest.users {
            self.users(&mut plan, wanted, scope, login.as_deref()).await?;
        }
        if let Some(wanted) = &manifest.acls {
            self.acls(&mut plan, wanted, scope, login.as_deref()).await?;
        }
        if let Some(wanted) = &manifest.user_groups {
            Box::pin(self.user_groups(&mut plan, wanted, scope, login.as_deref())).await?;
        }
        // A failure must come before any deletion if it can. After its own password has changed, the client cannot reconnect.
        // Replicas take long to copy, so only what depends on them waits.
        let resized = plan.changes.iter().filter_map(|it| Some(it.replication_factor()?.0.to_owned()));
        let resized: BTreeSet<String> = resized.collect_btree();
        plan.changes.sort_by_key(|change| match &change.request {
            Request::SetCredential { user, .. } if Some(user) == login.as_ref() => 4,
            Request::SetReplicationFactor(..) => 1,
            Request::AlterConfigs(ConfigKind::Topic, name)
                if resized.contains(name) && raises_min_isr(change) =>
            {
                2
            }
            // A topic must have its own settings before it could inherit a default that keeps less.
            Request::AlterConfigs(ConfigKind::Broker, _) if change.is_destructive() => 3,
            Request::AlterConfigs(ConfigKind::Broker, _) if !resized.is_empty() && raises_min_isr(change) => {
                2
            }
            _ => 2 * u8::from(change.is_destructive()),
        });
        let validated = Box::pin(topic_policy::validate_together(self.client, &plan)).await?;
        for (position, (change, result)) in plan.changes.iter().zip(validated).enumerate() {
            let result = match result {
                Some(result) => result,
                None => change.validate(self.client, self.env).await,
            };
            match result {
                Err(error) if topic_policy::is_outdated(&plan, position, &error) => {}
                result => self.unless_only_compared(result)?,
            }
        }
        self.unless_only_compared(Box::pin(topic_policy::replay(self.client, &plan)).await)?;
        self.unless_only_compared(self.check_access_changes(&plan).await)?;
        Ok(plan)
    }

    /// Drops the denial of a change that a drift check will not make.
    fn unless_only_compared(&self, checked: Result<(), ApplyError>) -> Result<(), ApplyError> {
        checked
            .or_else(|error| if self.is_drift_check && error.cause.is_denial() { Ok(()) } else { Err(error) })
    }

    async fn topics(
        &self,
        plan: &mut Plan,
        wanted: &Section<String, TopicSpec>,
        scope: &Scope,
    ) -> Result<(), ApplyError> {
        let all = topics::describe(self.client, None).await?;
        let (listed, mut omitted): (Vec<Topic>, Vec<Topic>) =
            all.into_iter().partition(|it| wanted.contains_key(&it.name));
        let names: Vec<String> = listed.iter().map(|it| it.name.clone()).collect();
        let described = configs::describe(self.client, ConfigKind::Topic, &names).await?;
        let mut check = LossCheck::new(self.client);
        for (topic, entries) in listed.iter().zip(described) {
            let (at, spec) = &wanted[&topic.name];
            let entries =
                entries.map_err(|error| ApplyError { at: Some(*at), cause: AdminError::Kafka(error) })?;
            Self::partitions(plan, topic, spec, &entries)?;
            let subject = format!("topic {}", topic.name);
            let mut changed =
                settings::compare(plan, Resource::Topic, &subject, &spec.config, &entries, self.prune);
            let changes: Vec<_> = changed.iter().map(Difference::config_change).collect();
            let losses = check.topic(&entries, &changes).await;
            for difference in &mut changed {
                difference.data_loss = losses.get(&difference.key).copied();
            }
            if !changed.is_empty() {
                plan.add(
                    "update",
                    Some(*at),
                    Request::AlterConfigs(ConfigKind::Topic, topic.name.clone()),
                    changed,
                );
            }
        }
        replication::plan_changes(self.client, plan, &listed, wanted).await?;
        for (name, (at, spec)) in wanted.iter().filter(|(name, _)| names.binary_search(*name).is_err()) {
            let new = NewTopic {
                partitions: spec.partitions.map(|it| it.1),
                replication_factor: spec.replication_factor.map(|it| it.1),
                assignment: Vec::new(),
                configs: spec.config.iter().map(|(key, (_, value))| (key.clone(), value.clone())).collect(),
            };
            let mut values = spec.config.clone();
            values.extend(spec.partitions.map(|(at, it)| ("partitions".to_owned(), (at, it.to_string()))));
            values.extend(
                spec.replication_factor
                    .map(|(at, it)| ("replicationFactor".to_owned(), (at, it.to_string()))),
            );
            let shown = differences(&values, &BTreeMap::new(), false);
            plan.add("create", Some(*at), Request::CreateTopic(name.clone(), new), shown);
        }
        omitted.retain(|it| self.prune && scope.owns_topic(&it.name) && !prune::is_internal(it));
        let deleted = prune::plan_deletions(self.client, plan, omitted).await?;
        self.unless_only_compared(
            prune::check_permission(self.client, &deleted).await.map_err(ApplyError::from),
        )
    }

    /// Brokers do not reveal the user that they log in as, so every user with their mechanism and permission counts.
    async fn may_be_node(
        &self,
        principal: &str,
        mechanism: ScramMechanism,
        is_hidden: bool,
    ) -> Result<bool, AdminError> {
        let question = AccessQuestion::parse(principal, "ClusterAction", "cluster", None)?;
        if !is_hidden && !question.is_allowed(self.client).await? {
            // The question does not match an ACL that is limited to the nodes' hosts.
            let existing = acls::list(self.client, &[]).await?;
            if !existing.iter().any(|acl| lockout::admits_node(acl) && acl.principal == principal) {
                return Ok(false);
            }
        }
        for broker in self.client.broker_ids().await? {
            let mut described =
                configs::describe(self.client, ConfigKind::Broker, &[broker.to_string()]).await?;
            let Some(Ok(entries)) = described.pop() else { return Ok(true) };
            let is_used = |it: &ConfigEntry| {
                it.key.starts_with("sasl.mechanism.")
                    && it
                        .value
                        .as_deref()
                        .is_some_and(|value| value.trim().eq_ignore_ascii_case(mechanism.name()))
            };
            if entries.iter().any(is_used) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    fn partitions(
        plan: &mut Plan,
        topic: &Topic,
        spec: &TopicSpec,
        entries: &[ConfigEntry],
    ) -> Result<(), ApplyError> {
        if let Some(error) = &topic.error {
            return Err(AdminError::Kafka(error.clone()).into());
        }
        let (name, count) = (&topic.name, topic.partitions.len() as i32);
        let Some((at, wanted)) = spec.partitions.filter(|it| it.1 != count) else { return Ok(()) };
        if wanted < count {
            return Err(
                at.error(format!("Topic {name} has {count} partitions, and the count cannot be reduced"))
            );
        }
        let (from, to) = (Some(count.to_string()), Some(wanted.to_string()));
        let is_compacted = configs::value(entries, "cleanup.policy").is_some_and(|it| it.contains("compact"));
        let difference = Difference {
            warning: is_compacted.then_some(KEYS_MOVE),
            ..Difference::new("partitions", from, to, Some(at))
        };
        plan.add("update", Some(at), Request::AddPartitions(name.clone(), wanted), vec![difference]);
        Ok(())
    }

    async fn quotas(
        &self,
        plan: &mut Plan,
        wanted: &Section<QuotaEntity, Section<String, f64>>,
        scope: &Scope,
    ) -> Result<(), ApplyError> {
        let existing = quotas::list(self.client, &QuotaEntity::new(), &[], false).await?;
        let (no_values, no_current) = (BTreeMap::new(), BTreeMap::new());
        for entity in wanted
            .keys()
            .chain(existing.keys().filter(|it| !wanted.contains_key(*it) && scope.owns_quota(it)))
        {
            let (action, at, values) = match wanted.get(entity) {
                Some((at, values)) if existing.contains_key(entity) => ("update", Some(*at), values),
                Some((at, values)) => ("create", Some(*at), values),
                None => ("delete", None, &no_values),
            };
            let changed = differences(values, existing.get(entity).unwrap_or(&no_current), self.prune);
            if !changed.is_empty() {
                let ops = changed
                    .iter()
                    .map(|it| (it.key.clone(), values.get(&it.key).map(|value| value.1)))
                    .collect();
                plan.add(action, at, Request::AlterQuota(entity.clone(), ops), changed);
            }
        }
        Ok(())
    }

    async fn users(
        &self,
        plan: &mut Plan,
        wanted: &Section<String, UserSpec>,
        scope: &Scope,
        login: Option<&str>,
    ) -> Result<(), ApplyError> {
        let listed = users::list(self.client, &[]).await?;
        let mut remaining: BTreeMap<String, BTreeMap<ScramMechanism, i32>> = listed
            .into_iter()
            .map(|it| (it.name, it.credentials.into_iter().collect_btree()))
            .collect_btree();
        for (user, (at, spec)) in wanted {
            let UserSpec::Scram { mechanisms, password } = spec else { continue };
            let credentials = remaining.entry(user.clone()).or_default();
            let mut mechanisms = mechanisms.clone();
            if mechanisms.is_empty() {
                mechanisms.extend(credentials.keys().copied());
            }
            if mechanisms.is_empty() {
                mechanisms.insert(ScramMechanism::Sha512);
            }
            for mechanism in mechanisms {
                let current = credentials.remove(&mechanism);
                let Some(password) = password else {
                    if current.is_none() {
                        let why = "the files have no password for it. Set one with `ottla users set`";
                        plan.warnings
                            .push(format!("User {user} cannot log in with {}: {why}", mechanism.name()));
                        plan.lacks_credential = true;
                        // Its other credentials may be the only ones that work.
                        credentials.clear();
                        break;
                    }
                    continue;
                };
                let is_same = if current.is_some() {
                    self.logs_in(user, mechanism, password).await
                } else {
                    Some(false)
                };
                if is_same == Some(true) {
                    continue;
                }
                let request = Request::SetCredential {
                    user: user.clone(),
                    mechanism,
                    iterations: current.unwrap_or(DEFAULT_ITERATIONS),
                    password: password.clone(),
                    is_different: is_same.is_some(),
                };
                plan.add(if current.is_some() { "set" } else { "create" }, Some(*at), request, Vec::new());
            }
        }
        remaining.retain(|user, credentials| {
            !credentials.is_empty() && (wanted.contains_key(user) || (self.prune && scope.owns_user(user)))
        });
        let is_hidden =
            self.prune && !remaining.is_empty() && AccessQuestion::hides_super_users(self.client).await?;
        for (user, credentials) in &remaining {
            let principal = format!("User:{user}");
            for &mechanism in credentials.keys() {
                let why = if !self.prune {
                    "its password stays valid until --prune deletes it"
                } else if login == Some(user.as_str()) || self.principal == Some(principal.as_str()) {
                    "this command runs as that user"
                } else if self.is_super_user(&principal).await? {
                    "it is a super user"
                } else if self.may_be_node(&principal, mechanism, is_hidden).await? {
                    "nodes may log in as that user. If none does, use `ottla users delete`"
                } else if is_hidden && !scope.includes(NameKind::User, user) {
                    "this cluster does not reveal its super users. If it is none, add it to scope.users"
                } else {
                    plan.add(
                        "delete",
                        None,
                        Request::DeleteCredential { user: user.clone(), mechanism },
                        Vec::new(),
                    );
                    continue;
                };
                plan.notes.push(format!("Keeping user {user} ({}): {why}", mechanism.name()));
            }
        }
        Ok(())
    }

    /// A login is the only way to compare a password. It is tried only on a listener that is known to offer SCRAM. `None` means that
    /// the broker has neither accepted nor rejected the password.
    async fn logs_in(&self, user: &str, mechanism: ScramMechanism, password: &str) -> Option<bool> {
        if self.settings.sasl_mechanism().is_none_or(|it| ScramMechanism::parse(it).is_err()) {
            return None;
        }
        let link = self.client.link(Target::Any).await.ok()?;
        let class = "org.apache.kafka.common.security.scram.ScramLoginModule";
        let module = jaas::property_text(class, [("username", user), ("password", password)]);
        let mut settings = self.settings.clone();
        settings.props.insert("bootstrap.servers".to_owned(), link.address.to_string());
        settings.props.insert("sasl.mechanism".to_owned(), mechanism.name().to_owned());
        settings.props.insert("sasl.jaas.config".to_owned(), module);
        let Err(error) = AdminClient::connect(self.env, &settings).await else { return Some(true) };
        matches!(error, AdminError::Login { lacks_mechanism: false, .. }).then_some(false)
    }

    async fn acls(
        &self,
        plan: &mut Plan,
        wanted: &BTreeMap<Acl, Position>,
        scope: &Scope,
        login: Option<&str>,
    ) -> Result<(), ApplyError> {
        let existing = acls::list(self.client, &[]).await;
        let is_disabled = has_code(&existing, ErrorCode::SecurityDisabled);
        if is_disabled && wanted.is_empty() {
            return Ok(());
        }
        let at = wanted.values().copied().min().filter(|_| is_disabled);
        let existing = existing.map_err(|cause| ApplyError { at, cause })?;
        let (principal, mut caller) = (self.own_principal(login)?, Caller::Unknown);
        let groups;
        if let Some(principal) = &principal {
            caller = if self.is_super_user(principal).await? {
                Caller::SuperUser
            } else {
                groups =
                    AccessQuestion::parse(principal, "Alter", "cluster", None)?.groups(self.client).await?;
                Caller::Principal(principal, &groups)
            };
        }
        let is_owned = |acl: &Acl| self.prune && scope.owns_acl(acl);
        let mut last = lockout::last_on_resource(wanted, &existing, &is_owned);
        if !last.is_empty() && !AccessQuestion::allows_without_acls(self.client).await? {
            last.clear();
        }
        for acl in &last {
            let why = "without an ACL, allow.everyone.if.no.acl.found opens the resource to everyone. To open it, use `ottla acls remove`";
            plan.notes.push(format!("Keeping the ACL `{}`: {why}", acl_name(acl)));
        }
        lockout::plan_acls(plan, wanted, &existing, caller, &|acl| is_owned(acl) && !last.contains(acl))
    }

    async fn user_groups(
        &self,
        plan: &mut Plan,
        wanted: &WantedGroups,
        scope: &Scope,
        login: Option<&str>,
    ) -> Result<(), ApplyError> {
        let existing = user_groups::list(self.client).await;
        let is_absent = [ErrorCode::SecurityDisabled, ErrorCode::UnsupportedVersion]
            .into_iter()
            .any(|it| has_code(&existing, it));
        if is_absent && wanted.is_empty() {
            return Ok(());
        }
        let at = wanted.values().map(|it| it.0).min().filter(|_| is_absent);
        let existing = &existing.map_err(|cause| ApplyError { at, cause })?;
        let (acls, caller) = (&acls::list(self.client, &[]).await?, self.own_principal(login)?);
        let is_pruned =
            |group: &&str| self.prune && !wanted.contains_key(*group) && scope.owns_user_group(group);
        let mut super_groups = BTreeSet::new();
        for group in
            BTreeSet::from_iter(user_groups::memberships(existing).map(|it| it.1.as_str()).filter(is_pruned))
        {
            super_groups
                .extend(self.is_super_user(&format!("{GROUP_PREFIX}{group}")).await?.then_some(group));
        }
        let (caller, super_groups) = (caller.as_deref(), &super_groups);
        GroupPlanner { existing, acls, scope, prune: self.prune, caller, super_groups }.plan(plan, wanted);
        Ok(())
    }

    /// The principal that runs the command, if it is known.
    fn own_principal(&self, login: Option<&str>) -> Result<Option<String>, AdminError> {
        let is_anonymous = matches!(self.settings.protocol()?, SecurityProtocol::Plaintext);
        let user = if is_anonymous { Some("ANONYMOUS") } else { login };
        Ok(self.principal.map(str::to_owned).or_else(|| user.map(|it| format!("User:{it}"))))
    }

    async fn is_super_user(&self, principal: &str) -> Result<bool, AdminError> {
        AccessQuestion::parse(principal, "Alter", "cluster", None)?.is_about_super_user(self.client).await
    }

    /// Stands in for the validate-only requests that users and ACLs lack.
    async fn check_access_changes(&self, plan: &Plan) -> Result<(), ApplyError> {
        if !plan.changes.iter().any(|it| matches!(it.subject().0, "user" | "acl")) {
            return Ok(());
        }
        if !prune::allows(prune::cluster_operations(self.client).await?, Operation::Alter) {
            let why = "Changing users or ACLs needs Alter on the cluster";
            return Err(AdminError::Kafka(KafkaError::new(ErrorCode::ClusterAuthorizationFailed, why)).into());
        }
        let link = self.client.link(Target::Any).await?;
        let feature = link.api_versions.finalized_features.iter().find(|it| *it.name == *"metadata.version");
        let level = feature.map_or(i16::MAX, |it| it.max_version_level);
        let is_for_group =
            |it: &&Change| matches!(&it.request, Request::CreateAcl(acl) if is_group(&acl.principal));
        if let Some(change) = plan.changes.iter().find(is_for_group) {
            user_groups::check_supported(self.client)
                .await
                .map_err(|cause| ApplyError { at: change.at, cause })?;
        }
        for change in &plan.changes {
            let why = match &change.request {
                Request::CreateAcl(acl) if acl.host.contains('/') && level < CIDR_ACLS => {
                    "A CIDR range needs metadata.version 4.4-IV1"
                }
                Request::SetCredential { .. } if level < SCRAM_CREDENTIALS => {
                    "SCRAM needs metadata.version 3.5-IV2"
                }
                _ => continue,
            };
            return Err(ApplyError { at: change.at, cause: AdminError::Usage(why.to_owned()) });
        }
        Ok(())
    }
}

/// Kafka counts the replicas that are still being copied, so a higher minimum would reject acks=all writes until they are done.
fn raises_min_isr(change: &Change) -> bool {
    let number =
        |value: &Option<String>| value.as_deref().and_then(|it| it.trim().parse::<u32>().ok()).unwrap_or(1);
    change.differences.iter().any(|it| it.key == "min.insync.replicas" && number(&it.to) > number(&it.from))
}

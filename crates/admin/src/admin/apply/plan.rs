//! Compares a manifest with the cluster, and returns the validated changes in the order in which to carry them out.

use std::collections::BTreeMap;

use super::change::Request;
use super::lockout::{self, Caller};
use super::manifest::{Section, TopicSpec, UserSpec};
use super::{ApplyError, Change, Difference, Manifest, Position};
use crate::admin::acls::{self, Acl};
use crate::admin::configs::{self, ConfigKind};
use crate::admin::data_loss::LossCheck;
use crate::admin::explain::AccessQuestion;
use crate::admin::items::has_code;
use crate::admin::quotas::{self, QuotaEntity};
use crate::admin::topics::{self, NewTopic, Topic};
use crate::admin::users::{self, DEFAULT_ITERATIONS, ScramMechanism};
use crate::admin::{AdminClient, AdminError, ClientSettings, KafkaError, Target};
use crate::config::endpoint::SecurityProtocol;
use crate::env::Env;
use crate::metadata::versions::{CIDR_ACLS, SCRAM_CREDENTIALS};
use crate::schema::api::DescribeClusterRequest;
use crate::security::acl::Operation;
use crate::security::sasl::jaas;
use crate::types::{CollectBTree, ErrorCode};

#[derive(Default)]
pub struct Plan {
    pub changes: Vec<Change>,
    /// What is kept although the file omits it.
    pub notes: Vec<String>,
}

impl Plan {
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
}

impl Planner<'_> {
    /// Changes nothing. Only the sections of the manifest are described, so the caller needs no permission for the others.
    pub async fn plan(&self, manifest: &Manifest) -> Result<Plan, ApplyError> {
        let (mut plan, login) = (Plan::default(), self.settings.username(self.env)?);
        if let Some(wanted) = &manifest.topics {
            self.topics(&mut plan, wanted).await?;
        }
        if let Some(wanted) = &manifest.quotas {
            self.quotas(&mut plan, wanted).await?;
        }
        if let Some(wanted) = &manifest.users {
            self.users(&mut plan, wanted, login.as_deref()).await?;
        }
        if let Some(wanted) = &manifest.acls {
            self.acls(&mut plan, wanted, login.as_deref()).await?;
        }
        // A failure must come before any deletion if it can. After its own password has changed, the client cannot reconnect.
        plan.changes.sort_by_key(|change| match &change.request {
            Request::SetCredential { user, .. } if Some(user) == login.as_ref() => 2,
            _ => u8::from(change.is_destructive()),
        });
        for change in &plan.changes {
            change.validate(self.client, self.env).await?;
        }
        self.check_access_changes(&plan).await?;
        Ok(plan)
    }

    async fn topics(&self, plan: &mut Plan, wanted: &Section<String, TopicSpec>) -> Result<(), ApplyError> {
        let all = topics::describe(self.client, None).await?;
        let (listed, omitted): (Vec<Topic>, Vec<Topic>) =
            all.into_iter().partition(|it| wanted.contains_key(&it.name));
        let names: Vec<String> = listed.iter().map(|it| it.name.clone()).collect();
        let described = configs::describe(self.client, ConfigKind::Topic, &names).await?;
        let mut check = LossCheck::new(self.client);
        for (topic, entries) in listed.iter().zip(described) {
            let (at, spec) = &wanted[&topic.name];
            self.partitions(plan, topic, spec).await?;
            let entries =
                entries.map_err(|error| ApplyError { at: Some(*at), cause: AdminError::Kafka(error) })?;
            let overrides = entries.iter().filter(|it| it.is_override);
            let current: BTreeMap<String, String> =
                overrides.map(|it| (it.key.clone(), it.value.clone().unwrap_or_default())).collect_btree();
            let mut changed = differences(&spec.config, &current, self.prune);
            let changes: Vec<_> = changed.iter().map(Difference::config_change).collect();
            let losses = check.topic(&entries, &changes).await;
            for difference in &mut changed {
                difference.data_loss = losses.get(&difference.key).copied();
            }
            if !changed.is_empty() {
                plan.add("update", Some(*at), Request::AlterTopic(topic.name.clone()), changed);
            }
        }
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
        for topic in omitted.into_iter().filter(|it| self.prune && !is_internal(it)) {
            if self.may_belong_to_connect(&topic.name).await? {
                let why = "it may hold Kafka Connect's state. If it does not, use `ottla topics delete`";
                plan.notes.push(format!("Keeping topic {}: {why}", topic.name));
            } else {
                plan.add("delete", None, Request::DeleteTopic(topic.name), Vec::new());
            }
        }
        Ok(())
    }

    /// Connect's topics have no fixed names, but they are always compacted.
    async fn may_belong_to_connect(&self, topic: &str) -> Result<bool, AdminError> {
        let is_typical = topic.to_ascii_lowercase().split(['-', '_', '.']).any(|word| {
            matches!(
                word,
                "connect" | "config" | "configs" | "offset" | "offsets" | "status" | "statuses" | "internal"
            )
        });
        Ok(is_typical && self.may_have_setting(ConfigKind::Topic, topic, "cleanup.policy", "compact").await?)
    }

    /// Brokers do not reveal the user that they log in as, so every user with their mechanism and permission counts.
    async fn may_be_node(&self, principal: &str, mechanism: ScramMechanism) -> Result<bool, AdminError> {
        let question = AccessQuestion::parse(principal, "ClusterAction", "cluster", None)?;
        if !question.is_allowed(self.client).await? {
            // The question does not match an ACL that is limited to the nodes' hosts.
            let existing = acls::list(self.client, &[]).await?;
            if !existing.iter().any(|acl| lockout::admits_node(acl) && acl.principal == principal) {
                return Ok(false);
            }
        }
        for broker in self.client.broker_ids().await? {
            let id = broker.to_string();
            if self.may_have_setting(ConfigKind::Broker, &id, "sasl.mechanism.", mechanism.name()).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// True if a key that starts with `prefix` has `value`, or if the settings cannot be described.
    async fn may_have_setting(
        &self,
        kind: ConfigKind,
        name: &str,
        prefix: &str,
        value: &str,
    ) -> Result<bool, AdminError> {
        let mut described = configs::describe(self.client, kind, &[name.to_owned()]).await?;
        let Some(Ok(entries)) = described.pop() else { return Ok(true) };
        Ok(entries.iter().any(|it| it.key.starts_with(prefix) && it.value.as_deref() == Some(value)))
    }

    async fn partitions(&self, plan: &mut Plan, topic: &Topic, spec: &TopicSpec) -> Result<(), ApplyError> {
        if let Some(error) = &topic.error {
            return Err(AdminError::Kafka(error.clone()).into());
        }
        let (name, count, factor) = (&topic.name, topic.partitions.len() as i32, topic.replication_factor());
        if let Some((at, wanted)) = spec.replication_factor
            && wanted as usize != factor
        {
            // During a reassignment, a partition has both its old and its new replicas.
            let moving = topics::moving_replicas(self.client).await?;
            let leaving = moving.get(&(name.clone(), 0)).map_or(0, |[_, removing]| removing.len());
            if wanted as usize + leaving != factor {
                return Err(at.error(format!(
                    "Topic {name} has replication factor {factor}. Change it with `ottla reassign`"
                )));
            }
        }
        let Some((at, wanted)) = spec.partitions.filter(|it| it.1 != count) else { return Ok(()) };
        if wanted < count {
            return Err(
                at.error(format!("Topic {name} has {count} partitions, and the count cannot be reduced"))
            );
        }
        let (from, to) = (Some(count.to_string()), Some(wanted.to_string()));
        let difference = Difference { key: "partitions".to_owned(), from, to, data_loss: None, at: Some(at) };
        plan.add("update", Some(at), Request::AddPartitions(name.clone(), wanted), vec![difference]);
        Ok(())
    }

    async fn quotas(
        &self,
        plan: &mut Plan,
        wanted: &Section<QuotaEntity, Section<String, f64>>,
    ) -> Result<(), ApplyError> {
        let existing = quotas::list(self.client, &QuotaEntity::new(), &[], false).await?;
        let (no_values, no_current) = (BTreeMap::new(), BTreeMap::new());
        for entity in wanted.keys().chain(existing.keys().filter(|it| !wanted.contains_key(*it))) {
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
        login: Option<&str>,
    ) -> Result<(), ApplyError> {
        let listed = users::list(self.client, &[]).await?;
        let mut remaining: BTreeMap<String, BTreeMap<ScramMechanism, i32>> = listed
            .into_iter()
            .map(|it| (it.name, it.credentials.into_iter().collect_btree()))
            .collect_btree();
        for (user, (at, spec)) in wanted {
            let credentials = remaining.entry(user.clone()).or_default();
            let mut mechanisms = spec.mechanisms.clone();
            if mechanisms.is_empty() {
                mechanisms.extend(credentials.keys().copied());
            }
            if mechanisms.is_empty() {
                mechanisms.insert(ScramMechanism::Sha512);
            }
            for mechanism in mechanisms {
                let current = credentials.remove(&mechanism);
                if current.is_some() && self.logs_in(user, mechanism, &spec.password).await {
                    continue;
                }
                let request = Request::SetCredential {
                    user: user.clone(),
                    mechanism,
                    iterations: current.unwrap_or(DEFAULT_ITERATIONS),
                    password: spec.password.clone(),
                };
                plan.add(if current.is_some() { "set" } else { "create" }, Some(*at), request, Vec::new());
            }
        }
        for (user, credentials) in
            remaining.iter().filter(|(user, _)| self.prune || wanted.contains_key(*user))
        {
            let principal = format!("User:{user}");
            for &mechanism in credentials.keys() {
                let why = if !self.prune {
                    "its password stays valid until --prune deletes it"
                } else if login == Some(user.as_str()) || self.principal == Some(principal.as_str()) {
                    "this command runs as that user"
                } else if self.is_super_user(&principal).await? {
                    "it is a super user"
                } else if self.may_be_node(&principal, mechanism).await? {
                    "nodes may log in as that user. If none does, use `ottla users delete`"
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

    /// A login is the only way to compare a password. It is tried only on a listener that is known to offer SCRAM.
    async fn logs_in(&self, user: &str, mechanism: ScramMechanism, password: &str) -> bool {
        if self.settings.sasl_mechanism().is_none_or(|it| ScramMechanism::parse(it).is_err()) {
            return false;
        }
        let Ok(link) = self.client.link(Target::Any).await else { return false };
        let class = "org.apache.kafka.common.security.scram.ScramLoginModule";
        let module = jaas::property_text(class, [("username", user), ("password", password)]);
        let mut settings = self.settings.clone();
        settings.props.insert("bootstrap.servers".to_owned(), link.address.to_string());
        settings.props.insert("sasl.mechanism".to_owned(), mechanism.name().to_owned());
        settings.props.insert("sasl.jaas.config".to_owned(), module);
        AdminClient::connect(self.env, &settings).await.is_ok()
    }

    async fn acls(
        &self,
        plan: &mut Plan,
        wanted: &BTreeMap<Acl, Position>,
        login: Option<&str>,
    ) -> Result<(), ApplyError> {
        let existing = acls::list(self.client, &[]).await;
        let is_disabled = has_code(&existing, ErrorCode::SecurityDisabled);
        if is_disabled && wanted.is_empty() {
            return Ok(());
        }
        let at = wanted.values().copied().min_by_key(|at| at.line).filter(|_| is_disabled);
        let existing = existing.map_err(|cause| ApplyError { at, cause })?;
        let user = if matches!(self.settings.protocol()?, SecurityProtocol::Plaintext) {
            Some("ANONYMOUS")
        } else {
            login
        };
        let derived = user.map(|user| format!("User:{user}"));
        let mut caller = Caller::Unknown;
        if let Some(principal) = self.principal.or(derived.as_deref()) {
            caller = if self.is_super_user(principal).await? {
                Caller::SuperUser
            } else {
                Caller::Principal(principal)
            };
        }
        lockout::plan_acls(plan, wanted, &existing, caller, self.prune)
    }

    async fn is_super_user(&self, principal: &str) -> Result<bool, AdminError> {
        AccessQuestion::parse(principal, "Alter", "cluster", None)?.is_about_super_user(self.client).await
    }

    /// Stands in for the validate-only requests that users and ACLs lack.
    async fn check_access_changes(&self, plan: &Plan) -> Result<(), ApplyError> {
        if !plan.changes.iter().any(|it| matches!(it.subject().0, "user" | "acl")) {
            return Ok(());
        }
        let request = DescribeClusterRequest::default().with_include_cluster_authorized_operations(true);
        let response = self.client.call(Target::Any, 0..=2, &request).await?;
        KafkaError::check(response.error_code, response.error_message.as_deref())
            .map_err(AdminError::Kafka)?;
        if response.cluster_authorized_operations & (1 << (Operation::Alter as i32)) == 0 {
            let why = "Changing users or ACLs needs Alter on the cluster";
            return Err(AdminError::Kafka(KafkaError::new(ErrorCode::ClusterAuthorizationFailed, why)).into());
        }
        let link = self.client.link(Target::Any).await?;
        let feature = link.api_versions.finalized_features.iter().find(|it| *it.name == *"metadata.version");
        let level = feature.map_or(i16::MAX, |it| it.max_version_level);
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

/// Includes the topics that schema registries and Kafka Streams create for themselves.
fn is_internal(topic: &Topic) -> bool {
    let name = &topic.name;
    topic.is_internal
        || name.starts_with('_')
        || name.ends_with("-changelog")
        || name.ends_with("-repartition")
}

pub(super) fn differences<T: ToString>(
    wanted: &Section<String, T>,
    current: &BTreeMap<String, T>,
    prune: bool,
) -> Vec<Difference> {
    let mut found = Vec::new();
    for (key, (at, value)) in wanted {
        let (from, to) = (current.get(key).map(T::to_string), value.to_string());
        if from.as_deref().is_none_or(|from| !is_same_value(key, from, &to)) {
            found.push(Difference { key: key.clone(), from, to: Some(to), data_loss: None, at: Some(*at) });
        }
    }
    for (key, value) in current {
        // A reassignment sets and removes its own throttles. With the default policy, retention would empty a compacted topic.
        let is_kept = key.ends_with(".replication.throttled.replicas") || key == "cleanup.policy";
        if prune && !wanted.contains_key(key) && !is_kept {
            found.push(Difference {
                key: key.clone(),
                from: Some(value.to_string()),
                to: None,
                data_loss: None,
                at: None,
            });
        }
    }
    found
}

/// Brokers return a topic setting in their own spelling, such as `0.5` for `0.50`.
fn is_same_value(key: &str, current: &str, wanted: &str) -> bool {
    let parsed = |text: &str| crate::config::topic::property(key).and_then(|it| it.parse(text).ok());
    current == wanted || parsed(current).is_some_and(|value| Some(value) == parsed(wanted))
}

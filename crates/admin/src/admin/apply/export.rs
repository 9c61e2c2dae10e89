//! Writes the topics, users, ACLs, quotas, group settings and broker defaults of a cluster as a file whose application changes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use serde_json::{Map, Value, json};

use super::fields::{EXACT, is_plain_name};
use super::manifest::{BROKER_DEFAULTS, ENTITY_KEYS, RESOURCE_KEYS, USER_GROUPS, is_principal};
use super::{prune, replication};
use crate::admin::acls::{self, Acl, supported_operations};
use crate::admin::configs::{self, ConfigEntry, ConfigKind};
use crate::admin::items::{has_code, only};
use crate::admin::quotas::{self, DEFAULT_ENTITY, QuotaEntity};
use crate::admin::throttles::is_throttle;
use crate::admin::{AdminClient, AdminError, KafkaError, doubts, user_groups, users};
use crate::security::acl::HostRange;
use crate::security::principal::is_group;
use crate::types::ErrorCode;

/// The longest name of a topic.
const TOPIC_NAME_BYTES_MAX: usize = 249;
const PROBES_PER_REQUEST: usize = 1000;

/// The keys that come first in the YAML form, in this order. The others follow alphabetically, and `config` is last.
const FIRST_KEYS: [&str; 16] = [
    "scope",
    BROKER_DEFAULTS,
    "topics",
    "groups",
    "users",
    USER_GROUPS,
    "acls",
    "name",
    "principal",
    "topic",
    "group",
    "cluster",
    "transactionalId",
    "delegationToken",
    "userPrincipal",
    "user",
];

#[derive(Default)]
pub struct Export {
    /// A section that could not be read is absent, so that applying the export does not prune it.
    pub sections: Map<String, Value>,
    /// What the export lacks.
    pub omissions: Vec<String>,
}

impl Export {
    /// Every broker responds from its own copy of the metadata, which can trail the controller's.
    pub const MAY_LAG: &str =
        "A broker reports its own copy of the metadata, so very recent changes may be missing";

    pub async fn read(client: &AdminClient, includes_internal: bool) -> Result<Export, AdminError> {
        let mut export = Export::default();
        let (topics, is_complete) = export.topics(client, includes_internal).await?;
        let listed = acls::list(client, &[]).await;
        if !is_complete || !may_describe_every_topic(client, &listed).await? {
            // Without a scope, --prune by a user with more permissions would delete the hidden topics.
            let names: Vec<Value> = topics.iter().map(|it| it["name"].clone()).collect();
            export.sections.insert("scope".to_owned(), json!({ "topics": names }));
            let why = "ACLs may hide topics from this user, so the file has a scope that limits --prune to the topics that it lists";
            export.omissions.push(why.to_owned());
        }
        export.sections.insert("topics".to_owned(), topics.into());
        let users = users::list(client, &[]).await.and_then(|all| all.iter().map(user).collect());
        export.add("users", users)?;
        let names_groups = listed.iter().flatten().any(|acl| is_group(&acl.principal));
        match user_groups::list(client).await {
            // Earlier releases reject a file with this section, and the omission of the ACLs has the same cause as its own.
            Ok(groups) if groups.is_empty() && !names_groups => {}
            lists if has_code(&lists, ErrorCode::UnsupportedVersion) || listed.is_err() => {}
            lists => export.add(USER_GROUPS, lists.map(|all| all.iter().map(user_group).collect()))?,
        }
        export.add("acls", listed.and_then(|all| acl_entries(&all)).map(Value::Array))?;
        let quotas = quotas::list(client, &QuotaEntity::new(), &[], false).await;
        export.add(
            "quotas",
            quotas.and_then(|all| all.iter().map(|(entity, values)| quota(entity, values)).collect()),
        )?;
        let defaults = export.broker_defaults(client).await;
        export.add(BROKER_DEFAULTS, defaults)?;
        let groups = export.groups(client).await;
        export.add("groups", groups)?;
        Ok(export)
    }

    fn add(&mut self, section: &str, entries: Result<Value, AdminError>) -> Result<(), AdminError> {
        match entries {
            Ok(entries) => drop(self.sections.insert(section.to_owned(), entries)),
            Err(AdminError::Kafka(error)) if error.code == ErrorCode::SecurityDisabled => {}
            Err(AdminError::Kafka(error))
                if matches!(
                    error.code,
                    ErrorCode::ClusterAuthorizationFailed
                        | ErrorCode::GroupAuthorizationFailed
                        | ErrorCode::UnsupportedVersion
                ) =>
            {
                self.omissions.push(format!("The section {section} is left out: {error}"));
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// The flag is false if a topic is left out because its settings are not readable.
    async fn topics(
        &mut self,
        client: &AdminClient,
        includes_internal: bool,
    ) -> Result<(Vec<Value>, bool), AdminError> {
        let (mut all, moving) = replication::describe(client, None).await?;
        all.retain(|it| !it.is_internal);
        let count = all.len();
        all.retain(|it| includes_internal || !prune::is_internal(it));
        if all.len() < count {
            let count = count - all.len();
            self.omissions.push(format!(
                "Internal topics of applications are left out ({count}). --internal adds them"
            ));
        }
        let names: Vec<String> = all.iter().map(|it| it.name.clone()).collect();
        let described = configs::describe(client, ConfigKind::Topic, &names).await?;
        let mut entries = Vec::new();
        for (topic, settings) in all.iter().zip(described) {
            let name = &topic.name;
            if settings.as_ref().is_err_and(|it| it.code == ErrorCode::TopicAuthorizationFailed) {
                self.omissions
                    .push(format!("Topic {name} is left out: this user lacks DescribeConfigs on it"));
                continue;
            }
            let settings = topic.error.clone().map_or(settings, Err).map_err(|error| {
                KafkaError::new(error.code, format!("Cannot describe topic {name} and its settings"))
            })?;
            let factors = || topic.target_replication_factors(&moving).map(|(_, factor)| factor);
            let factor = factors().max().unwrap_or(0);
            if let Some(lowest) = factors().min().filter(|lowest| *lowest < factor) {
                self.omissions.push(format!(
                    "The partitions of topic {name} have {lowest} to {factor} replicas, and only the highest count is exported. \
                     Run `ottla topics alter {name} --replication-factor {factor}`"
                ));
            }
            let mut entry =
                json!({ "name": name, "partitions": topic.partitions.len(), "replicationFactor": factor });
            let config = self.config(&format!("topic {name}"), settings);
            if !config.is_empty() {
                entry["config"] = config.into();
            }
            entries.push(entry);
        }
        let is_complete = entries.len() == all.len();
        Ok((entries, is_complete))
    }

    async fn broker_defaults(&mut self, client: &AdminClient) -> Result<Value, AdminError> {
        let mut settings = only(configs::describe(client, ConfigKind::Broker, &[String::new()]).await?)??;
        // The controller of a single node stores this value by itself, and it would weaken a larger cluster.
        settings.retain(|it| it.key != "min.insync.replicas" || it.value.as_deref() != Some("1"));
        Ok(self.config("the broker defaults", settings).into())
    }

    /// The groups that have settings of their own, whether or not they have members or offsets.
    async fn groups(&mut self, client: &AdminClient) -> Result<Value, AdminError> {
        let names = configs::names(client, ConfigKind::Group).await?;
        let described = configs::describe(client, ConfigKind::Group, &names).await?;
        let mut entries = Vec::new();
        for (group, settings) in names.iter().zip(described) {
            let subject = format!("group {group}");
            let config = self.config(&subject, settings.map_err(|error| undescribed(&subject, &error))?);
            if !config.is_empty() {
                entries.push(json!({ "name": name(group, true), "config": config }));
            }
        }
        Ok(Value::Array(entries))
    }

    /// The settings that a resource has of its own, without throttles and secrets.
    fn config(&mut self, subject: &str, settings: Vec<ConfigEntry>) -> Map<String, Value> {
        let mut config = Map::new();
        for it in settings.into_iter().filter(|it| it.is_override && !is_throttle(&it.key)) {
            match it.value.filter(|_| !it.is_sensitive) {
                Some(value) => drop(config.insert(it.key, value.into())),
                None => self.omissions.push(format!("The secret {} of {subject} is left out", it.key)),
            }
        }
        config
    }

    pub fn to_yaml(&self) -> String {
        let mut text = format!("# Written by `ottla export`, without passwords. {}.\n", Export::MAY_LAG);
        write_map(&mut text, &self.sections, "", "");
        text
    }
}

pub(super) fn undescribed(subject: &str, error: &KafkaError) -> KafkaError {
    let why = error.message.as_deref().map_or_else(String::new, |it| format!(": {it}"));
    KafkaError::new(error.code, format!("Cannot describe the settings of {subject}{why}"))
}

/// A list of all topics omits the denied ones without an error, but a request by name is rejected even if the topic does not exist.
pub(super) async fn may_describe_every_topic(
    client: &AdminClient,
    acls: &Result<BTreeSet<Acl>, AdminError>,
) -> Result<bool, AdminError> {
    let Ok(all) = acls else { return Ok(has_code(acls, ErrorCode::SecurityDisabled)) };
    // A name that ends with ~ is invalid, so it stands for the topics that only its prefix or a wildcard matches.
    let mut names = BTreeSet::from(["~".to_owned()]);
    for Acl { pattern, .. } in all {
        if pattern.resource_type == "TOPIC" && pattern.name.len() <= TOPIC_NAME_BYTES_MAX {
            let end = if pattern.pattern_type == "PREFIXED" { "~" } else { "" };
            names.insert(format!("{}{end}", pattern.name));
        }
    }
    let names: Vec<String> = names.into_iter().collect();
    for chunk in names.chunks(PROBES_PER_REQUEST) {
        let response = client.metadata(Some(chunk)).await?;
        if response.topics.iter().any(|it| it.error_code == ErrorCode::TopicAuthorizationFailed.code()) {
            return Ok(false);
        }
    }
    Ok(true)
}

fn unsupported(what: &str) -> AdminError {
    AdminError::Other(format!("The cluster has {what} that this release cannot write. Upgrade the command"))
}

/// `is_plain` is false if `apply` would reject the text or give it another meaning.
fn name(text: &str, is_plain: bool) -> Value {
    if is_plain && is_plain_name(text) { text.into() } else { json!({ EXACT: text }) }
}

fn user(user: &users::User) -> Result<Value, AdminError> {
    user.error.clone().map_or(Ok(()), Err)?;
    let mechanisms: Vec<&str> = user.credentials.iter().map(|(mechanism, _)| mechanism.name()).collect();
    Ok(json!({ "name": name(&user.name, true), "mechanism": mechanisms, "keepPassword": true }))
}

fn user_group((group, users): (&String, &BTreeSet<String>)) -> Value {
    json!({ "name": name(group, true), "members": Vec::from_iter(users.iter().map(|it| name(it, true))) })
}

/// ACLs that differ only in their operation share an entry.
pub(super) fn acl_entries(all: &BTreeSet<Acl>) -> Result<Vec<Value>, AdminError> {
    let mut grouped: BTreeMap<_, Vec<Value>> = BTreeMap::new();
    for Acl { pattern, principal, host, operation, permission } in all {
        if [pattern.pattern_type, *operation, *permission].contains(&"UNKNOWN") {
            return Err(unsupported("an ACL"));
        }
        let is_supported = supported_operations(pattern.resource_type).contains(operation);
        grouped
            .entry((principal, pattern, host, *permission))
            .or_default()
            .push(name(operation, is_supported));
    }
    let mut entries = Vec::new();
    for ((principal, pattern, host, permission), operations) in grouped {
        let key = RESOURCE_KEYS.iter().find(|(_, kind)| *kind == pattern.resource_type);
        let (key, kind) = *key.ok_or_else(|| unsupported("an ACL"))?;
        let mut entry =
            json!({ "principal": name(principal, is_principal(principal)), "operations": operations });
        entry[key] = match kind {
            "CLUSTER" => true.into(),
            _ => name(
                &pattern.name,
                kind != "TOPIC" || !doubts::has_literal_star(&pattern.name, pattern.pattern_type),
            ),
        };
        if pattern.pattern_type == "PREFIXED" {
            entry["patternType"] = "prefixed".into();
        }
        if permission == "DENY" {
            entry["permission"] = "deny".into();
        }
        if host != "*" {
            entry["host"] = name(host, HostRange::parse(host).is_some());
        }
        entries.push(entry);
    }
    Ok(entries)
}

pub(super) fn quota(entity: &QuotaEntity, values: &BTreeMap<String, f64>) -> Result<Value, AdminError> {
    let mut entry = json!({ "config": {} });
    for (kind, named) in entity {
        let (key, _) = *ENTITY_KEYS.iter().find(|it| it.1 == kind).ok_or_else(|| unsupported("a quota"))?;
        entry[key] =
            named.as_deref().map_or_else(|| DEFAULT_ENTITY.into(), |it| name(it, it != DEFAULT_ENTITY));
    }
    for (key, value) in values {
        entry["config"][key] = value.to_string().into();
    }
    Ok(entry)
}

/// `first` precedes the first key, and `indent` the others.
fn write_map(text: &mut String, map: &Map<String, Value>, first: &str, indent: &str) {
    let mut pairs: Vec<_> = map.iter().collect();
    let rank = |key: &str| FIRST_KEYS.iter().position(|it| *it == key).unwrap_or(FIRST_KEYS.len());
    pairs.sort_by_key(|&(key, _)| (key == "config", rank(key), key));
    for (index, (key, value)) in pairs.into_iter().enumerate() {
        // Writing to a string cannot fail.
        _ = write!(text, "{}{}:", if index == 0 { first } else { indent }, scalar(key));
        match value {
            Value::Array(entries) if indent.is_empty() && !entries.is_empty() => {
                text.push('\n');
                entries
                    .iter()
                    .filter_map(Value::as_object)
                    .for_each(|it| write_map(text, it, "  - ", "    "));
            }
            Value::Object(settings)
                if (key == "config" || key == BROKER_DEFAULTS) && !settings.is_empty() =>
            {
                text.push('\n');
                let indent = format!("{indent}  ");
                write_map(text, settings, &indent, &indent);
            }
            _ => _ = writeln!(text, " {}", inline(value)),
        }
    }
}

fn inline(value: &Value) -> String {
    match value {
        Value::String(text) => scalar(text),
        Value::Array(items) => format!("[{}]", items.iter().map(inline).collect::<Vec<_>>().join(", ")),
        Value::Object(map) => {
            let pairs: Vec<_> =
                map.iter().map(|(key, value)| format!("{}: {}", scalar(key), inline(value))).collect();
            format!("{{{}}}", pairs.join(", "))
        }
        other => other.to_string(),
    }
}

/// Quotes whatever any YAML parser could read as another type, such as `0123`, `2024.10` and `no`: the file may pass through Helm.
fn scalar(text: &str) -> String {
    const KEYWORDS: [&str; 9] = ["y", "n", "yes", "no", "on", "off", "true", "false", "null"];
    if text.starts_with(|c: char| c.is_ascii_alphabetic())
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c))
        && !KEYWORDS.iter().any(|it| it.eq_ignore_ascii_case(text))
    {
        return text.to_owned();
    }
    // ASCII survives a redirection in every shell and code page.
    let mut quoted = String::from('"');
    for c in text.chars() {
        match c {
            '"' | '\\' => quoted.extend(['\\', c]),
            ' '..='~' => quoted.push(c),
            '\0'..='\u{ffff}' => _ = write!(quoted, "\\u{:04x}", u32::from(c)),
            _ => _ = write!(quoted, "\\U{:08x}", u32::from(c)),
        }
    }
    quoted + "\""
}

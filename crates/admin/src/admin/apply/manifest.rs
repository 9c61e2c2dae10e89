//! The state that the files describe, with every check that needs no cluster.

use std::collections::{BTreeMap, BTreeSet};

use super::document::{self, Node};
use super::fields::{
    EXACT, QUOTA_SYNTAX, Warnings, check_keys, check_values, choice, count, exact, name, one_of,
    password_line, required, settings, word,
};
use super::scope::{NameKind, Scope};
use super::user_groups::WantedGroups;
use super::{ApplyError, Position, Sources, strimzi};
use crate::admin::acls::{Acl, OPERATIONS, PATTERN_TYPES, PERMISSIONS, Pattern, supported_operations};
use crate::admin::doubts;
use crate::admin::quotas::{self, DEFAULT_ENTITY, QuotaEntity};
use crate::admin::users::ScramMechanism;
use crate::config::alter::Resource as ConfigResource;
use crate::config::encoding;
use crate::env::Disk;
use crate::env::disk::read_file;
use crate::security::acl::{HostRange, Resource, check_host};

const PASSWORD_FILE_BYTES_MAX: u64 = 64 * 1024;
const PASSWORD_KEYS: [&str; 4] = ["password", "passwordEnv", "passwordFile", "keepPassword"];
const SECTIONS: [&str; 6] = ["topics", "users", USER_GROUPS, "acls", "quotas", "groups"];
pub(super) const USER_GROUPS: &str = "userGroups";
pub(super) const BROKER_DEFAULTS: &str = "brokerDefaults";
pub(super) const RESOURCE_KEYS: [(&str, &str); 6] = [
    ("topic", "TOPIC"),
    ("group", "GROUP"),
    ("cluster", "CLUSTER"),
    ("transactionalId", "TRANSACTIONAL_ID"),
    ("delegationToken", "DELEGATION_TOKEN"),
    ("userPrincipal", "USER"),
];
pub(super) const ENTITY_KEYS: [(&str, &str); 3] = [("user", "user"), ("clientId", "client-id"), ("ip", "ip")];

/// Entries by name, each with its position.
pub(super) type Section<K, V> = BTreeMap<K, (Position, V)>;

/// A section that the files lack is `None`, and is not pruned. This holds passwords, so it does not implement `Debug`.
#[derive(Default)]
pub struct Manifest {
    pub(super) topics: Option<Section<String, TopicSpec>>,
    pub(super) users: Option<Section<String, UserSpec>>,
    pub(super) user_groups: Option<WantedGroups>,
    pub(super) acls: Option<BTreeMap<Acl, Position>>,
    pub(super) quotas: Option<Section<QuotaEntity, Section<String, f64>>>,
    pub(super) groups: Option<Section<String, Section<String, String>>>,
    pub(super) broker_defaults: Option<(Position, Section<String, String>)>,
    pub(super) scope: Scope,
    /// A KafkaTopic or KafkaUser inside a resource that is skipped. Pruning would take it for omitted.
    pub(super) wrapped: Option<Position>,
    /// Doubtful values, and documents that are skipped.
    pub warnings: Vec<(Position, String)>,
}

pub(super) struct TopicSpec {
    pub(super) partitions: Option<(Position, i32)>,
    pub(super) replication_factor: Option<(Position, i16)>,
    pub(super) config: Section<String, String>,
}

impl TopicSpec {
    pub(super) fn read(
        item: &Node,
        factor_key: &str,
        warnings: &mut Warnings,
    ) -> Result<TopicSpec, ApplyError> {
        let factor = count(item.get(factor_key), i32::from(i16::MAX))?;
        Ok(TopicSpec {
            partitions: count(item.get("partitions"), i32::MAX)?,
            replication_factor: factor.map(|(at, it)| (at, it as i16)),
            config: config(item, ConfigResource::Topic, warnings)?,
        })
    }
}

fn config(
    item: &Node,
    resource: ConfigResource,
    warnings: &mut Warnings,
) -> Result<Section<String, String>, ApplyError> {
    Ok(item.get("config").map(|it| settings(it, resource, warnings)).transpose()?.unwrap_or_default())
}

pub(super) enum UserSpec {
    /// Without a password, the existing credentials stay as they are.
    Scram { mechanisms: BTreeSet<ScramMechanism>, password: Option<String> },
    /// The user logs in by certificate or by other means for which the cluster stores nothing.
    External,
}

/// Where `passwordEnv` and `passwordFile` are looked up.
pub struct Secrets<'a> {
    pub environment: &'a BTreeMap<String, String>,
    pub disk: &'a dyn Disk,
}

impl Manifest {
    pub fn parse(sources: &Sources, secrets: &Secrets<'_>) -> Result<Manifest, ApplyError> {
        let empty = |file| {
            Position { file, line: 1, column: 1 }
                .error("The file is empty. To read from a pipe, pass - as the file")
        };
        let (mut documents, mut expanded_bytes) = (Vec::new(), 0);
        for (file, source) in sources.files.iter().enumerate() {
            // A file whose entries are commented out is skipped, but a blank one may be the output of a step that failed.
            if encoding::decode(&source.content).trim().is_empty() {
                return Err(empty(file));
            }
            documents.extend(document::parse(file, &source.content, &mut expanded_bytes)?);
        }
        if documents.is_empty() {
            return Err(empty(0));
        }
        let mut builder = Builder { manifest: Manifest::default(), sources };
        let (resources, own): (Vec<Node>, Vec<Node>) = documents.into_iter().partition(strimzi::is_resource);
        for document in &own {
            builder.read_document(document, secrets)?;
        }
        strimzi::read(&mut builder, &resources)?;
        let mut manifest = builder.manifest;
        manifest.check_names()?;
        manifest.warnings.sort();
        manifest.warnings.dedup();
        Ok(manifest)
    }

    /// The keys and values of the section `brokerDefaults`.
    pub fn broker_defaults(&self) -> impl Iterator<Item = (String, String)> {
        let settings = self.broker_defaults.iter().flat_map(|(_, settings)| settings);
        settings.map(|(key, (_, value))| (key.clone(), value.clone()))
    }

    fn check_names(&self) -> Result<(), ApplyError> {
        // Validate-only requests cannot find a collision between two topics that are both new.
        let mut names = BTreeMap::new();
        for (name, (at, _)) in self.topics.iter().flatten() {
            self.scope.check_entry(NameKind::Topic, name, *at)?;
            if let Some(other) = names.insert(name.replace('.', "_"), name) {
                return Err(
                    at.error(format!("Topic {name} collides with {other}: Kafka treats . and _ alike"))
                );
            }
        }
        for (name, (at, _)) in self.users.iter().flatten() {
            self.scope.check_entry(NameKind::User, name, *at)?;
        }
        for (name, (at, _)) in self.user_groups.iter().flatten() {
            self.scope.check_entry(NameKind::UserGroup, name, *at)?;
        }
        for (name, (at, _)) in self.groups.iter().flatten() {
            self.scope.check_entry(NameKind::Group, name, *at)?;
        }
        for (entity, (at, _)) in self.quotas.iter().flatten() {
            match (entity.get("user"), entity.get("client-id")) {
                (Some(Some(user)), _) => self.scope.check_entry(NameKind::User, user, *at)?,
                (_, Some(Some(id))) => self.scope.check_entry(NameKind::ClientId, id, *at)?,
                _ => {}
            }
        }
        Ok(())
    }
}

/// Collects the entries of all files, in either format.
pub(super) struct Builder<'a> {
    pub(super) manifest: Manifest,
    sources: &'a Sources,
}

impl Builder<'_> {
    pub(super) fn add_topic(
        &mut self,
        at: Position,
        name: String,
        spec: TopicSpec,
    ) -> Result<(), ApplyError> {
        let replaced = self.manifest.topics.get_or_insert_default().insert(name, (at, spec));
        self.check_new(at, replaced)
    }

    pub(super) fn add_user(&mut self, at: Position, name: String, spec: UserSpec) -> Result<(), ApplyError> {
        let replaced = self.manifest.users.get_or_insert_default().insert(name, (at, spec));
        self.check_new(at, replaced)
    }

    pub(super) fn add_acl(&mut self, at: Position, acl: Acl) {
        self.manifest.warnings.extend(doubts::acl(&acl).into_iter().map(|why| (at, why)));
        self.manifest.acls.get_or_insert_default().entry(acl).or_insert(at);
    }

    pub(super) fn add_quota(
        &mut self,
        at: Position,
        entity: QuotaEntity,
        texts: Section<String, String>,
    ) -> Result<(), ApplyError> {
        let mut values = BTreeMap::new();
        for (key, (at, text)) in texts {
            let value = quotas::parse_value(&key, &text).map_err(|why| at.error(why.to_string()))?;
            values.insert(key, (at, value));
        }
        self.manifest.warnings.extend(doubts::quota_entity(&entity).map(|why| (at, why)));
        let replaced = self.manifest.quotas.get_or_insert_default().insert(entity, (at, values));
        self.check_new(at, replaced)
    }

    fn check_new<T>(&self, at: Position, replaced: Option<(Position, T)>) -> Result<(), ApplyError> {
        let Some((first, _)) = replaced else { return Ok(()) };
        let file =
            if first.file == at.file { String::new() } else { format!(" of {}", self.sources.name(first)) };
        Err(at.error(format!("This entry duplicates the one on line {}{file}", first.line)))
    }

    fn read_document(&mut self, document: &Node, secrets: &Secrets<'_>) -> Result<(), ApplyError> {
        for (key, (at, value)) in document.entries()? {
            match SECTIONS.into_iter().find(|section| *section == key.as_str()) {
                Some(_) if value.is_null() => {}
                Some(section) => self.read_section(section, value.items(), secrets)?,
                None if key == BROKER_DEFAULTS && value.is_null() => {}
                None if key == BROKER_DEFAULTS => self.read_broker_defaults(*at, value)?,
                None if key == "scope" && value.is_null() => return Err(at.error("This key needs a value")),
                None if key == "scope" => self.manifest.scope.read(value)?,
                None if key == "description" || key.starts_with("x-") => {}
                None => {
                    return Err(
                        at.error("Unknown key: use one of topics, users, userGroups, acls, quotas, groups, brokerDefaults, scope, description")
                    );
                }
            }
        }
        Ok(())
    }

    fn read_section(
        &mut self,
        section: &'static str,
        items: &[Node],
        secrets: &Secrets<'_>,
    ) -> Result<(), ApplyError> {
        self.manifest.scope.whole_sections.insert(section);
        match section {
            "topics" => {
                self.manifest.topics.get_or_insert_default();
                items.iter().try_for_each(|item| self.read_topic(item))
            }
            "users" => {
                self.manifest.users.get_or_insert_default();
                items.iter().try_for_each(|item| self.read_user(item, secrets))
            }
            USER_GROUPS => {
                self.manifest.user_groups.get_or_insert_default();
                items.iter().try_for_each(|item| self.read_user_group(item))
            }
            "acls" => {
                self.manifest.acls.get_or_insert_default();
                items.iter().try_for_each(|item| self.read_acl(item))
            }
            "groups" => {
                self.manifest.groups.get_or_insert_default();
                items.iter().try_for_each(|item| self.read_group(item))
            }
            _ => {
                self.manifest.quotas.get_or_insert_default();
                items.iter().try_for_each(|item| self.read_quota(item))
            }
        }
    }

    fn read_topic(&mut self, item: &Node) -> Result<(), ApplyError> {
        check_entry_keys(item, &["name", "partitions", "replicationFactor", "config"])?;
        let spec = TopicSpec::read(item, "replicationFactor", &mut self.manifest.warnings)?;
        self.add_topic(item.at, name(required(item, "name")?)?, spec)
    }

    fn read_group(&mut self, item: &Node) -> Result<(), ApplyError> {
        check_entry_keys(item, &["name", "config"])?;
        let group = name(required(item, "name")?)?;
        let values = config(item, ConfigResource::Group, &mut self.manifest.warnings)?;
        let replaced = self.manifest.groups.get_or_insert_default().insert(group, (item.at, values));
        self.check_new(item.at, replaced)
    }

    fn read_user_group(&mut self, item: &Node) -> Result<(), ApplyError> {
        check_entry_keys(item, &["name", "members"])?;
        let members = required(item, "members")?.items().iter().map(|it| Ok((name(it)?, (it.at, ()))));
        let entry = (item.at, members.collect::<Result<_, ApplyError>>()?);
        let replaced =
            self.manifest.user_groups.get_or_insert_default().insert(name(required(item, "name")?)?, entry);
        self.check_new(item.at, replaced)
    }

    fn read_broker_defaults(&mut self, at: Position, node: &Node) -> Result<(), ApplyError> {
        self.manifest.scope.whole_sections.insert(BROKER_DEFAULTS);
        let values = settings(node, ConfigResource::AllBrokers, &mut self.manifest.warnings)?;
        let replaced = self.manifest.broker_defaults.replace((at, values));
        self.check_new(at, replaced)
    }

    fn read_user(&mut self, item: &Node, secrets: &Secrets<'_>) -> Result<(), ApplyError> {
        check_entry_keys(
            item,
            &[["name", "authentication", "mechanism"].as_slice(), &PASSWORD_KEYS].concat(),
        )?;
        let is_scram = item
            .get("authentication")
            .map_or(Ok(true), |it| choice(it, &[("scram", true), ("tls", false)]))?;
        let spec = if is_scram {
            let mut mechanisms = BTreeSet::new();
            for node in item.get("mechanism").map(Node::items).unwrap_or_default() {
                let mechanism = ScramMechanism::parse(node.text()?);
                mechanisms
                    .insert(mechanism.map_err(|why| node.at.error(format!("Invalid mechanism: {why}")))?);
            }
            UserSpec::Scram { mechanisms, password: self.password(item, secrets)? }
        } else if let Some(node) = PASSWORD_KEYS.iter().chain(&["mechanism"]).find_map(|key| item.get(key)) {
            return Err(node.at.error("A user that logs in by certificate has no password and no mechanism"));
        } else {
            UserSpec::External
        };
        self.add_user(item.at, name(required(item, "name")?)?, spec)
    }

    /// The errors name neither the variable nor the path, in case the password was written there by mistake.
    fn password(&self, user: &Node, secrets: &Secrets<'_>) -> Result<Option<String>, ApplyError> {
        let (index, node) = one_of(user, &PASSWORD_KEYS).map_err(|_| {
            let keys = PASSWORD_KEYS.join(", ");
            user.at.error(format!("This entry needs exactly one of {keys}, or `authentication: tls`"))
        })?;
        let (at, text) = (node.at, node.text()?);
        let found = match PASSWORD_KEYS[index] {
            "keepPassword" if text.eq_ignore_ascii_case("true") => return Ok(None),
            "keepPassword" => return Err(at.error("Write `keepPassword: true`")),
            "passwordEnv" => {
                let value = secrets.environment.get(text).cloned();
                value.ok_or_else(|| at.error("The environment variable that passwordEnv names is not set"))?
            }
            "passwordFile" => {
                let path = self.sources.files[at.file].directory.join(text);
                let content = read_file(secrets.disk, &path, PASSWORD_FILE_BYTES_MAX)
                    .map_err(|error| at.error(format!("Cannot read the passwordFile: {}", error.kind())))?;
                encoding::decode(&content)
            }
            _ if text.starts_with("${") && text.ends_with('}') => {
                return Err(at.error("Variables are not expanded in a password: use passwordEnv"));
            }
            _ => text.to_owned(),
        };
        password_line(at, &found).map(Some)
    }

    fn read_acl(&mut self, item: &Node) -> Result<(), ApplyError> {
        let resource_keys = RESOURCE_KEYS.map(|(key, _)| key);
        let other_keys = ["principal", "operations", "patternType", "permission", "host"];
        check_entry_keys(item, &[other_keys.as_slice(), resource_keys.as_slice()].concat())?;
        check_values(item)?;
        let (index, resource) = one_of(item, &resource_keys)?;
        let pattern = pattern(item, RESOURCE_KEYS[index].1, resource)?;
        let principal = principal(required(item, "principal")?)?;
        let permission = item
            .get("permission")
            .map_or(Ok("ALLOW"), |it| word(it, &PERMISSIONS, &PERMISSIONS.concrete()))?;
        let host = item.get("host").map_or(Ok("*"), host)?;
        let operations = required(item, "operations")?;
        if operations.items().is_empty() {
            return Err(operations.at.error("Name at least one operation"));
        }
        for node in operations.items() {
            let operation = match node.get(EXACT) {
                Some(any) => word(any, &OPERATIONS, &OPERATIONS.concrete())?,
                None => word(node, &OPERATIONS, supported_operations(pattern.resource_type))?,
            };
            let (pattern, principal, host) = (pattern.clone(), principal.clone(), host.to_owned());
            self.add_acl(item.at, Acl { pattern, principal, host, operation, permission });
        }
        Ok(())
    }

    fn read_quota(&mut self, item: &Node) -> Result<(), ApplyError> {
        check_entry_keys(item, &["user", "clientId", "ip", "config"])?;
        let mut entity = QuotaEntity::new();
        for (key, kind) in ENTITY_KEYS {
            // Ignoring a key without a value would apply the quota to a wider entity.
            let Some((at, node)) = item.entries()?.get(key) else { continue };
            let named = match exact(node)? {
                Some(text) => Some(text.to_owned()),
                None => {
                    let text =
                        name(node).map_err(|_| at.error(format!("Expected a name or {DEFAULT_ENTITY}")))?;
                    (text != DEFAULT_ENTITY).then_some(text)
                }
            };
            entity.insert(kind.to_owned(), named);
        }
        if entity.is_empty() {
            return Err(item.at.error("A quota needs user, clientId or ip"));
        }
        let texts = settings(required(item, "config")?, QUOTA_SYNTAX, &mut self.manifest.warnings)?;
        self.add_quota(item.at, entity, texts)
    }
}

/// Every entry can have a `description`. A list or a map there is a key that is indented too far, and must not be ignored.
fn check_entry_keys(item: &Node, known: &[&str]) -> Result<(), ApplyError> {
    check_keys(item, &[known, &["description"]].concat())?;
    item.get("description").map_or(Ok(()), |it| it.long_text().map(drop))
}

fn pattern(acl: &Node, resource_type: &'static str, resource: &Node) -> Result<Pattern, ApplyError> {
    let pattern_type = acl
        .get("patternType")
        .map_or(Ok("LITERAL"), |it| word(it, &PATTERN_TYPES, &PATTERN_TYPES.concrete()))?;
    let name = match resource_type {
        "CLUSTER" if resource.text()?.eq_ignore_ascii_case("true") => Resource::Cluster.name().to_owned(),
        "CLUSTER" => return Err(resource.at.error("Write `cluster: true`")),
        _ => name(resource)?,
    };
    if resource_type == "TOPIC" && doubts::has_literal_star(&name, pattern_type) && exact(resource)?.is_none()
    {
        return Err(resource
            .at
            .error("This matches no topic. Use \"*\" alone, or a prefix with `patternType: prefixed`"));
    }
    Ok(Pattern { resource_type, name, pattern_type })
}

pub(super) fn is_principal(text: &str) -> bool {
    text.split_once(':').is_some_and(|(kind, rest)| !kind.is_empty() && !rest.is_empty())
}

fn principal(node: &Node) -> Result<String, ApplyError> {
    let text = name(node)?;
    let is_valid = if exact(node)?.is_some() { text.contains(':') } else { is_principal(&text) };
    if !is_valid {
        return Err(node.at.error("Invalid principal: use TYPE:NAME, as in User:alice"));
    }
    Ok(text)
}

fn host(node: &Node) -> Result<&str, ApplyError> {
    let as_is = exact(node)?;
    let text = as_is.map_or_else(|| node.text(), Ok)?;
    check_host(text).map_err(|why| node.at.error(why))?;
    if as_is.is_none() && HostRange::parse(text).is_none() {
        return Err(node.at.error("A host name matches no client: use an IP address, a CIDR range or \"*\""));
    }
    Ok(text)
}

//! The state that a file describes, with every check that needs no cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use super::document::{self, Node};
use super::{ApplyError, Position};
use crate::admin::acls::{Acl, Names, OPERATIONS, PATTERN_TYPES, PERMISSIONS, Pattern, supported_operations};
use crate::admin::quotas::{self, QuotaEntity};
use crate::admin::units;
use crate::admin::users::ScramMechanism;
use crate::config::encoding;
use crate::env::Disk;
use crate::env::disk::read_file;
use crate::security::acl::{HostRange, Resource, check_host};

const PASSWORD_FILE_BYTES_MAX: u64 = 64 * 1024;
const PASSWORD_KEYS: [&str; 3] = ["password", "passwordEnv", "passwordFile"];
const RESOURCE_KEYS: [(&str, &str); 6] = [
    ("topic", "TOPIC"),
    ("group", "GROUP"),
    ("cluster", "CLUSTER"),
    ("transactionalId", "TRANSACTIONAL_ID"),
    ("delegationToken", "DELEGATION_TOKEN"),
    ("userPrincipal", "USER"),
];
/// Stands for the default entity of a quota, as in the output of `ottla quotas list`.
pub(super) const DEFAULT_ENTITY: &str = "<default>";

/// Entries by name, each with its position.
pub(super) type Section<K, V> = BTreeMap<K, (Position, V)>;

/// A section that the file lacks is `None`, and is not pruned. This holds passwords, so it does not implement `Debug`.
#[derive(Default)]
pub struct Manifest {
    pub(super) topics: Option<Section<String, TopicSpec>>,
    pub(super) users: Option<Section<String, UserSpec>>,
    pub(super) acls: Option<BTreeMap<Acl, Position>>,
    pub(super) quotas: Option<Section<QuotaEntity, Section<String, f64>>>,
}

pub(super) struct TopicSpec {
    pub(super) partitions: Option<(Position, i32)>,
    pub(super) replication_factor: Option<(Position, i16)>,
    pub(super) config: Section<String, String>,
}

pub(super) struct UserSpec {
    pub(super) mechanisms: BTreeSet<ScramMechanism>,
    pub(super) password: String,
}

/// Where `passwordEnv` and `passwordFile` are looked up.
pub struct Secrets<'a> {
    pub environment: &'a BTreeMap<String, String>,
    pub disk: &'a dyn Disk,
    pub directory: &'a Path,
}

impl Manifest {
    pub fn parse(content: &[u8], secrets: &Secrets<'_>) -> Result<Manifest, ApplyError> {
        let documents = document::parse(content)?;
        if documents.is_empty() {
            let why = "The file is empty. To read from a pipe, pass - as the file";
            return Err(Position { line: 1, column: 1 }.error(why));
        }
        let mut manifest = Manifest::default();
        for document in &documents {
            for (key, (at, section)) in document.entries()? {
                let items = section.items();
                match key.as_str() {
                    "topics" | "users" | "acls" | "quotas" if section.is_null() => {}
                    "topics" => read_topics(items, manifest.topics.get_or_insert_default())?,
                    "users" => read_users(items, secrets, manifest.users.get_or_insert_default())?,
                    "acls" => read_acls(items, manifest.acls.get_or_insert_default())?,
                    "quotas" => read_quotas(items, manifest.quotas.get_or_insert_default())?,
                    other if other.starts_with("x-") => {}
                    _ => return Err(at.error("Unknown key: use one of topics, users, acls, quotas")),
                }
            }
        }
        // Validate-only requests cannot find a collision between two topics that are both new.
        let mut names = BTreeMap::new();
        for (name, (at, _)) in manifest.topics.iter().flatten() {
            if let Some(other) = names.insert(name.replace('.', "_"), name.clone()) {
                return Err(
                    at.error(format!("Topic {name} collides with {other}: Kafka treats . and _ alike"))
                );
            }
        }
        Ok(manifest)
    }
}

fn read_topics(items: &[Node], section: &mut Section<String, TopicSpec>) -> Result<(), ApplyError> {
    for item in items {
        check_keys(item, &["name", "partitions", "replicationFactor", "config"])?;
        let partitions = count(item.get("partitions"), i32::MAX)?;
        let replication_factor =
            count(item.get("replicationFactor"), i32::from(i16::MAX))?.map(|(at, it)| (at, it as i16));
        let config = item.get("config").map(settings).transpose()?.unwrap_or_default();
        let spec = TopicSpec { partitions, replication_factor, config };
        check_new(item, section.insert(name(required(item, "name")?)?, (item.at, spec)))?;
    }
    Ok(())
}

fn read_users(
    items: &[Node],
    secrets: &Secrets<'_>,
    section: &mut Section<String, UserSpec>,
) -> Result<(), ApplyError> {
    for item in items {
        check_keys(item, &[["name", "mechanism"].as_slice(), PASSWORD_KEYS.as_slice()].concat())?;
        let mut mechanisms = BTreeSet::new();
        for node in item.get("mechanism").map(Node::items).unwrap_or_default() {
            let mechanism = ScramMechanism::parse(node.text()?);
            mechanisms.insert(mechanism.map_err(|why| node.at.error(format!("Invalid mechanism: {why}")))?);
        }
        let spec = UserSpec { mechanisms, password: password(item, secrets)? };
        check_new(item, section.insert(name(required(item, "name")?)?, (item.at, spec)))?;
    }
    Ok(())
}

/// The errors name neither the variable nor the path, in case the password was written there by mistake.
fn password(user: &Node, secrets: &Secrets<'_>) -> Result<String, ApplyError> {
    let (index, node) = one_of(user, &PASSWORD_KEYS)?;
    let (at, text) = (node.at, node.text()?);
    let found = match PASSWORD_KEYS[index] {
        "passwordEnv" => {
            let value = secrets.environment.get(text).cloned();
            value.ok_or_else(|| at.error("The environment variable that passwordEnv names is not set"))?
        }
        "passwordFile" => {
            let content = read_file(secrets.disk, &secrets.directory.join(text), PASSWORD_FILE_BYTES_MAX);
            let content = content
                .map_err(|error| at.error(format!("Cannot read the passwordFile: {}", error.kind())))?;
            encoding::decode(&content)
        }
        _ if text.starts_with("${") && text.ends_with('}') => {
            return Err(at.error("Variables are not expanded in a password: use passwordEnv"));
        }
        _ => text.to_owned(),
    };
    match found.trim_end_matches(['\r', '\n']) {
        "" => Err(at.error("The password is empty")),
        lines if lines.contains(['\r', '\n']) => Err(at.error("The password has more than one line")),
        line => Ok(line.to_owned()),
    }
}

fn read_acls(items: &[Node], section: &mut BTreeMap<Acl, Position>) -> Result<(), ApplyError> {
    let resource_keys = RESOURCE_KEYS.map(|(key, _)| key);
    let other_keys = ["principal", "operations", "patternType", "permission", "host"];
    for item in items {
        check_keys(item, &[other_keys.as_slice(), resource_keys.as_slice()].concat())?;
        // A host or a permission that a template left empty must not default to wider access.
        if let Some((at, _)) = item.entries()?.values().find(|(_, value)| value.is_null()) {
            return Err(at.error("This key needs a value"));
        }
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
            let operation = word(node, &OPERATIONS, supported_operations(pattern.resource_type))?;
            let acl = Acl {
                pattern: pattern.clone(),
                principal: principal.clone(),
                host: host.to_owned(),
                operation,
                permission,
            };
            section.entry(acl).or_insert(item.at);
        }
    }
    Ok(())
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
    if resource_type == "TOPIC" && name.contains('*') && (name != "*" || pattern_type != "LITERAL") {
        return Err(resource
            .at
            .error("This matches no topic. Use \"*\" alone, or a prefix with `patternType: prefixed`"));
    }
    Ok(Pattern { resource_type, name, pattern_type })
}

fn principal(node: &Node) -> Result<String, ApplyError> {
    let text = name(node)?;
    if text.split_once(':').is_none_or(|(kind, rest)| kind.is_empty() || rest.is_empty()) {
        return Err(node.at.error("Invalid principal: use TYPE:NAME, as in User:alice"));
    }
    Ok(text)
}

fn host(node: &Node) -> Result<&str, ApplyError> {
    let text = node.text()?;
    check_host(text).map_err(|why| node.at.error(why))?;
    let why = "A host name matches no client: use an IP address, a CIDR range or \"*\"";
    HostRange::parse(text).map(|_| text).ok_or_else(|| node.at.error(why))
}

fn read_quotas(
    items: &[Node],
    section: &mut Section<QuotaEntity, Section<String, f64>>,
) -> Result<(), ApplyError> {
    for item in items {
        check_keys(item, &["user", "clientId", "ip", "config"])?;
        let mut entity = QuotaEntity::new();
        for (key, kind) in [("user", "user"), ("clientId", "client-id"), ("ip", "ip")] {
            // Ignoring a key without a value would apply the quota to a wider entity.
            if let Some((at, node)) = item.entries()?.get(key) {
                let text =
                    name(node).map_err(|_| at.error(format!("Expected a name or {DEFAULT_ENTITY}")))?;
                entity.insert(kind.to_owned(), (text != DEFAULT_ENTITY).then_some(text));
            }
        }
        if entity.is_empty() {
            return Err(item.at.error("A quota needs user, clientId or ip"));
        }
        let mut values = BTreeMap::new();
        for (key, (at, text)) in settings(required(item, "config")?)? {
            let value = quotas::parse_value(&key, &text).map_err(|why| at.error(why.to_string()))?;
            values.insert(key, (at, value));
        }
        check_new(item, section.insert(entity, (item.at, values)))?;
    }
    Ok(())
}

fn settings(node: &Node) -> Result<Section<String, String>, ApplyError> {
    let mut values = BTreeMap::new();
    for (key, (at, value)) in node.entries()? {
        let parts: Result<Vec<&str>, ApplyError> = value.items().iter().map(Node::text).collect();
        let text = parts.map_err(|_| at.error("This setting needs a value, or a list of values"))?.join(",");
        let expanded = units::expand(key, &plain_number(text.trim())).map_err(|why| at.error(why))?;
        values.insert(key.clone(), (*at, expanded));
    }
    Ok(values)
}

/// Helm and some JSON libraries write large integers as `6.048e+08` or `604800000.0`.
fn plain_number(text: &str) -> String {
    const EXACT_MAX: f64 = (1_u64 << 53) as f64;
    // `1.000` is left to be rejected, because it may mean a thousand.
    let is_float = text.contains(['e', 'E']) || text.ends_with(".0");
    match text.parse::<f64>() {
        Ok(number) if is_float && number.fract() == 0.0 && number.abs() < EXACT_MAX => number.to_string(),
        _ => text.to_owned(),
    }
}

fn count(node: Option<&Node>, max: i32) -> Result<Option<(Position, i32)>, ApplyError> {
    let Some(node) = node else { return Ok(None) };
    match plain_number(node.text()?.trim()).parse::<i32>() {
        Ok(number) if (1..=max).contains(&number) => Ok(Some((node.at, number))),
        _ => Err(node.at.error(format!("Expected a whole number from 1 to {max}"))),
    }
}

fn name(node: &Node) -> Result<String, ApplyError> {
    let text = node.text()?;
    if text.is_empty() || text.trim() != text {
        return Err(node.at.error("A name cannot be empty, or start or end with white space"));
    }
    Ok(text.to_owned())
}

fn word(node: &Node, names: &Names, allowed: &[&'static str]) -> Result<&'static str, ApplyError> {
    let known = names.parse(node.text()?).ok().filter(|it| allowed.contains(it));
    known.ok_or_else(|| node.at.error(format!("Invalid value: use one of {}", allowed.join(", "))))
}

fn required<'a>(item: &'a Node, key: &str) -> Result<&'a Node, ApplyError> {
    item.get(key).ok_or_else(|| item.at.error(format!("This entry needs a value for {key}")))
}

/// The index and the value of the only one of `keys` that is set.
fn one_of<'a>(item: &'a Node, keys: &[&str]) -> Result<(usize, &'a Node), ApplyError> {
    let mut found = keys.iter().enumerate().filter_map(|(index, key)| Some((index, item.get(key)?)));
    match (found.next(), found.next()) {
        (Some(only), None) => Ok(only),
        _ => Err(item.at.error(format!("This entry needs exactly one of {}", keys.join(", ")))),
    }
}

fn check_keys(item: &Node, known: &[&str]) -> Result<(), ApplyError> {
    match item.entries()?.iter().find(|(key, _)| !known.contains(&key.as_str())) {
        Some((_, (at, _))) => Err(at.error(format!("Unknown key: use one of {}", known.join(", ")))),
        None => Ok(()),
    }
}

fn check_new<T>(item: &Node, replaced: Option<(Position, T)>) -> Result<(), ApplyError> {
    match replaced {
        Some((first, _)) => {
            Err(item.at.error(format!("This entry duplicates the one on line {}", first.line)))
        }
        None => Ok(()),
    }
}

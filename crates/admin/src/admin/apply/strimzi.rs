//! Reads Strimzi's KafkaTopic and KafkaUser resources, as a repository has them or as `kubectl get` prints them.
//!
//! Each resource describes only itself. Unknown keys in `spec` are errors, and `status` and the rest of `metadata` are ignored.

use std::collections::{BTreeMap, BTreeSet};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::document::Node;
use super::fields::{QUOTA_SYNTAX, check_keys, choice, name, password_line, required, setting, word};
use super::manifest::{Builder, TopicSpec, UserSpec};
use super::scope::NameKind;
use super::{ApplyError, Position};
use crate::admin::acls::{Acl, OPERATIONS, PERMISSIONS, Pattern};
use crate::admin::quotas::QuotaEntity;
use crate::admin::users::ScramMechanism;
use crate::security::acl::{Resource, check_host};

const API_GROUP: &str = "kafka.strimzi.io/";
/// Any other kind in the group is a typing error, which would let --prune delete the topic or user that it describes.
const OTHER_KINDS: [&str; 9] = [
    "Kafka",
    "KafkaBridge",
    "KafkaConnect",
    "KafkaConnectS2I",
    "KafkaConnector",
    "KafkaMirrorMaker",
    "KafkaMirrorMaker2",
    "KafkaNodePool",
    "KafkaRebalance",
];
const QUOTAS: [(&str, &str); 4] = [
    ("producerByteRate", "producer_byte_rate"),
    ("consumerByteRate", "consumer_byte_rate"),
    ("requestPercentage", "request_percentage"),
    ("controllerMutationRate", "controller_mutation_rate"),
];
/// The start and the end of what SOPS, Flux, Argo CD, kustomize and template engines replace before a Secret reaches Kubernetes.
const PLACEHOLDERS: [(&str, &str); 7] =
    [("ENC[", "]"), ("${", "}"), ("$(", ")"), ("{{", "}}"), ("<", ">"), ("ref+", ""), ("vault:", "")];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Authentication {
    Scram,
    Tls,
    None,
}

pub(super) fn is_resource(document: &Node) -> bool {
    document.get("kind").is_some() || document.get("apiVersion").is_some()
}

fn text_at<'a>(node: &'a Node, path: &[&str]) -> Option<&'a str> {
    path.iter().try_fold(node, |node, key| node.get(key))?.text().ok()
}

pub(super) fn read(builder: &mut Builder<'_>, documents: &[Node]) -> Result<(), ApplyError> {
    let mut resources: Vec<&Node> = Vec::new();
    for document in documents {
        // The kind is not checked: skipping a list with a mistyped kind would let --prune delete what it holds.
        let items =
            document.entries()?.get("items").map_or(std::slice::from_ref(document), |(_, it)| it.items());
        resources.extend(items.iter().filter(|it| !it.is_null()));
    }
    let secrets: Vec<&Node> =
        resources.iter().copied().filter(|it| text_at(it, &["kind"]) == Some("Secret")).collect();
    let (mut clusters, mut other_names) = (BTreeSet::new(), Vec::new());
    for resource in resources {
        let kind = required(resource, "kind")?;
        let is_strimzi = required(resource, "apiVersion")?.text()?.starts_with(API_GROUP);
        match kind.text()? {
            "KafkaTopic" | "KafkaUser" if !is_strimzi => {
                return Err(resource
                    .at
                    .error(format!("Only an apiVersion that starts with {API_GROUP} is supported")));
            }
            "KafkaTopic" => read_topic(builder, resource)?,
            "KafkaUser" => read_user(builder, resource, &secrets, &mut other_names)?,
            "Secret" => {
                builder.manifest.wrapped = builder.manifest.wrapped.or_else(|| find_wrapped(resource));
                continue;
            }
            other if is_strimzi && !OTHER_KINDS.contains(&other) => {
                return Err(kind.at.error("Unknown kind: use KafkaTopic or KafkaUser"));
            }
            other => {
                builder.manifest.wrapped = builder.manifest.wrapped.or_else(|| find_wrapped(resource));
                builder.manifest.warnings.push((resource.at, format!("Skipping a resource of kind {other}")));
                continue;
            }
        }
        if let Some(cluster) = text_at(resource, &["metadata", "labels", "strimzi.io/cluster"])
            && clusters.insert(cluster)
            && clusters.len() > 1
        {
            let why = format!(
                "The resources have several strimzi.io/cluster labels, such as {cluster}. All go to one cluster"
            );
            builder.manifest.warnings.push((resource.at, why));
        }
    }
    // A KafkaUser owns both NAME and CN=NAME, so that a change of its authentication revokes the previous login.
    for (at, other) in other_names {
        let manifest = &mut builder.manifest;
        let is_listed = manifest.users.as_ref().is_some_and(|it| it.contains_key(&other));
        if !is_listed && manifest.scope.check_entry(NameKind::User, &other, at).is_ok() {
            manifest.scope.resource_users.insert(other);
        }
    }
    Ok(())
}

/// Finds a KafkaTopic or KafkaUser at any depth, also as YAML in a text value. The parser has limited the depth.
fn find_wrapped(node: &Node) -> Option<Position> {
    let is_read = |kind: &str| matches!(kind, "KafkaTopic" | "KafkaUser");
    if let Ok(text) = node.long_text() {
        let mut kinds = text.lines().filter_map(|it| it.trim_start_matches([' ', '-']).strip_prefix("kind:"));
        return kinds.any(|it| is_read(it.trim_matches([' ', '"', '\'']))).then_some(node.at);
    }
    if let Ok(entries) = node.entries() {
        // An owner reference and a CustomResourceDefinition also name the kind, but without metadata beside it.
        if text_at(node, &["kind"]).is_some_and(is_read) && node.get("metadata").is_some() {
            return Some(node.at);
        }
        return entries.values().find_map(|(_, value)| find_wrapped(value));
    }
    // A null counts as a list of itself.
    node.items().iter().filter(|it| !it.is_null()).find_map(find_wrapped)
}

/// Checks the keys of the resource. Returns `metadata.name`.
fn resource_name(resource: &Node) -> Result<String, ApplyError> {
    check_keys(resource, &["apiVersion", "kind", "metadata", "spec", "status"])?;
    name(required(required(resource, "metadata")?, "name")?)
}

fn read_spec(builder: &mut Builder<'_>, resource: &Node) -> Option<Node> {
    resource.get("spec").map(|it| it.as_in_kubernetes(&mut builder.manifest.warnings))
}

/// Strimzi neither changes nor deletes what a paused or unmanaged resource describes.
fn skip_if_unmanaged(builder: &mut Builder<'_>, resource: &Node, kind: NameKind, name: &str) -> bool {
    let is_set = |(key, value): &(&str, &str)| {
        text_at(resource, &["metadata", "annotations", *key]).is_some_and(|it| it.eq_ignore_ascii_case(value))
    };
    let annotations = [("strimzi.io/managed", "false"), ("strimzi.io/pause-reconciliation", "true")];
    let Some((key, value)) = annotations.into_iter().find(is_set) else { return false };
    builder
        .manifest
        .warnings
        .push((resource.at, format!("Skipping {name}: it has the annotation {key}={value}")));
    builder.manifest.scope.skip(kind, name.to_owned());
    true
}

fn read_topic(builder: &mut Builder<'_>, resource: &Node) -> Result<(), ApplyError> {
    let mut topic = resource_name(resource)?;
    let mut wanted = TopicSpec { partitions: None, replication_factor: None, config: BTreeMap::new() };
    if let Some(spec) = &read_spec(builder, resource) {
        check_keys(spec, &["topicName", "partitions", "replicas", "config"])?;
        topic = spec.get("topicName").map_or(Ok(topic), name)?;
        wanted = TopicSpec::read(spec, "replicas", &mut builder.manifest.warnings)?;
    }
    if skip_if_unmanaged(builder, resource, NameKind::Topic, &topic) {
        return Ok(());
    }
    builder.add_topic(resource.at, topic, wanted)
}

/// Adds to `other_names` the name that the user would have with another type of authentication.
fn read_user(
    builder: &mut Builder<'_>,
    resource: &Node,
    secrets: &[&Node],
    other_names: &mut Vec<(Position, String)>,
) -> Result<(), ApplyError> {
    let (short_name, spec) = (resource_name(resource)?, read_spec(builder, resource));
    let spec = spec.as_ref();
    spec.map(|it| check_keys(it, &["authentication", "authorization", "quotas", "template"])).transpose()?;
    let part = |key: &str| spec.and_then(|it| it.get(key));
    let mut authentication = Authentication::None;
    if let Some(node) = part("authentication") {
        check_keys(node, &["type", "password", "validityDays", "renewalDays"])?;
        let types = [
            ("scram-sha-512", Authentication::Scram),
            ("tls", Authentication::Tls),
            ("tls-external", Authentication::Tls),
        ];
        authentication = choice(required(node, "type")?, &types)?;
    }
    let subject = format!("CN={short_name}");
    let (user, other) =
        if authentication == Authentication::Tls { (subject, short_name) } else { (short_name, subject) };
    if skip_if_unmanaged(builder, resource, NameKind::User, &user) {
        return Ok(());
    }
    other_names.push((resource.at, other));
    let mut wanted = UserSpec::External;
    if authentication == Authentication::Scram {
        let stated = part("authentication").and_then(|it| it.get("password"));
        let password = password(builder, resource, &user, stated, secrets)?;
        wanted = UserSpec::Scram { mechanisms: BTreeSet::from([ScramMechanism::Sha512]), password };
    }
    builder.add_user(resource.at, user.clone(), wanted)?;
    builder.manifest.scope.resource_users.insert(user.clone());
    builder.manifest.acls.get_or_insert_default();
    builder.manifest.quotas.get_or_insert_default();
    if let Some(node) = part("authorization") {
        check_keys(node, &["type", "acls"])?;
        choice(required(node, "type")?, &[("simple", ())])?;
        for rule in node.get("acls").map(Node::items).unwrap_or_default() {
            read_rule(builder, &user, rule)?;
        }
    }
    part("quotas").map_or(Ok(()), |node| read_quotas(builder, user, node))
}

/// The password in the Secret that the user refers to, or else in the one that Strimzi has generated under the user's name.
fn password(
    builder: &mut Builder<'_>,
    resource: &Node,
    user: &str,
    stated: Option<&Node>,
    secrets: &[&Node],
) -> Result<Option<String>, ApplyError> {
    let reference = stated.map(|it| required(required(it, "valueFrom")?, "secretKeyRef")).transpose()?;
    let (secret_name, key) = match reference {
        Some(node) => (required(node, "name")?.text()?, required(node, "key")?.text()?),
        None => (user, "password"),
    };
    let namespace = text_at(resource, &["metadata", "namespace"]);
    let is_named = |it: &&Node| {
        text_at(it, &["metadata", "name"]) == Some(secret_name)
            && namespace
                .zip(text_at(it, &["metadata", "namespace"]))
                .is_none_or(|(ours, theirs)| ours == theirs)
    };
    let mut found: Option<String> = None;
    for secret in secrets.iter().copied().filter(is_named) {
        let plain = secret.get("stringData").and_then(|it| it.get(key));
        let Some(node) = plain.or(secret.get("data").and_then(|it| it.get(key))) else { continue };
        let mut text = node.text()?.to_owned();
        if plain.is_none() && !is_placeholder(&text) {
            text = decoded(node.at, &text)?;
        }
        if is_placeholder(&text) {
            let why = format!(
                "This value is encrypted or a placeholder, so the password of {user} is not set or changed"
            );
            builder.manifest.warnings.push((node.at, why));
            return Ok(None);
        }
        let line = password_line(node.at, &text)?;
        // Overlays have a Secret for each environment, and the first may be that of a test cluster.
        if found.as_ref().is_some_and(|it| *it != line) {
            return Err(node
                .at
                .error(format!("Another Secret of this name has a different password for {user}")));
        }
        found = Some(line);
    }
    if let Some(node) = reference.filter(|_| found.is_none()) {
        let why =
            format!("The files lack this Secret or its key, so the password of {user} is not set or changed");
        builder.manifest.warnings.push((node.at, why));
    }
    Ok(found)
}

/// As a password, such text would lock out the application and admit every reader of the repository.
fn is_placeholder(text: &str) -> bool {
    let text = text.trim();
    PLACEHOLDERS.into_iter().any(|(start, end)| text.starts_with(start) && text.ends_with(end))
}

fn decoded(at: Position, text: &str) -> Result<String, ApplyError> {
    let bytes = STANDARD.decode(text.split_whitespace().collect::<String>()).ok();
    let text = bytes.and_then(|it| String::from_utf8(it).ok());
    text.ok_or_else(|| at.error("Expected UTF-8 text in Base64. Put a plain password under stringData"))
}

/// Strimzi creates rules that match nothing, so they get a warning here instead of an error.
fn read_rule(builder: &mut Builder<'_>, user: &str, rule: &Node) -> Result<(), ApplyError> {
    check_keys(rule, &["resource", "operation", "operations", "host", "type"])?;
    let pattern = pattern(required(rule, "resource")?)?;
    let permission =
        rule.get("type").map_or(Ok("ALLOW"), |it| word(it, &PERMISSIONS, &PERMISSIONS.concrete()))?;
    let host = rule.get("host").map_or(Ok("*"), Node::text)?;
    check_host(host).map_err(|why| rule.at.error(why))?;
    // Older releases of Strimzi have only `operation`.
    let operations = rule.get("operations").or(rule.get("operation")).map(Node::items).unwrap_or_default();
    if operations.is_empty() || (rule.get("operations").is_some() && rule.get("operation").is_some()) {
        return Err(rule.at.error("Name at least one operation, under either operations or operation"));
    }
    for node in operations {
        let operation = word(node, &OPERATIONS, &OPERATIONS.concrete())?;
        let (pattern, principal, host) = (pattern.clone(), format!("User:{user}"), host.to_owned());
        builder.add_acl(rule.at, Acl { pattern, principal, host, operation, permission });
    }
    Ok(())
}

fn pattern(resource: &Node) -> Result<Pattern, ApplyError> {
    check_keys(resource, &["type", "name", "patternType"])?;
    let types = [
        ("topic", "TOPIC"),
        ("group", "GROUP"),
        ("cluster", "CLUSTER"),
        ("transactionalId", "TRANSACTIONAL_ID"),
    ];
    let resource_type = choice(required(resource, "type")?, &types)?;
    if resource_type == "CLUSTER" {
        return Ok(Pattern {
            resource_type,
            name: Resource::Cluster.name().to_owned(),
            pattern_type: "LITERAL",
        });
    }
    let patterns = [("literal", "LITERAL"), ("prefix", "PREFIXED")];
    let pattern_type = resource.get("patternType").map_or(Ok("LITERAL"), |it| choice(it, &patterns))?;
    Ok(Pattern { resource_type, name: name(required(resource, "name")?)?, pattern_type })
}

fn read_quotas(builder: &mut Builder<'_>, user: String, node: &Node) -> Result<(), ApplyError> {
    check_keys(node, &QUOTAS.map(|(field, _)| field))?;
    let mut texts = BTreeMap::new();
    for (field, key) in QUOTAS {
        if let Some(value) = node.get(field) {
            texts.insert(
                key.to_owned(),
                (value.at, setting(QUOTA_SYNTAX, key, value.at, value, &mut builder.manifest.warnings)?),
            );
        }
    }
    builder.add_quota(node.at, QuotaEntity::from([("user".to_owned(), Some(user))]), texts)
}

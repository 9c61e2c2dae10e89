//! Checks that ottla can honour the node's settings and feature levels, and reports where it behaves differently from Kafka.

use std::collections::BTreeMap;
use std::sync::Arc;

use uuid::Uuid;

use super::NodeSettings;
use super::metadata::feature_levels;
use super::report::{Report, some_names};
use crate::cli::start::advertise_own_name;
use crate::cli::warnings;
use crate::config::broker::{NOT_DYNAMIC_YET, security_check};
use crate::config::internal_topics::SCHEMAS_TOPIC;
use crate::config::schema_validation::SchemaValidation;
use crate::config::{ConfigError, Layers, LogDirectory, Setup, group, topic};
use crate::env::Env;
use crate::metadata::supported::supported;
use crate::metadata::{MetadataImage, ResourceType};
use crate::node::{self, NodeError};
use crate::quorum::StoredMetadata;

const DURABILITY: &str = "acks.all.durability";

pub(super) async fn check(
    env: &Env,
    node: &NodeSettings,
    stored: Option<&StoredMetadata>,
    report: &mut Report,
) {
    // This comes first, because the security checks may start threads.
    #[cfg(feature = "gssapi")]
    if let Some(path) = node.layers.system_property("java.security.krb5.conf") {
        // SAFETY: The command runs on a current-thread runtime and has made no blocking call yet, so no other thread reads the environment.
        unsafe { crate::env::gss::use_config_file(path) };
    }
    check_file(env, node, report);
    let errors = security_errors(env, node, &node.layers).await;
    for error in &errors {
        let next_step = "Correct the setting or replace the file that it names. Set KAFKA_OPTS as for Kafka.";
        report.block("SECURITY_CONFIG", error, next_step);
    }
    let mut layers = node.layers.clone();
    if let Some(stored) = stored {
        check_metadata(node, stored, report);
        check_resource_configs(&stored.image, report);
        check_schema_validation(&stored.image, report);
        layers = check_broker_configs(env, node, &stored.image, report);
        if errors.is_empty() && layers.dynamic_keys().iter().any(|key| key.contains("ssl.")) {
            for error in security_errors(env, node, &layers).await {
                let message =
                    format!("The node would use the stores of the file instead of the dynamic ones. {error}");
                report.block(
                    "SECURITY_CONFIG",
                    message,
                    "Correct or delete the dynamic setting with kafka-configs.sh.",
                );
            }
        }
    }
    if node.config.is_broker
        && layers.file_value(DURABILITY).is_none()
        && !layers.dynamic_keys().contains(DURABILITY)
    {
        let message = "acks=all waits for fsync, unlike in Kafka. Set acks.all.durability=replicated for Kafka's behaviour.";
        report.warn("DURABILITY", message);
    }
}

fn check_file(env: &Env, node: &NodeSettings, report: &mut Report) {
    // A start stops at the first invalid setting. Removing each one in turn finds the others.
    let mut remaining = node.stated.clone();
    let mut messages = loop {
        let error = match security_check::check_file(&node.layers, &node.config, &remaining) {
            Ok(messages) => break messages,
            Err(error) => error,
        };
        report.block(
            "SECURITY_CONFIG",
            error.explained(),
            "Change the setting, and test the change with Kafka first.",
        );
        if !matches!(&error, ConfigError::Value { key, .. } if remaining.remove(key).is_some()) {
            break Vec::new();
        }
    };
    messages.extend(warnings(&remaining));
    for message in messages {
        report.warn("NO_EFFECT", message.to_string());
    }
    match advertise_own_name(env, &mut node.config.clone()) {
        Ok(None) => {}
        Ok(Some(message)) => report.warn("HOST_NAME", message),
        Err(error) => report.block("HOST_NAME", error.to_string(), "Name the host in advertised.listeners."),
    }
}

/// Loads the key stores, the JAAS configuration and the authorizer that `layers` select.
async fn security_errors(env: &Env, node: &NodeSettings, layers: &Layers) -> Vec<String> {
    let setup = Setup {
        config: Arc::new(node.config.clone()),
        layers: layers.clone(),
        cluster_id: String::new(),
        log_directories: Vec::new(),
        failed_directories: Vec::new(),
        metadata_directory: LogDirectory { path: node.config.metadata_log_dir.clone(), id: Uuid::nil() },
        warnings: Vec::new(),
    };
    let describe = |error| match error {
        NodeError::Listen { endpoint, source } => format!("{endpoint}: {source}"),
        other => other.to_string(),
    };
    node::check_security(env, &setup).await.into_iter().map(describe).collect()
}

fn check_metadata(node: &NodeSettings, stored: &StoredMetadata, report: &mut Report) {
    for (name, level) in feature_levels(stored) {
        let (min, max) = supported(name).map_or((0, 0), |feature| (feature.min, feature.max));
        let next_step = if level > max {
            "Use a newer release of ottla, or lower the level with kafka-features.sh downgrade."
        } else if level < min {
            "Raise the level with kafka-features.sh upgrade."
        } else {
            continue;
        };
        let message = format!("{name} is at level {level}, but this release supports levels {min} to {max}.");
        report.block("FEATURE_LEVEL", message, next_step);
    }
    let restart = "Start the node with Kafka, wait until it has caught up, and shut it down gracefully.";
    if stored.is_in_transaction {
        report.block("INCOMPLETE_METADATA", "The metadata log ends inside a metadata transaction.", restart);
    }
    if node.config.is_controller && stored.epoch > 0 && !stored.has_quorum_state {
        let message =
            "The metadata log has no quorum-state file, so it cannot be recognized and imported as Kafka's.";
        report.block("INCOMPLETE_METADATA", message, restart);
    }
}

/// Checks the dynamic settings of this broker. Returns the configuration with them.
fn check_broker_configs(
    env: &Env,
    node: &NodeSettings,
    image: &MetadataImage,
    report: &mut Report,
) -> Layers {
    let (layers, failures) =
        image.configs().over(&node.layers, node.config.node_id).with_resolved_references(&*env.disk);
    for (_, error) in failures {
        report.warn("NO_EFFECT", format!("{error}. The dynamic value is ignored."));
    }
    for message in node::dynamic_config_warnings(&node.layers, &layers) {
        report.warn("NO_EFFECT", message);
    }
    for key in NOT_DYNAMIC_YET {
        let dynamic = layers.lookup(key).filter(|_| layers.dynamic_keys().contains(key));
        if dynamic.is_some_and(|(value, _)| Some(value.trim()) != layers.file_value(key).map(str::trim)) {
            let message = format!("{key} is set dynamically, but ottla reads it only from the file.");
            report.block("DYNAMIC_LISTENERS", message, "Copy the dynamic listener settings into the file.");
        }
    }
    layers
}

/// Confluent's brokers validate against a registry at any URL, whose schemas may be stored in another topic or cluster.
fn check_schema_validation(image: &MetadataImage, report: &mut Report) {
    let topics = image.configs().iter().map(|it| it.0).filter(|it| it.kind == ResourceType::Topic);
    let validated = topics.filter(|it| SchemaValidation::of(&it.name, &image.configs().props(it)).is_some());
    let names: Vec<String> = validated.map(|it| it.name.to_string()).collect();
    if !names.is_empty() && image.topics().get(SCHEMAS_TOPIC).is_none() {
        let message = format!(
            "This cluster has no topic _schemas, so records for {} will fail schema validation. Turn it off until you have imported the schemas.",
            some_names(&names)
        );
        report.warn("SCHEMA_VALIDATION", message);
    }
}

/// Warns once for each topic or group setting that has no effect.
fn check_resource_configs(image: &MetadataImage, report: &mut Report) {
    let mut ignored: BTreeMap<(&str, &str, &str), Vec<String>> = BTreeMap::new();
    for (resource, values) in image.configs().iter() {
        for (key, value) in values.iter() {
            let (kind, property) = match resource.kind {
                ResourceType::Topic => ("topic", topic::property(key)),
                ResourceType::Group => ("group", group::property(key)),
                _ => continue,
            };
            let why = match property {
                None => Some("this release does not know it"),
                Some(property) if property.parse(value).is_err() => Some("its value is not valid"),
                Some(property) => property.ignored,
            };
            if let Some(why) = why {
                ignored.entry((kind, key, why)).or_default().push(resource.name.to_string());
            }
        }
    }
    for ((kind, key, why), names) in ignored {
        report.warn(
            "NO_EFFECT",
            format!("The {kind} configuration {key} has no effect on {}: {why}.", some_names(&names)),
        );
    }
}

//! Checks that the target can read the remote segments of tiered topics. Only the configuration is checked: no store is contacted.

use super::NodeSettings;
use super::json::CarriedOver;
use super::metadata::tiered_topics;
use super::report::{Report, some_names};
use crate::config::remote_storage::{StoreConfig, URL, is_true};
use crate::env::Disk;
use crate::metadata::MetadataImage;
use crate::storage::REMOTE_STORAGE_DIR;

const CODE: &str = "TIERED_STORAGE";
const SYSTEM_ENABLE: &str = "remote.log.storage.system.enable";
const PLUGIN_CLASS: &str = "remote.log.storage.manager.class.name";
const AIVEN_CLASS: &str = "io.aiven.kafka.tieredstorage.RemoteStorageManager";

pub(super) fn check_to_ottla(node: &NodeSettings, image: Option<&MetadataImage>, report: &mut Report) {
    if !node.config.is_broker {
        return;
    }
    let topics = topic_names(image);
    if !node.layers.boolean(SYSTEM_ENABLE) {
        if let Some(topics) = topics {
            let message =
                format!("{SYSTEM_ENABLE} is false, so the remote records of {topics} cannot be read.");
            report.block(CODE, message, format!("Set {SYSTEM_ENABLE}=true and configure the store."));
        }
        return;
    }
    let store = match (store_url(node), &topics) {
        (Ok(store), _) => store,
        (Err(why), None) => return report.warn(CODE, format!("Tiered storage cannot run: {why}.")),
        (Err(why), Some(topics)) => {
            let message = format!("The remote records of {topics} cannot be read: {why}.");
            let next_step = "Correct the setting. If the stored format is not supported, copy the records that you need \
                             to topics that are not tiered, and delete the tiered topics.";
            return report.block(CODE, message, next_step);
        }
    };
    if let Some(topics) = topics {
        // `remote.storage.url` overrides the plugin's keys, but it does not convert what the plugin has uploaded.
        if let Some(class) = setting(node, PLUGIN_CLASS).filter(|class| *class != AIVEN_CLASS) {
            let message = format!("The remote segments that {class} wrote for {topics} cannot be read.");
            let next_step = format!(
                "Copy the records that you need to topics that are not tiered, and delete the tiered topics. \
                 If the plugin has uploaded nothing, remove {PLUGIN_CLASS}."
            );
            return report.block(CODE, message, next_step);
        }
        match StoreConfig::of_plugin(&node.layers).map(|it| it.as_ref().map(url_of)) {
            Err(why) => {
                let message = format!("The remote records of {topics} cannot be read: {why}.");
                let next_step = "Copy the records that you need to topics that are not tiered, and delete the tiered topics. \
                                 If the plugin has uploaded nothing, remove the setting.";
                return report.block(CODE, message, next_step);
            }
            Ok(Some(old)) if old != store => {
                report.warn(
                    CODE,
                    format!("{URL} names {store}, but the plugin uploaded to {old}. Copy the objects first."),
                );
            }
            Ok(_) => {}
        }
        report.fact("Remote storage", CarriedOver::RemoteStorage(store));
    }
    let prefix = plugin_prefix(node);
    if is_true(setting(node, &format!("{prefix}compression.enabled"))) {
        let message = format!(
            "{prefix}compression.enabled has no effect on uploads: compressed segments are read, but new ones are uploaded uncompressed."
        );
        report.warn(CODE, message);
    }
}

pub(super) fn check_to_kafka(
    disk: &dyn Disk,
    node: &NodeSettings,
    image: Option<&MetadataImage>,
    report: &mut Report,
) {
    let prefix = plugin_prefix(node);
    for path in node.config.log_dirs.iter().map(|dir| dir.join(REMOTE_STORAGE_DIR)) {
        if disk.exists(&path) {
            let message = format!("Kafka does not start with {} in a log directory.", path.display());
            let next_step = format!(
                "Move it out of the log directory, and set {prefix}storage.root to its new path. Do not delete it: \
                 it holds the remote segments of tiered topics."
            );
            report.block("REMOTE_STORAGE_DIRECTORY", message, next_step);
        }
    }
    let Some(topics) = topic_names(image).filter(|_| node.config.is_broker) else { return };
    let has_plugin = setting(node, PLUGIN_CLASS) == Some(AIVEN_CLASS)
        && setting(node, &format!("{prefix}storage.backend.class")).is_some();
    if !node.layers.boolean(SYSTEM_ENABLE) {
        let message =
            format!("Kafka does not start with tiered topics while {SYSTEM_ENABLE} is false: {topics}.");
        report.block(CODE, message, format!("Set {SYSTEM_ENABLE}=true and configure Aiven's plugin."));
    } else if !has_plugin {
        let message =
            format!("Kafka needs Aiven's tiered storage plugin to read the remote records of {topics}.");
        let next_step = format!(
            "Install the plugin, set {PLUGIN_CLASS}={AIVEN_CLASS}, and name the same store and key prefix in {prefix}*."
        );
        report.block(CODE, message, next_step);
    } else if setting(node, URL).is_some() {
        let message = format!(
            "Kafka ignores {URL}. Check that {prefix}* names the same store and the same key prefix."
        );
        report.warn(CODE, message);
    }
}

/// The store that a start would use, or the reason why it would have none.
fn store_url(node: &NodeSettings) -> Result<String, String> {
    match StoreConfig::new(&node.layers).map_err(|error| error.to_string())? {
        Some(store) => Ok(url_of(&store)),
        None if node.config.begins_alone() => Ok(format!("{REMOTE_STORAGE_DIR} in the log directory")),
        None => Err(format!("{URL} is not set, and a cluster needs a store that all brokers share")),
    }
}

fn url_of(store: &StoreConfig) -> String {
    format!("{}{}", store.root_url(), store.prefix)
}

/// The tiered topics as a finding names them, or `None` if there are none.
fn topic_names(image: Option<&MetadataImage>) -> Option<String> {
    let names: Vec<String> = tiered_topics(image?).map(str::to_owned).collect();
    (!names.is_empty()).then(|| some_names(&names))
}

fn setting<'a>(node: &'a NodeSettings, key: &str) -> Option<&'a str> {
    node.layers.file_value(key).map(str::trim).filter(|value| !value.is_empty())
}

fn plugin_prefix(node: &NodeSettings) -> &str {
    setting(node, "remote.log.storage.manager.impl.prefix").unwrap_or("rsm.config.")
}

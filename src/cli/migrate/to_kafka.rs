//! Checks that a Kafka release can open what ottla has written, and reports the settings that Kafka does not have.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use super::NodeSettings;
use super::directories::Directories;
use super::metadata::feature_levels;
use super::report::{Report, kafka_release, some_names};
use crate::cli::releases;
use crate::config::directories::META_PROPERTIES;
use crate::config::file;
use crate::config::schema_validation::{CONTEXT, MODE, PAYLOAD, STRATEGIES, SWITCHES};
use crate::config::topic::Durability;
use crate::env::Disk;
use crate::metadata::ResourceType;
use crate::metadata::features::METADATA_VERSION;
use crate::metadata::supported::KRAFT_VERSION;
use crate::quorum::StoredMetadata;
use crate::storage::DirSurvey;
use crate::types::CollectBTree;

/// The prefixes of the broker settings that only ottla has.
const OTTLA_PREFIXES: [&str; 18] = [
    "acks.all.durability",
    "audit.log.",
    "broker.lease.ms",
    "cluster.balance.",
    "connection.authentication.timeout.ms",
    "http.",
    "log.journal.",
    "log.tail.bytes",
    "memory.limit.bytes",
    "metrics.consumer.lag.",
    "metrics.kafka.exporter.",
    "min.insync.racks",
    "ssl.dynamic.config.enable",
    "remote.storage.",
    "rest.",
    "schema.registry.",
    "topic.deletion.",
    "topic.policy.",
];
/// The topic settings that only ottla has.
const OTTLA_TOPIC_KEYS: [&str; 9] = [
    "acks.all.durability",
    "balance.enable",
    "balance.leader.rack",
    "deletion.grace.ms",
    "deletion.protection.enable",
    "min.insync.racks",
    CONTEXT,
    MODE,
    PAYLOAD,
];
/// Features that Kafka supports at level 1 before a new cluster has them, and the `metadata.version` of the first such release.
const OPT_IN_FEATURES: [(&str, i16); 3] =
    [(KRAFT_VERSION, 21), ("eligible.leader.replicas.version", 23), ("share.version", 27)];
/// The one subdirectory of a log directory that Kafka does not take for a log.
const REMOTE_INDEX_CACHE: &str = "remote-log-index-cache";

pub(super) fn check_directories(
    disk: &dyn Disk,
    directories: &Directories,
    surveys: &BTreeMap<PathBuf, DirSurvey>,
    report: &mut Report,
) {
    for (dir, survey) in surveys {
        // A running node has a journal, and its shutdown removes it.
        if !directories.is_in_use && (survey.has_journal || has_journal_guard(disk, dir)) {
            let message = format!(
                "{} has a journal, which may hold acknowledged records that Kafka cannot read.",
                dir.display()
            );
            report.block(
                "JOURNAL",
                message,
                "Start ottla and shut it down gracefully. Do not delete the journal.",
            );
        }
        if !survey.kept_logs.is_empty() {
            let logs: Vec<String> = survey.kept_logs.iter().map(|path| path.display().to_string()).collect();
            let message =
                format!("Kafka does not start with the kept logs of deleted topics: {}.", some_names(&logs));
            let next_step =
                "Restore or purge these topics, and let this broker run until the directories are gone.";
            report.block("DELETED_TOPICS", message, next_step);
        }
        let unknown = survey.unknown_directories.iter().filter(|path| !path.ends_with(REMOTE_INDEX_CACHE));
        let unknown: Vec<String> = unknown.map(|path| path.display().to_string()).collect();
        if !unknown.is_empty() {
            let message =
                format!("Kafka does not start with directories that are not logs: {}.", some_names(&unknown));
            report.block("UNKNOWN_DIRECTORY", message, "Move them out of the log directory.");
        }
    }
}

/// True if `meta.properties` has the version that keeps Kafka out. A crash can leave it without the journal's files.
fn has_journal_guard(disk: &dyn Disk, dir: &Path) -> bool {
    let properties = file::read(disk, &dir.join(META_PROPERTIES)).unwrap_or_default();
    properties.get("version").is_some_and(|version| version.trim() == "2")
}

pub(super) fn check_settings(node: &NodeSettings, report: &mut Report) {
    for key in node.stated.keys().filter(|key| is_ottla_setting(key)) {
        report.warn("NO_EFFECT", format!("Configuration {key} has no effect in Kafka."));
    }
    if node.config.is_broker && node.config.acks_all_durability == Durability::Fsync {
        report.warn("DURABILITY", "Kafka acknowledges acks=all without waiting for fsync.");
    }
}

pub(super) fn is_ottla_setting(key: &str) -> bool {
    OTTLA_PREFIXES.iter().any(|prefix| key.starts_with(prefix))
}

pub(super) fn check_metadata(
    node: &NodeSettings,
    stored: &StoredMetadata,
    metadata_version: i16,
    report: &mut Report,
) {
    let release = kafka_release(metadata_version);
    for (name, level) in feature_levels(stored) {
        let max = highest_level(name, metadata_version);
        if level > max {
            let message = format!("{name} is at level {level}, but {release} supports at most level {max}.");
            let next_step =
                "Use a newer Kafka release, or try kafka-features.sh downgrade while ottla is running.";
            report.block("FEATURE_LEVEL", message, next_step);
        }
    }
    check_deleted_topics(stored, report);
    check_mirroring(stored, report);
    check_racks(stored, report);
    check_user_groups(stored, report);
    check_balancing(stored, report);
    if stored.is_changing_voters {
        let next_step =
            "Start the controllers with ottla, which completes it, and shut them down gracefully.";
        report.block(
            "INCOMPLETE_METADATA",
            "The metadata log ends during a change of the voter set.",
            next_step,
        );
    }
    if stored.voters.is_none() && node.config.controller_quorum_voters.is_empty() {
        let message = "Neither the metadata log nor controller.quorum.voters names the voters, so Kafka cannot find the controllers.";
        let next_step = match node.config.is_controller {
            true => "Set controller.quorum.voters.",
            false => "Move __cluster_metadata-0 out of this broker's directory. Kafka fetches it again.",
        };
        report.block("INCOMPLETE_METADATA", message, next_step);
    }
    for key in OTTLA_TOPIC_KEYS.into_iter().chain(SWITCHES).chain(STRATEGIES) {
        let configs = stored.image.configs().iter();
        let topics = configs
            .filter(|(resource, values)| resource.kind == ResourceType::Topic && values.contains_key(key));
        let topics: Vec<String> = topics.map(|(resource, _)| resource.name.to_string()).collect();
        if !topics.is_empty() {
            let message = format!(
                "Kafka does not know {key}, and rejects configuration changes to these topics until you delete it: {}.",
                some_names(&topics)
            );
            report.warn("OTTLA_TOPIC_CONFIG", message);
        }
    }
}

const WRITE_SNAPSHOT: &str = "Run this node with metadata.log.max.snapshot.interval.ms=1000 until it has written a new metadata snapshot.";

fn check_mirroring(stored: &StoredMetadata, report: &mut Report) {
    let names: Vec<String> = stored.image.mirrors().map(|mirror| mirror.name.clone()).collect();
    if !names.is_empty() {
        let message = format!("Kafka does not start while mirrors exist: {}.", some_names(&names));
        let next_step = "Promote and delete each mirror, then run ottla mirror purge.";
        report.block("MIRRORING", message, next_step);
    } else if stored.image.has_mirroring_state() {
        let message = "Kafka does not start while the state of deleted mirrors is kept.";
        report.block("MIRRORING", message, "Run ottla mirror purge.");
    } else if stored.has_mirrored {
        let message = "The metadata log has records of mirrors, and Kafka cannot replay them.";
        report.block("MIRRORING", message, WRITE_SNAPSHOT);
    }
}

fn check_racks(stored: &StoredMetadata, report: &mut Report) {
    if stored.image.spans_racks() {
        let next_step = "Remove min.insync.racks from the files, restart the nodes, and then delete it from the cluster and the topics.";
        report.block(
            "MIN_INSYNC_RACKS",
            "Kafka does not start while min.insync.racks is above 1.",
            next_step,
        );
    } else if stored.has_spanned_racks {
        let message = "The metadata log has records of min.insync.racks, and Kafka cannot replay them.";
        report.block("MIN_INSYNC_RACKS", message, WRITE_SNAPSHOT);
    }
}

fn check_user_groups(stored: &StoredMetadata, report: &mut Report) {
    if stored.image.uses_user_groups() {
        let next_step = "Replace the ACLs for groups with ACLs for users, empty the lists with ottla users leave, and expire the \
                         delegation tokens of OAuth users.";
        report.block("USER_GROUPS", "Kafka does not start while groups of users are in use.", next_step);
    } else if stored.has_used_user_groups {
        let message = "The metadata log has records of groups of users, and Kafka cannot replay them.";
        report.block("USER_GROUPS", message, WRITE_SNAPSHOT);
    }
}

fn check_balancing(stored: &StoredMetadata, report: &mut Report) {
    let running = stored.image.balance_goals().filter(|goal| goal.cancelled.is_none());
    let goals: Vec<String> = running.map(|goal| goal.objective.to_string()).collect();
    if !goals.is_empty() {
        let message = format!(
            "Kafka finishes the started moves without a throttle, and does not pursue these goals: {}. Wait for them, or run ottla cluster balance --cancel.",
            some_names(&goals)
        );
        report.warn("BALANCING", message);
    }
}

fn check_deleted_topics(stored: &StoredMetadata, report: &mut Report) {
    let names: Vec<String> = stored.image.deleted_topics().map(|topic| topic.name.to_string()).collect();
    if !names.is_empty() {
        let message = format!(
            "Kafka does not start while deleted topics are kept for a restore: {}.",
            some_names(&names)
        );
        report.block(
            "DELETED_TOPICS",
            message,
            "Run ottla topics restore or ottla topics purge for each of them.",
        );
    } else if stored.has_kept_deleted_topics {
        report.block(
            "DELETED_TOPICS",
            "The metadata log has records of deleted topics that were kept for a restore, and Kafka cannot replay them.",
            WRITE_SNAPSHOT,
        );
    }
    let defaults =
        stored.image.configs().iter().filter(|(resource, _)| resource.kind == ResourceType::Broker);
    let keys: BTreeSet<_> = defaults.flat_map(|(_, values)| values.keys()).collect_btree();
    for key in keys
        .into_iter()
        .filter(|key| key.starts_with("topic.deletion.") || key.starts_with("cluster.balance."))
    {
        report.warn("NO_EFFECT", format!("The dynamic configuration {key} has no effect in Kafka."));
    }
}

/// The highest level of a feature in the Kafka release whose highest `metadata.version` is given.
fn highest_level(feature: &str, metadata_version: i16) -> i16 {
    if feature == METADATA_VERSION {
        return metadata_version;
    }
    let defaults = releases::levels(metadata_version, &[]).unwrap_or_default();
    let default = defaults.iter().find(|(name, _)| *name == feature).map_or(0, |(_, level)| *level);
    let is_opt_in =
        OPT_IN_FEATURES.iter().any(|(name, since)| *name == feature && *since <= metadata_version);
    default.max(i16::from(is_opt_in))
}

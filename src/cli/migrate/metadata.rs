//! Reads the node's metadata log and reports what is in it. Only counts are reported, never credentials or configuration values.

use std::collections::BTreeSet;

use super::json::{CarriedOver, DynamicConfigs, MetadataLog};
use super::report::Report;
use crate::config::BrokerConfig;
use crate::env::Disk;
use crate::metadata::supported::{KRAFT_VERSION, PRIVATE_FEATURES};
use crate::metadata::{MetadataImage, ResourceType};
use crate::quorum::{METADATA_LOG_DIR, StoredMetadata};
use crate::types::CollectBTree;

pub(super) fn check(disk: &dyn Disk, config: &BrokerConfig, report: &mut Report) -> Option<StoredMetadata> {
    let dir = config.metadata_log_dir.join(METADATA_LOG_DIR);
    let stored = match StoredMetadata::read(disk, &config.metadata_log_dir) {
        Ok(Some(stored)) => stored,
        Ok(None) => {
            let message =
                format!("{} has no records, so the cluster's metadata was not checked.", dir.display());
            report.warn("NO_METADATA", message);
            return None;
        }
        Err(error) => {
            let next_step = "Start the node with its current server, and repair the log there if the start fails. \
                             Metadata of a newer Kafka release needs a newer release of ottla.";
            report.block("UNREADABLE_METADATA", error.to_string(), next_step);
            return None;
        }
    };
    if stored.has_torn_tail {
        let message = format!(
            "{} ends with an incomplete batch. The next start truncates it to offset {}.",
            dir.display(),
            stored.end_offset
        );
        report.warn("TORN_METADATA_LOG", message);
    }
    let position =
        MetadataLog { start_offset: stored.start_offset, end_offset: stored.end_offset, epoch: stored.epoch };
    report.fact("Metadata log", CarriedOver::MetadataLog(position));
    let levels = feature_levels(&stored).map(|(name, level)| (name.to_owned(), level)).collect_btree();
    report.fact("Feature levels", CarriedOver::Features(levels));
    let configured = || config.controller_quorum_voters.iter().map(|voter| voter.id).collect();
    let voters = stored.voters.clone().unwrap_or_else(configured);
    if !voters.is_empty() {
        report.fact("Voters", CarriedOver::Voters(voters));
    }
    report_contents(&stored.image, report);
    Some(stored)
}

/// The features above level 0. `kraft.version` is among them although the image does not have it.
pub(super) fn feature_levels(stored: &StoredMetadata) -> impl Iterator<Item = (&str, i16)> {
    let levels = stored.image.features().iter().map(|(name, level)| (&**name, level));
    // Deleted topics and mirrors have findings of their own.
    let levels = levels.filter(|(name, _)| !PRIVATE_FEATURES.contains(name));
    levels.chain(stored.voters.is_some().then_some((KRAFT_VERSION, 1)))
}

/// The names of the topics with `remote.storage.enable=true`.
pub(super) fn tiered_topics(image: &MetadataImage) -> impl Iterator<Item = &str> {
    image.topics().iter().map(|topic| &*topic.name).filter(|name| image.is_tiered(name))
}

fn report_contents(image: &MetadataImage, report: &mut Report) {
    let topics = image.topics();
    let partitions = topics.iter().flat_map(|topic| topic.iter());
    report.fact(
        "Brokers",
        CarriedOver::Brokers(image.brokers().iter().map(|broker| broker.id).collect::<Vec<_>>()),
    );
    report.fact("Topics", CarriedOver::Topics(topics.len()));
    report.fact("Tiered topics", CarriedOver::TieredTopics(tiered_topics(image).count()));
    report.fact("Partitions", CarriedOver::Partitions(topics.partition_count()));
    report.fact(
        "Reassignments",
        CarriedOver::Reassignments(partitions.filter(|(_, it)| it.is_reassigning()).count()),
    );
    report.fact("ACLs", CarriedOver::Acls(image.acls().iter().count()));
    let users: BTreeSet<&str> = image.scram().iter().map(|((user, _), _)| &**user).collect_btree();
    report.fact("SCRAM users", CarriedOver::ScramUsers(users.len()));
    report.fact(
        "Client quotas",
        CarriedOver::Quotas(image.quotas().iter().map(|(_, values)| values.len()).sum::<usize>()),
    );
    report.fact("Delegation tokens", CarriedOver::DelegationTokens(image.tokens().iter().count()));
    let keys = |kind: ResourceType| -> usize {
        image.configs().iter().filter(|(resource, _)| resource.kind == kind).map(|(_, keys)| keys.len()).sum()
    };
    let configs = DynamicConfigs {
        broker: keys(ResourceType::Broker),
        client_metrics: keys(ResourceType::ClientMetrics),
        group: keys(ResourceType::Group),
        topic: keys(ResourceType::Topic),
    };
    report.fact("Dynamic configs", CarriedOver::DynamicConfigs(configs));
}

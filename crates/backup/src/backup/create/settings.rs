//! Reads the settings of topics, and the ACLs and quotas of the cluster.

use std::collections::BTreeMap;

use super::layout::Layout;
use super::requests::{call, in_time, kafka_error};
use super::selection::TopicSelection;
use super::stream::Policy;
use crate::admin::configs::{self, ConfigEntry, ConfigKind};
use crate::admin::items::has_code;
use crate::admin::user_groups::{self, UserGroups};
use crate::admin::{AdminClient, AdminError, KafkaError, Target, quotas, requests};
use crate::backup::format::{Quota, TopicPoint};
use crate::backup::{BackupError, schemas};
use crate::schema::mirror::{CLEANUP_KEYS, OLD_TIMESTAMP_KEY, PRODUCE_KEYS, SourceAcl};
use crate::schema::restore::RESTORE_IN_PROGRESS;
use crate::security::acl::Operation;
use crate::types::ErrorCode;

const NO_SCHEMAS: &str = "The point has no schemas: if the cluster has a registry, the user needs Read and DescribeConfigs on _schemas.";
const TOPICS_PER_REQUEST: usize = 200;

pub(super) struct Topic {
    /// Without partitions.
    pub(super) point: TopicPoint,
    pub(super) policy: Policy,
    /// Equal for topics whose records expire alike. It is no topic name.
    pub(super) retention_class: String,
}

/// The topics of `layout` that belong in a point, ordered by name.
pub(super) async fn topics(
    client: &AdminClient,
    layout: &Layout,
    selection: &TopicSelection,
    warnings: &mut Vec<String>,
) -> Result<Vec<Topic>, BackupError> {
    let (names, mut topics) = (Vec::from_iter(layout.topics.keys().cloned()), Vec::new());
    let may_read_schemas = may_read_schemas(client).await?;
    if !may_read_schemas && !layout.topics.contains_key(schemas::TOPIC) {
        warnings.push(NO_SCHEMAS.to_owned());
    }
    for names in names.chunks(TOPICS_PER_REQUEST) {
        let described = in_time(Target::Any, configs::describe(client, ConfigKind::Topic, names)).await?;
        for (name, entries) in names.iter().zip(described) {
            let is_denied = matches!(&entries, Err(it) if it.code == ErrorCode::TopicAuthorizationFailed);
            if !selection.selects(name) && (is_denied || !may_read_schemas) {
                warnings.push(NO_SCHEMAS.to_owned());
                continue;
            }
            let failed =
                |it: KafkaError| kafka_error(it.code, format!("DescribeConfigs failed for topic {name}"));
            let entries = entries.map_err(failed)?;
            if configs::value(&entries, RESTORE_IN_PROGRESS) == Some("true") {
                warnings.push(format!("The point leaves out topic {name}, which is being restored."));
            } else {
                topics.push(topic(name, layout, &entries)?);
            }
        }
    }
    Ok(topics)
}

/// True also if the topic does not exist. A listing of all topics does not show whether it is hidden.
async fn may_read_schemas(client: &AdminClient) -> Result<bool, AdminError> {
    let request = requests::metadata(Some(&[schemas::TOPIC])).with_include_topic_authorized_operations(true);
    let listing = requests::Listing::new(call(client, Target::Any, 9..=12, &request).await?);
    Ok(listing.topics.values().all(|it| match it {
        Ok(topic) => !requests::lacks(topic.authorized_operations, Operation::Read),
        Err(code) => *code != ErrorCode::TopicAuthorizationFailed,
    }))
}

fn topic(name: &str, layout: &Layout, entries: &[ConfigEntry]) -> Result<Topic, BackupError> {
    let missing = |key| BackupError::Rejected(format!("The cluster reports no valid {key} for topic {name}"));
    let number =
        |key| configs::value(entries, key).and_then(|it| it.parse::<i64>().ok()).ok_or_else(|| missing(key));
    let cleanup = configs::value(entries, "cleanup.policy").ok_or_else(|| missing("cleanup.policy"))?;
    let limits = [number("retention.ms")?, number("retention.bytes")?];
    let policy = Policy {
        is_compacted: cleanup.contains("compact"),
        is_tiered: configs::value(entries, "remote.storage.enable") == Some("true"),
        expires: cleanup.contains("delete") && limits.iter().any(|it| (0..i64::MAX).contains(it)),
        delete_retention_ms: number("delete.retention.ms")?,
    };
    let (mut configs, mut inherited_configs) = (BTreeMap::new(), BTreeMap::new());
    for entry in entries {
        let Some(value) = entry.value.clone() else { continue };
        if entry.is_override {
            configs.insert(entry.key.clone(), value);
        } else if CLEANUP_KEYS
            .iter()
            .chain(&PRODUCE_KEYS)
            .chain([&OLD_TIMESTAMP_KEY])
            .any(|it| *it == entry.key)
        {
            // These decide which records a topic keeps and accepts, so a point also has their inherited values.
            inherited_configs.insert(entry.key.clone(), value);
        }
    }
    let (id, replication_factor) = (layout.topics[name].id, layout.topics[name].replication_factor);
    Ok(Topic {
        point: TopicPoint {
            name: name.to_owned(),
            id,
            replication_factor,
            configs,
            inherited_configs,
            partitions: Vec::new(),
        },
        policy,
        retention_class: format!("{cleanup} {limits:?}"),
    })
}

/// The ACLs and the lists of users in groups. `None` if the user may not describe them.
pub(super) async fn acls(
    client: &AdminClient,
    warnings: &mut Vec<String>,
) -> Result<Option<(Vec<SourceAcl>, UserGroups)>, AdminError> {
    let request = user_groups::with_lists(crate::admin::acls::request_for_all());
    let response = call(client, Target::Any, 1..=3, &request).await?;
    match ErrorCode::from_answer(response.error_code) {
        ErrorCode::SecurityDisabled => return Ok(Some(Default::default())),
        ErrorCode::ClusterAuthorizationFailed => {
            let warning = "The point has no ACLs, and only the groups that the user may describe: the user needs \
                           Describe on the cluster.";
            warnings.push(warning.to_owned());
            return Ok(None);
        }
        _ => KafkaError::check(response.error_code, Some("DescribeAcls failed"))?,
    }
    let mut acls = Vec::from_iter(requests::source_acls(&response));
    acls.sort();
    Ok(Some((acls, user_groups::lists_of(&response)?.unwrap_or_default())))
}

/// `None` if the user may not describe them.
pub(super) async fn quotas(
    client: &AdminClient,
    warnings: &mut Vec<String>,
) -> Result<Option<Vec<Quota>>, AdminError> {
    let listed = in_time(Target::Any, quotas::list(client, &BTreeMap::new(), &[], false)).await;
    if has_code(&listed, ErrorCode::ClusterAuthorizationFailed) {
        warnings.push("The point has no quotas: the user needs DescribeConfigs on the cluster.".to_owned());
        return Ok(None);
    }
    if has_code(&listed, ErrorCode::UnsupportedVersion) {
        warnings
            .push("The point has no quotas: the cluster does not support DescribeClientQuotas.".to_owned());
        return Ok(None);
    }
    let quotas = listed?.into_iter().map(|(entity, mut values)| {
        // JSON has no infinity, and such a quota limits nothing.
        values.retain(|_, it| it.is_finite());
        Quota { entity, values }
    });
    Ok(Some(quotas.collect()))
}

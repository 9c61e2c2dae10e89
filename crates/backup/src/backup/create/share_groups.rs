//! Reads the start offsets and the settings of share groups.

use std::collections::BTreeMap;

use super::groups::printable;
use super::layout::Layout;
use super::requests::{call, in_time, kafka_error};
use crate::admin::configs::{self, ConfigKind};
use crate::admin::items::has_code;
use crate::admin::requests::{ShareOffsets, share_settings};
use crate::admin::{AdminClient, CoordinatorKind, Target};
use crate::backup::BackupError;
use crate::backup::format::ShareGroup;
use crate::telemetry::text::counted;
use crate::types::{CollectBTree, ErrorCode, NodeId, Offset, PartitionIndex};

const GROUPS_PER_REQUEST: usize = 32;

pub(super) type ShareGroups = BTreeMap<String, ShareGroup>;

/// The groups that a point has only in part, by the end of the warning about them.
type Omissions = BTreeMap<(&'static str, &'static str), Vec<String>>;

const DENIED: (&str, &str) = ("offsets", "the user needs Describe on them");
const UNSUPPORTED: (&str, &str) = ("offsets", "the cluster does not support DescribeShareGroupOffsets");
const NO_SETTINGS: (&str, &str) = ("settings", "the user needs DescribeConfigs on them");

/// The groups that read topics of `layout`. `listed` has their coordinators, and `known` the share groups of the previous point.
pub(super) async fn read(
    client: &AdminClient,
    layout: &Layout,
    mut listed: BTreeMap<String, NodeId>,
    known: &[String],
    warnings: &mut Vec<String>,
) -> Result<ShareGroups, BackupError> {
    let (mut groups, mut omissions) = (ShareGroups::new(), Omissions::new());
    for name in known {
        if !listed.contains_key(name) {
            let found = in_time(Target::Any, client.coordinator(CoordinatorKind::Group, name)).await;
            if has_code(&found, ErrorCode::GroupAuthorizationFailed) {
                omissions.entry(DENIED).or_default().push(name.clone());
            } else {
                listed.insert(name.clone(), found?);
            }
        }
    }
    let mut by_broker = BTreeMap::<NodeId, Vec<String>>::new();
    for (name, broker) in listed {
        by_broker.entry(broker).or_default().push(name);
    }
    for (broker, names) in &by_broker {
        for names in names.chunks(GROUPS_PER_REQUEST) {
            groups.extend(read_offsets(client, *broker, names, layout, &mut omissions).await?);
        }
    }
    read_settings(client, &mut groups, &mut omissions).await?;
    for ((what, why), names) in omissions {
        let (count, first) = (counted(names.len(), "share group"), printable(&names[0]));
        warnings.push(format!("The point lacks the {what} of {count}, such as {first}: {why}."));
    }
    Ok(groups)
}

async fn read_offsets(
    client: &AdminClient,
    broker: NodeId,
    names: &[String],
    layout: &Layout,
    omissions: &mut Omissions,
) -> Result<ShareGroups, BackupError> {
    let request = ShareOffsets::request(names);
    let response = call(client, Target::Broker(broker), ShareOffsets::VERSIONS, &request).await;
    let mut groups = ShareGroups::new();
    for name in names {
        let found = response.as_ref().map_err(Clone::clone).and_then(|it| ShareOffsets::of(it, name));
        let mut causes =
            [(ErrorCode::GroupAuthorizationFailed, DENIED), (ErrorCode::UnsupportedVersion, UNSUPPORTED)]
                .into_iter();
        if let Some((_, omission)) = causes.find(|it| has_code(&found, it.0)) {
            omissions.entry(omission).or_default().push(name.clone());
            continue;
        }
        for (topic, found) in found?.topics {
            if layout.topics.get(&topic).is_none_or(|it| it.id.is_some_and(|id| id != found.id)) {
                continue;
            }
            if let Some(code) = found.error {
                let why =
                    format!("Cannot read the offsets of share group {} on topic {topic}", printable(name));
                return Err(kafka_error(code, why));
            }
            groups.entry(name.clone()).or_default().offsets.insert(topic, found.starts);
        }
    }
    Ok(groups)
}

async fn read_settings(
    client: &AdminClient,
    groups: &mut ShareGroups,
    omissions: &mut Omissions,
) -> Result<(), BackupError> {
    let names = Vec::from_iter(groups.keys().cloned());
    let described = in_time(Target::Any, configs::describe(client, ConfigKind::Group, &names)).await?;
    for ((name, group), entries) in groups.iter_mut().zip(described) {
        match entries {
            Ok(entries) => group.configs = share_settings(&entries),
            Err(error) if error.code.is_denial() => {
                omissions.entry(NO_SETTINGS).or_default().push(name.clone())
            }
            Err(error) => {
                return Err(kafka_error(
                    error.code,
                    format!("DescribeConfigs failed for share group {}", printable(name)),
                ));
            }
        }
    }
    Ok(())
}

/// Keeps the offsets within the point. A group would skip the new records below an offset that is beyond its `end`.
pub(super) fn limit_to(groups: &mut ShareGroups, end: impl Fn(&str, PartitionIndex) -> Option<Offset>) {
    groups.retain(|_, group| {
        group.offsets.retain(|topic, starts| {
            *starts = starts
                .iter()
                .filter_map(|(index, start)| Some((*index, end(topic, *index)?.min(*start))))
                .collect_btree();
            end(topic, 0).is_some()
        });
        !group.offsets.is_empty()
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_stay_within_the_point_and_a_topic_without_offsets_stays() {
        let group = |topics: &[(&str, &[(PartitionIndex, Offset)])]| ShareGroup {
            offsets: topics
                .iter()
                .map(|(name, it)| ((*name).to_owned(), it.iter().copied().collect()))
                .collect(),
            configs: BTreeMap::new(),
        };
        let mut groups = ShareGroups::from([
            ("a".to_owned(), group(&[("t", &[(0, 3), (1, 9), (2, 1)]), ("new", &[])])),
            ("b".to_owned(), group(&[("other", &[(0, 1)])])),
        ]);
        limit_to(&mut groups, |topic, index| (topic != "other" && index < 2).then_some(5));
        assert_eq!(groups, [("a".to_owned(), group(&[("t", &[(0, 3), (1, 5)]), ("new", &[])]))].into());
    }
}

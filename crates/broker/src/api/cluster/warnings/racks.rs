//! Finds the partitions that span fewer racks than they could, and leader racks that no broker has.
//!
//! Brokers that are down count, so that an outage neither starts nor ends a warning.

use std::collections::BTreeSet;

use super::Warning;
use crate::admin::health::{Code, Subject};
use crate::config::Layers;
use crate::config::leader_rack::{self, CLUSTER_KEY, TOPIC_KEY};
use crate::config::property::one_line;
use crate::metadata::{Brokers, ConfigResource, MetadataImage, Partition, Topic};
use crate::types::CollectBTree;

pub(super) fn check(image: &MetadataImage, layers: &Layers) -> Vec<(Code, Warning)> {
    let brokers = image.brokers();
    let known: BTreeSet<&str> = brokers.iter().filter_map(|it| it.rack.as_deref()).collect_btree();
    let unknown = |subject: &str, setting: &str, rack: Option<&str>| {
        let rack = one_line(rack.filter(|it| !known.contains(it))?);
        let text = format!("{setting}={rack}, but the brokers' racks are {}", listed(&known));
        Some((Code::LeaderRackUnknown, (Subject::named(subject), text)))
    };
    let mut warnings = Vec::from_iter(unknown(CLUSTER_KEY, CLUSTER_KEY, leader_rack::of_cluster(layers)));
    // While only some brokers have a rack, RACKS_INCOMPLETE is the warning.
    let usable = brokers.iter().filter(|it| !it.is_cordoned()).map(|it| it.rack.as_deref());
    let usable = usable.collect::<Option<Vec<_>>>().unwrap_or_default().into_iter().collect_btree();
    let mut topics: Vec<_> = image.topics().iter().collect();
    // Internal topics come first, because every client depends on them.
    topics.sort_by_key(|it| (!it.name.starts_with('_'), &it.name));
    for topic in topics {
        let name = &topic.name;
        if let Some(own) = image.configs().of(&ConfigResource::topic(name.clone())).get(TOPIC_KEY) {
            let rack = leader_rack::of_topic(Some(own), None);
            warnings.extend(unknown(name, &format!("{name} has {TOPIC_KEY}"), rack));
        }
        let narrow = narrow_partitions(topic, brokers, &usable);
        warnings.extend(narrow.map(|text| (Code::RacksNotSpanned, (Subject::named(name), text))));
    }
    warnings
}

/// Describes the topic's partitions that have several replicas in one rack, and none in one of the `usable` racks.
fn narrow_partitions(topic: &Topic, brokers: &Brokers, usable: &BTreeSet<&str>) -> Option<String> {
    if usable.len() < 2 {
        return None;
    }
    let missing_racks = |partition: &Partition| {
        let replicas = partition.replicas.iter().filter(|id| !partition.adding.contains(id));
        let racks = Vec::from_iter(replicas.filter_map(|id| brokers.get(*id)?.rack.as_deref()));
        let shares_rack = (1..racks.len()).any(|at| racks[..at].contains(&racks[at]));
        let missing: BTreeSet<&str> =
            usable.iter().copied().filter(|it| shares_rack && !racks.contains(it)).collect_btree();
        Some(missing).filter(|it| !it.is_empty())
    };
    let mut narrow = topic.iter().filter_map(|(index, it)| Some((index, missing_racks(it)?)));
    let (index, missing) = narrow.next()?;
    let (name, count, total) = (&topic.name, 1 + narrow.count(), topic.partitions.len());
    Some(format!(
        "{name} has {count} of {total} partitions in too few racks, such as {name}-{index} without a replica in {}",
        listed(&missing)
    ))
}

fn listed(racks: &BTreeSet<&str>) -> String {
    format!("[{}]", Vec::from_iter(racks.iter().copied()).join(","))
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::config::Props;
    use crate::metadata::deleted_topics::config_record;
    use crate::metadata::test_image::image_of;
    use crate::schema::metadata::{MetadataRecord, PartitionRecord, RegisterBrokerRecord, TopicRecord};
    use crate::types::NodeId;

    /// Each letter is the rack of one fenced broker, from id 0 up, and `-` is none. `leader_racks` are the cluster's and the topic's.
    fn warnings(racks: &str, replicas: &[NodeId], leader_racks: [&str; 2]) -> Vec<String> {
        let mut records =
            Vec::<MetadataRecord>::from_iter((0..).zip(racks.chars()).map(|(broker_id, rack)| {
                let rack = (rack != '-').then(|| rack.to_string());
                RegisterBrokerRecord { broker_id, rack, fenced: true, ..Default::default() }.into()
            }));
        let (topic_id, directories) = (Uuid::from_u128(7), vec![Uuid::nil(); replicas.len()]);
        let (isr, replicas) = (replicas.to_vec(), replicas.to_vec());
        records.extend([
            TopicRecord { name: "t".into(), topic_id }.into(),
            PartitionRecord {
                partition_id: 0,
                topic_id,
                leader: isr[0],
                isr,
                replicas,
                directories,
                ..Default::default()
            }
            .into(),
            config_record(&ConfigResource::topic("t"), TOPIC_KEY, Some(leader_racks[1])),
        ]);
        let layers = Layers::new(Props::from([(CLUSTER_KEY.to_owned(), leader_racks[0].to_owned())]));
        check(&image_of(&records), &layers).into_iter().map(|(_, (_, text))| text).collect()
    }

    #[test]
    fn a_partition_is_reported_only_if_it_could_span_another_rack() {
        assert_eq!(
            warnings("aabbc", &[0, 1, 2], [""; 2]),
            ["t has 1 of 1 partitions in too few racks, such as t-0 without a replica in [c]"]
        );
        for (racks, replicas) in
            [("aab", &[0, 1, 2][..]), ("abc", &[0, 1]), ("aa", &[0, 1]), ("aab-", &[0, 1])]
        {
            assert_eq!(warnings(racks, replicas, [""; 2]), [""; 0], "{racks} {replicas:?}");
        }
    }

    #[test]
    fn a_leader_rack_that_no_broker_has_is_named() {
        assert_eq!(warnings("ab", &[0, 1], ["a", "b"]), [""; 0]);
        assert_eq!(
            warnings("ab", &[0, 1], ["x", "y"]),
            [
                "cluster.balance.leader.rack=x, but the brokers' racks are [a,b]",
                "t has balance.leader.rack=y, but the brokers' racks are [a,b]"
            ]
        );
    }
}

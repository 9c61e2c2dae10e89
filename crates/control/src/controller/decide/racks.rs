//! The decisions about `min.insync.racks` that follow from the metadata alone. `rack_watch` adds the reports and the timers.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

use super::brokers::records;
use super::change::Electorate;
use super::{Facts, features};
use crate::config::{Props, leader_rack};
use crate::controller::command::ApiError;
use crate::metadata::deleted_topics::config_record;
use crate::metadata::racks::{FEATURE, MIN_RACKS, RackName, RackRules, outage_record};
use crate::metadata::supported::first_node_without;
use crate::metadata::{ConfigResource, MetadataImage, NO_LEADER, ResourceType};
use crate::schema::metadata::{FeatureLevelRecord, MetadataRecord};
use crate::types::{CollectBTree, ErrorCode, NodeId};

/// For a broker that forwards a change: a controller of an earlier release would store any value as an unknown setting.
pub fn check_nodes(image: &MetadataImage, current: &Props, values: &Props) -> Result<(), ApiError> {
    match (new_value(current, values), first_node_without(image, FEATURE)) {
        (Some(value), Some(id)) if !image.spans_racks() => {
            Err(rejection(value, &needs_upgrade(&format!("node {id} runs an earlier release"))))
        }
        _ => Ok(()),
    }
}

/// Rejects a new value that some node would ignore, that brokers would disagree on, or that no partition can meet.
pub(super) fn check_setting(
    facts: &Facts<'_>,
    resource: &ConfigResource,
    current: &Props,
    values: &Props,
) -> Result<(), ApiError> {
    let Some(value) = new_value(current, values) else { return Ok(()) };
    let racks: BTreeSet<_> = facts.image.brokers().iter().filter_map(|it| it.rack.as_ref()).collect_btree();
    let why = if let Some(node) =
        features::not_supported(facts, FEATURE, 1).filter(|_| !facts.image.spans_racks())
    {
        needs_upgrade(&node)
    } else if resource.kind == ResourceType::Broker && !resource.name.is_empty() {
        "all brokers must have the same value, so set it for the cluster or for a topic".to_owned()
    } else if value.trim().parse().is_ok_and(|wanted: usize| wanted > racks.len().max(1)) {
        format!(
            "the brokers have only {} different values of broker.rack, so no acks=all write would succeed",
            racks.len()
        )
    } else {
        return Ok(());
    };
    Err(rejection(value, &why))
}

fn new_value<'a>(current: &Props, values: &'a Props) -> Option<&'a str> {
    values.get(MIN_RACKS).filter(|it| current.get(MIN_RACKS) != Some(it)).map(String::as_str)
}

fn needs_upgrade(node: &str) -> String {
    format!("every node must be upgraded first ({})", node.trim_end_matches('.'))
}

fn rejection(value: &str, why: &str) -> ApiError {
    ApiError::new(ErrorCode::InvalidConfig, format!("Cannot set {MIN_RACKS} to {value}: {why}."))
}

/// Makes the value of a node's file the cluster's, so that every leader and controller applies the same one.
pub(in crate::controller) fn store_default(facts: &Facts<'_>, min_racks: i64) -> Option<Vec<MetadataRecord>> {
    let record = config_record(&ConfigResource::cluster(), MIN_RACKS, Some(&min_racks.to_string()));
    features::not_supported(facts, FEATURE, 1).is_none().then(|| vec![record])
}

/// Raises the feature level with the first use of the setting, and lowers it after the last.
pub(in crate::controller) fn follow_settings(image: &MetadataImage) -> Option<Vec<MetadataRecord>> {
    let is_used = image.sets_min_racks();
    let level = FeatureLevelRecord { name: FEATURE.to_owned(), feature_level: is_used.into() };
    let outages = image.rack_outages().into_keys().map(|rack| outage_record(&rack, None));
    (is_used != image.spans_racks()).then(|| outages.chain([level.into()]).collect())
}

/// True if a partition with a replica in `rack` has a leader, and too few racks in its ISR.
pub(in crate::controller) fn is_missed(image: &MetadataImage, rack: &str) -> bool {
    let rules = RackRules::of(image);
    rules.partitions(image).any(|(_, it, rule)| {
        it.leader != NO_LEADER && rule.covers(&it.replicas, rack) && !rule.is_met(&it.isr)
    })
}

/// True if a partition would accept no writes without the waiver of `rack`, now or when it has a leader again.
pub(in crate::controller) fn needs_waiver(image: &MetadataImage, rack: &str) -> bool {
    let rules = RackRules::of(image);
    rules.partitions(image).any(|(_, it, rule)| {
        let is_awaited = it.leader == NO_LEADER && rule.covers(&it.replicas, rack);
        is_awaited || (rule.is_waived(&it.isr) && !rule.covers(&it.isr, rack))
    })
}

/// The racks with a replica that could lead a partition which has no leader.
pub(in crate::controller) fn awaited_racks(image: &MetadataImage) -> BTreeSet<RackName> {
    let offline = image.topics().iter().flat_map(|it| &it.partitions).filter(|it| it.leader == NO_LEADER);
    let electable = offline.flat_map(|it| it.isr.iter().chain(&it.elr).chain(&it.last_known_elr));
    electable.filter_map(|id| image.brokers().get(*id)?.rack.clone()).collect_btree()
}

/// True if a partition that is led in one rack cannot do without its followers in the other.
pub(in crate::controller) fn is_stalled(image: &MetadataImage, led_in: &str, needed: &str) -> bool {
    RackRules::of(image)
        .partitions(image)
        .any(|(_, it, rule)| rule.is_in(it.leader, led_in) && rule.needs(&it.isr, needed))
}

/// Of two racks that cannot reach each other, returns the one that continues and the one that goes out of service.
pub(in crate::controller) fn choose<'a>(
    facts: &Facts<'_>,
    one: &'a RackName,
    other: &'a RackName,
) -> (&'a RackName, &'a RackName) {
    let (image, layers) = (facts.image, facts.layers());
    let (electorate, outages) = (Electorate::of(facts), image.rack_outages());
    let merit = |rack: &RackName| {
        let (mut only_here, mut writable, mut preferred, mut led) = (0, 0, 0, 0);
        for ((topic, _), it, rule) in electorate.racks().partitions(image) {
            let min_isr = image.topics().get(topic).map_or(1, |topic| electorate.min_isr(topic));
            let in_sync = it.isr.iter().filter(|node| rule.is_in(**node, rack)).count();
            // A leader in the other rack may have removed a replica from the ISR because of this cut. That one catches up at once.
            let active =
                it.replicas.iter().filter(|node| rule.is_in(**node, rack) && image.is_active(**node));
            writable += usize::from(in_sync > 0 && active.count() >= it.effective_min_isr(min_isr));
            let settings = image.configs().of(&ConfigResource::topic(Arc::clone(topic)));
            only_here += usize::from(in_sync > 0 && in_sync == it.isr.len());
            let own = settings.get(leader_rack::TOPIC_KEY).map(|it| &**it);
            preferred +=
                usize::from(leader_rack::of_topic(own, leader_rack::of_cluster(&layers)) == Some(rack));
            led += usize::from(rule.is_in(it.leader, rack));
        }
        // A partition goes offline without the only rack in its ISR, and takes no writes below its minimum ISR. Both outweigh a preference.
        (only_here, writable, preferred, !outages.contains_key(rack), led, Reverse(Arc::clone(rack)))
    };
    if merit(one) > merit(other) { (one, other) } else { (other, one) }
}

/// Takes `broker` out of the ISR of each partition that it leads and that waits for `rack`, where the others can go on.
pub(in crate::controller) fn replace_leader(
    facts: &Facts<'_>,
    broker: NodeId,
    rack: &str,
) -> Vec<MetadataRecord> {
    let (image, electorate) = (facts.image, Electorate::of(facts));
    let stalled = electorate.racks().partitions(image).filter(|(_, it, rule)| {
        it.leader == broker && rule.needs(&it.isr, rack) && rule.allows_shrink(&it.isr, |node| node != broker)
    });
    let changes = stalled.filter_map(|((name, index), partition, _)| {
        let mut change = electorate.change(image.topics().get(name)?, index, partition);
        change.leave_isr(broker);
        change.record().filter(|record| record.leader >= 0)
    });
    records(changes.collect())
}

#[cfg(test)]
#[path = "racks_test.rs"]
mod tests;

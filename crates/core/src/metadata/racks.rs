//! `min.insync.racks`, and the racks for which the controllers have waived it.
//!
//! Leaders, the controller and the health checks judge an ISR with the same [`RackRule`]. The design is in docs/architecture/racks.md.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::deleted_topics::config_record;
use super::{Brokers, ConfigResource, Configs, MetadataImage, Partition, ResourceType};
use crate::schema::metadata::MetadataRecord;
use crate::schema::mirror::{from_json, to_json};
use crate::types::{CollectBTree, NodeId, TopicName, WriteBug};

/// The controller keeps this feature at level 1 while the setting is in use, so that no earlier release can join and ignore it.
pub const FEATURE: &str = "ottla.racks.version";
pub const MIN_RACKS: &str = "min.insync.racks";
/// One resource of this type has the [`RackOutage`] of each rack as JSON, under the rack's name.
pub const RESOURCE_TYPE: ResourceType = ResourceType::Unknown(104);

pub type RackName = Arc<str>;

/// How far a rack has come back from an outage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RackPhase {
    /// Its brokers get no lease and stay fenced. It is waived for every partition.
    OutOfService,
    /// It is waived for the partitions whose ISR has none of its replicas yet.
    CatchingUp,
    /// It is not waived, but leaders do not move back to it by themselves yet.
    Restored,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RackOutage {
    pub phase: RackPhase,
    /// How often it has failed since it was last stable.
    pub failures: u32,
}

fn resource() -> ConfigResource {
    ConfigResource::new(RESOURCE_TYPE, "outages")
}

pub fn outage_record(rack: &str, outage: Option<RackOutage>) -> MetadataRecord {
    config_record(&resource(), rack, outage.map(|it| to_json(&it)).as_deref())
}

fn number(text: &str) -> Option<usize> {
    text.trim().parse().ok()
}

impl MetadataImage {
    /// True if some topic may need more than one rack.
    #[doc(hidden)]
    pub fn spans_racks(&self) -> bool {
        self.features.level(FEATURE) > 0
    }

    #[doc(hidden)]
    pub fn rack_outages(&self) -> BTreeMap<RackName, RackOutage> {
        let stored = self.configs.of(&resource()).iter();
        stored
            .filter_map(|(rack, json)| Some((Arc::clone(rack), from_json(json.as_bytes()).ok()?)))
            .collect_btree()
    }

    /// The phase of the broker's rack, if that has an outage.
    #[doc(hidden)]
    pub fn rack_phase_of(&self, broker: NodeId) -> Option<RackPhase> {
        let rack = self.brokers.get(broker).filter(|_| self.spans_racks())?.rack.as_ref()?;
        from_json::<RackOutage>(self.configs.of(&resource()).get(rack)?.as_bytes()).ok().map(|it| it.phase)
    }

    /// The cluster-wide dynamic value of `min.insync.racks`.
    #[doc(hidden)]
    pub fn default_min_racks(&self) -> Option<usize> {
        number(self.configs.of(&ConfigResource::cluster()).get(MIN_RACKS)?)
    }

    /// True if a topic or the cluster sets `min.insync.racks` above 1. Scans all settings.
    #[doc(hidden)]
    pub fn sets_min_racks(&self) -> bool {
        let settings = self
            .configs
            .iter()
            .filter(|(it, _)| matches!(it.kind, ResourceType::Topic | ResourceType::Broker));
        settings.filter_map(|(_, values)| number(values.get(MIN_RACKS)?)).any(|it| it > 1)
    }
}

/// What one image says about racks. It shares the image's memory.
#[derive(Clone, Debug, Default)]
pub struct RackRules {
    configs: Configs,
    brokers: Brokers,
    default_min: usize,
    waived: Vec<(RackName, RackPhase)>,
}

impl RackRules {
    pub fn of(image: &MetadataImage) -> RackRules {
        RackRules::with_static_default(image, 1)
    }

    /// A broker applies the value of its own file until the controller has made that the cluster's.
    pub fn with_static_default(image: &MetadataImage, min_racks: usize) -> RackRules {
        let phases = image.rack_outages().into_iter().map(|(rack, outage)| (rack, outage.phase));
        RackRules {
            configs: image.configs.clone(),
            brokers: image.brokers.clone(),
            default_min: image.default_min_racks().unwrap_or(min_racks),
            waived: phases.filter(|(_, phase)| *phase != RackPhase::Restored).collect(),
        }
    }

    /// The topic's `min.insync.racks`.
    pub fn min_racks(&self, topic: &TopicName) -> usize {
        let own = self.configs.of(&ConfigResource::topic(Arc::clone(topic))).get(MIN_RACKS);
        own.and_then(|it| number(it)).unwrap_or(self.default_min)
    }

    /// `None` if one rack is enough.
    pub fn rule(&self, topic: &TopicName, partition: &Partition) -> Option<RackRule> {
        self.rule_for(self.min_racks(topic), &partition.replicas, &partition.adding)
    }

    /// Rejects a reassignment after which a partition that accepts writes would accept none.
    pub fn check_target(
        &self,
        topic: &TopicName,
        partition: &Partition,
        target: &[NodeId],
    ) -> Result<(), String> {
        let min_racks = self.min_racks(topic);
        let Some(rule) = self.rule_for(min_racks, target, &[]) else { return Ok(()) };
        let before = self.rule(topic, partition).map_or(rule.min(), |it| it.span(&partition.replicas));
        if rule.span(target) >= rule.min().min(before) || rule.is_waived(target) {
            return Ok(());
        }
        Err(format!(
            "The replicas {target:?} are in fewer racks than {MIN_RACKS} ({min_racks}) of topic {topic}."
        ))
    }

    /// The setting is capped at the replication factor, as `min.insync.replicas` is.
    pub fn rule_for(&self, min_racks: usize, replicas: &[NodeId], adding: &[NodeId]) -> Option<RackRule> {
        let min = min_racks.min(replicas.len().saturating_sub(adding.len()));
        if min <= 1 {
            return None;
        }
        let racks = replicas.iter().filter_map(|id| Some((*id, self.brokers.get(*id)?.rack.clone()?)));
        let racks: Box<[(NodeId, RackName)]> = racks.collect();
        Some(RackRule { min, racks, adding: adding.into(), waived: self.waived.as_slice().into() })
    }

    /// Every partition that needs several racks, with its name.
    pub fn partitions<'a>(
        &'a self,
        image: &'a MetadataImage,
    ) -> impl Iterator<Item = ((&'a TopicName, i32), &'a Partition, RackRule)> {
        let topics = image.topics.iter().map(|topic| (topic, self.min_racks(&topic.name)));
        topics.filter(|(_, min)| *min > 1).flat_map(move |(topic, min)| {
            topic.iter().filter_map(move |(index, it)| {
                Some(((&topic.name, index), &**it, self.rule_for(min, &it.replicas, &it.adding)?))
            })
        })
    }
}

/// The racks that the ISR of one partition must span. A broker without a rack counts for none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RackRule {
    min: usize,
    racks: Box<[(NodeId, RackName)]>,
    adding: Box<[NodeId]>,
    waived: Box<[(RackName, RackPhase)]>,
}

impl RackRule {
    /// `min.insync.racks`, capped at the replication factor.
    pub fn min(&self) -> usize {
        self.min
    }

    pub fn is_in(&self, node: NodeId, rack: &str) -> bool {
        self.racks.iter().any(|(id, name)| *id == node && **name == *rack)
    }

    /// True if one of `nodes` is in `rack`.
    pub fn covers(&self, nodes: &[NodeId], rack: &str) -> bool {
        nodes.iter().any(|node| self.is_in(*node, rack))
    }

    /// The number of racks of `nodes`.
    pub fn span(&self, nodes: &[NodeId]) -> usize {
        self.count(|node, _| nodes.contains(&node))
    }

    /// True if a leader with this ISR may acknowledge records.
    pub fn is_met(&self, isr: &[NodeId]) -> bool {
        let (spanned, required) = self.judge(isr, |node| isr.contains(&node));
        spanned >= required
    }

    /// True if records are acknowledged although they are in fewer racks than the setting asks for.
    pub fn is_waived(&self, isr: &[NodeId]) -> bool {
        self.span(isr) < self.min && self.is_met(isr)
    }

    /// False if `isr` would lose a rack that it needs with the members for which `stays` is false. A rack that has caught up is needed again.
    pub fn allows_shrink(&self, isr: &[NodeId], stays: impl Fn(NodeId) -> bool) -> bool {
        let (before, required) = self.judge(isr, |node| isr.contains(&node));
        self.judge(isr, |node| isr.contains(&node) && stays(node)).0 >= required.min(before)
    }

    /// True if `isr` cannot do without its members in `rack`.
    pub fn needs(&self, isr: &[NodeId], rack: &str) -> bool {
        !self.allows_shrink(isr, |node| !self.is_in(node, rack))
    }

    /// The racks of `members` that count, and how many must, under the waivers that apply to `isr`.
    fn judge(&self, isr: &[NodeId], members: impl Fn(NodeId) -> bool) -> (usize, usize) {
        let applies = |(rack, phase): &&(RackName, RackPhase)| {
            *phase == RackPhase::OutOfService || !self.covers(isr, rack)
        };
        let waived = || self.waived.iter().filter(applies);
        let counts = |rack: &RackName| waived().all(|(it, _)| it != rack);
        // A waiver lowers the minimum only as far as the other racks cannot meet it.
        let possible = self.count(|node, rack| !self.adding.contains(&node) && counts(rack));
        let required = match WriteBug::LeaderWaivesRacks.is_planted() {
            true => 1,
            false => self.min.saturating_sub(waived().count()).max(self.min.min(possible)).max(1),
        };
        (self.count(|node, rack| members(node) && counts(rack)), required)
    }

    /// The number of distinct racks among the replicas that `is_wanted` accepts.
    fn count(&self, is_wanted: impl Fn(NodeId, &RackName) -> bool) -> usize {
        let wanted =
            |end: usize| self.racks[..end].iter().enumerate().filter(|(_, (id, rack))| is_wanted(*id, rack));
        wanted(self.racks.len()).filter(|(at, (_, rack))| wanted(*at).all(|(_, it)| it.1 != *rack)).count()
    }
}

#[cfg(test)]
mod tests {
    use super::RackPhase::{CatchingUp, OutOfService};
    use super::*;

    /// Replica `n` is in the rack that the `n`th letter names, counting from 1.
    fn rule(min: usize, racks: &str, waived: &[(&str, RackPhase)]) -> RackRule {
        RackRule {
            min,
            racks: (1..).zip(racks.chars().map(|it| it.to_string().into())).collect(),
            adding: Box::default(),
            waived: waived.iter().map(|(rack, phase)| ((*rack).into(), *phase)).collect(),
        }
    }

    #[test]
    fn an_isr_must_span_the_racks_that_are_not_waived() {
        let (none, b_out, b_back): (&[_], &[_], &[_]) = (&[], &[("b", OutOfService)], &[("b", CatchingUp)]);
        let a_out_b_back: &[_] = &[("a", OutOfService), ("b", CatchingUp)];
        for (racks, waived, isr, expected) in [
            ("aabb", none, &[1, 3][..], true),
            ("aabb", none, &[1, 2], false),
            ("aaaa", none, &[1, 2, 3, 4], false),
            ("aabb", b_out, &[1], true),
            ("aabb", b_out, &[3, 4], false),
            ("aabb", b_back, &[1, 2], true),
            ("aabb", b_back, &[3, 4], false),
            ("aabb", a_out_b_back, &[3], true),
            ("abc", b_out, &[1], false),
            ("abc", b_out, &[1, 3], true),
            ("ac", b_out, &[1], false),
        ] {
            assert_eq!(rule(2, racks, waived).is_met(isr), expected, "{racks} {waived:?} {isr:?}");
        }
    }

    #[test]
    fn a_shrink_keeps_every_rack_that_is_needed() {
        for (racks, waived, expected) in [
            ("aabb", &[][..], true),
            ("aabb", &[("b", OutOfService)], false),
            ("aabb", &[("b", CatchingUp)], true),
            ("acbb", &[], false),
        ] {
            let rule = rule(2, racks, waived);
            assert_eq!(rule.needs(&[1, 2, 3], "b"), expected, "{racks} {waived:?}");
            assert!(rule.allows_shrink(&[1, 2, 3, 4], |node| node != 4));
        }
        assert!(rule(2, "aabb", &[]).allows_shrink(&[1, 2], |node| node == 1), "it loses no rack");
    }
}

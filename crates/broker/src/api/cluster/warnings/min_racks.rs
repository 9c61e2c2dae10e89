//! Reports the partitions that do not meet `min.insync.racks`, and the racks for which it is waived.

use std::collections::BTreeMap;

use super::super::node_report::min_isr_of;
use super::Warning;
use crate::admin::health::{Code, Subject};
use crate::config::Layers;
use crate::metadata::racks::{RackPhase, RackRule, RackRules};
use crate::metadata::{MetadataImage, NO_LEADER};
use crate::telemetry::text::{counted, id_list};
use crate::types::NodeId;

pub(super) fn check(image: &MetadataImage, layers: &Layers) -> Vec<(Code, Warning)> {
    if !image.spans_racks() {
        return Vec::new();
    }
    let (rules, mut findings) = (RackRules::of(image), Vec::new());
    let led = || rules.partitions(image).filter(|(_, it, _)| it.leader != NO_LEADER);
    for ((topic, index), it, rule) in led().filter(|(_, it, rule)| !rule.is_met(&it.isr)) {
        let (isr, racks) = (id_list(&it.isr), counted(rule.span(&it.isr), "rack"));
        let text = format!("{topic}-{index} has the ISR {isr} in {racks}, and needs {}", rule.min());
        findings.push((Code::UnderMinRacks, (Subject::named(topic), text)));
    }
    for (rack, outage) in image.rack_outages() {
        let lacking = led().filter(|(_, it, rule)| rule.is_waived(&it.isr) && !rule.covers(&it.isr, &rack));
        let (count, unplaced) = lacking.fold((0, 0), |(count, unplaced), (_, it, rule)| {
            (count + 1, unplaced + usize::from(!rule.covers(&it.replicas, &rack)))
        });
        let state = match outage.phase {
            RackPhase::OutOfService => "is out of service",
            RackPhase::CatchingUp if count > 0 => "is catching up",
            RackPhase::CatchingUp | RackPhase::Restored => continue,
        };
        let mut text = format!("rack {rack} {state}");
        if count > 0 {
            text += &format!(", and lacks the new records of {}", counted(count, "partition"));
        }
        if unplaced > 0 {
            text += &format!(", of which {unplaced} have no replica there");
        }
        findings.push((Code::RackOutOfService, (Subject::default(), text)));
    }
    let mut risks = BTreeMap::new();
    for ((topic, _), it, rule) in rules.partitions(image).filter(|(_, it, _)| !it.is_reassigning()) {
        if !risks.contains_key(topic) {
            let min_isr = it.effective_min_isr(min_isr_of(image, layers, topic));
            risks.extend(risk(image, &rule, &it.replicas, min_isr).map(|risk| (topic, risk)));
        }
    }
    let risks = risks.into_iter().map(|(topic, risk)| (Subject::named(topic), format!("{topic} {risk}")));
    findings.extend(risks.map(|risk| (Code::TopicsAtRisk, risk)));
    findings
}

/// How one failure would stop a partition, although the controllers can waive a rack.
fn risk(image: &MetadataImage, rule: &RackRule, replicas: &[NodeId], min_isr: usize) -> Option<String> {
    replicas.iter().find_map(|id| {
        let rack = image.brokers().get(*id)?.rack.as_deref().filter(|rack| rule.needs(replicas, rack))?;
        let here = replicas.iter().filter(|it| rule.is_in(**it, rack)).count();
        let has_other_brokers =
            image.brokers().iter().any(|it| it.id != *id && it.rack.as_deref() == Some(rack));
        if here == 1 && has_other_brokers {
            Some(format!("has one replica in rack {rack}, which min.insync.racks needs"))
        } else {
            (replicas.len() - here < min_isr)
                .then(|| format!("is below min.insync.replicas without rack {rack}"))
        }
    })
}

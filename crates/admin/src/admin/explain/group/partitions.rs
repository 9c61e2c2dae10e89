//! The group's partitions, and findings about those that it cannot read.

use std::collections::{BTreeMap, BTreeSet};

use super::{Facts, finding};
use crate::admin::explain::{Finding, Severity};
use crate::admin::group_control::Member;
use crate::admin::items::Partition;
use crate::admin::text::last_argument;
use crate::admin::topics::{self, EARLIEST, LATEST};
use crate::admin::{AdminClient, AdminError, group_offsets};
use crate::types::{CollectBTree, ErrorCode};

#[derive(Default)]
pub(super) struct GroupOffsets {
    /// The partitions that have a leader, and are subscribed, assigned or committed.
    pub(super) partitions: BTreeMap<Partition, PartitionOffsets>,
    missing_topics: Vec<String>,
    leaderless: Vec<Partition>,
    /// Topics and partitions whose state is unknown, with the error.
    unchecked: Vec<String>,
}

pub(super) struct PartitionOffsets {
    pub(super) committed: Option<i64>,
    pub(super) start: i64,
    pub(super) end: i64,
    pub(super) owner: Option<Member>,
}

impl PartitionOffsets {
    pub(super) fn lag(&self) -> i64 {
        self.committed.map_or(0, |offset| self.end.saturating_sub(offset.max(self.start)).max(0))
    }
}

impl GroupOffsets {
    pub(super) fn total_lag(&self) -> i64 {
        self.partitions.values().map(PartitionOffsets::lag).fold(0, i64::saturating_add)
    }
}

pub(super) async fn load(client: &AdminClient, facts: &Facts) -> Result<GroupOffsets, AdminError> {
    let group = &facts.group;
    // The log ends are read afterwards, so a running consumer never appears to be beyond them.
    let committed = group_offsets::committed(client, group).await?;
    let owners: BTreeMap<_, _> =
        group.members.iter().flat_map(|it| it.assignment.iter().map(move |p| (p, it))).collect_btree();
    let mut names: BTreeSet<&String> =
        group.subscribed_topics.iter().chain(owners.keys().map(|it| &it.0)).collect_btree();
    // Offsets of topics that a running group no longer consumes say nothing about it.
    if names.is_empty() {
        names.extend(committed.keys().map(|it| &it.0));
    }
    let names: Vec<String> = names.into_iter().cloned().collect();
    let (mut offsets, mut led) = (GroupOffsets::default(), Vec::new());
    for topic in client.retrying(async || topics::describe(client, Some(&names)).await).await? {
        match &topic.error {
            Some(error) if error.code == ErrorCode::UnknownTopicOrPartition => {
                offsets.missing_topics.push(topic.name.clone())
            }
            Some(error) => offsets.unchecked.push(format!("Topic {}: {}.", topic.name, error.code.name())),
            None => {}
        }
        for it in &topic.partitions {
            let list = if it.leader.is_some() { &mut led } else { &mut offsets.leaderless };
            list.push((topic.name.clone(), it.index));
        }
    }
    let starts = topics::offsets_at(client, &led, EARLIEST).await?;
    for (partition, end) in topics::offsets_at(client, &led, LATEST).await? {
        let Some(start) = starts.get(&partition) else { continue };
        match start.clone().and_then(|start| Ok((start, end?))) {
            Ok((start, end)) => {
                let committed = committed.get(&partition).and_then(|it| it.offset);
                let owner = owners.get(&partition).map(|it| it.identity());
                offsets.partitions.insert(partition, PartitionOffsets { committed, start, end, owner });
            }
            Err(error) => {
                offsets.unchecked.push(format!("{}-{}: {}.", partition.0, partition.1, error.code.name()))
            }
        }
    }
    Ok(offsets)
}

pub(super) fn findings(facts: &Facts, offsets: &GroupOffsets) -> Vec<Finding> {
    let mut findings = Vec::new();
    if let Some(topic) = offsets.missing_topics.first() {
        findings.push(finding(
            "TOPIC_MISSING",
            Severity::Problem,
            format!("The group subscribes to topic {topic}, which does not exist."),
            offsets.missing_topics.iter().map(|it| format!("The cluster has no topic {it}.")).collect(),
            format!("Correct the subscription, or run `ottla topics create {}`.", last_argument(topic)),
        ));
    }
    if let Some((topic, index)) = offsets.leaderless.first() {
        findings.push(finding(
            "PARTITION_WITHOUT_LEADER",
            Severity::Problem,
            "The group cannot fetch from partitions that have no leader.",
            offsets
                .leaderless
                .iter()
                .map(|(topic, index)| format!("{topic}-{index} has no leader."))
                .collect(),
            format!("Run `ottla explain partition {}`.", last_argument(&format!("{topic}-{index}"))),
        ));
    }
    let out_of_range = offsets.partitions.iter().filter_map(|((topic, index), it)| {
        let offset = it.committed.filter(|offset| !(it.start..=it.end).contains(offset))?;
        let position = match offset < it.start {
            true => format!(
                "before the log start offset {}: the records in between were deleted unread",
                it.start
            ),
            false => format!("beyond the high watermark {}", it.end),
        };
        Some(format!("The offset {offset} of {topic}-{index} is {position}."))
    });
    let evidence: Vec<_> = out_of_range.collect();
    if !evidence.is_empty() {
        let live = if facts.group.members.is_empty() { "" } else { "--live " };
        findings.push(finding(
            "OFFSET_OUT_OF_RANGE",
            Severity::Problem,
            "Committed offsets are outside the log, so consumers fall back on auto.offset.reset or fail.",
            evidence,
            format!(
                "Move them into the log with `ottla groups seek {live}--to-current {}`.",
                facts.argument()
            ),
        ));
    }
    if !offsets.unchecked.is_empty() {
        findings.push(finding(
            "INCOMPLETE",
            Severity::Warning,
            "Some of the group's partitions could not be checked.",
            offsets.unchecked.clone(),
            "Check that you may describe these topics, and run `ottla cluster health`.",
        ));
    }
    findings
}

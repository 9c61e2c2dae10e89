//! The group's partitions, and findings about those that it cannot read.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::sleep;

use super::{Facts, finding};
use crate::admin::explain::{Finding, Severity};
use crate::admin::group_control::Member;
use crate::admin::groups::GroupType;
use crate::admin::items::{Partition, only};
use crate::admin::text::{last_argument, option};
use crate::admin::topics::{self, EARLIEST, LATEST};
use crate::admin::{AdminClient, AdminError, CoordinatorKind, KafkaError, Target, group_offsets};
use crate::config::internal_topics::{CONSUMER_OFFSETS, SHARE_GROUP_STATE};
use crate::schema::api::DescribeShareGroupOffsetsRequest;
use crate::schema::api::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use crate::schema::{message_text, text};
use crate::types::{CollectBTree, ErrorCode};

const SHARE_STATE_PAUSE: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct GroupOffsets {
    /// The partitions that have a leader, and are subscribed, assigned or committed.
    pub(super) partitions: BTreeMap<Partition, PartitionOffsets>,
    missing_topics: Vec<String>,
    leaderless: Vec<Partition>,
    /// Topics and partitions whose state is unknown, with the error.
    unchecked: Vec<String>,
    /// The partitions whose leader fails ListOffsets.
    failing: Vec<(Partition, ErrorCode)>,
    /// The partitions whose offset the coordinator cannot return.
    unavailable: Vec<(Partition, ErrorCode)>,
    /// The partitions of a share group whose state the share coordinator lacks.
    stateless: Vec<Partition>,
}

pub(super) struct PartitionOffsets {
    pub(super) committed: Option<i64>,
    /// The unacknowledged records of a share group. Its offset stays at the oldest of them.
    pub(super) share_lag: Option<i64>,
    /// True until the group has committed or settled a record here.
    pub(super) is_new: bool,
    pub(super) start: i64,
    pub(super) end: i64,
    pub(super) owner: Option<Member>,
}

impl PartitionOffsets {
    pub(super) fn lag(&self) -> i64 {
        let behind = self.committed.map_or(0, |_| self.end.saturating_sub(self.next()).max(0));
        self.share_lag.map_or(behind, |lag| lag.min(behind))
    }

    /// The first offset that the group may not have consumed.
    pub(super) fn next(&self) -> i64 {
        self.committed.unwrap_or(self.start).max(self.start)
    }
}

impl GroupOffsets {
    pub(super) fn has_unusable_topics(&self) -> bool {
        !self.missing_topics.is_empty() || !self.unchecked.is_empty()
    }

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
    for (partition, position) in committed.iter().filter(|(partition, _)| names.contains(&partition.0)) {
        offsets.unavailable.extend(position.error.as_ref().map(|it| (partition.clone(), it.code)));
    }
    if group.group_type == GroupType::Share {
        offsets.stateless = Box::pin(lost_share_states(client, facts)).await?;
        offsets.stateless.retain(|it| names.contains(&it.0));
    }
    let starts = topics::offsets_at(client, &led, EARLIEST).await?;
    for (partition, end) in topics::offsets_at(client, &led, LATEST).await? {
        let Some(start) = starts.get(&partition) else { continue };
        match start.clone().and_then(|start| Ok((start, end?))) {
            Ok((start, end)) => {
                let position = committed.get(&partition);
                let (mut committed, mut share_lag) =
                    (position.and_then(|it| it.offset), position.and_then(|it| it.lag));
                let is_new = committed.is_none() && position.is_some_and(|it| it.error.is_none());
                // The public protocol reports no position for a share group until it has settled a record.
                let status = facts.share_status(&partition).filter(|it| it.has_started || it.unsettled() > 0);
                if let Some(status) = status.filter(|_| committed.is_none()) {
                    (committed, share_lag) = (Some(status.oldest_offset()), Some(status.unsettled()));
                }
                let owner = owners.get(&partition).map(|it| it.identity());
                offsets
                    .partitions
                    .insert(partition, PartitionOffsets { committed, share_lag, is_new, start, end, owner });
            }
            Err(error) if error.code == ErrorCode::TopicAuthorizationFailed => {
                offsets.unchecked.push(format!("{}-{}: {}.", partition.0, partition.1, error.code.name()))
            }
            Err(error) => offsets.failing.push((partition, error.code)),
        }
    }
    Ok(offsets)
}

/// A new partition also lacks its state for a moment, so a state counts as lost if it is still missing after a pause.
async fn lost_share_states(client: &AdminClient, facts: &Facts) -> Result<Vec<Partition>, AdminError> {
    let missing = async || {
        let group_id = text(&facts.group.id).into();
        let request = DescribeShareGroupOffsetsRequest {
            groups: vec![DescribeShareGroupOffsetsRequestGroup { group_id, topics: None }],
        };
        let target = Target::Broker(client.coordinator(CoordinatorKind::Group, &facts.group.id).await?);
        let found = only(client.call(target, 0..=1, &request).await?.groups)?;
        KafkaError::check(found.error_code, found.error_message.as_deref())?;
        let mut missing: Vec<Partition> = Vec::new();
        for topic in &found.topics {
            let lost = topic
                .partitions
                .iter()
                .filter(|it| message_text::lacks_share_state(it.error_message.as_deref()));
            missing.extend(lost.map(|it| (topic.topic_name.to_string(), it.partition_index)));
        }
        Ok::<_, AdminError>(missing)
    };
    let mut lost = client.retrying(&missing).await?;
    if !lost.is_empty() {
        sleep(SHARE_STATE_PAUSE).await;
        let still: BTreeSet<Partition> = client.retrying(&missing).await?.into_iter().collect_btree();
        lost.retain(|it| still.contains(it));
    }
    Ok(lost)
}

/// The findings about requests for offsets that fail.
fn failures(facts: &Facts, offsets: &GroupOffsets) -> Vec<Finding> {
    let mut findings = Vec::new();
    let lines = |failed: &[(Partition, ErrorCode)]| -> Vec<String> {
        failed.iter().map(|((topic, index), code)| format!("{topic}-{index}: {}.", code.name())).collect()
    };
    if let Some(((topic, index), _)) = offsets.failing.first() {
        findings.push(finding(
            "LIST_OFFSETS_FAILS",
            Severity::Problem,
            "The leaders of some of the group's partitions do not return their offsets.",
            lines(&offsets.failing),
            format!("Run `ottla explain partition {}`.", last_argument(&format!("{topic}-{index}"))),
        ));
    }
    if !offsets.unavailable.is_empty() {
        let store =
            if facts.group.group_type == GroupType::Share { SHARE_GROUP_STATE } else { CONSUMER_OFFSETS };
        findings.push(finding(
            "OFFSETS_UNAVAILABLE",
            Severity::Problem,
            "The coordinator cannot return the group's position in some partitions, so members cannot start to read them.",
            lines(&offsets.unavailable),
            format!("Run `ottla explain topic {store}`."),
        ));
    }
    if let Some((topic, _)) = offsets.stateless.first() {
        findings.push(finding(
            "SHARE_STATE_LOST",
            Severity::Problem,
            format!(
                "{SHARE_GROUP_STATE} has lost the group's state, for example in an unclean election, so ShareFetch fails."
            ),
            offsets.stateless.iter().map(|(topic, index)| format!("{topic}-{index} has no share state.")).collect(),
            format!(
                "Stop the members, and choose where they start again with `ottla groups reset-offsets {} --to-earliest {}`. That \
                 delivers acknowledged records again; --to-latest skips the others.",
                option("--topic", topic),
                facts.argument()
            ),
        ));
    }
    findings
}

pub(super) fn findings(facts: &Facts, offsets: &GroupOffsets) -> Vec<Finding> {
    let mut findings = failures(facts, offsets);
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
        let group = facts.argument();
        let (summary, next) = match facts.group.group_type == GroupType::Share {
            true => (
                "Start offsets are outside the log, so the group skips records.",
                "If one is beyond the log, stop the members and move it back with `ottla groups reset-offsets`."
                    .to_owned(),
            ),
            false => (
                "Committed offsets are outside the log, so consumers fall back on auto.offset.reset or fail.",
                format!("Move them into the log with `ottla groups seek {live}--to-current {group}`."),
            ),
        };
        findings.push(finding("OFFSET_OUT_OF_RANGE", Severity::Problem, summary, evidence, next));
    }
    if !offsets.unchecked.is_empty() {
        findings.push(finding(
            "INCOMPLETE",
            Severity::Warning,
            "Some of the group's partitions could not be checked.",
            offsets.unchecked.clone(),
            "Check that these names are valid, and that you may describe the topics.",
        ));
    }
    findings
}

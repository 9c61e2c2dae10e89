//! Gives every subscribed partition a valid offset when a hold begins and when it ends.
//!
//! A consumer that gets a partition back without one applies `auto.offset.reset`, whose default skips to the end of the log. The
//! coordinator knows no log offsets, so its caller takes a [`survey`] to the leaders, and passes their [`Starts`] in with the step.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::Control;
use super::classic::owned_partitions;
use crate::coordinator::group::command::Refusal;
use crate::coordinator::group::config::GroupConfigs;
use crate::coordinator::group::consumer::protocol;
use crate::coordinator::group::mirror::withheld::Withheld;
use crate::coordinator::group::modern::TopicIdPartition;
use crate::coordinator::group::record::GroupRecord;
use crate::coordinator::group::shard::Soft;
use crate::coordinator::group::state::{CommittedOffset, GroupId, Hard};
use crate::coordinator::shard::Cx;
use crate::schema::messages::consumer_start::StartResult;
use crate::schema::messages::control_group::{ControlAction, OffsetWarning};
use crate::types::{ErrorCode, Ms, NodeId, Offset, PartitionIndex, TopicId, TopicName};

/// Bounds the records of one step. Each repeats the group id, which may have 32 KiB.
const RECORDS_BYTES_MAX: usize = 64 << 20;
/// What a record takes at most besides the group id.
const RECORD_BYTES: usize = 350;

/// What the leaders have reported.
pub type Starts = BTreeMap<TopicIdPartition, StartResult>;
/// A client id and a host.
type Client = (Arc<str>, Arc<str>);

/// What a step needs to know from the leaders.
pub struct Survey {
    /// For how long the group has had members, if this coordinator saw the first one join.
    pub active_ms: Option<Ms>,
    pub partitions: Vec<SurveyedPartition>,
}

pub struct SurveyedPartition {
    pub topic: TopicName,
    pub topic_id: TopicId,
    pub index: PartitionIndex,
    pub leader: NodeId,
    pub owner: Option<Client>,
    committed: Option<CommittedOffset>,
}

pub fn survey(
    hard: &Hard,
    soft: &Soft,
    cx: &Cx<'_, GroupConfigs>,
    id: &GroupId,
    action: ControlAction,
) -> Survey {
    let is_needed = match action {
        ControlAction::Hold => !hard.control(id).is_some_and(Control::is_held),
        ControlAction::Seek | ControlAction::Cancel | ControlAction::Resume => hard.is_held(id),
        ControlAction::Check | ControlAction::Wait | ControlAction::Pause => false,
    };
    let mut partitions = if is_needed { subscribed_partitions(hard, soft, cx, id) } else { Vec::new() };
    // Retention may pass a committed offset during a pause.
    partitions.retain(|it| it.committed.is_none() || action == ControlAction::Resume);
    Survey { active_ms: soft.activity.first_join(id).map(|at| cx.monotonic - at), partitions }
}

/// Leaves out the partitions with an offset in an open transaction, which a later record would override.
pub(super) fn subscribed_partitions(
    hard: &Hard,
    soft: &Soft,
    cx: &Cx<'_, GroupConfigs>,
    id: &GroupId,
) -> Vec<SurveyedPartition> {
    let mut partitions = all_subscribed_partitions(hard, soft, cx, id);
    partitions.retain(|it| !hard.has_pending(id, &it.topic, it.index));
    partitions
}

fn all_subscribed_partitions(
    hard: &Hard,
    soft: &Soft,
    cx: &Cx<'_, GroupConfigs>,
    id: &GroupId,
) -> Vec<SurveyedPartition> {
    let topics = cx.cluster.topics();
    let (mut names, mut owners) = (BTreeSet::<TopicName>::new(), BTreeMap::<TopicIdPartition, Client>::new());
    if let Some(group) = hard.consumer(id) {
        names = group.subscribed_topics();
        for (_, member) in group.members() {
            let client = (member.subscription.client_id.clone(), member.subscription.client_host.clone());
            owners.extend(member.held().iter().map(|partition| (partition, client.clone())));
        }
    }
    soft.peek(hard, id, |group| {
        for member in group.into_iter().flat_map(|it| it.members()) {
            let subscription = member.protocols.first().and_then(|it| protocol::subscription(&it.metadata));
            let subscribed = subscription.into_iter().flat_map(|it| it.topics);
            names.extend(subscribed.filter_map(|name| Some(topics.get(&name)?.name.clone())));
            for (name, index) in owned_partitions(member) {
                owners.insert(
                    (topics.id_of(&name), index),
                    (member.client_id.clone(), member.client_host.clone()),
                );
            }
        }
    });
    let mut partitions = Vec::new();
    // The source decides the offsets on the topics that a mirror withholds.
    let withheld = Withheld::by_mirrors(hard, id);
    for topic in
        names.iter().filter_map(|name| topics.get(name)).filter(|it| !withheld.contains(cx.cluster, it.id))
    {
        let is_valid =
            |it: &&CommittedOffset| it.offset >= 0 && (it.topic_id.is_nil() || it.topic_id == topic.id);
        for (index, partition) in topic.iter() {
            partitions.push(SurveyedPartition {
                topic: topic.name.clone(),
                topic_id: topic.id,
                index,
                leader: partition.leader,
                owner: owners.remove(&(topic.id, index)),
                committed: hard.offsets.get(id, &topic.name, index).filter(is_valid).cloned(),
            });
        }
    }
    partitions
}

fn records_max(id: &GroupId) -> usize {
    RECORDS_BYTES_MAX / (id.len() + RECORD_BYTES)
}

/// Rejects a hold while the only offset of a partition is in an open transaction. A stored offset would override it, and without one an
/// abort would leave the partition to `auto.offset.reset`. Clients retry this error.
pub(super) fn check_open_transactions(
    hard: &Hard,
    soft: &Soft,
    cx: &Cx<'_, GroupConfigs>,
    id: &GroupId,
) -> Result<(), Refusal> {
    let partitions = all_subscribed_partitions(hard, soft, cx, id);
    let undecided =
        partitions.iter().find(|it| it.committed.is_none() && hard.has_pending(id, &it.topic, it.index));
    let Some(it) = undecided else { return Ok(()) };
    let message = format!(
        "Cannot pause or seek the group: its only offset for {}-{} is in an open transaction, so it could skip records. Nothing was \
         changed. Try again when the transaction has ended",
        it.topic, it.index
    );
    Err(Refusal::new(ErrorCode::UnstableOffsetCommit, message))
}

/// Rejects a hold unless every partition can get an offset.
pub(super) fn check(id: &GroupId, partitions: &[SurveyedPartition], starts: &Starts) -> Result<(), Refusal> {
    let uncommitted = || partitions.iter().filter(|it| it.committed.is_none());
    let (error, why) = if let Some(it) = uncommitted().find(|it| !starts.contains_key(&it.key())) {
        (ErrorCode::LeaderNotAvailable, format!("{}-{}, whose leader is not available", it.topic, it.index))
    } else if uncommitted().count() > records_max(id) {
        (ErrorCode::InvalidCommitOffsetSize, format!("more than {} partitions", records_max(id)))
    } else {
        return Ok(());
    };
    let message = format!(
        "Cannot pause or seek the group: it has no committed offset for {why}, so it could skip records. Nothing was changed"
    );
    Err(Refusal::new(error, message))
}

/// Appends the offsets that `partitions` need, and returns what the operator must know about them.
pub(super) fn store(
    id: &GroupId,
    partitions: &[SurveyedPartition],
    starts: &Starts,
    now: Ms,
    records: &mut Vec<GroupRecord>,
) -> Vec<OffsetWarning> {
    let mut warnings = Vec::new();
    let needed = partitions.iter().filter_map(|it| Some((it, it.new_offset(starts.get(&it.key()))?)));
    for (it, (offset, warning)) in needed.take(records_max(id)) {
        let offset = Some(CommittedOffset {
            offset,
            leader_epoch: -1,
            metadata: it.committed.as_ref().map(|it| it.metadata.clone()).unwrap_or_default(),
            commit_timestamp: now,
            expire_timestamp: None,
            topic_id: it.topic_id,
            at: -1,
        });
        records.push(GroupRecord::Offset {
            group: id.clone(),
            topic: it.topic.clone(),
            partition: it.index,
            offset,
        });
        warnings.extend(warning.map(|message| OffsetWarning {
            topic: it.topic.to_string(),
            partition: it.index,
            message,
        }));
    }
    if let Some(first) = warnings.first() {
        tracing::warn!(
            "Moved group {id} to the log start offset of {} partitions. {}",
            warnings.len(),
            first.message
        );
    }
    warnings
}

impl SurveyedPartition {
    pub fn key(&self) -> TopicIdPartition {
        (self.topic_id, self.index)
    }

    /// The offset to store, with a warning if records may be repeated or are gone. `None` if the committed offset stands.
    fn new_offset(&self, start: Option<&StartResult>) -> Option<(Offset, Option<String>)> {
        let SurveyedPartition { topic, index, .. } = self;
        // A hold must be able to end without the leader. A partition that lacks an offset by then is usually new.
        let log_start = start.map_or(0, |it| it.log_start_offset);
        let warning = match (&self.committed, start) {
            (Some(committed), _) if committed.offset >= log_start => return None,
            (Some(committed), _) => format!(
                "Offsets {} to {} of {topic}-{index} were deleted before the group consumed them. It continues at offset {log_start}",
                committed.offset,
                log_start - 1
            ),
            (None, Some(it)) if it.client_start_offset >= 0 || it.high_watermark == log_start => {
                return Some((it.client_start_offset.max(log_start), None));
            }
            (None, _) => format!(
                "The group had no committed offset for {topic}-{index}. So that it skips no record, the log start offset {log_start} \
                 was committed. `ottla groups seek` can move it"
            ),
        };
        Some((log_start, Some(warning)))
    }
}

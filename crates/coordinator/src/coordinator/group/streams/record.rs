//! Records of streams groups as the shard sees them, and their form in the log.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::member::{Current, Endpoint, Metadata};
use super::tasks::{Assignment, SubtopologyId, TaskId, Tasks, by_subtopology};
use crate::coordinator::group::classic::MemberId;
use crate::coordinator::group::modern::{MemberEpochs, MemberState};
use crate::coordinator::group::state::GroupId;
use crate::schema::codec::EncodeError;
use crate::schema::groups as wire;
use crate::types::{CollectBTree, Ms, PartitionIndex};

/// A topology as members send it, and as its record has it.
pub use crate::schema::groups::StreamsGroupTopologyValue as Topology;

/// A record of a streams group.
#[derive(Clone, Debug, PartialEq)]
pub struct StreamsRecord {
    /// The group.
    pub group: GroupId,
    /// What it says.
    pub change: Change,
}

/// What a record says; no content is a tombstone.
#[derive(Clone, Debug, PartialEq)]
pub enum Change {
    /// The group's epoch, and what it was made for. Without it the group is gone.
    Epoch(Option<Epoch>),
    /// What the application does.
    Topology(Option<Arc<Topology>>),
    /// Who a member is.
    Member(MemberId, Option<Metadata>),
    /// The epoch of the target, and when it was computed.
    TargetEpoch(Option<(i32, Ms)>),
    /// What a member is to have in the end.
    Target(MemberId, Option<Assignment>),
    /// What a member has.
    Current(MemberId, Option<Current>),
}

/// An epoch of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Epoch {
    /// Its number.
    pub epoch: i32,
    /// The hash of the topics that the topology needs.
    pub metadata_hash: i64,
    /// The epoch of the topology if all its topics were there; -1 if not.
    pub validated_topology: i32,
    /// The settings that assignments depend on.
    pub settings: BTreeMap<String, String>,
    /// For which epochs of the topology a plug-in of Kafka's has kept a description, and has refused to (KIP-1331); -1 for
    /// none. Kept as they were read.
    pub descriptions: [i32; 2],
}

impl Change {
    /// True if it takes something away.
    pub fn is_tombstone(&self) -> bool {
        match self {
            Change::Epoch(value) => value.is_none(),
            Change::Topology(value) => value.is_none(),
            Change::Member(_, value) => value.is_none(),
            Change::TargetEpoch(value) => value.is_none(),
            Change::Target(_, value) => value.is_none(),
            Change::Current(_, value) => value.is_none(),
        }
    }
}

impl StreamsRecord {
    /// Its form in the log, as [`wire::GroupRecord::encode_to`] has it.
    pub(in super::super) fn encode_to(&self, out: &mut Vec<u8>) -> Result<Option<usize>, EncodeError> {
        use wire::GroupRecord as Wire;
        let group_id = self.group.to_string();
        let record = match &self.change {
            Change::Epoch(value) => Wire::StreamsGroupMetadata(
                wire::StreamsGroupMetadataKey { group_id },
                value.as_ref().map(epoch_value),
            ),
            Change::Topology(value) => Wire::StreamsGroupTopology(
                wire::StreamsGroupTopologyKey { group_id },
                value.as_ref().map(|topology| (**topology).clone()),
            ),
            Change::Member(member, value) => Wire::StreamsGroupMemberMetadata(
                wire::StreamsGroupMemberMetadataKey { group_id, member_id: member.to_string() },
                value.as_ref().map(member_value),
            ),
            Change::TargetEpoch(value) => Wire::StreamsGroupTargetAssignmentMetadata(
                wire::StreamsGroupTargetAssignmentMetadataKey { group_id },
                value.map(|(assignment_epoch, assignment_timestamp)| {
                    wire::StreamsGroupTargetAssignmentMetadataValue { assignment_epoch, assignment_timestamp }
                }),
            ),
            Change::Target(member, value) => Wire::StreamsGroupTargetAssignmentMember(
                wire::StreamsGroupTargetAssignmentMemberKey { group_id, member_id: member.to_string() },
                value.as_ref().map(|of| wire::StreamsGroupTargetAssignmentMemberValue {
                    active_tasks: target_tasks(&of.active),
                    standby_tasks: target_tasks(&of.standby),
                    warmup_tasks: target_tasks(&of.warmup),
                }),
            ),
            Change::Current(member, value) => Wire::StreamsGroupCurrentMemberAssignment(
                wire::StreamsGroupCurrentMemberAssignmentKey { group_id, member_id: member.to_string() },
                value.as_ref().map(current_value),
            ),
        };
        record.encode_to(out)
    }

    /// The reverse; `None` for records of other groups.
    pub(in super::super) fn decode(record: wire::GroupRecord) -> Option<StreamsRecord> {
        use wire::GroupRecord as Wire;
        let (group, change) = match record {
            Wire::StreamsGroupMetadata(key, value) => (key.group_id, Change::Epoch(value.map(epoch_of))),
            Wire::StreamsGroupTopology(key, value) => (key.group_id, Change::Topology(value.map(Arc::new))),
            Wire::StreamsGroupMemberMetadata(key, value) => {
                (key.group_id, Change::Member(key.member_id.into(), value.map(member_of)))
            }
            Wire::StreamsGroupTargetAssignmentMetadata(key, value) => {
                let value = value.map(|v| (v.assignment_epoch, v.assignment_timestamp));
                (key.group_id, Change::TargetEpoch(value))
            }
            Wire::StreamsGroupTargetAssignmentMember(key, value) => {
                let tasks = |of: &[wire::TaskIds]| -> Tasks {
                    of.iter().flat_map(|of| each(&of.subtopology_id, &of.partitions)).collect_btree()
                };
                let target = value.map(|v| Assignment {
                    active: tasks(&v.active_tasks),
                    standby: tasks(&v.standby_tasks),
                    warmup: tasks(&v.warmup_tasks),
                });
                (key.group_id, Change::Target(key.member_id.into(), target))
            }
            Wire::StreamsGroupCurrentMemberAssignment(key, value) => {
                (key.group_id, Change::Current(key.member_id.into(), value.map(current_of)))
            }
            _ => return None,
        };
        Some(StreamsRecord { group: group.into(), change })
    }
}

fn epoch_value(of: &Epoch) -> wire::StreamsGroupMetadataValue {
    let setting = |(key, value): (&String, &String)| wire::LastAssignmentConfig {
        key: key.clone(),
        value: value.clone(),
    };
    let [stored_description_topology_epoch, failed_description_topology_epoch] = of.descriptions;
    wire::StreamsGroupMetadataValue {
        epoch: of.epoch,
        metadata_hash: of.metadata_hash,
        validated_topology_epoch: of.validated_topology,
        last_assignment_configs: Some(of.settings.iter().map(setting).collect()),
        stored_description_topology_epoch,
        failed_description_topology_epoch,
    }
}

fn epoch_of(value: wire::StreamsGroupMetadataValue) -> Epoch {
    let settings = value.last_assignment_configs.unwrap_or_default();
    Epoch {
        epoch: value.epoch,
        metadata_hash: value.metadata_hash,
        validated_topology: value.validated_topology_epoch,
        settings: settings.into_iter().map(|setting| (setting.key, setting.value)).collect_btree(),
        descriptions: [value.stored_description_topology_epoch, value.failed_description_topology_epoch],
    }
}

fn member_value(of: &Metadata) -> wire::StreamsGroupMemberMetadataValue {
    let text = |of: Option<&Arc<str>>| of.map(|text| text.to_string());
    let tag = |(key, value): (&Arc<str>, &Arc<str>)| wire::KeyValue {
        key: key.to_string(),
        value: value.to_string(),
    };
    wire::StreamsGroupMemberMetadataValue {
        instance_id: text(of.instance_id.as_ref()),
        rack_id: text(of.rack_id.as_ref()),
        client_id: of.client_id.to_string(),
        client_host: of.client_host.to_string(),
        rebalance_timeout_ms: of.rebalance_timeout_ms,
        topology_epoch: of.topology_epoch,
        process_id: of.process_id.to_string(),
        user_endpoint: of
            .endpoint
            .as_ref()
            .map(|of| wire::Endpoint { host: of.host.to_string(), port: of.port }),
        client_tags: of.tags.iter().map(tag).collect(),
    }
}

fn member_of(value: wire::StreamsGroupMemberMetadataValue) -> Metadata {
    Metadata {
        instance_id: value.instance_id.map(Arc::from),
        rack_id: value.rack_id.map(Arc::from),
        client_id: value.client_id.into(),
        client_host: value.client_host.into(),
        rebalance_timeout_ms: value.rebalance_timeout_ms,
        topology_epoch: value.topology_epoch,
        process_id: value.process_id.into(),
        endpoint: value.user_endpoint.map(|of| Endpoint { host: of.host.into(), port: of.port }),
        tags: value.client_tags.into_iter().map(|tag| (tag.key.into(), tag.value.into())).collect_btree(),
    }
}

fn target_tasks(of: &Tasks) -> Vec<wire::TaskIds> {
    let run =
        |(id, partitions): (&SubtopologyId, _)| wire::TaskIds { subtopology_id: id.to_string(), partitions };
    by_subtopology(of).into_iter().map(run).collect()
}

fn current_value(of: &Current) -> wire::StreamsGroupCurrentMemberAssignmentValue {
    use wire::StreamsGroupCurrentMemberAssignmentTaskIds as TaskIds;
    let plain = |tasks: &Tasks| -> Vec<TaskIds> {
        let run = |(id, partitions): (&SubtopologyId, _)| TaskIds {
            subtopology_id: id.to_string(),
            partitions,
            ..TaskIds::default()
        };
        by_subtopology(tasks).into_iter().map(run).collect()
    };
    let since = |id: &SubtopologyId, partition: PartitionIndex| of.since(&(Arc::clone(id), partition));
    let active = |tasks: &Tasks| -> Vec<TaskIds> {
        let run = |(id, partitions): (&SubtopologyId, Vec<PartitionIndex>)| TaskIds {
            subtopology_id: id.to_string(),
            assignment_epochs: Some(partitions.iter().map(|&p| since(id, p).unwrap_or(0)).collect()),
            partitions,
        };
        by_subtopology(tasks).into_iter().map(run).collect()
    };
    wire::StreamsGroupCurrentMemberAssignmentValue {
        member_epoch: of.epochs.current,
        previous_member_epoch: of.epochs.previous,
        state: state_value(of.state),
        active_tasks: active(&of.assigned.active),
        standby_tasks: plain(&of.assigned.standby),
        warmup_tasks: plain(&of.assigned.warmup),
        active_tasks_pending_revocation: active(&of.revoking.active),
        standby_tasks_pending_revocation: plain(&of.revoking.standby),
        warmup_tasks_pending_revocation: plain(&of.revoking.warmup),
    }
}

fn current_of(value: wire::StreamsGroupCurrentMemberAssignmentValue) -> Current {
    use wire::StreamsGroupCurrentMemberAssignmentTaskIds as TaskIds;
    let tasks = |of: &[TaskIds]| -> Tasks {
        of.iter().flat_map(|of| each(&of.subtopology_id, &of.partitions)).collect_btree()
    };
    let mut since = BTreeMap::new();
    for of in value.active_tasks.iter().chain(&value.active_tasks_pending_revocation) {
        let epochs = of.assignment_epochs.as_deref().unwrap_or_default();
        // Kafka before 4.3 wrote none: then everything counts as given in the member's epoch.
        let all = each(&of.subtopology_id, &of.partitions).enumerate();
        since.extend(all.map(|(at, task)| (task, epochs.get(at).copied().unwrap_or(value.member_epoch))));
    }
    Current {
        epochs: MemberEpochs { current: value.member_epoch, previous: value.previous_member_epoch },
        state: state_of(value.state),
        assigned: Assignment {
            active: tasks(&value.active_tasks),
            standby: tasks(&value.standby_tasks),
            warmup: tasks(&value.warmup_tasks),
        },
        revoking: Assignment {
            active: tasks(&value.active_tasks_pending_revocation),
            standby: tasks(&value.standby_tasks_pending_revocation),
            warmup: tasks(&value.warmup_tasks_pending_revocation),
        },
        active_since: since,
    }
}

/// Numbers of the states, which are not those of consumer groups.
const STATES: [(MemberState, i8); 4] = [
    (MemberState::Stable, 1),
    (MemberState::UnrevokedPartitions, 2),
    (MemberState::UnreleasedPartitions, 3),
    (MemberState::Unknown, 127),
];

fn state_value(of: MemberState) -> i8 {
    STATES.iter().find(|(state, _)| *state == of).map_or(127, |(_, number)| *number)
}

fn state_of(value: i8) -> MemberState {
    STATES.iter().find(|(_, number)| *number == value).map_or(MemberState::Unknown, |(state, _)| *state)
}

fn each<'a>(subtopology: &str, partitions: &'a [PartitionIndex]) -> impl Iterator<Item = TaskId> + use<'a> {
    let subtopology: SubtopologyId = subtopology.into();
    partitions.iter().map(move |&partition| (Arc::clone(&subtopology), partition))
}

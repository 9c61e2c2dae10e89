//! What makes a streams group, or a member of one, be forgotten.

use super::record::{Change, StreamsRecord};
use super::state::StreamsGroup;
use crate::coordinator::group::classic::MemberId;
use crate::coordinator::group::record::GroupRecord;
use crate::coordinator::group::state::GroupId;

/// A record of `group`.
pub(super) fn record(group: &GroupId, change: Change) -> GroupRecord {
    GroupRecord::Streams(StreamsRecord { group: group.clone(), change })
}

/// Tombstones for a member, in an order in which a part of them leaves nothing that contradicts itself.
pub(super) fn forget_member(member: &MemberId) -> [Change; 3] {
    [
        Change::Current(member.clone(), None),
        Change::Target(member.clone(), None),
        Change::Member(member.clone(), None),
    ]
}

/// Tombstones for a group with all its members; the group's own comes last.
pub(in super::super) fn forget_group(id: &GroupId, group: &StreamsGroup, records: &mut Vec<GroupRecord>) {
    let members = group.members().keys().flat_map(forget_member);
    let own = [Change::TargetEpoch(None), Change::Topology(None), Change::Epoch(None)];
    records.extend(members.chain(own).map(|change| record(id, change)));
}

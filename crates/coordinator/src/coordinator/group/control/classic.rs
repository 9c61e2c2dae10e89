//! Holds a classic group, whose leader assigns: the coordinator removes the partitions from the leader's assignment.

use std::collections::BTreeSet;

use bytes::{BufMut as _, Bytes, BytesMut};

use crate::coordinator::group::classic::{ClassicGroup, Member};
use crate::coordinator::group::command::Sync;
use crate::coordinator::group::consumer::protocol::{self, decode_assignment};
use crate::coordinator::group::mirror::withheld::Withheld;
use crate::coordinator::group::record::GroupRecord;
use crate::coordinator::group::state::Hard;
use crate::metadata::MetadataImage;
use crate::types::{CollectBTree, PartitionIndex};

type NamedPartitions = BTreeSet<(String, PartitionIndex)>;

/// Removes the withheld topics from the leader's assignments. Java clients fail on zero bytes, so each is encoded in full.
pub(in super::super) fn withhold_partitions(
    sync: &mut Sync,
    group: &ClassicGroup,
    image: &MetadataImage,
    withheld: &Withheld,
) {
    if withheld.is_nothing() || (matches!(withheld, Withheld::Copies { .. }) && !group.is_of_consumers()) {
        return;
    }
    for (_, bytes) in &mut sync.assignments {
        let (version, mut assignment) = decode_assignment(bytes).unwrap_or_default();
        assignment.assigned_partitions.retain(|it| !withheld.contains_name(image, &it.topic));
        let mut encoded = BytesMut::new();
        encoded.put_i16(version);
        *bytes =
            assignment.encode(&mut encoded, version).map_or_else(|_| Bytes::new(), |()| encoded.freeze());
    }
}

/// Stores the generations of held groups without a leader, which makes any ottla release rebalance them after a failover. Otherwise
/// the empty assignment would outlive a hold that ended just before the failover.
pub(in super::super) fn mark_held_generations(hard: &Hard, records: &mut [GroupRecord]) {
    for record in records {
        if let GroupRecord::Group { group, metadata: Some(metadata) } = record
            && hard.is_held(group)
        {
            metadata.leader = None;
        }
    }
}

fn assigned_partitions(member: &Member) -> NamedPartitions {
    let topics = decode_assignment(&member.assignment).into_iter().flat_map(|it| it.1.assigned_partitions);
    topics
        .flat_map(|it| it.partitions.into_iter().map(move |index| (it.topic.clone(), index)))
        .collect_btree()
}

/// The partitions that a cooperative member kept when it last joined (KIP-429).
fn claimed_partitions(member: &Member) -> NamedPartitions {
    let subscription = member.protocols.first().and_then(|it| protocol::subscription(&it.metadata));
    let topics = subscription.into_iter().flat_map(|it| it.owned_partitions);
    topics
        .flat_map(|it| it.partitions.into_iter().map(move |index| (it.topic.clone(), index)))
        .collect_btree()
}

/// The partitions that a member may be consuming. A cooperative member revokes after its SyncGroup, and confirms that by rejoining.
pub(super) fn owned_partitions(member: &Member) -> NamedPartitions {
    let mut owned = assigned_partitions(member);
    owned.append(&mut claimed_partitions(member));
    owned
}

/// True if the last assignment took partitions from a cooperative member.
pub(in super::super) fn is_revoking(member: &Member) -> bool {
    let claimed = claimed_partitions(member);
    !claimed.is_empty() && !claimed.is_subset(&assigned_partitions(member))
}

//! Descriptions of topologies, for those who want to see them drawn (KIP-1331).
//!
//! Members are asked for one per epoch of the topology. It is kept as long as the coordinator lives and somebody is in the
//! group, and asked for again after that.

use bytes::Bytes;

use super::live::Live;
use super::state::StreamsGroup;
use super::turn::Lives;
use crate::coordinator::group::classic::MemberId;
use crate::coordinator::group::command::Refusal;
use crate::coordinator::group::modern::members;
use crate::coordinator::group::state::GroupId;
use crate::types::{ErrorCode, Ms};

/// The largest description.
pub const BYTES_MAX: usize = 1 << 20;
/// All descriptions that a shard keeps together.
const ALL_BYTES_MAX: usize = 64 << 20;
/// How long after somebody was asked for a description somebody is asked again.
const ASK_AGAIN_MS: Ms = 30_000;

/// A member describes what the application does.
#[derive(Clone, Debug)]
pub struct Described {
    /// The group.
    pub group: GroupId,
    /// The member.
    pub member: MemberId,
    /// The epoch of the topology.
    pub topology_epoch: i32,
    /// The description, which the coordinator does not look into; at most [`BYTES_MAX`].
    pub description: Bytes,
}

/// What is known of a group's description.
#[derive(Clone, Debug, Default)]
pub struct Known {
    /// The description, and the topology's epoch that it is of.
    description: Option<(i32, Bytes)>,
    /// When somebody was asked for one last.
    asked_at: Option<Ms>,
}

impl Known {
    /// The description of a topology.
    pub fn of(&self, topology_epoch: i32) -> Option<&Bytes> {
        self.description.as_ref().filter(|(epoch, _)| *epoch == topology_epoch).map(|(_, bytes)| bytes)
    }

    /// True if a member that runs the topology is to describe it. Then nobody else is asked for a while.
    pub(super) fn ask(&mut self, topology_epoch: i32, monotonic: Ms) -> bool {
        let was_asked = self.asked_at.is_some_and(|at| monotonic - at < ASK_AGAIN_MS);
        let asks = self.of(topology_epoch).is_none() && !was_asked;
        if asks {
            self.asked_at = Some(monotonic);
        }
        asks
    }
}

/// Keeps a description.
///
/// # Errors
///
/// Kafka's, in its words.
pub(super) fn keep(group: &StreamsGroup, live: &mut Lives, said: Described) -> Result<(), Refusal> {
    let Described { group: id, member, topology_epoch, description } = said;
    if !group.members().contains_key(&member) {
        return Err(members::unknown(&id, &member));
    }
    let current = group.topology.as_ref().map_or(-1, |topology| topology.epoch);
    if topology_epoch != current {
        let why = format!(
            "Topology epoch {topology_epoch} does not match the group's current topology epoch {current}."
        );
        return Err(Refusal::new(ErrorCode::InvalidRequest, why));
    }
    let size =
        |(_, live): (&GroupId, &Live)| live.description.description.as_ref().map_or(0, |(_, of)| of.len());
    let others: usize = live.iter().filter(|(other, _)| **other != id).map(size).sum();
    if others + description.len() > ALL_BYTES_MAX {
        let why = "There is no room for another description.";
        return Err(Refusal::new(ErrorCode::StreamsTopologyDescriptionUpdateFailed, why));
    }
    live.entry(id).or_default().description.description = Some((topology_epoch, description));
    Ok(())
}

//! Compares a voter's vote, log and [`super::markers`] at start-up, to find what it has lost while it was stopped.

use std::io;
use std::path::Path;

use super::log::MetadataLog;
use super::markers::{SYNCED_OFFSET, VOTED_EPOCH};
use super::types::{RaftId, Vote, term_of};
use super::{quorum_state, snapshot};
use crate::env::Disk;
use crate::types::{Bug, LeaderEpoch, NodeId};

/// What a voter has lost. [`super::recovery`] keeps it from voting on either.
#[derive(Default)]
pub(super) struct LostState {
    /// The controller may have voted in a later epoch than any file shows.
    pub(super) is_vote_unknown: bool,
    /// Describes the synced records that the log lacks.
    pub(super) missing_records: Option<String>,
}

/// Describes the loss if the log ends before the offset that it was synced up to.
pub(super) fn missing_records(disk: &dyn Disk, dir: &Path, log: &MetadataLog) -> io::Result<Option<String>> {
    let end = log.contents.end_offset().unsigned_abs();
    Ok(SYNCED_OFFSET.read(disk, dir)?.filter(|synced| *synced > end).map(|synced| {
        format!(
            "ends at offset {end}, but was synced up to offset {synced}: {} is missing, truncated or an older copy",
            log.describe_tail()
        )
    }))
}

impl LostState {
    /// Checks the files in `dir`, and raises `vote` to the highest epoch among them. Changes no file. Blocks.
    pub(super) fn find(
        disk: &dyn Disk,
        dir: &Path,
        log: &MetadataLog,
        me: NodeId,
        vote: &mut Option<Vote>,
    ) -> io::Result<LostState> {
        let mut lost = LostState::default();
        let in_snapshots =
            snapshot::list(disk, dir)?.into_iter().filter_map(|id| u64::try_from(id.epoch).ok());
        let logged =
            in_snapshots.chain(log.contents.last_log_id().map(|last| term_of(&last))).max().unwrap_or(0);
        let voted =
            VOTED_EPOCH.read(disk, dir)?.filter(|epoch| LeaderEpoch::try_from(*epoch).is_ok()).unwrap_or(0);
        let epoch = logged.max(voted);
        if vote.map_or(0, |vote| vote.leader_id.term) < epoch && !Bug::ForgetsVote.is_planted() {
            let path = dir.join(quorum_state::FILE_NAME);
            tracing::warn!("{} is missing or outdated. Continuing from epoch {epoch}", path.display());
            // A vote for itself keeps this controller from voting twice in that epoch.
            *vote = Some(Vote::new(epoch, RaftId(me)));
            lost.is_vote_unknown = voted < logged;
        }
        if let Some(what) = missing_records(disk, dir, log)? {
            tracing::warn!("The metadata log {what}");
            lost.missing_records = Some(format!("the metadata log {what}"));
        }
        Ok(lost)
    }
}

//! Opening a log, after an orderly stop and after any other.
//!
//! After an orderly stop nothing is read but the directory's names, the epochs, the newest producer snapshot
//! and the end of the last segment, and that only when the log is first used. After any other stop the log is
//! walked from its recovery point on: below it everything was synced, above it anything may be missing.
//!
//! What recovery finds above the recovery point may be in the system's memory only. The log is used all the same and counts as
//! durable up to the recovery point until it is synced, as if the process had gone on; only where something was cut off it is
//! synced first, so that nothing comes back behind what is appended next. Where an fsync may have failed, it is rewritten so that the
//! next fsync covers it ([`rewrite`]).
//!
//! Below the recovery point and the directory's synced offset of the log nothing may be missing: a log that ends before either is corrupt,
//! not short. The synced offset comes from the last sync and from the journal, and only after a power loss can it lag, by up to a second.
//!
//! # Rooms
//!
//! In the order in which a log passes through them: `left_overs` (which files are there, and which are in the way), `tail` (where the
//! log ends), `producers` (what is known of them there). `chunks` is how the last two read.

pub(super) mod chunks;
mod left_overs;
pub(super) mod max_timestamps;
mod number_pairs;
mod outdated_epochs;
pub(super) mod producers;
pub(super) mod rewrite;
pub(super) mod saved;
pub(super) mod tail;
pub(super) mod truncated;
pub(super) mod txn_index_sizes;

use super::checkpoint::{malformed, read_text};
use super::fault::{StorageError, unless_full};
use super::files::{Files, LOG, SNAPSHOT};
use super::leader_epochs::LeaderEpochs;
use super::log::{LEADER_EPOCHS, Log, files};
use super::segment::Segment;
use super::segments::Segments;
use crate::env::disk::OpenMode;
use crate::types::Offset;
use rewrite::rewrite_file;
use tail::Walked;

/// Opens the log. `clean` says that the last stop was orderly, so that the log must end where its marks say.
pub(super) fn load(log: &mut Log, clean: bool) -> Result<(), StorageError> {
    let (recovery_point, synced_end) = (log.synced, log.dir.synced_end(&log.tp));
    let durable_end = recovery_point.max(synced_end.offset);
    let mut segments = left_overs::clear(log)?;
    txn_index_sizes::remove_corrupt_indexes(files!(log))?;
    max_timestamps::load(files!(log), &mut segments)?;
    log.epochs = read_epochs(files!(log))?;
    log.was_truncated = truncated::is_marked(files!(log));
    let first_base = segments.first().map(|s| s.base);
    if let Some(base) = first_base.filter(|&base| base > log.start) {
        // The missing segments of a tiered log were offloaded. Those of any other log were deleted.
        log.remote_from = log.is_tiered.then_some(log.start);
        log.start = base;
    }
    let stored_epoch = log.epochs.latest().map(|latest| latest.epoch);
    let mut walked = Walked::NONE;
    if clean {
        let files = files!(log);
        log.end = match segments.last_mut() {
            // What was deleted before it was durable may be lost, so that the log begins behind its records.
            Some(last) => last.next_offset(files, log.config.index_interval_bytes)?.max(log.start),
            None => log.start,
        };
        if let Some(last) = segments.last_mut().filter(|_| (1..log.end).contains(&recovery_point)) {
            check_last_offset(files, last, recovery_point, log.config.index_interval_bytes)?;
        }
        log.segments = Segments::from_ordered(segments);
    } else {
        walked = tail::recover(log, segments, recovery_point, durable_end)?;
    }
    if log.end < durable_end || synced_end.is_unknown {
        let why = match log.end < durable_end {
            true => format!("the log ends at {}, but was durable up to {durable_end}", log.end),
            false => format!(
                "the log ends at {}, and the journal has lost frames that may have had later records",
                log.end
            ),
        };
        return Err(StorageError::Corrupt { path: log.path.to_path_buf(), position: 0, why });
    }
    if clean && log.end != recovery_point && recovery_point > 0 {
        tracing::warn!(
            "The log of {} ends at offset {}, beyond its recovery point {recovery_point}, although the shutdown was clean",
            log.tp,
            log.end
        );
    }
    match stored_epoch {
        Some(epoch) => outdated_epochs::complete(log, epoch, recovery_point)?,
        None if log.end > log.start => rebuild_epochs(log)?,
        None => {}
    }
    log.epochs_dirty |= log.epochs.truncate_from_end(log.end);
    log.epochs_dirty |= log.epochs.truncate_from_start(log.log_start_offset());
    log.synced = if clean { log.end } else { log.synced.min(log.end) };
    log.loaded = true;
    producers::replay(log, &walked)?;
    if !clean {
        log.end = log.end.max(log.start);
        // What was found above the recovery point counts as durable only when it is; also what the next start will go by
        // once the recovery point has passed it, or the segments before it are removed.
        let files = files!(log);
        // Segments below the log start offset are among them: they are looked at until they are removed.
        let first = log.segments.floor(recovery_point);
        let active = log.segments.active().map(|active| active.base);
        log.segments.iter_mut().for_each(Segment::note_early_max);
        let stored = max_timestamps::store(files, &mut log.segments);
        let has_max_timestamps = stored.is_ok();
        unless_full(stored)?;
        for segment in log.segments.iter_mut().skip(first) {
            segment.unsynced = true;
            segment.aborted.distrust();
            let file = segment.file(files)?;
            // Indexes are synced when a segment or the log is closed, and that sync may have failed.
            if !file.is_intact() || file.was_sync_interrupted() || Some(segment.base) != active {
                segment.index_files().iter().try_for_each(|index| rewrite_file(files, &**index))?;
            }
            match segment.write_out_indexes(files) {
                Ok(()) if has_max_timestamps => file.mark_intact(),
                // The mark stays as it is. A new one would make the next start trust files that a power loss has shortened.
                written => unless_full(written)?,
            }
            log.also_sync.extend(segment.index_files());
        }
        for at in files.list(SNAPSHOT)?.into_iter().filter(|&at| at >= recovery_point) {
            let snapshot = files.open(at, SNAPSHOT, OpenMode::Write)?;
            // Once retention has deleted the segments before it, this is the only record of their producers.
            if log.segments.get(log.segments.floor(at)).is_some_and(|segment| segment.base == at) {
                rewrite_file(files, &*snapshot)?;
            }
            log.also_sync.push(snapshot);
        }
        log.distrust_names()?;
        // Whoever cuts something off must see to it that it does not come back behind what is appended next. Where nothing was
        // cut the log is as it was before the kill, and is synced like one that is written to, while it is in use.
        if walked.is_shorter {
            match log.sync_now() {
                // Only for the leader epochs, which the records have too. Any other file would have put the log out of use.
                Err(error) if error.is_full() && !log.is_offline() => {}
                synced => synced?,
            }
        }
    } else if let Some(active) = log.segments.active() {
        active.file(files!(log))?.mark_intact();
    }
    Ok(())
}

/// Detects a corrupt base offset in the last batch of a log that ended at `end` when it was closed. No CRC covers that field, and no
/// later batch contradicts it.
fn check_last_offset(
    files: Files<'_>,
    last: &mut Segment,
    end: Offset,
    interval: u32,
) -> Result<(), StorageError> {
    let Some(batch) = last.find(files, end, interval)? else { return Ok(()) };
    let expected = last.end_before(files, end, interval)?;
    let is_last = batch.position + batch.bytes == last.size;
    if is_last && expected + (batch.last_offset + 1 - batch.base_offset) == end {
        let why = format!("the last batch has base offset {} instead of {expected}", batch.base_offset);
        let (path, position) = (files.path(last.base, LOG), u64::from(batch.position));
        return Err(StorageError::Corrupt { path, position, why });
    }
    Ok(())
}

/// The epochs on disk. None if the file is absent or cannot be read as such: they are then taken from the
/// log.
pub(super) fn read_epochs(files: Files<'_>) -> Result<LeaderEpochs, StorageError> {
    let path = files.dir.join(LEADER_EPOCHS);
    let read = read_text(files.disk, &path).and_then(|text| match text {
        Some(text) => LeaderEpochs::from_text(&text).map_err(|why| malformed(&path, why)),
        None => Ok(LeaderEpochs::new()),
    });
    match read {
        Err(StorageError::Corrupt { why, .. }) => {
            tracing::warn!("Rebuilding the leader epoch checkpoint {} from the log: {why}", path.display());
            Ok(LeaderEpochs::new())
        }
        read => read,
    }
}

fn rebuild_epochs(log: &mut Log) -> Result<(), StorageError> {
    let files = files!(log);
    for segment in log.segments.iter_mut() {
        let base = segment.base;
        let mut walk = segment.walk(files, 0)?;
        while let Some(batch) = walk.next(files, base)? {
            if batch.leader_epoch >= 0 {
                log.epochs_dirty |= log.epochs.assign(batch.leader_epoch, batch.base_offset);
            }
        }
    }
    Ok(())
}

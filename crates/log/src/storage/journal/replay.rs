//! Writes the entries of a journal back into their segments after a crash, syncs those, and removes the journal.
//!
//! Replay runs before any log is opened and can be repeated after a crash of its own. It writes an entry even if the segment seems to
//! have it: after a failed fsync the page cache holds bytes that the disk lacks.

use std::collections::{BTreeMap, BTreeSet};
use std::io::IoSlice;
use std::path::{Path, PathBuf};

use super::format::{Change, Placement, entries};
use super::scan::{Found, JournalFiles};
use super::writer;
use crate::env::disk::read_exact_at;
use crate::env::{Disk, File};
use crate::storage::checkpoint::{Offsets, PARTITION_METADATA, read_partition_metadata};
use crate::storage::dir::{LogDir, UnsyncedSegments};
use crate::storage::fault::{At, StorageError};
use crate::storage::files::{Files, LOG};
use crate::storage::recovery::truncated;
use crate::types::{FastMap, Offset, Threshold, TopicId, TopicPartition};

/// Consecutive entries of a log are collected and written together, up to this many bytes for all logs.
const COLLECTED_BYTES_MAX: usize = 8 << 20;

/// True if `dir` has journal files.
pub(in crate::storage) fn has_journal(dir: &LogDir) -> bool {
    has_journal_files(&**dir.disk(), dir.path())
}

/// A journal file that `dir` lacks, or that is empty.
pub(in crate::storage) fn missing_file(dir: &LogDir) -> Option<PathBuf> {
    let paths = [0, 1].map(|generation| writer::path_of(dir.path(), generation));
    paths.into_iter().find(|path| !dir.disk().metadata(path).is_ok_and(|file| file.len > 0))
}

/// [`has_journal`] for a directory that is not locked.
pub(in crate::storage) fn has_journal_files(disk: &dyn Disk, dir: &Path) -> bool {
    [0, 1].into_iter().any(|generation| disk.exists(&writer::path_of(dir, generation)))
}

/// Replays and removes the journal of `dir`, if it has one. `recovery_points` are those of its checkpoint files. Blocks.
pub(in crate::storage) fn replay(dir: &LogDir, recovery_points: &Offsets) -> Result<(), StorageError> {
    let files = JournalFiles::open(&**dir.disk(), dir.path())?;
    let survey = Survey::of(&files)?;
    files.release_reserve()?;
    survey.mark_suspects(dir)?;
    let mut restorer = Restorer { dir, logs: BTreeMap::new(), collected: 0, segments: BTreeMap::new() };
    let mut number = 0;
    let newest = files.scan(|found| {
        let Found::Frame(frame) = found else { return Ok(()) };
        for (tp, change) in entries(frame) {
            number += 1;
            if let Change::Append(at, bytes) = change
                && at.end > recovery_points.get(&tp).copied().unwrap_or(0)
                && !survey.is_revoked(&tp, at.segment, number)
            {
                restorer.add(tp, at, bytes)?;
            }
        }
        Ok(())
    })?;
    restorer.flush()?;
    if !restorer.segments.is_empty() {
        let (segments, path) = (restorer.segments.len(), dir.path().display());
        tracing::info!("Replayed the journal of {path} into {segments} segments");
        dir.sync_segments(&restorer.segments)?;
    }
    drop(restorer);
    drop(files);
    writer::remove(&**dir.disk(), dir.path(), newest.unwrap_or(0))
}

/// What must be known of the whole journal before an entry is replayed.
#[derive(Default)]
struct Survey {
    /// The number of each revoking entry, and the base offset that it revokes segments below.
    revocations: FastMap<TopicPartition, Vec<(u64, Offset)>>,
    /// The logs that an invalid frame names.
    suspects: BTreeSet<TopicPartition>,
    has_gap: bool,
}

impl Survey {
    fn of(files: &JournalFiles) -> Result<Survey, StorageError> {
        let (mut survey, mut number) = (Survey::default(), 0);
        files.scan(|found| {
            match found {
                Found::Frame(frame) => {
                    for (tp, change) in entries(frame) {
                        number += 1;
                        if let Change::Revoke(below) = change {
                            survey.revocations.entry(tp).or_default().push((number, below));
                        }
                    }
                }
                Found::Invalid(frame) => survey.suspects.extend(entries(frame).map(|(tp, _)| tp)),
                // The missing frame may instead have been acknowledged and corrupted. Its logs are unknown, and a log that has revoked
                // entries may have synced other records in their place.
                Found::Overtaking(frame) => {
                    if !std::mem::replace(&mut survey.has_gap, true) {
                        tracing::warn!(
                            "A journal ends with commits that reached the disk out of order; each log in its directory compares its \
                             end with the other replicas before it leads"
                        );
                    }
                    for (tp, change) in entries(frame) {
                        if let Change::Revoke(below) = change {
                            survey.revocations.entry(tp).or_default().push((u64::MAX, below));
                        }
                    }
                }
                Found::Gap(path, position) => {
                    tracing::error!(
                        "The journal {} is corrupt before byte {position}. Logs in this directory may \
                         lack acknowledged records; each compares its end with the other replicas before it leads",
                        path.display()
                    );
                    survey.has_gap = true;
                }
            }
            Ok(())
        })?;
        Ok(survey)
    }

    fn is_revoked(&self, tp: &TopicPartition, segment: Offset, number: u64) -> bool {
        let mut later =
            self.revocations.get(tp).into_iter().flatten().rev().take_while(|(at, _)| *at > number);
        later.any(|&(_, below)| segment < below)
    }

    /// Marks the logs that may have lost entries as recovery marks a log with a torn tail. A corrupt last frame looks like a torn one.
    fn mark_suspects(&self, dir: &LogDir) -> Result<(), StorageError> {
        let disk = &**dir.disk();
        let names: Vec<String> = if self.has_gap {
            let listed = disk.list(dir.path()).at(dir.path())?.into_iter();
            listed
                .map(|entry| entry.name)
                .filter(|name| crate::storage::manager::is_log_dir_name(name))
                .collect()
        } else {
            self.suspects.iter().map(TopicPartition::to_string).collect()
        };
        let logs = names.iter().map(|name| dir.path().join(name));
        logs.filter(|log| disk.exists(&log.join(PARTITION_METADATA)))
            .try_for_each(|log| truncated::mark(Files::new(disk, &log), &mut false))
    }
}

/// Bytes that belong at a position of a segment.
struct Run {
    segment: Offset,
    position: u64,
    bytes: Vec<u8>,
}

struct RestoredLog {
    owner: Owner,
    run: Option<Run>,
}

/// What a log's directory says about its topic.
#[derive(Clone, Copy)]
enum Owner {
    /// The directory is missing. A log with entries had a durable directory, so it was deleted or has moved.
    Gone,
    Topic(TopicId),
    /// The id is corrupt or missing. The records are needed once it has been repaired.
    Unreadable,
}

struct Restorer<'a> {
    dir: &'a LogDir,
    logs: BTreeMap<TopicPartition, RestoredLog>,
    collected: usize,
    /// The segments that were written to.
    segments: UnsyncedSegments,
}

impl Restorer<'_> {
    fn add(&mut self, tp: TopicPartition, at: Placement, bytes: &[u8]) -> Result<(), StorageError> {
        use std::collections::btree_map::Entry;
        let log = match self.logs.entry(tp.clone()) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                new.insert(RestoredLog { owner: owner_of(self.dir, &self.dir.path_of(&tp))?, run: None })
            }
        };
        match log.owner {
            Owner::Gone => return Ok(()),
            Owner::Topic(id) if id != at.topic_id => return Ok(()),
            Owner::Topic(_) | Owner::Unreadable => {}
        }
        let position = u64::from(at.position);
        let ends_before =
            |run: &mut Run| (run.segment, run.position + run.bytes.len() as u64) != (at.segment, position);
        if let Some(run) = log.run.take_if(ends_before) {
            write(self.dir, &tp, &run, &mut self.segments)?;
        }
        let run = log.run.get_or_insert_with(|| Run { segment: at.segment, position, bytes: Vec::new() });
        run.bytes.extend_from_slice(bytes);
        self.collected += bytes.len();
        if self.collected > Threshold::JournalReplayBytes.or(COLLECTED_BYTES_MAX) {
            self.flush()
        } else {
            Ok(())
        }
    }

    fn flush(&mut self) -> Result<(), StorageError> {
        self.collected = 0;
        for (tp, log) in &mut self.logs {
            if let Some(run) = log.run.take() {
                write(self.dir, tp, &run, &mut self.segments)?;
            }
        }
        Ok(())
    }
}

fn owner_of(dir: &LogDir, log: &Path) -> Result<Owner, StorageError> {
    match read_partition_metadata(&**dir.disk(), log) {
        Ok(Some(id)) => Ok(Owner::Topic(id)),
        Ok(None) if dir.disk().exists(log) => Ok(Owner::Unreadable),
        Ok(None) => Ok(Owner::Gone),
        Err(StorageError::Corrupt { .. }) => Ok(Owner::Unreadable),
        Err(error) => Err(error),
    }
}

/// Skips a segment that retention has deleted.
fn write(
    dir: &LogDir,
    tp: &TopicPartition,
    run: &Run,
    written: &mut UnsyncedSegments,
) -> Result<(), StorageError> {
    let path = dir.path_of(tp);
    let files = Files::new(&**dir.disk(), &path);
    let key = (tp.clone(), run.segment);
    let file = match written.get(&key) {
        Some(known) => known.clone(),
        None => files.open_if_there(run.segment, LOG)?,
    };
    let Some(file) = file else { return Ok(()) };
    match file.write_at(run.position, &[IoSlice::new(&run.bytes)]).at(&files.path(run.segment, LOG)) {
        // A copy-on-write file system needs space even to overwrite.
        Err(error) if error.is_full() && is_stored(&*file, run) => {}
        outcome => outcome?,
    }
    written.insert(key, Some(file));
    Ok(())
}

/// True if the segment has the bytes already, and no sync can have failed to write them.
fn is_stored(file: &dyn File, run: &Run) -> bool {
    let mut stored = vec![0; run.bytes.len()];
    file.is_intact()
        && !file.was_sync_interrupted()
        && read_exact_at(file, run.position, &mut stored).is_ok()
        && stored == run.bytes
}

//! Checks without the log's lock that every closed segment ends where the next one begins.
//!
//! The check reads one index entry and the last batch headers of each segment, and verifies no checksum. It opens a log that is unused since
//! the start only if the files show a gap.

use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;

use crate::storage::cleaner::removals::{self, Removals};
use crate::storage::dir::LogDir;
use crate::storage::fault::{At, StorageError};
use crate::storage::files::{Files, LOG, parse};
use crate::storage::log::{Log, files};
use crate::storage::segment::{EndCheck, Segment};
use crate::storage::{contiguous, gaps};
use crate::types::Offset;

/// What a check needs to know of a log.
pub(crate) struct ChainCheck {
    dir: Arc<LogDir>,
    path: Box<Path>,
    /// Changes whenever the log's segments are truncated or replaced.
    version: (u32, u32),
    is_compacted: bool,
    /// See [`Log::may_be_compacted`].
    may_have_removals: bool,
    scope: Scope,
}

enum Scope {
    Unopened { start: Offset, end: Offset },
    Open { segments: Vec<Segment>, checks: Vec<SegmentCheck>, cleaned_to: Offset, contiguous_from: Offset },
}

/// A closed segment to check.
struct SegmentCheck {
    index: usize,
    /// False if its end is known from an earlier check, so that only the length of its file is compared.
    reads_end: bool,
}

/// The result of a [`ChainCheck`], for [`Log::apply_chain_check`].
#[must_use = "the log must be told"]
pub(crate) struct ChainChecked {
    dir: Arc<LogDir>,
    version: (u32, u32),
    removals: Result<Removals, StorageError>,
    /// By base offset. `None` if the log has to be opened for a reliable result.
    findings: Option<Vec<(Offset, Result<Finding, StorageError>)>>,
}

enum Finding {
    /// The end was read. The offset is the first one that is lost, if any is.
    End(Option<Offset>),
    Unchanged,
    /// The file is gone or shorter than the open log knows it.
    Shrunk,
}

impl ChainCheck {
    /// Blocks for a few small reads per segment.
    pub(crate) fn run(self) -> ChainChecked {
        let files = Files::new(&**self.dir.disk(), &self.path);
        let removals = if self.may_have_removals { removals::read(files) } else { Ok(Removals::default()) };
        let findings = match &self.scope {
            // Opening the log reports any error.
            &Scope::Unopened { start, end } => {
                self.is_complete_on_disk(files, start, end).unwrap_or(false).then(Vec::new)
            }
            Scope::Open { segments, checks, cleaned_to, contiguous_from } => {
                let check = |it: &SegmentCheck| it.run(files, segments, *cleaned_to, *contiguous_from);
                Some(checks.iter().map(|it| (segments[it.index].base, check(it))).collect())
            }
        };
        ChainChecked { version: self.version, removals, findings, dir: self.dir }
    }

    /// True if the segments hold every offset from the first one's base up to `end`.
    fn is_complete_on_disk(
        &self,
        files: Files<'_>,
        start: Offset,
        end: Offset,
    ) -> Result<bool, StorageError> {
        let entries = files.disk.list(files.dir).at(files.dir)?;
        let parsed = entries.iter().filter_map(|entry| parse(&entry.name));
        let mut bases: Vec<Offset> = parsed.filter(|it| it.1 == LOG).map(|it| it.0).collect();
        bases.sort_unstable();
        let marked = entries.iter().filter_map(|entry| contiguous::parse(&entry.name)).max();
        let exempt_below = if self.is_compacted { marked.unwrap_or(contiguous::UNKNOWN) } else { 0 };
        for (i, &base) in bases.iter().enumerate() {
            let next = bases.get(i + 1).copied();
            let is_exempt = next.is_some_and(|next| next <= start.max(exempt_below));
            if !is_exempt && !gaps::reaches(files, &Segment::on_disk(files, base)?, next.unwrap_or(end))? {
                return Ok(false);
            }
        }
        Ok(!bases.is_empty())
    }
}

impl SegmentCheck {
    fn run(
        &self,
        files: Files<'_>,
        segments: &[Segment],
        cleaned_to: Offset,
        contiguous_from: Offset,
    ) -> Result<Finding, StorageError> {
        let (segment, later) = (&segments[self.index], &segments[self.index + 1..]);
        let path = files.path(segment.base, LOG);
        let is_shrunk = || match files.disk.metadata(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(true),
            found => found.map(|it| it.len < u64::from(segment.size)).at(&path),
        };
        if is_shrunk()? {
            return Ok(Finding::Shrunk);
        }
        if !self.reads_end {
            return Ok(Finding::Unchanged);
        }
        // A file that ends inside a batch fails here as corrupt.
        if gaps::reaches(files, segment, later[0].base)? {
            return Ok(Finding::End(None));
        }
        let lost = gaps::lost_after(files, segment, later.iter(), cleaned_to, contiguous_from)?;
        Ok(Finding::End(lost.map(|lost| lost.start)))
    }
}

impl Log {
    /// False if a check would have nothing to read.
    pub(crate) fn needs_chain_check(&self) -> bool {
        let is_trivial = match self.loaded {
            true => self.segments.len() < 2 && (!self.may_be_compacted() || self.end == 0),
            false => self.end == self.start,
        };
        !is_trivial && self.has_dir && !self.is_offline()
    }

    /// The check of this log's segments, if it needs one. Does not use the disk.
    pub(crate) fn chain_check(&self) -> Option<ChainCheck> {
        if !self.needs_chain_check() {
            return None;
        }
        let (is_compacted, may_have_removals) = (self.config.cleanup.compact, self.may_be_compacted());
        let scope = if self.loaded {
            self.open_scope()
        } else {
            Scope::Unopened { start: self.start, end: self.end }
        };
        let (dir, path) = (Arc::clone(&self.dir), self.path.clone());
        Some(ChainCheck {
            dir,
            path,
            version: (self.generation, self.swaps),
            is_compacted,
            may_have_removals,
            scope,
        })
    }

    fn open_scope(&self) -> Scope {
        let pairs = self.segments.iter().zip(self.segments.iter().skip(1)).enumerate();
        let readable = pairs.filter(|(_, (segment, next))| !segment.is_unnamed && next.base > self.start);
        let checks = readable.map(|(index, (segment, next))| {
            let is_known = segment.end_check.is_some_and(|check| check.generation == self.generation);
            SegmentCheck { index, reads_end: !is_known && self.must_reach(segment, next.base) }
        });
        Scope::Open {
            segments: self.segments.iter().map(|it| Segment::found(it.base, it.size, 0)).collect(),
            checks: checks.collect(),
            cleaned_to: self.may_be_compacted_below(),
            contiguous_from: self.contiguous_from,
        }
    }

    /// Reports each gap through [`Log::corrupt_from`], and returns the log's [`removals`] markers. Returns `None` if the check has to be
    /// repeated. An I/O error takes the log directory offline.
    pub(crate) fn apply_chain_check(&mut self, done: ChainChecked) -> Result<Option<Removals>, StorageError> {
        if done.version != (self.generation, self.swaps) || !Arc::ptr_eq(&done.dir, &self.dir) {
            return Ok(None);
        }
        let Some(findings) = done.findings else { return self.ready().map(|()| None) };
        for (base, finding) in findings {
            let i = self.segments.floor(base);
            // Retention or eviction may have removed the segment meanwhile.
            let is_readable = self.segments.end_of(i, self.end) > self.start;
            let Some(segment) = self.segments.get_mut(i).filter(|it| it.base == base && is_readable) else {
                continue;
            };
            let checked = match finding {
                Ok(Finding::End(lost_from)) => {
                    segment.end_check =
                        Some(EndCheck { generation: self.generation, lost_from, undecided_from: None });
                    self.check_complete(i)
                }
                Ok(Finding::Unchanged) => Ok(()),
                Ok(Finding::Shrunk) => {
                    self.note_shrunk_segment(base);
                    Ok(())
                }
                Err(error) => Err(error),
            };
            match self.after_read(checked) {
                Ok(()) | Err(StorageError::Corrupt { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        self.after(done.removals).map(Some)
    }

    fn note_shrunk_segment(&mut self, base: Offset) {
        let path = files!(self).path(base, LOG);
        tracing::error!("The segment {} was removed or shortened while its log was open", path.display());
        self.flag_corrupt_segment(base);
        // A truncation inside the segment would have to read it.
        self.note_corruption(base - 1);
    }
}

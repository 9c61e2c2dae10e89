//! Reads the frames of the journal files that a crash has left, and distinguishes torn last frames from corruption.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::format::{
    FRAME_BYTES_MAX, FRAME_HEADER_BYTES, FrameNumber, HEADERS_BYTES, Header, HeaderError, JournalEnd, SECTOR,
    has_corrupt_batches,
};
use super::writer::path_of;
use crate::env::disk::{OpenMode, read_exact_at};
use crate::env::{Disk, File};
use crate::storage::fault::{At, StorageError};
use crate::types::{Threshold, WriteBug};

/// The least that is read at once.
const CHUNK_BYTES: usize = 1 << 20;

/// What a scan finds, in the order in which it was written.
#[derive(Clone, Copy)]
pub(super) enum Found<'a> {
    /// The entries of a valid frame.
    Frame(&'a [u8]),
    /// The entries of a frame that fails its CRC: it is torn or corrupt.
    Invalid(&'a [u8]),
    /// The entries of a valid frame after a missing one that may still have been in flight.
    Overtaking(&'a [u8]),
    /// The entries of a frame that was durable, and is corrupt only within record batches.
    CorruptBatches(&'a [u8]),
    /// Frames that were durable are missing from this position of this file on, and their entries are unknown.
    Gap(&'a Path, u64),
}

struct FoundFile {
    path: PathBuf,
    file: Arc<dyn File>,
    header: Header,
}

/// The journal files of a directory.
pub(super) struct JournalFiles {
    /// Those with a valid header, the older generation first.
    files: Vec<FoundFile>,
    /// A file that may have had durable frames, and is missing or has lost its header.
    lost: Option<PathBuf>,
    recorded_end: Option<JournalEnd>,
}

/// Where the next frame has to be, and its sequence number if an earlier frame shows that.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Expected {
    position: u64,
    sequence: Option<u64>,
}

impl Expected {
    fn is(self, frame: &ReadFrame<'_>) -> bool {
        self.position == frame.position && self.sequence.is_none_or(|it| it == frame.number.sequence)
    }

    fn after(frame: &ReadFrame<'_>, header: Header) -> Expected {
        let position = frame.position + header.frame_bytes(frame.entries.len());
        Expected { position, sequence: frame.number.sequence.checked_add(1) }
    }
}

impl JournalFiles {
    /// `recorded_end` shows that both files existed, and how far the frames were durable.
    pub(super) fn open(
        disk: &dyn Disk,
        dir: &Path,
        recorded_end: Option<JournalEnd>,
    ) -> Result<JournalFiles, StorageError> {
        let mut found = JournalFiles { files: Vec::new(), lost: None, recorded_end };
        for parity in [0, 1] {
            let path = path_of(dir, parity);
            let file = match disk.open(&path, OpenMode::Write) {
                Err(e) if e.kind() == io::ErrorKind::NotFound => {
                    found.lost = recorded_end.map(|_| path).or(found.lost);
                    continue;
                }
                opened => opened.at(&path)?,
            };
            let copies = read_headers(&*file).at(&path)?;
            if let Some(Err(HeaderError::Version(version))) =
                copies.iter().find(|copy| matches!(copy, Err(HeaderError::Version(_))))
            {
                let why = format!("journal format version {version} needs a newer release of ottla");
                return Err(StorageError::Corrupt { path, position: 0, why });
            }
            let needed = recorded_end.and_then(|end| {
                let generation = end.generation.checked_sub((end.generation ^ parity) % 2)?;
                (end.position_in(generation) > 0).then_some(generation)
            });
            // The copies differ if a crash interrupted the retirement of a generation, whose segments are durable by then.
            match copies.iter().flatten().copied().max_by_key(|header| header.generation) {
                Some(header) if needed.is_none_or(|generation| generation <= header.generation) => {
                    found.files.push(FoundFile { path, file, header });
                }
                // A retirement on a full disk empties the file.
                None if needed.is_none() && file.len().at(&path)? <= HEADERS_BYTES as u64 => {}
                _ => found.lost = Some(path),
            }
        }
        found.files.sort_by_key(|file| file.header.generation);
        Ok(found)
    }

    pub(super) fn salt(&self) -> Option<u64> {
        self.files.first().map(|file| file.header.salt)
    }

    /// Frees the disk space that the files hold for replay beyond their ends.
    pub(super) fn release_reserve(&self) -> Result<(), StorageError> {
        self.files.iter().try_for_each(|FoundFile { path, file, .. }| {
            file.len().and_then(|len| file.set_len(len)).at(path)
        })
    }

    /// Calls `visit` for everything in the files. Returns the generation of the last valid frame.
    pub(super) fn scan(
        &self,
        mut visit: impl FnMut(Found<'_>) -> Result<(), StorageError>,
    ) -> Result<Option<u64>, StorageError> {
        let (mut sequence, mut newest) = (None, None);
        for FoundFile { path, file, header } in &self.files {
            let (header, mut is_torn) = (*header, false);
            let mut reader = Reader::new(&**file, header).at(path)?;
            let mut expected = Expected { position: header.first_frame(), sequence };
            let recorded = self.recorded_end.map_or(0, |end| end.position_in(header.generation));
            let mut durable_to = recorded;
            while let Some(frame) = reader.next_frame().at(path)? {
                if !frame.is_valid {
                    let is_corrupt = !is_torn
                        && expected.is(&frame)
                        && (frame.position < recorded
                            || !frame.may_be_torn(header)
                            || self.was_durable(frame.number.sequence)?);
                    if is_corrupt && has_corrupt_batches(frame.entries) {
                        visit(Found::CorruptBatches(frame.entries))?;
                        (expected, newest) = (Expected::after(&frame, header), Some(header.generation));
                    } else {
                        durable_to = durable_to.max(if is_corrupt { frame.position + 1 } else { 0 });
                        visit(Found::Invalid(frame.entries))?;
                    }
                    continue;
                }
                if !is_torn && !expected.is(&frame) {
                    // The first frame of a file is durable before the next begins.
                    let may_be_in_flight =
                        expected.position > header.first_frame() && expected.position >= durable_to;
                    match expected.sequence.filter(|_| may_be_in_flight) {
                        Some(lost) if !self.was_durable(lost)? => is_torn = true,
                        _ => visit(Found::Gap(path, expected.position))?,
                    }
                }
                if is_torn && !WriteBug::ReplaysAfterLostFrame.is_planted() {
                    visit(Found::Overtaking(frame.entries))?;
                    continue;
                }
                visit(Found::Frame(frame.entries))?;
                (expected, newest) = (Expected::after(&frame, header), Some(header.generation));
            }
            if expected.position < durable_to {
                visit(Found::Gap(path, expected.position))?;
            }
            sequence = expected.sequence;
        }
        // It may be the newer file, so the gap comes last.
        self.lost.as_ref().map_or(Ok(()), |path| visit(Found::Gap(path, 0)))?;
        Ok(newest)
    }

    /// True if any frame began after the frame `sequence` had become durable.
    fn was_durable(&self, sequence: u64) -> Result<bool, StorageError> {
        for FoundFile { path, file, header } in &self.files {
            let mut reader = Reader::new(&**file, *header).at(path)?;
            while let Some(ReadFrame { number, is_valid, .. }) = reader.next_frame().at(path)? {
                if is_valid && number.sequence.saturating_sub(number.overlapped.into()) > sequence {
                    return Ok(true);
                }
            }
        }
        Ok(false)
    }
}

fn read_headers(file: &dyn File) -> io::Result<[Result<Header, HeaderError>; 2]> {
    let mut sectors = [[0; SECTOR]; 2];
    let len = file.len()?.min(HEADERS_BYTES as u64) as usize;
    read_exact_at(file, 0, &mut sectors.as_flattened_mut()[..len])?;
    Ok(sectors.each_ref().map(Header::decode))
}

/// Reads a file forwards in large chunks.
struct Reader<'a> {
    file: &'a dyn File,
    len: u64,
    header: Header,
    /// Where the search for the next frame begins.
    position: u64,
    /// The position of `bytes`.
    start: u64,
    bytes: Vec<u8>,
}

/// Bytes that begin like a frame of the file's generation.
struct ReadFrame<'a> {
    position: u64,
    number: FrameNumber,
    entries: &'a [u8],
    /// Whether it passes its CRC.
    is_valid: bool,
    /// Whether the file has as many bytes as its header says.
    is_whole: bool,
}

impl ReadFrame<'_> {
    /// False if every sector of the frame is known to have been written. The first one has the header. The first two generations
    /// overwrite only zeros, so any other sector that they have written shows too.
    fn may_be_torn(&self, header: Header) -> bool {
        let later_sectors = self.entries.get(SECTOR - FRAME_HEADER_BYTES..).unwrap_or_default();
        let may_be_old = |sector: &[u8]| header.generation >= 2 || sector.iter().all(|byte| *byte == 0);
        !self.is_whole || later_sectors.chunks(SECTOR).any(may_be_old)
    }
}

impl Reader<'_> {
    fn new(file: &dyn File, header: Header) -> io::Result<Reader<'_>> {
        Ok(Reader {
            file,
            len: file.len()?,
            header,
            position: header.first_frame(),
            start: 0,
            bytes: Vec::new(),
        })
    }

    fn next_frame(&mut self) -> io::Result<Option<ReadFrame<'_>>> {
        let header = self.header;
        while self.position < self.len {
            let position = self.position;
            self.position += header.block_bytes as u64;
            let Some((number, len)) = header.peek_frame(self.at(position, FRAME_HEADER_BYTES)?) else {
                continue;
            };
            let whole = FRAME_HEADER_BYTES + len.min(FRAME_BYTES_MAX);
            let (stored, entries) = self.at(position, whole)?.split_at(FRAME_HEADER_BYTES);
            let is_valid = stored == header.frame(number, entries);
            if is_valid {
                self.position = position + header.frame_bytes(len);
            }
            let entries = &self.at(position, whole)?[FRAME_HEADER_BYTES..];
            return Ok(Some(ReadFrame {
                position,
                number,
                entries,
                is_valid,
                is_whole: entries.len() == len,
            }));
        }
        Ok(None)
    }

    /// The `len` bytes at `position`, or fewer at the end of the file.
    fn at(&mut self, position: u64, len: usize) -> io::Result<&[u8]> {
        let left = usize::try_from(self.len - position).unwrap_or(usize::MAX);
        let len = len.min(left);
        if position + len as u64 > self.start + self.bytes.len() as u64 {
            self.bytes.resize(len.max(Threshold::JournalReadBytes.or(CHUNK_BYTES)).min(left), 0);
            read_exact_at(self.file, position, &mut self.bytes)?;
            self.start = position;
        }
        Ok(&self.bytes[(position - self.start) as usize..][..len])
    }
}

//! Reads the frames of the journal files that a crash has left, and distinguishes torn last frames from corruption.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::format::{
    FRAME_BYTES_MAX, FRAME_HEADER_BYTES, FrameNumber, HEADERS_BYTES, Header, HeaderError, SECTOR,
};
use super::writer::path_of;
use crate::env::disk::{OpenMode, read_exact_at};
use crate::env::{Disk, File};
use crate::storage::fault::{At, StorageError};
use crate::types::{Threshold, WriteBug};

/// The least that is read at once.
const CHUNK_BYTES: usize = 1 << 20;

/// What a scan finds, in the order in which it was written.
pub(super) enum Found<'a> {
    /// The entries of a valid frame.
    Frame(&'a [u8]),
    /// The entries of a frame that fails its CRC: it is torn or corrupt.
    Invalid(&'a [u8]),
    /// The entries of a valid frame after a missing one that may still have been in flight.
    Overtaking(&'a [u8]),
    /// Frames that were durable are missing before this position of this file.
    Gap(&'a Path, u64),
}

struct FoundFile {
    path: PathBuf,
    file: Arc<dyn File>,
    /// `None` if both copies are corrupt.
    header: Option<Header>,
}

/// The journal files of a directory that can hold frames, the older generation first.
pub(super) struct JournalFiles(Vec<FoundFile>);

impl JournalFiles {
    pub(super) fn open(disk: &dyn Disk, dir: &Path) -> Result<JournalFiles, StorageError> {
        let mut files = Vec::new();
        for path in [path_of(dir, 0), path_of(dir, 1)] {
            let file = match disk.open(&path, OpenMode::Write) {
                Err(e) if e.kind() == io::ErrorKind::NotFound => continue,
                opened => opened.at(&path)?,
            };
            let copies = read_headers(&*file).at(&path)?;
            if let Some(Err(HeaderError::Version(version))) =
                copies.iter().find(|copy| matches!(copy, Err(HeaderError::Version(_))))
            {
                let why = format!("journal format version {version} needs a newer release of ottla");
                return Err(StorageError::Corrupt { path, position: 0, why });
            }
            // The copies differ if a crash interrupted the retirement of a generation, whose segments are durable by then.
            let header = copies.iter().flatten().copied().max_by_key(|header| header.generation);
            let has_frames = file.len().at(&path)? > HEADERS_BYTES as u64;
            if has_frames {
                files.push(FoundFile { path, file, header });
            }
        }
        files.sort_by_key(|file| file.header.map(|header| header.generation));
        Ok(JournalFiles(files))
    }

    /// Frees the disk space that the files hold for replay beyond their ends.
    pub(super) fn release_reserve(&self) -> Result<(), StorageError> {
        self.0.iter().try_for_each(|FoundFile { path, file, .. }| {
            file.len().and_then(|len| file.set_len(len)).at(path)
        })
    }

    /// Calls `visit` for everything in the files. Returns the generation of the last valid frame.
    pub(super) fn scan(
        &self,
        mut visit: impl FnMut(Found<'_>) -> Result<(), StorageError>,
    ) -> Result<Option<u64>, StorageError> {
        let (mut next_sequence, mut newest) = (None, None);
        for FoundFile { path, file, header } in &self.0 {
            let Some(header) = *header else {
                visit(Found::Gap(path, 0))?;
                continue;
            };
            let mut reader = Reader::new(&**file, header).at(path)?;
            let (mut expected, mut is_torn) = (header.first_frame(), false);
            while let Some((position, number, entries)) = reader.next_frame().at(path)? {
                let Some(number) = number else {
                    visit(Found::Invalid(entries))?;
                    continue;
                };
                if !is_torn
                    && (position != expected || next_sequence.is_some_and(|next| next != number.sequence))
                {
                    // The first frame of a file is durable before the next begins.
                    match next_sequence.filter(|_| expected > header.first_frame()) {
                        Some(lost) if !self.was_durable(lost)? => is_torn = true,
                        _ => visit(Found::Gap(path, position))?,
                    }
                }
                if is_torn && !WriteBug::ReplaysAfterLostFrame.is_planted() {
                    visit(Found::Overtaking(entries))?;
                    continue;
                }
                visit(Found::Frame(entries))?;
                (expected, next_sequence) =
                    (position + header.frame_bytes(entries.len()), number.sequence.checked_add(1));
                newest = Some(header.generation);
            }
        }
        Ok(newest)
    }

    /// True if any frame began after the frame `sequence` had become durable.
    fn was_durable(&self, sequence: u64) -> Result<bool, StorageError> {
        for FoundFile { path, file, header } in &self.0 {
            let Some(header) = *header else { continue };
            let mut reader = Reader::new(&**file, header).at(path)?;
            while let Some((_, number, _)) = reader.next_frame().at(path)? {
                if number.is_some_and(|it| it.sequence.saturating_sub(it.overlapped.into()) > sequence) {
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

/// A frame's position, its number if it is valid, and its entries.
type ReadFrame<'a> = (u64, Option<FrameNumber>, &'a [u8]);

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
            return Ok(Some((
                position,
                is_valid.then_some(number),
                &self.at(position, whole)?[FRAME_HEADER_BYTES..],
            )));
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

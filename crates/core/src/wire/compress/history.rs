//! Decoding of zstd frames and snappy blocks with a history buffer of our own size.
//!
//! A zstd frame may declare a window of 128 MiB, and a raw snappy block is its own window. The libraries allocate that much.
//! Encoders declare such windows by compression level and rarely use them, so [`LongFrame`] decodes into a smaller ring buffer. A
//! match that reaches past the ring is always an error and never yields wrong bytes.

use std::ffi::c_void;
use std::ops::Range;
use std::ptr::NonNull;

use memmap2::MmapMut;
use zstd::zstd_safe::zstd_sys::{ZSTD_DCtx, ZSTD_createDCtx, ZSTD_freeDCtx, ZSTD_isError};

use super::{Codec, CompressError, malformed};

/// How far back a match may reach in a produced batch. This is twice the window of zstd level 19.
pub const HISTORY_BYTES_MAX: usize = 16 << 20;
/// The most that one step decodes: the largest zstd block.
pub(super) const STEP_BYTES: usize = 128 << 10;

// libzstd's buffer-less API. zstd-sys always compiles it, but declares it only with its `experimental` feature.
unsafe extern "C" {
    fn ZSTD_decompressBegin(context: *mut ZSTD_DCtx) -> usize;
    fn ZSTD_nextSrcSizeToDecompress(context: *mut ZSTD_DCtx) -> usize;
    fn ZSTD_insertBlock(context: *mut ZSTD_DCtx, block: *const c_void, bytes: usize) -> usize;
    fn ZSTD_decompressContinue(
        context: *mut ZSTD_DCtx,
        output: *mut c_void,
        capacity: usize,
        input: *const c_void,
        bytes: usize,
    ) -> usize;
}

/// An owned libzstd decompression context.
struct ZstdContext(NonNull<ZSTD_DCtx>);

// SAFETY: a context is not tied to a thread.
unsafe impl Send for ZstdContext {}
// SAFETY: the pointer is only used through `&mut History`.
unsafe impl Sync for ZstdContext {}

impl Drop for ZstdContext {
    fn drop(&mut self) {
        // SAFETY: the pointer came from `ZSTD_createDCtx` and is freed once.
        unsafe { ZSTD_freeDCtx(self.0.as_ptr()) };
    }
}

/// The ring buffer. It is an anonymous mapping: only written pages are resident, and they return to the system on drop.
pub(super) struct History {
    ring: MmapMut,
    zstd: Option<ZstdContext>,
    /// The high-water mark of writes.
    pub(super) resident_bytes: usize,
}

impl History {
    /// Returns the ring in `slot`, after replacing it if it has fewer than `bytes`.
    fn of_at_least(slot: &mut Option<History>, bytes: usize) -> Option<&mut History> {
        if slot.as_ref().is_none_or(|history| history.ring.len() < bytes) {
            *slot = None;
            let ring = MmapMut::map_anon(bytes).ok()?;
            // A huge page would make 2 MiB resident for the first byte. The advice is optional.
            #[cfg(target_os = "linux")]
            let _ = ring.advise(memmap2::Advice::NoHugePage);
            *slot = Some(History { ring, zstd: None, resident_bytes: 0 });
        }
        slot.as_mut()
    }
}

/// One zstd frame or raw snappy block that is being decoded into a [`History`].
pub(super) struct LongFrame<'i> {
    codec: Codec,
    /// The input from the start of the frame.
    frame: &'i [u8],
    /// The input that is not decoded yet.
    pub(super) rest: &'i [u8],
    /// The window that the frame declares. For snappy this is the decompressed length.
    window: usize,
    /// The part of the window that the ring holds.
    history: usize,
    /// Where the next step writes.
    position: usize,
    /// Where the previous lap of the ring ended; 0 during the first lap.
    lap_end: usize,
    decoded: usize,
    /// Bytes that the caller already received before [`LongFrame::restart_with_full_window`].
    delivered: usize,
    /// Bytes that remain of a snappy literal that did not fit into one step.
    literal: usize,
    pub(super) is_finished: bool,
}

impl<'i> LongFrame<'i> {
    /// Starts on the frame at the front of `frame`.
    pub(super) fn new(codec: Codec, frame: &'i [u8], window: usize) -> LongFrame<'i> {
        LongFrame {
            codec,
            frame,
            rest: frame,
            window,
            history: window.min(HISTORY_BYTES_MAX),
            position: 0,
            lap_end: 0,
            decoded: 0,
            delivered: 0,
            literal: 0,
            is_finished: false,
        }
    }

    /// Whether the ring has dropped bytes that the frame may refer to, so that an error need not mean corruption.
    pub(super) fn has_lost_history(&self) -> bool {
        self.history < self.window && self.lap_end > 0
    }

    /// Decodes the frame again with its whole window. Bytes that were already returned are not returned again.
    pub(super) fn restart_with_full_window(&mut self) {
        let fresh = LongFrame::new(self.codec, self.frame, self.window);
        *self = LongFrame { history: self.window, delivered: self.decoded, ..fresh };
    }

    /// Decodes up to [`STEP_BYTES`]. The result may be empty before the frame is finished.
    pub(super) fn step<'h>(&mut self, slot: &'h mut Option<History>) -> Result<&'h [u8], CompressError> {
        let capacity = self.capacity();
        let history =
            History::of_at_least(slot, capacity + 1).ok_or(malformed(self.codec, "out of memory"))?;
        if self.position + STEP_BYTES > capacity {
            history.ring[capacity] = history.ring[self.position - 1];
            (self.lap_end, self.position) = (self.position, 0);
        }
        let start = self.position;
        history.resident_bytes = history.resident_bytes.max(start + STEP_BYTES);
        let count = match self.codec {
            Codec::Zstd => self.zstd_step(history),
            _ => self.snappy_step(&mut history.ring),
        };
        let what = match self.has_lost_history() {
            true => {
                "corrupt, or a match reaches back more than 16 MiB: use a smaller batch or compression level"
            }
            false => "corrupt or truncated",
        };
        let count = count.ok_or(malformed(self.codec, what))?;
        let repeated = self.delivered.saturating_sub(self.decoded).min(count);
        self.position += count;
        self.decoded += count;
        Ok(&history.ring[start + repeated..start + count])
    }

    /// The size of the ring: the history, the step being overwritten, and up to one unused step at the end of a lap.
    fn capacity(&self) -> usize {
        self.history + 2 * STEP_BYTES
    }

    /// The bytes that logically precede position 0 and that this step does not overwrite.
    ///
    /// libzstd cannot be given an empty range, so a copy of the previous lap's last byte is kept behind the ring.
    fn previous_lap(&self) -> Range<usize> {
        match self.position + STEP_BYTES {
            _ if self.lap_end == 0 => 0..0,
            intact_from if intact_from < self.lap_end => intact_from..self.lap_end,
            _ => self.capacity()..self.capacity() + 1,
        }
    }

    fn is_at_start(&self) -> bool {
        self.rest.len() == self.frame.len()
    }

    fn take(&mut self, count: usize) -> Option<&'i [u8]> {
        let (taken, rest) = self.rest.split_at_checked(count)?;
        self.rest = rest;
        Some(taken)
    }

    /// Passes one header, block or checksum to libzstd.
    fn zstd_step(&mut self, history: &mut History) -> Option<usize> {
        if history.zstd.is_none() {
            // SAFETY: the function has no preconditions.
            history.zstd = NonNull::new(unsafe { ZSTD_createDCtx() }).map(ZstdContext);
        }
        let context = history.zstd.as_ref()?.0.as_ptr();
        let (position, previous_lap) = (self.position, self.previous_lap());
        assert!(position + STEP_BYTES <= history.ring.len() && previous_lap.end <= history.ring.len());
        let ring = history.ring.as_mut_ptr();
        // SAFETY: `context` is valid. Every range passed to it is inside the ring, as asserted, or is the slice `input`. Between calls
        // the context points only into the ring, which lives as long as it does, and each frame starts by resetting those pointers.
        unsafe {
            if self.is_at_start() && ZSTD_isError(ZSTD_decompressBegin(context)) != 0 {
                return None;
            }
            let input = self.take(ZSTD_nextSrcSizeToDecompress(context))?;
            if !previous_lap.is_empty() {
                // libzstd uses the last two contiguous ranges that it has seen as history, and rejects offsets beyond them. Without
                // these calls it would use the whole previous lap, including the part that has been overwritten.
                ZSTD_insertBlock(context, ring.add(previous_lap.start).cast(), previous_lap.len());
                if position > 0 {
                    ZSTD_insertBlock(context, ring.cast(), position);
                }
            }
            let output = ring.add(position).cast();
            let count =
                ZSTD_decompressContinue(context, output, STEP_BYTES, input.as_ptr().cast(), input.len());
            if ZSTD_isError(count) != 0 {
                return None;
            }
            self.is_finished = ZSTD_nextSrcSizeToDecompress(context) == 0;
            Some(count)
        }
    }

    /// Decodes snappy elements until the step is full. The `snap` crate can only decode a whole block into one buffer.
    fn snappy_step(&mut self, ring: &mut [u8]) -> Option<usize> {
        const COPY_BYTES_MAX: usize = 64;
        if self.is_at_start() {
            // The caller has parsed the length prefix: it is the window.
            self.take(self.rest.iter().position(|byte| byte & 0x80 == 0)? + 1)?;
        }
        let previous_lap = self.previous_lap();
        let (mut at, end) = (self.position, self.position + STEP_BYTES);
        while at + COPY_BYTES_MAX <= end && !self.rest.is_empty() {
            if self.literal > 0 {
                let piece = self.take(self.literal.min(end - at))?;
                ring[at..at + piece.len()].copy_from_slice(piece);
                self.literal -= piece.len();
                at += piece.len();
                continue;
            }
            let tag = self.little_endian(1)?;
            let (length, offset) = match (tag & 3, tag >> 2) {
                (0, short @ ..60) => (short + 1, None),
                (0, long) => (self.little_endian(long - 59)?.checked_add(1)?, None),
                (1, bits) => ((bits & 7) + 4, Some((bits >> 3) << 8 | self.little_endian(1)?)),
                (2, bits) => (bits + 1, Some(self.little_endian(2)?)),
                (_, bits) => (bits + 1, Some(self.little_endian(4)?)),
            };
            let Some(offset) = offset else {
                self.literal = length;
                continue;
            };
            if offset == 0 || offset > at + previous_lap.len() {
                return None;
            }
            if (length..=at).contains(&offset) {
                ring.copy_within(at - offset..at - offset + length, at);
            } else {
                for to in at..at + length {
                    ring[to] =
                        ring[if offset <= to { to - offset } else { previous_lap.end - (offset - to) }];
                }
            }
            at += length;
        }
        let count = at - self.position;
        self.is_finished = self.rest.is_empty();
        let is_consistent = match self.is_finished {
            true => self.literal == 0 && self.decoded + count == self.window,
            false => self.decoded + count <= self.window,
        };
        is_consistent.then_some(count)
    }

    fn little_endian(&mut self, bytes: usize) -> Option<usize> {
        Some(self.take(bytes)?.iter().rev().fold(0, |number, &byte| number << 8 | usize::from(byte)))
    }
}

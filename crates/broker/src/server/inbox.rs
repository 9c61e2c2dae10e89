//! The input of a connection, and its account with [`RequestMemory`]. A request is counted in full before its buffer first grows. The buffer
//! grows only when it is full, so an announced size allocates nothing.

use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;

use super::memory::{Claim, RequestClass, RequestMemory, RequestPermit};
use crate::api::memory_gauge::Charge;
use crate::env::{Conn, ReadBuffer};
use crate::wire::frame::{FrameError, PREFIX_BYTES};

/// A buffer of this size is not counted, so a request of this size never waits for memory.
const UNCOUNTED_BYTES: usize = 8 << 10;
/// A buffer that would outgrow this gets the size of its request, because the next copy would hold much of the request twice.
const COPIED_BYTES_MAX: usize = 1 << 20;

pub(super) struct Inbox {
    buffer: ReadBuffer,
    memory: Arc<RequestMemory>,
    /// False before a SASL login, which has a [budget of its own](super::handshake).
    is_counted: bool,
    /// Covers the buffer unless a granted claim does.
    charge: Option<Charge>,
    /// Covers the first frame, which has the buffer to itself.
    claim: Option<Box<Claim>>,
}

impl Inbox {
    pub(super) fn new(memory: &Arc<RequestMemory>, frame_bytes_max: usize) -> Inbox {
        let buffer = ReadBuffer::of_client(frame_bytes_max);
        Inbox { buffer, memory: Arc::clone(memory), is_counted: true, charge: None, claim: None }
    }

    pub(super) fn before_login(memory: &Arc<RequestMemory>, frame_bytes_max: usize) -> Inbox {
        let buffer = ReadBuffer::before_login(frame_bytes_max);
        Inbox { buffer, is_counted: false, ..Inbox::new(memory, frame_bytes_max) }
    }

    pub(super) fn complete_login(&mut self, frame_bytes_max: usize) {
        self.buffer.complete_login(frame_bytes_max);
        self.is_counted = true;
    }

    /// Frees the input. No further request is taken.
    pub(super) fn discard(&mut self) {
        (self.buffer, self.charge, self.claim) = (ReadBuffer::of_client(0), None, None);
    }

    pub(super) fn capacity(&self) -> usize {
        self.buffer.capacity()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.buffer.buffered() == 0
    }

    pub(super) fn may_read_ahead(&self) -> bool {
        self.buffer.may_read_ahead()
    }

    pub(super) fn read_ahead(&mut self, conn: &dyn Conn) -> io::Result<usize> {
        self.buffer.read_ahead(conn)
    }

    /// Reads once, like [`ReadBuffer::read`]. It also returns `WouldBlock` if the request has to [wait for memory](Inbox::waits_for_memory).
    /// `classify` gets the size of the request and its first bytes.
    pub(super) fn read(
        &mut self,
        conn: &dyn Conn,
        classify: impl FnOnce(usize, &[u8]) -> RequestClass,
    ) -> io::Result<usize> {
        if !self.is_counted {
            return self.buffer.read(conn);
        }
        if self.buffer.partial_frame().is_some_and(|(size, _)| size > UNCOUNTED_BYTES) {
            if !self.grow_if_full(classify) {
                return Err(io::ErrorKind::WouldBlock.into());
            }
            let read = self.buffer.read_in_place(conn)?;
            if let Some(claim) = &mut self.claim {
                claim.on_received(read);
            }
            return Ok(read);
        }
        // The size of the next request is not known yet, so this read is charged afterwards. Each thread can exceed the limit once.
        let read = match self.memory.unqueued.is_full() {
            true => self.buffer.read_at_most(conn, UNCOUNTED_BYTES),
            false => self.buffer.read(conn),
        };
        let capacity = self.buffer.capacity();
        if capacity > self.charge.as_ref().map_or(UNCOUNTED_BYTES, Charge::bytes) {
            self.charge = Some(self.memory.unqueued.charge(capacity));
        }
        read
    }

    /// Returns false if the partial frame has to wait for memory.
    fn grow_if_full(&mut self, classify: impl FnOnce(usize, &[u8]) -> RequestClass) -> bool {
        let (Some(mut capacity), Some((size, arrived))) =
            (self.buffer.next_capacity(), self.buffer.partial_frame())
        else {
            return true;
        };
        let whole = PREFIX_BYTES + size;
        if self.claim.is_none() && self.charge.as_ref().is_none_or(|charge| charge.bytes() < whole) {
            if self.buffer.buffered() < UNCOUNTED_BYTES {
                // The header, which decides the class, may be incomplete.
                (capacity, self.charge) = (UNCOUNTED_BYTES, None);
            } else if let Some(charge) = self.memory.unqueued.try_charge(whole) {
                self.charge = Some(charge);
            } else {
                self.claim = Some(Claim::new(&self.memory, classify(size, arrived), whole));
            }
        }
        if self.waits_for_memory() {
            return false;
        }
        self.buffer.reallocate(if capacity > COPIED_BYTES_MAX { whole } else { capacity });
        self.charge.take_if(|_| self.claim.is_some());
        true
    }

    /// True if the socket must not be read until [`Inbox::poll_memory`] is ready.
    pub(super) fn waits_for_memory(&self) -> bool {
        self.claim.as_ref().is_some_and(|claim| claim.is_waiting())
    }

    /// Ready when a wait for memory ends.
    pub(super) fn poll_memory(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.claim.as_mut().filter(|it| it.is_waiting()).map_or(Poll::Pending, |it| it.poll_granted(cx))
    }

    /// See [`Claim::poll_evicted`].
    pub(super) fn poll_evicted(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.claim.as_mut().filter(|it| !it.is_waiting()).map_or(Poll::Pending, |it| it.poll_evicted(cx))
    }

    /// Takes the next request. Its memory stays on this account until [`Inbox::take_permit`], which must precede the next read.
    pub(super) fn take_frame(&mut self) -> Result<Option<Bytes>, FrameError> {
        self.buffer.take_frame()
    }

    /// Passes the memory of the frame that was taken last to its request.
    #[inline]
    pub(super) fn take_permit(&mut self, frame_bytes: usize) -> Option<RequestPermit> {
        if let Some(claim) = self.claim.take() {
            assert!(self.is_empty(), "a claimed buffer ends with its frame");
            return Some(claim.into_permit());
        }
        let charge = match self.is_empty() {
            true => self.charge.take(),
            false => (frame_bytes > UNCOUNTED_BYTES).then(|| self.memory.unqueued.charge(frame_bytes)),
        };
        charge.map(|_charge| RequestPermit::Unqueued { _charge })
    }
}

//! What has arrived on a connection and is not yet a whole frame.
//!
//! A peer announces a frame's length before it sends it, and may lie. So memory follows what has *arrived*: an
//! announced length alone gets nothing, and a buffer grows to a small multiple of what is really there. Only a
//! connection that has sent whole frames of some size before gets a buffer of that size at once, which spares an honest
//! producer every copy. Between frames a connection holds no buffer at all.

use std::cell::RefCell;
use std::io;

use bytes::{Buf, Bytes, BytesMut};

use super::Conn;
use crate::wire::frame::{self, FrameError, PREFIX_BYTES};

/// What one read on a connection that nothing is known of may bring.
const SCRATCH_BYTES: usize = 64 * 1024;
/// A buffer may be this many times larger than what has arrived.
const GROWTH: usize = 4;
/// The smallest buffer for a frame that is half here.
const GROWTH_BYTES_MIN: usize = 4 * 1024;
/// The largest frame that a client is trusted to send again.
const CLIENT_BYTES_MAX: usize = 2 * 1024 * 1024;
/// The same for another node of the cluster, whose answers bring the records of many partitions.
const NODE_BYTES_MAX: usize = 16 * 1024 * 1024;
/// What is read while a request waits: the small requests that clients send behind a fetch.
const READ_AHEAD_BYTES: usize = 2 * 1024;

thread_local! {
    /// Where a read goes when it is not known what it will bring.
    static SCRATCH: RefCell<Box<[u8]>> = RefCell::new(vec![0; SCRATCH_BYTES].into_boxed_slice());
}

/// The bytes of one connection between the socket and the frames.
pub struct ReadBuffer {
    bytes: BytesMut,
    /// Length with prefix of the largest recent frame that arrived whole.
    trusted: usize,
    trusted_max: usize,
    frame_bytes_max: usize,
    /// Whether a read may bring more than the frame that is next. Behind a large request its client may have sent another one, whose
    /// beginning would have to be copied; behind a large answer hardly ever comes anything.
    reads_on: bool,
    /// Before a login, the buffer is never sized by earlier frames and never shares its allocation with a frame, so that
    /// [`ReadBuffer::capacity`] is all the memory that it holds.
    is_before_login: bool,
}

impl ReadBuffer {
    /// For the requests of a client, which may be anybody.
    pub fn of_client(frame_bytes_max: usize) -> ReadBuffer {
        ReadBuffer {
            bytes: BytesMut::new(),
            trusted: 0,
            trusted_max: CLIENT_BYTES_MAX,
            frame_bytes_max,
            reads_on: false,
            is_before_login: false,
        }
    }

    /// For the requests of a client that has yet to authenticate.
    #[doc(hidden)]
    pub fn before_login(frame_bytes_max: usize) -> ReadBuffer {
        ReadBuffer { is_before_login: true, ..ReadBuffer::of_client(frame_bytes_max) }
    }

    /// For the answers of a node that this one has connected to.
    pub fn of_node(frame_bytes_max: usize) -> ReadBuffer {
        ReadBuffer { trusted_max: NODE_BYTES_MAX, reads_on: true, ..ReadBuffer::of_client(frame_bytes_max) }
    }

    /// Notes that the client has authenticated, and sets the limit for the frames that have not been taken yet.
    #[doc(hidden)]
    pub fn complete_login(&mut self, frame_bytes_max: usize) {
        self.is_before_login = false;
        self.frame_bytes_max = frame_bytes_max;
    }

    /// Bytes held for a frame that is half here.
    #[doc(hidden)]
    pub fn capacity(&self) -> usize {
        self.bytes.capacity()
    }

    /// Bytes that have arrived and belong to no frame that was taken.
    pub fn buffered(&self) -> usize {
        self.bytes.len()
    }

    /// Takes the next frame, without its length, if it is here whole.
    pub fn take_frame(&mut self) -> Result<Option<Bytes>, FrameError> {
        let Some(frame) = frame::size(&self.bytes, self.frame_bytes_max)? else { return Ok(None) };
        if self.bytes.len() < PREFIX_BYTES + frame {
            return Ok(None);
        }
        self.bytes.advance(PREFIX_BYTES);
        if self.is_before_login {
            let taken = Bytes::copy_from_slice(&self.bytes[..frame]);
            self.bytes = BytesMut::from(&self.bytes[frame..]);
            return Ok(Some(taken));
        }
        let taken = self.bytes.split_to(frame).freeze();
        let whole = (PREFIX_BYTES + frame).min(self.trusted_max);
        // Grow at once, shrink slowly: one small request between large ones changes nothing.
        self.trusted = whole.max(self.trusted - self.trusted / 8);
        if self.bytes.is_empty() {
            self.bytes = BytesMut::new();
        }
        Ok(Some(taken))
    }

    /// Reads once. Returns how many bytes came, 0 once the peer has closed.
    pub fn read(&mut self, conn: &dyn Conn) -> io::Result<usize> {
        let wanted = self.room_wanted();
        if wanted == 0 {
            return self.read_at_most(conn, SCRATCH_BYTES);
        }
        let held = self.bytes.len();
        if !self.is_before_login {
            self.bytes.reserve(wanted);
        } else if held == self.bytes.capacity() {
            // `reserve` could double the allocation beyond the end of the frame.
            self.reallocate(held + wanted);
        }
        // A read that does not fill its room says that there is no more, and spares the one that would find nothing.
        let read = self.read_into_spare(conn, if self.reads_on { usize::MAX } else { wanted });
        if self.bytes.is_empty() {
            // Nothing has come: room for what may come later is not kept.
            self.bytes = BytesMut::new();
        }
        read
    }

    fn read_into_spare(&mut self, conn: &dyn Conn, bytes_max: usize) -> io::Result<usize> {
        let held = self.bytes.len();
        let spare = self.bytes.spare_capacity_mut();
        let room = spare.len().min(bytes_max);
        // SAFETY: the slice is valid for writes of `room` bytes; `Conn::try_read` hands it to the kernel, or copies into
        // it, and never reads from it. `set_len` takes in only what was written.
        let read = unsafe {
            let room = std::slice::from_raw_parts_mut(spare.as_mut_ptr().cast::<u8>(), room);
            conn.try_read(room)?
        };
        // SAFETY: `try_read` wrote the first `read` bytes of the spare capacity, which has at least as many.
        unsafe { self.bytes.set_len(held + read) };
        Ok(read)
    }

    /// The size and the received bytes of the next frame, both without the length prefix, if only a part of it has arrived.
    #[doc(hidden)]
    pub fn partial_frame(&self) -> Option<(usize, &[u8])> {
        let frame = frame::size(&self.bytes, self.frame_bytes_max).ok()??;
        self.bytes.get(PREFIX_BYTES..).filter(|arrived| arrived.len() < frame).map(|arrived| (frame, arrived))
    }

    /// The capacity that the next read of a [partial frame](ReadBuffer::partial_frame) needs, if the buffer is full.
    #[doc(hidden)]
    pub fn next_capacity(&self) -> Option<usize> {
        (self.bytes.len() == self.bytes.capacity()).then(|| self.bytes.len() + self.room_wanted())
    }

    /// Moves the buffered bytes into an allocation of exactly `capacity` bytes, which no earlier frame shares.
    #[doc(hidden)]
    pub fn reallocate(&mut self, capacity: usize) {
        let mut grown = BytesMut::with_capacity(capacity);
        grown.extend_from_slice(&self.bytes);
        self.bytes = grown;
    }

    /// Reads more of a [partial frame](ReadBuffer::partial_frame) without allocating. The buffer must not be full. Returns as
    /// [`ReadBuffer::read`].
    #[doc(hidden)]
    pub fn read_in_place(&mut self, conn: &dyn Conn) -> io::Result<usize> {
        let missing = self.partial_frame().map_or(0, |(frame, arrived)| frame - arrived.len());
        assert!(missing > 0 && self.bytes.len() < self.bytes.capacity(), "an empty read looks like the end");
        self.read_into_spare(conn, missing)
    }

    /// Reads at most `bytes_max`, and allocates only for what arrives. Returns as [`ReadBuffer::read`].
    #[doc(hidden)]
    pub fn read_at_most(&mut self, conn: &dyn Conn, bytes_max: usize) -> io::Result<usize> {
        SCRATCH.with_borrow_mut(|scratch| {
            let read = conn.try_read(&mut scratch[..bytes_max.min(SCRATCH_BYTES)])?;
            self.bytes.reserve(read);
            self.bytes.extend_from_slice(&scratch[..read]);
            Ok(read)
        })
    }

    /// Reads a little while a request of the connection waits: its client may be gone. Returns as [`ReadBuffer::read`].
    pub fn read_ahead(&mut self, conn: &dyn Conn) -> io::Result<usize> {
        let mut little = [0; READ_AHEAD_BYTES];
        let read = conn.try_read(&mut little)?;
        self.bytes.extend_from_slice(&little[..read]);
        Ok(read)
    }

    /// True while what has been read ahead is little enough to read on.
    pub fn may_read_ahead(&self) -> bool {
        self.bytes.len() < READ_AHEAD_BYTES
    }

    /// How much room to give the next read; 0 where nothing is known of what will come.
    fn room_wanted(&self) -> usize {
        let held = self.bytes.len();
        if held == 0 {
            // A frame like the last one. Small ones take the scratch buffer and one short copy.
            return match self.trusted > SCRATCH_BYTES / 4 {
                // Followers get now one batch and now several. Room that nothing comes into costs nothing.
                true if self.reads_on => self.trusted.next_power_of_two(),
                true => self.trusted,
                false => 0,
            };
        }
        let Ok(Some(frame)) = frame::size(&self.bytes, self.frame_bytes_max) else {
            return if self.is_before_login { 0 } else { GROWTH_BYTES_MIN };
        };
        let missing = (PREFIX_BYTES + frame).saturating_sub(held);
        missing.min((held * GROWTH).max(GROWTH_BYTES_MIN).max(self.trusted))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;
    use std::io::IoSlice;
    use std::net::SocketAddr;
    use std::os::fd::BorrowedFd;
    use std::task::{Context, Poll};

    use parking_lot::Mutex;

    use super::*;

    /// A connection on which bytes lie ready to be read, in portions.
    struct Canned(Mutex<VecDeque<Vec<u8>>>);

    impl Conn for Canned {
        fn poll_read_ready(&self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
        fn try_read(&self, buf: &mut [u8]) -> io::Result<usize> {
            let mut portions = self.0.lock();
            let Some(first) = portions.front_mut() else { return Ok(0) };
            let n = first.len().min(buf.len());
            buf[..n].copy_from_slice(&first[..n]);
            first.drain(..n);
            if first.is_empty() {
                portions.pop_front();
            }
            Ok(n)
        }
        fn poll_write_ready(&self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Pending
        }
        fn try_write(&self, _: &[IoSlice<'_>], _: bool) -> io::Result<usize> {
            Ok(0)
        }
        fn try_send_file(&self, _: BorrowedFd<'_>, _: u64, _: usize) -> io::Result<usize> {
            Ok(0)
        }
        fn peer_addr(&self) -> io::Result<SocketAddr> {
            Err(io::ErrorKind::Unsupported.into())
        }
    }

    fn frame(len: usize) -> Vec<u8> {
        let mut bytes = (len as i32).to_be_bytes().to_vec();
        bytes.extend((0..len).map(|i| (i % 251) as u8));
        bytes
    }

    fn read_all(buffer: &mut ReadBuffer, portions: Vec<Vec<u8>>) -> Vec<Bytes> {
        let conn = Canned(Mutex::new(portions.into()));
        let mut frames = Vec::new();
        while buffer.read(&conn).unwrap() > 0 {
            while let Some(frame) = buffer.take_frame().unwrap() {
                frames.push(frame);
            }
        }
        frames
    }

    #[test]
    fn frames_come_out_whole_however_they_arrive() {
        for portion in [7, 1000, 70_000, 1_000_000] {
            let mut sent = Vec::new();
            for len in [0, 1, 4, 100, 70_000, 300_000, 5, 300_000, 17] {
                sent.extend(frame(len));
            }
            let mut buffer = ReadBuffer::of_client(1 << 20);
            let frames = read_all(&mut buffer, sent.chunks(portion).map(<[u8]>::to_vec).collect());
            let lengths: Vec<usize> = frames.iter().map(Bytes::len).collect();
            assert_eq!(lengths, [0, 1, 4, 100, 70_000, 300_000, 5, 300_000, 17], "in portions of {portion}");
            assert!(frames.iter().all(|f| f.iter().enumerate().all(|(i, &b)| b == (i % 251) as u8)));
            assert_eq!(buffer.capacity(), 0, "nothing is held between requests");
        }
    }

    /// Its records are written to the log from there.
    #[test]
    fn a_produce_like_the_last_one_stays_where_it_was_read_to() {
        let mut buffer = ReadBuffer::of_client(1 << 20);
        read_all(&mut buffer, vec![frame(300_000)]);
        let sent = frame(300_000);
        let conn = Canned(Mutex::new(sent.chunks(70_000).map(<[u8]>::to_vec).collect()));
        assert_eq!(buffer.read(&conn).unwrap(), 70_000, "more than what is read to be copied");
        let begins = buffer.bytes.as_ptr();
        while buffer.buffered() < sent.len() {
            buffer.read(&conn).unwrap();
        }
        let taken = buffer.take_frame().unwrap().expect("it is here whole");
        assert_eq!(taken.as_ptr(), begins.wrapping_add(PREFIX_BYTES));
    }

    #[test]
    fn answers_that_are_now_long_and_now_short_come_with_one_read_each() {
        let mut buffer = ReadBuffer::of_node(1 << 20);
        read_all(&mut buffer, vec![frame(260_000)]);
        for len in [65_000, 65_000, 65_000, 260_000, 65_000, 65_000, 260_000] {
            buffer.read(&Canned(Mutex::new([frame(len)].into()))).unwrap();
            assert_eq!(buffer.take_frame().unwrap().map(|taken| taken.len()), Some(len));
        }
    }

    #[test]
    fn an_announced_length_alone_costs_next_to_nothing() {
        let mut buffer = ReadBuffer::of_client(100 << 20);
        let mut sent = (100i32 << 20).to_be_bytes().to_vec();
        sent.extend([0; 1020]);
        assert!(read_all(&mut buffer, vec![sent]).is_empty());
        assert!(buffer.capacity() <= 8 * 1024, "{} bytes are held for 1 KiB", buffer.capacity());
    }

    #[test]
    fn before_a_login_a_pending_byte_keeps_no_memory_of_earlier_frames() {
        for portion in [1, 5000, usize::MAX] {
            let mut buffer = ReadBuffer::before_login(1 << 20);
            let sent = [frame(70_000), frame(60_000), vec![0]].concat();
            let frames = read_all(&mut buffer, sent.chunks(portion).map(<[u8]>::to_vec).collect());
            assert!(frames == [&frame(70_000)[4..], &frame(60_000)[4..]]);
            assert!(frames.iter().all(Bytes::is_unique));
            assert!(buffer.buffered() == 1 && buffer.capacity() <= 8, "{}", buffer.capacity());
        }
    }

    #[test]
    fn impossible_lengths_are_refused() {
        let negative = FrameError::Negative;
        let too_large = FrameError::TooLarge { size: 1001, limit: 1000 };
        for (announced, refused) in [(-1, negative(-1)), (i32::MIN, negative(i32::MIN)), (1001, too_large)] {
            let mut buffer = ReadBuffer::of_client(1000);
            let conn = Canned(Mutex::new([i32::to_be_bytes(announced).to_vec()].into()));
            buffer.read(&conn).unwrap();
            assert_eq!(buffer.take_frame(), Err(refused));
        }
    }
}

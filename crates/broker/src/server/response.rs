//! Answers on their way out: bytes by gathered writes, parts of log files by `sendfile`.
//!
//! A file that is not in memory is first read in on a thread that may block, so that one reader of old data does not
//! hold up everybody else on the reactor's thread. [`ReadAhead`] reads the following pieces meanwhile.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use smallvec::SmallVec;
use tokio::time::{Instant, Sleep, sleep};

use super::read_ahead::ReadAhead;
use crate::api::memory_gauge::{Charge, MemoryGauge};
use crate::api::{Part, Response};
use crate::env::{Conn, Tasks};
use crate::security::tls::PLAINTEXT_OFFSET;
use crate::storage::FileSlice;

/// How many slices one write gathers at most.
const SLICES_PER_WRITE_MAX: usize = 256;
/// Small file slices are copied until a write has this many bytes.
const GATHER_BYTES_MAX: usize = 128 * 1024;
/// How much is sent before it is another connection's turn.
const SEND_BYTES_MAX: u64 = 1 << 20;
/// How much of cold files is read at a time.
const READ_BYTES: u64 = 1 << 20;
/// How much of a cold response is requested beyond the piece that is sent next.
const AHEAD_BYTES: u64 = 4 * READ_BYTES;
/// Room for a piece of a file where the connection cannot send it by itself.
const COPY_BYTES: usize = 64 * 1024;
/// A part of a file that is no longer is copied and goes out with what is around it. To send it from the file takes several calls
/// more.
const SMALL_BYTES: usize = 8 * 1024;
/// A client that takes no byte for this long has stopped reading.
const STALLED_AFTER: Duration = Duration::from_secs(2);

/// What is left to write on a connection, in order.
#[derive(Default)]
pub(super) struct Outbox {
    parts: VecDeque<Part>,
    /// How many bytes of files have been written so far. The two below are counted alike.
    from_files: u64,
    /// Up to where the files are known to be in memory.
    resident_to: u64,
    /// The end of the last piece that was passed to `ahead`. A probe could mistake a partly read piece for a resident one.
    requested_to: u64,
    /// Allocated when the connection first reads old records.
    ahead: Option<Box<ReadAhead>>,
    /// True from any write until a flush succeeds: TLS accepts bytes that the socket has not taken yet.
    is_unflushed: bool,
    /// The node's budget for responses that wait. While it is used up, records are copied only in small pieces, as they are sent.
    memory: Option<Arc<MemoryGauge>>,
    /// Counts the bytes in `parts` while they wait.
    charge: Option<Charge>,
    /// Set while `parts` has remote records. Each write restarts it.
    stall: Option<Pin<Box<Sleep>>>,
}

/// How far a call to [`Outbox::write`] came.
pub(super) enum Progress {
    /// Everything is written.
    Done,
    /// The peer takes no more for now.
    Blocked,
    /// It is somebody else's turn on this thread; there is more to write.
    Yield,
    /// The next bytes must first be read from the disk, by [`Outbox::read_files`].
    Cold,
}

/// Bytes of files that are read together.
struct Piece {
    slices: Vec<FileSlice>,
    /// Up to where.
    to: u64,
}

impl Outbox {
    pub(super) fn new(memory: &Arc<MemoryGauge>) -> Outbox {
        Outbox { memory: Some(Arc::clone(memory)), ..Outbox::default() }
    }

    fn is_short_of_memory(&self) -> bool {
        self.memory.as_ref().is_some_and(|memory| memory.is_full())
    }

    /// Adds an answer, and says how many bytes of it were made for it: what lies in files was there.
    pub(super) fn push(&mut self, response: Response, tasks: &Tasks) -> usize {
        let mut made = 0;
        if response.has_remote_records() {
            self.stall = Some(Box::pin(sleep(STALLED_AFTER)));
        }
        for part in response.into_parts() {
            match &part {
                Part::Bytes(bytes) => made += bytes.len(),
                Part::File(slice) if ReadAhead::applies_to(slice) => {
                    self.ahead.get_or_insert_default().follow(slice, tasks)
                }
                Part::File(_) => {}
            }
            self.parts.push_back(part);
        }
        made
    }

    /// Ready each time the client has taken nothing of a response with remote records for [`STALLED_AFTER`].
    pub(super) fn poll_stalled_with_remote_records(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Some(stall) = &mut self.stall else { return Poll::Pending };
        ready!(stall.as_mut().poll(cx));
        self.restart_stall_timer();
        Poll::Ready(())
    }

    fn restart_stall_timer(&mut self) {
        if let Some(stall) = &mut self.stall {
            stall.as_mut().reset(Instant::now() + STALLED_AFTER);
        }
    }

    /// Drops the first byte, which was sent early as a zero. Returns false if it is something else.
    pub(super) fn skip_leading_zero(&mut self) -> bool {
        match self.parts.front_mut() {
            Some(Part::Bytes(bytes)) if bytes.first() == Some(&0) => {
                *bytes = bytes.slice(1..);
                true
            }
            _ => false,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.parts.is_empty() && !self.is_unflushed
    }

    /// Waits until the next piece of the files is in memory, and requests the following ones.
    pub(super) async fn read_files(&mut self, tasks: &Tasks) -> io::Result<()> {
        let Piece { slices, to } = self.files_from(self.from_files);
        let mut from = self.requested_to.max(to);
        while from < to + AHEAD_BYTES {
            let next = self.files_from(from);
            if next.slices.is_empty() {
                break;
            }
            for FileSlice { file, position, len, is_new } in next.slices {
                if !is_new && !file.is_resident(position, u64::from(len)) {
                    self.ahead.get_or_insert_default().request(&file, position, u64::from(len), tasks);
                    self.requested_to = next.to;
                }
            }
            from = next.to;
        }
        // If the piece is already being read, the kernel waits for that read and does not repeat it.
        let read = move || slices.iter().try_for_each(|s| s.file.prefetch(s.position, u64::from(s.len)));
        tasks.run_blocking(read).await.ok_or(io::ErrorKind::Interrupted)??;
        self.resident_to = to;
        Ok(())
    }

    /// What is read next where everything before `from` was: bytes of one file or of several.
    fn files_from(&self, from: u64) -> Piece {
        let from = from.max(self.from_files);
        let mut piece = Piece { slices: Vec::new(), to: from };
        let mut end = self.from_files;
        for part in &self.parts {
            let Part::File(slice) = part else { continue };
            end += u64::from(slice.len);
            let len = end.saturating_sub(piece.to).min(from + READ_BYTES - piece.to);
            if len > 0 {
                let position = slice.position + u64::from(slice.len) - (end - piece.to);
                let (file, is_new) = (Arc::clone(&slice.file), slice.is_new);
                piece.slices.push(FileSlice { file, position, len: len as u32, is_new });
                piece.to += len;
            }
            if piece.to == from + READ_BYTES {
                break;
            }
        }
        piece
    }

    /// Writes as much as the connection takes.
    pub(super) fn write(&mut self, conn: &dyn Conn) -> io::Result<Progress> {
        let mut holds_packets = false;
        let progress = self.write_parts(conn, &mut holds_packets);
        if holds_packets {
            conn.hold_packets(false);
        }
        self.charge = match (&progress, &self.memory) {
            (Ok(Progress::Blocked | Progress::Cold), Some(memory)) => {
                // Copies are made only at the front, so a response with many parts is not walked to its end.
                let front = self.parts.iter().take(SLICES_PER_WRITE_MAX);
                let bytes = front.map(|part| if let Part::Bytes(bytes) = part { bytes.len() } else { 0 });
                Some(memory.charge(bytes.sum()))
            }
            _ => None,
        };
        progress
    }

    /// The same; sets `holds_packets` where the connection was told to hold them.
    fn write_parts(&mut self, conn: &dyn Conn, holds_packets: &mut bool) -> io::Result<Progress> {
        let mut sent = 0;
        self.is_unflushed = true;
        loop {
            let result = match self.parts.front() {
                None => match conn.try_flush() {
                    Ok(()) => {
                        self.is_unflushed = false;
                        return Ok(Progress::Done);
                    }
                    Err(e) => Err(e),
                },
                Some(Part::Bytes(_)) => {
                    self.copy_small_files();
                    self.write_bytes(conn)
                }
                Some(Part::File(slice)) => {
                    let mut len = u64::from(slice.len).min(SEND_BYTES_MAX);
                    if self.from_files >= self.resident_to {
                        let is_requested = self.from_files < self.requested_to;
                        if !slice.is_new && (is_requested || !slice.file.is_resident(slice.position, len)) {
                            return Ok(Progress::Cold);
                        }
                        // A peer takes far less at a time than is looked at; what follows is not looked at again.
                        self.resident_to = self.from_files + len;
                    }
                    len = len.min(self.resident_to - self.from_files);
                    // Behind the records that a follower gets come three bytes more. They would take a packet of their own, and wake it
                    // once more.
                    if self.parts.len() > 1 && !std::mem::replace(holds_packets, true) {
                        conn.hold_packets(true);
                    }
                    self.send_file(conn, len)
                }
            };
            match result {
                Ok(more) => {
                    // A peer that reads as fast as we send takes little at a time, and is never the one to wait.
                    sent += more as u64;
                    self.restart_stall_timer();
                    if sent >= SEND_BYTES_MAX {
                        return Ok(Progress::Yield);
                    }
                }
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => return Ok(Progress::Blocked),
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) => return Err(e),
            }
        }
    }

    /// Turns small parts of files among those that are written next into bytes, up to the first that is large or not in memory.
    fn copy_small_files(&mut self) {
        let mut budget = if self.is_short_of_memory() { SMALL_BYTES } else { GATHER_BYTES_MAX };
        let mut file_bytes = 0;
        for part in self.parts.iter().take(SLICES_PER_WRITE_MAX) {
            match part {
                Part::Bytes(bytes) => budget = budget.saturating_sub(bytes.len()),
                Part::File(slice) if slice.len as usize > SMALL_BYTES.min(budget) => break,
                Part::File(slice) => {
                    budget -= slice.len as usize;
                    file_bytes += slice.len as usize;
                }
            }
        }
        // The slices share one allocation.
        let mut buffer = BytesMut::zeroed(file_bytes);
        for part in &mut self.parts {
            if buffer.is_empty() {
                return;
            }
            let Part::File(slice) = part else { continue };
            let len = slice.len as usize;
            let mut piece =
                if len == buffer.len() { std::mem::take(&mut buffer) } else { buffer.split_to(len) };
            if !slice.file.read_resident(slice.position, &mut piece) {
                return;
            }
            self.from_files += len as u64;
            *part = Part::Bytes(piece.freeze());
        }
    }

    /// Writes the run of byte parts at the front.
    fn write_bytes(&mut self, conn: &dyn Conn) -> io::Result<usize> {
        let mut slices = SmallVec::<IoSlice<'_>, SLICES_PER_WRITE_MAX>::new();
        for part in self.parts.iter().take(SLICES_PER_WRITE_MAX) {
            let Part::Bytes(bytes) = part else { break };
            slices.push(IoSlice::new(bytes));
        }
        let written = conn.try_write(&slices, slices.len() < self.parts.len())?;
        drop(slices);
        self.advance_bytes(written);
        Ok(written)
    }

    fn advance_bytes(&mut self, mut written: usize) {
        while let Some(Part::Bytes(bytes)) = self.parts.front_mut() {
            if written < bytes.len() {
                *bytes = bytes.slice(written..);
                return;
            }
            written -= bytes.len();
            self.pop();
        }
    }

    /// Sends up to `len` bytes of the file part at the front.
    fn send_file(&mut self, conn: &dyn Conn, len: u64) -> io::Result<usize> {
        let Some(Part::File(slice)) = self.parts.front_mut() else { return Ok(0) };
        let sent = match slice.file.try_send(conn, slice.position, len as usize) {
            Some(Err(e)) if e.kind() == io::ErrorKind::Unsupported => None,
            other => other,
        };
        let sent = match sent {
            // The file is shorter than the log believes: nothing right can follow on this connection.
            Some(Ok(0)) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Some(result) => result?,
            None => return self.copy_file(len),
        };
        self.take_from_file(sent);
        Ok(sent)
    }

    /// Turns the next piece of the file at the front into bytes.
    fn copy_file(&mut self, len: u64) -> io::Result<usize> {
        let copy_bytes = if self.is_short_of_memory() { SMALL_BYTES } else { COPY_BYTES };
        let Some(Part::File(slice)) = self.parts.front_mut() else { return Ok(0) };
        let mut piece = vec![0; PLAINTEXT_OFFSET + (len as usize).min(copy_bytes)];
        let read = slice.file.read_at(slice.position, &mut piece[PLAINTEXT_OFFSET..])?;
        if read == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        piece.truncate(PLAINTEXT_OFFSET + read);
        self.take_from_file(read);
        self.parts.push_front(Part::Bytes(Bytes::from(piece).slice(PLAINTEXT_OFFSET..)));
        Ok(0)
    }

    /// Leaves out the next `len` bytes of the file part at the front.
    fn take_from_file(&mut self, len: usize) {
        self.from_files += len as u64;
        if let Some(Part::File(slice)) = self.parts.front_mut() {
            slice.position += len as u64;
            slice.len -= len as u32;
            if slice.len == 0 {
                self.pop();
            }
        }
    }

    fn pop(&mut self) {
        self.parts.pop_front();
        if self.parts.is_empty() {
            // An idle connection holds no room for answers.
            self.parts = VecDeque::new();
            self.stall = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;
    use std::os::fd::BorrowedFd;
    use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
    use std::task::{Context, Poll};

    use parking_lot::Mutex;

    use super::*;
    use crate::env::disk::OpenMode;
    use crate::env::transport_test::{FaultPlan, pattern, receive};
    use crate::env::{Env, File};
    use crate::security::tls::peers_test::Peers;

    /// Takes little of a file at a time, and notes what it is sent.
    #[derive(Default)]
    struct SlowPeer {
        from_file: Mutex<Vec<(u64, usize)>>,
        writes: Mutex<Vec<Vec<u8>>>,
        calls: Mutex<Vec<&'static str>>,
        /// How many flushes block before one succeeds.
        blocked_flushes: Mutex<u32>,
        is_full: bool,
    }

    impl Conn for SlowPeer {
        fn poll_read_ready(&self, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Pending
        }
        fn try_read(&self, _buf: &mut [u8]) -> io::Result<usize> {
            Err(io::ErrorKind::WouldBlock.into())
        }
        fn poll_write_ready(&self, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
        fn try_write(&self, parts: &[IoSlice<'_>], _more_follows: bool) -> io::Result<usize> {
            if self.is_full {
                return Err(io::ErrorKind::WouldBlock.into());
            }
            let written: Vec<u8> = parts.iter().flat_map(|part| part.iter().copied()).collect();
            let len = written.len();
            self.writes.lock().push(written);
            self.calls.lock().push("write");
            Ok(len)
        }
        fn try_send_file(&self, _file: BorrowedFd<'_>, offset: u64, len: usize) -> io::Result<usize> {
            let taken = len.min(100_000);
            self.from_file.lock().push((offset, taken));
            self.calls.lock().push("send file");
            Ok(taken)
        }
        fn try_flush(&self) -> io::Result<()> {
            let mut blocked = self.blocked_flushes.lock();
            let Some(left) = blocked.checked_sub(1) else { return Ok(()) };
            *blocked = left;
            Err(io::ErrorKind::WouldBlock.into())
        }
        fn hold_packets(&self, holds: bool) {
            self.calls.lock().push(if holds { "hold" } else { "let go" });
        }
        fn peer_addr(&self) -> io::Result<SocketAddr> {
            Err(io::ErrorKind::NotConnected.into())
        }
    }

    /// Counts how often it is asked whether it is in memory, and may not be from some byte on until it is read.
    #[derive(Debug)]
    struct Watched {
        file: Arc<dyn File>,
        asked: AtomicUsize,
        resident_to: AtomicU64,
        prefetched: Mutex<Vec<(u64, u64)>>,
    }

    impl Watched {
        fn new(file: Arc<dyn File>) -> Watched {
            Watched {
                file,
                asked: AtomicUsize::new(0),
                resident_to: AtomicU64::new(u64::MAX),
                prefetched: Mutex::default(),
            }
        }
    }

    impl File for Watched {
        fn write_at(&self, offset: u64, parts: &[IoSlice<'_>]) -> io::Result<()> {
            self.file.write_at(offset, parts)
        }
        fn read_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<usize> {
            self.file.read_at(offset, buf)
        }
        fn len(&self) -> io::Result<u64> {
            self.file.len()
        }
        fn set_len(&self, len: u64) -> io::Result<()> {
            self.file.set_len(len)
        }
        fn sync(&self) -> io::Result<()> {
            self.file.sync()
        }
        fn mark_intact(&self) {}
        fn is_intact(&self) -> bool {
            false
        }
        fn unmark(&self) {}
        fn allocate(&self, offset: u64, len: u64) -> io::Result<()> {
            self.file.allocate(offset, len)
        }
        fn is_resident(&self, offset: u64, len: u64) -> bool {
            self.asked.fetch_add(1, Ordering::Relaxed);
            offset + len <= self.resident_to.load(Ordering::Relaxed)
        }
        fn prefetch(&self, offset: u64, len: u64) -> io::Result<()> {
            self.prefetched.lock().push((offset, len));
            self.resident_to.fetch_max(offset + len, Ordering::Relaxed);
            Ok(())
        }
        fn as_fd(&self) -> Option<BorrowedFd<'_>> {
            self.file.as_fd()
        }
    }

    #[test]
    fn a_response_is_not_done_until_the_transport_has_flushed_it() {
        let peer = SlowPeer { blocked_flushes: Mutex::new(1), ..SlowPeer::default() };
        let mut outbox = Outbox::default();
        outbox.push(Response::from_bytes(Bytes::from_static(b"response")), &Tasks::os());
        assert!(matches!(outbox.write(&peer).unwrap(), Progress::Blocked) && !outbox.is_empty());
        assert!(matches!(outbox.write(&peer).unwrap(), Progress::Done) && outbox.is_empty());
        assert_eq!(*peer.writes.lock(), [b"response"]);
    }

    #[test]
    fn a_turn_that_ends_with_the_last_part_leaves_the_flush_to_the_next_turn() {
        let mut outbox = Outbox::default();
        outbox.push(Response::from_bytes(vec![0; SEND_BYTES_MAX as usize].into()), &Tasks::os());
        assert!(matches!(outbox.write(&SlowPeer::default()).unwrap(), Progress::Yield));
        assert!(!outbox.is_empty());
    }

    /// The simulated disk of the node's transport sweep has no descriptors, so `sendfile` is swept here.
    #[tokio::test(start_paused = true)]
    async fn parts_of_real_files_arrive_in_full_wherever_the_socket_blocks() {
        let (dir, plan, tasks) = (tempfile::tempdir().unwrap(), FaultPlan::default(), Tasks::os());
        let content = Bytes::from(pattern(2 * SEND_BYTES_MAX as usize));
        let file = Env::os().disk.open(&dir.path().join("f"), OpenMode::CreateNew).unwrap();
        file.write_at(0, &[IoSlice::new(&content)]).unwrap();
        let limits = [SMALL_BYTES, COPY_BYTES, READ_BYTES as usize, SEND_BYTES_MAX as usize];
        // The lengths of the parts of a response, which are alternately in memory and in the file.
        let layouts =
            (limits.into_iter().flat_map(|limit| limit - 1..=limit + 1).map(|len| vec![50, len, 3]))
                .chain((SLICES_PER_WRITE_MAX - 1..=SLICES_PER_WRITE_MAX + 1).map(|count| vec![100; count]));
        for [client, server] in [plan.connect(), Peers::new("TLSv1.3").secure(plan.connect()).await] {
            for (seed, (lengths, is_new)) in
                (0..).zip(layouts.clone().flat_map(|it| [(it.clone(), true), (it, false)]))
            {
                plan.sweep(seed, &format!("a response of {lengths:?}"), async || {
                    let file = Arc::new(Watched {
                        resident_to: AtomicU64::new(0),
                        ..Watched::new(Arc::clone(&file))
                    });
                    let (mut outbox, mut end) = (Outbox::default(), 0);
                    for (index, &len) in lengths.iter().enumerate() {
                        outbox.parts.push_back(match index % 2 {
                            0 => Part::Bytes(content.slice(end..end + len)),
                            _ => Part::File(FileSlice {
                                file: file.clone(),
                                position: end as u64,
                                len: len as u32,
                                is_new,
                            }),
                        });
                        end += len;
                    }
                    while !outbox.is_empty() {
                        match outbox.write(&*server).unwrap() {
                            Progress::Blocked => {
                                std::future::poll_fn(|cx| server.poll_write_ready(cx)).await.unwrap()
                            }
                            Progress::Cold => outbox.read_files(&tasks).await.unwrap(),
                            Progress::Done | Progress::Yield => {}
                        }
                    }
                    assert!(receive(&*client, end).await == content[..end], "{lengths:?}");
                })
                .await;
            }
        }
    }

    #[test]
    fn a_file_is_sent_whole_and_by_turns_and_looked_at_once_for_each_piece_of_it() {
        let dir = tempfile::tempdir().unwrap();
        let file = Env::os().disk.open(&dir.path().join("f"), OpenMode::CreateNew).unwrap();
        let (watched, peer) = (Arc::new(Watched::new(file)), SlowPeer::default());
        let (position, len) = (1000, (SEND_BYTES_MAX * 5 / 2) as u32);
        let mut outbox = Outbox::default();
        let slice = FileSlice { file: watched.clone(), position, len, is_new: false };
        outbox.parts.push_back(Part::File(slice));
        let mut turns = 1;
        while !matches!(outbox.write(&peer).unwrap(), Progress::Done) {
            turns += 1;
        }
        assert_eq!(turns, 3);
        let mut next = position;
        for (offset, taken) in peer.from_file.lock().iter() {
            assert_eq!(*offset, next);
            next += *taken as u64;
        }
        assert_eq!(next, position + u64::from(len));
        assert_eq!(watched.asked.load(Ordering::Relaxed), 3);
    }

    #[tokio::test]
    async fn cold_files_are_read_before_they_are_sent_and_several_pieces_ahead() {
        let dir = tempfile::tempdir().unwrap();
        let len = READ_BYTES * 13 / 4;
        let cold = |name: &str| {
            let file = Env::os().disk.open(&dir.path().join(name), OpenMode::CreateNew).unwrap();
            Arc::new(Watched { resident_to: AtomicU64::new(0), ..Watched::new(file) })
        };
        let (files, tasks, peer) = ([cold("a"), cold("b")], Tasks::simulated(), SlowPeer::default());
        let resident = |file: usize| files[file].resident_to.load(Ordering::Relaxed);
        let mut outbox = Outbox::default();
        for file in &files {
            outbox.parts.push_back(Part::Bytes(Bytes::from_static(b"around")));
            let slice = FileSlice { file: file.clone(), position: 0, len: len as u32, is_new: false };
            outbox.parts.push_back(Part::File(slice));
        }
        assert!(matches!(outbox.write(&peer).unwrap(), Progress::Cold));
        assert_eq!(peer.from_file.lock().len(), 0, "nothing is sent that would have to be waited for");
        outbox.read_files(&tasks).await.unwrap();
        // Nothing of the first piece is sent yet.
        tasks.ended().await;
        assert_eq!(
            (resident(0), resident(1)),
            (len, READ_BYTES + AHEAD_BYTES - len),
            "the end of one and the front of the next"
        );
        loop {
            match outbox.write(&peer).unwrap() {
                Progress::Done => break,
                Progress::Cold => outbox.read_files(&tasks).await.unwrap(),
                Progress::Blocked | Progress::Yield => {}
            }
            let sent: usize = peer.from_file.lock().iter().map(|(_, taken)| taken).sum();
            assert!(sent as u64 <= resident(0) + resident(1));
        }
        let sent: usize = peer.from_file.lock().iter().map(|(_, taken)| taken).sum();
        assert_eq!((sent as u64, resident(0), resident(1)), (2 * len, len, len));
    }

    const MIB: u64 = 1 << 20;

    fn watched(resident_to: u64) -> Arc<Watched> {
        let dir = tempfile::tempdir().unwrap();
        let file = Env::os().disk.open(&dir.path().join("f"), OpenMode::CreateNew).unwrap();
        Arc::new(Watched { resident_to: AtomicU64::new(resident_to), ..Watched::new(file) })
    }

    /// Returns what is read ahead for fetches of 1 MiB at `positions`.
    async fn reads_beyond(file: Arc<Watched>, positions: &[u64]) -> Vec<(u64, u64)> {
        let (mut ahead, tasks) = (ReadAhead::default(), Tasks::simulated());
        for &position in positions {
            ahead.follow(&FileSlice { file: file.clone(), position, len: MIB as u32, is_new: false }, &tasks);
        }
        tasks.ended().await;
        file.prefetched.lock().clone()
    }

    #[tokio::test(start_paused = true)]
    async fn reads_for_a_slow_client_are_spread_out_and_stay_ahead_of_it() {
        let (mut ahead, tasks) = (ReadAhead::default(), Tasks::simulated());
        let files: Vec<Arc<Watched>> = (0..12).map(|_| watched(0)).collect();
        let read =
            || files.iter().flat_map(|file| file.prefetched.lock().clone()).map(|(_, len)| len).sum::<u64>();
        for fetch in 0..10 {
            for file in &files {
                assert!(fetch < 4 || file.resident_to.load(Ordering::Relaxed) >= (fetch + 1) * MIB);
                let slice =
                    FileSlice { file: file.clone(), position: fetch * MIB, len: MIB as u32, is_new: false };
                ahead.follow(&slice, &tasks);
            }
            for _ in 0..120 {
                let before = read();
                tokio::time::sleep(std::time::Duration::from_millis(2)).await;
                assert!(read() - before <= MIB / 2);
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_sequential_fetches_of_a_cold_file_read_beyond_the_response() {
        // Each slice ends with 100 bytes of an incomplete batch.
        let sequential: Vec<u64> = (0..8).map(|fetch| fetch * (MIB - 100)).collect();
        assert_eq!(
            reads_beyond(watched(0), &sequential).await,
            [
                (2 * MIB - 100, 100),
                (3 * MIB - 200, MIB + 200),
                (4 * MIB, 2 * MIB),
                (6 * MIB, 2 * MIB),
                (8 * MIB, 2 * MIB)
            ]
        );
        assert!(reads_beyond(watched(u64::MAX), &sequential).await.is_empty());
        assert!(reads_beyond(watched(0), &[0, 9, 20, 20, 5, 7].map(|at| at * MIB)).await.is_empty());
    }

    #[tokio::test]
    async fn queued_read_ahead_is_bounded_and_ends_with_the_connection() {
        for (is_open, reads) in [(true, 64), (false, 0)] {
            let (ahead, tasks, watched) = (ReadAhead::default(), Tasks::simulated(), watched(0));
            let file: Arc<dyn File> = watched.clone();
            (0..1000).for_each(|position| ahead.request(&file, position, 1, &tasks));
            let _ahead = is_open.then_some(ahead);
            tasks.ended().await;
            assert_eq!(watched.prefetched.lock().len(), reads);
        }
    }

    #[test]
    fn a_response_that_waits_is_counted_and_at_the_limit_others_copy_little() {
        let memory = MemoryGauge::new(100_000);
        let (mut waiting, full) = (Outbox::new(&memory), SlowPeer { is_full: true, ..SlowPeer::default() });
        waiting.push(Response::from_bytes(vec![0; 100_000].into()), &Tasks::os());
        assert!(matches!(waiting.write(&full).unwrap(), Progress::Blocked));
        assert_eq!(memory.used(), 100_000);

        let (mut outbox, file) = (Outbox::new(&memory), watched(u64::MAX));
        file.write_at(0, &[IoSlice::new(&[7; 1000])]).unwrap();
        for _ in 0..100 {
            let slice = FileSlice { file: file.clone(), position: 0, len: 1000, is_new: true };
            outbox.parts.extend([Part::Bytes(Bytes::from_static(b"p")), Part::File(slice)]);
        }
        assert!(matches!(outbox.write(&full).unwrap(), Progress::Blocked));
        assert!(memory.used() <= 100_000 + SMALL_BYTES + 100, "{}", memory.used());

        for outbox in [&mut waiting, &mut outbox] {
            assert!(matches!(outbox.write(&SlowPeer::default()).unwrap(), Progress::Done));
        }
        assert_eq!(memory.used(), 0);
    }

    #[test]
    fn a_hundred_small_slices_take_one_write() {
        let (file, content) = (watched(u64::MAX), Bytes::from(pattern(110_000)));
        file.write_at(0, &[IoSlice::new(&content)]).unwrap();
        let (mut outbox, peer) = (Outbox::default(), SlowPeer::default());
        for at in (0..content.len()).step_by(1100) {
            let slice = FileSlice { file: file.clone(), position: at as u64 + 40, len: 1060, is_new: true };
            outbox.parts.extend([Part::Bytes(content.slice(at..at + 40)), Part::File(slice)]);
        }
        assert!(matches!(outbox.write(&peer).unwrap(), Progress::Done));
        assert!(*peer.writes.lock() == [content.to_vec()]);
    }

    #[test]
    fn what_was_just_written_is_sent_without_a_look_whether_it_is_in_memory() {
        let dir = tempfile::tempdir().unwrap();
        let file = Env::os().disk.open(&dir.path().join("f"), OpenMode::CreateNew).unwrap();
        // Some file systems do not tell.
        let file = Arc::new(Watched { resident_to: AtomicU64::new(0), ..Watched::new(file) });
        for is_new in [true, false] {
            let (mut outbox, peer) = (Outbox::default(), SlowPeer::default());
            let slice = FileSlice { file: file.clone(), position: 0, len: 9, is_new };
            outbox.parts.push_back(Part::File(slice));
            assert_eq!(matches!(outbox.write(&peer).unwrap(), Progress::Done), is_new);
            assert_eq!(file.asked.load(Ordering::Relaxed), usize::from(!is_new));
        }
    }

    #[test]
    fn what_is_behind_a_file_goes_with_the_end_of_it() {
        let dir = tempfile::tempdir().unwrap();
        let file = Env::os().disk.open(&dir.path().join("f"), OpenMode::CreateNew).unwrap();
        file.write_at(0, &[IoSlice::new(b"0123456789")]).unwrap();
        let file = Arc::new(Watched::new(file));
        let bytes = || Part::Bytes(Bytes::from_static(b"around"));
        let calls = |behind: Option<Part>, len| {
            let (mut outbox, peer) = (Outbox::default(), SlowPeer::default());
            outbox.parts.push_back(bytes());
            let slice = FileSlice { file: file.clone(), position: 0, len, is_new: false };
            outbox.parts.push_back(Part::File(slice));
            outbox.parts.extend(behind);
            while !outbox.is_empty() {
                outbox.write(&peer).unwrap();
            }
            peer.calls.into_inner()
        };
        let large = SMALL_BYTES as u32 + 1;
        assert_eq!(calls(Some(bytes()), large), ["write", "hold", "send file", "write", "let go"]);
        assert_eq!(calls(None, large), ["write", "send file"], "nothing follows");
        assert_eq!(calls(Some(bytes()), 10), ["write"], "all of it is copied");
        // Nothing is held back while it is the turn of others.
        let in_turns = calls(Some(bytes()), SEND_BYTES_MAX as u32 * 5 / 2);
        let count = |call: &str| in_turns.iter().filter(|made| **made == call).count();
        assert_eq!((count("hold"), in_turns.last()), (count("let go"), Some(&"let go")));
    }

    #[test]
    fn a_few_records_go_out_with_what_is_around_them() {
        let dir = tempfile::tempdir().unwrap();
        let file = Env::os().disk.open(&dir.path().join("f"), OpenMode::CreateNew).unwrap();
        file.write_at(0, &[IoSlice::new(b"0123456789")]).unwrap();
        let (file, peer) = (Arc::new(Watched::new(file)), SlowPeer::default());
        let is_new = false;
        let part = |position, len| Part::File(FileSlice { file: file.clone(), position, len, is_new });
        let bytes = |bytes: &'static [u8]| Part::Bytes(Bytes::from_static(bytes));
        let large = SMALL_BYTES as u32 + 1;
        let parts =
            [bytes(b"a"), part(3, 2), bytes(b"b"), part(7, 1), bytes(b"c"), part(0, large), bytes(b"d")];
        let mut outbox = Outbox::default();
        outbox.parts.extend(parts);
        while !matches!(outbox.write(&peer).unwrap(), Progress::Done) {}
        assert_eq!(*peer.writes.lock(), [b"a34b7c".to_vec(), b"d".to_vec()]);
        assert_eq!(*peer.from_file.lock(), [(0, SMALL_BYTES + 1)], "what is large is sent from the file");
    }
}

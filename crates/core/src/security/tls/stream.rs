//! A [`Conn`] that encrypts another one, on rustls's unbuffered API.
//!
//! Records are read and encrypted in a large scratch buffer that is borrowed for one call, so a system call moves many records and an idle
//! connection holds no buffer. Every complete record is decrypted as soon as it is read. `input` therefore never holds anything that could
//! make progress without the socket, which keeps readiness simple.

use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::task::{Context, Poll};

use parking_lot::Mutex;
use rustls::CommonState;
use rustls::client::{ClientConnectionData, UnbufferedClientConnection};
use rustls::server::{ServerConnectionData, UnbufferedServerConnection};
use rustls::unbuffered::{ConnectionState, EncodeError, EncryptError, UnbufferedStatus, WriteTraffic};

use super::failure;
use crate::env::Conn;

/// The most plaintext in one record.
const FRAGMENT_BYTES: usize = 16 << 10;
/// The largest record on the wire (RFC 5246, section 6.2.3).
const RECORD_BYTES_MAX: usize = 5 + FRAGMENT_BYTES + 2048;
/// The most plaintext that one write accepts, and so about the most that a connection holds for a peer that does not read.
const WRITE_BYTES_MAX: usize = 256 << 10;
/// How far into its allocation plaintext should start. rustls copies it to 5 bytes past a page boundary, and on AMD Zen 3 a copy is 25 times
/// slower if its destination lies 1 to 31 bytes further into a page than its source. The same holds for the copy of the record.
pub const PLAINTEXT_OFFSET: usize = 64;
/// Holds the records of one write with their headers and tags, and one fragment that is being gathered.
const SCRATCH_BYTES: usize = PLAINTEXT_OFFSET + WRITE_BYTES_MAX + 4096 + FRAGMENT_BYTES;
/// The most undecrypted input: a handshake message of rustls's maximum size and the start of a record.
const INPUT_BYTES_MAX: usize = (64 << 10) + RECORD_BYTES_MAX;
/// Stops a peer that provokes protocol responses and never reads them.
const OUTPUT_BYTES_MAX: usize = 2 * SCRATCH_BYTES;

/// Scratch buffers. Each is borrowed for one call, so there are at most as many as threads.
#[derive(Default)]
pub(super) struct ScratchPool(Mutex<Vec<Box<[u8]>>>);

impl ScratchPool {
    pub(super) fn with<T>(&self, work: impl FnOnce(&mut [u8]) -> T) -> T {
        let free = self.0.lock().pop();
        let mut scratch = free.unwrap_or_else(|| vec![0; SCRATCH_BYTES].into_boxed_slice());
        let result = work(&mut scratch);
        self.0.lock().push(scratch);
        result
    }
}

/// The client's or the server's side of a connection, for which rustls has no common trait.
pub(super) trait Side: Send + 'static {
    type Data;
    fn process<'c, 'i>(&'c mut self, input: &'i mut [u8]) -> UnbufferedStatus<'c, 'i, Self::Data>;
    fn common(&self) -> &CommonState;
}

impl Side for UnbufferedClientConnection {
    type Data = ClientConnectionData;
    fn process<'c, 'i>(&'c mut self, input: &'i mut [u8]) -> UnbufferedStatus<'c, 'i, Self::Data> {
        self.process_tls_records(input)
    }
    fn common(&self) -> &CommonState {
        self
    }
}

impl Side for UnbufferedServerConnection {
    type Data = ServerConnectionData;
    fn process<'c, 'i>(&'c mut self, input: &'i mut [u8]) -> UnbufferedStatus<'c, 'i, Self::Data> {
        self.process_tls_records(input)
    }
    fn common(&self) -> &CommonState {
        self
    }
}

/// The TLS state of a connection and what is buffered around it.
pub(super) struct Session<S> {
    side: S,
    /// An incomplete record or handshake message.
    input: Vec<u8>,
    /// Decrypted bytes that did not fit into the caller's buffer.
    plaintext: Backlog,
    /// Records that the socket has not taken.
    output: Backlog,
    /// The peer has sent close_notify or closed the socket.
    has_input_ended: bool,
    output_state: OutputState,
    /// Reported once the plaintext that preceded it has been read.
    error: Option<Box<rustls::Error>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum OutputState {
    Open,
    /// The socket is shut down when `output`, which ends with close_notify, has been written.
    Closing,
    Closed,
}

impl<S: Side> Session<S> {
    pub(super) fn new(side: S) -> Session<S> {
        Session {
            side,
            input: Vec::new(),
            plaintext: Backlog::default(),
            output: Backlog::default(),
            has_input_ended: false,
            output_state: OutputState::Open,
            error: None,
        }
    }

    pub(super) fn common(&self) -> &CommonState {
        self.side.common()
    }

    pub(super) fn has_input_ended(&self) -> bool {
        self.has_input_ended
    }

    pub(super) fn check(&self) -> io::Result<()> {
        self.error.as_deref().map_or(Ok(()), |error| Err(failure::to_io_error(error)))
    }

    /// Reads from the socket once and decrypts into `buf`. Returns how many bytes were received, and how many were put into `buf`.
    pub(super) fn receive(
        &mut self,
        conn: &dyn Conn,
        scratch: &mut [u8],
        buf: &mut [u8],
    ) -> io::Result<(usize, usize)> {
        let held = self.input.len();
        // Reading much more than `buf` takes would cost another copy, and memory that no limit accounts for.
        let end = (buf.len() + buf.len() / 256).max(held + RECORD_BYTES_MAX).min(scratch.len());
        let received = conn.try_read(&mut scratch[held..end])?;
        if received == 0 {
            // Kafka's frames carry their length, so a missing close_notify cannot hide a truncation.
            self.has_input_ended = true;
            return Ok((0, 0));
        }
        scratch[..held].copy_from_slice(&self.input);
        Ok((received, self.process(&mut scratch[..held + received], buf)))
    }

    /// Processes all complete records of `input`, which starts with `self.input`, and keeps the rest. Returns how much of `buf` it filled.
    pub(super) fn process(&mut self, input: &mut [u8], buf: &mut [u8]) -> usize {
        let (mut start, mut filled) = (0, 0);
        let (mut overflow, mut responses) = (Vec::new(), Vec::new());
        // After an error rustls must not see the input again, but it still has an alert to hand over.
        while self.error.is_none() || self.side.common().wants_write() {
            let UnbufferedStatus { mut discard, state } = self.side.process(&mut input[start..]);
            let mut is_done = false;
            match state {
                Ok(ConnectionState::ReadTraffic(mut traffic)) => {
                    while let Some(Ok(record)) = traffic.next_record() {
                        let (fits, rest) =
                            record.payload.split_at(record.payload.len().min(buf.len() - filled));
                        buf[filled..filled + fits.len()].copy_from_slice(fits);
                        filled += fits.len();
                        overflow.extend_from_slice(rest);
                        discard += record.discard;
                    }
                }
                Ok(ConnectionState::EncodeTlsData(mut data)) => {
                    if let Err(EncodeError::InsufficientSize(size)) = data.encode(&mut []) {
                        let at = responses.len();
                        responses.resize(at + size.required_size, 0);
                        data.encode(&mut responses[at..])
                            .expect("the buffer has the size that rustls asked for");
                    }
                }
                Ok(ConnectionState::TransmitTlsData(data)) => data.done(),
                Ok(ConnectionState::PeerClosed) => self.has_input_ended = true,
                Ok(_) => is_done = true,
                Err(error) => is_done = self.error.replace(Box::new(error)).is_some(),
            }
            start += discard;
            if is_done {
                break;
            }
        }
        self.input = input[start..].to_vec();
        self.plaintext.append(overflow);
        if self.output_state == OutputState::Open {
            self.output.append(responses);
        }
        if self.input.len() > INPUT_BYTES_MAX || self.output.len() > OUTPUT_BYTES_MAX {
            self.error.get_or_insert_with(|| Box::new(rustls::Error::PeerSentOversizedRecord));
        }
        filled
    }

    fn read(&mut self, conn: &dyn Conn, pool: &ScratchPool, buf: &mut [u8]) -> io::Result<usize> {
        if !self.plaintext.is_empty() {
            let len = self.plaintext.len().min(buf.len());
            buf[..len].copy_from_slice(&self.plaintext[..len]);
            self.plaintext.consume(len);
            return Ok(len);
        }
        if self.error.is_none() && !self.has_input_ended {
            let had_output = !self.output.is_empty();
            let (_, filled) = pool.with(|scratch| self.receive(conn, scratch, buf))?;
            if !had_output {
                // The writer does not know of an alert. If the socket does not take it now, it leaves with the next write.
                drop(self.flush(conn));
            }
            if filled > 0 {
                return Ok(filled);
            }
        }
        self.check()?;
        if self.has_input_ended { Ok(0) } else { Err(io::ErrorKind::WouldBlock.into()) }
    }

    /// Has `encrypt` write records to `out`, and returns their length.
    fn seal(
        &mut self,
        out: &mut [u8],
        encrypt: impl FnOnce(&mut WriteTraffic<'_, S::Data>, &mut [u8]) -> Result<usize, EncryptError>,
    ) -> io::Result<usize> {
        let mut len = 0;
        loop {
            // rustls keeps positions in a partial handshake message, so it needs the input here too.
            match self.side.process(&mut self.input).state.map_err(|error| failure::to_io_error(&error))? {
                ConnectionState::WriteTraffic(mut traffic) => {
                    return Ok(len + encrypt(&mut traffic, &mut out[len..]).map_err(io::Error::other)?);
                }
                ConnectionState::EncodeTlsData(mut data) => {
                    len += data.encode(&mut out[len..]).map_err(io::Error::other)?;
                }
                ConnectionState::TransmitTlsData(data) => data.done(),
                _ => return Err(io::ErrorKind::BrokenPipe.into()),
            }
        }
    }

    /// Encrypts the start of `parts` and sends it. Small parts share a record.
    fn write(
        &mut self,
        conn: &dyn Conn,
        scratch: &mut [u8],
        parts: &[IoSlice<'_>],
        more_follows: bool,
    ) -> io::Result<usize> {
        let (fragment, records) = scratch[PLAINTEXT_OFFSET..].split_at_mut(FRAGMENT_BYTES);
        let total: usize = parts.iter().map(|part| part.len()).sum();
        let accepted = total.min(WRITE_BYTES_MAX);
        let (mut left, mut gathered, mut len) = (accepted, 0, 0);
        for part in parts {
            let mut part = &part[..part.len().min(left)];
            left -= part.len();
            while !part.is_empty() {
                let direct = if left == 0 { part.len() } else { part.len() - part.len() % FRAGMENT_BYTES };
                let plaintext = if gathered == 0 && direct > 0 {
                    part.split_off(..direct).unwrap_or_default()
                } else {
                    let head =
                        part.split_off(..part.len().min(FRAGMENT_BYTES - gathered)).unwrap_or_default();
                    fragment[gathered..gathered + head.len()].copy_from_slice(head);
                    gathered += head.len();
                    if gathered < FRAGMENT_BYTES && left > 0 {
                        continue;
                    }
                    &fragment[..std::mem::take(&mut gathered)]
                };
                len += self.seal(&mut records[len..], |traffic, out| traffic.encrypt(plaintext, out))?;
            }
        }
        let sent = match conn.try_write(&[IoSlice::new(&records[..len])], more_follows || accepted < total) {
            Ok(sent) => sent,
            Err(e) if is_transient(&e) => 0,
            Err(e) => return Err(e),
        };
        self.output.append(records[sent..len].to_vec());
        Ok(accepted)
    }

    pub(super) fn flush(&mut self, conn: &dyn Conn) -> io::Result<()> {
        while !self.output.is_empty() {
            match conn.try_write(&[IoSlice::new(&self.output)], false) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(sent) => self.output.consume(sent),
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                Err(e) => return Err(e),
            }
        }
        if self.output_state == OutputState::Closing {
            self.output_state = OutputState::Closed;
            return conn.shut_down_output();
        }
        Ok(())
    }

    fn shut_down(&mut self, conn: &dyn Conn) -> io::Result<()> {
        if self.output_state == OutputState::Open {
            self.output_state = OutputState::Closing;
            if self.error.is_none() {
                let mut alert = [0; 256];
                let len = self.seal(&mut alert, |traffic, out| traffic.queue_close_notify(out))?;
                self.output.append(alert[..len].to_vec());
            }
        }
        self.flush(conn).or_else(|e| if is_transient(&e) { Ok(()) } else { Err(e) })
    }
}

/// Bytes that are consumed from the front. Unlike `Bytes`, it knows the size of its allocation.
#[derive(Default)]
struct Backlog {
    bytes: Vec<u8>,
    consumed: usize,
}

impl Backlog {
    fn append(&mut self, more: Vec<u8>) {
        if !more.is_empty() {
            let bytes = if self.is_empty() { more } else { [&self[..], &more[..]].concat() };
            *self = Backlog { bytes, consumed: 0 };
        }
    }

    /// Drops the first `len` bytes, and the allocation with the last of them.
    fn consume(&mut self, len: usize) {
        self.consumed += len;
        if self.is_empty() {
            *self = Backlog::default();
        }
    }
}

impl std::ops::Deref for Backlog {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes[self.consumed..]
    }
}

pub(super) fn is_transient(e: &io::Error) -> bool {
    matches!(e.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted)
}

/// A connection whose handshake is complete.
pub(super) struct TlsStream<S: Side> {
    conn: Box<dyn Conn>,
    pool: Arc<ScratchPool>,
    session: Mutex<Box<Session<S>>>,
}

impl<S: Side> TlsStream<S> {
    pub(super) fn new(conn: Box<dyn Conn>, pool: Arc<ScratchPool>, session: Box<Session<S>>) -> TlsStream<S> {
        TlsStream { conn, pool, session: Mutex::new(session) }
    }
}

impl<S: Side> Conn for TlsStream<S> {
    fn poll_read_ready(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut session = self.session.lock();
        // After `shut_down_output` the caller only waits for the peer to close, which the peer does once it has the rest of the output.
        while session.output_state == OutputState::Closing && self.conn.poll_write_ready(cx)?.is_ready() {
            session.shut_down(&*self.conn)?;
        }
        if !session.plaintext.is_empty() || session.has_input_ended || session.error.is_some() {
            return Poll::Ready(Ok(()));
        }
        self.conn.poll_read_ready(cx)
    }

    fn try_read(&self, buf: &mut [u8]) -> io::Result<usize> {
        self.session.lock().read(&*self.conn, &self.pool, buf)
    }

    fn poll_write_ready(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.conn.poll_write_ready(cx)
    }

    fn try_write(&self, parts: &[IoSlice<'_>], more_follows: bool) -> io::Result<usize> {
        let mut session = self.session.lock();
        session.flush(&*self.conn)?;
        session.check()?;
        if session.output_state != OutputState::Open {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        if parts.iter().all(|part| part.is_empty()) {
            // The server detects a reset with an empty write.
            return self.conn.try_write(parts, more_follows);
        }
        self.pool.with(|scratch| session.write(&*self.conn, scratch, parts, more_follows))
    }

    fn try_flush(&self) -> io::Result<()> {
        self.session.lock().flush(&*self.conn)
    }

    fn allocated_bytes(&self) -> usize {
        let session = self.session.lock();
        session.input.capacity() + session.plaintext.bytes.capacity() + session.output.bytes.capacity()
    }

    fn try_send_file(&self, _file: BorrowedFd<'_>, _offset: u64, _len: usize) -> io::Result<usize> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn hold_packets(&self, holds: bool) {
        self.conn.hold_packets(holds);
    }

    fn note_no_queue(&self) {
        self.conn.note_no_queue();
    }

    fn set_send_buffer(&self, bytes: usize) -> io::Result<()> {
        self.conn.set_send_buffer(bytes)
    }

    fn shut_down_output(&self) -> io::Result<()> {
        self.session.lock().shut_down(&*self.conn)
    }

    fn peer_addr(&self) -> io::Result<SocketAddr> {
        self.conn.peer_addr()
    }
}

impl<S: Side> Drop for TlsStream<S> {
    /// OpenSSL 3 reports a protocol error if a connection closes without close_notify.
    fn drop(&mut self) {
        if !std::thread::panicking() {
            drop(self.session.get_mut().shut_down(&*self.conn));
        }
    }
}

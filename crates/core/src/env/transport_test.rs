//! An in-memory transport for tests that blocks or shortens the reads and writes that a [`FaultPlan`] selects.

use std::collections::VecDeque;
use std::io::{self, IoSlice, Read as _};
use std::net::SocketAddr;
use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use parking_lot::Mutex;

use super::Conn;
use crate::types::Rng;

/// How much a call transfers before the socket blocks. The socket stays blocked until the caller waits for readiness.
#[derive(Clone, Copy, Debug)]
enum Transfer {
    Nothing,
    OneByte,
    Half,
    AllButOneByte,
}

const TRANSFERS: [Transfer; 4] =
    [Transfer::Nothing, Transfer::OneByte, Transfer::Half, Transfer::AllButOneByte];

#[derive(Clone, Copy, Debug, Default)]
enum Fault {
    #[default]
    None,
    AtCall(usize, Transfer),
    AtEveryCall(Transfer),
}

#[derive(Default)]
struct PlanState {
    fault: Fault,
    calls: usize,
}

/// Numbers the reads and writes of both ends of its connections, and decides which of them fall short.
#[derive(Clone, Default)]
pub struct FaultPlan(Arc<Mutex<PlanState>>);

impl FaultPlan {
    /// Both ends of a connection with unlimited buffers, so that it blocks only where the plan says.
    pub fn connect(&self) -> [Box<dyn Conn>; 2] {
        let pipes = [Arc::default(), Arc::default()];
        [0, 1].map(|side| -> Box<dyn Conn> {
            let (input, output) = (Arc::clone(&pipes[side]), Arc::clone(&pipes[1 - side]));
            Box::new(Socket { input, output, plan: self.clone() })
        })
    }

    /// Repeats `exchange` with a fault at every call, and then with one at each call in turn. The seed chooses the kinds of the latter.
    /// Panics if an exchange hangs, which takes no real time on a paused clock.
    pub async fn sweep(&self, seed: u64, what: &str, exchange: impl AsyncFn()) {
        let run = async |fault| {
            *self.0.lock() = PlanState { fault, calls: 0 };
            let finished = tokio::time::timeout(Duration::from_secs(20), exchange()).await;
            assert!(finished.is_ok(), "{what} hangs with {fault:?}");
            std::mem::take(&mut *self.0.lock()).calls
        };
        for transfer in [Transfer::Half, Transfer::AllButOneByte] {
            assert!(run(Fault::AtEveryCall(transfer)).await > 0, "{what} does not use the transport");
        }
        let (mut rng, mut call) = (Rng::new(seed), 0);
        while run(Fault::AtCall(call, TRANSFERS[rng.next_u64() as usize % TRANSFERS.len()])).await > call {
            call += 1;
        }
    }

    /// How many of `len` bytes the next call transfers.
    fn allow(&self, len: usize, is_blocked: &mut bool) -> io::Result<usize> {
        if *is_blocked {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        let mut state = self.0.lock();
        state.calls += 1;
        let transfer = match state.fault {
            Fault::AtCall(call, transfer) if call + 1 == state.calls => transfer,
            Fault::AtEveryCall(transfer) => transfer,
            _ => return Ok(len),
        };
        *is_blocked = true;
        match transfer {
            Transfer::Nothing => Err(io::ErrorKind::WouldBlock.into()),
            _ if len <= 1 => Ok(len),
            Transfer::OneByte => Ok(1),
            Transfer::Half => Ok(len / 2),
            Transfer::AllButOneByte => Ok(len - 1),
        }
    }
}

#[derive(Default)]
struct Pipe {
    bytes: VecDeque<u8>,
    is_closed: bool,
    is_reader_blocked: bool,
    is_writer_blocked: bool,
    reader: Option<Waker>,
}

struct Socket {
    input: Arc<Mutex<Pipe>>,
    output: Arc<Mutex<Pipe>>,
    plan: FaultPlan,
}

/// A blocked socket becomes ready after its task has yielded once.
fn poll_unblocked(is_blocked: &mut bool, cx: &Context<'_>) -> Poll<io::Result<()>> {
    if std::mem::take(is_blocked) {
        cx.waker().wake_by_ref();
        return Poll::Pending;
    }
    Poll::Ready(Ok(()))
}

impl Conn for Socket {
    fn poll_read_ready(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut pipe = self.input.lock();
        if pipe.bytes.is_empty() && !pipe.is_closed {
            pipe.reader = Some(cx.waker().clone());
            return Poll::Pending;
        }
        poll_unblocked(&mut pipe.is_reader_blocked, cx)
    }

    fn try_read(&self, buf: &mut [u8]) -> io::Result<usize> {
        let pipe = &mut *self.input.lock();
        if pipe.bytes.is_empty() {
            return if pipe.is_closed { Ok(0) } else { Err(io::ErrorKind::WouldBlock.into()) };
        }
        let len = self.plan.allow(buf.len().min(pipe.bytes.len()), &mut pipe.is_reader_blocked)?;
        pipe.bytes.read_exact(&mut buf[..len]).map(|()| len)
    }

    fn poll_write_ready(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        poll_unblocked(&mut self.output.lock().is_writer_blocked, cx)
    }

    fn try_write(&self, parts: &[IoSlice<'_>], _more_follows: bool) -> io::Result<usize> {
        let pipe = &mut *self.output.lock();
        let len = self.plan.allow(parts.iter().map(|part| part.len()).sum(), &mut pipe.is_writer_blocked)?;
        let end = pipe.bytes.len() + len;
        for part in parts {
            pipe.bytes.extend(&part[..part.len().min(end - pipe.bytes.len())]);
        }
        pipe.reader.take().into_iter().for_each(Waker::wake);
        Ok(len)
    }

    fn try_send_file(&self, file: BorrowedFd<'_>, offset: u64, len: usize) -> io::Result<usize> {
        let mut bytes = vec![0; len];
        let read = rustix::io::pread(file, &mut bytes[..], offset)?;
        self.try_write(&[IoSlice::new(&bytes[..read])], false)
    }

    fn shut_down_output(&self) -> io::Result<()> {
        let mut pipe = self.output.lock();
        pipe.is_closed = true;
        pipe.reader.take().into_iter().for_each(Waker::wake);
        Ok(())
    }

    fn peer_addr(&self) -> io::Result<SocketAddr> {
        Ok(([127, 0, 0, 1], 1).into())
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        drop(self.shut_down_output());
    }
}

/// Writes and flushes `bytes`.
pub async fn send(conn: &dyn Conn, mut bytes: &[u8]) {
    while !bytes.is_empty() || conn.try_flush().is_err() {
        std::future::poll_fn(|cx| conn.poll_write_ready(cx)).await.expect("the connection is open");
        match conn.try_write(&[IoSlice::new(bytes)], false) {
            Ok(written) => bytes = &bytes[written..],
            Err(error) => assert_eq!(error.kind(), io::ErrorKind::WouldBlock),
        }
    }
}

/// Reads `len` bytes, or fewer if the stream ends first.
pub async fn receive(conn: &dyn Conn, len: usize) -> Vec<u8> {
    let (mut bytes, mut filled) = (vec![0; len], 0);
    while filled < bytes.len() {
        std::future::poll_fn(|cx| conn.poll_read_ready(cx)).await.expect("the connection is open");
        match conn.try_read(&mut bytes[filled..]) {
            Ok(0) => bytes.truncate(filled),
            Ok(read) => filled += read,
            Err(error) => assert_eq!(error.kind(), io::ErrorKind::WouldBlock),
        }
    }
    bytes
}

/// `len` bytes in which a lost or repeated range shows.
pub fn pattern(len: usize) -> Vec<u8> {
    let mut bytes = (0..251).collect::<Vec<u8>>().repeat(len / 251 + 1);
    bytes.truncate(len);
    bytes
}

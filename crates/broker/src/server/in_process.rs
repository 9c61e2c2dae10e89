//! Connections within the process, over which the console reaches its own broker without a socket or a handshake.

use std::collections::VecDeque;
use std::io::{self, IoSlice, Read as _};
use std::net::SocketAddr;
use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use parking_lot::Mutex;

use super::{ConnectionSettings, Place, serve};
use crate::api::stats::ConnectionStats;
use crate::api::{Broker, ConnectionInfo};
use crate::env::Conn;

/// What one direction buffers before its writer has to wait.
const BUFFER_BYTES_MAX: usize = 256 << 10;

/// Serves a connection like any other, and returns the client's end. The caller bounds the number of these connections.
pub fn connect_in_process(
    broker: &Arc<Broker>,
    settings: &Arc<ConnectionSettings>,
    info: ConnectionInfo,
) -> Box<dyn Conn> {
    let ([client, server], info) = (End::pair(info.peer), Arc::new(info));
    ConnectionStats::list(&info);
    let serving = serve(Box::new(server), Arc::clone(broker), info, Arc::clone(settings), Place::new());
    broker.tasks.spawn("in-process connection", serving);
    Box::new(client)
}

/// One direction of a connection.
#[derive(Default)]
struct Pipe {
    bytes: VecDeque<u8>,
    is_closed: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

fn wake(waker: &mut Option<Waker>) {
    if let Some(waker) = waker.take() {
        waker.wake();
    }
}

struct End {
    input: Arc<Mutex<Pipe>>,
    output: Arc<Mutex<Pipe>>,
    peer: SocketAddr,
}

impl End {
    fn pair(peer: SocketAddr) -> [End; 2] {
        let (input, output) = (Arc::default(), Arc::default());
        [End { input: Arc::clone(&output), output: Arc::clone(&input), peer }, End { input, output, peer }]
    }
}

impl Conn for End {
    fn poll_read_ready(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut pipe = self.input.lock();
        if pipe.is_closed || !pipe.bytes.is_empty() {
            return Poll::Ready(Ok(()));
        }
        pipe.reader = Some(cx.waker().clone());
        Poll::Pending
    }

    fn try_read(&self, buf: &mut [u8]) -> io::Result<usize> {
        let mut pipe = self.input.lock();
        if pipe.bytes.is_empty() && !pipe.is_closed {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        let count = pipe.bytes.read(buf)?;
        if pipe.bytes.is_empty() {
            // An idle connection holds no buffer.
            pipe.bytes = VecDeque::new();
        }
        wake(&mut pipe.writer);
        Ok(count)
    }

    fn poll_write_ready(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut pipe = self.output.lock();
        if pipe.is_closed || pipe.bytes.len() < BUFFER_BYTES_MAX {
            return Poll::Ready(Ok(()));
        }
        pipe.writer = Some(cx.waker().clone());
        Poll::Pending
    }

    fn try_write(&self, parts: &[IoSlice<'_>], _more_follows: bool) -> io::Result<usize> {
        let mut pipe = self.output.lock();
        let before = pipe.bytes.len();
        if pipe.is_closed {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        if before >= BUFFER_BYTES_MAX {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        for part in parts {
            let count = part.len().min(BUFFER_BYTES_MAX - pipe.bytes.len());
            pipe.bytes.extend(&part[..count]);
        }
        wake(&mut pipe.reader);
        Ok(pipe.bytes.len() - before)
    }

    fn try_send_file(&self, _file: BorrowedFd<'_>, _offset: u64, _len: usize) -> io::Result<usize> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn peer_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.peer)
    }
}

impl Drop for End {
    fn drop(&mut self) {
        for pipe in [&self.input, &self.output] {
            let mut pipe = pipe.lock();
            pipe.is_closed = true;
            wake(&mut pipe.reader);
            wake(&mut pipe.writer);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_writer_waits_for_capacity_and_a_reader_gets_everything_before_the_end() {
        let [client, server] = End::pair(([127, 0, 0, 1], 0).into());
        let sent: Vec<u8> = (0..BUFFER_BYTES_MAX + 10).map(|at| at as u8).collect();
        let (head, tail) = sent.split_at(7);
        let mut received = vec![0; sent.len()];
        assert_eq!(server.try_read(&mut received).unwrap_err().kind(), io::ErrorKind::WouldBlock);
        assert_eq!(
            client.try_write(&[IoSlice::new(head), IoSlice::new(tail)], false).unwrap(),
            BUFFER_BYTES_MAX
        );
        assert_eq!(
            client.try_write(&[IoSlice::new(tail)], false).unwrap_err().kind(),
            io::ErrorKind::WouldBlock
        );
        drop(client);
        assert_eq!(server.try_read(&mut received).unwrap(), BUFFER_BYTES_MAX);
        assert_eq!(received[..BUFFER_BYTES_MAX], sent[..BUFFER_BYTES_MAX]);
        assert_eq!(server.try_read(&mut received).unwrap(), 0);
        assert_eq!(
            server.try_write(&[IoSlice::new(head)], false).unwrap_err().kind(),
            io::ErrorKind::BrokenPipe
        );
    }
}

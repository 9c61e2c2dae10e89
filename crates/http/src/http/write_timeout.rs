//! Fails a connection whose client has stopped reading, so that its response is freed.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use hyper::rt::{Read, ReadBufCursor, Write};
use tokio::time::{Instant, Sleep, sleep};

/// A socket takes nothing until megabytes of the kernel's buffers have drained, which takes a slow reader minutes.
const STALL_TIME_MAX: Duration = Duration::from_secs(15 * 60);

pub(super) struct WriteTimeout<Io> {
    io: Io,
    limit: Duration,
    /// Asked after each `limit` of a stall.
    may_wait: Box<dyn Fn() -> bool + Send>,
    /// Since when the socket takes nothing, and the next check.
    stalled: Option<(Instant, Pin<Box<Sleep>>)>,
}

impl<Io: Unpin> WriteTimeout<Io> {
    pub(super) fn new(
        io: Io,
        limit: Duration,
        may_wait: impl Fn() -> bool + Send + 'static,
    ) -> WriteTimeout<Io> {
        WriteTimeout { io, limit, may_wait: Box::new(may_wait), stalled: None }
    }

    fn poll_output<T>(
        &mut self,
        cx: &mut Context<'_>,
        write: impl FnOnce(Pin<&mut Io>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if let Poll::Ready(result) = write(Pin::new(&mut self.io), cx) {
            self.stalled = None;
            return Poll::Ready(result);
        }
        let (since, check) =
            self.stalled.get_or_insert_with(|| (Instant::now(), Box::pin(sleep(self.limit))));
        while check.as_mut().poll(cx).is_ready() {
            if since.elapsed() >= STALL_TIME_MAX || !(self.may_wait)() {
                return Poll::Ready(Err(io::Error::new(
                    io::ErrorKind::TimedOut,
                    "the client does not read its response",
                )));
            }
            check.as_mut().reset(Instant::now() + self.limit);
        }
        Poll::Pending
    }
}

impl<Io: Read + Unpin> Read for WriteTimeout<Io> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_read(cx, buf)
    }
}

impl<Io: Write + Unpin> Write for WriteTimeout<Io> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_output(cx, |io, cx| io.poll_write(cx, buf))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.poll_output(cx, |io, cx| io.poll_write_vectored(cx, parts))
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_output(cx, Write::poll_flush)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_output(cx, Write::poll_shutdown)
    }
}

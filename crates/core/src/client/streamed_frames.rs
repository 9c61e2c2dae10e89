//! The responses of a [`RequestStream`](super::RequestStream) that have been read from the socket, and wait for their receiver.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use parking_lot::Mutex;

/// The socket is not read while this many bytes are queued, so the responses for a slow receiver wait in the kernel.
const QUEUED_BYTES_MAX: usize = 256 << 10;
/// A smaller frame counts as this many bytes, which bounds the number of frames.
const FRAME_BYTES_MIN: usize = 1 << 10;

#[derive(Default)]
pub(super) struct StreamedFrames(Mutex<Queue>);

#[derive(Default)]
struct Queue {
    frames: VecDeque<Bytes>,
    bytes: usize,
    receiver: Option<Waker>,
    socket_reader: Option<Waker>,
}

impl StreamedFrames {
    /// Ready if the socket may be read.
    pub(super) fn poll_capacity(&self, cx: &mut Context<'_>) -> Poll<()> {
        let mut queue = self.0.lock();
        if queue.bytes < QUEUED_BYTES_MAX {
            return Poll::Ready(());
        }
        queue.socket_reader = Some(cx.waker().clone());
        Poll::Pending
    }

    pub(super) fn push(&self, frame: Bytes) {
        let mut queue = self.0.lock();
        queue.bytes += frame.len().max(FRAME_BYTES_MIN);
        queue.frames.push_back(frame);
        let receiver = queue.receiver.take();
        drop(queue);
        receiver.into_iter().for_each(Waker::wake);
    }

    /// Waits for the next frame. It is cancel safe.
    pub(super) async fn next(&self) -> Bytes {
        poll_fn(|cx| {
            let mut queue = self.0.lock();
            let Some(frame) = queue.frames.pop_front() else {
                queue.receiver = Some(cx.waker().clone());
                return Poll::Pending;
            };
            queue.bytes -= frame.len().max(FRAME_BYTES_MIN);
            let socket_reader = queue.socket_reader.take();
            drop(queue);
            socket_reader.into_iter().for_each(Waker::wake);
            Poll::Ready(frame)
        })
        .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn the_socket_is_not_read_while_the_receiver_is_behind() {
        let frames = StreamedFrames::default();
        let may_read = || frames.poll_capacity(&mut Context::from_waker(Waker::noop())).is_ready();
        frames.push(Bytes::from(vec![0; QUEUED_BYTES_MAX]));
        assert!(!may_read());
        assert_eq!(frames.next().await.len(), QUEUED_BYTES_MAX);
        let accepted = (0..1000).take_while(|_| may_read()).inspect(|_| frames.push(Bytes::new())).count();
        assert_eq!(accepted, QUEUED_BYTES_MAX / FRAME_BYTES_MIN);
    }
}

//! The other end of calls, for tests.

use std::future::poll_fn;
use std::io::{self, IoSlice};

use bytes::{Bytes, BytesMut};

use crate::env::{Conn, Listener, Tasks};
use crate::wire::frame;

/// The largest request that is taken.
const REQUEST_BYTES_MAX: usize = 64 << 20;

/// Answers the requests of each connection in their order, for as long as the listener is there.
pub async fn serve<A: Future<Output = Bytes> + Send + 'static>(
    listener: Box<dyn Listener>,
    tasks: Tasks,
    answer: impl Fn(Bytes) -> A + Clone + Send + Sync + 'static,
) {
    while let Ok(conn) = listener.accept().await {
        let answer = answer.clone();
        tasks.spawn("connection", async move {
            let mut inbox = BytesMut::new();
            while let Some(request) = next_frame(&*conn, &mut inbox).await {
                let bytes = answer(request).await;
                if !send(&*conn, &bytes).await {
                    return;
                }
            }
        });
    }
}

/// Reads the next frame of a connection; `None` once that is closed.
pub(crate) async fn next_frame(conn: &dyn Conn, inbox: &mut BytesMut) -> Option<Bytes> {
    loop {
        if let Some(frame) = frame::take(inbox, REQUEST_BYTES_MAX).unwrap() {
            return Some(frame);
        }
        poll_fn(|cx| conn.poll_read_ready(cx)).await.ok()?;
        let mut buf = vec![0; 1 << 16];
        match conn.try_read(&mut buf) {
            Ok(0) => return None,
            Ok(read) => inbox.extend_from_slice(&buf[..read]),
            Err(e) if e.kind() == io::ErrorKind::WouldBlock => {}
            Err(_) => return None,
        }
    }
}

/// Writes all of `bytes`. False if the connection ends before.
pub(crate) async fn send(conn: &dyn Conn, mut bytes: &[u8]) -> bool {
    while !bytes.is_empty() {
        if poll_fn(|cx| conn.poll_write_ready(cx)).await.is_err() {
            return false;
        }
        match conn.try_write(&[IoSlice::new(bytes)], false) {
            Ok(written) => bytes = &bytes[written..],
            Err(e) if e.kind() == io::ErrorKind::WouldBlock => {}
            Err(_) => return false,
        }
    }
    true
}

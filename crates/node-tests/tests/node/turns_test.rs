//! Clients that always have more to do leave others their turns, and their memory.

use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::BytesMut;
use tokio::task::JoinHandle;

use super::Node;
use super::test_node::{AN_HOUR_MS, connection_info, make_synced_topic, on_a_node, produce, records};
use crate::env::{Conn, Signal};
use crate::schema::api::ApiVersionsRequest;
use crate::server::{ConnectionSettings, Place, RequestMemory, serve};
use crate::wire::records::BatchBuilder;

/// So many requests would each have to wait for all others.
const REQUESTS: usize = 100;

/// A client that has its next requests ready whenever somebody looks for them, until it leaves.
struct Eager {
    /// What comes with one read, if there is room.
    requests: BytesMut,
    times: usize,
    /// It takes its answers.
    reads: bool,
    seen: Arc<Seen>,
}

/// What has gone through the connection of an [`Eager`] client.
#[derive(Default)]
struct Seen {
    bytes_read: AtomicUsize,
    writes: AtomicUsize,
    /// Given when the node stops.
    stopping: Signal,
}

impl Conn for Eager {
    fn poll_read_ready(&self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
    fn try_read(&self, buf: &mut [u8]) -> io::Result<usize> {
        let read = self.seen.bytes_read.load(Ordering::Relaxed);
        let rest = &self.requests[read % self.requests.len()..];
        let taken = if read == self.times * self.requests.len() { 0 } else { rest.len().min(buf.len()) };
        buf[..taken].copy_from_slice(&rest[..taken]);
        self.seen.bytes_read.fetch_add(taken, Ordering::Relaxed);
        Ok(taken)
    }
    fn poll_write_ready(&self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.reads { Poll::Ready(Ok(())) } else { Poll::Pending }
    }
    fn try_write(&self, parts: &[IoSlice<'_>], _more_follows: bool) -> io::Result<usize> {
        if !self.reads {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        self.seen.writes.fetch_add(1, Ordering::Relaxed);
        Ok(parts.iter().map(|part| part.len()).sum())
    }
    fn try_send_file(&self, _: BorrowedFd<'_>, _: u64, _: usize) -> io::Result<usize> {
        Err(io::ErrorKind::Unsupported.into())
    }
    fn peer_addr(&self) -> io::Result<SocketAddr> {
        Err(io::ErrorKind::NotConnected.into())
    }
}

/// Serves a client that sends `requests` so many times, and `reads` its answers or does not.
fn serve_eager(node: &Node, requests: BytesMut, times: usize, reads: bool) -> (Arc<Seen>, JoinHandle<()>) {
    let (broker, seen) = (&node.broker, Arc::<Seen>::default());
    let settings = ConnectionSettings {
        request_bytes_max: 1 << 20,
        idle: None,
        memory: RequestMemory::new(-1),
        tasks: broker.tasks.clone(),
        stopping: seen.stopping.clone(),
    };
    let conn = Box::new(Eager { requests, times, reads, seen: Arc::clone(&seen) });
    let served = serve(conn, Arc::clone(broker), connection_info(), Arc::new(settings), Place::new());
    (seen, broker.tasks.spawn("connection", served))
}

#[test]
fn who_always_has_another_request_ready_does_not_keep_the_thread() {
    on_a_node(|machine, client| async move {
        let node = machine.node().expect("the node runs");
        let request = client.encode(9, &produce("t", 1, records(3000))).expect("a request");
        let size = request.len();
        let (seen, served) = serve_eager(node, request, REQUESTS, true);
        tokio::task::yield_now().await;
        let begun = seen.bytes_read.load(Ordering::Relaxed).div_ceil(size);
        assert!((1..5).contains(&begun), "{begun} requests in one turn");
        served.await.expect("it ends");
        let partition = node.broker.replicas.partition("t", 0).expect("the partition");
        assert_eq!(partition.high_watermark(), 3000 * REQUESTS as i64);
    });
}

#[test]
fn who_has_no_other_request_ready_does_not_come_back_for_another_turn() {
    on_a_node(|machine, client| async move {
        let node = machine.node().expect("the node runs");
        let request = client.encode(9, &produce("t", 1, records(3000))).expect("a request");
        let (_seen, served) = serve_eager(node, request, 1, true);
        tokio::task::yield_now().await;
        assert!(served.is_finished(), "the client has left, which was to be seen in the first turn");
    });
}

#[test]
fn who_sends_many_requests_at_once_does_not_keep_the_thread() {
    on_a_node(|machine, client| async move {
        let node = machine.node().expect("the node runs");
        let request = client.encode(0, &ApiVersionsRequest::default()).expect("a request");
        let all_at_once = BytesMut::from(&request.repeat(1000)[..]);
        let (seen, served) = serve_eager(node, all_at_once, 1, true);
        tokio::task::yield_now().await;
        let answered = seen.writes.load(Ordering::Relaxed);
        assert!((1..500).contains(&answered), "{answered} answers in one turn");
        served.await.expect("it ends");
        assert_eq!(seen.writes.load(Ordering::Relaxed), 1000);
    });
}

#[test]
fn answers_that_come_together_are_written_together() {
    on_a_node(|machine, mut client| async move {
        make_synced_topic(&mut client, "synced").await;
        let node = machine.node().expect("the node runs");
        let request = client.encode(9, &produce("synced", -1, records(1))).expect("a request");
        // As many as may wait at a time: until some are answered it is not seen that the client has left.
        let all_at_once = BytesMut::from(&request.repeat(64)[..]);
        let (seen, served) = serve_eager(node, all_at_once, 1, true);
        served.await.expect("it ends");
        let partition = node.broker.replicas.partition("synced", 0).expect("the partition");
        let writes = seen.writes.load(Ordering::Relaxed);
        assert_eq!(partition.high_watermark(), 64);
        assert!((1..8).contains(&writes), "{writes} writes");
    });
}

#[test]
fn who_always_has_another_request_ready_is_let_go_when_the_node_stops() {
    on_a_node(|machine, client| async move {
        let node = machine.node().expect("the node runs");
        let request = client.encode(9, &produce("t", 1, records(1))).expect("a request");
        let size = request.len();
        let (seen, served) = serve_eager(node, request, REQUESTS, true);
        seen.stopping.give();
        served.await.expect("it ends");
        let begun = seen.bytes_read.load(Ordering::Relaxed) / size;
        assert!(begun < 5, "{begun} requests");
    });
}

#[test]
fn who_does_not_read_its_answers_gets_no_further_ones_made_while_others_wait_for_the_disk() {
    on_a_node(|machine, mut client| async move {
        make_synced_topic(&mut client, "synced").await;
        let node = machine.node().expect("the node runs");
        let request = client.encode(9, &produce("synced", -1, records(1))).expect("a request");
        let all_at_once = BytesMut::from(&request.repeat(300)[..]);
        let (_seen, _served) = serve_eager(node, all_at_once, 1, false);
        tokio::time::sleep(Duration::from_secs(10)).await;
        let partition = node.broker.replicas.partition("synced", 0).expect("the partition");
        let begun = partition.high_watermark();
        assert!((1..100).contains(&begun), "{begun} produces");
    });
}

#[test]
fn produces_that_wait_for_a_slow_disk_are_not_joined_by_any_number_of_large_ones() {
    on_a_node(|machine, mut client| async move {
        make_synced_topic(&mut client, "synced").await;
        let node = machine.node().expect("the node runs");
        let mut batch = BatchBuilder::new(0);
        batch.append(1_700_000_000_000, None, Some("x".repeat(900_000).as_bytes()));
        let request = client.encode(9, &produce("synced", -1, batch.finish())).expect("a request");
        let size = request.len();
        tokio::time::sleep(Duration::from_secs(1)).await;
        // Whatever is synced from now on takes longer than this test.
        machine.slow_disk(Some(1000 * u64::from(AN_HOUR_MS.unsigned_abs())));
        let (seen, _served) = serve_eager(node, request, 40, true);
        tokio::time::sleep(Duration::from_millis(100)).await;
        let begun = seen.bytes_read.load(Ordering::Relaxed) / size;
        assert_eq!(begun, 1, "the window grows only when produces complete in time");
    });
}

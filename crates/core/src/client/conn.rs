//! One connection to another node.
//!
//! A task owns the socket; callers hand it frames and wait. Several requests may be under way, and answers come in the
//! order of the requests, as Kafka gives them. A connection on which anything is odd is closed, and with it end all calls:
//! an answer to another request, a frame too large, bytes that are no answer. So it is when a call's time is over or its
//! caller goes away: what comes late could not be told from what does not come, and a new connection costs little.
//!
//! Requests with [`STREAM_ID`] are not calls: they get any number of responses, which are queued in their order.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use kafka_protocol::protocol::{Decodable, HeaderVersion, Request};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::CallError;
use super::streamed_frames::StreamedFrames;
use crate::env::net::NO_QUEUE_INTERVAL;
use crate::env::{Conn, InlineTask, ReadBuffer, Signal, Tasks};
use crate::telemetry::Counter;
use crate::wire::frame;
use crate::wire::guard;
use crate::wire::header::{decode_response, encode_request};
use crate::wire::versions::known;

/// The largest answer that is taken.
pub const ANSWER_BYTES_MAX: usize = 128 << 20;
/// Most calls under way on one connection; further ones wait.
const IN_FLIGHT_MAX: usize = 32;
/// Requests that wait for the socket to take them.
const QUEUED_MAX: usize = 8;
/// The longest wait before a node that could not be reached is tried again.
const RECONNECT_MAX: Duration = Duration::from_secs(1);
/// The same for a controller.
const CONTROLLER_RECONNECT_MAX: Duration = Duration::from_millis(200);

/// The correlation id with which a node of an earlier release sends a request that needs no response.
#[doc(hidden)]
pub const ONE_WAY_ID: i32 = -1;
/// The correlation id of the requests and responses of a [`RequestStream`](super::RequestStream).
const STREAM_ID: i32 = -2;

/// What connections share.
#[derive(Clone, Debug)]
pub struct ConnectionSettings {
    /// What this node calls itself.
    pub client_id: Arc<str>,
    /// The longest wait, about, before a node that could not be reached is tried again.
    pub reconnect_max: Duration,
}

impl ConnectionSettings {
    /// For the calls to controllers and among them. These are few and asked often, and whoever was cut off from them knows of
    /// no change until it is heard again: it takes for the leader of a partition who was that before.
    pub fn for_controllers(client_id: String) -> ConnectionSettings {
        ConnectionSettings { client_id: client_id.into(), reconnect_max: CONTROLLER_RECONNECT_MAX }
    }
}

impl Default for ConnectionSettings {
    fn default() -> Self {
        ConnectionSettings { client_id: "ottla".into(), reconnect_max: RECONNECT_MAX }
    }
}

/// The requests that a pool has sent, and their responses.
#[derive(Default)]
pub struct CallTotals {
    pub requests: Counter,
    pub request_bytes: Counter,
    pub responses: Counter,
    pub response_bytes: Counter,
}

/// A connection. Clones share it; it is closed when the last one is dropped.
#[derive(Clone)]
pub struct Connection {
    shared: Arc<Shared>,
    requests: mpsc::Sender<Outgoing>,
    carrier: InlineTask,
}

struct Shared {
    settings: ConnectionSettings,
    next_id: AtomicI32,
    /// How often bytes have arrived.
    reads: AtomicU64,
    closed: Signal,
    why: Mutex<Option<String>>,
    streamed: StreamedFrames,
}

impl Shared {
    fn close(&self, why: impl FnOnce() -> String) {
        self.why.lock().get_or_insert_with(why);
        self.closed.give();
    }

    fn lost(&self) -> CallError {
        CallError::Lost(self.why.lock().clone().unwrap_or_else(|| "the node is shutting down".to_owned()))
    }
}

struct Outgoing {
    id: i32,
    frame: Bytes,
    /// `None` for [`STREAM_ID`].
    answer: Option<oneshot::Sender<Bytes>>,
}

/// Closes the connection when a call ends without its answer.
struct Unanswered<'a>(Option<&'a Shared>);

impl Drop for Unanswered<'_> {
    fn drop(&mut self) {
        if let Some(shared) = self.0 {
            shared.close(|| "a request was cancelled".to_owned());
        }
    }
}

impl Connection {
    /// Takes over a socket.
    pub fn new(conn: Box<dyn Conn>, tasks: &Tasks, settings: ConnectionSettings) -> Connection {
        let (requests, queue) = mpsc::channel(QUEUED_MAX);
        let shared = Arc::new(Shared {
            settings,
            next_id: AtomicI32::new(0),
            reads: AtomicU64::new(0),
            closed: Signal::default(),
            why: Mutex::new(None),
            streamed: StreamedFrames::default(),
        });
        let carrier = Carrier {
            conn,
            queue,
            shared: Arc::clone(&shared),
            outbox: VecDeque::new(),
            is_unflushed: false,
            inbox: ReadBuffer::of_node(ANSWER_BYTES_MAX),
            unanswered: VecDeque::new(),
            no_queue_noted_at: Instant::now(),
        };
        Connection { shared, requests, carrier: tasks.spawn_inline("connection-to-node", carrier.run()) }
    }

    /// True once it is of no use any more.
    pub fn is_closed(&self) -> bool {
        self.shared.closed.is_given() || self.requests.is_closed()
    }

    /// A counter that changes whenever bytes arrive.
    pub(super) fn reads(&self) -> u64 {
        self.shared.reads.load(Ordering::Relaxed)
    }

    /// Closes the connection, and returns the error with which its calls end.
    pub(super) fn close(&self, why: &str) -> CallError {
        self.shared.close(|| why.to_owned());
        self.shared.lost()
    }

    /// Sends `request` in `version` and waits for the answer, until `deadline`.
    ///
    /// # Errors
    ///
    /// See [`CallError`]. All but [`CallError::Encode`] end the connection. So does dropping the call.
    pub async fn call<R: Request>(
        &self,
        version: i16,
        request: &R,
        deadline: Instant,
    ) -> Result<R::Response, CallError> {
        self.call_counted(version, request, deadline, &CallTotals::default()).await
    }

    pub(super) async fn call_counted<R: Request>(
        &self,
        version: i16,
        request: &R,
        deadline: Instant,
        totals: &CallTotals,
    ) -> Result<R::Response, CallError> {
        let shared = &*self.shared;
        let id = shared.next_id.fetch_add(1, Ordering::Relaxed) & i32::MAX;
        let frame = self.encode(version, id, request)?;
        let frame = self.exchange(id, frame, deadline, totals).await?;
        self.decode::<R>(version, frame).map_err(|why| self.close_as_malformed(why))
    }

    /// Queues a request behind those sent before, which concurrent calls do not guarantee. Pass the result to [`Connection::receive`].
    #[doc(hidden)]
    pub async fn send<R: Request>(
        &self,
        version: i16,
        request: &R,
    ) -> Result<oneshot::Receiver<Bytes>, CallError> {
        let id = self.shared.next_id.fetch_add(1, Ordering::Relaxed) & i32::MAX;
        let frame = self.encode(version, id, request)?;
        let (answer, response) = oneshot::channel();
        self.requests
            .send(Outgoing { id, frame, answer: Some(answer) })
            .await
            .map_err(|_| self.shared.lost())?;
        Ok(response)
    }

    pub(super) fn is_same(&self, other: &Connection) -> bool {
        Arc::ptr_eq(&self.shared, &other.shared)
    }

    /// True if the peer has not read the earlier requests, and [`Connection::send_streamed`] would fail.
    pub(super) fn is_busy(&self) -> bool {
        self.requests.capacity() == 0
    }

    /// Sends a request with [`STREAM_ID`], without waiting.
    pub(super) fn send_streamed<R: Request>(
        &self,
        version: i16,
        request: &R,
        totals: &CallTotals,
    ) -> Result<(), CallError> {
        let frame = self.encode(version, STREAM_ID, request)?;
        let permit = self.requests.try_reserve().map_err(|_| self.close("the peer reads no requests"))?;
        totals.requests.add(1);
        totals.request_bytes.add(frame.len() as u64);
        self.carrier.poll_after(|| permit.send(Outgoing { id: STREAM_ID, frame, answer: None }));
        Ok(())
    }

    /// Waits for the next response with [`STREAM_ID`]. It is cancel safe. An error closes the connection.
    pub(super) async fn receive_streamed<R: Request>(
        &self,
        version: i16,
        deadline: Instant,
        totals: &CallTotals,
    ) -> Result<R::Response, CallError> {
        let frame = tokio::select! {
            biased;
            frame = self.shared.streamed.next() => frame,
            () = self.requests.closed() => return Err(self.shared.lost()),
            () = sleep_until(deadline) => {
                self.close("a request timed out");
                return Err(CallError::TimedOut);
            }
        };
        totals.responses.add(1);
        totals.response_bytes.add(frame.len() as u64 + 4);
        self.decode::<R>(version, frame).map_err(|why| self.close_as_malformed(why))
    }

    /// Waits for the response to [`Connection::send`]. It is cancel safe. An error closes the connection.
    #[doc(hidden)]
    pub async fn receive<R: Request>(
        &self,
        version: i16,
        response: &mut oneshot::Receiver<Bytes>,
        deadline: Instant,
    ) -> Result<R::Response, CallError> {
        let frame = timeout_at(deadline, response).await.map_err(|_| self.close("a request timed out"))?;
        let frame = frame.map_err(|_| self.shared.lost())?;
        self.decode::<R>(version, frame).map_err(|why| self.close_as_malformed(why))
    }

    fn close_as_malformed(&self, why: String) -> CallError {
        self.shared.close(|| why.clone());
        CallError::Malformed(why)
    }

    /// Sends an encoded request and returns the response's frame. It is compiled once for all APIs.
    async fn exchange(
        &self,
        id: i32,
        frame: Bytes,
        deadline: Instant,
        totals: &CallTotals,
    ) -> Result<Bytes, CallError> {
        let shared = &*self.shared;
        totals.requests.add(1);
        totals.request_bytes.add(frame.len() as u64);
        let mut guard = Unanswered(Some(shared));
        let (answer, answered) = oneshot::channel();
        let exchange = async {
            let permit = self.requests.reserve().await.map_err(|_| shared.lost())?;
            self.carrier.poll_after(|| permit.send(Outgoing { id, frame, answer: Some(answer) }));
            answered.await.map_err(|_| shared.lost())
        };
        let frame = match timeout_at(deadline, exchange).await {
            Ok(exchanged) => exchanged?,
            Err(_) => {
                shared.close(|| "a request timed out".to_owned());
                return Err(CallError::TimedOut);
            }
        };
        totals.responses.add(1);
        totals.response_bytes.add(frame.len() as u64 + 4);
        guard.0 = None;
        Ok(frame)
    }

    fn encode<R: Request>(&self, version: i16, id: i32, request: &R) -> Result<Bytes, CallError> {
        let api = known(R::KEY)
            .filter(|api| api.supports(version))
            .ok_or_else(|| CallError::Encode(format!("there is no version {version} of API {}", R::KEY)))?;
        let failed = |e: anyhow::Error| CallError::Encode(format!("{e:#}"));
        let size = request.compute_size(version).map_err(failed)?;
        let mut buf = BytesMut::with_capacity(size + 64);
        let begun = frame::begin(&mut buf);
        encode_request(&mut buf, api, version, id, Some(&self.shared.settings.client_id));
        request.encode(&mut buf, version).map_err(failed)?;
        frame::finish(&mut buf, begun, 0)
            .ok_or_else(|| CallError::Encode(format!("a request of {} bytes", buf.len())))?;
        Ok(buf.freeze())
    }

    fn decode<R: Request>(&self, version: i16, mut body: Bytes) -> Result<R::Response, String> {
        decode_response(&mut body, R::Response::header_version(version)).map_err(|e| e.to_string())?;
        guard::check_response(R::KEY, version, &body, &guard::Limits::default())
            .map_err(|e| e.to_string())?;
        R::Response::decode(&mut body, version).map_err(|e| format!("{e:#}"))
    }
}

/// Owns the socket.
struct Carrier {
    conn: Box<dyn Conn>,
    queue: mpsc::Receiver<Outgoing>,
    shared: Arc<Shared>,
    outbox: VecDeque<Bytes>,
    /// True while the connection still buffers the end of a request.
    is_unflushed: bool,
    inbox: ReadBuffer,
    /// Calls whose answers are to come, in this order.
    unanswered: VecDeque<(i32, oneshot::Sender<Bytes>)>,
    no_queue_noted_at: Instant,
}

enum Event {
    Closed,
    Request(Option<Outgoing>),
    Readable,
    Writable,
}

impl Carrier {
    async fn run(mut self) {
        let mut closed = self.shared.closed.watch();
        loop {
            let event = std::future::poll_fn(|cx| {
                if closed.poll(cx).is_ready() {
                    return Poll::Ready(Ok(Event::Closed));
                }
                self.poll_event(cx)
            });
            let outcome = match event.await {
                Ok(Event::Closed) => return,
                Ok(Event::Request(None)) => Err("the connection is no longer in use".to_owned()),
                Ok(Event::Request(Some(request))) => {
                    // The requests of a stream are small, and never fill a link.
                    if request.id == STREAM_ID && self.no_queue_noted_at.elapsed() >= NO_QUEUE_INTERVAL {
                        self.conn.note_no_queue();
                        self.no_queue_noted_at = Instant::now();
                    }
                    self.outbox.push_back(request.frame);
                    self.unanswered.extend(request.answer.map(|answer| (request.id, answer)));
                    self.write().map_err(|e| e.to_string())
                }
                Ok(Event::Writable) => self.write().map_err(|e| e.to_string()),
                Ok(Event::Readable) => self.read(),
                Err(e) => Err(e.to_string()),
            };
            if let Err(why) = outcome {
                // Before the answers' senders are dropped, so that who waits learns why.
                self.shared.close(|| why);
                return;
            }
        }
    }

    fn poll_event(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Event>> {
        if (!self.outbox.is_empty() || self.is_unflushed)
            && let Poll::Ready(writable) = self.conn.poll_write_ready(cx)
        {
            return Poll::Ready(writable.map(|()| Event::Writable));
        }
        if self.shared.streamed.poll_capacity(cx).is_ready()
            && let Poll::Ready(readable) = self.conn.poll_read_ready(cx)
        {
            return Poll::Ready(readable.map(|()| Event::Readable));
        }
        let may_send = self.outbox.len() < QUEUED_MAX && self.unanswered.len() < IN_FLIGHT_MAX;
        if may_send && let Poll::Ready(request) = self.queue.poll_recv(cx) {
            return Poll::Ready(Ok(Event::Request(request)));
        }
        Poll::Pending
    }

    fn write(&mut self) -> io::Result<()> {
        while !self.outbox.is_empty() {
            let parts: Vec<IoSlice<'_>> = self.outbox.iter().map(|part| IoSlice::new(part)).collect();
            let mut written = match self.conn.try_write(&parts, false) {
                Ok(written) => written,
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => return Ok(()),
                Err(e) if e.kind() == io::ErrorKind::Interrupted => continue,
                Err(e) => return Err(e),
            };
            while let Some(front) = self.outbox.front_mut() {
                if written < front.len() {
                    bytes::Buf::advance(front, written);
                    break;
                }
                written -= front.len();
                self.outbox.pop_front();
            }
        }
        self.is_unflushed = match self.conn.try_flush() {
            Ok(()) => false,
            Err(e) if matches!(e.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted) => true,
            Err(e) => return Err(e),
        };
        Ok(())
    }

    fn read(&mut self) -> Result<(), String> {
        match self.inbox.read(&*self.conn) {
            Ok(0) => return Err("closed by the peer".to_owned()),
            Ok(_) => _ = self.shared.reads.fetch_add(1, Ordering::Relaxed),
            Err(e) if matches!(e.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted) => {
                return Ok(());
            }
            Err(e) => return Err(e.to_string()),
        }
        while let Some(answer) = self.inbox.take_frame().map_err(|e| e.to_string())? {
            let id = answer.first_chunk().map(|id| i32::from_be_bytes(*id));
            if id == Some(STREAM_ID) {
                self.shared.streamed.push(answer);
                continue;
            }
            match (self.unanswered.pop_front(), id) {
                (Some((expected, waiting)), Some(id)) if expected == id => {
                    drop(waiting.send(answer)); // Whoever gave up has closed the connection.
                }
                (Some(_), _) => return Err("a response has the wrong correlation id".to_owned()),
                (None, _) => return Err("a response arrived without a request".to_owned()),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
#[path = "conn_test.rs"]
pub(super) mod tests;

//! One request of an authenticated user: its client for the cluster, its memory and its CPU time.

use std::io::Read as _;
use std::ops::Deref;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderMap, header};
use axum::response::Response;
use bytes::Bytes;
use flate2::read::MultiGzDecoder;
use tokio::sync::SemaphorePermit;
use tokio::time::{Instant, timeout, timeout_at};

use super::error::RestError;
use super::formats::header_text;
use super::limits::{Quota, WaitingSlot, throttled};
use super::{ENTRANCE, FETCH_BYTES, RestServer, json};
use crate::admin::proxy::{ProxyClient, TopicRoute};
use crate::http::connection_state::InUse;
use crate::http::dialer::{User, client_of};
use crate::http::request_body::{self, BodyError, BodyLimits, SMALL_BODY_BYTES};
use crate::http::shared_bytes::{Owner, Reservation};
use crate::http::unsent::Unsent;
use crate::security::sasl::Login;
use crate::types::PartitionIndex;

/// How long a request is retried. It covers a failover, and ends before the 30 s after which many clients give up.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(25);
pub(super) const MEMORY_WAIT: Duration = Duration::from_secs(5);
/// How long a topic may take to appear after a metadata request has created it.
const AUTO_CREATE_WAIT: Duration = Duration::from_secs(2);
/// Work on more bytes than this would hold up the other connections of its thread.
const INLINE_BYTES_MAX: usize = 64 << 10;
/// A fetch that takes longer gives its turn up, because its leader may be frozen.
const TURN_TIME_MAX: Duration = Duration::from_millis(250);

pub(super) struct Call {
    pub(super) server: Arc<RestServer>,
    pub(super) user: User,
    pub(super) owner: Owner,
    login: Option<Login>,
    _connection: InUse,
}

/// A client that returns to the pool when it is dropped.
pub(super) struct PooledClient {
    server: Arc<RestServer>,
    user: User,
    quota: Quota,
    client: Arc<ProxyClient>,
}

impl Deref for PooledClient {
    type Target = ProxyClient;

    fn deref(&self) -> &ProxyClient {
        &self.client
    }
}

impl PooledClient {
    /// Fails if a broker has throttled this client, which explains an empty response.
    pub(super) fn check_throttle(&self) -> Result<(), RestError> {
        Some(self.throttle()).filter(|it| !it.is_zero()).map_or(Ok(()), |time| Err(throttled(time)))
    }
}

impl Drop for PooledClient {
    fn drop(&mut self) {
        let server = &self.server;
        match self.throttle() {
            Duration::ZERO => {
                server.clients.put_back(&server.env.tasks, self.user.clone(), Arc::clone(&self.client))
            }
            time => server.throttles.extend(self.user.principal.text(), self.quota, time),
        }
    }
}

/// One of the fetches that a broker has in memory at once. Thousands of readers can wake together.
pub(super) struct FetchTurn<'a>(Option<SemaphorePermit<'a>>);

impl FetchTurn<'_> {
    pub(super) async fn unless_stalled<T>(&mut self, fetch: impl Future<Output = T>) -> T {
        let mut fetch = pin!(fetch);
        if let Ok(result) = timeout(TURN_TIME_MAX, fetch.as_mut()).await {
            return result;
        }
        self.0 = None;
        fetch.await
    }
}

impl Call {
    pub(super) fn new(server: Arc<RestServer>, user: User, login: Option<Login>, connection: InUse) -> Call {
        let owner = login.as_ref().map(|it| Arc::clone(it.principal.text()));
        Call { server, user, owner, login, _connection: connection }
    }

    /// True once the broker stops, or the user's credential has expired or was changed.
    pub(super) fn must_end(&self) -> bool {
        self.server.drain.begun.is_given()
            || self.login.as_ref().is_some_and(|it| !it.is_valid(self.server.env.clock.now()))
    }

    /// Awaits `wait` until `deadline`, or until the broker stops.
    pub(super) async fn wait_until<T>(&self, deadline: Instant, wait: impl Future<Output = T>) -> Option<T> {
        timeout_at(deadline, self.server.drain.begun.token().run_until_cancelled(wait)).await.ok().flatten()
    }

    pub(super) fn waiting_slot(&self) -> Result<WaitingSlot, RestError> {
        self.server.waiting.admit(&self.owner)
    }

    /// Fails with 429 while the user is throttled.
    pub(super) fn check_quota(&self, quota: Quota) -> Result<(), RestError> {
        self.server.throttles.check(self.user.principal.text(), quota)
    }

    /// A client with the rights of the user, which no other request uses meanwhile.
    pub(super) fn client(&self, quota: Quota) -> Result<PooledClient, RestError> {
        self.check_quota(quota)?;
        Ok(self.unchecked_client(quota))
    }

    /// [`Call::client`] also for a user who is throttled.
    pub(super) fn unchecked_client(&self, quota: Quota) -> PooledClient {
        let server = &self.server;
        let connect = || {
            Arc::new(ProxyClient::new(client_of(&server.env, &server.backend, &ENTRANCE, self.user.clone())))
        };
        let client = server.clients.take(&self.user).unwrap_or_else(connect);
        client.set_metadata_offset(server.backend.broker.metadata.load().offset());
        PooledClient { server: Arc::clone(server), user: self.user.clone(), quota, client }
    }

    /// Looks the topic up, and checks that it has `partition`. With `may_create`, the broker creates it as it does for any producer.
    pub(super) async fn route(
        &self,
        client: &ProxyClient,
        topic: &str,
        partition: Option<PartitionIndex>,
        may_create: bool,
    ) -> Result<Arc<TopicRoute>, RestError> {
        let may_create = may_create && self.server.backend.broker.config.auto_create_topics_enable;
        let mut retry = None;
        loop {
            let error = match client.route(topic, may_create).await {
                Ok(route) => return check_partition(&route, partition).map(|()| route),
                Err(error) => RestError::from(error),
            };
            let limit = match error.code {
                RestError::NO_TOPIC if may_create => AUTO_CREATE_WAIT,
                _ if error.is_retriable() => 2 * AUTO_CREATE_WAIT,
                _ => return Err(error),
            };
            if !retry.get_or_insert_with(|| client.admin.retry(REQUEST_TIMEOUT)).pause_within(limit).await {
                return Err(error);
            }
        }
    }

    pub(super) async fn fetch_turn(&self) -> FetchTurn<'_> {
        FetchTurn(self.server.fetch_turns.acquire().await.ok())
    }

    /// Runs `work` on about `bytes`, on another thread if those are many.
    pub(super) async fn compute<T: Send + 'static>(
        &self,
        bytes: usize,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, RestError> {
        if bytes <= INLINE_BYTES_MAX {
            return Ok(work());
        }
        // The permit moves with the work, which continues if the client goes away.
        let permit = Arc::clone(&self.server.computations).acquire_owned().await;
        let result = self.server.env.tasks.run_blocking(move || (work(), permit).0).await;
        result.ok_or_else(|| RestError::unavailable("The broker is stopping"))
    }

    pub(super) fn body_limits(&self) -> BodyLimits {
        BodyLimits {
            bytes_max: self.server.settings.request_bytes_max,
            allows_slow_senders: true,
            memory_wait: MEMORY_WAIT,
        }
    }

    pub(super) fn body_error(&self, error: BodyError) -> RestError {
        match error {
            BodyError::TooLarge => RestError::new(
                413,
                format!("The request body exceeds rest.max.request.bytes ({})", self.body_limits().bytes_max),
            ),
            BodyError::NoMemory => RestError::unavailable(error.to_string()),
            _ => RestError::new(error.status().into(), error.to_string()),
        }
    }

    /// Reads and decompresses the whole body.
    pub(super) async fn read_body(
        &self,
        headers: &HeaderMap,
        body: &mut Body,
    ) -> Result<(Bytes, RequestMemory), RestError> {
        let is_compressed = is_compressed(headers)?;
        let read =
            request_body::read(body, &self.server.request_bytes, &self.owner, self.body_limits()).await;
        let (bytes, reservation) = read.map_err(|error| self.body_error(error))?;
        let mut memory = RequestMemory::new(bytes.len(), reservation);
        if !is_compressed {
            return Ok((bytes, memory));
        }
        // The memory is reserved in steps, because the size in the trailer is foreign too.
        let (mut decoder, mut plain, bytes_max) =
            (MultiGzDecoder::new(std::io::Cursor::new(bytes)), Vec::new(), self.body_limits().bytes_max);
        loop {
            let step = plain.len().max(SMALL_BODY_BYTES / 2).min(bytes_max + 1 - plain.len());
            memory.add(self, step).await?;
            let inflate = move || {
                plain.reserve_exact(step);
                ((&mut decoder).take(step as u64).read_to_end(&mut plain), decoder, plain)
            };
            let count;
            (count, decoder, plain) = self.compute(step, inflate).await?;
            match count.map_err(|error| {
                RestError::bad_request(format!("The request body is not valid gzip: {error}"))
            })? {
                _ if plain.len() > bytes_max => return Err(self.body_error(BodyError::TooLarge)),
                count if count < step => return Ok((plain.into(), memory)),
                _ => {}
            }
        }
    }

    /// Fails while slow clients hold the memory that a fetch could need.
    pub(super) fn check_response_memory(&self) -> Result<(), RestError> {
        if self.server.response_bytes.has_room(&self.owner, FETCH_BYTES) {
            Ok(())
        } else {
            Err(no_response_memory())
        }
    }

    /// Reserves the memory for a response that can be produced again later. A small one needs none.
    pub(super) fn reserve_response(&self, bytes: usize) -> Result<Option<Reservation>, RestError> {
        if bytes <= SMALL_BODY_BYTES {
            return Ok(None);
        }
        let mut reservation = self.server.response_bytes.reservation(&self.owner);
        if reservation.try_grow(bytes) { Ok(Some(reservation)) } else { Err(no_response_memory()) }
    }

    /// Counts `body` against the budget of responses until it is written, also beyond the limit.
    pub(super) fn unsent(&self, mut body: Vec<u8>, reservation: Option<Reservation>) -> Bytes {
        if body.len() <= SMALL_BODY_BYTES {
            return body.into();
        }
        body.shrink_to_fit();
        let mut reservation =
            reservation.unwrap_or_else(|| self.server.response_bytes.reservation(&self.owner));
        reservation.set(body.len());
        Bytes::from_owner(Unsent { body, _budget: reservation })
    }

    /// The response to a request with a body, which takes over that body's memory.
    pub(super) fn respond(&self, status: u16, body: Vec<u8>, memory: RequestMemory) -> Response {
        json::response(status, self.unsent(json::line(body), memory.reservation))
    }
}

/// The memory of a request's body and of what is made of it.
pub(super) struct RequestMemory {
    /// What is not reserved, because the request is small.
    free_bytes: usize,
    pub(super) reservation: Option<Reservation>,
}

impl RequestMemory {
    pub(super) fn new(body_bytes: usize, reservation: Option<Reservation>) -> RequestMemory {
        RequestMemory { free_bytes: if reservation.is_some() { 0 } else { body_bytes }, reservation }
    }

    pub(super) async fn add(&mut self, call: &Call, bytes: usize) -> Result<(), RestError> {
        if self.reservation.is_none() && self.free_bytes + bytes <= 2 * SMALL_BODY_BYTES {
            self.free_bytes += bytes;
            return Ok(());
        }
        let reservation =
            self.reservation.get_or_insert_with(|| call.server.request_bytes.reservation(&call.owner));
        timeout(MEMORY_WAIT, reservation.grow(bytes)).await.map_err(|_| call.body_error(BodyError::NoMemory))
    }
}

pub(super) fn is_compressed(headers: &HeaderMap) -> Result<bool, RestError> {
    match header_text(headers, header::CONTENT_ENCODING).trim().to_ascii_lowercase().as_str() {
        "" | "identity" => Ok(false),
        "gzip" | "x-gzip" => Ok(true),
        _ => Err(RestError::new(415, "The only supported Content-Encoding is gzip")),
    }
}

fn no_response_memory() -> RestError {
    RestError::unavailable("Too many large responses are waiting for slow clients. Try again")
}

pub(super) fn check_partition(
    route: &TopicRoute,
    partition: Option<PartitionIndex>,
) -> Result<(), RestError> {
    let Some(index) = partition.filter(|it| !route.has_partition(*it)) else { return Ok(()) };
    let why = format!(
        "Topic {} has no partition {index}: its partitions are 0 to {}",
        route.name,
        route.leaders.len() - 1
    );
    Err(RestError::new(RestError::NO_PARTITION, why))
}

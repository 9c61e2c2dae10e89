//! The last step of every request: it is measured, charged to its client's quotas and logged.
//!
//! [`Observation::begin`] runs before dispatch and returns `None` while nothing observes the request, which then costs no allocation,
//! lock or clock read. Otherwise the handler's futures are wrapped, and [`Observation::complete`] sees the encoded response.

use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::protocol::StrBytes;
use tokio::time::Instant;
use tracing::Level;

use super::throttle::QuotaCharge;
use super::{Answer, Begun, ConnectionInfo, RequestContext, Response, registry};
use crate::schema::text;
use crate::wire::versions::{self, API_VERSIONS, PRODUCE};

/// Kafka's name of the log with one line per request.
const REQUEST_LOGGER: &str = "kafka.request.logger";

/// A request whose response is encoded, or that has none.
pub(super) struct CompletedRequest<'a> {
    pub(super) connection: &'a ConnectionInfo,
    pub(super) api_key: i16,
    pub(super) version: i16,
    pub(super) client_id: &'a str,
    pub(super) request_bytes: u64,
    /// `None` for a Produce with acks=0, and for a request that closes its connection instead of getting a response.
    pub(super) response_bytes: Option<u64>,
    /// The time that the handler kept a thread busy, without its waits.
    pub(super) handler_time: Duration,
    pub(super) total_time: Duration,
    /// The top-level error code, if the response has one. Errors of single topics or partitions are not decoded.
    pub(super) error_code: Option<i16>,
}

/// An observed request in progress.
pub(super) struct Observation {
    connection: Arc<ConnectionInfo>,
    api_key: i16,
    version: i16,
    client_id: StrBytes,
    request_bytes: u64,
    started: Instant,
    handler_time: Duration,
    charge: Option<QuotaCharge>,
}

impl Observation {
    #[inline]
    pub(super) fn begin(cx: &RequestContext, request_bytes: usize) -> Option<Observation> {
        let has_quotas = cx.security().quotas.is_enabled();
        let is_logged = tracing::enabled!(target: REQUEST_LOGGER, Level::TRACE);
        let charge = if has_quotas { QuotaCharge::begin(cx, request_bytes as u64) } else { None };
        (is_logged || charge.is_some()).then(|| Observation {
            connection: Arc::clone(&cx.connection),
            api_key: cx.api_key,
            version: cx.version,
            client_id: cx.client_id.clone(),
            request_bytes: request_bytes as u64,
            started: Instant::now(),
            handler_time: Duration::ZERO,
            charge,
        })
    }

    /// Follows the request from the end of its synchronous part to its completion.
    pub(super) fn follow(mut self, begun: Begun) -> Begun {
        self.handler_time = self.started.elapsed();
        match begun {
            Begun::Answer(answer) => self.follow_answer(answer).into(),
            Begun::Appending(mut appending) => Begun::Appending(Box::pin(async move {
                let answer = self.timed(appending.as_mut()).await;
                self.follow_answer(answer)
            })),
        }
    }

    fn follow_answer(mut self, mut answer: Answer) -> Answer {
        match answer {
            Answer::Later { mut answer, wait } => {
                // The client id points into the request, whose memory must not be held during a long wait.
                self.client_id = text(&self.client_id);
                let answer = Box::pin(async move {
                    let mut response = self.timed(answer.as_mut()).await;
                    self.complete(response.as_mut());
                    response
                });
                return Answer::Later { answer, wait };
            }
            Answer::Ready(ref mut response) => self.complete(Some(response)),
            Answer::Nothing | Answer::Close(_) => self.complete(None),
        }
        answer
    }

    /// Awaits `future`, and counts the time inside its polls as handler time.
    async fn timed<F: Future + ?Sized>(&mut self, mut future: Pin<&mut F>) -> F::Output {
        poll_fn(|task| {
            let start = Instant::now();
            let polled = future.as_mut().poll(task);
            self.handler_time += start.elapsed();
            polled
        })
        .await
    }

    fn complete(self, response: Option<&mut Response>) {
        let (api_key, version) = (self.api_key, self.response_version());
        let response = response.filter(|response| response.size() > 0);
        // A Produce response has no such field, and finding that out would walk all its partitions.
        let error_code =
            response.as_ref().filter(|_| api_key != PRODUCE).and_then(|it| it.error_code(api_key, version));
        let request = CompletedRequest {
            connection: &self.connection,
            api_key,
            version,
            client_id: &self.client_id,
            request_bytes: self.request_bytes,
            response_bytes: response.as_ref().map(|response| response.size()),
            handler_time: self.handler_time,
            total_time: self.started.elapsed(),
            error_code,
        };
        let throttle_time = self.charge.map_or(Duration::ZERO, |charge| charge.finish(&request, response));
        log(&request, throttle_time);
    }

    /// An ApiVersions request of an unsupported version gets a response of version 0 (KIP-511).
    fn response_version(&self) -> i16 {
        let is_served =
            || registry::find(API_VERSIONS).is_some_and(|api| api.versions.contains(&self.version));
        if self.api_key == API_VERSIONS && !is_served() { 0 } else { self.version }
    }
}

/// Logs no content of the request or the response, because some contain secrets (CVE-2026-33558).
fn log(request: &CompletedRequest<'_>, throttle_time: Duration) {
    const CHARS_MAX: usize = 100;
    let shortened = |foreign: &str| foreign.chars().take(CHARS_MAX).collect::<String>();
    tracing::trace!(
        target: REQUEST_LOGGER,
        api = versions::known(request.api_key).map(|api| api.name),
        version = request.version,
        peer = %request.connection.peer,
        principal = ?shortened(request.connection.principal().text()),
        client_id = ?shortened(request.client_id),
        request_bytes = request.request_bytes,
        response_bytes = request.response_bytes,
        error_code = request.error_code,
        handler_time = ?request.handler_time,
        total_time = ?request.total_time,
        ?throttle_time,
        "Completed request"
    );
}

//! Charges requests to their client's quotas, reports the throttle time and mutes the connection (KIP-219).
//!
//! Most of this happens in [`super::completion`], without the handlers. Fetch and ShareFetch ask before they return records, and
//! [`super::mutation_quota`] charges the partitions that a request creates or deletes.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::completion::CompletedRequest;
use super::data::{Fetch, Produce};
use super::rejections::record_throttle;
use super::share::ShareFetch;
use super::{ConnectionInfo, RequestContext, Response, Served};
use crate::security::acl::Resource;
use crate::security::quota::{ClientLimits, QuotaKind};
use crate::types::TopicName;

/// The most topics under which one throttled request is recorded.
const THROTTLED_TOPICS_MAX: usize = 8;

/// Charged for reading a request and writing its response, which are not timed. Without it, a flood of trivial requests would be
/// almost free.
const SOCKET_TIME: Duration = Duration::from_micros(10);

/// SaslHandshake and SaslAuthenticate. Throttling them could let a session expire during re-authentication.
const SASL_KEYS: [i16; 2] = [17, 36];
/// The numbers of SASL_PLAINTEXT and SASL_SSL.
const SASL_PROTOCOLS: [i16; 2] = [2, 3];

/// The throttling state of one connection.
#[derive(Default)]
pub struct Throttling {
    /// True if `muted_until` is set. It spares unthrottled connections the lock.
    has_mute: AtomicBool,
    muted_until: Mutex<Option<Instant>>,
    /// The Fetch or ShareFetch in progress, unless it is exempt. A connection has one at most.
    fetch: Mutex<Option<FetchCharge>>,
    /// What the handler of the request in progress has passed to [`RequestContext::throttle_for`].
    of_handler: Mutex<Duration>,
    /// The topics of the request that is being throttled, if its handler has named them.
    topics: Mutex<Vec<TopicName>>,
}

#[derive(Clone, Copy)]
struct FetchCharge {
    limits: ClientLimits,
    /// The bytes that [`RequestContext::admit_fetch`] has recorded, or its throttle time.
    admitted: Option<Result<u64, Duration>>,
}

impl Throttling {
    /// The time before which no further request may begin, if a request has been throttled since the last call.
    #[inline]
    pub fn take_mute(&self) -> Option<Instant> {
        // Requests run in the task of their connection, so nothing races with this.
        if !self.has_mute.load(Ordering::Relaxed) {
            return None;
        }
        self.has_mute.store(false, Ordering::Relaxed);
        self.muted_until.lock().take()
    }

    #[inline]
    pub(super) fn is_muted(&self) -> bool {
        self.has_mute.load(Ordering::Relaxed)
    }

    /// Records the throttle of the request in progress under `topic` instead of the cluster.
    pub(super) fn attribute_to(&self, topic: &TopicName) {
        let mut topics = self.topics.lock();
        if topics.len() < THROTTLED_TOPICS_MAX && !topics.contains(topic) {
            topics.push(topic.clone());
        }
    }

    fn mute(&self, time: Duration) {
        if !time.is_zero() {
            let mut muted_until = self.muted_until.lock();
            *muted_until = (*muted_until).max(Some(Instant::now() + time));
            self.has_mute.store(true, Ordering::Relaxed);
        }
    }
}

/// What a request in progress owes to its client's quotas.
pub(super) struct QuotaCharge {
    limits: ClientLimits,
    produce_throttle: Duration,
}

impl QuotaCharge {
    /// Returns `None` if the client has no quota or the request is exempt.
    pub(super) fn begin(cx: &RequestContext, request_bytes: u64) -> Option<QuotaCharge> {
        if SASL_KEYS.contains(&cx.api_key) || awaits_login(&cx.connection) {
            return None;
        }
        let (quotas, throttling) = (&cx.security().quotas, &cx.connection.throttling);
        let limits = cx.client_limits()?;
        if is_node_api(cx) && is_node(cx) {
            return None;
        }
        let mut produce_throttle = Duration::ZERO;
        match cx.api_key {
            Produce::KEY => {
                // Produces overlap. If the mute began with the response, a client could append many more until then.
                produce_throttle = quotas.record_produce(&limits, request_bytes);
                throttling.mute(produce_throttle);
            }
            Fetch::KEY | ShareFetch::KEY => {
                *throttling.fetch.lock() = Some(FetchCharge { limits, admitted: None })
            }
            _ => {}
        }
        Some(QuotaCharge { limits, produce_throttle })
    }

    /// Charges the rest, sets `throttle_time_ms` and mutes the connection. Returns the longest throttle time of all quotas.
    pub(super) fn finish(self, request: &CompletedRequest<'_>, response: Option<&mut Response>) -> Duration {
        let (quotas, throttling) = (&request.connection.security.quotas, &request.connection.throttling);
        // As in Kafka, a Produce with acks=0 is exempt from the request quota.
        let (Some(response), Some(response_bytes)) = (response, request.response_bytes) else {
            if request.api_key == Produce::KEY {
                self.report(request, QuotaKind::Produce, request.request_bytes as f64, self.produce_throttle);
            }
            return self.produce_throttle;
        };
        let mut is_deferred = false;
        let (kind, bytes, mut of_kind) = match request.api_key {
            Produce::KEY => (QuotaKind::Produce, request.request_bytes, self.produce_throttle),
            Fetch::KEY | ShareFetch::KEY => {
                let Some(fetch) = throttling.fetch.lock().take() else { return Duration::ZERO };
                let record_bytes = |bytes| quotas.record_fetch(&self.limits, bytes);
                let throttle = match fetch.admitted {
                    None => record_bytes(response_bytes),
                    Some(Err(throttle)) => throttle,
                    Some(Ok(recorded)) => {
                        // Only an empty Fetch response is throttled, so the next one pays for this excess.
                        is_deferred = request.api_key == Fetch::KEY;
                        record_bytes(response_bytes.saturating_sub(recorded))
                    }
                };
                (QuotaKind::Fetch, response_bytes, throttle)
            }
            _ => {
                let of_handler = std::mem::take(&mut *throttling.of_handler.lock());
                // The response to a forwarded request has the controller's throttle time.
                let forwarded = response.throttle_time(request.api_key, request.version);
                (QuotaKind::ControllerMutation, 0, of_handler.max(forwarded))
            }
        };
        let time = request.handler_time + SOCKET_TIME;
        let of_time = quotas.record_request_time(&self.limits, time);
        let throttle = if is_deferred { Duration::ZERO } else { of_time.max(of_kind) };
        // The whole throttle time is reported under the quota that demands the most.
        if is_deferred || of_kind <= of_time || !self.limits.has(kind) {
            of_kind = Duration::ZERO;
        }
        if bytes > 0 || !of_kind.is_zero() {
            self.report(request, kind, bytes as f64, of_kind);
        }
        self.report(
            request,
            QuotaKind::Request,
            time.as_secs_f64() * 100.0,
            throttle.saturating_sub(of_kind),
        );
        if !throttle.is_zero() {
            response.set_throttle_time(request.api_key, request.version, throttle);
            throttling.mute(throttle);
        }
        throttle
    }

    /// Updates the metrics of one quota, and records the request if that quota throttles it.
    fn report(&self, request: &CompletedRequest<'_>, kind: QuotaKind, amount: f64, throttle: Duration) {
        let connection = request.connection;
        if connection.stats.is_some() && self.limits.has(kind) {
            let user = connection.principal().name();
            connection.security.quotas.meter(&self.limits, kind, user, request.client_id, amount, throttle);
        }
        if throttle.is_zero() {
            return;
        }
        let topics = std::mem::take(&mut *connection.throttling.topics.lock());
        if topics.is_empty() {
            record_throttle(request, Resource::Cluster, kind.key(), throttle);
        }
        for topic in &topics {
            record_throttle(request, Resource::Topic(topic), kind.key(), throttle);
        }
    }
}

impl RequestContext {
    /// The quotas of the request's client, if it has any.
    pub(super) fn client_limits(&self) -> Option<ClientLimits> {
        let quotas = &self.security().quotas;
        quotas.is_enabled().then(|| quotas.limits_of(self.principal().name(), &self.client_id))?
    }

    /// Throttles the client for at least `time` when the request completes.
    pub(super) fn throttle_for(&self, time: Duration) {
        let mut of_handler = self.connection.throttling.of_handler.lock();
        *of_handler = time.max(*of_handler);
    }

    /// Exempts the Fetch in progress from client quotas if its principal may act as a follower. Replication has its own throttles.
    pub(super) fn exempt_follower_fetch(&self) {
        if self.security().quotas.is_enabled() && is_node(self) {
            *self.connection.throttling.fetch.lock() = None;
        }
    }

    /// The most bytes of records that the quota can ever admit for the fetch in progress.
    pub(super) fn fetch_quota_bytes_max(&self) -> u32 {
        self.with_fetch(|fetch| self.security().quotas.fetch_bytes_max(&fetch.limits)).unwrap_or(u32::MAX)
    }

    /// Charges the fetch in progress for its records. If this returns false, the client is throttled and must get no records.
    pub(super) fn admit_fetch(&self, record_bytes: u64) -> bool {
        let admit = |fetch: &mut FetchCharge| {
            let admitted = self.security().quotas.try_record_fetch(&fetch.limits, record_bytes);
            fetch.admitted = Some(admitted.map(|()| record_bytes));
            admitted.is_ok()
        };
        self.with_fetch(admit).unwrap_or(true)
    }

    fn with_fetch<R>(&self, update: impl FnOnce(&mut FetchCharge) -> R) -> Option<R> {
        if !self.security().quotas.is_enabled() {
            return None;
        }
        self.connection.throttling.fetch.lock().as_mut().map(update)
    }
}

/// Requests before the login have no principal, and would all be charged to the anonymous one.
pub(super) fn awaits_login(connection: &ConnectionInfo) -> bool {
    SASL_PROTOCOLS.contains(&connection.listener.security_protocol)
        && connection.authenticated.get().is_none()
}

/// True for requests that only nodes send. A client that shares a node's principal must not be able to stall replication, the quorum or
/// heartbeats by using up the budget.
pub(super) fn is_node_api(cx: &RequestContext) -> bool {
    match cx.api_key {
        Fetch::KEY => cx.connection.listener.is_controller,
        // ApiVersions, as nodes send it to check which node a connection has reached.
        18 => cx.version >= 5,
        // AddPartitionsToTxn, as brokers send it.
        24 => cx.version >= 4,
        // WriteTxnMarkers, Raft, AlterPartition, Envelope, registrations and heartbeats, producer ids, directories, share state.
        27 | 52..=54 | 56 | 58 | 59 | 62 | 63 | 67 | 70 | 73 | 82..=87 => true,
        key => super::registry::find_private(key)
            .is_some_and(|api| matches!(api.on, super::On::Controller | super::On::InterBroker)),
    }
}

fn is_node(cx: &RequestContext) -> bool {
    cx.has_node_principal()
}

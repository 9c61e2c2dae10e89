//! The client instances that a broker knows, and the series that they have pushed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use uuid::Uuid;

use super::otlp::{Point, PointKind};
use super::subscription::{ClientIdentity, Rules, Subscription};
use crate::metadata::MetadataImage;
use crate::telemetry::Counter;
use crate::types::{ErrorCode, Rng};

/// The size of Kafka's cache. The instance that expires first makes way for a new one.
const INSTANCES_MAX: usize = 16_384;
pub(super) const SERIES_PER_CLIENT_MAX: usize = 2000;
const SERIES_MAX: usize = 100_000;
const LIFETIME_MIN: Duration = Duration::from_secs(60);

/// The metric name and the attributes.
type SeriesKey = (Arc<str>, Arc<str>);

/// The series of one client, for a scrape.
pub struct PushedSeries {
    pub instance_id: Uuid,
    pub client_id: Arc<str>,
    pub gauges: Vec<(SeriesKey, f64)>,
    pub counters: Vec<(SeriesKey, f64)>,
}

/// What the checks of a push need to know about it.
pub(super) struct Push {
    pub(super) subscription_id: i32,
    pub(super) is_terminating: bool,
    pub(super) is_codec_supported: bool,
    pub(super) is_too_large: bool,
}

struct Instance {
    client: ClientIdentity,
    subscription: Arc<Subscription>,
    /// The version of the rules that `subscription` comes from.
    rules_version: u64,
    last_get: Option<Instant>,
    last_push: Option<Instant>,
    /// True after an error that tells the client to fetch its subscription again.
    must_subscribe: bool,
    has_terminated: bool,
    expires: Instant,
    /// The value, and whether it is a counter.
    series: BTreeMap<SeriesKey, (f64, bool)>,
}

impl Instance {
    /// A push that network jitter delivers slightly early still counts as on time.
    fn is_interval_over(&self, since: Option<Instant>) -> bool {
        since.is_none_or(|since| since.elapsed() >= self.interval().mul_f64(0.9))
    }

    fn interval(&self) -> Duration {
        Duration::from_millis(self.subscription.interval_ms.unsigned_abs().into())
    }
}

#[derive(Default)]
struct State {
    rules: Rules,
    rules_version: u64,
    instances: BTreeMap<Uuid, Instance>,
    by_expiry: std::collections::BTreeSet<(Instant, Uuid)>,
    series_count: usize,
}

impl State {
    fn update_rules(&mut self, image: &MetadataImage) {
        self.rules_version += u64::from(self.rules.update(image));
    }

    /// Removes expired instances, and others until at most `count_max` are left.
    fn evict(&mut self, count_max: usize) {
        while let Some(&(expires, id)) = self.by_expiry.first()
            && (expires <= Instant::now() || self.instances.len() > count_max)
        {
            self.by_expiry.pop_first();
            self.series_count -= self.instances.remove(&id).map_or(0, |instance| instance.series.len());
        }
    }

    /// Returns the instance of `client` with its current subscription, and extends its life.
    fn instance(
        &mut self,
        image: &MetadataImage,
        client: ClientIdentity,
    ) -> Result<&mut Instance, ErrorCode> {
        self.update_rules(image);
        let (id, now) = (client.instance_id, Instant::now());
        self.evict(INSTANCES_MAX - usize::from(!self.instances.contains_key(&id)));
        // Instance ids are visible in the metrics, so knowing one must not allow a client to overwrite another's series.
        if self.instances.get(&id).is_some_and(|known| known.client.principal != client.principal) {
            return Err(ErrorCode::InvalidRequest);
        }
        let instance = self.instances.entry(id).or_insert_with(|| Instance {
            subscription: Arc::new(self.rules.subscription(&client)),
            client,
            rules_version: self.rules_version,
            last_get: None,
            last_push: None,
            must_subscribe: false,
            has_terminated: false,
            expires: now,
            series: BTreeMap::new(),
        });
        if std::mem::replace(&mut instance.rules_version, self.rules_version) != self.rules_version {
            let subscription = self.rules.subscription(&instance.client);
            if subscription.id != instance.subscription.id {
                self.series_count -= std::mem::take(&mut instance.series).len();
                (instance.subscription, instance.last_get, instance.last_push) =
                    (Arc::new(subscription), None, None);
            }
        }
        self.by_expiry.remove(&(instance.expires, id));
        instance.expires = now + LIFETIME_MIN.max(3 * instance.interval());
        self.by_expiry.insert((instance.expires, id));
        Ok(instance)
    }
}

/// The receiver of KIP-714 on one broker.
pub struct ClientMetrics {
    state: Mutex<State>,
    rng: Mutex<Rng>,
    /// Held while a push is decoded, which bounds the memory and the CPU time of all pushes together.
    pub(super) decoding: tokio::sync::Mutex<()>,
    /// Data points that exceeded a limit.
    pub dropped_points: Counter,
}

impl ClientMetrics {
    pub(crate) fn new(rng: Rng) -> ClientMetrics {
        let (state, rng) = (Mutex::default(), Mutex::new(rng));
        ClientMetrics { state, rng, decoding: Default::default(), dropped_points: Counter::default() }
    }

    pub(super) fn has_subscriptions(&self, image: &MetadataImage) -> bool {
        let mut state = self.state.lock();
        state.update_rules(image);
        !state.rules.is_empty()
    }

    pub(super) fn new_instance_id(&self) -> Uuid {
        self.rng.lock().kafka_uuid()
    }

    pub(super) fn subscribe(
        &self,
        image: &MetadataImage,
        client: ClientIdentity,
    ) -> Result<Arc<Subscription>, ErrorCode> {
        let mut state = self.state.lock();
        let instance = state.instance(image, client)?;
        if !std::mem::take(&mut instance.must_subscribe)
            && !instance.is_interval_over(instance.last_get.max(instance.last_push))
        {
            return Err(ErrorCode::ThrottlingQuotaExceeded);
        }
        instance.last_get = Some(Instant::now());
        Ok(Arc::clone(&instance.subscription))
    }

    /// Checks a push in Kafka's order.
    pub(super) fn admit(
        &self,
        image: &MetadataImage,
        client: ClientIdentity,
        push: Push,
    ) -> Result<Arc<Subscription>, ErrorCode> {
        let mut state = self.state.lock();
        let instance = state.instance(image, client)?;
        if instance.has_terminated {
            return Err(ErrorCode::InvalidRequest);
        }
        // The first push after a subscription comes at a random time within the interval.
        let is_due = instance.last_get > instance.last_push || instance.is_interval_over(instance.last_push);
        if !is_due && !push.is_terminating {
            return Err(ErrorCode::ThrottlingQuotaExceeded);
        }
        (instance.last_push, instance.has_terminated) = (Some(Instant::now()), push.is_terminating);
        let is_stale = push.subscription_id != instance.subscription.id;
        instance.must_subscribe = is_stale || !push.is_codec_supported;
        match push {
            _ if is_stale => Err(ErrorCode::UnknownSubscriptionId),
            Push { is_codec_supported: false, .. } => Err(ErrorCode::UnsupportedCompressionType),
            Push { is_too_large: true, .. } => Err(ErrorCode::TelemetryTooLarge),
            _ => Ok(Arc::clone(&instance.subscription)),
        }
    }

    /// Stores the points of a push, and counts `dropped` others. Gauges that the push omits are removed.
    pub(super) fn store(&self, id: Uuid, (points, dropped): (Vec<Point>, u64)) {
        self.dropped_points.add(dropped);
        let State { instances, series_count, .. } = &mut *self.state.lock();
        let Some(Instance { series, .. }) = instances.get_mut(&id) else { return };
        *series_count -= series.len();
        series.retain(|_, (_, is_counter)| *is_counter);
        let capacity = SERIES_PER_CLIENT_MAX.min(SERIES_MAX - *series_count);
        for Point { name, attributes, kind, value } in points {
            let key = (name, attributes);
            if series.len() >= capacity && !series.contains_key(&key) {
                self.dropped_points.add(1);
                continue;
            }
            let entry = series.entry(key).or_default();
            *entry =
                (if kind == PointKind::Delta { entry.0 + value } else { value }, kind != PointKind::Gauge);
        }
        *series_count += series.len();
    }

    /// Returns the number of instances, and the series of those that have any.
    pub fn snapshot(&self) -> (usize, Vec<PushedSeries>) {
        let mut state = self.state.lock();
        state.evict(INSTANCES_MAX);
        let pushed =
            state.instances.values().filter(|instance| !instance.series.is_empty()).map(|instance| {
                let of_kind = |wanted: bool| {
                    let series = instance.series.iter().filter(|(_, (_, is_counter))| *is_counter == wanted);
                    series.map(|(key, (value, _))| (key.clone(), *value)).collect()
                };
                let (instance_id, client_id) =
                    (instance.client.instance_id, Arc::clone(&instance.client.client_id));
                PushedSeries { instance_id, client_id, gauges: of_kind(false), counters: of_kind(true) }
            });
        (state.instances.len(), pushed.collect())
    }
}

#[cfg(test)]
#[path = "instances_test.rs"]
mod tests;

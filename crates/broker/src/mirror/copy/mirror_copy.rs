//! What the loops of one mirror share on this broker: its settings, its throttle and its requests to the controller.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};

use super::led_partition::LedPartition;
use super::limits::{Throttle, Traffic, throttle_share};
use super::{Copier, LedTopic, router};
use crate::metadata::MetadataImage;
use crate::mirror::source::printable;
use crate::schema::mirror::{
    BrokerChange, BrokerMirrorReport, Failure, Mirror, MirrorQuery, SourceAccess, TopicChange, TopicVersion,
};
use crate::telemetry::Repeats;
use crate::types::{CollectBTree, Ms};

const SHARE_INTERVAL: Duration = Duration::from_secs(2);
/// A broker with more lag than this needs its whole share of the throttle.
const BEHIND_MS: Ms = 1_000;

pub(super) struct MirrorCopy {
    pub(super) copier: Arc<Copier>,
    pub(super) settings: Arc<Mirror>,
    pub(super) access: SourceAccess,
    pub(super) topics: watch::Sender<Arc<[Arc<LedTopic>]>>,
    /// Wakes the router.
    pub(super) unassigned: Notify,
    throttle: Option<Mutex<Throttle>>,
    /// Makes backfill fetches pass the throttle in their order of arrival.
    backfill_turn: tokio::sync::Mutex<()>,
    changes: Mutex<BTreeMap<TopicVersion, TopicChange>>,
    has_changes: Notify,
    repeats: Repeats,
}

impl MirrorCopy {
    pub(super) fn new(copier: &Arc<Copier>, settings: &Arc<Mirror>, access: SourceAccess) -> Arc<MirrorCopy> {
        Arc::new(MirrorCopy {
            copier: Arc::clone(copier),
            settings: Arc::clone(settings),
            access,
            topics: watch::Sender::new(Arc::default()),
            unassigned: Notify::new(),
            throttle: settings.options.throttle.map(|rate| Mutex::new(Throttle::new(rate, copier.now()))),
            backfill_turn: tokio::sync::Mutex::default(),
            changes: Mutex::default(),
            has_changes: Notify::new(),
            repeats: Repeats::default(),
        })
    }

    pub(super) fn has_settings(&self, settings: &Mirror, access: &SourceAccess) -> bool {
        (self.settings.created_at, &self.settings.options, &self.access)
            == (settings.created_at, &settings.options, access)
    }

    pub(super) fn topics(&self) -> Arc<[Arc<LedTopic>]> {
        Arc::clone(&self.topics.borrow())
    }

    pub(super) fn set_topics(&self, topics: Vec<Arc<LedTopic>>) {
        if !self.topics().iter().map(Arc::as_ptr).eq(topics.iter().map(Arc::as_ptr)) {
            self.topics.send_replace(topics.into());
            self.unassigned.notify_one();
        }
    }

    pub(super) async fn run(self: Arc<Self>) {
        tokio::join!(self.share_throttle(), self.send_changes(), router::run(&self));
    }

    pub(super) fn warn(&self, what: &str, error: &str) {
        if self.repeats.is_due(what) {
            tracing::warn!(
                "Mirror {} cannot {what}, and keeps trying: {}",
                self.settings.name,
                printable(error)
            );
        }
    }

    /// Fails the topic if the cause has persisted for `patience_ms`. Until then the partition is retried.
    pub(super) fn suspect(&self, led: &LedPartition, failure: Failure, patience_ms: Ms) {
        let (now, message) = (self.copier.now(), format!("{}: {}", led.partition.name(), failure.message));
        let mut state = led.lock();
        state.back_off(&message, now);
        if state.topic.state.is_copying() && state.progress.confirm(failure.cause, patience_ms, now) {
            self.request(state.topic.version(), TopicChange::Fail(Failure { message, ..failure }));
        }
    }

    /// Sends a change to the controller, at most once. A partition that still needs it requests it again.
    pub(super) fn request(&self, topic: TopicVersion, change: TopicChange) {
        self.changes.lock().entry(topic).or_insert(change);
        self.has_changes.notify_one();
    }

    async fn send_changes(&self) {
        loop {
            self.has_changes.notified().await;
            let changes: Vec<_> = std::mem::take(&mut *self.changes.lock()).into_iter().collect();
            if changes.is_empty() {
                continue;
            }
            if let Err(error) =
                self.copier.context.alter(&self.settings.name, BrokerChange::Topics(changes)).await
            {
                self.warn("update its topics at the controller", &error);
            }
        }
    }

    /// Waits for the throttle, and returns how many of the `wanted` bytes may be fetched.
    pub(super) async fn admit(&self, traffic: Traffic, wanted: usize) -> usize {
        let Some(throttle) = &self.throttle else { return wanted };
        let _turn = if traffic == Traffic::Backfill { Some(self.backfill_turn.lock().await) } else { None };
        loop {
            let admitted = throttle.lock().admit(traffic, wanted, self.copier.now());
            match admitted {
                Ok(granted) => return granted,
                Err(wait) => sleep(wait).await,
            }
        }
    }

    pub(super) fn record(&self, traffic: Traffic, granted: usize, received: usize) {
        if let Some(throttle) = &self.throttle {
            throttle.lock().record(traffic, granted, received, self.copier.now());
        }
    }

    /// Divides the rate between the brokers that copy. A broker that does not report keeps its equal share.
    async fn share_throttle(&self) {
        let (Some(throttle), Some(rate)) = (&self.throttle, self.settings.options.throttle) else { return };
        let context = &self.copier.context;
        let query = MirrorQuery { mirror: Some(self.settings.name.clone()), topics: None };
        loop {
            let image = context.image();
            let copying =
                image.mirrored_topics().filter(|it| it.mirror == self.settings.name && it.state.is_copying());
            let brokers = copying
                .filter_map(|it| image.topics().get_by_id(it.id))
                .flat_map(|topic| topic.partitions.iter().map(|it| it.leader).filter(|&leader| leader >= 0))
                .collect_btree::<BTreeSet<_>>()
                .len();
            let mut modest = Vec::new();
            if std::mem::take(&mut throttle.lock().has_limited) && brokers > 1 {
                let reports = timeout(SHARE_INTERVAL, context.reports(&query)).await.unwrap_or_default();
                modest.extend(reports.iter().filter_map(|report| self.modest_rate(&image, report)));
            }
            throttle.lock().set_rate(throttle_share(rate, brokers, &modest));
            sleep(SHARE_INTERVAL).await;
        }
    }

    /// The rate of another broker that copies and is not behind.
    fn modest_rate(&self, image: &MetadataImage, report: &BrokerMirrorReport) -> Option<u64> {
        let mut rate = None;
        for topic in report.topics.iter().filter(|it| it.topic.state.is_copying()) {
            for status in &topic.partitions {
                let leader = image.topics().partition(&topic.name, status.partition)?.leader;
                if leader == self.copier.context.node_id || status.lag_ms? > BEHIND_MS {
                    return None;
                }
                rate = Some(status.bytes_per_second.saturating_add(rate.unwrap_or(0)));
            }
        }
        rate
    }
}

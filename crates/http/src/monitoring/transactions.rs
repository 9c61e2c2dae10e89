//! Counts the transactions that this broker coordinates. It runs in the background, so that a busy shard cannot delay a scrape.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;

use crate::api::Broker;
use crate::coordinator::txn::state::{Hard, State};
use crate::metadata::MetadataImage;
use crate::types::Ms;

#[derive(Clone, Default)]
pub(super) struct TransactionsReport {
    pub(super) counts: BTreeMap<State, usize>,
    /// The age of the oldest transaction that is not complete.
    pub(super) open_ms_max: Ms,
    /// The transactions that are ending and have a partition without a leader.
    pub(super) awaiting_leader: usize,
}

impl TransactionsReport {
    fn with_shard(mut self, hard: &Hard, image: &MetadataImage, now: Ms) -> TransactionsReport {
        for it in hard.transactions.values() {
            *self.counts.entry(it.state).or_default() += 1;
            if let Some(start) = it.started_at.filter(|_| !it.state.is_at_rest()) {
                self.open_ms_max = self.open_ms_max.max(now.saturating_sub(start));
            }
            let awaits_leader = it.state.is_prepared()
                && it.partitions.iter().any(|(name, indexes)| {
                    let Some(topic) = image.topics().get(name) else { return false };
                    indexes.iter().any(|index| topic.partition(*index).is_some_and(|it| it.leader < 0))
                });
            self.awaiting_leader += usize::from(awaits_leader);
        }
        self
    }
}

pub(super) async fn run(broker: &Broker, latest: &Mutex<TransactionsReport>) {
    loop {
        let interval_ms = broker.layers.load().number("metrics.consumer.lag.interval.ms").unsigned_abs();
        tokio::time::sleep(Duration::from_millis(interval_ms)).await;
        let mut report = TransactionsReport::default();
        for shard in broker.transactions.partitions() {
            let (so_far, image, now) = (report.clone(), broker.image(), broker.clock.now());
            let counted =
                broker.transactions.inspect(shard, move |hard, _| so_far.with_shard(hard, &image, now));
            // A shard that is loading, or has moved away, is not counted here.
            report = counted.await.unwrap_or(report);
        }
        *latest.lock() = report;
    }
}

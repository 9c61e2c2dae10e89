//! What a healthy Kafka cluster does to its consumers: empty responses, throttling, and a high watermark that stands still.

use std::error::Error;
use std::time::Duration;

use tokio::sync::MutexGuard;
use tokio::time::{sleep, timeout};

use super::World;
use super::history::{Ack, CONSUMED};
use super::operator::require;
use super::site::{Host, Site};
use crate::admin::configs::{self, ConfigChange, ConfigKind, ConfigOperation};
use crate::admin::quotas;
use crate::env::Clock as _;
use crate::sim::model::{Slot, Value, topic_name};
use crate::sim::node::Machine;
use crate::sim::workload::mirrored::{self, reader};

const INTERVAL_MS_MAX: u64 = 5000;
/// Longer than a copier waits before it suspects a gap.
const DURATION_MS_MAX: u64 = 9000;
const QUOTA_TIMEOUT: Duration = Duration::from_secs(3);
/// Longer than a promotion waits for the source to be quiet.
const STALL: Duration = Duration::from_secs(9);
const STALLED: Slot = (CONSUMED, 0);

/// A stopped node of the source, and the record that was acknowledged without it.
pub(super) struct Stall<'a> {
    host: &'a Host,
    machine: MutexGuard<'a, Machine>,
    pub(super) value: Value,
}

impl World {
    /// Never returns.
    pub(super) async fn disturb_source(&self) -> Result<(), String> {
        if !self.plan.is_varied {
            return std::future::pending().await;
        }
        loop {
            self.sleep_up_to(INTERVAL_MS_MAX).await;
            let Some(left) = self.faults.source_budget.get().checked_sub(1) else { continue };
            self.faults.source_budget.set(left);
            if self.below(2) == 0 {
                self.model.note("fault: the source returns no records");
                self.empty_responses.set_active(true);
                self.sleep_up_to(DURATION_MS_MAX).await;
                self.empty_responses.set_active(false);
                self.model
                    .note(format!("fault: {} responses were empty so far", self.empty_responses.count()));
            } else {
                self.throttle(&self.sites[self.faults.source_side.get()]).await;
            }
        }
    }

    async fn throttle(&self, site: &Site) {
        let rate = 500 + self.below(3000);
        self.model.note(format!("fault: {} throttles the mirror to {rate} bytes per second", site.name));
        // A request that fails may still have set the quota.
        let _ = timeout(QUOTA_TIMEOUT, self.set_quota(site, Some(rate as f64))).await;
        self.sleep_up_to(DURATION_MS_MAX).await;
        while !matches!(timeout(QUOTA_TIMEOUT, self.set_quota(site, None)).await, Ok(Ok(()))) {
            self.sleep_up_to(1000).await;
        }
        self.model.note(format!("fault: {} no longer throttles", site.name));
    }

    async fn set_quota(&self, site: &Site, rate: Option<f64>) -> Result<(), Box<dyn Error>> {
        let entity = [("client-id".to_owned(), Some("ottla-mirror".to_owned()))].into();
        let changes = [("consumer_byte_rate".to_owned(), rate)];
        Ok(Box::pin(quotas::alter(&site.admin(&self.env).await?, &entity, &changes, false)).await?)
    }

    /// Takes a partition below `min.insync.replicas`, and writes to it with `acks=1`.
    pub(super) async fn stall_high_watermark<'a>(&self, source: &'a Site) -> Result<Stall<'a>, String> {
        self.set_min_isr(source, 3).await?;
        let host = &source.hosts[self.below(3) as usize];
        let mut machine = host.machine.lock().await;
        self.model.note(format!(
            "fault: {} shuts down, and the high watermark of {STALLED:?} stands still",
            host.name
        ));
        Box::pin(machine.stop()).await.map_err(|why| format!("{} does not stop: {why}", host.name))?;
        let write = async || {
            let value = (self.history.lock().new_producer(), 0);
            mirrored::write_to_leader(&source.cx, STALLED, value, self.model.clock().now()).await?;
            Ok(value)
        };
        let value = self.retry("write with acks=1", write).await?;
        Ok(Stall { host, machine, value })
    }

    pub(super) async fn end_stall(&self, source: &Site, mut stall: Stall<'_>) -> Result<(), String> {
        sleep(STALL).await;
        self.start(source, stall.host, &mut stall.machine).await?;
        drop(stall);
        self.set_min_isr(source, 2).await
    }

    /// A fault of the leader may lose a record with `acks=1`. If the source has kept it, the copy must have it too.
    pub(super) async fn expect_if_kept(&self, source: &Site, value: Value) -> Result<(), String> {
        let read = async || {
            let log_end = source.log_end(STALLED).ok_or("the leader is down")?;
            let log = reader::read_log(&source.cx, &topic_name(STALLED.0), STALLED.1).await?;
            require(log.end >= log_end, "the high watermark is behind")?;
            Ok(log.records.into_iter().find(|it| it.1 == value))
        };
        if let Some((offset, _)) = self.retry("read the stalled partition", read).await? {
            self.model.note(format!("{STALLED:?}: the source serves the stalled record at offset {offset}"));
            let ack = Ack { site: source.name, offset: Some(offset) };
            self.history.lock().acks.entry(STALLED).or_default().insert(value, ack);
        }
        Ok(())
    }

    async fn set_min_isr(&self, site: &Site, count: u8) -> Result<(), String> {
        let (key, value) = ("min.insync.replicas".to_owned(), Some(count.to_string()));
        let change = [ConfigChange { key, operation: ConfigOperation::Set, value }];
        self.retry(&format!("set min.insync.replicas={count}"), async || {
            let admin = site.admin(&self.env).await?;
            Ok(configs::alter(&admin, ConfigKind::Topic, &topic_name(STALLED.0), &change, false).await?)
        })
        .await
    }
}

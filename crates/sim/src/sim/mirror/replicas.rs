//! Checks the logs of both sites: as consumers read them, and as they are stored on each replica.

use super::World;
use super::history::covers;
use super::operator::Cuts;
use super::site::Site;
use crate::sim::logs::{self, Replica};
use crate::sim::model::{KEPT, OUTPUTS, Slot, topic_name};
use crate::sim::workload::mirrored::reader::{self, Log};
use crate::types::Offset;
use crate::wire::batch::BatchHeader;

impl World {
    pub(super) async fn read(&self, site: &Site, topic: &str, partition: i32) -> Result<Log, String> {
        let what = format!("read {topic}-{partition} at {}", site.name);
        self.retry(&what, async || Ok(reader::read_log(&site.cx, topic, partition).await?)).await
    }

    /// Checks all records at the writable `site`, where no transaction may be open. `lost` is set after a failover.
    pub(super) async fn check_records(
        &self,
        site: &Site,
        lost: Option<(&Site, &Cuts)>,
    ) -> Result<(), String> {
        let acks = self.history.lock().acks.clone();
        for (slot, acks) in acks {
            let log = self.read(site, &topic_name(slot.0), slot.1).await?;
            if let Some(offset) = log.open_transaction {
                return Err(format!("{slot:?}: {} has an open transaction at offset {offset}", site.name));
            }
            let mut history = self.history.lock();
            history.check_sequence(slot, &log.records)?;
            history.check_acks(
                slot,
                &acks,
                &log.records,
                lost.map(|(site, cuts)| (site.name, cuts[&slot])),
            )?;
        }
        Ok(())
    }

    /// Checks that the failback at `site` has saved each acknowledged record that the failover left behind.
    pub(super) async fn check_saved(&self, site: &Site) -> Result<(), String> {
        let images = self.images(site).await?;
        let diverged = std::mem::take(&mut self.history.lock().diverged);
        for (slot, values) in diverged {
            let mut saved = Vec::new();
            // A commit is acknowledged before its markers are written, so its records may be saved as open.
            for kind in ["diverged"].into_iter().chain((slot.0 == OUTPUTS).then_some("uncommitted")) {
                let prefix = format!("{}.{kind}-", topic_name(slot.0));
                let mut topics = images.iter().flat_map(|image| image.topics().iter());
                let Some(topic) = topics.find(|it| it.name.starts_with(&prefix)) else { continue };
                let records = self.read(site, &topic.name, slot.1).await?.records;
                if kind == "diverged" {
                    self.history
                        .lock()
                        .check_sequence(slot, &records)
                        .map_err(|why| format!("saved {why}"))?;
                }
                saved.extend(records);
            }
            if let Some(value) = values.iter().find(|it| !covers(slot, &saved, **it)) {
                return Err(format!("{slot:?}: the diverged record {value:?} is not saved"));
            }
            self.model.note(format!("{slot:?}: {} diverged records are saved", values.len()));
        }
        Ok(())
    }

    /// Stops all nodes, and compares the six replicas of each partition below its cut.
    pub(super) async fn check_replicas(&self, cuts: &Cuts) -> Result<(), String> {
        let mut disks = Vec::new();
        for site in &self.sites {
            let mut machines = site.machines().await;
            self.until_in_sync(&machines).await?;
            let stops = machines.iter_mut().map(|machine| Box::pin(machine.stop()));
            futures_util::future::join_all(stops).await.into_iter().collect::<Result<(), String>>()?;
            disks.extend(site.hosts.iter().zip(&machines).map(|(host, it)| (&host.name, it.disk.clone())));
        }
        for (&slot, &cut) in cuts.iter().filter(|(_, cut)| **cut > 0) {
            let (name, start) =
                (format!("{}-{}", topic_name(slot.0), slot.1), self.history.lock().log_start(slot));
            let mut replicas: Vec<(&String, Replica)> = Vec::new();
            for (host, disk) in &disks {
                let found = logs::find(disk, &name).map_err(|error| format!("{host}, {name}: {error}"))?;
                let replica =
                    found.filter(|it| it.end >= cut).ok_or(format!("{host}: {name} ends before {cut}"))?;
                let headers = replica.batches.values().filter_map(|it| BatchHeader::new(it));
                if !headers.map(|it| it.partition_leader_epoch()).is_sorted() {
                    return Err(format!("{host}: the leader epochs in {name} fall"));
                }
                for (other, expected) in &replicas {
                    if let Some(offset) = (start..cut).find(|at| differ(slot, [expected, &replica], *at)) {
                        return Err(format!("{name}: {other} and {host} differ at offset {offset}"));
                    }
                }
                replicas.push((*host, replica));
            }
        }
        Ok(())
    }
}

/// Each replica compacts in its own time, so only those batches of a compacted topic are compared that have equally many records left.
fn differ(slot: Slot, replicas: [&Replica; 2], offset: Offset) -> bool {
    let [one, other] = replicas.map(|it| it.batches.get(&offset));
    let records = |batch: Option<&Vec<u8>>| {
        batch.and_then(|it| BatchHeader::new(it)).map_or(0, |it| it.records_count())
    };
    one != other && (slot.0 != KEPT || (records(one) > 0 && records(one) == records(other)))
}

//! Restores of drawn points under faults, after which the topics are read, compared with the ledger, and written to.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::time::Duration;

use futures_util::future::{try_join, try_join_all};
use tokio::time::timeout;
use uuid::Uuid;

use super::checks::{PointCheck, RestoredPartition, check_new_records, check_topic, require};
use super::ledger::{EMPTY, GROUPS, INPUT, TOPICS};
use super::plan::{Destination, filter_of};
use super::points::open_store;
use super::{Part, World};
use crate::admin::configs::{self, ConfigKind};
use crate::backup::format::{Manifest, TopicPoint};
use crate::backup::restore::{self, RestoreOptions, RestoreReport, TopicStatus};
use crate::backup::{BackupError, Progress};
use crate::sim::model::{Slot, topic_name};
use crate::sim::net::SimNet;
use crate::sim::site::Site;
use crate::sim::workload::backed_up;
use crate::sim::workload::commit::group_id;
use crate::sim::workload::mirrored::consumer::committed;
use crate::types::Ms;

const RESTORES: u32 = 2;
/// The distance between the number of a topic and that of its copy under a new name.
const RENAME_STEP: u32 = 100;
const KILLS_MAX: u64 = 3;

/// One `restore` command.
struct Restore<'a> {
    site: &'a Site,
    at: Ms,
    /// The point that must decide each selected topic, whether it has the topic or not.
    points: BTreeMap<u32, &'a Manifest>,
    /// What is added to the number of each topic.
    shift: u32,
}

fn find_topic(point: &Manifest, topic: u32) -> Option<&TopicPoint> {
    point.topics.iter().find(|it| it.name == topic_name(topic))
}

fn id_of(topic: &TopicPoint) -> Uuid {
    topic.id.map_or(Uuid::nil(), |it| it.0)
}

impl Restore<'_> {
    /// The selected topics that their points have.
    fn topics(&self) -> impl Iterator<Item = (u32, &Manifest, &TopicPoint)> {
        self.points.iter().filter_map(|(topic, point)| Some((*topic, *point, find_topic(point, *topic)?)))
    }

    /// The partitions that the restore creates.
    fn slots(&self) -> Vec<Slot> {
        let of_topic = |(topic, _, it): (u32, _, &TopicPoint)| {
            Vec::from_iter((0..it.partitions.len() as i32).map(|index| (topic + self.shift, index)))
        };
        self.topics().flat_map(of_topic).collect()
    }

    fn options(&self, throttle: Option<u64>) -> RestoreOptions {
        let topics = Vec::from_iter(self.topics().map(|it| it.0));
        let renames =
            topics.iter().filter(|_| self.shift > 0).map(|it| (topic_name(*it), topic_name(it + self.shift)));
        RestoreOptions {
            at: Some(self.at),
            topics: filter_of(&if self.points.len() == TOPICS as usize {
                Vec::from_iter(0..TOPICS)
            } else {
                topics.clone()
            }),
            renames: renames.collect(),
            // The expiring topic would lose all its records at once.
            configs: [("retention.ms".to_owned(), "-1".to_owned())].into(),
            throttle,
            ..RestoreOptions::default()
        }
    }
}

impl World {
    pub(super) async fn restore_points(&self) -> Result<(), String> {
        let mut manifests = Vec::new();
        for id in self.complete_points().await? {
            let manifest = async { open_store(&self.env)?.manifest(id).await }.await;
            manifests.push(manifest.map_err(|error| error.to_string())?);
        }
        let (mut site, mut first_shift) = (&self.source, 0);
        match self.plan.destination {
            Destination::NewCluster(nodes) => {
                self.reached(if nodes == 3 {
                    "a restore into a new cluster"
                } else {
                    "a restore into a new cluster of another size"
                });
                for mut machine in self.source.machines().await {
                    machine.kill().await;
                }
                site = &self.replacement;
                self.start_site(site).await?;
            }
            Destination::BesideOriginals => {
                self.reached("a restore beside the originals");
                first_shift = RENAME_STEP;
            }
            Destination::InPlaceOfDeleted => self.reached("a restore in place of deleted topics"),
        }
        let host = self.net.host("restorer");
        for round in 0..RESTORES {
            let restore = self.draw_restore(site, &manifests, first_shift + round * RENAME_STEP, round == 0);
            Box::pin(self.restore_and_check(&restore, &host, round == 0)).await?;
        }
        Ok(())
    }

    /// Whether a point has the marker of a committed version 2 transaction in one partition, and lacks it in another.
    fn splits_commit(&self, point: &Manifest) -> bool {
        let (ledger, mut partitions) = (self.ledger.lock(), BTreeMap::new());
        for topic in &point.topics {
            partitions.extend((0..).map(|index| (id_of(topic), index)).zip(&topic.partitions));
        }
        let mut committed = ledger.transactions.iter().filter(|it| it.is_version_2 && it.commit.is_some());
        committed.any(|transaction| {
            let mut has_marker = BTreeMap::new();
            for record in transaction.records.iter().map(|id| &ledger.records[*id]) {
                if let (Some(partition), Some(offset)) = (partitions.get(&record.log), record.offset) {
                    let is_open = partition.open.iter().any(|it| it.first_offset == offset);
                    has_marker.entry(record.log).or_insert(offset < partition.end && !is_open);
                }
            }
            has_marker.values().any(|it| *it) && has_marker.values().any(|it| !it)
        })
    }

    /// The first restore prefers the rare points that split a commit.
    fn draw_restore<'a>(
        &self,
        site: &'a Site,
        manifests: &'a [Manifest],
        shift: u32,
        is_first: bool,
    ) -> Restore<'a> {
        let draws = (0..if is_first { 12 } else { 1 }).map(|_| self.below(manifests.len() as u64) as usize);
        let index = draws.max_by_key(|index| self.splits_commit(&manifests[*index])).unwrap_or(0);
        self.reached_if(self.splits_commit(&manifests[index]), "a restored point splits a commit");
        let time = manifests[index].id.time;
        let until_next = manifests.get(index + 1).map_or(1000, |it| it.id.time - time);
        let at = time + if self.chance(2) { 0 } else { self.below(until_next.max(1) as u64) as Ms };
        // Every point has the first or the last topic, so the restore has something to do.
        let selects_all = !self.chance(4);
        let decide = |topic| {
            let newest = manifests.iter().rev().find(|it| it.id.time <= at && self.selects(it.id, topic))?;
            (selects_all || [INPUT, EMPTY].contains(&topic) || self.chance(2)).then_some((topic, newest))
        };
        let points = BTreeMap::from_iter((0..TOPICS).filter_map(decide));
        Restore { site, at, points, shift }
    }

    async fn restore_and_check(
        &self,
        restore: &Restore<'_>,
        host: &SimNet,
        has_faults: bool,
    ) -> Result<(), String> {
        let points = BTreeMap::from_iter(restore.points.iter().map(|(topic, it)| (topic, it.id.to_string())));
        self.model.note(format!("step: restore {points:?} at {} as topics + {}", restore.at, restore.shift));
        for (topic, point) in &restore.points {
            let found = find_topic(point, *topic).map(|it| (id_of(it), it.partitions.len()));
            let ledger = self.ledger.lock();
            let lives = ledger.topics.get(topic).map_or(&[][..], Vec::as_slice);
            let checked = check_topic(lives, self.times_of(point).0, found);
            checked.map_err(|why| format!("point {}, {}: {why}", point.id, topic_name(*topic)))?;
            let is_later = lives.iter().skip(1).any(|it| Some(it.id) == found.map(|it| it.0));
            self.reached_if(is_later, "a restored topic had been recreated");
        }
        if self.plan.destination == Destination::InPlaceOfDeleted && restore.shift == 0 {
            for (topic, ..) in restore.topics() {
                if self.ledger.lock().current(topic).is_some() {
                    self.delete_topic(topic).await?;
                }
            }
        }
        let is_beside_clients = has_faults && self.plan.destination == Destination::BesideOriginals;
        let (began, workers) = (self.now(), is_beside_clients.then(|| self.spawn_workers()));
        self.is_calm.set(false);
        let command = async {
            let report = self.run_restore(restore, host, has_faults).await;
            self.is_calm.set(true);
            report
        };
        let mut faults: Vec<Part<'_>> = Vec::new();
        faults.extend(self.chance(2).then(|| Box::pin(self.write_early(restore)) as Part<'_>));
        faults.extend(has_faults.then(|| Box::pin(self.disturb_store(1000)) as Part<'_>));
        faults.extend(
            (has_faults && self.chance(2)).then(|| Box::pin(self.disturb_restore(restore.site)) as Part<'_>),
        );
        let (report, _) = try_join(command, try_join_all(faults)).await?;
        drop(workers);
        for (topic, ..) in restore.topics() {
            self.enter_topic(restore.site, topic + restore.shift, began).await?;
        }
        self.check_configs(restore).await?;
        let is_skipped = |group: &u32| {
            let (id, RestoreReport { skipped_groups, unchanged_groups, .. }) = (group_id(*group), &report);
            skipped_groups.contains_key(id.as_str())
                || unchanged_groups.get(id.as_str()).is_some_and(|why| why.contains("it has members"))
        };
        let (skipped, groups): (Vec<_>, Vec<_>) = (0..GROUPS).partition(is_skipped);
        let may_have_member = |group: &u32| *group == 0 && restore.site.name == self.source.name;
        require(skipped.iter().all(may_have_member), || {
            format!("the restore skips {:?}", report.skipped_groups)
        })?;
        self.check_restored(restore, &groups).await?;
        self.write_afterwards(restore).await?;
        self.check_restored(restore, &[]).await
    }

    async fn run_restore(
        &self,
        restore: &Restore<'_>,
        host: &SimNet,
        has_faults: bool,
    ) -> Result<RestoreReport, String> {
        let kills = Cell::new(if has_faults && self.plan.has_kills { self.below(KILLS_MAX + 1) } else { 0 });
        // A throttle gives the faults the time to strike during the copy.
        let throttle = (has_faults && !self.chance(3)).then(|| 30_000 + self.below(100_000));
        let attempt = async || -> Result<RestoreReport, Box<dyn Error>> {
            let process = self.start_process(host, 0);
            let command = async {
                let (store, client) = (process.open_store()?, restore.site.admin(&process.env).await?);
                let plan = restore::plan(&store, &client, restore.options(throttle)).await?;
                let continues = plan.topics.iter().any(|it| it.status == TopicStatus::Continued);
                self.reached_if(continues, "a restore continues an interrupted one");
                let planned = BTreeMap::from_iter(plan.topics.iter().map(|it| (it.source.clone(), it.point)));
                let expected = BTreeMap::from_iter(restore.topics().map(|it| (topic_name(it.0), it.1.id)));
                if planned != expected {
                    self.model.violated(format!("the restore plans {planned:?} instead of {expected:?}"));
                }
                restore::run(&store, &client, &plan, &Progress::default()).await
            };
            let is_killed = kills.replace(kills.get().saturating_sub(1)) > 0;
            let lifetime = Duration::from_millis(if is_killed { self.below(1500) } else { u32::MAX.into() });
            let result: Result<_, BackupError> =
                timeout(lifetime, Box::pin(command)).await.map_err(|_| "it is killed")?;
            Ok(result.inspect_err(|error| self.check_transient("a restore", error))?)
        };
        self.retry("restore", attempt).await
    }

    /// The faults end after a while, because a restore need not make progress under faults that never do.
    async fn disturb_restore(&self, site: &Site) -> Result<(), String> {
        self.reached("a restore meets faults of its cluster");
        self.disturb_site(site, 600, 3).await
    }

    /// Tries to write to the topics during the restore. A record that is accepted too early takes the offset of a restored one.
    async fn write_early(&self, restore: &Restore<'_>) -> Result<(), String> {
        let (mut client, slots) = (self.client(restore.site), restore.slots());
        while self.goes_on_after(100).await {
            let slot = slots[self.below(slots.len() as u64) as usize];
            let written = client.write(slot, -1).await;
            self.reached_if(
                written.is_ok() && !self.is_calm.get(),
                "a producer writes before the restore returns",
            );
        }
        Ok(())
    }

    async fn write_afterwards(&self, restore: &Restore<'_>) -> Result<(), String> {
        let slots = restore.slots();
        self.retry("write to the restored topics", async || {
            let mut client = self.client(restore.site);
            client.abort_and_commit(&slots, self.chance(2)).await?;
            for slot in &slots {
                client.write_idempotently(*slot, true).await?;
            }
            Ok(())
        })
        .await
    }

    async fn check_configs(&self, restore: &Restore<'_>) -> Result<(), String> {
        let names = Vec::from_iter(restore.topics().map(|it| topic_name(it.0 + restore.shift)));
        let describe = async || {
            let described =
                configs::describe(&restore.site.admin(&self.env).await?, ConfigKind::Topic, &names).await?;
            Ok(described.into_iter().collect::<Result<Vec<_>, _>>().map_err(|error| format!("{error:?}"))?)
        };
        for ((topic, ..), entries) in
            restore.topics().zip(self.retry("describe the settings", describe).await?)
        {
            let mut expected = BTreeMap::from_iter(self.plan.topic_configs(topic));
            expected.extend(restore.options(None).configs);
            for (key, value) in &expected {
                let found = configs::value(&entries, key);
                require(found == Some(value), || {
                    format!("{}: {key} is {found:?} instead of {value}", topic_name(topic))
                })?;
            }
        }
        Ok(())
    }

    async fn read_restored(
        &self,
        restore: &Restore<'_>,
        topic: u32,
        source: &TopicPoint,
        groups: &[u32],
    ) -> Result<Vec<RestoredPartition>, String> {
        let (cx, number, mut partitions) = (&restore.site.cx, topic + restore.shift, Vec::new());
        let life = self.ledger.lock().current(number).map(|it| (it.id, it.partitions.len()));
        let (topic_id, count) = life.ok_or("a restored topic is missing")?;
        require(count == source.partitions.len(), || {
            format!("{} has {count} partitions", topic_name(number))
        })?;
        for slot in (0..count as i32).map(|index| (number, index)) {
            let read = async || {
                let (log, mut offsets) = (backed_up::read_log(cx, slot).await?, BTreeMap::new());
                // The marker of a transaction follows its acknowledgement.
                if let Some(offset) = log.open_transaction {
                    return Err(format!("a transaction is open at offset {offset}").into());
                }
                for group in groups {
                    offsets.insert(*group, committed(cx, *group, slot).await?);
                }
                Ok(RestoredPartition { topic, source: (id_of(source), slot.1), topic_id, log, offsets })
            };
            partitions.push(self.retry(&format!("read {slot:?}"), read).await?);
        }
        Ok(partitions)
    }

    async fn check_restored(&self, restore: &Restore<'_>, groups: &[u32]) -> Result<(), String> {
        for id in BTreeSet::from_iter(restore.topics().map(|it| it.1.id)) {
            let (mut partitions, mut manifest) = (Vec::new(), None);
            for (topic, point, source) in restore.topics().filter(|it| it.1.id == id) {
                partitions.extend(self.read_restored(restore, topic, source, groups).await?);
                self.count_transactions(source);
                manifest = Some(point);
            }
            let Some(point) = manifest else { continue };
            let ((cut, written_at), ledger) = (self.times_of(point), &*self.ledger.lock());
            let retention_ms = self.plan.retention_ms;
            let (partitions, reached) = (&partitions, &|situation| self.reached(situation));
            let check =
                PointCheck { ledger, cut, written_at, gaps: &point.gaps, partitions, retention_ms, reached };
            check.run().map_err(|why| format!("point {id} with the cut {cut:?}: {why}"))?;
            partitions.iter().try_for_each(|it| check_new_records(ledger, it))?;
        }
        Ok(())
    }

    fn count_transactions(&self, topic: &TopicPoint) {
        for partition in &topic.partitions {
            self.reached_if(
                partition.open.iter().any(|it| !it.is_committed),
                "a restore aborts an open transaction",
            );
            self.reached_if(
                partition.open.iter().any(|it| it.is_committed),
                "a restore commits an open transaction",
            );
            self.reached_if(!partition.late_commits.is_empty(), "a restore aborts a late commit");
        }
    }
}

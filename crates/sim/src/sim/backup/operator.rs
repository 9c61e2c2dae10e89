//! The operator's changes to the topics, each of which is entered in the ledger.

use std::collections::BTreeSet;

use super::World;
use super::ledger::{COMPACTED, EMPTY, INPUT, Incarnation, LATE, OUTPUT, PURGED, RECREATED, Span, TOPICS};
use crate::admin::items::has_code;
use crate::admin::topics::{self, NewTopic};
use crate::sim::model::topic_name;
use crate::sim::site::{Host, Site};
use crate::sim::workload::{backed_up, mirrored};
use crate::types::{ErrorCode, Ms};

const INPUT_PARTITIONS_MAX: usize = 4;

impl World {
    pub(super) async fn create_topic(&self, topic: u32) -> Result<(), String> {
        let partitions = match topic {
            OUTPUT => 3,
            LATE | EMPTY => 1,
            _ => 1 + self.below(2) as i32,
        };
        let new = NewTopic {
            partitions: Some(partitions),
            replication_factor: Some(3),
            assignment: Vec::new(),
            configs: self.plan.topic_configs(topic),
        };
        let (began, name) = (self.now(), topic_name(topic));
        self.retry(&format!("create {name}"), async || {
            let created = topics::create(&self.source.admin(&self.env).await?, &name, &new, false).await;
            if has_code(&created, ErrorCode::TopicAlreadyExists) { Ok(()) } else { Ok(created?) }
        })
        .await?;
        self.enter_topic(&self.source, topic, began).await
    }

    /// Enters a topic in the ledger that was created since `began`.
    pub(super) async fn enter_topic(&self, site: &Site, topic: u32, began: Ms) -> Result<(), String> {
        let (span, name) = (Span { began, ended: self.now() }, topic_name(topic));
        let find = |host: &Host| {
            let image = host.image()?;
            let found = image.topics().iter().find(|it| *it.name == *name)?;
            let is_known = self.ledger.lock().topics.values().flatten().any(|it| it.id == found.id.0);
            let partitions = vec![span; found.iter().count()];
            (!is_known).then_some(Incarnation { id: found.id.0, partitions, deletion: None })
        };
        let find = async || Ok(site.hosts.iter().find_map(find).ok_or("no node has it")?);
        let life = self.retry(&format!("find {name}"), find).await?;
        self.ledger.lock().topics.entry(topic).or_default().push(life);
        Ok(())
    }

    /// Changes the last incarnation of a topic in the ledger.
    fn update<T>(&self, topic: u32, change: impl FnOnce(&mut Incarnation) -> T) -> Result<T, String> {
        let mut ledger = self.ledger.lock();
        let life = ledger.topics.get_mut(&topic).and_then(|it| it.last_mut());
        life.map(change).ok_or_else(|| format!("the ledger has no {}", topic_name(topic)))
    }

    pub(super) async fn delete_topic(&self, topic: u32) -> Result<(), String> {
        let began = self.now();
        let id = self.update(topic, |life| {
            life.deletion = Some(Span::since(began));
            life.id
        })?;
        let delete = async || Ok(backed_up::delete_topic(&self.source.cx, id).await?);
        self.retry(&format!("delete {}", topic_name(topic)), delete).await?;
        self.update(topic, |life| life.deletion = Some(Span { began, ended: self.now() }))
    }

    async fn add_partition(&self) -> Result<(), String> {
        let (began, count) = (self.now(), self.update(INPUT, |life| life.partitions.len() + 1)?);
        self.retry("add a partition", async || {
            let admin = self.source.admin(&self.env).await?;
            let added = topics::add_partitions(&admin, &topic_name(INPUT), count as i32, &[], false).await;
            if has_code(&added, ErrorCode::InvalidPartitions) { Ok(()) } else { Ok(added?) }
        })
        .await?;
        self.update(INPUT, |life| life.partitions.push(Span { began, ended: self.now() }))
    }

    pub(super) async fn change_topics(&self) -> Result<(), String> {
        while self.goes_on_after(3000).await {
            let topic = [INPUT, LATE, RECREATED, RECREATED][self.below(4) as usize];
            let partitions = self.ledger.lock().slots([topic]).len();
            match topic {
                INPUT if partitions < INPUT_PARTITIONS_MAX => self.add_partition().await?,
                INPUT => {}
                _ if partitions == 0 => self.create_topic(topic).await?,
                _ => {
                    self.delete_topic(topic).await?;
                    if topic == RECREATED {
                        self.sleep_up_to(if self.plan.is_busy { 50 } else { 500 }).await;
                        self.create_topic(topic).await?;
                        self.refill().await;
                    }
                }
            }
        }
        Ok(())
    }

    /// Writes to the recreated topic until it is longer than the old one was, so that its offsets do not reveal the recreation.
    async fn refill(&self) {
        let length = |age| {
            let ledger = self.ledger.lock();
            let log = ledger.topics[&RECREATED].iter().nth_back(age).map(|it| (it.id, 0));
            ledger.records.iter().filter(|it| Some(it.log) == log).filter_map(|it| it.offset).max()
        };
        let mut client = self.plan.is_busy.then(|| self.client(&self.source));
        while let Some(client) = &mut client
            && length(0) <= length(1)
            && self.goes_on_after(10).await
        {
            // A write that fails is made up for by the next.
            let _ = client.write((RECREATED, 0), -1).await;
        }
    }

    /// Deletes records up to any offset that a reader can reach, also inside a batch or a transaction. A request may fail.
    pub(super) async fn purge_records(&self) -> Result<(), String> {
        while self.goes_on_after(3000).await {
            let (cx, slots) = (&self.source.cx, self.ledger.lock().slots([PURGED]));
            let slot = slots[self.below(slots.len() as u64) as usize];
            let Ok(log) = backed_up::read_log(cx, slot).await else { continue };
            let offset = log.end - self.below(1 + (log.end - log.start) as u64 / 2) as i64;
            let (began, id) = (self.now(), (self.update(PURGED, |life| life.id)?, slot.1));
            self.model.note(format!("step: delete the records of {slot:?} below {offset}"));
            self.ledger.lock().purges.entry(id).or_default().push((Span::since(began), offset));
            if mirrored::delete_records(cx, slot, offset).await.is_ok() {
                let mut ledger = self.ledger.lock();
                ledger.purges.entry(id).or_default().push((Span { began, ended: self.now() }, offset));
                ledger.log_starts.entry(id).or_default().push((self.now(), offset));
            }
        }
        Ok(())
    }

    /// Learns from the source what the clients could not know: which unacknowledged and `acks=1` records it has kept, and which
    /// transactions it has aborted although their producer asked for a commit.
    pub(super) async fn read_source(&self) -> Result<(), String> {
        let slots = self.ledger.lock().slots(0..TOPICS);
        for slot in slots {
            let log = self
                .retry("read the source", async || Ok(backed_up::read_log(&self.source.cx, slot).await?))
                .await?;
            let (id, ledger) = ((self.update(slot.0, |life| life.id)?, slot.1), &mut *self.ledger.lock());
            log.records.iter().for_each(|(offset, content)| ledger.confirm(content.id, *offset));
            let visible = BTreeSet::from_iter(log.records.iter().map(|it| it.0));
            let stable = log.start..log.open_transaction.unwrap_or(log.end);
            let is_hidden =
                |offset| slot.0 != COMPACTED && stable.contains(&offset) && !visible.contains(&offset);
            for record in ledger.records.iter().filter(|it| it.log == id && it.offset.is_some_and(is_hidden))
            {
                record.transaction.into_iter().for_each(|index| ledger.transactions[index].commit = None);
            }
        }
        Ok(())
    }
}

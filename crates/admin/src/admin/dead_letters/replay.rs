//! Selects the letters that wait for a replay, and sends them in batches, one at a time.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::num::NonZeroU32;
use std::rc::Rc;
use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until};

use super::delivery::{self, BATCH_BYTES, Produced};
use super::letter::{Fingerprint, Letter, copy_in};
use super::origin::{self, Parcel, Readers};
use super::reader::{self, Queue, Reader};
use super::retention::{CleanupPolicy, Retention};
use super::state::{Batch, Destination, Entry, Route, State, StateWriter, Status};
use super::{Budget, Selection, Unrecognized};
use crate::admin::fetching::LATEST;
use crate::admin::items::has_code;
use crate::admin::leaders::missing_partition;
use crate::admin::producer::new_identity;
use crate::admin::redeliver::{self, OFFSETS_MAX, Redelivery, SharePartition};
use crate::admin::requests::ListedTopic;
use crate::admin::{AdminClient, AdminError, groups};
use crate::env::Env;
use crate::security::acl::Operation;
use crate::telemetry::text::counted;
use crate::types::{ErrorCode, Ms, Offset, PartitionIndex, ProducerEpoch, ProducerId, TopicPartition};

/// How many letters are read before they are sorted into batches.
const CHUNK_LETTERS: usize = 10_000;
pub(super) const CHUNK_BYTES: usize = 32 << 20;
const BATCH_LETTERS: usize = if OFFSETS_MAX < 500 { OFFSETS_MAX } else { 500 };
/// With a rate limit, a batch has the letters of this part of a second.
const BATCHES_PER_SECOND: u32 = 10;
const UNSETTLED_PAUSE: Duration = Duration::from_millis(500);
const FAILURES_MAX: usize = 100;
/// Bounds the caches of origin topics and of warnings.
const TOPICS_MAX: usize = 1000;
const GROUPS_SHOWN: usize = 10;
/// A broker remembers a producer for a day by default.
const PRODUCER_MEMORY_MS: Ms = 3_600_000;

#[derive(Default)]
pub struct ReplayOptions {
    pub is_dry_run: bool,
    /// Produces the records of share groups too, and produces to compacted topics.
    pub always_produces: bool,
    /// Selects only the letters that were replayed at or after this time.
    pub replayed_since: Option<Ms>,
    /// The most letters to replay.
    pub limit: Option<u64>,
    /// Letters per second.
    pub rate: Option<NonZeroU32>,
}

pub enum Event<'a> {
    /// The offsets of the dead-letter topic that are done, their total, and the letters that are replayed.
    Progress {
        done: u64,
        total: u64,
        replayed: u64,
    },
    Warning(&'a str),
}

/// Letters of one origin topic that have failed with the same error.
pub struct Failure {
    pub origin: String,
    pub letters: u64,
    /// The partition and the offset of the first one.
    pub first: (PartitionIndex, Offset),
    pub error: AdminError,
}

/// What has become of the selected letters, or would in a dry run.
#[derive(Default)]
pub struct Report {
    pub redelivered: u64,
    pub produced: u64,
    /// The letters of an interrupted replay that this one has completed. They also count as replayed earlier, if they are selected.
    pub resumed: u64,
    pub replayed_earlier: u64,
    /// They stand for the same failure as another letter of this replay.
    pub duplicates: u64,
    pub stopped: u64,
    /// Their group cannot take them yet, or an interrupted replay still has them.
    pub deferred: u64,
    pub failed: u64,
    /// The first causes of `failed`.
    pub failures: Vec<Failure>,
    pub unrecognized: Unrecognized,
    /// For each topic that records are produced to, the groups that receive them without having failed, as far as they are known.
    pub other_groups: BTreeMap<String, BTreeSet<String>>,
}

impl Report {
    pub fn replayed(&self) -> u64 {
        self.redelivered + self.produced
    }
}

/// The future may be dropped at any time. `report` then has all that is known to be done.
pub async fn replay(
    env: &Env,
    client: &AdminClient,
    selection: &Selection,
    options: &ReplayOptions,
    report: &mut Report,
    observe: &dyn Fn(Event<'_>),
) -> Result<(), AdminError> {
    let queue = Queue::open(client, selection).await?;
    queue.warning().inspect(|it| observe(Event::Warning(it)));
    let state = State::load(client, &queue, selection, Budget::COMMAND.replayed_letters).await?;
    let mut replay = Replay {
        env,
        client,
        selection,
        options,
        report,
        observe,
        queue: &queue,
        last_number: state.last_number(),
        state,
        writer: None,
        identity: None,
        positions: BTreeMap::new(),
        origins: BTreeMap::new(),
        policies: BTreeMap::new(),
        checked_groups: BTreeSet::new(),
        taken: BTreeSet::new(),
        readers: None,
        warnings: BTreeSet::new(),
        can_redeliver: !options.always_produces,
        has_waited_in_vain: false,
        next_send: Instant::now(),
    };
    if !options.is_dry_run {
        replay.resume().await?;
    }
    replay.scan().await
}

/// The partition that some letters come from, and their share group if they have one.
type Source = (TopicPartition, Option<String>);

struct Replay<'a> {
    env: &'a Env,
    client: &'a AdminClient,
    selection: &'a Selection,
    options: &'a ReplayOptions,
    report: &'a mut Report,
    observe: &'a dyn Fn(Event<'_>),
    queue: &'a Queue,
    state: State<'a>,
    /// It is opened for the first write, so a replay without work creates no topic.
    writer: Option<StateWriter<'a>>,
    /// The number of the last batch that this replay has begun or found at its start. A higher one belongs to a concurrent replay.
    last_number: u64,
    identity: Option<(ProducerId, ProducerEpoch)>,
    /// The next sequence of `identity` in each partition, and an offset that the log has reached.
    positions: BTreeMap<TopicPartition, (i32, Offset)>,
    origins: BTreeMap<String, Result<Rc<ListedTopic>, AdminError>>,
    policies: BTreeMap<String, Option<CleanupPolicy>>,
    /// The share groups whose members have been counted.
    checked_groups: BTreeSet<String>,
    /// The letters that this replay has taken on.
    taken: BTreeSet<Fingerprint>,
    readers: Option<Readers>,
    warnings: BTreeSet<String>,
    can_redeliver: bool,
    /// True once a group has taken no letter for the whole timeout. Later letters do not wait again.
    has_waited_in_vain: bool,
    next_send: Instant,
}

impl<'a> Replay<'a> {
    /// Completes the batches that other replays have begun, whatever their filters were.
    async fn resume(&mut self) -> Result<(), AdminError> {
        for mut batch in Vec::from_iter(self.state.intents.values().cloned()) {
            self.open_writer().await?;
            match self.deliver_again(&mut batch).await {
                Ok(true) => self.report.resumed += batch.letters.len() as u64,
                Ok(false) => batch.letters.clear(),
                Err(error) if error.is_retriable() => return Err(error),
                Err(_) if batch.letters.iter().all(|it| self.queue.has_deleted(it.at)) => {
                    batch.letters.clear()
                }
                Err(error) => {
                    let count = counted(batch.letters.len(), "letter");
                    self.warn(format!(
                        "Cannot complete the interrupted replay of {count} to {}: {error}",
                        batch.origin()
                    ));
                    continue;
                }
            }
            self.finish(&batch).await?;
        }
        Ok(())
    }

    /// Returns false if the batch is not delivered. Its letters then wait for a replay again.
    async fn deliver_again(&mut self, batch: &mut Batch) -> Result<bool, AdminError> {
        let topic = self.origin(&batch.origin()).await?;
        if let Route::Redeliver { .. } = batch.route {
            // The token and the offsets mean nothing to a recreated topic.
            if reader::id_of(&topic) != batch.topic_id {
                return Ok(false);
            }
            let outcome = delivery::redeliver(self.client, batch).await;
            if has_code(&outcome, ErrorCode::GroupIdNotFound) {
                return Ok(false);
            }
            return self.is_redelivered(batch, &outcome?).await;
        }
        reader::require(&topic, &batch.topic, Operation::Write)?;
        let resumed = delivery::resume_produce(self.client, &self.queue.name, batch).await?;
        let is_written = matches!(resumed.outcome, Some(Produced::Written(_)));
        if resumed.is_unverified
            && (!is_written || self.client.now().saturating_sub(batch.time) > PRODUCER_MEMORY_MS)
        {
            let count = counted(batch.letters.len(), "record");
            self.warn(format!(
                "An interrupted replay may have produced {count} to {} already, so they may be duplicated. The check needs the Read \
                 permission, and a log that still has them",
                batch.origin()
            ));
        }
        if let (Some(Produced::Written(offset)), Route::Produce { base_offset, .. }) =
            (resumed.outcome, &mut batch.route)
        {
            *base_offset = offset;
        }
        Ok(is_written)
    }

    /// A replay that has withdrawn the intent uses its token for another batch, so a used token counts only while the intent stands.
    async fn is_redelivered(&mut self, batch: &Batch, outcome: &Redelivery) -> Result<bool, AdminError> {
        if *outcome == Redelivery::TokenUsed {
            self.state.catch_up(self.client).await?;
            return Ok(self.state.intents.contains_key(&batch.id));
        }
        Ok(*outcome == Redelivery::Queued)
    }

    async fn scan(&mut self) -> Result<(), AdminError> {
        let ranges = self.queue.selected(self.selection);
        let total = ranges.iter().fold(0_u64, |sum, it| sum.saturating_add(it.1.end.abs_diff(it.1.start)));
        let mut done = 0;
        for (partition, range) in &ranges {
            let mut reader = Reader::new(self.client, partition, range.clone());
            while !reader.range.is_empty() && self.allowance() > 0 {
                let start = reader.range.start;
                let (chunk, mut sent) = (self.read_chunk(&mut reader, partition.partition).await?, 0);
                let (offsets, count) =
                    (reader.range.start.abs_diff(start), chunk.values().map(Vec::len).sum::<usize>());
                let observe = self.observe;
                for (source, parcels) in chunk {
                    let mut advance = |letters: usize, replayed| {
                        sent += letters;
                        observe(Event::Progress {
                            done: done + offsets.saturating_mul(sent as u64) / count as u64,
                            total,
                            replayed,
                        });
                    };
                    self.send_all(&source, parcels, &mut advance).await?;
                }
                done += offsets;
                observe(Event::Progress { done, total, replayed: self.report.replayed() });
            }
            if reader.has_skipped {
                self.warn(format!("Retention has deleted letters of {partition} during the replay"));
            }
        }
        Ok(())
    }

    /// How many more letters may be replayed.
    fn allowance(&self) -> usize {
        let left = self.options.limit.map(|limit| limit.saturating_sub(self.report.replayed()));
        left.and_then(|it| it.try_into().ok()).unwrap_or(usize::MAX)
    }

    async fn read_chunk(
        &mut self,
        reader: &mut Reader<'_>,
        index: PartitionIndex,
    ) -> Result<BTreeMap<Source, Vec<Parcel>>, AdminError> {
        // Across chunks, the state prevents duplicates. Only a dry run then counts them as replays.
        if self.taken.len() > Budget::COMMAND.replayed_letters {
            self.taken.clear();
        }
        let (mut chunk, mut count, mut bytes) = (BTreeMap::<_, Vec<_>>::new(), 0, 0);
        let (count_max, start) = (CHUNK_LETTERS.min(self.allowance()), reader.range.start);
        let is_full = |count, bytes| count >= count_max || bytes >= CHUNK_BYTES;
        // A long run of other records also ends the chunk, so that the progress moves.
        while !reader.range.is_empty()
            && !is_full(count, bytes)
            && reader.range.start - start < 10 * CHUNK_LETTERS as i64
        {
            reader
                .read(&mut |record| {
                    if is_full(count, bytes) {
                        return false;
                    }
                    match Letter::parse(index, record) {
                        _ if !self.selection.times.contains(&record.timestamp) => {}
                        Ok(letter) => {
                            let Some(replays) = self.take(&letter) else { return true };
                            let source =
                                (letter.origin.clone(), letter.redelivery_id.and(letter.group.clone()));
                            let parcel = Parcel::new(letter, copy_in(record), replays);
                            (count, bytes) = (count + 1, bytes + parcel.size());
                            chunk.entry(source).or_default().push(parcel);
                        }
                        Err(why) => self.report.unrecognized.add(index, record.offset, why),
                    }
                    true
                })
                .await?;
        }
        Ok(chunk)
    }

    /// Returns the earlier replays of the letter's record if the letter is to be replayed, and otherwise counts the reason.
    fn take(&mut self, letter: &Letter) -> Option<u32> {
        if !self.selection.matches(letter)
            || self.options.replayed_since.is_some_and(|time| !self.state.is_replayed_since(letter, time))
        {
            return None;
        }
        let id = letter.redelivery_id.unwrap_or(letter.record_id);
        let counter = match self.state.status(letter) {
            Status::Pending(replays) if self.taken.insert(id) => return Some(replays),
            Status::Pending(_) => &mut self.report.duplicates,
            Status::Replayed if self.taken.contains(&id) => &mut self.report.duplicates,
            Status::Replayed => &mut self.report.replayed_earlier,
            Status::Unfinished => &mut self.report.deferred,
            Status::Stopped => &mut self.report.stopped,
        };
        *counter += 1;
        None
    }

    async fn send_all(
        &mut self,
        source: &Source,
        mut parcels: Vec<Parcel>,
        advance: &mut dyn FnMut(usize, u64),
    ) -> Result<(), AdminError> {
        let per_batch =
            self.options.rate.map_or(BATCH_LETTERS, |it| (it.get() / BATCHES_PER_SECOND) as usize);
        // An earlier batch of this chunk may have produced the same record for another share group.
        let count = parcels.len();
        parcels.retain(|it| it.letter.redelivery_id.is_none() || !self.taken.contains(&it.letter.record_id));
        self.report.duplicates += (count - parcels.len()) as u64;
        parcels.sort_by_key(|it| it.letter.origin_offset);
        let topic = match self.origin(&source.0).await {
            Ok(topic) => topic,
            Err(error) => return self.fail(&parcels, error),
        };
        let retention = match self.retention(&source.0).await {
            Ok(retention) => retention,
            Err(error) => return self.fail(&parcels, error),
        };
        while !parcels.is_empty() {
            let wanted = parcels.len().min(per_batch.clamp(1, BATCH_LETTERS));
            let group = source.1.as_deref().filter(|_| self.can_redeliver);
            let (count, denial) =
                match origin::read_records(self.client, &mut parcels[..wanted], CHUNK_BYTES).await {
                    Ok(count) => (count, None),
                    // The copy in a letter suffices to produce its record.
                    Err(error) if error.is_denial() && group.is_none() => (wanted, Some(error)),
                    Err(error) => return self.fail(&parcels, error),
                };
            let mut batch = Vec::from_iter(parcels.drain(..count));
            if let Some(group) = group {
                let of = SharePartition { group, topic: &source.0.topic, partition: source.0.partition };
                batch = self.redeliver(of, &topic, &retention, batch).await?;
            }
            let (batch, lost): (Vec<_>, Vec<_>) = batch.into_iter().partition(|it| it.record.is_some());
            let gone = || {
                AdminError::Other(
                    "The letter has no copy of its record, and the origin no longer has it".to_owned(),
                )
            };
            self.fail(&lost, denial.unwrap_or_else(gone))?;
            let batch = self.fail_overwrites(&retention, batch)?;
            self.produce(&topic, batch).await?;
            advance(count, self.report.replayed());
        }
        Ok(())
    }

    async fn origin(&mut self, partition: &TopicPartition) -> Result<Rc<ListedTopic>, AdminError> {
        let name = &*partition.topic;
        if !self.origins.contains_key(name) {
            if self.origins.len() >= TOPICS_MAX {
                self.origins.clear();
                self.policies.clear();
            }
            let found =
                origin::describe(self.client, name, [&self.selection.topic, &self.selection.state_topic])
                    .await;
            self.origins.insert(name.to_owned(), found.map(Rc::new));
        }
        let topic = self.origins[name].clone()?;
        match topic.leaders.len() {
            count if partition.partition as usize >= count => {
                Err(missing_partition(name, partition.partition, count))
            }
            _ => Ok(topic),
        }
    }

    async fn retention(&mut self, partition: &TopicPartition) -> Result<Retention, AdminError> {
        let name = &*partition.topic;
        if !self.policies.contains_key(name) {
            let policy = CleanupPolicy::describe(self.client, name).await?;
            if policy.is_none() {
                self.warn(format!(
                    "Cannot check the retention and compaction of topic {name} without the DescribeConfigs permission. A redelivered \
                     record may expire before it is processed, and a produced one may replace a newer value of its key"
                ));
            }
            self.policies.insert(name.to_owned(), policy);
        }
        Retention::of(self.client, partition, self.policies[name]).await
    }

    /// Defers the records that retention may delete before a group without members receives them. Their letters would count as replayed.
    async fn defer_expiring(
        &mut self,
        of: SharePartition<'_>,
        retention: &Retention,
        parcels: &mut Vec<Parcel>,
    ) {
        let (now, SharePartition { group, topic, .. }) = (self.client.now(), of);
        let is_expiring = |it: &Parcel| {
            retention.deletes_soon(
                it.letter.origin_offset,
                it.record.as_ref().and_then(|it| it.timestamp),
                now,
            )
        };
        let has_expiring = parcels.iter().any(is_expiring);
        let is_first = self.checked_groups.len() < TOPICS_MAX && self.checked_groups.insert(group.to_owned());
        let is_empty = (has_expiring || is_first)
            && groups::describe(self.client, group).await.is_ok_and(|it| it.members.is_empty());
        if has_expiring && is_empty {
            self.report.deferred += parcels.extract_if(.., |it| is_expiring(it)).count() as u64;
            self.warn(format!(
                "Retention may soon delete some of the records in {topic}, and share group {group} has no members. Start one and \
                 repeat the command, or pass --produce"
            ));
        } else if has_expiring {
            self.warn(format!(
                "Retention may soon delete some of the redelivered records in {topic}. If share group {group} has not processed them \
                 by then, replay their letters with --again"
            ));
        }
        if is_empty && !parcels.is_empty() {
            self.warn(format!(
                "Share group {group} has no members in this cluster. If they run in a mirror, or start only after retention has \
                 deleted the records, replay the letters for them with --again"
            ));
        }
    }

    /// Returns the parcels that may be produced. In a compacted topic, an old record would become the current value of its key.
    fn fail_overwrites(
        &mut self,
        retention: &Retention,
        mut parcels: Vec<Parcel>,
    ) -> Result<Vec<Parcel>, AdminError> {
        let Some(first) = parcels.iter().find(|it| retention.may_overwrite(it)) else { return Ok(parcels) };
        let risk = format!(
            "Topic {} is compacted, so a produced record replaces any newer value of its key",
            first.letter.origin.topic
        );
        if self.options.always_produces {
            self.warn(risk);
        } else {
            let overwrites = Vec::from_iter(parcels.extract_if(.., |it| retention.may_overwrite(it)));
            self.fail(&overwrites, AdminError::Other(format!("{risk}. Pass --produce to accept that")))?;
        }
        Ok(parcels)
    }

    /// Returns the parcels that have to be produced instead.
    async fn redeliver(
        &mut self,
        of: SharePartition<'_>,
        topic: &ListedTopic,
        retention: &Retention,
        parcels: Vec<Parcel>,
    ) -> Result<Vec<Parcel>, AdminError> {
        let (mut ready, mut others): (Vec<_>, Vec<_>) = parcels.into_iter().partition(|it| it.is_in_log);
        let (mut waiting, mut advanced) = (Vec::new(), Instant::now());
        while !ready.is_empty() {
            let token = redeliver::token(self.client, of).await.map_err(delivery::needing_share_access(of));
            if has_code(&token, ErrorCode::UnsupportedVersion) {
                self.can_redeliver = false;
                self.warn("This cluster cannot deliver a record to one share group alone, so the records are produced again".to_owned());
                others.extend(ready.into_iter().chain(waiting));
                break;
            }
            if token.is_ok() {
                self.defer_expiring(of, retention, &mut ready).await;
            }
            let outcome = match token {
                Ok(_) if ready.is_empty() => {
                    self.report.deferred += waiting.len() as u64;
                    break;
                }
                Ok(token) => self.redeliver_batch(of, topic, token, &ready).await?,
                Err(error) => {
                    ready.append(&mut waiting);
                    self.fail(&ready, error)?;
                    break;
                }
            };
            if let Redelivery::Rejected { unsettled, not_in_log } = outcome {
                waiting.extend(ready.extract_if(.., |it| unsettled.contains(&it.letter.origin_offset)));
                others.extend(ready.extract_if(.., |it| not_in_log.contains(&it.letter.origin_offset)));
            } else {
                self.report.redelivered += std::mem::take(&mut ready).len() as u64;
                advanced = Instant::now();
            }
            if ready.is_empty() && !waiting.is_empty() {
                self.has_waited_in_vain |= advanced.elapsed().as_millis() >= self.client.timeout_ms() as u128;
                if self.has_waited_in_vain {
                    self.report.deferred += waiting.len() as u64;
                    self.warn(format!(
                        "Share group {} cannot take more records yet. Let it work, and repeat the command",
                        of.group
                    ));
                    break;
                }
                sleep(UNSETTLED_PAUSE).await;
                ready.append(&mut waiting);
                ready.sort_by_key(|it| it.letter.origin_offset);
            }
        }
        others.sort_by_key(|it| it.letter.origin_offset);
        Ok(others)
    }

    async fn redeliver_batch(
        &mut self,
        of: SharePartition<'_>,
        topic: &ListedTopic,
        token: i32,
        parcels: &[Parcel],
    ) -> Result<Redelivery, AdminError> {
        if self.options.is_dry_run {
            return Ok(Redelivery::Queued);
        }
        self.pace(parcels.len()).await;
        // A letter below these offsets is a duplicate of one in the batch, and a letter above them is a new failure.
        let ends =
            reader::offsets(self.client, &self.queue.name, self.queue.logs.len(), LATEST, false).await?;
        let route = Route::Redeliver { group: of.group.to_owned(), token };
        let mut batch = self.begin(topic, route, ends, parcels).await?;
        let outcome = delivery::redeliver(self.client, &batch).await?;
        let is_delivered = self.is_redelivered(&batch, &outcome).await?;
        if !is_delivered {
            batch.letters.clear();
        }
        self.finish(&batch).await?;
        match &outcome {
            Redelivery::TokenUsed if !is_delivered => Err(self.overtaken()),
            Redelivery::Rejected { unsettled, not_in_log }
                if !parcels.iter().any(|it| {
                    unsettled.iter().chain(not_in_log).any(|offset| *offset == it.letter.origin_offset)
                }) =>
            {
                Err(AdminError::Other(format!(
                    "The leader of {} has rejected offsets that were not sent",
                    batch.origin()
                )))
            }
            _ => Ok(outcome),
        }
    }

    async fn produce(&mut self, topic: &ListedTopic, parcels: Vec<Parcel>) -> Result<(), AdminError> {
        let Some(name) = parcels.first().map(|it| it.letter.origin.topic.clone()) else { return Ok(()) };
        if let Err(error) = reader::require(topic, &name, Operation::Write) {
            return self.fail(&parcels, error);
        }
        self.warn_of_other_groups(&name, &parcels).await;
        let mut bytes = 0;
        let mut batches = VecDeque::from_iter(parcels.chunk_by(|previous, next| {
            let size = |it: &Parcel| it.record.as_ref().map_or(0, |it| it.size());
            bytes += size(previous);
            let fits = bytes + size(next) <= BATCH_BYTES;
            bytes *= usize::from(fits);
            fits
        }));
        while let Some(batch) = batches.pop_front() {
            match self.produce_batch(topic, batch).await? {
                Produced::Written(_) => {
                    self.report.produced += batch.len() as u64;
                    self.taken.extend(batch.iter().map(|it| it.letter.record_id));
                }
                Produced::Rejected(error) if delivery::is_about_a_record(error.code) && batch.len() > 1 => {
                    let (first, second) = batch.split_at(batch.len() / 2);
                    batches.push_front(second);
                    batches.push_front(first);
                }
                Produced::Rejected(error) => self.fail(batch, error.into())?,
            }
        }
        Ok(())
    }

    async fn produce_batch(
        &mut self,
        topic: &ListedTopic,
        parcels: &[Parcel],
    ) -> Result<Produced, AdminError> {
        if self.options.is_dry_run {
            return Ok(Produced::Written(None));
        }
        self.pace(parcels.len()).await;
        let partition = &parcels[0].letter.origin;
        let (producer_id, producer_epoch) = match self.identity {
            Some(identity) => identity,
            None => *self.identity.insert(new_identity(self.client).await?),
        };
        let (sequence, log_end) = match self.positions.get(partition) {
            Some(position) => *position,
            None => (0, reader::offset(self.client, partition, LATEST).await?),
        };
        let route = Route::Produce { producer_id, producer_epoch, sequence, log_end, base_offset: None };
        let mut batch =
            self.begin(topic, route, self.queue.logs.iter().map(|it| it.end).collect(), parcels).await?;
        let records = Vec::from_iter(parcels.iter().flat_map(|it| &it.record));
        let outcome = delivery::produce(self.client, &batch, &records, true).await?;
        if let Produced::Written(base_offset) = outcome {
            let next = sequence.wrapping_add(parcels.len() as i32) & i32::MAX;
            self.positions.insert(partition.clone(), (next, base_offset.unwrap_or(log_end)));
            batch.route = Route::Produce { producer_id, producer_epoch, sequence, log_end, base_offset };
        } else {
            // A sequence must never stand for two batches.
            (self.identity, self.positions) = (None, BTreeMap::new());
            batch.letters.clear();
        }
        self.finish(&batch).await?;
        Ok(outcome)
    }

    async fn open_writer(&mut self) -> Result<(), AdminError> {
        if self.writer.is_none() {
            self.writer = Some(StateWriter::open(self.env, self.client, &mut self.state).await?);
        }
        Ok(())
    }

    /// Stores the intent to deliver `parcels`. Fails if another replay has begun a batch since this one has selected its letters.
    async fn begin(
        &mut self,
        topic: &ListedTopic,
        route: Route,
        queue_ends: Vec<Offset>,
        parcels: &[Parcel],
    ) -> Result<Batch, AdminError> {
        self.open_writer().await?;
        let is_redelivery = matches!(route, Route::Redeliver { .. });
        let entries = Vec::from_iter(parcels.iter().map(|Parcel { letter, replays, .. }| Entry {
            id: letter.redelivery_id.filter(|_| is_redelivery).unwrap_or(letter.record_id),
            at: (letter.partition, letter.offset),
            origin: letter.origin_offset,
            replays: replays.saturating_add(1),
        }));
        let (topic_id, mut rng) = (reader::id_of(topic), self.env.seeds.rng());
        // A concurrent replay can also complete a batch that this one has withdrawn.
        let is_pending = |state: &State<'_>| {
            parcels.iter().all(|it| matches!(state.status(&it.letter), Status::Pending(_)))
        };
        while self.state.last_number() == self.last_number && is_pending(&self.state) {
            let to = Destination {
                partition: &parcels[0].letter.origin,
                topic_id: &topic_id,
                route: route.clone(),
            };
            let batch = self.state.new_batch(
                rng.below(u64::MAX),
                self.client.now(),
                queue_ends.clone(),
                to,
                entries.clone(),
            );
            if self.writer.as_mut().expect("it is open").begin(&mut self.state, &batch).await? {
                self.last_number += 1;
                return Ok(batch);
            }
        }
        Err(self.overtaken())
    }

    async fn finish(&mut self, batch: &Batch) -> Result<(), AdminError> {
        self.writer.as_mut().expect("it is opened before a delivery").finish(&mut self.state, batch).await
    }

    fn overtaken(&self) -> AdminError {
        AdminError::Other(format!(
            "Another replay of {} has taken over. Repeat this command after it has ended",
            self.queue.name
        ))
    }

    /// Waits until the rate allows another batch.
    async fn pace(&mut self, letters: usize) {
        let Some(rate) = self.options.rate else { return };
        sleep_until(self.next_send).await;
        self.next_send = Instant::now() + Duration::from_secs(letters as u64) / rate.get();
    }

    /// Counts letters that cannot be replayed. An outage would fail all others too, so it ends the replay.
    fn fail(&mut self, parcels: &[Parcel], error: AdminError) -> Result<(), AdminError> {
        let Some(Parcel { letter, .. }) = parcels.first() else { return Ok(()) };
        if error.is_retriable() {
            return Err(error);
        }
        let (letters, failures) = (parcels.len() as u64, &mut self.report.failures);
        self.report.failed += letters;
        let is_same = |it: &Failure| match (&it.error, &error) {
            (AdminError::Kafka(known), AdminError::Kafka(new)) if delivery::is_about_a_record(new.code) => {
                known.code == new.code
            }
            (known, new) => known.to_string() == new.to_string(),
        };
        if let Some(known) = failures.iter_mut().find(|it| *it.origin == *letter.origin.topic && is_same(it))
        {
            known.letters += letters;
        } else if failures.len() < FAILURES_MAX {
            failures.push(Failure {
                origin: letter.origin.topic.to_string(),
                letters,
                first: (letter.partition, letter.offset),
                error,
            });
        }
        Ok(())
    }

    async fn warn_of_other_groups(&mut self, topic: &str, parcels: &[Parcel]) {
        let readers = match self.readers.take() {
            Some(readers) => readers,
            None => Readers::find(self.client).await,
        };
        let is_other = |group: &&String| parcels.iter().any(|it| it.letter.group.as_ref() != Some(*group));
        let known = self.report.other_groups.entry(topic.to_owned()).or_default();
        let new = Vec::from_iter(
            readers.of(topic).filter(is_other).filter(|it| known.insert((*it).clone())).cloned(),
        );
        if !new.is_empty() {
            let more = if new.len() > GROUPS_SHOWN {
                format!(" and {} more", new.len() - GROUPS_SHOWN)
            } else {
                String::new()
            };
            let names = new[..new.len().min(GROUPS_SHOWN)].join(", ");
            self.warn(format!("These groups also read {topic}, and receive the replayed records as duplicates: {names}{more}"));
        }
        if !readers.is_complete {
            self.warn("Some groups could not be checked. Every group of an origin topic receives the produced records".to_owned());
        }
        self.readers = Some(readers);
    }

    fn warn(&mut self, text: String) {
        if !self.warnings.contains(&text) && self.warnings.len() < TOPICS_MAX {
            (self.observe)(Event::Warning(&text));
            self.warnings.insert(text);
        }
    }
}

//! What has been replayed, as a compacted topic of one partition stores it.
//!
//! A batch is stored under an intent key before it is delivered, and under a done key afterwards. An intent is valid only at the offset
//! that it names, which proves that its writer has read all earlier records. Two replays therefore never take the same letter.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::letter::{Fingerprint, Letter};
use super::reader::{self, Queue, Reader};
use super::{Selection, needing};
use crate::admin::configs::{self, ConfigKind};
use crate::admin::fetching::LATEST;
use crate::admin::items::has_code;
use crate::admin::producer::Producer;
use crate::admin::record::NewRecord;
use crate::admin::requests::ListedTopic;
use crate::admin::topics::{self, NewTopic};
use crate::admin::{AdminClient, AdminError, KafkaError};
use crate::env::Env;
use crate::security::acl::Operation;
use crate::types::{
    ErrorCode, Ms, Offset, PartitionIndex, ProducerEpoch, ProducerId, TopicPartition, millis,
};
use crate::wire::compress::Codec;

const VERSION: u32 = 2;
const INTENT: &str = "intent/";
const DONE: &str = "done/";
/// A batch is kept this long even if its letters are deleted, so that a record that returns slowly is still counted.
const RETENTION_MS: Ms = 30 * 24 * 3_600_000;
/// How many obsolete keys one replay deletes.
const OBSOLETE_KEYS_MAX: usize = 100_000;
/// What a batch costs in memory besides its letters, in letters.
const BATCH_WEIGHT: usize = 4;

/// Letters of one origin partition that are delivered together.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Batch {
    version: u32,
    /// Unique among all batches.
    pub(super) id: u64,
    /// The offset in the state topic at which the intent is valid.
    intent_offset: Offset,
    /// Orders the batches, also in a copy of the state topic that has other offsets.
    number: u64,
    round: u32,
    pub(super) time: Ms,
    queue: String,
    queue_id: String,
    /// The end offsets of the dead-letter topic before the delivery.
    queue_ends: Vec<Offset>,
    pub(super) topic: String,
    pub(super) topic_id: String,
    pub(super) partition: PartitionIndex,
    pub(super) route: Route,
    pub(super) letters: Vec<Entry>,
}

/// How a batch is delivered, with all that the broker needs to recognize a repetition.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Route {
    Redeliver {
        group: String,
        token: i32,
    },
    Produce {
        producer_id: ProducerId,
        producer_epoch: ProducerEpoch,
        sequence: i32,
        /// The batch is written at or after this offset.
        log_end: Offset,
        /// Where it was written.
        base_offset: Option<Offset>,
    },
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) struct Entry {
    pub(super) id: Fingerprint,
    /// The partition and the offset of the letter.
    pub(super) at: (PartitionIndex, Offset),
    pub(super) origin: Offset,
    /// How often the record has been replayed, with this time.
    pub(super) replays: u32,
}

impl Batch {
    pub(super) fn origin(&self) -> TopicPartition {
        TopicPartition::new(self.topic.as_str(), self.partition)
    }

    fn weight(&self) -> usize {
        BATCH_WEIGHT + self.letters.len() + self.queue_ends.len() / 8
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Status {
    /// It waits for a replay. Its record has been replayed this often before.
    Pending(u32),
    /// A replay has begun to deliver it.
    Unfinished,
    Replayed,
    /// Its record has come back too often.
    Stopped,
}

/// The last replay of a record.
struct Mark {
    /// Without its letters.
    batch: Rc<Batch>,
    replays: u32,
}

pub(super) struct State<'a> {
    queue: &'a Queue,
    partition: TopicPartition,
    replays_max: u32,
    round: u32,
    now: Ms,
    /// The offset after the last record that was applied.
    position: Offset,
    last_number: u64,
    pub(super) intents: BTreeMap<u64, Batch>,
    marks: BTreeMap<Fingerprint, Mark>,
    /// The replay counts of produced records, by the partition and the base offset of their batch.
    produced: BTreeMap<(TopicPartition, Offset), (Rc<Batch>, Vec<u32>)>,
    /// The current ids of the origin topics, as far as they are known.
    topic_ids: BTreeMap<String, String>,
    /// The keys of invalid intents and expired batches.
    obsolete: BTreeSet<String>,
    /// How many more letters fit in memory.
    capacity: usize,
}

impl<'a> State<'a> {
    fn new(queue: &'a Queue, selection: &Selection, now: Ms, capacity: usize) -> State<'a> {
        State {
            queue,
            partition: TopicPartition::new(selection.state_topic.as_str(), 0),
            replays_max: selection.replays_max,
            round: selection.round,
            now,
            position: 0,
            last_number: 0,
            intents: BTreeMap::new(),
            marks: BTreeMap::new(),
            produced: BTreeMap::new(),
            topic_ids: BTreeMap::new(),
            obsolete: BTreeSet::new(),
            capacity,
        }
    }

    /// Reads the state topic, if it exists. It may hold `capacity` letters.
    pub(super) async fn load(
        client: &AdminClient,
        queue: &'a Queue,
        selection: &Selection,
        capacity: usize,
    ) -> Result<State<'a>, AdminError> {
        let (mut state, name) =
            (State::new(queue, selection, client.now(), capacity), &selection.state_topic);
        if *name == queue.name {
            return Err(AdminError::Usage(
                "The state topic must differ from the dead-letter topic".to_owned(),
            ));
        }
        if reader::find_topic(client, name).await.map_err(needing("Read", name))?.is_some() {
            state.catch_up(client).await?;
        }
        let origins = BTreeSet::from_iter(state.produced.keys().map(|it| it.0.topic.to_string()));
        if !origins.is_empty() {
            let names = Vec::from_iter(origins);
            let topics = client.retrying(async || topics::describe(client, Some(&names)).await).await?;
            state
                .topic_ids
                .extend(topics.into_iter().filter(|it| it.error.is_none()).map(|it| (it.name, it.id)));
        }
        Ok(state)
    }

    /// Applies the records that are new.
    pub(super) async fn catch_up(&mut self, client: &AdminClient) -> Result<(), AdminError> {
        let partition = self.partition.clone();
        let end = reader::offset(client, &partition, LATEST).await?;
        let (mut reader, mut result) = (Reader::new(client, &partition, self.position..end), Ok(()));
        while !reader.range.is_empty() {
            reader
                .read(&mut |record| {
                    result = self.apply(record.offset, record.key, record.value);
                    result.is_ok()
                })
                .await?;
            result.clone()?;
        }
        self.position = self.position.max(end);
        Ok(())
    }

    fn apply(&mut self, offset: Offset, key: Option<&[u8]>, value: Option<&[u8]>) -> Result<(), AdminError> {
        let topic = self.partition.topic.clone();
        let unreadable = || {
            AdminError::Other(format!(
                "Offset {offset} of topic {topic} is no replay state of this release. Choose another topic with --state-topic"
            ))
        };
        self.position = offset + 1;
        let key = key.and_then(|it| str::from_utf8(it).ok()).ok_or_else(unreadable)?;
        let id = key.strip_prefix(INTENT).or(key.strip_prefix(DONE)).and_then(|it| it.parse::<u64>().ok());
        let (id, is_intent) = (id.ok_or_else(unreadable)?, key.starts_with(INTENT));
        let Some(value) = value else {
            self.obsolete.remove(key);
            if is_intent && let Some(intent) = self.intents.remove(&id) {
                self.capacity += intent.weight();
            }
            return Ok(());
        };
        let batch =
            serde_json::from_slice::<Batch>(value).ok().filter(|it| it.version == VERSION && it.id == id);
        let batch = batch.ok_or_else(unreadable)?;
        if batch.queue != self.queue.name {
            return Ok(());
        }
        let is_invalid = is_intent && batch.intent_offset != offset;
        if !is_invalid {
            self.last_number = self.last_number.max(batch.number);
        }
        if is_invalid || !is_intent && self.has_expired(&batch) {
            if self.obsolete.len() < OBSOLETE_KEYS_MAX {
                self.obsolete.insert(key.to_owned());
            }
            return Ok(());
        }
        let is_full =
            || AdminError::Other(format!("Topic {topic} remembers more replayed letters than fit in memory"));
        self.capacity = self.capacity.checked_sub(batch.weight()).ok_or_else(is_full)?;
        if is_intent {
            self.intents.insert(id, batch);
        } else {
            self.mark(batch);
        }
        Ok(())
    }

    fn has_expired(&self, batch: &Batch) -> bool {
        self.now.saturating_sub(batch.time) > RETENTION_MS
            && batch.queue_ends.iter().zip(&self.queue.logs).all(|(end, log)| *end <= log.start)
    }

    fn mark(&mut self, mut batch: Batch) {
        let letters = std::mem::take(&mut batch.letters);
        let batch = Rc::new(batch);
        for entry in &letters {
            // A replay that was suspended can complete a batch long after another one has.
            if self.marks.get(&entry.id).is_none_or(|it| it.batch.number <= batch.number) {
                self.marks.insert(entry.id, Mark { batch: Rc::clone(&batch), replays: entry.replays });
            }
        }
        if let Route::Produce { base_offset: Some(base), .. } = batch.route {
            self.produced
                .insert((batch.origin(), base), (batch, letters.iter().map(|it| it.replays).collect()));
        }
    }

    /// The last batches that have produced and redelivered the record of `letter` on its behalf.
    fn replays_of(&self, letter: &Letter) -> impl Iterator<Item = &Batch> {
        let [produced, redelivered] =
            [Some(letter.record_id), letter.redelivery_id].map(|id| Some(&*self.marks.get(&id?)?.batch));
        // A produced record has a new offset, so a later letter for the old one is a duplicate. A redelivered record keeps its offset.
        let produced = produced.filter(|it| self.is_current(it) || self.precedes(letter, it));
        // After a later redelivery, the old offset can fail again.
        let produced = produced.filter(|it| redelivered.is_none_or(|later| later.number < it.number));
        produced.into_iter().chain(redelivered.filter(|it| self.precedes(letter, it)))
    }

    pub(super) fn is_replayed_since(&self, letter: &Letter, time: Ms) -> bool {
        self.replays_of(letter).any(|it| it.time >= time)
    }

    pub(super) fn status(&self, letter: &Letter) -> Status {
        if self.replays_of(letter).any(|it| it.round >= self.round) {
            return Status::Replayed;
        }
        let ids = [Some(letter.record_id), letter.redelivery_id];
        let redelivered = letter.redelivery_id.and_then(|id| self.marks.get(&id));
        let has_letter = |it: &Batch| it.letters.iter().any(|entry| ids.contains(&Some(entry.id)));
        if self.intents.values().any(|it| it.partition == letter.origin.partition && has_letter(it)) {
            return Status::Unfinished;
        }
        if self.replays_of(letter).next().is_some() {
            // A letter that is replayed again has not come back, so the repetition does not count.
            let replays = ids.iter().flatten().filter_map(|id| Some(self.marks.get(id)?.replays)).max();
            return Status::Pending(replays.unwrap_or(0).saturating_sub(1));
        }
        match redelivered.map(|it| it.replays).max(self.replays_at_origin(letter)).unwrap_or(0) {
            replays if replays >= self.replays_max => Status::Stopped,
            replays => Status::Pending(replays),
        }
    }

    /// False if the origin topic was recreated, so that its offsets now belong to other records.
    fn is_current(&self, batch: &Batch) -> bool {
        batch.topic_id.is_empty() || self.topic_ids.get(&batch.topic).is_none_or(|id| *id == batch.topic_id)
    }

    /// True if the letter was in the queue before the batch was delivered. A queue with another id is a restored copy, or a new topic.
    fn precedes(&self, letter: &Letter, batch: &Batch) -> bool {
        batch.queue_ends.get(letter.partition as usize).is_some_and(|end| letter.offset < *end)
            && (batch.queue_id == self.queue.id || letter.timestamp <= batch.time)
    }

    /// The replay count of the record that has failed, if a replay has produced it.
    fn replays_at_origin(&self, letter: &Letter) -> Option<u32> {
        let origin = (letter.origin.clone(), letter.origin_offset);
        let ((partition, base), (batch, replays)) = self.produced.range(..=origin).next_back()?;
        let replays = replays.get(usize::try_from(letter.origin_offset.checked_sub(*base)?).ok()?)?;
        (*partition == letter.origin && self.is_current(batch)).then_some(*replays)
    }

    /// A batch whose intent is valid as the next record.
    pub(super) fn new_batch(
        &self,
        id: u64,
        time: Ms,
        queue_ends: Vec<Offset>,
        to: Destination<'_>,
        letters: Vec<Entry>,
    ) -> Batch {
        Batch {
            version: VERSION,
            id,
            intent_offset: self.position,
            number: self.last_number.saturating_add(1),
            round: self.round,
            time,
            queue: self.queue.name.clone(),
            queue_id: self.queue.id.clone(),
            queue_ends,
            topic: to.partition.topic.to_string(),
            topic_id: to.topic_id.to_owned(),
            partition: to.partition.partition,
            route: to.route,
            letters,
        }
    }

    pub(super) fn last_number(&self) -> u64 {
        self.last_number
    }
}

pub(super) struct Destination<'a> {
    pub(super) partition: &'a TopicPartition,
    pub(super) topic_id: &'a str,
    pub(super) route: Route,
}

/// Appends to the state topic. Each method returns once the state has all records up to its own.
pub(super) struct StateWriter<'a> {
    client: &'a AdminClient,
    producer: Producer<'a>,
}

impl<'a> StateWriter<'a> {
    /// Creates the state topic if it does not exist.
    pub(super) async fn open(
        env: &'a Env,
        client: &'a AdminClient,
        state: &mut State<'_>,
    ) -> Result<StateWriter<'a>, AdminError> {
        let name = state.partition.topic.to_string();
        let topic = match reader::find_topic(client, &name).await? {
            Some(topic) => topic,
            None => create(client, &name, state.queue.replication_factor).await?,
        };
        reader::require(&topic, &name, Operation::Read)?;
        reader::require(&topic, &name, Operation::Write)?;
        check_cleanup_policy(client, &name).await?;
        state.catch_up(client).await?;
        let mut writer = StateWriter { client, producer: Producer::new(env, client, Codec::None, -1).await? };
        let tombstones = Vec::from_iter(state.obsolete.iter().map(|key| (key.clone(), None)));
        if !tombstones.is_empty() {
            writer.append(state, tombstones).await?;
        }
        Ok(writer)
    }

    /// Returns false if another writer has appended a record first. The batch must then not be delivered.
    pub(super) async fn begin(&mut self, state: &mut State<'_>, batch: &Batch) -> Result<bool, AdminError> {
        self.append(state, vec![(format!("{INTENT}{}", batch.id), Some(batch))]).await?;
        Ok(state.intents.contains_key(&batch.id))
    }

    /// Ends the intent, and marks the letters that `batch` still has as replayed.
    pub(super) async fn finish(&mut self, state: &mut State<'_>, batch: &Batch) -> Result<(), AdminError> {
        // The tombstone comes last, so that a failure between the records leaves the intent.
        let done = (!batch.letters.is_empty()).then(|| (format!("{DONE}{}", batch.id), Some(batch)));
        self.append(state, done.into_iter().chain([(format!("{INTENT}{}", batch.id), None)]).collect()).await
    }

    async fn append(
        &mut self,
        state: &mut State<'_>,
        records: Vec<(String, Option<&Batch>)>,
    ) -> Result<(), AdminError> {
        let encode = |batch: &Batch| serde_json::to_vec(batch).expect("a batch has no map");
        let records =
            Vec::from_iter(records.into_iter().map(|(key, batch)| (key.into_bytes(), batch.map(encode))));
        let topic = state.partition.topic.clone();
        for (key, value) in records.iter().cloned() {
            let record = NewRecord {
                topic: topic.clone(),
                partition: Some(0),
                key: Some(key),
                value,
                ..NewRecord::default()
            };
            self.producer.push(record).await?;
        }
        self.producer.flush().await.map_err(needing("Write", &topic))?;
        if self.producer.last_batch() != Some((0, state.position)) {
            return state.catch_up(self.client).await;
        }
        records.iter().try_for_each(|(key, value)| state.apply(state.position, Some(key), value.as_deref()))
    }
}

async fn create(
    client: &AdminClient,
    name: &str,
    replication_factor: i16,
) -> Result<ListedTopic, AdminError> {
    let configs = vec![("cleanup.policy".to_owned(), "compact".to_owned())];
    let new = NewTopic {
        partitions: Some(1),
        replication_factor: Some(replication_factor),
        assignment: Vec::new(),
        configs,
    };
    let created = client.retrying(async || topics::create(client, name, &new, false).await).await;
    if !has_code(&created, ErrorCode::TopicAlreadyExists) {
        created.map_err(|error| match needing("Create", name)(error) {
            AdminError::Kafka(KafkaError { code, message, .. }) => {
                let cause = message.map(|it| format!(": {}", it.trim_end_matches('.'))).unwrap_or_default();
                let why = format!(
                    "Cannot create the state topic {name}{cause}. Create it with cleanup.policy=compact, or choose another with --state-topic"
                );
                KafkaError::new(code, why).into()
            }
            other => other,
        })?;
    }
    for _ in 0..=client.timeout_ms() / 50 {
        if let Some(topic) = reader::find_topic(client, name).await? {
            return Ok(topic);
        }
        sleep(millis(50)).await;
    }
    Err(AdminError::Other(format!("Topic {name} is created, but the bootstrap server does not list it yet")))
}

/// Retention would delete the state before the letters. A user who may not describe the settings is trusted to have chosen them.
async fn check_cleanup_policy(client: &AdminClient, name: &str) -> Result<(), AdminError> {
    let names = [name.to_owned()];
    let described =
        client.retrying(async || configs::describe(client, ConfigKind::Topic, &names).await).await?;
    match described.iter().flatten().find_map(|it| configs::value(it, "cleanup.policy")) {
        None | Some("compact") => Ok(()),
        Some(policy) => Err(AdminError::Other(format!(
            "The state topic {name} has cleanup.policy={policy}, and would lose replays. Set it to compact, or choose another with --state-topic"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::super::letter::tests::share_letter;
    use super::*;

    fn queue(id: &str, log: std::ops::Range<Offset>) -> Queue {
        Queue {
            name: "dlq".into(),
            id: id.into(),
            replication_factor: 1,
            logs: vec![log],
            has_open_transaction: false,
        }
    }

    fn new_state(queue: &Queue, now: Ms) -> State<'_> {
        State::new(queue, &Selection::all("dlq"), now, 1000)
    }

    /// A batch at time 100 that delivers the record of `letter` while the queue ends at `end`.
    fn batch(
        state: &State<'_>,
        letter: &Letter,
        end: Offset,
        replays: u32,
        base_offset: Option<Offset>,
    ) -> Batch {
        let (id, route) = match base_offset {
            None => (letter.redelivery_id.unwrap(), Route::Redeliver { group: "workers".into(), token: 1 }),
            _ => (
                letter.record_id,
                Route::Produce { producer_id: 1, producer_epoch: 0, sequence: 0, log_end: 0, base_offset },
            ),
        };
        let entry = Entry { id, at: (0, letter.offset), origin: letter.origin_offset, replays };
        let to = Destination { partition: &letter.origin, topic_id: "t1", route };
        state.new_batch(state.position as u64, 100, vec![end], to, vec![entry])
    }

    fn append(state: &mut State<'_>, prefix: &str, batch: &Batch) {
        let (key, value) = (format!("{prefix}{}", batch.id), serde_json::to_vec(batch).unwrap());
        state.apply(state.position, Some(key.as_bytes()), Some(&value)).unwrap();
    }

    #[test]
    fn of_two_intents_for_one_offset_only_the_first_is_valid() {
        let (queue, letter) = (queue("q1", 0..1), share_letter(0));
        let mut state = new_state(&queue, 0);
        let first = batch(&state, &letter, 1, 1, None);
        append(&mut state, INTENT, &first);
        append(&mut state, INTENT, &Batch { id: 9, ..first });
        assert_eq!(
            (Vec::from_iter(state.intents.keys()), state.status(&letter)),
            (vec![&0], Status::Unfinished)
        );
        assert_eq!(Vec::from_iter(&state.obsolete), ["intent/9"]);
        state.apply(2, Some(b"intent/0"), None).unwrap();
        assert_eq!((state.status(&letter), state.capacity), (Status::Pending(0), 1000));
    }

    #[test]
    fn a_redelivery_covers_earlier_duplicates_and_counts_later_letters() {
        let queue = queue("q1", 0..9);
        let mut state = new_state(&queue, 0);
        let first = batch(&state, &share_letter(0), 2, 1, None);
        append(&mut state, DONE, &first);
        let statuses = |state: &State<'_>| [1, 2, 5].map(|offset| state.status(&share_letter(offset)));
        assert_eq!(statuses(&state), [Status::Replayed, Status::Pending(1), Status::Pending(1)]);
        let third = batch(&state, &share_letter(4), 5, 3, None);
        append(&mut state, DONE, &third);
        append(&mut state, DONE, &first);
        assert_eq!(statuses(&state), [Status::Replayed, Status::Replayed, Status::Stopped]);
    }

    #[test]
    fn a_produced_record_covers_later_duplicates_until_its_topic_is_recreated() {
        let queue = queue("q1", 0..9);
        let mut state = new_state(&queue, 0);
        let done = batch(&state, &share_letter(0), 1, 2, Some(40));
        append(&mut state, DONE, &done);
        let returned = |origin_offset| Letter {
            origin_offset,
            record_id: share_letter(0).redelivery_id.unwrap(),
            ..share_letter(6)
        };
        let statuses = |state: &State<'_>| {
            [share_letter(0), share_letter(5), returned(40), returned(41)].map(|it| state.status(&it))
        };
        assert_eq!(
            statuses(&state),
            [Status::Replayed, Status::Replayed, Status::Pending(2), Status::Pending(0)]
        );
        state.topic_ids.insert("jobs".into(), "t2".into());
        assert_eq!(
            statuses(&state),
            [Status::Replayed, Status::Pending(0), Status::Pending(0), Status::Pending(0)]
        );
    }

    #[test]
    fn a_restored_queue_keeps_its_state_and_a_recreated_one_does_not() {
        let (old, new) = (queue("q1", 0..9), queue("q2", 0..9));
        let mut state = new_state(&new, 0);
        append(&mut state, DONE, &batch(&new_state(&old, 0), &share_letter(0), 9, 1, None));
        let statuses = [100, 101].map(|timestamp| state.status(&Letter { timestamp, ..share_letter(0) }));
        assert_eq!(statuses, [Status::Replayed, Status::Pending(1)]);
    }

    #[test]
    fn a_batch_expires_only_after_its_letters() {
        for (log, now, is_kept) in
            [(1..9, 2 * RETENTION_MS, true), (2..9, RETENTION_MS, true), (2..9, 2 * RETENTION_MS, false)]
        {
            let queue = queue("q1", log);
            let mut state = new_state(&queue, now);
            let done = batch(&state, &share_letter(0), 2, 1, None);
            append(&mut state, DONE, &done);
            assert_eq!((state.marks.len() == 1, state.obsolete.is_empty()), (is_kept, is_kept));
        }
    }

    #[test]
    fn foreign_records_and_a_full_memory_are_errors() {
        let queue = queue("q1", 0..9);
        let mut state = new_state(&queue, 0);
        let mut done = batch(&state, &share_letter(0), 2, 1, None);
        let value = serde_json::to_vec(&done).unwrap();
        done.version += 1;
        assert!(state.apply(0, Some(b"done/0"), Some(&serde_json::to_vec(&done).unwrap())).is_err());
        assert!(state.apply(0, Some(b"customer-7"), None).is_err());
        state.capacity = BATCH_WEIGHT;
        assert!(state.apply(0, Some(b"done/0"), Some(&value)).is_err());
    }
}

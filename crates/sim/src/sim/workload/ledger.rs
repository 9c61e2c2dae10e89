//! A producer that keeps a ledger of its acknowledged records, for runs in which not even `acks=1` may lose one.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::{BACKOFF, kafka_topic};
use crate::schema::api::fetch_request::{FetchPartition, FetchTopic};
use crate::schema::api::produce_request::{PartitionProduceData, TopicProduceData};
use crate::schema::api::{FetchRequest, ProduceRequest};
use crate::sim::model::Slot;
use crate::sim::net::SimNet;
use crate::sim::route::{Place, Routed};
use crate::sim::runner::PROGRESS;
use crate::types::{Offset, Rng};
use crate::wire::batch::batches;
use crate::wire::records::{BatchBuilder, Records};

const PRODUCE_VERSION: i16 = 11;
const FETCH_VERSION: i16 = 12;
const FETCH_BYTES: i32 = 1 << 20;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
const FILL_RECORD_BYTES: u64 = 200_000;
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How often [`Ledger::consume`] reads each record of a busy partition.
pub(in crate::sim) const FANOUT: u64 = 8;

/// How large a producer's records are, and how long it pauses after each.
#[derive(Clone, Copy)]
pub(in crate::sim) struct Pace {
    key_bytes: u64,
    pause_ms: u64,
    /// A random pause of less than this is added.
    jitter_ms: u64,
}

impl Pace {
    const DEFAULT: Pace = Pace { key_bytes: 0, pause_ms: 0, jitter_ms: 60 };

    /// About `rate` bytes per second in few records, or a small record every second for 0.
    pub(in crate::sim) fn steady(rate: u64) -> Pace {
        Pace { key_bytes: rate / 5, pause_ms: if rate == 0 { 1000 } else { 170 }, jitter_ms: 20 }
    }
}

/// Connects to a random broker, and asks it for the leaders of `topic`.
pub(in crate::sim) async fn connect(
    net: &SimNet,
    places: &[Place],
    topic: u32,
    rng: &mut Rng,
) -> io::Result<Routed> {
    let place = places[rng.below(places.len() as u64) as usize].clone();
    let mut client = Routed::connect(net, place, REQUEST_TIMEOUT).await?;
    client.ask(&[topic], false).await?;
    Ok(client)
}

/// One producer of one partition.
pub(in crate::sim) struct Ledger {
    pub(in crate::sim) slot: Slot,
    pub(in crate::sim) acks: i16,
    pace: Cell<Pace>,
    sent: Cell<u64>,
    /// The size of the acknowledged batches.
    bytes: Cell<u64>,
    /// The offset, the value and the time of each acknowledgement.
    acknowledged: RefCell<Vec<(Offset, String, Instant)>>,
    /// The periods in which too few replicas were running for a write.
    outages: RefCell<Vec<Range<Instant>>>,
}

impl Ledger {
    pub(in crate::sim) fn new(slot: Slot, acks: i16) -> Ledger {
        Ledger {
            slot,
            acks,
            pace: Cell::new(Pace::DEFAULT),
            sent: Cell::new(0),
            bytes: Cell::new(0),
            acknowledged: RefCell::default(),
            outages: RefCell::default(),
        }
    }

    pub(in crate::sim) fn set_pace(&self, pace: Pace) {
        self.pace.set(pace);
    }

    pub(in crate::sim) fn bytes(&self) -> u64 {
        self.bytes.get()
    }

    pub(in crate::sim) fn len(&self) -> usize {
        self.acknowledged.borrow().len()
    }

    pub(in crate::sim) fn excuse(&self, outage: Range<Instant>) {
        self.outages.borrow_mut().push(outage);
    }

    /// Never returns.
    pub(in crate::sim) async fn produce(
        &self,
        net: &SimNet,
        places: &[Place],
        mut rng: Rng,
    ) -> Result<(), String> {
        self.produce_until(net, places, &mut rng, u64::MAX).await;
        Ok(())
    }

    /// Writes large records without pauses until the partition has `bytes`.
    pub(in crate::sim) async fn fill(
        &self,
        net: &SimNet,
        places: &[Place],
        bytes: u64,
        mut rng: Rng,
    ) -> Result<(), String> {
        self.set_pace(Pace { key_bytes: bytes.min(FILL_RECORD_BYTES), pause_ms: 0, jitter_ms: 1 });
        let filled = timeout(PROGRESS, self.produce_until(net, places, &mut rng, bytes)).await;
        filled.map_err(|_| format!("{:?} cannot be filled", self.slot))
    }

    async fn produce_until(&self, net: &SimNet, places: &[Place], rng: &mut Rng, bytes: u64) {
        while self.bytes() < bytes {
            if let Ok(mut client) = connect(net, places, self.slot.0, rng).await {
                while self.bytes() < bytes && self.send(&mut client).await.is_ok() {
                    let Pace { pause_ms, jitter_ms, .. } = self.pace.get();
                    sleep(Duration::from_millis(pause_ms + rng.below(jitter_ms))).await;
                }
            }
            sleep(BACKOFF).await;
        }
    }

    /// Reads the latest records again and again, which loads the leader without filling its disk. Never returns.
    pub(in crate::sim) async fn consume(
        &self,
        net: &SimNet,
        places: &[Place],
        mut rng: Rng,
    ) -> Result<(), String> {
        let end = || self.acknowledged.borrow().last().map_or(0, |(offset, ..)| offset + 1);
        let first = end();
        let from = || first.max(end() - if self.pace.get().key_bytes == 0 { 0 } else { FANOUT as Offset });
        loop {
            if let Ok(mut client) = connect(net, places, self.slot.0, &mut rng).await {
                while fetch(&mut client, self.slot, from()).await.is_ok() {
                    sleep(POLL_INTERVAL).await;
                }
            }
            sleep(BACKOFF).await;
        }
    }

    async fn send(&self, client: &mut Routed) -> io::Result<()> {
        self.sent.set(self.sent.get() + 1);
        let (value, key) =
            (format!("{} {}", self.acks, self.sent.get()), vec![b'k'; self.pace.get().key_bytes as usize]);
        let mut batch = BatchBuilder::new(0);
        batch.append(0, Some(&key[..]).filter(|it| !it.is_empty()), Some(value.as_bytes()));
        let batch = batch.finish();
        let bytes = batch.len() as u64;
        let data = PartitionProduceData::default().with_index(self.slot.1).with_records(Some(batch.into()));
        let topic =
            TopicProduceData::default().with_name(kafka_topic(self.slot.0)).with_partition_data(vec![data]);
        let request =
            ProduceRequest::default().with_acks(self.acks).with_timeout_ms(1000).with_topic_data(vec![topic]);
        let response = client.leader(self.slot).await?.call(PRODUCE_VERSION, &request).await?;
        let produced = response.responses.first().and_then(|topic| topic.partition_responses.first());
        let produced = produced.filter(|it| it.error_code == 0).ok_or(io::ErrorKind::Other)?;
        self.acknowledged.borrow_mut().push((produced.base_offset, value, Instant::now()));
        self.bytes.set(self.bytes() + bytes);
        Ok(())
    }

    /// Fails if the partition took no write for longer than `limit` during `run`, apart from its outages.
    pub(in crate::sim) fn check_gaps(&self, run: Range<Instant>, limit: Duration) -> Result<(), String> {
        let (acknowledged, outages) = (self.acknowledged.borrow(), self.outages.borrow());
        let mut previous = run.start;
        for at in acknowledged.iter().map(|(.., at)| *at).chain([run.end]) {
            let overlap =
                |it: &Range<Instant>| it.end.min(at).saturating_duration_since(it.start.max(previous));
            let gap = (at - previous).saturating_sub(outages.iter().map(overlap).sum());
            if gap > limit {
                let (slot, acks, from) = (self.slot, self.acks, previous - run.start);
                return Err(format!(
                    "{slot:?} took no write with acks={acks} for {gap:?}, from {from:?} into the work on"
                ));
            }
            previous = at;
        }
        Ok(())
    }

    /// Fails unless the partition has each acknowledged record at its offset. Returns the offset after its last record.
    pub(in crate::sim) async fn verify(
        &self,
        net: &SimNet,
        places: &[Place],
        rng: &mut Rng,
    ) -> Result<Offset, String> {
        let read = async { read_log(&mut connect(net, places, self.slot.0, rng).await?, self.slot).await };
        let log = timeout(PROGRESS, read).await.unwrap_or(Err(io::ErrorKind::TimedOut.into()));
        let log = log.map_err(|error| format!("{:?} cannot be read: {error}", self.slot))?;
        self.check_records(&log)?;
        Ok(log.last_key_value().map_or(0, |(offset, _)| offset + 1))
    }

    fn check_records(&self, log: &BTreeMap<Offset, String>) -> Result<(), String> {
        let acknowledged = self.acknowledged.borrow();
        let Some((offset, value, _)) =
            acknowledged.iter().find(|(offset, value, _)| log.get(offset) != Some(value))
        else {
            return Ok(());
        };
        let (slot, acks, found) = (self.slot, self.acks, log.get(offset));
        Err(format!(
            "{slot:?} acknowledged {value:?} with acks={acks} at offset {offset}, and has {found:?} there"
        ))
    }
}

/// Reads the committed values of a partition.
async fn read_log(client: &mut Routed, slot: Slot) -> io::Result<BTreeMap<Offset, String>> {
    let mut log = BTreeMap::<Offset, String>::new();
    loop {
        let next = log.last_key_value().map_or(0, |(&offset, _)| offset + 1);
        let (high_watermark, values) = fetch(client, slot, next).await?;
        if next >= high_watermark {
            return Ok(log);
        }
        log.extend(values);
    }
}

/// Returns the high watermark, and some values from `offset` on.
pub(super) async fn fetch(
    client: &mut Routed,
    slot: Slot,
    offset: Offset,
) -> io::Result<(Offset, Vec<(Offset, String)>)> {
    let partition = FetchPartition::default()
        .with_partition(slot.1)
        .with_fetch_offset(offset)
        .with_partition_max_bytes(FETCH_BYTES);
    let topic = FetchTopic::default().with_topic(kafka_topic(slot.0)).with_partitions(vec![partition]);
    let request = FetchRequest::default().with_max_bytes(FETCH_BYTES).with_topics(vec![topic]);
    let response = client.leader(slot).await?.call(FETCH_VERSION, &request).await?;
    let fetched = response.responses.first().and_then(|topic| topic.partitions.first());
    let fetched = fetched.filter(|it| it.error_code == 0).ok_or(io::ErrorKind::Other)?;
    let mut values = Vec::new();
    for batch in batches(fetched.records.as_deref().unwrap_or_default()).map_while(Result::ok) {
        for record in Records::of(&batch).into_iter().flatten().map_while(Result::ok) {
            let value = String::from_utf8_lossy(record.value.unwrap_or_default()).into_owned();
            values.push((record.offset(batch.header().base_offset()), value));
        }
    }
    Ok((fetched.high_watermark, values))
}

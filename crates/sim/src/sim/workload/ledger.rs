//! A producer that keeps a ledger of its acknowledged records, for runs in which not even `acks=1` may lose one.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::{BACKOFF, kafka_topic};
use crate::schema::api::fetch_request::{FetchPartition, FetchTopic};
use crate::schema::api::produce_request::{PartitionProduceData, TopicProduceData};
use crate::schema::api::{FetchRequest, ProduceRequest};
use crate::sim::model::Slot;
use crate::sim::net::SimNet;
use crate::sim::route::{Place, Routed};
use crate::types::{Offset, Rng};
use crate::wire::batch::batches;
use crate::wire::records::{BatchBuilder, Records};

const PRODUCE_VERSION: i16 = 11;
const FETCH_VERSION: i16 = 12;
const FETCH_BYTES: i32 = 1 << 20;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
const PAUSE_MS_MAX: u64 = 60;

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
    /// The offset, the value and the time of each acknowledgement.
    acknowledged: RefCell<Vec<(Offset, String, Instant)>>,
    /// The periods in which too few replicas were running for a write.
    outages: RefCell<Vec<Range<Instant>>>,
}

impl Ledger {
    pub(in crate::sim) fn new(slot: Slot, acks: i16) -> Ledger {
        Ledger { slot, acks, acknowledged: RefCell::default(), outages: RefCell::default() }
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
        let mut number = 0;
        loop {
            if let Ok(mut client) = connect(net, places, self.slot.0, &mut rng).await {
                loop {
                    number += 1;
                    if self.send(&mut client, format!("{} {number}", self.acks)).await.is_err() {
                        break;
                    }
                    sleep(Duration::from_millis(rng.below(PAUSE_MS_MAX))).await;
                }
            }
            sleep(BACKOFF).await;
        }
    }

    async fn send(&self, client: &mut Routed, value: String) -> io::Result<()> {
        let mut batch = BatchBuilder::new(0);
        batch.append(0, None, Some(value.as_bytes()));
        let data =
            PartitionProduceData::default().with_index(self.slot.1).with_records(Some(batch.finish().into()));
        let topic =
            TopicProduceData::default().with_name(kafka_topic(self.slot.0)).with_partition_data(vec![data]);
        let request =
            ProduceRequest::default().with_acks(self.acks).with_timeout_ms(1000).with_topic_data(vec![topic]);
        let response = client.leader(self.slot).await?.call(PRODUCE_VERSION, &request).await?;
        let produced = response.responses.first().and_then(|topic| topic.partition_responses.first());
        let produced = produced.filter(|it| it.error_code == 0).ok_or(io::ErrorKind::Other)?;
        self.acknowledged.borrow_mut().push((produced.base_offset, value, Instant::now()));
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

    /// Fails unless `log` has each acknowledged record at its offset.
    pub(in crate::sim) fn check_records(&self, log: &BTreeMap<Offset, String>) -> Result<(), String> {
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
pub(in crate::sim) async fn read_log(
    client: &mut Routed,
    slot: Slot,
) -> io::Result<BTreeMap<Offset, String>> {
    let mut log = BTreeMap::<Offset, String>::new();
    loop {
        let next = log.last_key_value().map_or(0, |(&offset, _)| offset + 1);
        let partition = FetchPartition::default()
            .with_partition(slot.1)
            .with_fetch_offset(next)
            .with_partition_max_bytes(FETCH_BYTES);
        let topic = FetchTopic::default().with_topic(kafka_topic(slot.0)).with_partitions(vec![partition]);
        let request = FetchRequest::default().with_max_bytes(FETCH_BYTES).with_topics(vec![topic]);
        let response = client.leader(slot).await?.call(FETCH_VERSION, &request).await?;
        let fetched = response.responses.first().and_then(|topic| topic.partitions.first());
        let fetched = fetched.filter(|it| it.error_code == 0).ok_or(io::ErrorKind::Other)?;
        if next >= fetched.high_watermark {
            return Ok(log);
        }
        for batch in batches(fetched.records.as_deref().unwrap_or_default()).map_while(Result::ok) {
            for record in Records::of(&batch).into_iter().flatten().map_while(Result::ok) {
                let value = String::from_utf8_lossy(record.value.unwrap_or_default()).into_owned();
                log.insert(record.offset(batch.header().base_offset()), value);
            }
        }
    }
}

//! Isolates site 1 while a producer in site 2 writes, and then reads every acknowledged record from the new leader.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::TcpStream;
use std::panic::resume_unwind;
use std::sync::OnceLock;
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use ottla::schema::api::DescribeQuorumRequest;
use ottla::schema::api::describe_quorum_request::{PartitionData, TopicData};
use ottla::schema::text;
use ottla::wire::records::BatchBuilder;

use super::latency::append;
use super::network::Network;
use super::nodes::address;
use super::topics::first_partition;
use crate::bench::client::{Client, FETCH_VERSION, Topic, offsets_of, until};
use crate::bench::cluster::require;
use crate::bench::frames::now_ms;
use crate::bench::load::fetch::fetch_request;
use crate::bench::load::skewed::values;
use crate::bench::load::sleep_until;

const CLIENT_SITE: i32 = 2;
const RECORD_INTERVAL: Duration = Duration::from_millis(20);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_BACKOFF: Duration = Duration::from_millis(50);
/// The producer writes for this long before the isolation, and at least for this long after the election.
const STEADY: Duration = Duration::from_secs(3);
/// The run fails if the election takes longer, or if no write is acknowledged for this long.
const OUTAGE_MAX: Duration = Duration::from_secs(90);
const DESCRIBE_QUORUM_VERSION: i16 = 0;
/// UNKNOWN_TOPIC_OR_PARTITION, LEADER_NOT_AVAILABLE, NOT_LEADER_OR_FOLLOWER, REQUEST_TIMED_OUT, NOT_ENOUGH_REPLICAS and
/// NOT_ENOUGH_REPLICAS_AFTER_APPEND.
const RETRIABLE: [i16; 6] = [3, 5, 6, 7, 19, 20];

pub(super) struct FailoverResult {
    /// The longest time between two acknowledgements.
    pub(super) longest_gap: Duration,
    /// The time from the isolation until the node in site 2 reports a new leader.
    pub(super) election: Duration,
    /// Whether site 1 also had the active controller.
    pub(super) lost_controller: bool,
    pub(super) checked_records: usize,
}

/// Measures for at least `window` after the isolation. Site 1 remains isolated.
pub(super) fn measure(
    network: &Network,
    topic: &Topic,
    rtt: Duration,
    window: Duration,
) -> io::Result<FailoverResult> {
    network.in_site(CLIENT_SITE, || {
        let mut client = Client::connect(address(CLIENT_SITE))?;
        let leader = until(OUTAGE_MAX, RETRY_BACKOFF, || first_partition(&mut client, topic))?.leader;
        require(leader == 1, &format!("node {leader} leads {}-0 before site 1 is isolated", topic.name))?;
        let lost_controller = active_controller(&mut client)? == 1;
        let end = OnceLock::new();
        let (isolated, election, acks) = scope(|scope| {
            let producer = scope.spawn(|| produce(topic, rtt, &end));
            sleep(STEADY);
            network.isolate_site_1();
            let isolated = Instant::now();
            let election = until(OUTAGE_MAX, RETRY_BACKOFF, || new_leader(&mut client, topic))
                .map(|_| isolated.elapsed());
            end.get_or_init(|| (isolated + window).max(Instant::now() + STEADY));
            (isolated, election, producer.join().unwrap_or_else(|panic| resume_unwind(panic)))
        });
        let (election, acks) = (election?, acks?);
        require(
            acks.first().is_some_and(|it| it.at < isolated),
            "no write was acknowledged before site 1 was isolated",
        )?;
        let log = read_log(new_leader(&mut client, topic)?, topic)?;
        let lost = count_lost(&acks, &log);
        require(lost == 0, &format!("{lost} of {} acknowledged records were lost", acks.len()))?;
        Ok(FailoverResult {
            longest_gap: longest_gap(&acks),
            election,
            lost_controller,
            checked_records: acks.len(),
        })
    })
}

/// The acknowledgement of a record. The value of a record is its position among the acknowledged ones.
struct Ack {
    at: Instant,
    offset: i64,
}

fn value(position: usize) -> [u8; 8] {
    (position as u64).to_be_bytes()
}

fn longest_gap(acks: &[Ack]) -> Duration {
    acks.windows(2).map(|pair| pair[1].at - pair[0].at).max().unwrap_or_default()
}

/// Counts the records that are not at their acknowledged offsets. A duplicate that a retry left is ignored.
fn count_lost(acks: &[Ack], log: &BTreeMap<i64, Vec<u8>>) -> usize {
    acks.iter()
        .enumerate()
        .filter(|(position, ack)| log.get(&ack.offset).is_none_or(|it| *it != value(*position)))
        .count()
}

/// Writes until the first acknowledgement after `end`, so that the last gap is complete. Each request has all records that are due.
fn produce(topic: &Topic, rtt: Duration, end: &OnceLock<Instant>) -> io::Result<Vec<Ack>> {
    let (start, mut acks, mut connection) = (Instant::now(), Vec::<Ack>::new(), None);
    loop {
        let last_ack = acks.last().map_or(start, |ack| ack.at);
        if end.get().is_some_and(|end| last_ack >= *end) {
            return Ok(acks);
        }
        sleep_until(start + RECORD_INTERVAL * acks.len() as u32);
        let last_due = (start.elapsed().as_nanos() / RECORD_INTERVAL.as_nanos()) as usize;
        let mut batch = BatchBuilder::new(0);
        for position in acks.len()..=last_due {
            batch.append(now_ms(), None, Some(&value(position)));
        }
        let count = i64::from(batch.count());
        let client = connection.take().map_or_else(|| connect_to_leader(topic, rtt), Ok);
        let error = match client.and_then(|mut it| Ok((append(&mut it, topic, batch.finish())?, it))) {
            Ok((Ok(base_offset), client)) => {
                let at = Instant::now();
                acks.extend((base_offset..base_offset + count).map(|offset| Ack { at, offset }));
                connection = Some(client);
                continue;
            }
            Ok((Err(code), _)) if RETRIABLE.contains(&code) => format!("error {code}"),
            Ok((Err(code), _)) => {
                return Err(io::Error::other(format!("Produce to {}-0: error {code}", topic.name)));
            }
            Err(error) if error.kind() == ErrorKind::InvalidData => return Err(error),
            Err(error) => error.to_string(),
        };
        require(
            last_ack.elapsed() < OUTAGE_MAX,
            &format!("no write was acknowledged for {OUTAGE_MAX:?}: {error}"),
        )?;
        sleep(RETRY_BACKOFF);
    }
}

fn connect_to_leader(topic: &Topic, rtt: Duration) -> io::Result<Client> {
    let leader = first_partition(&mut Client::connect(address(CLIENT_SITE))?, topic)?.leader;
    require(leader > 0, "the partition has no leader")?;
    // A longer attempt to reach the isolated leader would delay the next metadata request, and add to the gap.
    let stream = TcpStream::connect_timeout(&address(leader), rtt * 2 + RETRY_BACKOFF)?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(REQUEST_TIMEOUT))?;
    Ok(Client::over(stream))
}

fn new_leader(client: &mut Client, topic: &Topic) -> io::Result<i32> {
    let leader = first_partition(client, topic)?.leader;
    require(leader > 1, &format!("{}-0 has no leader outside site 1", topic.name)).map(|()| leader)
}

fn active_controller(client: &mut Client) -> io::Result<i32> {
    let topic = TopicData::default().with_topic_name(text("__cluster_metadata").into());
    let request = DescribeQuorumRequest::default()
        .with_topics(vec![topic.with_partitions(vec![PartitionData::default()])]);
    let response = client.call(DESCRIBE_QUORUM_VERSION, &request)?;
    let quorum = response.topics.iter().flat_map(|it| &it.partitions).find(|it| it.error_code == 0);
    quorum
        .map(|it| it.leader_id.0)
        .ok_or_else(|| io::Error::other(format!("DescribeQuorum failed: {response:?}")))
}

/// Returns the value at each offset below the high watermark.
fn read_log(leader: i32, topic: &Topic) -> io::Result<BTreeMap<i64, Vec<u8>>> {
    let high_watermark = offsets_of(address(leader), topic, -1)?[0];
    let (mut client, mut log, mut next) = (Client::connect(address(leader))?, BTreeMap::new(), 0);
    while next < high_watermark {
        let response = client.call(FETCH_VERSION, &fetch_request(&topic.name, [(0, next)].into_iter()))?;
        let data = response.responses.first().and_then(|it| it.partitions.first());
        let records = data.filter(|it| it.error_code == 0).and_then(|it| it.records.as_deref());
        log.extend(values(records.unwrap_or_default())?);
        let last = log.keys().next_back().filter(|last| **last >= next).ok_or_else(|| {
            let code = data.map_or(response.error_code, |it| it.error_code);
            io::Error::other(format!(
                "Fetch of {}-0 returned no record at offset {next}: error {code}",
                topic.name
            ))
        })?;
        next = last + 1;
    }
    Ok(log)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn acks(times_and_offsets: &[(u64, i64)]) -> Vec<Ack> {
        let start = Instant::now();
        times_and_offsets
            .iter()
            .map(|&(ms, offset)| Ack { at: start + Duration::from_millis(ms), offset })
            .collect()
    }

    #[test]
    fn the_gap_is_the_longest_time_between_acknowledgements() {
        assert_eq!(
            longest_gap(&acks(&[(0, 0), (100, 1), (3500, 2), (3600, 3)])),
            Duration::from_millis(3400)
        );
    }

    #[test]
    fn a_missing_or_overwritten_record_is_lost_and_a_duplicate_is_not() {
        let log = |positions: &[usize]| (0..).zip(positions.iter().map(|it| value(*it).to_vec())).collect();
        let acks = acks(&[(0, 0), (1, 2), (2, 3)]);
        assert_eq!(count_lost(&acks, &log(&[0, 1, 1, 2])), 0);
        assert_eq!(count_lost(&acks, &log(&[0, 1, 1])), 1);
        assert_eq!(count_lost(&acks, &log(&[0, 1, 2, 3])), 2);
    }
}

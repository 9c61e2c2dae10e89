//! Reads a partition of any topic with `read_committed`.

use std::collections::BTreeSet;
use std::io;

use kafka_protocol::protocol::StrBytes;

use super::connect;
use crate::schema::api::fetch_request::{FetchPartition, FetchTopic};
use crate::schema::api::metadata_request::MetadataRequestTopic;
use crate::schema::api::{FetchRequest, MetadataRequest, TopicName};
use crate::sim::client::Client;
use crate::sim::model::Value;
use crate::sim::workload::{Context, EARLIEST, LATEST, decode_value, list_offset_at};
use crate::types::{ErrorCode, Ms, Offset};
use crate::wire::batch::batches;
use crate::wire::control::ControlType;
use crate::wire::records::{Record, Records};

const FETCH_VERSION: i16 = 12;
const METADATA_VERSION: i16 = 12;
const FETCH_BYTES: i32 = 1 << 20;

/// Reads a record, given the base timestamp of its batch. `None` if no client has sent such a record.
type Decode<T> = fn(&Record<'_>, Ms) -> Option<T>;

pub(in crate::sim) struct Log<T = Value> {
    pub(in crate::sim) start: Offset,
    pub(in crate::sim) end: Offset,
    pub(in crate::sim) records: Vec<(Offset, T)>,
    /// The last stable offset, if it is below the end.
    pub(in crate::sim) open_transaction: Option<Offset>,
}

pub(in crate::sim) struct Fetched<T = Value> {
    pub(in crate::sim) records: Vec<(Offset, T)>,
    pub(in crate::sim) next: Offset,
    high_watermark: Offset,
    last_stable: Offset,
}

pub(in crate::sim) fn check(code: i16) -> io::Result<()> {
    match ErrorCode::from_code(code).ok_or(io::ErrorKind::InvalidData)? {
        ErrorCode::None => Ok(()),
        error => Err(io::Error::other(error.name())),
    }
}

fn value_of(record: &Record<'_>, _: Ms) -> Option<Value> {
    record.value.and_then(decode_value)
}

pub(in crate::sim) async fn read_log(cx: &Context, topic: &str, partition: i32) -> io::Result<Log> {
    read_log_with(cx, topic, partition, value_of).await
}

pub(in crate::sim) async fn read_log_with<T>(
    cx: &Context,
    topic: &str,
    partition: i32,
    decode: Decode<T>,
) -> io::Result<Log<T>> {
    let (mut client, topic) = (connect(cx, &[]).await?, TopicName(StrBytes::from_string(topic.to_owned())));
    let wanted = MetadataRequestTopic::default().with_name(Some(topic.clone()));
    let request =
        MetadataRequest::default().with_topics(Some(vec![wanted])).with_allow_auto_topic_creation(false);
    let metadata = client.any().await?.call(METADATA_VERSION, &request).await?;
    let found =
        metadata.topics.iter().flat_map(|it| &it.partitions).find(|it| it.partition_index == partition);
    let place = client.place(found.ok_or(io::ErrorKind::NotFound)?.leader_id.0)?;
    let leader = client.at(place).await?;
    let start = list_offset_at(leader, topic.clone(), partition, EARLIEST).await?;
    let end = list_offset_at(leader, topic.clone(), partition, LATEST).await?;
    let (mut log, mut position) = (Log { start, end, records: Vec::new(), open_transaction: None }, start);
    while position < log.end {
        let fetched = fetch_with(leader, &topic, partition, position, decode).await?;
        // Compaction may replace a record with one that was appended during this read.
        log.end = log.end.max(fetched.high_watermark);
        if fetched.next == position {
            if fetched.last_stable == fetched.high_watermark {
                return Err(io::Error::other(format!("no batch at offset {position} of {}", log.end)));
            }
            log.open_transaction = Some(fetched.last_stable);
            break;
        }
        log.records.extend(fetched.records);
        position = fetched.next;
    }
    Ok(log)
}

pub(super) async fn fetch(
    leader: &mut Client,
    topic: &TopicName,
    partition: i32,
    from: Offset,
) -> io::Result<Fetched> {
    fetch_with(leader, topic, partition, from, value_of).await
}

pub(in crate::sim) async fn fetch_with<T>(
    leader: &mut Client,
    topic: &TopicName,
    partition: i32,
    from: Offset,
    decode: Decode<T>,
) -> io::Result<Fetched<T>> {
    let wanted = FetchPartition::default()
        .with_partition(partition)
        .with_fetch_offset(from)
        .with_partition_max_bytes(FETCH_BYTES);
    let topic = FetchTopic::default().with_topic(topic.clone()).with_partitions(vec![wanted]);
    let request =
        FetchRequest::default().with_isolation_level(1).with_max_bytes(FETCH_BYTES).with_topics(vec![topic]);
    let response = leader.call(FETCH_VERSION, &request).await?;
    let data =
        response.responses.first().and_then(|it| it.partitions.first()).ok_or(io::ErrorKind::InvalidData)?;
    check(data.error_code)?;
    let (high_watermark, last_stable) = (data.high_watermark, data.last_stable_offset);
    let mut fetched = Fetched { records: Vec::new(), next: from, high_watermark, last_stable };
    let (mut upcoming, mut aborted) =
        (data.aborted_transactions.clone().unwrap_or_default(), BTreeSet::new());
    for batch in batches(data.records.as_deref().unwrap_or_default()).map_while(Result::ok) {
        let header = batch.header();
        aborted.extend(
            upcoming.extract_if(.., |it| it.first_offset <= header.last_offset()).map(|it| it.producer_id.0),
        );
        for record in Records::of(&batch).into_iter().flatten().map_while(Result::ok) {
            let offset = record.offset(header.base_offset());
            if header.is_control() {
                if record.key == Some(&ControlType::Abort.key()[..]) {
                    aborted.remove(&header.producer_id());
                }
            } else if offset >= from
                && !(header.is_transactional() && aborted.contains(&header.producer_id()))
            {
                fetched.records.push((
                    offset,
                    decode(&record, header.base_timestamp()).ok_or(io::ErrorKind::InvalidData)?,
                ));
            }
        }
        fetched.next = header.next_offset();
    }
    Ok(fetched)
}

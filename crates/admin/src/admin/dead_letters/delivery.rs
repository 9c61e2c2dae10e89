//! Delivers a stored batch. Any replay may repeat that at any time: a broker recognizes a produced batch by its producer id and sequence,
//! and a redelivery by its token.

use std::collections::BTreeMap;

use super::letter::{Letter, copy_in};
use super::needing;
use super::origin::{self, Parcel};
use super::reader::{self, Reader};
use super::state::{Batch, Route};
use crate::admin::failover::while_leader;
use crate::admin::fetching::LATEST;
use crate::admin::leaders::{Leaders, awaiting_failover, by_topic, partition_error};
use crate::admin::record::{NewRecord, StoredRecord};
use crate::admin::redeliver::{self, Redelivery, SharePartition};
use crate::admin::{AdminClient, AdminError, KafkaError, Target};
use crate::schema::api::ProduceRequest;
use crate::schema::api::produce_request::{PartitionProduceData, TopicProduceData};
use crate::types::{ErrorCode, Offset, TopicPartition};
use crate::wire::batch::BatchHeader;
use crate::wire::compress::{Codec, Compression};
use crate::wire::records::BatchBuilder;

/// Only a single record makes a batch larger.
pub(super) const BATCH_BYTES: usize = 512 << 10;

pub(super) enum Produced {
    /// At this base offset, if the broker has reported it.
    Written(Option<Offset>),
    /// The batch is not in the log.
    Rejected(KafkaError),
}

/// True if the error concerns some record of a batch, so that the others may be accepted without it.
pub(super) fn is_about_a_record(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::MessageTooLarge
            | ErrorCode::RecordListTooLarge
            | ErrorCode::InvalidRecord
            | ErrorCode::InvalidTimestamp
    )
}

/// Produces the records of `batch`. After an error, they may or may not be in the log. `is_absent` means that no earlier call has written
/// them.
pub(super) async fn produce(
    client: &AdminClient,
    batch: &Batch,
    records: &[&NewRecord],
    is_absent: bool,
) -> Result<Produced, AdminError> {
    let Route::Produce { producer_id, producer_epoch, sequence, .. } = batch.route else {
        unreachable!("the batch is redelivered");
    };
    assert_eq!(records.len(), batch.letters.len());
    // A large record may have fitted into its topic only because it was compressed.
    let codec = if records.iter().any(|it| it.size() > BATCH_BYTES) { Codec::Gzip } else { Codec::None };
    let mut builder = BatchBuilder::new(0).compression(Compression::new(codec)).producer(
        producer_id,
        producer_epoch,
        sequence,
    );
    let now = client.now();
    for record in records {
        let headers =
            Vec::from_iter(record.headers.iter().map(|(name, value)| (name.as_slice(), value.as_deref())));
        builder.append_with_headers(now, record.key.as_deref(), record.value.as_deref(), &headers);
    }
    let partition = batch.origin();
    let data = PartitionProduceData::default()
        .with_index(partition.partition)
        .with_records(Some(builder.finish().into()));
    let topics = by_topic([(&partition, data)])
        .map(|(name, data)| TopicProduceData::default().with_name(name).with_partition_data(data));
    let request = ProduceRequest::default()
        .with_acks(-1)
        .with_timeout_ms(client.timeout_ms())
        .with_topic_data(topics.collect());
    let mut is_absent = is_absent;
    let attempt = async || {
        let leader =
            Leaders::fetch(client, Some(std::slice::from_ref(&batch.topic)), false).await?.of(&partition)?;
        let was_absent = std::mem::take(&mut is_absent);
        let call = client.call(Target::Broker(leader), 7..=11, &request);
        let response = while_leader(client, leader, std::slice::from_ref(&partition), call)
            .await
            .map_err(awaiting_failover)?;
        let result = response.responses.iter().flat_map(|it| &it.partition_responses).next();
        let result =
            result.ok_or_else(|| AdminError::Other("The broker's response has no result".to_owned()))?;
        let code = ErrorCode::from_answer(result.error_code);
        if matches!(code, ErrorCode::None | ErrorCode::DuplicateSequenceNumber) {
            return Ok(Produced::Written(Some(result.base_offset).filter(|it| *it >= 0)));
        }
        let detail = result.record_errors.first().and_then(|it| it.batch_index_error_message.as_deref());
        let is_final = was_absent && !code.is_retriable() && code != ErrorCode::UnknownServerError;
        match needing("Write", &batch.topic)(partition_error(
            &partition,
            code,
            detail.or(result.error_message.as_deref()),
        )) {
            AdminError::Kafka(error) if is_final || is_about_a_record(code) => Ok(Produced::Rejected(error)),
            error => Err(error),
        }
    };
    client.retrying(attempt).await
}

/// Names the permission that a denied redelivery has needed.
pub(super) fn needing_share_access(of: SharePartition<'_>) -> impl Fn(AdminError) -> AdminError {
    move |error| match error {
        AdminError::Kafka(KafkaError { code: code @ ErrorCode::GroupAuthorizationFailed, .. }) => {
            KafkaError::new(code, format!("The Read permission on group {} is missing", of.group)).into()
        }
        AdminError::Kafka(KafkaError { code: code @ ErrorCode::GroupIdNotFound, .. }) => {
            let why = format!(
                "Share group {} has no offset in {}-{}, so its letters need --produce",
                of.group, of.topic, of.partition
            );
            KafkaError::new(code, why).into()
        }
        other => needing("Read", of.topic)(other),
    }
}

pub(super) async fn redeliver(client: &AdminClient, batch: &Batch) -> Result<Redelivery, AdminError> {
    let Route::Redeliver { group, token } = &batch.route else { unreachable!("the batch is produced") };
    let of = SharePartition { group, topic: &batch.topic, partition: batch.partition };
    let mut offsets = Vec::from_iter(batch.letters.iter().map(|it| it.origin));
    // A letter with a copy and a letter without one may stand for the same record.
    offsets.dedup();
    redeliver::redeliver(client, of, *token, &offsets).await.map_err(needing_share_access(of))
}

/// What has become of a batch that another replay has begun to produce.
pub(super) struct Resumed {
    pub(super) outcome: Option<Produced>,
    /// True if the batch was produced again, and only the broker's memory of the producer has prevented a duplicate.
    pub(super) is_unverified: bool,
}

/// A broker forgets a producer after `producer.id.expiration.ms`, so the log is searched before the batch is sent again. The outcome is
/// `None` if the records cannot be read any more.
pub(super) async fn resume_produce(
    client: &AdminClient,
    queue: &str,
    batch: &Batch,
) -> Result<Resumed, AdminError> {
    let Route::Produce { producer_id, sequence, log_end, .. } = batch.route else {
        unreachable!("the batch is redelivered");
    };
    let partition = batch.origin();
    let mut log = Reader::new(client, &partition, log_end..reader::offset(client, &partition, LATEST).await?);
    let is_batch = |it: BatchHeader<'_>| it.producer_id() == producer_id && it.base_sequence() == sequence;
    let is_absent = match log.find_batch(&is_batch).await {
        Ok(Some(base)) => {
            return Ok(Resumed { outcome: Some(Produced::Written(Some(base))), is_unverified: false });
        }
        Ok(None) => !log.has_skipped,
        Err(error) if error.is_denial() => false,
        Err(error) => return Err(error),
    };
    let outcome = match reload(client, queue, batch).await? {
        Some(records) => Some(produce(client, batch, &Vec::from_iter(&records), is_absent).await?),
        None => None,
    };
    Ok(Resumed { outcome, is_unverified: !is_absent })
}

/// The records of a stored batch, or `None` if one of them is gone.
async fn reload(
    client: &AdminClient,
    queue: &str,
    batch: &Batch,
) -> Result<Option<Vec<NewRecord>>, AdminError> {
    let mut wanted = BTreeMap::<_, Vec<_>>::new();
    batch.letters.iter().for_each(|it| wanted.entry(it.at.0).or_default().push(it.at.1));
    let (mut found, mut bytes_left) = (BTreeMap::new(), super::replay::CHUNK_BYTES);
    for (index, mut offsets) in wanted {
        offsets.sort_unstable();
        let convert = |record: &StoredRecord<'_>| {
            let parcel = |letter| Parcel::new(letter, copy_in(record), 0);
            let parcel = Letter::parse(index, record).ok().map(parcel);
            let size = parcel.as_ref().map_or(0, Parcel::size);
            (parcel, size)
        };
        let lookup =
            reader::look_up(client, &TopicPartition::new(queue, index), &offsets, bytes_left, &convert)
                .await?;
        for (offset, parcel) in lookup.found {
            bytes_left = bytes_left.saturating_sub(parcel.as_ref().map_or(0, Parcel::size));
            found.insert((index, offset), parcel);
        }
    }
    let parcels = batch.letters.iter().map(|entry| {
        let parcel = found.remove(&entry.at).flatten()?;
        (parcel.letter.record_id == entry.id && parcel.letter.origin == batch.origin()).then_some(parcel)
    });
    let parcels =
        parcels.collect::<Option<Vec<_>>>().filter(|it| it.is_sorted_by_key(|it| it.letter.origin_offset));
    let Some(mut parcels) = parcels else { return Ok(None) };
    match origin::read_records(client, &mut parcels, super::replay::CHUNK_BYTES).await {
        Err(error) if !error.is_denial() || parcels.iter().any(|it| it.record.is_none()) => Err(error),
        _ => Ok(parcels.into_iter().map(|it| it.record).collect()),
    }
}

//! Decides the requests to one partition of `__remote_log_metadata`.

use std::sync::Arc;

use super::record::Record;
use super::state::{RemotePartition, State};
use crate::coordinator::shard::{Cx, Entry, Output, Shard, Ticket};
use crate::schema::messages::remote_log::{RemoteLogRequest, RemoteLogResponse};
use crate::schema::remote_log::{
    RemoteLogSegmentMetadataRecord, RemoteLogSegmentMetadataUpdateRecord, RemotePartitionDeleteMetadataRecord,
};
use crate::tiered::{PartitionKey, RemoteSegment, SegmentState};
use crate::types::{ErrorCode, Ms, NodeId, Offset};

/// The steps of deleting the remote data of a deleted topic's partition. The numbers are Kafka's.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum PartitionDeletion {
    Marked = 0,
    Started = 1,
    Finished = 2,
}

#[expect(clippy::large_enum_variant, reason = "nearly every command is a request")]
pub enum Command {
    Request(RemoteLogRequest),
    /// Rejects further uploads of the partition.
    StartDeletion(Arc<PartitionKey>),
    /// Forgets the partition.
    FinishDeletion(Arc<PartitionKey>),
}

/// Its configuration is the id of this broker.
#[doc(hidden)]
pub struct RemoteLogShard;

impl Shard for RemoteLogShard {
    type Record = Record;
    type Command = Command;
    type Reply = RemoteLogResponse;
    type Config = NodeId;
    type Hard = State;
    type Soft = ();

    fn handle(
        state: &State,
        _: &mut (),
        cx: &mut Cx<'_, NodeId>,
        ticket: Ticket,
        command: Command,
        out: &mut Output<Self>,
    ) {
        let mut response = RemoteLogResponse::default();
        match command {
            Command::Request(request) => {
                let key = PartitionKey::from_entry(&request.partition);
                let empty = RemotePartition::default();
                let partition = state.partition(&key).unwrap_or(&empty);
                match &request.segment {
                    None => response = partition.changes_after(request.version, request.forgotten_to),
                    Some(segment) => match decide_write(partition, Arc::new(key), &request, segment, cx) {
                        Ok(record) => out.records.extend(record),
                        Err(error) => response.error_code = error.code(),
                    },
                }
            }
            Command::StartDeletion(key) => {
                if state.partition(&key).is_some_and(|partition| !partition.is_being_deleted) {
                    let steps = [PartitionDeletion::Marked, PartitionDeletion::Started];
                    out.records.extend(steps.map(|step| deletion(&key, step, cx)));
                }
            }
            Command::FinishDeletion(key) => {
                if state.partition(&key).is_some_and(|partition| partition.is_being_deleted) {
                    out.records.push(deletion(&key, PartitionDeletion::Finished, cx));
                }
            }
        }
        out.reply(ticket, response);
    }

    fn replay(state: &mut State, at: Offset, entry: Entry<Record>) {
        if let Entry::Record { record, .. } = entry {
            state.replay(at, record);
        }
    }

    fn is_mirrored(_: &Record) -> bool {
        false
    }

    fn loaded(_: &State, _: &mut (), _: &mut Cx<'_, NodeId>) {}

    fn next_deadline(_: &()) -> Option<Ms> {
        None
    }

    fn on_deadline(_: &State, _: &mut (), _: &mut Cx<'_, NodeId>, _: &mut Output<Self>) {}
}

fn deletion(key: &PartitionKey, step: PartitionDeletion, cx: &Cx<'_, NodeId>) -> Record {
    Record::PartitionDelete(RemotePartitionDeleteMetadataRecord {
        topic_id_partition: key.to_entry(),
        broker_id: *cx.config,
        event_timestamp_ms: cx.now,
        remote_partition_delete_state: step as i8,
    })
}

/// The record for a change of a segment's state. A retry of a change that is already recorded needs none.
fn decide_write(
    partition: &RemotePartition,
    key: Arc<PartitionKey>,
    request: &RemoteLogRequest,
    record: &RemoteLogSegmentMetadataRecord,
    cx: &Cx<'_, NodeId>,
) -> Result<Option<Record>, ErrorCode> {
    let topic = cx.cluster.topics().get_by_id(key.topic_id).filter(|topic| topic.name == key.topic);
    let registration =
        topic.and_then(|topic| topic.partition(key.partition)).filter(|_| !partition.is_being_deleted);
    if registration.ok_or(ErrorCode::UnknownTopicId)?.leader_epoch > request.leader_epoch {
        return Err(ErrorCode::FencedLeaderEpoch);
    }
    let segment = RemoteSegment::from_record(&key, record).ok_or(ErrorCode::InvalidRequest)?;
    match partition.segment(segment.id) {
        None if segment.state == SegmentState::CopyStarted => Ok(Some(Record::Segment(segment.to_record()))),
        Some(known) if known.state == segment.state => Ok(None),
        // A leader that aborts an abandoned upload must not delete a segment whose upload has just been recorded.
        Some(known)
            if known.state as i8 == request.expected_state && known.state.may_become(segment.state) =>
        {
            Ok(Some(Record::Update(RemoteLogSegmentMetadataUpdateRecord {
                remote_log_segment_id: known.to_record().remote_log_segment_id,
                broker_id: registration.map_or(*cx.config, |it| it.leader),
                event_timestamp_ms: cx.now,
                custom_metadata: known.custom_metadata.clone(),
                remote_log_segment_state: segment.state as i8,
            })))
        }
        None | Some(_) => Err(ErrorCode::InvalidUpdateVersion),
    }
}

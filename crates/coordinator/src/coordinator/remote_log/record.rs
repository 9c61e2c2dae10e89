//! The records of `__remote_log_metadata`. The key is null, and the value is three unsigned varints (frame version, record type, record
//! version) followed by the message.

use bytes::Bytes;

use crate::coordinator::shard::{LogRecord, Unreadable};
use crate::schema::codec::{DecodeError, get_varint};
use crate::schema::remote_log::{
    RemoteLogSegmentMetadataRecord, RemoteLogSegmentMetadataUpdateRecord, RemotePartitionDeleteMetadataRecord,
};

const FRAME_VERSION: u8 = 1;

#[derive(Clone, PartialEq, Debug)]
pub enum Record {
    Segment(RemoteLogSegmentMetadataRecord),
    Update(RemoteLogSegmentMetadataUpdateRecord),
    PartitionDelete(RemotePartitionDeleteMetadataRecord),
}

impl LogRecord for Record {
    fn encode_to(&self, out: &mut Vec<u8>) -> Result<Option<usize>, Unreadable> {
        let value = out.len();
        match self {
            Record::Segment(record) => {
                out.extend([FRAME_VERSION, 0, 0]);
                record.encode(out, 0)?;
            }
            Record::Update(record) => {
                out.extend([FRAME_VERSION, 1, 0]);
                record.encode(out, 0)?;
            }
            Record::PartitionDelete(record) => {
                out.extend([FRAME_VERSION, 2, 0]);
                record.encode(out, 0)?;
            }
        }
        Ok(Some(value))
    }

    fn decode(_key: Option<&Bytes>, value: Option<&Bytes>) -> Result<Option<Record>, Unreadable> {
        let Some(mut value) = value.cloned() else { return Ok(None) };
        let value = &mut value;
        let (frame, kind, version) = (get_varint(value)?, get_varint(value)?, get_varint(value)?);
        if frame != u32::from(FRAME_VERSION) {
            return Err(DecodeError::UnknownType("frame version", frame.into()).into());
        }
        let version = i16::try_from(version).unwrap_or(-1);
        Ok(match kind {
            0 => Some(Record::Segment(RemoteLogSegmentMetadataRecord::decode(value, version)?)),
            1 => Some(Record::Update(RemoteLogSegmentMetadataUpdateRecord::decode(value, version)?)),
            2 => Some(Record::PartitionDelete(RemotePartitionDeleteMetadataRecord::decode(value, version)?)),
            _ => None,
        })
    }
}

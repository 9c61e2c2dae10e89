//! ottla's own record of `__consumer_offsets`: an operator's pause or seek.
//!
//! Kafka and older ottla releases skip a record type that they do not know, and compaction treats it like any other key.

use std::sync::Arc;

use bytes::{Buf as _, BufMut as _, Bytes};

use crate::schema::codec::{DecodeError, EncodeError};

/// Far above the types that Kafka assigns.
const GROUP_CONTROL_TYPE: i16 = 10_000;

message! {
    /// Key of type 10000.
    GroupControlKey [0] flexible [none] {
        group: Arc<str>, [0];
    }
}

message! {
    /// Value under a key of type 10000.
    GroupControlValue [0] flexible [0+] {
        phase: i32, [0+];
        token: i64, [0+];
        timestamp: i64, [0+];
        principal: Arc<str>, [0+];
    }
}

/// Appends the key and the value to `out`, and returns where the value begins.
pub fn encode(
    key: &GroupControlKey,
    value: Option<&GroupControlValue>,
    out: &mut Vec<u8>,
) -> Result<Option<usize>, EncodeError> {
    out.put_i16(GROUP_CONTROL_TYPE);
    key.encode(out, 0)?;
    let Some(value) = value else { return Ok(None) };
    let begins = out.len();
    out.put_i16(0);
    value.encode(out, 0)?;
    Ok(Some(begins))
}

/// Returns `None` for a record of another type.
pub fn decode(
    mut key: Bytes,
    value: Option<Bytes>,
) -> Result<Option<(GroupControlKey, Option<GroupControlValue>)>, DecodeError> {
    if key.try_get_i16().ok() != Some(GROUP_CONTROL_TYPE) {
        return Ok(None);
    }
    let decode_value = |mut value: Bytes| {
        let version = value.try_get_i16().map_err(|_| DecodeError::Short)?;
        GroupControlValue::decode(&mut value, version)
    };
    Ok(Some((GroupControlKey::decode(&mut key, 0)?, value.map(decode_value).transpose()?)))
}

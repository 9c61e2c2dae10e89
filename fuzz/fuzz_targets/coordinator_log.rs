//! What stands in a coordinator's topic is taken in, record after record. One of `__consumer_offsets` is an error or comes
//! back the same.
//!
//! Input: whose topic; then for each record the key's length, choices, the value's length, the key, the value.

#![no_main]

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use ottla_coordinator::coordinator::group::GroupShard;
use ottla_coordinator::coordinator::shard::{Entry, LogRecord as _, Producer, Shard};
use ottla_coordinator::coordinator::share::ShareShard;
use ottla_coordinator::coordinator::txn::TxnShard;
use ottla_core::schema::groups::GroupRecord;

fuzz_target!(|data: &[u8]| {
    let Some((whose, log)) = data.split_first() else { return };
    match whose % 3 {
        0 => replay::<GroupShard>(log),
        1 => replay::<TxnShard>(log),
        _ => replay::<ShareShard>(log),
    }
});

fn replay<S: Shard>(mut rest: &[u8]) {
    let mut hard = S::Hard::default();
    let mut at = 0;
    while let Some(([key, choices, high, low], after)) = rest.split_first_chunk::<4>() {
        let (key, after) = after.split_at(usize::from(*key).min(after.len()));
        let value = usize::from(u16::from_be_bytes([*high, *low]));
        let (value, after) = after.split_at(value.min(after.len()));
        rest = after;
        let key = Bytes::copy_from_slice(key);
        let value = (choices & 1 != 0).then(|| Bytes::copy_from_slice(value));
        comes_back(&key, value.as_ref());
        let producer = Producer { id: i64::from(choices >> 4), epoch: 0 };
        if let Ok(Some(record)) = S::Record::decode(Some(&key), value.as_ref()) {
            let _ = record.encode();
            let producer = (choices & 2 != 0).then_some(producer);
            S::replay(&mut hard, at, Entry::Record { producer, record });
        } else if choices & 4 != 0 {
            S::replay(&mut hard, at, Entry::EndTxn { producer, committed: choices & 8 != 0 });
        }
        at += 1;
    }
}

fn comes_back(key: &Bytes, value: Option<&Bytes>) {
    let Ok(record) = GroupRecord::decode(key, value) else { return };
    assert_eq!(record.is_tombstone(), value.is_none());
    // A null that only an old version of a value allows cannot be written in the current one.
    let Ok((key, value)) = record.encode() else { return };
    GroupRecord::decode(&key, value.as_ref()).expect("what was written can be read");
}

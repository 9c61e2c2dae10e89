//! What classic consumers put into JoinGroup and SyncGroup is an error or comes back the same.
//!
//! Input: which of the two, the version, then the message.

#![no_main]

use bytes::{Bytes, BytesMut};
use libfuzzer_sys::fuzz_target;
use ottla_core::schema::consumer_protocol::{ConsumerProtocolAssignment, ConsumerProtocolSubscription};

macro_rules! comes_back {
    ($message:ident, $version:expr, $body:expr) => {{
        let mut left = Bytes::copy_from_slice($body);
        if let Ok(message) = $message::decode(&mut left, $version) {
            let mut written = BytesMut::new();
            message.encode(&mut written, $version).expect("what was read can be written");
            assert_eq!(written.len(), message.encoded_size($version));
            assert_eq!(written[..], $body[..$body.len() - left.len()]);
        }
    }};
}

fuzz_target!(|data: &[u8]| {
    let Some(([which, version], body)) = data.split_first_chunk::<2>() else { return };
    // One more than there are.
    let version = i16::from(version % 5);
    if which % 2 == 0 {
        comes_back!(ConsumerProtocolSubscription, version, body);
    } else {
        comes_back!(ConsumerProtocolAssignment, version, body);
    }
});

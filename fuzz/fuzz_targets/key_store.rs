//! Any bytes are a key store, a trust store or an error, within bounded time and memory.

#![no_main]
#![allow(clippy::disallowed_types)] // `fuzz_target!` writes its debug output to a file.

use libfuzzer_sys::fuzz_target;
use ottla_core::security::tls::fuzzing::read_store;

fuzz_target!(|data: &[u8]| {
    let Some((mode, content)) = data.split_first() else { return };
    // Without a password the integrity check is skipped, so that mutations reach the entries.
    read_store(content, (mode & 1 == 1).then_some("store-secret"));
});

//! OAUTHBEARER messages, tokens, claims and key sets cause no panic, and no token passes without a valid signature.

#![no_main]

use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| ottla::security::oauth::fuzz(data));

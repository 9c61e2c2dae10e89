//! OAUTHBEARER messages, tokens, claims and key sets cause no panic, and no token passes without a valid signature.

#![no_main]
#![allow(clippy::disallowed_types)] // `fuzz_target!` writes its debug output to a file.

use libfuzzer_sys::fuzz_target;

fuzz_target!(|data: &[u8]| ottla_core::security::oauth::fuzz(data));

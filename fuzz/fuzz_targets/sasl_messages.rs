//! No PLAIN or SCRAM message authenticates without the password.
//!
//! Input: two messages, separated by a line feed.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| ottla::security::sasl::fuzz::messages(data));

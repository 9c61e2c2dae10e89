//! No PLAIN or SCRAM message authenticates without the password.
//!
//! Input: two messages, separated by a line feed.

#![no_main]
#![allow(clippy::disallowed_types)] // `fuzz_target!` writes its debug output to a file.

libfuzzer_sys::fuzz_target!(|data: &[u8]| ottla_core::security::sasl::fuzz::messages(data));

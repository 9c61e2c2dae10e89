//! Any text is a JAAS configuration or an error, and any value survives quoting.

#![no_main]
#![allow(clippy::disallowed_types)] // `fuzz_target!` writes its debug output to a file.

libfuzzer_sys::fuzz_target!(|data: &[u8]| ottla_core::security::sasl::fuzz::jaas(data));

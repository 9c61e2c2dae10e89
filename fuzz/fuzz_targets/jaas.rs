//! Any text is a JAAS configuration or an error, and any value survives quoting.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| ottla::security::sasl::fuzz::jaas(data));

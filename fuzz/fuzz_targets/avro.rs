//! An Avro schema is an error or survives printing, and its valid payloads convert to JSON and back.

#![no_main]
#![allow(clippy::disallowed_types)] // `fuzz_target!` writes its debug output to a file.

// Only an instrumented build exports the entry point.
#[cfg(fuzzing)]
libfuzzer_sys::fuzz_target!(|data: &[u8]| ottla_formats::schema_format::fuzz::avro(data));
#[cfg(not(fuzzing))]
libfuzzer_sys::fuzz_target!(|_data: &[u8]| panic!("build this target with `cargo dev fuzz`"));

//! Internal to ottla, with no stable API: depend on `ottla` instead.
//!
//! It owns Avro, Protobuf and JSON Schema: parsing, printing, compatibility and the validation of payloads. It does no I/O, and must
//! not know of Kafka or of the schema registry.

pub mod schema_format;

//! A client of Confluent's schema registry API, and the conversion of records from and to JSON.
//!
//! The client reaches the cluster's own registry through a private RPC, and any registry through HTTP. Responses are foreign input.

mod client;
mod decoder;
pub mod diff;
mod document;
mod encoder;
pub mod http;
mod log;
mod references;
#[cfg(test)]
mod schemas_test;
pub mod subject;
pub mod takeover;
#[cfg(test)]
mod takeover_test;
mod transport;

pub use client::{SchemaClient, Setting, if_found, segment};
pub use decoder::{RecordDecoder, header_name};
pub(crate) use document::SchemaReference;
pub use document::{SchemaDocument, SchemaEntry, detect_type};
pub use encoder::RecordEncoder;
pub use log::read_log;
pub use transport::call_registry;

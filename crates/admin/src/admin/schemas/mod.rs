//! A client of Confluent's schema registry API, and the conversion of records from and to JSON.
//!
//! The client reaches the cluster's own registry through a private RPC, and any registry through HTTP. Responses are foreign input.

mod client;
mod decoder;
pub(crate) mod diff;
mod document;
mod encoder;
pub(crate) mod http;
mod references;
#[cfg(test)]
mod schemas_test;
pub(crate) mod subject;
mod transport;

pub(crate) use client::{SchemaClient, Setting, if_found};
pub(crate) use decoder::RecordDecoder;
pub(crate) use document::{SchemaDocument, SchemaEntry, SchemaReference, detect_type};
pub(crate) use encoder::RecordEncoder;

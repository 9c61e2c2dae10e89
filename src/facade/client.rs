//! Calls to other nodes.
//!
//! [`Pool`] keeps one connection to each node, and reconnects with backoff. A [`Connection`] carries overlapping calls. Each response is
//! bounded and checked before it is decoded. Neither retries a call, because only the caller knows whether that is safe. [`ToController`]
//! retries if the caller allows it, and finds the active controller.

pub(crate) use ottla_core::client::*;
pub use ottla_core::client::{
    ANSWER_BYTES_MAX, Backoff, CallError, Connection, ConnectionSettings, Named, Peer, Place, Pool, Terms,
    ToBrokers, ToController, is_gone,
};

//! Calls to other nodes.

pub(crate) use ottla_core::client::*;
pub use ottla_core::client::{
    ANSWER_BYTES_MAX, Backoff, CallError, Connection, ConnectionSettings, Named, Peer, Place, Pool, Terms,
    ToBrokers, ToController, is_gone,
};

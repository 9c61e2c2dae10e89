//! Sockets: connections in, requests to `api`, answers out in the order in which they were asked for.
//!
//! A connection is one task. It owns a buffer only while a request is half read, starts requests in order, and writes
//! answers in order. Nothing here knows what a request means.

mod closing;
mod connection;
mod handshake;
mod in_process;
mod inbox;
mod limits;
mod listener;
mod memory;
mod pool;
mod produce_window;
mod read_ahead;
mod response;
mod timing;

pub use connection::{ConnectionSettings, serve};
pub use in_process::connect_in_process;
pub use limits::{ConnectionLimits, ConnectionPermit, Entrance, Most, Place};
pub use listener::{ListenerSettings, NodeContext, Server};
pub use memory::RequestMemory;

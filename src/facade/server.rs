//! Sockets: connections in, requests to `api`, answers out in the order in which they were asked for.

pub use ottla_broker::server::{
    ConnectionLimits, ConnectionPermit, ConnectionSettings, Entrance, ListenerSettings, Most, Place,
    RequestMemory, Server, serve,
};

//! Listeners and connections: requests go to `api`, and responses are sent in request order.

pub use ottla_broker::server::{
    ConnectionLimits, ConnectionPermit, ConnectionSettings, Entrance, ListenerSettings, Most, Place,
    RequestMemory, Server, serve,
};

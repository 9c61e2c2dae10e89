//! The HTTP listeners of a node: one with the console, `/metrics` and the health checks, one with the schema registry, and one with the
//! [`rest`] API.
//!
//! [`listener`] accepts connections and bounds them, [`access`] authenticates and authorizes requests with the node's own mechanisms and
//! ACLs, and [`routes`] serves them. The [`console`] has its own sessions and guards, and the two APIs share an [`api_login`]. The
//! [`authenticator`] checks the credentials of all, by the rules of the [`client_listeners`].

mod access;
mod api_login;
mod authenticator;
mod client_listeners;
mod client_pool;
mod connection_state;
mod console;
mod dialer;
mod first_head;
mod listener;
mod login_limit;
mod login_methods;
mod optional_security;
mod optional_tls;
mod proxies;
mod request_body;
mod rest;
mod routes;
#[cfg(feature = "schema-registry")]
mod schema_registry;
mod shared_bytes;
mod unsent;
mod write_timeout;

pub use authenticator::Authenticator;
pub use connection_state::Drain;
pub use console::{Console, SingleSignOn};
pub use dialer::Backend;
pub use listener::HttpListener;
pub use proxies::TrustedProxies;
pub use rest::rest_service;
pub use routes::monitoring_service;
#[cfg(feature = "schema-registry")]
pub use schema_registry::registry_service;

/// The name under which the listener has its settings, as in `listener.name.http.ssl.client.auth`. Kafka listeners have upper-case names.
pub const LISTENER_NAME: &str = "http";

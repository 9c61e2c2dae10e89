//! The HTTP listeners of a node: one with the console, `/metrics` and the health checks, and one with the schema registry.
//!
//! [`listener`] accepts connections and bounds them, [`access`] authenticates and authorizes requests with the node's own mechanisms and
//! ACLs, and [`routes`] serves them. The [`console`] has its own sessions and guards. The [`authenticator`] checks the credentials of both,
//! by the rules of the [`client_listeners`].

mod access;
mod authenticator;
mod client_listeners;
mod console;
mod first_head;
mod listener;
mod login_limit;
mod login_methods;
mod optional_security;
mod optional_tls;
mod proxies;
#[cfg(feature = "schema-registry")]
mod registry_body;
mod routes;
#[cfg(feature = "schema-registry")]
mod schema_registry;
#[cfg(feature = "schema-registry")]
mod shared_bytes;
mod unsent;

pub use authenticator::Authenticator;
pub use console::{Backend, Console, SingleSignOn};
pub use listener::HttpListener;
pub use proxies::TrustedProxies;
pub use routes::monitoring_service;
#[cfg(feature = "schema-registry")]
pub use schema_registry::registry_service;

/// The name under which the listener has its settings, as in `listener.name.http.ssl.client.auth`. Kafka listeners have upper-case names.
pub const LISTENER_NAME: &str = "http";

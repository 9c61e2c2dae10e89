//! The HTTP listener of a node, with the console, `/metrics` and the health checks.
//!
//! [`listener`] accepts connections and bounds them, [`access`] authenticates and authorizes requests with the node's own mechanisms and
//! ACLs, and [`routes`] serves them. The [`console`] has its own sessions and guards. The [`authenticator`] checks the credentials of both.

mod access;
mod authenticator;
mod console;
mod listener;
mod login_limit;
mod proxies;
mod routes;

pub(crate) use authenticator::Authenticator;
pub(crate) use console::{Backend, Console};
pub(crate) use listener::HttpListener;
pub(crate) use proxies::TrustedProxies;

/// The name under which the listener has its settings, as in `listener.name.http.ssl.client.auth`. Kafka listeners have upper-case names.
pub(crate) const LISTENER_NAME: &str = "http";

//! TLS, SASL, authorization and quotas, configured as in Kafka.
//!
//! This layer knows no request. `api` asks it for decisions, `server` and `client` for handshakes, and `node` keeps it current.

pub(crate) mod acl;
pub(crate) mod audit;
pub mod authorizer;
pub(crate) mod config;
pub(crate) mod java_regex;
mod node_security;
pub mod oauth;
mod principal;
pub(crate) mod quota;
pub(crate) mod rejections;
pub mod sasl;
pub mod tls;
pub(crate) mod token;

pub(crate) use config::{ListenerConfig, SecurityConfigError};
pub(crate) use node_security::{ListenerSecurity, NodeSecurity};
pub(crate) use principal::Principal;

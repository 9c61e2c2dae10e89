//! TLS, SASL, authorization and quotas, configured as in Kafka.
//!
//! This layer knows no request. `api` asks it for decisions, `server` and `client` for handshakes, and `node` keeps it current.

pub mod acl;
pub mod audit;
pub mod authorizer;
pub(crate) mod config;
pub mod java_regex;
pub mod lanes;
mod node_security;
pub mod oauth;
pub mod principal;
pub mod quota;
pub mod rejections;
pub mod sasl;
pub mod tls;
pub mod token;

pub use config::{ListenerConfig, SecurityConfigError};
pub use node_security::{ListenerSecurity, NodeSecurity};
pub use principal::Principal;

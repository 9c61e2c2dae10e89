//! TLS on listeners and between nodes.
#![allow(unused_variables)] // SKELETON

use std::io;
use std::sync::Arc;

use super::{ListenerConfig, Principal, SecurityConfigError};
use crate::env::{Conn, Env};

/// What a node does with the TLS settings of a listener.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TlsUsage {
    /// The node accepts connections on it. A broker without the controller role only connects to the controller listener.
    pub(crate) accepts: bool,
    /// The node connects to other nodes through it.
    pub(crate) connects: bool,
    /// SASL authenticates the clients, so only a listener-prefixed `ssl.client.auth` applies (KIP-684).
    pub(crate) has_sasl: bool,
}

/// The certificates and TLS settings of one listener.
pub(crate) struct TlsContext {}

impl TlsContext {
    /// Reads the key stores. Blocks.
    pub(crate) fn new(
        env: &Env,
        config: &ListenerConfig,
        usage: TlsUsage,
    ) -> Result<Arc<TlsContext>, SecurityConfigError> {
        Err(config.error("ssl.protocol", "SKELETON"))
    }

    /// Runs the server's handshake. Returns the principal of the client's certificate, if it sent one.
    pub(crate) async fn accept(&self, conn: Box<dyn Conn>) -> io::Result<(Box<dyn Conn>, Option<Principal>)> {
        Err(io::Error::other("SKELETON"))
    }

    /// Runs the client's handshake with the node at `host`.
    pub(crate) async fn connect(&self, conn: Box<dyn Conn>, host: &str) -> io::Result<Box<dyn Conn>> {
        Err(io::Error::other("SKELETON"))
    }

    /// Checks that [`TlsContext::reload`] would accept `config`, and changes nothing. Blocks.
    pub(crate) fn validate(&self, config: &ListenerConfig) -> Result<(), SecurityConfigError> {
        Ok(())
    }

    /// Uses `config` for new connections if a setting or a file has changed, and returns whether one has. After an error the
    /// previous certificates stay in use. Blocks.
    pub(crate) fn reload(&self, config: &ListenerConfig) -> Result<bool, SecurityConfigError> {
        Ok(false)
    }
}

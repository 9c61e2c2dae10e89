//! What every SASL mechanism implements. The exchanges see only the mechanism's own messages, never Kafka's framing.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::env::net::BoxFuture;
use crate::schema::metadata::UserScramCredentialRecord;
use crate::security::Principal;
use crate::security::oauth::ClaimRules;
use crate::types::Ms;

/// The options of a JAAS login module. The values may be secrets.
pub(crate) type JaasOptions = BTreeMap<String, String>;

/// A failed authentication. Neither text contains a secret.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{detail}")]
pub struct AuthenticationError {
    /// For the client. It is the same for an unknown user and a wrong password.
    pub message: String,
    /// For the log. Foreign text in it is shortened and escaped.
    pub detail: String,
}

impl AuthenticationError {
    /// A failure whose cause the other side may learn.
    pub(super) fn public(message: impl Into<String>) -> AuthenticationError {
        let message = message.into();
        AuthenticationError { detail: message.clone(), message }
    }
}

/// Foreign text for a log line: shortened, quoted and escaped.
pub(super) fn quoted(text: &str) -> String {
    const CHARS_MAX: usize = 128;
    match text.char_indices().nth(CHARS_MAX) {
        Some((end, _)) => format!("{:?}...", &text[..end]),
        None => format!("{text:?}"),
    }
}

/// The server's side of a mechanism on one listener.
pub(crate) trait ServerMechanism: Send + Sync {
    fn begin(&self) -> Box<dyn ServerExchange>;

    /// `None` unless the mechanism is OAUTHBEARER.
    fn claim_rules(&self) -> Option<&ClaimRules> {
        None
    }

    /// True if the mechanism checks tokens, and does not have the signing key of this one.
    fn lacks_key_of(&self, _token: &str) -> bool {
        false
    }
}

/// One authentication of one client.
pub trait ServerExchange: Send {
    fn step<'a>(&'a mut self, message: &'a [u8]) -> BoxFuture<'a, Result<ServerStep, AuthenticationError>>;

    /// Whether the client waits for a response to its last message even after SaslHandshake v0.
    fn confirms_success(&self) -> bool {
        true
    }
}

pub enum ServerStep {
    /// The client must send another message.
    Challenge(Bytes),
    Authenticated {
        response: Bytes,
        principal: Principal,
        /// The wall-clock time at which the credential expires.
        expires_at: Option<Ms>,
    },
}

/// The login of this node at other nodes.
pub trait ClientMechanism: Send + Sync {
    /// Returns the exchange with the node at `host`, and its first message.
    fn begin<'a>(
        &'a self,
        host: &'a str,
    ) -> BoxFuture<'a, Result<(Box<dyn ClientExchange>, Bytes), AuthenticationError>>;

    /// The SCRAM credential with which a server accepts this login. `None` before the first exchange, and for other mechanisms.
    fn scram_credential(&self) -> Option<UserScramCredentialRecord> {
        None
    }
}

pub trait ClientExchange: Send {
    /// Takes the server's response. Returns the next message, or `None` if the authentication is complete.
    fn step(&mut self, response: &[u8]) -> Result<Option<Bytes>, AuthenticationError>;
}

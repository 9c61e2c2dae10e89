//! The PLAIN mechanism (RFC 4616). The users are the `user_<name>` options of `PlainLoginModule`.

use std::collections::BTreeMap;
use std::sync::Arc;

use aws_lc_rs::digest;
use bytes::Bytes;

use super::jaas::Credentials;
use super::mechanism::{
    AuthenticationError, ClientExchange, ClientMechanism, JaasOptions, ServerExchange, ServerMechanism,
    ServerStep, quoted,
};
use super::secret::Secret;
use crate::env::net::BoxFuture;
use crate::security::Principal;
use crate::types::CollectBTree;

pub(super) const AUTHORIZATION_ID_DIFFERS: &str =
    "Authentication failed: Client requested an authorization id that is different from username";
const INVALID_CREDENTIALS: &str = "Authentication failed: Invalid username or password";

/// The exchange has a single step and no state, so this type is also the exchange.
#[derive(Clone)]
pub(super) struct PlainServer {
    /// Digests have one length, so a comparison does not reveal the length of the password.
    password_digests: Arc<BTreeMap<String, Secret>>,
}

fn digest_of(password: &str) -> Secret {
    Secret::new(digest::digest(&digest::SHA256, password.as_bytes()))
}

impl PlainServer {
    pub(super) fn new(options: &JaasOptions) -> PlainServer {
        let users = options
            .iter()
            .filter_map(|(key, password)| Some((key.strip_prefix("user_")?.to_owned(), digest_of(password))));
        PlainServer { password_digests: Arc::new(users.collect_btree()) }
    }

    fn authenticate(&self, message: &[u8]) -> Result<Principal, AuthenticationError> {
        let message = std::str::from_utf8(message)
            .map_err(|_| AuthenticationError::public("Invalid SASL/PLAIN response: it is not UTF-8"))?;
        let tokens: Vec<&str> = message.splitn(4, '\0').collect();
        let [authorization_id, user, password] = tokens[..] else {
            let why = format!("Invalid SASL/PLAIN response: expected 3 tokens, got {}", tokens.len());
            return Err(AuthenticationError::public(why));
        };
        if user.is_empty() {
            return Err(AuthenticationError::public("Authentication failed: username not specified"));
        }
        if password.is_empty() {
            return Err(AuthenticationError::public("Authentication failed: password not specified"));
        }
        let rejected = |message: &str, cause: &str| AuthenticationError {
            message: message.to_owned(),
            detail: format!("{message} ({cause} {})", quoted(user)),
        };
        // The digest is computed for unknown users too, so that the response time does not reveal them.
        let presented = digest_of(password);
        match self.password_digests.get(user) {
            None => Err(rejected(INVALID_CREDENTIALS, "unknown user")),
            Some(expected) if *expected != presented => {
                Err(rejected(INVALID_CREDENTIALS, "wrong password for user"))
            }
            Some(_) if !authorization_id.is_empty() && authorization_id != user => {
                Err(rejected(AUTHORIZATION_ID_DIFFERS, "user"))
            }
            Some(_) => Ok(Principal::user(user)),
        }
    }
}

impl ServerMechanism for PlainServer {
    fn begin(&self) -> Box<dyn ServerExchange> {
        Box::new(self.clone())
    }
}

impl ServerExchange for PlainServer {
    fn step<'a>(&'a mut self, message: &'a [u8]) -> BoxFuture<'a, Result<ServerStep, AuthenticationError>> {
        Box::pin(async move {
            let principal = self.authenticate(message)?;
            Ok(ServerStep::Authenticated { response: Bytes::new(), principal, expires_at: None })
        })
    }
}

pub(super) struct PlainClient {
    message: Bytes,
}

impl PlainClient {
    pub(super) fn new(credentials: &Credentials) -> PlainClient {
        let parts = [b"", credentials.username.as_bytes(), credentials.password.expose()];
        PlainClient { message: parts.join(&0).into() }
    }
}

impl ClientMechanism for PlainClient {
    fn begin<'a>(
        &'a self,
        _host: &'a str,
    ) -> BoxFuture<'a, Result<(Box<dyn ClientExchange>, Bytes), AuthenticationError>> {
        Box::pin(async {
            Ok((Box::new(PlainClientExchange) as Box<dyn ClientExchange>, self.message.clone()))
        })
    }
}

struct PlainClientExchange;

impl ClientExchange for PlainClientExchange {
    fn step(&mut self, _response: &[u8]) -> Result<Option<Bytes>, AuthenticationError> {
        Ok(None)
    }
}

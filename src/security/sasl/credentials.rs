//! Checks credentials that arrive in one piece, as in an HTTP `Authorization` header, with the mechanisms of a listener.

use bytes::Bytes;

use super::SaslServer;
use super::jaas::Credentials;
use super::mechanism::{AuthenticationError, ClientMechanism, ServerExchange, ServerStep};
use super::plain::PlainClient;
use super::scram::{ScramClient, ScramHash};
use super::secret::Secret;
use crate::env::Seeds;
use crate::security::Principal;

/// SCRAM needs two messages, and no other mechanism here needs more.
const MESSAGES_MAX: usize = 2;

impl SaslServer {
    /// Tries PLAIN and SCRAM, as far as they are enabled. SCRAM costs a key derivation, so the caller limits the rate.
    pub(crate) async fn check_password(
        &self,
        seeds: &Seeds,
        user: &str,
        password: &str,
    ) -> Result<Principal, AuthenticationError> {
        let credentials =
            || Credentials { username: user.to_owned(), password: Secret::new(password), is_token: false };
        let scram = |hash: ScramHash| -> (_, Box<dyn ClientMechanism>) {
            (hash.mechanism_name(), Box::new(ScramClient::new(seeds.clone(), hash, credentials())))
        };
        let plain: Box<dyn ClientMechanism> = Box::new(PlainClient::new(&credentials()));
        let mut result = Err(AuthenticationError::public("neither PLAIN nor SCRAM is enabled"));
        for (name, client) in [("PLAIN", plain), scram(ScramHash::Sha512), scram(ScramHash::Sha256)] {
            if let Some(server) = self.begin(name).filter(|_| result.is_err()) {
                result = exchange(&*client, server).await;
            }
        }
        result
    }

    /// Validates a token with OAUTHBEARER.
    pub(crate) async fn check_token(&self, token: &str) -> Result<Principal, AuthenticationError> {
        let mut server = self
            .begin("OAUTHBEARER")
            .ok_or_else(|| AuthenticationError::public("OAUTHBEARER is not enabled"))?;
        // After a rejection, the empty message makes the server report the cause.
        for message in
            [Bytes::from(format!("n,,\x01auth=Bearer {token}\x01\x01")), Bytes::from_static(b"\x01")]
        {
            if let ServerStep::Authenticated { principal, .. } = server.step(&message).await? {
                return Ok(principal);
            }
        }
        Err(incomplete())
    }
}

async fn exchange(
    client: &dyn ClientMechanism,
    mut server: Box<dyn ServerExchange>,
) -> Result<Principal, AuthenticationError> {
    let (mut client, mut message) = client.begin("").await?;
    for _ in 0..MESSAGES_MAX {
        match server.step(&message).await? {
            ServerStep::Authenticated { principal, .. } => return Ok(principal),
            ServerStep::Challenge(challenge) => message = client.step(&challenge)?.ok_or_else(incomplete)?,
        }
    }
    Err(incomplete())
}

fn incomplete() -> AuthenticationError {
    AuthenticationError::public("the SASL exchange did not complete")
}

//! Checks credentials that arrive in one piece, as in an HTTP `Authorization` header, with the mechanisms of a listener.

use std::collections::BTreeMap;
use std::sync::Arc;

use arc_swap::ArcSwap;
use bytes::Bytes;
use parking_lot::Mutex;
use sha2::{Digest as _, Sha256};
use subtle::ConstantTimeEq as _;

use super::SaslServer;
use super::jaas::Credentials;
use super::mechanism::{AuthenticationError, ClientMechanism, ServerExchange, ServerStep};
use super::plain::PlainClient;
use super::scram::{ScramClient, ScramHash};
use super::secret::Secret;
use crate::env::Seeds;
use crate::metadata::MetadataImage;
use crate::metadata::scram::ScramCredential;
use crate::security::Principal;
use crate::types::Ms;

/// SCRAM needs two messages, and no other mechanism here needs more.
const MESSAGES_MAX: usize = 2;
const VERIFIED_USERS_MAX: usize = 4096;

/// A successful check of a credential. It does not contain the password or the token.
#[derive(Clone)]
pub struct Login {
    pub principal: Principal,
    pub mechanism: &'static str,
    expires_at: Option<Ms>,
    scram: Option<UsedCredential>,
}

/// The SCRAM credential that a login was checked against.
#[derive(Clone)]
struct UsedCredential {
    image: Arc<ArcSwap<MetadataImage>>,
    hash: ScramHash,
    credential: Option<Arc<ScramCredential>>,
}

impl Login {
    /// A login with a client certificate, which every TLS handshake checks again.
    pub fn of_certificate(principal: Principal) -> Login {
        Login { principal, mechanism: "SSL", expires_at: None, scram: None }
    }

    /// A login through OpenID Connect, which lasts as long as its token.
    pub fn of_single_sign_on(principal: Principal, expires_at: Option<Ms>) -> Login {
        Login { principal, mechanism: "OIDC", expires_at, scram: None }
    }

    pub fn expires_at(&self) -> Option<Ms> {
        self.expires_at
    }

    pub fn is_by_certificate(&self) -> bool {
        self.mechanism == "SSL"
    }

    /// False once the credential has expired, or was changed or deleted.
    pub fn is_valid(&self, now: Ms) -> bool {
        self.expires_at.is_none_or(|at| now < at) && self.has_current_credential()
    }

    fn has_current_credential(&self) -> bool {
        let is_unchanged = |used: &UsedCredential| {
            let image = used.image.load();
            let current = image.scram().get(self.principal.name(), used.hash.code());
            current.is_some() && current == used.credential.as_ref()
        };
        self.scram.as_ref().is_none_or(is_unchanged)
    }

    /// `None` unless the login used SCRAM.
    fn salted_digest(&self, password: &str) -> Option<[u8; 32]> {
        let salt = &self.scram.as_ref()?.credential.as_ref()?.salt;
        Some(Sha256::new().chain_update(salt).chain_update(password).finalize().into())
    }
}

/// The last SCRAM login of each user. HTTP clients send their password with every request, and a key derivation takes milliseconds.
#[derive(Default)]
pub(super) struct VerifiedPasswords(Mutex<BTreeMap<String, (Login, [u8; 32])>>);

impl VerifiedPasswords {
    fn find(&self, user: &str, password: &str) -> Option<Login> {
        let (login, digest) = self.0.lock().get(user)?.clone();
        let is_same = bool::from(login.salted_digest(password)?.ct_eq(&digest));
        (is_same && login.has_current_credential()).then_some(login)
    }

    fn insert(&self, user: &str, password: &str, login: &Login) {
        let Some(digest) = login.salted_digest(password) else { return };
        let mut logins = self.0.lock();
        if logins.len() >= VERIFIED_USERS_MAX {
            logins.pop_first();
        }
        logins.insert(user.to_owned(), (login.clone(), digest));
    }
}

impl SaslServer {
    pub fn accepts_password(&self) -> bool {
        self.enabled.iter().any(|it| it.name == "PLAIN" || it.name.starts_with("SCRAM-"))
    }

    pub fn accepts_token(&self) -> bool {
        self.find("OAUTHBEARER").is_some()
    }

    pub fn accepts_tokens_of(&self, issuer: &str) -> bool {
        self.claim_rules().is_some_and(|rules| rules.accepts_issuer(issuer))
    }

    /// True if the token's signing key has not been fetched, so that a later attempt may succeed.
    #[doc(hidden)]
    pub fn lacks_key_of(&self, token: &str) -> bool {
        self.find("OAUTHBEARER").is_some_and(|it| it.server.lacks_key_of(token))
    }

    /// Tries PLAIN and SCRAM, as far as they are enabled. SCRAM costs a key derivation, so the caller limits the rate.
    pub async fn check_password(
        &self,
        seeds: &Seeds,
        user: &str,
        password: &str,
    ) -> Result<Login, AuthenticationError> {
        if let Some(login) = self.verified.find(user, password) {
            return Ok(login);
        }
        let credentials =
            || Credentials { username: user.to_owned(), password: Secret::new(password), is_token: false };
        let mut result = Err(AuthenticationError::public("neither PLAIN nor SCRAM is enabled"));
        for hash in [None, Some(ScramHash::Sha512), Some(ScramHash::Sha256)] {
            let mechanism = hash.map_or("PLAIN", ScramHash::mechanism_name);
            let Some(server) = self.begin(mechanism).filter(|_| result.is_err()) else { continue };
            let client: Box<dyn ClientMechanism> = match hash {
                Some(hash) => Box::new(ScramClient::new(seeds.clone(), hash, credentials())),
                None => Box::new(PlainClient::new(&credentials())),
            };
            // It is read before the exchange, so that a login with the old password cannot adopt a new credential.
            let scram = hash.map(|hash| UsedCredential {
                image: Arc::clone(&self.image),
                hash,
                credential: self.image.load().scram().get(user, hash.code()).cloned(),
            });
            let principal = exchange(&*client, server).await;
            result = principal.map(|principal| Login { principal, mechanism, expires_at: None, scram });
        }
        result.inspect(|login| self.verified.insert(user, password, login))
    }

    /// Identifies a check of `password`: two checks with the same fingerprint have the same outcome. It covers this server, whose
    /// PLAIN users do not change, and the user's current SCRAM credentials.
    pub fn password_fingerprint(&self, user: &str, password: &str) -> [u8; 32] {
        let (image, mut digest) = (self.image.load(), Sha256::new());
        digest.update(std::ptr::from_ref(self).addr().to_be_bytes());
        let stored = [ScramHash::Sha512, ScramHash::Sha256]
            .map(|hash| image.scram().get(user, hash.code()).map_or(&[][..], |it| &it.stored_key));
        for part in stored.into_iter().chain([user.as_bytes(), password.as_bytes()]) {
            digest.update(part.len().to_be_bytes());
            digest.update(part);
        }
        digest.finalize().into()
    }

    /// Validates a token with OAUTHBEARER.
    pub async fn check_token(&self, token: &str) -> Result<Login, AuthenticationError> {
        let mut server = self
            .begin("OAUTHBEARER")
            .ok_or_else(|| AuthenticationError::public("OAUTHBEARER is not enabled"))?;
        // After a rejection, the empty message makes the server report the cause.
        for message in
            [Bytes::from(format!("n,,\x01auth=Bearer {token}\x01\x01")), Bytes::from_static(b"\x01")]
        {
            if let ServerStep::Authenticated { principal, expires_at, .. } = server.step(&message).await? {
                return Ok(Login { principal, mechanism: "OAUTHBEARER", expires_at, scram: None });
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

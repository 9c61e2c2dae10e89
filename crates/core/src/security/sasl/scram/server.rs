//! The server's side of SCRAM, for the users and delegation tokens of the metadata log.
//!
//! An unknown name gets a made-up salt and fails at the proof, like a wrong password. Failing earlier would reveal which users exist.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use arc_swap::ArcSwap;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::OnceCell;

use super::messages::{ClientFinal, ClientFirst, MESSAGE_BYTES_MAX, NO_CHANNEL_BINDING};
use super::{ITERATIONS_MIN, ScramHash, ScramKeys, base36, nonce, xor};
use crate::env::net::BoxFuture;
use crate::env::{Clock, Env, Seeds, Tasks};
use crate::metadata::MetadataImage;
use crate::security::Principal;
use crate::security::principal::GROUP_PREFIX;
use crate::security::sasl::mechanism::{
    AuthenticationError, ServerExchange, ServerMechanism, ServerStep, quoted,
};
use crate::security::sasl::plain::AUTHORIZATION_ID_DIFFERS;
use crate::security::sasl::secret::Secret;
use crate::security::token::TokenKey;
use crate::types::Ms;

const CACHED_TOKENS_MAX: usize = 10_000;
const SALT_BYTES: usize = 25;

pub(crate) struct ScramServer(Arc<Shared>);

struct Shared {
    hash: ScramHash,
    image: Arc<ArcSwap<MetadataImage>>,
    clock: Arc<dyn Clock>,
    seeds: Seeds,
    tasks: Tasks,
    token_key: Option<TokenKey>,
    /// Generates the salts of tokens and of unknown users.
    salt_key: Secret,
    /// By token id. Only tokens that exist get an entry, so a client cannot force more than one derivation for each.
    token_keys: Mutex<BTreeMap<String, Arc<OnceCell<ScramKeys>>>>,
}

/// The account that a client claims.
struct Account {
    stored_key: Secret,
    server_key: Secret,
    principal: Principal,
    expires_at: Option<Ms>,
}

impl ScramServer {
    pub(in crate::security::sasl) fn new(
        env: &Env,
        hash: ScramHash,
        image: Arc<ArcSwap<MetadataImage>>,
        token_key: Option<TokenKey>,
    ) -> io::Result<ScramServer> {
        let mut salt_key = [0; 32];
        env.seeds.fill_secret(&mut salt_key)?;
        Ok(ScramServer(Arc::new(Shared {
            hash,
            image,
            clock: Arc::clone(&env.clock),
            seeds: env.seeds.clone(),
            tasks: env.tasks.clone(),
            token_key,
            salt_key: Secret::new(salt_key),
            token_keys: Mutex::default(),
        })))
    }
}

impl ServerMechanism for ScramServer {
    fn begin(&self) -> Box<dyn ServerExchange> {
        Box::new(Exchange { shared: Arc::clone(&self.0), state: State::AwaitingClientFirst })
    }
}

struct Exchange {
    shared: Arc<Shared>,
    state: State,
}

enum State {
    AwaitingClientFirst,
    AwaitingClientFinal(Challenge),
    Finished,
}

/// What the server remembers between the two messages.
struct Challenge {
    client_first: Box<[u8]>,
    server_first: String,
    server_nonce: String,
    salt: Box<[u8]>,
}

impl ServerExchange for Exchange {
    fn step<'a>(&'a mut self, message: &'a [u8]) -> BoxFuture<'a, Result<ServerStep, AuthenticationError>> {
        Box::pin(async move {
            match std::mem::replace(&mut self.state, State::Finished) {
                State::AwaitingClientFirst => {
                    let challenge = self.shared.challenge(message)?;
                    let response = Bytes::from(challenge.server_first.clone());
                    self.state = State::AwaitingClientFinal(challenge);
                    Ok(ServerStep::Challenge(response))
                }
                State::AwaitingClientFinal(challenge) => self.shared.verify(&challenge, message).await,
                State::Finished => Err(self.shared.rejected("the exchange has already ended")),
            }
        })
    }
}

impl Shared {
    /// The client gets the same message whatever the cause.
    fn rejected(&self, cause: &str) -> AuthenticationError {
        let message = format!(
            "Authentication failed during authentication due to invalid credentials with SASL mechanism {}",
            self.hash.mechanism_name()
        );
        AuthenticationError { detail: format!("{message} ({cause})"), message }
    }

    fn parse_first<'a>(&self, message: &'a [u8]) -> Result<ClientFirst<'a>, AuthenticationError> {
        ClientFirst::parse(message).ok_or_else(|| {
            self.rejected(&format!(
                "the client first message is malformed or exceeds {MESSAGE_BYTES_MAX} bytes"
            ))
        })
    }

    fn challenge(&self, message: &[u8]) -> Result<Challenge, AuthenticationError> {
        let first = self.parse_first(message)?;
        if first.authorization_id.as_ref().is_some_and(|id| *id != first.user) {
            return Err(AuthenticationError::public(AUTHORIZATION_ID_DIFFERS));
        }
        let generated_salt = self.generated_salt(&first);
        let image = self.image.load();
        let (salt, iterations) = match image.scram().get(&first.user, self.hash.code()) {
            Some(credential) if !first.is_token => (&*credential.salt, credential.iterations.unsigned_abs()),
            _ => (generated_salt.as_bytes(), ITERATIONS_MIN.get()),
        };
        let server_nonce = nonce(&self.seeds).map_err(|e| self.rejected(&e.to_string()))?;
        let server_first =
            format!("r={}{server_nonce},s={},i={iterations}", first.nonce, STANDARD.encode(salt));
        Ok(Challenge { client_first: message.into(), server_first, server_nonce, salt: salt.into() })
    }

    /// It is the same at every attempt, as a stored salt is.
    fn generated_salt(&self, first: &ClientFirst<'_>) -> String {
        let mac = self.hash.hmac(&self.salt_key, &format!("{},{}", first.is_token, first.user));
        base36(&mac.expose()[..SALT_BYTES])
    }

    async fn verify(&self, challenge: &Challenge, message: &[u8]) -> Result<ServerStep, AuthenticationError> {
        let first = self.parse_first(&challenge.client_first)?;
        let rejected = |cause: &str| {
            let kind = if first.is_token { "delegation token" } else { "user" };
            self.rejected(&format!("{kind} {}: {cause}", quoted(&first.user)))
        };
        let last =
            ClientFinal::parse(message).ok_or_else(|| rejected("the client final message is malformed"))?;
        // librdkafka before 2.6.1 prepends its own nonce a second time.
        let client_part =
            last.nonce.strip_suffix(&challenge.server_nonce).and_then(|n| n.strip_prefix(first.nonce));
        if !client_part.is_some_and(|repeated| repeated.is_empty() || repeated == first.nonce) {
            return Err(rejected("invalid client nonce in the final client message"));
        }
        // Kafka ignores this field, so a client may send the constant even after an authorization id.
        if last.channel_binding != NO_CHANNEL_BINDING
            && last.channel_binding != STANDARD.encode(first.gs2_header)
        {
            return Err(rejected("the channel binding differs from the first message"));
        }

        // The account is read now and not at the first message, so that a deletion in between takes effect.
        let account =
            if first.is_token { self.token_account(&first).await } else { self.user_account(&first.user) };
        // The proof is checked without an account too, so that the response time does not reveal unknown users.
        let stored_key = account.as_ref().map_or(&self.salt_key, |account| &account.stored_key);
        let signed = format!("{},{},{}", first.bare, challenge.server_first, last.without_proof);
        let client_key = xor(&last.proof, self.hash.hmac(stored_key, &signed).expose());
        let is_proven =
            self.hash.digest(&client_key) == *stored_key && last.proof.len() == self.hash.output_len();
        let account = account.map_err(rejected)?;
        if !is_proven {
            let image = self.image.load();
            let credential = image.scram().get(&first.user, self.hash.code());
            let has_changed =
                !first.is_token && credential.is_some_and(|it| it.salt[..] != challenge.salt[..]);
            return Err(rejected(if has_changed {
                "the credential changed during the login"
            } else {
                "wrong password"
            }));
        }
        let signature = STANDARD.encode(self.hash.hmac(&account.server_key, &signed).expose());
        Ok(ServerStep::Authenticated {
            response: format!("v={signature}").into(),
            principal: account.principal,
            expires_at: account.expires_at,
        })
    }

    fn user_account(&self, user: &str) -> Result<Account, &'static str> {
        let image = self.image.load();
        let credential =
            image.scram().get(user, self.hash.code()).ok_or("no credential for this mechanism")?;
        if i64::from(credential.iterations) < i64::from(ITERATIONS_MIN.get()) {
            return Err("the credential has fewer than 4096 iterations");
        }
        Ok(Account {
            stored_key: Secret::new(&credential.stored_key),
            server_key: Secret::new(&credential.server_key),
            principal: Principal::user(user),
            expires_at: None,
        })
    }

    async fn token_account(&self, first: &ClientFirst<'_>) -> Result<Account, &'static str> {
        let key = self.token_key.as_ref().ok_or("delegation.token.secret.key is not set")?;
        let (token, mut principal) = {
            let image = self.image.load();
            let token = image.tokens().get(&first.user).cloned().ok_or("unknown token id")?;
            let groups = image.token_groups(&first.user).filter_map(|it| it.strip_prefix(GROUP_PREFIX));
            let principal = Principal::new(Arc::clone(&token.owner)).with_claimed_groups(groups);
            (token, principal.map_err(|_| "the token has too many groups")?)
        };
        // The controller removes expired tokens only at intervals.
        let expires_at = token.expires.min(token.max_timestamp);
        if expires_at < self.clock.now() {
            return Err("the token has expired");
        }
        let derive = || {
            let (hash, salt) = (self.hash, self.generated_salt(first));
            let password = Secret::new(STANDARD.encode(key.hmac(&first.user)));
            let derived =
                self.tasks.run_blocking(move || hash.derive(&password, salt.as_bytes(), ITERATIONS_MIN));
            async { derived.await.ok_or("the node is shutting down") }
        };
        let keys = self.cache_entry(&first.user).get_or_try_init(derive).await?.clone();
        principal.is_token_authenticated = true;
        Ok(Account {
            stored_key: keys.stored_key,
            server_key: keys.server_key,
            principal,
            expires_at: Some(expires_at),
        })
    }

    fn cache_entry(&self, token_id: &str) -> Arc<OnceCell<ScramKeys>> {
        let mut cached = self.token_keys.lock();
        if cached.len() >= CACHED_TOKENS_MAX && !cached.contains_key(token_id) {
            let image = self.image.load();
            cached.retain(|id, _| image.tokens().get(id).is_some());
            // Evicting a tenth keeps the scan above rare.
            while cached.len() > CACHED_TOKENS_MAX / 10 * 9 {
                cached.pop_first();
            }
        }
        Arc::clone(cached.entry(token_id.to_owned()).or_default())
    }
}

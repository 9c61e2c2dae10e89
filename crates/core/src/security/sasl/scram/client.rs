//! The client's side of SCRAM, with which this node logs in at other nodes.

use std::collections::VecDeque;
use std::num::NonZeroU32;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use parking_lot::Mutex;

use super::messages::{NO_CHANNEL_BINDING, ServerFinal, ServerFirst, escape_name};
use super::{ITERATIONS_MAX, ITERATIONS_MIN, ScramHash, ScramKeys, nonce, xor};
use crate::env::Seeds;
use crate::env::net::BoxFuture;
use crate::schema::metadata::UserScramCredentialRecord;
use crate::security::sasl::jaas::Credentials;
use crate::security::sasl::mechanism::{AuthenticationError, ClientExchange, ClientMechanism, quoted};
use crate::security::sasl::secret::Secret;

/// A user has one salt in the whole cluster, but a delegation token has one on each node.
const CACHED_KEYS_MAX: usize = 64;

pub(crate) struct ScramClient {
    login: Arc<Login>,
    seeds: Seeds,
}

struct Login {
    hash: ScramHash,
    credentials: Credentials,
    /// By salt and iteration count, oldest first. Without it, every connection would stall a socket thread for a key derivation.
    keys: Mutex<VecDeque<(Vec<u8>, NonZeroU32, ScramKeys)>>,
}

impl ScramClient {
    pub(in crate::security::sasl) fn new(
        seeds: Seeds,
        hash: ScramHash,
        credentials: Credentials,
    ) -> ScramClient {
        ScramClient { login: Arc::new(Login { hash, credentials, keys: Mutex::default() }), seeds }
    }

    pub(super) fn begin_with_nonce(&self, nonce: String) -> (Box<dyn ClientExchange>, Bytes) {
        let credentials = &self.login.credentials;
        let extension = if credentials.is_token { ",tokenauth=true" } else { "" };
        let first_bare = format!("n={},r={nonce}{extension}", escape_name(&credentials.username));
        let message = format!("n,,{first_bare}").into();
        let state = State::AwaitingServerFirst { nonce, first_bare };
        (Box::new(Exchange { login: Arc::clone(&self.login), state }), message)
    }
}

impl ClientMechanism for ScramClient {
    fn begin<'a>(
        &'a self,
        _host: &'a str,
    ) -> BoxFuture<'a, Result<(Box<dyn ClientExchange>, Bytes), AuthenticationError>> {
        Box::pin(async {
            let nonce = nonce(&self.seeds).map_err(|e| AuthenticationError::public(e.to_string()))?;
            Ok(self.begin_with_nonce(nonce))
        })
    }

    fn scram_credential(&self) -> Option<UserScramCredentialRecord> {
        let Login { hash, credentials, keys } = &*self.login;
        let (salt, iterations, keys) = keys.lock().back().cloned()?;
        (!credentials.is_token).then(|| UserScramCredentialRecord {
            name: credentials.username.clone(),
            mechanism: hash.code(),
            salt: salt.into(),
            stored_key: Bytes::copy_from_slice(keys.stored_key.expose()),
            server_key: Bytes::copy_from_slice(keys.server_key.expose()),
            iterations: iterations.get().cast_signed(),
        })
    }
}

impl Login {
    fn keys(&self, salt: Vec<u8>, iterations: NonZeroU32) -> ScramKeys {
        if let Some((_, _, keys)) = self.keys.lock().iter().find(|(s, i, _)| *s == salt && *i == iterations) {
            return keys.clone();
        }
        let keys = self.hash.derive(&self.credentials.password, &salt, iterations);
        let mut cached = self.keys.lock();
        if cached.len() == CACHED_KEYS_MAX {
            cached.pop_front();
        }
        cached.push_back((salt, iterations, keys.clone()));
        keys
    }
}

struct Exchange {
    login: Arc<Login>,
    state: State,
}

enum State {
    AwaitingServerFirst { nonce: String, first_bare: String },
    AwaitingServerFinal { signature: Secret },
    Finished,
}

impl ClientExchange for Exchange {
    fn step(&mut self, response: &[u8]) -> Result<Option<Bytes>, AuthenticationError> {
        let result = match std::mem::replace(&mut self.state, State::Finished) {
            State::AwaitingServerFirst { nonce, first_bare } => {
                self.prove(&nonce, &first_bare, response).map(Some)
            }
            State::AwaitingServerFinal { signature } => verify(&signature, response).map(|()| None),
            State::Finished => Err("Unexpected SCRAM message after the end of the exchange".to_owned()),
        };
        result.map_err(AuthenticationError::public)
    }
}

impl Exchange {
    fn prove(&mut self, nonce: &str, first_bare: &str, response: &[u8]) -> Result<Bytes, String> {
        let first = ServerFirst::parse(response).ok_or("Invalid SCRAM server first message format")?;
        if first.nonce.strip_prefix(nonce).is_none_or(str::is_empty) {
            return Err("Invalid server nonce: does not start with client nonce".to_owned());
        }
        // A low count would make the proof cheap to brute-force, and a high one would stall this thread.
        let allowed = ITERATIONS_MIN.get()..=ITERATIONS_MAX;
        let iterations = NonZeroU32::new(first.iterations).filter(|count| allowed.contains(&count.get()));
        let iterations = iterations.ok_or_else(|| {
            format!(
                "Requested iterations {} is not between {ITERATIONS_MIN} and {ITERATIONS_MAX}",
                first.iterations
            )
        })?;
        let (hash, keys) = (self.login.hash, self.login.keys(first.salt, iterations));
        let without_proof = format!("c={NO_CHANNEL_BINDING},r={}", first.nonce);
        let signed = format!("{first_bare},{},{without_proof}", first.text);
        let proof = xor(keys.client_key.expose(), hash.hmac(&keys.stored_key, &signed).expose());
        self.state = State::AwaitingServerFinal { signature: hash.hmac(&keys.server_key, &signed) };
        Ok(format!("{without_proof},p={}", STANDARD.encode(proof)).into())
    }
}

fn verify(expected: &Secret, response: &[u8]) -> Result<(), String> {
    match ServerFinal::parse(response).ok_or("Invalid SCRAM server final message format")? {
        ServerFinal::Signature(signature) if Secret::new(&signature) == *expected => Ok(()),
        ServerFinal::Signature(_) => Err("Invalid server signature in server final message".to_owned()),
        ServerFinal::Error(error) => Err(format!("SCRAM authentication failed with error {}", quoted(error))),
    }
}

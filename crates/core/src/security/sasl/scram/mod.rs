//! SCRAM-SHA-256 and SCRAM-SHA-512 (RFC 5802, RFC 7677), with Kafka's extension for delegation tokens (KIP-48).
//!
//! As in Kafka, there is no channel binding, and names and passwords are not normalized with SASLprep.

mod client;
mod messages;
mod server;

use std::io;
use std::num::NonZeroU32;

use aws_lc_rs::{digest, hmac, pbkdf2};

pub(super) use self::client::ScramClient;
pub(super) use self::server::ScramServer;
use super::secret::Secret;
use crate::env::Seeds;
use crate::metadata::scram::{SHA_256, SHA_512};

const ITERATIONS_MIN: NonZeroU32 = NonZeroU32::new(4096).expect("it is not zero");
const ITERATIONS_MAX: u32 = 16384;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ScramHash {
    Sha256,
    Sha512,
}

/// The keys that follow from a password, a salt and an iteration count.
#[derive(Clone)]
pub(super) struct ScramKeys {
    client_key: Secret,
    pub(super) stored_key: Secret,
    pub(super) server_key: Secret,
}

impl ScramHash {
    pub(super) fn mechanism_name(self) -> &'static str {
        match self {
            ScramHash::Sha256 => "SCRAM-SHA-256",
            ScramHash::Sha512 => "SCRAM-SHA-512",
        }
    }

    /// The mechanism's number in the metadata log.
    pub(super) fn code(self) -> i8 {
        match self {
            ScramHash::Sha256 => SHA_256,
            ScramHash::Sha512 => SHA_512,
        }
    }

    fn algorithm(self) -> hmac::Algorithm {
        match self {
            ScramHash::Sha256 => hmac::HMAC_SHA256,
            ScramHash::Sha512 => hmac::HMAC_SHA512,
        }
    }

    fn output_len(self) -> usize {
        self.algorithm().digest_algorithm().output_len()
    }

    fn digest(self, bytes: &[u8]) -> Secret {
        Secret::new(digest::digest(self.algorithm().digest_algorithm(), bytes))
    }

    fn hmac(self, key: &Secret, text: &str) -> Secret {
        Secret::new(hmac::sign(&hmac::Key::new(self.algorithm(), key.expose()), text.as_bytes()))
    }

    /// Takes milliseconds of CPU time, so callers cache the result.
    pub(super) fn derive(self, password: &Secret, salt: &[u8], iterations: NonZeroU32) -> ScramKeys {
        let algorithm = match self {
            ScramHash::Sha256 => pbkdf2::PBKDF2_HMAC_SHA256,
            ScramHash::Sha512 => pbkdf2::PBKDF2_HMAC_SHA512,
        };
        let mut salted = vec![0; self.output_len()];
        pbkdf2::derive(algorithm, iterations, salt, password.expose(), &mut salted);
        let salted = Secret::new(salted);
        let client_key = self.hmac(&salted, "Client Key");
        ScramKeys {
            stored_key: self.digest(client_key.expose()),
            server_key: self.hmac(&salted, "Server Key"),
            client_key,
        }
    }
}

fn xor(left: &[u8], right: &[u8]) -> Vec<u8> {
    left.iter().zip(right).map(|(a, b)| a ^ b).collect()
}

/// Digits and lower-case letters: the form of the nonces and salts that Kafka generates.
fn base36(bytes: &[u8]) -> String {
    bytes.iter().filter_map(|byte| char::from_digit(u32::from(byte % 36), 36)).collect()
}

/// A nonce with more than 128 bits of randomness.
fn nonce(seeds: &Seeds) -> io::Result<String> {
    let mut bytes = [0; 26];
    seeds.fill_secret(&mut bytes)?;
    Ok(base36(&bytes))
}

#[cfg(test)]
mod scram_test;

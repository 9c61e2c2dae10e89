//! Creates, replaces and deletes SCRAM credentials (KIP-554).

use std::collections::BTreeMap;

use bytes::Bytes;
use hmac::{Hmac, KeyInit, Mac};
use sha2::{Digest, Sha256, Sha512};

use super::{AccessDecision, AccessFacts, check_item_count, check_length};
use crate::controller::command::ApiError;
use crate::metadata::scram::{SHA_256, SHA_512};
use crate::metadata::versions::SCRAM_CREDENTIALS;
use crate::schema::metadata::{MetadataRecord, RemoveUserScramCredentialRecord, UserScramCredentialRecord};
use crate::types::ErrorCode;

const ITERATIONS_MIN: i32 = 4096;
const ITERATIONS_MAX: i32 = 16384;
/// The limit for a salt and for a salted password. The salt is sent to clients that have not authenticated yet.
const FIELD_BYTES_MAX: usize = 1024;

/// A change to one credential. It holds a password equivalent, so it does not implement `Debug`.
pub struct ScramAlteration {
    pub user: String,
    pub mechanism: i8,
    /// `None` deletes the credential.
    pub upsertion: Option<ScramUpsertion>,
}

pub struct ScramUpsertion {
    pub iterations: i32,
    pub salt: Bytes,
    pub salted_password: Bytes,
}

/// One result for each distinct user.
pub type ScramResults = BTreeMap<String, Result<(), ApiError>>;

/// As in Kafka, a request may alter each user once, whatever the mechanism.
pub fn alter(
    facts: &AccessFacts<'_>,
    alterations: &[ScramAlteration],
) -> Result<AccessDecision<ScramResults>, ApiError> {
    check_item_count(alterations.len())?;
    let mut outcomes = BTreeMap::new();
    for alteration in alterations {
        let outcome = match outcomes.get(&alteration.user) {
            None => record_for(facts, alteration),
            Some(Ok(_)) => Err(ApiError::new(
                ErrorCode::DuplicateResource,
                "A user credential cannot be altered twice in the same request",
            )),
            Some(Err(_)) => continue,
        };
        outcomes.insert(&alteration.user, outcome);
    }
    let (mut records, mut results) = (Vec::new(), ScramResults::new());
    for (user, outcome) in outcomes {
        results.insert(user.clone(), outcome.map(|record| records.push(record)));
    }
    AccessDecision::new(records, results)
}

fn record_for(facts: &AccessFacts<'_>, alteration: &ScramAlteration) -> Result<MetadataRecord, ApiError> {
    let unacceptable = |message: &str| ApiError::new(ErrorCode::UnacceptableCredential, message);
    let (name, mechanism) = (alteration.user.clone(), alteration.mechanism);
    if facts.image.features().metadata_version() < SCRAM_CREDENTIALS {
        let message = "The current metadata.version does not support SCRAM";
        return Err(ApiError::new(ErrorCode::UnsupportedVersion, message));
    }
    if name.is_empty() {
        return Err(unacceptable("Username must not be empty"));
    }
    check_length("user name", &name)?;
    let derive_keys = match mechanism {
        SHA_256 => derive_keys::<Hmac<Sha256>, Sha256>,
        SHA_512 => derive_keys::<Hmac<Sha512>, Sha512>,
        _ => return Err(ApiError::new(ErrorCode::UnsupportedSaslMechanism, "Unknown SCRAM mechanism")),
    };
    let Some(ScramUpsertion { iterations, salt, salted_password }) = &alteration.upsertion else {
        if facts.image.scram().get(&name, mechanism).is_none() {
            let message = "Attempt to delete a user credential that does not exist";
            return Err(ApiError::new(ErrorCode::ResourceNotFound, message));
        }
        return Ok(RemoveUserScramCredentialRecord { name, mechanism }.into());
    };
    if *iterations < ITERATIONS_MIN {
        return Err(unacceptable("Too few iterations"));
    }
    if *iterations > ITERATIONS_MAX {
        return Err(unacceptable("Too many iterations"));
    }
    if salted_password.is_empty() {
        return Err(unacceptable("Salted password must not be empty"));
    }
    if salt.len().max(salted_password.len()) > FIELD_BYTES_MAX {
        return Err(unacceptable(&format!(
            "Salt and salted password must not exceed {FIELD_BYTES_MAX} bytes"
        )));
    }
    let (stored_key, server_key) = derive_keys(salted_password);
    let (salt, iterations) = (Bytes::copy_from_slice(salt), *iterations);
    Ok(UserScramCredentialRecord { name, mechanism, salt, stored_key, server_key, iterations }.into())
}

/// `StoredKey` and `ServerKey` of RFC 5802.
fn derive_keys<M: Mac + KeyInit, H: Digest>(salted_password: &[u8]) -> (Bytes, Bytes) {
    let hmac = |label: &[u8]| {
        let mac = M::new_from_slice(salted_password).expect("HMAC accepts keys of any length");
        mac.chain_update(label).finalize().into_bytes()
    };
    (Bytes::copy_from_slice(&H::digest(hmac(b"Client Key"))), Bytes::copy_from_slice(&hmac(b"Server Key")))
}

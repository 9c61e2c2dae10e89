//! The secret of a delegation token, which every node derives from the token's id (KIP-900).

use hmac::{Hmac, KeyInit as _, Mac as _};
use sha2::Sha512;

use crate::config::Layers;

/// `delegation.token.secret.key`.
#[derive(Clone)]
pub struct TokenKey(Hmac<Sha512>);

impl TokenKey {
    /// `None` if delegation tokens are disabled.
    pub fn from_config(layers: &Layers) -> Option<TokenKey> {
        let secret = layers.file_value("delegation.token.secret.key")?.trim();
        Hmac::new_from_slice(secret.as_bytes()).ok().filter(|_| !secret.is_empty()).map(TokenKey)
    }

    /// The token's HMAC. Its Base64 form is the SCRAM password.
    pub fn hmac(&self, token_id: &str) -> [u8; 64] {
        self.0.clone().chain_update(token_id).finalize().into_bytes().into()
    }

    /// Compares in constant time.
    pub fn is_hmac_of(&self, token_id: &str, hmac: &[u8]) -> bool {
        self.0.clone().chain_update(token_id).verify_slice(hmac).is_ok()
    }
}

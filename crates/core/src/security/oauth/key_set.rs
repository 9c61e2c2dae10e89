//! A JSON Web Key Set (RFC 7517), and the check of a token's signature against it.
//!
//! Each key allows only the algorithms of its type, and only its own `alg` if that is one of them. A token therefore cannot select `none`, or
//! have a public key taken for an HMAC secret.

use aws_lc_rs::signature::{ECDSA_P521_SHA512_FIXED, UnparsedPublicKey};
use jsonwebtoken::DecodingKey;
use serde_json::Value;

use super::token::{Jwt, decode_base64, decode_text, encode_base64};
use crate::config::property::one_line;

const KEYS_MAX: usize = 1000;
/// Signature checks that one token costs at most. Only a token without `kid` has several candidates.
const CANDIDATES_MAX: usize = 8;
const RSA_ALGORITHMS: &[&str] = &["RS256", "RS384", "RS512", "PS256", "PS384", "PS512"];
/// Prefixes of the `alg` values that mark a key for encryption (RFC 7518, section 4.1).
const ENCRYPTION_ALGORITHMS: [&str; 3] = ["RSA1_5", "RSA-OAEP", "ECDH-"];
const RSA_MODULUS_BYTES: std::ops::RangeInclusive<usize> = 256..=1024;

/// The keys of a provider that can check signatures.
pub(super) struct KeySet(Vec<Key>);

struct Key {
    id: Option<String>,
    algorithms: Vec<&'static str>,
    public: PublicKey,
}

enum PublicKey {
    Common(DecodingKey),
    /// An uncompressed point. `jsonwebtoken` lacks ES512, which Kafka accepts.
    P521(Vec<u8>),
}

#[derive(Debug, PartialEq, thiserror::Error)]
pub(super) enum SignatureError {
    /// A newer key set may have the key.
    #[error("{0}")]
    UnknownKey(String),
    #[error("{0}")]
    Invalid(String),
}

impl KeySet {
    /// Skips keys for encryption and keys of unsupported types. The error repeats nothing of `content`.
    pub(super) fn parse(content: &[u8]) -> Result<KeySet, String> {
        let json: Value = serde_json::from_str(&decode_text(content))
            .map_err(|e| format!("the content is not JSON (line {}, column {})", e.line(), e.column()))?;
        let keys = json["keys"].as_array().ok_or("the content is not a key set: it has no \"keys\" array")?;
        if keys.len() > KEYS_MAX {
            return Err(format!("the key set has {} keys, more than the limit of {KEYS_MAX}", keys.len()));
        }
        Ok(KeySet(keys.iter().filter_map(Key::parse).collect()))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn verify(&self, token: &Jwt<'_>) -> Result<(), SignatureError> {
        let algorithm = token.algorithm.as_str();
        if algorithm.eq_ignore_ascii_case("none") || token.signature.is_empty() {
            return Err(SignatureError::Invalid("the token is not signed".to_owned()));
        }
        let named = self.0.iter().filter(|key| token.key_id.is_none() || key.id == token.key_id);
        let candidates = named.clone().filter(|key| key.algorithms.contains(&algorithm));
        if candidates.clone().take(CANDIDATES_MAX).any(|key| key.verifies(token)) {
            return Ok(());
        }
        let algorithm = one_line(algorithm);
        Err(match token.key_id.as_deref().map(one_line) {
            None => SignatureError::UnknownKey(format!(
                "the token has no kid, and no key of the key set verifies its {algorithm:?} signature"
            )),
            Some(id) if named.count() == 0 => {
                SignatureError::UnknownKey(format!("the key set has no signing key with kid {id:?}"))
            }
            Some(id) if candidates.count() == 0 => SignatureError::Invalid(format!(
                "the key with kid {id:?} does not allow the algorithm {algorithm:?}"
            )),
            Some(id) => {
                SignatureError::Invalid(format!("the signature does not match the key with kid {id:?}"))
            }
        })
    }
}

impl Key {
    fn parse(jwk: &Value) -> Option<Key> {
        // Some providers write an empty value for a member that they do not set.
        let text = |name: &str| jwk[name].as_str().map(str::trim).filter(|text| !text.is_empty());
        let operations = jwk["key_ops"].as_array().filter(|operations| !operations.is_empty());
        let stated = text("alg").unwrap_or_default().to_ascii_uppercase();
        if text("use").is_some_and(|purpose| !purpose.eq_ignore_ascii_case("sig"))
            || ENCRYPTION_ALGORITHMS.iter().any(|prefix| stated.starts_with(prefix))
            || operations.is_some_and(|operations| !operations.iter().any(|operation| operation == "verify"))
        {
            return None;
        }
        // Java's big integers may have a leading zero byte too many or too few, and MIME encoders break lines.
        let number = |name: &str| -> Option<Vec<u8>> {
            Some(
                decode_base64(&text(name)?.replace(char::is_whitespace, ""))?
                    .into_iter()
                    .skip_while(|byte| *byte == 0)
                    .collect(),
            )
        };
        let coordinate = |name: &str, length: usize| {
            let digits = number(name)?;
            Some([vec![0; length.checked_sub(digits.len())?], digits].concat())
        };
        let point = |length: usize| {
            let (x, y) = (encode_base64(coordinate("x", length)?), encode_base64(coordinate("y", length)?));
            DecodingKey::from_ec_components(&x, &y).ok().map(PublicKey::Common)
        };
        let (algorithms, public): (&[&str], _) = match (text("kty")?, text("crv")) {
            ("RSA", _) => {
                let modulus = number("n").filter(|modulus| RSA_MODULUS_BYTES.contains(&modulus.len()))?;
                (
                    RSA_ALGORITHMS,
                    PublicKey::Common(DecodingKey::from_rsa_raw_components(&modulus, &number("e")?)),
                )
            }
            ("EC", Some("P-256")) => (&["ES256"], point(32)?),
            ("EC", Some("P-384")) => (&["ES384"], point(48)?),
            ("EC", Some("P-521")) => {
                (&["ES512"], PublicKey::P521([vec![4], coordinate("x", 66)?, coordinate("y", 66)?].concat()))
            }
            ("OKP", Some("Ed25519")) => {
                let x = decode_base64(text("x")?).filter(|x| x.len() == 32)?;
                (&["EdDSA"], PublicKey::Common(DecodingKey::from_ed_components(&encode_base64(x)).ok()?))
            }
            _ => return None,
        };
        // A value such as `RSA` or `Ed25519` only repeats the type.
        let only = algorithms.iter().find(|name| name.eq_ignore_ascii_case(&stated));
        let algorithms = only.map_or_else(|| algorithms.to_vec(), |name| vec![*name]);
        Some(Key { id: jwk["kid"].as_str().map(str::to_owned), algorithms, public })
    }

    /// The caller has checked that the key allows the token's algorithm.
    fn verifies(&self, token: &Jwt<'_>) -> bool {
        let (message, signature) = (token.signed.as_bytes(), token.signature.trim_end_matches('='));
        match &self.public {
            PublicKey::Common(key) => token.algorithm.parse().is_ok_and(|algorithm| {
                jsonwebtoken::crypto::verify(signature, message, key, algorithm).unwrap_or(false)
            }),
            PublicKey::P521(point) => decode_base64(signature).is_some_and(|signature| {
                UnparsedPublicKey::new(&ECDSA_P521_SHA512_FIXED, point).verify(message, &signature).is_ok()
            }),
        }
    }
}

//! Password-based encryption: PBES2 (RFC 8018), and the older schemes of PKCS12 (RFC 7292) that Java 8 and OpenSSL 1 write.

use ::pkcs12::kdf::{Pkcs12KeyType, derive_key};
use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{BlockCipherDecrypt, BlockModeDecrypt as _, InnerIvInit as _, KeyInit as _};
use pkcs5::pbes2::Kdf;
use rustls::pki_types::PrivateKeyDer;
use sha1::Sha1;

use super::utf16_be;
use crate::security::tls::ber::{self, Element, Malformed, Reader};

pub(super) const WRONG_KEY_PASSWORD: &str = "the key password is incorrect";
pub(super) const CONVERT: &str = "Convert a PEM key with openssl pkcs8 -topk8 -v2 aes-256-cbc, and a key store with keytool -importkeystore";

const PBES2: &str = "1.2.840.113549.1.5.13";
const SHA1_3DES: &str = "1.2.840.113549.1.12.1.3";
const SHA1_2DES: &str = "1.2.840.113549.1.12.1.4";
const SHA1_RC2_128: &str = "1.2.840.113549.1.12.1.5";
const SHA1_RC2_40: &str = "1.2.840.113549.1.12.1.6";

/// The key derivation rounds of one store, a few seconds of CPU time. keytool uses 10,000 for each key and each check.
const ITERATIONS_MAX: u64 = 10_000_000;
/// Limits scrypt to 64 MiB: it needs 128 bytes for each unit of cost times block size.
const SCRYPT_COST_MAX: u64 = 1 << 19;

/// The key derivation rounds that a store may still ask for. Without a limit a file could occupy a thread for hours.
pub(in crate::security::tls) struct WorkBudget(pub(in crate::security::tls) u64);

impl Default for WorkBudget {
    fn default() -> WorkBudget {
        WorkBudget(ITERATIONS_MAX)
    }
}

impl WorkBudget {
    pub(super) fn spend(&mut self, iterations: u64) -> Result<(), String> {
        let left = self.0.checked_sub(iterations);
        self.0 = left.ok_or_else(|| {
            format!("its passwords need more than {ITERATIONS_MAX} key derivation iterations")
        })?;
        Ok(())
    }
}

/// The encodings of a password for PKCS12's key derivation. Tools disagree on whether an empty one has the terminator.
pub(super) fn pkcs12_passwords(password: &str) -> impl Iterator<Item = Vec<u8>> {
    std::iter::once([utf16_be(password), vec![0, 0]].concat()).chain(password.is_empty().then(Vec::new))
}

/// Decrypts an EncryptedPrivateKeyInfo.
pub(super) fn decrypt_key(
    der: &[u8],
    password: &str,
    budget: &mut WorkBudget,
) -> Result<PrivateKeyDer<'static>, String> {
    let mut info = Reader::new(der).enter(ber::SEQUENCE)?;
    let key = decrypt(info.any()?, &info.octets()?, password, budget)?.ok_or(WRONG_KEY_PASSWORD)?;
    Ok(PrivateKeyDer::Pkcs8(key.into()))
}

/// Decrypts an ASN.1 sequence. `None` if the password is wrong.
pub(super) fn decrypt(
    algorithm: Element<'_>,
    ciphertext: &[u8],
    password: &str,
    budget: &mut WorkBudget,
) -> Result<Option<Vec<u8>>, String> {
    let mut fields = Reader::new(algorithm.content);
    let oid = fields.oid()?;
    let unsupported =
        || format!("the encryption algorithm {oid} or its parameters are not supported. {CONVERT}");
    let key_len = match oid.as_str() {
        PBES2 => {
            let scheme = pkcs5::EncryptionScheme::try_from(algorithm.encoding).map_err(|_| unsupported())?;
            let iterations = match scheme.pbes2().map(|parameters| &parameters.kdf) {
                Some(Kdf::Pbkdf2(kdf)) => Some(u64::from(kdf.iteration_count)),
                Some(Kdf::Scrypt(kdf)) => Some(kdf.cost_parameter.saturating_mul(kdf.block_size.into()))
                    .filter(|cost| {
                        *cost <= SCRYPT_COST_MAX && kdf.cost_parameter > 1 && kdf.parallelization <= 16
                    })
                    .map(|cost| cost * u64::from(kdf.parallelization)),
                _ => None,
            };
            budget.spend(iterations.filter(|iterations| *iterations > 0).ok_or_else(unsupported)?)?;
            return Ok(scheme.decrypt(password, ciphertext).ok().filter(|plaintext| is_sequence(plaintext)));
        }
        SHA1_3DES => 24,
        SHA1_2DES | SHA1_RC2_128 => 16,
        SHA1_RC2_40 => 5,
        _ => return Err(unsupported()),
    };
    let mut parameters = fields.enter(ber::SEQUENCE)?;
    let (salt, iterations) = (parameters.octets()?, parameters.unsigned()?);
    for password in pkcs12_passwords(password) {
        budget.spend(2 * u64::from(iterations))?;
        let derive = |kind, len| {
            derive_key::<Sha1>(&password, &salt, kind, iterations as i32, len).map_err(|_| Malformed)
        };
        let (key, iv) = (derive(Pkcs12KeyType::EncryptionKey, key_len)?, derive(Pkcs12KeyType::Iv, 8)?);
        let plaintext = match oid.as_str() {
            SHA1_3DES => decrypt_cbc(des::TdesEde3::new_from_slice(&key).ok(), &iv, ciphertext),
            SHA1_2DES => decrypt_cbc(des::TdesEde2::new_from_slice(&key).ok(), &iv, ciphertext),
            _ => decrypt_cbc(Some(rc2::Rc2::new_with_eff_key_len(&key, 8 * key_len)), &iv, ciphertext),
        };
        if plaintext.as_deref().is_some_and(is_sequence) {
            return Ok(plaintext);
        }
    }
    Ok(None)
}

fn decrypt_cbc<C: BlockCipherDecrypt>(cipher: Option<C>, iv: &[u8], ciphertext: &[u8]) -> Option<Vec<u8>> {
    cbc::Decryptor::inner_iv_slice_init(cipher?, iv).ok()?.decrypt_padded_vec::<Pkcs7>(ciphertext).ok()
}

/// One wrong password in 256 yields valid padding.
fn is_sequence(plaintext: &[u8]) -> bool {
    let mut reader = Reader::new(plaintext);
    reader.tagged(ber::SEQUENCE).is_ok() && reader.is_empty()
}

//! Java's JKS format: a list of entries, followed by a SHA-1 digest of the password and the entries.

use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use sha1::{Digest as _, Sha1};
use subtle::ConstantTimeEq as _;

use super::encryption::WRONG_KEY_PASSWORD;
use super::{KeyEntry, Passwords, WRONG_STORE_PASSWORD, check_counts, utf16_be};
use crate::security::tls::ber::{self, Malformed, Reader};

pub(super) const MAGIC: [u8; 4] = [0xfe, 0xed, 0xfe, 0xed];
const DIGEST_BYTES: usize = 20;
/// The format hashes this text between the password and the entries.
const DIGEST_SALT: &[u8] = b"Mighty Aphrodite";
const PRIVATE_KEY_ENTRY: usize = 1;
const TRUSTED_CERTIFICATE_ENTRY: usize = 2;

struct Entry<'a> {
    protected_key: Option<&'a [u8]>,
    chain: Vec<CertificateDer<'static>>,
}

pub(super) fn read_keys(content: &[u8], passwords: Passwords<'_>) -> Result<Vec<KeyEntry>, String> {
    let mut keys = Vec::new();
    for entry in entries(content, passwords.store)? {
        let Some(protected) = entry.protected_key else { continue };
        let password = passwords.key.or(passwords.store).ok_or("no password is set")?;
        keys.push(KeyEntry { key: recover_key(protected, password)?, certificates: entry.chain });
        check_counts(0, keys.len())?;
    }
    Ok(keys)
}

pub(super) fn read_trusted(
    content: &[u8],
    password: Option<&str>,
) -> Result<Vec<CertificateDer<'static>>, String> {
    Ok(entries(content, password)?.into_iter().filter_map(|entry| entry.chain.into_iter().next()).collect())
}

/// As in Java, the digest is not checked without a password.
fn entries<'a>(content: &'a [u8], password: Option<&str>) -> Result<Vec<Entry<'a>>, String> {
    let mut input = Input(content);
    input.take(MAGIC.len())?;
    let has_certificate_types = match input.number(4)? {
        1 => false,
        2 => true,
        version => return Err(format!("JKS version {version} is not supported")),
    };
    let (mut entries, mut certificates) = (Vec::new(), 0);
    for _ in 0..input.number(4)? {
        let kind = input.number(4)?;
        let (_alias, _created) = (input.prefixed(2)?, input.take(8)?);
        let (protected_key, chain_len) = match kind {
            PRIVATE_KEY_ENTRY => (Some(input.prefixed(4)?), input.number(4)?),
            TRUSTED_CERTIFICATE_ENTRY => (None, 1),
            _ => return Err(Malformed.into()),
        };
        certificates = chain_len.max(1).saturating_add(certificates);
        check_counts(certificates, 0)?;
        let mut chain = Vec::new();
        for _ in 0..chain_len {
            if has_certificate_types {
                input.prefixed(2)?;
            }
            chain.push(input.prefixed(4)?.to_vec().into());
        }
        entries.push(Entry { protected_key, chain });
    }
    let body = &content[..content.len() - input.0.len()];
    let stored = input.take(DIGEST_BYTES)?;
    if let Some(password) = password {
        let digest = Sha1::new()
            .chain_update(utf16_be(password))
            .chain_update(DIGEST_SALT)
            .chain_update(body)
            .finalize();
        if !bool::from(digest[..].ct_eq(stored)) {
            return Err(WRONG_STORE_PASSWORD.to_owned());
        }
    }
    Ok(entries)
}

/// A protected key is a salt, the key XORed with a chain of SHA-1 digests, and a digest of the password and the key.
fn recover_key(protected: &[u8], password: &str) -> Result<PrivateKeyDer<'static>, String> {
    let mut info = Reader::new(protected).enter(ber::SEQUENCE)?;
    let (_algorithm, data) = (info.any()?, info.octets()?);
    let (salt, rest) = data.split_first_chunk::<DIGEST_BYTES>().ok_or(Malformed)?;
    let (encrypted, check) = rest.split_last_chunk::<DIGEST_BYTES>().ok_or(Malformed)?;
    let keyed = Sha1::new().chain_update(utf16_be(password));
    let (mut key, mut pad) = (encrypted.to_vec(), *salt);
    for block in key.chunks_mut(DIGEST_BYTES) {
        pad = keyed.clone().chain_update(pad).finalize().into();
        block.iter_mut().zip(pad).for_each(|(byte, pad)| *byte ^= pad);
    }
    if !bool::from(keyed.chain_update(&key).finalize()[..].ct_eq(check)) {
        return Err(WRONG_KEY_PASSWORD.to_owned());
    }
    Ok(PrivateKeyDer::Pkcs8(key.into()))
}

struct Input<'a>(&'a [u8]);

impl<'a> Input<'a> {
    fn take(&mut self, len: usize) -> Result<&'a [u8], Malformed> {
        self.0.split_off(..len).ok_or(Malformed)
    }

    /// A big-endian number of `width` bytes.
    fn number(&mut self, width: usize) -> Result<usize, Malformed> {
        Ok(self.take(width)?.iter().fold(0, |number, &digit| number << 8 | usize::from(digit)))
    }

    fn prefixed(&mut self, width: usize) -> Result<&'a [u8], Malformed> {
        let len = self.number(width)?;
        self.take(len)
    }
}

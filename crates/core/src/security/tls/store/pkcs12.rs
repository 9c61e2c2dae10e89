//! PKCS12 (RFC 7292): bags of keys and certificates in containers that may be encrypted, and a MAC over all of them.

use ::pkcs12::kdf::{Pkcs12KeyType, derive_key};
use hmac::{Hmac, KeyInit as _, Mac as _};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::encryption::{self, WorkBudget};
use super::{KeyEntry, Passwords, WRONG_STORE_PASSWORD, check_counts};
use crate::security::tls::ber::{self, Malformed, Reader};

const DATA: &str = "1.2.840.113549.1.7.1";
const ENCRYPTED_DATA: &str = "1.2.840.113549.1.7.6";
const KEY_BAG: &str = "1.2.840.113549.1.12.10.1.1";
const SHROUDED_KEY_BAG: &str = "1.2.840.113549.1.12.10.1.2";
const CERTIFICATE_BAG: &str = "1.2.840.113549.1.12.10.1.3";
const X509_CERTIFICATE: &str = "1.2.840.113549.1.9.22.1";
const LOCAL_KEY_ID: &str = "1.2.840.113549.1.9.21";
/// The attribute with which Java marks a trusted certificate.
const TRUSTED_KEY_USAGE: &str = "2.16.840.1.113894.746875.1.1";

#[derive(Default)]
struct Bags {
    keys: Vec<Bag>,
    certificates: Vec<Bag>,
}

#[derive(Default)]
struct Bag {
    der: Vec<u8>,
    /// Pairs a key with its certificate.
    key_id: Option<Vec<u8>>,
    is_encrypted: bool,
    is_trusted: bool,
}

pub(super) fn read_keys(
    content: &[u8],
    passwords: Passwords<'_>,
    budget: &mut WorkBudget,
) -> Result<Vec<KeyEntry>, String> {
    let Bags { keys, certificates } = read_bags(content, passwords.store, budget)?;
    let password = passwords.key.or(passwords.store).unwrap_or_default();
    let entry = |bag: Bag| {
        let key = if bag.is_encrypted {
            encryption::decrypt_key(&bag.der, password, budget)?
        } else {
            PrivateKeyDer::Pkcs8(bag.der.into())
        };
        let mut candidates: Vec<&Bag> = certificates.iter().collect();
        candidates.sort_by_key(|certificate| certificate.key_id != bag.key_id);
        Ok(KeyEntry { key, certificates: candidates.iter().map(|bag| bag.der.clone().into()).collect() })
    };
    keys.into_iter().map(entry).collect()
}

pub(super) fn read_trusted(
    content: &[u8],
    password: Option<&str>,
    budget: &mut WorkBudget,
) -> Result<Vec<CertificateDer<'static>>, String> {
    let Bags { keys, certificates } = read_bags(content, password, budget)?;
    // OpenSSL does not write Java's attribute. A store without keys can only be meant as a trust store.
    let trusted =
        certificates.into_iter().filter(|bag| keys.is_empty() || bag.is_trusted || bag.key_id.is_some());
    Ok(trusted.map(|bag| bag.der.into()).collect())
}

/// As in Java, the MAC is not checked without a password.
fn read_bags(content: &[u8], password: Option<&str>, budget: &mut WorkBudget) -> Result<Bags, String> {
    let mut file = Reader::new(content).enter(ber::SEQUENCE)?;
    let (version, mut body) = (file.unsigned()?, file.enter(ber::SEQUENCE)?);
    if version != 3 || body.oid()? != DATA {
        return Err("it is not a password-protected PKCS12 file".to_owned());
    }
    let body = body.enter(ber::EXPLICIT_0)?.octets()?;
    if let Some(password) = password
        && !file.is_empty()
    {
        verify_mac(file.enter(ber::SEQUENCE)?, &body, password, budget)?;
    }
    let mut bags = Bags::default();
    let mut containers = Reader::new(&body).enter(ber::SEQUENCE)?;
    while !containers.is_empty() {
        let mut container = containers.enter(ber::SEQUENCE)?;
        let (kind, mut content) = (container.oid()?, container.enter(ber::EXPLICIT_0)?);
        match kind.as_str() {
            DATA => bags.add_all(&content.octets()?)?,
            ENCRYPTED_DATA => {
                let mut data = content.enter(ber::SEQUENCE)?;
                let (_version, mut info) = (data.any()?, data.enter(ber::SEQUENCE)?);
                let (_kind, algorithm, ciphertext) = (info.any()?, info.any()?, info.octets()?);
                let plaintext =
                    encryption::decrypt(algorithm, &ciphertext, password.unwrap_or_default(), budget)?;
                let why = password
                    .map_or("it is encrypted, and no store password is set", |_| WRONG_STORE_PASSWORD);
                bags.add_all(&plaintext.ok_or(why)?)?;
            }
            _ => return Err(format!("the PKCS12 content type {kind} is not supported")),
        }
    }
    Ok(bags)
}

impl Bags {
    fn add_all(&mut self, der: &[u8]) -> Result<(), String> {
        let mut bags = Reader::new(der).enter(ber::SEQUENCE)?;
        while !bags.is_empty() {
            self.add(bags.enter(ber::SEQUENCE)?)?;
            check_counts(self.certificates.len(), self.keys.len())?;
        }
        Ok(())
    }

    fn add(&mut self, mut fields: Reader<'_>) -> Result<(), Malformed> {
        let (kind, mut value) = (fields.oid()?, fields.enter(ber::EXPLICIT_0)?);
        let mut bag = Bag { is_encrypted: kind == SHROUDED_KEY_BAG, ..Bag::default() };
        let mut attributes = if fields.is_empty() { fields } else { fields.enter(ber::SET)? };
        while !attributes.is_empty() {
            let mut attribute = attributes.enter(ber::SEQUENCE)?;
            match attribute.oid()?.as_str() {
                LOCAL_KEY_ID => bag.key_id = Some(attribute.enter(ber::SET)?.octets()?.into_owned()),
                TRUSTED_KEY_USAGE => bag.is_trusted = true,
                _ => {}
            }
        }
        match kind.as_str() {
            KEY_BAG | SHROUDED_KEY_BAG => self.keys.push(Bag { der: value.any()?.encoding.to_vec(), ..bag }),
            CERTIFICATE_BAG => {
                let mut certificate = value.enter(ber::SEQUENCE)?;
                if certificate.oid()? == X509_CERTIFICATE {
                    let der = certificate.enter(ber::EXPLICIT_0)?.octets()?.into_owned();
                    self.certificates.push(Bag { der, ..bag });
                }
            }
            _ => {}
        }
        Ok(())
    }
}

fn verify_mac(
    mut fields: Reader<'_>,
    body: &[u8],
    password: &str,
    budget: &mut WorkBudget,
) -> Result<(), String> {
    let mut digest = fields.enter(ber::SEQUENCE)?;
    let (algorithm, expected, salt) =
        (digest.enter(ber::SEQUENCE)?.oid()?, digest.octets()?, fields.octets()?);
    let iterations = if fields.is_empty() { 1 } else { fields.unsigned()? };
    for password in encryption::pkcs12_passwords(password) {
        budget.spend(iterations.into())?;
        macro_rules! is_valid {
            ($hash:ty) => {{
                let len = <$hash as sha2::Digest>::output_size();
                let key = derive_key::<$hash>(&password, &salt, Pkcs12KeyType::Mac, iterations as i32, len);
                let mac =
                    Hmac::<$hash>::new_from_slice(&key.map_err(|_| Malformed)?).map_err(|_| Malformed)?;
                mac.chain_update(body).verify_slice(&expected).is_ok()
            }};
        }
        let is_valid = match algorithm.as_str() {
            "1.3.14.3.2.26" => is_valid!(sha1::Sha1),
            "2.16.840.1.101.3.4.2.1" => is_valid!(sha2::Sha256),
            "2.16.840.1.101.3.4.2.2" => is_valid!(sha2::Sha384),
            "2.16.840.1.101.3.4.2.3" => is_valid!(sha2::Sha512),
            "2.16.840.1.101.3.4.2.4" => is_valid!(sha2::Sha224),
            _ => {
                return Err(format!(
                    "the MAC algorithm {algorithm} is not supported. Export the store with -macalg sha256"
                ));
            }
        };
        if is_valid {
            return Ok(());
        }
    }
    Err(WRONG_STORE_PASSWORD.to_owned())
}

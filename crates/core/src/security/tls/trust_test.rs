//! Compares verdicts with those of Java, which `tests/fixtures/tls/generate_chains.py` has recorded.

use std::collections::BTreeMap;
use std::time::Duration;

use rustls::pki_types::pem::PemObject as _;

use super::*;
use crate::security::tls::failure;

/// Java accepts these chains. `docs/reference/tls.md` lists the differences.
const REJECTED_UNLIKE_JAVA: [&str; 10] = [
    "version 1 issuer with the subject of its root",
    "512-bit PSS issuer",
    "trusted version 1 issuer",
    "issuer with malformed extension",
    "DNS name outside a root",
    "SHA-1 issuer",
    "SHA-1 with PSS",
    "SHA-3",
    "1024-bit root",
    "Ed448 root",
];
const ACCEPTED_UNLIKE_JAVA: [&str; 1] = ["renewed root"];

type Case = BTreeMap<String, String>;

fn cases() -> BTreeMap<String, Case> {
    serde_json::from_str(include_str!("../../../../../tests/fixtures/tls/chains.json")).unwrap()
}

fn certificates(pem: &str) -> Vec<CertificateDer<'static>> {
    CertificateDer::pem_slice_iter(pem.as_bytes()).map(Result::unwrap).collect()
}

fn verify(
    case: &Case,
    chain: &[CertificateDer<'_>],
    purpose: Purpose,
    host: Option<&str>,
) -> Result<(), String> {
    let trust = Trust::new(certificates(&case["trust"])).unwrap();
    let host = host.map(|host| ServerName::try_from(host).unwrap());
    let now = UnixTime::since_unix_epoch(Duration::from_secs(1_800_000_000));
    trust.verify(&chain[0], &chain[1..], purpose, host.as_ref(), now).map_err(|e| failure::explain(&e.into()))
}

#[test]
fn chains_get_javas_verdict_and_the_true_reason() {
    let mut wrong = Vec::new();
    for (name, case) in cases() {
        for (role, purpose) in [("client", Purpose::Client), ("server", Purpose::Server)] {
            let is_accepted = match case["java"].contains(role) {
                true => !REJECTED_UNLIKE_JAVA.contains(&name.as_str()),
                false => ACCEPTED_UNLIKE_JAVA.contains(&name.as_str()),
            };
            match verify(&case, &certificates(&case["chain"]), purpose, None) {
                Ok(()) if is_accepted => {}
                Err(why) if !is_accepted && why.contains(&case["reason"]) => {}
                outcome => wrong.push(format!("{name} as {role}: {outcome:?}")),
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn a_constrained_ca_vouches_only_for_its_own_hosts() {
    let cases = cases();
    for (name, host, is_accepted) in [
        ("common name a.team.test", "a.team.test", true),
        ("common name a.team.test", "b.team.test", false),
        ("common name 10.1.2.3", "10.1.2.3", false),
        ("common name *.other.test", "a.other.test", false),
        ("common name outside a root", "a.other.test", false),
    ] {
        let outcome = verify(&cases[name], &certificates(&cases[name]["chain"]), Purpose::Server, Some(host));
        assert_eq!(outcome.is_ok(), is_accepted, "{name} for {host}: {outcome:?}");
    }
}

/// These chains are valid only without their hints, which the signature must still cover.
#[test]
fn a_change_to_any_byte_of_a_certificate_is_rejected() {
    let cases = cases();
    for name in ["version 1 with the subject of its root", "renewed root"] {
        let leaf = certificates(&cases[name]["chain"]).remove(0);
        for at in 0..leaf.len() {
            let mut changed = leaf.to_vec();
            changed[at] ^= 4;
            assert!(
                verify(&cases[name], &[changed.into()], Purpose::Client, None).is_err(),
                "{name}: byte {at}"
            );
        }
    }
}

#[test]
fn the_length_of_a_chain_is_limited() {
    let case = &cases()["version 1"];
    let chain = certificates(&(case["chain"].clone() + &case["trust"].repeat(CHAIN_MAX)));
    assert_eq!(verify(case, &chain[..CHAIN_MAX], Purpose::Client, None), Ok(()));
    assert!(verify(case, &chain, Purpose::Client, None).unwrap_err().contains("11 certificates"));
}

#[test]
fn a_cross_signed_ca_is_followed_to_the_trusted_root_in_any_order() {
    use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};

    let [trusted, foreign, ca, old_ca, client] = ["trusted", "foreign", "ca", "ca", "client"].map(|name| {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = if name == "client" { IsCa::NoCa } else { IsCa::Ca(BasicConstraints::Unconstrained) };
        params.use_authority_key_identifier_extension = true;
        (params, KeyPair::generate().unwrap())
    });
    let [root, foreign_root, good, dead_end, leaf, old_key] = [
        (&trusted, &trusted),
        (&foreign, &foreign),
        (&ca, &trusted),
        (&ca, &foreign),
        (&client, &ca),
        (&old_ca, &trusted),
    ]
    .map(|((params, key), issuer)| {
        params.signed_by(key, &Issuer::from_params(&issuer.0, &issuer.1)).unwrap().pem()
    });
    let case = Case::from([("trust".to_owned(), root.clone())]);
    for (rest, is_accepted) in [
        (format!("{good}{dead_end}"), true),
        (format!("{dead_end}{good}"), true),
        (format!("{old_key}{dead_end}{good}"), true),
        (format!("{dead_end}{foreign_root}{good}"), true),
        (format!("{dead_end}{dead_end}{foreign_root}{root}"), false),
    ] {
        let outcome = verify(&case, &certificates(&format!("{leaf}{rest}")), Purpose::Client, None);
        assert_eq!(outcome.is_ok(), is_accepted, "{outcome:?}");
    }
}

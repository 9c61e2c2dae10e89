//! Finds the certificates that a listener depends on and that expire soon or are not valid.

use std::collections::BTreeMap;

use super::certificate::{Certificate, date};

const WARNING_SECONDS: i64 = 14 * 24 * 3600;

/// A certificate that expires within 14 days, has expired, or is a leaf that is not valid yet.
#[derive(Debug, PartialEq, Eq)]
pub struct ExpiringCertificate {
    pub subject: String,
    pub date: String,
    pub has_expired: bool,
    /// The start of the validity, if that is in the future.
    pub valid_from: Option<String>,
    /// No entry of the key store is valid now. An expired CA proves no outage: peers may trust another path.
    pub breaks_handshakes: bool,
}

/// `chains` are the entries of the key store, each with its leaf first. A trusted CA counts only if it has issued one of their
/// certificates. Of several certificates of one CA, the one that lasts longest counts.
pub(super) fn expiring(chains: &[Vec<&[u8]>], trusted: &[&[u8]], now: i64) -> Vec<ExpiringCertificate> {
    let chains: Vec<Vec<Certificate<'_>>> = chains.iter().map(|chain| parsed(chain)).collect();
    let leaves = || chains.iter().filter_map(|chain| chain.first());
    let is_issuer = |ca: &Certificate<'_>| {
        chains.iter().flatten().any(|it| !it.is_self_issued() && it.issuer_der() == ca.subject_der())
    };
    let trusted = parsed(trusted);
    let mut authorities = BTreeMap::<&[u8], &Certificate<'_>>::new();
    for ca in chains.iter().flat_map(|chain| chain.iter().skip(1)).chain(&trusted).filter(|it| is_issuer(it))
    {
        let longest = authorities.entry(ca.subject_der()).or_insert(ca);
        if ca.expiry() > longest.expiry() {
            *longest = ca;
        }
    }
    let are_all_invalid = leaves().all(|leaf| leaf.expiry() < now || now < leaf.valid_from());
    // The CA that lasts longest may be a renewal that was installed ahead of time, so only a leaf counts as not valid yet.
    let in_use = leaves()
        .map(|it| (it, now < it.valid_from(), are_all_invalid))
        .chain(authorities.into_values().map(|it| (it, false, false)));
    let soon = in_use.filter(|(it, is_early, _)| *is_early || it.expiry() - now <= WARNING_SECONDS);
    soon.map(|(it, is_early, breaks_handshakes)| ExpiringCertificate {
        subject: it.label(),
        date: date(it.expiry().try_into().unwrap_or(0)),
        has_expired: it.expiry() < now,
        valid_from: is_early.then(|| date(it.valid_from().try_into().unwrap_or(0))),
        breaks_handshakes,
    })
    .collect()
}

fn parsed<'a>(encoded: &[&'a [u8]]) -> Vec<Certificate<'a>> {
    encoded.iter().filter_map(|der| Certificate::parse(der).ok()).collect()
}

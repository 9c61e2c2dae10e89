//! Finds the certificates that a listener depends on and that expire soon.

use std::collections::BTreeMap;

use super::certificate::{Certificate, date};

const WARNING_SECONDS: i64 = 14 * 24 * 3600;

/// A certificate that expires within 14 days, or has expired.
#[derive(Debug, PartialEq, Eq)]
pub struct ExpiringCertificate {
    pub subject: String,
    pub date: String,
    pub has_expired: bool,
    /// Every entry of the key store has expired. An expired CA proves no outage: peers may trust another path.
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
    let are_all_expired = leaves().all(|leaf| leaf.expiry() < now);
    let in_use =
        leaves().map(|it| (it, are_all_expired)).chain(authorities.into_values().map(|it| (it, false)));
    let soon = in_use.filter(|(it, _)| it.expiry() - now <= WARNING_SECONDS);
    soon.map(|(it, breaks_handshakes)| ExpiringCertificate {
        subject: it.label(),
        date: date(it.expiry().try_into().unwrap_or(0)),
        has_expired: it.expiry() < now,
        breaks_handshakes,
    })
    .collect()
}

fn parsed<'a>(encoded: &[&'a [u8]]) -> Vec<Certificate<'a>> {
    encoded.iter().filter_map(|der| Certificate::parse(der).ok()).collect()
}

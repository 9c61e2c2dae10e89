//! Limits password guessing.
//!
//! The strict limit is for one account at one address. A limit by account alone would let any client lock that account out, and a strict
//! limit by address would let one user lock out the others behind a proxy. A wider limit by address stops a client that tries many
//! accounts. It does not apply to the accounts that have logged in from that address.
//!
//! Repeating a wrong password is no new guess, and uses no attempt. An instance that still has a replaced password would otherwise take
//! every attempt, and lock out the instances at its address that have the new one.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

use sha2::{Digest as _, Sha256};
use tokio::time::Instant;

/// After its burst, an account has one attempt in this time.
pub(super) const ATTEMPT_INTERVAL: Duration = Duration::from_secs(6);
const ACCOUNT_BURST: u32 = 10;
/// An address recovers faster than one account can fail.
const ADDRESS_INTERVAL: Duration = Duration::from_secs(2);
const ADDRESS_BURST: u32 = 25;
/// How long a wrong password is remembered. Its next use costs one attempt again.
const FAILURE_MEMORY: Duration = Duration::from_secs(600);
/// The entries of each table.
const ENTRIES_MAX: usize = 4096;

/// An account at an address. Its size does not depend on the client's input.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LoginSource {
    network: IpAddr,
    account: [u8; 32],
}

impl LoginSource {
    pub(super) fn new(address: IpAddr, account: &str) -> LoginSource {
        let network = match address.to_canonical() {
            // One IPv6 host usually has a whole /64.
            IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & (u128::MAX << 64)).into(),
            address => address,
        };
        LoginSource { network, account: Sha256::digest(account).into() }
    }
}

/// Identifies a password and what it is checked against, so it changes when the account gets a new password.
pub(super) type Fingerprint = [u8; 32];

/// An attempt that counts as failed unless it is refunded.
pub(super) struct Attempt {
    source: LoginSource,
    is_charged_to_address: bool,
}

pub(super) struct LoginLimit {
    accounts: Buckets<LoginSource>,
    addresses: Buckets<IpAddr>,
    last_logins: BTreeMap<LoginSource, Instant>,
    /// When each wrong password was checked.
    failures: BTreeMap<(LoginSource, Fingerprint), Instant>,
    /// Tells a client that repeats a wrong password to back off. It limits no other password.
    repeats: Buckets<LoginSource>,
}

impl LoginLimit {
    pub(super) fn new() -> LoginLimit {
        LoginLimit {
            accounts: Buckets { burst: ACCOUNT_BURST, interval: ATTEMPT_INTERVAL, full_at: BTreeMap::new() },
            addresses: Buckets { burst: ADDRESS_BURST, interval: ADDRESS_INTERVAL, full_at: BTreeMap::new() },
            last_logins: BTreeMap::new(),
            failures: BTreeMap::new(),
            repeats: Buckets {
                burst: ACCOUNT_BURST - 1,
                interval: ATTEMPT_INTERVAL,
                full_at: BTreeMap::new(),
            },
        }
    }

    /// Uses up an attempt, if there is one. This precedes the check, so that parallel requests gain nothing.
    pub(super) fn take_attempt(&mut self, source: LoginSource) -> Option<Attempt> {
        let account_full_at = self.accounts.after_attempt(&source)?;
        let is_charged_to_address = !self.last_logins.contains_key(&source);
        if is_charged_to_address {
            let full_at = self.addresses.after_attempt(&source.network)?;
            insert_bounded(&mut self.addresses.full_at, source.network, full_at);
        }
        insert_bounded(&mut self.accounts.full_at, source, account_full_at);
        Some(Attempt { source, is_charged_to_address })
    }

    pub(super) fn record_failure(&mut self, source: LoginSource, password: Fingerprint) {
        insert_bounded(&mut self.failures, (source, password), Instant::now());
    }

    pub(super) fn has_failed(&self, source: LoginSource, password: Fingerprint) -> bool {
        self.failures.get(&(source, password)).is_some_and(|at| at.elapsed() < FAILURE_MEMORY)
    }

    /// Counts a password that [has failed](LoginLimit::has_failed) before, and returns whether the client is limited. It is whenever a
    /// new guess would be: a different response would let a client search for the old password without any limit.
    pub(super) fn count_repeat(&mut self, source: LoginSource) -> bool {
        let Some(full_at) = self.repeats.after_attempt(&source) else { return true };
        insert_bounded(&mut self.repeats.full_at, source, full_at);
        self.accounts.after_attempt(&source).is_none()
            || (!self.last_logins.contains_key(&source)
                && self.addresses.after_attempt(&source.network).is_none())
    }

    /// Returns the attempt of a successful login. Earlier failures still count, or a valid login would reset the limit.
    pub(super) fn refund(&mut self, attempt: &Attempt) {
        self.accounts.refund(&attempt.source);
        if attempt.is_charged_to_address {
            self.addresses.refund(&attempt.source.network);
        }
        insert_bounded(&mut self.last_logins, attempt.source, Instant::now());
    }
}

/// A token bucket for each key, stored as the time at which it is full again.
struct Buckets<K> {
    burst: u32,
    interval: Duration,
    full_at: BTreeMap<K, Instant>,
}

impl<K: Ord> Buckets<K> {
    /// When the bucket would be full after one more attempt. `None` if it is empty.
    fn after_attempt(&self, key: &K) -> Option<Instant> {
        let now = Instant::now();
        let full_at = self.full_at.get(key).map_or(now, |at| now.max(*at)) + self.interval;
        (full_at <= now + self.interval * self.burst).then_some(full_at)
    }

    fn refund(&mut self, key: &K) {
        if let Some(at) = self.full_at.get_mut(key) {
            *at = at.checked_sub(self.interval).unwrap_or(*at);
        }
    }
}

/// Evicts the entry with the earliest time if the table is full: the fullest bucket, or the oldest login.
fn insert_bounded<K: Ord + Copy>(table: &mut BTreeMap<K, Instant>, key: K, at: Instant) {
    if table.len() >= ENTRIES_MAX
        && !table.contains_key(&key)
        && let Some(earliest) = table.iter().min_by_key(|(_, at)| **at).map(|(key, _)| *key)
    {
        table.remove(&earliest);
    }
    table.insert(key, at);
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    fn attempt(limit: &mut LoginLimit, address: &str, account: &str) -> Option<Attempt> {
        limit.take_attempt(LoginSource::new(address.parse().unwrap(), account))
    }

    #[tokio::test(start_paused = true)]
    async fn failures_limit_one_account_in_one_network_until_time_passes() {
        let limit = &mut LoginLimit::new();
        for _ in 0..ACCOUNT_BURST {
            let successful = attempt(limit, "fd00::1", "alice").unwrap();
            limit.refund(&successful);
            assert!(attempt(limit, "fd00::1", "alice").is_some());
        }
        assert!((0..100).all(|_| attempt(limit, "fd00::2", "alice").is_none()));
        assert!(attempt(limit, "fd00:1::1", "alice").is_some() && attempt(limit, "fd00::1", "bob").is_some());
        tokio::time::advance(ATTEMPT_INTERVAL).await;
        assert_eq!([(); 2].map(|()| attempt(limit, "fd00::1", "alice").is_some()), [true, false]);
    }

    #[tokio::test(start_paused = true)]
    async fn trying_many_accounts_is_limited_and_spares_those_that_have_logged_in() {
        let limit = &mut LoginLimit::new();
        let successful = attempt(limit, "10.0.0.1", "alice").unwrap();
        limit.refund(&successful);
        let checked = (0..100).filter_map(|user| attempt(limit, "10.0.0.1", &user.to_string())).count();
        assert_eq!(checked, ADDRESS_BURST as usize);
        assert!(attempt(limit, "10.0.0.1", "alice").is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn a_repeated_password_uses_no_attempt_and_is_limited_whenever_a_guess_is() {
        let limit = &mut LoginLimit::new();
        let [stale, guessed, elsewhere] =
            ["10.0.0.1", "10.0.0.2", "10.0.0.3"].map(|it| LoginSource::new(it.parse().unwrap(), "alice"));
        for source in [stale, guessed] {
            assert!(limit.take_attempt(source).is_some());
            limit.record_failure(source, [1; 32]);
        }
        assert!(limit.has_failed(stale, [1; 32]));
        assert!(!limit.has_failed(stale, [2; 32]) && !limit.has_failed(elsewhere, [1; 32]));
        assert_eq!((0..100).filter(|_| !limit.count_repeat(stale)).count(), ACCOUNT_BURST as usize - 1);
        assert_eq!((0..100).filter_map(|_| limit.take_attempt(stale)).count(), ACCOUNT_BURST as usize - 1);

        while limit.take_attempt(guessed).is_some() {}
        assert!(limit.count_repeat(guessed));
        tokio::time::advance(FAILURE_MEMORY).await;
        assert!(!limit.has_failed(stale, [1; 32]));
    }

    #[tokio::test(start_paused = true)]
    async fn the_tables_are_bounded_and_keep_the_limited_accounts() {
        let limit = &mut LoginLimit::new();
        while attempt(limit, "10.0.0.1", "alice").is_some() {}
        for bits in 0..ENTRIES_MAX as u32 + 10 {
            let successful = attempt(limit, &Ipv4Addr::from_bits(bits).to_string(), "bob").unwrap();
            limit.refund(&successful);
        }
        let sizes = [limit.accounts.full_at.len(), limit.addresses.full_at.len(), limit.last_logins.len()];
        assert_eq!(sizes, [ENTRIES_MAX; 3]);
        assert!(attempt(limit, "10.0.0.1", "alice").is_none());
    }
}

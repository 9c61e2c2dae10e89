//! Limits password guessing: by address, and for the whole node. A limit by user would let anyone lock that user out.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use crate::http::access::LOGINS_MAX;

/// The failed logins that an address may have in a row.
const BURST: u32 = 10;
/// After that, it has one attempt in this time.
pub(super) const ATTEMPT_INTERVAL: Duration = Duration::from_secs(6);
const ADDRESSES_MAX: usize = 4096;

pub(super) struct LoginLimit {
    /// The checks in progress on the node.
    pub(super) checks: Semaphore,
    /// When each address has all of its attempts again.
    recovers_at: Mutex<BTreeMap<IpAddr, Instant>>,
}

impl Default for LoginLimit {
    fn default() -> LoginLimit {
        LoginLimit { checks: Semaphore::new(LOGINS_MAX), recovers_at: Mutex::default() }
    }
}

impl LoginLimit {
    /// Uses up an attempt, if there is one. This precedes the check, so that parallel requests gain nothing.
    pub(super) fn take_attempt(&self, address: IpAddr) -> bool {
        let (mut addresses, now, key) = (self.recovers_at.lock(), Instant::now(), network_of(address));
        addresses.retain(|_, at| now < *at);
        let recovers_at = addresses.get(&key).copied().unwrap_or(now) + ATTEMPT_INTERVAL;
        if recovers_at > now + ATTEMPT_INTERVAL * BURST {
            return false;
        }
        addresses.insert(key, recovers_at);
        if addresses.len() > ADDRESSES_MAX
            && let Some(least_suspect) = addresses.iter().min_by_key(|(_, at)| **at).map(|(key, _)| *key)
        {
            addresses.remove(&least_suspect);
        }
        true
    }

    /// Returns the attempt of a successful login. Earlier failures still count, or a valid account would reset the limit.
    pub(super) fn refund(&self, address: IpAddr) {
        if let Some(at) = self.recovers_at.lock().get_mut(&network_of(address)) {
            *at = at.checked_sub(ATTEMPT_INTERVAL).unwrap_or(*at);
        }
    }
}

/// One IPv6 host usually has a whole /64.
fn network_of(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & (u128::MAX << 64)).into(),
        address => address,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn failures_use_up_the_attempts_of_one_network_until_time_passes() {
        let limit = LoginLimit::default();
        let [first, sibling, other] =
            ["fd00::1", "fd00::2", "fd00:1::1"].map(|it| it.parse::<IpAddr>().unwrap());
        for _ in 0..BURST {
            assert!(limit.take_attempt(first));
            limit.refund(first);
            assert!(limit.take_attempt(first));
        }
        assert!(!limit.take_attempt(sibling) && limit.take_attempt(other));
        tokio::time::advance(ATTEMPT_INTERVAL).await;
        assert!(limit.take_attempt(first) && !limit.take_attempt(first));
    }
}

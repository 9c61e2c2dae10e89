//! The groups in which a principal that may change the whole registry is active. Only such a group counts as an outside registry.
//!
//! A coordinator stores no principals, so this is rebuilt from heartbeats after a failover.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Confluent's rebalance timeout, during which a member sends no heartbeat.
const LIFETIME: Duration = Duration::from_secs(300);
/// The lifetime after a tenant has tried to join. It is Confluent's session timeout, which covers three heartbeats.
const CONTESTED_LIFETIME: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(crate) struct TrustedGroups(Mutex<Entries>);

#[derive(Default)]
struct Entries {
    /// With the lifetime of the trust.
    last_seen: BTreeMap<Arc<str>, (Instant, Duration)>,
    /// Expired entries are removed at this length.
    prune_at: usize,
}

impl TrustedGroups {
    pub(crate) fn trust(&self, group: &str) {
        let (mut entries, now) = (self.0.lock(), Instant::now());
        if let Some(last_seen) = entries.last_seen.get_mut(group) {
            *last_seen = (now, LIFETIME);
            return;
        }
        if entries.last_seen.len() >= entries.prune_at {
            entries.last_seen.retain(|_, (at, lifetime)| now - *at < *lifetime);
            entries.prune_at = 2 * entries.last_seen.len();
        }
        entries.last_seen.insert(group.into(), (now, LIFETIME));
    }

    /// Keeps a tenant from inheriting the trust in an earlier member of its group. Ending the trust at once would let a
    /// tenant hide an active registry between two heartbeats, and both registries would give out the same ids.
    pub(crate) fn distrust(&self, group: &str) {
        if let Some((_, lifetime)) = self.0.lock().last_seen.get_mut(group) {
            *lifetime = CONTESTED_LIFETIME;
        }
    }

    pub(super) fn contains(&self, group: &str) -> bool {
        self.0.lock().last_seen.get(group).is_some_and(|(at, lifetime)| at.elapsed() < *lifetime)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn trust_ends_without_heartbeats_or_when_a_tenant_joins() {
        let (groups, names) = (TrustedGroups::default(), ["idle", "active", "joined"]);
        names.iter().for_each(|it| groups.trust(it));
        tokio::time::advance(LIFETIME / 2).await;
        names[1..].iter().for_each(|it| groups.trust(it));
        groups.distrust("joined");
        tokio::time::advance(LIFETIME / 2).await;
        assert_eq!(names.map(|it| groups.contains(it)), [false, true, false]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_tenant_cannot_hide_a_registry_that_sends_heartbeats() {
        let groups = TrustedGroups::default();
        groups.trust("registry");
        groups.distrust("registry");
        tokio::time::advance(CONTESTED_LIFETIME / 2).await;
        assert!(groups.contains("registry"));
        tokio::time::advance(CONTESTED_LIFETIME / 2).await;
        assert!(!groups.contains("registry"));
    }
}

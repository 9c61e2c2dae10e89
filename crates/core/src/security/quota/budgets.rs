//! The usage of many clients, in bounded memory.
//!
//! Clients choose their ids and addresses, so a budget is keyed by a salted hash of fixed size and the number of budgets is limited.
//! Each shard keeps two generations. A budget that is used moves to the current one, and the previous one is dropped when the
//! current one is full or an hour old. So the least recently used budgets go first, and no task has to scan for them.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::rate::Windows;

const SHARDS: usize = 16;
/// The most budgets of one [`Budgets`].
pub(super) const BUDGETS_MAX: usize = 32_768;
const GENERATION_BUDGETS_MAX: usize = BUDGETS_MAX / SHARDS / 2;
/// A budget is kept for at least this long after its last use, unless newer ones evict it.
const IDLE_EXPIRY: Duration = Duration::from_secs(3600);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct BudgetKey(u64);

impl BudgetKey {
    /// The secret `salt` keeps a client from choosing an id that shares the budget of another user.
    pub(super) fn new(salt: u128, owner: impl Hash) -> BudgetKey {
        let mut hasher = DefaultHasher::new();
        (salt, owner).hash(&mut hasher);
        BudgetKey(hasher.finish())
    }
}

#[derive(Default)]
struct Shard<T> {
    current: BTreeMap<BudgetKey, T>,
    previous: BTreeMap<BudgetKey, T>,
    current_since: Option<Instant>,
}

#[derive(Default)]
pub(super) struct Budgets<T> {
    shards: [Mutex<Shard<T>>; SHARDS],
}

impl<T: Default> Budgets<T> {
    /// Calls `update` with the budget of `key`, which is created if necessary, and with the time. The time is read under the lock,
    /// so it never goes backwards for one budget.
    pub(super) fn with<R>(
        &self,
        key: BudgetKey,
        windows: Windows,
        update: impl FnOnce(&mut T, Instant) -> R,
    ) -> R {
        let shard = &mut *self.shards[key.0 as usize % SHARDS].lock();
        let now = Instant::now();
        let (age, expiry) = (now - *shard.current_since.get_or_insert(now), IDLE_EXPIRY.max(windows.span()));
        if age >= expiry.saturating_mul(2) {
            // Nothing was used after the first expiry, or that use would have begun a generation.
            shard.current.clear();
        }
        if age < expiry
            && let Some(budget) = shard.current.get_mut(&key)
        {
            return update(budget, now);
        }
        let kept = shard.current.remove(&key).or_else(|| shard.previous.remove(&key));
        let kept = kept.filter(|_| age < expiry.saturating_mul(2));
        if age >= expiry || shard.current.len() >= GENERATION_BUDGETS_MAX {
            shard.previous = std::mem::take(&mut shard.current);
            shard.current_since = Some(now);
        }
        update(shard.current.entry(key).or_insert(kept.unwrap_or_default()), now)
    }

    /// Frees the budgets of shards that are no longer used, which no use would rotate.
    pub(super) fn expire(&self, windows: Windows) {
        let expiry = IDLE_EXPIRY.max(windows.span());
        for shard in &self.shards {
            let mut shard = shard.lock();
            if shard.current_since.is_some_and(|since| since.elapsed() >= expiry.saturating_mul(2)) {
                *shard = Shard::default();
            }
        }
    }

    pub(super) fn for_each(&self, mut visit: impl FnMut(&T)) {
        for shard in &self.shards {
            let shard = shard.lock();
            shard.current.values().chain(shard.previous.values()).for_each(&mut visit);
        }
    }

    pub(super) fn clear(&self) {
        for shard in &self.shards {
            *shard.lock() = Shard::default();
        }
    }

    #[cfg(test)]
    pub(super) fn len(&self) -> usize {
        self.shards.iter().map(|shard| shard.lock()).map(|it| it.current.len() + it.previous.len()).sum()
    }
}

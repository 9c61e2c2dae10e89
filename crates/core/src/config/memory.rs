//! Divides a node's memory limit among its buffers and caches. Pure.
//!
//! A part of the limit is reserved for what has no budget. The rest is shared by weight, up to a maximum for each budget. A budget that
//! has a setting uses the setting's value if there is one, and the others do not shrink for it.

use std::fmt;

use super::Layers;

const MIB: u64 = 1 << 20;
/// For the program, the metadata and decompression. A quarter of the limit is reserved too, for partitions, groups, connections, the
/// kernel's socket buffers and the allocator's free lists.
const RESERVED_BYTES: u64 = 48 * MIB;
/// A follower has a fetch in flight for each leader and fetcher. The budget assumes this many.
const FOLLOWER_FETCHES: u64 = 4;
/// From this limit on, the kernel sizes the socket buffers of clients.
const AUTOTUNED_FROM_BYTES: u64 = 2048 * MIB;

/// A use of memory that has a limit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Budget {
    /// Requests, while they arrive and until they are processed.
    Requests,
    /// Requests of the unauthenticated connections of one listener.
    Logins,
    /// Requests that are expensive to decode or to describe, and their responses.
    LargeRequests,
    /// Records that are copied into fetch responses which wait for their sockets.
    FetchResponses,
    /// The response to one fetch of a follower.
    FollowerFetch,
    /// Recent large appends, and the journals' buffers.
    LogTails,
    /// The log cleaner's offset maps.
    Cleaner,
    /// Downloaded records and indexes.
    RemoteCache,
    /// Remote reads, until their responses are written.
    RemoteReads,
    /// Fetch responses of mirror sources.
    MirrorFetches,
    /// Batches that wait to be forwarded to the source of one mirror.
    MirrorForwarding,
    /// Parsed schemas.
    SchemaCache,
}

struct Rule {
    budget: Budget,
    /// The setting, or a description where there is none.
    name: &'static str,
    has_setting: bool,
    weight: u64,
    bytes_max: u64,
}

const fn setting(budget: Budget, name: &'static str, weight: u64, mib_max: u64) -> Rule {
    Rule { budget, name, has_setting: true, weight, bytes_max: mib_max * MIB }
}

const fn internal(budget: Budget, name: &'static str, weight: u64, mib_max: u64) -> Rule {
    Rule { has_setting: false, ..setting(budget, name, weight, mib_max) }
}

/// In the order of [`Budget`].
const RULES: [Rule; 12] = [
    setting(Budget::Requests, "queued.max.request.bytes", 12, 1024),
    internal(Budget::Logins, "logins", 1, 32),
    internal(Budget::LargeRequests, "large requests", 4, 128),
    internal(Budget::FetchResponses, "fetch responses", 1, 64),
    setting(Budget::FollowerFetch, "replica.fetch.response.max.bytes", 4, 10),
    setting(Budget::LogTails, "log.tail.bytes", 8, 256),
    setting(Budget::Cleaner, "log.cleaner.dedupe.buffer.size", 4, 128),
    setting(Budget::RemoteCache, "remote.storage.cache.bytes", 4, 256),
    internal(Budget::RemoteReads, "remote reads", 2, 32),
    internal(Budget::MirrorFetches, "mirror fetches", 4, 256),
    internal(Budget::MirrorForwarding, "mirror forwarding", 1, 64),
    internal(Budget::SchemaCache, "schema cache", 1, 64),
];

impl Budget {
    /// How many of this budget a node can use at a time.
    fn instances(self) -> u64 {
        if self == Budget::FollowerFetch { FOLLOWER_FETCHES } else { 1 }
    }
}

/// The memory budgets of a node. See [`Layers::memory_budgets`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MemoryBudgets {
    limit: Option<u64>,
    /// `u64::MAX` where a setting turns the limit off.
    bytes: [u64; RULES.len()],
    is_set: [bool; RULES.len()],
    is_tiered: bool,
    request_bytes_max: u64,
}

impl MemoryBudgets {
    /// `detected_limit` applies unless `memory.limit.bytes` is set. Without any limit, each budget has its maximum.
    pub(super) fn new(layers: &Layers, detected_limit: Option<u64>) -> MemoryBudgets {
        let explicit = |key: &str| layers.lookup(key).map(|_| layers.number(key));
        let configured_limit = u64::try_from(layers.number("memory.limit.bytes")).ok();
        let limit = configured_limit.filter(|it| *it > 0).or(detected_limit);
        let shared = limit.map_or(u64::MAX, |it| (it - it / 4).saturating_sub(RESERVED_BYTES).max(it / 4));
        let part = shared / RULES.iter().map(|rule| rule.weight).sum::<u64>();
        let settings = RULES.each_ref().map(|rule| {
            match (rule.budget, rule.has_setting.then(|| explicit(rule.name)).flatten()?) {
                (Budget::Requests, ..=0) => Some(u64::MAX),
                (_, bytes) => u64::try_from(bytes).ok(),
            }
        });
        let derived = |rule: &Rule| (part * rule.weight / rule.budget.instances()).clamp(MIB, rule.bytes_max);
        let request_bytes_max = layers.number("socket.request.max.bytes").unsigned_abs();
        MemoryBudgets {
            limit,
            bytes: std::array::from_fn(|at| settings[at].unwrap_or_else(|| derived(&RULES[at]))),
            is_set: settings.map(|it| it.is_some()),
            is_tiered: layers.boolean("remote.log.storage.system.enable"),
            request_bytes_max: match (explicit("socket.request.max.bytes"), limit) {
                (None, Some(limit)) => request_bytes_max.min((limit / 2).max(2 * MIB)),
                _ => request_bytes_max,
            },
        }
    }

    /// The size of `budget`. It is `usize::MAX` where a setting turns the limit off.
    pub fn bytes(&self, budget: Budget) -> usize {
        usize::try_from(self.bytes[budget as usize]).unwrap_or(usize::MAX)
    }

    /// `socket.request.max.bytes`. Unless it is set, it is at most half of the memory limit, because a request is held whole.
    pub fn request_bytes_max(&self) -> usize {
        self.request_bytes_max as usize
    }

    /// The size of each socket buffer of a client's connection, if the limit is too low for autotuning. The kernel charges these buffers
    /// to the cgroup, and the backlog of a producer that is slowed down fills several MiB. It doubles the size, so 256 full buffers
    /// take a quarter of the limit.
    pub fn socket_buffer_bytes(&self) -> Option<usize> {
        let limit = self.limit.filter(|limit| *limit < AUTOTUNED_FROM_BYTES)?;
        Some((limit / 2048).max(64 << 10) as usize)
    }

    fn in_use(&self) -> impl Iterator<Item = &'static Rule> {
        let is_remote = |rule: &Rule| matches!(rule.budget, Budget::RemoteCache | Budget::RemoteReads);
        RULES.iter().filter(move |rule| self.is_tiered || !is_remote(rule))
    }

    fn total(&self) -> u64 {
        let of = |rule: &Rule| self.bytes[rule.budget as usize].saturating_mul(rule.budget.instances());
        self.in_use().map(of).fold(0, u64::saturating_add)
    }

    /// The line to log if the budgets that are set do not fit into the limit.
    pub fn warning(&self) -> Option<String> {
        let limit = self.limit.filter(|limit| self.total() > limit.saturating_sub(RESERVED_BYTES))?;
        let set = self.in_use().filter(|rule| self.is_set[rule.budget as usize]);
        let set: Vec<&str> = set.map(|rule| rule.name).collect();
        let remedy = match set.is_empty() {
            true => "Raise the limit".to_owned(),
            false => format!("Raise the limit, or lower or remove {}", set.join(", ")),
        };
        Some(format!(
            "The memory budgets ({}) and {} for the rest of the node exceed the memory limit of {}, so the node can run out of \
             memory under load. {remedy}",
            Size(self.total()),
            Size(RESERVED_BYTES),
            Size(limit)
        ))
    }
}

/// The line to log at start.
impl fmt::Display for MemoryBudgets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.limit {
            Some(limit) => write!(f, "Memory budgets for a limit of {}:", Size(limit))?,
            None => write!(f, "Memory budgets for an unknown limit:")?,
        }
        for (index, rule) in self.in_use().enumerate() {
            let (at, separator) = (rule.budget as usize, if index == 0 { "" } else { "," });
            let source = if self.is_set[at] { " (set)" } else { "" };
            write!(f, "{separator} {} {}{source}", rule.name, Size(self.bytes[at]))?;
        }
        self.socket_buffer_bytes()
            .map_or(Ok(()), |bytes| write!(f, ", socket buffers {} KiB each", bytes >> 10))
    }
}

struct Size(u64);

impl fmt::Display for Size {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            u64::MAX => write!(f, "unlimited"),
            bytes @ 1..MIB => write!(f, "{bytes} bytes"),
            bytes => write!(f, "{} MiB", (bytes + MIB / 2) / MIB),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn budgets(limit_mib: Option<u64>, settings: &[(&str, &str)]) -> MemoryBudgets {
        let mut file = crate::config::Props::new();
        file.extend(settings.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())));
        Layers::new(file).with_memory_limit(limit_mib.map(|it| it * MIB)).memory_budgets()
    }

    #[test]
    fn the_rules_are_in_the_order_of_the_budgets() {
        assert!(RULES.iter().enumerate().all(|(at, rule)| rule.budget as usize == at));
    }

    #[test]
    fn derived_budgets_fit_with_room_for_the_rest() {
        for limit in [128, 256, 300, 512, 1024, 4096, 1 << 20] {
            let budgets = budgets(Some(limit), &[("remote.log.storage.system.enable", "true")]);
            assert!(budgets.total() + RESERVED_BYTES <= limit * MIB / 4 * 3, "{budgets}");
            assert_eq!(budgets.warning(), None);
        }
    }

    #[test]
    fn a_large_or_unknown_limit_keeps_the_defaults_of_the_settings() {
        for budgets in [budgets(None, &[]), budgets(Some(64 << 10), &[])] {
            for budget in [Budget::FollowerFetch, Budget::Cleaner, Budget::RemoteCache] {
                let default = Layers::default().number(RULES[budget as usize].name);
                assert_eq!(budgets.bytes(budget) as i64, default);
            }
            assert_eq!((budgets.request_bytes_max(), budgets.warning()), (100 << 20, None));
            assert_eq!(budgets.socket_buffer_bytes(), None);
        }
    }

    #[test]
    fn the_start_line_names_every_budget_in_use() {
        assert_eq!(
            budgets(Some(8192), &[("memory.limit.bytes", "268435456"), ("log.tail.bytes", "0")]).to_string(),
            "Memory budgets for a limit of 256 MiB: queued.max.request.bytes 38 MiB, logins 3 MiB, large requests 13 MiB, \
             fetch responses 3 MiB, replica.fetch.response.max.bytes 3 MiB, log.tail.bytes 0 MiB (set), \
             log.cleaner.dedupe.buffer.size 13 MiB, mirror fetches 13 MiB, mirror forwarding 3 MiB, schema cache 3 MiB, \
             socket buffers 128 KiB each"
        );
    }

    #[test]
    fn settings_win_and_cause_a_warning_if_they_do_not_fit() {
        let fitting = budgets(Some(256), &[("log.cleaner.dedupe.buffer.size", "33554432")]);
        assert_eq!((fitting.bytes(Budget::Cleaner), fitting.warning()), (32 << 20, None));
        let too_large = budgets(Some(256), &[("log.cleaner.dedupe.buffer.size", "134217728")]);
        assert_eq!(too_large.bytes(Budget::Cleaner), 128 << 20);
        assert!(too_large.warning().unwrap().ends_with("lower or remove log.cleaner.dedupe.buffer.size"));
    }

    #[test]
    fn minus_one_turns_the_request_limit_off_and_derives_the_tails() {
        let set = budgets(Some(256), &[("queued.max.request.bytes", "-1"), ("log.tail.bytes", "-1")]);
        assert_eq!(set.bytes(Budget::Requests), usize::MAX);
        assert_eq!(set.bytes(Budget::LogTails), budgets(Some(256), &[]).bytes(Budget::LogTails));
        assert!(set.warning().unwrap().ends_with("lower or remove queued.max.request.bytes"));
    }

    #[test]
    fn a_request_may_take_half_of_the_limit_unless_its_size_is_set() {
        assert_eq!(budgets(Some(128), &[]).request_bytes_max(), 64 << 20);
        let set = budgets(Some(128), &[("socket.request.max.bytes", "104857600")]);
        assert_eq!(set.request_bytes_max(), 100 << 20);
    }
}

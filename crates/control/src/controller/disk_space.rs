//! Which log directories are full, as far as the heartbeats to this controller show.
//!
//! A broker reports a full directory once a second, and only after a write has failed. So a new controller, or one that has just unfenced a
//! broker, cannot take the absence of a report for free space.

use std::collections::BTreeMap;

use uuid::Uuid;

use super::command::{Command, Reply};
use crate::types::{CollectBTree, Ms, NodeId};

/// A broker has space once it has sent heartbeats without a report for this long.
const UNREPORTED_MS: Ms = 2500;

/// Brokers that are known to have space have no entry.
#[derive(Clone, Debug, Default)]
pub(super) struct DiskSpace(BTreeMap<NodeId, Report>);

#[derive(Clone, Debug, Default)]
struct Report {
    /// Empty while it is not known.
    full: Vec<Uuid>,
    /// The first heartbeat of the unfenced broker that named no directory.
    unreported_since: Option<Ms>,
    /// Set from the heartbeat that shows free space until the next one.
    is_newly_free: bool,
}

impl DiskSpace {
    pub(super) fn unknown(brokers: impl Iterator<Item = NodeId>) -> DiskSpace {
        DiskSpace(brokers.map(|broker| (broker, Report::default())).collect_btree())
    }

    /// Records what a decided command shows.
    pub(super) fn note(&mut self, command: &Command, reply: &Reply, now: Ms) {
        match (command, reply) {
            (Command::RegisterBroker(broker), _) => {
                let report = self.0.entry(broker.id).or_default();
                (report.unreported_since, report.is_newly_free) = (None, false);
            }
            (Command::UnregisterBroker(broker), _) => drop(self.0.remove(broker)),
            (Command::BrokerHeartbeat(beat), _) if !beat.dirs.full.is_empty() => {
                self.0.insert(beat.id, Report { full: beat.dirs.full.clone(), ..Report::default() });
            }
            (Command::BrokerHeartbeat(beat), Reply::BrokerHeartbeat { is_fenced: false, .. }) => {
                let Some(report) = self.0.get_mut(&beat.id) else { return };
                if report.is_newly_free {
                    self.0.remove(&beat.id);
                } else if now - *report.unreported_since.get_or_insert(now) >= UNREPORTED_MS {
                    *report = Report { is_newly_free: true, ..Report::default() };
                }
            }
            _ => {}
        }
    }

    pub(super) fn is_full(&self, broker: NodeId, dir: Uuid) -> bool {
        self.0.get(&broker).is_some_and(|it| it.full.contains(&dir))
    }

    pub(super) fn is_unknown(&self, broker: NodeId) -> bool {
        self.0.get(&broker).is_some_and(|it| it.full.is_empty() && !it.is_newly_free)
    }

    /// True if elections may have waited for the broker's space.
    pub(super) fn is_newly_free(&self, broker: NodeId) -> bool {
        self.0.get(&broker).is_some_and(|it| it.is_newly_free)
    }
}

//! A fetch session (KIP-227) as the consumer sees it, so that a request names only the partitions that have changed. Pure.

use std::collections::BTreeMap;

use super::connection::{FetchPlan, Key, SourcePartition, Wanted};
use crate::types::FastMap;

#[derive(Default)]
pub(super) struct Session {
    id: i32,
    /// The epoch of the next request. 0 asks for a new session.
    epoch: i32,
    wanted: FastMap<Key, Wanted>,
    changed: Vec<Key>,
    forgotten: BTreeMap<Key, SourcePartition>,
}

impl Session {
    pub(super) fn want(&mut self, wanted: Wanted) {
        let (key, position) = (wanted.0.key.clone(), wanted.1);
        if self.wanted.insert(key.clone(), wanted).is_none_or(|(_, known)| known != position) {
            self.changed.push(key);
        }
    }

    pub(super) fn forget(&mut self, key: &Key) {
        if let Some((partition, _)) = self.wanted.remove(key) {
            self.forgotten.insert(key.clone(), partition);
        }
    }

    /// True if the partition must not be added before the next request. The source reports an idle partition only when it is new.
    pub(super) fn is_forgetting(&self, key: &Key) -> bool {
        self.epoch != 0 && self.forgotten.contains_key(key)
    }

    /// Makes the next request close this session and open another.
    pub(super) fn reset(&mut self) {
        self.epoch = 0;
    }

    pub(super) fn plan(&mut self, wait_ms: i32) -> FetchPlan {
        if self.epoch == 0 {
            self.changed = self.wanted.keys().cloned().collect();
            self.forgotten.clear();
        }
        self.changed.sort_unstable();
        self.changed.dedup();
        FetchPlan {
            session: (self.id, self.epoch),
            wait_ms,
            wanted: self.changed.drain(..).filter_map(|key| self.wanted.get(&key).cloned()).collect(),
            forgotten: std::mem::take(&mut self.forgotten).into_values().collect(),
        }
    }

    /// `id` is 0 if the source has granted no session, or has evicted it.
    pub(super) fn on_response(&mut self, id: i32) {
        let continues = id != 0 && (self.epoch == 0 || id == self.id);
        self.epoch = if continues { self.epoch.checked_add(1).unwrap_or(1) } else { 0 };
        self.id = id;
    }
}

#[cfg(test)]
mod tests {
    use super::super::cursor::FetchPosition;
    use super::super::led_partition::Route;
    use super::*;
    use crate::schema::text;
    use crate::types::TopicId;

    fn wanted(index: i32, offset: i64) -> Wanted {
        let route = Route { leader: 1, leader_epoch: 0, topic_id: TopicId::NIL };
        (SourcePartition { key: (text("t").into(), index), route }, FetchPosition { offset, last_epoch: 0 })
    }

    fn round(session: &mut Session, granted: i32) -> ((i32, i32), usize, usize) {
        let plan = session.plan(0);
        session.on_response(granted);
        (plan.session, plan.wanted.len(), plan.forgotten.len())
    }

    #[test]
    fn a_request_names_only_changes_unless_there_is_no_session() {
        let mut session = Session::default();
        (0..100).for_each(|index| session.want(wanted(index, 0)));
        assert_eq!(round(&mut session, 0), ((0, 0), 100, 0));
        assert_eq!(round(&mut session, 7), ((0, 0), 100, 0));
        let removed = wanted(3, 0).0.key;
        session.want(wanted(1, 0));
        session.want(wanted(2, 5));
        session.forget(&removed);
        assert!(session.is_forgetting(&removed));
        assert_eq!(round(&mut session, 7), ((7, 1), 1, 1));
        assert_eq!(round(&mut session, 0), ((7, 2), 0, 0));
        assert_eq!(round(&mut session, 8), ((0, 0), 99, 0));
        session.reset();
        assert_eq!(round(&mut session, 9), ((8, 0), 99, 0));
    }
}

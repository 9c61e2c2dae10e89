//! Topics of streams groups that cannot be made. Every member finds them missing with each heartbeat: one tries, and the others are told what
//! came of it.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::coordinator::group::state::GroupId;

/// Groups whose topics somebody has made now, or could not be made a moment ago: until when that holds, and why not.
#[derive(Default)]
pub struct UnmadeTopics(
    Mutex<BTreeMap<GroupId, (Instant, String)>>,
    /// When a client last needed each internal topic, or any topic of its own, that could not be auto-created.
    Mutex<BTreeMap<String, Instant>>,
);

/// How long a failed auto-creation shows that clients need the topic.
const FAILURE_RETENTION: Duration = Duration::from_secs(600);

impl UnmadeTopics {
    /// `topic` must be one of a fixed set of names, because entries are never removed.
    pub(in crate::api) fn record_failure(&self, topic: &str) {
        self.1.lock().insert(topic.to_owned(), Instant::now());
    }

    pub(in crate::api) fn has_failed_recently(&self, topic: &str) -> bool {
        self.1.lock().get(topic).is_some_and(|at| at.elapsed() < FAILURE_RETENTION)
    }

    /// `None` if whoever asks is to have the group's topics made and then call [`UnmadeTopics::tried`], within `patience`. Else why they are
    /// missing, which is empty while somebody is at it.
    pub(super) fn try_now(&self, group: &GroupId, patience: Duration) -> Option<String> {
        let now = Instant::now();
        let mut groups = self.0.lock();
        groups.retain(|_, (until, _)| now < *until);
        if let Some((_, why)) = groups.get(group) {
            return Some(why.clone());
        }
        groups.insert(group.clone(), (now + patience, String::new()));
        None
    }

    /// The topics are there, or with a reason they are not, and nobody tries again for `patience`.
    pub(super) fn tried(&self, group: &GroupId, why: &str, patience: Duration) {
        let mut groups = self.0.lock();
        if why.is_empty() {
            groups.remove(group);
        } else {
            groups.insert(group.clone(), (Instant::now() + patience, why.to_owned()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn one_tries_and_the_others_are_told() {
        let (unmade, a, b) = (UnmadeTopics::default(), GroupId::from("a"), GroupId::from("b"));
        let second = Duration::from_secs(1);
        assert_eq!(unmade.try_now(&a, second), None);
        assert_eq!(unmade.try_now(&a, second).as_deref(), Some(""));
        assert_eq!(unmade.try_now(&b, second), None);
        unmade.tried(&a, "too many replicas", 10 * second);
        unmade.tried(&b, "", 10 * second);
        tokio::time::advance(9 * second).await;
        assert_eq!(unmade.try_now(&a, second).as_deref(), Some("too many replicas"));
        assert_eq!(unmade.try_now(&b, second), None, "there may be more to make");
        tokio::time::advance(second).await;
        assert_eq!(unmade.try_now(&a, second), None);
    }
}

//! Decides whether a change of a topic's setting, or of its default on the brokers, can delete records, and whether a topic is protected.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::timeout;

use super::configs::{self, ConfigChange, ConfigEntry, ConfigKind, ConfigOperation};
use super::{AdminClient, KafkaError, units};
use crate::config::internal_topics::TRANSACTION_STATE;
use crate::config::topic::{TOPIC_PROPERTIES, broker_synonyms, property};
use crate::types::{CollectBTree, ErrorCode};

/// A broker that is down must not hold up a change that frees disk space.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(3);
const POLICY: &str = "cleanup.policy";
const UNKNOWN_DEFAULT: &str = "The brokers' default applies instead, and may keep less. Reading it needs DescribeConfigs on the cluster.";

/// The values that a setting has on the brokers, which may differ. `None` is a value that is unknown.
pub type BrokerValues = BTreeSet<Option<String>>;

/// The consequence for each key whose change can delete records.
pub(crate) type Losses = BTreeMap<String, &'static str>;

/// Checks changes against a cluster. It describes the brokers at most once, and only if an inherited value matters.
pub struct LossCheck<'a> {
    client: &'a AdminClient,
    brokers: Option<Vec<Vec<ConfigEntry>>>,
}

impl<'a> LossCheck<'a> {
    pub fn new(client: &'a AdminClient) -> Self {
        LossCheck { client, brokers: None }
    }

    /// Checks the changes of a topic whose settings are `entries`.
    pub(crate) async fn topic(&mut self, entries: &[ConfigEntry], changes: &[ConfigChange]) -> Losses {
        let inherits = |it: &ConfigChange| it.value.is_none() || is_inherited(entries, &it.key);
        if changes.iter().any(|it| is_risky(&it.key, it) && inherits(it)) {
            return topic_losses(entries, self.brokers().await, changes);
        }
        topic_losses(entries, &[], changes)
    }

    /// Checks the changes of any resource.
    pub async fn resource(&mut self, kind: ConfigKind, name: &str, changes: &[ConfigChange]) -> Losses {
        match kind {
            ConfigKind::Topic if changes.iter().any(|it| is_risky(&it.key, it)) => {
                let entries = describe(self.client, kind, name.to_owned()).await;
                self.topic(&entries, changes).await
            }
            ConfigKind::Broker if changes.iter().any(|it| risky_topic_key(it).is_some()) => {
                if name.is_empty() {
                    return broker_losses(self.brokers().await, changes);
                }
                broker_losses(&[describe(self.client, kind, name.to_owned()).await], changes)
            }
            _ => Losses::new(),
        }
    }

    async fn brokers(&mut self) -> &[Vec<ConfigEntry>] {
        if self.brokers.is_none() {
            let client = self.client;
            let names = configs::names(client, ConfigKind::Broker).await.unwrap_or_default();
            let calls = names.into_iter().map(|name| describe(client, ConfigKind::Broker, name));
            self.brokers = Some(join_all(calls).await);
        }
        self.brokers.as_deref().unwrap_or_default()
    }
}

/// DeleteTopics cannot only validate, so a dry run applies the controller's rule to the topic's settings.
pub fn check_protection(topic: &str, entries: &[ConfigEntry]) -> Result<(), KafkaError> {
    const KEY: &str = "deletion.protection.enable";
    let Some(entry) = entries.iter().find(|it| it.key == KEY) else { return Ok(()) };
    let is_enabled = entry.value.as_deref().is_some_and(|value| value.trim().eq_ignore_ascii_case("true"));
    if is_enabled || (topic == TRANSACTION_STATE && !entry.is_override) {
        let why = format!("Topic '{topic}' is protected. To delete it, first set {KEY}=false on the topic.");
        return Err(KafkaError::new(ErrorCode::TopicDeletionDisabled, why));
    }
    Ok(())
}

/// Returns no entries after a failure, so that every value counts as unknown.
async fn describe(client: &AdminClient, kind: ConfigKind, name: String) -> Vec<ConfigEntry> {
    let names = [name];
    let described = timeout(DESCRIBE_TIMEOUT, Box::pin(configs::describe(client, kind, &names))).await;
    let Ok(Ok(mut results)) = described else { return Vec::new() };
    results.pop().and_then(Result::ok).unwrap_or_default()
}

fn is_inherited(entries: &[ConfigEntry], key: &str) -> bool {
    entries.iter().any(|it| it.key == key && !it.is_override)
}

/// False if the change is harmless whatever the current value of the topic key `key` is.
fn is_risky(key: &str, change: &ConfigChange) -> bool {
    !matches!(change.operation, ConfigOperation::Subtract)
        && consequence(key, None, change.value.as_deref(), None).is_some()
}

/// The topic key whose default a broker key sets. The synonyms in other units are not dynamic.
pub(super) fn topic_key(broker_key: &str) -> Option<&'static str> {
    let mut keys = TOPIC_PROPERTIES.iter().map(|it| it.name);
    keys.find(|key| broker_synonyms(key).first().is_some_and(|it| *it == broker_key))
}

fn risky_topic_key(change: &ConfigChange) -> Option<&'static str> {
    topic_key(&change.key).filter(|key| is_risky(key, change))
}

fn topic_losses(entries: &[ConfigEntry], brokers: &[Vec<ConfigEntry>], changes: &[ConfigChange]) -> Losses {
    // The changes take effect together, so the new policy decides which limits apply.
    let policy = match changes.iter().find(|it| it.key == POLICY) {
        Some(change) => change.value.as_deref().filter(|_| matches!(change.operation, ConfigOperation::Set)),
        None => configs::value(entries, POLICY),
    };
    let mut losses = Losses::new();
    for change in changes.iter().filter(|it| is_risky(&it.key, it)) {
        let key = change.key.as_str();
        let mut old = BrokerValues::from([configs::value(entries, key).map(str::to_owned)]);
        if is_inherited(entries, key) {
            if change.value.is_none() {
                continue;
            }
            old.extend(inherited(key, brokers).into_iter().filter(Option::is_some));
        }
        let new = if change.value.is_some() {
            BrokerValues::from([change.value.clone()])
        } else {
            inherited(key, brokers)
        };
        let loss = on_any_broker(key, &old, &new, policy);
        let loss = loss.map(|loss| if new.iter().all(Option::is_none) { UNKNOWN_DEFAULT } else { loss });
        losses.extend(loss.map(|loss| (change.key.clone(), loss)));
    }
    losses
}

/// The value that replaces a deleted one counts as unknown, and so do the policies of the topics.
fn broker_losses(brokers: &[Vec<ConfigEntry>], changes: &[ConfigChange]) -> Losses {
    let losses = changes.iter().filter_map(|change| {
        let key = risky_topic_key(change)?;
        let new = BrokerValues::from([change.value.clone()]);
        Some((change.key.clone(), on_any_broker(key, &inherited(key, brokers), &new, None)?))
    });
    losses.collect_btree()
}

/// What a topic without an override inherits from brokers with these settings, in the unit of the topic key. The topic's own synonyms
/// do not tell, because they omit keys such as `log.retention.hours`.
pub fn inherited(key: &str, brokers: &[Vec<ConfigEntry>]) -> BrokerValues {
    if broker_synonyms(key).is_empty() {
        return BrokerValues::from([property(key).and_then(|it| it.default_text()).map(str::to_owned)]);
    }
    if brokers.is_empty() {
        return BrokerValues::from([None]);
    }
    let values = brokers.iter().map(|entries| {
        let (synonym, text) =
            broker_synonyms(key).iter().find_map(|it| Some((*it, configs::value(entries, it)?)))?;
        Some(units::milliseconds(synonym, text).map_or_else(|| text.to_owned(), |ms| ms.to_string()))
    });
    values.collect_btree()
}

/// The [`consequence`] of the first pair of values that has one.
pub fn on_any_broker(
    key: &str,
    old: &BrokerValues,
    new: &BrokerValues,
    policy: Option<&str>,
) -> Option<&'static str> {
    old.iter()
        .find_map(|old| new.iter().find_map(|new| consequence(key, old.as_deref(), new.as_deref(), policy)))
}

/// What is lost if `key` changes from `old` to `new` on a topic with this `cleanup.policy`. `None` stands for a value that is unknown,
/// and the worst is assumed of it.
pub fn consequence(
    key: &str,
    old: Option<&str>,
    new: Option<&str>,
    policy: Option<&str>,
) -> Option<&'static str> {
    let has = |list: &str, word: &str| list.split(',').any(|it| it.trim().eq_ignore_ascii_case(word));
    let gains = |word: &str| new.is_none_or(|it| has(it, word)) && old.is_none_or(|it| !has(it, word));
    // A negative limit is no limit.
    let limit = |text: &str| text.trim().parse::<i64>().ok().map(|it| if it < 0 { i64::MAX } else { it });
    let shrinks = new.and_then(limit).unwrap_or(0) < old.and_then(limit).unwrap_or(i64::MAX);
    let [deletes, compacts] = ["delete", "compact"].map(|word| policy.is_none_or(|it| has(it, word)));
    Some(match key {
        "retention.ms" if shrinks && deletes => "Records that are older than the new limit are deleted.",
        "retention.bytes" if shrinks && deletes => {
            "The oldest records of each partition that exceeds the new limit are deleted."
        }
        "cleanup.policy" => match (gains("delete"), gains("compact")) {
            (true, true) => {
                "Retention deletes old records, and compaction all but the latest record of each key."
            }
            (true, false) => {
                "Records beyond `retention.ms` or `retention.bytes` are deleted, even the latest of a key."
            }
            (false, true) => "Compaction deletes all but the latest record of each key.",
            (false, false) => return None,
        },
        "delete.retention.ms" if shrinks && compacts => {
            "Tombstones are deleted sooner, so a consumer that lags can miss the deletion of a key."
        }
        "min.compaction.lag.ms" | "max.compaction.lag.ms" if shrinks && compacts => {
            "Compaction deletes the earlier records of each key sooner."
        }
        "remote.storage.enable" if gains("false") => "Records that are only in remote storage are deleted.",
        "unclean.leader.election.enable" if gains("true") => {
            "A replica outside the ISR can become the leader, and the records that it lacks are lost."
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(key: &str, value: &str, is_override: bool) -> ConfigEntry {
        ConfigEntry {
            key: key.to_owned(),
            value: Some(value.to_owned()),
            source: "",
            is_sensitive: false,
            is_read_only: false,
            is_override,
            synonyms: Vec::new(),
        }
    }

    fn change(key: &str, value: Option<&str>) -> ConfigChange {
        let operation = if value.is_some() { ConfigOperation::Set } else { ConfigOperation::Delete };
        ConfigChange { key: key.to_owned(), operation, value: value.map(str::to_owned) }
    }

    #[test]
    fn inherited_values_count_on_every_broker() {
        let brokers = ["1", "2"].map(|hours| vec![entry("log.retention.hours", hours, false)]);
        for (old, is_override, new, count) in [
            ("3600000", true, None, 0),
            ("3600001", true, None, 1),
            ("3600000", false, None, 0),
            ("3600000", false, Some("7200000"), 0),
            ("3600000", false, Some("7199999"), 1),
        ] {
            let losses = topic_losses(
                &[entry("retention.ms", old, is_override)],
                &brokers,
                &[change("retention.ms", new)],
            );
            assert_eq!(losses.len(), count, "{old} to {new:?}");
        }
        for (new, count) in [("7200000", 0), ("7199999", 1)] {
            assert_eq!(broker_losses(&brokers, &[change("log.retention.ms", Some(new))]).len(), count);
        }
    }

    #[test]
    fn an_unreadable_default_is_named_as_the_reason() {
        let losses = topic_losses(&[entry("retention.ms", "9", true)], &[], &[change("retention.ms", None)]);
        assert_eq!(losses["retention.ms"], UNKNOWN_DEFAULT);
    }

    #[test]
    fn the_policy_after_the_change_decides() {
        let entries = [entry(POLICY, "compact,delete", true), entry("retention.ms", "9", true)];
        let changes = [change("retention.ms", Some("7")), change(POLICY, Some("compact"))];
        assert_eq!(topic_losses(&entries, &[], &changes[..1]).len(), 1);
        assert!(topic_losses(&entries, &[], &changes).is_empty());
    }

    #[test]
    fn only_the_direction_that_keeps_less_is_a_loss() {
        for (key, more, less) in [
            ("retention.ms", "604800000", "7"),
            ("retention.ms", "-1", " +7"),
            ("retention.bytes", "-5", "0"),
            ("cleanup.policy", "compact", "compact, delete"),
            ("cleanup.policy", "", "compact"),
            ("delete.retention.ms", "10", "9"),
            ("min.compaction.lag.ms", "10", "0"),
            ("max.compaction.lag.ms", "10", "1"),
            ("remote.storage.enable", "true", "FALSE"),
            ("unclean.leader.election.enable", "false", "true"),
        ] {
            let loses = |old: Option<&str>, new: Option<&str>| consequence(key, old, new, None).is_some();
            let (more, less) = (Some(more), Some(less));
            assert!(loses(more, less) && loses(more, None) && loses(None, less), "{key}");
            assert!(!loses(less, more), "{key}");
            assert!(!loses(less, less), "{key}");
        }
    }

    #[test]
    fn a_limit_that_the_policy_ignores_deletes_nothing() {
        assert_eq!(consequence("retention.ms", Some("9"), Some("7"), Some("compact")), None);
        assert_eq!(consequence("delete.retention.ms", Some("9"), Some("7"), Some("delete")), None);
    }
}

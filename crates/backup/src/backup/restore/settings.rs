//! Decides the settings of a restored topic.

use std::collections::BTreeSet;

use super::cluster::retrying;
use crate::admin::AdminClient;
use crate::admin::configs::{self, ConfigKind};
use crate::admin::throttles::is_throttle;
use crate::backup::format::TopicPoint;
use crate::config::{Layers, Props, topic};
use crate::metadata::racks::MIN_RACKS;
use crate::types::{CollectBTree, Ms};

pub(super) const RETENTION: &str = "retention.ms";
const MIN_ISR: &str = "min.insync.replicas";
const TIERING: &str = "remote.storage.enable";

/// What the brokers of the target have in common. It is empty if one does not tell.
#[derive(Default)]
pub(super) struct Defaults {
    values: Props,
    has_tiering: bool,
    /// The values of `broker.rack`.
    racks: BTreeSet<String>,
}

impl Defaults {
    /// Asks the brokers, because a controller's file need not have their settings.
    pub(super) async fn read(client: &AdminClient) -> Defaults {
        let brokers = retrying(client, || client.broker_ids()).await.unwrap_or_default();
        let mut common: Option<Defaults> = None;
        for broker in brokers {
            let described =
                Box::pin(configs::describe(client, ConfigKind::Broker, &[broker.to_string()])).await;
            let Some(Ok(entries)) = described.ok().and_then(|mut it| it.pop()) else {
                return Defaults::default();
            };
            let has_tiering = configs::value(&entries, "remote.log.storage.system.enable") == Some("true");
            let mut racks = common.as_ref().map(|it| it.racks.clone()).unwrap_or_default();
            racks.extend(configs::value(&entries, "broker.rack").map(str::to_owned));
            let set = entries.into_iter().filter(|it| it.source != "DEFAULT_CONFIG");
            let layers = Layers::new(set.filter_map(|it| Some((it.key, it.value?))).collect_btree());
            let entries = layers.topic_entries(&Props::new()).into_iter();
            let mut values: Props = entries.filter_map(|it| Some((it.name, it.value?))).collect_btree();
            values.retain(|key, value| common.as_ref().is_none_or(|it| it.values.get(key) == Some(value)));
            common = Some(Defaults {
                values,
                racks,
                has_tiering: has_tiering && common.is_none_or(|it| it.has_tiering),
            });
        }
        common.unwrap_or_default()
    }

    /// The settings of a new topic with `replicas` replicas, before the operator's. `notice` gets each deviation from the backup.
    pub(super) fn settings_of(
        &self,
        stored: &TopicPoint,
        replicas: i16,
        notice: &mut dyn FnMut(String),
    ) -> Props {
        // A shorter default of the target must not delete the records.
        let mut settings = stored.inherited_configs.clone();
        settings.retain(|key, value| self.values.get(key) != Some(value));
        settings.extend(stored.configs.clone());
        settings.retain(|key, value| {
            let why = match check(key, value) {
                Err(why) => why,
                Ok(())
                    if key == MIN_RACKS
                        && value.trim().parse().is_ok_and(|it: usize| it > self.racks.len()) =>
                {
                    "the cluster has fewer racks"
                }
                Ok(()) if is_throttle(key) => "it names the brokers of the old cluster",
                Ok(())
                    if key == TIERING && value.trim().eq_ignore_ascii_case("true") && !self.has_tiering =>
                {
                    "the brokers do not report tiered storage, so all records need local disk space"
                }
                Ok(()) => return self.has_tiering || !key.starts_with("remote."),
            };
            notice(format!("The setting {key} is left out, because {why}"));
            false
        });
        if let Some(min_isr) = settings.get_mut(MIN_ISR)
            && min_isr.trim().parse::<i64>().is_ok_and(|it| it > replicas.into())
        {
            notice(format!("{MIN_ISR} is lowered from {min_isr} to the replication factor of {replicas}"));
            *min_isr = replicas.to_string();
        }
        settings
    }

    /// The age at which a topic with `settings` deletes its records, if it does and that is known.
    pub(super) fn retention_ms(&self, settings: &Props) -> Option<Ms> {
        let value = |key: &str| settings.get(key).or_else(|| self.values.get(key));
        let deletes = value("cleanup.policy").is_none_or(|it| it.contains("delete"));
        value(RETENTION)?.trim().parse().ok().filter(|ms| deletes && *ms >= 0)
    }
}

pub(super) fn check(key: &str, value: &str) -> Result<(), &'static str> {
    let property = topic::property(key).ok_or("ottla has no such topic setting")?;
    property.parse(value).map(drop).map_err(|_| "ottla does not accept its value")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn props(pairs: &[(&str, &str)]) -> Props {
        pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn a_topic_keeps_its_inherited_retention_and_loses_what_cannot_work() {
        let stored = TopicPoint {
            name: "t".to_owned(),
            id: None,
            replication_factor: 3,
            configs: props(&[
                ("leader.replication.throttled.replicas", "0:1"),
                ("message.format.version", "2.8"),
                (MIN_ISR, "3"),
                (MIN_RACKS, "2"),
                (TIERING, "true"),
                ("segment.bytes", "14"),
                ("segment.ms", "5"),
            ]),
            inherited_configs: props(&[("cleanup.policy", "delete"), (RETENTION, "900")]),
            partitions: Vec::new(),
        };
        let defaults = Defaults {
            values: props(&[("cleanup.policy", "delete"), (RETENTION, "60")]),
            ..Defaults::default()
        };
        let mut notices = Vec::new();
        let settings = defaults.settings_of(&stored, 2, &mut |it| notices.push(it));
        assert_eq!(settings, props(&[(MIN_ISR, "2"), (RETENTION, "900"), ("segment.ms", "5")]));
        assert_eq!(notices.len(), 6, "{notices:?}");
        assert_eq!(defaults.retention_ms(&settings), Some(900));
        assert_eq!(defaults.retention_ms(&props(&[("cleanup.policy", "compact")])), None);
        // If the defaults are unknown, none of them may apply.
        assert!(Defaults::default().settings_of(&stored, 2, &mut drop).contains_key("cleanup.policy"));
    }
}

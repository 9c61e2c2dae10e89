//! The operator's commands. A command that a fault interrupts is run again.

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::MutexGuard;

use super::history::{CONSUMED, TRIMMED};
use super::plan::{MIRROR, Plan, SIDE_MIRROR};
use super::site::{Host, Site};
use super::{SwitchKind, World};
use crate::admin::acls::{self, Acl, Pattern};
use crate::admin::items::has_code;
use crate::admin::mirrors::{self, SwitchRequest};
use crate::admin::topics::{self, NewTopic};
use crate::env::Clock as _;
use crate::metadata::MetadataImage;
use crate::schema::mirror::{
    GroupLocation, MirrorChange, MirrorOptions, NameFilter, TopicAction, TopicState,
};
use crate::sim::commands;
use crate::sim::model::{KEPT, Slot, topic_name};
use crate::sim::node::Machine;
use crate::sim::workload::commit::group_id;
use crate::sim::workload::mirrored::{self, reader};
use crate::types::{ErrorCode, Offset};

const COMMAND_TIMEOUT: Duration = Duration::from_secs(20);

/// The end of the copied records of each partition.
pub(super) type Cuts = BTreeMap<Slot, Offset>;

fn request(mirror: &str, topic: Option<u32>) -> SwitchRequest {
    let on_progress = |line: &str| tracing::info!("{line}");
    SwitchRequest {
        mirror: mirror.to_owned(),
        topics: topic.map(|it| vec![topic_name(it)]),
        dry_run: false,
        accepts_differences: false,
        accepts_acl_differences: false,
        timeout: COMMAND_TIMEOUT,
        on_progress,
    }
}

pub(super) fn require(holds: bool, otherwise: &str) -> Result<(), Box<dyn Error>> {
    if holds { Ok(()) } else { Err(otherwise.into()) }
}

impl World {
    pub(super) async fn retry<T>(
        &self,
        what: &str,
        attempt: impl AsyncFn() -> Result<T, Box<dyn Error>>,
    ) -> Result<T, String> {
        commands::retry(&self.model, what, attempt).await
    }

    pub(super) async fn create_topic(&self, site: &Site, topic: u32, partitions: i32) -> Result<(), String> {
        let compaction = [("cleanup.policy", "compact"), ("segment.ms", "1000")];
        let configs =
            compaction.iter().filter(|_| topic == KEPT).map(|it| (it.0.to_owned(), it.1.to_owned()));
        let new = NewTopic {
            partitions: Some(partitions),
            replication_factor: Some(3),
            assignment: Vec::new(),
            configs: configs.collect(),
        };
        self.retry("create a topic", async || {
            let created =
                topics::create(&site.admin(&self.env).await?, &topic_name(topic), &new, false).await;
            if has_code(&created, ErrorCode::TopicAlreadyExists) { Ok(()) } else { Ok(created?) }
        })
        .await?;
        self.history.lock().acks.extend((0..partitions).map(|index| ((topic, index), BTreeMap::new())));
        Ok(())
    }

    pub(super) async fn add_partition(&self, site: &Site) -> Result<(), String> {
        let index = self.history.lock().acks.keys().filter(|slot| slot.0 == CONSUMED).count() as i32;
        self.retry("add a partition", async || {
            let admin = site.admin(&self.env).await?;
            let added = topics::add_partitions(&admin, &topic_name(CONSUMED), index + 1, &[], false).await;
            if has_code(&added, ErrorCode::InvalidPartitions) { Ok(()) } else { Ok(added?) }
        })
        .await?;
        self.history.lock().acks.insert((CONSUMED, index), BTreeMap::new());
        Ok(())
    }

    /// Deletes records at `source`, and waits until `copy` has deleted them too, unless it keeps them. A copy that does not keep them
    /// may not have them yet, and must skip them.
    pub(super) async fn delete_records(&self, source: &Site, copy: &Site) -> Result<(), String> {
        let name = topic_name(TRIMMED.0);
        let read = async || reader::read_log(&copy.cx, &name, TRIMMED.1).await;
        let Plan { keep_deleted, has_start_time, .. } = self.plan;
        // A failback keeps the records that the first mirror has skipped.
        let keeps_them =
            copy.name != source.name && (keep_deleted || has_start_time && copy.name == self.sites[0].name);
        let limit = if self.plan.is_varied && !keeps_them { source } else { copy };
        let end = self.read(limit, &name, TRIMMED.1).await?.end;
        let offset = (end - self.below(4) as Offset).max(self.history.lock().trimmed_to);
        self.history.lock().trimmed_to = offset;
        self.retry(&format!("delete the records before {offset}"), async || {
            mirrored::delete_records(&source.cx, TRIMMED, offset).await?;
            let log = read().await?;
            require(if keeps_them { log.end } else { log.start } >= offset, "the copy has not followed")
        })
        .await
    }

    /// The mirrors that copy to `site`.
    pub(super) fn mirrors_at(&self, site: &Site) -> &'static [&'static str] {
        if self.plan.has_side_mirror && site.name == self.sites[1].name {
            &[MIRROR, SIDE_MIRROR]
        } else {
            &[MIRROR]
        }
    }

    pub(super) async fn create_mirrors(&self, source: &Site, copy: &Site) -> Result<(), String> {
        if self.plan.copy_acls {
            self.grant_access(source).await?;
        }
        for (name, options) in self.plan.mirrors(self.model.clock().now()) {
            self.retry("create the mirror", async || {
                mirrors::create(&copy.admin(&self.env).await?, name, &source.access(), &options, false)
                    .await?;
                Ok(())
            })
            .await?;
        }
        if self.plan.has_start_time {
            let read = async || reader::read_log(&copy.cx, &topic_name(TRIMMED.0), TRIMMED.1).await;
            let find = async || {
                let log = read().await?;
                require(!log.records.is_empty(), "the copy has not started")?;
                Ok(log.records[0].0)
            };
            let start = self.retry("find the start of the copy", find).await?;
            let history = &mut *self.history.lock();
            history.trimmed_to = history.trimmed_to.max(start);
        }
        Ok(())
    }

    async fn grant_access(&self, site: &Site) -> Result<(), String> {
        let acl = |permission, name: &str, pattern_type| Acl {
            pattern: Pattern { resource_type: "TOPIC", name: name.to_owned(), pattern_type },
            principal: "User:app".to_owned(),
            host: "*".to_owned(),
            operation: "READ",
            permission,
        };
        let wanted = [acl("ALLOW", "*", "LITERAL"), acl("DENY", &topic_name(KEPT), "PREFIXED")];
        self.retry("create ACLs", async || {
            let created = acls::create(&site.admin(&self.env).await?, &wanted).await?;
            require(created.iter().all(Result::is_ok), "one is rejected")
        })
        .await
    }

    /// A failback of several mirrors selects only their present topics.
    pub(super) async fn select_all_topics(&self, copy: &Site) -> Result<(), String> {
        self.retry("select all topics", async || {
            let admin = copy.admin(&self.env).await?;
            let mirror = mirrors::describe_one(&admin, MIRROR, None).await?.mirror;
            let options = MirrorOptions { topics: NameFilter::default(), ..mirror.options.clone() };
            mirrors::alter(&admin, &mirror, None, options, false).await?;
            Ok(())
        })
        .await
    }

    /// Sends `action` for each whole mirror, without the CLI's checks.
    pub(super) async fn send(&self, copy: &Site, action: TopicAction) -> Result<(), String> {
        self.retry(&format!("{action:?}"), async || {
            let admin = copy.admin(&self.env).await?;
            for mirror in self.mirrors_at(copy) {
                mirrors::change(&admin, mirror, MirrorChange::Topics { names: None, action }, false).await?;
            }
            Ok(())
        })
        .await
    }

    /// Promotes the trimmed or the compacted topic alone.
    pub(super) async fn promote_topic(&self, copy: &Site, topic: u32) -> Result<(), String> {
        let mirror = self.mirrors_at(copy).last().unwrap_or(&MIRROR);
        self.retry(&format!("promote {} at {}", topic_name(topic), copy.name), async || {
            let topics =
                mirrors::promote(&copy.admin(&self.env).await?, &request(mirror, Some(topic))).await?.topics;
            topics
                .iter()
                .find_map(|it| it.error.as_ref())
                .map_or(Ok(()), |error| Err(format!("{error:?}").into()))
        })
        .await
    }

    pub(super) async fn switch(&self, copy: &Site, kind: SwitchKind) -> Result<Cuts, String> {
        let mut names = self.mirrors_at(copy).to_vec();
        if names.len() > 1 && self.below(2) == 0 {
            names.reverse();
        }
        self.retry(&format!("{kind:?} at {}", copy.name), async || {
            let (admin, mut topics) = (copy.admin(&self.env).await?, Vec::new());
            for name in &names {
                topics.extend(match kind {
                    SwitchKind::Failover => mirrors::failover(&admin, &request(name, None)).await?.topics,
                    _ => mirrors::promote(&admin, &request(name, None)).await?.topics,
                });
            }
            if let Some(error) = topics.iter().find_map(|it| it.error.as_ref()) {
                return Err(format!("{error:?}").into());
            }
            let cut = |slot: Slot| {
                let topic = topics.iter().find(|it| it.name == topic_name(slot.0))?;
                Some((slot, *topic.end_offsets.as_ref()?.get(slot.1 as usize)?))
            };
            let cuts: Option<Cuts> = self.history.lock().slots().into_iter().map(cut).collect();
            Ok(cuts.ok_or("a partition was left out")?)
        })
        .await
    }

    pub(super) async fn fail_back(&self, former: &Site, current: &Site) -> Result<(), String> {
        self.retry("fail back", async || {
            let (admin, other) = (former.admin(&self.env).await?, current.admin(&self.env).await?);
            if self.plan.copy_acls {
                // A failback stops for a pattern that the first mirror has narrowed.
                let (ours, theirs) = (acls::list(&admin, &[]).await?, acls::list(&other, &[]).await?);
                for acl in ours.difference(&theirs).filter(|it| it.permission == "ALLOW") {
                    acls::delete(&admin, acl).await?;
                }
            }
            for topic in
                mirrors::failback(&self.env, &admin, &other, &current.access(), &request(MIRROR, None))
                    .await?
                    .topics
            {
                topic.result.map_err(|error| format!("{}: {error:?}", topic.name))?;
            }
            Ok(())
        })
        .await
    }

    /// The metadata of all nodes of `site`.
    pub(super) async fn images(&self, site: &Site) -> Result<Vec<Arc<MetadataImage>>, String> {
        let images = || site.hosts.iter().map(Host::image).collect::<Option<Vec<_>>>();
        self.retry("wait for all nodes", async || Ok(images().ok_or("a node is down")?)).await
    }

    /// Waits until each node has all partitions in `state`. A node that is behind would reject a produce for good.
    pub(super) async fn until_applied(&self, site: &Site, state: TopicState) -> Result<(), String> {
        let slots = self.history.lock().slots();
        let has_applied = |image: Arc<MetadataImage>| {
            slots.iter().all(|slot| image.topics().partition(&topic_name(slot.0), slot.1).is_some())
                && image.mirrored_topics().all(|it| it.state == state)
        };
        self.retry(&format!("wait until {} is {}", site.name, state.name()), async || {
            require(site.hosts.iter().all(|it| it.image().is_some_and(has_applied)), "a node is behind")
        })
        .await
    }

    /// Waits until the mirror copies the offsets of `group`. A member that joined earlier would start an unrelated local group.
    pub(super) async fn until_following(&self, site: &Site, group: u32) -> Result<(), String> {
        let follows = |image: Arc<MetadataImage>| {
            image.group_location(MIRROR, &group_id(group)) == Some(GroupLocation::Source)
        };
        self.retry(&format!("wait until group {group} follows at {}", site.name), async || {
            require(site.hosts.iter().any(|it| it.image().is_some_and(follows)), "it is not listed")
        })
        .await
    }

    pub(super) async fn until_in_sync(&self, machines: &[MutexGuard<'_, Machine>]) -> Result<(), String> {
        let is_in_sync = |image: Arc<MetadataImage>| {
            image.topics().iter().flat_map(|topic| topic.iter()).all(|(_, it)| it.isr.len() == machines.len())
        };
        self.retry("wait for full ISRs", async || {
            require(
                machines.iter().filter_map(|it| it.node()).all(|it| is_in_sync(it.image())),
                "one is short",
            )
        })
        .await
    }
}

//! Decides what a restore does, and finds what would stop it. It changes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::settings::{self, Defaults, RETENTION};
use super::{PlannedTopic, RestoreOptions, RestorePlan, TopicStatus, access, cluster, groups, some_of};
use crate::admin::AdminClient;
use crate::admin::configs::{self, ConfigKind};
use crate::admin::items::has_code;
use crate::admin::text::duration;
use crate::backup::format::{Manifest, PointId};
use crate::backup::schemas::{self, SchemaPlan};
use crate::backup::{BackupError, BackupStore, Selection, last_point_with, needed_bytes, select};
use crate::config::Props;
use crate::env::net::BoxFuture;
use crate::schema::mirror::{NameMatcher, TopicState};
use crate::schema::restore::{RestoreOrigin, RestoreTarget};
use crate::telemetry::text::escaped;
use crate::types::{CollectBTree, ErrorCode, Ms};

/// The plan warns if the point is older than this fraction of a topic's retention.
const NOTABLE_AGE_DIVISOR: Ms = 10;
/// It also warns of a topic whose point is this much older than the newest one.
const NOTABLE_LAG_MS: Ms = 3_600_000;

/// The topics that each warning concerns.
type Notices = BTreeMap<String, Vec<String>>;

struct Planner<'a> {
    store: &'a BackupStore,
    client: &'a AdminClient,
    options: &'a RestoreOptions,
    matcher: NameMatcher,
    target: RestoreTarget,
    notices: Notices,
}

fn rejected<T>(message: String) -> Result<T, BackupError> {
    Err(BackupError::Rejected(message))
}

fn reads_as_name(pattern: &str) -> bool {
    pattern.bytes().all(|it| it.is_ascii_alphanumeric() || b"._-".contains(&it))
}

pub fn plan<'a>(
    store: &'a BackupStore,
    client: &'a AdminClient,
    options: RestoreOptions,
) -> BoxFuture<'a, Result<RestorePlan, BackupError>> {
    Box::pin(build(store, client, options))
}

async fn build(
    store: &BackupStore,
    client: &AdminClient,
    mut options: RestoreOptions,
) -> Result<RestorePlan, BackupError> {
    // A pattern that reads as a topic name means that topic, so `orders.v1` does not also restore `orders-v1`.
    for pattern in options.topics.include.iter_mut().chain(&mut options.topics.exclude) {
        if reads_as_name(pattern) {
            *pattern = pattern.replace('.', r"\.");
        }
    }
    let matcher =
        options.topics.compile().or_else(|why| rejected(format!("Cannot use the topic filter: {why}")))?;
    for (key, value) in &options.configs {
        settings::check(key, value).or_else(|why| rejected(format!("Cannot set {}: {why}", escaped(key))))?;
    }
    Box::pin(cluster::require_support(client)).await?;
    let target = cluster::describe(client).await;
    if has_code(&target, ErrorCode::ClusterAuthorizationFailed) {
        return rejected("A restore needs Alter on the cluster. Run it as a super user".to_owned());
    }
    let target = target?;
    let mut planner = Planner { store, client, options: &options, matcher, target, notices: Notices::new() };
    let unfinished = planner.unfinished().await?;
    // The other topics of an interrupted restore have to come from the same time.
    let at = unfinished
        .iter()
        .map(|(origin, _)| origin.at.min(options.at.unwrap_or(Ms::MAX)))
        .max()
        .or(options.at);
    let selection = select(store, at).await?;
    let is_registry_unfinished = unfinished.iter().any(|(origin, _)| planner.is_registry(&origin.topic));
    let schemas = if is_registry_unfinished {
        SchemaPlan::RestoreTopic
    } else if options.schemas && !options.renames.contains_key(schemas::TOPIC) {
        Box::pin(schemas::plan(store, client, &selection)).await.or_else(|error| match &error {
            BackupError::Store(_) | BackupError::Unavailable(_) | BackupError::Rejected(_) => Err(error),
            BackupError::Cluster(cause) if cause.is_transient() => Err(error),
            _ => rejected(format!(
                "Cannot compare the schemas: {}. Pass --no-schemas to restore only the topics",
                error.to_string().trim_end_matches('.')
            )),
        })?
    } else {
        SchemaPlan::Nothing
    };
    let sources = planner.sources(&selection, &unfinished, &schemas).await?;
    planner.require_named(&selection, &sources, at).await?;
    let time = selection.manifests.iter().map(|it| it.id.time).max().unwrap_or_default();
    let mut topics = planner.topics(sources, time)?;
    Box::pin(planner.configure(&mut topics)).await?;
    let invalid = cluster::begin(client, &topics, true).await?;
    if !invalid.is_empty() {
        let causes: Vec<_> =
            invalid.iter().map(|(topic, why)| format!("{topic}: {}", why.trim_end_matches('.'))).collect();
        return rejected(format!("The cluster rejects topics of this restore. {}", some_of(&causes, "; ")));
    }
    measure(store, &mut topics).await?;
    for topic in topics.iter().filter(|it| time.saturating_sub(it.point.time) > NOTABLE_LAG_MS) {
        let notice =
            format!("The backup of another selection ended with the point {}, which restores", topic.point);
        planner.notices.entry(notice).or_default().push(topic.name.clone());
    }
    let groups = if options.skips_groups { Vec::new() } else { groups::names(&topics) };
    if let Some(unknown) = options.reset_groups.iter().find(|it| !groups.contains(it)) {
        return rejected(format!("Group {} has no offsets on the topics of this restore", escaped(unknown)));
    }
    let active = groups::with_members(client, &groups).await;
    if !active.is_empty() {
        planner.notices.insert(
            "These groups have members, and get no offsets until the members have stopped".to_owned(),
            active,
        );
    }
    let mut warnings: Vec<String> = selection.manifests.iter().flat_map(|it| it.warnings.clone()).collect();
    warnings.extend(selection.warning.clone());
    warnings.extend(
        planner.notices.iter().map(|(text, names)| format!("{}: {}.", escaped(text), some_of(names, ", "))),
    );
    let acls =
        if options.acls { Box::pin(access::missing_acls(client, &selection)).await? } else { Vec::new() };
    let memberships = if options.acls {
        Box::pin(access::missing_memberships(client, &selection)).await?
    } else {
        Vec::new()
    };
    let mut quotas = Vec::new();
    if options.topics.include.is_empty() {
        match Box::pin(access::missing_quotas(client, &selection)).await {
            Ok(missing) => quotas = missing,
            Err(error) => warnings
                .push(format!("Quotas are not restored, because the cluster's cannot be listed: {error}.")),
        }
    }
    let gaps =
        topics.iter().flat_map(|topic| topic.manifest.gaps.iter().filter(|gap| gap.topic == topic.source));
    let gaps = gaps.cloned().collect();
    let (throttle, reset_groups) = (options.throttle, options.reset_groups.clone());
    Ok(RestorePlan {
        topics,
        groups,
        schemas,
        acls,
        memberships,
        quotas,
        gaps,
        warnings,
        throttle,
        reset_groups,
    })
}

impl Planner<'_> {
    fn name_of<'n>(&'n self, source: &'n str) -> &'n str {
        self.options.renames.get(source).map_or(source, String::as_str)
    }

    /// True if the topic is restored as the schema registry's.
    fn is_registry(&self, source: &str) -> bool {
        self.options.schemas && source == schemas::TOPIC && !self.options.renames.contains_key(source)
    }

    /// True if the options select the topic as an ordinary one.
    fn selects(&self, source: &str) -> bool {
        let is_named = || {
            self.options.renames.contains_key(source)
                || self.options.topics.include.iter().any(|it| it == source)
        };
        self.matcher.matches(source)
            && (source != schemas::TOPIC || (is_named() && !self.is_registry(source)))
    }

    /// The earlier restores that this one continues, with their points. The reset of a group continues a finished one.
    async fn unfinished(&self) -> Result<Vec<(RestoreOrigin, PointId)>, BackupError> {
        let points: BTreeMap<String, PointId> =
            self.store.points().await?.into_iter().map(|it| (it.key(), it)).collect_btree();
        let mut found = Vec::new();
        for (name, topic) in &self.target.topics {
            let Some(topic) = topic else { continue };
            let (origin, is_finished) = (&topic.origin, topic.state == TopicState::Stopped);
            let is_continued = if is_finished {
                self.selects(&origin.topic) && !self.options.reset_groups.is_empty()
            } else {
                self.selects(&origin.topic) || self.is_registry(&origin.topic)
            };
            if !is_continued || self.name_of(&origin.topic) != name {
                continue;
            }
            let why = match points.get(&origin.point) {
                Some(point) if self.options.at.is_none_or(|at| point.time <= at) => {
                    found.push((origin.clone(), *point));
                    continue;
                }
                _ if is_finished => continue,
                Some(point) => format!(
                    "the point {point}, which is later than --at. Continue it with --at {point}, or delete"
                ),
                None => format!("{}, which this backup does not have. Delete", escaped(&origin.point)),
            };
            return rejected(format!("Topic {name} is partly restored from {why} the topic first"));
        }
        Ok(found)
    }

    /// The manifest of each topic to restore, by its name in the backup.
    async fn sources(
        &mut self,
        selection: &Selection,
        unfinished: &[(RestoreOrigin, PointId)],
        schemas: &SchemaPlan,
    ) -> Result<BTreeMap<String, Arc<Manifest>>, BackupError> {
        let registry = schemas::source(selection).filter(|_| matches!(schemas, SchemaPlan::RestoreTopic));
        let selected = selection.topics().filter(|(_, topic)| self.selects(&topic.name)).chain(registry);
        let mut sources: BTreeMap<_, _> =
            selected.map(|(manifest, topic)| (topic.name.clone(), Arc::clone(manifest))).collect_btree();
        let mut manifests: BTreeMap<_, _> =
            selection.manifests.iter().map(|it| (it.id, Arc::clone(it))).collect_btree();
        for (origin, point) in unfinished {
            let manifest = match manifests.get(point) {
                Some(manifest) => Arc::clone(manifest),
                None => Arc::new(self.store.manifest(*point).await?),
            };
            manifests.insert(*point, Arc::clone(&manifest));
            sources.insert(origin.topic.clone(), manifest);
            let notice =
                format!("This continues an earlier restore from {point}. For another point, first delete");
            let name = self.name_of(&origin.topic).to_owned();
            self.notices.entry(notice).or_default().push(name);
        }
        Ok(sources)
    }

    /// Fails if the options name a topic that would not be restored.
    async fn require_named(
        &self,
        selection: &Selection,
        sources: &BTreeMap<String, Arc<Manifest>>,
        at: Option<Ms>,
    ) -> Result<(), BackupError> {
        let literals: Vec<String> = self
            .options
            .topics
            .include
            .iter()
            .map(|it| it.replace(r"\.", "."))
            .filter(|it| reads_as_name(it))
            .collect();
        for name in literals.iter().chain(self.options.renames.keys()) {
            let is_stored = selection.topics().any(|(_, topic)| topic.name == *name);
            if sources.contains_key(name) || (is_stored && !self.options.renames.contains_key(name)) {
                continue;
            }
            let shown = escaped(name);
            if is_stored {
                return rejected(format!(
                    "--rename names topic {shown}, which --topics and --exclude-topics do not select"
                ));
            }
            let mut last = last_point_with(self.store, name, at).await?;
            if last.is_none() && at.is_some() {
                last = last_point_with(self.store, name, None).await?;
            }
            return rejected(match last {
                Some(point) => format!(
                    "Topic {shown} is not in the selected point. The last point that has it is {point}: pass --at {point}"
                ),
                None => format!("No point of this backup has topic {shown}"),
            });
        }
        if literals.is_empty()
            && !self.options.topics.include.is_empty()
            && sources.keys().all(|it| self.is_registry(it))
        {
            return rejected("No topic of the selected point matches --topics".to_owned());
        }
        Ok(())
    }

    /// Fails if a name is taken.
    fn topics(
        &self,
        sources: BTreeMap<String, Arc<Manifest>>,
        at: Ms,
    ) -> Result<Vec<PlannedTopic>, BackupError> {
        let (mut topics, mut names, mut taken) = (Vec::new(), BTreeSet::new(), Vec::new());
        let brokers = i16::try_from(self.target.broker_count).unwrap_or(i16::MAX);
        for (source, manifest) in sources {
            let name = self.name_of(&source).to_owned();
            if !names.insert(name.clone()) {
                return rejected(format!(
                    "Two topics would be restored as {}. Change --rename",
                    escaped(&name)
                ));
            }
            let Ok(position) = manifest.topics.binary_search_by(|it| it.name.cmp(&source)) else {
                return rejected(format!(
                    "The point {} does not have topic {}",
                    manifest.id,
                    escaped(&source)
                ));
            };
            let stored = &manifest.topics[position];
            let default =
                stored.replication_factor.max(self.target.default_replication_factor).min(brokers).max(1);
            let mut topic = PlannedTopic {
                point: manifest.id,
                partitions: stored.partitions.len(),
                replication_factor: self.options.replication_factor.unwrap_or(default),
                bytes: 0,
                status: TopicStatus::New,
                configs: Props::new(),
                source,
                name,
                manifest,
                position,
                at,
            };
            match self.target.topics.get(&topic.name) {
                None => {}
                Some(Some(found)) if topic.is_origin(&found.origin) => {
                    let is_finished = found.state == TopicState::Stopped;
                    topic.status = if is_finished { TopicStatus::Restored } else { TopicStatus::Continued };
                    topic.replication_factor = found.replication_factor;
                }
                Some(Some(found)) => {
                    let key = &found.origin.point;
                    let point = PointId::parse(key).map_or_else(|| key.clone(), |it| it.to_string());
                    taken.push(format!("{} (restored with --at {point})", topic.name));
                }
                Some(None) => taken.push(topic.name.clone()),
            }
            topics.push(topic);
        }
        if !taken.is_empty() {
            return rejected(format!(
                "A restore never overwrites a topic, and these exist: {}. Restore them under other names with --rename OLD=NEW, or select \
                 other topics with --topics or --exclude-topics",
                some_of(&taken, ", ")
            ));
        }
        Ok(topics)
    }

    /// Fails if retention would delete all records of every topic as soon as it is restored.
    async fn configure(&mut self, topics: &mut [PlannedTopic]) -> Result<(), BackupError> {
        let defaults = Defaults::read(self.client).await;
        let existing = topics.iter().filter(|it| it.status != TopicStatus::New);
        let existing = Vec::from_iter(existing.map(|it| it.name.clone()));
        let described = configs::describe(self.client, ConfigKind::Topic, &existing).await?;
        let mut current: BTreeMap<_, _> = existing.into_iter().zip(described).collect_btree();
        let (now, mut expired, mut keeps_records) = (self.client.now(), Vec::new(), false);
        for topic in topics {
            let is_registry = self.is_registry(&topic.source);
            let overrides = if is_registry { Props::new() } else { self.options.configs.clone() };
            let (is_new, age) = (topic.status == TopicStatus::New, now.saturating_sub(topic.point.time));
            let mut notices = Vec::new();
            let mut settings =
                defaults.settings_of(topic.stored(), topic.replication_factor, &mut |it| notices.push(it));
            if topic.replication_factor < topic.stored().replication_factor {
                notices.push(format!("The replication factor is lowered to {}", topic.replication_factor));
            }
            notices.retain(|_| is_new);
            if let Some(Ok(entries)) = current.remove(&topic.name) {
                settings.extend(entries.into_iter().filter_map(|it| Some((it.key, it.value?))));
            }
            let is_finished = topic.status == TopicStatus::Restored;
            for (key, value) in overrides.iter().filter(|(key, value)| settings.get(*key) != Some(value)) {
                notices.push(if is_finished {
                    format!("--config does not change a topic that is restored. Set {key}={value} with `ottla configs set` on")
                } else {
                    let old = settings.get(key).map_or("the default", String::as_str);
                    format!("{key}={value} replaces {old}, until you change it with `ottla configs set`, on")
                });
            }
            settings.extend(overrides.clone());
            let has_records = !is_registry && topic.stored().partitions.iter().any(|it| it.start < it.end);
            match defaults.retention_ms(&settings).filter(|_| has_records && !is_finished) {
                Some(ms) if ms <= age && !overrides.contains_key(RETENTION) => {
                    expired.push(format!("{} ({})", topic.name, duration(ms)))
                }
                retention => {
                    keeps_records |= has_records;
                    notices.extend(retention.filter(|ms| age > ms / NOTABLE_AGE_DIVISOR).map(|ms| format!(
                        "The point is {} old, so a retention of {} deletes its oldest records soon after the restore, unless you pass \
                         --config {RETENTION}=-1",
                        duration(age),
                        duration(ms)
                    )));
                }
            }
            notices.into_iter().for_each(|it| self.notices.entry(it).or_default().push(topic.name.clone()));
            topic.configs = match topic.status {
                TopicStatus::New => settings,
                TopicStatus::Continued => overrides,
                TopicStatus::Restored => Props::new(),
            };
        }
        if !expired.is_empty() && keeps_records {
            // The lost cluster would have deleted them too, and --config would change every other topic.
            let notice = format!(
                "Retention deletes all records of some topics right after the restore. To keep them, first restore only those with --topics \
                 and --config {RETENTION}=-1, and then run this command"
            );
            self.notices.insert(notice, expired);
        } else if !expired.is_empty() {
            return rejected(format!(
                "The point is older than the retention of these topics, which would delete all their records at once: {}. Pass --config \
                 {RETENTION}=-1 or another retention",
                some_of(&expired, ", ")
            ));
        }
        Ok(())
    }
}

async fn measure(store: &BackupStore, topics: &mut [PlannedTopic]) -> Result<(), BackupError> {
    let manifests: BTreeMap<PointId, Arc<Manifest>> =
        topics.iter().map(|it| (it.point, Arc::clone(&it.manifest))).collect_btree();
    for (point, manifest) in manifests {
        let partitions = topics.iter().filter(|it| it.point == point).flat_map(|it| &it.stored().partitions);
        let wanted =
            partitions.filter(|it| it.start < it.end).map(|it| (it.stream, it.start..it.end)).collect_btree();
        let bytes = needed_bytes(store, &manifest, &wanted).await?;
        for topic in topics.iter_mut().filter(|it| it.point == point) {
            topic.bytes = topic.stored().partitions.iter().filter_map(|it| bytes.get(&it.stream)).sum();
        }
    }
    Ok(())
}

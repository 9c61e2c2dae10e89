//! Copies the offsets of consumer groups, and moves groups between the clusters. See `docs/architecture/mirroring.md`.
//!
//! The group coordinators store all state and check each write, so a round can be cancelled or repeated at any point.

mod brokers;
mod copy_back;
mod history;
mod plan;
mod round;
mod share;
mod source_groups;
mod source_topics;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use self::brokers::LocalBrokers;
use self::history::GroupHistory;
use self::plan::AgreedOffsets;
use self::round::{GroupOutcome, Outcomes, Round};
use self::share::{ShareListing, ShareSync};
use self::source_groups::{Listing, SOURCE_TIMEOUT, SourceReader};
use super::context::MirrorContext;
use super::source::{self, in_time, printable};
use super::stale_broker;
use crate::admin::{AdminClient, AdminError};
use crate::coordinator::group::mirror::new_copies::is_new_copy;
use crate::coordinator::group::mirror::rpc::{GroupsCall, ShardCall};
use crate::coordinator::routing::CONSUMER_OFFSETS;
use crate::metadata::MetadataImage;
use crate::schema::mirror::{
    BrokerChange, GroupChange, GroupLocation, NameMatcher, SkippedGroup, SourceAccess, SyncError, SyncStatus,
    TopicState,
};
use crate::types::{CollectBTree, Ms, TopicId};

/// The pause between rounds over all groups. It grows with their duration, up to [`INTERVAL_MAX`].
const INTERVAL_MIN: Duration = Duration::from_secs(1);
const INTERVAL_MAX: Duration = Duration::from_secs(5);
/// The pause between rounds over the groups whose members wait here.
const WAITING_INTERVAL: Duration = Duration::from_millis(200);
const LOCATIONS_PER_REQUEST: usize = 5_000;

/// The group sync of one mirror, on the broker that coordinates it.
pub(crate) struct GroupSync {
    context: Arc<MirrorContext>,
    mirror: String,
    client: Mutex<Option<(SourceAccess, Arc<AdminClient>)>>,
    agreed: Mutex<BTreeMap<String, AgreedOffsets>>,
    histories: Mutex<BTreeMap<String, GroupHistory>>,
    started: Instant,
    progress: Mutex<Progress>,
    /// The final sync holds this, so that no new round invalidates its writes.
    final_sync: tokio::sync::Mutex<()>,
    shares: ShareSync,
}

#[derive(Default)]
struct Progress {
    groups: BTreeMap<String, GroupOutcome>,
    skipped: BTreeMap<String, SkippedGroup>,
    not_copied_back: BTreeMap<String, SkippedGroup>,
    /// When the last complete round began.
    synced_at: Option<Instant>,
    error: Option<SyncError>,
}

/// The groups of both clusters that a full round covers.
struct Discovery {
    names: Vec<String>,
    selected: NameMatcher,
    source: Option<(Arc<AdminClient>, Listing)>,
    /// Set if groups may be missing.
    error: Option<SyncError>,
}

impl Discovery {
    fn share_listing(&self) -> Option<ShareListing> {
        let (client, listing) = self.source.as_ref()?;
        Some(ShareListing { client: Arc::clone(client), coordinators: listing.share_groups.clone() })
    }
}

struct SyncResult {
    /// Set if the round was incomplete.
    error: Option<SyncError>,
    /// The topics on which a group that is not held may lack an offset.
    unsettled: BTreeSet<TopicId>,
}

/// The first of [`GroupOutcome::blockers`] for each topic.
fn blockers(outcomes: &Outcomes) -> BTreeMap<Option<TopicId>, SyncError> {
    let mut blockers = BTreeMap::new();
    for (name, outcome) in outcomes {
        let own = outcome.iter().flat_map(|it| &it.blockers);
        for (topic, why) in own.chain(outcome.as_ref().err().map(|why| (&None, why))) {
            blockers.entry(*topic).or_insert_with(|| SyncError {
                names_group: true,
                ..SyncError::new("Cannot sync a group", printable(&format!("{name}: {why}")))
            });
        }
    }
    blockers
}

impl GroupSync {
    pub(crate) fn new(context: Arc<MirrorContext>, mirror: String) -> Arc<GroupSync> {
        let (client, agreed, histories, progress, final_sync) = Default::default();
        Arc::new(GroupSync {
            shares: ShareSync::new(Arc::clone(&context), mirror.clone()),
            context,
            mirror,
            client,
            agreed,
            histories,
            started: Instant::now(),
            progress,
            final_sync,
        })
    }

    /// Runs until it is dropped. A switch interrupts the current round, which may be waiting for a source that is gone.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut images = self.context.images();
        loop {
            let switched = self.topics_in(&self.context.image(), |it| !it.is_copy());
            let next_switch = async {
                while images.changed().await.is_ok() {
                    if !self.topics_in(&self.context.image(), |it| !it.is_copy()).is_subset(&switched) {
                        return true;
                    }
                }
                false
            };
            tokio::select! {
                biased;
                is_running = next_switch => if !is_running { return },
                () = self.follow(!switched.is_empty()) => {}
            }
        }
    }

    /// Syncs the share groups after each listing of [`GroupSync::run`], until it is dropped.
    pub(crate) async fn run_share_groups(self: Arc<Self>) {
        self.shares.run().await;
    }

    pub(crate) fn fill_status(&self, status: &mut SyncStatus) {
        self.fill_consumer_status(status);
        let image = self.context.image();
        if self.has_new_topics(&image) || !self.topics_in(&image, TopicState::is_copy).is_empty() {
            self.shares.fill_status(&image, status);
        }
    }

    fn fill_consumer_status(&self, status: &mut SyncStatus) {
        let progress = self.progress.lock();
        status.groups_age_ms = progress.synced_at.map(|at| at.elapsed().as_millis() as Ms);
        status.errors.extend(progress.error.clone());
        status.groups = progress.groups.values().filter_map(|it| it.status.clone()).collect();
        let image = self.context.image();
        if self.has_new_topics(&image) || !self.topics_in(&image, TopicState::is_copy).is_empty() {
            status.groups_not_copied_back.clone_from(&progress.not_copied_back);
        }
        if self.topics_in(&image, TopicState::is_copy).is_empty() {
            return;
        }
        let is_copy = |name: &&String| {
            image.mirrored_topic(image.topics().id_of(name)).is_some_and(|it| it.state.is_copy())
        };
        let skipped = progress.skipped.iter().filter_map(|(name, group)| {
            let topics: Vec<_> = group.topics.iter().filter(is_copy).cloned().collect();
            (topics.is_empty() == group.topics.is_empty())
                .then(|| (name.clone(), SkippedGroup { topics, ..group.clone() }))
        });
        status.skipped_groups = skipped.collect_btree();
    }

    /// The groups that read one of `topics`, and no longer follow the source.
    pub(crate) fn local_readers_of(&self, topics: &BTreeSet<String>) -> BTreeSet<String> {
        let progress = self.progress.lock();
        let local = progress
            .groups
            .values()
            .filter_map(|it| it.status.as_ref())
            .filter(|it| it.location == GroupLocation::Local);
        local
            .filter(|it| it.topics.iter().any(|name| topics.contains(name)))
            .map(|it| it.group.clone())
            .collect_btree()
    }

    /// Copies the last offsets of drained topics, and returns the reason for each topic where that failed. An offset beyond the end
    /// of the source's log stays clamped.
    pub(crate) async fn finish(&self, topics: &[TopicId]) -> BTreeMap<TopicId, SyncError> {
        let _exclusive = self.final_sync.lock().await;
        let blockers = match self.discover(true).await {
            Ok(Discovery { error: Some(why), .. }) | Err(why) => BTreeMap::from([(None, why)]),
            Ok(found) => {
                let shares = async {
                    let Some(listing) = found.share_listing() else { return BTreeMap::new() };
                    self.shares.finish(&listing).await
                };
                let (outcomes, mut all) = join(self.round(&found, &found.names, false), shares).await;
                all.extend(blockers(&outcomes));
                all
            }
        };
        topics
            .iter()
            .filter_map(|id| Some((*id, blockers.get(&Some(*id)).or(blockers.get(&None))?.clone())))
            .collect_btree()
    }

    /// Holds the local groups of `Truncating` topics, and lowers their offsets to the truncation points.
    pub(crate) async fn rewind(&self, topics: &[TopicId]) -> Result<(), String> {
        let image = self.context.image();
        let versions: Vec<_> =
            topics.iter().filter_map(|id| Some(image.mirrored_topic(*id)?.version())).collect();
        let result = self.brokers(&image).call_every_shard(&|| ShardCall::Rewind(versions.clone())).await;
        result.error.map_or(Ok(()), |why| Err(format!("Cannot rewind the groups of this cluster: {why}")))
    }

    fn topics_in(&self, image: &MetadataImage, is_wanted: fn(TopicState) -> bool) -> BTreeSet<TopicId> {
        image
            .mirrored_topics()
            .filter(|it| it.mirror == self.mirror && is_wanted(it.state))
            .map(|it| it.id)
            .collect_btree()
    }

    /// True if the mirror would copy a new topic. Until it has one, it may still have offsets to copy back.
    fn has_new_topics(&self, image: &MetadataImage) -> bool {
        image.mirror(&self.mirror).is_some_and(|it| it.new_topics.is_some_and(TopicState::is_copying))
    }

    fn brokers<'a>(&'a self, image: &'a MetadataImage) -> LocalBrokers<'a> {
        LocalBrokers { context: &self.context, mirror: &self.mirror, image }
    }

    async fn follow(&self, is_after_switch: bool) {
        if is_after_switch && let Ok(found) = self.discover(false).await {
            self.sync(&found, &found.names).await;
        }
        loop {
            let began = Instant::now();
            let image = self.context.image();
            let is_copying =
                self.has_new_topics(&image) || !self.topics_in(&image, TopicState::is_copying).is_empty();
            let new_copies = self.new_copies(&image);
            drop(image);
            let found = self.discover(is_copying).await;
            let error = match &found {
                Ok(found) => {
                    if let Some(listing) = found.share_listing() {
                        self.shares.on_listing(listing);
                    }
                    let synced = self.sync(found, &found.names).await;
                    let error = found.error.clone().or(synced.error);
                    if error.is_none() {
                        self.release_new_copies(&new_copies, &synced.unsettled).await;
                    }
                    error
                }
                Err(why) => Some(why.clone()),
            };
            self.record_round(began, is_copying, error);
            let next_round = Instant::now() + (2 * began.elapsed()).clamp(INTERVAL_MIN, INTERVAL_MAX);
            while Instant::now() < next_round {
                sleep(WAITING_INTERVAL).await;
                let waiting: Vec<String> = self
                    .progress
                    .lock()
                    .groups
                    .iter()
                    .filter(|it| it.1.is_waiting)
                    .map(|it| it.0.clone())
                    .collect();
                if let Ok(found) = &found {
                    self.sync(found, &waiting).await;
                }
            }
        }
    }

    /// The creation time of each copy whose consumers may wait for its first offsets.
    fn new_copies(&self, image: &MetadataImage) -> Vec<(TopicId, Ms)> {
        let now = self.context.env.clock.now();
        let new = image.mirrored_topics().filter(|it| it.mirror == self.mirror && is_new_copy(it, now));
        new.map(|it| (it.id, it.created_at)).collect()
    }

    /// Each round repeats this while a copy is new, because a group coordinator keeps it only in memory.
    async fn release_new_copies(&self, copies: &[(TopicId, Ms)], unsettled: &BTreeSet<TopicId>) {
        let first_unsettled = copies.iter().filter(|it| unsettled.contains(&it.0)).map(|it| it.1).min();
        let settled = copies.iter().map(|it| it.1).filter(|at| first_unsettled.is_none_or(|it| *at < it));
        if let Some(created_at) = settled.max() {
            let image = self.context.image();
            self.brokers(&image).call_every_shard(&|| ShardCall::SyncedUntil(created_at)).await;
        }
    }

    fn record_round(&self, began: Instant, has_read_source: bool, error: Option<SyncError>) {
        let is_complete =
            has_read_source || self.topics_in(&self.context.image(), TopicState::is_copy).is_empty();
        let mut progress = self.progress.lock();
        match &error {
            Some(why) if progress.error.is_none() => {
                tracing::warn!("Retrying the group sync of mirror {}: {why}", self.mirror)
            }
            None if is_complete => progress.synced_at = Some(began),
            _ => {}
        }
        progress.error = error;
        self.agreed.lock().retain(|name, _| progress.groups.contains_key(name));
        self.histories.lock().retain(|name, _| progress.groups.contains_key(name));
    }

    async fn discover(&self, asks_source: bool) -> Result<Discovery, SyncError> {
        let image = self.context.image();
        let mirror = image.mirror(&self.mirror).ok_or_else(|| "The mirror was deleted".to_owned())?;
        let (selected, brokers) = (mirror.options.groups.compile()?, self.brokers(&image));
        let local = brokers.call_every_shard(&|| ShardCall::List).await;
        let mut names = BTreeSet::from_iter(local.names);
        names.extend(image.mirrored_groups(&self.mirror).into_iter().map(|it| it.0));
        names.extend(self.progress.lock().groups.keys().cloned());
        let mut error = local.error.map(|why| SyncError::new("Cannot list the groups of this cluster", why));
        let mut source = None;
        if let Some(access) = image.mirror_source(&self.mirror).filter(|_| asks_source) {
            let listed = self.list_source(access, &mirror.source_cluster_id, &selected).await;
            let failure = listed.as_ref().map_or_else(Some, |it| it.1.error.as_ref());
            error = failure
                .map(|why| {
                    SyncError::new("Cannot list the groups of the source", printable(&why.to_string()))
                })
                .or(error);
            source = listed.ok();
        }
        if let Some((_, listing)) = &source {
            names.extend(listing.coordinators.keys().cloned());
            let mut progress = self.progress.lock();
            progress.skipped.retain(|name, _| listing.error.is_some() || names.contains(name));
            progress.not_copied_back.retain(|name, _| listing.error.is_some() || names.contains(name));
        }
        let has_share_groups = source.as_ref().is_some_and(|it| !it.1.share_groups.is_empty());
        if (has_share_groups || !names.is_empty()) && image.topics().get(CONSUMER_OFFSETS).is_none() {
            brokers.call(self.context.node_id, GroupsCall::CreateOffsetsTopic).await;
            if self.context.image().topics().get(CONSUMER_OFFSETS).is_none() {
                return Err(format!(
                    "{CONSUMER_OFFSETS} does not exist yet. Check offsets.topic.replication.factor if this persists"
                ).into());
            }
        }
        Ok(Discovery { names: Vec::from_iter(names), selected, source, error })
    }

    async fn list_source(
        &self,
        access: SourceAccess,
        cluster_id: &str,
        selected: &NameMatcher,
    ) -> Result<(Arc<AdminClient>, Listing), AdminError> {
        let known = self.client.lock().as_ref().filter(|it| it.0 == access).map(|it| Arc::clone(&it.1));
        let client = match known {
            Some(client) => client,
            None => Arc::new(in_time(SOURCE_TIMEOUT, Box::pin(self.connect(&access, cluster_id))).await?),
        };
        *self.client.lock() = Some((access, Arc::clone(&client)));
        stale_broker::avoid(&client).await?;
        let listing = source_groups::list(&client, selected).await?;
        Ok((client, listing))
    }

    async fn connect(&self, access: &SourceAccess, cluster_id: &str) -> Result<AdminClient, AdminError> {
        source::connect(&self.context, access, Some(cluster_id))
            .await
            .map_err(|it| AdminError::Unreachable(it.to_string()))
    }

    async fn round(&self, found: &Discovery, names: &[String], writes_back: bool) -> Outcomes {
        let (mirror, image) = (self.mirror.as_str(), &self.context.image());
        let cluster_id = &*self.context.cluster.id;
        let source = found
            .source
            .as_ref()
            .map(|(client, listing)| (SourceReader { client, cluster_id, mirror, image }, listing));
        let agreed = writes_back.then_some(&self.agreed);
        let (histories, now) = (&self.histories, self.started.elapsed().as_millis() as Ms);
        Round { brokers: self.brokers(image), source, selected: &found.selected, agreed, histories, now }
            .run(names)
            .await
    }

    /// Runs a round and reports its outcome in the status and the metadata.
    async fn sync(&self, found: &Discovery, names: &[String]) -> SyncResult {
        drop(self.final_sync.lock().await);
        let outcomes = self.round(found, names, true).await;
        let mut error = blockers(&outcomes).remove(&None);
        let unheld = outcomes.values().flatten().filter(|it| !it.is_held());
        let unsettled = unheld.flat_map(|it| it.blockers.keys().flatten()).copied().collect_btree();
        let changes = self.record_outcomes(outcomes);
        for changes in changes.chunks(LOCATIONS_PER_REQUEST) {
            if let Err(why) = self.context.alter(&self.mirror, BrokerChange::Groups(changes.to_vec())).await {
                error = Some(SyncError::new("Cannot store the locations of groups", why));
                break;
            }
        }
        SyncResult { error, unsettled }
    }

    fn record_outcomes(&self, outcomes: Outcomes) -> Vec<GroupChange> {
        let (image, mut progress, mut changes) = (self.context.image(), self.progress.lock(), Vec::new());
        for (group, outcome) in outcomes {
            let Ok(mut outcome) = outcome else { continue };
            let Progress { skipped, not_copied_back, .. } = &mut *progress;
            for (all, found) in
                [(skipped, outcome.skipped.take()), (not_copied_back, outcome.not_copied_back.take())]
            {
                match found {
                    Some(Some(found)) => _ = all.insert(group.clone(), found),
                    Some(None) => _ = all.remove(&group),
                    None => {}
                }
            }
            let (from, to) =
                (image.group_location(&self.mirror, &group), outcome.status.as_ref().map(|it| it.location));
            if from != to {
                changes.push(GroupChange { group: group.clone(), from, to });
            }
            match to {
                Some(_) => progress.groups.insert(group, outcome),
                None => progress.groups.remove(&group),
            };
        }
        changes
    }
}

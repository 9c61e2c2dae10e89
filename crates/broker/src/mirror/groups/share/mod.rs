//! Copies the start offsets and the settings of share groups. See "Share groups" in `docs/architecture/mirroring.md`.
//!
//! It has a task and connections of its own, so that an unavailable share coordinator does not delay the consumer groups.

mod plan;
mod round;
mod source;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use self::round::{Round, Tracked};
use super::brokers::LocalBrokers;
use crate::admin::AdminClient;
use crate::metadata::MetadataImage;
use crate::mirror::context::MirrorContext;
use crate::mirror::source::printable;
use crate::schema::mirror::{GroupStatus, SkippedGroup, SyncError, SyncStatus};
use crate::types::{CollectBTree, Ms, NodeId, TopicId};

const BATCH_GROUPS: usize = 100;
/// A group counts as not copied once its rounds have failed for this long. A change of leaders takes less.
const FAILURE_GRACE: Duration = Duration::from_secs(20);

/// The share groups that the source lists, with their coordinators.
#[derive(Clone)]
pub(super) struct ShareListing {
    pub(super) client: Arc<AdminClient>,
    pub(super) coordinators: BTreeMap<String, NodeId>,
}

pub(super) struct ShareSync {
    context: Arc<MirrorContext>,
    mirror: String,
    listings: watch::Sender<Option<ShareListing>>,
    /// The client of the last listing, and its sibling. A round holds this lock, so that rounds never overlap.
    clients: tokio::sync::Mutex<Option<(Arc<AdminClient>, AdminClient)>>,
    groups: Mutex<BTreeMap<String, Tracked>>,
    /// When the last round began that has ended.
    synced_at: Mutex<Option<Instant>>,
}

impl ShareSync {
    pub(super) fn new(context: Arc<MirrorContext>, mirror: String) -> ShareSync {
        let (listings, clients, groups, synced_at) = Default::default();
        ShareSync { context, mirror, listings, clients, groups, synced_at }
    }

    /// Starts a round, once the current one has ended.
    pub(super) fn on_listing(&self, listing: ShareListing) {
        self.listings.send_replace(Some(listing));
    }

    pub(super) async fn run(&self) {
        let mut listings = self.listings.subscribe();
        listings.mark_changed();
        while listings.changed().await.is_ok() {
            let listing = listings.borrow_and_update().clone();
            if let Some(listing) = listing {
                Box::pin(self.round(&listing, false)).await;
            }
        }
    }

    /// Runs the last round of a promotion. Returns a failure for each topic whose offsets may be stale. `None` stands for any topic.
    pub(super) async fn finish(&self, listing: &ShareListing) -> BTreeMap<Option<TopicId>, SyncError> {
        Box::pin(self.round(listing, true)).await;
        let (image, mut blockers) = (self.context.image(), BTreeMap::new());
        for (name, group) in self.groups.lock().iter() {
            let Some((why, _)) = &group.failure else { continue };
            let cause = printable(&format!("{name}: {why}"));
            let error = SyncError { names_group: true, ..SyncError::new("Cannot sync a share group", cause) };
            match &group.status {
                Some(status) => {
                    blockers.extend(
                        status.topics.iter().map(|it| (Some(image.topics().id_of(it)), error.clone())),
                    );
                }
                None => blockers.extend(group.originals.is_empty().then_some((None, error))),
            }
        }
        blockers
    }

    async fn round(&self, listing: &ShareListing, is_final: bool) {
        let mut clients = self.clients.lock().await;
        let (began, image) = (Instant::now(), self.context.image());
        clients.take_if(|it| !Arc::ptr_eq(&it.0, &listing.client));
        let (_, client) =
            clients.get_or_insert_with(|| (Arc::clone(&listing.client), listing.client.sibling()));
        let names = Vec::from_iter(self.names(&image, listing));
        self.groups.lock().retain(|name, _| names.binary_search(name).is_ok());
        for names in names.chunks(BATCH_GROUPS) {
            let tracked =
                |name: &String| (name.clone(), self.groups.lock().get(name).cloned().unwrap_or_default());
            let (mut batch, image) = (names.iter().map(tracked).collect_btree(), self.context.image());
            let brokers = LocalBrokers { context: &self.context, mirror: &self.mirror, image: &image };
            Round { brokers, client, listed: &listing.coordinators, is_final }.run(&mut batch).await;
            let mut groups = self.groups.lock();
            names.iter().for_each(|name| _ = groups.remove(name));
            groups.extend(batch);
        }
        *self.synced_at.lock() = Some(began);
    }

    /// The selected groups that the source lists, or has listed before.
    fn names(&self, image: &MetadataImage, listing: &ShareListing) -> BTreeSet<String> {
        let recorded =
            image.mirrored_share_groups().into_iter().filter(|it| it.0 == self.mirror).map(|it| it.1);
        let mut names: BTreeSet<String> =
            listing.coordinators.keys().cloned().chain(recorded).collect_btree();
        let selected = image.mirror(&self.mirror).and_then(|it| it.options.groups.compile().ok());
        names.retain(|name| selected.as_ref().is_some_and(|it| it.matches(name)));
        names
    }

    /// Adds the share groups that read a copy to the status of a mirror that has copies or may get some.
    pub(super) fn fill_status(&self, image: &MetadataImage, status: &mut SyncStatus) {
        let is_copy = |name: &&String| image.mirror_copy(image.topics().id_of(name)).is_some();
        let has_copies = image.mirrored_topics().any(|it| it.mirror == self.mirror && it.state.is_copy());
        if has_copies && self.listings.borrow().as_ref().is_some_and(|it| !it.coordinators.is_empty()) {
            let age_ms = self.synced_at.lock().map(|at| at.elapsed().as_millis() as Ms);
            status.groups_age_ms = status.groups_age_ms.zip(age_ms).map(|(a, b)| a.max(b));
        }
        for (name, group) in self.groups.lock().iter() {
            let failure = group.failure.as_ref();
            let lasting = failure.filter(|it| it.1.elapsed() >= FAILURE_GRACE).map(|it| &it.0);
            let reason = group.obstacle.as_ref().or(lasting).map(|it| printable(it));
            if let Some(reason) = reason.clone().filter(|_| !group.originals.is_empty()) {
                let skipped = SkippedGroup { reason, topics: group.originals.clone() };
                status.groups_not_copied_back.insert(name.clone(), skipped);
            }
            let topics: Vec<String> =
                group.status.iter().flat_map(|it| &it.topics).filter(is_copy).cloned().collect();
            let is_unknown = has_copies && group.status.is_none() && group.originals.is_empty();
            if let Some(reason) = reason.filter(|_| is_unknown || !topics.is_empty()) {
                status.skipped_groups.insert(name.clone(), SkippedGroup { reason, topics: topics.clone() });
            }
            if let Some(known) = group.status.as_ref().filter(|_| !topics.is_empty()) {
                let errors = [group.obstacle.as_ref(), failure.map(|it| &it.0), known.error.as_ref()];
                let error =
                    errors.into_iter().flatten().chain(&group.settings_error).next().map(|it| printable(it));
                status.groups.push(GroupStatus { topics, error, ..known.clone() });
            }
        }
    }
}

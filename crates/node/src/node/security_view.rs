//! The metadata from which a node takes SCRAM credentials, delegation tokens, ACLs, quotas and dynamic TLS settings.
//!
//! A restarted controller applies its log only once a leader has committed it again, so its committed image starts at the last
//! snapshot, where a replaced password may still be valid. The view starts at the end of the stored log instead. It switches to the
//! committed image when that has every stored record that can still be committed, so it never steps back during the replay.

use std::path::Path;
use std::sync::Arc;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use tokio::sync::watch;
use uuid::Uuid;

use crate::env::{Disk, Tasks};
use crate::metadata::configs::Configs;
use crate::metadata::features::METADATA_VERSION;
use crate::metadata::{ConfigResource, MetadataDelta, MetadataImage};
use crate::quorum::{Publisher, QuorumError, StoredMetadata, stored_image};
use crate::schema::metadata::MetadataRecord;
use crate::security::NodeSecurity;
use crate::types::NodeId;

/// Reads every metadata record in `log_dir`, committed or not. Blocks.
pub(super) fn read_stored(disk: &Arc<dyn Disk>, log_dir: &Path) -> Result<MetadataImage, QuorumError> {
    match StoredMetadata::read(&**disk, log_dir) {
        Ok(stored) => Ok(stored.map(|stored| stored.image).unwrap_or_default()),
        // A crash can leave files that only recovery can read.
        Err(_) => match stored_image(disk, log_dir) {
            // The start of the quorum finds it again, and either fails or continues with an empty log.
            Err(e) if e.is_corruption() => Ok(MetadataImage::default()),
            recovered => recovered,
        },
    }
}

pub(super) struct SecurityView {
    node_id: NodeId,
    security: Arc<NodeSecurity>,
    /// The image that SASL logins are checked against. It starts with the users of `bootstrap.checkpoint`.
    credentials: Arc<ArcSwap<MetadataImage>>,
    /// The dynamic settings, as of the last change that concerns this node.
    settings: watch::Sender<Configs>,
    state: Mutex<State>,
}

struct State {
    /// The end of the log at the start, until `committed` supersedes it.
    stored: Option<Arc<MetadataImage>>,
    committed: Arc<MetadataImage>,
    /// The arguments of [`SecurityView::accept_node_login`], while they apply.
    node_login: Option<(Uuid, MetadataRecord)>,
}

/// True if every record of `stored` is in `committed` or was truncated. Epochs never decrease along the log, so no stored record can
/// follow a committed one of a later epoch.
fn supersedes(committed: &MetadataImage, stored: &MetadataImage) -> bool {
    committed.offset() >= stored.offset() || committed.epoch() > stored.epoch()
}

impl SecurityView {
    /// Puts `stored` into effect.
    pub(super) fn new(
        node_id: NodeId,
        security: Arc<NodeSecurity>,
        credentials: Arc<ArcSwap<MetadataImage>>,
        stored: Arc<MetadataImage>,
    ) -> Arc<SecurityView> {
        let settings = watch::Sender::new(stored.configs().clone());
        let state = Mutex::new(State { stored: None, committed: Arc::default(), node_login: None });
        let view = SecurityView { node_id, security, credentials, settings, state };
        view.update(|state| state.stored = Some(stored));
        Arc::new(view)
    }

    /// Follows the committed metadata for as long as the node runs.
    pub(super) fn follow(self: &Arc<Self>, tasks: &Tasks, publisher: &Publisher) {
        let view = Arc::clone(self);
        publisher.subscribe(Box::new(move |_, image| view.on_commit(image)));
        if !self.is_ahead_of(&publisher.image()) {
            return;
        }
        // Subscribers do not see the empty record with which a new leader makes a truncation final.
        let (view, publisher) = (Arc::clone(self), publisher.clone());
        tasks.spawn("security metadata replay", async move {
            let mut image = publisher.image();
            while view.is_ahead_of(&image) {
                image = publisher.wait_for(image.offset() + 1).await;
            }
            view.discard_stored();
        });
    }

    fn on_commit(&self, image: &Arc<MetadataImage>) {
        self.update(|state| state.committed = Arc::clone(image));
    }

    /// True if the disk has records that `committed` has yet to replay.
    pub(super) fn is_ahead_of(&self, committed: &MetadataImage) -> bool {
        self.state.lock().stored.as_ref().is_some_and(|stored| !supersedes(committed, stored))
    }

    /// Switches to the committed image, which the caller knows to be current.
    pub(super) fn discard_stored(&self) {
        self.update(|state| state.stored = None);
    }

    /// Accepts this node's own SCRAM `credential` until the committed image has the controller registration with `incarnation`.
    ///
    /// The active controller has accepted that registration, so the credential is current. A controller that was down while it was
    /// created would otherwise reject the leader, and never receive the record that it lacks.
    pub(super) fn accept_node_login(&self, incarnation: Uuid, credential: MetadataRecord) {
        self.update(|state| state.node_login = Some((incarnation, credential)));
    }

    pub(super) fn settings(&self) -> watch::Receiver<Configs> {
        self.settings.subscribe()
    }

    fn update(&self, change: impl FnOnce(&mut State)) {
        let mut state = self.state.lock();
        change(&mut state);
        let State { stored, committed, node_login } = &mut *state;
        stored.take_if(|stored| supersedes(committed, stored));
        let registered = committed.controllers().get(self.node_id).map(|it| it.incarnation);
        node_login.take_if(|(incarnation, _)| registered == Some(*incarnation));
        let image = stored.as_ref().unwrap_or(committed);

        if let Some(authorizer) = &self.security.authorizer {
            authorizer.update(image);
        }
        self.security.quotas.update(image);
        self.update_credentials(image, node_login.as_ref().map(|(_, credential)| credential));
        self.update_settings(image);
    }

    fn update_credentials(&self, image: &Arc<MetadataImage>, node_login: Option<&MetadataRecord>) {
        // The first controller writes metadata.version and the bootstrap credentials in one batch.
        let is_bootstrapped = image.features().iter().any(|(name, _)| &**name == METADATA_VERSION);
        let mut credentials = if is_bootstrapped { Arc::clone(image) } else { self.credentials.load_full() };
        if let Some(record) = node_login
            && let Err(e) = Arc::make_mut(&mut credentials).apply(record, &mut MetadataDelta::default())
        {
            tracing::warn!("Cannot accept this node's SCRAM user from other controllers: {e}");
        }
        self.credentials.store(credentials);
    }

    fn update_settings(&self, image: &MetadataImage) {
        // Pointers are compared, because setting a key to the same value must resolve its references again.
        let resources = [ConfigResource::cluster(), ConfigResource::broker(self.node_id)];
        let before = self.settings.borrow().clone();
        if resources.iter().any(|it| !Arc::ptr_eq(before.of(it), image.configs().of(it))) {
            self.settings.send_replace(image.configs().clone());
        }
    }
}

#[cfg(test)]
#[path = "security_view_test.rs"]
mod tests;

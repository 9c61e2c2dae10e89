//! The topics whose permanent deletion this node has applied, including during the replay of its log at the start.
//!
//! An image or a snapshot cannot prove a deletion: after a loss of metadata, it also lacks topics that were never deleted.

use std::collections::VecDeque;
use std::sync::Arc;

use tokio::sync::watch;

use crate::config::internal_topics::REMOTE_LOG_METADATA;
use crate::metadata::MetadataImage;
use crate::types::TopicId;

/// The coordinators record a deletion within moments, so only the newest ones are needed.
const TOPICS_MAX: usize = 1 << 16;

/// Clones share the list.
#[derive(Clone, Default)]
pub struct RemovedTopics(Arc<watch::Sender<VecDeque<TopicId>>>);

impl RemovedTopics {
    /// Adds the `removed` topics that `image` cannot restore. Only tiered storage needs them.
    pub fn add(&self, mut removed: Vec<TopicId>, image: &MetadataImage) {
        removed.retain(|id| !image.has_or_can_restore(*id));
        if !removed.is_empty() && image.topics().get(REMOTE_LOG_METADATA).is_some() {
            self.0.send_modify(|ids| {
                ids.extend(removed);
                ids.drain(..ids.len().saturating_sub(TOPICS_MAX));
            });
        }
    }

    pub fn watch(&self) -> watch::Receiver<VecDeque<TopicId>> {
        self.0.subscribe()
    }
}

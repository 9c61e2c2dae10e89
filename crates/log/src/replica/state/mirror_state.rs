//! The mirroring state of one partition.

use std::sync::Arc;

use crate::schema::mirror::{MirroredTopic, TopicState};
use crate::types::{Offset, ProducerId};

/// Exists while the metadata has a mirroring entry for the topic, also a stopped one.
pub(in crate::replica) struct MirrorState {
    pub(in crate::replica) topic: Arc<MirroredTopic>,
    /// This partition's element of [`MirroredTopic::offsets`].
    pub(in crate::replica) offset: Option<Offset>,
    /// Both clusters may have issued the producer ids below this one.
    pub(in crate::replica) colliding_ids: ProducerId,
    pub(in crate::replica) pending: PendingOffsets,
}

/// The offsets that a copying leader has chosen, and that its log has not reached yet.
#[derive(Clone, Copy, Default)]
pub(in crate::replica) struct PendingOffsets {
    /// Source batches that end before it are not copied.
    pub(in crate::replica) next: Offset,
    /// Becomes the log start offset when the high watermark reaches it.
    pub(in crate::replica) start: Offset,
}

impl MirrorState {
    /// This partition's stored offset, if the topic is in `state`.
    pub(in crate::replica) fn offset_in(&self, state: TopicState) -> Option<Offset> {
        self.offset.filter(|_| self.topic.state == state)
    }
}

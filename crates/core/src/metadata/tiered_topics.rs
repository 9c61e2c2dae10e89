//! Which topics can have records in remote storage.

use super::configs::ConfigResource;
use super::image::MetadataImage;
use crate::config::internal_topics::is_always_false;
use crate::config::remote_storage::is_true;
use crate::types::{TopicId, TopicName};

const ENABLE: &str = "remote.storage.enable";

impl MetadataImage {
    /// Whether `remote.storage.enable` is in effect for `topic`.
    #[doc(hidden)]
    pub fn is_tiered(&self, topic: &str) -> bool {
        is_true(self.configs().of(&ConfigResource::topic(topic)).get(ENABLE).map(|it| &**it))
            && !is_always_false(topic, ENABLE)
    }

    /// The name, id and partition count of each tiered topic, including the deleted ones that can be restored.
    #[doc(hidden)]
    pub fn tiered_topics(&self) -> impl Iterator<Item = (TopicName, TopicId, i32)> {
        let live = self.topics().iter().filter(|topic| self.is_tiered(&topic.name));
        let deleted = self.deleted_topics().filter(|topic| {
            topic.state(self).is_some_and(|state| is_true(state.configs.get(ENABLE).map(String::as_str)))
        });
        live.map(|topic| (topic.name.clone(), topic.id, topic.partitions.len() as i32))
            .chain(deleted.map(|topic| (topic.name, topic.id, topic.partition_count)))
    }
}

//! Recognises the cluster that a backup belongs to. The points of another one would hide its points from a restore.

use std::collections::BTreeMap;

use super::layout::Layout;
use super::selection::TopicSelection;
use crate::backup::format::Manifest;
use crate::backup::{BackupError, series_of};
use crate::telemetry::text::escaped;
use crate::types::TopicId;

pub(super) struct Owner {
    cluster_id: String,
    series: u32,
    topic_ids: BTreeMap<String, TopicId>,
    offsets_topic_id: Option<TopicId>,
}

impl Owner {
    pub(super) fn of(manifest: &Manifest) -> Owner {
        Owner {
            cluster_id: manifest.cluster_id.clone(),
            series: manifest.id.series,
            topic_ids: manifest.topics.iter().filter_map(|it| Some((it.name.clone(), it.id?))).collect(),
            offsets_topic_id: manifest.offsets_topic_id,
        }
    }

    /// The owner of a backup without a manifest.
    pub(super) fn first(layout: &Layout) -> Owner {
        Owner {
            cluster_id: layout.cluster_id.clone(),
            series: 0,
            topic_ids: BTreeMap::new(),
            offsets_topic_id: None,
        }
    }

    pub(super) fn check(
        &self,
        layout: &Layout,
        selection: &TopicSelection,
        url: &str,
    ) -> Result<(), BackupError> {
        let why = if self.cluster_id != layout.cluster_id {
            let (owner, other) = (escaped(&self.cluster_id), escaped(&layout.cluster_id));
            format!("{url} is a backup of cluster {owner}, and this is cluster {other}")
        } else if self.is_rebuilt(layout, selection) {
            format!(
                "The cluster has none of the topic ids of the last point at {url}, as if it was rebuilt with the same cluster id"
            )
        } else {
            return Ok(());
        };
        Err(BackupError::Rejected(format!("{why}. Use another URL for it")))
    }

    /// A cluster that is rebuilt from the same files has the same cluster id, but other topic ids.
    fn is_rebuilt(&self, layout: &Layout, selection: &TopicSelection) -> bool {
        // The user of another series may be allowed to describe more.
        let is_comparable =
            self.series == series_of(&selection.filter) || layout.offsets_topic_id().is_some();
        let offsets_topic_id = self.offsets_topic_id.filter(|_| is_comparable);
        let mut topics = self.topic_ids.iter().filter(|(name, _)| selection.includes(name));
        // An operator may recreate the only topic of a backup, but not the offsets topic.
        (offsets_topic_id.is_some() || topics.clone().count() > 1)
            && offsets_topic_id.is_none_or(|id| layout.offsets_topic_id() != Some(id))
            && topics.all(|(name, id)| layout.topics.get(name).is_none_or(|it| it.id != Some(*id)))
    }
}

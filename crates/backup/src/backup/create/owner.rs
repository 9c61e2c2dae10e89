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

    /// A cluster that is rebuilt from the same files has the same cluster id, but other topic ids. An operator can recreate every topic but
    /// the offsets topic, so without that topic's id the result is only a warning.
    pub(super) fn check(
        &self,
        layout: &Layout,
        selection: &TopicSelection,
        url: &str,
    ) -> Result<Option<String>, BackupError> {
        let rejected = |why: String| Err(BackupError::Rejected(format!("{why}. Use another URL for it")));
        if self.cluster_id != layout.cluster_id {
            let (owner, other) = (escaped(&self.cluster_id), escaped(&layout.cluster_id));
            return rejected(format!("{url} is a backup of cluster {owner}, and this is cluster {other}"));
        }
        let topics = Vec::from_iter(self.topic_ids.iter().filter(|(name, _)| selection.includes(name)));
        let has_survivor =
            topics.iter().any(|(name, id)| layout.topics.get(*name).is_some_and(|it| it.id == Some(**id)));
        if has_survivor || self.offsets_topic_id.is_some_and(|id| layout.offsets_topic_id() == Some(id)) {
            return Ok(None);
        }
        let why = format!(
            "The cluster has none of the topic ids of the last point at {url}, as if it was rebuilt with the same cluster id"
        );
        // The offsets topic may be hidden from this user, and not from the user of another series.
        let is_comparable =
            self.series == series_of(&selection.filter) || layout.offsets_topic_id().is_some();
        if self.offsets_topic_id.is_some() && (is_comparable || topics.len() > 1) {
            return rejected(why);
        }
        Ok((topics.len() > 1).then(|| format!("{why}. If it was, restore an earlier point with --at")))
    }
}

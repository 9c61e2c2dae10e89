//! Confirms that a name at the source still belongs to the topic that was copied. Group requests have only names.

use std::collections::{BTreeMap, BTreeSet};

use tokio::time::timeout;

use super::source_groups::{SOURCE_TIMEOUT, SourceEnds, SourceGroups, SourceReader};
use crate::admin::{AdminError, Target};
use crate::mirror::sync::source_reads::{ListedTopic, list_named, log_ends};
use crate::types::{CollectBTree, ErrorCode, TopicId};

/// For each copy: its source topic, `None` if that is deleted or recreated, or the error that leaves this open.
type Originals = BTreeMap<TopicId, Result<Option<ListedTopic>, ErrorCode>>;

impl SourceReader<'_> {
    /// What one broker knows of the source topics of `copies`.
    pub(super) async fn originals(
        &self,
        broker: Target,
        copies: &BTreeSet<TopicId>,
    ) -> Result<Originals, AdminError> {
        let local: Vec<_> = copies
            .iter()
            .filter_map(|id| self.image.topics().get_by_id(*id).zip(self.image.mirrored_topic(*id)))
            .collect();
        if local.is_empty() {
            return Ok(Originals::new());
        }
        let names: Vec<&str> = local.iter().map(|it| &*it.0.name).collect();
        let listing = list_named(self.client, broker, &names).await;
        let mut listed = listing.map_err(|error| AdminError::Other(error.to_string()))?.topics;
        let originals = local.iter().map(|(topic, entry)| {
            let original = match listed.remove(&*topic.name).unwrap_or(Err(ErrorCode::UnknownServerError)) {
                Ok(found) => Ok(Some(found).filter(|it| it.is_source_of(entry, topic.partitions.len()))),
                Err(ErrorCode::UnknownTopicOrPartition) => Ok(None),
                Err(code) => Err(code),
            };
            (topic.id, original)
        });
        Ok(originals.collect_btree())
    }

    /// Removes the topics that the source has deleted or recreated from `groups`, which `coordinator` has just returned. That broker
    /// knows every topic for which it has accepted a commit.
    pub(super) async fn retain_originals(
        &self,
        coordinator: Target,
        groups: &mut SourceGroups,
    ) -> Result<(), AdminError> {
        let copies = groups.values().flat_map(|it| &it.topics).copied().collect_btree();
        let originals = self.originals(coordinator, &copies).await?;
        for group in groups.values_mut() {
            let is_kept = |id: &TopicId| !matches!(originals.get(id), Some(Ok(None)));
            group.topics.retain(is_kept);
            group.unstable.retain(is_kept);
            group.offsets.retain(|id, _| is_kept(id));
            if let Some(code) = group.offsets.keys().find_map(|id| originals.get(id)?.as_ref().err()) {
                let why = format!("the source returns {} for one of its topics", code.name());
                group.error.get_or_insert(AdminError::Other(why));
            }
        }
        Ok(())
    }

    /// The log end offsets of the source's partitions. A topic is left out if the source does not return it in time.
    pub(super) async fn log_ends(&self, copies: &BTreeSet<TopicId>) -> SourceEnds {
        let read = async {
            let originals = self.originals(Target::Any, copies).await.ok()?;
            let named = originals.iter().filter_map(|(id, original)| {
                Some((&*self.image.topics().get_by_id(*id)?.name, original.as_ref().ok()?.as_ref()?))
            });
            let named: Vec<_> = named.collect();
            Some(log_ends(self.client, &named).await)
        };
        let ends = timeout(SOURCE_TIMEOUT, Box::pin(read)).await.ok().flatten().unwrap_or_default();
        ends.into_iter().map(|(name, ends)| (self.image.topics().id_of(&name), ends)).collect_btree()
    }
}

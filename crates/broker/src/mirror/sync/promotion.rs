//! Compares promoted topics with the source: once before they are sealed, and then for as long as the mirror exists.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures_util::future::join;
use tokio::time::sleep;

use super::source_reads::{Ends, Listing, high_watermarks, list_named, log_ends};
use super::steps::RETRY_BACKOFF;
use super::topics::originals;
use super::{LISTED_MAX, LocalTopic, MirrorCoordinator};
use crate::admin::{AdminClient, Target};
use crate::mirror::source::SourceError;
use crate::mirror::stale_broker;
use crate::schema::mirror::{StepDone, SyncError, TopicChange, TopicState};
use crate::types::{CollectBTree, Offset, WriteBug};

const FINAL_SYNC: &str = "the final sync with the source has not finished";

impl MirrorCoordinator {
    pub(super) async fn seal_drained_topics(self: Arc<Self>) {
        let mut polls = self.steps.subscribe();
        // The topics whose blocker comes from a final sync.
        let mut tried = BTreeSet::new();
        while polls.changed().await.is_ok() {
            let (steps, image, mut drained) = (Arc::clone(&polls.borrow()), self.context.image(), Vec::new());
            for step in steps.iter() {
                let entry = &step.local.entry;
                if entry.state != TopicState::Draining
                    || image.mirrored_topic(entry.id).as_ref() != Some(entry)
                {
                    continue;
                }
                match &step.done {
                    Err(why) => self.block(&step.local, why),
                    Ok(_) if !tried.contains(&entry.version()) => self.block(&step.local, FINAL_SYNC),
                    Ok(_) => {}
                }
                drained.extend(step.done.is_ok().then(|| step.local.clone()));
            }
            tried = drained.iter().map(|it| it.entry.version()).collect_btree();
            let ready =
                if drained.is_empty() { BTreeMap::new() } else { Box::pin(self.final_sync(&drained)).await };
            // This uses the newest poll: a leader withdraws its result when it sees a write to the source.
            let changes = self.changes(&|step| {
                let ends =
                    ready.get(step.local.name()).filter(|_| tried.contains(&step.local.entry.version()))?;
                let compared = compare_ends(step.done_in(TopicState::Draining)?, ends);
                compared.map_err(|why| self.block(&step.local, &why)).ok().map(|()| TopicChange::Seal)
            });
            let is_blocked = changes.len() < drained.len();
            self.commit("finish the promotion", Ok(changes)).await;
            if is_blocked {
                sleep(RETRY_BACKOFF).await;
            }
        }
    }

    fn block(&self, topic: &LocalTopic, why: &str) {
        self.block_with(topic, why.to_owned().into());
    }

    fn block_with(&self, topic: &LocalTopic, error: SyncError) {
        self.findings.lock().promotion_blockers.insert(topic.name().to_owned(), error);
    }

    /// Syncs groups and settings. Returns the source's log end offsets for the topics that nothing else blocks.
    async fn final_sync(&self, drained: &[LocalTopic]) -> BTreeMap<String, Vec<Option<Offset>>> {
        let ids: Vec<_> = drained.iter().map(|it| it.entry.id).collect();
        let (ends, group_blockers) = join(self.final_ends(drained), self.groups.finish(&ids)).await;
        let mut ready = BTreeMap::new();
        for topic in drained {
            match (ends.as_ref().map(|it| it.get(topic.name())), group_blockers.get(&topic.entry.id)) {
                (Err(error), _) => self.block(topic, &error.to_string()),
                (Ok(None), _) => self.block(topic, "the source does not list the topic"),
                (_, Some(error)) => self.block_with(topic, error.clone()),
                (Ok(Some(ends)), None) => drop(ready.insert(topic.name().to_owned(), ends.clone())),
            }
        }
        ready
    }

    async fn final_ends(
        &self,
        drained: &[LocalTopic],
    ) -> Result<BTreeMap<String, Vec<Option<Offset>>>, SourceError> {
        let client = self.source().await?;
        stale_broker::avoid(&client).await?;
        let names: Vec<&str> = drained.iter().map(LocalTopic::name).collect();
        let listing = list_named(&client, Target::Any, &names).await?;
        // A setting that cannot be copied does not block a promotion. A missing partition fails the comparison of the ends.
        if let Err(why) = self.update_copies(&client, &listing, drained).await {
            self.record("sync topics", Err(why));
        }
        Ok(log_ends(&client, &originals(drained, &listing)).await)
    }

    /// Finds the records that the source has acknowledged and does not serve. `earlier` has the high watermarks of the last round.
    pub(super) async fn watch_high_watermarks(
        &self,
        client: &AdminClient,
        listing: &Listing,
        copies: &[LocalTopic],
        earlier: &mut Ends,
    ) {
        let mut topics = originals(copies, listing);
        topics.retain(|(_, it)| it.is_under_replicated);
        let ends = log_ends(client, &topics).await;
        let current = high_watermarks(client, &topics).await;
        let counts = ends.iter().filter_map(|(name, ends)| {
            let count = above_high_watermark(ends, earlier.get(name)?, current.get(name)?);
            (count > 0).then(|| (name.clone(), count))
        });
        self.findings.lock().above_high_watermark = counts.take(LISTED_MAX).collect_btree();
        *earlier = current;
    }

    /// The topics to watch. It forgets the writes to all others.
    pub(super) fn promoted_topics(&self) -> Vec<LocalTopic> {
        let mut topics = self.topics(&self.context.image(), |state| state == TopicState::Stopped);
        topics.retain(|it| it.entry.switch.as_ref().is_some_and(|switch| !switch.is_failover));
        let names: BTreeSet<&str> = topics.iter().map(LocalTopic::name).collect_btree();
        self.findings.lock().written_after_promotion.retain(|name, _| names.contains(name.as_str()));
        topics
    }

    /// Finds the producers that were left behind at the source.
    pub(super) async fn watch_promoted_topics(
        &self,
        client: &AdminClient,
        listing: &Listing,
        promoted: &[LocalTopic],
    ) {
        let ends = log_ends(client, &originals(promoted, listing)).await;
        // The listing omits a topic that a failback has made a copy, which ends its report.
        let mut unlisted: Vec<&str> = promoted.iter().map(LocalTopic::name).collect();
        unlisted.retain(|it| {
            listing.get(it).is_none() && self.findings.lock().written_after_promotion.contains_key(*it)
        });
        let copies =
            if unlisted.is_empty() { None } else { list_named(client, Target::Any, &unlisted).await.ok() };
        let written = &mut self.findings.lock().written_after_promotion;
        for topic in promoted {
            let name = topic.name();
            let listed = listing.get(name).or_else(|| topic.original(copies.as_ref()?));
            let (Some(listed), Some(switch)) = (listed, &topic.entry.switch) else { continue };
            // The source reaches this cluster's epochs when a failback has made it a copy.
            if listed.highest_epoch() >= switch.first_local_epoch {
                written.remove(name);
                continue;
            }
            let Some(ends) = ends.get(name) else { continue };
            let copied = topic.entry.offsets.iter().chain(std::iter::repeat(&0));
            let gains =
                ends.iter().zip(copied).map(|(end, copied)| end.map_or(0, |end| (end - copied).max(0)));
            let gained = gains.fold(0, i64::saturating_add);
            if gained > written.get(name).copied().unwrap_or(0)
                && written.insert(name.to_owned(), gained).is_none()
            {
                tracing::warn!(
                    "Source topic {name} of mirror {} has gained {gained} offsets since its promotion, which are not copied. Move its \
                     remaining producers to this cluster",
                    self.mirror
                );
            }
        }
    }
}

/// Counts the offsets in the partitions whose high watermark has not moved.
fn above_high_watermark(
    ends: &[Option<Offset>],
    earlier: &[Option<Offset>],
    current: &[Option<Offset>],
) -> i64 {
    let stuck = ends.iter().zip(earlier).zip(current).filter(|((_, earlier), current)| earlier == current);
    stuck.filter_map(|((end, _), current)| Some(((*end)? - (*current)?).max(0))).fold(0, i64::saturating_add)
}

fn compare_ends(copied: &[StepDone], source: &[Option<Offset>]) -> Result<(), String> {
    if copied.len() != source.len() {
        return Err(format!("the source has {} partitions, and the copy has {}", source.len(), copied.len()));
    }
    for (index, (copied, end)) in copied.iter().zip(source).enumerate() {
        let end = end.ok_or_else(|| format!("the source returns no end offset for partition {index}"))?;
        if end != copied.offset && !WriteBug::MirrorDrainsEarly.is_planted() {
            return Err(format!(
                "partition {index} ends at offset {end} at the source, and at {} here. If that lasts, check the ISR at the source",
                copied.offset
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_promotion_needs_equal_ends_in_all_partitions() {
        let copied = [StepDone { generation: 1, offset: 5, aborted: Vec::new() }];
        assert_eq!(compare_ends(&copied, &[Some(5)]), Ok(()));
        for source in [&[Some(6)][..], &[Some(4)], &[None], &[Some(5), Some(0)]] {
            assert!(compare_ends(&copied, source).is_err(), "{source:?}");
        }
    }
}

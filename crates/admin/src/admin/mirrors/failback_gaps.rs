//! Continues a failback across the offsets that the other cluster wrote after the switch and has already deleted.

use std::collections::BTreeMap;
use std::ops::Range;

use super::waiting::Waiter;
use super::{MirrorView, SwitchRequest, change};
use crate::admin::{AdminClient, AdminError};
use crate::schema::mirror::{MirrorChange, TopicAction, TopicState};
use crate::types::Offset;

/// The deleted offsets, by topic and partition.
#[derive(Default)]
pub(super) struct Gaps(BTreeMap<String, BTreeMap<usize, Range<Offset>>>);

impl Gaps {
    pub(super) fn add(&mut self, topic: &str, gaps: &BTreeMap<usize, Range<Offset>>) {
        if !gaps.is_empty() {
            self.0.insert(topic.to_owned(), gaps.clone());
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// One line for each topic.
    pub(super) fn warnings(&self) -> Vec<String> {
        let lines = self.0.iter().filter_map(|(topic, gaps)| {
            let (index, gap) = gaps.first_key_value()?;
            let others = if gaps.len() > 1 { format!(" (one of {} such partitions)", gaps.len()) } else { String::new() };
            Some(format!(
                "The other cluster has already deleted offsets {} to {} of {topic}-{index}{others}, so the copy continues after them",
                gap.start,
                gap.end - 1
            ))
        });
        lines.collect()
    }

    /// True if the topic has not failed, and is not known to have passed its gaps.
    pub(super) fn is_pending(&self, view: &MirrorView, name: &str) -> bool {
        let (Some(gaps), Some(topic)) = (self.0.get(name), view.topic(name)) else { return false };
        let copied = |index: usize| topic.partitions.get(index)?.as_ref().map(|it| it.high_watermark);
        topic.topic.state != TopicState::Failed
            && gaps.iter().any(|(index, gap)| copied(*index) < Some(gap.end))
    }

    /// Accepts the gaps of the topics that `view` shows as truncated, and waits until the brokers have applied that.
    pub(super) async fn accept(
        &self,
        client: &AdminClient,
        request: &SwitchRequest,
        view: &MirrorView,
    ) -> Result<(), AdminError> {
        let is_truncated = |name: &&String| {
            view.topic(name)
                .is_some_and(|it| matches!(it.topic.state, TopicState::Mirroring | TopicState::Failed))
        };
        let names: Vec<_> = self.0.keys().filter(is_truncated).cloned().collect();
        if names.is_empty() {
            return Ok(());
        }
        // Only a paused or failed topic can accept a gap. A failed one rejects the pause, which is harmless.
        for action in [TopicAction::Pause, TopicAction::Resume { accept_gap: true }] {
            let command = || MirrorChange::Topics { names: Some(names.clone()), action };
            let mut waiter = Waiter::new(client, request, request.timeout);
            while let Err(error) = change(client, &request.mirror, command(), false).await {
                waiter.retry(error).await?;
            }
        }
        let generation = |view: &MirrorView, name: &str| view.topic(name).map(|it| it.topic.generation);
        let pending = |now: &MirrorView| {
            let is_resumed = |name: &str| {
                generation(now, name) > generation(view, name)
                    && now.topic(name).is_some_and(|it| it.topic.state != TopicState::Paused)
            };
            names.iter().filter(|it| !is_resumed(it)).map(|it| format!("{it} is being resumed")).collect()
        };
        Waiter::new(client, request, request.timeout).until(&pending).await.map(drop)
    }
}

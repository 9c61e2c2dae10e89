//! Ends `Sealing`, `Truncating` and an overdue `Draining`. Nothing here waits for the source.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use super::leaders::PendingStep;
use super::{MirrorCoordinator, expect_none};
use crate::schema::mirror::{ABORTED_MAX, StepDone, TopicChange, TopicState, TopicVersion};

pub(super) const RETRY_BACKOFF: Duration = Duration::from_millis(100);

impl PendingStep {
    pub(super) fn done_in(&self, state: TopicState) -> Option<&[StepDone]> {
        self.done.as_deref().ok().filter(|_| self.local.entry.state == state)
    }

    /// The deadline is on the controller's clock, so only its distance from the start is used.
    fn is_overdue(&self) -> bool {
        let entry = &self.local.entry;
        let timeout_ms = entry.deadline.map(|at| at.saturating_sub(entry.changed_at).unsigned_abs());
        timeout_ms.is_some_and(|ms| self.since.elapsed() >= Duration::from_millis(ms))
    }

    fn stop(&self) -> Option<TopicChange> {
        let done = self.done_in(TopicState::Sealing)?;
        let aborted = done.iter().flat_map(|it| &it.aborted).take(ABORTED_MAX).cloned().collect();
        Some(TopicChange::Stop { offsets: done.iter().map(|it| it.offset).collect(), aborted })
    }
}

impl MirrorCoordinator {
    pub(super) async fn stop_sealed_topics(self: Arc<Self>) {
        let mut polls = self.steps.subscribe();
        while polls.changed().await.is_ok() {
            let changes = self.changes(&PendingStep::stop);
            self.commit("finish the switch", Ok(changes)).await;
        }
    }

    pub(super) async fn resume_truncated_topics(self: Arc<Self>) {
        let mut polls = self.steps.subscribe();
        while polls.changed().await.is_ok() {
            let changes =
                self.changes(&|step| step.done_in(TopicState::Truncating).map(|_| TopicChange::Truncated));
            let ids: Vec<_> = changes.iter().map(|it| it.0.id).collect();
            let rewound = if ids.is_empty() { Ok(()) } else { self.groups.rewind(&ids).await };
            self.commit("finish the failback", rewound.map(|()| changes)).await;
        }
    }

    pub(super) async fn abandon_overdue_promotions(self: Arc<Self>) {
        let mut polls = self.steps.subscribe();
        while polls.changed().await.is_ok() {
            let changes = self.changes(&|step| step.is_overdue().then_some(TopicChange::AbandonPromotion));
            self.commit("abandon the promotion", Ok(changes)).await;
        }
    }

    /// What `decide` returns for the steps of the last poll.
    pub(super) fn changes(
        &self,
        decide: &dyn Fn(&PendingStep) -> Option<TopicChange>,
    ) -> Vec<(TopicVersion, TopicChange)> {
        let steps = Arc::clone(&self.steps.borrow());
        steps.iter().filter_map(|step| Some((step.local.entry.version(), decide(step)?))).collect()
    }

    /// Backs off after an error. The next poll repeats the duty.
    pub(super) async fn commit(
        &self,
        duty: &'static str,
        changes: Result<Vec<(TopicVersion, TopicChange)>, String>,
    ) {
        let outcome = async { expect_none(self.change_topics(changes?).await?) }.await;
        self.record(duty, outcome.clone());
        if outcome.is_err() {
            sleep(RETRY_BACKOFF).await;
        }
    }
}

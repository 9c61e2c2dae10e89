//! Writes the dead letters of one share partition. Their records stay unsettled until the dead-letter topic has them.

use std::sync::Arc;
use std::time::Duration;

use super::dead_letters::LetterFailure;
use super::partition::{Inner, Phase, SharePartition};
use super::state::DeadLetter;
use crate::types::{Backoff, Offset};

/// The first pause after a failed write, and the longest.
const RETRY: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(5));

impl SharePartition {
    /// Returns when all `letters` are written, or when this broker no longer serves the share partition. They ascend.
    pub(super) async fn write_letters(self: Arc<Self>, mut letters: Vec<DeadLetter>) {
        // The turn is kept between attempts, so that an unavailable topic gets a few requests and not one for each letter.
        let _turn = self.letters.acquire().await;
        let mut backoff = Backoff::new(RETRY.0, RETRY.1);
        // The next leader finds the records in the stored state.
        while !letters.is_empty() && matches!(self.inner.lock().phase, Phase::Active(_)) {
            let settings = self.settings();
            let Some(topic) = &settings.dead_letter_topic else {
                tracing::warn!(
                    "Archiving records of {} from offset {} on without dead letters: errors.deadletterqueue.topic.name has been removed",
                    self.name(),
                    letters[0].first
                );
                return self.letters_done(&mut letters, Offset::MAX);
            };
            match self.dead_letters.write_all(self.key(), self.partition(), &settings, &letters).await {
                Ok(last) => {
                    self.letters_done(&mut letters, last);
                    backoff.reset();
                }
                Err(error) => {
                    self.letters_failed(topic, &error);
                    tokio::time::sleep(backoff.next_exact()).await;
                }
            }
        }
    }

    fn name(&self) -> String {
        let key = self.key();
        format!("{}-{} in share group {}", self.partition().topic(), key.partition, key.group.escape_debug())
    }

    /// Settles the records of `letters` up to offset `last`, and removes them.
    fn letters_done(&self, letters: &mut Vec<DeadLetter>, last: Offset) {
        let mut inner = self.inner.lock();
        let Inner { phase: Phase::Active(state), waiters, letter_failure, .. } = &mut *inner else { return };
        for letter in letters.iter_mut().take_while(|it| it.first <= last) {
            let done = letter.last.min(last);
            state.dead_letter_done(letter.first, done);
            letter.first = done + 1;
        }
        letters.retain(|it| it.first <= it.last);
        waiters.wake_all();
        let has_recovered = letter_failure.take().is_some();
        drop(inner);
        self.has_changed();
        if has_recovered {
            tracing::info!("Dead letters of {} no longer wait", self.name());
        }
    }

    fn letters_failed(&self, topic: &str, error: &LetterFailure) {
        let mut inner = self.inner.lock();
        let since = inner.letter_failure.as_ref().map(|(since, _)| *since);
        inner.letter_failure = Some((since.unwrap_or(self.now()), error.to_string()));
        drop(inner);
        if since.is_none() {
            tracing::warn!(
                "Failed to write dead letters of {} to {}: {error}. The records stay unsettled until that succeeds",
                self.name(),
                topic.escape_debug()
            );
        }
    }
}

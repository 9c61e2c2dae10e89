//! A change of deleted topics or mirrors on its way through the controller's queue.

use tokio::sync::oneshot;

use super::command::ApiError;
use super::decide::Facts;
use crate::schema::metadata::MetadataRecord;
use crate::types::{Ms, Rng};

type Decide = dyn FnOnce(&Facts<'_>, Ms, &mut Rng) -> Result<Vec<MetadataRecord>, ApiError> + Send;

/// A function of `decide` bound to its arguments. It gets the facts and the wall clock.
pub struct BoundCommand(Box<Decide>);

impl BoundCommand {
    /// The receiver gets the reply when the command is decided. It is valid only after the controller has confirmed the commit.
    pub fn new<T: Send + 'static>(
        decide: impl FnOnce(&Facts<'_>, Ms) -> Result<(Vec<MetadataRecord>, T), ApiError> + Send + 'static,
    ) -> (BoundCommand, oneshot::Receiver<T>) {
        BoundCommand::with_rng(move |facts, now, _| decide(facts, now))
    }

    /// [`BoundCommand::new`] for a decision that needs random numbers.
    pub fn with_rng<T: Send + 'static>(
        decide: impl FnOnce(&Facts<'_>, Ms, &mut Rng) -> Result<(Vec<MetadataRecord>, T), ApiError>
        + Send
        + 'static,
    ) -> (BoundCommand, oneshot::Receiver<T>) {
        let (sender, receiver) = oneshot::channel();
        let command = BoundCommand(Box::new(move |facts, now, rng| {
            let (records, reply) = decide(facts, now, rng)?;
            // The request may have timed out. The change is committed regardless.
            let _unsent = sender.send(reply);
            Ok(records)
        }));
        (command, receiver)
    }

    pub(super) fn decide(
        self,
        facts: &Facts<'_>,
        now: Ms,
        rng: &mut Rng,
    ) -> Result<Vec<MetadataRecord>, ApiError> {
        (self.0)(facts, now, rng)
    }
}

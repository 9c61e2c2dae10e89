//! A change to ACLs, quotas, SCRAM credentials or tokens on its way through the controller's queue.

use tokio::sync::oneshot;

use super::command::ApiError;
use super::decide::access::{AccessDecision, AccessFacts};
use crate::schema::metadata::MetadataRecord;

type Decide = dyn FnOnce(&mut AccessFacts<'_>) -> Result<Vec<MetadataRecord>, ApiError> + Send;

/// A function of `decide::access` bound to its arguments. These requests reach other nodes only by forwarding, so unlike a
/// [`Command`](super::Command) it needs no representation as data.
pub struct AccessCommand(Box<Decide>);

impl AccessCommand {
    /// The receiver gets the reply when the command is decided. It is valid only after the controller has confirmed the commit.
    pub fn new<T: Send + 'static>(
        decide: impl FnOnce(&mut AccessFacts<'_>) -> Result<AccessDecision<T>, ApiError> + Send + 'static,
    ) -> (AccessCommand, oneshot::Receiver<T>) {
        let (sender, reply) = oneshot::channel();
        let command = AccessCommand(Box::new(move |facts| {
            let decision = decide(facts)?;
            // The request may have timed out. The change is committed regardless.
            let _unsent = sender.send(decision.reply);
            Ok(decision.records)
        }));
        (command, reply)
    }

    pub(super) fn decide(self, facts: &mut AccessFacts<'_>) -> Result<Vec<MetadataRecord>, ApiError> {
        (self.0)(facts)
    }
}

//! A restore, purge or expiry of deleted topics on its way through the controller's queue.

use tokio::sync::oneshot;

use super::command::ApiError;
use super::decide::Facts;
use crate::schema::metadata::MetadataRecord;
use crate::types::Ms;

type Decide = dyn FnOnce(&Facts<'_>, Ms) -> Result<Vec<MetadataRecord>, ApiError> + Send;

/// A function of `decide::deletion` or `decide::restore` bound to its arguments. It gets the facts and the wall clock.
pub(crate) struct DeletedTopicCommand(Box<Decide>);

impl DeletedTopicCommand {
    /// The receiver gets the reply when the command is decided. It is valid only after the controller has confirmed the commit.
    pub(crate) fn new<T: Send + 'static>(
        decide: impl FnOnce(&Facts<'_>, Ms) -> Result<(Vec<MetadataRecord>, T), ApiError> + Send + 'static,
    ) -> (DeletedTopicCommand, oneshot::Receiver<T>) {
        let (sender, receiver) = oneshot::channel();
        let command = DeletedTopicCommand(Box::new(move |facts, now| {
            let (records, reply) = decide(facts, now)?;
            // The request may have timed out. The change is committed regardless.
            let _unsent = sender.send(reply);
            Ok(records)
        }));
        (command, receiver)
    }

    pub(super) fn decide(self, facts: &Facts<'_>, now: Ms) -> Result<Vec<MetadataRecord>, ApiError> {
        (self.0)(facts, now)
    }
}

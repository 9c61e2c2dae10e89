//! What became of a commit of offsets, partition by partition in the order of its request.

use std::sync::Arc;

use crate::coordinator::group::command::TopicErrors;
use crate::metadata::Topic;
use crate::types::{ErrorCode, PartitionIndex};

/// Deals out the coordinator's answer, which leaves out what is not there and so was never sent to it.
pub(in crate::api) struct CommitAnswer {
    committed: std::vec::IntoIter<TopicErrors>,
    failed: ErrorCode,
}

impl CommitAnswer {
    /// `committed` is in the order of the request.
    pub(in crate::api) fn new(committed: Result<Vec<TopicErrors>, ErrorCode>) -> CommitAnswer {
        let (committed, failed) = match committed {
            Ok(committed) => (committed, ErrorCode::UnknownServerError),
            Err(error) => (Vec::new(), error),
        };
        CommitAnswer { committed: committed.into_iter(), failed }
    }

    /// The partitions of the request's next topic with their errors, all of which must be taken. `topic` is what was found, or
    /// why there is none.
    pub(in crate::api) fn of_topic(
        &mut self,
        topic: &Result<Arc<Topic>, ErrorCode>,
        partitions: impl Iterator<Item = PartitionIndex>,
    ) -> impl Iterator<Item = (PartitionIndex, ErrorCode)> {
        // The coordinator knows of the topic if any of its partitions is there.
        let mut committed = None;
        partitions.map(move |index| {
            let error = match topic {
                Err(unknown) => *unknown,
                Ok(topic) if topic.partition(index).is_none() => ErrorCode::UnknownTopicOrPartition,
                Ok(_) => {
                    let next =
                        || self.committed.next().map(|of| of.partitions).unwrap_or_default().into_iter();
                    committed.get_or_insert_with(next).next().map_or(self.failed, |(_, error)| error)
                }
            };
            (index, error)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::test_image::image;
    use crate::types::TopicId;

    #[test]
    fn what_is_not_there_has_its_error_in_its_place() {
        const UNKNOWN: ErrorCode = ErrorCode::UnknownTopicOrPartition;
        let image = image(&[("a", 2), ("b", 1)], &[]);
        let asked: [(&str, &[PartitionIndex]); 4] =
            [("a", &[0, 7, 1]), ("gone", &[0]), ("a", &[9]), ("b", &[0])];
        let errors = |committed| {
            let mut answer = CommitAnswer::new(committed);
            asked.map(|(name, partitions)| {
                let topic = image.topics().get(name).cloned().ok_or(UNKNOWN);
                let errors: Vec<_> = answer.of_topic(&topic, partitions.iter().copied()).collect();
                errors
            })
        };
        // Nothing of the second and the third was sent.
        let committed =
            |name: &str, partitions| TopicErrors { name: name.into(), id: TopicId::NIL, partitions };
        let (fine, too_large) = (ErrorCode::None, ErrorCode::OffsetMetadataTooLarge);
        let of_both = vec![committed("a", vec![(0, fine), (1, too_large)]), committed("b", vec![(0, fine)])];
        let gone = |at| vec![(at, UNKNOWN)];
        let first = vec![(0, fine), (7, UNKNOWN), (1, too_large)];
        assert_eq!(errors(Ok(of_both)), [first, gone(0), gone(9), vec![(0, fine)]]);
        let failed = ErrorCode::NotCoordinator;
        let first = vec![(0, failed), (7, UNKNOWN), (1, failed)];
        assert_eq!(errors(Err(failed)), [first, gone(0), gone(9), vec![(0, failed)]]);
    }
}

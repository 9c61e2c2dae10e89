//! Acknowledgements out of requests, and their outcome.

use std::sync::Arc;

use futures_util::future::join_all;

use super::denied_topics;
use crate::api::RequestContext;
use crate::coordinator::share::ShareKey;
use crate::metadata::MetadataImage;
use crate::schema::api::share_fetch_request::AcknowledgementBatch;
use crate::share_partition::session::{SessionKey, TopicIdPartition};
use crate::share_partition::state::{AckBatch, AckType};
use crate::types::{ErrorCode, TopicId};

/// What a member says of records of one partition; an error if it makes no sense.
pub(super) type Acks = (TopicIdPartition, Result<Vec<AckBatch>, ErrorCode>);

/// Reads batches of one partition. Locks are renewed only where `may_renew`.
///
/// # Errors
///
/// `INVALID_REQUEST` if there is neither one type for a batch nor one for each of its records, or a type that there is not.
pub(super) fn parse(batches: &[AcknowledgementBatch], may_renew: bool) -> Result<Vec<AckBatch>, ErrorCode> {
    let batches = batches.iter().map(|batch| {
        let (first, last, codes) = (batch.first_offset, batch.last_offset, &batch.acknowledge_types);
        let records = last.checked_sub(first).and_then(|count| count.checked_add(1));
        let fits = codes.len() == 1 || (!codes.is_empty() && records == i64::try_from(codes.len()).ok());
        let types: Option<Vec<AckType>> = codes.iter().map(|&code| AckType::from_code(code)).collect();
        let types = types.filter(|types| fits && (may_renew || !types.contains(&AckType::Renew)));
        types.map(|types| AckBatch { first, last, types }).ok_or(ErrorCode::InvalidRequest)
    });
    batches.collect()
}

/// Has all of them kept, at the same time. An error per partition, as asked.
pub(super) async fn keep(
    cx: &RequestContext,
    (group, member): &SessionKey,
    acks: Vec<Acks>,
) -> Vec<(TopicIdPartition, ErrorCode)> {
    let image = cx.broker.image();
    let denied = denied_topics(cx, acks.iter().map(|((topic, _), _)| *topic));
    let kept = acks.into_iter().map(|((topic, partition), batches)| {
        let batches = check_topic(&image, topic).and(batches);
        let batches = match (denied.get(&topic), batches) {
            // Only a malformed request is reported before a denial: other errors would reveal the group's state.
            (Some(&error), batches) if batches != Err(ErrorCode::InvalidRequest) => Err(error),
            (_, batches) => batches,
        };
        async move {
            let key = ShareKey { group: Arc::clone(group), topic, partition };
            let outcome = match (batches, cx.broker.share.get(&key)) {
                (Err(error), _) => Err(error),
                (Ok(_), None) => Err(ErrorCode::UnknownTopicOrPartition),
                (Ok(batches), Some(share)) => share.acknowledge(member, &batches).await,
            };
            ((topic, partition), outcome.err().unwrap_or(ErrorCode::None))
        }
    });
    join_all(kept).await
}

/// Records are named by their topic's id, so that is what is not known once the topic is gone.
fn check_topic(image: &MetadataImage, topic: TopicId) -> Result<(), ErrorCode> {
    if image.topics().get_by_id(topic).is_some() { Ok(()) } else { Err(ErrorCode::UnknownTopicId) }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::metadata::test_image::{image_of, topic_records};

    fn one(first: i64, last: i64, types: &[i8], may_renew: bool) -> Result<Vec<AckBatch>, ErrorCode> {
        let (first_offset, last_offset, acknowledge_types) = (first, last, types.to_vec());
        parse(&[AcknowledgementBatch { first_offset, last_offset, acknowledge_types }], may_renew)
    }

    #[test]
    fn there_is_one_type_for_all_records_or_one_for_each() {
        assert!(one(3, 5, &[1], false).is_ok());
        assert!(one(3, 5, &[1, 2, 3], false).is_ok());
        for (last, types) in [(5, &[][..]), (5, &[1, 1]), (5, &[1, 1, 5]), (5, &[-1]), (2, &[]), (1, &[1, 1])]
        {
            assert_eq!(one(3, last, types, true), Err(ErrorCode::InvalidRequest), "{types:?}");
        }
        assert_eq!(one(i64::MIN, i64::MAX, &[1, 1], true), Err(ErrorCode::InvalidRequest));
    }

    #[test]
    fn locks_are_renewed_where_that_is_announced() {
        assert_eq!(one(3, 5, &[4], false), Err(ErrorCode::InvalidRequest));
        assert!(one(3, 5, &[4], true).is_ok());
    }

    #[test]
    fn a_topic_that_is_gone_is_not_known_by_its_id() {
        let (there, gone) = (Uuid::from_u128(7), Uuid::from_u128(8));
        let image = image_of(&topic_records("t", there, 1));
        assert_eq!(check_topic(&image, TopicId(there)), Ok(()));
        assert_eq!(check_topic(&image, TopicId(gone)), Err(ErrorCode::UnknownTopicId));
    }
}

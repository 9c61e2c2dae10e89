//! What retention and compaction of an origin topic mean for a replay.

use std::ops::Range;

use super::origin::Parcel;
use super::reader;
use crate::admin::configs::{self, ConfigEntry, ConfigKind};
use crate::admin::fetching::{EARLIEST, LATEST};
use crate::admin::{AdminClient, AdminError};
use crate::types::{Ms, Offset, TopicPartition};

/// A group should have this long to settle a redelivered record, or half of `retention.ms` if that is less.
const TIME_TO_SETTLE_MS: Ms = 24 * 3_600_000;

#[derive(Clone, Copy)]
pub(super) struct CleanupPolicy {
    is_compacted: bool,
    retention_ms: Option<Ms>,
    has_size_limit: bool,
}

impl CleanupPolicy {
    /// Returns `None` if the user may not describe the topic's settings.
    pub(super) async fn describe(
        client: &AdminClient,
        topic: &str,
    ) -> Result<Option<CleanupPolicy>, AdminError> {
        let names = [topic.to_owned()];
        let described =
            client.retrying(async || configs::describe(client, ConfigKind::Topic, &names).await).await?;
        Ok(described.iter().flatten().find_map(|it| CleanupPolicy::parse(it)))
    }

    fn parse(settings: &[ConfigEntry]) -> Option<CleanupPolicy> {
        let policy = configs::value(settings, "cleanup.policy")?;
        let limit = |key| {
            configs::value(settings, key)?
                .parse::<i64>()
                .ok()
                .filter(|it| *it >= 0 && policy.contains("delete"))
        };
        Some(CleanupPolicy {
            is_compacted: policy.contains("compact"),
            retention_ms: limit("retention.ms"),
            has_size_limit: limit("retention.bytes").is_some(),
        })
    }
}

/// The cleanup of one origin partition.
pub(super) struct Retention {
    policy: Option<CleanupPolicy>,
    /// The offsets of the log. They are listed only if `retention.ms` does not tell when a record is deleted.
    log: Option<Range<Offset>>,
}

impl Retention {
    pub(super) async fn of(
        client: &AdminClient,
        partition: &TopicPartition,
        policy: Option<CleanupPolicy>,
    ) -> Result<Retention, AdminError> {
        let mut log = None;
        if policy.is_none_or(|it| it.has_size_limit) {
            log = Some(
                reader::offset(client, partition, EARLIEST).await?
                    ..reader::offset(client, partition, LATEST).await?,
            );
        }
        Ok(Retention { policy, log })
    }

    /// A redelivered record keeps its age and its offset, so retention may delete it before its group has settled it.
    pub(super) fn deletes_soon(&self, offset: Offset, timestamp: Option<Ms>, now: Ms) -> bool {
        let is_old =
            self.policy.and_then(|it| it.retention_ms).zip(timestamp.filter(|it| *it >= 0)).is_some_and(
                |(retention, timestamp)| {
                    now.saturating_sub(timestamp) > retention - TIME_TO_SETTLE_MS.min(retention / 2)
                },
            );
        let is_in_oldest_quarter =
            |log: &Range<Offset>| log.start > 0 && offset - log.start <= (log.end - log.start) / 4;
        is_old || self.log.as_ref().is_some_and(is_in_oldest_quarter)
    }

    /// True if producing the record may replace a newer value of its key. Without the settings, only a gap in the log shows compaction.
    pub(super) fn may_overwrite(&self, parcel: &Parcel) -> bool {
        match self.policy {
            Some(policy) => policy.is_compacted,
            None => {
                parcel.is_missing
                    && self.log.as_ref().is_some_and(|it| it.contains(&parcel.letter.origin_offset))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::letter::tests::share_letter;
    use super::*;

    const DAY: Ms = TIME_TO_SETTLE_MS;

    #[test]
    fn a_record_is_deleted_soon_in_its_last_day_or_in_the_second_half_of_a_short_retention() {
        for (retention_ms, last_safe_age) in [(7 * DAY, 6 * DAY), (1000, 500)] {
            let policy = CleanupPolicy {
                is_compacted: false,
                retention_ms: Some(retention_ms),
                has_size_limit: false,
            };
            let retention = Retention { policy: Some(policy), log: None };
            assert_eq!(
                [last_safe_age, last_safe_age + 1].map(|now| retention.deletes_soon(0, Some(0), now)),
                [false, true]
            );
        }
    }

    #[test]
    fn without_the_settings_the_log_shows_retention_and_compaction() {
        let retention = |log| Retention { policy: None, log: Some(log) };
        assert_eq!(
            [125, 126].map(|offset| retention(100..200).deletes_soon(offset, Some(0), DAY)),
            [true, false]
        );
        assert!(!retention(0..200).deletes_soon(0, Some(0), DAY));
        let missing = Parcel { is_missing: true, ..Parcel::new(share_letter(0), None, 0) };
        assert_eq!([0..9, 8..9].map(|log| retention(log).may_overwrite(&missing)), [true, false]);
        assert!(!retention(0..9).may_overwrite(&Parcel::new(share_letter(0), None, 0)));
    }
}

//! What a leader has learned about the source's partition and about its own lag. It outlives connections and topic states.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use crate::schema::mirror::{FailureCause, PartitionStatus};
use crate::types::{Ms, Offset};

/// The age at which the source's end is read with ListOffsets, if no fetch has reported it.
const END_REFRESH_MS: Ms = 1_000;
/// A complete copy has no lag while the last contact is at most this old.
const CONTACT_FRESH_MS: Ms = 3_000;
/// Rates cover between one and two such periods.
const RATE_PERIOD_MS: Ms = 2_000;
/// How often a cause must be seen, each time after fresh metadata, before the topic fails.
const CONFIRMATIONS: u32 = 3;

#[derive(Clone, Copy)]
struct RateSample {
    at: Ms,
    bytes: u64,
    lag: i64,
}

#[derive(Default)]
pub(super) struct Progress {
    copied_end: Offset,
    copied_bytes: u64,
    last_timestamp: Option<Ms>,
    source_end: Option<Offset>,
    /// A fetch has reported less than `source_end`, which is stale or the result of a truncation.
    is_end_in_doubt: bool,
    contact_at: Option<Ms>,
    /// The time of the last response of the fetch session that has the partition. It omits partitions that have not changed.
    session_contact: Option<Arc<AtomicI64>>,
    /// The copy has everything that the source had at this time.
    complete_at: Option<Ms>,
    /// An end of the source that the copy has yet to reach, with its time.
    milestone: Option<(Offset, Ms)>,
    direct_write_at: Option<Ms>,
    /// Each batch below this offset is accounted for in `direct_write_at`.
    direct_write_end: Offset,
    samples: Option<[RateSample; 2]>,
    /// The cause, when it was first seen, and how often.
    suspicion: Option<(FailureCause, Ms, u32)>,
}

impl Progress {
    pub(super) fn copied_end(&self) -> Offset {
        self.copied_end
    }

    pub(super) fn complete_at(&self) -> Option<Ms> {
        self.complete_at
    }

    fn lag(&self) -> i64 {
        self.source_end.map_or(0, |end| (end - self.copied_end).max(0))
    }

    pub(super) fn set_session(&mut self, contact: Option<Arc<AtomicI64>>) {
        self.settle();
        self.session_contact = contact;
    }

    fn settle(&mut self) {
        self.contact_at =
            self.contact_at.max(self.session_contact.as_ref().map(|it| it.load(Ordering::Relaxed)));
        if let Some((_, at)) = self.milestone.take_if(|(end, _)| *end <= self.copied_end) {
            self.complete_at = Some(at);
        }
        if self.lag() == 0 {
            (self.complete_at, self.milestone) = (self.contact_at, None);
        } else if self.milestone.is_none() {
            self.milestone = self.source_end.zip(self.contact_at);
        }
    }

    /// Records the high watermark of a fetch. It can be stale after an election, so it never lowers the known end.
    pub(super) fn on_high_watermark(&mut self, offset: Offset, is_forwarding: bool, now: Ms) {
        let end = offset.max(self.source_end.unwrap_or(self.copied_end));
        self.on_source_end(end, is_forwarding, now);
        self.is_end_in_doubt = offset < end;
    }

    /// While the topic forwards, only the batches tell whether the end has grown by a direct write.
    pub(super) fn on_source_end(&mut self, end: Offset, is_forwarding: bool, now: Ms) {
        self.settle();
        if self.source_end.is_none_or(|known| end > known && !is_forwarding) {
            (self.direct_write_at, self.direct_write_end) = (Some(now), end);
        }
        (self.source_end, self.contact_at, self.is_end_in_doubt) = (Some(end), Some(now), false);
        self.settle();
        self.rate_base(now);
    }

    /// Records a batch that was not forwarded and ends at `end`.
    pub(super) fn on_direct_write(&mut self, end: Offset, now: Ms) {
        if end > self.direct_write_end {
            (self.direct_write_at, self.direct_write_end) = (Some(now), end);
        }
    }

    pub(super) fn on_copied(&mut self, end: Offset, bytes: usize, last_timestamp: Option<Ms>) {
        if end < self.copied_end {
            self.complete_at = None;
        }
        self.copied_end = end;
        self.copied_bytes += bytes as u64;
        // A timestamp that was in the future when its batch was copied says nothing about later records, even once it has passed.
        let is_credible =
            |at: &Ms| if bytes > 0 { Some(*at) <= self.contact_at } else { self.copied_bytes == 0 };
        self.last_timestamp = last_timestamp.filter(is_credible).or(self.last_timestamp);
        self.settle();
    }

    /// A time before which the source wrote none of the records that the copy lacks.
    pub(super) fn written_after(&self, now: Ms) -> Option<Ms> {
        self.complete_at.max(self.last_timestamp.filter(|&at| at <= now))
    }

    pub(super) fn needs_source_end(&mut self, now: Ms) -> bool {
        self.settle();
        self.is_end_in_doubt || self.contact_at.is_none_or(|at| now - at >= END_REFRESH_MS)
    }

    /// True if the copy has reached `end`, and nothing but transaction markers has followed.
    pub(super) fn is_drained_to(&self, end: Offset) -> bool {
        self.copied_end >= end && self.lag() == 0 && self.direct_write_end <= end
    }

    /// Records a cause for failing the topic. Returns true once it has persisted for `patience_ms`.
    pub(super) fn confirm(&mut self, cause: FailureCause, patience_ms: Ms, now: Ms) -> bool {
        self.suspicion.take_if(|(suspected, ..)| *suspected != cause);
        let (_, since, count) = self.suspicion.get_or_insert((cause, now, 0));
        *count = count.saturating_add(1);
        *count >= CONFIRMATIONS && now - *since >= patience_ms
    }

    pub(super) fn clear_suspicion(&mut self) {
        self.suspicion = None;
    }

    /// The sample against which rates are measured.
    fn rate_base(&mut self, now: Ms) -> RateSample {
        let sample = RateSample { at: now, bytes: self.copied_bytes, lag: self.lag() };
        let samples = self.samples.get_or_insert([sample; 2]);
        if now - samples[1].at >= RATE_PERIOD_MS {
            *samples = [samples[1], sample];
        }
        samples[0]
    }

    /// The fields that do not come from the local log.
    pub(super) fn status(&mut self, now: Ms) -> PartitionStatus {
        self.settle();
        let age = |at: Ms| (now - at).max(0);
        let contact_age_ms = self.contact_at.map(age);
        let is_current = self.lag() == 0 && contact_age_ms.is_some_and(|ms| ms <= CONTACT_FRESH_MS);
        let base = self.source_end.map(|_| self.rate_base(now)).filter(|base| base.at < now);
        PartitionStatus {
            source_end: self.source_end,
            contact_age_ms,
            lag_ms: if is_current { Some(0) } else { self.complete_at.or(self.last_timestamp).map(age) },
            bytes_per_second: base.map_or(0, |it| (self.copied_bytes - it.bytes) * 1000 / age(it.at) as u64),
            catch_up_rate: base.map(|it| (it.lag - self.lag()) as f64 * 1000.0 / age(it.at) as f64),
            // The time without contact is not known to have been quiet.
            quiet_ms: self
                .contact_at
                .zip(self.direct_write_at)
                .map(|(contact, write)| (contact - write).max(0)),
            ..PartitionStatus::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn complete() -> Progress {
        let mut progress = Progress::default();
        progress.on_high_watermark(10, false, 1_000);
        progress.on_copied(10, 500, Some(5));
        progress
    }

    #[test]
    fn an_idle_partition_is_as_current_as_its_session() {
        let mut progress = complete();
        progress.set_session(Some(Arc::new(AtomicI64::new(60_000))));
        assert!(!progress.needs_source_end(60_400));
        assert_eq!(progress.status(60_400).lag_ms, Some(0));
        let lost = progress.status(90_000);
        assert_eq!((lost.source_end, lost.lag_ms, lost.quiet_ms), (Some(10), Some(30_000), Some(59_000)));
    }

    #[test]
    fn a_copy_that_never_quite_catches_up_has_a_small_lag() {
        let mut progress = complete();
        for second in 2..100 {
            progress.on_high_watermark(second * 10, false, second * 1_000);
            progress.on_copied(second * 10 - 5, 500, Some(5));
        }
        assert_eq!(progress.status(99_000).lag_ms, Some(1_000));
        assert_eq!(progress.status(100_000).bytes_per_second, 500);
    }

    #[test]
    fn a_timestamp_from_the_future_hides_no_lag() {
        let mut progress = complete();
        progress.on_high_watermark(11, false, 2_000);
        progress.on_copied(11, 50, Some(16_000));
        progress.on_high_watermark(20, false, 17_000);
        // A new assignment reports the last batch again.
        progress.on_copied(11, 0, Some(16_000));
        assert_eq!(progress.written_after(17_000), Some(2_000));
    }

    #[test]
    fn only_list_offsets_lowers_the_source_end() {
        let mut progress = complete();
        progress.on_high_watermark(20, false, 2_000);
        progress.on_high_watermark(10, false, 2_100);
        assert_eq!((progress.status(2_100).source_end, progress.needs_source_end(2_100)), (Some(20), true));
        progress.on_source_end(10, false, 2_200);
        assert_eq!(progress.status(2_200).lag_ms, Some(0));
    }

    #[test]
    fn a_direct_write_ends_the_quiet_and_the_drain() {
        let mut progress = complete();
        progress.on_high_watermark(12, true, 7_000);
        assert!(!progress.is_drained_to(12));
        progress.on_copied(12, 1, None);
        assert_eq!((progress.status(7_000).quiet_ms, progress.is_drained_to(12)), (Some(6_000), true));
        progress.on_high_watermark(13, true, 8_000);
        progress.on_direct_write(13, 8_000);
        progress.on_copied(13, 1, None);
        assert_eq!((progress.status(8_000).quiet_ms, progress.is_drained_to(12)), (Some(0), false));
    }

    #[test]
    fn a_failure_needs_both_time_and_repetition() {
        for times in [[0, 10, 2_000], [0, 9_000, 9_001]] {
            let mut progress = complete();
            assert_eq!(
                times.map(|now| progress.confirm(FailureCause::SourceTruncated, 2_000, now)),
                [false, false, true]
            );
            assert!(!progress.confirm(FailureCause::RecordsMissed, 2_000, 10_000));
        }
    }
}

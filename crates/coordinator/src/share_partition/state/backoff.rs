//! The wait before a record is delivered again (KIP-1395).

use super::ShareState;
use super::span::{Phase, Span};
use crate::types::Ms;

/// A wait is prolonged by up to this fraction of itself, so that records become available together and share a fetch.
const ROUNDING: Ms = 8;

/// A group's `share.release.backoff.*` settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReleaseBackoff {
    Off,
    Fixed(Ms),
    /// The wait doubles with each delivery.
    Exponential {
        initial_ms: Ms,
        max_ms: Ms,
    },
}

impl ReleaseBackoff {
    /// When a record may be delivered again whose delivery number `count` ended at `ended`.
    fn until(self, count: i16, ended: Ms) -> Ms {
        let wait = match self {
            ReleaseBackoff::Off => 0,
            ReleaseBackoff::Fixed(ms) => ms,
            ReleaseBackoff::Exponential { initial_ms, max_ms } => {
                initial_ms.saturating_mul(1 << (count - 1).clamp(0, 62)).min(max_ms)
            }
        };
        let step = (wait / ROUNDING).max(1);
        (ended + wait + step - 1).div_euclid(step) * step
    }
}

impl ShareState {
    /// True if a delivery has ended whose back-off has not been decided. The caller decides it before the next acquisition.
    pub(crate) fn has_returned_records(&self) -> bool {
        self.spans.pending().any(|(_, span)| span.is_returned())
    }

    /// Starts the back-off of the records whose delivery has ended, counted from `ended`.
    pub(crate) fn start_backoff(&mut self, backoff: ReleaseBackoff, ended: Ms, now: Ms) {
        self.spans.update_pending(Span::is_returned, |span| {
            let until = backoff.until(span.count, ended);
            if until > now {
                span.phase = Phase::BackingOff { until };
            }
            span.has_backed_off = true;
        });
    }

    /// Makes the records available whose back-off is over. Returns false if there are none.
    pub(super) fn end_backoffs(&mut self, now: Ms) -> bool {
        self.spans.update_backoffs(now, |span| span.phase = Phase::Available)
    }

    /// Shortens the waits that are longer than `backoff` would make them from `now`, after the group's settings have changed.
    pub(crate) fn limit_backoffs(&mut self, backoff: ReleaseBackoff, now: Ms) {
        let too_long = self.spans.iter().filter_map(|(first, span)| {
            let limit = backoff.until(span.count, now);
            matches!(span.phase, Phase::BackingOff { until } if until > limit)
                .then_some((first, span.last, limit))
        });
        let ranges: Vec<_> = too_long.collect();
        self.spans.update_ranges(&ranges, |span, until| span.phase = Phase::BackingOff { until });
    }
}

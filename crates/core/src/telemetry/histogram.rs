//! A histogram of durations with four buckets for each power of two, from one microsecond to 134 seconds.

use std::time::Duration;

const BUCKETS: usize = 104;
/// The powers of two, in microseconds, that Prometheus gets as bucket bounds.
const EXPORTED_POWERS: std::ops::RangeInclusive<u32> = 6..=26;

/// Counts durations. Histograms can be added and subtracted, so a window is the difference of two copies.
#[derive(Clone, Debug)]
pub struct Histogram {
    buckets: [u64; BUCKETS],
    sum_us: u64,
}

impl Default for Histogram {
    fn default() -> Histogram {
        Histogram { buckets: [0; BUCKETS], sum_us: 0 }
    }
}

#[inline]
fn bucket_of(us: u64) -> usize {
    let shift = (us | 4).ilog2() - 2;
    (4 * shift as usize + (us >> shift) as usize).min(BUCKETS - 1)
}

/// The smallest number of microseconds in a bucket.
fn lower_bound(bucket: usize) -> u64 {
    if bucket < 4 { bucket as u64 } else { (4 + bucket as u64 % 4) << (bucket / 4 - 1) }
}

impl Histogram {
    pub fn record(&mut self, duration: Duration) {
        self.record_repeated(u64::try_from(duration.as_micros()).unwrap_or(u64::MAX), 1);
    }

    #[inline]
    pub fn record_repeated(&mut self, us: u64, count: u64) {
        self.buckets[bucket_of(us)] += count;
        self.sum_us = self.sum_us.wrapping_add(us.wrapping_mul(count));
    }

    pub fn add(&mut self, other: &Histogram) {
        self.buckets.iter_mut().zip(other.buckets).for_each(|(own, other)| *own += other);
        self.sum_us = self.sum_us.wrapping_add(other.sum_us);
    }

    /// Returns what was recorded after `earlier` was copied from this histogram.
    pub fn since(&self, earlier: &Histogram) -> Histogram {
        let buckets = std::array::from_fn(|at| self.buckets[at].saturating_sub(earlier.buckets[at]));
        Histogram { buckets, sum_us: self.sum_us.wrapping_sub(earlier.sum_us) }
    }

    pub fn count(&self) -> u64 {
        self.buckets.iter().sum()
    }

    pub fn sum_seconds(&self) -> f64 {
        self.sum_us as f64 / 1e6
    }

    pub fn mean_ms(&self) -> f64 {
        self.sum_us as f64 / 1e3 / self.count().max(1) as f64
    }

    /// Estimates a quantile by interpolation within its bucket. An empty histogram gives 0.
    pub fn quantile_ms(&self, quantile: f64) -> f64 {
        let mut rank = quantile * self.count() as f64;
        for (bucket, &count) in self.buckets.iter().enumerate().filter(|(_, count)| **count > 0) {
            if rank <= count as f64 {
                let (low, high) = (lower_bound(bucket) as f64, lower_bound(bucket + 1) as f64);
                return (low + (high - low) * rank / count as f64).round() / 1e3;
            }
            rank -= count as f64;
        }
        0.0
    }

    /// The upper bound in microseconds and the count of each bucket that is not empty.
    pub fn used_buckets(&self) -> impl Iterator<Item = (u64, u64)> {
        let buckets = self.buckets.iter().enumerate().filter(|(_, count)| **count > 0);
        buckets.map(|(bucket, count)| (lower_bound(bucket + 1), *count))
    }

    /// The upper bound in seconds and the count of each exported bucket. The counts are not cumulative.
    pub fn exported_buckets(&self) -> Vec<(f64, u64)> {
        let mut start = 0;
        let bucket = |power: u32| {
            let end = bucket_of(1 << power);
            let count = self.buckets[std::mem::replace(&mut start, end)..end].iter().sum();
            (f64::from(1u32 << power) / 1e6, count)
        };
        EXPORTED_POWERS.map(bucket).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_value_is_within_the_bounds_of_its_bucket() {
        for us in (0..5000).chain((12..27).flat_map(|power| [(1 << power) - 1, 1 << power])) {
            let bucket = bucket_of(us);
            assert!((lower_bound(bucket)..lower_bound(bucket + 1)).contains(&us), "{us}");
        }
        assert_eq!(bucket_of(u64::MAX), BUCKETS - 1);
    }

    #[test]
    fn quantiles_of_a_window_ignore_earlier_values() {
        let mut histogram = Histogram::default();
        (0..1000).for_each(|_| histogram.record(Duration::from_secs(9)));
        let earlier = histogram.clone();
        (1..=1000).for_each(|ms| histogram.record(Duration::from_millis(ms)));
        let window = histogram.since(&earlier);
        assert_eq!((window.count(), window.mean_ms()), (1000, 500.5));
        for quantile in [0.5, 0.75, 0.99] {
            let error = window.quantile_ms(quantile) / (1000.0 * quantile) - 1.0;
            assert!(error.abs() < 0.07, "{quantile}: {error}");
        }
        assert_eq!(histogram.since(&histogram).quantile_ms(0.5), 0.0);
    }

    #[test]
    fn exported_buckets_count_each_value_once() {
        let mut histogram = Histogram::default();
        [0, 63, 64, 1000, 100_000_000].into_iter().for_each(|us| histogram.record_repeated(us, 1));
        let buckets = histogram.exported_buckets();
        assert_eq!(buckets[..2], [(0.000064, 2), (0.000128, 1)]);
        assert_eq!(buckets.iter().map(|(_, count)| count).sum::<u64>(), 4, "the last value is only in +Inf");
    }
}

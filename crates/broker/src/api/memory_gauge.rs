//! A count of bytes against a limit, for users that take a cheaper path at the limit instead of waiting.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

pub(crate) struct MemoryGauge {
    used: AtomicUsize,
    limit: usize,
}

impl MemoryGauge {
    pub(crate) fn new(limit: usize) -> Arc<MemoryGauge> {
        Arc::new(MemoryGauge { used: AtomicUsize::new(0), limit })
    }

    pub(crate) fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    pub(crate) fn is_full(&self) -> bool {
        self.used() >= self.limit
    }

    /// Counts memory that is already allocated, even above the limit.
    pub(crate) fn charge(self: &Arc<Self>, bytes: usize) -> Charge {
        self.used.fetch_add(bytes, Ordering::Relaxed);
        Charge { gauge: Arc::clone(self), bytes }
    }

    /// Counts `bytes` if they fit.
    pub(crate) fn try_charge(self: &Arc<Self>, bytes: usize) -> Option<Charge> {
        let add = |used: usize| Some(used + bytes).filter(|sum| *sum <= self.limit);
        self.used.try_update(Ordering::Relaxed, Ordering::Relaxed, add).ok()?;
        Some(Charge { gauge: Arc::clone(self), bytes })
    }
}

/// Bytes that count until this is dropped.
pub(crate) struct Charge {
    gauge: Arc<MemoryGauge>,
    bytes: usize,
}

impl Charge {
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.gauge.used.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

//! The counters of the REST API.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicUsize;

use parking_lot::Mutex;

#[derive(Default)]
pub struct RestStats {
    /// By route and status.
    pub(crate) requests: Mutex<BTreeMap<(&'static str, u16), u64>>,
    pub(crate) waiting: AtomicUsize,
}

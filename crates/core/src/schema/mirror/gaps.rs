//! The bodies of DescribeLogGaps.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::types::{Offset, PartitionIndex};

/// The most partitions in one request.
pub const GAP_QUERIES_MAX: usize = 1000;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct GapQuery {
    pub topic: String,
    pub partition: PartitionIndex,
    pub offsets: Range<Offset>,
}

/// A request scans a limited part of the logs. The client continues at `scanned_to`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct GapScan {
    pub error_code: i16,
    /// Ordered ranges that include every offset outside a batch with records. Gaps that are close together share a range.
    pub gaps: Vec<Range<Offset>>,
    pub scanned_to: Offset,
    /// The size of the scanned batches.
    pub bytes: u64,
    /// The log has no local batch at `scanned_to`. The next ones may be in remote storage.
    pub is_stuck: bool,
}

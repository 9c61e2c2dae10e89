//! [`DescribePartitionActivityRequest`], a private RPC: what a broker knows about its replicas, for `ottla explain`.
//!
//! The response has no setting, path or error message, because those need more than `Describe` on the topic.

/// The most partitions that one request may name.
pub const PARTITIONS_MAX: usize = 1000;
/// The value of an age that is not known. Other negative ages are in the future.
pub const UNKNOWN_AGE: i64 = i64::MIN;

message! {
    /// With `includes_holds`, the leader of each partition also reports what keeps its segments. That may read the disk.
    DescribePartitionActivityRequest [0] flexible [0+] {
        topic: String, [0+];
        partitions: Vec<i32>, [0+];
        includes_holds: bool, [0+];
    }
}

message! {
    /// One replica for each distinct partition of the request. `sees_all_transactions` is true if no ACL can hide a transactional id
    /// from the caller. `mirror` names the topic's mirror until the topic is writable. `validated_records` has the broker's counts
    /// of valid, invalid and unchecked records, and is empty without schema validation.
    DescribePartitionActivityResponse [0] flexible [0+] {
        error_code: i16, [0+];
        sees_all_transactions: bool, [0+];
        replicas: Vec<ReplicaActivity>, [0+];
        mirror: String, [0+], tag 0 [0+];
        validated_records: Vec<i64>, [0+], tag 1 [0+];
    }
}

structure! {
    /// The receiver's replica. The error is `KAFKA_STORAGE_ERROR` if its log is offline, and `REQUEST_TIMED_OUT` if a disk operation
    /// holds its lock. `is_throttled` and `throttles_followers` say whether the follower and the leader rate limit apply to it. Only the
    /// leader sets `is_under_min_isr`, `followers` and `holds`. `is_directory_missing` is true if the metadata places the replica in a log
    /// directory that the broker no longer has. `lacks_racks` is true if `is_under_min_isr` is, because of `min.insync.racks`.
    ReplicaActivity {
        partition: i32, [0+];
        error_code: i16, [0+];
        is_leader: bool, [0+];
        is_corrupt: bool, [0+];
        is_disk_full: bool, [0+];
        is_throttled: bool, [0+];
        log_start_offset: i64, [0+];
        log_end_offset: i64, [0+];
        high_watermark: i64, [0+];
        local_bytes: i64, [0+];
        last_stable_offset: i64, [0+];
        is_under_min_isr: bool, [0+];
        throttles_followers: bool, [0+];
        adding: Vec<i32>, [0+];
        removing: Vec<i32>, [0+];
        followers: Vec<FollowerActivity>, [0+];
        holds: Vec<Hold>, [0+];
        has_missing_files: bool, [0+], tag 0 [0+];
        is_directory_missing: bool, [0+], tag 1 [0+];
        lacks_racks: bool, [0+], tag 2 [0+];
    }
}

structure! {
    /// A follower as its leader sees it. A value is -1 if the leader does not know it.
    FollowerActivity {
        broker: i32, [0+];
        log_end_offset: i64, [0+], default -1;
        fetched_ms_ago: i64, [0+], default -1;
        appended_since_fetch: i64, [0+], default -1;
        caught_up_ms_ago: i64, [0+], default -1;
    }
}

structure! {
    /// A [`HoldReason`] for which `bytes` stay on a disk. `offset`, `segment_bytes` and the ages of the newest and the oldest record
    /// describe the segment that decides. The reason says what `count` counts.
    Hold {
        reason: i8, [0+];
        bytes: i64, [0+];
        offset: i64, [0+];
        segment_bytes: i64, [0+];
        age_ms: i64, [0+], default UNKNOWN_AGE;
        oldest_age_ms: i64, [0+], default UNKNOWN_AGE;
        count: i64, [0+];
        dirty_ratio: f64, [0+];
    }
}

wire_message! { request DescribePartitionActivityRequest, key 10022, response DescribePartitionActivityResponse }
wire_message! { response DescribePartitionActivityResponse }

/// Why retention, compaction or tiering has not freed space. The numbers are sent, so they never change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum HoldReason {
    /// The next check deletes `count` segments.
    RetentionDue = 1,
    NoDeletePolicy = 2,
    RetentionUnlimited = 3,
    RetentionNotReached = 4,
    /// The only segment has records both within and beyond the retention.
    ActiveSegment = 5,
    FutureTimestamp = 6,
    /// The first segment has `count` offsets below the log start offset.
    DeletedRecords = 7,
    HighWatermark = 8,
    OpenTransaction = 9,
    CompactionDue = 10,
    CleanerDisabled = 11,
    /// The last `count` compactions failed, or the log is corrupt.
    CompactionFailed = 12,
    DirtyRatio = 13,
    CompactionLag = 14,
    /// Only the active segment has uncompacted records. `segment_bytes` is the size of the closed segments.
    UncompactedActiveSegment = 15,
    /// At least `count` tombstones survived compaction. `age_ms` is the time since the earliest delete horizon.
    Tombstones = 16,
    RemoteStorageUnavailable = 17,
    CopyDisabled = 18,
    CopyDelayed = 19,
    /// `count` closed segments await their upload.
    CopyLagging = 20,
    LocalRetention = 21,
}

impl HoldReason {
    pub const ALL: [HoldReason; 21] = [
        HoldReason::RetentionDue,
        HoldReason::NoDeletePolicy,
        HoldReason::RetentionUnlimited,
        HoldReason::RetentionNotReached,
        HoldReason::ActiveSegment,
        HoldReason::FutureTimestamp,
        HoldReason::DeletedRecords,
        HoldReason::HighWatermark,
        HoldReason::OpenTransaction,
        HoldReason::CompactionDue,
        HoldReason::CleanerDisabled,
        HoldReason::CompactionFailed,
        HoldReason::DirtyRatio,
        HoldReason::CompactionLag,
        HoldReason::UncompactedActiveSegment,
        HoldReason::Tombstones,
        HoldReason::RemoteStorageUnavailable,
        HoldReason::CopyDisabled,
        HoldReason::CopyDelayed,
        HoldReason::CopyLagging,
        HoldReason::LocalRetention,
    ];
}

impl Hold {
    pub fn new(reason: HoldReason, bytes: u64) -> Hold {
        Hold { reason: reason as i8, bytes: bytes as i64, ..Hold::default() }
    }

    /// `None` for a reason of a newer release.
    pub fn reason(&self) -> Option<HoldReason> {
        HoldReason::ALL.into_iter().find(|reason| *reason as i8 == self.reason)
    }
}

/// The age of a timestamp. Storage uses negative timestamps and `i64::MAX` for unknown ones.
pub fn age_of(timestamp: i64, now: i64) -> i64 {
    if (0..i64::MAX).contains(&timestamp) { now.saturating_sub(timestamp) } else { UNKNOWN_AGE }
}

//! Sizes and counts at which the code takes another path, and that a simulated workload is too small to reach.
//!
//! The simulator lowers them. In the released binary [`Threshold::or`] returns its argument, so they are constants.

/// A constant that the simulator may lower.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Threshold {
    /// Closed segments of a log whose files stay open.
    OpenClosedSegments,
    /// Batches at the end of a log that are found without the index.
    RecentBatches,
    /// Bytes that a reader verifies itself instead of in the background.
    InlineVerifiedBytes,
    /// Index entries in memory before they are written.
    BufferedIndexEntries,
    /// Bytes of the journal that a replay reads at once.
    JournalReadBytes,
    /// Bytes that a journal replay collects before it writes them.
    JournalReplayBytes,
    /// Bytes of a segment that recovery reads at once.
    RecoveryReadBytes,
    /// The batch size from which recovery reads headers one by one.
    RecoverySkipBytes,
    /// Bytes that the log cleaner buffers before it writes.
    CleanerBufferBytes,
    /// Logs that a follower truncates concurrently.
    ConcurrentTruncations,
    /// Partitions in one AlterPartition request.
    IsrChangesPerRequest,
    /// Replicas in one AssignReplicasToDirs request.
    AssignmentsPerRequest,
    /// Bytes of the metadata log that a controller keeps in memory.
    CachedMetadataBytes,
    /// Bytes of the metadata log in one request to a voter.
    MetadataAppendBytes,
    /// Bytes of the metadata log in one response to a broker.
    MetadataFetchBytes,
    /// Bytes of a metadata snapshot in one message.
    SnapshotChunkBytes,
    /// Produce requests of one connection that wait at a time.
    PipelinedProduces,
    /// Remote segments in one response of their coordinator.
    RemoteSegmentsPerResponse,
    /// The alignment of direct writes. A simulated disk has direct I/O only if this is set.
    DirectBlockBytes,
    /// Bytes from which an append begins a tail, and from which a tail is written with direct I/O.
    DirectWriteBytes,
    /// Bytes in one chunk of a segment's tail.
    TailChunkBytes,
    /// Appends that are written at once before a log gets a tail.
    AppendsBeforeTail,
    /// Chunks in one index page of a backup.
    BackupPageChunks,
    /// Bytes that a leader has in flight to one fetcher at most.
    StreamWindowBytes,
    /// Bytes of one connection's produces that may always wait for the ISR.
    ProduceWindowBytes,
}

impl Threshold {
    /// The value that was set for the calling thread, or else `default`.
    #[cfg(any(test, feature = "sim"))]
    pub fn or<T: From<u16>>(self, default: T) -> T {
        LOWERED.with_borrow(|lowered| {
            lowered.iter().find(|(which, _)| *which == self).map_or(default, |(_, value)| T::from(*value))
        })
    }

    #[cfg(not(any(test, feature = "sim")))]
    #[inline(always)]
    pub fn or<T: From<u16>>(self, default: T) -> T {
        default
    }

    /// Sets these values, and resets all others, for everything that runs on the calling thread.
    #[cfg(any(test, feature = "sim"))]
    pub fn set_all(lowered: Vec<(Threshold, u16)>) {
        LOWERED.set(lowered);
    }
}

#[cfg(any(test, feature = "sim"))]
thread_local! {
    static LOWERED: std::cell::RefCell<Vec<(Threshold, u16)>> = const { std::cell::RefCell::new(Vec::new()) };
}

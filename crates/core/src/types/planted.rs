//! Bugs that servers of this kind have had, to show that the simulator's checkers find them.
//!
//! Only tests and the simulator have the switch; in a product's build [`Bug::is_planted`] is `false`, and nothing of a bug
//! is left.

/// A bug that can be planted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Bug {
    /// A follower does not cut its log back when the leader's epoch has changed.
    NoTruncation,
    /// The high watermark goes by the in-sync set that the leader has proposed and the controller has not taken.
    HighWatermarkFromProposedIsr,
    /// acks=all is answered before the followers have anything.
    AcksWithoutFollowers,
    /// With `acks.all.durability=fsync`, replicas count by what is not synced.
    CountsUnsynced,
    /// Every broker is given the same block of producer ids.
    ReusedProducerIds,
    /// Consumers are given what is above the high watermark.
    ReadsAboveHighWatermark,
    /// Whoever is alive may lead, in sync or not.
    ElectsOutOfSync,
    /// A controller's vote is not written down.
    ForgetsVote,
    /// A replica may join the in-sync set before it has what was acknowledged.
    JoinsBehind,
    /// An EndTxn that is late ends the next transaction (KAFKA-17754).
    EndsNextTransaction,
    /// Whoever asks for a group's offsets is told them while a transaction is open that may change them (KIP-447).
    TellsUnstableOffsets,
    /// A broker leads on what was taken from it for as long as its metadata are old.
    LeadsByOldMetadata,
    /// A controller raises feature levels without asking what the nodes can do.
    RaisesUnasked,
}

impl Bug {
    /// Every kind.
    pub const ALL: [Bug; 13] = [
        Bug::NoTruncation,
        Bug::HighWatermarkFromProposedIsr,
        Bug::AcksWithoutFollowers,
        Bug::CountsUnsynced,
        Bug::ReusedProducerIds,
        Bug::ReadsAboveHighWatermark,
        Bug::ElectsOutOfSync,
        Bug::ForgetsVote,
        Bug::JoinsBehind,
        Bug::EndsNextTransaction,
        Bug::TellsUnstableOffsets,
        Bug::LeadsByOldMetadata,
        Bug::RaisesUnasked,
    ];

    /// True if this bug is planted in what runs on the calling thread.
    #[cfg(any(test, feature = "sim"))]
    pub fn is_planted(self) -> bool {
        PLANTED.get() == Some(self)
    }

    /// Never.
    #[cfg(not(any(test, feature = "sim")))]
    #[inline(always)]
    pub fn is_planted(self) -> bool {
        false
    }

    /// Plants a bug, or none, in all that runs on the calling thread from now on.
    #[cfg(any(test, feature = "sim"))]
    pub fn plant(bug: Option<Bug>) {
        PLANTED.set(bug);
    }
}

/// A bug of tiered storage that can be planted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum TieringBug {
    /// The leader deletes a local segment before `__remote_log_metadata` records its upload.
    DeletesBeforeRecorded,
    /// `retention.bytes` counts a segment that is in both tiers twice (KAFKA-20732).
    CountsBothTiers,
}

impl TieringBug {
    /// Every bug.
    pub const ALL: [TieringBug; 2] = [TieringBug::DeletesBeforeRecorded, TieringBug::CountsBothTiers];

    /// True if this bug is planted in what runs on the calling thread.
    #[cfg(any(test, feature = "sim"))]
    #[doc(hidden)]
    pub fn is_planted(self) -> bool {
        PLANTED_IN_TIERING.get() == Some(self)
    }

    #[cfg(not(any(test, feature = "sim")))]
    #[doc(hidden)]
    #[inline(always)]
    pub fn is_planted(self) -> bool {
        false
    }

    /// Plants a bug, or none, in all that runs on the calling thread from now on.
    #[cfg(any(test, feature = "sim"))]
    pub fn plant(bug: Option<TieringBug>) {
        PLANTED_IN_TIERING.set(bug);
    }
}

/// A broken ordering rule of the write path.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WriteBug {
    /// An append stays in memory although it is acknowledged before it is durable.
    DefersAcknowledgedAppends,
    /// A segment is synced without writing its tail.
    SyncsWithoutTail,
    /// The next segment begins while the tail of the last one is in memory only.
    RollsWithoutTail,
    /// A frame of the journal counts while an earlier one is in flight.
    CommitsOutOfOrder,
    /// Replay applies the frames after a lost one.
    ReplaysAfterLostFrame,
    /// A leader counts the records that it has sent to a follower as replicated.
    CountsSentRecords,
    /// A leader keeps a response in its window if its confirmation is late.
    LeaksWindow,
    /// A leader sends whatever it has, however much is in flight.
    IgnoresWindow,
    /// A coordinator handles a request before it appends the lingering `CompleteCommit`.
    OvertakesLingeringRecord,
    /// A mirror takes repeated empty responses as proof that the rest of a compacted log is gone.
    MirrorSkipsAfterEmptyResponses,
    /// A mirror leaves out the abort markers.
    MirrorDropsAbortMarkers,
    /// A mirror copies each group offset one too high.
    MirrorAdvancesGroupOffsets,
    /// A mirror does not copy `cleanup.policy`.
    MirrorOmitsCleanupPolicy,
    /// A forwarded batch is acknowledged before it is copied back from the source.
    MirrorAcksBeforeCopy,
    /// A failover does not abort the open transactions.
    MirrorKeepsOpenTransactions,
    /// A promotion does not wait for the last records of the source.
    MirrorDrainsEarly,
    /// A backup reads the groups' offsets after it has copied the records.
    BackupReadsOffsetsLast,
    /// A backup keeps a commit marker although it may lack other records of the transaction.
    BackupKeepsLateCommits,
    /// A backup continues the stream of a deleted topic with the records of a recreated one.
    BackupIgnoresTopicId,
    /// Pruning keeps only the objects of the last point.
    PruneMarksOnlyLastPoint,
    /// A restore makes a topic writable without its last chunk.
    RestoreSkipsLastChunk,
    /// A leader acknowledges records in one rack without a waiver.
    LeaderWaivesRacks,
    /// The controller elects a replica of a rack that is still catching up.
    ElectsReturningRack,
    /// The leader of `_schemas` decides a command before it has replayed its whole log.
    #[cfg(feature = "schema-registry")]
    RegistryWritesBeforeReplay,
    /// A permanent deletion leaves no record of the id, so compaction frees it.
    #[cfg(feature = "schema-registry")]
    RegistryForgetsDeletedIds,
}

impl WriteBug {
    /// True if this bug is planted in what runs on the calling thread.
    #[cfg(any(test, feature = "sim"))]
    pub fn is_planted(self) -> bool {
        PLANTED_IN_WRITES.get() == Some(self)
    }

    #[cfg(not(any(test, feature = "sim")))]
    #[inline(always)]
    pub fn is_planted(self) -> bool {
        false
    }

    #[cfg(any(test, feature = "sim"))]
    pub fn plant(self) {
        PLANTED_IN_WRITES.set(Some(self));
    }
}

#[cfg(any(test, feature = "sim"))]
thread_local! {
    static PLANTED_IN_WRITES: std::cell::Cell<Option<WriteBug>> = const { std::cell::Cell::new(None) };
    static PLANTED_IN_TIERING: std::cell::Cell<Option<TieringBug>> = const { std::cell::Cell::new(None) };
    static PLANTED: std::cell::Cell<Option<Bug>> = const { std::cell::Cell::new(None) };
}

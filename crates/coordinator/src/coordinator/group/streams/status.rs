//! What a heartbeat's answer tells a member besides its tasks.

/// Something that a member is to know, by Kafka's names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    /// The group runs a newer topology.
    StaleTopology = 0,
    /// Topics that the application reads are not there.
    MissingSourceTopics = 1,
    /// Topics have the wrong number of partitions.
    IncorrectlyPartitionedTopics = 2,
    /// Topics that are being made are not there yet.
    MissingInternalTopics = 3,
    /// A member wants the whole application to end.
    ShutdownApplication = 4,
    /// Tasks are given out in a moment.
    AssignmentDelayed = 5,
    /// The member lacks tags that standby copies are spread by.
    MissingClientTags = 6,
}

impl Status {
    /// Its number on the wire.
    pub fn code(self) -> i8 {
        self as i8
    }
}

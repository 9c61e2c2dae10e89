//! The planner's input and output. Brokers, racks, topics and partitions are identified by their indexes.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Placement {
    Open,
    /// The broker or log directory may keep its replicas, but gets no new ones.
    Cordoned,
    /// It must lose its replicas.
    Drained,
    /// The broker is offline. It loses its replicas, except those without which a partition would span fewer racks.
    Lost,
}

/// The space of a broker or of a log directory, in bytes. `used` includes files that are not replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskUse {
    pub used: u64,
    pub capacity: u64,
}

#[derive(Clone, Debug)]
pub struct PlanBroker {
    /// Brokers in the same rack have the same number.
    pub rack: usize,
    pub placement: Placement,
    /// Empty if they are unknown, which sets no limit.
    pub dirs: Vec<PlanDir>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PlanPartition {
    /// The partitions of a topic have the same number, and are adjacent.
    pub topic: usize,
    /// How many replicas the partition should have.
    pub replication_factor: usize,
    /// The size of one replica.
    pub bytes: u64,
    /// The bytes per second from producers, which every replica writes.
    pub bytes_in: u64,
    /// The bytes per second to consumers, which the leader sends.
    pub bytes_out: u64,
    /// The first replica is the preferred leader.
    pub replicas: Vec<usize>,
    /// The log directory of each replica, as a position in its broker's `dirs`. Empty if all are 0.
    pub dirs: Vec<usize>,
    /// The replicas outside the ISR. A lower replication factor removes them first, and they do not become preferred leaders.
    pub lagging: Vec<usize>,
    /// The rack whose replicas should lead.
    pub leader_rack: Option<usize>,
    pub mobility: Mobility,
}

/// Which changes a partition may get. It counts towards the loads in any case.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mobility {
    #[default]
    Free,
    /// It only leaves drained brokers and log directories, and gets its replication factor.
    OnlyRequired,
    /// It does not change, as while it is moving already.
    Fixed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Only gives each partition its replication factor, on brokers and log directories that are not drained.
    Place,
    /// Also spreads the replicas over racks, disks and brokers, and spreads the preferred leaders.
    Balance,
}

/// The shares of a disk's capacity that limit moves, in percent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskLimits {
    /// Balancing adds no replica that takes a disk above this.
    pub fill: u64,
    /// Replicas leave a disk that is above this.
    pub nearly_full: u64,
    /// Not even a drain or a higher replication factor takes a disk above this.
    pub full: u64,
}

impl DiskLimits {
    /// `max_percent` is `cluster.balance.disk.max.percent`. If the mean of `disks` is close to it, the limits rise with the mean, so
    /// that a cluster whose disks are all well filled is still balanced.
    pub fn new(max_percent: u64, disks: impl Iterator<Item = DiskUse>) -> DiskLimits {
        let (used, capacity) = disks.fold((0, 0), |sum: (u128, u128), it| {
            (sum.0 + u128::from(it.used), sum.1 + u128::from(it.capacity))
        });
        let (mean, full) = ((used * 100 / capacity.max(1)) as u64, (max_percent + 100) / 2);
        let nearly_full = (mean + 8).clamp(max_percent.min(full), full);
        DiskLimits { fill: nearly_full.saturating_sub(5), nearly_full, full }
    }
}

/// A smaller replica fits on any disk that has that much free space.
pub const SMALL_REPLICA_BYTES: u64 = 1 << 20;

impl DiskUse {
    pub fn exceeds(self, percent: u64) -> bool {
        u128::from(self.used) * 100 > u128::from(self.capacity) * u128::from(percent)
    }

    /// True if `bytes` more keep the disk within `percent`.
    pub fn fits(self, bytes: u64, percent: u64) -> bool {
        let after = DiskUse { used: self.used.saturating_add(bytes), ..self };
        !after.exceeds(percent)
            || (bytes < SMALL_REPLICA_BYTES
                && after.used.saturating_add(SMALL_REPLICA_BYTES) <= self.capacity)
    }
}

/// The first step of the planner that changed a partition, in order of precedence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    Drain,
    ReplicationFactor,
    Racks,
    Disk,
    Spread,
    /// Only the order of the replicas changes.
    Leader,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedMove {
    pub partition: usize,
    pub to: Vec<usize>,
    pub cause: Cause,
}

/// Why a partition cannot leave its drained brokers or log directories, or cannot get its replication factor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    TooFewBrokers,
    NoDiskSpace,
    /// The replica on this [`Placement::Lost`] broker stays. The partition's other required changes are made.
    LastInRack(usize),
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// At most one for each partition, ordered by cause. Within a cause, the most useful come first.
    pub moves: Vec<PlannedMove>,
    /// At most one for each partition, ordered by cause. Their partitions are not in `moves`.
    pub dir_moves: Vec<DirMove>,
    /// The partitions with a required change that is impossible. It holds up no other partition.
    pub unplaced: Vec<(usize, Obstacle)>,
}

/// A log directory of one broker.
#[derive(Clone, Copy, Debug)]
pub struct PlanDir {
    /// Its file system. The directories on one file system have the same value.
    pub disk: DiskUse,
    /// The position of the broker's first directory on the same file system, if that is an earlier one.
    pub shares_with: Option<usize>,
    /// The size of its replicas.
    pub replica_bytes: u64,
    pub placement: Placement,
}

/// Moves the replica on `broker` to the log directory at position `to`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DirMove {
    pub partition: usize,
    pub broker: usize,
    pub to: usize,
    pub cause: Cause,
}

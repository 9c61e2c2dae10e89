//! Sets a corrupt metadata log aside, so that the node fetches it again.
//!
//! Only a quorum that is active without this node shows that the committed records exist elsewhere. Without one the log may be their last
//! copy, so it stays as it is and the start fails.
//!
//! The vote and the registration stay in place. A voter first records that its log is empty, so `recovery` keeps it from helping a candidate
//! that lacks committed entries, wherever a crash interrupts the renaming.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use thiserror::Error;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use super::lineage::{ProbedEpoch, probe_epoch};
use super::log::{MetadataLogError, log_files};
use super::start::leader_lease;
use super::voter_state::{LogStatus, VoterState};
use super::{METADATA_LOG_DIR, QuorumConfig, QuorumError, Voter, quorum_state, snapshot};
use crate::client::{ConnectionSettings, Peer, Place, Pool};
use crate::env::{Disk, Env};
use crate::schema::api::DescribeQuorumRequest;
use crate::schema::api::describe_quorum_request::{PartitionData, TopicData};
use crate::schema::text;
use crate::types::{CLUSTER_METADATA, ErrorCode, LeaderEpoch, NodeId};

/// Appended to the names of the files that are set aside. Kafka and older releases ignore such files.
const SUFFIX: &str = ".corrupt";
/// How long a start waits for the others to elect a leader, as they must after a power loss or the exit of this node.
const QUORUM_WAIT: Duration = Duration::from_secs(30);
const DESCRIBE_WAIT: Duration = Duration::from_secs(5);
const PROBE_PAUSE: Duration = Duration::from_millis(250);

/// A snapshot that is corrupt or missing, as opposed to unreadable or from a newer release.
#[derive(Debug, Error)]
#[error(
    "{0}. Restore the metadata log from another controller: start this node while the others have a quorum. See \
     docs/runbooks/controller-log-corrupt.md"
)]
struct CorruptSnapshot(String);

pub(super) fn corrupt_snapshot(what: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, CorruptSnapshot(what))
}

impl QuorumError {
    /// True if the stored metadata is corrupt or incomplete, so that a copy from the active controller repairs it.
    #[doc(hidden)]
    pub fn is_corruption(&self) -> bool {
        self.corruption().is_some()
    }

    /// Describes the corruption without the advice to the operator.
    fn corruption(&self) -> Option<String> {
        match self {
            QuorumError::Log(MetadataLogError::Damaged { path, position, what }) => {
                Some(format!("{} is corrupt at byte {position}: {what}", path.display()))
            }
            QuorumError::Log(MetadataLogError::Io { source, .. }) | QuorumError::Snapshot(source) => {
                Some(source.get_ref()?.downcast_ref::<CorruptSnapshot>()?.0.clone())
            }
            QuorumError::Log(_) | QuorumError::Stopped(_) => None,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    Voter,
    Observer,
}

/// Runs `open`, which blocks. If that finds corruption and another controller leads a quorum, sets the log aside and runs it again.
pub(super) async fn open_or_set_aside<T: Send + 'static>(
    env: &Env,
    config: &QuorumConfig,
    bootstrap: &[(String, u16)],
    role: Role,
    open: impl FnOnce() -> Result<T, QuorumError> + Clone + Send + 'static,
) -> Result<T, QuorumError> {
    let error = match run_blocking(env, open.clone()).await {
        Ok(opened) => return Ok(opened),
        Err(error) => error,
    };
    let configured = config.voters.iter().filter(|(id, _)| **id != config.node_id).map(|(_, voter)| voter);
    let bootstrap = bootstrap.iter().map(|(host, port)| (host.as_str().into(), *port));
    let others: Vec<Place> = configured.filter_map(Voter::place).chain(bootstrap).collect();
    let Some(what) = error.corruption().filter(|_| !others.is_empty()) else { return Err(error) };

    tracing::warn!(
        "{what}. Waiting up to {} s for an active controller to fetch the metadata log from",
        QUORUM_WAIT.as_secs()
    );
    let dir = config.log_dir.join(METADATA_LOG_DIR);
    let (disk, its_dir) = (Arc::clone(&env.disk), dir.clone());
    let known =
        move || Ok((last_known_epoch(&*disk, &its_dir)?, VoterState::read(&*disk, &its_dir)?.registered));
    let (epoch, registered) = run_blocking(env, known).await?;
    if role == Role::Voter {
        // Until then the leader's majority may include this node's previous process.
        sleep(leader_lease(config)).await;
    }
    let settings = ConnectionSettings::for_controllers(format!("node-{}", config.node_id));
    let pool = Pool::in_cluster(env, settings, &config.cluster_id);
    let Some((leader, place)) = find_leader(&pool, config, &others, epoch).await else { return Err(error) };
    if let Some(directory) = registered.filter(|_| role == Role::Voter)
        && has_voter(&pool, place, config.node_id, directory).await == Some(false)
    {
        tracing::error!(
            "Not fetching the metadata log from controller {leader}: its quorum does not have this controller's directory id. It may have \
             been formed from empty directories. See docs/runbooks/two-quorums.md"
        );
        return Err(error);
    }
    tracing::error!(
        "Setting the metadata log aside and fetching it again from controller {leader}: {what}. Check the disk, and delete {}/*{SUFFIX} \
         once this node has caught up",
        dir.display()
    );
    let disk = Arc::clone(&env.disk);
    run_blocking(env, move || set_aside(&*disk, &dir, role).map_err(Into::into).and_then(|()| open())).await
}

async fn run_blocking<T: Send + 'static>(
    env: &Env,
    call: impl FnOnce() -> Result<T, QuorumError> + Send + 'static,
) -> Result<T, QuorumError> {
    env.tasks
        .run_blocking(call)
        .await
        .unwrap_or_else(|| Err(QuorumError::Stopped("the node is shutting down".to_owned())))
}

/// The highest epoch in the vote and in the names of the snapshots. Blocks.
fn last_known_epoch(disk: &dyn Disk, dir: &Path) -> io::Result<LeaderEpoch> {
    let voted = quorum_state::highest_epoch(disk, dir)?.and_then(|epoch| LeaderEpoch::try_from(epoch).ok());
    Ok(snapshot::list(disk, dir)?.iter().map(|id| id.epoch).chain(voted).max().unwrap_or(0))
}

/// Waits for a leader that a majority confirms. One from before `epoch` does not count: it may lead a quorum of emptied controllers.
async fn find_leader(
    pool: &Pool,
    config: &QuorumConfig,
    others: &[Place],
    epoch: LeaderEpoch,
) -> Option<(NodeId, Place)> {
    let deadline = Instant::now() + QUORUM_WAIT;
    loop {
        let probes = others.iter().map(|place| probe_leader(pool, &config.cluster_id, place.clone()));
        let mut leaders = join_all(probes).await.into_iter().flatten();
        let leader = leaders.find(|(it, _)| it.epoch >= epoch && it.leader != config.node_id);
        let leader = leader.map(|(probed, place)| (probed.leader, place));
        if leader.is_some() || Instant::now() >= deadline {
            return leader;
        }
        sleep(PROBE_PAUSE).await;
    }
}

/// The response of the controller at `place` if it is active, or else of the active controller that it names.
async fn probe_leader(pool: &Pool, cluster_id: &str, place: Place) -> Option<(ProbedEpoch, Place)> {
    // Only a leader with a valid lease compares the probe's epoch with its own.
    let is_active = |probed: &ProbedEpoch| probed.error == ErrorCode::UnknownLeaderEpoch;
    let probed = probe_epoch(pool, cluster_id, place.clone()).await?;
    if is_active(&probed) {
        return Some((probed, place));
    }
    let place = probed.leader_place?;
    Some((probe_epoch(pool, cluster_id, place.clone()).await.filter(is_active)?, place))
}

/// Whether the leader's voter `id` has the id `directory`. `None` if it does not say, or has no such voter. The files are only renamed,
/// and a foreign leader is still [rejected](super::lineage) then.
async fn has_voter(pool: &Pool, (host, port): Place, id: NodeId, directory: Uuid) -> Option<bool> {
    let topic = TopicData::default().with_topic_name(text(CLUSTER_METADATA).into());
    let request = DescribeQuorumRequest::default()
        .with_topics(vec![topic.with_partitions(vec![PartitionData::default()])]);
    let (peer, deadline) = (Peer { host, port, lane: "raft" }, Instant::now() + DESCRIBE_WAIT);
    let response = pool.call(&peer, 2, &request, deadline).await.ok()?;
    let partition = response.topics.first()?.partitions.first().filter(|it| it.error_code == 0)?;
    Some(
        partition.current_voters.iter().find(|voter| voter.replica_id.0 == id)?.replica_directory_id
            == directory,
    )
}

/// Renames the segments, the snapshots and the files that describe them. Blocks.
pub(super) fn set_aside(disk: &dyn Disk, dir: &Path, role: Role) -> Result<(), MetadataLogError> {
    let at_dir = |source| MetadataLogError::Io { path: dir.to_owned(), source };
    if role == Role::Voter {
        let state = VoterState::read(disk, dir).map_err(at_dir)?;
        VoterState { log: LogStatus::Empty, ..state }.write(disk, dir).map_err(at_dir)?;
    }
    for path in log_files(disk, dir)? {
        let mut renamed = path.clone();
        renamed.as_mut_os_string().push(SUFFIX);
        // Each rename is durable before the next, so a crash leaves a prefix of the log or corruption that the next start finds.
        disk.rename(&path, &renamed).and_then(|()| disk.sync_dir(dir)).map_err(at_dir)?;
    }
    Ok(())
}

//! How a node begins to take part: as a voter, or as an observer that only follows.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::errors::Fatal;
use openraft::{Config, Raft, RaftMetrics, ServerState, SnapshotPolicy};
use parking_lot::Mutex;
use thiserror::Error;
use tokio::sync::watch;
use tokio::time::Instant;
use uuid::Uuid;

use super::Publisher;
use super::answer::Reception;
use super::applier::Applier;
use super::backlog::Backlog;
use super::corruption::{Role, open_or_set_aside};
use super::log::{MetadataLogError, is_full};
use super::log_store::LogStore;
use super::network::{ENTRIES_PER_REQUEST_MAX, Links, Network};
use super::observer::Observer;
use super::recovery::Recovery;
use super::silence::Silence;
use super::state_machine::{SnapshotPressure, StateMachine};
use super::types::{self, RaftId, TransferRequest, TypeConfig, Vote, Voter};
use super::voter_state::VoterState;
use super::{Leadership, METADATA_LOG_DIR, OBSERVER_TASK, Part, Quorum, VoterPart};
use crate::client::{ConnectionSettings, Pool};
use crate::env::Env;
use crate::env::disk::{put_in_place, read_file, write_beside};
use crate::env::net::BoxFuture;
use crate::metadata::FeatureRange;
use crate::telemetry::Repeats;
use crate::types::{CLUSTER_METADATA, CollectBTree, LeaderEpoch, Ms, NodeId, TopicId};

/// How often the size and age of the log are looked at for a snapshot.
const SNAPSHOT_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long one piece of a snapshot may take on its way, the last one with installing the whole.
const SNAPSHOT_PIECE_MS: u64 = 30_000;

/// What a node's part in the quorum needs to know.
#[derive(Clone, Debug)]
pub struct QuorumConfig {
    /// `cluster.id`.
    pub cluster_id: String,
    /// `node.id`.
    pub node_id: NodeId,
    /// `metadata.log.dir`, or the first log directory. The log lies in [`METADATA_LOG_DIR`] in it.
    pub log_dir: PathBuf,
    /// The id of that directory.
    pub directory_id: Uuid,
    /// The controllers, from `controller.quorum.voters`. Where there are several and the log does not know them yet, all of
    /// them must be given the same, so without directories unless all know them. Without this node among them it waits to be
    /// added to the voters.
    pub voters: BTreeMap<NodeId, Voter>,
    /// `metadata.log.segment.bytes`.
    pub segment_bytes: u64,
    /// `metadata.log.max.record.bytes.between.snapshots`.
    pub snapshot_bytes: u64,
    /// `metadata.log.max.snapshot.interval.ms`; 0 for never by time.
    pub snapshot_interval_ms: Ms,
    /// Entries that are kept behind a snapshot, so that a voter that was away for a little while needs none. 0 where there can be
    /// no other.
    pub kept_entries: u64,
    /// `controller.quorum.fetch.timeout.ms`: a leader that is not heard for so long is gone.
    pub fetch_timeout_ms: u64,
    /// What this node can do. It ends where the metadata ask for more.
    pub features: Vec<FeatureRange>,
}

/// Why a node cannot take part.
#[derive(Debug, Error)]
pub enum QuorumError {
    /// The log cannot be opened.
    #[error(transparent)]
    Log(#[from] MetadataLogError),
    /// A snapshot cannot be read, or does not fit the log.
    #[error("{0}")]
    Snapshot(#[from] io::Error),
    /// openraft does not start, or stopped.
    #[error("the metadata quorum stopped: {0}")]
    Stopped(String),
}

impl Quorum {
    /// Opens the log and takes part as a voter. A quorum of one has elected itself when this returns; with others nobody
    /// waits here for a leader, since the others may start later.
    ///
    /// Subscribers that shall see all of the log subscribe to `publisher` before.
    pub async fn start(env: &Env, config: QuorumConfig, publisher: Publisher) -> Result<Quorum, QuorumError> {
        Quorum::start_among(env, config, &[], "", publisher).await
    }

    /// Starts as [`Quorum::start`] does. If the log names this node as the only voter, it first checks that none of the other `bootstrap`
    /// servers has seen a later epoch: the log could be an old copy, or freshly formatted beside a running quorum.
    /// It connects to each voter's endpoint for `listener`, whose security protocol the network of `env` has.
    #[doc(hidden)]
    pub async fn start_among(
        env: &Env,
        config: QuorumConfig,
        bootstrap: &[(String, u16)],
        listener: &str,
        publisher: Publisher,
    ) -> Result<Quorum, QuorumError> {
        Quorum::boxed_start(env, config, bootstrap, listener, publisher).await
    }

    /// A future is compiled in the crate that polls it, with every task that it spawns. The box keeps openraft's code in this crate.
    #[inline(never)]
    fn boxed_start<'a>(
        env: &'a Env,
        config: QuorumConfig,
        bootstrap: &'a [(String, u16)],
        listener: &'a str,
        publisher: Publisher,
    ) -> BoxFuture<'a, Result<Quorum, QuorumError>> {
        Box::pin(Quorum::start_voter(env, config, bootstrap, listener, publisher))
    }

    async fn start_voter(
        env: &Env,
        config: QuorumConfig,
        bootstrap: &[(String, u16)],
        listener: &str,
        publisher: Publisher,
    ) -> Result<Quorum, QuorumError> {
        let (log, machine, voter_state, pristine, has_voters) = {
            let (its_env, its_config, publisher) = (env.clone(), config.clone(), publisher.clone());
            let open = move || open(&its_env, &its_config, publisher);
            open_or_set_aside(env, &config, bootstrap, Role::Voter, open).await?
        };
        let pressure = machine.pressure();
        let stopped = |e: &dyn std::fmt::Display| QuorumError::Stopped(e.to_string());
        let leader_lease = leader_lease(&config);
        let raft_config = raft_config(&config).validate().map_err(|e| stopped(&e))?;
        let links = Arc::new(links(env, &config, listener, &log, voter_state));
        let network = Network(Arc::clone(&links));
        let me = RaftId(config.node_id);
        let seed = env.seeds.rng().next_u64();
        let raft =
            types::with_seed(seed, Raft::new(me, Arc::new(raft_config), network, log.clone(), machine))
                .await
                .map_err(|e| stopped(&e))?;
        end_with_the_node(env, &raft);
        let vote_at_start = log.vote();
        release_stored_lease(&raft, vote_at_start, me).await.map_err(|e| stopped(&e))?;
        // A controller that is not among the voters waits until their leader sends it the log (KIP-853).
        if pristine && !has_voters && config.voters.contains_key(&config.node_id) {
            raft.initialize(types::membership(config.voters.clone())).await.map_err(|e| stopped(&e))?;
        }
        let voters: BTreeMap<NodeId, Voter> = raft
            .with_raft_state(|state| {
                let nodes = state.membership_state.effective().membership().nodes();
                nodes.map(|(id, voter)| (id.0, voter.clone())).collect_btree()
            })
            .await
            .map_err(|e| stopped(&e))?;
        let alone = voters.keys().eq([&config.node_id]);
        log.set_voters(voters);
        let leads_alone = alone && (pristine && !has_voters || may_lead_alone(&links, bootstrap).await?);
        if leads_alone && (has_voters || !pristine) {
            // Nobody else can lead, so there is nothing to wait for.
            raft.trigger().elect(false).await.map_err(|e| stopped(&e))?;
        }
        let (fails, failure) = watch::channel(None);
        let leadership_changed_at = Arc::new(Mutex::new(Instant::now()));
        let unapplied = Arc::<Backlog>::default();
        let leadership =
            watch_raft(env, &raft, fails.clone(), Arc::clone(&leadership_changed_at), Arc::clone(&unapplied));
        let part = VoterPart {
            raft,
            log,
            links,
            reception: Reception::default(),
            heard: watch::Sender::new(false),
            vote_at_start,
            observers: Mutex::default(),
            silence: Silence::new(),
            leader_lease,
            leadership_changed_at,
            changing: tokio::sync::Mutex::default(),
            has_handed_over: AtomicBool::new(false),
            is_handing_over: watch::Sender::new(false),
            unapplied,
            known_to: Mutex::default(),
            fails,
            repeats: Repeats::default(),
            disk: Arc::clone(&env.disk),
            net: Arc::clone(&env.net),
            dir: config.log_dir.join(METADATA_LOG_DIR),
        };
        let quorum = Quorum {
            part: Part::Voter(Arc::new(part)),
            publisher,
            leadership,
            failure,
            config: Arc::new(config),
            probe_locks: Arc::default(),
        };
        if leads_alone {
            let mut leadership = quorum.leadership.clone();
            let mut failure = quorum.failure.clone();
            tokio::select! {
                biased;
                why = failure.wait_for(Option::is_some) => {
                    let why = why.ok().and_then(|why| why.clone()).unwrap_or_default();
                    return Err(QuorumError::Stopped(why));
                }
                _led = leadership.wait_for(|l| l.is_me) => {}
            }
        } else {
            quorum.spawn_naming(env);
            quorum.spawn_first_election(env);
        }
        quorum.spawn_silence(env);
        quorum.spawn_heartbeats(env);
        quorum.spawn_step_down(env);
        quorum.spawn_recovery(env);
        quorum.spawn_joint_completion(env);
        quorum.spawn_snapshots(env, pressure);
        Ok(quorum)
    }

    /// Opens the log and follows the quorum without a vote, as a broker does that is no controller. `config.voters` are the
    /// controllers as far as the configuration names them; `bootstrap` is asked besides for the leader, as
    /// `controller.quorum.bootstrap.servers` says. What is in the log is applied when this returns; nobody waits for more.
    ///
    /// The log may not have been kept by a controller: what was not committed cannot be taken back here.
    pub async fn observe(
        env: &Env,
        config: QuorumConfig,
        bootstrap: Vec<(String, u16)>,
        publisher: Publisher,
    ) -> Result<Quorum, QuorumError> {
        let (leads, leadership) = watch::channel(Leadership::default());
        let (fails, failure) = watch::channel(None);
        let places = bootstrap.iter().map(|(host, port)| (host.as_str().into(), *port));
        let places = places.chain(config.voters.values().filter_map(Voter::place)).collect();
        let settings = ConnectionSettings::for_controllers(format!("broker-{}", config.node_id));
        let pool = Pool::in_cluster(env, settings, &config.cluster_id);
        let config = Arc::new(config);
        let open = {
            let (env, config, publisher) = (env.clone(), Arc::clone(&config), publisher.clone());
            move || Observer::open(&env, config, pool, places, publisher, leads, fails)
        };
        let observer = open_or_set_aside(env, &config, &bootstrap, Role::Observer, open).await?;
        let part = Part::Observer(observer.part());
        env.tasks.spawn(OBSERVER_TASK, observer.run());
        Ok(Quorum { part, publisher, leadership, failure, config, probe_locks: Arc::default() })
    }

    /// Has snapshots written by size and by time, and only when there is something new.
    fn spawn_snapshots(&self, env: &Env, pressure: SnapshotPressure) {
        let quorum = self.clone();
        let (bytes_max, interval) = (self.config.snapshot_bytes.max(1), self.config.snapshot_interval_ms);
        env.tasks.spawn("metadata-snapshots", async move {
            let mut last = tokio::time::Instant::now();
            loop {
                tokio::time::sleep(SNAPSHOT_CHECK_INTERVAL).await;
                if let Some(part) = quorum.voter() {
                    part.reception.forget(Duration::from_millis(SNAPSHOT_PIECE_MS));
                }
                let written = pressure.bytes();
                let is_old = interval > 0 && last.elapsed().as_millis() as Ms >= interval;
                if written == 0 || (written < bytes_max && !is_old) {
                    continue;
                }
                last = tokio::time::Instant::now();
                if quorum.snapshot().await.is_err() {
                    return;
                }
            }
        });
    }
}

/// openraft honours a whole lease of the leader that a follower knew before its restart, which would delay the first election of a restarted
/// cluster. `silence` already covers that leader's broker leases, so the lease is released, as a transfer to another voter does.
async fn release_stored_lease(
    raft: &Raft<TypeConfig, StateMachine>,
    vote: Option<Vote>,
    me: RaftId,
) -> Result<(), Fatal<TypeConfig>> {
    let Some(vote) = vote.filter(|vote| vote.committed && vote.leader_id.voted_for != me) else {
        return Ok(());
    };
    raft.handle_transfer_leader(TransferRequest::new(vote, vote.leader_id.voted_for, None)).await.map(drop)
}

/// True if the only voter of the log may elect itself. Otherwise it waits for the leader of the current voters.
async fn may_lead_alone(links: &Links, bootstrap: &[(String, u16)]) -> Result<bool, QuorumError> {
    if let Some(((host, port), epoch)) = links.find_later_epoch(bootstrap).await {
        tracing::warn!(
            "The metadata log names this controller as the only voter, but the controller at {host}:{port} is already at epoch {epoch}: \
             waiting for the active controller to replicate the log. If that controller no longer belongs to the cluster, stop it and \
             restart this one"
        );
        links.recovery.distrust_log();
        return Ok(false);
    }
    match &links.log.lost().missing_records {
        None => links.recovery.accept_truncation(),
        // The missing records may have added other voters.
        Some(_) if links.recovery.is_registered(links.directory) => links.recovery.distrust_log(),
        Some(missing) => {
            return Err(QuorumError::Stopped(format!(
                "{missing}. Restore the file, or run `ottla repair --sole-controller` to continue without those records. See docs/runbooks/files-missing.md"
            )));
        }
    }
    let is_complete = links.recovery.admits(links.log.with_log(|log| log.last_log_id()));
    if !is_complete {
        tracing::warn!(
            "The metadata log is only partly replicated: waiting for the active controller to replicate the rest. If the other \
             controllers are lost for good, run `ottla repair --sole-controller`"
        );
    }
    Ok(is_complete)
}

/// Half of `controller.quorum.fetch.timeout.ms`, which is the longest that a voter waits for a leader: so there is time
/// for the election.
pub(super) fn leader_lease(config: &QuorumConfig) -> Duration {
    Duration::from_millis(config.fetch_timeout_ms.max(16) / 2)
}

fn raft_config(config: &QuorumConfig) -> Config {
    let lease_ms = leader_lease(config).as_millis() as u64;
    Config {
        cluster_name: CLUSTER_METADATA.to_owned(),
        // `election` and `heartbeats` replace openraft's timers. What is left of these three settings is the leader lease, the wait for a
        // successor's log and the age at which a heartbeat is logged as late. Each must be shorter than the one before.
        election_timeout_max: lease_ms,
        election_timeout_min: lease_ms - 1,
        heartbeat_interval: lease_ms - 2,
        enable_elect: false,
        enable_heartbeat: false,
        // A follower whose log got shorter is replicated to again. `recovery` keeps it from voting on what it has lost.
        allow_log_reversion: Some(true),
        install_snapshot_timeout: SNAPSHOT_PIECE_MS,
        max_payload_entries: ENTRIES_PER_REQUEST_MAX,
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: config.kept_entries,
        enable_pre_vote: Some(true),
        // A restarted leader is elected anew, as in Kafka: who believes in the old epoch learns of the change.
        enable_leader_restore: Some(false),
        // Always as long: by itself openraft waits up to a second before it tries a voter again that was cut off.
        backoff: Some("200ms 200ms 200ms".to_owned()),
        ..Config::default()
    }
}

fn links(env: &Env, config: &QuorumConfig, listener: &str, log: &LogStore, voter_state: VoterState) -> Links {
    let configured = config.voters.iter().filter_map(|(id, voter)| Some((*id, voter.place()?)));
    let settings = ConnectionSettings::for_controllers(format!("controller-{}", config.node_id));
    Links::new(
        Pool::in_cluster(env, settings, &config.cluster_id),
        &config.cluster_id,
        config.node_id,
        config.directory_id,
        configured.collect_btree(),
        listener,
        log.clone(),
        Recovery::new(log.clone(), voter_state),
        Arc::clone(&env.clock),
        env.tasks.clone(),
    )
}

/// Opens log and state machine; says whether nothing was ever written, and whether voters are known.
fn open(
    env: &Env,
    config: &QuorumConfig,
    publisher: Publisher,
) -> Result<(LogStore, StateMachine, VoterState, bool, bool), QuorumError> {
    let dir = config.log_dir.join(METADATA_LOG_DIR);
    let log = LogStore::open(
        env.disk.clone(),
        env.clock.clone(),
        env.tasks.clone(),
        &dir,
        config.segment_bytes,
        config.node_id,
        config.directory_id,
    )?;
    log.set_voters(config.voters.clone());
    write_partition_metadata(env, &dir)?;
    let voter_state = VoterState::read(&*env.disk, &dir)?;
    let pristine = log.is_pristine() && log.lost().missing_records.is_none();
    // A log that was begun with voters from the configuration goes on with them.
    let configured =
        (!pristine && !config.voters.is_empty()).then(|| types::membership(config.voters.clone()));
    let machine = StateMachine::open(
        env.disk.clone(),
        env.clock.clone(),
        env.tasks.clone(),
        dir,
        log.clone(),
        Applier::new(publisher, config.features.clone()),
        configured,
    )?;
    let has_voters = machine.has_voters();
    Ok((log, machine, voter_state, pristine, has_voters))
}

/// Kafka's tools look for the topic id beside the log. Nothing here reads it, so the start does not wait for it to be on
/// disk: what a power loss took is written again.
pub(super) fn write_partition_metadata(env: &Env, dir: &Path) -> io::Result<()> {
    let path = dir.join("partition.metadata");
    let text = format!("version: 0\ntopic_id: {}", TopicId::METADATA);
    if read_file(&*env.disk, &path, text.len() as u64).is_ok_and(|found| found == text.as_bytes()) {
        return Ok(());
    }
    let written = write_beside(&*env.disk, &path, text.as_bytes()).map(drop);
    match written.and_then(|()| put_in_place(&*env.disk, &path)) {
        // The next start writes it.
        Err(e) if is_full(&e) => Ok(()),
        written => written,
    }
}

/// openraft runs its own tasks; they end when those of the node are killed.
fn end_with_the_node(env: &Env, raft: &Raft<TypeConfig, StateMachine>) {
    let (killed, raft) = (env.tasks.killed(), raft.clone());
    // Not a task of the node: those are dropped when it is killed.
    drop(<openraft::TokioRuntime as openraft::AsyncRuntime>::spawn(async move {
        killed.await;
        let _ = raft.shutdown().await; // It may have stopped in order before.
    }));
}

/// True if the node whose metrics these are is the elected leader.
pub(super) fn is_leader(metrics: &RaftMetrics<TypeConfig>) -> bool {
    // Writing the very first entry looks like leading term 0, in which nobody is elected.
    metrics.state == ServerState::Leader
        && metrics.current_leader == Some(metrics.id)
        && metrics.current_term > 0
}

/// Copies openraft's view of the leadership into a channel.
pub(super) const LEADERSHIP_TASK: &str = "metadata-quorum-watch";

/// Follows openraft's metrics.
fn watch_raft(
    env: &Env,
    raft: &Raft<TypeConfig, StateMachine>,
    fails: watch::Sender<Option<String>>,
    changed_at: Arc<Mutex<Instant>>,
    unapplied: Arc<Backlog>,
) -> watch::Receiver<Leadership> {
    let mut metrics = raft.metrics();
    let (leads, leadership) = watch::channel(Leadership::default());
    env.tasks.spawn(LEADERSHIP_TASK, async move {
        // The last applied entry, while committed entries follow it.
        let mut applying_after = None;
        loop {
            let now = {
                let seen = metrics.borrow_watched();
                if applying_after.take_if(|after| *after != seen.last_applied).is_some() {
                    unapplied.complete(1);
                }
                if applying_after.is_none() && seen.last_applied < seen.local_committed {
                    applying_after = Some(seen.last_applied);
                    unapplied.add();
                }
                let is_me = is_leader(&seen);
                if let Err(e) = &seen.running_state {
                    fails.send_replace(Some(e.to_string()));
                }
                Leadership {
                    leader: seen.current_leader.map(|id| id.0),
                    epoch: seen.current_term as LeaderEpoch,
                    is_me,
                }
            };
            leads.send_if_modified(|before| {
                let changed = *before != now;
                if changed {
                    *changed_at.lock() = Instant::now();
                }
                *before = now;
                changed
            });
            if metrics.changed().await.is_err() {
                let gone = Leadership { is_me: false, ..leads.borrow().clone() };
                leads.send_replace(gone);
                fails.send_if_modified(|why| {
                    let first = why.is_none();
                    why.get_or_insert_with(|| "it was stopped".to_owned());
                    first
                });
                return;
            }
        }
    });
    leadership
}

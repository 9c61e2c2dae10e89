//! A controller's place among the voters: it joins by itself where the configuration says so, and says where it listens now
//! (KIP-853, KIP-1186).
//!
//! With `controller.quorum.auto.join.enable` a controller that has no vote asks the leader for one, for as long as it runs:
//! one that is to lose its vote for good has to be stopped first, as in Kafka. One that is named in
//! `controller.quorum.voters` asks until it has a vote. And a voter whose listeners are not those that the voters' set names
//! has them written down when it starts.
//!
//! If a controller's id has a vote with another directory, the disk was lost, and with it what that voter promised to the
//! others. It is taken out first, by a majority without it; what comes back in its place gets the whole log before it votes.

use std::collections::BTreeSet;
use std::time::Duration;

use kafka_protocol::protocol::StrBytes;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use super::{NodeError, quorum_part};
use crate::client::{Terms, ToController};
use crate::config::Setup;
use crate::env::Env;
use crate::quorum::Quorum;
use crate::schema::api::describe_quorum_request::{PartitionData as AskedPartition, TopicData as AskedTopic};
use crate::schema::api::describe_quorum_response::PartitionData;
use crate::schema::api::update_raft_voter_request::Listener as UpdatedListener;
use crate::schema::api::{
    AddRaftVoterRequest, DescribeQuorumRequest, DescribeQuorumResponse, RemoveRaftVoterRequest,
    UpdateRaftVoterRequest,
};
use crate::schema::messages::add_raft_voter_request::Listener as AddedListener;
use crate::schema::text;
use crate::types::{CLUSTER_METADATA, CollectBTree, ErrorCode, LeaderEpoch, NodeId};

/// How one question is asked. A second time does no harm: who has a vote already is told so.
const TERMS: Terms = Terms { lane: "voters", is_idempotent: true, answer_max: Duration::from_secs(10) };
/// How long the leader may take to add a voter, which gets the log first.
const ADD_MS_MAX: i32 = 30_000;
/// How long all attempts at one change may take together.
const ATTEMPT_MAX: Duration = Duration::from_secs(40);
/// Versions of the requests.
const DESCRIBE_QUORUM: i16 = 2;
const ADD_RAFT_VOTER: i16 = 1;
const REMOVE_RAFT_VOTER: i16 = 0;
const UPDATE_RAFT_VOTER: i16 = 0;

/// A listener: name, host, port.
type Place = (String, String, u16);

/// Begins to look after this node's vote, if it may have one that others have to know of.
pub(super) fn begin(env: &Env, setup: &Setup, quorum: &Quorum) -> Result<(), NodeError> {
    let config = &setup.config;
    if !config.is_controller || config.is_alone() {
        return Ok(());
    }
    let is_static = !config.controller_quorum_voters.is_empty();
    let configured = quorum_part::quorum_voters(setup).remove(&config.node_id).filter(|_| is_static);
    let joins = match (config.controller_quorum_auto_join, &configured) {
        (true, _) => Joins::Always,
        (false, Some(_)) => Joins::Once,
        (false, None) => Joins::Never,
    };
    let own = || {
        let listeners = config.advertised_controller_listeners.iter().map(|endpoint| {
            let host = endpoint.host.clone().unwrap_or_else(|| "localhost".to_owned());
            (endpoint.listener.clone(), host, endpoint.port)
        });
        listeners.collect()
    };
    let life = VoterLife {
        id: config.node_id,
        cluster_id: setup.cluster_id.clone(),
        directory: setup.metadata_directory.id,
        listeners: configured.map_or_else(own, |voter| voter.endpoints),
        joins,
        pause: Duration::from_millis(config.controller_quorum_fetch_timeout_ms.max(10).unsigned_abs()),
        to: quorum_part::to_controller(env, setup, quorum)?,
        quorum: quorum.clone(),
    };
    env.tasks.spawn("voter", life.run());
    Ok(())
}

/// Whether a controller without a vote asks for one.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Joins {
    /// Somebody else adds it.
    Never,
    /// Until it has had one since its start.
    Once,
    /// Whenever it has none.
    Always,
}

struct VoterLife {
    id: NodeId,
    cluster_id: String,
    directory: Uuid,
    /// Where this controller listens.
    listeners: Vec<Place>,
    joins: Joins,
    pause: Duration,
    to: ToController,
    quorum: Quorum,
}

/// What the leader says of this node.
struct Told {
    epoch: LeaderEpoch,
    /// The directory with which this node's id has a vote.
    directory: Option<Uuid>,
    listeners: BTreeSet<Place>,
}

impl VoterLife {
    async fn run(self) {
        let (mut is_written_down, mut logged_denial) = (false, false);
        loop {
            // A controller that is removed before it receives the removal keeps a log that lists it, and no leader contacts it again.
            if !(is_written_down && self.quorum.has_vote() && self.quorum.has_leader_within(self.pause)) {
                match self.look_after().await {
                    Ok(()) => is_written_down = true,
                    Err(why) if why == ErrorCode::ClusterAuthorizationFailed.name() && !logged_denial => {
                        logged_denial = true;
                        tracing::warn!(
                            "Updating the voter set failed: {why}. Add this controller's principal to super.users, or allow it \
                             ClusterAction and, for auto-join, Alter on the cluster"
                        );
                    }
                    Err(why) => {
                        tracing::debug!("Failed to update this controller's voter registration: {why}")
                    }
                }
            }
            if is_written_down && self.joins != Joins::Always {
                return;
            }
            sleep(self.pause).await;
        }
    }

    /// Sees to it that the voters' set says of this controller what it should.
    async fn look_after(&self) -> Result<(), String> {
        let told = self.ask().await?;
        match told.directory {
            Some(known) if known.is_nil() || known == self.directory => {
                if told.listeners != self.listeners.iter().cloned().collect_btree() {
                    self.update(told.epoch).await?;
                    tracing::info!("Updated this controller's endpoints in the voter set");
                }
            }
            // Somebody else adds it, with the listeners that it has then.
            _ if self.joins == Joins::Never => {
                tracing::info!(
                    "This controller is an observer until `ottla cluster controllers add` makes it a voter"
                );
            }
            lost => {
                if let Some(lost) = lost {
                    self.remove(lost).await?;
                    tracing::info!(
                        "Removed the voter with this controller's id and its previous directory id"
                    );
                }
                self.add().await?;
                tracing::info!("This controller has joined the voter set");
            }
        }
        Ok(())
    }

    async fn ask(&self) -> Result<Told, String> {
        let topic = AskedTopic::default()
            .with_topic_name(StrBytes::from_static_str(CLUSTER_METADATA).into())
            .with_partitions(vec![AskedPartition::default()]);
        let request = DescribeQuorumRequest::default().with_topics(vec![topic]);
        let partition = |response: &DescribeQuorumResponse| -> Option<PartitionData> {
            response.topics.first()?.partitions.first().cloned()
        };
        let elsewhere = |response: &DescribeQuorumResponse| {
            response.error_code != ErrorCode::ClusterAuthorizationFailed.code()
                && partition(response).is_none_or(|p| p.error_code == ErrorCode::NotLeaderOrFollower.code())
        };
        let deadline = Instant::now() + ATTEMPT_MAX;
        let answered = self.to.call(DESCRIBE_QUORUM, &request, TERMS, elsewhere, deadline).await;
        let response = answered.map_err(|e| e.to_string())?;
        check(response.error_code)?;
        let partition = partition(&response).ok_or("the response has no partition")?;
        check(partition.error_code)?;
        let voter = partition.current_voters.iter().find(|voter| voter.replica_id.0 == self.id);
        let node = response.nodes.iter().find(|node| node.node_id.0 == self.id);
        let listeners = node.into_iter().flat_map(|node| &node.listeners);
        Ok(Told {
            epoch: partition.leader_epoch,
            directory: voter.map(|voter| voter.replica_directory_id),
            listeners: listeners.map(|l| (l.name.to_string(), l.host.to_string(), l.port)).collect_btree(),
        })
    }

    async fn add(&self) -> Result<(), String> {
        let listeners = self.listeners.iter().map(|(name, host, port)| AddedListener {
            name: text(name),
            host: text(host),
            port: *port,
        });
        let request = AddRaftVoterRequest {
            cluster_id: Some(text(&self.cluster_id)),
            timeout_ms: ADD_MS_MAX,
            voter_id: self.id,
            voter_directory_id: self.directory,
            listeners: listeners.collect(),
            ..AddRaftVoterRequest::default()
        };
        let terms = Terms { answer_max: ATTEMPT_MAX, ..TERMS };
        let deadline = Instant::now() + ATTEMPT_MAX;
        let added =
            self.to.call(ADD_RAFT_VOTER, &request, terms, |r| leads_not(r.error_code), deadline).await;
        match added.map_err(|e| e.to_string())?.error_code {
            code if code == ErrorCode::DuplicateVoter.code() => Ok(()),
            code => check(code),
        }
    }

    async fn remove(&self, directory: Uuid) -> Result<(), String> {
        let request = RemoveRaftVoterRequest::default()
            .with_cluster_id(Some(text(&self.cluster_id)))
            .with_voter_id(self.id)
            .with_voter_directory_id(directory);
        let deadline = Instant::now() + ATTEMPT_MAX;
        let removed =
            self.to.call(REMOVE_RAFT_VOTER, &request, TERMS, |r| leads_not(r.error_code), deadline).await;
        check(removed.map_err(|e| e.to_string())?.error_code)
    }

    async fn update(&self, epoch: LeaderEpoch) -> Result<(), String> {
        let listeners = self.listeners.iter().map(|(name, host, port)| {
            UpdatedListener::default().with_name(text(name)).with_host(text(host)).with_port(*port)
        });
        let request = UpdateRaftVoterRequest::default()
            .with_cluster_id(Some(text(&self.cluster_id)))
            .with_current_leader_epoch(epoch)
            .with_voter_id(self.id)
            .with_voter_directory_id(self.directory)
            .with_listeners(listeners.collect());
        let deadline = Instant::now() + ATTEMPT_MAX;
        let updated =
            self.to.call(UPDATE_RAFT_VOTER, &request, TERMS, |r| leads_not(r.error_code), deadline).await;
        check(updated.map_err(|e| e.to_string())?.error_code)
    }
}

fn leads_not(error_code: i16) -> bool {
    error_code == ErrorCode::NotLeaderOrFollower.code()
}

fn check(error_code: i16) -> Result<(), String> {
    match error_code {
        0 => Ok(()),
        code => Err(ErrorCode::from_code(code).map_or("an unknown error", ErrorCode::name).to_owned()),
    }
}

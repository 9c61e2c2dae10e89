//! Voter changes that are interrupted between their steps, and the operator who makes them. Afterwards the quorum must have all of its
//! voters again, and survive the loss of its leader.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use kafka_protocol::protocol::{Request, StrBytes};
use tokio::time::{sleep, timeout};
use uuid::Uuid;

use super::Cluster;
use super::episodes::{Stage, metadata_dir};
use crate::config::directories::MetaProperties;
use crate::schema::api::{AddRaftVoterRequest, RemoveRaftVoterRequest};
use crate::schema::messages::add_raft_voter_request::Listener;
use crate::sim::client::Client;
use crate::sim::disk::SimDisk;
use crate::sim::fault_plan::{Disruption, FaultPlan, VoterRole, pick};
use crate::sim::model::Model;
use crate::sim::monitor::Monitor;
use crate::sim::net::SimNet;
use crate::sim::node::{CONTROLLER_PORT, host_name};
use crate::types::NodeId;

const ADD_RAFT_VOTER_VERSION: i16 = 1;
const REMOVE_RAFT_VOTER_VERSION: i16 = 0;
/// The timeout of the AddRaftVoter request that an episode interrupts.
const SHORT_TIMEOUT_MS: u64 = 1500;
/// How long the operator waits for a response otherwise.
const REQUEST_TIMEOUT_MS: u64 = 10_000;
/// How often the operator checks the voters.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long the other voters may take to replace an active controller that is cut off.
const ELECTION: Duration = Duration::from_secs(15);

impl Stage<'_> {
    pub(super) async fn voter_change(
        &mut self,
        interrupts_removal: bool,
        target: VoterRole,
        how: Disruption,
    ) -> Result<(), String> {
        let operator = Operator::new(self.cluster, self.plan);
        let subject = self.pick_controller(&[]);
        let directory = operator.directory_of(subject).ok_or("a controller has no directory id")?;
        let mut leader = self.active_controller().await?.leader;
        if !interrupts_removal {
            operator.remove(leader, subject, directory).await;
            leader = self.active_controller().await?.leader;
        }
        let victims = match target {
            VoterRole::Leader => vec![leader],
            VoterRole::Subject => vec![subject],
            VoterRole::Bystander => {
                // So many that the voters without the subject have no majority, and the change cannot commit.
                let mut chosen = vec![leader, subject];
                for _ in 0..self.cluster.options.controllers / 2 {
                    chosen.push(self.pick_controller(&chosen));
                }
                chosen.split_off(2)
            }
        };
        let change = async {
            match interrupts_removal {
                true => operator.remove(leader, subject, directory).await,
                false => operator.add(leader, subject, directory, SHORT_TIMEOUT_MS).await,
            }
        };
        let (commits, ms) = (pick(&[0, 1, 1, 1, 2], &mut self.rng), SHORT_TIMEOUT_MS + self.rng.below(3000));
        let interrupt = async {
            let _ =
                timeout(Duration::from_millis(SHORT_TIMEOUT_MS), self.after_commits(leader, commits)).await;
            self.disrupt(&victims, how, ms).await?;
            self.cluster.start_all().await
        };
        let ((), interrupted) = tokio::join!(change, interrupt);
        interrupted
    }

    /// Waits until the metadata offset of a controller has advanced `count` times. Each step of a voter change is one commit.
    async fn after_commits(&self, controller: NodeId, count: u32) {
        let offset = || self.member(controller).machine.node().map(|node| node.image().offset());
        for _ in 0..count {
            let before = offset();
            while offset() == before {
                sleep(Duration::from_millis(1)).await;
            }
        }
    }

    /// Cuts the active controller off, and requires that the other voters elect a new one.
    pub(super) async fn replace_active_controller(&mut self) -> Result<(), String> {
        let old = self.active_controller().await?;
        let monitor = self.cluster.monitor.clone();
        let _impaired = monitor.impair(&[old.leader]);
        self.begin_disruption(&[old.leader], Disruption::CutOff).await?;
        let is_replaced = || match monitor.active_controller() {
            Some(new) if new.leader != old.leader => Ok(()),
            _ => Err(format!("voters {:?} have not replaced controller {}", old.voters.keys(), old.leader)),
        };
        self.until(ELECTION, is_replaced).await?;
        self.end_disruption(&[old.leader], Disruption::CutOff);
        Ok(())
    }
}

/// Does what `kafka-metadata-quorum.sh` does.
pub(super) struct Operator {
    net: SimNet,
    model: Model,
    monitor: Monitor,
    /// The disk of each controller, from which the tool reads its directory id.
    disks: BTreeMap<NodeId, SimDisk>,
    metadata_dir: &'static str,
}

impl Operator {
    pub(super) fn new(cluster: &Cluster, plan: &FaultPlan) -> Operator {
        let controllers = cluster.members.iter().filter(|member| cluster.options.is_controller(member.id));
        Operator {
            net: cluster.admin.clone(),
            model: cluster.model.clone(),
            monitor: cluster.monitor.clone(),
            disks: controllers.map(|member| (member.id, member.machine.disk.clone())).collect(),
            metadata_dir: metadata_dir(plan),
        }
    }

    /// Adds every controller that has no vote, and replaces every voter whose directory is gone, until the task is killed.
    pub(super) async fn keep_voters_complete(self) {
        loop {
            sleep(CHECK_INTERVAL).await;
            let Some(report) = self.monitor.active_controller() else { continue };
            for &id in self.disks.keys() {
                let Some(directory) = self.directory_of(id) else { continue };
                match report.voters.get(&id) {
                    Some(known) if *known == directory => {}
                    Some(lost) => self.remove(report.leader, id, *lost).await,
                    None => self.add(report.leader, id, directory, REQUEST_TIMEOUT_MS).await,
                }
            }
        }
    }

    fn directory_of(&self, id: NodeId) -> Option<Uuid> {
        MetaProperties::read(self.disks.get(&id)?, Path::new(self.metadata_dir)).ok()??.directory_id
    }

    async fn add(&self, leader: NodeId, id: NodeId, directory: Uuid, timeout_ms: u64) {
        let listener = Listener {
            name: StrBytes::from_static_str("CONTROLLER"),
            host: StrBytes::from_string(host_name(id)),
            port: CONTROLLER_PORT,
        };
        let request = AddRaftVoterRequest {
            cluster_id: None,
            timeout_ms: timeout_ms as i32,
            voter_id: id,
            voter_directory_id: directory,
            listeners: vec![listener],
            ..AddRaftVoterRequest::default()
        };
        let error =
            self.call(leader, ADD_RAFT_VOTER_VERSION, &request).await.map(|response| response.error_code);
        self.model.note(format!("AddRaftVoter of {id} at controller {leader}: error code {error:?}"));
    }

    async fn remove(&self, leader: NodeId, id: NodeId, directory: Uuid) {
        let request = RemoveRaftVoterRequest::default()
            .with_cluster_id(None)
            .with_voter_id(id)
            .with_voter_directory_id(directory);
        let error =
            self.call(leader, REMOVE_RAFT_VOTER_VERSION, &request).await.map(|response| response.error_code);
        self.model.note(format!("RemoveRaftVoter of {id} at controller {leader}: error code {error:?}"));
    }

    /// Returns `None` if the connection fails or no response arrives in time.
    async fn call<R: Request>(&self, leader: NodeId, version: i16, request: &R) -> Option<R::Response> {
        let host = host_name(leader);
        let call = async {
            Client::connect_to(&self.net, &host, CONTROLLER_PORT).await?.call(version, request).await
        };
        timeout(Duration::from_millis(REQUEST_TIMEOUT_MS), call).await.ok()?.ok()
    }
}

//! A SCRAM password is replaced, and all nodes restart. From its first connection on, a node that has stored the change must reject
//! the old password and accept the new one on every listener, with or without a quorum.

use std::io;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::episodes::{RECOVERY, Stage};
use super::security::{call, scram_user, with_login};
use super::{LOOK, Work, all};
use crate::env::Tasks;
use crate::metadata::scram::SHA_256;
use crate::schema::api::AlterUserScramCredentialsRequest;
use crate::sim::client::Client;
use crate::sim::fault_plan::{Disruption, pick};
use crate::sim::model::Model;
use crate::sim::net::SimNet;
use crate::sim::node::{CONTROLLER_PORT, PORT};
use crate::types::NodeId;

const USER: &str = "rotated";
const OLD: &str = "old";
const NEW: &str = "new";
/// How long a node takes at most to sync metadata that it has applied.
const SYNC_MS: u64 = 1000;
/// The nodes of a full restart start within this time, so that the first ones have no quorum.
const STAGGER_MS: u64 = 3000;
/// The time between two logins at a listener that responds.
const LOGIN_INTERVAL: Duration = Duration::from_millis(300);

impl Stage<'_> {
    pub(super) async fn credential_rotation(
        &mut self,
        with_absent_node: bool,
        is_rolling: bool,
        how: Disruption,
    ) -> Result<(), String> {
        self.set_password(OLD).await?;
        // Node 1 receives the requests, and may be the only controller.
        let absent = with_absent_node.then(|| pick(&[2, 3], &mut self.rng));
        self.begin_disruption(absent.as_slice(), how).await?;
        self.set_password(NEW).await?;
        self.wait(SYNC_MS).await?;

        let logins = Tasks::simulated();
        for node in self.nodes() {
            // A broker listener opens only after the node has caught up, so it must also know what the node has missed.
            self.check_logins(&logins, node, PORT);
            if absent != Some(node) {
                self.check_logins(&logins, node, CONTROLLER_PORT);
            }
        }
        let restart = async {
            if is_rolling {
                self.rolling_restart(how).await?
            } else {
                self.full_restart(how).await?
            }
            self.settle().await?;
            absent.iter().for_each(|node| self.check_logins(&logins, *node, CONTROLLER_PORT));
            self.wait(SYNC_MS).await
        };
        let outcome = Box::pin(restart).await;
        logins.kill();
        logins.ended().await;
        outcome
    }

    /// Returns when all running nodes have applied the change.
    async fn set_password(&self, password: &str) -> Result<(), String> {
        let request = AlterUserScramCredentialsRequest::default()
            .with_upsertions(vec![scram_user(USER, SHA_256, password)]);
        let set = async {
            while !call(&self.cluster.admin, 1, 0, &request)
                .await
                .is_ok_and(|response| response.results.iter().all(|result| result.error_code == 0))
            {
                sleep(LOOK).await;
            }
        };
        timeout(RECOVERY, set).await.map_err(|_| format!("the {password} password cannot be set"))?;
        self.until_applied(|_| true).await
    }

    async fn rolling_restart(&mut self, how: Disruption) -> Result<(), String> {
        for node in self.nodes() {
            self.settle().await?;
            let down_ms = self.rng.below(500);
            self.disrupt(&[node], how, down_ms).await?;
        }
        Ok(())
    }

    async fn full_restart(&mut self, how: Disruption) -> Result<(), String> {
        let nodes = self.nodes();
        let _impaired = self.cluster.monitor.impair(&nodes);
        self.begin_disruption(&nodes, how).await?;
        let mut starts: Vec<Work<'_>> = Vec::new();
        for member in &mut self.cluster.members {
            let delay = Duration::from_millis(self.rng.below(STAGGER_MS));
            starts.push(Box::pin(async move {
                sleep(delay).await;
                member.start().await
            }));
        }
        all(starts).await
    }

    fn check_logins(&self, tasks: &Tasks, node: NodeId, port: u16) {
        for password in [OLD, NEW] {
            let net = with_login(&self.member(node).machine.net, "SCRAM-SHA-256", USER, password);
            tasks
                .spawn("login check", keep_logging_in(net, node, port, password, self.cluster.model.clone()));
        }
    }
}

/// Logs in from the node's own host until the task is killed.
async fn keep_logging_in(net: SimNet, node: NodeId, port: u16, password: &'static str, model: Model) {
    let mut was_down = false;
    loop {
        let is_accepted = match Client::connect(&net, port).await {
            Ok(_) => true,
            Err(e) if e.kind() == io::ErrorKind::PermissionDenied => false,
            Err(_) => {
                was_down = true;
                sleep(LOOK).await;
                continue;
            }
        };
        let verdict = if is_accepted { "accepts" } else { "rejects" };
        let event = format!("node {node} {verdict} the {password} password on port {port}");
        if is_accepted != (password == NEW) {
            return model.violated(format!("credential_rotation: {event}"));
        }
        if std::mem::take(&mut was_down) {
            model.note(format!("{event} after its restart"));
        }
        sleep(LOGIN_INTERVAL).await;
    }
}

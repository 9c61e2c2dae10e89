//! The leader's heartbeats.
//!
//! openraft's heartbeat timer has a fixed interval. This task shortens the interval over slow links.

use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver as _;
use tokio::time::sleep;

use super::{Quorum, VoterPart};
use crate::env::Env;

/// Heartbeats per leader lease.
const PER_LEASE: u32 = 4;
/// The same over slow links. The lease counts from when a heartbeat is triggered, so one that queues behind another loses that time.
const PER_LEASE_WHEN_SLOW: u32 = 10;

impl Quorum {
    /// Sends heartbeats while this controller leads and has followers.
    pub(super) fn spawn_heartbeats(&self, env: &Env) {
        let quorum = self.clone();
        env.tasks.spawn("metadata-quorum-heartbeats", async move {
            let Some(part) = quorum.voter() else { return };
            let mut server = part.raft.server_metrics();
            loop {
                let has_followers = {
                    let seen = server.borrow_watched();
                    seen.state == ServerState::Leader && seen.membership_config.nodes().nth(1).is_some()
                };
                if !has_followers {
                    if server.changed().await.is_err() {
                        return;
                    }
                } else if part.raft.trigger().heartbeat().await.is_ok() {
                    sleep(part.heartbeat_interval()).await;
                } else {
                    return;
                }
            }
        });
    }
}

impl VoterPart {
    fn heartbeat_interval(&self) -> Duration {
        let fast = self.leader_lease / PER_LEASE_WHEN_SLOW;
        if self.links.latency.slowest() > fast { fast } else { self.leader_lease / PER_LEASE }
    }
}

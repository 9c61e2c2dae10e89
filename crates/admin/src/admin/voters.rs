//! Adds controllers to the metadata quorum and removes them (KIP-853).

use std::path::Path;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use uuid::Uuid;

use super::cluster::{self, Quorum, QuorumRole};
use super::{Address, AdminClient, AdminError, KafkaError, Target};
use crate::config::Props;
use crate::config::directories::MetaProperties;
use crate::config::endpoint::split_host_port;
use crate::config::property::split_list;
use crate::env::Env;
use crate::schema::api::add_raft_voter_request::Listener;
use crate::schema::api::{AddRaftVoterRequest, RemoveRaftVoterRequest};
use crate::schema::text;
use crate::types::{Ms, NodeId};

/// How long the remaining voters have to respond to the leader before a removal.
const RESPONSE_WAIT_MS: Ms = 5_000;
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// A controller that is to become a voter.
pub struct NewVoter {
    pub id: NodeId,
    pub directory_id: Uuid,
    cluster_id: String,
    listeners: Vec<(String, Address)>,
}

impl NewVoter {
    /// Reads the identity from the controller's configuration and from `meta.properties` in its metadata directory.
    pub fn read(env: &Env, props: &Props) -> Result<NewVoter, String> {
        if !list(props, "process.roles").iter().any(|role| role == "controller") {
            return Err(
                "process.roles does not contain controller. Pass the configuration of the controller to add"
                    .to_owned(),
            );
        }
        let mut dirs =
            ["metadata.log.dir", "log.dirs", "log.dir"].into_iter().flat_map(|key| list(props, key));
        let dir = dirs.next().ok_or("The configuration sets neither metadata.log.dir nor log.dirs")?;
        let meta = MetaProperties::read(&*env.disk, Path::new(&dir)).map_err(|error| error.to_string())?;
        let meta = meta.ok_or_else(|| {
            format!("{dir} is not formatted. Start the controller, and run this command on its machine")
        })?;
        if list(props, "node.id") != [meta.node_id.to_string()] {
            return Err(format!(
                "{dir} belongs to node {}, which is not the node.id of the configuration",
                meta.node_id
            ));
        }
        Ok(NewVoter {
            id: meta.node_id,
            directory_id: meta
                .directory_id
                .ok_or_else(|| format!("{dir} has no directory id. Start the controller first"))?,
            cluster_id: meta.cluster_id,
            listeners: controller_listeners(props)?,
        })
    }

    pub fn endpoints(&self) -> Vec<String> {
        self.listeners.iter().map(|(name, address)| format!("{name}://{address}")).collect()
    }
}

fn list(props: &Props, key: &str) -> Vec<String> {
    split_list(props.get(key).map_or("", String::as_str))
}

/// The advertised address of each controller listener, or else its bind address.
fn controller_listeners(props: &Props) -> Result<Vec<(String, Address)>, String> {
    let entries = [list(props, "advertised.listeners"), list(props, "listeners")].concat();
    let mut listeners = Vec::new();
    for name in list(props, "controller.listener.names") {
        let address = entries.iter().find_map(|entry| {
            let (_, address) = entry.split_once("://").filter(|it| it.0.eq_ignore_ascii_case(&name))?;
            let (host, port) = split_host_port(address)?;
            Some(Address { host: host.unwrap_or_else(|| "localhost".to_owned()), port: port.parse().ok()? })
        });
        let address = address
            .ok_or_else(|| format!("The controller listener {name} has no valid entry in listeners"))?;
        listeners.push((name.to_ascii_uppercase(), address));
    }
    if listeners.is_empty() {
        return Err("The configuration does not set controller.listener.names".to_owned());
    }
    Ok(listeners)
}

pub async fn add(client: &AdminClient, voter: &NewVoter) -> Result<(), AdminError> {
    let listeners = voter.listeners.iter().map(|(name, address)| Listener {
        name: text(name),
        host: text(&address.host),
        port: address.port,
    });
    let request = AddRaftVoterRequest {
        cluster_id: Some(text(&voter.cluster_id)),
        timeout_ms: client.timeout_ms(),
        voter_id: voter.id,
        voter_directory_id: voter.directory_id,
        listeners: listeners.collect(),
        ..AddRaftVoterRequest::default()
    };
    let response = client.call(Target::Any, 0..=1, &request).await?;
    Ok(KafkaError::check(response.error_code, response.error_message.as_deref())?)
}

pub async fn remove(client: &AdminClient, id: NodeId, directory_id: Uuid) -> Result<(), AdminError> {
    let request = RemoveRaftVoterRequest::default()
        .with_cluster_id(None)
        .with_voter_id(id)
        .with_voter_directory_id(directory_id);
    let response = client.call(Target::Any, 0..=0, &request).await?;
    Ok(KafkaError::check(response.error_code, response.error_message.as_deref())?)
}

/// Fails unless a majority of the voters other than `removed` catches up during this call. A voter that has just failed has no lag yet,
/// and counting it would leave the quorum without a leader.
pub async fn check_majority_without(client: &AdminClient, removed: NodeId) -> Result<(), AdminError> {
    let started = Instant::now();
    let mut waited_ms: Ms = 0;
    while waited_ms < RESPONSE_WAIT_MS {
        sleep(POLL_INTERVAL).await;
        waited_ms = Ms::try_from(started.elapsed().as_millis()).unwrap_or(Ms::MAX);
        if has_majority_without(&cluster::quorum(client).await?, removed, waited_ms) {
            return Ok(());
        }
    }
    Err(AdminError::Other(format!(
        "Without controller {removed}, the quorum would lack a majority of caught-up voters. Check `ottla cluster controllers list`"
    )))
}

/// True if a majority of the voters other than `removed` was caught up within the last `lag_max_ms`. A voter without a timestamp does not
/// count: on an idle cluster a dead voter has no offset lag.
fn has_majority_without(quorum: &Quorum, removed: NodeId, lag_max_ms: Ms) -> bool {
    let others = quorum.replicas.iter().filter(|it| it.role != QuorumRole::Observer && it.id != removed);
    let caught_up = others.clone().filter(|it| quorum.lag_ms(it).is_some_and(|ms| ms <= lag_max_ms));
    2 * caught_up.count() > others.count()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::cluster::QuorumReplica;

    #[test]
    fn only_the_dead_voter_of_three_can_be_removed() {
        let voters = [
            (1, QuorumRole::Leader, 60_000),
            (2, QuorumRole::Follower, 59_900),
            (3, QuorumRole::Follower, 0),
        ];
        let replicas = voters.map(|(id, role, last_caught_up)| QuorumReplica {
            id,
            role,
            directory_id: Uuid::nil(),
            log_end_offset: 0,
            lag: 0,
            last_fetch: last_caught_up,
            last_caught_up,
            endpoints: Vec::new(),
        });
        let mut quorum = Quorum { leader: 1, epoch: 1, high_watermark: 0, replicas: replicas.into() };
        assert_eq!([1, 2, 3].map(|id| has_majority_without(&quorum, id, 200)), [false, false, true]);
        quorum.replicas[2].last_caught_up = -1;
        assert!(!has_majority_without(&quorum, 2, 200), "voter 3 has never responded");
        quorum.replicas[0].role = QuorumRole::Observer;
        assert_eq!([2, 3].map(|id| has_majority_without(&quorum, id, 200)), [false, true]);
    }

    #[test]
    fn the_advertised_address_takes_precedence() {
        let props = [
            ("controller.listener.names", "ctl"),
            ("listeners", "A://:1,CTL://:2"),
            ("advertised.listeners", "CTL://[::1]:3"),
        ];
        let props = Props::from(props.map(|(key, value)| (key.to_owned(), value.to_owned())));
        assert_eq!(
            controller_listeners(&props),
            Ok(vec![("CTL".to_owned(), Address { host: "::1".to_owned(), port: 3 })])
        );
    }
}

//! What to write for a command (pure): image and command in, records and reply out.
//!
//! Nothing here changes anything: the records do, when they are applied, here and everywhere alike. Words and codes
//! of errors are Kafka's, since clients and scripts read them.

pub mod access;
pub mod balance;
pub mod brokers;
pub mod change;
pub mod configs;
pub mod deletion;
pub mod directories;
pub mod elections;
pub mod elr;
pub mod features;
mod internal_topics;
pub mod mirrors;
pub mod partitions;
pub(super) mod pending;
pub mod producer_ids;
pub mod racks;
pub mod reassign;
pub mod restore;
pub mod topic_policy;
pub mod topics;

use std::collections::BTreeMap;
use std::sync::Arc;

use uuid::Uuid;

use crate::config::{Layers, Props, leader_rack};
use crate::metadata::topics::directory;
use crate::metadata::versions::CONTROLLER_REGISTRATION;
use crate::metadata::{Broker, FeatureRange, MetadataImage, Partition};
use crate::schema::metadata::MetadataRecord;
use crate::types::{ErrorCode, Ms, NodeId, Offset, Rng};

use super::command::{ApiError, Command, Reply};
use super::liveness::Liveness;
use super::placement::{LeaderRack, UsableBroker, place_with};

/// Most records that one command may ask for, as in Kafka.
pub const RECORDS_PER_COMMAND_MAX: usize = 10_000;
/// Most bytes of records that one command may ask for: Kafka's controllers write no larger batch.
pub const BYTES_PER_COMMAND_MAX: usize = 8 << 20;

/// What a decision goes by.
#[derive(Clone, Copy)]
pub struct Facts<'a> {
    /// The cluster as it is.
    pub image: &'a MetadataImage,
    /// Who is alive.
    pub live: &'a Liveness,
    /// A clock that never jumps, of which sessions are.
    pub monotonic_ms: Ms,
    /// Offset that the first record of this decision will get.
    pub next_offset: Offset,
    /// What is set by configuration.
    pub rules: &'a Rules,
}

/// What the controller's configuration says about decisions.
#[derive(Clone, Debug)]
pub struct Rules {
    /// This controller.
    pub node_id: NodeId,
    /// Id of the cluster.
    pub cluster_id: String,
    /// `num.partitions`.
    pub default_partitions: i32,
    /// `default.replication.factor`.
    pub default_replication_factor: i16,
    /// What this node's file says.
    pub layers: Layers,
    /// Feature levels that this controller can do.
    pub features: Vec<FeatureRange>,
}

/// Records to write, and what to answer once they are committed. Without records the answer may go out when all that
/// was decided before is committed.
#[derive(Debug, PartialEq)]
pub struct Decision {
    /// In the order in which they apply.
    pub records: Vec<MetadataRecord>,
    /// The answer.
    pub reply: Reply,
}

/// [`decide`] at the time `now` of the wall clock, at which the grace period of a deleted topic begins.
pub(crate) fn decide_at(
    facts: &Facts<'_>,
    command: &Command,
    now: Ms,
    rng: &mut Rng,
) -> Result<Decision, ApiError> {
    match command {
        Command::DeleteTopics(topics) => deletion::delete(facts, topics, Some(now)),
        other => decide(facts, other, rng),
    }
}

/// Decides one command. An error writes nothing. It has no wall clock, so it rejects the deletion of a topic that has a grace period.
pub fn decide(facts: &Facts<'_>, command: &Command, rng: &mut Rng) -> Result<Decision, ApiError> {
    // What happens to a broker concerns all its partitions, however many: there is no smaller step. Neither is there for the
    // configuration of all topics or for a feature, whose own records are counted where they are made.
    let is_limited = !matches!(
        command,
        Command::IncrementalAlterConfigs { .. }
            | Command::AlterConfigs { .. }
            | Command::UpdateFeatures { .. }
            | Command::RegisterBroker(_)
            | Command::UnregisterBroker(_)
            | Command::BrokerHeartbeat(_)
            | Command::FenceBroker { .. }
            | Command::AlterPartition { .. }
            | Command::AssignReplicasToDirs { .. }
    );
    let decision = match command {
        Command::CreateTopics { topics, validate_only } => topics::create(facts, topics, *validate_only, rng),
        Command::DeleteTopics(topics) => deletion::delete(facts, topics, None),
        Command::CreatePartitions { topics, validate_only } => {
            partitions::create(facts, topics, *validate_only, rng)
        }
        Command::IncrementalAlterConfigs { changes, validate_only } => {
            configs::alter_incrementally(facts, changes, *validate_only)
        }
        Command::AlterConfigs { configs, validate_only } => configs::replace(facts, configs, *validate_only),
        Command::ElectLeaders { kind, partitions } => elections::elect(facts, *kind, partitions.as_deref()),
        Command::BalanceLeaders => Ok(elections::balance(facts)),
        Command::ElectUncleanLeaders => Ok(elections::elect_unclean(facts)),
        Command::AlterPartitionReassignments { topics, allow_replication_factor_change } => {
            Ok(reassign::alter(facts, topics, *allow_replication_factor_change))
        }
        Command::UpdateFeatures { updates, validate_only } => {
            features::update(facts, updates, *validate_only)
        }
        Command::AllocateProducerIds { broker, epoch } => producer_ids::allocate(facts, *broker, *epoch),
        Command::RegisterBroker(registration) => brokers::register(facts, registration),
        Command::UnregisterBroker(id) => brokers::unregister(facts, *id),
        Command::UnregisterController(id) => brokers::unregister_controller(facts, *id),
        Command::RegisterController(registration) => brokers::register_controller(facts, registration),
        Command::BrokerHeartbeat(heartbeat) => brokers::heartbeat(facts, heartbeat),
        Command::FenceBroker { broker, epoch } => brokers::fence(facts, *broker, *epoch),
        Command::AlterPartition { broker, epoch, partitions } => {
            partitions::alter(facts, *broker, *epoch, partitions)
        }
        Command::AssignReplicasToDirs { broker, epoch, replicas } => {
            directories::assign(facts, *broker, *epoch, replicas)
        }
    }?;
    if is_limited {
        check_size(&decision.records)?;
    }
    Ok(decision)
}

/// Refuses a command that asks for more than one may.
fn check_size(records: &[MetadataRecord]) -> Result<(), ApiError> {
    check_count(records)?;
    if encoded_size(records) <= BYTES_PER_COMMAND_MAX { Ok(()) } else { Err(too_large()) }
}

/// Refuses a command that asks for more records than one may. Where each of many things may ask for thousands it is
/// called after each, before more memory is spent.
fn check_count(records: &[MetadataRecord]) -> Result<(), ApiError> {
    if records.len() <= RECORDS_PER_COMMAND_MAX { Ok(()) } else { Err(too_large()) }
}

fn too_large() -> ApiError {
    ApiError::new(ErrorCode::PolicyViolation, "Unable to perform excessively large batch operation.")
}

/// Bytes that records take in the metadata log.
pub fn encoded_size(records: &[MetadataRecord]) -> usize {
    records.iter().map(|record| record.encoded_size(record.highest_version())).sum()
}

impl Facts<'_> {
    /// The brokers that may get replicas.
    fn usable_brokers(&self) -> impl Iterator<Item = UsableBroker> {
        self.image.brokers().iter().filter(|broker| !broker.is_cordoned()).map(|b| UsableBroker {
            id: b.id,
            rack: b.rack.as_ref().map(ToString::to_string),
            // One that shuts down is about to be.
            fenced: !b.is_active(),
        })
    }

    /// The replicas of new partitions of a topic with the settings `own`, beside its `existing` partitions.
    fn place<'p>(
        &self,
        own: &Props,
        existing: impl Iterator<Item = &'p Arc<Partition>>,
        partitions: usize,
        replication_factor: i16,
        rng: &mut Rng,
    ) -> Result<Vec<Vec<NodeId>>, String> {
        let (layers, own) = (self.layers(), own.get(leader_rack::TOPIC_KEY).map(String::as_str));
        let rack = leader_rack::of_topic(own, leader_rack::of_cluster(&layers)).map(|name| {
            let mut rack = LeaderRack { name, existing: BTreeMap::new() };
            existing.for_each(|it| *rack.existing.entry(it.preferred_leader()).or_default() += 1);
            rack
        });
        place_with(self.usable_brokers(), partitions, replication_factor, rack, rng)
    }

    /// This controller's configuration under what was set dynamically.
    fn layers(&self) -> Layers {
        self.image.configs().over(&self.rules.layers, self.rules.node_id)
    }

    /// The directory that a new replica on `broker` is given: its only one, or none until the broker chose.
    fn default_directory(&self, broker: NodeId) -> Uuid {
        match self.image.brokers().get(broker).map(|b| b.log_dirs.as_slice()) {
            Some([only]) => *only,
            Some([]) => directory::MIGRATING,
            Some(_) => directory::UNASSIGNED,
            None => directory::UNASSIGNED,
        }
    }

    /// True if the metadata log may have registrations of controllers. Before the first record of all there is no level.
    fn may_controllers_register(&self) -> bool {
        !(1..CONTROLLER_REGISTRATION).contains(&self.image.features().metadata_version())
    }

    /// The broker's registration, if this is its epoch.
    fn broker_in_epoch(&self, id: NodeId, epoch: i64) -> Result<&Broker, ApiError> {
        match self.image.brokers().get(id) {
            None => Err(ApiError::new(
                ErrorCode::StaleBrokerEpoch,
                format!("No broker registration found for broker id {id}"),
            )),
            Some(broker) if broker.epoch != epoch => Err(ApiError::new(
                ErrorCode::StaleBrokerEpoch,
                format!("Expected broker epoch {}, but got broker epoch {epoch}", broker.epoch),
            )),
            Some(broker) => Ok(broker),
        }
    }
}

#[cfg(test)]
mod leader_rack_test;
#[cfg(test)]
mod test_cluster;
#[cfg(test)]
#[path = "decide_test.rs"]
mod tests;

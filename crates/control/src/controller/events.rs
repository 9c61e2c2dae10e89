//! Logs what the active controller commits, one line for each event, and counts what its metrics need.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;

use crate::config::internal_topics::SHARE_GROUP_STATE;
use crate::config::{broker, client_metrics, group, topic};
use crate::env::Clock;
use crate::metadata::configs::{ConfigResource, ResourceType};
use crate::metadata::{MetadataDelta, MetadataImage, NO_LEADER, Partition};
use crate::metadata::{balance, deleted_topics, mirrors, racks};
use crate::quorum::Publisher;
use crate::telemetry::text::{counted, id_list, shortened};
use crate::telemetry::{Counter, Histogram};
use crate::types::{NodeId, uuid_to_base64};

/// The most topics, resources or unclean elections of one commit that get a line each.
const LINES_MAX: usize = 10;

/// The measurements of this node's controller.
#[derive(Default)]
pub struct ControllerStats {
    /// True from the end of the activation, so records of earlier controllers are neither logged nor counted.
    pub(super) is_active: AtomicBool,
    pub queue_time: Mutex<Histogram>,
    pub processing_time: Mutex<Histogram>,
    pub commit_time: Mutex<Histogram>,
    pub unclean_elections: Counter,
    pub metadata_errors: Counter,
}

impl ControllerStats {
    pub fn is_active(&self) -> bool {
        self.is_active.load(Ordering::Acquire)
    }
}

pub(super) fn follow(publisher: &Publisher, stats: Arc<ControllerStats>, clock: Arc<dyn Clock>) {
    publisher.subscribe(Box::new(move |delta, image| {
        if stats.is_active() && !delta.is_snapshot {
            delta.brokers.iter().for_each(|id| log_broker(&delta.before, image, *id));
            log_topics(delta, image);
            log_purges(delta, image, &*clock);
            log_configs(delta, image);
            super::mirror_events::log(delta, image);
            log_partitions(delta, image, &stats);
        }
    }));
}

fn log_broker(before: &MetadataImage, after: &MetadataImage, id: NodeId) {
    let (old, Some(new)) = (before.brokers().get(id), after.brokers().get(id)) else {
        return tracing::info!("Unregistered broker {id}");
    };
    let Some(old) = old.filter(|old| old.epoch == new.epoch) else {
        let endpoints: Vec<_> =
            new.endpoints.iter().map(|it| format!("{}://{}:{}", it.listener, it.host, it.port)).collect();
        return tracing::info!("Registered broker {id} with epoch {} at {}", new.epoch, endpoints.join(", "));
    };
    match (old.fenced, new.fenced) {
        (true, false) => tracing::info!("Unfenced broker {id}"),
        (false, true) if new.in_controlled_shutdown => {
            tracing::info!("Broker {id} completed its controlled shutdown")
        }
        (false, true) => {
            tracing::warn!("Fenced broker {id}: it leads no partition and is in no ISR until it returns")
        }
        _ if new.in_controlled_shutdown && !old.in_controlled_shutdown => {
            tracing::info!("Broker {id} is in controlled shutdown");
        }
        _ => {}
    }
}

fn log_topics(delta: &MetadataDelta, image: &MetadataImage) {
    for topic in delta.topics_created.keys().filter_map(|id| image.topics().get_by_id(*id)).take(LINES_MAX) {
        let (name, id) = (&topic.name, uuid_to_base64(topic.id.0));
        let partitions = counted(topic.partitions.len(), "partition");
        let replicas = topic.partition(0).map_or(0, |partition| partition.replicas.len());
        match delta.before.deleted_topic(topic.id) {
            Some(deleted) if deleted.name != *name => {
                tracing::info!("Restored topic {} as {name} with id {id} and {partitions}", deleted.name);
            }
            Some(_) => tracing::info!("Restored topic {name} with id {id} and {partitions}"),
            None => tracing::info!(
                "Created topic {name} with id {id}, {partitions} and replication factor {replicas}"
            ),
        }
    }
    for (id, name) in delta.topics_deleted.iter().take(LINES_MAX) {
        match image.deleted_topic(*id).map(|kept| kept.expires_at - kept.deleted_at) {
            Some(grace_ms) => tracing::info!(
                "Deleted topic {name} with id {id}. `ottla topics restore` can bring it back for deletion.grace.ms ({grace_ms})"
            ),
            None => tracing::info!("Deleted topic {name} with id {id}"),
        }
    }
    for (verb, count) in [("Created", delta.topics_created.len()), ("Deleted", delta.topics_deleted.len())] {
        if count > LINES_MAX {
            tracing::info!("{verb} {}", counted(count - LINES_MAX, "more topic"));
        }
    }
}

/// Every permanent deletion gets a line, however many there are.
fn log_purges(delta: &MetadataDelta, image: &MetadataImage, clock: &dyn Clock) {
    let is_gone = |id: &_| image.deleted_topic(*id).is_none() && image.topics().get_by_id(*id).is_none();
    for topic in
        delta.deleted_topics_changed().filter(is_gone).filter_map(|id| delta.before.deleted_topic(id))
    {
        let why = if super::decide::deletion::may_have_expired(&topic, clock.now()) {
            "its grace period has ended"
        } else {
            "a client requested it"
        };
        tracing::info!("Purged the deleted topic {} with id {}: {why}", topic.name, topic.id);
    }
}

fn log_configs(delta: &MetadataDelta, image: &MetadataImage) {
    let exists = |it: &&ConfigResource| match it.kind {
        ResourceType::Topic => image.topics().get(&it.name).is_some(),
        kind => ![
            balance::RESOURCE_TYPE,
            deleted_topics::RESOURCE_TYPE,
            mirrors::RESOURCE_TYPE,
            racks::RESOURCE_TYPE,
            crate::metadata::user_groups::RESOURCE_TYPE,
        ]
        .contains(&kind),
    };
    for resource in delta.configs.iter().filter(exists).take(LINES_MAX) {
        let (old, new) = (delta.before.configs().of(resource), image.configs().of(resource));
        let set = new.iter().filter(|(key, value)| old.get(*key) != Some(*value));
        let set = set.map(|(key, value)| format!("{key}={}", shown(resource.kind, key, value)));
        let deleted = old.keys().filter(|key| !new.contains_key(*key)).map(|key| format!("{key} deleted"));
        let changes: Vec<String> = set.chain(deleted).collect();
        let subject = match (resource.kind, shortened(&resource.name, 255)) {
            (ResourceType::Topic, name) => format!("topic {name}"),
            (ResourceType::Broker, name) if name.is_empty() => "all brokers".to_owned(),
            (ResourceType::Broker | ResourceType::BrokerLogger, name) => format!("broker {name}"),
            (ResourceType::Group, name) => format!("group {name}"),
            (ResourceType::ClientMetrics, name) => format!("client metrics subscription {name}"),
            (ResourceType::Unknown(_), name) => format!("resource {name}"),
        };
        if !changes.is_empty() {
            tracing::info!(
                "Changed the configuration of {subject}: {}",
                shortened(&changes.join(", "), 2000)
            );
        }
    }
}

/// The value of a setting for the log. An unknown key may be a secret.
fn shown(kind: ResourceType, key: &str, value: &str) -> String {
    let property = match kind {
        ResourceType::Topic => topic::property(key),
        ResourceType::Broker => broker::property(key).or_else(|| Some(broker::split_listener_prefix(key)?.1)),
        ResourceType::Group => group::property(key),
        ResourceType::ClientMetrics => client_metrics::property(key),
        ResourceType::BrokerLogger | ResourceType::Unknown(_) => None,
    };
    if property.is_none_or(|it| it.is_sensitive()) {
        "[hidden]".to_owned()
    } else {
        shortened(value, 200).into()
    }
}

/// The partitions of one commit that changed in one way.
#[derive(Default)]
struct Changes {
    count: usize,
    first: String,
}

impl Changes {
    fn add_if(&mut self, applies: bool, describe: impl FnOnce() -> String) {
        if applies && self.count == 0 {
            self.first = describe();
        }
        self.count += usize::from(applies);
    }

    fn summary(&self) -> Option<String> {
        match self.count {
            0 => None,
            1 => Some(self.first.clone()),
            count => Some(format!("{count} partitions, such as {}", self.first)),
        }
    }
}

/// True if every eligible replica has crashed, and the last leader returns with its own log (KIP-966). It had every committed record,
/// and fetches from the other replicas what its crash has cost it, so the election discards nothing.
fn is_return_of_last_leader(
    delta: &MetadataDelta,
    image: &MetadataImage,
    before: &Partition,
    leader: NodeId,
) -> bool {
    // The registration that removes the last replica from the ELR also elects the leader.
    let has_restarted = |id: &NodeId| {
        let epochs = delta.before.brokers().get(*id).zip(image.brokers().get(*id));
        epochs.is_some_and(|(old, new)| old.epoch != new.epoch)
    };
    *before.last_known_elr == [leader]
        && before.isr.is_empty()
        && before.elr.iter().all(has_restarted)
        && !image.is_dir_offline(before, leader)
}

fn log_partitions(delta: &MetadataDelta, image: &MetadataImage, stats: &ControllerStats) {
    let [mut added, mut elected, mut offline, mut shrunk, mut expanded, mut started, mut ended] =
        <[Changes; 7]>::default();
    let [mut unclean, mut returned] = <[Changes; 2]>::default();
    for (id, indexes) in &delta.partitions {
        let (Some(was), Some(is)) = (delta.before.topics().get_by_id(*id), image.topics().get_by_id(*id))
        else {
            continue;
        };
        for (index, new) in indexes.iter().filter_map(|index| Some((*index, is.partition(*index)?))) {
            let name = || format!("{}-{index}", is.name);
            let Some(old) = was.partition(index) else {
                added.add_if(true, name);
                continue;
            };
            let change = |old: &[NodeId], new: &[NodeId]| {
                format!("{} from {} to {}", name(), id_list(old), id_list(new))
            };
            let has_new_leader = new.leader != old.leader && new.leader != NO_LEADER;
            elected.add_if(has_new_leader, || {
                format!("{} (broker {}, epoch {})", name(), new.leader, new.leader_epoch)
            });
            offline.add_if(new.leader == NO_LEADER && old.leader != NO_LEADER, name);
            shrunk.add_if(new.isr.len() < old.isr.len() && !old.is_reassigning(), || {
                change(&old.isr, &new.isr)
            });
            expanded.add_if(new.isr.len() > old.isr.len(), || change(&old.isr, &new.isr));
            started.add_if(new.is_reassigning() && !old.is_reassigning(), || {
                let target: Vec<NodeId> =
                    new.replicas.iter().copied().filter(|it| !new.removing.contains(it)).collect();
                change(&old.replicas, &target)
            });
            ended.add_if(old.is_reassigning() && !new.is_reassigning(), || {
                format!("{} on {}", name(), id_list(&new.replicas))
            });
            // A cancelled reassignment can leave the ISR to a fenced broker, whose later election looks clean.
            let successor = match new.leader {
                NO_LEADER => new.isr.first().copied(),
                leader => has_new_leader.then_some(leader),
            };
            if let Some(leader) = successor
                && !old.isr.contains(&leader)
                && !old.elr.contains(&leader)
                && new.recovering
            {
                if is_return_of_last_leader(delta, image, old, leader) {
                    returned.add_if(old.replicas.len() > 1, name);
                    continue;
                }
                stats.unclean_elections.add(1);
                unclean.add_if(true, name);
                if unclean.count <= LINES_MAX {
                    let name = name();
                    tracing::warn!(
                        "Unclean leader election for {name}: broker {leader} was not in the ISR, so records may be lost"
                    );
                }
            }
        }
    }
    if let Some(partitions) = returned.summary() {
        tracing::warn!(
            "Elected the last known leader of {partitions}, because no eligible replica shut down cleanly. After a power loss, see \
             docs/runbooks/power-loss.md"
        );
    }
    // A leader detects the skip only while its log is shorter than the start offset, and share consumers get no error.
    if let Some(partitions) = unclean.summary()
        && image.topics().get(SHARE_GROUP_STATE).is_some()
    {
        tracing::warn!(
            "Share groups may skip new records after the unclean election for {partitions}. If records were lost, move the \
             groups that had read them back with `ottla groups reset-offsets`"
        );
    }
    // No partition can have a leader after the only broker has shut down, so that is no cause for a warning.
    let is_shut_down =
        image.brokers().len() == 1 && image.brokers().iter().all(|it| it.in_controlled_shutdown);
    if let Some(partitions) = offline.summary().filter(|_| !is_shut_down) {
        tracing::warn!("No leader is available for {partitions}");
    }
    let routine = [
        ("Added", added),
        ("Elected a new leader for", elected),
        ("Shrank the ISR of", shrunk),
        ("Expanded the ISR of", expanded),
        ("Started the reassignment of", started),
        ("Ended the reassignment of", ended),
    ];
    let lines: Vec<_> =
        routine.iter().filter_map(|(verb, it)| Some(format!("{verb} {}", it.summary()?))).collect();
    if !lines.is_empty() {
        tracing::info!("{}", lines.join(". "));
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::metadata::test_image::image_of;
    use crate::schema::metadata::{
        MetadataRecord, PartitionChangeRecord, PartitionRecord, RegisterBrokerRecord, TopicRecord,
    };

    #[test]
    fn the_last_known_leader_is_elected_cleanly_unless_an_eligible_replica_is_passed_over() {
        let topic_id = Uuid::from_u128(1000);
        let register = |broker_id, broker_epoch| {
            MetadataRecord::from(RegisterBrokerRecord { broker_id, broker_epoch, ..Default::default() })
        };
        for (leader, elr, restarts, expected) in
            [(1, vec![], false, 0), (1, vec![2], true, 0), (1, vec![2], false, 1), (2, vec![], false, 1)]
        {
            let partition = PartitionRecord {
                partition_id: 0,
                topic_id,
                replicas: vec![1, 2],
                isr: Vec::new(),
                leader: NO_LEADER,
                eligible_leader_replicas: Some(elr.clone()),
                last_known_elr: Some(vec![1]),
                directories: vec![Uuid::nil(); 2],
                ..PartitionRecord::default()
            };
            let topic = TopicRecord { name: "t".into(), topic_id };
            let mut image = image_of(&[register(1, 1), register(2, 2), topic.into(), partition.into()]);
            let election = MetadataRecord::from(PartitionChangeRecord {
                partition_id: 0,
                topic_id,
                leader,
                isr: Some(vec![leader]),
                leader_recovery_state: 1,
                ..PartitionChangeRecord::default()
            });
            let (mut delta, stats) = (MetadataDelta::from(&image), ControllerStats::default());
            for record in [election].into_iter().chain(restarts.then(|| register(2, 9))) {
                image.apply(&record, &mut delta).unwrap();
            }
            log_partitions(&delta, &image, &stats);
            assert_eq!(stats.unclean_elections.get(), expected, "leader {leader}, ELR {elr:?}");
        }
    }

    #[test]
    fn an_isr_of_an_out_of_sync_replica_counts_as_one_unclean_election() {
        let topic_id = Uuid::from_u128(1000);
        let partition = PartitionRecord {
            partition_id: 0,
            topic_id,
            replicas: vec![1, 2],
            isr: vec![2],
            leader: 2,
            directories: vec![Uuid::nil(); 2],
            ..PartitionRecord::default()
        };
        let mut image = image_of(&[TopicRecord { name: "t".into(), topic_id }.into(), partition.into()]);
        let stats = ControllerStats::default();
        // Broker 1 is fenced at first, and is elected when it returns.
        for leader in [NO_LEADER, 1] {
            let change = MetadataRecord::from(PartitionChangeRecord {
                partition_id: 0,
                topic_id,
                leader,
                isr: Some(vec![1]),
                leader_recovery_state: 1,
                ..PartitionChangeRecord::default()
            });
            let mut delta = MetadataDelta::from(&image);
            image.apply(&change, &mut delta).unwrap();
            log_partitions(&delta, &image, &stats);
            assert_eq!(stats.unclean_elections.get(), 1, "leader {leader}");
        }
    }
}

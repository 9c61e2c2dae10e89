//! A cluster without faults, whose operator moves partitions, elects leaders and restarts brokers. See `docs/simulator.md`.
//!
//! The seed draws each topic's replication factor and `min.insync.replicas`, and each partition's `acks`. No acknowledged record may be
//! lost, and a partition may be unwritable only while too few of its replicas are running.

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::protocol::{Request, StrBytes};
use tokio::time::{Instant, sleep, timeout};

use super::{Cluster, LOOK, Work, all, run_with};
use crate::metadata::Partition;
use crate::schema::api::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use crate::schema::api::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use crate::schema::api::{AlterPartitionReassignmentsRequest, CreateTopicsRequest, ElectLeadersRequest};
use crate::sim::cluster_options::ClusterOptions;
use crate::sim::model::{Slot, topic_name};
use crate::sim::node::{PORT, host_name};
use crate::sim::route::Place;
use crate::sim::runner::{Outcome, PROGRESS};
use crate::sim::workload::kafka_topic;
use crate::sim::workload::ledger::{Ledger, connect};
use crate::types::{NodeId, Rng};

const TOPICS: u32 = 3;
const PARTITIONS: i32 = 2;
const STEPS: usize = 24;
/// The longest time without an acknowledgement. It covers the election of another controller, and a client's request to a stopped broker.
const GAP_MAX: Duration = Duration::from_secs(3);

/// Runs one seed on the calling thread, which must not be within a runtime.
pub fn run(seed: u64) -> Outcome {
    let rng = &mut Rng::new(seed ^ 0x706c_616e_6e65_6431);
    let (nodes, controllers, isolated) = [(3, 3, false), (4, 3, false), (5, 1, true)][rng.below(3) as usize];
    let options = ClusterOptions::without_faults(seed, nodes, controllers, isolated);
    run_with(&options, |cluster| Box::pin(cluster.simulate_planned_work()))
}

/// The operator, and the producers whose partitions it works on.
struct Operator<'a> {
    cluster: &'a mut Cluster,
    places: &'a [Place],
    ledgers: &'a [Ledger],
    /// The `min.insync.replicas` of each topic.
    min_isrs: Vec<usize>,
    rng: Rng,
}

impl Cluster {
    async fn simulate_planned_work(&mut self) -> Result<(), String> {
        let mut rng = Rng::new(self.options.base.seed ^ 0x6f70_6572_6174_6f72);
        // The records have the timestamp 0.
        self.members.iter_mut().for_each(|it| it.machine.set(&["log.retention.ms=-1"]));
        self.start_all().await?;
        // Followers then lack the leader's last records most of the time.
        self.world().slow_nodes_down(rng.chance(2).then(|| 5 + rng.below(40)));
        let brokers = (1..=self.options.nodes).filter(|id| self.options.is_broker(*id));
        let places: Vec<Place> = brokers.map(|id| (host_name(id), PORT)).collect();
        let acks = |slot: Slot| {
            [&[1][..], &[-1], &[1, -1]][rng.below(3) as usize].iter().map(move |it| Ledger::new(slot, *it))
        };
        let ledgers: Vec<Ledger> = slots().flat_map(acks).collect();
        let (net, min_isrs) =
            (self.clients.clone(), (0..TOPICS).map(|_| 1 + rng.below(3) as usize).collect());
        let mut operator =
            Operator { cluster: self, places: &places, ledgers: &ledgers, min_isrs, rng: rng.split() };
        operator.create_topics().await?;

        let began = Instant::now();
        let producers = ledgers.iter().map(|it| Box::pin(it.produce(&net, &places, rng.split())) as Work<'_>);
        tokio::select! {
            biased;
            outcome = Box::pin(operator.work()) => outcome?,
            never = all(producers.collect()) => never?,
        }
        let ended = Instant::now();
        sleep(GAP_MAX).await;
        for ledger in &ledgers {
            ledger.verify(&net, &places, &mut rng).await?;
            ledger.check_gaps(began..ended, GAP_MAX)?;
            self.model.note(format!(
                "{:?} has all {} records of acks={}",
                ledger.slot,
                ledger.len(),
                ledger.acks
            ));
        }
        Ok(())
    }
}

fn slots() -> impl Iterator<Item = Slot> {
    (0..TOPICS).flat_map(|topic| (0..PARTITIONS).map(move |index| (topic, index)))
}

impl Operator<'_> {
    async fn create_topics(&mut self) -> Result<(), String> {
        for topic in 0..TOPICS {
            let (factor, min_isr) = (1 + self.rng.below(3) as i16, self.min_isrs[topic as usize]);
            self.cluster
                .model
                .note(format!("topic {topic} has {factor} replicas and min.insync.replicas={min_isr}"));
            let config = CreatableTopicConfig::default()
                .with_name(StrBytes::from_static_str("min.insync.replicas"))
                .with_value(Some(StrBytes::from_string(min_isr.to_string())));
            let topic = CreatableTopic::default()
                .with_name(kafka_topic(topic))
                .with_num_partitions(PARTITIONS)
                .with_replication_factor(factor)
                .with_configs(vec![config]);
            self.send(7, &CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(1000))
                .await;
        }
        self.until("every topic is created", |_| true).await
    }

    async fn work(&mut self) -> Result<(), String> {
        for _ in 0..STEPS {
            let slot = (self.rng.below(TOPICS.into()) as u32, self.rng.below(PARTITIONS as u64) as i32);
            match self.rng.below(10) {
                0..3 => {
                    let replicas = self.draw_replicas();
                    self.reassign(slot, Some(replicas)).await;
                }
                3 => {
                    let replicas = self.draw_replicas();
                    self.reassign(slot, Some(replicas)).await;
                    sleep(Duration::from_millis(self.rng.below(200))).await;
                    self.reassign(slot, None).await;
                }
                4..8 => self.elect_next(slot).await,
                _ => self.restart_broker().await?,
            }
            // A step may follow the previous one before that has taken effect.
            let pause_ms = if self.rng.chance(3) { 0 } else { self.rng.below(600) };
            sleep(Duration::from_millis(pause_ms)).await;
        }
        self.until("every reassignment has ended", |it| {
            !it.is_reassigning() && it.isr.len() == it.replicas.len()
        })
        .await
    }

    fn draw_replicas(&mut self) -> Vec<NodeId> {
        let (mut brokers, count) =
            ((1..=self.places.len() as NodeId).collect::<Vec<_>>(), 1 + self.rng.below(3));
        (0..count).map(|_| brokers.remove(self.rng.below(brokers.len() as u64) as usize)).collect()
    }

    /// `None` cancels the reassignment.
    async fn reassign(&mut self, slot: Slot, replicas: Option<Vec<NodeId>>) {
        self.cluster.model.note(format!("{slot:?} is reassigned to {replicas:?}"));
        let replicas = replicas.map(|it| it.into_iter().map(Into::into).collect());
        let partition = ReassignablePartition::default().with_partition_index(slot.1).with_replicas(replicas);
        let topic =
            ReassignableTopic::default().with_name(kafka_topic(slot.0)).with_partitions(vec![partition]);
        self.send(0, &AlterPartitionReassignmentsRequest::default().with_topics(vec![topic])).await;
    }

    /// Makes the next replica the preferred one, and elects all preferred leaders.
    async fn elect_next(&mut self, slot: Slot) {
        if let Some(partition) = self.partition(slot).filter(|it| !it.is_reassigning()) {
            let mut replicas = partition.replicas.to_vec();
            replicas.rotate_left(1);
            self.reassign(slot, Some(replicas)).await;
        }
        self.cluster.model.note("the preferred leaders are elected");
        self.send(2, &ElectLeadersRequest::default().with_topic_partitions(None)).await;
    }

    /// As in a rolling restart, a broker stops only when the previous one is back in every ISR. Reassignments continue.
    async fn restart_broker(&mut self) -> Result<(), String> {
        let is_in_sync =
            |it: &Partition| it.replicas.iter().all(|node| it.isr.contains(node) || it.adding.contains(node));
        self.until("every replica is in the ISR", is_in_sync).await?;
        let (index, began) = (self.rng.below(self.places.len() as u64) as usize, Instant::now());
        let node = self.cluster.members[index].id;
        let was_needed: Vec<bool> = self.ledgers.iter().map(|it| self.needs(it, node)).collect();
        self.cluster.members[index].note("stops");
        self.cluster.members[index].stop().await?;
        sleep(Duration::from_millis(self.rng.below(5000))).await;
        self.cluster.members[index].start().await?;
        for (ledger, was_needed) in self.ledgers.iter().zip(was_needed) {
            if was_needed || self.needs(ledger, node) {
                ledger.excuse(began..Instant::now());
            }
        }
        Ok(())
    }

    /// True if the producer cannot write without the replica on `node`.
    fn needs(&self, ledger: &Ledger, node: NodeId) -> bool {
        let partition = self.partition(ledger.slot).expect("every topic is created");
        let factor = partition.replication_factor();
        let min_isr = if ledger.acks == 1 { 1 } else { self.min_isrs[ledger.slot.0 as usize] };
        partition.is_on(node) && !partition.adding.contains(&node) && factor <= min_isr
    }

    /// A partition in the newest metadata that a node has.
    fn partition(&self, (topic, index): Slot) -> Option<Arc<Partition>> {
        let images = self.cluster.members.iter().filter_map(|it| Some(it.machine.node()?.image()));
        images.max_by_key(|it| it.offset())?.topics().partition(&topic_name(topic), index).cloned()
    }

    async fn until(&self, what: &str, holds: impl Fn(&Partition) -> bool) -> Result<(), String> {
        let wait = async {
            while !slots().all(|slot| self.partition(slot).is_some_and(|it| holds(&it))) {
                sleep(LOOK).await;
            }
        };
        timeout(PROGRESS, wait).await.map_err(|_| format!("timed out until {what}"))
    }

    /// The result does not matter, because the next step starts from the metadata.
    async fn send<R: Request>(&mut self, version: i16, request: &R) {
        if let Ok(mut client) = connect(&self.cluster.admin, self.places, 0, &mut self.rng).await
            && let Ok(client) = client.any().await
        {
            let _response = client.call(version, request).await;
        }
    }
}

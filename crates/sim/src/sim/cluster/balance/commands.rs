//! The operator's requests. Each is repeated until the cluster responds, and every one is valid, so a rejection fails the run.

use std::time::Duration;

use super::changes::{is_reached, open_goals, target};
use super::operator::Operator;
use super::scenario::{Command, FACTOR_MAX, MIB, pick};
use crate::admin::configs::{self, ConfigChange, ConfigKind, ConfigOperation};
use crate::admin::items::has_code;
use crate::admin::topics::{self, NewTopic};
use crate::admin::{AdminClient, AdminError, ClientSettings, balance, reassignment};
use crate::schema::balance::Objective;
use crate::sim::commands::retry;
use crate::sim::model::{Slot, topic_name};
use crate::sim::node::{PORT, host_name};
use crate::sim::runner::PROGRESS;
use crate::types::{ErrorCode, NodeId, TopicPartition};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

impl Operator<'_> {
    async fn send<T>(
        &self,
        what: &str,
        request: impl AsyncFn(&AdminClient) -> Result<T, AdminError>,
    ) -> Result<T, String> {
        let brokers = self.running().into_iter().filter(|it| self.staying.contains(it));
        let servers: Vec<String> = brokers.map(|id| format!("{}:{PORT}", host_name(id))).collect();
        let props = [
            ("bootstrap.servers", servers.join(",")),
            ("default.api.timeout.ms", REQUEST_TIMEOUT.as_millis().to_string()),
        ];
        let settings = ClientSettings {
            props: props.map(|(key, value)| (key.to_owned(), value)).into(),
            ..ClientSettings::default()
        };
        let attempt =
            async || match request(&Box::pin(AdminClient::connect(&self.env, &settings)).await?).await {
                Err(error) if error.is_retriable() => Err(error.into()),
                result => Ok(result),
            };
        retry(&self.world.model, what, attempt).await?.map_err(|error| format!("cannot {what}: {error}"))
    }

    pub(super) async fn create_topics(&mut self) -> Result<(), String> {
        let scenario = &self.world.scenario;
        for (number, plan) in (0..).zip(&scenario.topics) {
            let mut new = NewTopic {
                partitions: Some(plan.partitions.len() as i32),
                replication_factor: Some(plan.factor as i16),
                assignment: Vec::new(),
                configs: vec![
                    ("min.insync.replicas".to_owned(), plan.min_isr.to_string()),
                    ("segment.bytes".to_owned(), MIB.to_string()),
                    ("balance.enable".to_owned(), (!plan.is_opted_out).to_string()),
                ],
            };
            new.configs.extend(
                plan.leader_rack.map(|rack| ("balance.leader.rack".to_owned(), format!("rack-{rack}"))),
            );
            if plan.is_piled {
                let assignment =
                    vec![self.draw_brokers(self.staying.clone(), plan.factor); plan.partitions.len()];
                new = NewTopic { partitions: None, replication_factor: None, assignment, ..new };
            }
            self.send("create a topic", async |admin| {
                let created = topics::create(admin, &topic_name(number), &new, false).await;
                if has_code(&created, ErrorCode::TopicAlreadyExists) { Ok(()) } else { created }
            })
            .await?;
        }
        let exist = self.wait(PROGRESS, |image| image.topics().len() == scenario.topics.len()).await?;
        if exist { Ok(()) } else { Err("the topics are not created".to_owned()) }
    }

    /// Sets the balancer's settings, with `overrides` in place of the scenario's.
    pub(super) async fn configure(&self, overrides: &[(&str, &str)]) -> Result<(), String> {
        let scenario = &self.world.scenario;
        let mut settings = vec![
            ("cluster.balance.mode", scenario.mode.name().to_owned()),
            ("cluster.balance.interval.ms", scenario.interval.as_millis().to_string()),
        ];
        settings.extend(
            scenario.replace_after.map(|it| ("cluster.balance.replace.after.ms", it.as_millis().to_string())),
        );
        settings.retain(|(key, _)| overrides.iter().all(|(other, _)| key != other));
        settings.extend(overrides.iter().map(|(key, value)| (*key, (*value).to_owned())));
        let set = |(key, value): (&str, String)| ConfigChange {
            key: key.to_owned(),
            operation: ConfigOperation::Set,
            value: Some(value),
        };
        let changes: Vec<ConfigChange> = settings.into_iter().map(set).collect();
        self.send("configure the balancer", async |admin| {
            configs::alter(admin, ConfigKind::Broker, "", &changes, false).await
        })
        .await
    }

    fn draw_brokers(&mut self, mut brokers: Vec<NodeId>, count: usize) -> Vec<NodeId> {
        (0..count).map(|_| brokers.remove(self.rng.below(brokers.len() as u64) as usize)).collect()
    }

    pub(super) async fn command(&mut self, command: Command) -> Result<(), String> {
        match command {
            Command::Balance => self.state(Objective::Balance).await,
            Command::Drain | Command::Decommission if self.staying.len() > FACTOR_MAX => {
                // A decommissioned broker that is down must not be started again.
                let running = self.running();
                let can_leave = |it: &NodeId| command == Command::Drain || running.contains(it);
                let brokers: Vec<NodeId> = self.staying.iter().copied().filter(can_leave).collect();
                let Some(broker) = pick(&mut self.rng, &brokers) else { return Ok(()) };
                self.staying.retain(|it| *it != broker);
                if command == Command::Drain {
                    return self.state(Objective::Drain { broker }).await;
                }
                self.decommissioned.insert(broker);
                self.state(Objective::Decommission { broker, ignores_deleted_topics: false }).await
            }
            Command::Drain | Command::Decommission | Command::ChangeFactor => self.change_factor().await,
            Command::CancelGoals => self.cancel_goals().await,
            Command::CancelMove => self.cancel_move().await,
            Command::Reassign => self.reassign_any().await,
        }
    }

    pub(super) async fn change_factor(&mut self) -> Result<(), String> {
        let scenario = &self.world.scenario;
        let topic = topic_name(self.rng.below(scenario.topics.len() as u64) as u32);
        let current = self.world.image().topics().partition(&topic, 0).map(|it| target(it).len());
        let factors: Vec<usize> =
            (scenario.factor_min()..=FACTOR_MAX).filter(|it| Some(*it) != current).collect();
        let Some(factor) = pick(&mut self.rng, &factors) else { return Ok(()) };
        self.state(Objective::ReplicationFactor { topic, factor: factor as u16 }).await
    }

    /// States a goal, mostly with a throttle that makes its moves last for seconds.
    pub(super) async fn state(&mut self, objective: Objective) -> Result<(), String> {
        let throttle = (!self.rng.chance(3)).then(|| MIB / 2 + self.rng.below(2 * MIB));
        let what = format!("{objective} with the throttle {throttle:?}");
        let objectives = std::slice::from_ref(&objective);
        let offset = self
            .send(&what, async |admin| balance::state(admin, objectives, throttle).await)
            .await?
            .metadata_offset;
        let is_applied = self.wait(PROGRESS, |image| image.offset() >= offset).await?;
        let image = self.world.image();
        if is_applied && (image.balance_goal(&objective.key()).is_some() || is_reached(&objective, &image)) {
            return Ok(());
        }
        Err(format!("the goal to {objective} is acknowledged at offset {offset}, but not stored"))
    }

    /// Cancels one goal or all of them.
    async fn cancel_goals(&mut self) -> Result<(), String> {
        self.wait_for_a_move().await?;
        let mut goals: Vec<Objective> = open_goals(&self.world.image()).collect();
        if goals.is_empty() {
            return Ok(());
        }
        goals = if self.rng.chance(2) {
            Vec::new()
        } else {
            vec![goals.swap_remove(self.rng.below(goals.len() as u64) as usize)]
        };
        self.world.changes.lock().may_cancel = true;
        self.send(&format!("cancel {goals:?}"), async |admin| balance::cancel(admin, &goals).await)
            .await
            .map(drop)
    }

    async fn cancel_move(&mut self) -> Result<(), String> {
        self.wait_for_a_move().await?;
        let image = self.world.image();
        let is_moving = |(topic, index): &Slot| {
            image.topics().partition(&topic_name(*topic), *index).is_some_and(|it| it.is_reassigning())
        };
        let moving: Vec<Slot> = self.world.ledgers.iter().map(|it| it.slot).filter(is_moving).collect();
        match pick(&mut self.rng, &moving) {
            Some(slot) => self.reassign(slot, None).await,
            None => Ok(()),
        }
    }

    /// Moves a partition to running brokers that stay, and keeps its replication factor.
    async fn reassign_any(&mut self) -> Result<(), String> {
        let slot = self.world.ledgers[self.rng.below(self.world.ledgers.len() as u64) as usize].slot;
        let (image, running) = (self.world.image(), self.running());
        let partition =
            image.topics().partition(&topic_name(slot.0), slot.1).expect("every topic is created");
        // Nothing keeps the operator's own reassignment from filling a small disk.
        let has_space = |id: NodeId| self.world.disks.iter().all(|it| it.broker != id || !it.is_small());
        let brokers: Vec<NodeId> =
            self.staying.iter().copied().filter(|id| running.contains(id) && has_space(*id)).collect();
        let count = target(partition).len();
        if brokers.len() < count {
            return Ok(());
        }
        let replicas = self.draw_brokers(brokers, count);
        self.world.changes.lock().reassigned.insert((slot, replicas.clone()));
        self.reassign(slot, Some(&replicas)).await
    }

    /// `None` cancels. The partition's own error does not matter: its move may have ended, for example.
    async fn reassign(&self, (topic, index): Slot, replicas: Option<&[NodeId]>) -> Result<(), String> {
        let partition = TopicPartition::new(topic_name(topic), index);
        let request = async |admin: &AdminClient| reassignment::alter(admin, &[(&partition, replicas)]).await;
        self.world.changes.lock().may_cancel = true;
        self.send(&format!("reassign {partition} to {replicas:?}"), request).await.map(drop)
    }
}

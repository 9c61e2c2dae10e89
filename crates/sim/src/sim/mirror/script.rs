//! The course of a run: the clients move from site `a` to site `b`, and back after a failback.

use std::time::Duration;

use futures_util::future::try_join;
use tokio::time::{sleep, timeout};

use super::faults::{links, slow_down};
use super::history::{CONSUMED, TRIMMED};
use super::operator::{Cuts, require};
use super::site::Site;
use super::{SwitchKind, World};
use crate::schema::mirror::{TopicAction, TopicState};
use crate::sim::model::{KEPT, OUTPUTS, topic_name};
use crate::sim::workload::mirrored::{Role, Worker, consumer, reader};

/// The group that moves while the topics are copies.
const EARLY_GROUP: u32 = 0;
/// The group that moves with the switch.
const LATE_GROUP: u32 = 1;
const PRODUCERS: [Role; 2] = [Role::Producer; 2];
const ROLES: [Role; 5] = [
    Role::Producer,
    Role::Producer,
    Role::Transactions,
    Role::Consumer(EARLY_GROUP),
    Role::Consumer(LATE_GROUP),
];
const FAULTS_PER_STEP_MAX: u64 = 3;
/// Long enough for the source's clients to get ahead of the copy.
const LAG: Duration = Duration::from_millis(600);

impl World {
    pub(super) async fn run_script(&self, first: SwitchKind) -> Result<(), String> {
        let [a, b] = &self.sites;
        self.start_site(a).await?;
        for (topic, partitions) in [(CONSUMED, 1), (TRIMMED.0, 1), (KEPT, 2), (OUTPUTS, 2)] {
            self.create_topic(a, topic, partitions).await?;
        }
        let mut workers = self.spawn(a, &ROLES);
        self.start_site(b).await?;
        self.allow_faults();
        self.sleep_up_to(3000).await;
        if self.below(2) == 0 {
            self.delete_records(a, a).await?;
        }
        self.create_mirrors(a, b).await?;
        self.copy(a, b, TRIMMED.0 + 1).await?;
        self.until_following(b, EARLY_GROUP).await?;
        let cuts = Box::pin(self.move_clients(a, b, first, &mut workers)).await?;

        if first == SwitchKind::Failover {
            self.faults.set_blocked(&links(&a.hosts, &b.hosts), false);
            self.start_site(a).await?;
        }
        if self.plan.is_varied {
            Box::pin(self.check_verification(a, b, &cuts)).await?;
        }
        self.allow_faults();
        // The command is killed at any point, and must continue when it runs again.
        let lifetime = Duration::from_millis(self.below(2000));
        timeout(lifetime, self.fail_back(a, b)).await.unwrap_or(Ok(()))?;
        self.fail_back(a, b).await?;
        self.faults.source_side.set(1);
        self.check_saved(a).await?;
        if self.plan.has_side_mirror {
            self.select_all_topics(a).await?;
        }
        self.copy(b, a, TRIMMED.0 + 2).await?;
        let second = if self.below(3) == 0 { SwitchKind::Promotion } else { SwitchKind::LaggingPromotion };
        let cuts = Box::pin(self.move_clients(b, a, second, &mut workers)).await?;

        self.faults.budget.set(0);
        self.faults.source_budget.set(0);
        self.finish(&mut workers, |role| !matches!(role, Role::Consumer(_))).await?;
        self.retry("read all records, and end all transactions", async || {
            [EARLY_GROUP, LATE_GROUP]
                .into_iter()
                .try_for_each(|it| self.history.lock().check_all_read(it))?;
            for partition in 0..a.cx.options.partitions {
                let log = reader::read_log(&a.cx, &topic_name(OUTPUTS), partition).await?;
                require(log.open_transaction.is_none(), "a transaction is open")?;
            }
            Ok(())
        })
        .await?;
        drop(workers);
        self.check_records(a, None).await?;
        Box::pin(self.check_verification(b, a, &cuts)).await?;
        self.check_replicas(&cuts).await
    }

    fn allow_faults(&self) {
        self.faults.budget.set(self.below(FAULTS_PER_STEP_MAX + 1));
        if self.plan.is_varied {
            self.faults.source_budget.set(self.below(2));
        }
    }

    /// Changes the source's topics, and waits until the copy has followed.
    async fn copy(&self, source: &Site, copy: &Site, new_topic: u32) -> Result<(), String> {
        self.allow_faults();
        if self.below(2) == 0 {
            self.create_topic(source, new_topic, 1).await?;
            self.add_partition(source).await?;
        }
        self.sleep_up_to(1500).await;
        self.delete_records(source, copy).await?;
        self.until_applied(copy, TopicState::Mirroring).await?;
        if self.plan.is_varied {
            Box::pin(self.check_live_verification(copy)).await?;
        }
        Ok(())
    }

    /// Makes `copy` writable, and replaces the `workers` at the source with new ones there.
    async fn move_clients(
        &self,
        source: &Site,
        copy: &Site,
        kind: SwitchKind,
        workers: &mut Vec<Worker>,
    ) -> Result<Cuts, String> {
        let mut moved = self.spawn(copy, &[Role::Consumer(EARLY_GROUP)]);
        let forwards = self.below(5) > 0;
        if forwards {
            self.send(copy, TopicAction::Forward { enabled: true }).await?;
            self.until_applied(copy, TopicState::Forwarding).await?;
            moved.extend(self.spawn(copy, &PRODUCERS));
        }
        self.allow_faults();
        self.sleep_up_to(2000).await;
        self.finish(workers, |role| role == Role::Consumer(EARLY_GROUP)).await?;
        self.until_progress(&moved).await?;

        if self.plan.has_waves {
            Box::pin(self.move_first_wave(source, copy, workers)).await?;
        }
        self.allow_faults();
        self.leave_source(source, copy, kind, workers).await?;
        let cuts = Box::pin(self.switch_rest(source, copy, kind)).await?;
        self.until_applied(copy, TopicState::Stopped).await?;
        self.check_records(copy, (kind == SwitchKind::Failover).then_some((source, &cuts))).await?;
        if kind != SwitchKind::Failover {
            self.check_commits(copy).await?;
        }
        moved.extend(self.spawn(copy, &[Role::Transactions, Role::Consumer(LATE_GROUP)]));
        if !forwards {
            moved.extend(self.spawn(copy, &PRODUCERS));
        }
        *workers = moved;
        self.until_progress(workers).await?;
        Ok(cuts)
    }

    /// Promotes the compacted topic while the source's clients keep using the others.
    async fn move_first_wave(
        &self,
        source: &Site,
        copy: &Site,
        workers: &mut Vec<Worker>,
    ) -> Result<(), String> {
        self.allow_faults();
        self.finish(workers, |role| role == Role::Producer).await?;
        self.history.lock().left = [(source.name, KEPT)].into();
        workers.extend(self.spawn(source, &PRODUCERS));
        self.promote_topic(copy, KEPT).await
    }

    async fn switch_rest(&self, source: &Site, copy: &Site, kind: SwitchKind) -> Result<Cuts, String> {
        if self.plan.has_waves && kind == SwitchKind::Promotion {
            self.promote_topic(copy, TRIMMED.0).await?;
        }
        let cuts = if self.plan.stalls_high_watermark && kind == SwitchKind::Promotion {
            let stall = self.stall_high_watermark(source).await?;
            let value = stall.value;
            let (cuts, ()) = try_join(self.switch(copy, kind), self.end_stall(source, stall)).await?;
            self.expect_if_kept(source, value).await?;
            cuts
        } else {
            self.switch(copy, kind).await?
        };
        self.history.lock().left.clear();
        Ok(cuts)
    }

    /// Ends the source's `workers`. For a failover, the site stays down and cut off.
    async fn leave_source(
        &self,
        source: &Site,
        copy: &Site,
        kind: SwitchKind,
        workers: &mut Vec<Worker>,
    ) -> Result<(), String> {
        let between = links(&source.hosts, &copy.hosts);
        match kind {
            SwitchKind::Promotion => self.finish(workers, |_| true).await?,
            SwitchKind::LaggingPromotion => {
                slow_down(&between, Some(LAG.as_millis() as u64));
                sleep(LAG).await;
                self.finish(workers, |_| true).await?;
                self.send(copy, TopicAction::Promote { timeout_ms: 5000 }).await?;
                slow_down(&between, None);
            }
            SwitchKind::Failover => {
                // Uneven delays let the response to a forwarded batch overtake its copy.
                slow_down(&between, Some(200));
                sleep(LAG).await;
                self.model.note(format!("fault: site {} is lost", source.name));
                self.faults.set_blocked(&between, true);
                slow_down(&between, None);
                self.sleep_up_to(2000).await;
                for mut machine in source.machines().await {
                    machine.lose_power().await;
                }
                workers.clear();
            }
        }
        Ok(())
    }

    /// Checks that a promotion has copied the last commits of the group that stayed at the source.
    async fn check_commits(&self, site: &Site) -> Result<(), String> {
        let commits = self.history.lock().commits.clone();
        for ((group, slot), acked) in commits.into_iter().filter(|((group, _), _)| *group == LATE_GROUP) {
            let fetch = async || Ok(consumer::committed(&site.cx, group, slot).await?);
            let found = self.retry("fetch a committed offset", fetch).await?;
            if found < acked {
                return Err(format!(
                    "{slot:?}: group {group} committed {acked}, but has {found} at {}",
                    site.name
                ));
            }
        }
        Ok(())
    }

    fn spawn(&self, site: &Site, roles: &[Role]) -> Vec<Worker> {
        let spawn = |role: &Role| {
            Worker::spawn(
                *role,
                site.name,
                &site.cx,
                &self.model,
                &self.history,
                self.rng.borrow_mut().split(),
            )
        };
        roles.iter().map(spawn).collect()
    }

    async fn until_progress(&self, workers: &[Worker]) -> Result<(), String> {
        let before: Vec<_> = workers.iter().map(Worker::successes).collect();
        self.retry("serve all clients", async || {
            let stuck = workers.iter().zip(&before).find(|(it, before)| it.successes() < **before + 2);
            stuck.map_or(Ok(()), |(it, _)| Err(format!("{:?} waits", it.role).into()))
        })
        .await
    }

    /// Lets the selected workers complete what they have begun, and removes them.
    async fn finish(&self, workers: &mut Vec<Worker>, selects: fn(Role) -> bool) -> Result<(), String> {
        let selected: Vec<_> = workers.extract_if(.., |it| selects(it.role)).collect();
        self.retry("finish clients", async || {
            futures_util::future::join_all(selected.iter().map(Worker::finish)).await;
            Ok(())
        })
        .await
    }
}

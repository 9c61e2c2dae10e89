//! The task of the planning broker: it decides when a round is due, collects the loads, and sends the round's steps to the controller.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, timeout_at};

use super::planning::{Facts, Loads, Planner, Settings};
use super::{Balancer, PendingQuery, commit_here};
use crate::admin::rack_loss;
use crate::controller::decide::topic_policy::check_goals;
use crate::env::clock::at_or_never;
use crate::metadata::MetadataImage;
use crate::schema::balance::{
    BalanceCommand, BalanceCommandResult, BalanceMode, BalanceQuery, BalanceStatus, Objective, RoundSteps,
};
use crate::schema::messages::balance::{
    AlterBalanceRequest, BalanceResponse, CollectLoadRequest, CollectLoadResponse,
};
use crate::telemetry::Repeats;
use crate::telemetry::text::counted;
use crate::types::{Ms, NodeId, Offset};

const COLLECT_TIMEOUT: Duration = Duration::from_secs(3);
const CONTROLLER_TIMEOUT_MS: i32 = 5_000;
/// A query gets the last status if that is younger.
const STATUS_AGE_MAX: Duration = Duration::from_secs(2);
/// The pause after a round is at least this long, and this many times as long as its planning took.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_FACTOR: u32 = 4;

/// Runs the rounds whenever this broker is the planning one.
pub(super) async fn run(balancer: Arc<Balancer>, mut queries: mpsc::Receiver<PendingQuery>) {
    let mut images = balancer.images.subscribe();
    loop {
        if images.borrow_and_update().balance_planner() == Some(balancer.node.id) {
            Box::pin(Rounds::new(&balancer).run(&mut images, &mut queries)).await;
            balancer.status.store(None);
        }
        tokio::select! {
            biased;
            _ = images.changed() => {}
            // Dropping a query fails it with a retriable error.
            _ = queries.recv() => {}
        }
    }
}

struct Rounds<'a> {
    balancer: &'a Balancer,
    /// `None` only while a blocking thread plans.
    planner: Option<Planner>,
    began: Instant,
    last: LastRound,
    repeats: Repeats,
}

struct LastRound {
    ended: Instant,
    pause: Duration,
    metadata_offset: Offset,
    settings: Settings,
    /// It has changed something, so more may be left to do.
    had_steps: bool,
}

impl<'a> Rounds<'a> {
    fn new(balancer: &'a Balancer) -> Rounds<'a> {
        let (began, settings) = (Instant::now(), Settings::of(&balancer.node.layers.load()));
        let last =
            LastRound { ended: began, pause: PAUSE_MIN, metadata_offset: -1, settings, had_steps: false };
        Rounds { balancer, planner: Some(Planner::default()), began, last, repeats: Repeats::default() }
    }

    fn now(&self) -> Ms {
        self.began.elapsed().as_millis() as Ms
    }

    /// Returns when another broker plans, or the node stops.
    async fn run(
        mut self,
        images: &mut watch::Receiver<Arc<MetadataImage>>,
        queries: &mut mpsc::Receiver<PendingQuery>,
    ) {
        let mut query: Option<PendingQuery> = None;
        loop {
            let (image, now) = (Arc::clone(&images.borrow_and_update()), self.now());
            let Some(planner) = &mut self.planner else { return };
            if image.balance_planner() != Some(self.balancer.node.id) {
                return;
            }
            planner.note_brokers(&image, now);
            query = query.and_then(|it| self.serve_from_last_round(it));
            let due = self.next_round(&image, query.is_some());
            if due.is_some_and(|due| due <= Instant::now()) {
                self.round(&image, query.take()).await;
                continue;
            }
            // Without further rounds, health and the metrics would show the last status for ever.
            let expiry = Some(self.last.ended + STATUS_AGE_MAX).filter(|at| *at > Instant::now());
            if due.is_none() && expiry.is_none() {
                self.balancer.status.store(None);
            }
            tokio::select! {
                biased;
                _ = images.changed() => {}
                next = queries.recv(), if query.is_none() => query = next,
                () = at_or_never(due.or(expiry)) => {}
            }
        }
    }

    /// Returns the query if it needs a new round.
    fn serve_from_last_round(&self, (query, response): PendingQuery) -> Option<PendingQuery> {
        let is_recent = self.last.ended.elapsed() < STATUS_AGE_MAX && self.last.settings == self.settings();
        match (&query, self.balancer.latest_status()) {
            _ if response.is_closed() => None,
            (BalanceQuery::Status { metadata_offset }, Some(status))
                if is_recent && status.metadata_offset >= *metadata_offset =>
            {
                drop(response.send(BalanceResponse::ok(&*status)));
                None
            }
            _ => Some((query, response)),
        }
    }

    fn settings(&self) -> Settings {
        Settings::of(&self.balancer.node.layers.load())
    }

    fn next_round(&self, image: &MetadataImage, has_query: bool) -> Option<Instant> {
        let (last, settings) = (&self.last, self.settings());
        let has_work = last.had_steps
            || image.balance_moves().next().is_some()
            || image.balance_goals().any(|it| it.cancelled.is_none());
        let is_watching = settings.mode != BalanceMode::Off
            || settings.replace_after_ms.is_some()
            || image.balance_goals().next().is_some();
        let wait_ms = match () {
            () if has_query || settings != last.settings => 0,
            () if has_work && image.offset() != last.metadata_offset => 0,
            () if has_work => settings.tick_ms(),
            () if is_watching => settings.interval_ms,
            () => return None,
        };
        Some(last.ended + last.pause.max(Duration::from_millis(wait_ms.unsigned_abs())))
    }

    async fn round(&mut self, image: &MetadataImage, query: Option<PendingQuery>) {
        let (node, settings) = (&self.balancer.node, self.settings());
        let Some(mut planner) = self.planner.take() else { return };
        let quorum = node.quorum.describe();
        let old_nodes =
            image.nodes_without_balancer(quorum.voters.iter().map(|it| it.id).chain(quorum.leader));
        // A broker of an older release would close the connection.
        let requests =
            if old_nodes.is_empty() { planner.requests(image, self.now()) } else { BTreeMap::new() };
        let responses = join_all(requests.iter().map(|(id, request)| self.collect(*id, request))).await;
        let (image, now, wall_clock) =
            (Arc::clone(&self.balancer.images.borrow()), self.now(), self.balancer.env.clock.now());
        let (began, id, metadata_offset) = (Instant::now(), node.id, image.offset());
        let (planned_with, layers) = (settings.clone(), node.layers.load_full());
        let plan = move || {
            let loads = Loads::new(responses.into_iter().flatten());
            let facts = Facts::new(&image, &loads, planned_with, &old_nodes, now);
            let (steps, status) = planner.round(&facts);
            let status = BalanceStatus { planner: id, measured_at: wall_clock, ..status };
            let preview = |objectives: &[Objective]| {
                check_goals(&image, &layers, objectives).and_then(|()| planner.preview(&facts, objectives))
            };
            if let Some((query, response)) = query {
                drop(response.send(match query {
                    BalanceQuery::Status { .. } => BalanceResponse::ok(&status),
                    BalanceQuery::Preview { objectives } => match preview(&objectives) {
                        Ok(preview) => BalanceResponse::ok(&preview),
                        Err(error) => {
                            BalanceResponse::error(error.code, error.message.as_deref().unwrap_or_default())
                        }
                    },
                }));
            }
            (planner, RoundSteps { planner: id, ..steps }, status)
        };
        let Some((planner, steps, status)) = self.balancer.env.tasks.run_blocking(plan).await else { return };
        let (pause, had_steps) = (PAUSE_MIN.max(began.elapsed() * PAUSE_FACTOR), !steps.is_empty());
        self.planner = Some(planner);
        self.log_status(&status);
        self.balancer.status.store(Some(Arc::new(status)));
        if had_steps {
            self.commit(steps).await;
        }
        self.last = LastRound { ended: Instant::now(), pause, metadata_offset, settings, had_steps };
    }

    async fn collect(
        &self,
        id: NodeId,
        request: &CollectLoadRequest,
    ) -> Option<(NodeId, CollectLoadResponse)> {
        let (node, deadline) = (&self.balancer.node, Instant::now() + COLLECT_TIMEOUT);
        let response = if id == node.id {
            // A single node may be unable to reach its advertised address.
            timeout_at(deadline, self.balancer.collect_load(request))
                .await
                .map_err(|_| "timed out".to_owned())
        } else {
            Box::pin(node.brokers.call(id, "balancer", 0, request, deadline))
                .await
                .map_err(|it| it.to_string())
        };
        let response =
            response.inspect_err(|why| tracing::debug!("Cannot collect the load of broker {id}: {why}"));
        Some((id, response.ok().filter(|it| it.error_code == 0)?))
    }

    /// Waits until this broker's image has the steps, so that the next round does not repeat them.
    async fn commit(&self, steps: RoundSteps) {
        let deadline = Instant::now() + Duration::from_millis(CONTROLLER_TIMEOUT_MS.unsigned_abs().into());
        let finished = steps.finished.clone();
        self.warn_of_rack_loss(&steps);
        let offset = match self.submit(BalanceCommand::Round(steps), deadline).await {
            Ok(result) => result.metadata_offset,
            Err(why) if self.repeats.is_due("commit") => {
                return tracing::warn!("The balancer cannot commit its changes: {why}");
            }
            Err(_) => return,
        };
        let mut images = self.balancer.images.subscribe();
        let Ok(Ok(image)) = timeout_at(deadline, images.wait_for(|it| it.offset() >= offset)).await else {
            return;
        };
        for goal in finished.iter().filter(|it| it.cancelled.is_none()) {
            if image.balance_goal(&goal.objective.key()).is_none() {
                tracing::info!("Finished the goal to {}", goal.objective);
            }
        }
    }

    /// The plan that the operator has confirmed does not show what a later outage or a full disk changes.
    fn warn_of_rack_loss(&self, steps: &RoundSteps) {
        let image = Arc::clone(&self.balancer.images.borrow());
        let moves = steps.started.iter().filter_map(|(it, _)| {
            let topic = image.topics().get_by_id(it.key().0)?;
            Some((format!("{}-{}", topic.name, it.partition), &*it.from, &*it.to))
        });
        if let Some(warning) = rack_loss::warning(moves, |id| image.brokers().get(id)?.rack.as_deref()) {
            tracing::warn!("{warning}");
        }
    }

    async fn submit(
        &self,
        command: BalanceCommand,
        deadline: Instant,
    ) -> Result<BalanceCommandResult, String> {
        let controller = &self.balancer.node.controller;
        let request = AlterBalanceRequest::new(&command, CONTROLLER_TIMEOUT_MS);
        match Box::pin(controller.call_as_node(0, &request, deadline)).await.map_err(|it| it.to_string())? {
            Some(response) => response.result().map_err(|(_, why)| why),
            None => commit_here(controller, command, deadline).await.map_err(|it| it.to_string()),
        }
    }

    /// Logs what has changed since the last status.
    fn log_status(&self, status: &BalanceStatus) {
        let before = self.balancer.latest_status().unwrap_or_default();
        if let Some(why) = status.paused.as_ref().filter(|_| status.paused != before.paused) {
            tracing::info!("Balancing is paused: {why}");
        }
        if before.moves.is_empty() && !status.moves.is_empty() {
            let (partitions, mib) =
                (counted(status.remaining.partitions, "partition"), status.remaining.bytes >> 20);
            tracing::info!("The balancer is moving {partitions}, with {mib} MiB left to copy");
        }
        for it in &status.moves {
            let was_stalled = || {
                before.moves.iter().any(|old| {
                    (&old.topic, old.partition) == (&it.topic, it.partition) && old.stall.is_some()
                })
            };
            if let Some(why) = it.stall.as_ref().filter(|_| !was_stalled()) {
                tracing::warn!("The move of {}-{} has stalled: {why}", it.topic, it.partition);
            }
        }
    }
}

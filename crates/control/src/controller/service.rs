//! The active controller: one queue, one decision after another, one entry in flight.
//!
//! While this node leads the quorum: take all that is queued, decide each command against a working copy of the image, have
//! the records committed as one entry, answer. While one entry is being written the next commands gather, which is what
//! groups them. When a proposal fails, or leadership is lost, the working copy is dropped and every waiting command gets
//! NOT_CONTROLLER; nothing is decided again before a barrier, since what failed may still have been committed.
//!
//! Invariant: after a commit the published image is the working copy.

mod handle;
mod periodic;
mod racks;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use crate::env::Env;
use crate::env::clock::at_or_never;
use crate::metadata::racks::MIN_RACKS;
use crate::metadata::{MetadataDelta, MetadataImage};
use crate::quorum::{Leadership, PROPOSAL_BYTES_MAX, ProposeError, Quorum};
use crate::schema::messages::report_racks::ReportRacksRequest;
use crate::schema::metadata::MetadataRecord;
use crate::types::{BrokerEpoch, ErrorCode, LeaderEpoch, Ms, NodeId, Rng, millis};

pub use self::handle::{ControllerError, ControllerHandle};
use self::periodic::Round;
use super::command::{ApiError, Command, Reply};
use super::decide::access::{AccessFacts, user_groups};
use super::decide::{self, BYTES_PER_COMMAND_MAX, Facts, Rules, elr};
use super::events::{self, ControllerStats};
use super::gone;
use super::liveness::{LEASE_ALONE_MS, Liveness};
use super::outage::Outage;
use super::rack_watch::RackWatch;
use super::stalls::Stalls;
use super::taken::Taken;
use super::{AccessCommand, BoundCommand};

/// Commands that may wait; more are refused at once.
const QUEUE_MAX: usize = 4096;
/// Commands that one entry takes in at most.
const COMMANDS_PER_ENTRY_MAX: usize = 1024;
/// An entry with so many records takes in no other command.
const RECORDS_PER_ENTRY_MAX: usize = 10_000;
/// An entry with so many bytes of records takes in no other command.
const BYTES_PER_ENTRY_MAX: usize = 8 << 20;
// What happens to a broker has no limit of its own, and finds room for hundreds of thousands of partitions.
const _: () = assert!(BYTES_PER_ENTRY_MAX + 2 * BYTES_PER_COMMAND_MAX < PROPOSAL_BYTES_MAX);
/// A broker that is heard as usual is heard within this part of a session: so long a new controller waits for its first word at
/// least.
const FIRST_SESSION: u32 = 3;
/// Round trips that a broker needs to find a new controller, connect, check its identity, and deliver a heartbeat.
const FIRST_ROUND_TRIPS: u32 = 5;
/// How often per session the active controller checks whether it has been stalled.
const TICKS_PER_SESSION: u32 = 8;
/// Brokers that a new controller asks at once whether they are there; the sessions of others end by themselves.
const PROBES_MAX: usize = 256;
/// After a barrier that failed for reasons that pass.
const RETRY_AFTER: Duration = Duration::from_millis(20);

type Answer = oneshot::Sender<Result<Reply, ControllerError>>;

struct Waiting {
    command: Queued,
    answer: Answer,
    queued_at: Instant,
}

impl Waiting {
    fn new(command: Queued, answer: Answer) -> Waiting {
        Waiting { command, answer, queued_at: Instant::now() }
    }
}

enum Queued {
    Cluster(Command),
    /// Its reply has a channel of its own. [`Reply::Done`] confirms the commit.
    Access(AccessCommand),
    /// Like [`Queued::Access`].
    Bound(BoundCommand),
    /// It changes no metadata by itself.
    RackReport(ReportRacksRequest),
}

/// What the controller goes by.
#[derive(Clone, Debug)]
pub struct ControllerConfig {
    /// What decisions go by.
    pub rules: Rules,
    /// True if a broker runs in the same process, under the same id.
    pub has_broker: bool,
    /// For how long a broker may lead on one heartbeat, and is believed in without another.
    pub session_timeout_ms: Ms,
    /// `inter.broker.listener.name`.
    pub inter_broker_listener: String,
    /// For how long a broker is waited for that is heard and may not lead, since it does not learn what was taken from it:
    /// `broker.session.timeout.ms`.
    pub patience_ms: Ms,
    /// The first records of a new cluster, from `bootstrap.checkpoint`: feature levels, credentials.
    pub bootstrap: Vec<MetadataRecord>,
}

/// Starts the controller of a node that takes part in the quorum.
pub fn start(env: &Env, quorum: Quorum, config: ControllerConfig) -> ControllerHandle {
    let (controller, handle) = create(env, quorum, config);
    env.tasks.spawn("controller", controller.run());
    handle
}

fn create(env: &Env, quorum: Quorum, config: ControllerConfig) -> (Controller, ControllerHandle) {
    let (queue, commands) = mpsc::channel(QUEUE_MAX);
    let rests = Arc::new(AtomicBool::new(false));
    let was_probed = Arc::new(AtomicBool::new(false));
    let (tells_end, old_leases_end) = watch::channel(None);
    let stats = Arc::<ControllerStats>::default();
    events::follow(quorum.publisher(), Arc::clone(&stats), Arc::clone(&env.clock));
    let controller = Controller {
        stats: Arc::clone(&stats),
        env: env.clone(),
        outage: Outage::at_start(2 * millis(config.session_timeout_ms)),
        last_active: None,
        handed_over_at: None,
        queue: queue.downgrade(),
        started: Instant::now(),
        rng: env.seeds.rng(),
        taken: Taken::follow(quorum.publisher()),
        leadership: quorum.leadership(),
        quorum,
        config,
        commands,
        rests: Arc::clone(&rests),
        was_probed: Arc::clone(&was_probed),
        old_leases_end: tells_end,
    };
    let all_heard = controller.session_timeout() / FIRST_SESSION;
    (controller, ControllerHandle { queue, rests, was_probed, all_heard, old_leases_end, stats })
}

struct Controller {
    env: Env,
    /// Its own queue, which does not keep it alive.
    queue: mpsc::WeakSender<Waiting>,
    started: Instant,
    rng: Rng,
    taken: Taken,
    outage: Outage,
    /// The epoch in which this controller was last active, its sessions then, and for how long it was active.
    last_active: Option<(LeaderEpoch, Liveness, Duration)>,
    /// When this controller last asked another to look for a silent rack.
    handed_over_at: Option<Instant>,
    quorum: Quorum,
    leadership: watch::Receiver<Leadership>,
    config: ControllerConfig,
    commands: mpsc::Receiver<Waiting>,
    /// See [`ControllerHandle::rest`].
    rests: Arc<AtomicBool>,
    /// See [`ControllerHandle::note_probe`].
    was_probed: Arc<AtomicBool>,
    /// See [`ControllerHandle::old_leases_ended`].
    old_leases_end: watch::Sender<Option<Instant>>,
    stats: Arc<ControllerStats>,
}

/// What holds while this node leads: the image as it will be, and who is alive.
struct Active {
    epoch: LeaderEpoch,
    image: MetadataImage,
    live: Liveness,
    rounds: [Round; 2],
    /// When expired delegation tokens are removed next; `None` if never.
    next_token_sweep: Option<Instant>,
    /// When the grace periods of deleted topics are checked next, if any are kept.
    next_expiry_check: Instant,
    grace_timers: periodic::GraceTimers,
    racks: RackWatch,
    /// When the racks are checked next, if `racks` has anything to check.
    next_rack_check: Instant,
    stalls: Stalls,
    /// When the last command arrived.
    asked_at: Ms,
    /// When this controller last knew for certain that it was the active one.
    certain_at: Instant,
}

impl Active {
    /// Applies a decision's records to the working copy and adds them to the next entry.
    fn stage(
        &mut self,
        records: Vec<MetadataRecord>,
        pending: &mut Vec<MetadataRecord>,
        stats: &ControllerStats,
    ) -> Result<(), ControllerError> {
        if self.live.rests() && !records.is_empty() {
            // Brokers lead on without hearing of it.
            return Err(ControllerError::NotController(None));
        }
        // All of a decision's records or none of them, so that a bug in one leaves the working copy whole.
        let mut after = self.image.clone();
        let mut delta = MetadataDelta::default();
        for record in &records {
            if let Err(e) = after.apply(record, &mut delta) {
                stats.metadata_errors.add(1);
                // The command is left out, because it may hold passwords.
                tracing::error!(
                    ?record,
                    "Cannot apply a metadata record that this controller generated: {e}"
                );
                return Err(ApiError::from(ErrorCode::UnknownServerError).into());
            }
        }
        after.set_position(after.offset() + records.len() as i64, self.epoch);
        self.image = after;
        self.racks.note_records(&records);
        pending.extend(records);
        Ok(())
    }
}

impl Controller {
    async fn run(mut self) {
        let mut said = None;
        loop {
            let leads = {
                let now = self.leadership.borrow_and_update();
                now.is_me.then_some(now.epoch)
            };
            let ended = match leads {
                Some(epoch) => match self.activate(epoch).await {
                    Ok(mut active) => {
                        self.stats.is_active.store(true, Ordering::Release);
                        let since = active.certain_at;
                        let ended = self.lead(&mut active).await;
                        self.stats.is_active.store(false, Ordering::Release);
                        self.note_outage(active.certain_at);
                        self.last_active = Some((epoch, active.live, active.certain_at - since));
                        ended
                    }
                    Err(ProposeError::Stopped(why)) => Err(why),
                    Err(other) => {
                        // One that is cut off tries again for as long as it is.
                        if said.replace(epoch) != Some(epoch) {
                            tracing::info!("Cannot become the active controller in epoch {epoch}: {other}");
                        }
                        tokio::time::sleep(RETRY_AFTER).await;
                        self.note_outage(Instant::now());
                        Ok(())
                    }
                },
                None => self.refuse_until_leading().await,
            };
            if let Err(why) = ended {
                tracing::info!("The controller has stopped: {why}");
                return;
            }
        }
    }

    /// Records that this controller is not active, which is an outage unless another one has been elected.
    fn note_outage(&mut self, since: Instant) {
        let leader = self.leadership.borrow().leader;
        match leader {
            Some(leader) if leader != self.config.rules.node_id => self.outage.end(),
            _ => self.outage.note(since),
        }
    }

    /// Answers every command with NOT_CONTROLLER until leadership changes.
    async fn refuse_until_leading(&mut self) -> Result<(), String> {
        let leader = self.leadership.borrow().leader;
        tokio::select! {
            biased;
            changed = self.leadership.changed() => {
                self.note_outage(Instant::now());
                changed.map_err(|_| "the quorum stopped".to_owned())
            }
            command = self.commands.recv() => match command {
                Some(waiting) => {
                    if matches!(waiting.command, Queued::Cluster(Command::BrokerHeartbeat(_))) {
                        // Brokers only come here when they cannot find the active controller.
                        self.outage.note(Instant::now());
                    }
                    answer(waiting.answer, Err(ControllerError::NotController(leader)));
                    Ok(())
                }
                None => Err("its event queue is closed".to_owned()),
            },
        }
    }

    /// Makes sure that this node leads and has applied all that was committed, and writes the first records of a new
    /// cluster.
    async fn activate(&mut self, epoch: LeaderEpoch) -> Result<Active, ProposeError> {
        let (began, outage) = (Instant::now(), self.outage.length());
        self.quorum.barrier().await?;
        let round_trip = began.elapsed();
        let mut image = MetadataImage::clone(&self.quorum.image());
        let is_new = image.features().iter().next().is_none() && image.brokers().is_empty();
        if is_new && !self.config.bootstrap.is_empty() {
            let mut records = self.config.bootstrap.clone();
            records.extend(elr::first_record(&records, &self.config.rules.layers));
            tracing::info!("Writing {} bootstrap records of a new cluster", records.len());
            self.quorum.propose(epoch, &records).await?;
            image = MetadataImage::clone(&self.quorum.image());
        }
        // Where it is the only voter its last process may have left the brokers alone until then.
        let alone_until = if self.quorum.is_only_voter() { LEASE_ALONE_MS } else { 0 };
        let patience = self.config.patience_ms.max(alone_until);
        let mut live = Liveness::new(self.config.session_timeout_ms, patience);
        live.space = super::disk_space::DiskSpace::unknown(image.brokers().iter().map(|broker| broker.id));
        let until = self.first_sessions_end(epoch, outage, round_trip).max(alone_until);
        for broker in image.brokers().unfenced() {
            live.expect(broker.id, broker.epoch, until, broker.id == self.own_broker());
        }
        if let Some((_, before, lasted)) = self.last_active.take().filter(|(last, ..)| *last == epoch) {
            live.resume_after(&before, lasted.as_millis() as Ms, self.monotonic_ms());
        }
        // Who does not know yet what earlier controllers have decided has what is left of the lease that it got from them.
        live.note_taken(&self.taken.newest(), self.monotonic_ms());
        if self.old_leases_end.borrow().is_none() {
            // In a new cluster there was nobody to give any to.
            let had_brokers = image.brokers().unfenced().any(|broker| broker.id != self.own_broker());
            let lasted = Duration::from_millis(if had_brokers { alone_until.unsigned_abs() } else { 0 });
            self.old_leases_end.send_replace(Some(self.started + lasted));
        }
        self.look_after_brokers(&image);
        tracing::info!("Became the active controller in epoch {epoch} at metadata offset {}", image.offset());
        self.outage.end();
        let tick = (self.session_timeout() / TICKS_PER_SESSION).max(Duration::from_millis(1));
        let stalls = Stalls::new(Arc::clone(&self.env.clock), tick);
        let (asked_at, certain_at) = (self.monotonic_ms(), Instant::now());
        let (rounds, next_token_sweep) = (self.rounds(), self.next_token_sweep());
        let next_expiry_check = Instant::now();
        Ok(Active {
            epoch,
            image,
            live,
            rounds,
            next_token_sweep,
            next_expiry_check,
            grace_timers: periodic::GraceTimers::default(),
            racks: RackWatch::new(asked_at, self.config.rules.layers.number(MIN_RACKS)),
            next_rack_check: next_expiry_check,
            stalls,
            asked_at,
            certain_at,
        })
    }

    /// The broker that runs beside this controller; -1 if none does. One of the same id that was here before has to be given up as
    /// any other.
    fn own_broker(&self) -> NodeId {
        if self.config.has_broker { self.config.rules.node_id } else { -1 }
    }

    fn session_timeout(&self) -> Duration {
        Duration::from_millis(self.config.session_timeout_ms.max(0).unsigned_abs())
    }

    /// Until when a broker is believed in that this controller has not heard yet: until no lease can be left that an earlier
    /// one has given, and for long enough to be heard, which takes longer after a long `outage` and on slow links.
    fn first_sessions_end(&self, epoch: LeaderEpoch, outage: Duration, round_trip: Duration) -> Ms {
        let (session, last_word) = (self.session_timeout(), self.quorum.last_word_before(epoch));
        let shortest = session / FIRST_SESSION;
        let to_reconnect = outage.max(last_word.elapsed()).saturating_sub(shortest).max(shortest);
        let to_be_heard = to_reconnect.saturating_add(round_trip * FIRST_ROUND_TRIPS);
        let until =
            (last_word + session).max(Instant::now() + to_be_heard.min(millis(self.config.patience_ms)));
        until.saturating_duration_since(self.started).as_millis() as Ms + 1
    }

    /// Asks every other broker's listener whether its process is there: whoever ended with the controller before this one
    /// has ended unheard.
    fn look_after_brokers(&self, image: &MetadataImage) {
        let own = self.own_broker();
        for broker in image.brokers().unfenced().filter(|broker| broker.id != own).take(PROBES_MAX) {
            let (id, epoch, queue) = (broker.id, broker.epoch, self.queue.clone());
            let listener = &self.config.inter_broker_listener;
            let Some(gone) = gone::suspect(&self.env.net, image, (id, epoch), listener) else { continue };
            self.env.tasks.spawn("broker probe", async move {
                if gone.await
                    && let Some(queue) = queue.upgrade()
                {
                    tracing::info!("Broker {id} refuses connections; fencing it");
                    let command = Queued::Cluster(Command::FenceBroker { broker: id, epoch });
                    // Where there is no room its session ends all the same.
                    let _ = queue.try_send(Waiting::new(command, oneshot::channel().0));
                }
            });
        }
    }

    fn rounds(&self) -> [Round; 2] {
        let layers = &self.config.rules.layers;
        let number = |key: &str| layers.number(key).max(1).unsigned_abs();
        let balance = Duration::from_secs(number("leader.imbalance.check.interval.seconds"));
        let unclean = Duration::from_millis(number("unclean.leader.election.interval.ms"));
        let balances = layers.boolean("auto.leader.rebalance.enable");
        [
            Round::new(Command::BalanceLeaders, balances.then_some(balance)),
            Round::new(Command::ElectUncleanLeaders, Some(unclean)),
        ]
    }

    fn next_token_sweep(&self) -> Option<Instant> {
        let interval_ms = self.config.rules.layers.number("delegation.token.expiry.check.interval.ms");
        Instant::now().checked_add(millis(interval_ms.max(1)))
    }

    fn monotonic_ms(&self) -> Ms {
        self.started.elapsed().as_millis() as Ms
    }

    /// Serves commands until this node does not lead in this epoch any more, or a proposal fails.
    async fn lead(&mut self, active: &mut Active) -> Result<(), String> {
        if !self.complete_pending_changes(active).await {
            return Ok(());
        }
        loop {
            let next_deadline = active.live.next_deadline();
            let next_check = next_deadline.map(|at| match self.started + millis(at) {
                // The session has outlived its deadline because the quorum is not responding.
                at if at <= Instant::now() => Instant::now() + RETRY_AFTER,
                at => at.min(active.stalls.next_tick()),
            });
            let session_ends = at_or_never(next_check);
            let rounds = active.rounds.iter().filter_map(|round| round.next);
            let next_expiry_check = active.image.has_deleted_topics().then_some(active.next_expiry_check);
            let next_rack_check = active.racks.is_busy(&active.image).then_some(active.next_rack_check);
            let checks = [active.next_token_sweep, next_expiry_check, next_rack_check];
            let next_round = at_or_never(rounds.chain(checks.into_iter().flatten()).min());
            let mut batch: Vec<Waiting> = Vec::new();
            // Everything that had come by this time is in the batch, or was served before.
            let mut heard_by = None;
            tokio::select! {
                biased;
                changed = self.leadership.changed() => {
                    changed.map_err(|_| "the quorum stopped".to_owned())?;
                    let now = self.leadership.borrow_and_update();
                    if !now.is_me || now.epoch != active.epoch {
                        return Ok(());
                    }
                    continue;
                }
                taken = self.commands.recv_many(&mut batch, COMMANDS_PER_ENTRY_MAX) => {
                    if taken == 0 {
                        return Err("its event queue is closed".to_owned());
                    }
                    let now = self.monotonic_ms();
                    heard_by = self.commands.is_empty().then_some(now);
                }
                () = session_ends => heard_by = Some(self.monotonic_ms()),
                () = next_round => {}
            }
            if self.rests.load(Ordering::Acquire) {
                active.live.rest();
            }
            if !self.excuse_brokers(active, !batch.is_empty()) {
                batch
                    .into_iter()
                    .for_each(|waiting| answer(waiting.answer, Err(ControllerError::NotController(None))));
                return Ok(());
            }
            // Where somebody always waits the timers would never have their turn, so it is looked each time what is due.
            let done = (batch.is_empty() || self.serve(active, batch).await)
                && self.end_sessions(active, heard_by).await
                && self.check_racks(active).await
                && self.hold_rounds(active).await
                && self.sweep_tokens(active).await
                && self.expire_deleted_topics(active).await;
            if !done {
                return Ok(());
            }
        }
    }

    /// Keeps the time in which this controller was stalled or cut off from counting against brokers. False after a suspend of the machine,
    /// when the quorum has to confirm this controller again.
    fn excuse_brokers(&self, active: &mut Active, has_commands: bool) -> bool {
        let (stall, now) = (active.stalls.check(), self.monotonic_ms());
        if !stall.length.is_zero() {
            active.live.excuse_stall(stall.length.as_millis() as Ms, now);
        }
        if self.was_probed.swap(false, Ordering::AcqRel) {
            active.live.note_probe(now);
        }
        active.live.excuse_silence(now - active.asked_at, now);
        if has_commands {
            active.asked_at = now;
        }
        !stall.was_suspended
    }

    /// The brokers whose sessions had expired at `at`. A controller that has lost its quorum finds none, because the partition that silenced
    /// them may be its own, and records that it appends now could be committed when the partition heals.
    fn expired(&self, active: &Active, at: Ms) -> Vec<(NodeId, BrokerEpoch)> {
        if active.live.next_deadline().is_none_or(|deadline| at < deadline) {
            return Vec::new();
        }
        let horizon = self.session_timeout() + millis(self.config.patience_ms);
        let unconfirmed = horizon.saturating_sub(self.quorum.word_holds(horizon));
        let confirmed_at = self.monotonic_ms() - unconfirmed.as_millis() as Ms;
        active.live.expired(at.min(confirmed_at + self.config.session_timeout_ms / 2))
    }

    /// Fences brokers that were silent for a session, or did not learn for too long what was taken from them, at a time by
    /// which everything that had come was served. False as [`Controller::serve`].
    async fn end_sessions(&mut self, active: &mut Active, heard_by: Option<Ms>) -> bool {
        let mut expired = heard_by.map(|at| self.expired(active, at)).unwrap_or_default();
        self.await_silent_racks(active, &mut expired);
        if expired.is_empty() {
            return true;
        }
        let (mut batch, sessions) = (Vec::with_capacity(expired.len()), active.live.clone());
        for (broker, epoch) in expired {
            tracing::info!(
                "Fencing broker {broker} (epoch {epoch}): its session expired, or its metadata is too far behind"
            );
            active.live.forget(broker);
            let command = Queued::Cluster(Command::FenceBroker { broker, epoch });
            batch.push(Waiting::new(command, oneshot::channel().0));
        }
        let is_served = self.serve(active, batch).await;
        if !is_served {
            // A broker without a session would get a new one when this controller resumes.
            active.live = sessions;
        }
        is_served
    }

    /// Decides commands and has what comes of it committed, in as few entries as their size allows. False if a proposal
    /// failed, after which nothing is known.
    async fn serve(&mut self, active: &mut Active, batch: Vec<Waiting>) -> bool {
        let mut pending: Vec<MetadataRecord> = Vec::new();
        let mut answers: Vec<(Answer, Result<Reply, ControllerError>)> = Vec::new();
        let mut bytes = 0;
        let mut commands = batch.into_iter();
        active.live.voters = self.quorum.voter_ids();
        while let Some(Waiting { command, answer: waiting, queued_at }) = commands.next() {
            let (before, started) = (pending.len(), Instant::now());
            let result = match command {
                Queued::Cluster(command) => self.decide_one(active, &command, &mut pending),
                Queued::Access(command) => self.decide_access(active, command, &mut pending),
                Queued::Bound(command) => self.decide_bound(active, command, &mut pending),
                Queued::RackReport(report) => {
                    active.racks.note_report(&active.image, report, self.monotonic_ms());
                    Ok(Reply::Done)
                }
            };
            self.stats.queue_time.lock().record(started - queued_at);
            self.stats.processing_time.lock().record(started.elapsed());
            answers.push((waiting, result));
            bytes += decide::encoded_size(&pending[before..]);
            if pending.len() < RECORDS_PER_ENTRY_MAX && bytes < BYTES_PER_ENTRY_MAX {
                continue;
            }
            bytes = 0;
            if !self.commit(active, &mut pending, &mut answers).await {
                for waiting in commands {
                    answer(waiting.answer, Err(ControllerError::NotController(None)));
                }
                return false;
            }
        }
        self.commit(active, &mut pending, &mut answers).await
    }

    /// Decides one command and applies its records to the working copy.
    fn decide_one(
        &mut self,
        active: &mut Active,
        command: &Command,
        pending: &mut Vec<MetadataRecord>,
    ) -> Result<Reply, ControllerError> {
        let moves_leaders = matches!(
            command,
            Command::ElectLeaders { .. }
                | Command::BalanceLeaders
                | Command::AlterPartitionReassignments { .. }
        );
        if moves_leaders && active.live.is_cut_off(self.monotonic_ms()) {
            // The successor would not learn of the change, and the replaced leader would stop serving all that it shares with this node.
            return Err(ControllerError::NotController(None));
        }
        let facts = facts(active, &self.config.rules, self.monotonic_ms());
        let decision = decide::decide_at(&facts, command, self.env.clock.now(), &mut self.rng)?;
        active.stage(decision.records, pending, &self.stats)?;
        let (now, own) = (self.monotonic_ms(), self.own_broker());
        active.live.note(command, &decision.reply, &active.image, now, own);
        active.live.space.note(command, &decision.reply, now);
        Ok(decision.reply)
    }

    /// [`Controller::decide_one`] for deleted topics and mirrors.
    fn decide_bound(
        &mut self,
        active: &mut Active,
        command: BoundCommand,
        pending: &mut Vec<MetadataRecord>,
    ) -> Result<Reply, ControllerError> {
        let facts = facts(active, &self.config.rules, self.monotonic_ms());
        let records = command.decide(&facts, self.env.clock.now(), &mut self.rng)?;
        active.stage(records, pending, &self.stats)?;
        Ok(Reply::Done)
    }

    /// [`Controller::decide_one`] for an access command.
    fn decide_access(
        &mut self,
        active: &mut Active,
        command: AccessCommand,
        pending: &mut Vec<MetadataRecord>,
    ) -> Result<Reply, ControllerError> {
        let mut entropy = [0; 16];
        if let Err(e) = self.env.seeds.fill_secret(&mut entropy) {
            tracing::error!("Failed to generate a random id: {e}");
            return Err(ApiError::from(ErrorCode::UnknownServerError).into());
        }
        let groups_unsupported = user_groups::unsupported(&facts(active, &self.config.rules, self.monotonic_ms()));
        let records = command.decide(&mut AccessFacts {
            image: &active.image,
            layers: &self.config.rules.layers,
            now_ms: self.env.clock.now(),
            rng: &mut self.rng,
            entropy,
            groups_unsupported,
        })?;
        let records = user_groups::with_level(&active.image, records);
        active.stage(records, pending, &self.stats)?;
        Ok(Reply::Done)
    }

    /// Has the pending records committed and answers. False if that failed.
    async fn commit(
        &mut self,
        active: &mut Active,
        pending: &mut Vec<MetadataRecord>,
        answers: &mut Vec<(Answer, Result<Reply, ControllerError>)>,
    ) -> bool {
        let records = std::mem::take(pending);
        let failed = if records.is_empty() {
            // Nothing is written, so nothing else shows whether another has been elected.
            (!self.quorum.leads_for_certain()).then_some(ProposeError::NotLeader(None))
        } else {
            let started = Instant::now();
            let proposed = self.quorum.propose(active.epoch, &records).await;
            self.stats.commit_time.lock().record(started.elapsed());
            match proposed {
                Ok(offset) if offset == active.image.offset() => {
                    self.check_working_copy(active);
                    None
                }
                Ok(offset) => {
                    // Something else was written between: a change of the voters. The records are committed, but offsets
                    // that were promised (epochs of brokers) are not those of the log.
                    tracing::debug!(
                        "Records were committed at offset {offset} instead of {}",
                        active.image.offset()
                    );
                    active.image = MetadataImage::clone(&self.quorum.image());
                    None
                }
                Err(e) => Some(e),
            }
        };
        if failed.is_none() && !records.is_empty() {
            // Nobody could know it before, however long it took to be written.
            let lease_ends = self.monotonic_ms() + self.config.session_timeout_ms;
            active.live.note_taken(&self.taken.newest(), lease_ends);
        }
        let leader = match &failed {
            Some(ProposeError::NotLeader(leader)) => *leader,
            _ => None,
        };
        let lease_max = Duration::from_millis(active.live.lease_ms_max().max(0).unsigned_abs());
        for (waiting, result) in answers.drain(..) {
            let mut result =
                if failed.is_some() { Err(ControllerError::NotController(leader)) } else { result };
            if let Ok(Reply::BrokerHeartbeat { lease_ms, .. }) = &mut result {
                // No longer than nobody else can be elected who would wait for less.
                *lease_ms = (*lease_ms).min(self.quorum.word_holds(lease_max).as_millis() as Ms);
            }
            answer(waiting, result);
        }
        match failed {
            None => {
                active.certain_at = Instant::now();
                true
            }
            Some(why) => {
                tracing::info!("No longer the active controller of epoch {}: {why}", active.epoch);
                false
            }
        }
    }

    /// Takes the published image for the working copy, after making sure that they are the same as far as is cheap to see.
    fn check_working_copy(&self, active: &mut Active) {
        let published = self.quorum.image();
        let counts = |image: &MetadataImage| {
            (image.topics().len(), image.topics().partition_count(), image.brokers().len())
        };
        assert!(published.offset() >= active.image.offset(), "what was committed must have been applied");
        // A change of the voters may lie behind what was decided already, or what another controller has written since:
        // this one is about to hear of it.
        if published.offset() == active.image.offset() {
            assert_eq!(
                counts(&published),
                counts(&active.image),
                "what was decided on and what was applied must be the same image"
            );
        }
        active.image = MetadataImage::clone(&published);
    }
}


/// The state on which the next command is decided.
fn facts<'a>(active: &'a Active, rules: &'a Rules, monotonic_ms: Ms) -> Facts<'a> {
    let (image, live) = (&active.image, &active.live);
    Facts { image, live, monotonic_ms, next_offset: image.offset() + 1, rules }
}

/// Answers, if anybody still waits.
fn answer(waiting: Answer, result: Result<Reply, ControllerError>) {
    if waiting.send(result).is_err() {
        tracing::trace!("Dropping a reply that no request waits for");
    }
}

#[cfg(test)]
#[path = "service_test.rs"]
mod tests;

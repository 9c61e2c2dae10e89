//! A work queue with back-off, dead letters and replays, while brokers and its dead-letter topic fail.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;

use futures_util::future::join_all;
use kafka_protocol::messages::GroupId;
use kafka_protocol::protocol::StrBytes;
use tokio::time::{Instant, sleep};

use super::client::Client;
use super::node::{PORT, host_name};
use super::scenario::{BROKERS, Scenario, connect_admin, ms, name, produce, with_properties};
use crate::admin::configs::{self, ConfigChange, ConfigKind, ConfigOperation};
use crate::admin::redeliver::{self, Redelivery, SharePartition};
use crate::admin::{AdminClient, AdminError, Target};
use crate::replica::{Isolation, Read};
use crate::schema::api::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use crate::schema::api::share_fetch_request::{AcknowledgementBatch, FetchPartition, FetchTopic};
use crate::schema::api::{AlterShareGroupOffsetsRequest, FindCoordinatorRequest, ShareFetchRequest};
use crate::share_partition::state::AckType;
use crate::storage::WaitsFor;
use crate::types::{ErrorCode, NodeId, Offset, Rng};
use crate::wire::batch::batches;
use crate::wire::records::Records;

const RECORDS: Offset = 150;
const BACKOFF_MS: u64 = 400;
const FAULTS_MS: u64 = 45_000;
const GROUP: StrBytes = StrBytes::from_static_str("g");
const QUEUE: SharePartition<'static> = SharePartition { group: "g", topic: "t", partition: 0 };
const ENABLED: &str = "errors.deadletterqueue.group.enable";
const PROPERTIES: &[&str] = &[
    "offsets.topic.num.partitions=1",
    "share.coordinator.state.topic.num.partitions=1",
    "group.share.min.record.lock.duration.ms=1000",
    "group.share.record.lock.duration.ms=2000",
    "group.share.delivery.count.limit=3",
];

/// What the clients know of one record since it was last replayed.
#[derive(Clone, Copy, Debug, Default)]
struct Job {
    /// An acceptance has been sent, and not rejected.
    may_be_accepted: bool,
    accepted_at: Option<Instant>,
    /// The delivery whose release was confirmed, and when that was sent.
    released: Option<(i16, Instant)>,
    /// The number of letters in the dead-letter topic when the record was replayed.
    replayed_after: Option<usize>,
}

/// What the runs have exercised.
#[derive(Debug, Default)]
struct Coverage {
    backoffs: u64,
    /// The rejections that were confirmed while the dead-letter topic was unavailable.
    waiting_letters: u64,
    replays: u64,
    /// The changes of the queue's leader epoch.
    failovers: u64,
}

struct Run<'a> {
    cluster: &'a Scenario,
    seed: u64,
    jobs: RefCell<BTreeMap<Offset, Job>>,
    /// The only replica of the dead-letter topic.
    letter_broker: NodeId,
    is_letter_topic_disabled: Cell<bool>,
    coverage: &'a RefCell<Coverage>,
    is_calm: Cell<bool>,
    is_done: Cell<bool>,
}

async fn set(
    admin: &AdminClient,
    kind: ConfigKind,
    name: &str,
    settings: &[(&str, &str)],
) -> Result<(), AdminError> {
    let change = |(key, value): &(&str, &str)| ConfigChange {
        key: (*key).to_owned(),
        operation: ConfigOperation::Set,
        value: Some((*value).to_owned()),
    };
    configs::alter(admin, kind, name, &settings.iter().map(change).collect::<Vec<_>>(), false).await
}

impl<'a> Run<'a> {
    fn new(
        cluster: &'a Scenario,
        seed: u64,
        letter_broker: NodeId,
        coverage: &'a RefCell<Coverage>,
    ) -> Run<'a> {
        let (jobs, is_letter_topic_disabled, is_calm, is_done) = Default::default();
        Run { cluster, seed, jobs, letter_broker, is_letter_topic_disabled, coverage, is_calm, is_done }
    }

    async fn prepare(&self) {
        let (cluster, admin) = (self.cluster, self.cluster.admin(1).await);
        cluster.create_topic("t", &BROKERS).await;
        cluster.create_topic("dlq.g", &[self.letter_broker]).await;
        set(&admin, ConfigKind::Topic, "dlq.g", &[(ENABLED, "true")]).await.unwrap();
        let settings = [
            ("errors.deadletterqueue.topic.name", "dlq.g"),
            ("errors.deadletterqueue.copy.record.enable", "true"),
            ("share.release.backoff.mode", "exponential"),
            ("share.release.backoff.ms", &BACKOFF_MS.to_string()),
        ];
        set(&admin, ConfigKind::Group, "g", &settings).await.unwrap();
        sleep(ms(10_000)).await;
        let mut client = cluster.client(1).await;
        for offset in 0..RECORDS {
            assert_eq!(produce(&mut client, "t", -1).await, Ok(offset));
        }
        while !self.reset_offsets(&admin, 0).await {
            sleep(ms(100)).await;
        }
    }

    /// Returns whether it has succeeded.
    async fn reset_offsets(&self, admin: &AdminClient, start_offset: Offset) -> bool {
        let find = FindCoordinatorRequest::default().with_key(GROUP);
        let coordinator = admin.call(Target::Any, 2..=2, &find).await.unwrap().node_id.0;
        let partition = AlterShareGroupOffsetsRequestPartition::default().with_start_offset(start_offset);
        let topic = AlterShareGroupOffsetsRequestTopic::default()
            .with_topic_name(name("t"))
            .with_partitions(vec![partition]);
        let request =
            AlterShareGroupOffsetsRequest::default().with_group_id(GroupId(GROUP)).with_topics(vec![topic]);
        let response = admin.call(Target::Broker(coordinator), 0..=0, &request).await;
        response.is_ok_and(|it| it.error_code == 0 && it.responses[0].partitions[0].error_code == 0)
    }

    /// The origin of each letter, in order. `None` while the topic is unavailable.
    fn letters(&self) -> Option<Vec<Offset>> {
        let replicas =
            self.cluster.is_running(self.letter_broker).then(|| self.cluster.replicas(self.letter_broker))?;
        let (partition, mut origins) = (replicas.partition("dlq.g", 0).ok()?, Vec::new());
        loop {
            let read = partition.read(&Read {
                offset: origins.len() as Offset,
                bytes_max: 1 << 20,
                whole_batch: true,
                isolation: Isolation::ReadUncommitted,
                current_leader_epoch: -1,
                last_fetched_epoch: -1,
                waiter: None,
                follower: None,
                from_any_replica: false,
                news: None,
                reader: None,
                waits_for: WaitsFor::Disk,
                rack: None,
            });
            if read.error.is_err() || read.high_watermark == origins.len() as Offset {
                return (!read.error.is_err()).then_some(origins);
            }
            let bytes = read.records?.read().unwrap();
            for batch in batches(&bytes).map_while(Result::ok) {
                for record in Records::of(&batch).unwrap().map(Result::unwrap) {
                    assert_eq!(record.value, Some(&b"value"[..]), "seed {}", self.seed);
                    let (_, origin) = { record.headers }.find(|it| it.0 == b"__dlq.errors.offset").unwrap();
                    origins.push(String::from_utf8_lossy(origin.unwrap()).parse().unwrap());
                }
            }
        }
    }

    /// The partition's leader, as any running broker knows it.
    fn leader(&self, rng: &mut Rng) -> Option<(NodeId, uuid::Uuid)> {
        let id = BROKERS[rng.below(3) as usize];
        let image = self.cluster.is_running(id).then(|| self.cluster.image(id))?;
        Some((image.topics().partition("t", 0)?.leader, image.topics().get("t")?.id.0))
    }

    async fn work(&self, mut rng: Rng) {
        while !self.is_done.get() {
            // A failure ends the session, and the next one has another member.
            let _ = self.session(&mut rng).await;
            sleep(ms(200)).await;
        }
    }

    async fn session(&self, rng: &mut Rng) -> io::Result<()> {
        let Some((leader, topic_id)) = self.leader(rng).filter(|it| it.0 >= 0) else { return Ok(()) };
        let mut client = Client::connect_to(&self.cluster.clients, &host_name(leader), PORT).await?;
        let member = StrBytes::from_string(rng.next_u64().to_string());
        let mut verdicts: Vec<(Offset, i16, AckType)> = Vec::new();
        for epoch in (0..).take_while(|_| !self.is_done.get()) {
            let batches = verdicts.iter().map(|&(offset, _, kind)| AcknowledgementBatch {
                first_offset: offset,
                last_offset: offset,
                acknowledge_types: vec![kind as i8],
            });
            let partition =
                FetchPartition { acknowledgement_batches: batches.collect(), ..FetchPartition::default() };
            let request = ShareFetchRequest {
                group_id: Some(GroupId(GROUP)),
                member_id: Some(member.clone()),
                share_session_epoch: epoch,
                max_wait_ms: 200,
                min_bytes: 1,
                max_records: 2,
                batch_size: 2,
                topics: vec![FetchTopic { topic_id, partitions: vec![partition] }],
                ..ShareFetchRequest::default()
            };
            let sent = Instant::now();
            let response = client.call(1, &request).await;
            let result = response.as_ref().ok().and_then(|it| it.responses.first()?.partitions.first());
            self.see_verdicts(
                &std::mem::take(&mut verdicts),
                sent,
                result.map(|it| it.acknowledge_error_code),
            );
            for range in result.iter().flat_map(|it| &it.acquired_records) {
                for offset in range.first_offset..=range.last_offset {
                    self.see_delivery(offset, range.delivery_count, sent);
                    let kind = match rng.below(if self.is_calm.get() { 1 } else { 20 }) {
                        0..9 => AckType::Accept,
                        9..15 => AckType::Release,
                        15..18 => AckType::Reject,
                        // The lock expires.
                        _ => continue,
                    };
                    verdicts.push((offset, range.delivery_count, kind));
                }
            }
            if result.is_some_and(|it| it.error_code != 0) || response?.error_code != 0 {
                break;
            }
            sleep(ms(rng.below(900))).await;
        }
        Ok(())
    }

    /// `error_code` is `None` if the response was lost.
    fn see_verdicts(&self, verdicts: &[(Offset, i16, AckType)], sent: Instant, error_code: Option<i16>) {
        let is_rejected = error_code == Some(ErrorCode::InvalidRecordState.code());
        for &(offset, count, kind) in verdicts {
            let mut jobs = self.jobs.borrow_mut();
            let job = jobs.entry(offset).or_default();
            job.may_be_accepted |= kind == AckType::Accept && !is_rejected;
            match kind {
                AckType::Accept if error_code == Some(0) => job.accepted_at = Some(Instant::now()),
                AckType::Release if error_code == Some(0) => job.released = Some((count, sent)),
                AckType::Reject if error_code == Some(0) => {
                    let waits =
                        self.is_letter_topic_disabled.get() || !self.cluster.is_running(self.letter_broker);
                    self.coverage.borrow_mut().waiting_letters += u64::from(waits);
                }
                _ => {}
            }
        }
    }

    fn see_delivery(&self, offset: Offset, count: i16, requested: Instant) {
        let (job, seed) = (self.jobs.borrow().get(&offset).copied().unwrap_or_default(), self.seed);
        assert!(
            job.accepted_at.is_none_or(|at| at > requested),
            "seed {seed}: {offset} comes after it was accepted"
        );
        if let Some((previous, released)) = job.released.filter(|it| it.0 + 1 == count) {
            let wait = ms((BACKOFF_MS << (previous - 1)) - 2);
            assert!(released.elapsed() >= wait, "seed {seed}: {offset} comes after {:?}", released.elapsed());
            self.coverage.borrow_mut().backoffs += 1;
        }
    }

    /// Replays records once each, as a command that is interrupted and run again does.
    async fn replay(&self, mut rng: Rng) {
        let admin = connect_admin(self.cluster.clients.clone(), &BROKERS).await;
        while !self.is_calm.get() {
            sleep(ms(rng.below(3000))).await;
            let Ok(token) = redeliver::token(&admin, QUEUE).await else { continue };
            let Some(letters) = self.letters() else { continue };
            let is_new =
                |at: &Offset| self.jobs.borrow().get(at).is_none_or(|it| it.replayed_after.is_none());
            let mut offsets: Vec<Offset> = letters.iter().copied().filter(is_new).take(3).collect();
            offsets.sort_unstable();
            offsets.dedup();
            if offsets.is_empty() {
                continue;
            }
            for offset in &offsets {
                let mut jobs = self.jobs.borrow_mut();
                let job = jobs.entry(*offset).or_default();
                assert!(
                    job.accepted_at.is_none(),
                    "seed {}: {offset} is accepted and has a letter",
                    self.seed
                );
                *job = Job { replayed_after: Some(letters.len()), ..Job::default() };
            }
            loop {
                match redeliver::redeliver(&admin, QUEUE, token, &offsets).await {
                    Ok(Redelivery::Queued) if rng.chance(2) => {}
                    Ok(Redelivery::Queued | Redelivery::TokenUsed) => break,
                    Ok(Redelivery::Rejected { .. }) | Err(_) => sleep(ms(500)).await,
                }
            }
            self.coverage.borrow_mut().replays += offsets.len() as u64;
        }
    }

    async fn inject_faults(&self, mut rng: Rng) {
        let (cluster, began) = (self.cluster, Instant::now());
        let admin = connect_admin(cluster.clients.clone(), &BROKERS).await;
        while began.elapsed() < ms(FAULTS_MS) {
            sleep(ms(1000 + rng.below(5000))).await;
            let [id, other] = [(); 2].map(|()| BROKERS[rng.below(3) as usize]);
            let duration = ms(rng.below(8000));
            match rng.below(6) {
                0 => cluster.kill(id).await,
                1 => cluster.lose_power(id).await,
                2 => cluster.stop(id).await,
                3 => cluster.hosts[&id].net.reset_between(&cluster.hosts[&other].net),
                4 => {
                    // Shorter than a lease, so that no deposed leader serves.
                    cluster.cut(id, &BROKERS.into_iter().filter(|it| *it != id).collect::<Vec<_>>());
                    sleep(ms(600)).await;
                    cluster.heal();
                }
                _ => {
                    let disabled = set(&admin, ConfigKind::Topic, "dlq.g", &[(ENABLED, "false")]).await;
                    self.is_letter_topic_disabled.set(disabled.is_ok());
                    sleep(duration * 3).await;
                    self.is_letter_topic_disabled.set(false);
                    while set(&admin, ConfigKind::Topic, "dlq.g", &[(ENABLED, "true")]).await.is_err() {
                        sleep(ms(200)).await;
                    }
                }
            }
            if !cluster.is_running(id) {
                sleep(duration).await;
                cluster.start(id).await;
            }
        }
        self.is_calm.set(true);
    }

    /// The planted bug: the leader discards the records whose letters wait, because the group loses its dead-letter topic.
    async fn drop_waiting_letters(&self) {
        let admin = self.cluster.admin(1).await;
        set(&admin, ConfigKind::Topic, "dlq.g", &[(ENABLED, "false")]).await.unwrap();
        self.is_letter_topic_disabled.set(true);
        while self.coverage.borrow().waiting_letters < 3 {
            sleep(ms(100)).await;
        }
        set(&admin, ConfigKind::Group, "g", &[("errors.deadletterqueue.topic.name", "")]).await.unwrap();
        self.is_calm.set(true);
    }

    /// The records that are neither accepted nor dead letters.
    fn unfinished(&self) -> Vec<(Offset, Job)> {
        let (letters, jobs) = (self.letters().unwrap_or_default(), self.jobs.borrow());
        let all = (0..RECORDS).map(|offset| (offset, jobs.get(&offset).copied().unwrap_or_default()));
        let is_dead =
            |offset, job: &Job| letters.iter().skip(job.replayed_after.unwrap_or(0)).any(|it| *it == offset);
        all.filter(|(offset, job)| !job.may_be_accepted && !is_dead(*offset, job)).collect()
    }
}

fn run(seed: u64, drops_letters: bool, coverage: &RefCell<Coverage>) {
    with_properties(&BROKERS, PROPERTIES, async |cluster| {
        let mut rng = Rng::new(seed);
        let run = Run::new(cluster, seed, BROKERS[rng.below(3) as usize], coverage);
        Box::pin(run.prepare()).await;
        let workers = join_all([(); 3].map(|()| run.work(rng.split())));
        let rest = async {
            if drops_letters {
                run.drop_waiting_letters().await;
            } else {
                tokio::join!(run.replay(rng.split()), run.inject_faults(rng.split()));
            }
            let calm_since = Instant::now();
            while !run.unfinished().is_empty() {
                assert!(
                    calm_since.elapsed() < ms(120_000),
                    "seed {seed}: neither accepted nor dead letters: {:?}",
                    run.unfinished()
                );
                sleep(ms(500)).await;
            }
            // A record that comes back after its acceptance would come now.
            sleep(ms(6000)).await;
            run.is_done.set(true);
        };
        Box::pin(async { tokio::join!(workers, rest) }).await;
        let admin = cluster.admin(1).await;
        let token = redeliver::token(&admin, QUEUE).await.unwrap();
        assert!(run.reset_offsets(&admin, 7).await, "seed {seed}: a reset works after redeliveries");
        assert!(redeliver::token(&admin, QUEUE).await.unwrap() > token, "seed {seed}");
        let leader_epoch = cluster.image(1).topics().partition("t", 0).unwrap().leader_epoch;
        coverage.borrow_mut().failovers += leader_epoch as u64;
    });
}

#[test]
fn every_record_ends_as_accepted_or_as_a_dead_letter() {
    let seeds = std::env::var("OTTLA_QUEUE_SEEDS").map_or(4, |it| it.parse().unwrap());
    let coverage = RefCell::default();
    (0..seeds).for_each(|seed| run(crate::run_seed() + seed, false, &coverage));
    let coverage = coverage.into_inner();
    println!("{seeds} seeds: {coverage:?}");
    assert!(coverage.replays >= seeds && coverage.backoffs >= seeds, "{coverage:?}");
    // A few seeds may draw no fault that hits the leader or the dead-letter topic.
    assert!(coverage.waiting_letters.min(coverage.failovers) >= seeds / 10, "{coverage:?}");
}

#[test]
#[should_panic(expected = "neither accepted nor dead letters")]
fn a_dropped_dead_letter_is_noticed() {
    run(0, true, &RefCell::default());
}

#[test]
fn a_retry_does_not_take_a_token_that_was_used_otherwise_for_its_own_success() {
    with_properties(&BROKERS, PROPERTIES, async |cluster| {
        let coverage = RefCell::default();
        let run = Run::new(cluster, 0, BROKERS[0], &coverage);
        Box::pin(run.prepare()).await;
        let admin = connect_admin(cluster.clients.clone(), &BROKERS).await;
        let token = redeliver::token(&admin, QUEUE).await.unwrap();
        let empty = redeliver::redeliver(&admin, QUEUE, token, &[]).await;
        assert!(
            matches!(&empty, Err(AdminError::Kafka(it)) if it.code == ErrorCode::InvalidRequest),
            "{empty:?}"
        );
        assert!(run.reset_offsets(&admin, 7).await);
        // The first attempt goes to the dead leader.
        let leader = cluster.image(1).topics().partition("t", 0).unwrap().leader;
        cluster.lose_power(leader).await;
        assert_eq!(redeliver::redeliver(&admin, QUEUE, token, &[3]).await.unwrap(), Redelivery::TokenUsed);
        cluster.start(leader).await;
    });
}

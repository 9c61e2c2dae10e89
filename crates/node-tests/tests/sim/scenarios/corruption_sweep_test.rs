//! All nodes crash or shut down, and then one region of a journal or an active segment is corrupted, zeroed, cut or removed.
//!
//! A seed chooses the records and a part of the cases. `OTTLA_SWEEP_SEED=N` runs all cases with that seed.

use std::io::IoSlice;
use std::path::PathBuf;

use futures_util::future::join_all;
use tokio::time::{Instant, sleep, timeout};

use super::disk::SimDisk;
use super::scenario::{Scenario, ms, name, outcome, with_brokers};
use crate::env::Disk as _;
use crate::env::disk::{OpenMode, read_file};
use crate::schema::api::fetch_request::{FetchPartition, FetchTopic};
use crate::schema::api::produce_request::{PartitionProduceData, TopicProduceData};
use crate::schema::api::{FetchRequest, ProduceRequest};
use crate::types::{NodeId, Offset, Rng, Threshold};
use crate::wire::batch::{HEADER_BYTES, batches};
use crate::wire::records::BatchBuilder;
use ottla_core::health::{Code, Severity};

/// The consecutive large records begin a tail.
const VALUE_BYTES: [usize; 13] =
    [10, 10, 300, 5000, 10, 50_000, 50_000, 50_000, 50_000, 50_000, 1 << 20, 1000, 10];
const REGIONS: u64 = 6;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Crash {
    Kill,
    PowerLoss,
    /// The logs are not opened at the next start. There is no journal then.
    Shutdown,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Fault {
    Flipped,
    Zeroed,
    Cut,
    Absent,
}

#[derive(Clone, Copy, Debug)]
struct Case {
    seed: u64,
    crash: Crash,
    file: &'static str,
    fault: Fault,
    /// The first one is the file's beginning, the last one its newest record, and the others lie between.
    region: u64,
}

/// One of `stride` cases, or all of them with `OTTLA_SWEEP_SEED`.
fn cases(stride: usize) -> Vec<Case> {
    let seed = std::env::var("OTTLA_SWEEP_SEED").ok().map(|seed| seed.parse::<u64>().unwrap());
    let (run_seed, mut cases) = (crate::run_seed(), Vec::new());
    for crash in [Crash::Kill, Crash::PowerLoss, Crash::Shutdown] {
        let files = ["journal.0", "t-0/00000000000000000000.log"];
        for &file in &files[usize::from(crash == Crash::Shutdown)..] {
            for fault in [Fault::Flipped, Fault::Zeroed, Fault::Cut, Fault::Absent] {
                for region in 0..if fault == Fault::Absent { 1 } else { REGIONS } {
                    let seed = seed.unwrap_or(run_seed) * 1000 + cases.len() as u64;
                    cases.push(Case { seed, crash, file, fault, region });
                }
            }
        }
    }
    let stride = if seed.is_some() { 1 } else { stride };
    cases.into_iter().skip(run_seed as usize % stride).step_by(stride).collect()
}

impl Case {
    fn damage(self, disk: &SimDisk, rng: &mut Rng) {
        let path = PathBuf::from("/data").join(self.file);
        let bytes = read_file(disk, &path, u64::MAX).unwrap();
        let used = bytes.iter().rposition(|byte| *byte != 0).unwrap() as u64;
        let at = match self.region {
            0 => rng.below(30),
            last if last == REGIONS - 1 => used - rng.below(60),
            // Small records are at the beginning.
            region => (used >> (3 * (REGIONS - 2 - region))).max(1) * (1 + rng.below(99)) / 100,
        };
        let file = disk.open(&path, OpenMode::Write).unwrap();
        match self.fault {
            Fault::Flipped => assert!(disk.rot(&path, at, rng.below(8) as u8)),
            Fault::Zeroed => {
                let from = at / 512 * 512;
                let zeros = vec![0; (bytes.len() - from as usize).min(512 << rng.below(4))];
                file.write_at(from, &[IoSlice::new(&zeros)]).unwrap();
            }
            Fault::Cut => file.set_len(at).unwrap(),
            Fault::Absent => disk.remove_file(&path).unwrap(),
        }
    }

    /// Returns the acknowledged batches after every node has started again.
    async fn run(self, scenario: &Scenario, nodes: &[NodeId]) -> Vec<Vec<u8>> {
        let rng = &mut Rng::new(self.seed);
        scenario.create_topic("t", nodes).await;
        let mut sizes = VALUE_BYTES;
        // The newest record is small or large.
        sizes[1..].rotate_right([0, 2, 3][rng.below(3) as usize]);
        let mut acknowledged = Vec::new();
        for size in sizes {
            let mut batch = BatchBuilder::new(0);
            let pattern = rng.next_u64().to_be_bytes().map(|byte| byte | 1);
            batch.append(0, None, Some(&pattern.repeat(size / 8 + 1)[..size]));
            let batch = batch.finish();
            let offset = retry(scenario, async |leader| produce(scenario, leader, &batch).await).await;
            assert_eq!(offset, Some(acknowledged.len() as Offset), "{self:?}");
            acknowledged.push(batch);
        }
        if self.crash == Crash::PowerLoss && nodes.len() == 1 {
            // In the second before a power loss, nothing tells an only replica's lost records from unfinished writes.
            sleep(ms(1100)).await;
        }
        match self.crash {
            Crash::Kill => drop(join_all(nodes.iter().map(|node| scenario.kill(*node))).await),
            Crash::PowerLoss => drop(join_all(nodes.iter().map(|node| scenario.lose_power(*node))).await),
            Crash::Shutdown => {
                for node in nodes.iter().rev() {
                    scenario.stop(*node).await;
                }
            }
        }
        // Broker 1 is the last leader, which the controller elects again.
        let victim = if rng.chance(4) { nodes[nodes.len() - 1] } else { 1 };
        self.damage(&scenario.hosts[&victim].disk, rng);
        join_all(nodes.iter().map(|node| scenario.start(*node))).await;
        acknowledged
    }
}

/// Calls the leader until `call` succeeds, for up to 30 s.
async fn retry<T>(scenario: &Scenario, call: impl AsyncFn(NodeId) -> Option<T>) -> Option<T> {
    let deadline = Instant::now() + ms(if scenario.hosts.len() == 1 { 3000 } else { 30_000 });
    while Instant::now() < deadline {
        let leader = scenario.image(1).topics().partition("t", 0).map_or(-1, |it| it.leader);
        if leader > 0
            && let Ok(Some(value)) = timeout(ms(10_000), call(leader)).await
        {
            return Some(value);
        }
        sleep(ms(200)).await;
    }
    None
}

async fn produce(scenario: &Scenario, leader: NodeId, batch: &[u8]) -> Option<Offset> {
    let data = PartitionProduceData::default().with_records(Some(batch.to_vec().into()));
    let topic = TopicProduceData::default().with_name(name("t")).with_partition_data(vec![data]);
    let request = ProduceRequest::default().with_acks(-1).with_timeout_ms(9000).with_topic_data(vec![topic]);
    let response = scenario.client(leader).await.call(9, &request).await.ok()?;
    let partition = &response.responses[0].partition_responses[0];
    outcome(partition.error_code, partition.base_offset).ok()
}

/// Returns how many of the batches can be read from the beginning. No other batch may be served in their place.
async fn count_served(scenario: &Scenario, acknowledged: &[Vec<u8>]) -> usize {
    let mut served = 0;
    while served < acknowledged.len() {
        let fetch = async |leader| {
            let from =
                FetchPartition::default().with_fetch_offset(served as i64).with_partition_max_bytes(4 << 20);
            let topic = FetchTopic::default().with_topic(name("t")).with_partitions(vec![from]);
            let request = FetchRequest::default().with_max_bytes(4 << 20).with_topics(vec![topic]);
            let mut response = scenario.client(leader).await.call(11, &request).await.ok()?;
            response.responses.pop()?.partitions.pop()?.records.filter(|records| !records.is_empty())
        };
        let Some(records) = retry(scenario, fetch).await else { break };
        for batch in batches(&records).map_while(Result::ok) {
            assert_eq!(batch.header().base_offset(), served as i64);
            assert!(batch.bytes()[HEADER_BYTES..] == acknowledged[served][HEADER_BYTES..], "offset {served}");
            served += 1;
        }
    }
    served
}

async fn has_problem(scenario: &Scenario, node: NodeId) -> bool {
    let (conditions, _) = scenario.replicas(node).check_conditions(scenario.image(node)).await;
    Code::ALL.iter().any(|code| conditions.has(*code) && code.info().severity == Severity::Problem)
}

fn sweep(nodes: &[NodeId], stride: usize, check: impl AsyncFn(&Scenario, Case, &[Vec<u8>])) {
    Threshold::set_all(vec![(Threshold::DirectBlockBytes, 512)]);
    for case in cases(stride) {
        // With 2, the follower that is shut down last would stay eligible.
        let is_alone = nodes.len() == 1 || case.crash == Crash::Shutdown;
        let min_isr = if is_alone { "min.insync.replicas=1" } else { "min.insync.replicas=2" };
        println!("{case:?}");
        with_brokers(nodes, nodes, &[min_isr, "message.max.bytes=2000000"], async |scenario| {
            let acknowledged = Box::pin(case.run(scenario, nodes)).await;
            Box::pin(check(scenario, case, &acknowledged)).await;
        });
    }
}

#[test]
fn an_only_replica_serves_every_acknowledged_record_or_reports_the_loss() {
    sweep(&[1], 1, async |scenario, case, acknowledged| {
        let is_whole = count_served(scenario, acknowledged).await == acknowledged.len();
        assert_eq!(has_problem(scenario, 1).await, !is_whole, "{case:?}");
        assert!(is_whole || case.crash == Crash::PowerLoss || !case.file.starts_with("journal"), "{case:?}");
        let next = retry(scenario, async |leader| produce(scenario, leader, &acknowledged[0]).await).await;
        assert!(
            next.map_or(!is_whole, |offset| offset == acknowledged.len() as Offset),
            "{case:?}: {next:?}"
        );
    });
}

#[test]
fn three_replicas_lose_nothing_and_need_no_operator() {
    sweep(&[1, 2, 3], 5, async |scenario, case, acknowledged| {
        assert_eq!(count_served(scenario, acknowledged).await, acknowledged.len(), "{case:?}");
        let is_healthy = async |_| {
            let isr = scenario.image(1).topics().partition("t", 0)?.isr.len();
            let problems = join_all([1, 2, 3].map(|node| has_problem(scenario, node))).await;
            (isr == 3 && !problems.contains(&true)).then_some(())
        };
        assert!(retry(scenario, is_healthy).await.is_some(), "{case:?}");
        let next = retry(scenario, async |leader| produce(scenario, leader, &acknowledged[0]).await).await;
        assert!(next >= Some(acknowledged.len() as Offset), "{case:?}: {next:?}");
    });
}

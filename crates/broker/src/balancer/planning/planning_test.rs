//! Tests of the rounds, on a cluster whose metadata and loads are scripted.

use std::collections::BTreeMap;

use uuid::Uuid;

use super::{Facts, Loads, Planner, Settings};
use crate::metadata::balance::{FEATURE, goal_record, move_record, move_removal};
use crate::metadata::deleted_topics::config_record;
use crate::metadata::{ConfigResource, MetadataDelta, MetadataImage};
use crate::schema::balance::{
    BalanceMode, BalanceStatus, Goal, MoveReason, Objective, RoundSteps, StartedMove,
};
use crate::schema::messages::balance::{CollectLoadResponse, DirLoad, ReplicaLoad};
use crate::schema::metadata::{
    BrokerFeature, MetadataRecord, PartitionChangeRecord, PartitionRecord, RegisterBrokerRecord, TopicRecord,
};
use crate::types::{Ms, NodeId};

const GIB: i64 = 1 << 30;
const TOPIC_ID: Uuid = Uuid::from_u128(1000);
const INTERVAL_MS: Ms = 30_000;

/// Brokers 1 to 3 have twelve partitions of 1 GiB with two replicas. Broker 4 is empty.
struct Cluster {
    image: MetadataImage,
    planner: Planner,
    settings: Settings,
    now: Ms,
    /// The used bytes of each disk of 100 GiB, apart from the replicas.
    other_files: BTreeMap<NodeId, i64>,
    /// The part of that which awaits its deletion.
    deleting: BTreeMap<NodeId, i64>,
    /// The bytes per second that producers write to each partition.
    write_rate: i64,
    silent: Option<NodeId>,
}

impl Cluster {
    fn new(mode: BalanceMode) -> Cluster {
        let settings = Settings {
            mode,
            interval_ms: INTERVAL_MS,
            replace_after_ms: None,
            disk_max_percent: 80,
            leader_rack: None,
        };
        let (image, planner) = (MetadataImage::empty(), Planner::default());
        let mut cluster = Cluster {
            image,
            planner,
            settings,
            now: 0,
            other_files: BTreeMap::new(),
            deleting: BTreeMap::new(),
            write_rate: 0,
            silent: None,
        };
        (1..=4).for_each(|id| cluster.register(id, false));
        cluster.apply(TopicRecord { name: "t".into(), topic_id: TOPIC_ID });
        for partition_id in 0..12 {
            let replicas = vec![1 + partition_id % 3, 1 + (partition_id + 1) % 3];
            let (leader, isr, directories) = (replicas[0], replicas.clone(), vec![Uuid::nil(); 2]);
            let defaults = PartitionRecord::default();
            cluster.apply(PartitionRecord {
                partition_id,
                topic_id: TOPIC_ID,
                replicas,
                isr,
                leader,
                directories,
                ..defaults
            });
        }
        cluster
    }

    fn apply(&mut self, record: impl Into<MetadataRecord>) {
        self.image.apply(&record.into(), &mut MetadataDelta::default()).unwrap();
        self.image.set_position(self.image.offset() + 1, 1);
        self.planner.note_brokers(&self.image, self.now);
    }

    fn register(&mut self, broker_id: NodeId, fenced: bool) {
        self.register_in(broker_id, fenced, None);
    }

    fn register_in(&mut self, broker_id: NodeId, fenced: bool, rack: Option<&str>) {
        let features =
            vec![BrokerFeature { name: FEATURE.into(), min_supported_version: 0, max_supported_version: 1 }];
        let (broker_epoch, rack) = (self.image.offset() + 1, rack.map(Into::into));
        self.apply(RegisterBrokerRecord {
            broker_id,
            broker_epoch,
            features,
            fenced,
            rack,
            ..Default::default()
        });
    }

    fn state(&mut self, objective: Objective) {
        self.apply(goal_record(&goal(objective)));
    }

    fn reassign(&mut self, partition_id: i32, to: &[NodeId]) {
        let from = self.image.topics().partition("t", partition_id).unwrap().replicas.clone();
        let removing: Vec<NodeId> = from.iter().copied().filter(|id| !to.contains(id)).collect();
        let replicas = [to, &removing].concat();
        self.apply(PartitionChangeRecord {
            partition_id,
            topic_id: TOPIC_ID,
            directories: Some(vec![Uuid::nil(); replicas.len()]),
            replicas: Some(replicas),
            adding_replicas: Some(to.iter().copied().filter(|id| !from.contains(id)).collect()),
            removing_replicas: Some(removing),
            ..PartitionChangeRecord::default()
        });
    }

    /// New replicas copy nothing.
    fn load(&self, id: NodeId) -> CollectLoadResponse {
        let partitions = self.image.topics().get("t").unwrap().iter().filter(|(_, it)| it.is_on(id));
        let replicas = Vec::from_iter(partitions.map(|(partition, it)| {
            let bytes = if it.adding.contains(&id) { 0 } else { GIB };
            ReplicaLoad {
                topic_id: TOPIC_ID,
                partition,
                bytes,
                log_end_offset: bytes,
                bytes_in: if it.leader == id { self.write_rate * INTERVAL_MS / 1000 } else { 0 },
                ..ReplicaLoad::default()
            }
        }));
        let used = replicas.iter().map(|it| it.bytes).sum::<i64>() + self.other_files.get(&id).unwrap_or(&0);
        let dirs = vec![DirLoad {
            capacity: 100 * GIB,
            used,
            deleting: self.deleting.get(&id).copied().unwrap_or(0),
            replicas,
            ..DirLoad::default()
        }];
        CollectLoadResponse { window_ms: INTERVAL_MS, dirs, ..CollectLoadResponse::default() }
    }

    /// Runs a round after `intervals`, and starts its moves.
    fn round(&mut self, intervals: Ms) -> (RoundSteps, BalanceStatus) {
        self.now += intervals * INTERVAL_MS;
        let asked = self.planner.requests(&self.image, self.now).into_keys();
        let loads = Loads::new(asked.filter(|id| self.silent != Some(*id)).map(|id| (id, self.load(id))));
        let (steps, status) =
            self.planner.round(&Facts::new(&self.image, &loads, self.settings.clone(), &[], self.now));
        for (started, _) in &steps.started {
            self.reassign(started.partition, &started.to);
            if started.reason != MoveReason::Leader {
                self.apply(move_record(started));
            }
        }
        (steps, status)
    }
}

fn goal(objective: Objective) -> Goal {
    Goal { objective, topic_id: None, throttle: None, stated_at: 0, cancelled: None }
}

fn copies(steps: &RoundSteps) -> Vec<NodeId> {
    steps.started.iter().flat_map(|(it, _)| it.destinations()).collect()
}

#[test]
fn advice_moves_nothing_and_names_the_gain() {
    let (steps, status) = Cluster::new(BalanceMode::Advise).round(20);
    let advice = status.advice.unwrap();
    assert!(steps.is_empty());
    assert_eq!((advice.work.partitions, advice.work.bytes), (6, 6 << 30));
    assert!(status.imbalance.bytes > 1.3 && advice.imbalance_after.bytes == 1.0);
    assert_eq!(Cluster::new(BalanceMode::Off).round(20).1.advice, None);
}

#[test]
fn a_round_starts_only_a_few_moves_and_a_stalled_one_frees_its_slot() {
    let mut cluster = Cluster::new(BalanceMode::On);
    assert_eq!(copies(&cluster.round(10).0), [4; 4]);
    let (steps, status) = cluster.round(1);
    assert!(copies(&steps).is_empty() && status.moves.iter().all(|it| it.stall.is_none()));
    assert_eq!((status.remaining.partitions, status.remaining.bytes), (6, 6 << 30));
    let (steps, status) = cluster.round(10);
    assert!(
        status.moves.iter().all(|it| it.stall.as_ref().is_some_and(|why| why.contains("does not catch up")))
    );
    assert_eq!(copies(&steps), [4; 2]);
}

#[test]
fn continuous_balancing_pauses_and_says_why() {
    let shrunk = PartitionChangeRecord {
        topic_id: TOPIC_ID,
        partition_id: 0,
        isr: Some(vec![1]),
        ..PartitionChangeRecord::default()
    };
    let cancelled = Goal { cancelled: Some("Ctrl-C".to_owned()), ..goal(Objective::Drain { broker: 4 }) };
    let causes: [(&str, &dyn Fn(&mut Cluster)); 6] = [
        ("an operator has recently cancelled", &|it| it.apply(goal_record(&cancelled))),
        ("broker 3 is offline", &|it| it.register(3, true)),
        ("a broker has recently started", &|it| it.register(3, false)),
        ("broker 2 does not report", &|it| it.silent = Some(2)),
        ("an operator's reassignment of t-0", &|it| it.reassign(0, &[1, 3])),
        ("t-0 is under-replicated", &|it| it.apply(shrunk.clone())),
    ];
    for (why, cause) in causes {
        let mut cluster = Cluster::new(BalanceMode::On);
        cluster.now = 20 * INTERVAL_MS;
        cause(&mut cluster);
        let (steps, status) = cluster.round(1);
        assert!(
            steps.is_empty() && status.paused.as_ref().is_some_and(|it| it.starts_with(why)),
            "{why}: {status:?}"
        );
    }
}

#[test]
fn turning_the_mode_off_cancels_its_moves() {
    let mut cluster = Cluster::new(BalanceMode::On);
    cluster.round(10);
    cluster.settings.mode = BalanceMode::Advise;
    let (steps, _) = cluster.round(1);
    assert!(steps.cancelled.len() == 4 && steps.started.is_empty());
}

#[test]
fn a_topic_opts_out_of_balancing_but_not_of_a_drain() {
    let mut cluster = Cluster::new(BalanceMode::On);
    cluster.apply(config_record(&ConfigResource::topic("t"), "balance.enable", Some("false")));
    assert!(cluster.round(10).0.is_empty());
    cluster.state(Objective::Drain { broker: 3 });
    let (steps, _) = cluster.round(1);
    assert!(!steps.started.is_empty());
    assert!(steps.started.iter().all(|(it, _)| it.reason == MoveReason::Drain && !it.to.contains(&3)));
}

#[test]
fn a_drain_fills_no_disk_and_says_what_it_waits_for() {
    let mut cluster = Cluster::new(BalanceMode::Off);
    cluster.other_files = BTreeMap::from([(1, 82 * GIB), (2, 82 * GIB), (4, 88 * GIB)]);
    cluster.state(Objective::Drain { broker: 3 });
    let (steps, status) = cluster.round(1);
    assert_eq!(copies(&steps), [4; 2]);
    assert!(status.goals[0].blocked.as_ref().is_some_and(|it| it.contains("would fill every possible disk")));
    assert!(!status.goals[0].is_stalled && cluster.round(10).1.goals[0].is_stalled);
    cluster.other_files.insert(4, 95 * GIB);
    assert_eq!(cluster.round(1).0.cancelled.len(), 2, "the destination has filled up otherwise");
}

#[test]
fn an_offline_broker_is_replaced_only_after_the_configured_time() {
    let mut cluster = Cluster::new(BalanceMode::Advise);
    cluster.settings.replace_after_ms = Some(5 * INTERVAL_MS);
    cluster.register(3, true);
    for (partition_id, isr) in
        (0..12).filter_map(|index| Some((index, [None, Some(2), Some(1)][index as usize % 3]?)))
    {
        let defaults = PartitionChangeRecord::default();
        cluster.apply(PartitionChangeRecord {
            partition_id,
            topic_id: TOPIC_ID,
            leader: isr,
            isr: Some(vec![isr]),
            ..defaults
        });
    }
    assert!(cluster.round(4).0.is_empty());
    cluster.other_files = BTreeMap::from([1, 2, 4].map(|id| (id, 90 * GIB)));
    assert!(
        cluster
            .round(1)
            .1
            .replacement_blocked
            .is_some_and(|why| why.contains("would fill every possible disk"))
    );
    cluster.other_files.clear();
    let (steps, _) = cluster.round(1);
    assert!(!steps.started.is_empty());
    assert!(
        steps
            .started
            .iter()
            .all(|(it, _)| it.reason == MoveReason::Replace && it.to.len() == 2 && !it.to.contains(&3))
    );
}

#[test]
fn a_move_that_awaits_a_leaving_replica_is_redirected() {
    let mut cluster = Cluster::new(BalanceMode::Off);
    cluster.state(Objective::Drain { broker: 3 });
    let (started, _) = cluster.round(1).0.started.remove(0);
    let [staying, new] =
        [true, false].map(|stays| *started.to.iter().find(|id| started.from.contains(id) == stays).unwrap());
    cluster.register(staying, true);
    let (partition_id, defaults) = (started.partition, PartitionChangeRecord::default());
    cluster.apply(PartitionChangeRecord {
        partition_id,
        topic_id: TOPIC_ID,
        leader: new,
        isr: Some(vec![new, 3]),
        ..defaults
    });
    let target = |steps: RoundSteps| {
        steps.started.into_iter().find(|(it, _)| it.partition == partition_id).map(|(it, _)| it.to)
    };
    assert_eq!(target(cluster.round(20).0), None, "the broker may return");
    cluster.state(Objective::Drain { broker: staying });
    let to = target(cluster.round(1).0).unwrap();
    assert!(to.len() == 2 && to.contains(&new) && !to.contains(&staying) && !to.contains(&3), "{to:?}");
}

#[test]
fn files_that_await_their_deletion_are_no_reason_to_relieve_a_disk() {
    for (deleting, needs_relief) in [(0, true), (10 * GIB, false)] {
        let mut cluster = Cluster::new(BalanceMode::Advise);
        (cluster.other_files, cluster.deleting) =
            (BTreeMap::from([(1, 75 * GIB)]), BTreeMap::from([(1, deleting)]));
        assert_eq!(cluster.round(1).1.advice.unwrap().reason == MoveReason::Disk, needs_relief);
    }
}

#[test]
fn a_cap_is_shared_only_among_as_many_copies_as_can_catch_up() {
    let mut cluster = Cluster::new(BalanceMode::Off);
    cluster.write_rate = 600_000;
    cluster.apply(goal_record(&Goal { throttle: Some(1_000_000), ..goal(Objective::Drain { broker: 3 }) }));
    let started = copies(&cluster.round(1).0);
    assert!(
        !started.is_empty() && started.iter().all(|id| started.iter().filter(|it| *it == id).count() == 1),
        "{started:?}"
    );
    let (steps, status) = cluster.round(20);
    assert!(steps.started.is_empty(), "{status:?}");
}

#[test]
fn a_goal_to_balance_does_not_finish_while_a_broker_is_silent() {
    let mut cluster = Cluster::new(BalanceMode::Off);
    cluster.apply(config_record(&ConfigResource::topic("t"), "balance.enable", Some("false")));
    cluster.state(Objective::Balance);
    cluster.silent = Some(4);
    assert!(cluster.round(1).0.finished.is_empty());
    cluster.silent = None;
    assert_eq!(cluster.round(1).0.finished.len(), 1);
}

#[test]
fn a_replica_that_lags_on_a_full_disk_moves_although_another_one_lags_too() {
    let mut cluster = Cluster::new(BalanceMode::Off);
    for partition_id in 0..12 {
        cluster.apply(PartitionChangeRecord {
            partition_id,
            topic_id: TOPIC_ID,
            replicas: Some(vec![1, 2, 3]),
            directories: Some(vec![Uuid::nil(); 3]),
            isr: Some(vec![1]),
            leader: 1,
            ..PartitionChangeRecord::default()
        });
    }
    cluster.other_files = BTreeMap::from([(2, 88 * GIB), (3, 88 * GIB)]);
    cluster.state(Objective::Balance);
    let (steps, _) = cluster.round(1);
    assert_eq!((copies(&steps), steps.finished.len()), (vec![4; 4], 0));
}

#[test]
fn racks_are_spanned_up_to_the_last_disk_limit() {
    let mut cluster = Cluster::new(BalanceMode::Off);
    (1..=4).for_each(|id| cluster.register_in(id, false, Some(if id == 4 { "b" } else { "a" })));
    cluster.other_files.insert(4, 77 * GIB);
    cluster.state(Objective::Balance);
    assert_eq!(copies(&cluster.round(1).0), [4; 4]);
}

#[test]
fn a_disk_that_cannot_be_relieved_yet_holds_up_the_goal_and_says_why() {
    let mut cluster = Cluster::new(BalanceMode::Off);
    cluster.other_files = BTreeMap::from([(1, 75 * GIB), (2, 70 * GIB), (3, 70 * GIB), (4, 80 * GIB)]);
    cluster.deleting.insert(4, 80 * GIB);
    cluster.state(Objective::Balance);
    // The first round may change leaders.
    cluster.round(1);
    let (_, status) = cluster.round(1);
    assert!(status.paused.is_some_and(|it| it.contains("file.delete.delay.ms")));
    assert!(status.goals[0].blocked.is_some());
}

#[test]
fn a_stall_names_a_throttle_of_kafkas_tools() {
    let mut cluster = Cluster::new(BalanceMode::Off);
    cluster.apply(config_record(
        &ConfigResource::topic("t"),
        "follower.replication.throttled.replicas",
        Some("*"),
    ));
    cluster.apply(config_record(
        &ConfigResource::cluster(),
        "follower.replication.throttled.rate",
        Some("1000"),
    ));
    cluster.state(Objective::Drain { broker: 3 });
    (0..2).for_each(|_| _ = cluster.round(1));
    let stall = cluster.round(10).1.moves[0].stall.clone();
    assert!(stall.is_some_and(|it| it.contains("replication.throttled.replicas")));
}

#[test]
fn a_goal_to_balance_waits_for_replicas_that_catch_up_and_for_deleted_files() {
    let lags = |cluster: &mut Cluster| {
        for partition_id in 0..12 {
            let (isr, defaults) = (Some(vec![1 + partition_id % 3]), PartitionChangeRecord::default());
            cluster.apply(PartitionChangeRecord { partition_id, topic_id: TOPIC_ID, isr, ..defaults });
        }
    };
    let deletes = |cluster: &mut Cluster| {
        cluster.other_files.insert(4, 80 * GIB);
        cluster.deleting.insert(4, 80 * GIB);
    };
    let causes: [(&str, &dyn Fn(&mut Cluster)); 2] =
        [("under-replicated", &lags), ("file.delete.delay.ms", &deletes)];
    for (why, cause) in causes {
        let mut cluster = Cluster::new(BalanceMode::Off);
        cause(&mut cluster);
        cluster.state(Objective::Balance);
        cluster.round(1);
        let (steps, status) = cluster.round(1);
        assert!(steps.finished.is_empty(), "{why}");
        assert!(status.goals[0].blocked.as_ref().is_some_and(|it| it.contains(why)), "{status:?}");
    }
}

#[test]
fn continuous_balancing_does_not_move_a_partition_again_at_once() {
    let mut cluster = Cluster::new(BalanceMode::On);
    let moved = Vec::from_iter(cluster.round(20).0.started.into_iter().map(|it| it.0));
    let moved = Vec::from_iter(moved.into_iter().filter(|it| it.reason == MoveReason::Spread));
    assert!(!moved.is_empty());
    for it in &moved {
        cluster.apply(move_removal(it.key()));
        cluster.apply(PartitionChangeRecord {
            partition_id: it.partition,
            topic_id: TOPIC_ID,
            replicas: Some(it.from.clone()),
            directories: Some(vec![Uuid::nil(); 2]),
            adding_replicas: Some(Vec::new()),
            removing_replicas: Some(Vec::new()),
            ..PartitionChangeRecord::default()
        });
    }
    let again = cluster.round(1).0.started;
    let is_repeated =
        |it: &StartedMove| it.reason == MoveReason::Spread && moved.iter().any(|old| old.key() == it.key());
    assert!(!again.iter().any(|it| is_repeated(&it.0)));
}

/// Broker 3 is alone in rack b, and has been offline for long enough to be replaced.
fn with_lost_rack() -> Cluster {
    let mut cluster = Cluster::new(BalanceMode::On);
    cluster.settings.replace_after_ms = Some(0);
    (1..=4).for_each(|id| cluster.register_in(id, id == 3, Some(if id == 3 { "b" } else { "a" })));
    for partition_id in (0..12).filter(|index| index % 3 > 0) {
        let leader = 3 - partition_id % 3;
        let (isr, defaults) = (Some(vec![leader]), PartitionChangeRecord::default());
        cluster.apply(PartitionChangeRecord { partition_id, topic_id: TOPIC_ID, leader, isr, ..defaults });
    }
    cluster
}

#[test]
fn the_last_replica_in_a_rack_is_replaced_only_within_that_rack() {
    let mut cluster = with_lost_rack();
    let (steps, status) = cluster.round(20);
    assert!(steps.started.iter().all(|(it, _)| !it.from.contains(&3)), "{steps:?}");
    let why = status.replacement_blocked.unwrap();
    assert!(why.starts_with("broker 3 has the last replica of t-1 in rack b"), "{why}");

    cluster.register_in(5, false, Some("b"));
    let (steps, status) = cluster.round(1);
    assert_eq!((copies(&steps), status.replacement_blocked), (vec![5; 4], None));
}

#[test]
fn a_decommission_gives_up_a_rack_after_a_warning() {
    let mut cluster = with_lost_rack();
    let objective = Objective::Decommission { broker: 3, ignores_deleted_topics: false };
    let loads = Loads::new([1, 2, 4].into_iter().map(|id| (id, cluster.load(id))));
    let facts = Facts::new(&cluster.image, &loads, cluster.settings.clone(), &[], 0);
    let notes = cluster.planner.preview(&facts, std::slice::from_ref(&objective)).unwrap().notes;
    assert!(notes.iter().any(|it| it.contains("8 partitions") && it.contains("rack b")), "{notes:?}");

    cluster.state(objective);
    let (steps, status) = cluster.round(1);
    assert!(steps.started.iter().any(|(it, _)| it.reason == MoveReason::Drain));
    assert_eq!(status.replacement_blocked, None);
}

#[test]
fn the_leader_rack_of_the_cluster_applies_unless_the_topic_has_its_own() {
    for (own, leads) in [(None, true), (Some("a"), false)] {
        let mut cluster = Cluster::new(BalanceMode::Off);
        cluster.settings.leader_rack = Some("b".to_owned());
        cluster.apply(config_record(&ConfigResource::topic("t"), "balance.leader.rack", own));
        (1..=4).for_each(|id| cluster.register_in(id, false, Some(if id == 3 { "b" } else { "a" })));
        cluster.state(Objective::Balance);
        cluster.round(1);
        let with_replica = cluster.image.topics().get("t").unwrap().iter().filter(|(index, _)| index % 3 > 0);
        let unmoved = Vec::from_iter(with_replica.filter(|(_, it)| !it.is_reassigning()));
        assert!(!unmoved.is_empty() && unmoved.iter().all(|(_, it)| (it.preferred_leader() == 3) == leads));
    }
}

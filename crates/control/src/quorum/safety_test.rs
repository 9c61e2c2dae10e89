//! The quorum with empty, restored and corrupt disks, interrupted voter changes, slow links and stalled processes.

use super::*;
use crate::env::disk::replace_file;
use crate::sim::disk::{Call, Fault};

/// Long enough for any election that could happen.
const QUIET: Duration = Duration::from_secs(20);

pub(super) fn log_dir() -> std::path::PathBuf {
    Path::new(DIR).join(METADATA_LOG_DIR)
}

fn segment() -> std::path::PathBuf {
    log_dir().join("00000000000000000000.log")
}

pub(super) async fn until(what: &str, holds: impl Fn() -> bool) {
    let deadline = Instant::now() + PATIENCE;
    while !holds() {
        assert!(Instant::now() < deadline, "timed out waiting until {what}");
        sleep(Duration::from_millis(1)).await;
    }
}

impl Cluster {
    pub(super) fn followers(&self, leader: NodeId) -> Vec<NodeId> {
        self.running().into_iter().filter(|id| *id != leader).collect()
    }

    pub(super) fn epoch(&self, id: NodeId) -> LeaderEpoch {
        self.quorum(id).leadership().borrow().epoch
    }

    /// Watches for [`QUIET`] that none of `ids` leads, even briefly.
    pub(super) async fn assert_never_leads(&self, ids: &[NodeId]) {
        let leads = ids.iter().map(|id| {
            let mut leadership = self.quorum(*id).leadership();
            async move { tokio::time::timeout(QUIET, leadership.wait_for(|l| l.is_me)).await.is_ok() }
        });
        let leads = futures_util::future::join_all(leads).await;
        assert!(!leads.contains(&true), "one of {ids:?} became the leader: {leads:?}");
    }

    /// A copy of a controller's directory, as a backup takes it.
    fn backup(&self, id: NodeId) -> Machine {
        let (from, copy) = (&self.machines[&id], Machine::new(self.machines[&id].directory));
        copy.disk.create_dir_all(&log_dir()).unwrap();
        for entry in from.disk.list(&log_dir()).unwrap() {
            let path = log_dir().join(entry.name);
            replace_file(&copy.disk, &path, &read_file(&from.disk, &path, 1 << 30).unwrap()).unwrap();
        }
        copy.disk.settle();
        copy
    }

    /// A cluster whose only voter is controller 3.
    pub(super) async fn standalone(rng: Rng) -> Cluster {
        let mut cluster = Cluster::new(3, rng);
        let voters = BTreeMap::from([(3, as_voter(&cluster, 3))]);
        let config = QuorumConfig { voters, ..cluster.config(3) };
        cluster.start_with(3, config).await;
        cluster
    }

    pub(super) async fn start_dynamic(&mut self, id: NodeId) {
        let config = to_be_added(self, id);
        self.start_with(id, config).await;
    }

    pub(super) async fn join(&mut self, leader: NodeId, id: NodeId) {
        self.start_dynamic(id).await;
        self.quorum(leader).add_voter(id, as_voter(self, id), Instant::now() + PATIENCE).await.unwrap();
    }
}

#[test]
fn an_emptied_controller_does_not_elect_itself_under_a_historical_voter_set() {
    for keeps_directory_id in [false, true] {
        simulate(200..201, async |rng| {
            let mut cluster = Cluster::standalone(rng).await;
            cluster.propose(3, 5).await;
            cluster.quorum(3).snapshot().await.unwrap();
            until("the log is purged", || cluster.log_start(3) > 0).await;
            // Several requests' worth of entries separate the snapshot from the next voter set.
            for _ in 0..6 {
                let records: Vec<MetadataRecord> = (0..20).map(|_| cluster.topic(30_000)).collect();
                cluster.quorum(3).propose_now(&records).await.unwrap();
            }
            for id in [1, 2] {
                cluster.join(3, id).await;
            }
            cluster.stop(3).await;
            let leader = cluster.leader().await;
            let old = cluster.machines[&3].directory;
            let directory = if keeps_directory_id { old } else { Uuid::from_u128(9999) };
            cluster.machines.insert(3, Machine::new(directory));
            cluster.quorum(leader).remove_voter(3, old, Instant::now() + PATIENCE).await.unwrap();

            cluster.start_dynamic(3).await;
            let adding = cluster.quorum(leader).add_voter(3, as_voter(&cluster, 3), Instant::now() + QUIET);
            let stalls = async {
                until("the old snapshot is installed", || voter_ids(&cluster, 3) == [3]).await;
                cluster.cut.lock().insert(3);
                cluster.assert_never_leads(&[3]).await;
            };
            let (added, ()) = tokio::join!(adding, stalls);
            assert_eq!(added, Err(VoterChangeError::Lagging(3)));
            cluster.crash(3).await;
            cluster.start_dynamic(3).await;
            assert_eq!(voter_ids(&cluster, 3), [3]);
            cluster.assert_never_leads(&[3]).await;

            cluster.cut.lock().clear();
            cluster
                .quorum(leader)
                .add_voter(3, as_voter(&cluster, 3), Instant::now() + PATIENCE)
                .await
                .unwrap();
            cluster.assert_same().await;
            cluster.crash(leader).await;
            let next = cluster.leader().await;
            cluster.assert_has_topics(next, cluster.topics);
        });
    }
}

#[test]
fn a_copy_from_when_a_controller_was_the_only_voter_waits_for_the_leader() {
    simulate(203..206, async |rng| {
        let mut cluster = Cluster::standalone(rng).await;
        cluster.propose(3, 5).await;
        cluster.settle(&[3]).await;
        let copy = cluster.backup(3);
        for id in [1, 2] {
            cluster.join(3, id).await;
        }
        cluster.stop(3).await;
        let leader = cluster.leader().await;
        cluster.propose(leader, 5).await;
        let epoch = cluster.epoch(leader);

        cluster.machines.insert(3, copy);
        cluster.bootstrap = [1, 2].map(|id| (format!("host{id}"), PORTS + id)).to_vec();
        cluster.start_dynamic(3).await;
        assert!(!cluster.quorum(3).leadership().borrow().is_me);
        cluster.assert_same().await;
        assert_eq!((cluster.leader().await, cluster.epoch(3)), (leader, epoch));
    });
}

#[test]
fn a_controller_stops_rather_than_truncate_records_that_it_has_applied() {
    simulate(206..208, async |rng| {
        let mut cluster = Cluster::standalone(rng).await;
        cluster.settle(&[3]).await;
        let copy = cluster.backup(3);
        for id in [1, 2] {
            cluster.join(3, id).await;
        }
        cluster.stop(3).await;
        let leader = cluster.leader().await;
        cluster.stop(leader).await;
        cluster.start_dynamic(leader).await;
        cluster.leader().await;

        // It knows no bootstrap servers, so it leads alone until the real leader reaches it.
        cluster.machines.insert(3, copy);
        cluster.cut.lock().insert(3);
        cluster.start_dynamic(3).await;
        cluster.propose(3, 30).await;
        let leader = cluster.leader_of(&[1, 2]).await;
        assert!(cluster.epoch(leader) > cluster.epoch(3));
        cluster.cut.lock().clear();
        let why = tokio::time::timeout(PATIENCE, cluster.quorum(3).failed()).await.unwrap();
        assert!(why.contains("two quorums share this cluster id"), "{why}");
    });
}

#[test]
fn a_voter_change_that_times_out_leaves_a_quorum_that_survives_one_failure() {
    simulate(210..213, async |rng| {
        let mut cluster = Cluster::standalone(rng).await;
        cluster.join(3, 2).await;
        let (leader, voter) = (cluster.quorum(3).clone(), as_voter(&cluster, 1));
        let adding = leader.add_voter(1, voter, Instant::now() + Duration::from_secs(3));
        let interrupts = async {
            until("the learner is added", || cluster.quorum(2).voter().unwrap().member(1).is_some()).await;
            cluster.propose(3, 1).await;
            cluster.cut.lock().insert(2);
            cluster.start_dynamic(1).await;
        };
        // The request may time out or succeed; the voters must be usable either way.
        let (_outcome, ()) = tokio::join!(adding, interrupts);
        cluster.cut.lock().clear();
        let leader = cluster.leader().await;
        let last = cluster.propose(leader, 1).await;
        cluster.wait_for(&[1, 2, 3], last).await;
        assert_eq!(voter_ids(&cluster, leader), [1, 2, 3]);
        cluster.crash(3).await;
        let next = cluster.leader().await;
        cluster.propose(next, 1).await;
    });
}

#[test]
fn a_leader_completes_a_joint_configuration_that_it_finds_in_the_log() {
    simulate(213..216, async |rng| {
        let mut cluster = Cluster::standalone(rng).await;
        cluster.join(3, 2).await;
        cluster.start_dynamic(1).await;
        let raft = cluster.quorum(3).voter().unwrap().raft.clone();
        raft.add_learner(RaftId(1), as_voter(&cluster, 1), true).await.unwrap();
        // The two-step change of older releases, abandoned after its first step.
        cluster.cut.lock().insert(2);
        let nodes: BTreeMap<_, _> = [1, 2, 3].map(|id| (RaftId(id), as_voter(&cluster, id))).into();
        let joint = vec![[2, 3].map(RaftId).into(), [1, 2, 3].map(RaftId).into()];
        let joint = types::Membership::new(joint, nodes).unwrap();
        let change = raft.append_membership(joint, types::Payload::Blank.into(), []);
        assert!(tokio::time::timeout(Duration::from_millis(300), change).await.is_err());
        cluster.cut.lock().clear();
        cluster.propose(3, 1).await;
        let configs = |cluster: &Cluster| {
            cluster.quorum(1).voter().unwrap().membership().membership().get_joint_config().len()
        };
        assert_eq!(configs(&cluster), 2);

        cluster.stop(3).await;
        cluster.start_dynamic(3).await;
        until("the change is completed", || configs(&cluster) == 1).await;
        cluster.assert_same().await;
        cluster.crash(2).await;
        let next = cluster.leader().await;
        cluster.propose(next, 1).await;
    });
}

#[test]
fn a_follower_whose_log_got_shorter_catches_up_and_the_leader_logs_it() {
    for is_restored in [true, false] {
        simulate(220..223, async |rng| {
            let lines = Lines::take();
            let mut cluster = Cluster::started(3, rng).await;
            let leader = cluster.leader().await;
            cluster.wait_until_named().await;
            let follower = cluster.followers(leader)[0];
            cluster.assert_same().await;
            let copy = cluster.backup(follower);
            cluster.propose(leader, 10).await;
            cluster.assert_same().await;
            sleep(Duration::from_secs(1)).await;
            cluster.stop(follower).await;
            if is_restored {
                cluster.machines.insert(follower, copy);
            } else {
                let end = cluster.log_bytes(follower).len() as u64;
                assert!(cluster.machines[&follower].disk.rot(&segment(), end - 10, 2));
            }
            cluster.start(follower).await;
            // No new record prompts the leader.
            cluster.assert_same().await;
            assert_eq!(lines.with("no longer has records that it acknowledged").len(), 1);
            cluster.crash(leader).await;
            let next = cluster.leader().await;
            cluster.assert_has_topics(next, cluster.topics);
        });
    }
}

#[test]
fn a_voter_with_a_corrupt_tail_elects_no_candidate_that_lacks_the_lost_record() {
    // A byte of the record, the length, the magic byte, the base offset and the epoch of the last batch.
    for at in [70, 10, 16, 6, 14] {
        simulate(224..225, async |rng| {
            let mut cluster = Cluster::started(3, rng).await;
            let leader = cluster.leader().await;
            cluster.wait_until_named().await;
            cluster.assert_same().await;
            let [corrupt, behind] = cluster.followers(leader)[..] else { unreachable!() };
            let last_batch = cluster.log_bytes(corrupt).len() as u64;
            cluster.stop(behind).await;
            cluster.propose(leader, 1).await;
            cluster.settle(&[leader, corrupt]).await;
            cluster.crash(leader).await;
            cluster.crash(corrupt).await;
            assert!(cluster.machines[&corrupt].disk.rot(&segment(), last_batch + at, 4));
            cluster.start(corrupt).await;
            cluster.crash(corrupt).await;
            cluster.start(corrupt).await;
            cluster.start(behind).await;
            cluster.assert_never_leads(&[corrupt, behind]).await;

            cluster.start(leader).await;
            cluster.assert_same().await;
            cluster.assert_has_topics(corrupt, cluster.topics);
        });
    }
}

#[test]
fn voters_that_all_lost_their_tails_elect_the_longest_log_once_all_are_up() {
    simulate(226..229, async |rng| {
        let mut cluster = Cluster::started(3, rng).await;
        let leader = cluster.leader().await;
        cluster.wait_until_named().await;
        cluster.propose(leader, 3).await;
        cluster.assert_same().await;
        let end = cluster.log_bytes(leader).len() as u64;
        for id in 1..=3 {
            cluster.crash(id).await;
        }
        for id in [1, 2] {
            assert!(cluster.machines[&id].disk.rot(&segment(), end - 10, 2));
        }
        for id in 1..=3 {
            cluster.start(id).await;
        }
        assert_eq!(cluster.leader().await, 3);
        cluster.assert_same().await;
        cluster.assert_has_topics(1, cluster.topics);
    });
}

#[test]
fn an_empty_voter_and_one_that_was_away_do_not_outvote_the_one_with_the_data() {
    simulate(230..233, async |rng| {
        let lines = Lines::take();
        let mut cluster = Cluster::new(3, rng);
        for id in [1, 2] {
            cluster.start(id).await;
        }
        let leader = cluster.leader().await;
        cluster.wait_until_named().await;
        let away = 3 - leader;
        // The follower never learns the directory id of controller 3.
        cluster.crash(away).await;
        cluster.start(3).await;
        assert_eq!(cluster.leader().await, leader);
        cluster.propose(leader, 5).await;
        cluster.settle(&[leader]).await;
        cluster.crash(leader).await;
        cluster.crash(3).await;
        cluster.machines.insert(3, Machine::new(Uuid::from_u128(9999)));
        cluster.start(3).await;
        cluster.start(away).await;
        cluster.assert_never_leads(&[away, 3]).await;
        assert_eq!(lines.with(&format!("It votes once controllers [{leader}] respond")).len(), 1);

        cluster.start(leader).await;
        assert_eq!(cluster.leader_of(&[leader, away]).await, leader);
        cluster.assert_has_topics(leader, cluster.topics);
    });
}

#[test]
fn a_quorum_formed_from_empty_directories_does_not_overwrite_the_original_log() {
    simulate(233..236, async |rng| {
        let mut cluster = Cluster::new(3, rng);
        for id in [1, 3] {
            cluster.start(id).await;
        }
        let leader = cluster.leader().await;
        cluster.wait_until_named().await;
        cluster.propose(leader, 5).await;
        cluster.assert_same().await;
        sleep(Duration::from_secs(1)).await;
        let (original, epoch) = (cluster.log_bytes(1), cluster.epoch(1));
        cluster.crash(1).await;
        cluster.crash(3).await;

        // Controllers 2 and 3 cannot tell this from the first start of a cluster.
        cluster.machines.insert(3, Machine::new(Uuid::from_u128(9999)));
        for id in [2, 3] {
            cluster.start(id).await;
        }
        loop {
            let leader = cluster.leader().await;
            if cluster.epoch(leader) > epoch {
                break;
            }
            cluster.stop(leader).await;
            cluster.start(leader).await;
        }
        cluster.start(1).await;
        let why = tokio::time::timeout(PATIENCE, cluster.quorum(1).failed()).await.unwrap();
        assert!(why.contains("two quorums share this cluster id"), "{why}");
        assert_eq!(cluster.log_bytes(1), original);
    });
}

#[test]
fn entries_that_were_never_synced_are_durable_before_they_count_after_a_restart() {
    for sync_fails in [false, true] {
        for seed in 0..8 {
            let disk = Machine::new(Uuid::nil()).disk;
            let open = || log::MetadataLog::open(Arc::new(disk.clone()), &log_dir(), 1 << 30).unwrap();
            let mut log = open();
            // They fill more than one sync window.
            let records = types::Records([Bytes::from(vec![7; 300_000])].into());
            let entry = |index| types::Entry {
                log_id: types::log_id(1, index),
                payload: types::Payload::Normal(records.clone()).into(),
            };
            log.append((0..6).map(entry), 0, 1, &BTreeMap::new()).unwrap();
            if sync_fails {
                disk.inject(Fault { path_contains: ".log".to_owned(), call: Call::Sync, after: 0, times: 1 });
                assert!(log.file_to_sync().unwrap().sync().is_err());
            }
            drop(log);
            disk.kill();
            assert_eq!(open().contents.next_index(), 6);
            disk.crash(&mut Rng::new(seed));
            assert_eq!(open().contents.next_index(), 6, "seed {seed}");
        }
    }
}

#[test]
fn slow_links_cause_no_election_and_a_failed_leader_is_still_replaced() {
    for round_trip_ms in [100, 300, 700] {
        simulate(240..243, async |rng| {
            let mut cluster = Cluster::started(3, rng).await;
            let leader = cluster.leader().await;
            cluster.wait_until_named().await;
            let (epoch, round_trip) = (cluster.epoch(leader), Duration::from_millis(round_trip_ms));
            *cluster.round_trip.lock() = round_trip;
            for _ in 0..30 {
                sleep(Duration::from_millis(700)).await;
                let began = Instant::now();
                cluster.propose(leader, 1).await;
                assert!(
                    round_trip_ms > 300 || began.elapsed() < Duration::from_secs(1),
                    "{:?}",
                    began.elapsed()
                );
            }
            assert_eq!([1, 2, 3].map(|id| cluster.epoch(id)), [epoch; 3]);

            cluster.cut.lock().insert(leader);
            let began = Instant::now();
            let next = cluster.leader_of(&cluster.followers(leader)).await;
            cluster.propose(next, 1).await;
            let limit = Duration::from_secs(2) + 12 * round_trip;
            assert!(
                round_trip_ms > 300 || began.elapsed() < limit,
                "{:?} at {round_trip:?}",
                began.elapsed()
            );
        });
    }
}

#[test]
fn a_quorum_starts_over_slow_links() {
    for size in [3, 5] {
        simulate(244..248, async |rng| {
            let mut cluster = Cluster::new(size, rng);
            *cluster.round_trip.lock() = Duration::from_millis(300);
            let began = Instant::now();
            for id in 1..=size {
                cluster.start(id).await;
            }
            let leader = cluster.leader().await;
            cluster.propose(leader, 1).await;
            assert!(began.elapsed() < Duration::from_secs(6), "{:?}", began.elapsed());
        });
    }
}

#[test]
fn a_leader_that_is_often_starved_of_cpu_is_not_replaced() {
    simulate(250..253, async |rng| {
        let mut cluster = Cluster::started(3, rng).await;
        let leader = cluster.leader().await;
        cluster.wait_until_named().await;
        let epoch = cluster.epoch(leader);
        let tasks = cluster.machines[&leader].running.as_ref().unwrap().0.tasks.clone();
        for stall_ms in [400, 600, 1200, 900, 2000, 1500, 2400] {
            tasks.pause();
            sleep(Duration::from_millis(stall_ms)).await;
            tasks.resume();
            sleep(Duration::from_millis(300)).await;
            cluster.propose(leader, 1).await;
        }
        assert_eq!([1, 2, 3].map(|id| cluster.epoch(id)), [epoch; 3]);
    });
}

#[test]
fn a_replaced_leader_does_not_lead_while_its_leadership_channel_lags() {
    simulate(260..262, async |rng| {
        let cluster = Cluster::started(3, rng).await;
        let old = cluster.leader().await;
        cluster.machines[&old].running.as_ref().unwrap().0.tasks.pause_task(start::LEADERSHIP_TASK);
        cluster.cut.lock().insert(old);
        let new = cluster.leader_of(&cluster.followers(old)).await;
        cluster.cut.lock().clear();
        until("the old leader follows", || cluster.quorum(old).describe().leader == Some(new)).await;
        assert!(cluster.quorum(old).leadership().borrow().is_me);
        assert!(!cluster.quorum(old).leads_for_certain());
    });
}

#[test]
fn replication_continues_after_a_snapshot_overtakes_a_stream_that_backs_off() {
    // The delays cover one heartbeat interval: a heartbeat must find the shorter log within the stream's backoff.
    for delay_ms in (0..250).step_by(25) {
        simulate(262..264, async |rng| {
            let mut cluster = Cluster::started(3, rng).await;
            let leader = cluster.leader().await;
            cluster.wait_until_named().await;
            let follower = cluster.followers(leader)[0];
            cluster.assert_same().await;
            let copy = cluster.backup(follower);
            cluster.propose(leader, 3).await;
            cluster.assert_same().await;
            sleep(Duration::from_millis(delay_ms)).await;
            cluster.stop(follower).await;
            cluster.machines.insert(follower, copy);
            cluster.propose(leader, 3).await;
            cluster.quorum(leader).snapshot().await.unwrap();
            cluster.start(follower).await;
            sleep(Duration::from_secs(1)).await;
            let last = cluster.propose(leader, 1).await;
            cluster.wait_for(&[follower], last).await;
        });
    }
}

impl Cluster {
    /// Removes the files of a stopped controller whose names start with `prefix`.
    fn remove_files(&self, id: NodeId, prefix: &str) {
        let disk = &self.machines[&id].disk;
        for entry in disk.list(&log_dir()).unwrap().iter().filter(|entry| entry.name.starts_with(prefix)) {
            disk.remove_file(&log_dir().join(&entry.name)).unwrap();
        }
        disk.settle();
    }

    /// Three stopped controllers with five topics, and their last epoch.
    async fn stopped_with_topics(rng: Rng) -> (Cluster, LeaderEpoch) {
        let mut cluster = Cluster::new(3, rng);
        for id in 1..=3 {
            cluster.start(id).await;
        }
        let leader = cluster.leader().await;
        cluster.propose(leader, 5).await;
        cluster.assert_same().await;
        let epoch = cluster.epoch(leader);
        for id in 1..=3 {
            cluster.stop(id).await;
        }
        (cluster, epoch)
    }
}

#[test]
fn a_majority_without_quorum_state_continues_after_the_last_epoch_it_voted_in() {
    simulate(300..303, async |rng| {
        let (mut cluster, epoch) = Cluster::stopped_with_topics(rng).await;
        for id in [1, 2] {
            let vote = types::Vote::new(epoch as u64 + 10, RaftId(3));
            crate::quorum::quorum_state::write(&cluster.machines[&id].disk, &log_dir(), &vote, Uuid::nil())
                .unwrap();
            cluster.remove_files(id, "quorum-state");
            cluster.start(id).await;
        }
        let leader = cluster.leader().await;
        assert!(cluster.epoch(leader) > epoch + 10);
        cluster.assert_has_topics(leader, cluster.topics);
    });
}

#[test]
fn a_voter_that_lost_its_vote_or_synced_records_abstains_until_every_voter_responds() {
    for loses_vote in [true, false] {
        simulate(303..305, async |rng| {
            let (mut cluster, epoch) = Cluster::stopped_with_topics(rng).await;
            if loses_vote {
                cluster.remove_files(1, "quorum-state");
                cluster.remove_files(1, "ottla-voted-epoch-");
            } else {
                let disk = &cluster.machines[&1].disk;
                let bytes = read_file(disk, &segment(), 1 << 30).unwrap();
                replace_file(disk, &segment(), &bytes[..bytes.len() - 1]).unwrap();
            }
            cluster.start(1).await;
            cluster.start(2).await;
            cluster.assert_never_leads(&[1, 2]).await;
            cluster.start(3).await;
            let leader = cluster.leader().await;
            assert!(cluster.epoch(leader) > epoch);
            cluster.assert_same().await;
            cluster.assert_has_topics(1, cluster.topics);
        });
    }
}

#[test]
fn a_probe_tells_stopped_empty_and_misaddressed_controllers_apart() {
    simulate(200..201, async |rng| {
        let mut cluster = Cluster::started(3, rng).await;
        let leader = cluster.leader().await;
        cluster.propose(leader, 1).await;
        cluster.observe(4, 4).await;
        let followers = cluster.followers(leader);
        let (stopped, empty) = (followers[0], followers[1]);
        cluster.stop(stopped).await;
        cluster.stop(empty).await;
        cluster.machines.insert(empty, Machine::new(Uuid::from_u128(9999)));
        let config = QuorumConfig { cluster_id: "other".to_owned(), ..cluster.config(empty) };
        cluster.start_with(empty, config).await;
        let addresses = cluster.quorum(leader).controller_addresses("CONTROLLER");
        *cluster.round_trip.lock() = Duration::from_millis(10);
        for from in [leader, 4] {
            let quorum = cluster.quorum(from);
            let probe = |id: NodeId, at: NodeId| quorum.probe_controller(id, addresses[&at].clone());
            assert_eq!(probe(leader, leader).await, ControllerProbe::HasLog);
            let concurrent = tokio::join!(probe(empty, empty), probe(empty, empty));
            assert_eq!(concurrent, (ControllerProbe::EmptyLog, ControllerProbe::EmptyLog));
            assert_eq!(probe(stopped, leader).await, ControllerProbe::OtherNode);
            assert!(matches!(probe(stopped, stopped).await, ControllerProbe::Unreachable(_)));
        }
    });
}

#[test]
fn a_leader_that_is_cut_off_before_its_first_acknowledgement_stops_leading() {
    simulate(270..272, async |rng| {
        let mut cluster = Cluster::started(3, rng).await;
        let old = cluster.leader().await;
        let offset = cluster.propose(old, 1).await;
        let followers = cluster.followers(old);
        cluster.wait_for(&followers, offset).await;
        *cluster.round_trip.lock() = Duration::from_millis(20);
        cluster.crash(old).await;
        let leader = || followers.iter().copied().find(|id| cluster.quorum(*id).leads_for_certain());
        until("a follower is elected", || leader().is_some()).await;
        let new = leader().unwrap();
        assert_eq!(cluster.quorum(new).word_holds(QUIET), Duration::ZERO, "nothing is acknowledged yet");
        cluster.cut.lock().insert(new);
        until("its votes expire", || leader().is_none()).await;
    });
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum LateFollower {
    InSync,
    /// It has rejected a request, so the leader probes for the end of its log.
    Probed,
    /// It has synced the entries of a probe, and then lost its log.
    Emptied,
    LossReported,
    Acknowledged,
}

/// Responds as a follower whose acknowledgement of a probe arrives after a heartbeat has reported the loss of its log.
async fn acknowledge_late(directory_id: Uuid, stage: watch::Sender<LateFollower>, request: Bytes) -> Bytes {
    use LateFollower::*;
    const PARTIAL_SUCCESS: i8 = 1;
    const CONFLICT: i8 = 2;
    let mut body = request;
    let header = RequestHeader::decode(&mut body).unwrap();
    let request = RaftAppendEntriesRequest::decode(&mut body, 0).unwrap();
    let mut response = RaftAppendEntriesResponse { directory_id, ..Default::default() };
    let (now, has_entries) = (*stage.borrow(), !request.records.is_empty());
    match (now, has_entries, request.previous.index) {
        (InSync, true, _) => {
            stage.send_replace(Probed);
            response.outcome = CONFLICT;
        }
        (Probed, _, 2..) => response.outcome = CONFLICT,
        (Probed, true, -1) => {
            response.outcome = PARTIAL_SUCCESS;
            response.matching = RaftLogId { term: request.vote.term, index: 1 };
        }
        (Probed, true, _) => {
            stage.send_replace(Emptied);
            stage.subscribe().wait_for(|stage| *stage == LossReported).await.unwrap();
            sleep(Duration::from_millis(50)).await;
            stage.send_replace(Acknowledged);
        }
        (InSync | Probed, false, _) | (_, false, -1) => {}
        (_, true, -1) => std::future::pending().await,
        _ => {
            stage.send_modify(|stage| *stage = LossReported.max(*stage));
            response.outcome = CONFLICT;
        }
    }
    let mut out = BytesMut::new();
    let begun = frame::begin(&mut out);
    encode_response(&mut out, header.response_header_version(), header.correlation_id);
    response.encode(&mut out, 0).unwrap();
    frame::finish(&mut out, begun, 0).unwrap();
    out.freeze()
}

#[test]
fn a_late_acknowledgement_from_a_follower_that_lost_its_log_commits_nothing() {
    simulate(280..283, async |rng| {
        let mut cluster = Cluster::started(3, rng).await;
        let leader = cluster.leader().await;
        cluster.wait_until_named().await;
        cluster.propose(leader, 2).await;
        cluster.assert_same().await;
        let [late, absent] = cluster.followers(leader)[..] else { unreachable!() };
        cluster.stop(late).await;
        let (env, directory, stage) =
            (cluster.env(late), cluster.machines[&late].directory, watch::Sender::new(LateFollower::InSync));
        let listener = env.net.listen("", PORTS + late as u16).await.unwrap();
        let reached = stage.subscribe();
        let respond = move |request| acknowledge_late(directory, stage.clone(), request);
        env.tasks.spawn("listener", serve(listener, env.tasks.clone(), respond));
        cluster.stop(absent).await;
        sleep(Duration::from_secs(2)).await;

        let records = [cluster.topic(20)];
        let committed = tokio::time::timeout(QUIET, cluster.quorum(leader).propose_now(&records)).await;
        assert_eq!(*reached.borrow(), LateFollower::Acknowledged);
        assert!(committed.is_err(), "only the leader has the entry: {committed:?}");
    });
}

#[test]
fn only_a_transfer_from_the_current_leader_overrides_its_lease() {
    simulate(283..284, async |rng| {
        let cluster = Cluster::started(3, rng).await;
        let leader = cluster.leader().await;
        cluster.wait_until_named().await;
        cluster.assert_same().await;
        let [candidate, voter] = cluster.followers(leader)[..] else { unreachable!() };
        let epoch = cluster.epoch(leader) as u64;
        for (term, is_granted) in [(epoch + 2, false), (epoch + 1, true)] {
            let request = RaftVoteRequest {
                head: RaftHead {
                    cluster_id: "cluster".into(),
                    sender_id: candidate,
                    sender_directory_id: cluster.machines[&candidate].directory,
                    target_id: voter,
                    target_directory_id: cluster.machines[&voter].directory,
                },
                pre_vote: false,
                leadership_transfer: true,
                vote: messages::vote_to_wire(&types::Vote::new(term, RaftId(candidate))),
                last_entry: messages::log_id_to_wire(Some(&types::log_id(epoch, 1000))),
            };
            assert_eq!(cluster.quorum(voter).raft_vote(request).await.granted, is_granted, "epoch {term}");
        }
    });
}

#[test]
fn a_broker_keeps_receiving_the_log_after_its_controller_fails_to_rejoin() {
    for has_wrong_directory in [false, true] {
        simulate(290..292, async |rng| {
            let mut cluster = Cluster::started(3, rng).await;
            cluster.wait_until_named().await;
            let leader = cluster.leader().await;
            let removed = cluster.followers(leader)[0];
            let broker = RegisterBrokerRecord { broker_id: removed, broker_epoch: 1, ..Default::default() };
            cluster.quorum(leader).propose_now(&[broker.into()]).await.unwrap();
            let mut voter = as_voter(&cluster, removed);
            let deadline = Instant::now() + PATIENCE;
            cluster.quorum(leader).remove_voter(removed, voter.directory, deadline).await.unwrap();
            let last = cluster.propose(leader, 1).await;
            cluster.wait_for(&[removed], last).await;

            cluster.cut.lock().insert(removed);
            cluster.propose(leader, 2).await;
            if has_wrong_directory {
                voter.directory = Uuid::from_u128(9999);
            }
            let deadline = Instant::now() + Duration::from_secs(3);
            let added = cluster.quorum(leader).add_voter(removed, voter, deadline).await;
            assert_eq!(added, Err(VoterChangeError::Lagging(removed)));

            cluster.cut.lock().clear();
            let last = cluster.propose(leader, 1).await;
            cluster.wait_for(&[removed], last).await;
            assert!(!voter_ids(&cluster, leader).contains(&removed));
        });
    }
}

#[test]
fn an_observer_finds_the_leader_after_its_configured_controllers_are_removed() {
    simulate(292..294, async |rng| {
        let mut cluster = Cluster::started(5, rng).await;
        cluster.wait_until_named().await;
        let leader = cluster.leader().await;
        cluster.observe(7, 7777).await;
        let last = cluster.propose(leader, 1).await;
        cluster.wait_for(&[7], last).await;
        // These two are the observer's bootstrap servers.
        for id in [1, 2] {
            let (leader, directory) = (cluster.leader().await, cluster.machines[&id].directory);
            cluster.quorum(leader).remove_voter(id, directory, Instant::now() + PATIENCE).await.unwrap();
            cluster.stop(id).await;
            cluster.voters.remove(&id);
        }
        let leader = cluster.leader().await;
        cluster.crash(leader).await;
        let next = cluster.leader().await;
        let last = cluster.propose(next, 1).await;
        cluster.wait_for(&[7], last).await;
    });
}

#[test]
fn the_only_voter_leads_after_a_restart_while_a_removed_controller_still_runs() {
    simulate(294..296, async |rng| {
        let mut cluster = Cluster::standalone(rng).await;
        cluster.join(3, 1).await;
        let last = cluster.propose(3, 1).await;
        cluster.wait_for(&[1], last).await;
        let directory = cluster.machines[&1].directory;
        cluster.quorum(3).remove_voter(1, directory, Instant::now() + PATIENCE).await.unwrap();
        cluster.assert_never_leads(&[1]).await;
        let epoch = cluster.epoch(3);

        cluster.crash(3).await;
        cluster.quorum(1).suspect(3);
        cluster.assert_never_leads(&[1]).await;
        assert_eq!(cluster.epoch(1), epoch);
        cluster.bootstrap = vec![("host1".to_owned(), PORTS + 1)];
        cluster.start_dynamic(3).await;
        assert_eq!(cluster.leader_of(&[3]).await, 3);
    });
}

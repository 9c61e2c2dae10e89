//! Controllers whose disk or state machine hangs, and leaders that lose their vote.

use tokio::sync::oneshot;

use super::safety::until;
use super::*;
use crate::quorum::log_store::FILES_TASK;

const TAKEOVER_MAX: Duration = Duration::from_secs(3);

impl Cluster {
    fn tasks(&self, id: NodeId) -> &Tasks {
        &self.machines[&id].running.as_ref().unwrap().0.tasks
    }

    /// Three idle voters, their leader and its followers.
    async fn idle(rng: Rng) -> (Cluster, NodeId, [NodeId; 2]) {
        let cluster = Cluster::started(3, rng).await;
        let leader = cluster.leader().await;
        for (id, machine) in &cluster.machines {
            let recovery = &cluster.quorum(*id).voter().unwrap().links.recovery;
            until("the directory is registered", || recovery.is_registered(machine.directory)).await;
        }
        cluster.assert_same().await;
        let followers = cluster.followers(leader).try_into().unwrap();
        (cluster, leader, followers)
    }

    /// Blocks the task that applies the log until the result is dropped.
    async fn hang_apply(&self, id: NodeId) -> oneshot::Sender<()> {
        let (release, released) = oneshot::channel::<()>();
        let raft = &self.quorum(id).voter().unwrap().raft;
        raft.external_state_machine_request(|_| Box::pin(async { drop(released.await) })).await.unwrap();
        release
    }
}

#[test]
fn a_leader_that_cannot_apply_steps_down_and_is_not_elected_until_it_can() {
    simulate(400..403, async |rng| {
        let lines = Lines::take();
        let (mut cluster, stuck, followers) = Cluster::idle(rng).await;
        let (hang, began) = (cluster.hang_apply(stuck).await, Instant::now());
        let records = [cluster.topic(20)];
        let proposed = tokio::time::timeout(TAKEOVER_MAX, cluster.quorum(stuck).propose_now(&records)).await;
        assert!(matches!(proposed, Ok(Err(ProposeError::NotLeader(_)))), "{proposed:?}");
        let next = cluster.leader_of(&followers).await;
        cluster.propose(next, 1).await;
        assert!(began.elapsed() < TAKEOVER_MAX, "{:?}", began.elapsed());
        assert_eq!(lines.with("has not applied committed metadata").len(), 1);

        // It still votes, so the last follower is elected.
        cluster.crash(next).await;
        cluster.assert_never_leads(&[stuck]).await;
        let last = cluster.leader().await;
        drop(hang);
        cluster.assert_same().await;
        cluster.quorum(last).hand_over().await;
        assert_eq!(cluster.leader().await, stuck);
    });
}

#[test]
fn a_leader_whose_disk_hangs_steps_down_and_keeps_applying_as_a_follower() {
    simulate(403..406, async |rng| {
        let (mut cluster, hung, followers) = Cluster::idle(rng).await;
        // The new leader needs several probes to find the end of this log.
        cluster.propose(hung, 100).await;
        cluster.tasks(hung).pause_task(FILES_TASK);
        let began = Instant::now();
        cluster.propose(hung, 1).await;
        let next = cluster.leader_of(&followers).await;
        assert!(began.elapsed() < TAKEOVER_MAX, "{:?}", began.elapsed());
        // The hung voter cannot respond to the vote request, which holds up its connection until it times out.
        sleep(Duration::from_secs(1)).await;
        for _ in 0..20 {
            let (last, proposed) = (cluster.propose(next, 1).await, Instant::now());
            cluster.wait_for(&[hung], last).await;
            assert!(proposed.elapsed() < Duration::from_secs(1), "{:?}", proposed.elapsed());
            sleep(Duration::from_secs(1)).await;
        }
        assert_eq!(cluster.leader().await, next);
        cluster.tasks(hung).resume();
        cluster.assert_same().await;
    });
}

#[test]
fn a_voter_whose_disk_hangs_neither_votes_nor_acknowledges() {
    simulate(406..409, async |rng| {
        let (mut cluster, leader, [hung, other]) = Cluster::idle(rng).await;
        let synced = cluster.quorum(leader).image().offset() + 1;
        cluster.tasks(hung).pause_task(FILES_TASK);
        cluster.propose(leader, 3).await;
        sleep(TAKEOVER_MAX).await;
        cluster.crash(leader).await;
        cluster.assert_never_leads(&[hung, other]).await;

        // The new leader's first requests have only entries that this voter holds in memory.
        cluster.start(leader).await;
        let next = cluster.leader_of(&[leader, other]).await;
        let last = cluster.propose(next, 1).await;
        cluster.wait_for(&[hung], last).await;
        let voters = cluster.quorum(next).describe().voters;
        assert!(voters.iter().any(|it| it.id == hung && it.log_end_offset <= synced), "{voters:?}");
        cluster.tasks(hung).resume();
        cluster.assert_same().await;
    });
}

#[test]
fn a_stalled_leader_without_a_successor_continues_in_its_epoch() {
    for are_all_stuck in [true, false] {
        simulate(409..411, async |rng| {
            let (mut cluster, leader, followers) = Cluster::idle(rng).await;
            let (epoch, mut hangs) = (cluster.epoch(leader), Vec::new());
            if are_all_stuck {
                for id in 1..=3 {
                    hangs.push(cluster.hang_apply(id).await);
                }
            } else {
                cluster.stop(followers[0]).await;
                cluster.tasks(leader).pause_task(FILES_TASK);
            }
            let records = [cluster.topic(20)];
            let recovers = async {
                cluster.assert_never_leads(&followers[1..]).await;
                hangs.clear();
                cluster.tasks(leader).resume();
            };
            tokio::join!(cluster.quorum(leader).propose_now(&records), recovers).0.unwrap();
            cluster.propose(leader, 1).await;
            assert_eq!((cluster.leader().await, cluster.epoch(leader)), (leader, epoch));
        });
    }
}

#[test]
fn an_only_voter_continues_after_its_disk_has_hung() {
    simulate(411..412, async |rng| {
        let mut cluster = Cluster::standalone(rng).await;
        let (epoch, records) = (cluster.epoch(3), [cluster.topic(20)]);
        cluster.tasks(3).pause_task(FILES_TASK);
        let recovers = async {
            until("the write is stalled", || cluster.quorum(3).voter().unwrap().log.backlog().is_stalled())
                .await;
            sleep(TAKEOVER_MAX).await;
            assert!(cluster.quorum(3).leads_for_certain());
            cluster.tasks(3).resume();
        };
        tokio::join!(cluster.quorum(3).propose_now(&records), recovers).0.unwrap();
        assert_eq!(cluster.epoch(3), epoch);
    });
}

#[test]
fn a_removed_leader_that_is_also_a_broker_hands_over_and_keeps_receiving_the_log() {
    simulate(412..415, async |rng| {
        let (mut cluster, removed, voters) = Cluster::idle(rng).await;
        let broker = RegisterBrokerRecord { broker_id: removed, broker_epoch: 1, ..Default::default() };
        cluster.quorum(removed).propose_now(&[broker.into()]).await.unwrap();
        let (directory, began) = (cluster.machines[&removed].directory, Instant::now());
        cluster.quorum(removed).remove_voter(removed, directory, began + PATIENCE).await.unwrap();
        let next = cluster.leader_of(&voters).await;
        assert!(began.elapsed() < Duration::from_secs(1), "{:?}", began.elapsed());
        let last = cluster.propose(next, 1).await;
        cluster.wait_for(&[removed], last).await;
        assert!(!cluster.quorum(removed).leadership().borrow().is_me);
    });
}

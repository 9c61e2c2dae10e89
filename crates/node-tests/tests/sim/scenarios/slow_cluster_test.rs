//! Slow links, starved processes, healing partitions and hung disks.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use super::scenario::{BROKERS, Scenario, end_offset, ms, name, produce, with_controllers};
use crate::schema::api::DeleteRecordsRequest;
use crate::schema::api::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use crate::types::NodeId;

#[path = "unreachable_test.rs"]
mod unreachable;

/// The task that runs the fsyncs of partition logs.
const SYNC_TASK: &str = "sync lane";

/// Produces to broker 1 with acks=all until `fault` ends. Returns the longest time without an acknowledgement, and how many produces failed.
async fn gap_during(cluster: &Scenario, fault: impl Future<Output = ()>) -> (Duration, usize) {
    let mut client = cluster.client(1).await;
    let (mut acknowledged, mut gap, mut failures) = (Instant::now(), Duration::ZERO, 0);
    let load = async {
        loop {
            match produce(&mut client, "t", -1).await {
                Ok(_) => gap = gap.max(std::mem::replace(&mut acknowledged, Instant::now()).elapsed()),
                Err(_) => failures += 1,
            }
            sleep(ms(20)).await;
        }
    };
    tokio::select! {
        biased;
        () = fault => {}
        () = load => {}
    }
    (gap.max(acknowledged.elapsed()), failures)
}

#[test]
fn slow_links_cause_no_fencing_and_no_errors() {
    for (round_trip, gap_max) in [(300, 2000), (700, 3000)] {
        with_controllers(&[4], async |cluster| {
            let before = cluster.state(4, "t");
            let slow = async {
                // The latency rises in two steps.
                for round_trip in [300, round_trip] {
                    for (id, host) in &cluster.hosts {
                        cluster
                            .hosts
                            .range(id + 1..)
                            .for_each(|(_, other)| host.net.set_round_trip(&other.net, round_trip));
                    }
                    sleep(ms(20_000)).await;
                }
                // Every broker has to connect again at this latency.
                cluster.kill(4).await;
                cluster.start(4).await;
                sleep(ms(30_000)).await;
            };
            let (gap, failures) = gap_during(cluster, slow).await;
            assert!(
                gap < ms(gap_max) && failures == 0,
                "{round_trip} ms: a gap of {gap:?}, {failures} errors"
            );
            assert_eq!(cluster.state(4, "t"), before, "{round_trip} ms: a broker was fenced");
        });
    }
}

#[test]
fn a_follower_behind_a_slow_link_catches_up_with_a_moving_log_start() {
    with_controllers(&[4], async |cluster| {
        cluster.kill(3).await;
        cluster.hosts[&3].net.set_round_trip(&cluster.hosts[&1].net, 300);
        let mut client = cluster.client(1).await;
        // The log start moves less often than once per round trip, and more often than once per two.
        let load = async {
            loop {
                let offset = produce(&mut client, "t", 1).await.unwrap();
                let partition = DeleteRecordsPartition::default().with_offset((offset - 5).max(0));
                let topic =
                    DeleteRecordsTopic::default().with_name(name("t")).with_partitions(vec![partition]);
                client.call(2, &DeleteRecordsRequest::default().with_topics(vec![topic])).await.unwrap();
                sleep(ms(500)).await;
            }
        };
        let is_in_isr = || cluster.image(4).topics().partition("t", 0).unwrap().isr.contains(&3);
        let catch_up = async {
            sleep(ms(10_000)).await;
            assert!(!is_in_isr());
            cluster.start(3).await;
            let began = Instant::now();
            while !is_in_isr() {
                assert!(began.elapsed() < ms(30_000), "broker 3 has not joined the ISR");
                sleep(ms(100)).await;
            }
        };
        tokio::select! {
            biased;
            () = catch_up => {}
            () = load => {}
        }
    });
}

#[test]
fn starved_nodes_get_slow_and_keep_their_leaders() {
    with_controllers(&[4], async |cluster| {
        let before = cluster.state(4, "t");
        // Each node runs for a tenth of the time, in ever longer periods that differ from node to node.
        let starve = async |id: NodeId| {
            for stall in [200, 400, 700, 1200, 2000] {
                let stall = stall + stall * u64::from(id.unsigned_abs()) / 23;
                for _ in 0..8 {
                    cluster.tasks(id).pause();
                    sleep(ms(stall)).await;
                    cluster.tasks(id).resume();
                    sleep(ms(stall / 9)).await;
                }
            }
        };
        let (gap, _) = gap_during(cluster, async { drop(join_all([1, 2, 3, 4].map(&starve)).await) }).await;
        assert_eq!(cluster.state(4, "t"), before, "a broker was fenced");
        assert!(gap < ms(10_000), "{gap:?}");
    });
}

#[test]
fn writes_resume_soon_after_a_total_partition_heals() {
    for controllers in [&[4][..], &BROKERS] {
        for length in [2300, 16_000, 16_250, 41_100] {
            with_controllers(controllers, async |cluster| {
                let nodes: Vec<NodeId> = cluster.hosts.keys().copied().collect();
                let partition = async {
                    sleep(ms(1000)).await;
                    (0..nodes.len()).for_each(|at| cluster.cut(nodes[at], &nodes[at + 1..]));
                    sleep(ms(length)).await;
                };
                gap_during(cluster, partition).await;
                cluster.heal();
                let took = cluster.until_writable(&BROKERS).await;
                assert!(took < ms(2000), "{controllers:?}, {length} ms: writes resumed after {took:?}");
            });
        }
    }
}

#[test]
fn a_leader_whose_disk_hangs_hands_over_if_it_can() {
    with_controllers(&[4], async |cluster| {
        cluster.create_topic("pair", &[1, 2]).await;
        cluster.create_topic("followed", &[2, 1, 3]).await;
        sleep(ms(1000)).await;
        let mut client = cluster.client(1).await;
        cluster.tasks(1).pause_task(SYNC_TASK);
        produce(&mut client, "t", 1).await.unwrap();
        let took = cluster.until_writable(&[2, 3]).await;
        assert!(took < ms(5000), "{took:?}");
        assert_eq!(cluster.state(4, "pair").0, 2, "one other ISR member is enough");

        let began = Instant::now();
        produce(&mut cluster.client(2).await, "followed", -1).await.unwrap();
        assert!(
            began.elapsed() < ms(2000),
            "it blocked a partition that it follows for {:?}",
            began.elapsed()
        );
        let settled = ["t", "pair", "followed"].map(|topic| cluster.state(4, topic));
        sleep(ms(30_000)).await;
        assert_eq!(["t", "pair", "followed"].map(|topic| cluster.state(4, topic)), settled);
        assert_eq!(end_offset(&mut client, "solo").await, Ok(0), "it still leads what has no other replica");

        cluster.tasks(1).resume();
        sleep(ms(3000)).await;
        assert_eq!(cluster.image(4).topics().partition("t", 0).unwrap().isr.len(), 3);
    });
}

/// `slow_disk` has the tests of a disk that is slower than the others.
#[test]
fn disks_that_are_equally_slow_do_not_count_as_hung() {
    with_controllers(&[4], async |cluster| {
        let before = cluster.state(4, "t");
        let slow = async {
            for fsync in [2000, 4000, 2000, 6000, 6000] {
                (1..=3).for_each(|id| cluster.tasks(id).pause_task(SYNC_TASK));
                sleep(ms(fsync)).await;
                (1..=3).for_each(|id| cluster.tasks(id).resume());
                sleep(ms(10)).await;
            }
        };
        assert_eq!(gap_during(cluster, slow).await.1, 0);
        assert_eq!(cluster.state(4, "t"), before);
    });
}

//! A broker's probes do not grow with the cluster, and a cluster that is larger than the probed sample keeps the guarantees of leases.

use kafka_protocol::protocol::Request as _;
use tokio::time::{Instant, sleep};

use super::scenario::{BROKERS, Scenario, end_offset, ms, produce, with_brokers};
use crate::schema::api::MetadataRequest;
use crate::schema::messages::replica_synced::ReplicaSyncedRequest;
use crate::types::{ErrorCode, NodeId};

const CONTROLLER: NodeId = 200;
/// Requests are counted for two lease periods.
const WINDOW_MS: u64 = 3000;
const IDLE_PROBES_MAX: usize = 2;
/// Six peers, each probed four times per lease period, and once more at each end of the window.
const OUTAGE_PROBES_MAX: usize = 6 * 10;

/// Runs `script` on brokers 1 to `count`. Broker 1 leads the topic `t`.
fn with_cluster_of(count: NodeId, script: impl AsyncFnOnce(&Scenario)) {
    with_brokers(&Vec::from_iter(1..=count), &[CONTROLLER], &[], async |cluster| {
        cluster.create_topic("t", &BROKERS).await;
        sleep(ms(1000)).await;
        Box::pin(script(cluster)).await;
    });
}

/// The most probes that one broker sends during `period`.
async fn most_probes(cluster: &Scenario, period: impl Future<Output = ()>) -> usize {
    let requests = || cluster.hosts.values().map(|host| host.traffic.requests.lock());
    requests().for_each(|mut sent| sent.clear());
    period.await;
    requests().filter_map(|sent| sent.get(&ReplicaSyncedRequest::KEY).copied()).max().unwrap_or(0)
}

/// Checks for one window that broker 1 serves `t` and keeps its client's connection open.
async fn serves(cluster: &Scenario) {
    let (mut client, began) = (cluster.client(1).await, Instant::now());
    while began.elapsed() < ms(WINDOW_MS) {
        assert_eq!(end_offset(&mut client, "t").await, Ok(0), "after {:?}", began.elapsed());
        client.call(12, &MetadataRequest::default()).await.unwrap();
        sleep(ms(20)).await;
    }
}

#[test]
fn a_hundred_brokers_probe_as_rarely_as_ten_before_during_and_after_an_outage() {
    for count in [10, 100] {
        with_cluster_of(count, async |cluster| {
            let idle = most_probes(cluster, sleep(ms(WINDOW_MS))).await;
            assert!((1..=IDLE_PROBES_MAX).contains(&idle), "{count} brokers: {idle} probes while idle");

            cluster.tasks(CONTROLLER).pause();
            let outage = most_probes(cluster, serves(cluster)).await;
            assert!(outage <= OUTAGE_PROBES_MAX, "{count} brokers: {outage} probes in the outage");

            cluster.tasks(CONTROLLER).resume();
            sleep(ms(1500)).await;
            let after = most_probes(cluster, sleep(ms(WINDOW_MS))).await;
            assert!(after <= IDLE_PROBES_MAX, "{count} brokers: {after} probes after the outage");
        });
    }
}

#[test]
fn late_heartbeats_and_late_probes_do_not_spread_probes_to_all_brokers() {
    with_cluster_of(16, async |cluster| {
        for round_trip in [200, 450] {
            for (id, host) in &cluster.hosts {
                for (_, other) in cluster.hosts.range(id + 1..) {
                    host.net.set_round_trip(&other.net, round_trip);
                }
            }
            let probes = most_probes(cluster, serves(cluster)).await;
            assert!(probes <= OUTAGE_PROBES_MAX, "{round_trip} ms: {probes} probes");
        }
    });
}

#[test]
fn a_leader_finds_the_majority_in_time_when_the_controller_and_a_follower_hang() {
    for follower_hangs_after in [0, 900, 2000] {
        with_cluster_of(16, async |cluster| {
            cluster.tasks(CONTROLLER).pause();
            let hang = async {
                sleep(ms(follower_hangs_after)).await;
                cluster.tasks(3).pause();
            };
            tokio::join!(hang, serves(cluster));
            serves(cluster).await;
            cluster.tasks(3).resume();
            cluster.tasks(CONTROLLER).resume();
        });
    }
}

#[test]
fn a_leader_in_a_minority_stops_although_most_of_its_peers_have_no_controller() {
    with_cluster_of(16, async |cluster| {
        let minority = [1, 3, 4, 9, 10, 11];
        let others = Vec::from_iter(cluster.hosts.keys().copied().filter(|id| !minority.contains(id)));
        minority.iter().for_each(|id| cluster.cut(*id, &others));
        sleep(ms(1500)).await;
        assert_eq!(produce(&mut cluster.client(1).await, "t", 1).await, Err(ErrorCode::NotLeaderOrFollower));
        assert!(cluster.replicas(1).may_be_cut_off());
    });
}

#[test]
fn a_leader_connects_to_new_followers_at_once() {
    with_cluster_of(10, async |cluster| {
        let create = async {
            cluster.create_topic("wide", &[1, 4, 5, 6, 7, 8]).await;
            sleep(ms(500)).await;
        };
        assert!(most_probes(cluster, create).await >= 5);
    });
}

#[test]
fn many_followers_and_the_majority_take_no_more_probes_than_a_few() {
    with_cluster_of(40, async |cluster| {
        cluster.create_topic("wide", &Vec::from_iter(1..=20)).await;
        sleep(ms(1000)).await;
        for (hung, limit) in [(CONTROLLER, OUTAGE_PROBES_MAX * 3 / 2), (3, OUTAGE_PROBES_MAX * 5 / 2)] {
            cluster.tasks(hung).pause();
            serves(cluster).await;
            let probes = most_probes(cluster, serves(cluster)).await;
            assert!(probes <= limit, "{probes} probes after node {hung} hung");
        }
        cluster.tasks(3).resume();
        cluster.tasks(CONTROLLER).resume();
    });
}

#[test]
fn extended_promises_of_the_majority_do_not_keep_a_cut_off_leader_serving() {
    with_cluster_of(40, async |cluster| {
        [CONTROLLER, 3].iter().for_each(|id| cluster.tasks(*id).pause());
        sleep(ms(1200)).await;
        cluster.cut(1, &Vec::from_iter(cluster.hosts.keys().copied().filter(|id| *id != 1)));
        [CONTROLLER, 3].iter().for_each(|id| cluster.tasks(*id).resume());
        sleep(ms(1500)).await;
        assert_eq!(produce(&mut cluster.client(1).await, "t", 1).await, Err(ErrorCode::NotLeaderOrFollower));
    });
}

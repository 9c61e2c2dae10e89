//! A connection that reaches the wrong node carries no request that counts, and is replaced once the name is right.

use futures_util::future::join_all;
use kafka_protocol::protocol::Request as _;
use tokio::time::sleep;

use super::node::host_name;
use super::scenario::{BROKERS, Scenario, end_offset, ms, with_brokers, with_controllers};
use crate::schema::api::ApiVersionsRequest;
use crate::telemetry::lines::Lines;
use crate::types::{ErrorCode, NodeId};

/// Has `node` reach the host of `actual` under the name of `intended`.
fn misdirect(cluster: &Scenario, node: NodeId, intended: NodeId, actual: NodeId) {
    cluster.hosts[&node].traffic.stale_names.lock().insert(host_name(intended), host_name(actual));
}

fn correct_names(cluster: &Scenario) {
    cluster.hosts.values().for_each(|host| host.traffic.stale_names.lock().clear());
}

#[test]
fn nodes_that_restart_on_each_others_addresses_recover_when_the_names_follow() {
    // The controllers, the nodes that restart with stale names, and the nodes whose names are rotated.
    let cases: [(&[NodeId], &[NodeId], [NodeId; 3]); 4] = [
        (&[4], &BROKERS, BROKERS),
        (&BROKERS, &BROKERS, BROKERS),
        (&[4, 5, 6], &BROKERS, [4, 5, 6]),
        (&[4, 5, 6], &[1, 2, 3, 4, 5, 6], [4, 5, 6]),
    ];
    for (controllers, restarted, [a, b, c]) in cases {
        with_controllers(controllers, async |cluster| {
            let lines = Lines::take();
            join_all(restarted.iter().map(|id| cluster.kill(*id))).await;
            for &node in restarted {
                for (intended, actual) in [(a, b), (b, c), (c, a)] {
                    misdirect(cluster, node, intended, actual);
                }
            }
            let names_follow = async {
                sleep(ms(8000)).await;
                correct_names(cluster);
            };
            tokio::join!(join_all(restarted.iter().map(|id| cluster.start(*id))), names_follow);
            cluster.until_writable(&BROKERS).await;
            cluster.create_topic("forwarded", &BROKERS).await;
            assert!(!lines.with("reached the wrong node").is_empty(), "{controllers:?}");
        });
    }
}

#[test]
fn a_promise_from_the_wrong_broker_does_not_count() {
    with_controllers(&[4], async |cluster| {
        cluster.kill(1).await;
        misdirect(cluster, 1, 2, 3);
        cluster.start(1).await;
        cluster.create_topic("pair", &[1, 2]).await;
        sleep(ms(2000)).await;
        let mut client = cluster.client(1).await;
        assert_eq!(end_offset(&mut client, "pair").await, Ok(0));
        // Broker 3 keeps promising, because the paused controller replaces no leader. Its own heartbeats must not be overdue, or it
        // would be a witness of an outage.
        cluster.tasks(3).pause_task("broker heartbeats");
        cluster.replicas(3).lease().controller_responded();
        cluster.tasks(4).pause();
        sleep(ms(3000)).await;
        assert_eq!(end_offset(&mut client, "pair").await, Err(ErrorCode::NotLeaderOrFollower));
        correct_names(cluster);
        sleep(ms(1000)).await;
        assert_eq!(end_offset(&mut client, "pair").await, Ok(0));
        cluster.tasks(3).resume();
        cluster.tasks(4).resume();
    });
}

#[test]
fn a_controller_of_another_cluster_is_only_asked_for_its_identity() {
    with_brokers(&[2], &[4], &[], async |cluster| {
        let lines = Lines::take();
        cluster.kill(2).await;
        cluster.hosts[&2].properties.lock().push("log.dirs=/other");
        *cluster.hosts[&2].cluster_id.lock() = "AAAAAAAAQACAAAAAAAAAAQ";
        let requests = &cluster.hosts[&2].traffic.requests;
        requests.lock().clear();
        assert!(tokio::time::timeout(ms(5000), cluster.start(2)).await.is_err(), "it keeps trying");
        // The vote request is a probe in term 0, whose rejection names the controller's cluster id.
        let expected = [ApiVersionsRequest::KEY, crate::schema::messages::raft::RaftVoteRequest::KEY];
        assert_eq!(Vec::from_iter(requests.lock().keys().copied()), expected);
        assert_eq!(lines.with("reached the wrong node: it belongs to a different cluster").len(), 2);
    });
}

//! Brokers keep serving without a controller, and a leader that may have been replaced stops.

use futures_util::future::join_all;
use kafka_protocol::protocol::StrBytes;
use tokio::time::{Instant, sleep};

use super::client::Client;
use super::node::CONTROLLER_PORT;
use super::scenario::{
    BROKERS, Scenario, end_offset, ms, name, outcome, produce, with_controllers, with_properties,
};
use crate::schema::api::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use crate::schema::api::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use crate::schema::api::fetch_request::{FetchPartition, FetchTopic};
use crate::schema::api::metadata_request::MetadataRequestTopic;
use crate::schema::api::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use crate::schema::api::offset_for_leader_epoch_request::{OffsetForLeaderPartition, OffsetForLeaderTopic};
use crate::schema::api::{
    AddPartitionsToTxnRequest, AlterPartitionReassignmentsRequest, EndTxnRequest, FetchRequest,
    FindCoordinatorRequest, HeartbeatRequest, InitProducerIdRequest, MetadataRequest, OffsetCommitRequest,
    OffsetForLeaderEpochRequest,
};
use crate::types::ErrorCode;

/// The id of the group and of the transactional producer.
const ID: StrBytes = StrBytes::from_static_str("x");

/// Has broker 1 coordinate all groups and transactions, and fetch its first block of producer ids.
async fn coordinate_on_first_broker(cluster: &Scenario) {
    cluster.create_topic("__consumer_offsets", &BROKERS).await;
    cluster.create_topic("__transaction_state", &BROKERS).await;
    sleep(ms(1000)).await;
    writes(&mut cluster.client(1).await).await;
}

async fn fetch(client: &mut Client, topic: &'static str, offset: i64) -> Result<(), ErrorCode> {
    let partition = FetchPartition::default().with_fetch_offset(offset).with_partition_max_bytes(100);
    let topic = FetchTopic::default().with_topic(name(topic)).with_partitions(vec![partition]);
    let request = FetchRequest::default().with_replica_id((-1).into()).with_session_epoch(-1);
    let fetched = client.call(11, &request.with_max_bytes(100).with_topics(vec![topic])).await.unwrap();
    outcome(fetched.responses[0].partitions[0].error_code, ())
}

/// The end offset of a leader epoch, which a consumer requests to validate its position.
async fn end_of_epoch(client: &mut Client, topic: &'static str, epoch: i32) -> Result<i64, ErrorCode> {
    let partition =
        OffsetForLeaderPartition::default().with_current_leader_epoch(-1).with_leader_epoch(epoch);
    let topic = OffsetForLeaderTopic::default().with_topic(name(topic)).with_partitions(vec![partition]);
    let request = OffsetForLeaderEpochRequest::default().with_replica_id((-1).into());
    let response = client.call(4, &request.with_topics(vec![topic])).await.unwrap();
    let end = &response.topics[0].partitions[0];
    outcome(end.error_code, end.end_offset)
}

/// Requests that need no follower.
async fn reads(client: &mut Client) {
    let topic = MetadataRequestTopic::default().with_name(Some(name("t")));
    let metadata = client.call(12, &MetadataRequest::default().with_topics(Some(vec![topic]))).await.unwrap();
    assert_eq!(metadata.topics[0].partitions[0].leader_id.0, 1, "Metadata");
    produce(client, "t", 1).await.expect("acks=1");
    produce(client, "solo", -1).await.expect("one replica");
    end_offset(client, "t").await.expect("ListOffsets");
    fetch(client, "t", 0).await.expect("Fetch");
    let found = client.call(3, &FindCoordinatorRequest::default().with_key(ID)).await.unwrap();
    assert_eq!(outcome(found.error_code, found.node_id.0), Ok(1), "FindCoordinator");
}

/// Only a coordinator that is serving can tell that the member is unknown.
async fn group_heartbeat(client: &mut Client) {
    let heartbeat = HeartbeatRequest::default().with_group_id(ID.into()).with_member_id(ID);
    let response = client.call(4, &heartbeat).await.unwrap();
    assert_eq!(outcome(response.error_code, ()), Err(ErrorCode::UnknownMemberId), "Heartbeat");
}

/// Requests that wait for the ISR.
async fn writes(client: &mut Client) {
    produce(client, "t", -1).await.expect("acks=all");
    let partitions = vec![OffsetCommitRequestPartition::default()];
    let topic = OffsetCommitRequestTopic { name: name("t"), partitions, ..Default::default() };
    let commit = OffsetCommitRequest { group_id: ID.into(), topics: vec![topic], ..Default::default() };
    let committed = client.call(8, &commit).await.unwrap();
    outcome(committed.topics[0].partitions[0].error_code, ()).expect("OffsetCommit");

    let init = InitProducerIdRequest::default().with_transactional_id(Some(ID.into()));
    let producer = client.call(2, &init.with_transaction_timeout_ms(10_000)).await.unwrap();
    outcome(producer.error_code, ()).expect("InitProducerId");
    let topic = AddPartitionsToTxnTopic::default().with_name(name("t")).with_partitions(vec![0]);
    let add = AddPartitionsToTxnRequest::default()
        .with_v3_and_below_transactional_id(ID.into())
        .with_v3_and_below_producer_id(producer.producer_id)
        .with_v3_and_below_producer_epoch(producer.producer_epoch)
        .with_v3_and_below_topics(vec![topic]);
    let added = client.call(3, &add).await.unwrap();
    let added = &added.results_by_topic_v3_and_below[0].results_by_partition[0];
    outcome(added.partition_error_code, ()).expect("AddPartitionsToTxn");
    let end = EndTxnRequest::default()
        .with_transactional_id(ID.into())
        .with_producer_id(producer.producer_id)
        .with_producer_epoch(producer.producer_epoch);
    outcome(client.call(3, &end.with_committed(true)).await.unwrap().error_code, ()).expect("EndTxn");
    // The markers are written before the next transaction begins.
    sleep(ms(100)).await;
}

/// Checks that no request fails or waits during `fault` and for a session timeout after it, and that no broker is fenced.
async fn serves_throughout(cluster: &Scenario, fault: impl Future<Output = ()>) {
    coordinate_on_first_broker(cluster).await;
    let (before, mut client) = (cluster.state(1, "t"), cluster.client(1).await);
    let load = async {
        loop {
            let began = Instant::now();
            reads(&mut client).await;
            group_heartbeat(&mut client).await;
            writes(&mut client).await;
            assert!(began.elapsed() < ms(500), "a round of requests took {:?}", began.elapsed());
        }
    };
    tokio::select! {
        biased;
        () = async { fault.await; sleep(ms(12_000)).await } => {}
        () = load => {}
    }
    // The controller is back.
    cluster.create_topic("after", &BROKERS).await;
    assert_eq!(cluster.state(1, "t"), before, "a broker was fenced");
}

#[test]
fn brokers_serve_while_the_only_controller_is_down() {
    with_controllers(&[4], async |cluster| {
        let fault = async {
            cluster.kill(4).await;
            sleep(ms(20_000)).await;
            cluster.start(4).await;
        };
        serves_throughout(cluster, fault).await;
    });
}

#[test]
fn a_controller_that_was_paused_fences_no_broker() {
    with_controllers(&[4], async |cluster| {
        let fault = async {
            cluster.tasks(4).pause();
            sleep(ms(20_000)).await;
            cluster.tasks(4).resume();
        };
        serves_throughout(cluster, fault).await;
    });
}

#[test]
fn a_controller_whose_quorum_was_slow_gives_a_late_broker_a_whole_session() {
    with_controllers(&[4, 5], async |cluster| {
        let before = cluster.state(1, "t");
        cluster.cut(4, &[5]);
        sleep(ms(1000)).await;
        cluster.hosts[&4].net.mend_all();
        cluster.create_topic("after", &BROKERS).await;
        cluster.tasks(3).pause();
        sleep(ms(6000)).await;
        assert_eq!(cluster.state(1, "t"), before, "a broker was fenced");
        sleep(ms(4000)).await;
        assert_ne!(cluster.state(1, "t"), before, "the session has expired");
        cluster.tasks(3).resume();
    });
}

#[test]
fn a_controller_that_was_cut_off_from_all_brokers_fences_none() {
    with_controllers(&[4], async |cluster| {
        let fault = async {
            cluster.cut(4, &BROKERS);
            sleep(ms(20_000)).await;
            cluster.hosts[&4].net.mend_all();
        };
        serves_throughout(cluster, fault).await;
    });
}

#[test]
fn a_combined_controller_whose_port_is_blocked_fences_no_broker() {
    with_controllers(&[3], async |cluster| {
        let net = &cluster.hosts[&3].net;
        let fault = async {
            net.set_port_blocked(CONTROLLER_PORT, true);
            sleep(ms(30_000)).await;
            net.set_port_blocked(CONTROLLER_PORT, false);
        };
        serves_throughout(cluster, fault).await;
    });
}

#[test]
fn a_combined_controller_whose_port_is_blocked_moves_no_leader() {
    with_controllers(&[3], async |cluster| {
        let net = &cluster.hosts[&3].net;
        let fault = async {
            net.set_port_blocked(CONTROLLER_PORT, true);
            sleep(ms(2000)).await;
            let partition = ReassignablePartition::default().with_replicas(Some(vec![2.into(), 3.into()]));
            let topic = ReassignableTopic::default().with_name(name("t")).with_partitions(vec![partition]);
            let request =
                AlterPartitionReassignmentsRequest::default().with_timeout_ms(2000).with_topics(vec![topic]);
            let response = cluster.client(3).await.call(0, &request).await.unwrap();
            assert_ne!(response.error_code, 0, "{response:?}");
            sleep(ms(5000)).await;
            net.set_port_blocked(CONTROLLER_PORT, false);
        };
        serves_throughout(cluster, fault).await;
    });
}

#[test]
fn a_combined_controller_does_not_balance_leaders_just_after_its_port_is_blocked() {
    let balances = ["auto.leader.rebalance.enable=true", "leader.imbalance.check.interval.seconds=10"];
    with_properties(&[3], &balances, async |cluster| {
        cluster.create_topic("t", &BROKERS).await;
        let lose_preferred_leader = async || {
            cluster.stop(1).await;
            cluster.start(1).await;
        };
        let until_balanced = async || {
            while cluster.state(3, "t").0 != 1 {
                sleep(ms(10)).await;
            }
        };
        // A balancing shows when the next one is due.
        lose_preferred_leader().await;
        until_balanced().await;
        let next = Instant::now() + ms(10_000);
        lose_preferred_leader().await;
        tokio::time::sleep_until(next - ms(200)).await;
        cluster.hosts[&3].net.set_port_blocked(CONTROLLER_PORT, true);
        sleep(ms(3000)).await;
        assert_eq!(cluster.state(3, "t").0, 2);
        cluster.hosts[&3].net.set_port_blocked(CONTROLLER_PORT, false);
        until_balanced().await;
    });
}

#[test]
fn a_combined_controller_takes_over_from_silent_brokers_after_the_session_timeout() {
    with_controllers(&[3], async |cluster| {
        cluster.cut(3, &[1, 2]);
        sleep(ms(9500)).await;
        assert_eq!(cluster.state(3, "t").0, 3);
    });
}

#[test]
fn a_quorum_that_returns_waits_for_brokers_to_find_it() {
    with_controllers(&[4, 5, 6], async |cluster| {
        let fault = async {
            tokio::join!(cluster.kill(4), cluster.kill(5));
            sleep(ms(20_000)).await;
            cluster.cut(2, &[4, 5, 6]);
            cluster.start(4).await;
            sleep(ms(5000)).await;
            cluster.hosts[&4].net.mend_all();
        };
        serves_throughout(cluster, fault).await;
    });
}

#[test]
fn an_idle_partition_is_served_long_into_an_outage() {
    with_controllers(&[4], async |cluster| {
        cluster.kill(4).await;
        sleep(ms(120_000)).await;
        assert_eq!(produce(&mut cluster.client(1).await, "t", -1).await, Ok(0));
    });
}

/// Kafka cannot shrink the ISR then either, so acks=all and offset commits wait.
async fn serves_as_kafka_without_followers(cluster: &Scenario, fault: impl Future<Output = ()>) {
    coordinate_on_first_broker(cluster).await;
    let mut client = cluster.client(1).await;
    fault.await;
    let began = Instant::now();
    while began.elapsed() < ms(20_000) {
        reads(&mut client).await;
        group_heartbeat(&mut client).await;
        sleep(ms(10)).await;
    }
}

#[test]
fn a_leader_serves_while_the_controller_and_a_follower_hang() {
    with_controllers(&[4], async |cluster| {
        serves_as_kafka_without_followers(cluster, async {
            cluster.cut(4, &BROKERS);
            cluster.cut(3, &[1, 2])
        })
        .await;
    });
}

#[test]
fn the_last_of_three_combined_nodes_serves() {
    with_controllers(&BROKERS, async |cluster| {
        let fault = async {
            tokio::join!(cluster.kill(2), cluster.kill(3));
        };
        serves_as_kafka_without_followers(cluster, fault).await;
    });
}

#[test]
fn a_replaced_leader_stops_before_its_successor_serves() {
    for unreachable in [&[4][..], &[4, 2], &[4, 3], &[4, 2, 3]] {
        with_controllers(&[4], async |cluster| {
            let mut client = cluster.client(1).await;
            cluster.cut(1, unreachable);
            let took = cluster.until_writable(&[2, 3]).await;
            assert!(took < ms(2500), "{unreachable:?}: the failover took {took:?}");
            for _ in 0..100 {
                assert_eq!(
                    end_offset(&mut client, "t").await,
                    Err(ErrorCode::NotLeaderOrFollower),
                    "{unreachable:?}"
                );
                assert_eq!(
                    produce(&mut client, "t", 1).await,
                    Err(ErrorCode::NotLeaderOrFollower),
                    "{unreachable:?}"
                );
                produce(&mut client, "solo", -1)
                    .await
                    .expect("a partition with one replica has no successor");
                sleep(ms(200)).await;
            }
        });
    }
}

#[test]
fn a_replaced_leader_does_not_serve_its_outdated_log_after_its_successors_have_stopped() {
    for controllers in [&[4][..], &BROKERS] {
        with_controllers(controllers, async |cluster| {
            let others: Vec<_> = cluster.hosts.keys().copied().filter(|id| *id != 1).collect();
            let mut client = cluster.client(1).await;
            cluster.cut(1, &others);
            cluster.until_writable(&[2, 3]).await;
            for id in &others {
                cluster.kill(*id).await;
            }
            cluster.hosts[&1].net.mend_all();
            for _ in 0..100 {
                assert_eq!(end_offset(&mut client, "t").await, Err(ErrorCode::NotLeaderOrFollower));
                assert_eq!(produce(&mut client, "t", 1).await, Err(ErrorCode::NotLeaderOrFollower));
                sleep(ms(200)).await;
            }
            join_all(others.iter().map(|id| cluster.start(*id))).await;
            cluster.until_writable(&BROKERS).await;
        });
    }
}

#[test]
fn a_leader_that_may_have_been_replaced_does_not_reset_a_consumer_that_is_ahead() {
    with_controllers(&[4], async |cluster| {
        let mut client = cluster.client(1).await;
        assert_eq!(fetch(&mut client, "t", 5).await, Err(ErrorCode::OffsetOutOfRange));
        cluster.cut(4, &BROKERS);
        cluster.cut(3, &[1, 2]);
        sleep(ms(3000)).await;
        assert_eq!(fetch(&mut client, "t", 0).await, Ok(()));
        assert_eq!(fetch(&mut client, "t", 5).await, Err(ErrorCode::NotLeaderOrFollower));
        assert_eq!(fetch(&mut client, "solo", 5).await, Err(ErrorCode::OffsetOutOfRange));
    });
}

#[test]
fn a_leader_that_may_have_been_replaced_does_not_deny_a_later_epoch() {
    with_controllers(&[4], async |cluster| {
        let mut client = cluster.client(1).await;
        assert_eq!(end_of_epoch(&mut client, "t", 99).await, Ok(-1));
        cluster.cut(4, &BROKERS);
        cluster.cut(3, &[1, 2]);
        sleep(ms(3000)).await;
        assert_eq!(fetch(&mut client, "t", 0).await, Ok(()));
        assert_eq!(end_of_epoch(&mut client, "t", 99).await, Err(ErrorCode::NotLeaderOrFollower));
        assert_eq!(end_of_epoch(&mut client, "solo", 99).await, Ok(-1));
    });
}

#[test]
fn a_killed_leader_is_replaced_without_waiting_for_promises() {
    for controllers in [&[4][..], &BROKERS] {
        with_controllers(controllers, async |cluster| {
            cluster.kill(1).await;
            let took = cluster.until_writable(&[2, 3]).await;
            assert!(took < ms(600), "{controllers:?}: the failover took {took:?}");
        });
    }
}

#[test]
fn a_cut_off_leader_fails_waiting_produces_promptly_without_denying_that_they_were_written() {
    with_controllers(&[4], async |cluster| {
        let mut client = cluster.client(1).await;
        cluster.cut(1, &[2, 3, 4]);
        let began = Instant::now();
        assert_eq!(produce(&mut client, "t", -1).await, Err(ErrorCode::RequestTimedOut));
        assert!(began.elapsed() < ms(2600), "{:?}", began.elapsed());
    });
}

#[test]
fn leases_expire_while_the_machine_is_suspended() {
    with_controllers(&[4], async |cluster| {
        let mut client = cluster.client(1).await;
        cluster.cut(1, &[2, 3, 4]);
        assert_eq!(end_offset(&mut client, "t").await, Ok(0));
        cluster.hosts[&1].clock.suspend(5000);
        assert_eq!(end_offset(&mut client, "t").await, Err(ErrorCode::NotLeaderOrFollower));
    });
}

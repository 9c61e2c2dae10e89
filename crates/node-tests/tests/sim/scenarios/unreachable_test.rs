//! Brokers that reach the controller but not each other, and transaction markers for a leader that hangs.

use kafka_protocol::protocol::StrBytes;
use tokio::time::{Instant, sleep};

use super::gap_during;
use crate::schema::api::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use crate::schema::api::{AddPartitionsToTxnRequest, EndTxnRequest, InitProducerIdRequest};
use crate::sim::scenarios::scenario::{
    BROKERS, Scenario, end_offset, ms, name, outcome, produce, with_controllers,
};
use crate::types::NodeId;

fn isr(cluster: &Scenario, topic: &str) -> Vec<NodeId> {
    let mut isr = cluster.image(1).topics().partition(topic, 0).unwrap().isr.to_vec();
    isr.sort_unstable();
    isr
}

#[test]
fn writes_continue_within_five_seconds_without_a_follower_that_only_its_leader_cannot_reach() {
    for controllers in [&[4][..], &[3]] {
        with_controllers(controllers, async |cluster| {
            cluster.create_topic("idle", &BROKERS).await;
            cluster.create_topic("pair", &[1, 2]).await;
            sleep(ms(1000)).await;
            for _ in 0..2 {
                let partition = async {
                    sleep(ms(1000)).await;
                    cluster.cut(1, &[2]);
                    produce(&mut cluster.client(1).await, "pair", 1).await.unwrap();
                    sleep(ms(8000)).await;
                };
                let (gap, failures) = gap_during(cluster, partition).await;
                assert!(
                    gap < ms(4500) && failures == 0,
                    "{controllers:?}: a gap of {gap:?}, {failures} errors"
                );
                assert_eq!(isr(cluster, "t"), [1, 3]);
                assert_eq!(isr(cluster, "pair"), [1, 2], "min.insync.replicas");
                assert_eq!(isr(cluster, "idle"), BROKERS, "the follower has every record");

                let began = Instant::now();
                produce(&mut cluster.client(1).await, "idle", -1).await.unwrap();
                assert!(began.elapsed() < ms(1000), "{:?}", began.elapsed());
                cluster.hosts[&1].net.mend_all();
                sleep(ms(4000)).await;
                assert_eq!([isr(cluster, "t"), isr(cluster, "idle")], [BROKERS; 2]);
            }
        });
    }
}

#[test]
fn a_follower_that_responds_keeps_its_place_although_it_does_not_fetch() {
    with_controllers(&[4], async |cluster| {
        let before = cluster.state(4, "t");
        cluster.hosts[&1].net.set_round_trip(&cluster.hosts[&2].net, 700);
        cluster.tasks(2).pause_task("replica fetcher");
        let (gap, _) = gap_during(cluster, sleep(ms(20_000))).await;
        assert!(gap > ms(15_000), "the follower has fetched: {gap:?}");
        assert_eq!(cluster.state(4, "t"), before);
    });
}

#[test]
fn a_leader_without_a_controller_does_not_blame_its_follower_afterwards() {
    with_controllers(&[4], async |cluster| {
        let before = cluster.state(4, "t");
        let outage = async {
            cluster.tasks(4).pause();
            cluster.cut(1, &[2]);
            sleep(ms(8000)).await;
            cluster.hosts[&1].net.mend_all();
            cluster.tasks(4).resume();
            sleep(ms(5000)).await;
        };
        gap_during(cluster, outage).await;
        assert_eq!(cluster.state(4, "t"), before);
    });
}

#[test]
fn a_transaction_marker_goes_to_the_successor_of_a_hung_leader_at_once() {
    const ID: StrBytes = StrBytes::from_static_str("x");
    with_controllers(&[4], async |cluster| {
        cluster.create_topic("__transaction_state", &[1, 3]).await;
        cluster.create_topic("remote", &[2, 3, 1]).await;
        sleep(ms(1000)).await;
        let mut client = cluster.client(1).await;
        let init = InitProducerIdRequest::default().with_transactional_id(Some(ID.into()));
        let producer = client.call(2, &init.with_transaction_timeout_ms(60_000)).await.unwrap();
        outcome(producer.error_code, ()).expect("InitProducerId");
        let topic = AddPartitionsToTxnTopic::default().with_name(name("remote")).with_partitions(vec![0]);
        let add = AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(ID.into())
            .with_v3_and_below_producer_id(producer.producer_id)
            .with_v3_and_below_producer_epoch(producer.producer_epoch)
            .with_v3_and_below_topics(vec![topic]);
        let end = EndTxnRequest::default()
            .with_transactional_id(ID.into())
            .with_producer_id(producer.producer_id)
            .with_producer_epoch(producer.producer_epoch)
            .with_committed(true);
        // The first transaction opens the connection to the leader.
        for hangs in [false, true] {
            let added = client.call(3, &add).await.unwrap();
            assert_eq!(
                added.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code,
                0
            );
            if hangs {
                cluster.tasks(2).pause();
            }
            let began = Instant::now();
            assert_eq!(client.call(3, &end).await.unwrap().error_code, 0);
            while hangs && end_offset(&mut cluster.client(3).await, "remote").await != Ok(2) {
                assert!(began.elapsed() < ms(4000), "the new leader has no marker");
                sleep(ms(50)).await;
            }
            assert!(began.elapsed() < ms(4000), "{:?}", began.elapsed());
        }
        cluster.tasks(2).resume();
    });
}

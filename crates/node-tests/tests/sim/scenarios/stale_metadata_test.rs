//! A broker that has stalled or is cut off does not present its metadata as current.

use std::io;

use tokio::time::{Instant, sleep};

use super::client::Client;
use super::scenario::{BROKERS, connect_admin, ms, name, outcome, with_controllers};
use crate::schema::api::describe_topic_partitions_request::TopicRequest;
use crate::schema::api::metadata_request::MetadataRequestTopic;
use crate::schema::api::{
    DescribeClusterRequest, DescribeTopicPartitionsRequest, FindCoordinatorRequest, MetadataRequest,
};
use crate::schema::text;
use crate::types::{ErrorCode, NodeId};

const CONTROLLER: NodeId = 4;
const OFFSETS: &str = "__consumer_offsets";

/// The APIs that name the leader of a partition.
#[derive(Clone, Copy, Debug)]
enum Entrance {
    Metadata,
    DescribeTopicPartitions,
    /// It names the leader of [`OFFSETS`], whatever the topic.
    FindCoordinator,
}

const ENTRANCES: [Entrance; 3] =
    [Entrance::Metadata, Entrance::DescribeTopicPartitions, Entrance::FindCoordinator];

impl Entrance {
    /// The leader of partition 0 or the topic's error. Fails if the connection closes.
    async fn leader(self, client: &mut Client, topic: &'static str) -> io::Result<Result<NodeId, ErrorCode>> {
        let (error, leader) = match self {
            Entrance::Metadata => {
                let topics = vec![MetadataRequestTopic::default().with_name(Some(name(topic)))];
                let request = MetadataRequest::default()
                    .with_topics(Some(topics))
                    .with_allow_auto_topic_creation(false);
                let topic = client.call(12, &request).await?.topics.remove(0);
                (topic.error_code, topic.partitions.first().map(|it| it.leader_id.0))
            }
            Entrance::DescribeTopicPartitions => {
                let topics = vec![TopicRequest::default().with_name(name(topic))];
                let request = DescribeTopicPartitionsRequest::default().with_topics(topics);
                let topic = client.call(0, &request).await?.topics.remove(0);
                (topic.error_code, topic.partitions.first().map(|it| it.leader_id.0))
            }
            Entrance::FindCoordinator => {
                let found = client.call(3, &FindCoordinatorRequest::default().with_key(text("g"))).await?;
                (0, Some(found.node_id.0))
            }
        };
        Ok(outcome(error, leader.unwrap_or(-1)))
    }
}

#[test]
fn a_broker_that_resumes_names_the_new_leader() {
    for entrance in ENTRANCES {
        with_controllers(&[CONTROLLER], async |cluster| {
            cluster.create_topic(OFFSETS, &BROKERS).await;
            let mut client = cluster.client(1).await;
            assert_eq!(entrance.leader(&mut client, OFFSETS).await.unwrap(), Ok(1));
            // The request is certain to arrive before the metadata.
            cluster.hosts[&1].net.set_round_trip(&cluster.hosts[&CONTROLLER].net, 40);
            cluster.tasks(1).pause();
            let resume = async {
                sleep(ms(4000)).await;
                cluster.tasks(1).resume();
            };
            let (named, ()) = tokio::join!(entrance.leader(&mut client, OFFSETS), resume);
            let (successor, ..) = cluster.state(2, OFFSETS);
            assert!([2, 3].contains(&successor));
            assert_eq!(named.unwrap(), Ok(successor), "{entrance:?}");
        });
    }
}

#[test]
fn a_broker_that_is_cut_off_sends_its_clients_away_and_tells_new_ones_only_what_it_knows() {
    with_controllers(&[CONTROLLER], async |cluster| {
        cluster.create_topic(OFFSETS, &BROKERS).await;
        let mut earlier = Vec::new();
        for entrance in ENTRANCES {
            earlier.push((entrance, cluster.client(1).await));
        }
        let mut admin = cluster.client(1).await;
        sleep(ms(100)).await;
        cluster.cut(1, &[2, 3, CONTROLLER]);
        sleep(ms(4000)).await;

        assert!(admin.call(1, &DescribeClusterRequest::default()).await.is_err());
        for (entrance, mut client) in earlier {
            assert!(entrance.leader(&mut client, OFFSETS).await.is_err(), "{entrance:?}");
            assert_eq!(
                entrance.leader(&mut cluster.client(1).await, OFFSETS).await.unwrap(),
                Ok(if matches!(entrance, Entrance::FindCoordinator) { -1 } else { 1 }),
                "{entrance:?}"
            );
        }
        for entrance in [Entrance::Metadata, Entrance::DescribeTopicPartitions] {
            let mut client = cluster.client(1).await;
            assert_eq!(entrance.leader(&mut client, "solo").await.unwrap(), Ok(1), "{entrance:?}");
            let began = Instant::now();
            let unknown = entrance.leader(&mut client, "newer").await.unwrap();
            assert_eq!(unknown, Err(ErrorCode::LeaderNotAvailable), "{entrance:?}");
            assert!(began.elapsed() < ms(100), "a connection waits only once");
        }
    });
}

#[test]
fn metadata_is_served_at_once_while_the_controller_is_down() {
    with_controllers(&[CONTROLLER], async |cluster| {
        cluster.create_topic(OFFSETS, &BROKERS).await;
        let mut client = cluster.client(1).await;
        cluster.kill(CONTROLLER).await;
        for _ in 0..100 {
            let began = Instant::now();
            for entrance in ENTRANCES {
                assert_eq!(entrance.leader(&mut client, OFFSETS).await.unwrap(), Ok(1), "{entrance:?}");
            }
            let unknown = Entrance::Metadata.leader(&mut client, "missing").await.unwrap();
            assert_eq!(unknown, Err(ErrorCode::UnknownTopicOrPartition));
            assert!(began.elapsed() < ms(100), "{:?}", began.elapsed());
            sleep(ms(100)).await;
        }
    });
}

#[test]
fn the_command_line_avoids_a_broker_that_is_cut_off_or_reports_it() {
    with_controllers(&[CONTROLLER], async |cluster| {
        cluster.cut(1, &[2, 3, CONTROLLER]);
        sleep(ms(4000)).await;
        let net = cluster.hosts[&1].net.host("operator");
        // The broker that is cut off responds first.
        net.set_round_trip(&cluster.hosts[&2].net, 100);
        assert_eq!(connect_admin(net, &[1, 2]).await.stale_metadata_warning(), None);

        let admin = cluster.admin(1).await;
        assert!(admin.stale_metadata_warning().is_some());
        assert!(admin.require_current_metadata().await.unwrap_err().to_string().contains("may be stale"));
        cluster.heal();
        admin.require_current_metadata().await.unwrap();
    });
}

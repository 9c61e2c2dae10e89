//! Two clusters that mirror each other. The source is the home of topic `a`, and the target that of `b`.

use super::switch::request;
use super::*;
use crate::admin::groups::{self, Group};
use crate::admin::{Target, group_offsets};
use crate::schema::api::offset_fetch_request::OffsetFetchRequestTopic;
use crate::schema::api::{ConsumerGroupHeartbeatRequest, OffsetFetchRequest};
use crate::schema::mirror::GroupLocation;
use crate::schema::text;

const TARGET: &str = "target-1:9094";

fn group() -> Group {
    Group { id: "g".to_owned(), ..Group::default() }
}

fn only(topic: &str) -> MirrorOptions {
    let mut options = MirrorOptions::default();
    options.topics.include.push(topic.to_owned());
    options
}

async fn connect(source: &Cluster, target: &Cluster) {
    target.create("b", &[]).await;
    source.write("a", 0, 50);
    target.write("b", 0, 50);
    target.mirror(source, only("a")).await;
    mirrors::create(&source.admin, "opposite", &access(TARGET), &only("b"), false).await.unwrap();
    sleep(ROUNDS).await;
}

async fn commit(cluster: &Cluster, topic: &str, offset: i64) {
    let offsets = [((topic.to_owned(), 0), offset)].into();
    let results = group_offsets::commit(&cluster.admin, &group(), &offsets).await.unwrap();
    assert!(results.values().all(Result::is_ok));
}

/// The offset in each cluster after several rounds.
async fn settled(clusters: [&Cluster; 2], topic: &str) -> Vec<Option<i64>> {
    sleep(ROUNDS).await;
    let mut offsets = Vec::new();
    for cluster in clusters {
        let found = group_offsets::committed(&cluster.admin, &group()).await.unwrap();
        offsets.push(found.get(&(topic.to_owned(), 0)).and_then(|it| it.offset));
    }
    offsets
}

/// A heartbeat of the only member. Returns its number of assigned topics, if the response has them.
async fn heartbeat(cluster: &Cluster, topics: &[&str], epoch: i32) -> Option<usize> {
    let request = ConsumerGroupHeartbeatRequest::default()
        .with_group_id(text("g").into())
        .with_member_id(text("m"))
        .with_member_epoch(epoch)
        .with_rebalance_timeout_ms(10_000)
        .with_subscribed_topic_names(Some(topics.iter().map(|it| text(it).into()).collect()))
        .with_topic_partitions(Some(Vec::new()));
    let response = cluster.admin.call(Target::Broker(1), 1..=1, &request).await.unwrap();
    assert_eq!(response.error_code, 0);
    response.assignment.map(|it| it.topic_partitions.len())
}

fn offsets_written(cluster: &Cluster) -> i64 {
    let shards =
        (0..50).filter_map(|it| cluster.nodes[0].broker.replicas.partition("__consumer_offsets", it).ok());
    shards.map(|it| it.high_watermark()).sum()
}

#[test]
fn offsets_are_copied_back_once_and_follow_a_rewind() {
    with_clusters(1, async |_, source, target| {
        connect(source, target).await;
        for offset in [20, 5] {
            commit(source, "b", offset).await;
            assert_eq!(settled([source, target], "b").await, [Some(offset); 2]);
        }
        // Offsets that were copied back do not make it a group of this cluster.
        commit(source, "a", 7).await;
        assert_eq!(settled([source, target], "a").await, [Some(7); 2]);
        assert!(target.nodes[0].image().group_location("dr", "g") == Some(GroupLocation::Source));
        let written = [source, target].map(offsets_written);
        sleep(ROUNDS).await;
        assert_eq!([source, target].map(offsets_written), written);
        assert!(source.status().groups.is_empty());
    });
}

#[test]
fn a_deleted_group_does_not_come_back() {
    with_clusters(1, async |_, source, target| {
        connect(source, target).await;
        for topic in ["a", "b"] {
            commit(source, topic, 9).await;
            assert_eq!(settled([source, target], topic).await, [Some(9); 2]);
        }
        groups::delete(&source.admin, "g").await.unwrap();
        for topic in ["a", "b"] {
            assert_eq!(settled([source, target], topic).await, [None, Some(9)]);
        }
    });
}

#[test]
fn a_group_that_moves_back_and_forth_keeps_its_newest_offset() {
    with_clusters(1, async |_, source, target| {
        connect(source, target).await;
        for (cluster, offset) in [(source, 10), (target, 20), (source, 30), (target, 40)] {
            commit(cluster, "b", offset).await;
            assert_eq!(settled([source, target], "b").await, [Some(offset); 2]);
        }
        assert!(
            source.status().skipped_groups.is_empty() && target.status().groups_not_copied_back.is_empty()
        );
    });
}

#[test]
fn an_older_commit_replaces_neither_a_rewind_nor_the_offset_of_a_member() {
    with_clusters(1, async |_, source, target| {
        connect(source, target).await;
        commit(target, "b", 10).await;
        assert_eq!(settled([source, target], "b").await, [Some(10); 2]);
        commit(source, "b", 30).await;
        assert_eq!(settled([source, target], "b").await, [Some(30); 2]);
        commit(target, "b", 2).await;
        assert_eq!(settled([source, target], "b").await, [Some(30), Some(2)]);
        assert_eq!(heartbeat(target, &["b"], 0).await, Some(1));
        commit(source, "b", 40).await;
        assert_eq!(settled([source, target], "b").await, [Some(40), Some(2)]);
    });
}

#[test]
fn a_group_that_only_shares_its_name_keeps_its_offset_and_is_reported() {
    with_clusters(1, async |_, source, target| {
        connect(source, target).await;
        commit(source, "b", 1).await;
        commit(target, "b", 3).await;
        sleep(ROUNDS).await;
        commit(source, "b", 30).await;
        assert_eq!(settled([source, target], "b").await, [Some(30), Some(3)]);
        assert_eq!(target.status().groups_not_copied_back["g"].topics, ["b"]);
    });
}

#[test]
fn a_new_topic_with_the_name_of_the_original_gets_no_offset() {
    with_clusters(1, async |_, source, target| {
        connect(source, target).await;
        // A paused copy does not notice that its original is gone.
        let pause = MirrorChange::Topics { names: None, action: TopicAction::Pause };
        mirrors::change(&source.admin, "opposite", pause, false).await.unwrap();
        commit(source, "b", 20).await;
        assert_eq!(settled([source, target], "b").await, [Some(20); 2]);
        topics::delete(&target.admin, "b").await.unwrap();
        sleep(ROUNDS).await;
        target.create("b", &[]).await;
        target.write("b", 0, 50);
        commit(source, "b", 21).await;
        assert_eq!(settled([source, target], "b").await, [Some(21), None]);
    });
}

#[test]
fn a_copy_that_the_mirrors_user_may_not_describe_is_reported() {
    with_clusters(1, async |_, source, target| {
        connect(source, target).await;
        source.add_acls(&[acl("DENY", "ALL", "b")]).await;
        commit(source, "b", 20).await;
        assert_eq!(settled([source, target], "b").await, [Some(20), None]);
        let view = mirrors::describe_one(&target.admin, "dr", None).await.unwrap();
        assert!(view.not_copied()[0].contains("group g on b are not copied back"), "{:?}", view.not_copied());
    });
}

#[test]
fn groups_that_start_in_both_clusters_get_each_others_offsets() {
    with_clusters(1, async |_, source, target| {
        connect(source, target).await;
        let homes = [(source, "a"), (target, "b")];
        for (cluster, topic) in homes {
            commit(cluster, topic, 4).await;
            assert_eq!(heartbeat(cluster, &[topic], 0).await, Some(1));
        }
        for (cluster, topic) in homes {
            assert_eq!(settled([source, target], topic).await, [Some(4); 2]);
            assert!(cluster.status().groups.iter().all(|it| it.error.is_none()));
        }
    });
}

#[test]
fn a_failover_of_one_topic_releases_it_from_a_group_that_still_follows() {
    with_clusters(1, async |_, source, target| {
        source.create("c", &[]).await;
        for topic in ["a", "c"] {
            source.write(topic, 0, 10);
            commit(source, topic, 4).await;
        }
        heartbeat(source, &["a", "c"], 0).await;
        target.mirror(source, MirrorOptions::default()).await;
        assert_eq!(settled([source, target], "c").await, [Some(4); 2]);
        assert_eq!(heartbeat(target, &["a", "c"], 0).await, Some(0));
        let failover =
            MirrorChange::Topics { names: Some(vec!["a".to_owned()]), action: TopicAction::Failover };
        mirrors::change(&target.admin, "dr", failover, false).await.unwrap();
        sleep(ROUNDS).await;
        assert_eq!(heartbeat(target, &["a", "c"], 0).await, Some(1));
    });
}

#[test]
fn a_failback_leaves_the_other_direction_running_and_revives_no_group() {
    with_clusters(1, async |net, source, target| {
        let fail_back = async |from: &Cluster, to: &Cluster, mirror, address| {
            let (cli, other, request) = (env(net, "cli"), access(address), request(mirror, None));
            let done =
                Box::pin(mirrors::failback(&cli, &from.admin, &to.admin, &other, &request)).await.unwrap();
            Vec::from_iter(done.topics.into_iter().map(|it| (it.name, it.result.is_ok())))
        };
        connect(source, target).await;
        commit(source, "a", 9).await;
        assert_eq!(settled([source, target], "a").await, [Some(9); 2]);
        target.act(TopicAction::Failover).await;
        target.reaches("a", TopicState::Stopped).await;
        groups::delete(&target.admin, "g").await.unwrap();
        assert_eq!(fail_back(source, target, "back", TARGET).await, [("a".to_owned(), true)]);
        mirrors::create(&target.admin, "watcher", &access(SOURCE), &only("none"), false).await.unwrap();
        assert_eq!(settled([source, target], "a").await, [Some(9), None]);

        assert_eq!(fail_back(target, source, "dr", SOURCE).await, [("a".to_owned(), false)]);
        let promoted = Box::pin(mirrors::promote(&source.admin, &request("back", None))).await.unwrap();
        assert!(promoted.topics[0].error.is_none());
        assert_eq!(fail_back(target, source, "dr", SOURCE).await, [("a".to_owned(), true)]);
        assert_eq!(source.entry("b").unwrap().state, TopicState::Mirroring);
    });
}

#[test]
fn each_direction_can_be_failed_over_and_back_in_turn() {
    with_clusters(1, async |net, source, target| {
        let fail_back = async |from: &Cluster, to: &Cluster, mirror, address| {
            let (cli, other, request) = (env(net, "cli"), access(address), request(mirror, None));
            let done =
                Box::pin(mirrors::failback(&cli, &from.admin, &to.admin, &other, &request)).await.unwrap();
            Vec::from_iter(done.topics.into_iter().map(|it| (it.name, it.result.is_ok())))
        };
        connect(source, target).await;
        let rounds = [
            (source, target, "a", "dr", [SOURCE, TARGET]),
            (target, source, "b", "opposite", [TARGET, SOURCE]),
        ];
        for (home, other, topic, mirror, [home_address, other_address]) in rounds {
            let failover = MirrorChange::Topics { names: None, action: TopicAction::Failover };
            mirrors::change(&other.admin, mirror, failover, false).await.unwrap();
            other.reaches(topic, TopicState::Stopped).await;
            assert_eq!(fail_back(home, other, "back", other_address).await, [(topic.to_owned(), true)]);
            let back = mirrors::describe_one(&home.admin, "back", None).await.unwrap();
            assert_eq!(back.mirror.options.topics, only(topic).topics);
            let promoted = Box::pin(mirrors::promote(&home.admin, &request("back", None))).await.unwrap();
            assert!(promoted.topics[0].error.is_none());
            assert_eq!(fail_back(other, home, mirror, home_address).await, [(topic.to_owned(), true)]);
        }
    });
}

#[test]
fn a_member_of_the_source_that_reads_other_topics_holds_up_neither_the_group_nor_a_promotion() {
    with_clusters(1, async |_, source, target| {
        connect(source, target).await;
        source.create("unmirrored", &[]).await;
        commit(source, "a", 9).await;
        assert_eq!(heartbeat(source, &["unmirrored"], 0).await, Some(1));
        assert_eq!(settled([source, target], "a").await, [Some(9); 2]);
        assert_eq!(target.status().groups[0].source_members, 0);
        heartbeat(target, &["a"], 0).await;
        let has_moved = || target.nodes[0].image().group_location("dr", "g") == Some(GroupLocation::Local);
        assert!(super::until("the group has moved", &has_moved).await <= ROUNDS);
        let promoted = Box::pin(mirrors::promote(&target.admin, &request("dr", None))).await.unwrap();
        assert!(promoted.topics[0].error.is_none());
    });
}

#[test]
fn groups_without_members_that_commit_on_their_own_topics_are_no_conflict() {
    with_clusters(1, async |_, source, target| {
        connect(source, target).await;
        let homes = [(source, "a"), (target, "b")];
        for (cluster, topic) in homes {
            commit(cluster, topic, 4).await;
        }
        for (cluster, topic) in homes {
            assert_eq!(settled([source, target], topic).await, [Some(4); 2]);
            assert!(cluster.status().groups.iter().all(|it| it.error.is_none()));
        }
    });
}

/// The offset and the error code that a consumer of `g` gets for partition 0 of `topic`.
async fn fetch_as_consumer(cluster: &Cluster, topic: &str) -> (i64, i16) {
    let topics = Some(vec![OffsetFetchRequestTopic { name: text(topic).into(), partition_indexes: vec![0] }]);
    let request =
        OffsetFetchRequest { group_id: text("g").into(), topics, require_stable: true, ..Default::default() };
    let response = cluster.admin.call(Target::Broker(1), 7..=7, &request).await.unwrap();
    let partition = &response.topics[0].partitions[0];
    (partition.committed_offset, partition.error_code)
}

#[test]
fn a_running_group_finds_its_offset_on_a_new_copy_and_a_new_group_waits_only_for_one_round() {
    with_clusters(1, async |_, source, target| {
        source.create("unread", &[]).await;
        source.write("a", 0, 50);
        commit(source, "a", 20).await;
        target.create("b", &[]).await;
        commit(target, "b", 0).await;
        heartbeat(target, &["a", "b", "unread"], 0).await;
        mirrors::create(&target.admin, "dr", &access(SOURCE), &MirrorOptions::default(), false)
            .await
            .unwrap();
        let started = tokio::time::Instant::now();
        for (topic, expected) in [("a", 20), ("unread", -1)] {
            loop {
                assert!(started.elapsed() < ROUNDS);
                let exists = target.entry(topic).is_some();
                match fetch_as_consumer(target, topic).await {
                    (offset, 0) if exists => break assert_eq!(offset, expected),
                    _ => sleep(Duration::from_millis(10)).await,
                }
            }
        }
    });
}

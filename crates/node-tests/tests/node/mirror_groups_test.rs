//! Groups move between two simulated clusters.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::{Cluster, ROUNDS, SOURCE, access, env, until, with_clusters};
use crate::admin::groups::{Group, GroupType};
use crate::admin::{CoordinatorKind, Target, group_offsets, mirrors};
use crate::schema::api::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use crate::schema::api::{ConsumerGroupHeartbeatRequest, OffsetCommitRequest, ShareGroupHeartbeatRequest};
use crate::schema::mirror::{GroupLocation, MirrorOptions, TopicAction, TopicState};
use crate::schema::text;

/// The only member of the consumer group `g` in one cluster.
struct Consumer<'a> {
    cluster: &'a Cluster,
    epoch: i32,
    topics: &'a [&'a str],
}

fn group(id: &str) -> Group {
    Group { id: id.to_owned(), ..Group::default() }
}

async fn reset(cluster: &Cluster, id: &str, offset: i64) {
    reset_on(cluster, id, "a", offset).await;
}

async fn reset_on(cluster: &Cluster, id: &str, topic: &str, offset: i64) {
    let offsets = [((topic.to_owned(), 0), offset)].into();
    assert!(
        group_offsets::commit(&cluster.admin, &group(id), &offsets)
            .await
            .unwrap()
            .values()
            .all(Result::is_ok)
    );
}

async fn committed(cluster: &Cluster, id: &str) -> Option<i64> {
    group_offsets::committed(&cluster.admin, &group(id)).await.unwrap().values().next()?.offset
}

async fn located(target: &Cluster, location: GroupLocation) -> Duration {
    until("the location", &|| target.nodes[0].image().group_location("dr", "g") == Some(location)).await
}

impl Consumer<'_> {
    async fn coordinator(&self) -> Target {
        Target::Broker(self.cluster.admin.coordinator(CoordinatorKind::Group, "g").await.unwrap())
    }

    /// Returns true if the member is assigned the partition.
    async fn heartbeat(&mut self, epoch: i32) -> bool {
        let request = ConsumerGroupHeartbeatRequest::default()
            .with_group_id(text("g").into())
            .with_member_id(text("m"))
            .with_member_epoch(epoch)
            .with_rebalance_timeout_ms(10_000)
            .with_subscribed_topic_names(Some(self.topics.iter().map(|it| text(it).into()).collect()))
            .with_topic_partitions(Some(Vec::new()));
        let response = self.cluster.admin.call(self.coordinator().await, 1..=1, &request).await.unwrap();
        assert_eq!(response.error_code, 0);
        self.epoch = response.member_epoch;
        response.assignment.is_some_and(|it| !it.topic_partitions.is_empty())
    }

    async fn resumes_within(&mut self, ms: u64) -> bool {
        for _ in 0..ms / 100 {
            sleep(Duration::from_millis(100)).await;
            if self.heartbeat(self.epoch).await {
                return true;
            }
        }
        false
    }

    async fn commit(&self, committed_offset: i64) {
        let partitions = vec![OffsetCommitRequestPartition { committed_offset, ..Default::default() }];
        let request = OffsetCommitRequest {
            group_id: text("g").into(),
            member_id: text("m"),
            generation_id_or_member_epoch: self.epoch,
            topics: vec![OffsetCommitRequestTopic {
                name: text("a").into(),
                partitions,
                ..Default::default()
            }],
            ..Default::default()
        };
        let response = self.cluster.admin.call(self.coordinator().await, 9..=9, &request).await.unwrap();
        assert_eq!(response.topics[0].partitions[0].error_code, 0);
    }
}

/// The source has 10 records and an active member. The target's member waits.
async fn consumers<'a>(source: &'a Cluster, target: &'a Cluster, offset: i64) -> [Consumer<'a>; 2] {
    let [mut there, mut here] =
        [source, target].map(|cluster| Consumer { cluster, epoch: 0, topics: &["a"] });
    source.write("a", 0, 10);
    reset(source, "g", offset).await;
    assert!(there.heartbeat(0).await);
    target.mirror(source, MirrorOptions::default()).await;
    located(target, GroupLocation::Source).await;
    assert!(!here.resumes_within(3_000).await);
    [there, here]
}

#[test]
fn a_group_moves_returns_and_is_promoted_at_its_exact_offset() {
    with_clusters(3, async |_, source, target| {
        let [mut there, mut here] = consumers(source, target, 1).await;
        there.commit(3).await;
        there.heartbeat(-1).await;
        assert!(here.resumes_within(500).await);
        assert_eq!(committed(target, "g").await, Some(3));
        located(target, GroupLocation::Local).await;

        target.act(TopicAction::Forward { enabled: true }).await;
        here.commit(5).await;
        here.heartbeat(-1).await;
        let began = Instant::now();
        while committed(source, "g").await != Some(5) {
            assert!(began.elapsed() < Duration::from_secs(2), "the offset is written back");
            sleep(Duration::from_millis(50)).await;
        }
        there.heartbeat(0).await;
        located(target, GroupLocation::Source).await;

        there.commit(8).await;
        reset(source, "new", 9).await;
        target.act(TopicAction::Promote { timeout_ms: 10_000 }).await;
        assert!(target.reaches("a", TopicState::Stopped).await < Duration::from_secs(1));
        assert_eq!((committed(target, "g").await, committed(target, "new").await), (Some(8), Some(9)));
        assert!(here.heartbeat(0).await);
    });
}

#[test]
fn a_failover_releases_a_clamped_group_without_the_source() {
    with_clusters(1, async |_, source, target| {
        let [_, mut here] = consumers(source, target, 15).await;
        assert_eq!(target.status().groups[0].clamped_partitions, 1);
        source.hosts[0].vanish();
        assert!(!here.resumes_within(2_000).await);
        target.act(TopicAction::Failover).await;
        assert!(here.resumes_within(500).await);
        assert_eq!(committed(target, "g").await, Some(10));
    });
}

/// Waits until the group `g` has these offsets, in the order of its topics.
async fn until_offsets(cluster: &Cluster, expected: &[i64]) {
    let began = Instant::now();
    loop {
        let found = group_offsets::committed(&cluster.admin, &group("g")).await.unwrap();
        let offsets = Vec::from_iter(found.values().filter_map(|it| it.offset));
        if offsets == expected {
            return;
        }
        assert!(began.elapsed() < Duration::from_secs(10), "{offsets:?} instead of {expected:?}");
        sleep(Duration::from_millis(100)).await;
    }
}

/// Copies the topic `a` with the mirror `dr`. The group `g` also reads `b`.
async fn mirror_first_topic(source: &Cluster, target: &Cluster) {
    source.create("b", &[]).await;
    for topic in ["a", "b"] {
        source.write(topic, 0, 10);
        reset_on(source, "g", topic, 2).await;
    }
    target.mirror(source, only("a")).await;
    located(target, GroupLocation::Source).await;
}

fn only(topic: &str) -> MirrorOptions {
    let mut options = MirrorOptions::default();
    options.topics.include.push(topic.to_owned());
    options
}

#[test]
fn a_group_follows_two_mirrors_and_moves_with_the_last_offsets_of_both() {
    with_clusters(1, async |_, source, target| {
        mirror_first_topic(source, target).await;
        mirrors::create(&target.admin, "another", &access(SOURCE), &only("b"), false).await.unwrap();
        until_offsets(target, &[2, 2]).await;
        let [mut there, mut here] =
            [source, target].map(|cluster| Consumer { cluster, epoch: 0, topics: &["a", "b"] });
        assert!(there.heartbeat(0).await && !here.resumes_within(2_000).await);
        there.commit(5).await;
        there.heartbeat(-1).await;
        reset_on(source, "g", "b", 7).await;
        assert!(here.resumes_within(1_000).await);
        let offsets = group_offsets::committed(&target.admin, &group("g")).await.unwrap();
        assert_eq!(Vec::from_iter(offsets.values().filter_map(|it| it.offset)), [5, 7]);
    });
}

#[test]
fn a_group_of_two_mirrors_moves_on_one_topic_while_the_source_reads_the_other() {
    with_clusters(1, async |_, source, target| {
        mirror_first_topic(source, target).await;
        mirrors::create(&target.admin, "another", &access(SOURCE), &only("b"), false).await.unwrap();
        until_offsets(target, &[2, 2]).await;
        let mut there = Consumer { cluster: source, epoch: 0, topics: &["b"] };
        let mut here = Consumer { cluster: target, epoch: 0, topics: &["a"] };
        assert!(there.heartbeat(0).await && here.resumes_within(7_000).await);
        here.commit(4).await;
        there.heartbeat(-1).await;
        reset_on(source, "g", "b", 7).await;
        until_offsets(target, &[4, 7]).await;
    });
}

#[test]
fn the_offsets_of_a_moved_group_follow_on_the_topics_that_it_reads_at_the_source() {
    with_clusters(1, async |_, source, target| {
        mirror_first_topic(source, target).await;
        until_offsets(target, &[2]).await;
        reset(target, "g", 1).await;
        mirrors::create(&target.admin, "another", &access(SOURCE), &only("b"), false).await.unwrap();
        until_offsets(target, &[1, 2]).await;
        until("the rewind is reported", &|| {
            target.status().skipped_groups.get("g").is_some_and(|it| it.topics == ["a"])
        })
        .await;
        reset_on(source, "g", "b", 6).await;
        until_offsets(target, &[1, 6]).await;
        reset(source, "g", 8).await;
        until_offsets(target, &[8, 6]).await;
        until("the consumer at the source counts", &|| {
            let status = target.status();
            status.skipped_groups.is_empty() && status.groups[0].source_members == 1
        })
        .await;
    });
}

#[test]
fn an_offset_beyond_the_source_does_not_hold_the_group() {
    with_clusters(1, async |_, source, target| {
        let [mut there, mut here] = consumers(source, target, 15).await;
        there.heartbeat(-1).await;
        assert!(here.resumes_within(500).await);
        assert_eq!(committed(target, "g").await, Some(10));
    });
}

#[test]
fn a_copied_offset_of_a_moved_group_follows_a_lower_commit_after_a_deletion() {
    with_clusters(1, async |_, source, target| {
        source.create("b", &[]).await;
        for topic in ["a", "b"] {
            source.write(topic, 0, 10);
            reset_on(source, "g", topic, 2).await;
        }
        target.mirror(source, MirrorOptions::default()).await;
        until_offsets(target, &[2, 2]).await;
        reset(target, "g", 3).await;
        reset_on(source, "g", "b", 9).await;
        until_offsets(target, &[3, 9]).await;
        group_offsets::delete(&source.admin, &group("g"), &[("b".to_owned(), 0)]).await.unwrap();
        // The source's offset on `a` passes the local one, which shows that a round has seen the deletion.
        reset(source, "g", 4).await;
        until_offsets(target, &[4, 9]).await;
        reset_on(source, "g", "b", 1).await;
        until_offsets(target, &[4, 1]).await;
    });
}

#[test]
fn a_failback_stops_for_a_running_share_group_and_rewinds_an_empty_one() {
    with_clusters(1, async |net, source, target| {
        source.write("a", 0, 3);
        target.mirror(source, MirrorOptions::default()).await;
        let copy = || target.nodes[0].broker.replicas.partition("a", 0);
        until("the copy is complete", &|| copy().is_ok_and(|it| it.high_watermark() == 3)).await;
        target.act(TopicAction::Failover).await;
        target.reaches("a", TopicState::Stopped).await;
        source.write("a", 0, 5);
        let (share, partition) = (Group { group_type: GroupType::Share, ..group("s") }, ("a".to_owned(), 0));
        let offsets = [(partition.clone(), 8)].into();
        assert!(group_offsets::commit(&source.admin, &share, &offsets).await.unwrap()[&partition].is_ok());
        let request = mirrors::SwitchRequest {
            mirror: "back".to_owned(),
            topics: None,
            dry_run: false,
            accepts_differences: false,
            accepts_acl_differences: false,
            timeout: ROUNDS,
            on_progress: |_| {},
        };
        let (cli, other) = (env(net, "cli"), access("target-1:9092"));
        for (member_epoch, start) in [(0, 8), (-1, 3)] {
            let heartbeat = ShareGroupHeartbeatRequest::default()
                .with_group_id(text("s").into())
                .with_member_id(text("m"))
                .with_member_epoch(member_epoch)
                .with_subscribed_topic_names(Some(vec![text("a").into()]));
            assert_eq!(source.admin.call(Target::Broker(1), 1..=1, &heartbeat).await.unwrap().error_code, 0);
            let failback = Box::pin(mirrors::failback(&cli, &source.admin, &target.admin, &other, &request));
            let topic = failback.await.unwrap().topics.remove(0);
            let is_named = topic.differences.iter().any(|it| it.group.as_deref() == Some("s"));
            assert_eq!((topic.result.is_err(), is_named), (member_epoch == 0, member_epoch == 0));
            let positions = group_offsets::committed(&source.admin, &share).await.unwrap();
            assert_eq!(positions[&partition].offset, Some(start));
        }
    });
}

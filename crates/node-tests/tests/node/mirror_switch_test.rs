//! The commands that forward, promote and fail back, with restored logs, lagging brokers and limited rights.

use std::sync::atomic::{AtomicBool, Ordering};

use super::*;
use crate::admin::{CoordinatorKind, Target};
use crate::schema::api::ConsumerGroupHeartbeatRequest;
use crate::schema::text;
use crate::wire::records::BatchBuilder;

pub(super) fn request(mirror: &str, topic: Option<&str>) -> mirrors::SwitchRequest {
    let topics = topic.map(|it| vec![it.to_owned()]);
    mirrors::SwitchRequest {
        mirror: mirror.to_owned(),
        topics,
        dry_run: false,
        accepts_differences: false,
        accepts_acl_differences: false,
        timeout: ROUNDS,
        on_progress: |_| {},
    }
}

async fn fail_over(target: &Cluster) {
    target.act(TopicAction::Failover).await;
    target.reaches("a", TopicState::Stopped).await;
}

async fn fail_back(
    net: &SimNet,
    source: &Cluster,
    target: &Cluster,
    topic: Option<&str>,
) -> Vec<mirrors::FailbackTopic> {
    let (cli, other, request) = (env(net, "cli"), access("target-1:9092"), request("back", topic));
    Box::pin(mirrors::failback(&cli, &source.admin, &target.admin, &other, &request)).await.unwrap().topics
}

#[test]
fn a_failback_saves_other_records_at_the_same_offsets_and_epoch() {
    for (shared, diverged) in [(3, 200), (3, 207), (3, 10), (0, 200)] {
        with_clusters(1, async |net, source, target| {
            (0..shared).for_each(|_| source.write("a", 0, 1));
            target.mirror(source, MirrorOptions::default()).await;
            let copy = || target.nodes[0].broker.replicas.partition("a", 0);
            until("the copy is complete", &|| {
                copy().is_ok_and(|it| it.is_leader() && it.high_watermark() == shared)
            })
            .await;
            // The copy gets a batch that the source lacks, as after a restore from a backup.
            source.hosts[0].cut(&target.hosts[0]);
            let (copy, mut lost) = (copy().unwrap(), BatchBuilder::new(shared).leader_epoch(0));
            let now = target.nodes[0].env.clock.now();
            for _ in 0..200 {
                lost.append(now, None, Some(b"lost"));
            }
            copy.append_mirrored(copy.leader_epoch().unwrap(), &lost.finish(), now).unwrap();
            fail_over(target).await;
            net.mend_all();
            source.write("a", 0, diverged);
            let truncation = fail_back(net, source, target, None).await.remove(0).result.unwrap().unwrap();
            assert_eq!((truncation.offsets[0], truncation.saved[0].records), (shared, diverged as u64));
        });
    }
}

#[test]
fn a_failback_in_two_runs_follows_new_topics() {
    with_clusters(1, async |net, source, target| {
        source.create("b", &[]).await;
        target.mirror(source, MirrorOptions::default()).await;
        fail_over(target).await;
        for topic in [Some("a"), None] {
            assert!(fail_back(net, source, target, topic).await.iter().all(|it| it.result.is_ok()));
        }
        target.create("new", &[]).await;
        source.reaches("new", TopicState::Mirroring).await;
    });
}

#[test]
fn a_cancelled_failback_waits_for_every_broker() {
    with_clusters(3, async |_, source, target| {
        target.create("own", &[]).await;
        target.mirror(source, MirrorOptions::default()).await;
        let id = target.nodes[0].image().topics().id_of("own");
        let fenced = || target.nodes.iter().filter(|it| it.image().mirrored_topic(id).is_some()).count();
        let fence = MirrorChange::Fence(vec![(id, source.nodes[0].image().topics().id_of("a"))]);
        mirrors::change(&target.admin, "dr", fence, false).await.unwrap();
        until("the topic is fenced", &|| fenced() == 3).await;
        for other in &target.hosts[..2] {
            target.hosts[2].set_round_trip(other, 300);
        }
        let result = mirrors::cancel_failback(&target.admin, &request("dr", Some("own"))).await.unwrap();
        assert_eq!((result.changed.len(), fenced()), (1, 0));
    });
}

#[test]
fn a_promotion_does_not_skip_what_its_user_may_not_describe() {
    with_clusters(1, async |net, source, target| {
        source.create("hidden", &[]).await;
        target.mirror(source, MirrorOptions::default()).await;
        let on = |resource_type, name: &str, permission| acls::Acl {
            pattern: acls::Pattern { resource_type, name: name.to_owned(), pattern_type: "LITERAL" },
            ..acl(permission, "ALTER", "")
        };
        target
            .add_acls(&[
                on("CLUSTER", "kafka-cluster", "ALLOW"),
                on("GROUP", "g", "DENY"),
                on("TOPIC", "hidden", "DENY"),
            ])
            .await;
        let join = ConsumerGroupHeartbeatRequest::default()
            .with_group_id(text("g").into())
            .with_member_id(text("m"))
            .with_rebalance_timeout_ms(10_000)
            .with_subscribed_topic_names(Some(vec![text("a").into()]))
            .with_topic_partitions(Some(Vec::new()));
        let group = crate::admin::groups::Group { id: "g".to_owned(), ..Default::default() };
        let offsets = [(("a".to_owned(), 0), 0)].into();
        crate::admin::group_offsets::commit(&source.admin, &group, &offsets).await.unwrap();
        let coordinator = source.admin.coordinator(CoordinatorKind::Group, "g").await.unwrap();
        assert_eq!(source.admin.call(Target::Broker(coordinator), 1..=1, &join).await.unwrap().error_code, 0);
        until("the member is seen", &|| target.status().groups.iter().any(|it| it.source_members > 0)).await;
        let settings = ClientSettings {
            props: props(&[("bootstrap.servers", "target-1:9094")]),
            system_properties: Default::default(),
        };
        let user = Box::pin(AdminClient::connect(&env(&net.host("user"), "user"), &settings)).await.unwrap();
        let whole = Box::pin(mirrors::promote(&user, &request("dr", None))).await;
        assert!(whole.is_err_and(|it| it.to_string().contains("Describe on all of its topics")));
        let part = Box::pin(mirrors::promote(&user, &request("dr", Some("a")))).await.unwrap();
        assert_eq!(
            part.topics[0].waiting_for,
            ["a group that this user may not describe reads a at the source"]
        );
    });
}

#[test]
fn a_full_forwarding_queue_leaves_other_mirrors_their_memory() {
    with_clusters(1, async |net, source, target| {
        target.mirror(source, MirrorOptions::default()).await;
        let other = Cluster::start(net, "other", 1, "").await;
        other.create("b", &[]).await;
        let source_cluster_id = other.nodes[0].broker.cluster_id.to_string();
        let create = MirrorChange::Create {
            source: access("other-1:9094"),
            source_cluster_id,
            options: MirrorOptions::default(),
        };
        mirrors::change(&target.admin, "other", create, false).await.unwrap();
        let broker = &target.nodes[0].broker;
        until("b has a leader", &|| broker.replicas.partition("b", 0).is_ok_and(|it| it.is_leader())).await;
        let permits = ["a", "b", "a"].map(|topic| {
            let partition = broker.replicas.partition(topic, 0).unwrap();
            target.nodes[0]
                .services
                .mirroring()
                .unwrap()
                .forwarder()
                .memory(&partition)
                .try_acquire_many_owned(64 << 20)
        });
        assert_eq!(permits.map(|it| it.is_ok()), [true, true, false]);
    });
}

#[test]
fn a_failback_keeps_old_records_unless_the_topics_own_mirror_copied_all() {
    for (keep_deleted, successor) in
        [(false, None), (true, None), (false, Some("dr")), (false, Some("other"))]
    {
        with_clusters(1, async |net, source, target| {
            target.mirror(source, MirrorOptions { keep_deleted, ..MirrorOptions::default() }).await;
            fail_over(target).await;
            if let Some(name) = successor {
                mirrors::change(&target.admin, "dr", MirrorChange::Delete, false).await.unwrap();
                let mut options = MirrorOptions::default();
                options.topics.include.push("b".to_owned());
                let source_cluster_id = source.nodes[0].broker.cluster_id.to_string();
                let create = MirrorChange::Create { source: access(SOURCE), source_cluster_id, options };
                mirrors::change(&target.admin, name, create, false).await.unwrap();
            }
            assert!(fail_back(net, source, target, Some("a")).await[0].result.is_ok());
            let back = source.nodes[0].image().mirror("back").unwrap();
            assert_eq!(back.options.keep_deleted, keep_deleted || successor.is_some());
        });
    }
}

#[test]
fn a_failback_raises_an_inherited_retention_and_does_not_lower_it() {
    runtime(1).block_on(async {
        let net = SimNet::new(Rng::new(1), 2);
        let source = Cluster::start(&net, "source", 1, "").await;
        let target = Cluster::start(&net, "target", 1, "").await;
        source.create("a", &[]).await;
        target.mirror(&source, MirrorOptions { keep_deleted: true, ..MirrorOptions::default() }).await;
        fail_over(&target).await;
        target.configure("a", "retention.bytes", Some("1000000")).await;
        target.configure("a", "retention.ms", Some("-1")).await;
        assert!(fail_back(&net, &source, &target, None).await[0].result.is_ok());
        until("the retention is raised", &|| source.setting("a", "retention.ms") == "-1").await;
        assert_eq!(source.setting("a", "retention.bytes"), "");
    });
}

#[test]
fn a_failback_repeats_its_first_check_until_the_partition_has_a_leader() {
    static IS_WAITING: AtomicBool = AtomicBool::new(false);
    runtime(1).block_on(async {
        let net = SimNet::new(Rng::new(1), 2);
        let source = Cluster::start(&net, "source", 3, "").await;
        let target = Cluster::start(&net, "target", 1, "").await;
        source.create_on("a", &[3]).await;
        target.mirror(&source, MirrorOptions::default()).await;
        fail_over(&target).await;
        for other in &source.hosts[..2] {
            source.hosts[2].cut(other);
            other.cut(&source.hosts[2]);
        }
        until("the leader is fenced", &|| source.nodes[0].image().brokers().unfenced().count() == 2).await;
        let request = mirrors::SwitchRequest {
            timeout: Duration::from_secs(120),
            on_progress: |_| IS_WAITING.store(true, Ordering::Relaxed),
            ..request("back", None)
        };
        let (cli, other) = (env(&net, "cli"), access("target-1:9092"));
        let mut failback = Box::pin(mirrors::failback(&cli, &source.admin, &target.admin, &other, &request));
        while !IS_WAITING.load(Ordering::Relaxed) {
            let polled = tokio::time::timeout(Duration::from_millis(100), &mut failback).await;
            assert!(polled.is_err(), "the failback gave up");
        }
        net.mend_all();
        assert!(failback.await.unwrap().topics[0].result.is_ok());
    });
}

#[path = "mirror_verify_test.rs"]
mod verify;

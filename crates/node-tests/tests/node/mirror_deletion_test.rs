//! A mirror survives what the source deletes or recreates, and keeps the settings that the operator gives a copy.

use super::*;
use crate::admin::health::Code;
use crate::schema::api::AlterConfigsRequest;
use crate::schema::api::alter_configs_request::{AlterConfigsResource, AlterableConfig};
use crate::types::ErrorCode;

const QUICK_RETENTION: &str = "log.initial.task.delay.ms=0 log.retention.check.interval.ms=200";

fn keeping() -> MirrorOptions {
    MirrorOptions { keep_deleted: true, ..MirrorOptions::default() }
}

impl Cluster {
    async fn pause(&self) {
        self.act(TopicAction::Pause).await;
        let is_paused = |node: &Node| node.image().mirrored_topics().all(|it| !it.state.is_copying());
        until("the leaders have paused", &|| self.nodes.iter().all(is_paused)).await;
    }

    async fn resume(&self) {
        self.act(TopicAction::Resume { accept_gap: false }).await;
    }

    async fn notes(&self, topic: &str) -> Vec<String> {
        let names = [topic.to_owned()];
        mirrors::describe_one(&self.admin, "dr", Some(&names)).await.unwrap().topics[0].notes()
    }

    async fn recreate(&self, topic: &str, records: usize) {
        topics::delete(&self.admin, topic).await.unwrap();
        self.create(topic, &[]).await;
        until("the new topic has a leader", &|| {
            let partition = self.nodes[0].broker.replicas.partition(topic, 0);
            partition.is_ok_and(|it| it.is_leader() && it.log_offsets().1 == 0)
        })
        .await;
        self.write(topic, 0, records);
    }

    async fn group_offset(&self) -> Option<Offset> {
        let group = crate::admin::groups::Group { id: "g".to_owned(), ..Default::default() };
        crate::admin::group_offsets::committed(&self.admin, &group).await.ok()?.values().next()?.offset
    }

    async fn until_group_offset(&self, offset: Offset) {
        let began = Instant::now();
        while self.group_offset().await != Some(offset) {
            assert!(began.elapsed() < ROUNDS, "the group is not at offset {offset}");
            sleep(Duration::from_millis(50)).await;
        }
    }

    async fn unset(&self, topic: &str, key: &str) -> Result<(), String> {
        let change = ConfigChange { key: key.to_owned(), operation: ConfigOperation::Delete, value: None };
        let result = configs::alter(&self.admin, ConfigKind::Topic, topic, &[change], false).await;
        result.map_err(|error| error.to_string())
    }

    /// Sends the legacy AlterConfigs, and returns its error code.
    async fn replace_settings(&self, topic: &str, values: &crate::config::Props) -> i16 {
        let config = |(key, value): (&String, &String)| {
            AlterableConfig::default().with_name(text(key)).with_value(Some(text(value)))
        };
        let resource = AlterConfigsResource::default()
            .with_resource_type(ConfigKind::Topic as i8)
            .with_resource_name(text(topic))
            .with_configs(values.iter().map(config).collect());
        let request = AlterConfigsRequest::default().with_resources(vec![resource]);
        self.admin.call(Target::Any, 2..=2, &request).await.unwrap().responses[0].error_code
    }
}

#[test]
fn a_gap_stops_only_a_copy_that_should_have_kept_its_records() {
    const REPARTITION: &str = "app-counts-repartition";
    for keep_deleted in [false, true] {
        with_clusters(1, async |_, source, target| {
            source.create(REPARTITION, &[]).await;
            target.mirror(source, MirrorOptions { keep_deleted, ..MirrorOptions::default() }).await;
            for topic in ["a", REPARTITION] {
                source.put(topic, "old", Some(b"old"));
                target.catches_up(source, topic).await;
            }
            target.pause().await;
            for topic in ["a", REPARTITION] {
                source.put(topic, "missed", Some(b"missed"));
                source.delete_all(topic).await;
                source.put(topic, "new", Some(b"new"));
            }
            target.resume().await;
            target.catches_up(source, REPARTITION).await;
            assert_eq!(target.keys(REPARTITION).await, ["old", "new"][usize::from(!keep_deleted)..]);
            assert!(target.notes(REPARTITION).await[0].contains("skipped 1 offset"));
            if keep_deleted {
                until("the topic fails", &|| target.cause("a") == Some(FailureCause::RecordsMissed)).await;
                assert_eq!(target.keys("a").await, ["old"]);
            } else {
                target.catches_up(source, "a").await;
                assert_eq!(target.verify(full()).await.differences.len(), 0);
            }
        });
    }
}

#[test]
fn a_first_copy_continues_at_the_sources_log_start() {
    with_clusters(1, async |_, source, target| {
        (0..20).for_each(|_| source.put_bulk("a", "old"));
        target.mirror(source, MirrorOptions { throttle: Some(100_000), ..keeping() }).await;
        until("the copy has begun", &|| target.log("a").high_watermark() > 0).await;
        target.pause().await;
        assert!(target.log("a").high_watermark() < 20);
        source.delete_all("a").await;
        source.put("a", "new", Some(b"new"));
        target.resume().await;
        target.catches_up(source, "a").await;
        assert!(target.notes("a").await[0].contains("to 19 of a-0"));
    });
}

#[test]
fn a_backup_skips_what_has_expired_unless_its_own_retention_is_longer() {
    runtime(1).block_on(async {
        let net = SimNet::new(Rng::new(1), 2);
        let source = Cluster::start(&net, "source", 1, QUICK_RETENTION).await;
        let target = Cluster::start(&net, "target", 1, QUICK_RETENTION).await;
        let names = ["a", "longer"];
        for topic in names {
            source.create(topic, &[("retention.ms", "5000")]).await;
        }
        target.mirror(&source, keeping()).await;
        target.configure("longer", "retention.ms", Some("600000")).await;
        for topic in names {
            source.put(topic, "old", Some(b"old"));
            target.catches_up(&source, topic).await;
        }
        target.pause().await;
        for topic in names {
            source.put(topic, "missed", Some(b"missed"));
            until("the record has expired", &|| source.log(topic).log_offsets().0 == 2).await;
        }
        source.put("a", "new", Some(b"new"));
        target.resume().await;
        target.catches_up(&source, "a").await;
        until("the topic fails", &|| target.cause("longer") == Some(FailureCause::RecordsMissed)).await;
        assert_eq!(target.cause("a"), None);
    });
}

#[test]
fn a_gap_that_hides_an_abort_marker_ends_the_transaction() {
    for keep_deleted in [false, true] {
        with_clusters(1, async |_, source, target| {
            target.mirror(source, MirrorOptions { keep_deleted, ..MirrorOptions::default() }).await;
            let abort = source.begin_transaction("a").await;
            target.catches_up(source, "a").await;
            target.pause().await;
            source.admin.call(Target::Any, 3..=3, &abort).await.unwrap();
            until("the marker is written", &|| source.log("a").high_watermark() == 2).await;
            source.delete_all("a").await;
            source.transact("a", true).await;
            target.act(TopicAction::Resume { accept_gap: keep_deleted }).await;
            target.catches_up(source, "a").await;

            let mut fetch = crate::node::test_node::long_poll().with_max_wait_ms(0).with_isolation_level(1);
            fetch.topics[0].topic = text("a").into();
            let mut response = target.admin.call(Target::Any, 12..=12, &fetch).await.unwrap();
            let read = response.responses[0].partitions.remove(0);
            if keep_deleted {
                let aborted =
                    Vec::from_iter(read.aborted_transactions.unwrap().iter().map(|it| it.first_offset));
                assert_eq!((aborted, read.last_stable_offset), (vec![0], 4));
            } else {
                assert_eq!(read.error_code, ErrorCode::OffsetOutOfRange.code());
            }
            assert!(target.log("a").mirror_open_transactions().is_empty());
            assert_eq!(target.verify(full()).await.differences.len(), 0);
        });
    }
}

#[test]
fn a_recreated_topic_gives_the_old_copy_no_offset_and_shows_in_health() {
    with_clusters(1, async |_, source, target| {
        source.write("a", 0, 10);
        source.commit_offset("a", 2).await;
        target.mirror(source, keeping()).await;
        target.until_group_offset(2).await;
        source.recreate("a", 10).await;
        source.commit_offset("a", 7).await;
        target.reaches("a", TopicState::Failed).await;
        assert_eq!(target.group_offset().await, Some(2));

        let failover =
            MirrorChange::Topics { names: Some(vec!["a".to_owned()]), action: TopicAction::Failover };
        mirrors::change(&target.admin, "dr", failover, false).await.unwrap();
        target.reaches("a", TopicState::Stopped).await;
        sleep(ROUNDS).await;
        let view = mirrors::describe_one(&target.admin, "dr", None).await.unwrap();
        assert!(view.not_copied()[0].contains("an earlier topic"));
        let findings = Diagnosis::of_mirrors(&[view], target.admin.now()).findings();
        assert_eq!(Vec::from_iter(findings.iter().map(|it| it.code)), [Code::MirrorIncomplete.info().name]);
    });
}

#[test]
fn no_offset_is_written_back_to_a_recreated_topic() {
    with_clusters(1, async |_, source, target| {
        source.write("a", 0, 10);
        source.commit_offset("a", 2).await;
        target.mirror(source, MirrorOptions::default()).await;
        target.until_group_offset(2).await;
        target.act(TopicAction::Forward { enabled: true }).await;
        target.commit_offset("a", 3).await;
        source.until_group_offset(3).await;
        source.recreate("a", 10).await;
        source.commit_offset("a", 1).await;
        target.commit_offset("a", 8).await;
        target.reaches("a", TopicState::Failed).await;
        assert_eq!([source.group_offset().await, target.group_offset().await], [Some(1), Some(8)]);
    });
}

#[test]
fn a_new_mirror_reports_a_topic_that_its_namesake_has_left() {
    with_clusters(1, async |_, source, target| {
        target.mirror(source, MirrorOptions::default()).await;
        fail_over(target).await;
        mirrors::change(&target.admin, "dr", MirrorChange::Delete, false).await.unwrap();
        sleep(Duration::from_secs(1)).await;
        let source_cluster_id = source.nodes[0].broker.cluster_id.to_string();
        let create = MirrorChange::Create { source: access(SOURCE), source_cluster_id, options: keeping() };
        mirrors::change(&target.admin, "dr", create, false).await.unwrap();
        until("the topic is skipped", &|| target.status().skipped_topics.keys().eq(["a"])).await;
    });
}

#[test]
fn a_setting_on_a_copy_stays_until_it_is_deleted() {
    for keep_deleted in [false, true] {
        with_clusters(1, async |_, source, target| {
            let keys = ["retention.ms", "retention.bytes", "segment.ms", "compression.type"];
            let settings = || keys.map(|key| target.setting("a", key));
            target.mirror(source, MirrorOptions { keep_deleted, ..MirrorOptions::default() }).await;
            target.configure("a", "retention.ms", Some("900000")).await;
            // A value that equals the source's is the operator's too.
            target.configure("a", "segment.ms", Some("600000")).await;
            let partial = props(&[("retention.bytes", "5000000")]);
            assert_eq!(target.replace_settings("a", &partial).await, ErrorCode::PolicyViolation.code());
            let mut all = target.nodes[0].image().configs().props(&ConfigResource::topic("a"));
            all.extend(partial);
            assert_eq!(target.replace_settings("a", &all).await, 0);
            assert!(target.unset("a", "cleanup.policy").await.unwrap_err().contains("mirror 'dr'"));
            source.configure("a", "segment.ms", Some("700000")).await;
            source.configure("a", "compression.type", Some("lz4")).await;
            until("the compression type is copied", &|| settings()[3] == "lz4").await;
            assert_eq!(settings(), ["900000", "5000000", "600000", "lz4"]);
            assert!(target.notes("a").await[0].contains("retention.bytes, retention.ms, segment.ms"));
            assert_eq!(target.verify(quick()).await.differences.len(), 0);

            target.pause().await;
            for key in &keys[..3] {
                target.unset("a", key).await.unwrap();
            }
            assert_eq!(target.setting("a", "retention.ms"), "900000", "the local default never applies");
            target.resume().await;
            until("the copy follows again", &|| settings() == ["-1", "-1", "700000", "lz4"]).await;
        });
    }
}

//! What a mirror accepts from its source, and what it records and shows of that.

use super::*;
use crate::env::disk::read_file;

async fn client_of(net: &SimNet, address: &str) -> AdminClient {
    let settings =
        ClientSettings { props: props(&[("bootstrap.servers", address)]), ..ClientSettings::default() };
    Box::pin(AdminClient::connect(&env(&net.host("reader"), "reader"), &settings)).await.unwrap()
}

#[test]
fn an_isolated_source_broker_supplies_neither_settings_nor_the_end_of_a_promotion() {
    runtime(1).block_on(async {
        let net = SimNet::new(Rng::new(1), 2);
        let mut source = Cluster::start(&net, "source", 3, "").await;
        let target = Cluster::start(&net, "target", 1, "").await;
        source.create_on("a", &[1, 2, 3]).await;
        target.mirror(&source, MirrorOptions::default()).await;
        for other in &source.hosts[1..] {
            source.hosts[0].cut(other);
            other.cut(&source.hosts[0]);
        }
        let successor = || {
            source.nodes[1..]
                .iter()
                .filter_map(|it| it.broker.replicas.partition("a", 0).ok())
                .find(|it| it.is_leader() && it.has_lease())
        };
        until("another broker leads", &|| successor().is_some()).await;
        append(&successor().unwrap(), &records(3));
        source.admin = client_of(&net, "source-2:9092").await;
        source.configure("a", "retention.ms", Some("-1")).await;
        until("the new retention is copied", &|| target.setting("a", "retention.ms") == "-1").await;
        target.act(TopicAction::Promote { timeout_ms: 20_000 }).await;
        target.reaches("a", TopicState::Stopped).await;
        assert_eq!(target.entry("a").unwrap().offsets, [3]);
    });
}

#[test]
fn a_new_connection_finds_the_source_without_its_bootstrap_server() {
    runtime(1).block_on(async {
        let net = SimNet::new(Rng::new(1), 2);
        let source = Cluster::start(&net, "source", 3, "").await;
        let target = Cluster::start(&net, "target", 1, "").await;
        source.create("a", &[]).await;
        target.mirror(&source, MirrorOptions::default()).await;
        until("the brokers are stored", &|| {
            target.nodes[0].image().mirror("dr").unwrap().source_brokers.len() == 3
        })
        .await;
        target.hosts[0].cut(&source.hosts[0]);
        let options = MirrorOptions::default();
        let check = SourceCheck { mirror: "dr".to_owned(), source: None, options, for_forwarding: false };
        let checked = Box::pin(target.nodes[0].services.mirroring().unwrap().check_source(check)).await;
        assert!(checked.unwrap().topics.contains_key("a"));
    });
}

#[test]
fn a_frozen_bootstrap_server_does_not_stop_the_sync() {
    runtime(1).block_on(async {
        let net = SimNet::new(Rng::new(1), 2);
        let source = Cluster::start(&net, "source", 3, "").await;
        let target = Cluster::start(&net, "target", 1, "").await;
        source.create_on("a", &[2]).await;
        target.mirror(&source, MirrorOptions::default()).await;
        until("the first round ends", &|| target.status().topics_age_ms.is_some()).await;
        source.hosts[0].cut(&target.hosts[0]);
        source.configure("a", "retention.ms", Some("-1")).await;
        until("the new retention is copied", &|| target.setting("a", "retention.ms") == "-1").await;
    });
}

#[test]
fn copied_topics_and_acls_are_audited() {
    with_clusters(1, async |net, source, _| {
        let target = Cluster::start(net, "audited", 1, "audit.log.path=/logs/audit.log").await;
        source.add_acls(&[acl("ALLOW", "ALL", "a")]).await;
        target.mirror(source, MirrorOptions { copy_acls: true, ..MirrorOptions::default() }).await;
        source.configure("a", "segment.ms", None).await;
        let log = || read_file(&*target.nodes[0].env.disk, "/logs/audit.log".as_ref(), 1 << 20).unwrap();
        for event in ["mirror dr: create topic a", "mirror dr: add ACL", "mirror dr: alter topic a"] {
            until(event, &|| String::from_utf8(log()).unwrap().contains(event)).await;
        }
    });
}

#[test]
fn a_wildcard_is_narrowed_if_it_would_cover_local_groups_or_reserved_topics() {
    for (groups, local_topic, copied) in [(None, "b", "*"), (Some("g"), "b", "a"), (None, "__b", "a")] {
        with_clusters(1, async |_, source, target| {
            source.add_acls(&[acl("ALLOW", "ALL", "*")]).await;
            target.create(local_topic, &[]).await;
            let mut options = MirrorOptions { copy_acls: true, ..MirrorOptions::default() };
            options.groups.include.extend(groups.map(str::to_owned));
            target.mirror(source, options).await;
            let owned = || target.nodes[0].image().mirrored_acls("dr");
            until("an ACL is copied", &|| !owned().is_empty()).await;
            assert_eq!(Vec::from_iter(owned().into_iter().map(|it| it.resource_name)), [copied]);
        });
    }
}

#[test]
fn a_wildcard_does_not_reach_an_excluded_group() {
    with_clusters(1, async |_, source, target| {
        let grants = ["*", "g"].map(|name| acls::Acl {
            pattern: acls::Pattern { resource_type: "GROUP", name: name.to_owned(), pattern_type: "LITERAL" },
            ..acl("ALLOW", "ALL", "")
        });
        source.add_acls(&grants).await;
        let mut options = MirrorOptions { copy_acls: true, ..MirrorOptions::default() };
        options.groups.exclude.push("payroll".to_owned());
        target.mirror(source, options).await;
        let owned = || target.nodes[0].image().mirrored_acls("dr");
        until("an ACL is copied", &|| !owned().is_empty()).await;
        assert_eq!(Vec::from_iter(owned().into_iter().map(|it| it.resource_name)), ["g"]);
    });
}

#[test]
fn errors_name_no_topic_that_the_reader_may_not_describe() {
    with_clusters(1, async |net, source, target| {
        target.mirror(source, MirrorOptions::default()).await;
        let pattern = acls::Pattern {
            resource_type: "CLUSTER",
            name: "kafka-cluster".to_owned(),
            pattern_type: "LITERAL",
        };
        target.add_acls(&[acls::Acl { pattern, ..acl("ALLOW", "DESCRIBE", "") }]).await;
        source.add_acls(&[acl("DENY", "ALL", "a")]).await;
        until("the sync fails", &|| !target.status().errors.is_empty()).await;
        let reader = client_of(net, "target-1:9094").await;
        let errors = async || mirrors::describe_one(&reader, "dr", None).await.unwrap().errors().join("; ");
        assert!(errors().await.contains("Cannot sync topics: a:"));
        target.add_acls(&[acl("DENY", "ALL", "a")]).await;
        assert_eq!(errors().await, "Cannot sync topics: the details need Describe on all mirrored topics");
    });
}

#[test]
fn a_failback_keeps_the_records_before_the_start_time_and_follows_a_longer_retention() {
    with_clusters(1, async |net, source, target| {
        source.write("a", 0, 3);
        source.configure("a", "retention.bytes", Some("1000000")).await;
        let start_at = Some(i64::MAX / 2);
        target.mirror(source, MirrorOptions { start_at, ..MirrorOptions::default() }).await;
        let offsets = |cluster: &Cluster| {
            let offsets = cluster.nodes[0].broker.replicas.partition("a", 0).ok()?.log_offsets();
            Some((offsets.0, offsets.1))
        };
        until("the copy starts at the end", &|| offsets(target) == Some((3, 3))).await;
        target.act(TopicAction::Failover).await;
        target.reaches("a", TopicState::Stopped).await;
        target.write("a", 0, 2);
        let request = mirrors::SwitchRequest {
            mirror: "back".to_owned(),
            topics: None,
            dry_run: false,
            accepts_differences: false,
            accepts_acl_differences: false,
            timeout: ROUNDS,
            on_progress: |_| {},
        };
        let (cli, other) = (env(&net.host("cli"), "cli"), access("target-1:9092"));
        let failback = Box::pin(mirrors::failback(&cli, &source.admin, &target.admin, &other, &request));
        assert!(failback.await.unwrap().topics[0].result.is_ok());
        until("the new records are copied", &|| offsets(source).is_some_and(|it| it.1 == 5)).await;
        target.configure("a", "retention.bytes", Some("-1")).await;
        until("the retention is raised", &|| source.setting("a", "retention.bytes") == "-1").await;
        assert_eq!(offsets(source), Some((0, 5)));
    });
}

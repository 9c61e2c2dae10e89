//! No step of a mirror grants access that the source has revoked, or shows a name to a user without the right.

use super::*;
use crate::admin::mirrors::{FindingKind, Progress, SwitchRequest, VerifyRequest};

fn on(resource_type: &'static str, name: &str, acl: acls::Acl) -> acls::Acl {
    let pattern_type = if name.ends_with('.') { "PREFIXED" } else { "LITERAL" };
    acls::Acl { pattern: acls::Pattern { resource_type, name: name.to_owned(), pattern_type }, ..acl }
}

fn for_bob(topic: &str) -> acls::Acl {
    acls::Acl { principal: "User:bob".to_owned(), ..on("TOPIC", topic, acl("ALLOW", "READ", "")) }
}

fn with_acls() -> MirrorOptions {
    MirrorOptions { copy_acls: true, ..MirrorOptions::default() }
}

fn switch_request(mirror: &str) -> SwitchRequest {
    SwitchRequest {
        mirror: mirror.to_owned(),
        topics: None,
        dry_run: false,
        accepts_differences: false,
        accepts_acl_differences: false,
        timeout: 2 * ROUNDS,
        on_progress: |_| {},
    }
}

fn names_bob(cluster: &Cluster) -> bool {
    cluster.nodes[0].image().acls().iter().any(|(_, it)| &*it.principal == "User:bob")
}

#[test]
fn a_promotion_waits_until_a_revoked_grant_is_removed() {
    with_clusters(1, async |_, source, target| {
        source.add_acls(&[acl("ALLOW", "ALL", "a"), for_bob("a")]).await;
        target.mirror(source, with_acls()).await;
        sleep(ROUNDS).await;
        acls::delete(&source.admin, &for_bob("a")).await.unwrap();
        let promoted = Box::pin(mirrors::promote(&target.admin, &switch_request("dr"))).await.unwrap();
        assert!(promoted.topics[0].error.is_none() && !names_bob(target));
    });
}

#[test]
fn a_revoked_grant_that_the_mirror_does_not_own_stays_and_stops_a_promotion_early() {
    with_clusters(1, async |_, source, target| {
        source.add_acls(&[acl("ALLOW", "ALL", "a"), for_bob("a")]).await;
        target.add_acls(&[for_bob("a")]).await;
        target.mirror(source, with_acls()).await;
        sleep(ROUNDS).await;
        acls::delete(&source.admin, &for_bob("a")).await.unwrap();
        let promote = async |request: SwitchRequest| {
            Box::pin(mirrors::promote(&target.admin, &request)).await.unwrap().topics.remove(0).error
        };
        let began = tokio::time::Instant::now();
        let error = promote(switch_request("dr")).await.unwrap().to_string();
        assert!(began.elapsed() < ROUNDS && names_bob(target));
        assert!(
            error.contains("User:bob ALLOW READ LITERAL a") && error.contains("--accept-acl-differences"),
            "{error}"
        );
        let dry_run = || SwitchRequest { dry_run: true, ..switch_request("dr") };
        assert!(promote(SwitchRequest { accepts_acl_differences: true, ..dry_run() }).await.is_none());
        let alter = acls::Acl { operation: "ALTER", ..on("CLUSTER", "kafka-cluster", for_bob("")) };
        target.add_acls(&[alter]).await;
        assert!(promote(dry_run()).await.is_none());
    });
}

#[test]
fn accepting_acl_differences_does_not_accept_a_stale_group() {
    with_clusters(1, async |_, source, target| {
        source.write("a", 0, 3);
        target.mirror(source, MirrorOptions::default()).await;
        sleep(ROUNDS).await;
        let group = crate::admin::groups::Group { id: "g".to_owned(), ..Default::default() };
        for (cluster, offset) in [(target, 0), (source, 2)] {
            let offsets = [(("a".to_owned(), 0), offset)].into();
            crate::admin::group_offsets::commit(&cluster.admin, &group, &offsets).await.unwrap();
        }
        sleep(ROUNDS).await;
        let request = SwitchRequest { dry_run: true, accepts_acl_differences: true, ..switch_request("dr") };
        let promoted = Box::pin(mirrors::promote(&target.admin, &request)).await.unwrap();
        assert_eq!(promoted.topics[0].differences[0].kind, FindingKind::GroupOffset);
    });
}

#[test]
fn nothing_is_created_or_promoted_while_the_acl_sync_fails() {
    with_clusters(1, async |_, source, target| {
        target.mirror(source, with_acls()).await;
        source.add_acls(&[on("CLUSTER", "kafka-cluster", acl("DENY", "ALL", ""))]).await;
        source.create("new", &[]).await;
        until("the topic is skipped", &|| target.status().skipped_topics.contains_key("new")).await;
        let request = SwitchRequest { topics: Some(vec!["a".to_owned()]), ..switch_request("dr") };
        let promoted = Box::pin(mirrors::promote(&target.admin, &request)).await.unwrap();
        assert!(promoted.topics[0].waiting_for[0].contains("ACLs") && target.entry("new").is_none());
    });
}

#[test]
fn a_failback_compares_prefixes_unless_acl_differences_are_accepted() {
    with_clusters(1, async |net, source, target| {
        source.add_acls(&[acl("ALLOW", "ALL", "a"), for_bob("a"), for_bob("hr.")]).await;
        target.mirror(source, with_acls()).await;
        target.act(TopicAction::Failover).await;
        target.reaches("a", TopicState::Stopped).await;
        acls::delete(&target.admin, &for_bob("hr.")).await.unwrap();
        let (cli, other) = (env(net, "cli"), access("target-1:9092"));
        let fail_back = async |dry_run, accepts_acl_differences| {
            let request = SwitchRequest { dry_run, accepts_acl_differences, ..switch_request("back") };
            let failback = mirrors::failback(&cli, &source.admin, &target.admin, &other, &request);
            Box::pin(failback).await.unwrap().topics.remove(0).result
        };
        let error = fail_back(false, false).await.err().unwrap().to_string();
        assert!(
            error.contains("User:bob ALLOW READ PREFIXED hr.") && error.contains("--accept-acl-differences"),
            "{error}"
        );
        assert!(fail_back(true, true).await.is_ok());
        acls::delete(&source.admin, &for_bob("hr.")).await.unwrap();
        assert!(fail_back(false, false).await.is_ok());
    });
}

#[test]
fn a_verification_does_not_name_a_hidden_group_that_only_the_source_has() {
    with_clusters(3, async |net, source, target| {
        target.mirror(source, MirrorOptions::default()).await;
        target.add_acls(&[on("GROUP", "secret", acl("DENY", "ALL", ""))]).await;
        target.act(TopicAction::Pause).await;
        sleep(ROUNDS).await;
        for id in ["secret", "visible"] {
            let group = crate::admin::groups::Group { id: id.to_owned(), ..Default::default() };
            let offsets = [(("a".to_owned(), 0), 0)].into();
            crate::admin::group_offsets::commit(&source.admin, &group, &offsets).await.unwrap();
        }
        let settings =
            ClientSettings { props: props(&[("bootstrap.servers", "target-1:9094")]), ..Default::default() };
        let user = Box::pin(AdminClient::connect(&env(&net.host("user"), "user"), &settings)).await.unwrap();
        let (request, progress) = (VerifyRequest::new("dr"), Progress::default());
        let found = Box::pin(mirrors::verify(&user, None, &request, &progress)).await.unwrap();
        assert_eq!(Vec::from_iter(found.differences.iter().map(|it| it.group.as_deref())), [Some("visible")]);
        assert_eq!(Vec::from_iter(found.unchecked.iter().map(|it| it.kind)), [FindingKind::NotAuthorized]);
    });
}

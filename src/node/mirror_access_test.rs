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
fn a_failback_compares_prefixes_and_then_follows_revocations() {
    with_clusters(1, async |net, source, target| {
        source.add_acls(&[acl("ALLOW", "ALL", "a"), for_bob("a"), for_bob("hr.")]).await;
        target.mirror(source, with_acls()).await;
        target.act(TopicAction::Failover).await;
        target.reaches("a", TopicState::Stopped).await;
        acls::delete(&target.admin, &for_bob("hr.")).await.unwrap();
        let (cli, other, request) = (env(net, "cli"), access("target-1:9092"), switch_request("back"));
        let fail_back = async || {
            let failback = mirrors::failback(&cli, &source.admin, &target.admin, &other, &request);
            Box::pin(failback).await.unwrap().topics.remove(0).result
        };
        assert!(fail_back().await.is_err_and(|it| it.to_string().contains("on topic hr.* here")));
        acls::delete(&source.admin, &for_bob("hr.")).await.unwrap();
        assert!(fail_back().await.is_ok());
        acls::delete(&target.admin, &for_bob("a")).await.unwrap();
        until("the grant is revoked at the former source", &|| !names_bob(source)).await;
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

//! The mirror that a failback creates, and what the command rejects or reports.

use super::switch::request;
use super::*;
use crate::admin::AdminError;
use crate::admin::mirrors::{FailbackTopic, SwitchRequest, Switched};

async fn fail_back(
    net: &SimNet,
    admin: &AdminClient,
    target: &Cluster,
    request: SwitchRequest,
) -> Result<Switched<FailbackTopic>, AdminError> {
    let (cli, other) = (env(net, "cli"), access("target-1:9092"));
    Box::pin(mirrors::failback(&cli, admin, &target.admin, &other, &request)).await
}

async fn fail_over(target: &Cluster, mirror: &str, names: Option<Vec<String>>, topic: &str) {
    target.reaches(topic, TopicState::Mirroring).await;
    let change = MirrorChange::Topics { names, action: TopicAction::Failover };
    mirrors::change(&target.admin, mirror, change, false).await.unwrap();
    target.reaches(topic, TopicState::Stopped).await;
}

fn assert_warns(done: &Switched<FailbackTopic>, part: &str) {
    assert!(done.topics.iter().all(|it| it.result.is_ok()));
    assert!(done.warnings.iter().any(|it| it.contains(part)), "{:?}", done.warnings);
}

fn with_acls() -> MirrorOptions {
    MirrorOptions { copy_acls: true, ..MirrorOptions::default() }
}

async fn stored(cluster: &Cluster, mirror: &str) -> MirrorOptions {
    mirrors::describe_one(&cluster.admin, mirror, None).await.unwrap().mirror.options
}

#[test]
fn a_failback_copies_acls_beside_a_mirror_that_still_copies_them() {
    with_clusters(1, async |net, source, target| {
        target.mirror(source, with_acls()).await;
        fail_over(target, "dr", Some(vec!["a".to_owned()]), "a").await;
        let error = fail_back(net, &source.admin, target, request("back", None)).await.err().unwrap();
        assert!(error.to_string().contains("ottla mirror promote dr") && source.entry("a").is_none());
        let mut grant = [acl("ALLOW", "ALL", "billing")];
        grant[0].pattern.resource_type = "GROUP";
        source.add_acls(&grant).await;
        let count = |cluster: &Cluster| cluster.nodes[0].image().acls().iter().count();
        until("the ACL is copied", &|| count(target) == 1).await;
        let done = fail_back(net, &source.admin, target, request("back", Some("a"))).await.unwrap();
        assert!(done.topics[0].result.is_ok() && stored(source, "back").await.copy_acls);
        acls::delete(&source.admin, &grant[0]).await.unwrap();
        sleep(2 * ROUNDS).await;
        assert_eq!((count(source), count(target)), (0, 0));
    });
}

#[test]
fn a_failback_takes_the_group_filter_of_each_topics_own_mirror() {
    with_clusters(1, async |net, source, target| {
        source.create("b", &[]).await;
        let only = |name: &str| {
            let mut options = MirrorOptions::default();
            options.topics.include.push(name.to_owned());
            options.groups.include.push(format!("{name}.*"));
            options
        };
        for name in ["a", "b"] {
            mirrors::create(&target.admin, name, &access(SOURCE), &only(name), false).await.unwrap();
            fail_over(target, name, None, name).await;
        }
        let error = fail_back(net, &source.admin, target, request("back", None)).await.err().unwrap();
        assert!(error.to_string().contains("select different groups"), "{error}");
        fail_back(net, &source.admin, target, request("back", Some("a"))).await.unwrap();
        assert_eq!(stored(source, "back").await.groups, only("a").groups);
        assert!(fail_back(net, &source.admin, target, request("back", Some("b"))).await.is_err());
        mirrors::change(&target.admin, "b", MirrorChange::Delete, false).await.unwrap();
        sleep(ROUNDS).await;
        let done = fail_back(net, &source.admin, target, request("second", Some("b"))).await.unwrap();
        assert_warns(&done, "its group filter is unknown");
        assert!(stored(source, "second").await.groups.include.is_empty());
    });
}

#[test]
fn a_failback_saves_no_record_where_a_denied_principal_could_read_it() {
    with_clusters(1, async |net, source, target| {
        let bob = |permission, topic: &str| acls::Acl {
            principal: "User:bob".to_owned(),
            ..acl(permission, "READ", topic)
        };
        target.mirror(source, MirrorOptions::default()).await;
        fail_over(target, "dr", None, "a").await;
        source.write("a", 0, 2);
        source.add_acls(&[bob("ALLOW", "*"), bob("DENY", "a")]).await;
        sleep(ROUNDS).await;
        let mut stopped = fail_back(net, &source.admin, target, request("back", None)).await.unwrap();
        let error = stopped.topics.remove(0).result.err().unwrap().to_string();
        assert!(error.contains("--deny-principal 'User:bob'") && source.entry("a").is_none(), "{error}");
        let epoch = target.entry("a").unwrap().switch.as_ref().unwrap().first_local_epoch;
        source.add_acls(&[bob("DENY", &format!("a.diverged-{epoch}"))]).await;
        sleep(ROUNDS).await;
        let done = fail_back(net, &source.admin, target, request("back", None)).await.unwrap();
        assert!(done.topics[0].result.is_ok());
    });
}

#[test]
fn a_dry_run_reports_diverged_schemas_and_taken_names() {
    with_clusters(1, async |net, source, target| {
        source.create("_schemas", &[]).await;
        target.mirror(source, MirrorOptions::default()).await;
        fail_over(target, "dr", None, "_schemas").await;
        target.reaches("a", TopicState::Stopped).await;
        source.write("_schemas", 0, 1);
        source.create("fresh", &[]).await;
        target.create("fresh", &[]).await;
        let dry_run = SwitchRequest { dry_run: true, ..request("back", None) };
        let done = fail_back(net, &source.admin, target, dry_run).await.unwrap();
        for part in ["_schemas.diverged-", "Topic fresh of the other cluster"] {
            assert_warns(&done, part);
        }
    });
}

#[test]
fn a_whole_failback_selects_new_topics_after_runs_that_covered_every_topic() {
    with_clusters(1, async |net, source, target| {
        target.mirror(source, MirrorOptions::default()).await;
        fail_over(target, "dr", None, "a").await;
        for topic in [Some("a"), None] {
            fail_back(net, &source.admin, target, request("back", topic)).await.unwrap();
        }
        target.create("new", &[]).await;
        source.reaches("new", TopicState::Mirroring).await;
    });
}

#[test]
fn a_cancellation_turns_acls_off_in_a_mirror_that_keeps_copies() {
    with_clusters(1, async |_, source, target| {
        target.create("own", &[]).await;
        target.mirror(source, with_acls()).await;
        let id = |cluster: &Cluster, name| cluster.nodes[0].image().topics().id_of(name);
        let fence = MirrorChange::Fence(vec![(id(target, "own"), id(source, "a"))]);
        mirrors::change(&target.admin, "dr", fence, false).await.unwrap();
        target.reaches("own", TopicState::Fenced).await;
        mirrors::cancel_failback(&target.admin, &request("dr", None)).await.unwrap();
        assert!(stored(target, "dr").await == MirrorOptions::default());
    });
}

#[test]
fn a_whole_failback_names_what_its_source_user_may_not_describe() {
    with_clusters(1, async |net, source, target| {
        source.create("hidden", &[]).await;
        target.mirror(source, MirrorOptions::default()).await;
        fail_over(target, "dr", None, "hidden").await;
        // A principal with ClusterAction would get the report of every topic.
        let on_cluster = |permission, operation| {
            let mut it = acl(permission, operation, "kafka-cluster");
            it.pattern.resource_type = "CLUSTER";
            it
        };
        let rules =
            [acl("DENY", "ALL", "hidden"), on_cluster("ALLOW", "ALL"), on_cluster("DENY", "CLUSTER_ACTION")];
        target.add_acls(&rules).await;
        sleep(ROUNDS).await;
        let settings =
            ClientSettings { props: props(&[("bootstrap.servers", "target-1:9094")]), ..Default::default() };
        let user = Box::pin(AdminClient::connect(&env(&net.host("user"), "user"), &settings)).await.unwrap();
        let (cli, other) = (env(net, "cli"), access("target-1:9092"));
        let dry_run = SwitchRequest { dry_run: true, ..request("back", None) };
        let done = Box::pin(mirrors::failback(&cli, &source.admin, &user, &other, &dry_run)).await.unwrap();
        assert_warns(&done, "skips hidden, which the user of --source-config may not describe");
    });
}

#[test]
fn a_whole_failback_does_not_skip_what_its_user_may_not_describe() {
    with_clusters(1, async |net, source, target| {
        source.create("hidden", &[]).await;
        target.mirror(source, MirrorOptions::default()).await;
        fail_over(target, "dr", None, "hidden").await;
        source.add_acls(&[acl("DENY", "ALL", "hidden")]).await;
        sleep(ROUNDS).await;
        let settings =
            ClientSettings { props: props(&[("bootstrap.servers", SOURCE)]), ..Default::default() };
        let user = Box::pin(AdminClient::connect(&env(&net.host("user"), "user"), &settings)).await.unwrap();
        let error = fail_back(net, &user, target, request("back", None)).await.err().unwrap();
        assert!(error.to_string().contains("needs Describe on hidden"), "{error}");
    });
}

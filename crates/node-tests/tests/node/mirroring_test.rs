//! The source check and the mirror coordinator, between two simulated clusters.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{Instant, sleep};

use crate::admin::configs::{self, ConfigChange, ConfigKind, ConfigOperation};
use crate::admin::{AdminClient, ClientSettings, acls, mirrors, topics};
use crate::config::test_props::props;
use crate::env::{Env, Seeds, Tasks};
use crate::metadata::ConfigResource;
use crate::node::Node;
use crate::node::test_node::{append, records};
use crate::node::unformatted::start_with_cluster_id;
use crate::schema::api::AlterUserScramCredentialsRequest;
use crate::schema::api::alter_user_scram_credentials_request::ScramCredentialUpsertion;
use crate::schema::mirror::{
    FailureCause, MirrorChange, MirrorOptions, MirrorQuery, MirroredTopic, SourceAccess, SourceCheck,
    SourceCheckResult, SourceConfig, SyncStatus, TopicAction, TopicState,
};
use crate::sim::clock::SimClock;
use crate::sim::disk::SimDisk;
use crate::sim::mirror::empty_responses::EmptyResponses;
use crate::sim::net::SimNet;
use crate::sim::runner::runtime;
use crate::types::{Rng, murmur2};

const SOURCE: &str = "source-1:9094";
/// Several rounds of the coordinator, in virtual time.
const ROUNDS: Duration = Duration::from_secs(16);

struct Cluster {
    nodes: Vec<Node>,
    hosts: Vec<SimNet>,
    admin: AdminClient,
    /// Affects what the nodes fetch from the cluster `source`.
    empty_responses: Arc<EmptyResponses>,
}

fn env(net: &SimNet, host: &str) -> Env {
    Env {
        clock: Arc::new(SimClock::new()),
        disk: Arc::new(SimDisk::new()),
        net: Arc::new(net.clone()),
        seeds: Seeds::from_seed(murmur2(host.as_bytes()) as u64),
        tasks: Tasks::simulated(),
    }
}

fn acl(permission: &'static str, operation: &'static str, topic: &str) -> acls::Acl {
    let pattern = acls::Pattern { resource_type: "TOPIC", name: topic.to_owned(), pattern_type: "LITERAL" };
    acls::Acl { pattern, principal: "User:mirror".to_owned(), host: "*".to_owned(), operation, permission }
}

fn access(address: &str) -> SourceAccess {
    SourceAccess { bootstrap_servers: address.to_owned(), config: SourceConfig::default() }
}

async fn until(what: &str, holds: &dyn Fn() -> bool) -> Duration {
    let began = Instant::now();
    while !holds() {
        assert!(began.elapsed() < Duration::from_secs(30), "{what}");
        sleep(Duration::from_millis(10)).await;
    }
    began.elapsed()
}

impl Cluster {
    async fn start(net: &SimNet, name: &str, size: i32, extra: &str) -> Cluster {
        let voters = Vec::from_iter((1..=size).map(|id| format!("{id}@{name}-{id}:9093"))).join(",");
        let hosts = Vec::from_iter((1..=size).map(|id| net.host(&format!("{name}-{id}"))));
        let empty_responses = Arc::<EmptyResponses>::default();
        let nodes = join_all(hosts.iter().zip(1..=size).map(async |(net, id)| {
            let host = format!("{name}-{id}");
            let properties = format!(
                "node.id={id} process.roles=broker,controller controller.quorum.voters={voters} log.dirs=/data {extra} \
                 listeners=ADMIN://{host}:9092,NODES://{host}:9093,MIRROR://{host}:9094 controller.listener.names=NODES \
                 inter.broker.listener.name=ADMIN listener.security.protocol.map=ADMIN:PLAINTEXT,NODES:PLAINTEXT,MIRROR:PLAINTEXT \
                 conformance.listener.principals=ADMIN:User:admin,NODES:User:admin,MIRROR:User:mirror super.users=User:admin \
                 authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer allow.everyone.if.no.acl.found=true"
            );
            let overrides = properties.split_whitespace().map(str::to_owned).collect();
            let mut env = env(net, &host);
            if name != "source" {
                env.net = empty_responses.wrap(env.net, "source");
            }
            Box::pin(start_with_cluster_id(&env, None, overrides)).await
        }))
        .await;
        // A controller registers in the background, and no mirror can be created before.
        let are_registered = || nodes.iter().all(|it| it.image().controllers().iter().count() == nodes.len());
        until("every controller registers", &are_registered).await;
        let props = props(&[("bootstrap.servers", &format!("{name}-1:9092"))]);
        let settings = ClientSettings { props, system_properties: Default::default() };
        Cluster {
            nodes,
            hosts,
            empty_responses,
            admin: Box::pin(AdminClient::connect(&env(&net.host("client"), "client"), &settings))
                .await
                .unwrap(),
        }
    }

    async fn create(&self, topic: &str, configs: &[(&str, &str)]) {
        let configs = Vec::from_iter(props(configs));
        let new = topics::NewTopic {
            partitions: Some(1),
            replication_factor: Some(1),
            assignment: Vec::new(),
            configs,
        };
        topics::create(&self.admin, topic, &new, false).await.unwrap();
    }

    async fn create_on(&self, topic: &str, replicas: &[i32]) {
        let new = topics::NewTopic {
            partitions: None,
            replication_factor: None,
            assignment: vec![replicas.to_vec()],
            configs: Vec::new(),
        };
        topics::create(&self.admin, topic, &new, false).await.unwrap();
    }

    async fn configure(&self, topic: &str, key: &str, value: Option<&str>) {
        let operation = if value.is_some() { ConfigOperation::Set } else { ConfigOperation::Delete };
        let change = ConfigChange { key: key.to_owned(), operation, value: value.map(str::to_owned) };
        configs::alter(&self.admin, ConfigKind::Topic, topic, &[change], false).await.unwrap();
    }

    async fn add_acls(&self, new: &[acls::Acl]) {
        assert!(acls::create(&self.admin, new).await.unwrap().iter().all(Result::is_ok));
    }

    async fn mirror(&self, source: &Cluster, options: MirrorOptions) {
        let source_cluster_id = source.nodes[0].broker.cluster_id.to_string();
        let create = MirrorChange::Create { source: access(SOURCE), source_cluster_id, options };
        mirrors::change(&self.admin, "dr", create, false).await.unwrap();
        assert!(self.reaches("a", TopicState::Mirroring).await < Duration::from_secs(1));
    }

    async fn act(&self, action: TopicAction) {
        let result = mirrors::change(&self.admin, "dr", MirrorChange::Topics { names: None, action }, false)
            .await
            .unwrap();
        assert!(result.rejected.is_empty(), "{result:?}");
    }

    async fn check(&self, address: &str, include: &[&str]) -> Result<SourceCheckResult, String> {
        let mut options = MirrorOptions::default();
        options.topics.include = include.iter().map(|it| (*it).to_owned()).collect();
        let check = SourceCheck {
            mirror: "dr".to_owned(),
            source: Some(access(address)),
            options,
            for_forwarding: true,
        };
        Box::pin(self.nodes[0].services.mirroring().unwrap().check_source(check)).await
    }

    async fn reaches(&self, topic: &str, state: TopicState) -> Duration {
        until(&format!("{topic} is {state:?}"), &|| self.entry(topic).is_some_and(|it| it.state == state))
            .await
    }

    fn write(&self, topic: &str, partition: i32, count: usize) {
        append(&self.nodes[0].broker.replicas.partition(topic, partition).unwrap(), &records(count));
    }

    fn entry(&self, topic: &str) -> Option<Arc<MirroredTopic>> {
        let image = self.nodes[0].image();
        image.mirrored_topic(image.topics().id_of(topic))
    }

    fn cause(&self, topic: &str) -> Option<FailureCause> {
        Some(self.entry(topic)?.failure.as_ref()?.cause)
    }

    fn setting(&self, topic: &str, key: &str) -> String {
        self.nodes[0].image().configs().props(&ConfigResource::topic(topic)).remove(key).unwrap_or_default()
    }

    fn status(&self) -> SyncStatus {
        let sync =
            |node: &Node| node.services.mirroring()?.report(&MirrorQuery::default()).mirrors.pop()?.sync;
        self.nodes.iter().find_map(sync).unwrap()
    }
}

/// Runs `test` with a source that has topic `a`, and a target of `size` nodes.
fn with_clusters(size: i32, test: impl AsyncFnOnce(&SimNet, &Cluster, &Cluster)) {
    runtime(1).block_on(async {
        let net = SimNet::new(Rng::new(1), 2);
        let source = Cluster::start(&net, "source", 1, "log.retention.ms=-1").await;
        let target = Cluster::start(&net, "target", size, "").await;
        source.create("a", &[("segment.ms", "600000"), ("min.insync.replicas", "1")]).await;
        Box::pin(test(&net, &source, &target)).await;
    });
}

#[test]
fn the_check_names_each_obstacle_and_creates_no_topic() {
    with_clusters(1, async |net, source, target| {
        assert!(target.check("target-1:9092", &[]).await.unwrap_err().contains("own id"));
        assert!(target.check("source-1:1", &[]).await.unwrap_err().contains("Cannot connect to source-1:1"));
        assert_eq!(target.check(SOURCE, &[]).await.unwrap().errors, [""; 0]);
        target.create("a", &[]).await;
        source.add_acls(&[acl("ALLOW", "READ", "a"), acl("DENY", "ALL", "hidden")]).await;
        let result = target.check(SOURCE, &["a", "hidden", "absent"]).await.unwrap();
        let lacks =
            |(right, topic)| format!("The mirror's user lacks {right} on these source topics: {topic}");
        assert_eq!(result.errors, [("DescribeConfigs", "a"), ("Write", "a"), ("Read", "hidden")].map(lacks));
        assert_eq!(result.warnings, ["The source does not have these topics: absent"]);
        assert_eq!(result.conflicts, ["a"]);
        assert_eq!(source.nodes[0].image().topics().len(), 1);
        let _proxied =
            Cluster::start(net, "other", 1, "advertised.listeners=ADMIN://other-1:9092,MIRROR://other-1:1")
                .await;
        assert!(target.check("other-1:9094", &[]).await.unwrap().errors[0].contains("advertises other-1:1"));
    });
}

#[test]
fn topics_partitions_and_settings_follow_the_source() {
    for (keep_deleted, retention) in [(false, "900000"), (true, "-1")] {
        with_clusters(1, async |_, source, target| {
            target.create("taken", &[]).await;
            target.mirror(source, MirrorOptions { keep_deleted, ..MirrorOptions::default() }).await;
            assert_eq!(
                ["retention.ms", "segment.ms", "min.insync.replicas"].map(|it| target.setting("a", it)),
                ["-1", "600000", ""]
            );
            source.add_acls(&[acl("ALLOW", "READ", "no-configs")]).await;
            for topic in ["taken", "no-configs", "__private", "b"] {
                source.create(topic, &[]).await;
            }
            topics::add_partitions(&source.admin, "a", 3, &[], false).await.unwrap();
            source.configure("a", "retention.ms", Some("900000")).await;
            source.configure("a", "segment.ms", None).await;
            until("the override is removed", &|| target.setting("a", "segment.ms").is_empty()).await;
            assert_eq!(target.setting("a", "retention.ms"), retention);
            until("a has grown, and b exists", &|| target.nodes[0].image().topics().partition_count() == 5)
                .await;
            assert_eq!(Vec::from_iter(target.status().skipped_topics.keys()), ["no-configs", "taken"]);
        });
    }
}

#[test]
fn a_lost_source_fails_its_copy_but_a_lost_right_does_not() {
    with_clusters(1, async |net, source, target| {
        source.create("deleted", &[]).await;
        source.create("recreated", &[]).await;
        target.mirror(source, MirrorOptions::default()).await;
        source.add_acls(&[acl("DENY", "ALL", "a")]).await;
        topics::delete(&source.admin, "deleted").await.unwrap();
        topics::delete(&source.admin, "recreated").await.unwrap();
        source.create("recreated", &[("retention.ms", "1")]).await;
        target.reaches("deleted", TopicState::Failed).await;
        target.reaches("recreated", TopicState::Failed).await;
        let causes = ["a", "deleted", "recreated"].map(|it| target.cause(it));
        assert_eq!(causes, [None, Some(FailureCause::SourceDeleted), Some(FailureCause::SourceRecreated)]);
        assert_eq!(target.setting("recreated", "retention.ms"), "-1");
        assert_eq!(
            Vec::from_iter(target.status().errors.into_iter().map(String::from)),
            ["Cannot sync topics: a: the source returns TOPIC_AUTHORIZATION_FAILED"]
        );

        let other = Cluster::start(net, "other", 1, "").await;
        target.hosts[0].set_stale_name(&source.hosts[0], &other.hosts[0]);
        source.hosts[0].reset_between(&target.hosts[0]);
        until("the source is replaced", &|| target.cause("a") == Some(FailureCause::SourceReplaced)).await;
    });
}

#[test]
fn acls_are_copied_once_and_missing_users_are_listed() {
    with_clusters(1, async |_, source, target| {
        let (copied, own) = (acl("ALLOW", "ALL", "a"), acl("ALLOW", "READ", "a"));
        source.add_acls(&[copied.clone(), own.clone()]).await;
        target.add_acls(std::slice::from_ref(&own)).await;
        let user = ScramCredentialUpsertion::default()
            .with_name("alice".into())
            .with_mechanism(1)
            .with_iterations(4096);
        let user = user.with_salt(vec![1; 32].into()).with_salted_password(vec![1; 32].into());
        let request = AlterUserScramCredentialsRequest::default().with_upsertions(vec![user]);
        source.admin.call(crate::admin::Target::Any, 0..=0, &request).await.unwrap();
        target.mirror(source, MirrorOptions { copy_acls: true, ..MirrorOptions::default() }).await;
        until("the user is missing", &|| target.status().missing_users == ["alice"]).await;
        let before = target.nodes[0].image();
        assert_eq!(before.mirrored_acls("dr").len(), 1);
        sleep(ROUNDS).await;
        assert_eq!(target.nodes[0].image().offset(), before.offset());
        acls::delete(&source.admin, &own).await.unwrap();
        acls::delete(&source.admin, &copied).await.unwrap();
        until("the ACL is removed", &|| target.nodes[0].image().mirrored_acls("dr").is_empty()).await;
        assert!(Vec::from_iter(acls::list(&target.admin, &[]).await.unwrap()) == [own]);
    });
}

#[test]
fn a_promotion_includes_a_new_partition_and_reports_later_writes() {
    with_clusters(3, async |_, source, target| {
        source.write("a", 0, 3);
        target.mirror(source, MirrorOptions::default()).await;
        until("the rounds after the creation are over", &|| target.status().topics_age_ms > Some(1000)).await;
        topics::add_partitions(&source.admin, "a", 2, &[], false).await.unwrap();
        source.write("a", 1, 2);
        source.configure("a", "segment.ms", None).await;
        target.act(TopicAction::Promote { timeout_ms: 5000 }).await;
        assert!(target.reaches("a", TopicState::Stopped).await < Duration::from_secs(2));
        assert_eq!(target.entry("a").unwrap().offsets, [3, 2]);
        assert_eq!(target.setting("a", "segment.ms"), "");
        source.configure("a", "retention.ms", Some("900000")).await;
        source.write("a", 0, 4);
        until("the writes are reported", &|| target.status().written_after_promotion.get("a") == Some(&4))
            .await;
        assert_eq!(target.setting("a", "retention.ms"), "-1");
    });
}

#[test]
fn a_failover_waits_neither_for_the_source_nor_for_another_topics_leader() {
    with_clusters(5, async |_, source, target| {
        source.create("b", &[]).await;
        topics::add_partitions(&source.admin, "b", 5, &[], false).await.unwrap();
        target.mirror(source, MirrorOptions::default()).await;
        source.hosts[0].vanish();
        target.act(TopicAction::Promote { timeout_ms: 1000 }).await;
        assert!(target.reaches("a", TopicState::Mirroring).await < Duration::from_secs(2));
        assert!(target.status().promotion_blockers.contains_key("a"));

        let image = target.nodes[0].image();
        let needed =
            [1, image.mirror_coordinator("dr").unwrap(), image.topics().partition("a", 0).unwrap().leader];
        let is_spare =
            |it: &&Node| !needed.contains(&it.broker.config.node_id) && !it.broker.controller.is_local();
        let frozen = &target.nodes.iter().find(is_spare).unwrap().env.tasks;
        frozen.pause();
        target.act(TopicAction::Failover).await;
        assert!(target.reaches("a", TopicState::Stopped).await < Duration::from_secs(1));
        assert_eq!(target.entry("b").unwrap().state, TopicState::Sealing);
        frozen.resume();
        target.reaches("b", TopicState::Stopped).await;
        until("the source is no longer needed", &|| target.status().errors.is_empty()).await;
    });
}

#[test]
fn a_failback_resumes_the_copy_and_is_no_write_after_the_promotion() {
    with_clusters(1, async |_, source, target| {
        source.write("a", 0, 3);
        target.mirror(source, MirrorOptions::default()).await;
        until("the rounds after the creation are over", &|| target.status().topics_age_ms > Some(1000)).await;
        target.act(TopicAction::Promote { timeout_ms: 5000 }).await;
        target.reaches("a", TopicState::Stopped).await;
        source.write("a", 0, 1);
        target.write("a", 0, 5);
        until("the write is reported", &|| !target.status().written_after_promotion.is_empty()).await;

        let change = async |change| mirrors::change(&source.admin, "back", change, false).await.unwrap();
        let source_cluster_id = target.nodes[0].broker.cluster_id.to_string();
        change(MirrorChange::Create {
            source: access("target-1:9094"),
            source_cluster_id,
            options: MirrorOptions::default(),
        })
        .await;
        let promoted = target.entry("a").unwrap();
        change(MirrorChange::Fence(vec![(promoted.source_id.unwrap(), promoted.id)])).await;
        change(MirrorChange::Truncate(vec![(source.entry("a").unwrap().version(), vec![3])])).await;
        source.reaches("a", TopicState::Mirroring).await;
        until("the report is withdrawn", &|| target.status().written_after_promotion.is_empty()).await;
    });
}

#[path = "mirror_access_test.rs"]
mod rights;

#[path = "mirror_complete_test.rs"]
mod complete;

#[path = "mirror_failback_test.rs"]
mod failback;

#[path = "mirror_groups_test.rs"]
mod groups;

#[path = "restore_test.rs"]
mod restore;

#[path = "mirror_switch_test.rs"]
mod switch;

#[path = "mirror_trust_test.rs"]
mod trust;

#[path = "mirror_two_way_test.rs"]
mod two_way;

//! The controller's decisions about mirrors, and their effect on other commands.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::*;
use crate::controller::command::{Command, ConfigChange, ConfigOp, NewPartitions, Reply, TopicRef};
use crate::controller::decide::configs;
use crate::controller::decide::deletion::{self, DeletedTopicRef};
use crate::controller::decide::restore::{Restore, restore};
use crate::controller::decide::test_cluster::{Cluster, topic};
use crate::metadata::mirrors::FEATURE;
use crate::metadata::{ConfigResource, MetadataDelta, Partition, pending_deletions};
use crate::schema::mirror::TopicState::*;
use crate::schema::mirror::*;
use crate::types::TopicId;

fn access(secret: &str) -> SourceAccess {
    let config = SourceConfig([("ssl.keystore.key".into(), secret.into())].into());
    SourceAccess { bootstrap_servers: "source:9092".into(), config }
}

fn creation() -> MirrorChange {
    let options = MirrorOptions { copy_acls: true, ..MirrorOptions::default() };
    MirrorChange::Create { source: access("hunter2"), source_cluster_id: "source".into(), options }
}

fn source(name: &str, partition_count: i32) -> SourceTopic {
    let (name, configs) = (name.to_owned(), BTreeMap::new());
    SourceTopic {
        name,
        source_id: None,
        partition_count,
        replication_factor: 5,
        leader_epoch: 7,
        configs,
        ends: Vec::new(),
    }
}

/// Three brokers with the mirror `m` and its topic `t`.
fn mirroring() -> Cluster {
    let mut cluster = Cluster::with_elr(3, 3);
    cluster.settle(creation());
    cluster.add(vec![source("t", 1)]);
    cluster
}

impl Cluster {
    fn send(&mut self, change: MirrorChange) -> Result<MirrorCommandResult, ApiError> {
        let (command, mut rng) =
            (MirrorCommand { mirror: "m".into(), validate_only: false, change }, self.rng.split());
        let (records, result) = alter(&self.facts(), &command, self.now, &mut rng)?;
        self.apply(records);
        Ok(result)
    }

    /// Also checks that a retry writes nothing, and that a snapshot has the whole state.
    fn settle(&mut self, change: MirrorChange) -> MirrorCommandResult {
        let (result, offset) = (self.send(change.clone()).unwrap(), self.image.offset());
        assert_eq!(self.send(change).unwrap().rejected, result.rejected);
        let mut loaded = MetadataImage::empty();
        for record in self.image.to_records() {
            let record = MetadataRecord::decode(record.to_bytes().unwrap()).unwrap();
            loaded.apply(&record, &mut MetadataDelta::default()).unwrap();
        }
        loaded.set_position(offset, self.image.epoch());
        assert_eq!(loaded, self.image);
        result
    }

    fn add(&mut self, topics: Vec<SourceTopic>) -> MirrorCommandResult {
        self.settle(MirrorChange::Broker(BrokerChange::AddTopics(topics)))
    }

    fn entry(&self, name: &str) -> Arc<MirroredTopic> {
        self.image.mirrored_topic(self.image.topics().id_of(name)).unwrap()
    }

    fn act(&mut self, action: TopicAction) -> TopicState {
        self.settle(MirrorChange::Topics { names: None, action });
        self.entry("t").state
    }

    fn accepts(&mut self, change: TopicChange) -> bool {
        let changes = vec![(self.entry("t").version(), change)];
        self.settle(MirrorChange::Broker(BrokerChange::Topics(changes))).rejected.is_empty()
    }

    fn delete_copy(&mut self) -> DeletedTopicRef {
        let id = self.entry("t").id;
        self.run(Command::DeleteTopics(vec![TopicRef::Id(id)])).unwrap();
        DeletedTopicRef { name: "t".into(), id: Some(id) }
    }
}

#[test]
fn a_sync_that_is_under_way_does_not_revert_the_operators_setting() {
    let (mut cluster, resource) = (mirroring(), ConfigResource::topic("t"));
    let set = ConfigChange { name: "retention.ms".into(), op: ConfigOp::Set, value: Some("5".into()) };
    let decision = configs::alter_incrementally(&cluster.facts(), &[(resource.clone(), vec![set])], false);
    cluster.apply(decision.unwrap().records);
    let values = ["retention.ms", "segment.ms"].map(|key| (key.to_owned(), Some("900000".to_owned())));
    assert!(cluster.accepts(TopicChange::Configure(values.into())));
    assert_eq!(Vec::from_iter(cluster.image.configs().props(&resource).into_values()), ["5", "900000"]);
}

#[test]
fn an_older_broker_prevents_the_first_mirror() {
    let mut cluster = Cluster::new(1);
    let mut old = cluster.registration(2, true, &[2000]);
    old.features.retain(|feature| &*feature.name != FEATURE);
    cluster.run(Command::RegisterBroker(old)).unwrap();
    assert_eq!(cluster.send(creation()).unwrap_err().code, ErrorCode::UnsupportedVersion);
}

#[test]
fn long_values_are_stored_in_pieces_and_secrets_are_not_printed() {
    let mut cluster = mirroring();
    assert!(!format!("{:?}", cluster.image).contains("hunter2"));
    for length in [30_000, 12_000, 1] {
        let source = access(&"€".repeat(length));
        let groups = NameFilter { include: vec!["€".repeat(length)], exclude: Vec::new() };
        let options = MirrorOptions { groups, ..MirrorOptions::default() };
        cluster.settle(MirrorChange::Update { source: Some(source.clone()), options: Some(options.clone()) });
        assert_eq!(cluster.image.mirror_source("m"), Some(source));
        assert_eq!(cluster.image.mirror("m").unwrap().options, options);
    }
}

#[test]
fn unusable_source_topics_are_rejected_one_by_one() {
    let mut cluster = mirroring();
    cluster.create(topic("local", 1, 1)).unwrap();
    let mut topics = ["a.b", "a_b", "local", "__internal", "../x"].map(|name| source(name, 1)).to_vec();
    topics.extend([source("none", -1), source("huge", i32::MAX)]);
    topics.push(SourceTopic { leader_epoch: i32::MAX - 5, ..source("late", 1) });
    let result = cluster.add(topics);
    assert_eq!((result.changed, result.rejected.len()), (vec!["a.b".to_owned()], 7));
}

#[test]
fn an_epoch_jump_changes_only_the_epochs() {
    let mut cluster = mirroring();
    assert_eq!((cluster.partition().leader_epoch, cluster.partition().replicas.len()), (107, 3));
    cluster.fence(3);
    cluster.join(4);
    cluster.reassign(Some(&[1, 2, 4])).unwrap();
    let old = cluster.partition();
    assert!(old.is_reassigning() && !old.elr.is_empty());
    assert!(
        cluster.accepts(TopicChange::RaiseEpochs(500))
            && !cluster.accepts(TopicChange::RaiseEpochs(i32::MAX))
    );
    assert_eq!(
        cluster.partition(),
        Partition { leader_epoch: 600, partition_epoch: old.partition_epoch + 1, ..old }
    );
}

#[test]
fn only_the_mirror_adds_partitions() {
    let mut cluster = mirroring();
    let topics = vec![NewPartitions { topic: "t".into(), count: 3, assignments: None }];
    let reply = cluster.run(Command::CreatePartitions { topics, validate_only: false });
    assert!(matches!(reply, Ok(Reply::CreatePartitions(results)) if results[0].1.is_err()));
    assert!(cluster.accepts(TopicChange::Grow(2)) && !cluster.accepts(TopicChange::Grow(i32::MAX)));
    assert_eq!(cluster.image.topics().partition("t", 1).unwrap().leader_epoch, 107);
    assert!(cluster.accepts(TopicChange::Configure([("retention.ms".into(), Some("5".into()))].into())));
    assert_eq!(cluster.image.configs().props(&ConfigResource::topic("t"))["retention.ms"], "5");
}

#[test]
fn forwarding_survives_a_pause_a_failure_and_an_abandoned_promotion() {
    let mut cluster = mirroring();
    cluster.act(TopicAction::Forward { enabled: true });
    assert_eq!(cluster.act(TopicAction::Pause), Paused);
    cluster.add(vec![source("new", 1)]);
    assert!(
        cluster.accepts(TopicChange::Fail(Failure {
            cause: FailureCause::RecordsMissed,
            message: String::new()
        }))
    );
    assert_eq!(cluster.act(TopicAction::Promote { timeout_ms: 5 }), Failed);
    assert_eq!(cluster.act(TopicAction::Resume { accept_gap: true }), Forwarding);
    assert!(cluster.entry("t").accepts_gap && cluster.entry("new").state == Forwarding);

    assert_eq!(cluster.act(TopicAction::Promote { timeout_ms: 5 }), Draining);
    let late_seal = BrokerChange::Topics(vec![(cluster.entry("t").version(), TopicChange::Seal)]);
    assert!(!cluster.image.mirror_selects("m", "next") && cluster.accepts(TopicChange::AbandonPromotion));
    assert_eq!(cluster.image.mirror("m").unwrap().new_topics, Some(Forwarding));
    cluster.act(TopicAction::Promote { timeout_ms: 5 });
    assert_eq!(cluster.settle(MirrorChange::Broker(late_seal)).rejected.len(), 1);
}

#[test]
fn a_migration_leaves_no_state_after_a_purge() {
    let mut cluster = mirroring();
    let group = GroupChange { group: "a/b".into(), from: None, to: Some(GroupLocation::Local) };
    let stale = GroupChange { to: Some(GroupLocation::Source), ..group.clone() };
    cluster.settle(MirrorChange::Broker(BrokerChange::Groups(vec![group, stale])));
    assert_eq!(cluster.image.mirrored_groups("m"), [("a/b".to_owned(), GroupLocation::Local)]);
    cluster.settle(MirrorChange::Broker(BrokerChange::ShareGroups(vec![("c/d".into(), Some([].into()))])));
    assert_eq!(cluster.image.mirrored_share_groups(), [("m".to_owned(), "c/d".to_owned())]);
    cluster.act(TopicAction::Promote { timeout_ms: 5 });
    assert!(cluster.accepts(TopicChange::Seal));
    assert!(cluster.send(MirrorChange::Delete).is_err() && cluster.send(MirrorChange::Purge).is_err());
    let stop = |offsets| TopicChange::Stop { offsets, aborted: Vec::new() };
    assert!(!cluster.accepts(stop(vec![])) && cluster.accepts(stop(vec![9])));
    cluster.send(MirrorChange::Delete).unwrap();
    let switch = Switch { is_failover: false, first_local_epoch: 1107, aborted: Vec::new() };
    assert_eq!((&cluster.entry("t").switch, cluster.partition().leader_epoch), (&Some(switch), 1107));

    cluster.settle(MirrorChange::Purge);
    let plain = Cluster::with_elr(3, 3).image;
    assert_eq!((cluster.image.configs(), cluster.image.features()), (plain.configs(), plain.features()));
}

#[test]
fn a_large_change_takes_several_batches_and_a_dry_run_takes_one() {
    let mut cluster = mirroring();
    let topics = (0..101).map(|number| source(&format!("t{number}"), 100)).collect();
    let add = MirrorChange::Broker(BrokerChange::AddTopics(topics));
    assert!(cluster.send(add.clone()).unwrap().has_more);
    assert_eq!(cluster.image.mirrored_topics().count(), cluster.image.topics().len());
    assert!(!cluster.send(add).unwrap().has_more);

    let change = MirrorChange::Topics { names: None, action: TopicAction::Failover };
    let dry_run = MirrorCommand { mirror: "m".into(), validate_only: true, change: change.clone() };
    let (records, result) = alter(&cluster.facts(), &dry_run, 0, &mut Rng::new(1)).unwrap();
    assert_eq!((records.len(), result.changed.len(), result.has_more), (0, 102, false));
    assert!(cluster.send(change.clone()).unwrap().has_more && !cluster.send(change).unwrap().has_more);
    assert!(cluster.image.mirrored_topics().all(|entry| entry.state == Sealing));
}

#[test]
fn a_truncation_applies_only_to_the_fence_that_it_was_computed_for() {
    let mut cluster = Cluster::new(1);
    cluster.settle(creation());
    cluster.settle(MirrorChange::Topics { names: None, action: TopicAction::Failover });
    let id = cluster.create(topic("t", 1, 1)).unwrap().id;
    let truncation =
        |cluster: &Cluster| MirrorChange::Truncate(vec![(cluster.entry("t").version(), vec![4])]);
    cluster.settle(MirrorChange::Fence(vec![(id, TopicId::NIL)]));
    assert!(cluster.image.mirror_selects("m", "next"));
    let stale = truncation(&cluster);
    cluster.settle(MirrorChange::Unfence(vec![id]));
    assert!(!cluster.image.mirror_selects("m", "next"), "a cancellation stops a mirror without copies");
    cluster.settle(MirrorChange::Fence(vec![(id, TopicId::NIL)]));
    assert_eq!(cluster.settle(stale).rejected.len(), 1);
    cluster.settle(truncation(&cluster));
    assert_eq!((cluster.entry("t").state, cluster.partition().leader_epoch), (Truncating, 4));

    cluster.apply(pending_deletions::suspend(&cluster.image, 1).unwrap());
    assert_eq!(cluster.entry("t").state, Fenced, "a forced quorum recovery revokes it");
    cluster.settle(truncation(&cluster));
    assert!(cluster.accepts(TopicChange::Truncated) && cluster.entry("t").state == Mirroring);
}

#[test]
fn a_deleted_copy_is_copied_anew_and_is_not_writable_when_restored() {
    let mut cluster = mirroring();
    let [purged, renamed, restored] = [(); 3].map(|()| {
        cluster.set(ConfigResource::topic("t"), "deletion.grace.ms", "1000");
        let deleted = cluster.delete_copy();
        assert_eq!(cluster.add(vec![source("t", 1)]).changed, ["t"]);
        deleted
    });
    cluster.delete_copy();
    cluster.apply(deletion::purge(&cluster.facts(), &purged).unwrap().0);
    assert_eq!((cluster.image.mirrored_topics().count(), cluster.image.mirror_entries().count()), (0, 2));
    assert!(cluster.send(MirrorChange::Delete).is_err());
    for (topic, name, state) in [(renamed, "other", Sealing), (restored, "t", Paused)] {
        let wanted = Restore { topic, new_name: Some(name.into()), retention_ms: Some(-1) };
        cluster.apply(restore(&cluster.facts(), &wanted, cluster.now).unwrap().0);
        assert_eq!(cluster.entry(name).state, state);
    }
    assert!(cluster.entry("t").local_settings.contains("retention.ms"));
}

#[test]
fn a_mirror_removes_only_its_own_acls() {
    let mut cluster = mirroring();
    let acl = |name: &str| SourceAcl {
        resource_type: 2,
        resource_name: name.into(),
        pattern_type: 3,
        principal: "User:a".into(),
        host: "*".into(),
        operation: 3,
        permission_type: 3,
    };
    let sync = |add, remove| MirrorChange::Broker(BrokerChange::Acls { add, remove });
    cluster.settle(sync(vec![acl("earlier")], vec![]));
    cluster.delete_copy();
    cluster.send(MirrorChange::Delete).unwrap();
    cluster.settle(creation());
    assert_eq!(cluster.settle(sync(vec![acl("earlier"), acl("own"), acl("")], vec![])).rejected.len(), 1);
    assert_eq!(cluster.image.mirrored_acls("m"), [acl("own")]);
    cluster.settle(sync(vec![], vec![acl("earlier"), acl("own")]));
    assert!(cluster.image.acls().iter().map(|(_, acl)| &*acl.resource_name).eq(["earlier"]));
}

#[test]
fn the_coordinator_moves_only_when_it_is_fenced() {
    let mut cluster = mirroring();
    let first = cluster.image.mirror_coordinator("m").unwrap();
    cluster.fence(first % 3 + 1);
    assert_eq!(cluster.image.mirror_coordinator("m"), Some(first));
    cluster.fence(first);
    assert_eq!(cluster.image.mirror_coordinator("m"), Some((first + 1) % 3 + 1));
}

/// The nodes of the test cluster do not register the feature.
#[test]
fn no_restore_of_a_backup_begins_while_a_node_lacks_support() {
    let mut cluster = Cluster::new(1);
    let (begin, mut rng) = (crate::schema::restore::RestoreChange::Begin(Vec::new()), cluster.rng.split());
    let error = restores::alter(&cluster.facts(), (&begin, false), cluster.now, &mut rng).unwrap_err();
    assert_eq!(error.code, ErrorCode::UnsupportedVersion);
    assert!(error.message.unwrap().starts_with("Upgrade every node before you restore a backup"));
}

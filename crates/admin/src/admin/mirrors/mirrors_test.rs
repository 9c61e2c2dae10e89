use std::collections::BTreeMap;

use uuid::Uuid;

use super::diverged::{SavedKind, Selection};
use super::failback::pair;
use super::log_reader::{Content, LogRecord};
use super::readiness::{blockers, is_writable};
use super::{MirrorView, SwitchedTopic, merge};
use crate::admin::topics::Topic;
use crate::schema::mirror::saved_topic_name;
use crate::schema::mirror::{
    BrokerMirrorReport, GroupLocation, GroupStatus, Mirror, MirrorOptions, MirrorReport, MirroredTopic,
    PartitionStatus, Switch, SyncStatus, TopicReport, TopicState,
};
use crate::types::{LeaderEpoch, Offset, TopicId};
use crate::wire::control::ControlType;

const SOURCE_ID: TopicId = TopicId(Uuid::from_u128(11));
const COPY_ID: TopicId = TopicId(Uuid::from_u128(22));

fn mirroring() -> MirroredTopic {
    MirroredTopic {
        id: COPY_ID,
        mirror: "m".to_owned(),
        source_cluster_id: "a".to_owned(),
        source_id: Some(SOURCE_ID),
        state: TopicState::Mirroring,
        generation: 1,
        created_at: 0,
        changed_at: 0,
        previous: None,
        deadline: None,
        failure: None,
        accepts_gap: false,
        local_settings: [].into(),
        initial_ends: Vec::new(),
        restore: None,
        switch: None,
        offsets: Vec::new(),
    }
}

fn failed_over(first_local_epoch: LeaderEpoch) -> MirroredTopic {
    let switch = Some(Switch { is_failover: true, first_local_epoch, aborted: Vec::new() });
    MirroredTopic { state: TopicState::Stopped, generation: 3, switch, offsets: vec![90, 100], ..mirroring() }
}

/// A partition whose source ends at offset 100.
fn copied(partition: i32, high_watermark: Offset) -> PartitionStatus {
    PartitionStatus {
        partition,
        high_watermark,
        source_end: Some(100),
        contact_age_ms: Some(10),
        lag_ms: Some((100 - high_watermark) * 100),
        catch_up_rate: Some(5.0),
        quiet_ms: Some(6000),
        ..PartitionStatus::default()
    }
}

fn report(topic: MirroredTopic, partitions: Vec<PartitionStatus>) -> BrokerMirrorReport {
    let mirror = Mirror {
        name: "m".to_owned(),
        source_brokers: Vec::new(),
        bootstrap_servers: String::new(),
        source_cluster_id: "a".to_owned(),
        options: MirrorOptions::default(),
        new_topics: None,
        created_at: 0,
    };
    let sync = Some(SyncStatus { groups_age_ms: Some(0), ..SyncStatus::default() });
    BrokerMirrorReport {
        supports_opposite_mirrors: true,
        metadata_offset: topic.generation,
        supports_verification: true,
        mirrors: vec![MirrorReport { mirror, coordinator: Some(1), sync }],
        topics: vec![TopicReport { name: "orders".to_owned(), topic, partition_count: 2, partitions }],
    }
}

fn view(topic: MirroredTopic, partitions: Vec<PartitionStatus>) -> MirrorView {
    merge(vec![report(topic, partitions)]).mirrors.remove(0)
}

#[test]
fn lag_comes_from_the_newest_leader_of_each_partition() {
    let current = report(mirroring(), vec![PartitionStatus { leader_epoch: 1, ..copied(0, 60) }]);
    let replaced = report(mirroring(), vec![copied(0, 10), copied(1, 90), copied(7, 0), copied(-1, 0)]);
    let lag = merge(vec![current, replaced]).mirrors[0].lag();
    assert_eq!(
        (lag.records, lag.ms, lag.progress, lag.eta_ms),
        (Some(50), Some(4000), Some(0.75), Some(5000))
    );
}

#[test]
fn a_partition_without_a_report_makes_the_totals_unknown() {
    let view = view(mirroring(), vec![copied(0, 100)]);
    let lag = view.lag();
    assert_eq!((lag.records, lag.ms, lag.progress, lag.bytes_per_second), (None, None, None, None));
    assert_eq!(blockers(&view)["orders"], ["orders-1: no leader has reported"]);
}

#[test]
fn a_topic_is_writable_once_every_broker_has_applied_the_switch() {
    for (other, expected) in [(mirroring(), false), (failed_over(1100), true)] {
        let overview = merge(vec![report(failed_over(1100), Vec::new()), report(other, Vec::new())]);
        assert_eq!(overview.mirrors[0].state(), "STOPPED");
        assert_eq!(overview.topics().all(is_writable), expected);
    }
}

#[test]
fn a_promotion_waits_for_lag_producers_and_groups() {
    let with = |status| view(mirroring(), vec![copied(0, 100), status]);
    assert!(blockers(&with(copied(1, 95))).is_empty());
    for (status, reason) in [
        (copied(1, 50), "50 records behind"),
        (PartitionStatus { quiet_ms: Some(4000), ..copied(1, 100) }, "direct write"),
        (PartitionStatus { contact_age_ms: Some(60_000), ..copied(1, 100) }, "no contact"),
    ] {
        assert!(blockers(&with(status))["orders"][0].contains(reason), "{reason}");
    }
    let mut view = with(copied(1, 100));
    view.sync.as_mut().unwrap().groups.push(GroupStatus {
        unmoved_partitions: Default::default(),
        group: "billing".to_owned(),
        location: GroupLocation::Source,
        topics: vec!["orders".to_owned()],
        source_members: 2,
        local_members: 0,
        clamped_partitions: 0,
        error: None,
    });
    assert_eq!(blockers(&view)["orders"], ["group billing has 2 members at the source"]);
    view.sync = None;
    assert_eq!(blockers(&view)["orders"], ["the source's groups are not synced"]);
}

#[test]
fn a_failover_counts_missing_records_only_from_known_source_ends() {
    let after = view(failed_over(1100), Vec::new());
    let missing =
        |before| SwitchedTopic::new(&after.topics[0], &view(mirroring(), before).topics[0]).missing_records;
    assert_eq!(missing(vec![copied(0, 80), copied(1, 100)]), Some(10));
    assert_eq!(missing(vec![copied(1, 100)]), None);
}

#[test]
fn a_failback_needs_the_latest_stopped_copy_of_this_very_topic() {
    let truncates = |id: TopicId, ours: Option<MirroredTopic>, theirs| {
        let local = Topic {
            name: "orders".to_owned(),
            id: id.to_string(),
            is_internal: false,
            partitions: Vec::new(),
            error: None,
        };
        pair("m", &local, ours.as_ref(), &view(theirs, Vec::new()).topics[0]).map(|it| it.is_some())
    };
    let reversed =
        |state| Some(MirroredTopic { id: SOURCE_ID, source_id: Some(COPY_ID), state, ..mirroring() });
    assert_eq!(truncates(SOURCE_ID, None, failed_over(1100)), Ok(true));
    assert_eq!(truncates(SOURCE_ID, reversed(TopicState::Fenced), failed_over(1100)), Ok(true));
    assert_eq!(truncates(SOURCE_ID, reversed(TopicState::Truncating), failed_over(1100)), Ok(false));
    assert_eq!(truncates(SOURCE_ID, Some(failed_over(1100)), failed_over(2200)), Ok(true));
    assert!(
        truncates(SOURCE_ID, Some(failed_over(2200)), failed_over(1100))
            .unwrap_err()
            .contains("took it over last")
    );
    assert!(truncates(COPY_ID, None, failed_over(1100)).unwrap_err().contains("ids differ"));
    assert!(truncates(SOURCE_ID, None, mirroring()).unwrap_err().contains("MIRRORING"));
}

#[test]
fn diverged_records_keep_the_outcome_of_their_transaction() {
    let (commit, abort) = (Some(ControlType::Commit), Some(ControlType::Abort));
    // The producer, the marker, and the headers of the saved record. The first four records are in both clusters.
    let log = [
        (Some(1), None, "0"),
        (Some(2), None, ""),
        (None, None, ""),
        (Some(3), None, "3 open"),
        (Some(1), commit, ""),
        (Some(2), abort, ""),
        (None, None, "6"),
        (Some(1), None, "7"),
        (Some(1), commit, ""),
        (Some(1), None, "9 aborted"),
        (Some(1), abort, ""),
        (Some(1), None, "11 open"),
    ];
    let records = (0..).zip(log).map(|(offset, (transaction, marker, expected))| {
        let content = Content { key: marker.map(|it: ControlType| it.key().to_vec()), ..Content::default() };
        (LogRecord { offset, transaction, is_control: marker.is_some(), content }, expected)
    });
    let mut selection = Selection {
        shared_end: 4,
        aborted_there: BTreeMap::from([(1, 0), (2, 1), (3, 3)]),
        ..Selection::default()
    };
    records.clone().for_each(|(record, _)| selection.note_marker(&record));
    for (record, expected) in records {
        let (kind, content) = selection.select(record).unzip();
        let (is_uncommitted, content) = (kind == Some(SavedKind::Uncommitted), content.unwrap_or_default());
        let values: Vec<_> =
            content.headers.into_iter().map(|it| String::from_utf8(it.1.unwrap()).unwrap()).collect();
        assert_eq!((is_uncommitted, values.join(" ").as_str()), (expected.contains(' '), expected));
    }
}

#[test]
fn the_longest_topic_names_get_distinct_saved_topics() {
    assert_eq!(saved_topic_name("orders", "diverged", 1100), "orders.diverged-1100");
    let [a, b] = ["a", "b"].map(|last| saved_topic_name(&("x".repeat(248) + last), "diverged", 1100));
    assert!(a != b && a.len() == 249);
}

//! Hangs that no produce runs into first: those of moves, of metadata changes and of administrative requests.

use kafka_protocol::messages::AlterReplicaLogDirsRequest;
use kafka_protocol::messages::alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic};

use super::*;
use crate::schema::messages::restore_topic::RestoreTopicRequest;

const STORAGE_ERROR: i16 = ErrorCode::KafkaStorageError as i16;

fn move_to(rig: &Rig, (topic, index): PartitionName, dir: usize) -> Pending<AlterReplicaLogDirsRequest> {
    let topic = AlterReplicaLogDirTopic::default().with_name(name(topic)).with_partitions(vec![index]);
    let path = StrBytes::from_string(rig.log_dir(1, dir).display().to_string());
    let dir = AlterReplicaLogDir::default().with_path(path).with_topics(vec![topic]);
    rig.send(1, 2, &AlterReplicaLogDirsRequest::default().with_dirs(vec![dir]))
}

fn move_error(request: Pending<AlterReplicaLogDirsRequest>) -> i16 {
    request.wait(EVENTUALLY_TICKS).results[0].partitions[0].error_code
}

fn until_blocked(rig: &Rig, id: NodeId) {
    within(EVENTUALLY_TICKS, "a call that hangs", || (rig.hangs[&id].blocked() > 0).then_some(()));
}

/// Waits until DescribeLogDirs returns these errors for the log directories of node 1.
#[track_caller]
fn until_described_as(rig: &Rig, errors: [i16; 2]) {
    within(EVENTUALLY_TICKS, "the errors of the log directories", || {
        let request = DescribeLogDirsRequest::default().with_topics(None);
        let dirs = rig.send(1, 2, &request).wait(EVENTUALLY_TICKS).results;
        dirs.iter().map(|dir| dir.error_code).eq(errors).then_some(())
    });
}

#[test]
fn a_move_to_a_hung_directory_fails_and_stalls_no_partition() {
    let rig = node_with_records(2, 2);
    let moved = rig.stored_in(1, 0, "t")[0];
    rig.hangs[&1].begin(Call::CreateDir, &rig.log_dir(1, 1));
    let request = move_to(&rig, moved, 1);
    until_blocked(&rig, 1);
    assert_eq!(rig.write(&[moved], UNAFFECTED_TICKS), 3);
    assert_eq!(move_error(request), STORAGE_ERROR);
    until_described_as(&rig, [0, STORAGE_ERROR]);
    rig.hangs[&1].end();
    until_described_as(&rig, [0, 0]);
    assert_eq!(rig.stored_in(1, 0, "t"), [moved]);
    assert!(!rig.stored_in(1, 1, "t").contains(&moved), "a move that has failed does not begin later");
}

#[test]
fn a_hang_in_the_last_step_of_a_move_stalls_only_its_partition_and_the_disk_that_was_called() {
    let rig = node_with_records(2, 4);
    let [moved, other] = rig.stored_in(1, 0, "t")[..] else { panic!("partitions alternate") };
    // The name of the future replica is known only once it exists.
    rig.hangs[&1].begin(Call::Read, &rig.log_dir(1, 0).join(format!("t-{}", moved.1)));
    assert_eq!(move_error(move_to(&rig, moved, 1)), 0);
    let mut paths = std::fs::read_dir(rig.log_dir(1, 1)).unwrap().map(|entry| entry.unwrap().path());
    let future = paths.find(|path| path.to_string_lossy().ends_with("-future")).unwrap();
    rig.hangs[&1].switch_to(Call::Rename, &future);
    until_described_as(&rig, [0, STORAGE_ERROR]);

    // This change needs the lock of the moving partition, and the roles of the new topic are queued after it.
    rig.configure(1, "t", ("retention.ms", "86400000"), UNAFFECTED_TICKS);
    rig.create(1, "new", &[vec![1]], UNAFFECTED_TICKS);
    rig.write(&[("new", 0)], UNAFFECTED_TICKS);
    assert_eq!(rig.write(&[other], UNAFFECTED_TICKS), 3);
    rig.hangs[&1].end();
    assert_eq!(rig.write(&[moved], EVENTUALLY_TICKS), 3);
    until_described_as(&rig, [0, 0]);
    assert!(rig.stored_in(1, 1, "t").contains(&moved));
}

#[test]
fn partitions_that_wait_for_a_hung_deletion_fail_over() {
    let rig = Rig::start(3, 1, &[("topic.deletion.grace.ms", "0")]);
    rig.create(1, "old", &[vec![1, 2, 3]], EVENTUALLY_TICKS);
    rig.write(&[("old", 0)], EVENTUALLY_TICKS);
    rig.until_fully_replicated();
    rig.hangs[&2].begin(Call::Rename, &rig.log_dir(2, 0).join("old-0"));
    assert_eq!(rig.delete(1, "old").wait(EVENTUALLY_TICKS).responses[0].error_code, 0);
    until_blocked(&rig, 2);
    // The roles of one topic wait in the queue, and the logs of the other wait for their name.
    for topic in ["queued", "old"] {
        rig.create(1, topic, &[vec![2, 1, 3], vec![1, 2, 3]], UNAFFECTED_TICKS);
    }
    for partition in [("queued", 0), ("queued", 1), ("old", 0), ("old", 1)] {
        rig.write(&[partition], EVENTUALLY_TICKS);
    }
    assert!(rig.hangs[&2].blocked() > 0);
    rig.hangs[&2].end();
    rig.until_fully_replicated();
}

#[test]
fn log_directories_are_described_while_the_size_of_one_hangs() {
    let rig = node_with_records(2, 2);
    let healthy = rig.stored_in(1, 0, "t");
    rig.hangs[&1].begin(Call::Stat, &rig.log_dir(1, 1));
    until_described_as(&rig, [0, STORAGE_ERROR]);
    assert_eq!(rig.stored_in(1, 0, "t"), healthy);
}

#[test]
fn a_restore_that_hangs_delays_no_restore_or_recreation_in_its_other_directory() {
    let rig = Rig::start(1, 2, &[("topic.deletion.grace.ms", "600000")]);
    rig.create(1, "wide", &[vec![1], vec![1]], EVENTUALLY_TICKS);
    rig.write(&[("wide", 0)], EVENTUALLY_TICKS);
    rig.write(&[("wide", 1)], EVENTUALLY_TICKS);
    let topics = ["a", "b", "c", "d"];
    for topic in topics {
        rig.create(1, topic, &[vec![1]], EVENTUALLY_TICKS);
        rig.write(&[(topic, 0)], EVENTUALLY_TICKS);
    }
    let (healthy, hung): (Vec<_>, Vec<_>) =
        topics.into_iter().partition(|topic| !rig.stored_in(1, 0, topic).is_empty());
    let (restored, recreated) = (healthy[0], healthy[1]);
    let restore = |topic: &str| {
        let request = RestoreTopicRequest { name: topic.into(), timeout_ms: 60_000, ..Default::default() };
        assert_eq!(rig.send(1, 0, &request).wait(UNAFFECTED_TICKS).error_code, 0);
    };
    let delete = |topic| assert_eq!(rig.delete(1, topic).wait(UNAFFECTED_TICKS).responses[0].error_code, 0);
    let closed = rig.log_dir(1, 1).join(format!("wide-{}", rig.stored_in(1, 1, "wide")[0].1));
    assert!(closed.exists());
    delete("wide");
    within(EVENTUALLY_TICKS, "the renaming of the deleted log", || (!closed.exists()).then_some(()));
    rig.hangs[&1].begin(Call::Rename, &rig.log_dir(1, 1).join(format!("{}-0", hung[0])));
    delete(hung[0]);
    until_blocked(&rig, 1);
    restore("wide");
    for round in 1..=3 {
        delete(restored);
        restore(restored);
        assert_eq!(rig.write(&[(restored, 0)], UNAFFECTED_TICKS), round);
        delete(recreated);
        rig.create(1, recreated, &[vec![1]], UNAFFECTED_TICKS);
    }
    rig.hangs[&1].end();
    assert_eq!(rig.write(&[("wide", 0)], EVENTUALLY_TICKS), 1);
    assert_eq!(rig.write(&[("wide", 1)], EVENTUALLY_TICKS), 1);
}

#[test]
fn a_deletion_that_hangs_delays_no_restore_or_recreation_in_another_directory() {
    let rig = Rig::start(1, 2, &[("topic.deletion.grace.ms", "600000")]);
    let topics = ["a", "b", "c", "d"];
    for topic in topics {
        rig.create(1, topic, &[vec![1]], EVENTUALLY_TICKS);
        rig.write(&[(topic, 0)], EVENTUALLY_TICKS);
    }
    let (mut healthy, mut hung): (Vec<_>, Vec<_>) =
        topics.into_iter().partition(|topic| !rig.stored_in(1, 0, topic).is_empty());
    let (restored, recreated, hung) = (healthy.remove(0), healthy.remove(0), hung.remove(0));
    rig.hangs[&1].begin(Call::Rename, &rig.log_dir(1, 1).join(format!("{hung}-0")));
    for topic in [hung, restored, recreated] {
        assert_eq!(rig.delete(1, topic).wait(UNAFFECTED_TICKS).responses[0].error_code, 0);
        until_blocked(&rig, 1);
    }
    rig.create(1, recreated, &[vec![1]], UNAFFECTED_TICKS);
    assert_eq!(rig.write(&[(recreated, 0)], UNAFFECTED_TICKS), 0);
    for topic in [hung, restored] {
        let request = RestoreTopicRequest { name: topic.into(), timeout_ms: 60_000, ..Default::default() };
        assert_eq!(rig.send(1, 0, &request).wait(UNAFFECTED_TICKS).error_code, 0);
    }
    assert_eq!(rig.write(&[(restored, 0)], UNAFFECTED_TICKS), 1);
    rig.hangs[&1].end();
    assert_eq!(rig.write(&[(hung, 0)], EVENTUALLY_TICKS), 1);
}

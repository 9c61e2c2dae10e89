use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::join_all;

use super::memory_log::MemoryLog;
use super::*;
use crate::coordinator::group::command::*;
use crate::coordinator::group::record::GroupRecord;
use crate::coordinator::group::state::{ClassicMetadata, MemberMetadata};
use crate::coordinator::group::{Command, GroupConfigs, GroupShard, Reply};
use crate::coordinator::shard::{LogRecord, Producer};
use crate::coordinator::txn::command::{AddPartitions, EndTxn, InitProducerId};
use crate::coordinator::txn::record::TxnRecord;
use crate::coordinator::txn::state::{State, Transaction, TransactionalId};
use crate::coordinator::txn::{self, TxnConfigs, TxnShard};
use crate::env::Env;
use crate::metadata::test_image::topic_records;
use crate::metadata::{MetadataDelta, MetadataImage};
use crate::telemetry::lines::Lines;
use crate::types::{TopicId, TransactionVersion};
use crate::wire::compress::{Codec, Compression};
use crate::wire::control::EndTxnMarker;

type Groups = Arc<Coordinator<GroupShard>>;

fn groups(codec: Codec) -> Groups {
    let settings = Settings {
        name: "groups",
        queue: 16,
        write_timeout: Duration::from_secs(5),
        compression: Compression::new(codec),
        load_chunk_bytes: 1 << 20,
        load_retry: Duration::from_secs(1),
    };
    Coordinator::new(&Env::os(), settings, Arc::new(GroupConfigs::default()), MetadataImage::empty())
}

async fn elected(groups: &Groups, log: Arc<MemoryLog>) {
    groups.elected(0, log);
    while !groups.is_active(0) {
        tokio::task::yield_now().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_shard_is_started_again_until_its_coordinator_resigns() {
    let (groups, log) = (groups(Codec::None), Arc::new(MemoryLog::new(3)));
    let (found, leads) = (Arc::clone(&log), watch::Sender::new(false));
    let is_leader = leads.subscribe();
    groups.assigned(0, 3, move || {
        let log = is_leader.borrow().then(|| Arc::clone(&found) as SharedLog);
        Box::pin(async move { log })
    });
    let retry = || tokio::time::sleep(Duration::from_millis(1500));
    retry().await;
    assert_eq!(groups.request(0, commit(1)).await.err(), Some(Refused::NotCoordinator));
    leads.send_replace(true);
    retry().await;
    assert!(groups.request(0, commit(2)).await.is_ok());

    *log.fail.lock() = Some(AppendError::NotLeader);
    assert_eq!(groups.request(0, commit(3)).await.err(), Some(Refused::NotCoordinator));
    *log.fail.lock() = None;
    retry().await;
    assert_eq!(fetched(&groups).await, 2);

    groups.resigned(0, Some(4));
    retry().await;
    assert_eq!((groups.partitions(), leads.receiver_count()), (vec![], 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_behind_a_blocked_shard_fail_when_its_coordinator_resigns() {
    let groups = groups(Codec::None);
    elected(&groups, Arc::new(MemoryLog::new(3))).await;
    let (_unblock, blocked) = std::sync::mpsc::channel::<()>();
    let mut hung = Box::pin(groups.inspect(0, move |_, _| blocked.recv()));
    assert!((&mut hung).now_or_never().is_none());
    // More than the mailbox holds.
    let mut commits = Box::pin(join_all((0..20).map(|offset| groups.request(0, commit(offset)))));
    assert!((&mut commits).now_or_never().is_none());
    groups.resigned(0, Some(4));
    let results = tokio::time::timeout(Duration::from_secs(60), commits).await.unwrap();
    assert!(results.into_iter().all(|result| result.err() == Some(Refused::NotCoordinator)));
}

fn commit(offset: i64) -> Command {
    commit_of("g", -1, offset)
}

fn commit_of(group: &str, generation: i32, offset: i64) -> Command {
    let one = CommitPartition { index: 0, offset, leader_epoch: -1, metadata: "".into() };
    Command::Commit(OffsetCommit {
        producer: None,
        group: group.into(),
        generation,
        member: "".into(),
        instance_id: None,
        retention_ms: -1,
        topics: vec![CommitTopic { name: "t".into(), id: TopicId::NIL, partitions: vec![one] }],
        knows_member_epochs: true,
    })
}

/// Asks for what the group `g` has committed for these topics, or for all.
fn fetch(topics: Option<Vec<FetchTopic>>) -> Command {
    Command::Fetch(OffsetFetch {
        group: "g".into(),
        member: None,
        member_epoch: -1,
        topics,
        require_stable: false,
    })
}

async fn fetched(groups: &Groups) -> i64 {
    let topic = FetchTopic { name: "t".into(), id: TopicId::NIL, partitions: vec![0] };
    match groups.request(0, fetch(Some(vec![topic]))).await {
        Ok(Reply::Fetch(Ok(topics))) => topics[0].partitions[0].offset,
        other => panic!("{other:?}"),
    }
}

fn join() -> Command {
    Command::Join(Join {
        group: "g".into(),
        member: "".into(),
        instance_id: None,
        client_id: "c".into(),
        client_host: "/127.0.0.1".into(),
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 10_000,
        protocol_type: "consumer".into(),
        protocols: vec![Protocol { name: "range".into(), metadata: Bytes::new() }],
        requires_known_member_id: false,
        can_skip_assignment: true,
    })
}

#[tokio::test(start_paused = true)]
async fn what_is_committed_is_found_again_by_the_next_leader() {
    for codec in [Codec::None, Codec::Lz4, Codec::Zstd] {
        let first = groups(codec);
        assert_eq!(first.request(0, commit(1)).await, Err(Refused::NotCoordinator));
        let log = Arc::new(MemoryLog::new(0));
        elected(&first, log.clone()).await;
        for offset in 1..=5 {
            assert!(matches!(first.request(0, commit(offset)).await, Ok(Reply::Commit(Ok(_)))));
        }
        assert_eq!(fetched(&first).await, 5);
        first.resigned(0, Some(1));
        assert_eq!(first.request(0, commit(9)).await, Err(Refused::NotCoordinator));
        let second = groups(codec);
        elected(&second, Arc::new(log.led_again(1))).await;
        assert_eq!(fetched(&second).await, 5);
    }
}

#[tokio::test(start_paused = true)]
async fn records_of_unknown_types_and_damaged_ones_do_not_keep_a_partition_from_loading() {
    let log = Arc::new(MemoryLog::new(0));
    let first = groups(Codec::None);
    elected(&first, log.clone()).await;
    first.request(0, commit(1)).await.unwrap();
    first.resigned(0, Some(1));
    let mut strange = crate::wire::records::BatchBuilder::new(0);
    // A type of some later version; an offset that is cut off; a key too short for a type; no key.
    strange.append(0, Some(&[0, 99, 1, 2, 3]), Some(&[7]));
    strange.append(0, Some(&[0, 1, 0, 1, b'g', 0, 1, b't', 0, 0, 0, 0]), Some(&[0, 4, 1]));
    strange.append(0, Some(&[0]), None);
    strange.append(0, None, Some(&[1]));
    log.append(strange.finish(), Verification::default()).unwrap();
    let mut hard = <GroupShard as crate::coordinator::shard::Shard>::Hard::default();
    let loaded = loader::load::<GroupShard>(&*log, 1 << 20, &mut hard).await.unwrap();
    assert_eq!((loaded.records, loaded.ignored, loaded.unreadable), (1, 1, 3));
    let second = groups(Codec::None);
    elected(&second, Arc::new(log.led_again(1))).await;
    assert_eq!(fetched(&second).await, 1);
    second.request(0, commit(2)).await.unwrap();
    assert_eq!(fetched(&second).await, 2);
}

/// A log in which a newer release has committed an offset.
fn log_of_a_newer_release() -> MemoryLog {
    let log = MemoryLog::new(0);
    let mut newer = crate::wire::records::BatchBuilder::new(0);
    newer.append(0, Some(&[0, 1, 0, 1, b'g', 0, 1, b't', 0, 0, 0, 0]), Some(&[0, 5, 1]));
    log.append(newer.finish(), Verification::default()).unwrap();
    log
}

/// Else consumers go on from an older offset, or from the beginning, and commit that.
#[tokio::test(start_paused = true)]
async fn offsets_that_a_newer_release_has_committed_are_not_passed_over() {
    let log = log_of_a_newer_release();
    let mut hard = <GroupShard as crate::coordinator::shard::Shard>::Hard::default();
    let loaded = loader::load::<GroupShard>(&log, 1 << 20, &mut hard).await;
    assert!(matches!(loaded, Err(loader::LoadError::Newer { at: 0, .. })), "{loaded:?}");
}

/// There may be fifty of them, with a hundred megabytes each.
#[tokio::test(start_paused = true)]
async fn a_partition_that_only_a_newer_release_can_read_is_not_read_all_the_time() {
    let (groups, lines) = (groups(Codec::None), Lines::take());
    groups.elected(0, Arc::new(log_of_a_newer_release()));
    tokio::time::sleep(Duration::from_secs(90)).await;
    assert_eq!(lines.with("can only be read by the newer release").len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_log_that_lost_what_was_not_synced_is_led_on() {
    let first = groups(Codec::None);
    let log = Arc::new(MemoryLog::new(0));
    elected(&first, log.clone()).await;
    assert!(matches!(first.request(0, commit(7)).await, Ok(Reply::Commit(Ok(_)))));
    let again = Arc::new(log.led_again(1));
    // Its first segment came back empty and the next one, which begins at the end, as it was.
    again.empty();
    let second = groups(Codec::None);
    elected(&second, again).await;
    assert_eq!(fetched(&second).await, -1);
    assert!(matches!(second.request(0, commit(1)).await, Ok(Reply::Commit(Ok(_)))));
    assert_eq!(fetched(&second).await, 1);
}

#[tokio::test(start_paused = true)]
async fn no_reply_leaves_before_what_it_saw_is_replicated() {
    let groups = groups(Codec::None);
    let log = Arc::new(MemoryLog::new(0));
    log.replicates.store(false, Ordering::Relaxed);
    elected(&groups, log.clone()).await;
    let (writer, reader) = (groups.clone(), groups.clone());
    let mut write = Box::pin(async move { writer.request(0, commit(7)).await });
    let mut read = Box::pin(async move { fetched(&reader).await });
    let brief = Duration::from_millis(100);
    assert!(tokio::time::timeout(brief, &mut write).await.is_err(), "the write waits");
    assert!(tokio::time::timeout(brief, &mut read).await.is_err(), "and so does who reads it");
    // A second write is decided while the first waits.
    let more = groups.clone();
    let mut second = Box::pin(async move { more.request(0, commit(8)).await });
    assert!(tokio::time::timeout(brief, &mut second).await.is_err());
    assert_eq!(log.end_offset(), 2);
    log.replicate();
    assert!(matches!(write.await, Ok(Reply::Commit(Ok(_)))));
    assert_eq!(read.await, 7);
    assert!(matches!(second.await, Ok(Reply::Commit(Ok(_)))));
}

#[tokio::test(start_paused = true)]
async fn a_write_that_is_not_replicated_in_time_is_refused() {
    let groups = groups(Codec::None);
    let log = Arc::new(MemoryLog::new(0));
    log.replicates.store(false, Ordering::Relaxed);
    elected(&groups, log).await;
    let began = tokio::time::Instant::now();
    assert_eq!(groups.request(0, commit(7)).await, Err(Refused::TimedOut));
    assert_eq!(began.elapsed().as_secs(), 5);
}

#[tokio::test(start_paused = true)]
async fn an_append_that_fails_changes_nothing() {
    let groups = groups(Codec::None);
    let log = Arc::new(MemoryLog::new(0));
    elected(&groups, log.clone()).await;
    groups.request(0, commit(1)).await.unwrap();
    // All of them pass, and a shard that gave up for them would leave the partition without a coordinator.
    let strange = AppendError::Refused("strange".to_owned());
    for (at, passing) in [(10, AppendError::NotEnoughReplicas), (20, AppendError::Full), (30, strange)] {
        let before = fetched(&groups).await;
        *log.fail.lock() = Some(passing);
        assert_eq!(groups.request(0, commit(at)).await, Err(Refused::NotAvailable));
        assert_eq!(fetched(&groups).await, before);
        *log.fail.lock() = None;
        groups.request(0, commit(at + 1)).await.unwrap();
        assert_eq!(fetched(&groups).await, at + 1);
    }
    *log.fail.lock() = Some(AppendError::NotLeader);
    assert_eq!(groups.request(0, commit(4)).await, Err(Refused::NotCoordinator));
    assert_eq!(groups.request(0, commit(5)).await, Err(Refused::NotCoordinator));
}

#[tokio::test(start_paused = true)]
async fn a_zero_timeout_does_not_block_a_shard_that_cannot_append() {
    let member = MemberMetadata {
        id: "m".into(),
        instance_id: None,
        client_id: "c".into(),
        client_host: "/127.0.0.1".into(),
        rebalance_timeout_ms: 0,
        session_timeout_ms: 0,
        subscription: Bytes::new(),
        assignment: Bytes::new(),
    };
    let metadata = ClassicMetadata {
        protocol_type: Some("consumer".into()),
        generation: 1,
        protocol: Some("range".into()),
        leader: Some("m".into()),
        state_timestamp: None,
        members: vec![member],
    };
    let record = GroupRecord::Group { group: "g".into(), metadata: Some(metadata) };
    let (key, value) = record.encode().unwrap();
    let mut batch = crate::wire::records::BatchBuilder::new(0);
    batch.append(0, Some(&key), value.as_deref());
    let log = Arc::new(MemoryLog::new(0));
    log.append(batch.finish(), Verification::default()).unwrap();
    *log.fail.lock() = Some(AppendError::NotEnoughReplicas);
    let groups = groups(Codec::None);
    elected(&groups, log.clone()).await;
    let heartbeat = || {
        let beat = Heartbeat { group: "g".into(), generation: 1, member: "m".into(), instance_id: None };
        groups.request(0, Command::Heartbeat(beat))
    };

    tokio::time::sleep(Duration::from_millis(2500)).await;
    assert_eq!(heartbeat().await, Ok(Reply::Heartbeat(ErrorCode::None)), "the removal is not written");
    *log.fail.lock() = None;
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(heartbeat().await, Ok(Reply::Heartbeat(ErrorCode::UnknownMemberId)));
}

#[tokio::test(start_paused = true)]
async fn the_log_says_once_a_minute_why_nothing_can_be_written() {
    let groups = groups(Codec::None);
    let log = Arc::new(MemoryLog::new(0));
    elected(&groups, log.clone()).await;
    *log.fail.lock() = Some(AppendError::NotEnoughReplicas);
    let lines = Lines::take();
    for minute in 1..=2 {
        for _ in 0..10 {
            assert_eq!(groups.request(0, commit(1)).await, Err(Refused::NotAvailable));
        }
        assert_eq!(lines.with("min.insync.replicas").len(), minute);
        tokio::time::advance(Duration::from_secs(60)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_shard_that_has_ended_begins_again_in_the_same_epoch() {
    let groups = groups(Codec::None);
    let log = Arc::new(MemoryLog::new(3));
    elected(&groups, log.clone()).await;
    groups.request(0, commit(1)).await.unwrap();
    *log.fail.lock() = Some(AppendError::NotLeader);
    assert_eq!(groups.request(0, commit(2)).await, Err(Refused::NotCoordinator));
    *log.fail.lock() = None;
    assert_eq!(groups.request(0, commit(3)).await, Err(Refused::NotCoordinator), "its task has ended");
    groups.elected(0, Arc::new(MemoryLog::new(2)));
    assert_eq!(groups.request(0, commit(3)).await, Err(Refused::NotCoordinator), "an older epoch");
    groups.elected(0, log.clone());
    while groups.request(0, commit(4)).await == Err(Refused::Loading) {
        tokio::task::yield_now().await;
    }
    assert_eq!(fetched(&groups).await, 4);
    // One that lives is left alone.
    groups.elected(0, log);
    assert_eq!(fetched(&groups).await, 4);
}

#[tokio::test(start_paused = true)]
async fn time_completes_a_round_and_lost_leadership_refuses_who_waits() {
    let groups = groups(Codec::None);
    elected(&groups, Arc::new(MemoryLog::new(0))).await;
    let began = tokio::time::Instant::now();
    let Ok(Reply::Join(joined)) = groups.request(0, join()).await else { panic!("joins") };
    assert_eq!((joined.error, joined.generation), (ErrorCode::None, 1));
    assert_eq!(began.elapsed().as_secs(), 3, "the first round's delay");
    let waiting = groups.clone();
    let mut second = Box::pin(async move { waiting.request(0, join()).await });
    assert!(tokio::time::timeout(Duration::from_millis(100), &mut second).await.is_err());
    groups.resigned(0, None);
    assert_eq!(second.await, Err(Refused::NotCoordinator));
}

#[tokio::test(start_paused = true)]
async fn members_stay_that_could_not_be_heard_while_the_process_stood_still() {
    let groups = groups(Codec::None);
    elected(&groups, Arc::new(MemoryLog::new(0))).await;
    let Ok(Reply::Join(joined)) = groups.request(0, join()).await else { panic!("joins") };
    let sync = Command::Sync(Sync {
        group: "g".into(),
        generation: 1,
        member: joined.member.clone(),
        instance_id: None,
        protocol_type: None,
        protocol: None,
        assignments: Vec::new(),
    });
    assert!(
        matches!(groups.request(0, sync).await, Ok(Reply::Sync(synced)) if synced.error == ErrorCode::None)
    );
    let beat = async || {
        let (group, member) = ("g".into(), joined.member.clone());
        let beat = Heartbeat { group, generation: 1, member, instance_id: None };
        groups.request(0, Command::Heartbeat(beat)).await
    };
    tokio::time::advance(Duration::from_secs(60)).await;
    // What has arrived meanwhile is not read at once.
    tokio::time::sleep(Duration::from_millis(100)).await;
    assert_eq!(beat().await, Ok(Reply::Heartbeat(ErrorCode::None)));
    tokio::time::sleep(Duration::from_secs(11)).await;
    assert_eq!(beat().await, Ok(Reply::Heartbeat(ErrorCode::UnknownMemberId)));
}

#[tokio::test(start_paused = true)]
async fn the_log_says_why_a_group_rebalances() {
    let groups = groups(Codec::None);
    elected(&groups, Arc::new(MemoryLog::new(0))).await;
    let lines = Lines::take();
    let Ok(Reply::Join(joined)) = groups.request(0, join()).await else { panic!("joins") };
    assert_eq!(lines.with(&format!("(reason: {} has joined", joined.member)).len(), 1);
    assert!(lines.with("Removing member").is_empty());
    tokio::time::sleep(Duration::from_secs(11)).await;
    assert_eq!(lines.with(") expired").len(), 1);
    assert_eq!(lines.with("(reason: a member was removed").len(), 1);
}

/// Requests all at once, or each when the one before is answered. Gives back what was answered and what the log says.
fn answers(commands: &[(u8, u8)], at_once: bool, fails: bool) -> (Vec<String>, String, usize) {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    runtime.block_on(async {
        let groups = groups(Codec::None);
        let log = Arc::new(MemoryLog::new(0));
        elected(&groups, log.clone()).await;
        groups.request(0, commit_of("group 0", -1, 77)).await.unwrap();
        let before = log.batches();
        *log.fail.lock() = fails.then_some(AppendError::Full);
        let command = |i: usize| {
            let (kind, group) = commands[i];
            let group = format!("group {}", group % 4);
            match kind % 10 {
                0 => Command::Delete(vec![group.as_str().into()]),
                1 => Command::DeleteOffsets(OffsetDelete {
                    group: group.as_str().into(),
                    topics: vec![("t".into(), vec![0])],
                }),
                2 => commit_of(&group, 5, i as i64),
                3 => Command::List(ListGroups::default()),
                _ => commit_of(&group, -1, i as i64),
            }
        };
        let one = |i: usize| {
            let (groups, command) = (groups.clone(), command(i));
            async move { format!("{:?}", groups.request(0, command).await) }
        };
        let mut answers = Vec::new();
        if at_once {
            // The queue is full before the shard's task runs.
            answers = futures_util::future::join_all((0..commands.len()).map(one)).await;
        } else {
            for i in 0..commands.len() {
                answers.push(one(i).await);
            }
        }
        let mut hard = <GroupShard as crate::coordinator::shard::Shard>::Hard::default();
        loader::load::<GroupShard>(&*log, 1 << 20, &mut hard).await.unwrap();
        let mut found = String::new();
        for (group, topics) in hard.offsets.iter() {
            for (topic, partitions) in topics {
                let offsets: Vec<_> = partitions.iter().map(|(i, o)| (i, o.offset, o.at)).collect();
                found += &format!("{group} {topic} {offsets:?}, ");
            }
        }
        found += &format!("{:?}", hard.groups.keys());
        (answers, found, log.batches() - before)
    })
}

proptest::proptest! {
    #[test]
    fn commits_that_share_an_append_come_to_the_same(
        commands in proptest::collection::vec((proptest::num::u8::ANY, proptest::num::u8::ANY), 0..40),
        fails in proptest::bool::weighted(0.1),
    ) {
        let (one_by_one, at_once) = (answers(&commands, false, fails), answers(&commands, true, fails));
        proptest::prop_assert_eq!(one_by_one.0, at_once.0);
        proptest::prop_assert_eq!(one_by_one.1, at_once.1);
        proptest::prop_assert!(at_once.2 <= one_by_one.2);
    }
}

#[test]
fn commits_that_are_queued_together_share_an_append() {
    let commits = [(9, 0); 12];
    assert_eq!(answers(&commits, false, false).2, 12);
    assert_eq!(answers(&commits, true, false).2, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn commits_of_tasks_that_are_ready_together_share_an_append() {
    let groups = groups(Codec::None);
    let log = Arc::new(MemoryLog::new(0));
    elected(&groups, log.clone()).await;
    groups.request(0, commit(1)).await.unwrap();
    let before = log.batches();
    let tasks = Env::os().tasks;
    let commits = tasks.clone();
    // Spawned from a task, all of them are ready before the first has its turn.
    let all = tasks.spawn("all", async move {
        let one = |offset| {
            let groups = Arc::clone(&groups);
            commits.spawn("one", async move {
                groups.request(0, commit(offset)).await.unwrap();
            })
        };
        let spawned: Vec<_> = (2..12).map(one).collect();
        for committed in spawned {
            committed.await.unwrap();
        }
    });
    all.await.unwrap();
    // Two, if the thread had to look for events in between.
    let appends = log.batches() - before;
    assert!((1..=2).contains(&appends), "{appends} appends for 10 commits");
}

#[tokio::test]
async fn what_may_be_old_is_not_said() {
    let groups = groups(Codec::None);
    let log = Arc::new(MemoryLog::new(1));
    elected(&groups, log.clone()).await;
    assert!(groups.request(0, commit(5)).await.is_ok());
    log.certain.store(false, Ordering::Relaxed);
    assert_eq!(groups.request(0, commit(6)).await.err(), Some(Refused::NotCoordinator));
    assert_eq!(groups.request(0, fetch(None)).await.err(), Some(Refused::NotCoordinator));
    log.certain.store(true, Ordering::Relaxed);
    assert_eq!(fetched(&groups).await, 6, "written, though nobody was told");
}

#[tokio::test]
async fn a_list_does_not_pass_over_what_may_be_led_here_still() {
    let groups = groups(Codec::None);
    let log = Arc::new(MemoryLog::new(1));
    elected(&groups, log.clone()).await;
    let list = || groups.request_if_led(0, Command::List(ListGroups::default()));
    assert_eq!(list().await, Ok(Some(Reply::List(Vec::new()))));
    log.certain.store(false, Ordering::Relaxed);
    assert_eq!(list().await, Err(Refused::Loading), "who lists asks again");
    groups.resigned(0, Some(2));
    assert_eq!(list().await, Ok(None), "the next leader tells what it keeps");
}

#[tokio::test]
async fn all_that_is_committed_leaves_out_what_was_for_an_earlier_topic_of_the_name() {
    let groups = groups(Codec::None);
    elected(&groups, Arc::new(MemoryLog::new(0))).await;
    for (id, index, offset) in [(1, 0, 70), (1, 1, 80), (2, 0, 5)] {
        let Command::Commit(mut commit) = commit(offset) else { unreachable!("a commit") };
        commit.topics[0].id = TopicId(uuid::Uuid::from_u128(id));
        commit.topics[0].partitions[0].index = index;
        assert!(groups.request(0, Command::Commit(commit)).await.is_ok());
    }
    let fetched = groups.request(0, fetch(None)).await;
    let Ok(Reply::Fetch(Ok(topics))) = &fetched else { panic!("{fetched:?}") };
    let told: Vec<_> = topics[0].partitions.iter().map(|p| (p.index, p.offset)).collect();
    assert_eq!(told, [(0, 5)]);
}

fn in_transaction(producer: i64, offset: i64) -> Command {
    let Command::Commit(commit) = commit(offset) else { unreachable!("a commit") };
    Command::Commit(OffsetCommit { producer: Some(Producer { id: producer, epoch: 0 }), ..commit })
}

/// What is committed, as far as no transaction may replace it.
async fn stable(groups: &Groups) -> Result<i64, ErrorCode> {
    let fetch = OffsetFetch {
        group: "g".into(),
        member: None,
        member_epoch: -1,
        topics: Some(vec![FetchTopic { name: "t".into(), id: TopicId::NIL, partitions: vec![0] }]),
        require_stable: true,
    };
    match groups.request(0, Command::Fetch(fetch)).await {
        Ok(Reply::Fetch(Ok(topics))) => match topics[0].partitions[0].error {
            ErrorCode::None => Ok(topics[0].partitions[0].offset),
            error => Err(error),
        },
        other => panic!("{other:?}"),
    }
}

fn end(producer_id: i64, commit: bool) -> TxnEnd {
    let marker = EndTxnMarker { commit, coordinator_epoch: 0 };
    TxnEnd { producer_id, producer_epoch: 0, marker, txn_version: 0, in_epoch: None }
}

#[tokio::test(start_paused = true)]
async fn offsets_of_a_transaction_count_once_it_commits() {
    let log = Arc::new(MemoryLog::new(0));
    let first = groups(Codec::Zstd);
    assert_eq!(first.end_transaction(0, end(7, true)).await.err(), Some(Refused::NotCoordinator));
    elected(&first, log.clone()).await;
    first.request(0, commit(1)).await.unwrap();
    let guard = Verification { is_required: true, guard: None };
    first.request_verified(0, in_transaction(7, 10), guard).await.unwrap();
    assert_eq!(*log.last_verification.lock(), guard);
    first.request(0, in_transaction(8, 20)).await.unwrap();
    assert_eq!(*log.last_verification.lock(), Verification::default());
    assert_eq!((fetched(&first).await, stable(&first).await), (1, Err(ErrorCode::UnstableOffsetCommit)));
    // The next leader finds it so.
    first.resigned(0, Some(1));
    let second = groups(Codec::None);
    let log = Arc::new(log.led_again(1));
    elected(&second, log.clone()).await;
    assert_eq!((fetched(&second).await, stable(&second).await), (1, Err(ErrorCode::UnstableOffsetCommit)));
    let ended = second.end_transaction(0, end(8, false)).await.unwrap().await.unwrap();
    assert_eq!(ended, Ok(()));
    assert_eq!((fetched(&second).await, stable(&second).await), (1, Err(ErrorCode::UnstableOffsetCommit)));
    let ended = second.end_transaction(0, end(7, true)).await.unwrap().await.unwrap();
    assert_eq!(ended, Ok(()));
    assert_eq!((fetched(&second).await, stable(&second).await), (10, Ok(10)));
    second.resigned(0, Some(2));
    let third = groups(Codec::None);
    elected(&third, Arc::new(log.led_again(2))).await;
    assert_eq!(stable(&third).await, Ok(10));
}

#[tokio::test(start_paused = true)]
async fn the_end_of_a_transaction_keeps_its_place_and_is_told_once_it_is_replicated() {
    let log = Arc::new(MemoryLog::new(0));
    let groups = groups(Codec::None);
    elected(&groups, log.clone()).await;
    groups.request(0, in_transaction(7, 10)).await.unwrap();
    log.replicates.store(false, Ordering::Relaxed);
    // Queued at once, a commit behind the end of the transaction counts as the later one.
    let ended = groups.end_transaction(0, end(7, true)).await.unwrap();
    let mut later = std::pin::pin!(groups.request(0, commit(11)));
    assert!(tokio::time::timeout(Duration::from_secs(1), later.as_mut()).await.is_err());
    let mut ended = std::pin::pin!(ended);
    assert!(tokio::time::timeout(Duration::from_millis(1), ended.as_mut()).await.is_err());
    log.replicate();
    assert_eq!(ended.await.unwrap(), Ok(()));
    assert!(matches!(later.await, Ok(Reply::Commit(Ok(_)))));
    log.replicates.store(true, Ordering::Relaxed);
    assert_eq!(stable(&groups).await, Ok(11));

    // A marker that was meant for another leadership is none of this shard's, which lives on.
    let late = TxnEnd { in_epoch: Some(7), ..end(7, true) };
    assert_eq!(groups.end_transaction(0, late).await.err(), Some(Refused::NotCoordinator));

    // A marker that the log refuses changes nothing, and ends nothing.
    groups.request(0, in_transaction(7, 12)).await.unwrap();
    *log.fail.lock() = Some(AppendError::Producer(ErrorCode::InvalidProducerEpoch));
    let refused = groups.end_transaction(0, end(7, true)).await.unwrap().await.unwrap();
    assert_eq!(refused, Err(Refused::Producer(ErrorCode::InvalidProducerEpoch)));
    let refused = groups.request(0, in_transaction(7, 13)).await;
    assert_eq!(refused, Err(Refused::Producer(ErrorCode::InvalidProducerEpoch)));
    *log.fail.lock() = None;
    assert_eq!((fetched(&groups).await, stable(&groups).await), (11, Err(ErrorCode::UnstableOffsetCommit)));
}

#[tokio::test(start_paused = true)]
async fn what_an_expression_matches_is_found_out_aside_and_comes_back() {
    let groups = groups(Codec::None);
    let mut image = MetadataImage::empty();
    let mut delta = MetadataDelta::from(&image);
    for record in &topic_records("orders", uuid::Uuid::from_u128(1), 1) {
        image.apply(record, &mut delta).unwrap();
    }
    groups.metadata_changed(image, Arc::new(delta));
    elected(&groups, Arc::new(MemoryLog::new(0))).await;
    let mut epoch = 0;
    for _ in 0..10_000 {
        let beat = ConsumerHeartbeat {
            group: "g".into(),
            member: "m".into(),
            epoch,
            rebalance_timeout_ms: 60_000,
            regex: Some("or.*".into()),
            owned: Some(Vec::new()),
            ..ConsumerHeartbeat::default()
        };
        let answer = groups.request(0, Command::ConsumerHeartbeat(Box::new(beat))).await;
        let Ok(Reply::ConsumerHeartbeat(Ok(beaten))) = answer else { panic!("{answer:?}") };
        if beaten.assignment.is_some_and(|given| given.len() == 1) {
            return;
        }
        epoch = beaten.epoch;
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    panic!("nobody says which topics match");
}

pub(super) async fn transactions(log: Arc<MemoryLog>) -> Arc<Coordinator<TxnShard>> {
    let settings = Settings { name: "transactions", ..groups(Codec::None).settings.clone() };
    let config = Arc::new(TxnConfigs::default());
    let transactions = Coordinator::new(&Env::os(), settings, config, MetadataImage::empty());
    transactions.elected(0, log);
    while !transactions.is_active(0) {
        tokio::task::yield_now().await;
    }
    transactions
}

#[tokio::test(start_paused = true)]
async fn a_transaction_whose_end_cannot_be_written_is_not_said_to_have_ended() {
    let log = Arc::new(MemoryLog::new(0));
    let transactions = transactions(log.clone()).await;
    let (id, version) = (TransactionalId::from("x"), TransactionVersion::V2);
    transactions.request(0, txn::Command::ProducerIds(Ok(vec![7]))).await.unwrap();
    let init = InitProducerId { id: id.clone(), timeout_ms: 60_000, expected: None };
    let begun = transactions.request(0, txn::Command::InitProducerId(init)).await;
    let Ok(txn::Reply::InitProducerId(Ok(producer))) = begun else { panic!("{begun:?}") };
    let partitions = [("t".into(), [0].into())].into();
    let add = AddPartitions { id: id.clone(), producer, partitions, version };
    transactions.request(0, txn::Command::AddPartitions(add)).await.unwrap();

    // The answer waits for the markers, and may be given before they are written, but never where there is no record.
    let end = txn::Command::End(EndTxn { id: id.clone(), producer, commit: true, version });
    *log.fail.lock() = Some(AppendError::NotEnoughReplicas);
    assert_eq!(transactions.request(0, end.clone()).await, Err(Refused::NotAvailable));
    *log.fail.lock() = None;
    assert!(matches!(transactions.request(0, end).await, Ok(txn::Reply::Ended(Ok(_)))));
    let described = transactions.request(0, txn::Command::Describe(id)).await;
    let Ok(txn::Reply::Described(Some(transaction))) = described else { panic!("{described:?}") };
    assert_eq!(transaction.state, State::PrepareCommit);
}

#[tokio::test(start_paused = true)]
async fn end_txn_waits_for_the_markers_but_not_for_the_record_that_completes_the_transaction() {
    let log = Arc::new(MemoryLog::new(0));
    let transactions = transactions(log.clone()).await;
    let request = |command| Box::pin(transactions.request(0, command));
    let (id, version) = (TransactionalId::from("x"), TransactionVersion::V2);
    request(txn::Command::ProducerIds(Ok(vec![7]))).await.unwrap();
    let init = InitProducerId { id: id.clone(), timeout_ms: 60_000, expected: None };
    let begun = request(txn::Command::InitProducerId(init)).await;
    let Ok(txn::Reply::InitProducerId(Ok(producer))) = begun else { panic!("{begun:?}") };
    let add =
        AddPartitions { id: id.clone(), producer, partitions: [("t".into(), [0].into())].into(), version };
    request(txn::Command::AddPartitions(add.clone())).await.unwrap();

    let brief = Duration::from_millis(10);
    let mut end = request(txn::Command::End(EndTxn { id: id.clone(), producer, commit: true, version }));
    assert!(tokio::time::timeout(brief, &mut end).await.is_err());
    let Ok(txn::Reply::Work(work)) = request(txn::Command::Work { anew: true }).await else {
        panic!("no work")
    };
    let [txn::command::Work::WriteMarkers(markers)] = &work[..] else { panic!("{work:?}") };
    let (token, epoch) = (markers.token, markers.producer.epoch);
    let written = txn::command::MarkersWritten { id, token, epoch, partitions: add.partitions.clone() };
    log.replicates.store(false, Ordering::Relaxed);
    let mut noted = request(txn::Command::MarkersWritten(written));
    assert!(tokio::time::timeout(brief, &mut noted).await.is_err());
    let Ok(Ok(txn::Reply::Ended(Ok(producer)))) = tokio::time::timeout(brief, end).await else {
        panic!("no response")
    };
    let mut next = request(txn::Command::AddPartitions(AddPartitions { producer, ..add }));
    assert!(
        tokio::time::timeout(brief, &mut next).await.is_err(),
        "the next transaction waits for both records"
    );
    log.replicate();
    assert_eq!(next.await, Ok(txn::Reply::Added(Ok(()))));
}

#[tokio::test(start_paused = true)]
async fn nor_is_one_whose_end_had_to_wait_for_a_producer_id() {
    let (id, version) = (TransactionalId::from("x"), TransactionVersion::V2);
    let producer = Producer { id: 7, epoch: txn::EPOCH_LAST };
    let open = Transaction {
        producer,
        previous_id: Some(7),
        next_id: None,
        timeout_ms: 60_000,
        state: State::Ongoing,
        partitions: Arc::new([("t".into(), [0].into())].into()),
        started_at: None,
        updated_at: 0,
        client_version: version,
    };
    let (key, value) = TxnRecord::put(id.clone(), open, version).encode().unwrap();
    let mut batch = crate::wire::records::BatchBuilder::new(0);
    batch.append(0, Some(&key), value.as_deref());
    let log = Arc::new(MemoryLog::new(0));
    log.append(batch.finish(), Verification::default()).unwrap();
    let transactions = transactions(log.clone()).await;

    let end = txn::Command::End(EndTxn { id: id.clone(), producer, commit: true, version });
    let mut ended = Box::pin(transactions.request(0, end));
    let brief = Duration::from_millis(1);
    assert!(tokio::time::timeout(brief, &mut ended).await.is_err(), "its next transaction takes another id");
    *log.fail.lock() = Some(AppendError::NotEnoughReplicas);
    transactions.request(0, txn::Command::ProducerIds(Ok(vec![8]))).await.unwrap();
    assert_eq!(ended.await, Err(Refused::NotAvailable));
    let described = transactions.request(0, txn::Command::Describe(id)).await;
    let Ok(txn::Reply::Described(Some(transaction))) = described else { panic!("{described:?}") };
    assert_eq!((transaction.state, transaction.producer), (State::Ongoing, producer));
}

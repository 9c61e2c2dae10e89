//! The record that completes a transaction lingers, and shares a commit with the next transaction.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_util::FutureExt as _;

use super::memory_log::MemoryLog;
use super::tests::transactions;
use super::{AppendError, Coordinator, PartitionLog as _, Refused};
use crate::coordinator::shard::Producer;
use crate::coordinator::txn::command::{AddPartitions, EndTxn, InitProducerId, MarkersWritten, Work};
use crate::coordinator::txn::state::{Partitions, State};
use crate::coordinator::txn::{Command, Reply, TxnShard};
use crate::env::net::BoxFuture;
use crate::types::{ErrorCode, TransactionVersion, WriteBug};

type Response = BoxFuture<'static, Result<Reply, Refused>>;

/// A transaction coordinator whose log commits whenever the shard is idle. The test acts as producer and as marker writer.
struct Fixture {
    log: Arc<MemoryLog>,
    coordinator: Arc<Coordinator<TxnShard>>,
    version: TransactionVersion,
    commits: usize,
}

fn partitions() -> Partitions {
    [("t".into(), [0].into())].into()
}

fn init(id: &str) -> Command {
    Command::InitProducerId(InitProducerId { id: id.into(), timeout_ms: 60_000, expected: None })
}

impl Fixture {
    async fn new(version: TransactionVersion) -> Fixture {
        let log = Arc::new(MemoryLog::new(0));
        log.replicates.store(false, Ordering::Relaxed);
        let coordinator = transactions(log.clone()).await;
        coordinator.request(0, Command::ProducerIds(Ok(vec![7, 8]))).await.unwrap();
        Fixture { log, coordinator, version, commits: 0 }
    }

    /// Returns once the shard has handled `command`, and what it appended is committed. No time passes.
    async fn send(&mut self, command: Command) -> Response {
        let coordinator = self.coordinator.clone();
        let mut response: Response = Box::pin(async move { coordinator.request(0, command).await });
        assert_eq!(response.as_mut().now_or_never(), None);
        self.coordinator.inspect(0, |_, _| ()).await;
        if *self.log.high_watermark().borrow() < self.log.end_offset() {
            assert_eq!(response.as_mut().now_or_never(), None, "the response waits for the commit");
            self.log.replicate();
            self.commits += 1;
        }
        response
    }

    async fn request(&mut self, command: Command) -> Result<Reply, Refused> {
        self.send(command).await.await
    }

    async fn add(&mut self, id: &str, producer: Producer) -> Result<Reply, Refused> {
        let add = AddPartitions { id: id.into(), producer, partitions: partitions(), version: self.version };
        self.request(Command::AddPartitions(add)).await
    }

    /// Initialises a producer and begins its first transaction.
    async fn begin(&mut self, id: &str) -> Producer {
        let reply = self.request(init(id)).await;
        let Ok(Reply::InitProducerId(Ok(producer))) = reply else { panic!("{reply:?}") };
        assert_eq!(self.add(id, producer).await, Ok(Reply::Added(Ok(()))));
        producer
    }

    async fn end(&mut self, id: &str, producer: Producer) -> Response {
        self.send(Command::End(EndTxn { id: id.into(), producer, commit: true, version: self.version })).await
    }

    /// Takes the markers of one transaction, and returns the command that reports them written.
    async fn markers(&mut self, anew: bool) -> Command {
        let reply = self.request(Command::Work { anew }).await;
        let Ok(Reply::Work(work)) = reply else { panic!("{reply:?}") };
        let [Work::WriteMarkers(markers)] = &work[..] else { panic!("{work:?}") };
        let (id, token, epoch) = (markers.id.clone(), markers.token, markers.producer.epoch);
        Command::MarkersWritten(MarkersWritten { id, token, epoch, partitions: partitions() })
    }

    /// Commits the transaction of `x`. Returns the next transaction's producer, and the response that the marker writer waits for.
    async fn commit(&mut self, producer: Producer) -> (Producer, Response) {
        let ended = self.end("x", producer).await;
        let written = self.markers(false).await;
        let noted = self.send(written).await;
        let reply = ended.await;
        let Ok(Reply::Ended(Ok(next))) = reply else { panic!("{reply:?}") };
        (next, noted)
    }

    async fn state(&mut self, id: &str) -> State {
        let reply = self.request(Command::Describe(id.into())).await;
        let Ok(Reply::Described(Some(transaction))) = reply else { panic!("{reply:?}") };
        transaction.state
    }

    async fn fail_over(&mut self) {
        self.coordinator.resigned(0, Some(1));
        self.log = Arc::new(self.log.led_again(1));
        self.coordinator = transactions(self.log.clone()).await;
    }

    /// Checks that the outcome stands, and that the next transaction begins only after the markers are written again.
    async fn assert_recovers(&mut self, next: Producer) {
        assert_eq!(self.state("x").await, State::PrepareCommit);
        assert_eq!(self.add("x", next).await, Ok(Reply::Added(Err(ErrorCode::ConcurrentTransactions))));
        let written = self.markers(true).await;
        let noted = self.send(written).await;
        assert_eq!(self.add("x", next).await, Ok(Reply::Added(Ok(()))));
        assert_eq!(noted.await, Ok(Reply::Noted));
    }
}

/// Returns a coordinator that has responded to EndTxn and not appended `CompleteCommit`, with the results of [`Fixture::commit`].
async fn lingering(version: TransactionVersion) -> (Fixture, Producer, Response) {
    let mut fixture = Fixture::new(version).await;
    let producer = fixture.begin("x").await;
    let (next, noted) = fixture.commit(producer).await;
    (fixture, next, noted)
}

#[tokio::test(start_paused = true)]
async fn a_transaction_takes_two_commits_for_its_three_state_records() {
    for version in [TransactionVersion::V0, TransactionVersion::V2] {
        let (mut fixture, mut producer, _) = lingering(version).await;
        let (commits, records) = (fixture.commits, fixture.log.end_offset());
        for _ in 0..10 {
            assert_eq!(fixture.add("x", producer).await, Ok(Reply::Added(Ok(()))));
            producer = fixture.commit(producer).await.0;
        }
        assert_eq!((fixture.commits - commits, fixture.log.end_offset() - records), (20, 30));
    }
}

#[tokio::test(start_paused = true)]
async fn a_read_after_end_txn_sees_the_completed_transaction() {
    let (mut fixture, ..) = lingering(TransactionVersion::V2).await;
    assert_eq!(fixture.state("x").await, State::CompleteCommit);
}

#[tokio::test(start_paused = true)]
async fn a_read_that_overtakes_the_lingering_record_sees_a_prepared_transaction() {
    let (mut fixture, ..) = lingering(TransactionVersion::V2).await;
    WriteBug::OvertakesLingeringRecord.plant();
    assert_eq!(fixture.state("x").await, State::PrepareCommit);
}

#[tokio::test(start_paused = true)]
async fn a_transaction_completes_without_a_further_request() {
    let (mut fixture, _, noted) = lingering(TransactionVersion::V2).await;
    fixture.log.replicates.store(true, Ordering::Relaxed);
    // The clock is paused, and the shard's own next deadline is 10 s away.
    let noted = tokio::time::timeout(std::time::Duration::from_secs(1), noted).await;
    assert_eq!(noted, Ok(Ok(Reply::Noted)));
    fixture.fail_over().await;
    assert_eq!(fixture.state("x").await, State::CompleteCommit);
}

#[tokio::test(start_paused = true)]
async fn the_next_coordinator_completes_a_transaction_whose_record_lingered() {
    for version in [TransactionVersion::V0, TransactionVersion::V2] {
        let (mut fixture, next, noted) = lingering(version).await;
        fixture.fail_over().await;
        assert_eq!(noted.await, Err(Refused::NotCoordinator));
        fixture.assert_recovers(next).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_deferred_append_leaves_the_transaction_prepared() {
    for has_next_request in [false, true] {
        let (mut fixture, next, noted) = lingering(TransactionVersion::V2).await;
        *fixture.log.fail.lock() = Some(AppendError::Full);
        if has_next_request {
            assert_eq!(
                fixture.add("x", next).await,
                Ok(Reply::Added(Err(ErrorCode::ConcurrentTransactions)))
            );
        }
        assert_eq!(noted.await, Err(Refused::NotAvailable));
        *fixture.log.fail.lock() = None;
        fixture.assert_recovers(next).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_deferred_append_after_lost_leadership_rejects_the_next_transaction() {
    let (mut fixture, next, noted) = lingering(TransactionVersion::V2).await;
    *fixture.log.fail.lock() = Some(AppendError::NotLeader);
    assert_eq!(fixture.add("x", next).await, Err(Refused::NotCoordinator));
    assert_eq!(noted.await, Err(Refused::NotCoordinator));
    fixture.fail_over().await;
    fixture.assert_recovers(next).await;
}

#[tokio::test(start_paused = true)]
async fn a_parked_init_producer_id_sees_the_completed_abort() {
    let mut fixture = Fixture::new(TransactionVersion::V0).await;
    fixture.log.replicates.store(true, Ordering::Relaxed);
    let old = fixture.begin("x").await;
    let initialised = fixture.send(init("x")).await;
    let written = fixture.markers(false).await;
    assert_eq!(fixture.request(written).await, Ok(Reply::Noted));
    assert_eq!(initialised.await, Ok(Reply::InitProducerId(Ok(Producer { epoch: old.epoch + 2, ..old }))));
    assert_eq!(fixture.state("x").await, State::Empty);
}

#[tokio::test(start_paused = true)]
async fn end_txn_does_not_wait_for_the_deferred_record_of_another_producer() {
    let mut fixture = Fixture::new(TransactionVersion::V2).await;
    let mut prepared = Vec::new();
    for id in ["x", "y"] {
        let producer = fixture.begin(id).await;
        prepared.push((fixture.end(id, producer).await, fixture.markers(false).await));
    }
    let records = fixture.log.end_offset();
    for (ended, written) in prepared {
        // A duplicate report must not complete the transaction twice.
        drop(fixture.send(written.clone()).await);
        drop(fixture.send(written).await);
        assert!(matches!(ended.await, Ok(Reply::Ended(Ok(_)))));
    }
    assert_eq!(fixture.log.end_offset(), records);
    assert_eq!([fixture.state("x").await, fixture.state("y").await], [State::CompleteCommit; 2]);
    assert_eq!(fixture.log.end_offset(), records + 2);
}

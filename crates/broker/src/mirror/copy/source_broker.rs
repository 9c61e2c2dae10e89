//! The queues through which assignments move between the loops of one source broker.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use super::assignment::Assignment;
use super::backfill::{self, Backfill};
use super::limits::{Traffic, memory_share};
use super::lookups::{self, EndQueries};
use super::mirror_copy::MirrorCopy;
use super::{Task, tail};
use crate::admin::AdminClient;
use crate::types::NodeId;

/// How often an assignment that waits for the high watermark checks whether it has been revoked.
const COMMIT_WAIT: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Queue {
    pub(super) waiting: Mutex<VecDeque<Assignment>>,
    pub(super) wake: Notify,
}

impl Queue {
    pub(super) fn push(&self, assignment: Assignment, turn: Turn) {
        match turn {
            Turn::Next => self.waiting.lock().push_front(assignment),
            Turn::Last => self.waiting.lock().push_back(assignment),
        }
        self.wake.notify_one();
    }

    /// Removes up to `count` assignments, and returns those that are still valid.
    pub(super) fn take(&self, count: usize) -> Vec<Assignment> {
        let mut waiting = self.waiting.lock();
        let count = count.min(waiting.len());
        waiting.drain(..count).filter(Assignment::is_valid).collect()
    }

    /// Like [`Queue::take`], but an assignment that must be fetched alone gets a turn of its own.
    pub(super) fn take_turn(&self, count: usize) -> Vec<Assignment> {
        let mut waiting = self.waiting.lock();
        let shared = waiting.iter().take(count).take_while(|it| !it.fetches_alone).count();
        let count = shared.max(1).min(waiting.len());
        waiting.drain(..count).filter(Assignment::is_valid).collect()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.lock().is_empty()
    }

    pub(super) async fn until_filled(&self) {
        while self.is_empty() {
            self.wake.notified().await;
        }
    }
}

#[derive(Clone, Copy)]
pub(super) enum Turn {
    Next,
    Last,
}

pub(super) struct SourceBroker {
    pub(super) mirror: Arc<MirrorCopy>,
    pub(super) node: NodeId,
    /// A fetch session cannot mix topics with and without ids.
    pub(super) has_topic_ids: bool,
    /// The router's client, which knows the latest addresses.
    client: Arc<Mutex<Arc<AdminClient>>>,
    /// Each assignment holds a clone.
    pub(super) membership: Arc<()>,
    pub(super) tail: Queue,
    pub(super) backfill: Backfill,
    pub(super) lookups: Queue,
    pub(super) end_queries: EndQueries,
    connections: AtomicU64,
    round_trip_ms: AtomicU64,
}

impl SourceBroker {
    /// Starts the loops. Each connects when it first has work.
    pub(super) fn start(
        mirror: &Arc<MirrorCopy>,
        client: &Arc<Mutex<Arc<AdminClient>>>,
        (node, has_topic_ids): (NodeId, bool),
    ) -> (Arc<SourceBroker>, Vec<Task>) {
        let copier = &mirror.copier;
        copier.source_brokers.fetch_add(1, Ordering::Relaxed);
        let broker = Arc::new(SourceBroker {
            mirror: Arc::clone(mirror),
            node,
            has_topic_ids,
            client: Arc::clone(client),
            membership: Arc::default(),
            tail: Queue::default(),
            backfill: Backfill::default(),
            lookups: Queue::default(),
            end_queries: EndQueries::default(),
            connections: AtomicU64::new(0),
            round_trip_ms: AtomicU64::new(u64::MAX),
        });
        let mut tasks = vec![
            copier.spawn("mirror tail", tail::run(Arc::clone(&broker))),
            copier.spawn("mirror offset lookups", lookups::run(Arc::clone(&broker))),
        ];
        tasks.extend(backfill::start(&broker));
        (broker, tasks)
    }

    pub(super) fn new_client(&self) -> AdminClient {
        self.client.lock().sibling()
    }

    pub(super) fn assignment_count(&self) -> usize {
        Arc::strong_count(&self.membership) - 1
    }

    /// Returns the number of a connection that has just been opened.
    pub(super) fn count_connection(&self) -> u64 {
        self.connections.fetch_add(1, Ordering::Relaxed) + 1
    }

    pub(super) fn connections_opened(&self) -> u64 {
        self.connections.load(Ordering::Relaxed)
    }

    pub(super) fn observe_round_trip(&self, elapsed: Duration) {
        self.round_trip_ms.fetch_min(elapsed.as_millis() as u64, Ordering::Relaxed);
    }

    /// The time of the fastest fetch.
    pub(super) fn round_trip(&self) -> Duration {
        Duration::from_millis(self.round_trip_ms.load(Ordering::Relaxed))
    }

    pub(super) fn memory(&self, traffic: Traffic) -> usize {
        let copier = &self.mirror.copier;
        memory_share(copier.memory_bytes, traffic, copier.source_brokers.load(Ordering::Relaxed))
    }

    /// Passes an assignment to the loop that it needs next.
    pub(super) fn dispatch(self: &Arc<Self>, assignment: Assignment, turn: Turn) {
        if assignment.lookup.is_some() {
            self.lookups.push(assignment, turn);
        } else if assignment.awaited_commit().is_some() {
            self.park(assignment, Duration::ZERO);
        } else if assignment.cursor.backlog() > 0 {
            self.backfill.queue.push(assignment, turn);
        } else {
            self.tail.push(assignment, turn);
        }
    }

    /// Dispatches an assignment after `delay`, once the local high watermark allows. It holds no connection or buffer meanwhile.
    pub(super) fn park(self: &Arc<Self>, assignment: Assignment, delay: Duration) {
        let broker = Arc::clone(self);
        self.mirror.copier.context.env.tasks.spawn("mirror back-pressure", async move {
            sleep(delay).await;
            if let Some(offset) = assignment.awaited_commit()
                && let Ok(Err(_not_leader)) =
                    timeout(COMMIT_WAIT, assignment.led.partition.until_committed(offset)).await
            {
                return;
            }
            if assignment.is_valid() {
                broker.dispatch(assignment, Turn::Last);
            }
        });
    }
}

impl Drop for SourceBroker {
    fn drop(&mut self) {
        self.mirror.copier.source_brokers.fetch_sub(1, Ordering::Relaxed);
    }
}

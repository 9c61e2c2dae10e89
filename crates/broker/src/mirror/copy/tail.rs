//! Long-polls one source broker for the partitions that have caught up, in one fetch session.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use super::assignment::{Assignment, Interruption};
use super::connection::{Key, SourceConnection};
use super::cursor::Fetched;
use super::limits::Traffic;
use super::session::Session;
use super::source_broker::{SourceBroker, Turn};
use crate::types::FastMap;

const WAIT_MS: i32 = 500;
/// The wait while other partitions may join, which they can do only between two fetches.
const SHORT_WAIT_MS: i32 = 50;
/// Keeps a source that ignores the wait from causing a busy loop.
const EMPTY_ROUND_MIN: Duration = Duration::from_millis(10);
/// How often revoked assignments of idle partitions are removed.
const SWEEP_INTERVAL: Duration = Duration::from_secs(5);
/// How many responses in a row may leave a partition behind before it moves to the backfill.
const BEHIND_ROUNDS: u8 = 3;
/// A partition with at most this many offsets to fetch goes to the front of the backfill queue.
const SMALL_BACKLOG: i64 = 1_000;

struct Member {
    assignment: Assignment,
    /// `None` until the first response.
    rounds_behind: Option<u8>,
}

struct Tail {
    broker: Arc<SourceBroker>,
    connection: SourceConnection,
    session: Session,
    members: FastMap<Key, Member>,
    contact: Arc<AtomicI64>,
}

pub(super) async fn run(broker: Arc<SourceBroker>) {
    let connection = SourceConnection::new(&broker);
    let mut tail = Tail {
        broker,
        connection,
        session: Session::default(),
        members: FastMap::default(),
        contact: Arc::default(),
    };
    let mut swept_at = Instant::now();
    loop {
        if swept_at.elapsed() >= SWEEP_INTERVAL {
            swept_at = Instant::now();
            tail.members
                .extract_if(|_, it| !it.assignment.is_valid())
                .for_each(|(key, _)| tail.session.forget(&key));
        }
        if tail.members.is_empty() {
            tail.session.reset();
            tail.broker.tail.until_filled().await;
        }
        if let Err(error) = tail.round().await {
            tail.connection.close(&error);
            let members = tail.members.drain().map(|(_, it)| it.assignment);
            for assignment in members.chain(tail.broker.tail.take(usize::MAX)) {
                tail.session.forget(&assignment.source.key);
                assignment.interrupt(Interruption::Retry(error.clone()));
            }
        }
    }
}

impl Tail {
    async fn round(&mut self) -> Result<(), String> {
        let bytes = self.connection.admit(Traffic::Tail, self.broker.memory(Traffic::Tail)).await;
        if self.connection.open().await? {
            self.session.reset();
            for member in self.members.values_mut() {
                self.session
                    .want(member.assignment.wanted(self.connection.number, self.broker.connections_opened()));
            }
        }
        let wait_ms = match self.add_arrivals() {
            true => 0,
            false if self.broker.assignment_count() > self.members.len() => SHORT_WAIT_MS,
            false => WAIT_MS,
        };
        let began = Instant::now();
        let result = self.connection.fetch(Traffic::Tail, self.session.plan(wait_ms), bytes).await?;
        let received_at = self.broker.mirror.copier.now();
        self.session.on_response(result.session_id);
        for (key, fetched) in result.partitions {
            self.on_fetched(key, &fetched);
            tokio::task::coop::consume_budget().await;
        }
        if result.is_complete {
            self.contact.store(received_at, Ordering::Relaxed);
        }
        if result.bytes == 0 && began.elapsed() < EMPTY_ROUND_MIN {
            sleep_until(began + EMPTY_ROUND_MIN).await;
        }
        Ok(())
    }

    /// Returns true if there were any.
    fn add_arrivals(&mut self) -> bool {
        let arrivals = self.broker.tail.take(usize::MAX);
        let has_arrivals = !arrivals.is_empty();
        for mut assignment in arrivals {
            let key = assignment.source.key.clone();
            if self.members.remove(&key).is_some() {
                self.session.forget(&key);
            }
            if self.session.is_forgetting(&key) {
                self.broker.tail.push(assignment, Turn::Last);
            } else {
                self.session
                    .want(assignment.wanted(self.connection.number, self.broker.connections_opened()));
                self.members.insert(key, Member { assignment, rounds_behind: None });
            }
        }
        has_arrivals
    }

    fn on_fetched(&mut self, key: Key, fetched: &Fetched) {
        let Some(Member { mut assignment, rounds_behind }) = self.members.remove(&key) else { return };
        if let Err(why) = assignment.on_fetched(fetched) {
            self.session.forget(&key);
            return assignment.interrupt(why);
        }
        let backlog = assignment.cursor.backlog();
        let rounds = match rounds_behind {
            _ if backlog == 0 => 0,
            Some(rounds) if !fetched.records.is_empty() => rounds + 1,
            // Without records it may be at a gap, and the session would not report it again.
            _ => BEHIND_ROUNDS,
        };
        if rounds < BEHIND_ROUNDS && assignment.lookup.is_none() && assignment.awaited_commit().is_none() {
            if rounds_behind.is_none() {
                assignment.set_session(Some(&self.contact));
            }
            self.session.want(assignment.wanted(self.connection.number, self.broker.connections_opened()));
            self.members.insert(key, Member { assignment, rounds_behind: Some(rounds) });
        } else {
            self.session.forget(&key);
            assignment.set_session(None);
            let is_near_tail = rounds_behind.is_some() || backlog <= SMALL_BACKLOG;
            self.broker.dispatch(assignment, if is_near_tail { Turn::Next } else { Turn::Last });
        }
    }
}

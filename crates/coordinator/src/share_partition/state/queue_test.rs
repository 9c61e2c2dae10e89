//! Back-off, the limits on unsettled records, and redelivery.

use super::*;

const LIMITS: Limits =
    Limits { lock_ms: 10_000, deliveries_max: 5, records_max: 100, has_dead_letters: true };
const DOUBLING: ReleaseBackoff = ReleaseBackoff::Exponential { initial_ms: 800, max_ms: 2400 };

/// A share partition on an endless log with batches of ten records, and one member.
struct Queue {
    state: ShareState,
    backoff: ReleaseBackoff,
    now: Ms,
}

impl Queue {
    fn new(backoff: ReleaseBackoff) -> Queue {
        Queue { state: ShareState::load(3, 1, 0, &[]).unwrap(), backoff, now: 0 }
    }

    /// Returns each acquired offset with its delivery count.
    fn fetch(&mut self, records_max: i64) -> Vec<(Offset, i16)> {
        let from = self.state.next_fetch_offset();
        let firsts = (from / 10 * 10..self.state.fetch_end(records_max, &LIMITS)).step_by(10);
        let fetched: Vec<_> =
            firsts.map(|first| Fetched { first, last: first + 9, content: Content::Records }).collect();
        let (member, mode) = (&MemberId::from("m"), Mode::RecordLimit);
        let ask = Acquire { member, from, fetched: &fetched, records_max, batch_records: records_max, mode };
        let acquired = self.state.acquire(&ask, self.now, &LIMITS);
        acquired.iter().flat_map(|it| (it.first..=it.last).map(|offset| (offset, it.count))).collect()
    }

    fn acknowledge(&mut self, records: &[(Offset, i16)], kind: impl Fn(Offset) -> AckType) {
        let batches = records.iter().map(|&(at, _)| AckBatch { first: at, last: at, types: vec![kind(at)] });
        self.state.acknowledge("m", &batches.collect::<Vec<_>>(), self.now, &LIMITS).unwrap();
        self.persist();
    }

    fn persist(&mut self) {
        while self.state.begin_write().is_some() {
            self.state.end_write(Ok(()));
        }
        self.state.start_backoff(self.backoff, self.now, self.now);
    }

    fn advance_to(&mut self, now: Ms) {
        self.now = now;
        self.state.on_deadline(now, &LIMITS);
        self.persist();
    }

    fn status(&self) -> QueueStatus {
        let status = self.state.status(self.now, &LIMITS);
        let unsettled = status.available + status.acquired + status.backing_off + status.awaiting_dead_letter;
        assert_eq!(unsettled + status.settled, status.end - status.start);
        status
    }
}

#[test]
fn the_wait_doubles_up_to_its_maximum_and_the_last_delivery_has_none() {
    let mut queue = Queue::new(DOUBLING);
    for (count, wait) in (1..).zip([800, 1600, 2400, 2400]) {
        assert_eq!(queue.fetch(1), [(0, count)]);
        queue.acknowledge(&[(0, count)], |_| AckType::Release);
        let until = queue.state.next_deadline().unwrap();
        assert!((wait..wait + wait / 8).contains(&(until - queue.now)), "{until} after {}", queue.now);
        queue.advance_to(until - 1);
        assert!(queue.status().backing_off == 1 && !queue.state.is_at_rest());
        queue.advance_to(until);
    }
    assert_eq!(queue.fetch(1), [(0, 5)]);
    queue.acknowledge(&[(0, 5)], |_| AckType::Release);
    assert_eq!(queue.status().awaiting_dead_letter, 1);
}

#[test]
fn an_expired_lock_and_a_member_that_leaves_start_a_wait_too() {
    let mut queue = Queue::new(ReleaseBackoff::Fixed(800));
    queue.fetch(3);
    queue.advance_to(10_000);
    assert_eq!((queue.status().backing_off, queue.status().next_redelivery_in_ms), (3, Some(800)));
    assert_eq!(queue.fetch(2), [(3, 1), (4, 1)]);
    queue.state.release_member("m", &LIMITS);
    queue.persist();
    assert_eq!(queue.status().backing_off, 5);
}

#[test]
fn a_shorter_setting_applies_to_the_records_that_already_wait() {
    let mut queue = Queue::new(ReleaseBackoff::Fixed(3_600_000));
    let records = queue.fetch(2);
    queue.acknowledge(&records, |_| AckType::Release);
    queue.state.limit_backoffs(ReleaseBackoff::Off, 5);
    queue.advance_to(5);
    assert_eq!(queue.fetch(2), [(0, 2), (1, 2)]);
}

#[test]
fn a_new_leader_waits_again_from_the_start_of_its_leadership() {
    let stored = [StateBatch { first: 2, last: 3, state: 0, count: 2 }];
    for (now, backing_off) in [(1599, 2), (1600, 0)] {
        let mut state = ShareState::load(0, 1, 0, &stored).unwrap();
        state.start_backoff(DOUBLING, 0, now);
        let status = state.status(now, &LIMITS);
        assert_eq!((status.backing_off, status.available), (backing_off, 4 - backing_off));
    }
}

#[test]
fn records_that_back_off_hold_up_no_other_until_the_state_is_full() {
    let mut queue = Queue::new(ReleaseBackoff::Fixed(800));
    let kind = |offset| if offset % 10 == 0 { AckType::Release } else { AckType::Accept };
    while queue.state.can_acquire(&LIMITS) {
        let records = queue.fetch(100);
        queue.acknowledge(&records, kind);
    }
    let status = queue.status();
    assert!(status.is_at_backoff_limit && !status.is_at_lock_limit);
    assert_eq!((status.start, status.backing_off), (0, TRACKED_MAX / 2));
    assert!(queue.state.spans.iter().count() as i64 <= TRACKED_MAX);

    queue.advance_to(800);
    assert_eq!(queue.state.fetch_end(100, &LIMITS), 991, "the fetch carries no batch behind its records");
    assert_eq!(queue.fetch(100), (0..100).map(|n| (n * 10, 2)).collect::<Vec<_>>());
}

#[test]
fn a_slow_record_holds_up_no_other_but_unwritten_dead_letters_do() {
    let mut queue = Queue::new(ReleaseBackoff::Off);
    queue.fetch(1);
    for _ in 0..10 {
        let records = queue.fetch(50);
        assert_eq!(records.len(), 50);
        queue.acknowledge(&records, |_| AckType::Accept);
    }
    let records = queue.fetch(500);
    queue.acknowledge(&records, |_| AckType::Reject);
    let status = queue.status();
    assert_eq!((status.awaiting_dead_letter, status.holders), (99, vec![("m".into(), 1)]));
    assert!(status.is_at_lock_limit && !queue.state.can_acquire(&LIMITS));
}

#[test]
fn a_settled_record_is_delivered_again_alone_and_with_a_new_count() {
    let mut queue = Queue::new(ReleaseBackoff::Off);
    for _ in 0..10 {
        let records = queue.fetch(100);
        queue.acknowledge(&records, |_| AckType::Accept);
    }
    let held = queue.fetch(3);
    queue.acknowledge(&held[1..2], |_| AckType::Accept);
    assert_eq!(queue.state.not_redeliverable(&[5, 1000, 1001, 1003]), [1000, 1003]);

    queue.state.redelivered(&[5, 500, 1001]);
    queue.persist();
    assert_eq!((queue.state.start(), queue.state.state_epoch()), (5, 4));
    assert_eq!(queue.state.not_redeliverable(&[5, 6]), [5]);
    let fetches = [queue.fetch(3), queue.fetch(3), queue.fetch(3)];
    assert_eq!(fetches, [vec![(5, 1)], vec![(500, 1)], vec![(1001, 1), (1003, 1), (1004, 1)]]);
    let mut all = [&fetches.concat()[..], &[held[0], held[2]]].concat();
    all.sort_unstable();
    queue.acknowledge(&all, |_| AckType::Accept);
    assert!(queue.state.start() == 1005 && queue.state.is_at_rest());
}

#[test]
fn a_letter_is_written_only_after_the_coordinator_knows_that_its_record_is_given_up() {
    let limits = Limits { deliveries_max: 1, ..LIMITS };
    let mut queue = Queue::new(ReleaseBackoff::Off);
    queue.fetch(1);
    let state = &mut queue.state;
    state.on_deadline(10_000, &limits);
    for outcome in [Err(crate::types::ErrorCode::RequestTimedOut), Ok(())] {
        assert_eq!(state.take_stored_dead_letters(), []);
        state.begin_write().unwrap();
        assert_eq!(state.take_stored_dead_letters(), []);
        state.end_write(outcome);
    }
    assert_eq!(state.take_stored_dead_letters().len(), 1);
}

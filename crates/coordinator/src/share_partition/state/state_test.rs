use std::collections::BTreeMap;

use super::*;
use crate::coordinator::share::command::Write;
use crate::coordinator::share::state::overlay;
use crate::types::{ErrorCode, Rng};

const LIMITS: Limits = Limits { lock_ms: 100, deliveries_max: 3, records_max: 200, has_dead_letters: false };

fn fresh(start: Offset) -> ShareState {
    ShareState::load(0, 1, start, &[]).expect("an empty state")
}

fn batches(of: &[(Offset, Offset)]) -> Vec<Fetched> {
    of.iter().map(|&(first, last)| Fetched { first, last, content: Content::Records }).collect()
}

/// Acquires for `member` out of a log with batches `log`.
fn acquire(
    state: &mut ShareState,
    member: &str,
    log: &[(Offset, Offset)],
    records_max: i64,
    mode: Mode,
    now: Ms,
) -> Vec<(Offset, Offset, i16)> {
    let from = state.next_fetch_offset();
    let fetched: Vec<_> = batches(log).into_iter().filter(|batch| batch.last >= from).collect();
    let member = MemberId::from(member);
    let ask = Acquire { member: &member, from, fetched: &fetched, records_max, batch_records: 10, mode };
    state.acquire(&ask, now, &LIMITS).iter().map(|a| (a.first, a.last, a.count)).collect()
}

/// Acquires for `a` what there is of batches of any kind.
fn take(state: &mut ShareState, of: &[(Offset, Offset, Content)]) -> Vec<(Offset, Offset, i16)> {
    let found: Vec<_> = of.iter().map(|&(first, last, content)| Fetched { first, last, content }).collect();
    let (member, from) = (MemberId::from("a"), state.next_fetch_offset());
    let (records_max, batch_records, mode) = (100, 100, Mode::BatchOptimized);
    let ask = Acquire { member: &member, from, fetched: &found, records_max, batch_records, mode };
    state.acquire(&ask, 0, &LIMITS).iter().map(|a| (a.first, a.last, a.count)).collect()
}

fn ack(first: Offset, last: Offset, kind: AckType) -> AckBatch {
    AckBatch { first, last, types: vec![kind] }
}

fn keep(state: &mut ShareState) -> Write {
    let write = state.begin_write().expect("something to write");
    assert!(state.begin_write().is_none(), "one at a time");
    assert!(state.end_write(Ok(())).iter().all(|(_, outcome)| outcome.is_ok()));
    write
}

const LOG: &[(Offset, Offset)] = &[(0, 4), (5, 9), (10, 19), (20, 29)];

#[test]
fn batches_stay_whole_unless_records_are_counted() {
    let mut state = fresh(0);
    assert_eq!(acquire(&mut state, "a", LOG, 7, Mode::BatchOptimized, 0), [(0, 9, 1)]);
    assert_eq!(acquire(&mut state, "b", LOG, 7, Mode::RecordLimit, 0), [(10, 16, 1)]);
    assert_eq!(acquire(&mut state, "b", LOG, 7, Mode::RecordLimit, 0), [(17, 23, 1)], "over batches");
    assert_eq!(acquire(&mut state, "a", LOG, 7, Mode::BatchOptimized, 0), [(24, 29, 1)]);
    assert_eq!(acquire(&mut state, "a", LOG, 7, Mode::BatchOptimized, 0), [], "there is no more");
}

#[test]
fn ranges_begin_anew_at_batches_once_they_are_large_enough() {
    let mut state = fresh(0);
    let acquired = acquire(&mut state, "a", LOG, 100, Mode::BatchOptimized, 0);
    assert_eq!(acquired, [(0, 9, 1), (10, 19, 1), (20, 29, 1)]);
}

#[test]
fn what_is_accepted_moves_the_start_once_it_is_kept() {
    let mut state = fresh(0);
    acquire(&mut state, "a", LOG, 10, Mode::BatchOptimized, 0);
    let id = state.acknowledge("a", &[ack(0, 4, AckType::Accept)], 0, &LIMITS).expect("held");
    assert!(id.is_some());
    assert_eq!(state.start(), 0);
    let again = state.acknowledge("a", &[ack(0, 4, AckType::Accept)], 0, &LIMITS);
    assert_eq!(again, Err(ErrorCode::InvalidRecordState), "it is under way");
    let write = keep(&mut state);
    assert_eq!((write.start_offset, write.delivery_complete_count, write.batches), (5, 0, vec![]));
    assert_eq!(state.start(), 5);
    let late = state.acknowledge("a", &[ack(0, 4, AckType::Accept)], 0, &LIMITS);
    assert_eq!(late, Ok(None), "what is done is done");
    state.acknowledge("a", &[ack(7, 8, AckType::Accept)], 0, &LIMITS).expect("held");
    let write = keep(&mut state);
    assert_eq!((write.start_offset, write.delivery_complete_count), (5, 2));
    assert_eq!(write.batches, [StateBatch { first: 7, last: 8, state: 2, count: 1 }]);
}

#[test]
fn where_a_group_begins_says_nothing_of_what_it_has_read() {
    let mut state = fresh(7);
    state.save_start();
    assert!(!state.is_at_rest());
    let write = keep(&mut state);
    assert_eq!((write.start_offset, write.delivery_complete_count, write.batches), (7, -1, vec![]));
    assert!(state.is_at_rest());
    acquire(&mut state, "a", &[(7, 9)], 10, Mode::BatchOptimized, 0);
    state.acknowledge("a", &[ack(8, 8, AckType::Accept)], 0, &LIMITS).expect("held");
    assert_eq!(keep(&mut state).delivery_complete_count, 1);
    state.save_start();
    assert_eq!(keep(&mut state).delivery_complete_count, -1, "it stays as it is");
    let accepted = StateBatch { first: 7, last: 8, state: 2, count: 1 };
    let write = keep(&mut ShareState::load(0, 1, 7, &[accepted]).expect("sensible"));
    assert_eq!((write.start_offset, write.delivery_complete_count), (9, 0), "it counts from another start");
}

#[test]
fn only_holders_acknowledge_and_all_or_nothing() {
    let mut state = fresh(0);
    acquire(&mut state, "a", LOG, 5, Mode::BatchOptimized, 0);
    acquire(&mut state, "b", LOG, 5, Mode::BatchOptimized, 0);
    let of_others = [ack(0, 4, AckType::Accept), ack(5, 5, AckType::Accept)];
    assert_eq!(state.acknowledge("a", &of_others, 0, &LIMITS), Err(ErrorCode::InvalidRecordState));
    assert!(state.begin_write().is_none(), "nothing of it has happened");
    let beyond = state.acknowledge("b", &[ack(5, 10, AckType::Accept)], 0, &LIMITS);
    assert_eq!(beyond, Err(ErrorCode::InvalidRequest));
    let disorder = [ack(5, 6, AckType::Accept), ack(6, 7, AckType::Accept)];
    assert_eq!(state.acknowledge("b", &disorder, 0, &LIMITS), Err(ErrorCode::InvalidRequest));
}

#[test]
fn released_records_come_back_until_the_limit() {
    let mut state = fresh(0);
    for count in 1..=3 {
        let got = acquire(&mut state, "a", &[(0, 0)], 5, Mode::BatchOptimized, 0);
        assert_eq!(got, [(0, 0, count)]);
        state.acknowledge("a", &[ack(0, 0, AckType::Release)], 0, &LIMITS).expect("held");
        keep(&mut state);
    }
    assert_eq!((state.start(), state.end()), (1, 1), "it is given up");
}

#[test]
fn what_was_held_before_a_change_of_leaders_is_no_invalid_request() {
    let mut state = fresh(5);
    let late = state.acknowledge("a", &[ack(5, 9, AckType::Accept)], 0, &LIMITS);
    assert_eq!(late, Err(ErrorCode::InvalidRecordState));
}

#[test]
fn one_range_may_go_over_what_the_log_has_nothing_of() {
    let mut state = fresh(0);
    let log = &[(0, 4), (8, 9)];
    assert_eq!(acquire(&mut state, "a", log, 100, Mode::BatchOptimized, 0), [(0, 4, 1), (8, 9, 1)]);
    let nothing = state.acknowledge("a", &[ack(5, 7, AckType::Accept)], 0, &LIMITS);
    assert_eq!(nothing, Err(ErrorCode::InvalidRecordState), "there is no record in it");
    let of_others = state.acknowledge("b", &[ack(0, 9, AckType::Accept)], 0, &LIMITS);
    assert_eq!(of_others, Err(ErrorCode::InvalidRecordState));
    state.acknowledge("a", &[ack(0, 9, AckType::Release)], 0, &LIMITS).expect("held");
    keep(&mut state);
    let again = acquire(&mut state, "a", log, 100, Mode::BatchOptimized, 0);
    assert_eq!(again, [(0, 4, 2), (8, 9, 2)], "what is not there is not given back");
    state.acknowledge("a", &[ack(0, 9, AckType::Accept)], 0, &LIMITS).expect("held");
    keep(&mut state);
    assert_eq!((state.start(), state.end()), (10, 10));
}

#[test]
fn an_acknowledgement_below_the_start_waits_until_the_start_is_written() {
    let limits = Limits { deliveries_max: 1, ..LIMITS };
    let mut state = fresh(0);
    acquire(&mut state, "a", LOG, 5, Mode::BatchOptimized, 0);
    state.on_deadline(100, &limits);
    assert_eq!(state.start(), 5);
    for outcome in [Err(ErrorCode::CoordinatorNotAvailable), Ok(())] {
        let id = state.acknowledge("a", &[ack(0, 4, AckType::Accept)], 101, &limits).unwrap().unwrap();
        assert_eq!(state.begin_write().unwrap().start_offset, 5);
        assert_eq!(state.end_write(outcome), [(id, outcome)]);
    }
    assert_eq!(state.acknowledge("a", &[ack(0, 4, AckType::Accept)], 102, &limits), Ok(None));
}

#[test]
fn locks_run_out_unless_they_are_renewed() {
    let mut state = fresh(0);
    acquire(&mut state, "a", LOG, 10, Mode::BatchOptimized, 0);
    assert_eq!(state.next_deadline(), Some(100));
    assert_eq!(state.acknowledge("a", &[ack(5, 9, AckType::Renew)], 60, &LIMITS), Ok(None));
    assert!(state.on_deadline(100, &LIMITS));
    assert_eq!(state.next_deadline(), Some(160));
    let late = state.acknowledge("a", &[ack(0, 4, AckType::Accept)], 100, &LIMITS);
    assert_eq!(late, Err(ErrorCode::InvalidRecordState));
    assert_eq!(acquire(&mut state, "b", LOG, 5, Mode::BatchOptimized, 100), [(0, 4, 2)]);
}

#[test]
fn what_kills_its_members_is_given_up_in_the_end() {
    let mut state = fresh(0);
    acquire(&mut state, "a", LOG, 5, Mode::BatchOptimized, 0);
    acquire(&mut state, "b", LOG, 5, Mode::BatchOptimized, 0);
    assert!(state.release_member("a", &LIMITS));
    assert!(!state.release_member("a", &LIMITS));
    assert_eq!(acquire(&mut state, "b", LOG, 5, Mode::BatchOptimized, 0), [(0, 4, 2)]);
    state.release_member("b", &LIMITS);
    assert_eq!(acquire(&mut state, "c", LOG, 5, Mode::BatchOptimized, 0), [(0, 0, 3)]);
    state.release_member("c", &LIMITS);
    assert_eq!(state.start(), 1);
}

#[test]
fn records_on_their_last_delivery_come_alone() {
    let mut state = fresh(0);
    for _ in 0..2 {
        acquire(&mut state, "a", LOG, 5, Mode::BatchOptimized, 0);
        state.on_deadline(1000, &LIMITS);
    }
    assert_eq!(acquire(&mut state, "a", LOG, 5, Mode::BatchOptimized, 0), [(0, 0, 3)]);
    assert_eq!(acquire(&mut state, "a", LOG, 5, Mode::BatchOptimized, 0), [(1, 1, 3)]);
}

#[test]
fn what_has_failed_often_comes_in_smaller_parts_of_what_came_together() {
    let limits = Limits { deliveries_max: 10, records_max: 1000, ..LIMITS };
    let member = MemberId::from("a");
    let fetched = batches(&[(0, 99), (100, 399), (400, 511)]);
    let mut state = fresh(0);
    let mut records = Vec::new();
    for _ in 0..10 {
        let ask = Acquire {
            member: &member,
            from: state.next_fetch_offset(),
            fetched: &fetched,
            records_max: 512,
            batch_records: 512,
            mode: Mode::BatchOptimized,
        };
        let acquired = state.acquire(&ask, 0, &limits);
        records.push(acquired.iter().map(|a| a.last - a.first + 1).sum::<i64>());
        state.release_member("a", &limits);
    }
    assert_eq!(records, [512, 512, 512, 512, 512, 256, 128, 64, 32, 1], "wherever the log's batches end");
}

#[test]
fn no_more_is_brought_in_than_may_be_in_flight() {
    let limits = Limits { records_max: 10, ..LIMITS };
    let mut state = fresh(0);
    let member = MemberId::from("a");
    let fetched = batches(LOG);
    let ask = |state: &ShareState| Acquire {
        member: &member,
        from: state.next_fetch_offset(),
        fetched: &fetched,
        records_max: 100,
        batch_records: 100,
        mode: Mode::RecordLimit,
    };
    let first = ask(&state);
    assert_eq!(state.acquire(&first, 0, &limits), [Acquired { first: 0, last: 9, count: 1 }]);
    assert!(!state.can_acquire(&limits));
    state.acknowledge("a", &[ack(3, 4, AckType::Release)], 0, &limits).expect("held");
    keep(&mut state);
    assert!(state.can_acquire(&limits), "what came back is in flight already");
    let again = ask(&state);
    assert_eq!(state.acquire(&again, 0, &limits), [Acquired { first: 3, last: 4, count: 2 }]);
}

#[test]
fn gaps_of_the_log_are_nobodys() {
    let mut state = fresh(0);
    let got = acquire(&mut state, "a", &[(3, 4), (8, 9)], 100, Mode::BatchOptimized, 0);
    assert_eq!(got, [(3, 4, 1), (8, 9, 1)]);
    assert_eq!(state.start(), 3);
    state.on_deadline(1000, &LIMITS);
    // Compaction has taken the first batch meanwhile.
    assert_eq!(acquire(&mut state, "a", &[(8, 9)], 100, Mode::BatchOptimized, 0), [(8, 9, 2)]);
    assert_eq!(state.start(), 8);
}

#[test]
fn void_batches_are_passed_over() {
    use Content::{Nothing, Records};
    let mut state = fresh(0);
    assert_eq!(take(&mut state, &[(0, 4, Nothing), (5, 6, Records), (7, 7, Nothing)]), [(5, 6, 1)]);
    assert_eq!((state.start(), state.end()), (5, 8));
    assert_eq!(keep(&mut state).start_offset, 5, "the lag would not end");
    assert!(state.begin_write().is_none());
}

#[test]
fn what_is_passed_over_while_an_acknowledgement_is_kept_is_kept_after_it() {
    let mut state = fresh(0);
    take(&mut state, &[(0, 4, Content::Records)]);
    state.acknowledge("a", &[ack(0, 4, AckType::Accept)], 0, &LIMITS).expect("held");
    assert_eq!(state.begin_write().expect("due").start_offset, 5);
    assert_eq!(take(&mut state, &[(5, 5, Content::Marker)]), []);
    state.end_write(Ok(()));
    assert_eq!(state.start(), 6);
    assert_eq!(keep(&mut state).start_offset, 6, "the lag would not end");
}

#[test]
fn markers_come_with_records_or_in_place_of_what_was_taken_back() {
    use Content::{LoneMarker, Marker, Nothing, Records};
    let mut state = fresh(0);
    let log = [(0, 0, Records), (1, 1, Marker), (2, 2, Nothing), (3, 3, LoneMarker), (4, 4, Marker)];
    assert_eq!(take(&mut state, &log[..2]), [(0, 1, 1)]);
    assert_eq!(take(&mut state, &log[2..4]), [(3, 3, 1)]);
    assert_eq!(take(&mut state, &log[4..]), []);
    let gaps = [ack(0, 0, AckType::Accept), ack(1, 1, AckType::Gap), ack(3, 3, AckType::Gap)];
    state.acknowledge("a", &gaps, 0, &LIMITS).expect("held");
    keep(&mut state);
    assert_eq!((state.start(), state.end()), (5, 5));
}

#[test]
fn markers_come_once_whatever_becomes_of_them() {
    let limits = Limits { has_dead_letters: true, ..LIMITS };
    let log = [(0, 0, Content::Records), (1, 1, Content::Marker)];
    for kind in [AckType::Release, AckType::Reject] {
        let mut state = fresh(0);
        take(&mut state, &log);
        let said = [ack(0, 0, AckType::Accept), ack(1, 1, kind)];
        state.acknowledge("a", &said, 0, &limits).expect("held");
        assert_eq!(keep(&mut state).start_offset, 2);
        assert!(state.take_dead_letters().is_empty());
    }
    let mut state = fresh(0);
    take(&mut state, &log);
    assert!(state.release_member("a", &limits));
    assert_eq!(take(&mut state, &log), [(0, 0, 2)]);
    state.acknowledge("a", &[ack(0, 0, AckType::Accept)], 0, &limits).expect("held");
    assert_eq!(keep(&mut state).start_offset, 2);
}

#[test]
fn the_log_start_takes_everything_before_it_along() {
    let mut state = fresh(0);
    acquire(&mut state, "a", LOG, 10, Mode::BatchOptimized, 0);
    let id = state.acknowledge("a", &[ack(0, 4, AckType::Accept)], 0, &LIMITS).expect("held");
    assert!(state.log_start_moved(7));
    assert_eq!((state.start(), state.end()), (7, 10));
    let write = state.begin_write().expect("the start has moved");
    assert_eq!(write.start_offset, 7);
    assert_eq!(state.end_write(Ok(())), [(id.expect("one"), Ok(()))], "who waits is told");
    assert!(state.log_start_moved(50));
    assert_eq!((state.start(), state.end()), (50, 50));
    assert!(!state.log_start_moved(50), "that is known");
}

#[test]
fn a_write_that_failed_is_followed_by_one_of_everything() {
    let mut state = fresh(0);
    acquire(&mut state, "a", LOG, 10, Mode::BatchOptimized, 0);
    let id = state.acknowledge("a", &[ack(2, 2, AckType::Accept)], 0, &LIMITS).expect("held").expect("one");
    state.begin_write().expect("due");
    let error = ErrorCode::CoordinatorNotAvailable;
    assert_eq!(state.end_write(Err(error)), [(id, Err(error))]);
    let write = keep(&mut state);
    assert_eq!(write.batches, [StateBatch { first: 0, last: 9, state: 0, count: 1 }]);
    state.acknowledge("a", &[ack(2, 2, AckType::Accept)], 0, &LIMITS).expect("it is held as before");
}

#[test]
fn rejected_records_go_to_the_dead_letter_queue() {
    let limits = Limits { has_dead_letters: true, ..LIMITS };
    let mut state = fresh(0);
    acquire(&mut state, "a", LOG, 5, Mode::BatchOptimized, 0);
    state.acknowledge("a", &[ack(0, 1, AckType::Reject)], 0, &limits).expect("held");
    assert!(state.take_dead_letters().is_empty(), "not before that is kept");
    let write = keep(&mut state);
    assert_eq!(write.batches, [StateBatch { first: 0, last: 1, state: 3, count: 1 }]);
    let letter = DeadLetter { first: 0, last: 1, count: 1, cause: Cause::Rejected };
    assert_eq!(state.take_dead_letters(), [letter]);
    assert!(state.take_dead_letters().is_empty(), "each once");
    assert_eq!(state.start(), 0);
    // Another leader takes over in between.
    let mut other = ShareState::load(0, 2, 0, &write.batches).expect("sensible");
    assert_eq!(other.take_dead_letters(), [letter]);
    state.dead_letter_done(0, 1);
    assert_eq!(state.start(), 2);
    assert_eq!(keep(&mut state).start_offset, 2);
}

#[test]
fn states_that_make_no_sense_are_refused() {
    let batch = |first, last, state| StateBatch { first, last, state, count: 1 };
    for bad in [
        vec![batch(0, 5, 0), batch(5, 6, 0)],
        vec![batch(5, 4, 0)],
        vec![batch(0, 1, 1)],
        vec![batch(0, Offset::MAX, 0)],
    ] {
        assert!(ShareState::load(0, 0, 0, &bad).is_err(), "{bad:?}");
    }
    let state = ShareState::load(0, 0, 3, &[batch(0, 5, 2), batch(8, 9, 0)]).expect("sensible");
    assert_eq!((state.start(), state.end(), state.next_fetch_offset()), (6, 10, 6));
}

/// The coordinator, as far as it matters here.
#[derive(Default)]
struct Kept {
    start: Offset,
    batches: Vec<StateBatch>,
}

impl Kept {
    fn take(&mut self, write: &Write) {
        self.start = write.start_offset;
        overlay(&mut self.batches, &write.batches, self.start);
    }
}

/// What the members were told, and have said.
#[derive(Default, Clone)]
struct Told {
    deliveries: i16,
    accepted_for_good: bool,
    said_enough: bool,
}

const RECORDS: Offset = 60;

/// Members that acquire, acknowledge, forget and vanish, writes that fail or get lost after they were carried out, and leaders
/// that change: no record is lost, none that was accepted for good comes again, and none comes more often than it may.
#[test]
fn every_record_is_accepted_or_delivered_again_whatever_happens() {
    for seed in 0..300 {
        run(seed);
    }
}

fn run(seed: u64) {
    let mut rng = Rng::new(seed);
    let log: Vec<Fetched> = {
        let mut at = 0;
        let mut log = Vec::new();
        while at < RECORDS {
            let last = (at + rng.below(7) as Offset).min(RECORDS - 1);
            let content = match (last - at, at % 2) {
                (0, 0) => Content::Marker,
                (0, _) => Content::LoneMarker,
                _ => Content::Records,
            };
            log.push(Fetched { first: at, last, content });
            at = last + 1;
        }
        log
    };
    let limits = Limits { records_max: 20 + rng.below(50) as i64, ..LIMITS };
    let mut kept = Kept::default();
    let mut state = ShareState::load(0, 0, 0, &[]).expect("sensible");
    let mut told: Vec<Told> = vec![Told::default(); RECORDS as usize];
    for marker in log.iter().filter(|batch| batch.content != Content::Records) {
        // Nobody has to have it.
        told[marker.first as usize].said_enough = true;
    }
    let mut acks: BTreeMap<AckId, Vec<(Offset, AckType)>> = BTreeMap::new();
    let mut held: BTreeMap<(usize, Offset), ()> = BTreeMap::new();
    let mut now: Ms = 0;
    let mut pending: Option<Write> = None;
    let mut epoch = 0;
    let members: Vec<MemberId> = ["a", "b", "c"].map(MemberId::from).to_vec();
    let mut steps = 0;
    while state.start() < RECORDS {
        steps += 1;
        assert!(steps < 20_000, "seed {seed}: no progress at {}", state.start());
        // After a while everything goes well, and then everything must come to an end.
        let calm = steps > 400;
        let who = rng.below(3) as usize;
        now += rng.below(20) as Ms;
        match rng.below(if calm { 6 } else { 10 }) {
            0 | 1 => {
                let from = state.next_fetch_offset();
                let fetched: Vec<_> = log.iter().copied().filter(|b| b.last >= from).collect();
                let mode = if rng.below(2) == 0 { Mode::BatchOptimized } else { Mode::RecordLimit };
                let records_max = 1 + rng.below(12) as i64;
                let ask = Acquire {
                    member: &members[who],
                    from,
                    fetched: &fetched,
                    records_max,
                    batch_records: 5,
                    mode,
                };
                let got = state.acquire(&ask, now, &limits);
                let records: i64 = got.iter().map(|a| a.last - a.first + 1).sum();
                assert!(mode == Mode::BatchOptimized || records <= records_max, "seed {seed}");
                for range in got {
                    assert!(range.count <= limits.deliveries_max, "seed {seed}: {range:?}");
                    for offset in range.first..=range.last {
                        let record = &mut told[offset as usize];
                        assert!(!record.accepted_for_good, "seed {seed}: {offset} comes again");
                        record.deliveries += 1;
                        held.insert((who, offset), ());
                    }
                }
            }
            2 | 3 => {
                let mine: Vec<Offset> = held.keys().filter(|(of, _)| *of == who).map(|(_, o)| *o).collect();
                let mut said = Vec::new();
                for offset in mine {
                    if rng.below(3) > 0 || calm {
                        let kind = match rng.below(if calm { 2 } else { 6 }) {
                            0..=2 => AckType::Accept,
                            3 => AckType::Release,
                            4 => AckType::Reject,
                            _ => AckType::Renew,
                        };
                        said.push((offset, kind));
                    }
                }
                for (offset, kind) in said {
                    if let Ok(id) =
                        state.acknowledge(&members[who], &[ack(offset, offset, kind)], now, &limits)
                    {
                        if matches!(kind, AckType::Accept | AckType::Reject) {
                            told[offset as usize].said_enough = true;
                        }
                        if let Some(id) = id {
                            acks.entry(id).or_default().push((offset, kind));
                        }
                    }
                    if kind != AckType::Renew {
                        held.remove(&(who, offset));
                    }
                }
            }
            4 => {
                if pending.is_none() {
                    pending = state.begin_write();
                }
            }
            5 => {
                let Some(write) = pending.take() else { continue };
                let fate = if calm { 0 } else { rng.below(4) };
                let outcome = match fate {
                    0 | 1 => Ok(()),
                    _ => Err(ErrorCode::CoordinatorNotAvailable),
                };
                if fate != 3 {
                    kept.take(&write);
                }
                for (id, outcome) in state.end_write(outcome) {
                    for (offset, kind) in acks.remove(&id).unwrap_or_default() {
                        if outcome.is_ok() && kind == AckType::Accept {
                            told[offset as usize].accepted_for_good = true;
                        }
                    }
                }
            }
            6 => {
                state.on_deadline(now, &limits);
            }
            7 => {
                state.release_member(&members[who], &limits);
                held.retain(|(of, _), ()| *of != who);
            }
            8 => now += 60,
            _ => {
                // Another leader. A write under way may have reached the coordinator.
                if let Some(write) = pending.take()
                    && rng.below(2) == 0
                {
                    kept.take(&write);
                }
                epoch += 1;
                acks.clear();
                held.clear();
                state = ShareState::load(0, epoch, kept.start, &kept.batches).expect("sensible");
            }
        }
        if calm {
            // Locks of those who have forgotten what they hold run out.
            now += 20;
            state.on_deadline(now, &limits);
        }
    }
    for (offset, record) in told.iter().enumerate() {
        let given_up = record.deliveries >= limits.deliveries_max;
        assert!(record.said_enough || given_up, "seed {seed}: {offset} is lost: {}", record.deliveries);
    }
    // In the end the coordinator knows what the leader knows.
    if let Some(write) = pending.take() {
        kept.take(&write);
        state.end_write(Ok(()));
    }
    while let Some(write) = state.begin_write() {
        kept.take(&write);
        state.end_write(Ok(()));
    }
    assert_eq!((kept.start, kept.batches.len()), (state.start(), 0), "seed {seed}");
}

use super::*;
use crate::wire::batch::{set_base_offset, without_records};
use crate::wire::records::BatchBuilder;

fn batch(offsets: std::ops::Range<Offset>, value: &str) -> Vec<u8> {
    let mut builder = BatchBuilder::new(offsets.start).leader_epoch(3).producer(7, 0, 0);
    for _ in offsets {
        builder.append(1, Some(b"k"), Some(value.as_bytes()));
    }
    builder.finish()
}

fn emptied(batch: &[u8]) -> Vec<u8> {
    without_records(BatchHeader::new(batch).unwrap()).to_vec()
}

fn fetched(high_watermark: Offset, records: &[u8]) -> Fetched {
    let records = Bytes::copy_from_slice(records);
    Fetched {
        error: ErrorCode::None,
        high_watermark,
        log_start: 0,
        diverges_at: None,
        records,
        is_alone: true,
        is_end_gap: false,
    }
}

fn feed(cursor: &mut Cursor, high_watermark: Offset, records: &[u8]) -> Step {
    cursor.on_fetched(&fetched(high_watermark, records), 0)
}

fn store(skip_to: Option<Offset>, records: &[u8]) -> Step {
    Step::Store { skip_to, records: Bytes::copy_from_slice(records) }
}

fn cause(step: Step) -> FailureCause {
    let Step::Suspect(failure) = step else { panic!("{step:?}") };
    failure.cause
}

/// A copy of offsets 0 to 9 on a new connection.
fn reconnected() -> Cursor {
    Cursor::new(0, FetchPosition { offset: 10, last_epoch: 3 }, batch(5..10, "a").first_chunk().copied())
}

fn fresh() -> Cursor {
    Cursor::new(0, FetchPosition { offset: 0, last_epoch: -1 }, None)
}

fn verified() -> Cursor {
    let mut cursor = reconnected();
    assert_eq!(feed(&mut cursor, 10, &batch(5..10, "a")), store(None, &[]));
    cursor
}

#[test]
fn gaps_and_empty_batches_are_stored_and_a_partial_batch_is_not() {
    let far = 1 << 40;
    let whole = [batch(12..14, "b"), emptied(&batch(far..far + 5, "c"))].concat();
    let partial = batch(far + 5..far + 6, "d");
    for length in 0..partial.len() {
        let (mut cursor, response) = (verified(), fetched(far + 6, &[&whole, &partial[..length]].concat()));
        assert_eq!(cursor.on_fetched(&response, 0), store(None, &whole));
        assert_eq!(cursor.position(), FetchPosition { offset: far + 5, last_epoch: 3 });
        assert_eq!(response.continues_at(), Some(cursor.position()));
    }
}

#[test]
fn a_tail_that_was_rewritten_in_the_same_epoch_is_found() {
    assert_eq!(reconnected().position().offset, 9);
    for other in [batch(5..10, "b"), batch(8..12, "a")] {
        assert_eq!(cause(feed(&mut reconnected(), 20, &other)), FailureCause::SourceTruncated);
    }
    assert_eq!(cause(feed(&mut verified(), 20, &batch(8..12, "a"))), FailureCause::SourceTruncated);
}

#[test]
fn a_last_batch_that_was_compacted_or_deleted_is_no_truncation() {
    for last in [batch(5..10, "a"), emptied(&batch(5..10, "a")), Vec::new()] {
        assert_eq!(
            feed(&mut reconnected(), 20, &[last, batch(10..12, "b")].concat()),
            store(None, &batch(10..12, "b"))
        );
    }
    let mut cursor = reconnected();
    cursor.on_source_start(10).unwrap();
    assert_eq!(feed(&mut cursor, 10, &[]), store(None, &[]));
}

#[test]
fn a_stale_high_watermark_is_no_truncation_but_a_shorter_log_is() {
    let mut cursor = reconnected();
    assert_eq!(feed(&mut cursor, 5, &[]), Step::Unverified);
    assert_eq!((cursor.position().offset, cursor.backlog()), (10, 0));
    assert_eq!(feed(&mut cursor, 12, &batch(10..12, "b")), Step::Unverified);
    assert_eq!(feed(&mut cursor, 12, &batch(5..10, "a")), store(None, &[]));

    let rejected = Fetched { error: ErrorCode::OffsetOutOfRange, ..fetched(-1, &[]) };
    assert_eq!(cursor.on_fetched(&rejected, 0), Step::OutOfRange);
    assert_eq!(cursor.on_source_start(0).unwrap_err().cause, FailureCause::SourceTruncated);
    let diverged = Fetched { diverges_at: Some(5), ..fetched(20, &[]) };
    assert_eq!(cause(verified().on_fetched(&diverged, 0)), FailureCause::SourceTruncated);
}

#[test]
fn only_a_new_copy_misses_nothing_below_the_sources_log_start() {
    for (mut cursor, missed) in [(verified(), Some(10)), (fresh(), None)] {
        assert_eq!(cursor.on_source_start(100), Ok(missed));
        assert_eq!(cursor.position(), FetchPosition { offset: 100, last_epoch: -1 });
        assert_eq!(feed(&mut cursor, 105, &[]), store(None, &[]));
        assert_eq!(feed(&mut cursor, 105, &batch(98..105, "b")), store(Some(98), &batch(98..105, "b")));
    }
}

#[test]
fn a_copy_can_start_at_the_end() {
    let mut cursor = fresh();
    cursor.skip_to(100);
    assert_eq!(feed(&mut cursor, 100, &[]), store(Some(100), &[]));
    assert_eq!(feed(&mut cursor, 100, &[]), store(None, &[]));
}

#[test]
fn empty_responses_neither_skip_offsets_nor_verify_the_last_batch() {
    for (mut cursor, step) in [(verified(), store(None, &[])), (reconnected(), Step::Unverified)] {
        let position = cursor.position();
        for now in (0..100).map(|round| round * 1_000) {
            assert_eq!(cursor.on_fetched(&fetched(20, &[]), now), step);
        }
        assert_eq!((cursor.position(), cursor.take_stall(100_000)), (position, true));
        assert!(cursor.is_starved() && !cursor.take_stall(100_000));
        assert_eq!(
            cursor.on_fetched(&Fetched { is_end_gap: true, ..fetched(20, &[]) }, 0),
            store(Some(20), &[])
        );
        assert!(!cursor.is_starved());
    }
}

#[test]
fn a_partial_first_batch_is_invalid_only_in_a_fetch_of_its_own() {
    let partial = Fetched { is_alone: false, ..fetched(20, &batch(10..12, "b")[..70]) };
    let mut cursor = verified();
    assert_eq!(cursor.on_fetched(&partial, 0), store(None, &[]));
    assert!(cursor.is_starved());
}

#[test]
fn a_copy_that_its_own_retention_has_emptied_still_misses_records() {
    let emptied = || Cursor::new(10, FetchPosition { offset: 10, last_epoch: -1 }, None);
    assert_eq!(emptied().on_source_start(100), Ok(Some(10)));
    let mut failed_back = emptied();
    failed_back.mark_unused();
    assert_eq!(failed_back.on_source_start(100), Ok(None));
}

#[test]
fn an_invalid_batch_fails_after_the_batches_before_it() {
    let good = batch(10..12, "b");
    let (mut old, mut overflowing) = (batch(12..14, "c"), batch(12..14, "c"));
    old[16] = 1; // The magic byte.
    set_base_offset(&mut overflowing, Offset::MAX);
    for bad in [old, overflowing, batch(500..501, "c"), batch(12..14, "c")[..70].to_vec()] {
        let mut cursor = verified();
        assert_eq!(feed(&mut cursor, 20, &[&good[..], &bad].concat()), store(None, &good));
        assert_eq!(cause(feed(&mut cursor, 20, &bad)), FailureCause::InvalidBatch);
    }
}

#[test]
fn an_epoch_that_the_source_does_not_know_is_judged_by_the_last_batch() {
    let diverged = |offset| Fetched { diverges_at: Some(offset), ..fetched(20, &[]) };
    assert!(!verified().compare_without_epoch(&diverged(9)));
    let comparing = || {
        let mut cursor = verified();
        assert!(cursor.compare_without_epoch(&diverged(15)));
        assert_eq!(cursor.position(), FetchPosition { offset: 9, last_epoch: -1 });
        cursor
    };
    assert_eq!(feed(&mut comparing(), 20, &batch(15..20, "b")), store(None, &batch(15..20, "b")));
    assert_eq!(cause(feed(&mut comparing(), 20, &batch(8..15, "b"))), FailureCause::SourceTruncated);
}

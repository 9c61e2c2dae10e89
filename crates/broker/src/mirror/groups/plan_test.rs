use super::*;
use crate::coordinator::group::mirror::Accuracy::{Clamped, Exact, Provisional};
use crate::coordinator::group::mirror::MirrorPhase::{Following, Moved, Released};
use crate::coordinator::group::mirror::fixture::{OTHER_TOPIC, TOPIC, image, state};
use crate::schema::mirror::TopicState::{Forwarding, Mirroring, Paused, Sealing};

fn offsets(offset: Offset, epoch: i32) -> ByPartition<Position> {
    [(TOPIC, [(0, Position { offset, epoch, metadata: "note".to_owned() })].into())].into()
}

fn local(phase: MirrorPhase, accuracy: Accuracy, offset: Offset, members: u32) -> LocalGroup {
    let (may_follow, may_return) = (phase == Following, phase == Moved && members == 0);
    LocalGroup {
        version: Some(1),
        state: Some(state(phase, accuracy)),
        members,
        may_follow,
        may_return,
        offsets: offsets(offset, 3),
    }
}

fn source(offset: Offset, members: u32) -> SourceGroup {
    SourceGroup {
        coordinator: Some(1),
        members,
        topics: [TOPIC].into(),
        offsets: offsets(offset, 3),
        ..SourceGroup::absent()
    }
}

type Written = Option<(MirrorPhase, Accuracy, ByPartition<Position>)>;

fn written(
    topic: TopicState,
    bounds: Option<(Offset, Offset)>,
    local: &LocalGroup,
    source: Option<&SourceGroup>,
) -> Written {
    let bounds = bounds.into_iter().map(|it| (TOPIC, [(0, it)].into())).collect();
    let plan = Planner { mirror: "dr", image: &image(topic), bounds: &bounds }.plan(local, source);
    plan.write.map(|it| (it.state.phase, it.state.accuracy, it.offsets))
}

#[test]
fn changed_offsets_are_copied_within_the_log_and_with_a_valid_epoch() {
    let copy = |source| written(Mirroring, Some((10, 100)), &local(Following, Exact, 50, 0), Some(&source));
    assert_eq!(copy(source(50, 1)), None);
    assert_eq!(copy(source(20, 1)), Some((Following, Exact, offsets(20, 3))));
    assert_eq!(copy(source(5, 1)), Some((Following, Exact, offsets(10, -1))));
    assert_eq!(copy(source(150, 1)), Some((Following, Clamped, offsets(100, -1))));
    assert_eq!(
        copy(SourceGroup { offsets: offsets(60, 100), ..source(60, 1) }),
        Some((Following, Exact, offsets(60, -1)))
    );
    assert_eq!(copy(SourceGroup::absent()), Some((Released, Exact, ByPartition::new())));
}

#[test]
fn a_group_moves_only_with_the_last_offsets_of_an_empty_source_group() {
    let moves = |topic, bounds, source: Option<SourceGroup>| {
        written(topic, bounds, &local(Following, Exact, 50, 1), source.as_ref())
            .is_some_and(|it| it.0 != Following)
    };
    let (log, unstable) = (Some((0, 100)), SourceGroup { unstable: [TOPIC].into(), ..source(100, 0) });
    assert!(moves(Mirroring, log, Some(source(100, 0))));
    for source in [Some(source(100, 1)), Some(source(101, 0)), Some(unstable), None] {
        assert!(!moves(Mirroring, log, source));
    }
    assert!(!moves(Mirroring, None, Some(source(100, 0))) && !moves(Paused, log, Some(source(100, 0))));
}

#[test]
fn a_placeholder_is_raised_into_the_log_before_a_failover_releases_the_group() {
    let new = LocalGroup { may_follow: true, ..LocalGroup::default() };
    for bounds in [None, Some((0, 0))] {
        assert_eq!(
            written(Mirroring, bounds, &new, Some(&source(1500, 1))),
            Some((Following, Provisional, offsets(0, -1)))
        );
    }
    let mut held = local(Following, Provisional, 0, 1);
    assert_eq!(written(Sealing, None, &held, None), None);
    assert_eq!(
        written(Sealing, Some((1000, 1200)), &held, None),
        Some((Released, Provisional, offsets(1000, -1)))
    );
    held.state.as_mut().unwrap().topics.insert(OTHER_TOPIC);
    assert_eq!(written(Sealing, Some((1000, 1200)), &held, None).unwrap().0, Following);
}

#[test]
fn a_moved_group_returns_when_it_is_active_at_the_source_only() {
    let phase = |topic, here, there| {
        written(topic, Some((0, 100)), &local(Moved, Exact, 50, here), Some(&source(60, there)))
            .map(|it| it.0)
    };
    assert_eq!(phase(Forwarding, 0, 1), Some(Following));
    assert_eq!([phase(Forwarding, 1, 1), phase(Forwarding, 0, 0), phase(Mirroring, 0, 1)], [None; 3]);
}

#[test]
fn writing_back_does_not_undo_a_commit_at_the_source() {
    let (image, bounds, mut agreed) = (image(Forwarding), ByPartition::new(), AgreedOffsets::new());
    let planner = Planner { mirror: "dr", image: &image, bounds: &bounds };
    let mut write_back = |here, source| {
        let offsets = planner.write_back(&local(Moved, Exact, here, 1), &source, &mut agreed);
        record_written(&mut agreed, &offsets);
        offsets
    };
    assert!(write_back(60, source(50, 1)).is_empty());
    assert_eq!(write_back(60, source(50, 0)), offsets(60, -1));
    assert_eq!(write_back(40, source(60, 0)), offsets(40, -1));
    assert!(write_back(40, source(10, 0)).is_empty() && write_back(45, source(70, 0)).is_empty());
}

use super::*;
use crate::coordinator::group::mirror::Accuracy::{Clamped, Exact, Provisional};
use crate::coordinator::group::mirror::MirrorPhase::{Following, Moved, Released};
use crate::coordinator::group::mirror::fixture::{OTHER_TOPIC, TOPIC, image, state};
use crate::coordinator::group::mirror::rpc::StoredOffset;
use crate::schema::mirror::TopicState::{Draining, Forwarding, Mirroring, Paused, Sealing};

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
        ..LocalGroup::default()
    }
}

fn source(offset: Offset, members: u32) -> SourceGroup {
    SourceGroup {
        coordinator: Some(1),
        members,
        is_in_use: members > 0,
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
    // The source's log ends at offset 200.
    let source_ends = [(TOPIC, vec![Some(200)])].into();
    let planner = Planner { mirror: "dr", image: &image(topic), bounds: &bounds, source_ends: &source_ends };
    let plan = planner.plan(local, source, &GroupHistory::default());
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
        let unheld = Some(UnheldGroup { has_other_topics: topic == Draining, ..UnheldGroup::default() });
        let local = LocalGroup { unheld, ..local(Moved, Exact, 50, here) };
        written(topic, Some((0, 100)), &local, Some(&source(60, there))).map(|it| it.0)
    };
    assert_eq!([phase(Forwarding, 0, 1), phase(Mirroring, 0, 1)], [Some(Following); 2]);
    assert_eq!([phase(Forwarding, 1, 1), phase(Forwarding, 0, 0), phase(Draining, 0, 1)], [None; 3]);
}

#[test]
fn writing_back_does_not_undo_a_commit_at_the_source() {
    let (image, bounds, mut agreed) = (image(Forwarding), ByPartition::new(), AgreedOffsets::new());
    let planner = Planner { mirror: "dr", image: &image, bounds: &bounds, source_ends: &SourceEnds::new() };
    let mut write_back = |here, source| {
        let offsets =
            planner.write_back(&local(Moved, Exact, here, 1), &source, &GroupHistory::default(), &mut agreed);
        record_written(&mut agreed, &offsets);
        offsets
    };
    assert!(write_back(60, source(50, 1)).is_empty());
    assert_eq!(write_back(60, source(50, 0)), offsets(60, -1));
    assert_eq!(write_back(40, source(60, 0)), offsets(40, -1));
    assert!(write_back(40, source(10, 0)).is_empty() && write_back(45, source(70, 0)).is_empty());
}

#[test]
fn an_offset_beyond_the_source_does_not_hold_the_group() {
    let waiting = local(Following, Exact, 50, 1);
    let plan = |end, offset| written(Mirroring, Some((0, end)), &waiting, Some(&source(offset, 0))).unwrap();
    assert_eq!(plan(200, 250), (Moved, Exact, offsets(200, -1)));
    assert_eq!(plan(190, 250), (Moved, Clamped, offsets(190, -1)));
    assert_eq!((plan(190, 200).0, plan(0, 250).0), (Following, Following));
    let mut gone = source(50, 0);
    gone.offsets
        .entry(TOPIC)
        .or_default()
        .insert(7, Position { offset: 1, epoch: -1, metadata: String::new() });
    assert_eq!(written(Mirroring, Some((0, 200)), &waiting, Some(&gone)).unwrap().0, Moved);
}

#[test]
fn a_group_waits_for_a_committer_at_the_source_and_for_its_other_mirror() {
    let (waiting, log) = (local(Following, Exact, 50, 1), Some((0, 100)));
    assert_eq!(
        written(Mirroring, log, &waiting, Some(&SourceGroup { has_committer: true, ..source(50, 0) })),
        None
    );
    let shared = LocalGroup { awaits_other_mirror: true, ..waiting };
    assert_eq!(written(Mirroring, log, &shared, Some(&source(50, 0))).unwrap().0, Following);
}

/// One partition of a group that is not held, over several rounds.
struct Unheld {
    has_followed: bool,
    is_subscribed: bool,
    stored: Option<StoredOffset>,
    history: GroupHistory,
    now: i64,
}

impl Unheld {
    fn new(has_followed: bool) -> Unheld {
        Unheld { has_followed, is_subscribed: false, stored: None, history: GroupHistory::default(), now: 0 }
    }

    fn commit(&mut self, offset: Offset) {
        let version = self.stored.map_or(0, |it| it.version + 1);
        self.stored = Some(StoredOffset { offset, version, is_copied: false, age_ms: 0 });
    }

    /// Returns the local offset, whether it is reported as stale, and whether a client works at the source.
    fn round(&mut self, source_offset: Offset) -> (Option<Offset>, bool, bool) {
        let unheld = UnheldGroup {
            has_followed: self.has_followed,
            offsets: self.stored.map(|it| (TOPIC, [(0, it)].into())).into_iter().collect(),
            subscribed: self.is_subscribed.then_some(TOPIC).into_iter().collect(),
            ..UnheldGroup::default()
        };
        let local =
            LocalGroup { members: self.is_subscribed.into(), unheld: Some(unheld), ..LocalGroup::default() };
        let (mut source, bounds) = (source(source_offset, 0), [(TOPIC, [(0, (0, 100))].into())].into());
        self.now += 6_000;
        self.history.observe(&local, &mut source, &|_| false, self.now);
        let planner = Planner {
            mirror: "dr",
            image: &image(Mirroring),
            bounds: &bounds,
            source_ends: &SourceEnds::new(),
        };
        let plan = planner.plan(&local, Some(&source), &self.history);
        if let Some(write) = plan.offsets_write {
            self.commit(write.offsets[&TOPIC][&0].1.offset);
            self.stored = self.stored.map(|it| StoredOffset { is_copied: true, ..it });
        }
        (self.stored.map(|it| it.offset), !plan.stale.is_empty(), source.has_committer)
    }
}

#[test]
fn an_offset_follows_while_the_group_works_at_the_source() {
    let mut group = Unheld::new(true);
    assert_eq!([40, 50, 30].map(|it| group.round(it).0), [Some(40), Some(50), Some(30)]);
    group.commit(60);
    assert_eq!([30, 30].map(|it| group.round(it)), [(Some(60), false, true), (Some(60), false, false)]);
    assert_eq!([55, 70, 80].map(|it| group.round(it).0), [Some(60), Some(70), Some(80)]);
    group.is_subscribed = true;
    assert_eq!(group.round(90), (Some(80), true, true));
    group.is_subscribed = false;
    assert_eq!(group.round(90), (Some(90), false, true));
}

#[test]
fn a_local_rewind_is_reported_and_not_undone() {
    let mut group = Unheld::new(true);
    group.round(40);
    group.commit(10);
    assert_eq!(group.round(40), (Some(10), true, false));
    group.history = GroupHistory::default();
    assert_eq!([50, 50].map(|it| group.round(it)), [(Some(10), true, false); 2]);
}

#[test]
fn a_group_that_only_shares_its_name_gets_no_offset_on_a_topic_that_it_reads() {
    let mut group = Unheld::new(false);
    group.is_subscribed = true;
    assert_eq!(group.round(40), (None, true, false));
    group.is_subscribed = false;
    assert_eq!([40, 50].map(|it| group.round(it).0), [Some(40), Some(50)]);
    group.commit(51);
    assert_eq!([50, 60, 70].map(|it| group.round(it).0), [Some(51); 3]);
}

#[test]
fn a_copied_offset_follows_a_rewind_without_history() {
    for has_followed in [true, false] {
        let mut group = Unheld::new(has_followed);
        group.round(90);
        group.history = GroupHistory::default();
        assert_eq!(group.round(20), (Some(20), false, false));
        group.is_subscribed = true;
        assert_eq!(group.round(10), (Some(20), true, true));
    }
}

#[test]
fn a_local_commit_that_the_source_has_too_follows_it_again() {
    let mut group = Unheld::new(true);
    group.commit(60);
    group.round(60);
    group.history = GroupHistory::default();
    assert_eq!(group.round(20), (Some(20), false, false));
}

#[test]
fn a_local_commit_ahead_of_the_source_is_reported_unless_it_is_progress() {
    let mut namesake = Unheld::new(false);
    namesake.commit(90);
    assert_eq!([20, 90].map(|it| namesake.round(it).1), [true, false]);
    let mut moved = Unheld::new(true);
    moved.commit(90);
    assert_eq!([50, 20, 30].map(|it| moved.round(it).1), [false, true, true]);
    moved.commit(95);
    assert_eq!(moved.round(30), (Some(95), false, true));
}

#[test]
fn a_local_rewind_of_a_copied_offset_is_written_back_after_a_coordinator_change() {
    let (image, bounds, mut agreed) = (image(Forwarding), ByPartition::new(), AgreedOffsets::new());
    let planner = Planner { mirror: "dr", image: &image, bounds: &bounds, source_ends: &SourceEnds::new() };
    let stored = StoredOffset { offset: 80, version: 1, is_copied: true, age_ms: 0 };
    let unheld = UnheldGroup { offsets: [(TOPIC, [(0, stored)].into())].into(), ..UnheldGroup::default() };
    let copied =
        LocalGroup { offsets: ByPartition::new(), unheld: Some(unheld), ..local(Moved, Exact, 80, 0) };
    let (there, history) = (source(80, 0), GroupHistory::default());
    assert!(planner.write_back(&copied, &there, &history, &mut agreed).is_empty());
    assert_eq!(
        planner.write_back(&local(Moved, Exact, 20, 0), &there, &history, &mut agreed),
        offsets(20, -1)
    );
}

use proptest::prelude::*;

use super::*;
use crate::coordinator::group::streams::Change;
use crate::coordinator::group::streams::member::{Current, Metadata};
use crate::coordinator::group::streams::tasks::Tasks;
use crate::coordinator::group::streams::topics::Size;

/// An application with these subtopologies: how many tasks each has, and whether they have state.
fn application(subtopologies: &[(i32, bool)]) -> Topics {
    let size = |(id, &(tasks, is_stateful)): (usize, &(i32, bool))| {
        (SubtopologyId::from(id.to_string()), Size { tasks, is_stateful })
    };
    Topics { subtopologies: subtopologies.iter().enumerate().map(size).collect(), ..Topics::default() }
}

/// A thread of a process joins.
fn join(group: &mut StreamsGroup, id: &str, process: &str) {
    let metadata = Metadata { process_id: process.into(), ..Metadata::default() };
    group.apply(&Change::Member(id.into(), Some(metadata)));
}

/// Makes a target, which is the group's from then on.
fn retarget(group: &mut StreamsGroup, topics: &Topics, standbys: usize) -> BTreeMap<MemberId, Assignment> {
    let targets = assign(group, &BTreeMap::new(), topics, &Spread { standbys, tags: Vec::new() });
    for (id, target) in &targets {
        group.apply(&Change::Target(id.clone(), Some(target.clone())));
    }
    group.check();
    targets
}

/// Who joins first gets everything, and has it when others come.
fn begin(group: &mut StreamsGroup, id: &str, topics: &Topics, standbys: usize) {
    join(group, id, id);
    let assigned = retarget(group, topics, standbys)[id].clone();
    assert!(assigned.standby.is_empty(), "there is nobody else");
    let active_since = assigned.active.iter().map(|task| (task.clone(), 0)).collect();
    let current = Current { assigned, active_since, ..Current::default() };
    group.apply(&Change::Current(id.into(), Some(current)));
}

fn shown(tasks: &Tasks) -> String {
    let task = |(subtopology, partition): &TaskId| format!("{subtopology}_{partition}");
    tasks.iter().map(task).collect::<Vec<_>>().join(" ")
}

/// Kafka Streams' own test of endpoints reads a topic, and counts what comes out of a repartition topic.
#[test]
fn who_joins_gets_some_of_each_subtopology() {
    let topics = application(&[(2, false), (2, true)]);
    for [first, second] in [["a", "b"], ["b", "a"]] {
        let mut group = StreamsGroup::default();
        begin(&mut group, first, &topics, 0);
        join(&mut group, second, second);
        let targets = retarget(&mut group, &topics, 0);
        assert_eq!(shown(&targets[first].active), "0_0 1_0");
        assert_eq!(shown(&targets[second].active), "0_1 1_1");
    }
}

/// The same with a copy of each count.
#[test]
fn each_of_two_keeps_a_copy_of_what_the_other_has() {
    let topics = application(&[(2, false), (2, true)]);
    for [first, second] in [["a", "b"], ["b", "a"]] {
        let mut group = StreamsGroup::default();
        begin(&mut group, first, &topics, 1);
        join(&mut group, second, second);
        let targets = retarget(&mut group, &topics, 1);
        let has = |id: &str| [&targets[id].active, &targets[id].standby].map(shown);
        assert_eq!(has(first), ["0_0 1_0", "1_1"]);
        assert_eq!(has(second), ["0_1 1_1", "1_0"]);
    }
}

#[test]
fn what_somebody_waits_for_stays_promised() {
    let topics = application(&[(6, true)]);
    let mut group = StreamsGroup::default();
    begin(&mut group, "a", &topics, 0);
    // The first one has given up nothing yet when the third one comes.
    join(&mut group, "b", "b");
    retarget(&mut group, &topics, 0);
    join(&mut group, "c", "c");
    let targets = retarget(&mut group, &topics, 0);
    let active: Vec<String> = targets.values().map(|of| shown(&of.active)).collect();
    assert_eq!(active, ["0_0 0_1", "0_3 0_4", "0_2 0_5"]);
}

#[test]
fn of_those_with_a_copy_who_has_least_takes_over() {
    let mut group = StreamsGroup::default();
    let task = |partition: PartitionIndex| -> TaskId { ("0".into(), partition) };
    // Somebody has left who processed two tasks, and everybody else has copies of them.
    for (id, active) in [("a", Some(0)), ("b", Some(1)), ("c", None)] {
        join(&mut group, id, id);
        let had = Assignment {
            active: active.map(task).into_iter().collect(),
            standby: [2, 3].map(task).into(),
            warmup: Tasks::new(),
        };
        group.apply(&Change::Target(id.into(), Some(had)));
    }
    let targets = retarget(&mut group, &application(&[(4, true)]), 0);
    let active: Vec<String> = targets.values().map(|of| shown(&of.active)).collect();
    assert_eq!(active, ["0_0 0_3", "0_1", "0_2"]);
}

#[test]
fn copies_are_even_if_all_begin_together() {
    let mut group = StreamsGroup::default();
    for id in ["a", "b", "c"] {
        join(&mut group, id, id);
    }
    let targets = retarget(&mut group, &application(&[(3, true)]), 1);
    let sizes: Vec<_> = targets.values().map(|of| (of.active.len(), of.standby.len())).collect();
    assert_eq!(sizes, [(1, 1); 3]);
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn shares_are_even_whoever_comes_and_goes(
        subtopologies in proptest::collection::vec((1..7i32, any::<bool>()), 1..4),
        turns in proptest::collection::vec(0..9usize, 1..20),
        standbys in 0..3usize,
    ) {
        let topics = application(&subtopologies);
        let tasks = |only_stateful: bool| -> usize {
            let of = subtopologies.iter().filter(|(_, is_stateful)| *is_stateful || !only_stateful);
            of.map(|(tasks, _)| *tasks as usize).sum()
        };
        let process_of = |member: usize| format!("p{}", member / 3);
        let mut group = StreamsGroup::default();
        let mut there: BTreeSet<usize> = BTreeSet::new();
        for member in turns {
            let id: MemberId = format!("m{member}").into();
            if there.remove(&member) {
                group.apply(&Change::Target(id.clone(), None));
                group.apply(&Change::Member(id, None));
            } else {
                there.insert(member);
                join(&mut group, &id, &process_of(member));
            }
            let targets = retarget(&mut group, &topics, standbys);
            prop_assert_eq!(targets.len(), there.len());
            if there.is_empty() {
                continue;
            }
            let shares = |role: Role| targets.values().map(move |of| of.of(role).len());
            prop_assert_eq!(shares(Role::Active).sum::<usize>(), tasks(false), "everything is processed");
            let (least, most) = (shares(Role::Active).min(), shares(Role::Active).max());
            prop_assert!(most <= least.map(|least| least + 1), "{:?}", targets);
            // A process has each task once, so there may be fewer copies than there should be.
            let processes: BTreeSet<String> = there.iter().map(|&member| process_of(member)).collect();
            let copies = tasks(true) * standbys.min(processes.len() - 1);
            prop_assert_eq!(shares(Role::Standby).sum::<usize>(), copies);
            let mut open = BTreeSet::new();
            for (&member, has) in there.iter().zip(targets.values()) {
                for (task, _) in has.iter() {
                    prop_assert!(open.insert((process_of(member), task.clone())), "{:?}", targets);
                }
            }
            // Without a reason nothing is processed elsewhere.
            let again = retarget(&mut group, &topics, standbys);
            for (id, before) in &targets {
                prop_assert_eq!(&before.active, &again[id].active);
            }
        }
    }
}

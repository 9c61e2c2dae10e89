//! The sticky assignor: nobody processes more than one task above another, and state is moved only where that asks for it.
//!
//! What is kept is the last target, as with Kafka, even if a member has not got there yet. A member that has to give up tasks
//! gives up the last partitions of every subtopology, so that one that joins gets some of each.
//!
//! Copies are kept where the state is not yet, best where it was before, and where tags that the group names
//! (`rack.aware.assignment.tags`) have another value than where it is.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::live::Offsets;
use super::member::Member;
use super::settings::Spread;
use super::state::StreamsGroup;
use super::tasks::{Assignment, Role, SubtopologyId, TaskId};
use super::topics::Topics;
use crate::coordinator::group::classic::MemberId;
use crate::coordinator::group::modern::quota::Quota;
use crate::types::{CollectBTree, PartitionIndex};

/// What each member of `group` is to have. `topics` are ready.
pub(super) fn assign(
    group: &StreamsGroup,
    offsets: &BTreeMap<MemberId, Offsets>,
    topics: &Topics,
    spread: &Spread,
) -> BTreeMap<MemberId, Assignment> {
    let mut work = Work::new(group, offsets);
    if work.threads.is_empty() {
        return BTreeMap::new();
    }
    let tasks = |only_stateful: bool| -> Vec<TaskId> {
        let of = topics.subtopologies.iter().filter(|(_, size)| size.is_stateful || !only_stateful);
        of.flat_map(|(id, size)| (0..size.tasks).map(|partition| (id.clone(), partition))).collect()
    };
    work.assign_active(&tasks(false));
    work.assign_standbys(&tasks(true), spread);
    work.threads.into_iter().map(|thread| (thread.id.clone(), thread.gets)).collect_btree()
}

/// The order in which the same partition of all subtopologies comes together.
fn by_partition((subtopology, partition): &TaskId) -> (PartitionIndex, &SubtopologyId) {
    (*partition, subtopology)
}

/// A member, and what it is given.
struct Thread<'a> {
    id: &'a MemberId,
    member: &'a Member,
    /// Its process, by number.
    process: usize,
    tasks: usize,
    gets: Assignment,
}

/// Members that share a directory.
#[derive(Default)]
struct Process {
    /// How many tasks each has, and who it is: who has least comes first.
    threads: BTreeSet<(usize, usize)>,
    tasks: usize,
}

impl Process {
    /// Tasks per thread, in thousandths.
    fn load(&self) -> usize {
        self.tasks * 1_000 / self.threads.len().max(1)
    }

    /// How many tasks its least loaded member has, and who that is. There is no process without members.
    fn idlest(&self) -> (usize, usize) {
        self.threads.first().copied().unwrap_or_default()
    }
}

/// Somebody who has a task's state: what the last target had it do with the task, how far its state has come, and who it is.
/// A member with state of a task that the target does not give it counts as warming up.
type Had = (Role, Reverse<i64>, usize);

/// A task costs hardly more in a large group than in a small one: who has least is looked up, not looked for.
struct Work<'a> {
    threads: Vec<Thread<'a>>,
    processes: Vec<Process>,
    /// Which processes have been given a task.
    given: BTreeMap<TaskId, Vec<usize>>,
    /// Who has a task's state.
    had: BTreeMap<TaskId, Vec<Had>>,
}

impl<'a> Work<'a> {
    fn new(group: &'a StreamsGroup, offsets: &BTreeMap<MemberId, Offsets>) -> Work<'a> {
        let mut numbers: BTreeMap<&str, usize> = BTreeMap::new();
        let mut processes: Vec<Process> = Vec::new();
        let mut threads = Vec::with_capacity(group.members().len());
        let mut had: BTreeMap<TaskId, Vec<Had>> = BTreeMap::new();
        for (at, (id, member)) in group.members().iter().enumerate() {
            let process = *numbers.entry(&member.metadata.process_id).or_insert(processes.len());
            if process == processes.len() {
                processes.push(Process::default());
            }
            processes[process].threads.insert((0, at));
            threads.push(Thread { id, member, process, tasks: 0, gets: Assignment::default() });
            let said = offsets.get(id).map(|of| &of.has);
            let offset = |task: &TaskId| said.and_then(|said| said.get(task)).copied().unwrap_or(0);
            let target = group.target(id);
            for (task, role) in target.iter() {
                had.entry(task.clone()).or_default().push((role, Reverse(offset(task)), at));
            }
            // It may not have given up yet what it had before, and who comes back after a restart has what is on its disk.
            let on_disk = member.current.tasks().chain(said.into_iter().flat_map(BTreeMap::keys));
            for task in on_disk.filter(|task| target.role(task).is_none()) {
                had.entry(task.clone()).or_default().push((Role::Warmup, Reverse(offset(task)), at));
            }
        }
        Work { threads, processes, given: BTreeMap::new(), had }
    }

    /// Who has a task's state.
    fn had(&self, task: &TaskId) -> &[Had] {
        self.had.get(task).map(Vec::as_slice).unwrap_or_default()
    }

    /// How much a member's process has, and how much the member.
    fn load(&self, at: usize) -> (usize, usize) {
        let thread = &self.threads[at];
        (self.processes[thread.process].load(), thread.tasks)
    }

    fn give(&mut self, at: usize, task: &TaskId, role: Role) {
        let thread = &mut self.threads[at];
        let process = &mut self.processes[thread.process];
        process.threads.remove(&(thread.tasks, at));
        thread.tasks += 1;
        process.threads.insert((thread.tasks, at));
        process.tasks += 1;
        thread.gets.of_mut(role).insert(task.clone());
        self.given.entry(task.clone()).or_default().push(thread.process);
    }

    fn assign_active(&mut self, tasks: &[TaskId]) {
        let mut quota = Quota::new(tasks.len(), self.threads.len());
        let mut all: Vec<&TaskId> = tasks.iter().collect();
        all.sort_unstable_by_key(|&task| by_partition(task));
        // First who was to process a task, then who has its state.
        let (mut open, mut rest) = (Vec::new(), Vec::new());
        for task in all {
            let owner = self.had(task).iter().find(|(role, ..)| *role == Role::Active).map(|&(.., at)| at);
            match owner.filter(|&at| quota.take(self.threads[at].tasks)) {
                Some(at) => self.give(at, task, Role::Active),
                None => open.push(task),
            }
        }
        for task in open {
            let free = self.had(task).iter().filter(|&&(.., at)| quota.allows(self.threads[at].tasks));
            let best = free.min_by_key(|&&(role, offset, at)| (role, offset, self.load(at), at));
            match best.map(|&(.., at)| at) {
                Some(at) => {
                    quota.take(self.threads[at].tasks);
                    self.give(at, task, Role::Active);
                }
                None => rest.push(task),
            }
        }
        // What is new to all goes round subtopology by subtopology, so that everybody gets some of each.
        rest.sort_unstable();
        // By what a member has, then by what its process has.
        let order = |process: &Process| {
            let (own, at) = process.idlest();
            (own, process.load(), at)
        };
        let mut idlest: BTreeSet<_> = self.processes.iter().map(order).collect_btree();
        for task in rest {
            let Some((.., at)) = idlest.pop_first() else { return };
            self.give(at, task, Role::Active);
            idlest.insert(order(&self.processes[self.threads[at].process]));
        }
    }

    fn assign_standbys(&mut self, tasks: &[TaskId], spread: &Spread) {
        // A process has no use for a task's state twice.
        let each = spread.standbys.min(self.processes.len().saturating_sub(1));
        let active: usize = self.threads.iter().map(|thread| thread.tasks).sum();
        let mut quota = Quota::new(active + tasks.len() * each, self.threads.len());
        for has in self.threads.iter().flat_map(|thread| 0..thread.tasks) {
            quota.take(has);
        }
        // Members of one process have the tags of one configuration.
        let tags_of = |process: &Process| -> Vec<Option<&'a str>> {
            let tags = &self.threads[process.idlest().1].member.metadata.tags;
            spread.tags.iter().map(|tag| tags.get(tag.as_str()).map(|value| &**value)).collect()
        };
        let tags: Vec<Vec<Option<&'a str>>> = self.processes.iter().map(tags_of).collect();
        let order = |process: &Process| {
            let (own, at) = process.idlest();
            (process.load(), own, at)
        };
        // Processes with the same tags, the least loaded first.
        let mut places: BTreeMap<&[Option<&'a str>], BTreeSet<_>> = BTreeMap::new();
        for (process, tags) in self.processes.iter().zip(&tags) {
            places.entry(tags.as_slice()).or_default().insert(order(process));
        }
        // Backwards: the first members process the first tasks, and of equals they are the first to get copies.
        let mut copies: Vec<&TaskId> =
            tasks.iter().flat_map(|task| std::iter::repeat_n(task, each)).collect();
        copies.sort_unstable_by_key(|&task| Reverse(by_partition(task)));
        // Those that stay where the state is come before those that have to go elsewhere, which would take their room.
        for may_move in [false, true] {
            let mut rest = Vec::new();
            for task in copies {
                let has = self.given.get(task).map(Vec::as_slice).unwrap_or_default();
                let is_free = |at: usize| !has.contains(&self.threads[at].process);
                // Other tags first, then who had the state unless it has much, then who has least.
                let rank = |(at, role): (usize, Option<Role>)| {
                    let own = &tags[self.threads[at].process];
                    let is_new = |tag: &usize| {
                        own[*tag].is_some() && has.iter().all(|&other| tags[other][*tag] != own[*tag])
                    };
                    let stays = role.filter(|_| quota.allows(self.threads[at].tasks));
                    let new_tags = (0..own.len()).filter(is_new).count();
                    (Reverse(new_tags), stays.is_none(), stays, self.load(at), at)
                };
                let idlest = places.values().filter_map(|place| {
                    let mut members = place.iter().map(|&(.., at)| at);
                    members.find(|&at| is_free(at)).map(|at| (at, None))
                });
                let had = self.had(task).iter().map(|&(role, _, at)| (at, Some(role)));
                let free = had.filter(|&(at, _)| is_free(at)).chain(idlest);
                let Some((_, moves, .., at)) = free.map(rank).min() else { continue };
                if moves && !may_move {
                    rest.push(task);
                    continue;
                }
                let process = self.threads[at].process;
                let place = places.entry(tags[process].as_slice()).or_default();
                place.remove(&order(&self.processes[process]));
                quota.take(self.threads[at].tasks);
                self.give(at, task, Role::Standby);
                place.insert(order(&self.processes[process]));
            }
            rest.sort_unstable_by_key(|&task| Reverse(task));
            copies = rest;
        }
    }
}

#[cfg(test)]
#[path = "assign_test.rs"]
mod tests;

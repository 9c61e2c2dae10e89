//! Tasks of a topology, and what members do with them.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::types::PartitionIndex;

/// Kafka's name for a part of a topology that runs on its own.
pub type SubtopologyId = Arc<str>;

/// A subtopology over one partition of each topic that it reads.
pub type TaskId = (SubtopologyId, PartitionIndex);

/// Some tasks, in order.
pub type Tasks = BTreeSet<TaskId>;

/// What a member does with a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// It processes records.
    Active,
    /// It keeps a copy of the state, ready to take over.
    Standby,
    /// It copies the state in order to take over.
    Warmup,
}

impl Role {
    /// All of them.
    pub const ALL: [Role; 3] = [Role::Active, Role::Standby, Role::Warmup];
}

/// Tasks by what a member does with them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Assignment {
    /// Those that it processes.
    pub active: Tasks,
    /// Those whose state it keeps.
    pub standby: Tasks,
    /// Those whose state it copies.
    pub warmup: Tasks,
}

impl Assignment {
    /// The tasks of one role.
    pub fn of(&self, role: Role) -> &Tasks {
        match role {
            Role::Active => &self.active,
            Role::Standby => &self.standby,
            Role::Warmup => &self.warmup,
        }
    }

    /// The same, to change them.
    pub fn of_mut(&mut self, role: Role) -> &mut Tasks {
        match role {
            Role::Active => &mut self.active,
            Role::Standby => &mut self.standby,
            Role::Warmup => &mut self.warmup,
        }
    }

    /// What is done with a task, if anything.
    pub fn role(&self, task: &TaskId) -> Option<Role> {
        Role::ALL.into_iter().find(|&role| self.of(role).contains(task))
    }

    /// Each task with its role.
    pub fn iter(&self) -> impl Iterator<Item = (&TaskId, Role)> {
        Role::ALL.into_iter().flat_map(|role| self.of(role).iter().map(move |task| (task, role)))
    }

    /// True if there are none.
    pub fn is_empty(&self) -> bool {
        Role::ALL.into_iter().all(|role| self.of(role).is_empty())
    }

    /// True if all of `other` is in this, in the same roles. What was a copy may have become the task since: nobody has to give
    /// it up before.
    pub fn contains(&self, other: &Assignment) -> bool {
        other.iter().all(|(task, had)| self.role(task).is_some_and(|has| has == had || had != Role::Active))
    }
}

/// The tasks by subtopology.
pub fn by_subtopology(tasks: &Tasks) -> Vec<(&SubtopologyId, Vec<PartitionIndex>)> {
    let mut runs: Vec<(&SubtopologyId, Vec<PartitionIndex>)> = Vec::new();
    for (subtopology, partition) in tasks {
        match runs.last_mut() {
            Some((last, partitions)) if *last == subtopology => partitions.push(*partition),
            Some(_) | None => runs.push((subtopology, vec![*partition])),
        }
    }
    runs
}

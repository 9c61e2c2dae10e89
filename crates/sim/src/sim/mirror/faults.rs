//! Faults in both sites and between them. Each step allows a few, so every step ends on healthy clusters at the latest.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

use super::World;
use crate::sim::site::Link;
pub(super) use crate::sim::site::{links, slow_down};

const INTERVAL_MS_MAX: u64 = 5000;
const DURATION_MS_MAX: u64 = 4000;
const SWITCH_FAULTS_MAX: usize = 3;

#[derive(Default)]
pub(super) struct Faults {
    /// How many more faults may begin.
    pub(super) budget: Cell<u64>,
    /// The same for those of [`super::source_faults`].
    pub(super) source_budget: Cell<u64>,
    /// The site that is the source now.
    pub(super) source_side: Cell<usize>,
    /// The number of overlapping faults that block each link.
    blocked: RefCell<BTreeMap<(String, String), i32>>,
}

impl Faults {
    pub(super) fn set_blocked(&self, links: &[Link<'_>], is_blocked: bool) {
        let mut blocked = self.blocked.borrow_mut();
        for (from, to) in links {
            let count = blocked.entry((from.name.clone(), to.name.clone())).or_default();
            *count += if is_blocked { 1 } else { -1 };
            if *count > 0 { from.net.cut(&to.net) } else { from.net.mend(&to.net) }
        }
    }
}

impl World {
    /// Injects one fault after another. Returns only if a node does not stop or start.
    pub(super) async fn inject_faults(&self) -> Result<(), String> {
        loop {
            self.sleep_up_to(INTERVAL_MS_MAX).await;
            if let Some(left) = self.faults.budget.get().checked_sub(1) {
                self.faults.budget.set(left);
                self.inject_fault(self.below(2) as usize).await?;
            }
        }
    }

    /// Injects faults while a site is in the states of a switch, which are too short for random timing to hit.
    pub(super) async fn disturb_switches(&self, side: usize) -> Result<(), String> {
        for _ in 0..SWITCH_FAULTS_MAX {
            for _ in 0..=self.below(3) {
                self.sites[side].switching.notified().await;
                self.sleep_up_to(20).await;
            }
            self.inject_fault(side).await?;
        }
        std::future::pending().await
    }

    async fn inject_fault(&self, side: usize) -> Result<(), String> {
        let (near, far) = (&self.sites[side].hosts, &self.sites[1 - side].hosts);
        let host = &near[self.below(3) as usize];
        let (alone, mut between) = (std::slice::from_ref(host), links(near, far));
        let note = |what: &str| self.model.note(format!("fault: {} {what}", host.name));
        match self.below(14) {
            0 => {
                note("is cut off from its cluster");
                self.partition(&links(alone, near)).await;
            }
            1 => {
                note("is cut off from the other site");
                self.partition(&links(alone, far)).await;
            }
            2 => {
                note("and its site are cut off from the other site");
                self.partition(&between).await;
            }
            3 => {
                note("and its site cannot send to the other site");
                between.retain(|(from, _)| near.iter().any(|it| it.name == from.name));
                self.partition(&between).await;
            }
            4 => {
                note("and its site have slow links to the other site");
                slow_down(&between, Some(self.below(400)));
                self.sleep_up_to(DURATION_MS_MAX).await;
                slow_down(&between, None);
            }
            5 => {
                note("and its site lose their connections to the other site");
                between.iter().for_each(|(from, to)| from.net.reset_between(&to.net));
            }
            6 | 7 => {
                note("hands over its partitions");
                if !host.hand_over(&*self.env.net).await {
                    return Ok(());
                }
            }
            _ => {
                if let Some(mut machine) =
                    host.interrupt(DURATION_MS_MAX, &|it| self.below(it), &note).await?
                {
                    self.start(&self.sites[side], host, &mut machine).await?;
                }
            }
        }
        note("has recovered");
        Ok(())
    }

    async fn partition(&self, links: &[Link<'_>]) {
        self.faults.set_blocked(links, true);
        self.sleep_up_to(DURATION_MS_MAX).await;
        self.faults.set_blocked(links, false);
    }
}

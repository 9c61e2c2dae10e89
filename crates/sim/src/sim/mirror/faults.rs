//! Faults in both sites and between them. Each step allows a few, so every step ends on healthy clusters at the latest.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::timeout;

use super::World;
use super::site::{Host, Site};
use crate::sim::client::Client;
use crate::sim::leaders;
use crate::sim::node::PORT;

const INTERVAL_MS_MAX: u64 = 5000;
const DURATION_MS_MAX: u64 = 4000;
const SWITCH_FAULTS_MAX: usize = 3;
const MOVE_TIMEOUT: Duration = Duration::from_secs(3);

/// The sender and the receiver.
type Link<'a> = (&'a Host, &'a Host);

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

/// Both directions between two sets of hosts.
pub(super) fn links<'a>(some: &'a [Host], others: &'a [Host]) -> Vec<Link<'a>> {
    let pairs = some.iter().flat_map(|one| others.iter().flat_map(move |other| [(one, other), (other, one)]));
    pairs.filter(|(from, to)| from.name != to.name).collect()
}

pub(super) fn slow_down(links: &[Link<'_>], delay_ms_max: Option<u64>) {
    links.iter().for_each(|(from, to)| from.net.slow_down(&to.net, delay_ms_max));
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
                let Some(image) = host.image() else { return Ok(()) };
                let moved = async {
                    let mut client = Client::connect_to(&*self.env.net, &host.name, PORT).await?;
                    leaders::ask(&mut client, &leaders::replaced(&image, host.id)).await
                };
                // Another fault may prevent the move.
                let _ = timeout(MOVE_TIMEOUT, moved).await;
            }
            _ => self.interrupt_node(&self.sites[side], host, &note).await?,
        }
        note("has recovered");
        Ok(())
    }

    async fn partition(&self, links: &[Link<'_>]) {
        self.faults.set_blocked(links, true);
        self.sleep_up_to(DURATION_MS_MAX).await;
        self.faults.set_blocked(links, false);
    }

    async fn interrupt_node(&self, site: &Site, host: &Host, note: &dyn Fn(&str)) -> Result<(), String> {
        let Some(mut machine) = host.machine.try_lock().ok().filter(|it| it.is_running()) else {
            return Ok(());
        };
        match self.below(7) {
            0 => {
                note("is paused");
                machine.pause();
            }
            1 => {
                note("has a slow disk");
                machine.slow_disk(Some(200));
            }
            2 => {
                note("shuts down");
                Box::pin(machine.stop())
                    .await
                    .map_err(|why| format!("{} does not stop: {why}", host.name))?;
            }
            3 | 4 => {
                note("is killed");
                machine.kill().await;
            }
            _ => {
                note("loses power");
                machine.lose_power().await;
            }
        }
        self.sleep_up_to(DURATION_MS_MAX).await;
        machine.heal();
        if machine.is_running() { Ok(()) } else { self.start(site, host, &mut machine).await }
    }
}

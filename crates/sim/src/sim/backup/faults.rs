//! Faults of nodes, links and the store. Each loop returns, with its faults healed, when the world is calm.

use std::time::Duration;

use futures_util::future::try_join_all;

use super::World;
use crate::sim::fault_plan::pick;
use crate::sim::node::Machine;
use crate::sim::site::{Host, Site, links, slow_down};
use crate::sim::store::{Effect, Method, StoreFault};

const DURATION_MS_MAX: u64 = 3000;

impl World {
    pub(super) async fn start_site(&self, site: &Site) -> Result<(), String> {
        let starts =
            site.hosts.iter().map(|host| async { self.start(host, &mut *host.machine.lock().await).await });
        try_join_all(starts).await.map(drop)
    }

    async fn start(&self, host: &Host, machine: &mut Machine) -> Result<(), String> {
        Box::pin(machine.start()).await.map_err(|why| format!("{} does not start: {why}", host.name))?;
        self.model.started();
        Ok(())
    }

    pub(super) async fn disturb_site(
        &self,
        site: &Site,
        interval_ms_max: u64,
        count: usize,
    ) -> Result<(), String> {
        for _ in 0..count {
            if !self.goes_on_after(interval_ms_max).await {
                break;
            }
            let host = &site.hosts[self.below(site.hosts.len() as u64) as usize];
            let note = |what: &str| self.model.note(format!("fault: {} {what}", host.name));
            match self.below(7) {
                0 => {
                    note("is cut off from its cluster");
                    let cut = links(std::slice::from_ref(host), &site.hosts);
                    cut.iter().for_each(|(from, to)| from.net.cut(&to.net));
                    self.sleep_up_to(DURATION_MS_MAX).await;
                    cut.iter().for_each(|(from, to)| from.net.mend(&to.net));
                }
                1..=3 => {
                    note("hands over its partitions");
                    host.hand_over(&*self.env.net).await;
                }
                _ => {
                    if let Some(mut machine) =
                        host.interrupt(DURATION_MS_MAX, &|it| self.below(it), &note).await?
                    {
                        self.start(host, &mut machine).await?;
                    }
                }
            }
            note("has recovered");
        }
        Ok(())
    }

    /// Delays replication and transaction markers on their way to one broker of the source, so that partitions disagree for longer.
    pub(super) async fn disturb_links(&self) -> Result<(), String> {
        while self.plan.has_source_faults && self.goes_on_after(5000).await {
            let (hosts, index) = (&self.source.hosts, self.below(3) as usize);
            let slow = links(&hosts[index..=index], hosts);
            self.model.note(format!("fault: {} has slow links to its cluster", hosts[index].name));
            slow_down(&slow, Some(20 + self.below(200)));
            self.sleep_up_to(DURATION_MS_MAX).await;
            slow_down(&slow, None);
        }
        Ok(())
    }

    pub(super) async fn disturb_store(&self, interval_ms_max: u64) -> Result<(), String> {
        while self.plan.has_store_faults && self.goes_on_after(interval_ms_max).await {
            let fault = self.draw_store_fault();
            self.model.note(format!("fault: the store has {fault:?}"));
            self.net.store().set_faults(vec![fault]);
            self.goes_on_after(1500).await;
            self.model.note("fault: the store has recovered");
            self.net.store().set_faults(Vec::new());
        }
        Ok(())
    }

    fn draw_store_fault(&self) -> StoreFault {
        use Method::{Delete, Get, List, Put, Size};
        let rng = &mut *self.rng.borrow_mut();
        let delay = Effect::Delay(Duration::from_millis(rng.below(1500)));
        StoreFault {
            method: rng.chance(2).then(|| pick(&[Get, Size, Put, Put, Delete, List], rng)),
            key_contains: pick(&["", "", "", "points/", "index/", "data/"], rng),
            one_in: pick(&[1, 2, 5], rng),
            effect: pick(&[Effect::Fail, Effect::LoseResponse, Effect::Hang, delay], rng),
        }
    }
}

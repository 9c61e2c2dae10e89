//! One machine of a simulated cluster: starts and stops its node, and applies its script of faults.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::metadata::supported;
use crate::sim::client::Client;
use crate::sim::cluster_options::{Down, Fault, Step};
use crate::sim::disk::{self, Call};
use crate::sim::fault_plan::restarts_after_failed_sync;
use crate::sim::leaders::{self, Wanted};
use crate::sim::logs;
use crate::sim::model::Event;
use crate::sim::node::{LOG_DIRS, PORT, host_name, is_for_want_of_room, power_is_lost};
use crate::sim::old_release::{asked_anew, asked_by_log};
use crate::sim::runner::{FAULT_PATIENCE, by_itself};
use crate::sim::workload::{Context, ends};
use crate::types::{NodeId, Rng};

use super::{LOOK, Member, SETTLED, TAKE_OVER};

/// How long the start of a node may take once all is healed, in virtual time.
const START: Duration = Duration::from_secs(120);
/// How long to wait after a start that failed.
const START_AGAIN: Duration = Duration::from_millis(300);

impl Member {
    pub(super) fn note(&self, what: impl std::fmt::Display) {
        self.model.note(format!("node {}: {what}", self.id));
    }

    /// Starts the node unless it runs, for good.
    pub(super) async fn start(&mut self) -> Result<(), String> {
        // A log that could not be written is out of use until the node starts again, which the node notices late. With other log
        // directories it goes on without.
        let goes_on = self.log_dirs > 1;
        if self.may_fail && (goes_on || timeout(FAULT_PATIENCE, self.machine.failed()).await.is_ok()) {
            self.kill().await;
        }
        if !self.machine.is_running() {
            let started = self.machine.start_within(START).await;
            started.map_err(|why| format!("node {} does not start: {why}", self.id))?;
            self.serves();
        }
        self.may_fail = false;
        self.monitor.set_serving(self.id, true);
        Ok(())
    }

    pub(super) fn serves(&mut self) {
        self.may_fail = false;
        self.note("serves");
        self.model.started();
        let (Some(node), model) = (self.machine.node(), self.model.clone()) else { return };
        self.monitor.set_serving(self.id, true);
        if self.is_monitored {
            let (monitor, id) = (self.monitor.clone(), self.id);
            node.subscribe(Box::new(move |_, image| monitor.see_image(id, image)));
        }
        let (images, is_mixed) = (self.images.clone(), self.is_mixed);
        let mut epochs = BTreeMap::new();
        node.subscribe(Box::new(move |delta, image| {
            if is_mixed {
                let asked = asked_anew(delta.before.features(), image);
                asked.into_iter().for_each(|event| model.see(event));
            }
            for slot in images.led_by_eligible(image) {
                model.see(Event::LedByEligible { slot });
            }
            let mut anew = false;
            for topic in image.topics().iter() {
                for (index, partition) in topic.iter() {
                    let before = epochs.insert((topic.id, index), partition.leader_epoch);
                    anew |= before.is_some_and(|before| before != partition.leader_epoch);
                }
            }
            if anew {
                model.led_anew();
            }
        }));
    }

    /// Lives through a script.
    pub(super) async fn live(&mut self, script: &[Step], began: Instant, cx: &Context) -> Result<(), String> {
        for step in script {
            self.go_on_until(began + Duration::from_millis(step.at)).await?;
            let _impaired = self.monitor.impair(&[self.id]);
            self.suffer(step.fault, cx).await?;
            if self.may_fail {
                // Its log directory may be offline until it restarts.
                self.monitor.set_serving(self.id, false);
            }
        }
        Ok(())
    }

    /// Lets the node run, or start, until `moment`.
    pub(super) async fn go_on_until(&mut self, moment: Instant) -> Result<(), String> {
        while Instant::now() < moment {
            if !self.machine.is_running() {
                match self.machine.start_within(moment - Instant::now()).await {
                    Ok(()) => self.serves(),
                    Err(why) if is_for_want_of_room(&why) => {
                        return Err(format!("node {} does not start: {why}", self.id));
                    }
                    Err(why) => {
                        // The others may be away as well; whether it can start at all is seen when all is healed.
                        self.note(format!("has not started: {why}"));
                        sleep_until(moment.min(Instant::now() + START_AGAIN)).await;
                    }
                }
                continue;
            }
            let failed = tokio::select! {
                biased;
                failed = self.watch() => failed,
                () = sleep_until(moment) => Ok(()),
            };
            match failed {
                Err(why) if self.may_fail => {
                    self.note(why);
                    self.kill().await;
                }
                failed => failed?,
            }
        }
        Ok(())
    }

    /// Looks at a running node. Ends only when something is wrong.
    pub(super) async fn watch(&self) -> Result<(), String> {
        loop {
            let Some(node) = self.machine.node() else { return std::future::pending().await };
            if let Err(why) = self.images.see(self.id, node.image()) {
                // A node whose disk was full may end, and may not contradict the others.
                self.model.violated(why.clone());
                return Err(why);
            }
            tokio::select! {
                biased;
                why = self.machine.failed() => return Err(format!("node {}: {}", self.id, by_itself(&why))),
                () = sleep(LOOK) => {}
            }
        }
    }

    /// Waits until another replica is in sync in the first partition, while this node leads it.
    pub(super) async fn sees_a_join(&self) -> Result<(), String> {
        let mut before: Option<Box<[NodeId]>> = None;
        loop {
            if let Some(node) = self.machine.node() {
                self.images.see(self.id, node.image())?;
            }
            let led = self.images.partition((0, 0)).filter(|partition| partition.leader == self.id);
            let now = led.map(|partition| partition.isr.clone());
            let joins = |before: &[NodeId], now: &[NodeId]| now.iter().any(|node| !before.contains(node));
            if let (Some(before), Some(now)) = (&before, &now)
                && joins(before, now)
            {
                self.note(format!("sees {now:?} in sync"));
                return Ok(());
            }
            before = now;
            sleep(LOOK).await;
        }
    }

    /// Has this node lead the first partition, if it is in sync there.
    pub(super) async fn leads_first(&self) -> io::Result<()> {
        let first = self.machine.node().and_then(|node| leaders::given(&node.image(), (0, 0), self.id));
        self.has_led(first.as_slice()).await
    }

    /// Has others lead what this node leads.
    pub(super) async fn is_replaced(&self) -> io::Result<()> {
        let Some(node) = self.machine.node() else { return Ok(()) };
        let wanted = leaders::replaced(&node.image(), self.id);
        self.note(format!("others shall lead {} partitions", wanted.len()));
        self.has_led(&wanted).await
    }

    pub(super) async fn has_led(&self, wanted: &[Wanted]) -> io::Result<()> {
        // The first node is as good as any: a broker, and never this one.
        let mut client = Client::connect_to(&self.machine.net, &host_name(1), PORT).await?;
        leaders::ask(&mut client, wanted).await
    }

    /// Is asked again and again how far the partitions go that it leads, by somebody on its own machine.
    pub(super) async fn is_asked(&self, cx: &Context) {
        let beside = Context { net: self.machine.net.clone(), ..cx.clone() };
        let place = (host_name(self.id), PORT);
        loop {
            // Once its lease is over it leads nothing by its own word.
            let _ = ends::ask(&beside, &place).await;
            sleep(SETTLED).await;
        }
    }

    pub(super) async fn kill(&mut self) {
        self.monitor.set_serving(self.id, false);
        self.machine.kill().await;
        self.note("is killed");
        self.model.see(Event::Killed);
    }

    pub(super) async fn lose_power(&mut self) {
        self.monitor.set_serving(self.id, false);
        self.machine.lose_power().await;
        self.note("is without power");
        self.model.see(Event::PowerLost);
    }

    pub(super) async fn stop(&mut self) -> Result<(), String> {
        self.monitor.set_serving(self.id, false);
        self.machine.stop().await.map_err(|why| format!("node {} does not stop in order: {why}", self.id))?;
        self.note("has stopped in order");
        Ok(())
    }

    /// Stops in order, if the disk lets it.
    pub(super) async fn try_to_stop(&mut self) -> Result<(), String> {
        self.monitor.set_serving(self.id, false);
        match self.machine.stop().await {
            Ok(()) => self.note("has stopped in order"),
            // Nothing ends in order on a disk that was full or has failed.
            Err(why) if self.may_fail => {
                self.note(format!("has not stopped in order: {why}"));
                self.model.see(Event::Killed);
            }
            Err(why) => return Err(format!("node {} does not stop in order: {why}", self.id)),
        }
        Ok(())
    }

    /// From its next start on the node, which does not run, is of the newest release. What it was given so far the older one has to know.
    pub(super) fn upgrade(&mut self) -> Result<(), String> {
        let asked = asked_by_log(&self.machine.disk, self.id, self.machine.features());
        let asked = asked.map_err(|e| format!("node {}: its metadata cannot be read: {e}", self.id))?;
        asked.into_iter().for_each(|event| self.model.see(event));
        self.machine.set_features(supported::features());
        Ok(())
    }

    /// The disk of a log directory fails, and the node goes on for `ms` milliseconds, and perhaps for some more after it was started
    /// again.
    pub(super) async fn goes_on_without(
        &mut self,
        log_dir: &str,
        ms: u64,
        again_ms: Option<u64>,
    ) -> Result<(), String> {
        for call in [Call::Name, Call::Read, Call::Write, Call::Sync, Call::SyncDir] {
            let path_contains = log_dir.to_owned();
            self.machine.disk.inject(disk::Fault { path_contains, call, after: 0, times: u64::MAX });
        }
        self.go_on_until(Instant::now() + Duration::from_millis(ms)).await?;
        if let Some(ms) = again_ms {
            self.may_fail = true;
            self.try_to_stop().await?;
            self.go_on_until(Instant::now() + Duration::from_millis(ms)).await?;
        }
        Ok(())
    }

    pub(super) async fn suffer(&mut self, fault: Fault, cx: &Context) -> Result<(), String> {
        self.note(format!("{fault:?}"));
        let down = match fault {
            Fault::Kill(down) => {
                self.kill().await;
                down
            }
            Fault::PowerLoss(down) => {
                self.lose_power().await;
                down
            }
            Fault::PowerLossAtCall { calls, down_ms } => {
                let disk = &self.machine.disk;
                disk.lose_power_at(disk.calls() + calls);
                // A node with little to do may not come that far.
                let _ = timeout(FAULT_PATIENCE, power_is_lost(disk)).await;
                self.lose_power().await;
                down_ms
            }
            Fault::FailedSync { after, down_ms } => {
                let fault = disk::Fault { path_contains: String::new(), call: Call::Sync, after, times: 1 };
                self.machine.disk.inject(fault);
                let _ = timeout(FAULT_PATIENCE, self.machine.failed()).await;
                if restarts_after_failed_sync(cx.options.seed) {
                    self.kill().await;
                } else {
                    self.lose_power().await;
                }
                self.machine.disk.heal();
                down_ms
            }
            Fault::Stop(down) => {
                self.try_to_stop().await?;
                down
            }
            Fault::Upgrade(down) => {
                self.try_to_stop().await?;
                self.upgrade()?;
                down
            }
            Fault::Pause(ms) => {
                self.machine.pause();
                sleep(Duration::from_millis(ms)).await;
                self.machine.resume();
                self.note("goes on");
                return Ok(());
            }
            Fault::SlowDisk { ms, delay_ms_max } => {
                self.machine.slow_disk(Some(delay_ms_max));
                sleep(Duration::from_millis(ms)).await;
                self.machine.slow_disk(None);
                return Ok(());
            }
            Fault::InTransaction { step, after_ms, power, down_ms } => {
                let host = host_name(self.id);
                let _ = timeout(FAULT_PATIENCE, self.model.reaches(step, &host)).await;
                sleep(Duration::from_millis(after_ms)).await;
                if power {
                    self.lose_power().await
                } else {
                    self.kill().await
                }
                down_ms
            }
            Fault::KillAtJoin { ms, down_ms } => {
                match timeout(Duration::from_millis(ms), self.sees_a_join()).await {
                    Ok(outcome) => outcome?,
                    Err(_) => return Ok(()),
                }
                self.kill().await;
                down_ms
            }
            Fault::PowerLossWhileSlow { ms, delay_ms_max, down_ms } => {
                self.machine.slow_disk(Some(delay_ms_max));
                sleep(Duration::from_millis(ms)).await;
                self.lose_power().await;
                down_ms
            }
            Fault::FullDisk { after, ms } => {
                self.may_fail = true;
                self.machine.fill_disk(after);
                sleep(Duration::from_millis(ms)).await;
                self.machine.disk.set_capacity(None);
                self.note("has room again");
                return Ok(());
            }
            Fault::DownWhileFull { full, how, down_ms } => {
                self.may_fail = true;
                self.machine.fill_disk(full.after);
                sleep(Duration::from_millis(full.before_ms)).await;
                match how {
                    Down::Killed => self.kill().await,
                    Down::Stopped => self.try_to_stop().await?,
                    Down::WithoutPower => self.lose_power().await,
                }
                sleep(Duration::from_millis(down_ms)).await;
                self.go_on_until(Instant::now() + Duration::from_millis(full.again_ms)).await?;
                self.machine.disk.set_capacity(None);
                self.note("has room again");
                if !self.machine.is_formatted(&LOG_DIRS[..self.log_dirs]) {
                    // An empty disk that was full at the start is out of use until the next one.
                    self.kill().await;
                }
                return Ok(());
            }
            Fault::FailedDir { dir, ms, again_ms, is_lost, down_ms } => {
                let log_dir = LOG_DIRS[dir];
                self.goes_on_without(log_dir, ms, again_ms).await?;
                if cx.options.fsync && !restarts_after_failed_sync(cx.options.seed) {
                    self.lose_power().await;
                } else {
                    self.kill().await;
                }
                self.machine.disk.heal();
                let id = self.machine.directory_id(log_dir).map_err(|e| e.to_string())?;
                if is_lost && id.is_some_and(|id| self.images.is_spared(self.id, id)) {
                    self.machine.replace_disk(log_dir).map_err(|e| e.to_string())?;
                    self.note("gets an empty disk");
                }
                down_ms
            }
            Fault::OldMetadata(ms) => {
                // So that it leads something that clients write to.
                let _ = timeout(TAKE_OVER, self.leads_first()).await;
                sleep(SETTLED).await;
                self.machine.hold_metadata();
                // A leader with something that nobody fetches asks the controller for other in-sync replicas, and so hears that it was
                // replaced. So nobody writes to it from here on, and what was written arrives.
                let (own, clients) = (&self.machine.net, &cx.net);
                own.reset_between(clients);
                own.cut(clients);
                clients.cut(own);
                sleep(SETTLED).await;
                match timeout(TAKE_OVER, self.is_replaced()).await {
                    Ok(Ok(())) => {}
                    // Others have their faults as well.
                    Ok(Err(_)) | Err(_) => self.note("perhaps nobody has taken over"),
                }
                let _ = timeout(Duration::from_millis(ms), self.is_asked(cx)).await;
                own.mend(clients);
                clients.mend(own);
                self.note("is heard by clients again");
                sleep(Duration::from_millis(ms / 4)).await;
                self.machine.resume();
                self.note("learns again");
                return Ok(());
            }
            Fault::Rot(number) => {
                let mut rng = Rng::new(number);
                for slot in cx.slots() {
                    if let Some(offset) = logs::rot(&self.machine.disk, slot, &mut rng) {
                        self.note(format!("{slot:?} has rotted at {offset}"));
                    }
                }
                return Ok(());
            }
            Fault::ClockJump(ms) => {
                self.machine.clock.jump(ms);
                return Ok(());
            }
        };
        sleep(Duration::from_millis(down)).await;
        Ok(())
    }
}

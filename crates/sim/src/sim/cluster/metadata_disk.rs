//! One controller restarts with an older, corrupted or empty metadata log. It must catch up and vote again, and the quorum must neither
//! split nor lose what it has committed.

use std::io;
use std::path::Path;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::episodes::{Stage, metadata_dir};
use super::files::{self, Files};
use super::{Member, Work, all};
use crate::env::Disk as _;
use crate::sim::disk::SimDisk;
use crate::sim::fault_plan::{CatchUp, Disruption, pick};
use crate::sim::node::LOG_DIRS;
use crate::types::{NodeId, Offset, Rng};

/// How long the fault waits for the first metadata to reach the controller that catches up.
const FIRST_METADATA: Duration = Duration::from_secs(8);
/// How long the links to that controller stay slow.
const SLOW_LINKS: Duration = Duration::from_secs(5);
/// How long a stopped broker may take to leave all ISRs.
const LEAVES_ISRS: Duration = Duration::from_secs(5);

impl Stage<'_> {
    pub(super) async fn restored_metadata(
        &mut self,
        corrupts_last_batch: bool,
        catch_up: CatchUp,
    ) -> Result<(), String> {
        let victim = self.pick_controller(&[]);
        let (disk, dir) = (self.member(victim).machine.disk.clone(), self.metadata_log_dir());
        let backup = files::read_all(&disk, &dir).map_err(|e| e.to_string())?;
        for _ in 0..1 + self.rng.below(3) {
            self.create_marker_topic(victim).await;
        }
        let (ms, how) = (self.rng.below(2000), pick(&[Disruption::Kill, Disruption::Stop], &mut self.rng));
        self.wait(ms).await?;
        // The directory id stays the same, so the other voters cannot know that this one has forgotten what it acknowledged. No Raft
        // survives that unless all of them have those entries.
        self.disrupt(&[victim], how, 500 + 2 * self.plan.round_trip_ms).await?;
        self.active_controller().await?;
        self.until_applied(|id| self.cluster.options.is_controller(id)).await?;

        let corrupted =
            if corrupts_last_batch { corrupt_last_batch(&disk, &dir, &mut self.rng) } else { None };
        match corrupted {
            Some(offset) => {
                self.member(victim).note(format!("its last metadata batch, at {offset}, is corrupted"))
            }
            None => {
                files::replace_all(&disk, &dir, &backup).map_err(|e| e.to_string())?;
                self.member(victim).note("an older copy of its metadata log is restored");
            }
        }
        self.restart_slowly(victim, catch_up).await
    }

    pub(super) async fn emptied_metadata(
        &mut self,
        with_stale_voter: bool,
        catch_up: CatchUp,
    ) -> Result<(), String> {
        if with_stale_voter {
            return self.emptied_beside_stale_voter().await;
        }
        // A stale snapshot names the first controller as the only voter, so that one is the most interesting victim.
        let victim =
            if self.rng.chance(3) { self.pick_controller(&[]) } else { self.cluster.controllers()[0] };
        self.begin_disruption(&[victim], Disruption::Kill).await?;
        self.active_controller().await?;
        if !self.plan.separate_metadata_dir
            && self.until(LEAVES_ISRS, || self.is_dispensable(victim)).await.is_err()
        {
            self.member(victim).note("keeps its disk, which has the last in-sync replica of a partition");
            return self.cluster.violation();
        }
        self.empty_disk(victim).map_err(|e| e.to_string())?;
        self.restart_slowly(victim, catch_up).await
    }

    /// Leaves only voters reachable that lack the latest commit: the emptied one, and a minority that was cut off when it was made.
    async fn emptied_beside_stale_voter(&mut self) -> Result<(), String> {
        let controllers = self.cluster.controllers();
        let leader = self.active_controller().await?.leader;
        let victim = self.pick_controller(&[leader]);
        let followers = controllers.iter().copied().filter(|id| ![leader, victim].contains(id));
        let stale: Vec<NodeId> = followers.take(controllers.len() / 2).collect();
        let current: Vec<NodeId> =
            controllers.iter().copied().filter(|id| *id != victim && !stale.contains(id)).collect();

        let _impaired = self.cluster.monitor.impair(&controllers);
        self.begin_disruption(&stale, Disruption::CutOff).await?;
        self.create_marker_topic(stale[0]).await;
        self.begin_disruption(&[victim], Disruption::Kill).await?;
        self.empty_disk(victim).map_err(|e| e.to_string())?;
        self.end_disruption(&stale, Disruption::CutOff);
        self.begin_disruption(&current, Disruption::CutOff).await?;

        let (world, duration) = (self.cluster.world(), Duration::from_millis(3000 + self.rng.below(5000)));
        let reconnect = async {
            sleep(duration).await;
            current.iter().for_each(|id| world.set_isolated(*id, false));
            Ok(())
        };
        all(vec![Box::pin(self.member_mut(victim).start()), Box::pin(reconnect)]).await
    }

    /// Succeeds if every partition on a broker has a leader and an ISR without it.
    fn is_dispensable(&self, broker: NodeId) -> Result<(), String> {
        let image = self.cluster.monitor.newest();
        let mut partitions = image.topics().iter().flat_map(|topic| topic.iter());
        match partitions.any(|(_, of)| of.is_on(broker) && (of.leader < 0 || of.isr.contains(&broker))) {
            true => Err(format!("a partition needs broker {broker}")),
            false => Ok(()),
        }
    }

    fn empty_disk(&self, victim: NodeId) -> io::Result<()> {
        let member = self.member(victim);
        let metadata = [metadata_dir(self.plan)];
        let dirs = if self.plan.separate_metadata_dir { &metadata } else { &LOG_DIRS[..member.log_dirs] };
        member.note(format!("{dirs:?} are emptied"));
        let mut existing = dirs.iter().filter(|dir| member.machine.disk.exists(Path::new(dir)));
        existing.try_for_each(|dir| member.machine.replace_disk(dir))
    }

    /// Starts a controller, and delays its catching up.
    async fn restart_slowly(&mut self, victim: NodeId, catch_up: CatchUp) -> Result<(), String> {
        let (monitor, dir) = (self.cluster.monitor.clone(), self.metadata_log_dir());
        let (starting, others): (Vec<&mut Member>, Vec<&mut Member>) =
            self.cluster.members.iter_mut().partition(|member| member.id == victim);
        let Some(starting) = starting.into_iter().next() else { return Ok(()) };
        let (disk, net) = (starting.machine.disk.clone(), starting.machine.net.clone());
        let delay = async {
            match catch_up {
                CatchUp::Undisturbed => {}
                CatchUp::SlowLinks(delay_ms_max) => {
                    let _impaired = monitor.impair(&[victim]);
                    others.iter().for_each(|other| other.machine.net.slow_down(&net, Some(delay_ms_max)));
                    sleep(SLOW_LINKS).await;
                    others.iter().for_each(|other| other.machine.net.slow_down(&net, None));
                }
                CatchUp::LeaderPaused(ms) => {
                    let _ = timeout(FIRST_METADATA, metadata_arrive(&disk, &dir)).await;
                    let leader = monitor.active_controller().map(|report| report.leader);
                    if let Some(leader) = others.iter().find(|other| Some(other.id) == leader) {
                        let _impaired = monitor.impair(&[leader.id]);
                        leader.note(format!("is paused for {ms} ms while node {victim} catches up"));
                        leader.machine.pause();
                        sleep(Duration::from_millis(ms)).await;
                        leader.machine.resume();
                    }
                }
            }
            Ok(())
        };
        all(vec![Box::pin(delay) as Work<'_>, Box::pin(starting.start())]).await
    }
}

/// Waits until a metadata log has a newer snapshot or another last batch than it has now.
async fn metadata_arrive(disk: &SimDisk, dir: &Path) {
    let position = || {
        let files = files::read_all(disk, dir).unwrap_or_default();
        // The entries that a node with an empty directory writes by itself are in epoch 0.
        let last = files::batches_of(&files).pop().filter(|batch| batch.epoch > 0);
        (snapshot_end(&files), last.map(|batch| batch.offset))
    };
    let before = position();
    while position() <= before {
        sleep(Duration::from_millis(4)).await;
    }
}

/// Returns the end offset of the newest snapshot, or 0.
fn snapshot_end(files: &Files) -> Offset {
    let snapshots = files.keys().filter_map(|name| name.strip_suffix(".checkpoint")?.split_once('-'));
    snapshots.filter_map(|(end, _)| end.parse().ok()).max().unwrap_or(0)
}

/// Flips a bit in the last batch of a metadata log, and returns its offset. Does nothing if a snapshot covers that batch: a node
/// rejects such a log, since it cannot be a torn write.
fn corrupt_last_batch(disk: &SimDisk, dir: &Path, rng: &mut Rng) -> Option<Offset> {
    let files = files::read_all(disk, dir).ok()?;
    let last = files::batches_of(&files).pop().filter(|batch| batch.offset >= snapshot_end(&files))?;
    last.corrupt(disk, dir, rng).then_some(last.offset)
}

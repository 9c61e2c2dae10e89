//! Carries out what [`RackWatch`](crate::controller::rack_watch::RackWatch) decides.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::Instant;

use super::{Active, Controller, Queued, Waiting};
use crate::controller::BoundCommand;
use crate::controller::command::Command;
use crate::controller::decide::Facts;
use crate::controller::rack_watch::{Handover, RackStep, SILENCE_MS, Silence};
use crate::metadata::racks::RackName;
use crate::types::{BrokerEpoch, CollectBTree, NodeId};

const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Keeps the controllers from passing the leadership around for ever if a rack is really dead.
const HANDOVER_PAUSE: Duration = Duration::from_secs(30);

impl Controller {
    /// Takes the next step for the racks, if a check is due. False as [`Controller::serve`].
    pub(super) async fn check_racks(&mut self, active: &mut Active) -> bool {
        if active.next_rack_check > Instant::now()
            || !active.racks.is_busy(&active.image)
            || active.live.rests()
        {
            return true;
        }
        active.next_rack_check = Instant::now() + CHECK_INTERVAL;
        active.live.voters = self.quorum.voter_ids();
        self.hand_over_before_long_sessions_end(active);
        let (image, live) = (&active.image, &active.live);
        let (monotonic_ms, next_offset) = (self.monotonic_ms(), image.offset() + 1);
        let facts = Facts { image, live, monotonic_ms, next_offset, rules: &self.config.rules };
        let commands = match active.racks.step(&facts) {
            None => return true,
            Some(RackStep::Write(records)) => {
                vec![Queued::Bound(BoundCommand::new(|_, _| Ok((records, ()))).0)]
            }
            Some(RackStep::Fence(brokers)) => {
                let fence = |(broker, epoch)| Queued::Cluster(Command::FenceBroker { broker, epoch });
                brokers.into_iter().map(fence).collect()
            }
        };
        self.serve(active, commands.into_iter().map(|it| Waiting::new(it, oneshot::channel().0)).collect())
            .await
    }

    /// Takes the brokers of a rack that has gone silent as a whole out of `expired`, until it is clear that no controller reaches it.
    ///
    /// This controller may be in the other site, with only the link between the two cut. Fencing the rack would decide for this site,
    /// although it may be the wrong one, so the leadership goes to the controller that is most likely to be the witness.
    pub(super) fn await_silent_racks(
        &mut self,
        active: &mut Active,
        expired: &mut Vec<(NodeId, BrokerEpoch)>,
    ) {
        // With fewer voters there is no witness.
        if expired.is_empty() || !active.image.spans_racks() || self.quorum.voter_ids().len() < 3 {
            return;
        }
        let rack_of = |id: NodeId| active.image.brokers().get(id).and_then(|it| it.rack.clone());
        let racks: BTreeSet<RackName> = expired.iter().filter_map(|(id, _)| rack_of(*id)).collect_btree();
        for rack in racks {
            let facts = super::facts(active, &self.config.rules, self.monotonic_ms());
            let Some(silence) = active.racks.silence_of(&facts, &rack) else { continue };
            for broker in active.image.brokers().unfenced().filter(|it| it.rack.as_ref() == Some(&rack)) {
                active.live.expect(broker.id, broker.epoch, silence.wait_until, false);
                expired.retain(|(id, _)| *id != broker.id);
            }
            self.hand_over(&rack, &silence);
        }
    }

    /// Sessions are longer after late heartbeats or an election, and may outlast the wait for a silent rack.
    fn hand_over_before_long_sessions_end(&mut self, active: &Active) {
        if active.live.voters.len() < 3 {
            return;
        }
        let facts = super::facts(active, &self.config.rules, self.monotonic_ms());
        let silent = active.racks.long_silences(&facts);
        for (rack, silence) in silent {
            self.hand_over(&rack, &silence);
        }
    }

    fn hand_over(&mut self, rack: &str, silence: &Silence) {
        let pause = match silence.handover {
            Handover::Yes => Duration::from_millis(SILENCE_MS.unsigned_abs()),
            Handover::UnlessRepeated => HANDOVER_PAUSE,
            Handover::No => return,
        };
        if self.handed_over_at.is_some_and(|at| at.elapsed() < pause) {
            return;
        }
        self.handed_over_at = Some(Instant::now());
        tracing::warn!(
            "No broker of rack {rack} sends heartbeats. Asking another controller to take over, which may reach it"
        );
        let quorum = self.quorum.clone();
        self.env.tasks.spawn("handover to the witness", async move { quorum.hand_over_to_farthest().await });
    }
}

//! Finds out which other racks this broker can reach, so that the controller can tell a cut link from a dead rack.
//!
//! It runs only where `min.insync.racks` is in use, and also while this broker is fenced: its reports end the outage of its rack.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use tokio::time::{Instant, sleep_until};

use super::probes::Prober;
use crate::env::net::BoxFuture;
use crate::metadata::MetadataImage;
use crate::metadata::racks::{RackName, RackPhase};
use crate::schema::messages::report_racks::ReportRacksRequest;
use crate::types::NodeId;

/// Silence is counted in checks, so a pause of this process is not blamed on the link.
const CHECK_EVERY: Duration = Duration::from_millis(500);
/// A rack counts as reached for fewer checks than this after a response.
const REACHED_CHECKS: u32 = 3;
const UNREACHABLE_CHECKS: u32 = 6;
/// The brokers of each other rack that are pinged. One response is enough.
const SAMPLE_SIZE: usize = 3;

/// Sends a report to the active controller. One that is lost is not repeated, because the next one follows.
type ReportRacks = Box<dyn Fn(ReportRacksRequest) -> BoxFuture<'static, ()> + Send + Sync>;

#[derive(Default)]
struct Contact {
    silent_checks: u32,
    has_responded: bool,
}

/// Some unfenced brokers of each rack but that of `me`. A fenced broker may not serve its listeners, so its silence proves nothing.
fn sample(image: &MetadataImage, me: NodeId) -> BTreeMap<RackName, Vec<NodeId>> {
    let own = image.brokers().get(me).and_then(|it| it.rack.clone());
    let mut racks: BTreeMap<RackName, Vec<NodeId>> = BTreeMap::new();
    for broker in image.brokers().unfenced().filter(|it| it.rack != own) {
        broker.rack.iter().for_each(|rack| racks.entry(Arc::clone(rack)).or_default().push(broker.id));
    }
    for brokers in racks.values_mut() {
        let first = me.unsigned_abs() as usize % brokers.len();
        brokers.rotate_left(first);
        brokers.truncate(SAMPLE_SIZE);
    }
    racks
}

impl Prober {
    /// Pings the other racks and reports the result, for as long as the node runs.
    #[doc(hidden)]
    pub async fn watch_racks(self, static_min_racks: i32, report: ReportRacks) {
        let (me, mut was_held) = (self.me.node_id, false);
        let mut contacts: BTreeMap<RackName, Contact> = BTreeMap::new();
        // A ping returns its broker and whether that has responded. The report returns nothing.
        let mut calls: FuturesUnordered<BoxFuture<'_, Option<(NodeId, bool)>>> = FuturesUnordered::new();
        let (mut pinged, mut is_reporting) = (Vec::new(), false);
        loop {
            let image = self.publisher.image();
            if !image.spans_racks() && (static_min_racks <= 1 || image.default_min_racks().is_some()) {
                (contacts, pinged, is_reporting) = Default::default();
                calls.clear();
                self.publisher.wait_for(image.offset() + 1).await;
                continue;
            }
            let is_held = image.rack_phase_of(me) == Some(RackPhase::OutOfService);
            if is_held && !was_held {
                tracing::warn!(
                    "The rack of this broker is out of service. The broker stays fenced until it reaches the other racks, and for longer \
                     after repeated failures. See docs/runbooks/rack-out-of-service.md"
                );
            }
            was_held = is_held;
            let racks = sample(&image, me);
            contacts.retain(|rack, _| racks.contains_key(rack));
            let mut request = ReportRacksRequest {
                broker_id: me,
                broker_epoch: self.me.epoch(),
                static_min_racks,
                ..ReportRacksRequest::default()
            };
            for (rack, brokers) in &racks {
                let contact = contacts.entry(Arc::clone(rack)).or_default();
                if contact.silent_checks >= UNREACHABLE_CHECKS {
                    request.unreachable.push(rack.to_string());
                } else if contact.has_responded && contact.silent_checks < REACHED_CHECKS {
                    request.reached.push(rack.to_string());
                }
                if contact.silent_checks == UNREACHABLE_CHECKS {
                    tracing::warn!(
                        "Rack {rack} is unreachable: brokers {brokers:?} do not respond, although they are not fenced"
                    );
                }
                contact.silent_checks = contact.silent_checks.saturating_add(1);
                for &broker in brokers {
                    if !pinged.contains(&broker) {
                        pinged.push(broker);
                        calls.push(Box::pin(self.ping(broker).map(move |is_ok| Some((broker, is_ok)))));
                    }
                }
            }
            if !std::mem::replace(&mut is_reporting, true) {
                calls.push(Box::pin(report(request).map(|()| None)));
            }
            let due = Instant::now() + CHECK_EVERY;
            loop {
                tokio::select! {
                    biased;
                    Some(ended) = calls.next() => match ended {
                        Some((broker, has_responded)) => {
                            pinged.retain(|it| *it != broker);
                            let rack = racks.iter().find(|(_, brokers)| has_responded && brokers.contains(&broker));
                            contacts.extend(rack.map(|(rack, _)| (Arc::clone(rack), Contact { silent_checks: 0, has_responded })));
                        }
                        None => is_reporting = false,
                    },
                    () = sleep_until(due) => break,
                }
            }
        }
    }
}

//! Decides when a rack goes out of service and when it returns. Pure: times are arguments, on the controller's monotonic clock.
//!
//! The outages are in the metadata. The reports and the timers are lost with the leadership, and a new controller only waits longer.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::decide::{Facts, racks as decide};
use super::liveness::LEASE_ALONE_MS;
use crate::metadata::racks::{MIN_RACKS, RackName, RackOutage, RackPhase, RackRules, outage_record};
use crate::metadata::{Broker, MetadataImage};
use crate::schema::messages::report_racks::ReportRacksRequest;
use crate::schema::metadata::MetadataRecord;
use crate::types::{BrokerEpoch, Ms, NodeId, Offset};

/// Brokers report twice a second.
const REPORT_LIFETIME_MS: Ms = 2000;
/// How long a rack that is needed must be silent before it is fenced. Its brokers may be searching for this controller.
const SILENCE_MS: Ms = 5000;
/// After its second failure a rack must be reachable for this long before it returns. Each further failure doubles that.
const HOLD_MS: Ms = 10_000;
const HOLD_DOUBLINGS_MAX: u32 = 4;
/// A rack that has caught up is stable after this long.
const PROBATION_MS: Ms = 300_000;

pub(super) enum RackStep {
    Write(Vec<MetadataRecord>),
    Fence(Vec<(NodeId, BrokerEpoch)>),
}

/// A rack that is needed, and none of whose brokers sends heartbeats.
pub(super) struct Silence {
    pub(super) wait_until: Ms,
    /// False if it has been silent since this controller took over, which must then not pass the question on.
    pub(super) has_been_heard: bool,
}

struct Report {
    request: ReportRacksRequest,
    at: Ms,
    /// Since when the broker has reached every other rack that has an active broker.
    connected_since: Option<Ms>,
    /// Since when it has found some rack unreachable.
    cut_since: Option<Ms>,
}

impl Report {
    fn reaches(&self, rack: &str) -> bool {
        self.request.reached.iter().any(|it| it == rack)
    }

    fn misses(&self, rack: &str) -> bool {
        self.request.unreachable.iter().any(|it| it == rack)
    }
}

pub(super) struct RackWatch {
    active_since: Ms,
    reports: BTreeMap<NodeId, Report>,
    /// Each stored outage, and when this controller first saw it in that state.
    outages: BTreeMap<RackName, (RackOutage, Ms)>,
    /// The highest `min.insync.racks` in the file of this node or of a broker that reports.
    static_min_racks: i64,
    /// The feature level may not match the settings.
    has_new_settings: bool,
    /// The metadata in which no partition was found to wait for a rack or to need a waiver's end. Each such search scans all partitions.
    scanned: Offset,
}

fn members<'a>(image: &'a MetadataImage, rack: &'a str) -> impl Iterator<Item = &'a Arc<Broker>> {
    image.brokers().iter().filter(move |it| it.rack.as_deref() == Some(rack))
}

/// The racks besides `rack` that have an active broker, once for each such broker.
fn other_active<'a>(image: &'a MetadataImage, rack: &'a str) -> impl Iterator<Item = &'a RackName> {
    let active = image.brokers().iter().filter(|it| it.is_active());
    active.filter_map(|it| it.rack.as_ref()).filter(move |it| ***it != *rack)
}

impl RackWatch {
    pub(super) fn new(now: Ms, static_min_racks: i64) -> RackWatch {
        let (reports, outages) = Default::default();
        RackWatch {
            active_since: now,
            reports,
            outages,
            static_min_racks,
            has_new_settings: true,
            scanned: -1,
        }
    }

    pub(super) fn is_busy(&self, image: &MetadataImage) -> bool {
        image.spans_racks() || self.has_new_settings || self.unstored_default(image).is_some()
    }

    fn unstored_default(&self, image: &MetadataImage) -> Option<i64> {
        (self.static_min_racks > 1 && image.default_min_racks().is_none()).then_some(self.static_min_racks)
    }

    pub(super) fn note_records(&mut self, records: &[MetadataRecord]) {
        self.has_new_settings |= records.iter().any(|record| match record {
            MetadataRecord::Config(config) => config.name == MIN_RACKS,
            MetadataRecord::RemoveTopic(_) => self.scanned >= 0,
            _ => false,
        });
    }

    pub(super) fn note_report(&mut self, image: &MetadataImage, mut request: ReportRacksRequest, now: Ms) {
        let broker = image.brokers().get(request.broker_id);
        let Some(broker) = broker.filter(|it| it.epoch == request.broker_epoch && !it.in_controlled_shutdown)
        else {
            return;
        };
        // This bounds what is kept of a foreign list.
        for racks in [&mut request.reached, &mut request.unreachable] {
            racks.sort_unstable();
            racks.dedup();
            racks.retain(|rack| members(image, rack).next().is_some());
        }
        self.reports.retain(|_, it| now - it.at <= REPORT_LIFETIME_MS);
        let last = self.reports.remove(&broker.id);
        let own = broker.rack.as_deref().unwrap_or_default();
        let is_connected =
            other_active(image, own).all(|rack| request.reached.iter().any(|it| **it == **rack));
        let since = |holds: bool, last: Option<Ms>| holds.then(|| last.unwrap_or(now));
        let connected_since = since(is_connected, last.as_ref().and_then(|it| it.connected_since));
        let cut_since = since(!request.unreachable.is_empty(), last.and_then(|it| it.cut_since));
        self.reports.insert(broker.id, Report { request, at: now, connected_since, cut_since });
    }

    /// The current reports of the brokers in `rack`.
    fn reports_of<'a>(
        &'a self,
        facts: &'a Facts<'a>,
        rack: &'a str,
    ) -> impl Iterator<Item = (&'a Broker, &'a Report)> {
        members(facts.image, rack).filter_map(|broker| {
            let report = self.reports.get(&broker.id)?;
            let is_current = report.request.broker_epoch == broker.epoch
                && facts.monotonic_ms - report.at <= REPORT_LIFETIME_MS;
            is_current.then_some((&**broker, report))
        })
    }

    /// `None` if the brokers of `rack` are to be fenced as usual.
    pub(super) fn silence_of(&self, facts: &Facts<'_>, rack: &str) -> Option<Silence> {
        let (image, now) = (facts.image, facts.monotonic_ms);
        let heard_at =
            members(image, rack).filter(|it| !it.fenced).filter_map(|it| facts.live.heard_at(it.id)).max();
        let since = heard_at.unwrap_or(self.active_since);
        let is_silent = heard_at.is_none_or(|at| now - at >= facts.live.lease_ms_max() / 2);
        let is_awaited = is_silent
            && now < since + SILENCE_MS
            && other_active(image, rack).next().is_some()
            && RackRules::of(image).partitions(image).any(|(_, it, rule)| rule.needs(&it.isr, rack));
        is_awaited.then_some(Silence { wait_until: since + SILENCE_MS, has_been_heard: heard_at.is_some() })
    }

    /// The next change, if one is due. Each is decided on the metadata that the one before has left.
    pub(super) fn step(&mut self, facts: &Facts<'_>) -> Option<RackStep> {
        let (image, now) = (facts.image, facts.monotonic_ms);
        if let Some(records) = self.follow_settings(facts) {
            return Some(RackStep::Write(records));
        }
        if !image.spans_racks() {
            return None;
        }
        let known = std::mem::take(&mut self.outages);
        for (rack, outage) in image.rack_outages() {
            let since = known.get(&rack).filter(|it| it.0 == outage).map_or(now, |it| it.1);
            self.outages.insert(rack, (outage, since));
        }
        let mut racks: Vec<&RackName> = image.brokers().iter().filter_map(|it| it.rack.as_ref()).collect();
        racks.extend(self.outages.keys());
        racks.sort_unstable();
        racks.dedup();
        let step = racks
            .iter()
            .find_map(|rack| self.advance(facts, rack))
            .or_else(|| self.resolve_cut(facts, &racks));
        if step.is_none() {
            self.scanned = image.offset();
        }
        step
    }

    fn follow_settings(&mut self, facts: &Facts<'_>) -> Option<Vec<MetadataRecord>> {
        let reported = self.reports.values().filter(|it| facts.monotonic_ms - it.at <= REPORT_LIFETIME_MS);
        let reported = reported.map(|it| i64::from(it.request.static_min_racks));
        self.static_min_racks = reported.fold(facts.rules.layers.number(MIN_RACKS), i64::max);
        if let Some(records) =
            self.unstored_default(facts.image).and_then(|it| decide::store_default(facts, it))
        {
            return Some(records);
        }
        std::mem::take(&mut self.has_new_settings).then(|| decide::follow_settings(facts.image)).flatten()
    }

    /// Moves one rack to its next phase.
    fn advance(&self, facts: &Facts<'_>, rack: &RackName) -> Option<RackStep> {
        let (image, now) = (facts.image, facts.monotonic_ms);
        let (outage, since) = self.outages.get(rack).copied().unzip();
        let (age, failures) = (now - since.unwrap_or(now), outage.map_or(0, |it| it.failures));
        let enter = |phase| RackStep::Write(vec![outage_record(rack, Some(RackOutage { phase, failures }))]);
        let is_registered = members(image, rack).next().is_some();
        let is_down = members(image, rack).all(|it| it.fenced);
        let has_peer = other_active(image, rack).next().is_some();
        let is_unscanned = self.scanned != image.offset();
        match outage.map(|it| it.phase) {
            Some(RackPhase::OutOfService) if !is_down && has_peer => self.fence(facts, rack, age),
            Some(RackPhase::OutOfService) => {
                let hold_ms =
                    failures.checked_sub(2).map_or(0, |more| HOLD_MS << more.min(HOLD_DOUBLINGS_MAX));
                let is_back = self.reports_of(facts, rack).any(|(_, report)| {
                    now - report.at < age
                        && report.connected_since.is_some_and(|since| report.at - since >= hold_ms)
                });
                (is_back || !has_peer || !is_registered).then(|| {
                    tracing::info!("Rack {rack} may return to service. min.insync.racks applies to each partition again as it catches up");
                    enter(RackPhase::CatchingUp)
                })
            }
            Some(RackPhase::CatchingUp) if is_down && is_registered => {
                let has_left =
                    has_peer && age > REPORT_LIFETIME_MS && self.reports_of(facts, rack).next().is_none();
                has_left.then(|| self.take_out(image, rack, "all its brokers are fenced"))
            }
            Some(RackPhase::CatchingUp) => ((is_unscanned || age == 0) && !decide::needs_waiver(image, rack))
                .then(|| {
                    tracing::info!(
                        "Rack {rack} has caught up, and min.insync.racks is no longer waived for it"
                    );
                    enter(RackPhase::Restored)
                }),
            Some(RackPhase::Restored) if age >= PROBATION_MS => {
                Some(RackStep::Write(vec![outage_record(rack, None)]))
            }
            Some(RackPhase::Restored) | None => {
                let is_missed = is_down && has_peer && is_unscanned && decide::is_missed(image, rack);
                is_missed.then(|| self.take_out(image, rack, "all its brokers are fenced"))
            }
        }
    }

    /// Fences the brokers of a rack that has been out of service for `age`, and has got no lease since.
    fn fence(&self, facts: &Facts<'_>, rack: &str, age: Ms) -> Option<RackStep> {
        // The last process of an only voter may have given longer leases.
        let may_have_lease = age <= facts.live.lease_ms_max()
            || (facts.live.voters.len() <= 1 && facts.monotonic_ms <= LEASE_ALONE_MS);
        // If the chosen rack has failed meanwhile, this one must stay in the ISRs.
        let has_successor =
            other_active(facts.image, rack).any(|other| self.reports_of(facts, other).next().is_some());
        let unfenced = members(facts.image, rack).filter(|it| !it.fenced);
        (!may_have_lease && has_successor)
            .then(|| RackStep::Fence(unfenced.map(|it| (it.id, it.epoch)).collect()))
    }

    fn take_out(&self, image: &MetadataImage, rack: &RackName, why: &str) -> RackStep {
        tracing::warn!(
            "Taking rack {rack} out of service, because {why}. min.insync.racks is waived for it until it has caught up"
        );
        let is_planned = members(image, rack).all(|it| it.in_controlled_shutdown);
        let failures =
            self.outages.get(rack).map_or(0, |it| it.0.failures).saturating_add(u32::from(!is_planned));
        RackStep::Write(vec![outage_record(
            rack,
            Some(RackOutage { phase: RackPhase::OutOfService, failures }),
        )])
    }

    /// Acts on the reports of racks that cannot reach each other. Only a report from each side shows that both are alive.
    fn resolve_cut(&self, facts: &Facts<'_>, racks: &[&RackName]) -> Option<RackStep> {
        let is_serving =
            |rack: &RackName| self.outages.get(rack).is_none_or(|it| it.0.phase != RackPhase::OutOfService);
        let racks = || racks.iter().copied().filter(|rack| is_serving(rack));
        let reports = |rack| self.reports_of(facts, rack).filter(|(broker, _)| broker.is_active());
        for (own, other) in racks().flat_map(|own| racks().map(move |other| (own, other))) {
            for (broker, report) in reports(own).filter(|(_, it)| it.misses(other)) {
                if reports(other).any(|(_, it)| it.misses(own)) {
                    let Some((kept, lost)) = decide::choose(facts, own, other) else { break };
                    return Some(self.take_out(
                        facts.image,
                        lost,
                        &format!("it and rack {kept} cannot reach each other"),
                    ));
                }
                let is_exception = reports(own)
                    .any(|(_, it)| it.reaches(other) && report.cut_since.is_some_and(|at| it.at > at));
                let records =
                    if is_exception { decide::replace_leader(facts, broker.id, other) } else { Vec::new() };
                if !records.is_empty() {
                    tracing::warn!(
                        "Moving {} leaders off broker {}: it cannot reach rack {other}, which other brokers of its rack can",
                        records.len(),
                        broker.id
                    );
                    return Some(RackStep::Write(records));
                }
            }
        }
        None
    }
}

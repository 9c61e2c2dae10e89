//! Decides when a rack goes out of service and when it returns. Pure: times are arguments, on the controller's monotonic clock.
//!
//! The outages are in the metadata. The reports and the timers are lost with the leadership, and a new controller only waits longer.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::decide::{Facts, racks as decide};
use super::liveness::LEASE_ALONE_MS;
use crate::metadata::racks::{MIN_RACKS, RackName, RackOutage, RackPhase, RackRules, outage_record};
use crate::metadata::{Broker, MetadataImage};
use crate::schema::messages::report_racks::ReportRacksRequest;
use crate::schema::metadata::MetadataRecord;
use crate::types::{BrokerEpoch, CollectBTree, Ms, NodeId, Offset};

/// Brokers report twice a second.
const REPORT_LIFETIME_MS: Ms = 2000;
/// How long a rack that is needed must be silent before it is fenced. Its brokers may be searching for this controller.
pub(super) const SILENCE_MS: Ms = 5000;
/// The leadership is handed over at least this long before that wait ends.
const HANDOVER_MS: Ms = 2000;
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
    pub(super) handover: Handover,
}

/// Whether another controller should look for a silent rack.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Handover {
    Yes,
    /// The rack has been silent since this controller took over, so the previous one has probably asked for just that.
    No,
    /// The same, but this controller reaches only a rack that lacks records, and must not stay there.
    UnlessRepeated,
}

/// A fault of the network between two racks that are both alive.
#[derive(Debug, PartialEq, Eq)]
enum Cut {
    Both(RackName, RackName),
    /// The first rack cannot connect to the second, so its followers cannot fetch from there.
    OneWay(RackName, RackName),
    /// The broker cannot reach the rack, although others of its own rack can.
    Broker(NodeId, RackName),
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
    /// The metadata and the cuts in which the last step found nothing to do. Each such search scans all partitions.
    scanned: Offset,
    cuts: Vec<Cut>,
    /// The racks that could lead a partition that has no leader, while a rack is out of service.
    awaited: BTreeSet<RackName>,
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
            cuts: Vec::new(),
            awaited: BTreeSet::new(),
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
        self.static_min_racks = self.static_min_racks.max(request.static_min_racks.into());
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
        let is_waived_here = |(other, (outage, _)): (&RackName, &(RackOutage, Ms))| {
            **other != *rack
                && outage.phase != RackPhase::Restored
                && self.reports_of(facts, other).next().is_some()
        };
        let is_with_waived = self.outages.iter().any(is_waived_here);
        let is_awaited = is_silent
            && now < since + SILENCE_MS
            && (is_with_waived || other_active(image, rack).next().is_some())
            && RackRules::of(image).partitions(image).any(|(_, it, rule)| rule.needs(&it.isr, rack));
        let handover = match heard_at {
            Some(_) => Handover::Yes,
            None if is_with_waived => Handover::UnlessRepeated,
            None => Handover::No,
        };
        is_awaited.then_some(Silence { wait_until: since + SILENCE_MS, handover })
    }

    /// The silences whose wait is about to end, whether or not a session has expired.
    pub(super) fn long_silences(&self, facts: &Facts<'_>) -> Vec<(RackName, Silence)> {
        let racks: BTreeSet<_> =
            facts.image.brokers().unfenced().filter_map(|it| it.rack.clone()).collect_btree();
        let silences =
            racks.into_iter().filter_map(|rack| self.silence_of(facts, &rack).map(|it| (rack, it)));
        silences.filter(|(_, it)| facts.monotonic_ms >= it.wait_until - HANDOVER_MS).collect()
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
        let is_unscanned = self.scanned != image.offset();
        if is_unscanned && self.outages.values().any(|it| it.0.phase == RackPhase::OutOfService) {
            self.awaited = decide::awaited_racks(image);
        }
        let cuts = self.find_cuts(facts, &racks);
        let step = racks.iter().find_map(|rack| self.advance(facts, rack)).or_else(|| {
            cuts.iter()
                .filter(|cut| is_unscanned || !self.cuts.contains(cut))
                .find_map(|cut| self.resolve(facts, cut))
        });
        if step.is_none() {
            (self.scanned, self.cuts) = (image.offset(), cuts);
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
                    let is_stable = report.connected_since.is_some_and(|since| report.at - since >= hold_ms);
                    // Holding back the only copies of a partition would keep it offline.
                    now - report.at < age && (is_stable || self.awaited.contains(rack))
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

    /// A rack's silence alone shows no cut, because it may be dead. So each case needs a current report from it.
    fn find_cuts(&self, facts: &Facts<'_>, racks: &[&RackName]) -> Vec<Cut> {
        let is_serving =
            |rack: &RackName| self.outages.get(rack).is_none_or(|it| it.0.phase != RackPhase::OutOfService);
        let racks = || racks.iter().copied().filter(|rack| is_serving(rack));
        let reports = |rack| self.reports_of(facts, rack).filter(|(broker, _)| broker.is_active());
        let mut cuts = Vec::new();
        for (own, other) in racks().flat_map(|own| racks().map(move |other| (own, other))) {
            let missing: Vec<_> = reports(own).filter(|(_, it)| it.misses(other)).collect();
            let Some(since) = missing.iter().filter_map(|(_, it)| it.cut_since).max() else { continue };
            if reports(other).any(|(_, it)| it.misses(own)) {
                cuts.push(Cut::Both(Arc::clone(own), Arc::clone(other)));
            } else if reports(own).any(|(_, it)| it.reaches(other) && it.at > since) {
                cuts.extend(missing.iter().map(|(broker, _)| Cut::Broker(broker.id, Arc::clone(other))));
            } else if reports(other).any(|(_, it)| it.reaches(own) && it.at > since + REPORT_LIFETIME_MS) {
                cuts.push(Cut::OneWay(Arc::clone(own), Arc::clone(other)));
            }
        }
        cuts
    }

    /// `None` if every partition can do without the link.
    fn resolve(&self, facts: &Facts<'_>, cut: &Cut) -> Option<RackStep> {
        let image = facts.image;
        match cut {
            // The reverse is in the list too.
            Cut::Both(one, other) => decide::is_stalled(image, one, other).then(|| {
                let (kept, lost) = decide::choose(facts, one, other);
                self.take_out(image, lost, &format!("it and rack {kept} cannot reach each other"))
            }),
            Cut::OneWay(lost, kept) => decide::is_stalled(image, kept, lost)
                .then(|| self.take_out(image, lost, &format!("it cannot connect to rack {kept}"))),
            Cut::Broker(broker, rack) => {
                let records =
                    Some(decide::replace_leader(facts, *broker, rack)).filter(|it| !it.is_empty())?;
                let count = records.len();
                tracing::warn!(
                    "Moving {count} leaders off broker {broker}: it cannot reach rack {rack}, which other brokers of its rack can"
                );
                Some(RackStep::Write(records))
            }
        }
    }
}

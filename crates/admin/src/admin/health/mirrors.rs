//! The problems of mirrors. Health checks, `explain` and the console's mirror pages share these rules.

use super::{Code, Conditions, Diagnosis};
use crate::admin::mirrors::{MirrorView, TopicView, merge};
use crate::admin::text::duration;
use crate::schema::mirror::{BrokerMirrorReport, PartitionStatus, TopicState};
use crate::telemetry::text::counted;
use crate::types::Ms;

/// The source replaces a crashed leader in less time.
const STALL_MS: Ms = 30_000;
const SWITCH_MS: Ms = 60_000;
/// A failback saves records while its topics are fenced. This is the command's default timeout.
const FENCE_MS: Ms = 300_000;

/// Each leader reports its stalls. Only the mirror's coordinator reports the rest, so that it is listed once.
pub fn add_mirrors(conditions: &mut Conditions, report: BrokerMirrorReport, now: Ms) {
    for view in merge(vec![report]).mirrors {
        for (code, detail) in problems(&view, now) {
            if code == Code::MirrorStalled || view.sync.is_some() {
                conditions.add(code, &detail);
            }
        }
    }
}

impl Diagnosis {
    /// The part of the diagnosis that concerns these mirrors.
    pub fn of_mirrors(views: &[MirrorView], now: Ms) -> Diagnosis {
        let mut diagnosis = Diagnosis::default();
        for view in views {
            for (code, detail) in problems(view, now) {
                diagnosis.add(code, detail);
            }
            let name = &view.mirror.name;
            if view.sync.is_none() {
                diagnosis.add(Code::Incomplete, format!("mirror {name}: its coordinator has not reported"));
            }
            for it in &view.topics {
                if it.topic.state != TopicState::Stopped && it.partitions.iter().any(Option::is_none) {
                    diagnosis.add(
                        Code::Incomplete,
                        format!("mirror {name}: a leader of {} has not reported", it.name),
                    );
                }
            }
        }
        diagnosis
    }
}

fn problems(view: &MirrorView, now: Ms) -> Vec<(Code, String)> {
    let mut found: Vec<_> = view.topics.iter().filter_map(|it| topic_problem(it, now)).collect();
    found.extend(view.not_copied().into_iter().map(|line| (Code::MirrorIncomplete, line)));
    found.extend(view.schema_clash().map(|line| (Code::MirrorSchemaClash, line)));
    if let Some(sync) = &view.sync {
        found.extend(sync.errors.iter().map(|error| (Code::MirrorSyncFailing, error.to_string())));
        for (topic, &count) in &sync.written_after_promotion {
            if count > 0 && view.topic(topic).is_some() {
                let detail =
                    format!("{topic} has gained {} at the source", counted(count as usize, "offset"));
                found.push((Code::MirrorSourceWritten, detail));
            }
        }
    }
    found.into_iter().map(|(code, detail)| (code, format!("mirror {}: {detail}", view.mirror.name))).collect()
}

fn topic_problem(view: &TopicView, now: Ms) -> Option<(Code, String)> {
    let (name, state, age) = (&view.name, view.topic.state, now.saturating_sub(view.topic.changed_at));
    let stuck =
        || (Code::MirrorSwitchStuck, format!("{name} has been {} for {}", state.name(), duration(age)));
    match state {
        TopicState::Failed => Some((Code::MirrorFailed, view.errors().join(", "))),
        TopicState::Draining | TopicState::Sealing | TopicState::Truncating => (age >= SWITCH_MS).then(stuck),
        TopicState::Fenced => (age >= FENCE_MS).then(stuck),
        // The last contact of a topic that was just resumed is as old as its pause. The controller's clock dated the change, and a date in
        // the future must not hide a stall.
        TopicState::Mirroring | TopicState::Forwarding if age.saturating_abs() >= STALL_MS => {
            let mut stalled = view.partitions.iter().flatten().filter(|it| is_stalled(it));
            let first = stalled.next()?;
            let others = match stalled.count() {
                0 => String::new(),
                count => format!(" and {count} more"),
            };
            let why = first.error.as_deref().unwrap_or("the source does not respond");
            let contact = first
                .contact_age_ms
                .map(|ms| format!(" (last contact {} ago)", duration(ms)))
                .unwrap_or_default();
            Some((Code::MirrorStalled, format!("{name}-{}{others}: {why}{contact}", first.partition)))
        }
        TopicState::Mirroring | TopicState::Forwarding | TopicState::Paused | TopicState::Stopped => None,
    }
}

/// Lag alone is no stall: a first copy or a throttled one may be days behind.
fn is_stalled(status: &PartitionStatus) -> bool {
    let is_failing = status.error.is_some() && status.bytes_per_second == 0;
    status.contact_age_ms.is_some_and(|ms| ms >= STALL_MS)
        || (is_failing && status.lag_ms.is_none_or(|ms| ms >= STALL_MS))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn code(state: &str, age: Ms, status: &PartitionStatus) -> Option<Code> {
        let json = format!(
            r#"{{"id":"AAAAAAAAAAAAAAAAAAAABw","mirror":"m","source_cluster_id":"a","state":"{state}",
                "generation":1,"changed_at":0,"accepts_gap":false,"offsets":[]}}"#
        );
        let view = TopicView {
            name: "t".to_owned(),
            topic: serde_json::from_str(&json).unwrap(),
            partitions: vec![None, Some(status.clone())],
            is_settled: true,
        };
        topic_problem(&view, age).map(|it| it.0)
    }

    #[test]
    fn a_stall_needs_a_lasting_silence_or_error() {
        let behind =
            PartitionStatus { contact_age_ms: Some(0), lag_ms: Some(STALL_MS), ..PartitionStatus::default() };
        let silent = PartitionStatus { contact_age_ms: Some(STALL_MS), ..behind.clone() };
        let failing = PartitionStatus { error: Some("denied".to_owned()), ..behind.clone() };
        assert_eq!(code("MIRRORING", STALL_MS, &behind), None);
        assert_eq!(code("MIRRORING", STALL_MS, &silent), Some(Code::MirrorStalled));
        assert_eq!(code("FORWARDING", STALL_MS, &failing), Some(Code::MirrorStalled));
        assert_eq!(code("MIRRORING", STALL_MS, &PartitionStatus { lag_ms: Some(5), ..failing }), None);
        assert_eq!(code("MIRRORING", 0, &silent), None);
        assert_eq!(code("MIRRORING", -3_600_000, &silent), Some(Code::MirrorStalled));
        assert_eq!(code("PAUSED", STALL_MS, &silent), None);
    }

    #[test]
    fn a_switch_is_stuck_after_its_time_limit() {
        let status = PartitionStatus::default();
        for (state, limit) in [("SEALING", SWITCH_MS), ("TRUNCATING", SWITCH_MS), ("FENCED", FENCE_MS)] {
            assert_eq!(code(state, limit - 1, &status), None);
            assert_eq!(code(state, limit, &status), Some(Code::MirrorSwitchStuck));
        }
    }
}

//! The quick verification that a promotion runs before it holds writes.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::readiness::is_writable;
use super::verify::report::{Finding, FindingKind, Progress};
use super::{MirrorView, SwitchRequest, VerifyRequest, verify};
use crate::admin::AdminClient;
use crate::types::CollectBTree;

const REPORT_INTERVAL: Duration = Duration::from_secs(5);
/// Covers a round of the mirror's coordinator, also in a dry run.
const WAIT: Duration = Duration::from_secs(7);

/// The findings of a verification, by their effect on a switch.
#[derive(Default)]
pub(super) struct Verdict {
    pub(super) obstacles: Vec<Finding>,
    pub(super) warnings: Vec<String>,
}

impl Verdict {
    /// A part that this user or these brokers can never check is no obstacle, because no attempt could succeed.
    pub(super) fn new(findings: impl IntoIterator<Item = Finding>, accepts_differences: bool) -> Verdict {
        let (tolerated, obstacles): (Vec<_>, _) =
            findings.into_iter().partition(|it| accepts_differences || it.kind.is_limitation());
        Verdict { obstacles, warnings: tolerated.into_iter().map(|it| it.message).collect() }
    }
}

/// Verifies the topics of `view` that are not writable yet. Only if differences are accepted does it end at `time_limit`.
pub(super) async fn run(
    client: &AdminClient,
    request: &SwitchRequest,
    view: &MirrorView,
    time_limit: Duration,
) -> Verdict {
    let topics: Vec<_> = view.topics.iter().filter(|it| !is_writable(it)).map(|it| it.name.clone()).collect();
    if topics.is_empty() {
        return Verdict::default();
    }
    let quick = VerifyRequest {
        topics: Some(topics),
        is_quick: true,
        wait: WAIT,
        ..VerifyRequest::new(&request.mirror)
    };
    let progress = Progress::default();
    let mut verifying = Box::pin(verify(client, None, &quick, &progress));
    let reporting = async {
        loop {
            tokio::select! {
                biased;
                result = &mut verifying => return result.map_err(|error| error.to_string()),
                () = sleep(REPORT_INTERVAL) => {}
            }
            let (done, total) = progress.get();
            (request.on_progress)(&format!(
                "Verifying the copy: {}%",
                done.saturating_mul(100) / total.max(1)
            ));
        }
    };
    let result = match request.accepts_differences {
        true => timeout(time_limit, reporting).await.unwrap_or_else(|_| Err("the time is up".to_owned())),
        false => reporting.await,
    };
    let mut findings = match result {
        Ok(found) => [found.differences, found.unchecked].concat(),
        Err(why) => {
            vec![Finding::new(FindingKind::Unreadable, None, format!("Cannot check the copy: {why}"))]
        }
    };
    findings.extend(stale_groups(view, &findings));
    Verdict::new(findings, request.accepts_differences)
}

/// A verification lets a group that works here be anywhere. The coordinator also knows whether it has gone on at the source.
fn stale_groups(view: &MirrorView, found: &[Finding]) -> Vec<Finding> {
    let known: BTreeSet<_> = found.iter().filter_map(|it| it.group.as_ref()).collect_btree();
    let mut findings = Vec::new();
    for (group, it) in view.sync.iter().flat_map(|it| &it.skipped_groups).filter(|it| !known.contains(it.0)) {
        for topic in it.topics.iter().filter(|name| view.topic(name).is_some_and(|it| !is_writable(it))) {
            let message = format!("{topic}: the offsets of group {group} are not copied: {}", it.reason);
            let finding = Finding::new(FindingKind::GroupOffset, Some(topic), message);
            findings.push(Finding { group: Some(group.clone()), ..finding });
        }
    }
    findings
}

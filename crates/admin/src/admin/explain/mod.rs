//! Answers "why?" about the cluster, a group, a partition, a topic or an access decision, for `ottla explain` and the console.

mod access;
mod cluster;
pub mod group;
mod internal_topics;
pub mod mirror;
mod partition;
pub(super) mod probe;
mod reading;
mod rejected;
mod topic;
mod writability;

pub use access::{AccessQuestion, explain_access};
pub use cluster::{explain_cluster, with_controller_check};
pub use ottla_core::health::Severity;
pub use partition::explain_partition;
pub use topic::explain_topic;

/// The answer to one question.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Explanation {
    /// What is explained, such as `Partition orders-0`.
    pub subject: String,
    /// The most severe first. There is always at least one.
    pub findings: Vec<Finding>,
}

/// One cause. Its texts may contain foreign text, which the CLI and the console must escape.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// A stable name for scripts, such as `OPEN_TRANSACTION`.
    pub code: &'static str,
    pub severity: Severity,
    /// One sentence.
    pub cause: String,
    /// The facts that show the cause, with their numbers.
    pub evidence: Vec<String>,
    pub next_step: String,
}

/// A finding in the output of the commands and of `/health/cluster`. A field may be added, but not renamed or removed.
#[derive(serde::Serialize)]
pub struct FindingJson<'a> {
    code: &'a str,
    severity: &'a str,
    cause: &'a str,
    evidence: &'a [String],
    next_step: &'a str,
    runbook: Option<&'a str>,
}

impl Explanation {
    /// Findings of one severity keep their order.
    pub(crate) fn new(subject: String, mut findings: Vec<Finding>) -> Explanation {
        findings.sort_by_key(|finding| finding.severity);
        Explanation { subject, findings }
    }
}

impl Finding {
    pub(crate) fn new(
        code: &'static str,
        severity: Severity,
        cause: impl Into<String>,
        evidence: Vec<String>,
        next_step: impl Into<String>,
    ) -> Finding {
        Finding { code, severity, cause: cause.into(), evidence, next_step: next_step.into() }
    }

    pub fn json(&self) -> FindingJson<'_> {
        let Finding { code, severity, cause, evidence, next_step } = self;
        FindingJson { code, severity: severity.name(), cause, evidence, next_step, runbook: self.runbook() }
    }

    /// The path of the runbook that the next step names.
    pub(crate) fn runbook(&self) -> Option<&str> {
        crate::schema::message_text::runbook_paths(&self.next_step).next()
    }

    /// Says what could not be checked, so that the absence of other findings is not taken for health.
    fn incomplete(evidence: Vec<String>) -> Finding {
        Finding::new(
            "INCOMPLETE",
            Severity::Warning,
            "Some checks could not run, so a cause may be missing.",
            evidence,
            "Resolve what the evidence names if you can, then ask again.",
        )
    }
}

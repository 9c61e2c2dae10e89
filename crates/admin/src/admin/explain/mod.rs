//! Answers "why?" about the cluster, a group, a partition, a topic or an access decision, for `ottla explain` and the console.

mod access;
mod cluster;
pub(crate) mod group;
pub(crate) mod mirror;
mod partition;
pub(super) mod probe;
mod rejected;
mod topic;

pub(crate) use access::{AccessQuestion, explain_access};
pub(crate) use cluster::{explain_cluster, with_controller_check};
pub(crate) use partition::explain_partition;
pub(crate) use topic::explain_topic;

/// The answer to one question.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Explanation {
    /// What is explained, such as `Partition orders-0`.
    pub(crate) subject: String,
    /// The most severe first. There is always at least one.
    pub(crate) findings: Vec<Finding>,
}

/// One cause. Its texts may contain foreign text, which the CLI and the console must escape.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Finding {
    /// A stable name for scripts, such as `OPEN_TRANSACTION`.
    pub(crate) code: &'static str,
    pub(crate) severity: Severity,
    /// One sentence.
    pub(crate) cause: String,
    /// The facts that show the cause, with their numbers.
    pub(crate) evidence: Vec<String>,
    pub(crate) next_step: String,
}

/// A finding in the output of the commands and of `/health/cluster`. A field may be added, but not renamed or removed.
#[derive(serde::Serialize)]
pub(crate) struct FindingJson<'a> {
    code: &'a str,
    severity: &'a str,
    cause: &'a str,
    evidence: &'a [String],
    next_step: &'a str,
    runbook: Option<&'a str>,
}

/// Whether the operator must act.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Severity {
    Problem,
    Warning,
    Info,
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

    pub(crate) fn json(&self) -> FindingJson<'_> {
        let Finding { code, severity, cause, evidence, next_step } = self;
        FindingJson { code, severity: severity.name(), cause, evidence, next_step, runbook: self.runbook() }
    }

    /// The path of the runbook that the next step names.
    pub(crate) fn runbook(&self) -> Option<&str> {
        let path = &self.next_step[self.next_step.find("docs/runbooks/")?..];
        path.split_inclusive(".md").next()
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

impl Severity {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Severity::Problem => "problem",
            Severity::Warning => "warning",
            Severity::Info => "info",
        }
    }
}

//! Answers "why?" about a group, a partition, a topic or an access decision, for `ottla explain` and the console.

pub(crate) mod group;

/// The answer to one question.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Explanation {
    /// What is explained, such as `Partition orders-0`.
    pub(crate) subject: String,
    /// The most severe first. There is always at least one.
    pub(crate) findings: Vec<Finding>,
}

/// One cause. Its texts may contain foreign text, which whoever prints them must escape.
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

/// Whether the operator must act.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Severity {
    Problem,
    Warning,
    Info,
}

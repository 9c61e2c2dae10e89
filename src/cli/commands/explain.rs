//! `ottla explain`.

use std::process::ExitCode;

use super::output::Output;
use super::{CommonArgs, Context, json};
use crate::admin::AdminError;
use crate::admin::explain::group::explain_group;
use crate::admin::explain::{
    AccessQuestion, Explanation, Finding, Severity, explain_access, explain_cluster, explain_partition,
    explain_topic, with_controller_check,
};
use crate::cli::Environment;
use crate::env::Env;
use crate::types::PartitionIndex;

#[derive(clap::Args)]
#[command(after_help = "The exit status is 3 if the answer has a problem, such as a denied access.")]
pub(in crate::cli) struct ExplainArgs {
    #[command(subcommand)]
    subject: Subject,
    #[command(flatten)]
    common: CommonArgs,
}

#[derive(clap::Subcommand)]
enum Subject {
    /// What is wrong with the cluster, and which runbook applies
    Cluster,
    /// Why a group rebalanced, and why it is not advancing
    Group {
        /// The group id
        group: String,
    },
    /// Why a partition has no leader, is under-replicated, or blocks read_committed consumers
    Partition {
        /// The partition, such as orders-0
        #[arg(value_name = "TOPIC-PARTITION")]
        partition: String,
    },
    /// Why requests for a topic fail, or its disk space is not freed
    Topic {
        /// The topic
        topic: String,
    },
    /// Which ACL allows or denies an operation
    Access {
        /// The principal, such as User:alice
        principal: String,
        /// The operation, such as Read, Write or Describe
        operation: String,
        /// topic:NAME, group:NAME, transactional-id:NAME, delegation-token:ID, user:PRINCIPAL or cluster
        resource: String,
        /// The client's IP address [default: one that no ACL names]
        #[arg(long, value_name = "ADDRESS")]
        host: Option<String>,
        /// A group that the principal's OAuth token claims; may be repeated. The cluster knows the groups of its own lists
        #[arg(long, value_name = "GROUP")]
        member_of: Vec<String>,
    },
}

pub(in crate::cli) fn run(env: &Env, environment: &Environment, args: &ExplainArgs) -> ExitCode {
    super::run(env, environment, &args.common, async |context| {
        let explanation = explain(context, &args.subject).await?;
        if explanation.findings.iter().any(|it| it.severity == Severity::Problem) {
            context.out.set_finding();
        }
        print(context.out, &explanation);
        Ok(())
    })
}

async fn explain(context: &Context<'_>, subject: &Subject) -> Result<Explanation, AdminError> {
    match subject {
        Subject::Cluster => explain_cluster(&context.connect().await?).await,
        Subject::Group { group } => {
            let client = context.connect().await?;
            with_controller_check(&client, format!("Group {group}"), Box::pin(explain_group(&client, group)))
                .await
        }
        Subject::Partition { partition } => {
            let (topic, index) = split_partition(partition)?;
            let client = context.connect().await?;
            let explaining = Box::pin(explain_partition(&client, topic, index));
            with_controller_check(&client, format!("Partition {topic}-{index}"), explaining).await
        }
        Subject::Topic { topic } => {
            let client = context.connect().await?;
            with_controller_check(&client, format!("Topic {topic}"), Box::pin(explain_topic(&client, topic)))
                .await
        }
        Subject::Access { principal, operation, resource, host, member_of } => {
            let question = AccessQuestion::parse(principal, operation, resource, host.as_deref())?
                .with_claimed_groups(member_of.iter().map(String::as_str))?;
            explain_access(&context.connect().await?, &question).await
        }
    }
}

/// Other commands write `orders:0`, so that is accepted too.
fn split_partition(text: &str) -> Result<(&str, PartitionIndex), AdminError> {
    let split = text.rsplit_once(['-', ':']).and_then(|(topic, index)| Some((topic, index.parse().ok()?)));
    split.ok_or_else(|| {
        AdminError::Usage(format!("Invalid partition {text}: use TOPIC-PARTITION, as in orders-0"))
    })
}

fn print(out: &Output, explanation: &Explanation) {
    let findings = explanation.findings.iter().map(Finding::json);
    out.result(
        &json::Explanation { subject: &explanation.subject, findings: Vec::from_iter(findings) },
        |out| {
            out.line(&explanation.subject);
            for finding in &explanation.findings {
                out.line("");
                out.line(&format!("[{}] {}", finding.severity.name(), finding.code));
                out.line(&format!("  {}", finding.cause));
                finding.evidence.iter().for_each(|line| out.line(&format!("    - {line}")));
                out.line(&format!("  Next: {}", finding.next_step));
            }
        },
    );
}

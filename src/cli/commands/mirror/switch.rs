//! `ottla mirror promote`, `failover` and `failback`.

use std::time::Duration;

use serde_json::Value;

use super::settings::{SourceArgs, TopicsArg};
use super::{json, print_topics, topic_name};
use crate::admin::mirrors::{self, SwitchRequest, Switched, SwitchedTopic, TopicView};
use crate::admin::text::duration;
use crate::admin::{AdminClient, AdminError};
use crate::cli::commands::output::{Confirmation, Output};
use crate::cli::commands::{Context, values};
use crate::telemetry::text::counted;
use crate::types::Ms;

#[derive(clap::Args)]
pub(super) struct SwitchArgs {
    /// The name of the mirror
    name: String,
    #[command(flatten)]
    topics: TopicsArg,
    /// How long to wait
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = values::duration)]
    timeout: Ms,
    #[command(flatten)]
    confirmation: Confirmation,
}

#[derive(clap::Args)]
pub(super) struct VerifiedArgs {
    #[command(flatten)]
    switch: SwitchArgs,
    /// Continue although the verification finds differences or fails
    #[arg(long)]
    accept_differences: bool,
    /// Continue although the ACLs differ or cannot be compared. Other differences still stop the command
    #[arg(long)]
    accept_acl_differences: bool,
}

#[derive(clap::Args)]
pub(super) struct FailbackArgs {
    #[command(flatten)]
    verified: VerifiedArgs,
    #[command(flatten)]
    source: SourceArgs,
    /// Make the topics of an unfinished failback writable again
    #[arg(long)]
    cancel: bool,
}

impl SwitchArgs {
    /// Selects among `topics`, and asks whether to `verb` them.
    fn confirmed(
        &self,
        cx: &Context<'_>,
        topics: &mut dyn Iterator<Item = &TopicView>,
        verb: &str,
        effect: &str,
    ) -> Result<SwitchRequest, AdminError> {
        let topics = self.topics.select(topics)?;
        let selected =
            topics.as_ref().map_or_else(|| "all topics".to_owned(), |it| counted(it.len(), "topic"));
        cx.out.confirm(self.confirmation, &format!("{verb} {selected} of mirror {}? {effect}", self.name))?;
        Ok(SwitchRequest {
            mirror: self.name.clone(),
            topics,
            dry_run: self.confirmation.dry_run,
            accepts_differences: false,
            accepts_acl_differences: false,
            timeout: Duration::from_millis(self.timeout.unsigned_abs()),
            on_progress: |line| Output::new(false).note(line),
        })
    }

    async fn request(
        &self,
        cx: &Context<'_>,
        client: &AdminClient,
        verb: &str,
        effect: &str,
    ) -> Result<SwitchRequest, AdminError> {
        let view = mirrors::describe_one(client, &self.name, None).await?;
        self.confirmed(cx, &mut view.topics.iter(), verb, effect)
    }
}

fn items(cx: &Context<'_>, topics: &[SwitchedTopic]) -> Vec<Value> {
    topics
        .iter()
        .map(|it| cx.out.item(json::Switched::new(it), &it.error.clone().map_or(Ok(()), Err)))
        .collect()
}

/// [`Output::changes`] with the warnings of a switch.
fn print_switch(
    cx: &Context<'_>,
    items: &[Value],
    warnings: &[String],
    dry_run: bool,
    verbs: [&str; 2],
    object: &dyn Fn(&Value) -> String,
) {
    warnings.iter().for_each(|it| cx.out.warn_once(it));
    cx.out.result(&json::Switches { topics: items, dry_run, warnings }, |out| {
        out.changes("topics", items, dry_run, verbs, object)
    });
}

pub(super) async fn promote(
    cx: &Context<'_>,
    client: &AdminClient,
    args: &VerifiedArgs,
) -> Result<(), AdminError> {
    let mut request =
        args.switch.request(cx, client, "Promote", "Clients cannot return to the source afterwards.").await?;
    request.accepts_differences = args.accept_differences;
    request.accepts_acl_differences = args.accept_acl_differences;
    let Switched { topics, warnings } = Box::pin(mirrors::promote(client, &request)).await?;
    print_switch(cx, &items(cx, &topics), &warnings, request.dry_run, ["promote", "Promoted"], &topic_name);
    Ok(())
}

pub(super) async fn failover(
    cx: &Context<'_>,
    client: &AdminClient,
    args: &SwitchArgs,
) -> Result<(), AdminError> {
    let effect = "Records that are not copied yet stay behind, and open transactions are aborted.";
    let request = args.request(cx, client, "Fail over", effect).await?;
    let Switched { topics, warnings } = mirrors::failover(client, &request).await?;
    print_switch(
        cx,
        &items(cx, &topics),
        &warnings,
        request.dry_run,
        ["fail over", "Failed over"],
        &|item| {
            let missing = match (item["missing_records"].as_u64(), item["contact_age_ms"].as_i64()) {
                _ if !item["error"].is_null() => return topic_name(item),
                (Some(count), Some(age)) => format!(
                    "It lacks {}, and any that the source accepted after the last contact {} ago",
                    counted(count as usize, "known record"),
                    duration(age)
                ),
                (Some(0), None) => "It was promoted before".to_owned(),
                _ => "The number of missing records is unknown".to_owned(),
            };
            format!("{}. {missing}", topic_name(item))
        },
    );
    let verb = if request.dry_run { "Would abort" } else { "Aborted" };
    for topic in topics.iter().filter(|it| it.error.is_none() && !cx.out.is_json()) {
        for it in &topic.aborted {
            cx.out.line(&format!(
                "{verb} the transaction of producer {} in {}-{} from offset {}",
                it.producer_id, topic.name, it.partition, it.first_offset
            ));
        }
    }
    Ok(())
}

pub(super) async fn failback(
    cx: &Context<'_>,
    client: &AdminClient,
    args: &FailbackArgs,
) -> Result<(), AdminError> {
    if args.cancel {
        let request = args
            .verified
            .switch
            .request(cx, client, "Cancel the failback of", "Both clusters then accept writes.")
            .await?;
        let result = mirrors::cancel_failback(client, &request).await?;
        print_topics(cx, &result, request.dry_run, ["cancel the failback of", "Cancelled the failback of"]);
        return Ok(());
    }
    let (source, other) = args.source.connect(cx, "").await?;
    let candidates = mirrors::failback_candidates(client, &other).await?;
    let effect = "They become read-only here, and their diverged records move to new topics.";
    let mut request = args.verified.switch.confirmed(cx, &mut candidates.topics(), "Fail back", effect)?;
    request.accepts_differences = args.verified.accept_differences;
    request.accepts_acl_differences = args.verified.accept_acl_differences;
    let Switched { topics, warnings } =
        Box::pin(mirrors::failback(cx.env, client, &other, &source, &request)).await?;
    let items: Vec<_> = topics.iter().map(|it| cx.out.item(json::FailedBack::new(it), &it.result)).collect();
    print_switch(cx, &items, &warnings, request.dry_run, ["fail back", "Failed back"], &|item| {
        let saved = ["diverged", "uncommitted", "unmatched"].into_iter().filter_map(|kind| {
            let (count, topic) =
                (item[format!("{kind}_records")].as_u64()?, item[format!("{kind}_topic")].as_str()?);
            Some(format!("{} in {topic}", counted(count as usize, &format!("{kind} record"))))
        });
        match saved.collect::<Vec<_>>().as_slice() {
            [] if item["truncated_to"].is_null() => topic_name(item),
            [] => format!("{}, with no diverged records", topic_name(item)),
            saved => format!("{}, saving {}", topic_name(item), saved.join(" and ")),
        }
    });
    Ok(())
}

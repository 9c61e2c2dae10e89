//! The partition reassignments in progress, and how much each new replica has copied.

use std::collections::BTreeMap;

use super::context::{Context, promptly};
use super::failure::{Needs as _, Outcome, Resource};
use super::form::Form;
use super::text::{self, Url};
use super::view::{Card, Notice, Page, Span, Table, Tone, row};
use super::{Reply, topic, topics as topic_list};
use crate::admin::partition_states::partition_states;
use crate::admin::topics::Topic;
use crate::admin::{log_dirs, reassignment};
use crate::telemetry::text::counted;
use crate::types::{NodeId, TopicPartition};

/// Explains why a topic is under-replicated, if the user may see that it has reassignments.
pub(super) async fn notice(cx: &Context, topic: &Topic) -> Option<Notice> {
    if topic::status(topic).0 != Tone::Warning {
        return None;
    }
    let ongoing = promptly(Box::pin(reassignment::list(&cx.client))).await.ok()?;
    let count = ongoing.keys().filter(|it| *it.topic == *topic.name).count();
    let title = format!("Reassigning {}", counted(count, "partition"));
    let link = Span::link("Show the progress", Url::new("/topics/reassignments").with("q", &topic.name));
    (count > 0).then(|| Notice::new(Tone::Neutral, &title, "").link(link))
}

/// The size of each replica. A broker that fails adds a notice to `page`.
async fn replica_sizes(cx: &Context, page: &mut Page) -> Outcome<BTreeMap<(TopicPartition, NodeId), u64>> {
    let mut sizes = BTreeMap::new();
    for (broker, dirs) in
        cx.at_brokers(&|broker| Box::pin(log_dirs::describe(&cx.client, broker, &[]))).await?
    {
        let dirs = dirs.unwrap_or_else(|error| {
            page.add(&cx.lacking(&format!("the sizes on broker {broker}"), &error.into()));
            Vec::new()
        });
        let replicas = dirs.into_iter().flat_map(|dir| dir.replicas).filter(|(_, log)| !log.is_future);
        sizes.extend(replicas.map(|(partition, log)| ((partition, broker), log.bytes)));
    }
    Ok(sizes)
}

/// Sizes are only an estimate, so a replica stays below 100% until it is in the ISR.
fn percent(copied: u64, total: u64) -> i64 {
    (copied.saturating_mul(100) / total.max(1)).min(99) as i64
}

pub(super) async fn list(cx: &Context) -> Outcome<Reply> {
    let mut ongoing =
        promptly(Box::pin(reassignment::list(&cx.client))).await.needs("Describe", Resource::Cluster)?;
    ongoing.retain(|partition, _| cx.matches(&[&*partition.topic]));
    let mut page = topic_list::frame();
    let (states, sizes) = match ongoing.is_empty() {
        true => (BTreeMap::new(), BTreeMap::new()),
        false => (partition_states(&cx.client).await?, replica_sizes(cx, &mut page).await?),
    };
    let columns = ["Topic", "#Partition", "Adding", "Removing", "#Copied", "#Leader size", "#Progress", ""];
    let empty =
        "No reassignment is in progress. `ottla cluster balance` and `ottla reassign start` move replicas.";
    let mut table = Table::new(&columns, cx.empty(empty));
    let brokers = |ids: &[NodeId]| if ids.is_empty() { Span::none() } else { Span::text(&text::list(ids)) };
    for (partition, it) in &ongoing {
        let state = states.get(partition);
        let size = |broker: NodeId| sizes.get(&(partition.clone(), broker)).copied();
        let total = state.and_then(|state| size(state.leader));
        let copied = it.adding.iter().map(|broker| size(*broker)).min().flatten();
        let progress = match (state, copied.zip(total)) {
            (Some(state), _) if state.leader < 0 => Span::badge(Tone::Bad, "No leader"),
            (Some(state), _) if it.adding.iter().all(|broker| state.isr.contains(broker)) => {
                Span::badge(Tone::Warning, "Waiting for the ISR")
            }
            (_, Some((copied, total))) => Span::text(&format!("{}%", percent(copied, total))),
            (_, None) => Span::badge(Tone::Warning, "Unknown"),
        };
        table.push(row![
            Span::topic(&partition.topic),
            Span::id(Some(partition.partition.into())),
            brokers(&it.adding),
            brokers(&it.removing),
            Span::size(copied),
            Span::size(total),
            progress,
            Span::link("Explain", topic::explain_url(&partition.topic, partition.partition)),
        ]);
    }
    let card = Card::new("Reassignments")
        .note("Progress compares the smallest new replica with the leader's local log.")
        .action(Span::button("Refresh", cx.url.clone()))
        .with(&Form::search(cx, "Topic name"));
    Ok(page.with(&card.with(&table.sortable(cx))).into())
}

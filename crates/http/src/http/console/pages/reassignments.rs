//! The moves in progress, the balancer's and operators' own, and how much each has copied.

use std::collections::BTreeMap;

use super::context::{Context, promptly};
use super::failure::Outcome;
use super::form::Form;
use super::view::{Card, Cell, Notice, Page, Span, Table, Tone, row};
use super::{balance, text, topic};
use crate::admin::log_dirs;
use crate::admin::partition_states::partition_states;
use crate::admin::reassignment::{self, OngoingReassignment};
use crate::admin::topics::Topic;
use crate::schema::balance::MoveStatus;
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
    let link = Span::link("Show the progress", balance::url().with("q", &topic.name));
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
fn progress(copied: u64, total: u64) -> Span {
    let share = (copied.saturating_mul(100) / total.max(1)).min(99) as i64;
    Span::text(&format!("{share}%")).sorted_as(share)
}

fn brokers(ids: &[NodeId]) -> Span {
    if ids.is_empty() { Span::none() } else { Span::text(&text::list(ids)) }
}

fn balancer_row(it: &MoveStatus) -> Vec<Cell> {
    let except = |ids: &[NodeId], others: &[NodeId]| {
        brokers(&Vec::from_iter(ids.iter().copied().filter(|id| !others.contains(id))))
    };
    let adding = match &it.log_dir {
        Some((broker, path)) if it.from == it.to => Span::code(&format!("{broker}:{path}")),
        _ => except(&it.to, &it.from),
    };
    row![
        Span::topic(&it.topic),
        Span::id(Some(it.partition.into())),
        adding,
        except(&it.from, &it.to),
        Span::size(Some(it.copied_bytes)),
        Span::size(Some(it.bytes)),
        if it.stall.is_some() {
            Span::badge(Tone::Bad, "Stalled")
        } else {
            progress(it.copied_bytes, it.bytes)
        },
        [Span::text(it.reason.describe())]
            .into_iter()
            .chain(it.stall.as_ref().map(|cause| Span::muted(&format!("({cause})"))))
            .collect::<Cell>(),
        Span::link("Explain", topic::explain_url(&it.topic, it.partition)),
    ]
}

/// Lists the balancer's `moves`, and then the other reassignments in `ongoing`.
pub(super) async fn add_card(
    cx: &Context,
    page: &mut Page,
    mut ongoing: BTreeMap<TopicPartition, OngoingReassignment>,
    moves: &[MoveStatus],
) -> Outcome<()> {
    let columns =
        ["Topic", "#Partition", "Adding", "Removing", "#Copied", "#Size", "#Progress", "Reason", ""];
    let empty = "No partition is moving. `ottla cluster balance` and `ottla reassign start` move replicas.";
    let mut table = Table::new(&columns, cx.empty(empty));
    moves.iter().filter(|it| cx.matches(&[&it.topic])).for_each(|it| table.push(balancer_row(it)));
    ongoing.retain(|partition, _| {
        let is_listed =
            |it: &MoveStatus| it.partition == partition.partition && *it.topic == *partition.topic;
        cx.matches(&[&*partition.topic]) && !moves.iter().any(is_listed)
    });
    let (states, sizes) = match ongoing.is_empty() {
        true => (BTreeMap::new(), BTreeMap::new()),
        false => (partition_states(&cx.client).await?, replica_sizes(cx, page).await?),
    };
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
            (_, Some((copied, total))) => progress(copied, total),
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
            Span::none(),
            Span::link("Explain", topic::explain_url(&partition.topic, partition.partition)),
        ]);
    }
    let card = Card::new("Moves")
        .note("An operator's own reassignment has no reason. Its progress compares the smallest new replica with the leader's local log.")
        .with(&Form::search(cx, "Topic name"));
    page.add(&card.with(&table.sortable(cx)));
    Ok(())
}

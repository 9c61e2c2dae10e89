//! The first page of a share group: its records by state.

use std::collections::BTreeMap;

use super::Reply;
use super::context::{Context, promptly};
use super::failure::Outcome;
use super::text::{self, Url};
use super::view::{Card, Facts, Notice, Page, Span, Table, Tone, row};
use crate::admin::group_offsets;
use crate::admin::groups::Group;
use crate::admin::queues::{self, DeadLetters, Queue, QueueFigures};

/// The heading of a column, and its cell.
type Column = (&'static str, fn(&QueueFigures) -> Span);

const FIGURES: [Column; 5] = [
    ("#Waiting", |it| count(it.waiting)),
    ("#In flight", |it| count(it.in_flight)),
    ("#Backing off", |it| count(it.backing_off)),
    ("#Awaiting dead letter", |it| count(it.awaiting_dead_letter)),
    ("#Oldest unsettled", age),
];

fn count(value: Option<i64>) -> Span {
    value.map_or_else(|| Span::muted("Unknown"), |_| Span::number(value))
}

fn age(figures: &QueueFigures) -> Span {
    match figures.oldest_unsettled_age_ms {
        None => Span::muted("Unknown"),
        Some(_) if figures.unsettled == Some(0) => Span::none().sorted_as(0),
        age => Span::duration(age),
    }
}

fn dead(letters: &DeadLetters) -> Span {
    match letters {
        DeadLetters::InTopic(topic, Some(count)) => {
            Span::link(&text::number(*count), Url::topic("/topic", topic))
        }
        DeadLetters::NoTopic => Span::muted("Not kept"),
        _ => count(None),
    }
}

pub(super) async fn records(cx: &Context, group: &Group, mut page: Page) -> Outcome<Reply> {
    let report = queues::report(&cx.client, &group.id).await?;
    // The public requests wait for a share coordinator or a leader that is down, so they are sent only if they can add something.
    let is_complete = report.as_ref().is_some_and(|it| it.partitions.values().all(|it| it.is_known()));
    let mut positions = BTreeMap::new();
    if !is_complete {
        match promptly(Box::pin(group_offsets::positions(&cx.client, group))).await {
            Ok(found) => positions = found,
            Err(error) if report.is_none() => return Err(error.into()),
            Err(error) => page.add(&cx.lacking("the lag", &error.into())),
        }
    }
    let mut queue = Queue::new(report.as_ref(), &positions);
    // After a failure, the ages are shown as unknown.
    let _failed = promptly(Box::pin(queue.fetch_missing_ages(&cx.client, &positions))).await;
    for note in queue.dead_letter_notes() {
        let explain = Span::link("Explain", Url::group("/group/explain", &group.id));
        page.add(&Notice::new(Tone::Bad, "Records wait for the dead-letter topic", &note).link(explain));
    }
    let uncounted = queue.dead_letters.note().filter(|_| queue.dead_letters != DeadLetters::NoTopic);
    for note in queue.unknown_notes().into_iter().chain(uncounted) {
        page.add(&Notice::new(Tone::Neutral, "Some figures are unknown", &note));
    }

    let mut rows = Vec::from_iter(&queue.partitions);
    let mut pager = cx.pager(rows.len());
    pager.presort(&mut rows, "Topic", &|((topic, _), _)| Span::text(topic));
    pager.presort(&mut rows, "Partition", &|((_, index), _)| Span::id(Some((*index).into())));
    pager.presort(&mut rows, "Unsettled", &|(_, it)| count(it.figures.unsettled));
    for (heading, cell) in FIGURES {
        pager.presort(&mut rows, &heading[1..], &|(_, it)| cell(&it.figures));
    }
    let shown = &rows[pager.rows()];
    let columns = [&["Topic", "#Partition", "#Unsettled"][..], &FIGURES.map(|it| it.0), &[""]].concat();
    let mut table = Table::new(&columns, "The group has not been assigned a partition yet.").paged(pager);
    for &(partition @ (topic, index), it) in shown {
        let reported = report.as_ref().and_then(|it| it.partitions.get(partition)).filter(|it| it.is_known());
        let oldest = reported.map(|it| it.oldest_offset()).or_else(|| positions.get(partition)?.offset);
        let link = oldest.map(|offset| {
            let url = Url::topic("/topic/records", topic).with("partition", &index.to_string());
            Span::link("Next records", url.with("from", "offset").with("at", &offset.to_string()))
        });
        let mut cells =
            row![Span::topic(topic), Span::id(Some((*index).into())), count(it.figures.unsettled)];
        cells.extend(FIGURES.map(|(_, cell)| vec![cell(&it.figures)]));
        cells.push(Vec::from_iter(link));
        table.push(cells);
    }
    let total = queue.total();
    let tiles = Facts::tiles(vec![
        ("Waiting", count(total.waiting)),
        ("In flight", count(total.in_flight)),
        ("Backing off", count(total.backing_off)),
        ("Dead", dead(&queue.dead_letters)),
        ("Oldest unsettled", age(&total)),
        ("Members", Span::count(group.members.len())),
        ("Coordinator", Span::text(&format!("Broker {}", group.coordinator))),
    ]);
    Ok(page.with(&tiles).with(&Card::default().with(&table)).into())
}

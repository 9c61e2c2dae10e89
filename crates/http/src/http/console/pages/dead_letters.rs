//! The dead letters in a topic, by origin and error.

use std::time::Duration;

use super::context::{Context, within};
use super::failure::{Needs as _, Outcome, Resource};
use super::form::{Field, Form};
use super::text::{self, Url};
use super::view::{Card, Cell, Notice, Span, Table, Tone, row};
use super::{Reply, topic};
use crate::admin::dead_letters::{self, Budget, LetterGroup, Selection};
use crate::admin::text::last_argument;

/// The page is computed inside a node.
const BUDGET: Budget = Budget { offsets: 100_000, time: Duration::from_secs(5), replayed_letters: 200_000 };
const PAGE_TIMEOUT: Duration = Duration::from_secs(20);
const FILTER_BYTES_MAX: usize = 1000;

pub(super) async fn list(cx: &Context) -> Outcome<Reply> {
    let topic = topic::load(cx).await?;
    let field = |name| {
        let value = cx.text(name).trim();
        (!value.is_empty()).then(|| value[..value.floor_char_boundary(FILTER_BYTES_MAX)].to_owned())
    };
    let all = Selection::all(&topic.name);
    let selection = Selection {
        origins: Vec::from_iter(field("origin")),
        error: field("error"),
        state_topic: field("state").unwrap_or_else(|| all.state_topic.clone()),
        ..all
    };
    let summary =
        within(PAGE_TIMEOUT, Box::pin(dead_letters::summarize(&cx.client, &selection, BUDGET, &|_, _| ())))
            .await;
    let summary = summary.needs("Read", Resource::Topic(&topic.name))?;
    let (mut page, argument) = (topic::frame(&topic), last_argument(&topic.name));
    if summary.unread_offsets > 0 {
        let detail = format!(
            "{} offsets are not read. `ottla dead-letters list {argument}` reads all.",
            text::number(summary.unread_offsets)
        );
        page.add(&Notice::new(Tone::Neutral, "This is a part of the topic", &detail));
    }
    summary.warnings.iter().for_each(|it| page.add(&Notice::new(Tone::Warning, it, "")));
    let columns = ["Origin", "Group", "#Letters", "#Pending", "#Stopped", "#Newest", "Error"];
    let mut table =
        Table::new(&columns, "No dead letters of share groups, Streams, Connect or Spring Kafka were found.");
    for it in &summary.groups {
        let state = |count: u64| Span::number(summary.has_state.then_some(count.cast_signed()));
        let group = it.group.iter().map(|group| Span::link(group, Url::group("/group", group)));
        table.push(row![
            Span::topic(&it.origin),
            Vec::from_iter(group.chain([Span::muted(it.kind.name())])),
            Span::number(Some(it.letters.cast_signed())),
            state(it.pending()),
            state(it.stopped),
            Span::duration(Some(cx.session.now().saturating_sub(it.newest).max(0))),
            error(&topic.name, it),
        ]);
    }
    let filter = Form::filter(cx, "Filter")
        .hidden("topic", &topic.name)
        .field(Field::text("origin", "Origin topic"))
        .field(Field::text("error", "Error contains"))
        .field(Field::text("state", "State topic").placeholder("Default"));
    let note = format!("`ottla dead-letters replay {argument}` delivers the pending letters again.");
    Ok(page.with(&Card::new("Dead letters").note(&note).with(&filter).with(&table.sortable(cx))).into())
}

fn error(topic: &str, group: &LetterGroup) -> Cell {
    let (partition, offset) = group.first;
    let first = Url::topic("/topic/record", topic).with("partition", &partition.to_string());
    let link = Span::button("First letter", first.with("offset", &offset.to_string()));
    let parts = [group.exception.as_deref().map(Span::code), group.message.as_deref().map(Span::text)];
    parts.into_iter().flatten().chain([link]).collect()
}

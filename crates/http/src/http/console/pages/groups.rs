//! The list of all groups, and of those that read one topic.

use super::context::Context;
use super::failure::Outcome;
use super::form::Form;
use super::text::Url;
use super::view::{Card, Cell, Page, Span, Table, Tone, row};
use super::{Reply, topic};
use crate::admin::activity::{GroupOrder, GroupQuery, GroupRow};
use crate::telemetry::text::counted;

const TOPICS_SHOWN: usize = 2;

pub(super) fn state(state: &str) -> Span {
    let tone = match state {
        "Stable" => Tone::Good,
        "Empty" | "Dead" => Tone::Neutral,
        _ => Tone::Warning,
    };
    Span::badge(tone, state)
}

pub(super) fn lag_time(row: &GroupRow) -> Span {
    Span::duration(row.lag_seconds.map(|seconds| (seconds * 1000.0) as i64))
}

fn lag(group: &GroupRow) -> Cell {
    let (mut cell, count) = (vec![Span::number(group.lag_records)], group.uncommitted_partitions);
    cell.extend(
        (count > 0)
            .then(|| Span::muted(&format!("excludes {} without a commit", counted(count, "partition")))),
    );
    cell
}

fn topics(group: &GroupRow) -> Cell {
    if group.is_restricted {
        return Span::muted("Needs Describe on the group").into();
    }
    let mut cell: Cell = group.topics.iter().take(TOPICS_SHOWN).map(|name| Span::topic(name)).collect();
    let others = group.topic_count.saturating_sub(cell.len());
    cell.extend((others > 0).then(|| Span::muted(&format!("and {others} more"))));
    cell
}

pub(super) async fn list(cx: &Context) -> Outcome<Reply> {
    with_groups(cx, Page::new("Groups"), None).await
}

pub(super) async fn of_topic(cx: &Context) -> Outcome<Reply> {
    let topic = topic::load(cx).await?;
    with_groups(cx, topic::frame(&topic), Some(&topic.name)).await
}

async fn with_groups(cx: &Context, mut page: Page, topic: Option<&str>) -> Outcome<Reply> {
    // Coordinators page by name and by descending lag. Any other order needs all groups.
    let is_by_lag = cx.text("sort") == "-lag" || !cx.is_set("sort") && cx.text("order") == "lag";
    let pager_of = |total: usize| if is_by_lag { cx.pager(total).presorted() } else { cx.pager(total) };
    let wanted = pager_of(i32::MAX as usize).rows();
    let mut query = GroupQuery {
        name_contains: cx.text("q").trim().to_owned(),
        topic: topic.map(str::to_owned),
        order: if is_by_lag { GroupOrder::Lag } else { GroupOrder::Name },
        skip: wanted.start,
        limit: wanted.len(),
        id: None,
    };
    let mut found = cx.client.group_summaries(&query).await?;
    let pager = pager_of(found.total);
    if pager.rows().start != query.skip {
        query.skip = pager.rows().start;
        found = cx.client.group_summaries(&query).await?;
    }
    for (broker, error) in found.failures {
        page.add(&cx.lacking(&format!("the groups of broker {broker}"), &error.into()));
    }
    let empty = match topic {
        Some(_) => "No group that you may describe reads this topic.",
        None => {
            "There are no groups that you may describe. A consumer creates one when it subscribes with a `group.id`."
        }
    };
    let columns = ["Group", "State", "Protocol", "#Members", "Topics", "#Lag", "#Lag time"];
    let mut table = Table::new(&columns, cx.empty(empty)).paged(pager);
    for it in &found.groups {
        let mut protocol = vec![Span::text(&it.kind)];
        let is_special = it.kind == "classic" && !["", "consumer"].contains(&it.protocol_type.as_str());
        protocol.extend(is_special.then(|| Span::muted(&it.protocol_type)));
        table.push(row![
            Span::link(&it.id, Url::group("/group", &it.id)),
            if it.is_paused { Span::badge(Tone::Warning, "Paused") } else { state(&it.state) },
            protocol,
            if it.is_restricted { Span::none() } else { Span::count(it.members) },
            topics(it),
            lag(it),
            lag_time(it),
        ]);
    }
    let search = topic.iter().fold(Form::search(cx, "Group name"), |form, name| form.hidden("topic", name));
    Ok(page.with(&Card::default().with(&search).with(&table)).into())
}

//! One group: its offsets, members and rebalances, and the forms that pause, resume and delete it.

use std::collections::BTreeMap;
use std::time::Duration;

use super::context::{Context, promptly};
use super::failure::{Needs as _, Outcome, Resource};
use super::form::Form;
use super::text::{self, Url, named};
use super::view::{Card, Cell, Facts, Notice, Page, Span, Table, Tone, row};
use super::{Done, Reply, explain, group_queue, groups as group_list};
use crate::admin::activity::GroupQuery;
use crate::admin::explain::mirror::held_group;
use crate::admin::group_control::{self, GroupActivity};
use crate::admin::group_offsets::{self, Position};
use crate::admin::groups::{self, Group, GroupMember, GroupType};
use crate::admin::items::{Partition, by_topic};
use crate::admin::record::scan::first_timestamps;
use crate::types::CollectBTree;

/// How long the members have to give up their partitions. The whole request must end within 25 s.
pub(super) const REVOKE_TIMEOUT: Duration = Duration::from_secs(18);
const ASSIGNED_TOPICS_SHOWN: usize = 20;

/// The group that the request names.
pub(super) struct LoadedGroup {
    pub(super) group: Group,
    /// `None` if the coordinator is an older release.
    activity: Option<GroupActivity>,
}

impl LoadedGroup {
    pub(super) async fn load(cx: &Context) -> Outcome<LoadedGroup> {
        let id = cx.text("group");
        let group = groups::describe(&cx.client, id).await.needs("Describe", Resource::Group(id))?;
        Ok(LoadedGroup { group, activity: group_control::activity(&cx.client, id).await.ok().flatten() })
    }

    pub(super) fn is_paused(&self) -> bool {
        self.activity.as_ref().is_some_and(GroupActivity::is_paused)
    }

    /// The heading and the tabs of a group's pages.
    pub(super) fn frame(&self) -> Page {
        let group = &self.group;
        let url = |path| Url::group(path, &group.id);
        let tabs = [
            (if group.group_type == GroupType::Share { "Queue" } else { "Offsets" }, "/group"),
            ("Members", "/group/members"),
            ("Rebalances", "/group/rebalances"),
            ("Explain", "/group/explain"),
        ];
        let state = if self.is_paused() { "Paused" } else { group.state.as_str() };
        let badges = vec![group_list::state(state), Span::badge(Tone::Neutral, group.group_type.name())];
        let mut page = Page {
            tabs: tabs.map(|(label, path)| (label, url(path))).into(),
            badges,
            ..Page::new(&group.id)
        }
        .under("Groups", Url::new("/groups"));
        if let Some(control) = self.activity.as_ref().and_then(|it| it.control.as_ref()) {
            let title =
                if control.is_paused { "The group is paused" } else { "A pause or a seek is in progress" };
            let detail =
                format!("Requested by {} at {} UTC.", control.principal, text::time(control.since_ms));
            page.add(&Notice::new(Tone::Warning, title, &detail));
        }
        if let Some(mirror) = self.activity.as_ref().and_then(|it| it.holding_mirror.as_deref()) {
            page.add(&explain::notice(&held_group(mirror, group.members.len())));
        }
        if self.is_paused() {
            page.actions.push(Span::primary("Resume", url("/group/resume")));
        } else if matches!(group.group_type, GroupType::Classic | GroupType::Consumer) {
            page.actions.push(Span::button("Pause", url("/group/pause")));
        }
        page.action(Span::button("Reset offsets", url("/group/reset")))
            .action(Span::button("Delete", url("/group/delete")).class("button danger"))
    }
}

pub(super) fn subpage(title: &str, group: &str) -> Page {
    Page::new(title).under("Groups", Url::new("/groups")).under(group, Url::group("/group", group))
}

/// The age of the oldest unread record of each partition that lags. It is missing where the user may not read the topic.
async fn lag_times(cx: &Context, rows: &[(Partition, Position<'_>)]) -> BTreeMap<Partition, i64> {
    let behind = rows.iter().filter(|(_, it)| it.lag > Some(0));
    let unread = behind
        .filter_map(|(partition, it)| Some((partition.clone(), it.offset?..it.end_offset?)))
        .collect_btree();
    let found = promptly(Box::pin(first_timestamps(&cx.client, unread))).await.unwrap_or_default();
    let now = cx.session.now();
    found
        .into_iter()
        .map(|(partition, ms)| (partition, ms.map_or(0, |ms| now.saturating_sub(ms))))
        .collect_btree()
}

pub(super) async fn offsets(cx: &Context) -> Outcome<Reply> {
    let loaded = LoadedGroup::load(cx).await?;
    let (group, mut page) = (&loaded.group, loaded.frame());
    if group.group_type == GroupType::Share {
        return Box::pin(group_queue::records(cx, group, page)).await;
    }
    let positions = match promptly(Box::pin(group_offsets::positions(&cx.client, group))).await {
        Ok(positions) => positions,
        Err(error) => {
            page.add(&cx.lacking("the lag", &error.into()));
            group_offsets::committed(&cx.client, group).await?
        }
    };
    let uncommitted = promptly(Box::pin(group_offsets::count_uncommitted(&cx.client, &positions))).await;
    if let Some(caveat) = groups::lag_caveat(uncommitted.unwrap_or(0)) {
        page.add(&Notice::new(Tone::Neutral, "The lag is partial", &caveat));
    }
    let mut positions: Vec<(Partition, Position<'_>)> = Vec::from_iter(positions);
    let mut pager = cx.pager(positions.len());
    let items = positions.as_mut_slice();
    pager.presort(items, "Topic", &|((topic, _), _)| Span::text(topic));
    pager.presort(items, "Partition", &|((_, index), _)| Span::id(Some((*index).into())));
    pager.presort(items, "Offset", &|(_, it)| Span::id(it.offset));
    pager.presort(items, "End offset", &|(_, it)| Span::id(it.end_offset));
    pager.presort(items, "Lag", &|(_, it)| Span::number(it.lag));
    pager.presort(items, "Member", &|(_, it)| {
        it.member.map_or_else(Span::none, |it| Span::text(&it.client_id))
    });
    let shown = &positions[pager.rows()];
    let ages = lag_times(cx, shown).await;
    let columns = ["Topic", "#Partition", "#Offset", "#End offset", "#Lag", "#Lag time", "Member", ""];
    let mut table =
        Table::new(&columns, "The group has no committed offsets and no assigned partitions.").paged(pager);
    for (partition @ (topic, index), it) in shown {
        let next = it.offset.map(|offset| {
            let url = Url::topic("/topic/records", topic).with("partition", &index.to_string());
            Span::link("Next records", url.with("from", "offset").with("at", &offset.to_string()))
        });
        table.push(row![
            Span::topic(topic),
            Span::id(Some((*index).into())),
            Span::id(it.offset),
            it.error
                .as_ref()
                .map_or_else(|| Span::id(it.end_offset), |error| Span::badge(Tone::Bad, error.code.name())),
            Span::number(it.lag),
            Span::duration(if it.lag == Some(0) { Some(0) } else { ages.get(partition).copied() }),
            it.member.map_or_else(Span::none, |member| Span::text(named(&member.client_id))),
            Vec::from_iter(next),
        ]);
    }
    let lags = positions.iter().filter_map(|(_, it)| it.lag);
    let query = GroupQuery { id: Some(group.id.clone()), limit: 1, ..GroupQuery::default() };
    let summary =
        promptly(Box::pin(cx.client.group_summaries(&query))).await.ok().and_then(|mut it| it.groups.pop());
    let longest = summary.as_ref().map_or_else(Span::none, group_list::lag_time);
    let tiles = Facts::tiles(vec![
        ("Lag", Span::number(lags.map(|lag| lag.max(0)).reduce(i64::saturating_add))),
        ("Longest lag time", longest),
        ("Members", Span::count(group.members.len())),
        ("Assignor", if group.assignor.is_empty() { Span::none() } else { Span::text(&group.assignor) }),
        ("Coordinator", Span::text(&format!("Broker {}", group.coordinator))),
    ]);
    Ok(page.with(&tiles).with(&Card::default().with(&table)).into())
}

fn assignment(member: &GroupMember) -> Cell {
    let topics = by_topic(&member.assignment);
    let shown = topics.iter().take(ASSIGNED_TOPICS_SHOWN);
    let mut cell: Cell = shown
        .flat_map(|(topic, indexes)| [Span::topic(topic), Span::muted(&text::ranges(indexes))])
        .collect();
    match topics.len() {
        0 => cell.push(Span::muted("No partitions")),
        count if count > ASSIGNED_TOPICS_SHOWN => {
            cell.push(Span::muted(&format!("and {} more topics", count - ASSIGNED_TOPICS_SHOWN)))
        }
        _ => {}
    }
    cell
}

pub(super) async fn members(cx: &Context) -> Outcome<Reply> {
    let loaded = LoadedGroup::load(cx).await?;
    let pager = cx.pager(loaded.group.members.len());
    let shown = &loaded.group.members[pager.rows()];
    let columns = ["Client id", "Host", "Member id", "Instance id", "Assignment"];
    let mut table = Table::new(
        &columns,
        "The group has no members. Its consumers have stopped, or they assign partitions themselves.",
    )
    .paged(pager);
    for it in shown {
        table.push(row![
            Span::link(&it.client_id, Url::new("/clients").with("q", &it.client_id)),
            Span::code(&it.host),
            Span::code(&it.id),
            it.instance_id.as_deref().map_or_else(Span::none, Span::text),
            assignment(it),
        ]);
    }
    Ok(loaded.frame().with(&Card::default().with(&table)).into())
}

pub(super) async fn rebalances(cx: &Context) -> Outcome<Reply> {
    let loaded = LoadedGroup::load(cx).await?;
    let empty = match loaded.activity {
        Some(_) => "The group has not rebalanced since its coordinator loaded it.",
        None => "The coordinator did not report a history. It may run an older release.",
    };
    let mut table = Table::new(&["Time (UTC)", "#Epoch", "Cause", "Member", "#Took"], empty);
    for it in loaded.activity.iter().flat_map(|activity| &activity.rebalances) {
        let mut cause = vec![Span::text(it.cause.summary())];
        cause.extend(it.reason.as_ref().map(|reason| Span::muted(&format!("({reason})"))));
        let member =
            it.member.iter().flat_map(|member| [Span::text(&member.client_id), Span::muted(&member.host)]);
        table.push(row![
            Span::time(it.time_ms),
            Span::id(Some(it.epoch.into())),
            cause,
            member.collect::<Cell>(),
            it.duration_ms
                .map_or_else(|| Span::badge(Tone::Warning, "In progress"), |ms| Span::duration(Some(ms))),
        ]);
    }
    Ok(loaded.frame().with(&Card::default().with(&table.sortable(cx))).into())
}

fn confirmation(cx: &Context, title: &str, consequence: &str, form: Form<'_>) -> Reply {
    let id = cx.text("group");
    let card = Card::default()
        .with(&Notice::new(Tone::Neutral, "", consequence))
        .with(&form.cancel(Url::group("/group", id)));
    subpage(title, id).with(&card).into()
}

/// The result of a pause, a resume or a seek that has warnings.
pub(super) fn warnings_page(title: &str, id: &str, warnings: &[String]) -> Option<Reply> {
    if warnings.is_empty() {
        return None;
    }
    let done =
        Notice::new(Tone::Good, title, "").link(Span::link("Open the group", Url::group("/group", id)));
    let mut page = subpage(title, id).with(&done);
    for warning in warnings {
        page.add(&Notice::new(Tone::Warning, "", warning));
    }
    Some(page.into())
}

pub(super) async fn pause_form(cx: &Context) -> Outcome<Reply> {
    let consequence =
        "The members give up their partitions and keep running. Lag grows until you resume the group.";
    Ok(confirmation(cx, "Pause the group", consequence, Form::post(cx, cx.url.clone(), "Pause group")))
}

pub(super) async fn pause(cx: &Context) -> Outcome<Reply> {
    let id = cx.text("group");
    let paused =
        group_control::pause(&cx.client, id, REVOKE_TIMEOUT).await.needs("Read", Resource::Group(id))?;
    Ok(warnings_page("The group is paused", id, &paused.warnings)
        .unwrap_or_else(|| Url::group("/group", id).into()))
}

pub(super) async fn resume_form(cx: &Context) -> Outcome<Reply> {
    let consequence = "The members get their partitions back and continue at the committed offsets.";
    Ok(confirmation(cx, "Resume the group", consequence, Form::post(cx, cx.url.clone(), "Resume group")))
}

pub(super) async fn resume(cx: &Context) -> Outcome<Reply> {
    let id = cx.text("group");
    let resumed = group_control::resume(&cx.client, id).await.needs("Read", Resource::Group(id))?;
    Ok(warnings_page("The group is resumed", id, &resumed.warnings)
        .unwrap_or_else(|| Done::Resumed.then(Url::group("/group", id))))
}

pub(super) async fn delete_form(cx: &Context) -> Outcome<Reply> {
    let consequence =
        "The committed offsets are deleted, and this cannot be undone. The group must have no members.";
    Ok(confirmation(
        cx,
        "Delete the group",
        consequence,
        Form::post(cx, cx.url.clone(), "Delete group").dangerous(),
    ))
}

pub(super) async fn delete(cx: &Context) -> Outcome<Reply> {
    let id = cx.text("group");
    groups::delete(&cx.client, id).await.needs("Delete", Resource::Group(id))?;
    Ok(Done::Deleted.then(Url::new("/groups")))
}

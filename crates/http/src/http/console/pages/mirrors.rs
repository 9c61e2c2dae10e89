//! The mirrors, with the state and the lag of their topics and groups.

use super::context::Context;
use super::failure::{Needs as _, Outcome, Resource};
use super::form::Form;
use super::text::Url;
use super::view::{Card, Cell, Facts, Notice, Page, Span, Table, Tone, row};
use super::{Reply, explain};
use crate::admin::explain::mirror::findings;
use crate::admin::health::Diagnosis;
use crate::admin::mirrors::{self, Lag, MirrorView};
use crate::schema::mirror::{GroupLocation, MirrorQuery};

const LAG_COLUMNS: [&str; 6] =
    ["#Lag", "#Lag time", "#Per second", "#Progress", "#Time left", "#Last contact"];
const LAG_NOTE: &str = "Lag and progress are as of the last contact with the source.";

fn url(path: &'static str, mirror: &str) -> Url {
    Url::new(path).with("mirror", mirror)
}

fn state(name: &str) -> Span {
    let tone = match name {
        "FAILED" => Tone::Bad,
        "MIRRORING" | "FORWARDING" | "STOPPED" | "MIXED" => Tone::Neutral,
        _ => Tone::Warning,
    };
    Span::badge(tone, name)
}

fn lag_table(columns: &[&'static str], empty: &str) -> Table {
    Table::new(&[columns, LAG_COLUMNS.as_slice()].concat(), empty)
}

fn with_lag(mut cells: Vec<Cell>, lag: Lag) -> Vec<Cell> {
    let percent = lag.progress.map(|share| (share * 100.0) as i64);
    cells.extend(row![
        Span::number(lag.records),
        Span::duration(lag.ms),
        Span::size(lag.bytes_per_second.map(i64::unsigned_abs)),
        percent.map_or_else(Span::none, |it| Span::text(&format!("{it}%")).sorted_as(it)),
        Span::duration(lag.eta_ms),
        Span::duration(lag.contact_age_ms),
    ]);
    cells
}

fn with_problems(cx: &Context, mut page: Page, views: &[MirrorView]) -> Page {
    for finding in Diagnosis::of_mirrors(views, cx.session.now()).findings() {
        page.add(&explain::notice(&finding));
    }
    page
}

/// Says on a topic's page that the topic is a copy.
pub(super) async fn add_notices(cx: &Context, topic: &str, page: &mut Page) {
    let Some(mirror) = cx.session.mirror_of(topic) else { return };
    for finding in Box::pin(findings(&cx.client, &mirror, topic, None)).await {
        page.add(&explain::notice(&finding).link(Span::link("Show the mirror", url("/mirror", &mirror))));
    }
}

pub(super) async fn list(cx: &Context) -> Outcome<Reply> {
    let (query, mut views) = (MirrorQuery::default(), Vec::new());
    // A cluster without mirrors may have brokers of an older release, which would close the connection.
    if cx.session.has_mirrors() {
        views = Box::pin(mirrors::describe(&cx.client, &query))
            .await
            .needs("Describe", Resource::Cluster)?
            .mirrors;
    }
    let empty = "This cluster has no mirror. `ottla mirror create` copies topics from another cluster.";
    let mut table = lag_table(&["Name", "Source", "State", "#Topics"], empty);
    for it in &views {
        let cells = row![
            Span::link(&it.mirror.name, url("/mirror", &it.mirror.name)),
            Span::text(&it.mirror.bootstrap_servers),
            state(it.state()),
            Span::count(it.topics.len()),
        ];
        table.push(with_lag(cells, it.lag()));
    }
    let card = Card::default().with(&table.sortable(cx));
    Ok(with_problems(cx, Page::new("Mirrors"), &views).with(&card).into())
}

/// The mirror that the request names, and the top of its pages.
async fn load(cx: &Context) -> Outcome<(MirrorView, Page)> {
    let name = cx.text("mirror");
    let view =
        Box::pin(mirrors::describe_one(&cx.client, name, None)).await.needs("Describe", Resource::Cluster)?;
    let tabs = vec![("Topics", url("/mirror", name)), ("Groups", url("/mirror/groups", name))];
    let page = Page { tabs, badges: vec![state(view.state())], ..Page::new(name) }
        .under("Mirrors", Url::new("/mirrors"))
        .action(Span::button("Refresh", cx.url.clone()));
    let facts = Facts::list(vec![
        ("Source", Span::text(&view.mirror.bootstrap_servers)),
        ("Source cluster id", Span::code(&view.mirror.source_cluster_id)),
        ("Coordinator", Span::id(view.coordinator.map(i64::from))),
        ("Throttle per second", Span::size(view.mirror.options.throttle)),
        ("Age of group offsets", Span::duration(view.sync.as_ref().and_then(|it| it.groups_age_ms))),
    ]);
    let page = with_problems(cx, page, std::slice::from_ref(&view)).with(&Card::default().with(&facts));
    Ok((view, page))
}

pub(super) async fn topics(cx: &Context) -> Outcome<Reply> {
    let (view, mut page) = load(cx).await?;
    let mut table = lag_table(&["Topic", "State"], cx.empty("The mirror has no topics."));
    for it in view.topics.iter().filter(|it| cx.matches(&[it.name.as_str()])) {
        let mut status = vec![state(it.topic.state.name())];
        status.extend([it.errors(), it.notes()].concat().first().map(|line| Span::muted(line)));
        table.push(with_lag(row![Span::topic(&it.name), status], it.lag()));
    }
    if let Some(sync) = &view.sync {
        for (topic, why) in sync.skipped_topics.iter().filter(|it| cx.matches(&[it.0.as_str()])) {
            let status = vec![Span::badge(Tone::Warning, "Not mirrored"), Span::muted(why)];
            table.push(with_lag(row![Span::text(topic), status], Lag::default()));
        }
        if !sync.missing_users.is_empty() {
            let title = "This cluster lacks SCRAM users of the source";
            page.add(&Notice::new(Tone::Warning, title, "").item(&sync.missing_users.join(", ")));
        }
        for note in sync.membership_notes() {
            page.add(&Notice::new(Tone::Warning, "The groups of users differ from the source's", &note));
        }
    }
    let search = Form::search(cx, "Topic name").hidden("mirror", cx.text("mirror"));
    let card = Card::new("Topics").note(LAG_NOTE).with(&search).with(&table.sortable(cx));
    Ok(page.with(&card).into())
}

pub(super) async fn groups(cx: &Context) -> Outcome<Reply> {
    let (view, page) = load(cx).await?;
    let columns = [
        "Group",
        "Reads from",
        "#Source members",
        "#Local members",
        "#Partitions ahead of the copy",
        "Error",
    ];
    let mut table = Table::new(&columns, "The mirror has reported no groups.");
    for it in view.sync.iter().flat_map(|sync| &sync.groups) {
        table.push(row![
            Span::link(&it.group, Url::group("/group", &it.group)),
            Span::text(if it.location == GroupLocation::Source { "The source" } else { "This cluster" }),
            Span::count(it.source_members as usize),
            Span::count(it.local_members as usize),
            Span::count(it.clamped_partitions as usize),
            it.error.as_deref().map_or_else(Span::none, Span::text),
        ]);
    }
    Ok(page.with(&Card::new("Groups").with(&table.sortable(cx))).into())
}

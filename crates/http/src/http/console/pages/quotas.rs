//! Lists, sets and removes client quotas.

use std::collections::BTreeMap;

use super::context::{Context, propagated};
use super::failure::{Needs as _, Outcome, Resource, invalid};
use super::form::{Field, Form};
use super::text::{self, Url, named};
use super::view::{Card, Facts, Page, Span, Table, Tone, row};
use super::{Done, Reply};
use crate::admin::doubts;
use crate::admin::quotas::{self, QuotaEntity};

/// The entity type, its label, and the field that selects its default entity.
const ENTITY_TYPES: [(&str, &str, &str); 3] = [
    ("user", "User", "default-user"),
    ("client-id", "Client id", "default-client-id"),
    ("ip", "IP address", "default-ip"),
];
const IP_QUOTA: &str = "connection_creation_rate";
const QUOTAS: [(&str, &str); 5] = [
    ("producer_byte_rate", "Produced bytes per second"),
    ("consumer_byte_rate", "Fetched bytes per second"),
    ("request_percentage", "Percentage of one thread's time"),
    ("controller_mutation_rate", "Partitions created or deleted per second"),
    (IP_QUOTA, "New connections per second (IP addresses only)"),
];

fn entity_name(entity: &QuotaEntity, kind: &str) -> Span {
    match entity.get(kind) {
        None => Span::none(),
        Some(None) => Span::badge(Tone::Neutral, "default"),
        Some(Some(name)) => Span::text(named(name)),
    }
}

fn edit_url(entity: &QuotaEntity) -> Url {
    ENTITY_TYPES.iter().fold(Url::new("/quotas/edit"), |url, (kind, _, default)| match entity.get(*kind) {
        None => url,
        Some(None) => url.with(default, "1"),
        Some(Some(name)) => url.with(kind, name),
    })
}

/// In the form for a new quota, an empty name leaves the type out. In a link it is a name.
fn requested(cx: &Context, keeps_empty_names: bool) -> Outcome<QuotaEntity> {
    let mut entity = QuotaEntity::new();
    for (kind, label, default) in ENTITY_TYPES {
        let name = cx.fields.get(kind).filter(|name| keeps_empty_names || !name.is_empty());
        if name.is_some() && cx.is_set(default) {
            return Err(invalid(format!("{label}: enter a name or choose the default, not both")));
        }
        if name.is_some() || cx.is_set(default) {
            entity.insert(kind.to_owned(), name.map(str::to_owned));
        }
    }
    if entity.is_empty() { Err(invalid("Choose a user, a client id or an IP address")) } else { Ok(entity) }
}

async fn values_of(cx: &Context, entity: &QuotaEntity) -> Outcome<BTreeMap<String, f64>> {
    let listed = quotas::list(&cx.client, entity, &[], true).await;
    Ok(listed.needs("DescribeConfigs", Resource::Cluster)?.remove(entity).unwrap_or_default())
}

pub(super) async fn list(cx: &Context) -> Outcome<Reply> {
    let listed = quotas::list(&cx.client, &QuotaEntity::new(), &[], false).await;
    let mut listed = Vec::from_iter(listed.needs("DescribeConfigs", Resource::Cluster)?);
    listed.retain(|(entity, _)| cx.matches(&Vec::from_iter(entity.values().flatten().map(String::as_str))));
    let pager = cx.pager(listed.len());
    let shown = &listed[pager.rows()];
    let columns = [
        "User",
        "Client id",
        "IP address",
        "#Produce",
        "#Fetch",
        "#Request time",
        "#Mutations",
        "#Connections",
        "",
    ];
    let mut table =
        Table::new(&columns, cx.empty("There are no quotas, so no client is throttled.")).paged(pager);
    for (entity, values) in shown {
        let mut row = Vec::from(ENTITY_TYPES.map(|(kind, ..)| vec![entity_name(entity, kind)]));
        row.extend(QUOTAS.map(|(key, _)| match values.get(key) {
            None => vec![Span::none()],
            Some(rate) if key.ends_with("byte_rate") => {
                vec![Span::text(&format!("{}/s", text::size(*rate as u64))).sorted_as(*rate as i64)]
            }
            Some(value) => {
                let unit = if key.ends_with("rate") { "/s" } else { "%" };
                vec![Span::text(&format!("{value}{unit}")).sorted_as((*value * 1000.0) as i64)]
            }
        }));
        row.extend(row![Span::link("Edit", edit_url(entity))]);
        table.push(row);
    }
    let card = Card::default().with(&Form::search(cx, "User, client id or IP address")).with(&table);
    Ok(Page::new("Quotas").action(Span::primary("Add quota", Url::new("/quotas/new"))).with(&card).into())
}

fn subpage(title: &str) -> Page {
    Page::new(title).under("Quotas", Url::new("/quotas"))
}

pub(super) async fn new(cx: &Context) -> Outcome<Reply> {
    let mut form = Form::post(cx, Url::new("/quotas/new"), "Add quota").cancel(Url::new("/quotas"));
    for (kind, label, default) in ENTITY_TYPES {
        let every = Field::new("checkbox", default, &format!("{label}: all that have no quota of their own"));
        form = form.field(Field::text(kind, label)).field(every);
    }
    let form = QUOTAS
        .iter()
        .fold(form, |form, (key, label)| form.field(Field::text(key, label).placeholder("No limit")));
    let note = "A quota applies to a user, a client id, both together, or an IP address. Each broker enforces it by itself.";
    Ok(subpage("Add a quota").with(&Card::new("Quota").note(note).with(&form)).into())
}

pub(super) async fn edit(cx: &Context) -> Outcome<Reply> {
    let entity = requested(cx, true)?;
    let values = values_of(cx, &entity).await?;
    let mut form = Form::post(cx, edit_url(&entity), "Save").cancel(Url::new("/quotas"));
    for (key, label) in QUOTAS.into_iter().filter(|(key, _)| (*key == IP_QUOTA) == entity.contains_key("ip"))
    {
        let value = values.get(key).map(f64::to_string).unwrap_or_default();
        form = form.field(Field::text(key, label).placeholder("No limit").value(&value));
    }
    let names = ENTITY_TYPES.iter().filter(|(kind, ..)| entity.contains_key(*kind));
    let facts = Facts::list(names.map(|(kind, label, _)| (*label, entity_name(&entity, kind))).collect());
    let card = Card::new("Quota").note("Clear a field to remove that limit.").with(&facts).with(&form);
    Ok(subpage("Edit a quota").with(&card).into())
}

pub(super) async fn create(cx: &Context) -> Outcome<Reply> {
    alter(cx, &requested(cx, false)?, false).await
}

pub(super) async fn save(cx: &Context) -> Outcome<Reply> {
    alter(cx, &requested(cx, true)?, true).await
}

async fn alter(cx: &Context, entity: &QuotaEntity, removes_empty: bool) -> Outcome<Reply> {
    let mut changes = Vec::new();
    for (key, _) in QUOTAS {
        match cx.fields.get(key).map(str::trim) {
            Some("") if removes_empty => changes.push((key.to_owned(), None)),
            None | Some("") => {}
            Some(value) => changes.push((key.to_owned(), Some(quotas::parse_value(key, value)?))),
        }
    }
    if changes.is_empty() {
        return Err(invalid("Enter at least one limit"));
    }
    quotas::alter(&cx.client, entity, &changes, false).await.needs("AlterConfigs", Resource::Cluster)?;
    let is_current =
        |values: BTreeMap<String, f64>| changes.iter().all(|(key, value)| values.get(key) == value.as_ref());
    propagated(&|| Box::pin(async { values_of(cx, entity).await.map_or(true, is_current) })).await;
    let values = changes.iter().filter_map(|(key, _)| doubts::setting(key, cx.text(key)));
    let warnings: Vec<String> = values.chain(doubts::quota_entity(entity)).collect();
    Ok(Done::Saved.with_warnings(&warnings, Url::new("/quotas")))
}

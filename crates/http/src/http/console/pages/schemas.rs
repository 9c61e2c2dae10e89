//! Subjects, their versions, and the differences between versions.

pub(super) mod produce;
mod register;

use std::time::Duration;

use askama::Template;

use super::Reply;
use super::context::{Context, promptly};
use super::failure::Outcome;
use super::form::{Field, Form};
use super::record_view::Runs;
use super::routes::{Route, route};
use super::text::Url;
use super::view::{Card, Facts, Notice, Page, Span, Table, Tone, row};
use crate::admin::record::conversion::Decoder;
use crate::admin::schemas::{RecordDecoder, SchemaClient, SchemaEntry, Setting, diff, if_found};

const TEXT_BYTES_MAX: usize = 1 << 20;
/// A list offers the newest versions. Older ones are reached by their URL.
const VERSION_CHOICES_MAX: usize = 1000;

pub(super) static ROUTES: &[Route] = &[
    route!("/schemas", list),
    route!("/schemas/new", register::form, register::submit),
    route!("/schema", show),
    route!("/schema/compare", compare),
];

/// A client with the user's rights. It has its own connection, so a request that it abandons does not hold up the page's others.
fn client(cx: &Context) -> SchemaClient {
    SchemaClient::new(Box::new(cx.client.sibling()), Duration::ZERO)
}

/// The decoder for the topic of the request. It connects when a record first needs a schema.
pub(super) fn decoder(cx: &Context) -> Option<Box<dyn Decoder>> {
    let context = cx.session.schema_context(cx.text("topic"))?;
    Some(Box::new(RecordDecoder::for_page(client(cx), context.trim())))
}

fn url(path: &'static str, subject: &str, version: Option<i32>) -> Url {
    version
        .iter()
        .fold(Url::new(path).with("subject", subject), |url, it| url.with("version", &it.to_string()))
}

#[derive(Default, Template)]
#[template(path = "schema_text.html")]
struct SchemaText {
    runs: Runs,
    is_truncated: bool,
}

impl askama::filters::HtmlSafe for SchemaText {}

impl SchemaText {
    fn new(text: &str, is_diff: bool) -> SchemaText {
        let mut shown = SchemaText { is_truncated: text.len() > TEXT_BYTES_MAX, ..SchemaText::default() };
        for line in text[..text.floor_char_boundary(TEXT_BYTES_MAX)].split_inclusive('\n') {
            let class = match line.chars().next().filter(|_| is_diff) {
                Some('+') => "added",
                Some('-') => "removed",
                Some('@') => "json-key",
                _ => "",
            };
            shown.runs.push(class, line.as_bytes(), &['\n', '\t']);
        }
        shown
    }
}

/// The version, the id and the format.
fn summary(entry: &SchemaEntry) -> [Span; 3] {
    let [version, id] = [entry.version, entry.id].map(|number| Span::id(number.map(i64::from)));
    [version, id, Span::text(entry.document.schema_type.name())]
}

async fn list(cx: &Context) -> Outcome<Reply> {
    let (client, mut page) = (client(cx), Page::new("Schemas"));
    let mut subjects = client.subjects(false).await?;
    subjects.retain(|subject| cx.matches(&[subject]));
    let mut pager = cx.pager(subjects.len());
    pager.presort(&mut subjects, "Subject", &|subject| Span::text(subject));
    let (subjects, mut details) = (&subjects[pager.rows()], Vec::new());
    let load = async {
        for subject in subjects {
            // A user may be allowed to list a subject, but not to read it.
            match client.version(subject, None).await {
                Err(error) if error.is_retriable() => return Err(error),
                latest => details.push(latest.ok().as_ref().map(summary)),
            }
        }
        Ok(())
    };
    if let Err(error) = promptly(Box::pin(load)).await {
        page.add(&cx.lacking("all latest versions", &error.into()));
    }
    let empty =
        "There are no subjects that you may describe. A serializer registers one with its first record.";
    let mut table =
        Table::new(&["Subject", "Format", "#Latest version", "#Id"], cx.empty(empty)).paged(pager);
    details.resize(subjects.len(), None);
    for (subject, details) in subjects.iter().zip(details) {
        let [version, id, format] = details.unwrap_or_else(|| [(); 3].map(|()| Span::none()));
        table.push(row![Span::link(subject, url("/schema", subject, None)), format, version, id]);
    }
    let card = Card::default().with(&Form::search(cx, "Subject name")).with(&table);
    Ok(page.action(Span::primary("Register a schema", Url::new("/schemas/new"))).with(&card).into())
}

fn version_field(name: &'static str, label: &str, versions: &[i32], shown: &SchemaEntry) -> Field {
    let mut choices = Vec::from_iter(versions.iter().rev().take(VERSION_CHOICES_MAX).copied());
    choices.extend(shown.version.filter(|it| !choices.contains(it)));
    let field = Field::select(name, label, &[]).value(&shown.version.unwrap_or_default().to_string());
    choices.iter().map(i32::to_string).fold(field, |field, it| field.option(&it, &it))
}

async fn show(cx: &Context) -> Outcome<Reply> {
    let (client, subject) = (client(cx), cx.text("subject"));
    let entry = client.version(subject, cx.number("version")?).await?;
    let mut page = Page::new(subject).under("Schemas", Url::new("/schemas"));
    // A version that a readable schema references is readable, although the rest of its subject may not be.
    let versions = if_found(client.versions(subject, false).await)
        .map(Option::unwrap_or_default)
        .unwrap_or_else(|error| {
            page.add(&cx.lacking("the other versions", &error.into()));
            Vec::from_iter(entry.version)
        });
    if entry.version.is_some_and(|it| !versions.contains(&it)) {
        page.badges.push(Span::badge(Tone::Warning, "Soft-deleted"));
    }
    if versions.len() > 1 {
        page = page.action(Span::button("Compare", url("/schema/compare", subject, entry.version)));
    }
    let mut facts = Vec::from_iter(["Version", "Id", "Format"].into_iter().zip(summary(&entry)));
    facts.extend(entry.guid.as_deref().map(|guid| ("GUID", Span::code(guid))));
    for (label, setting) in [("Compatibility", Setting::Compatibility), ("Mode", Setting::Mode)] {
        let value = client.governing_setting(setting, Some(subject)).await;
        facts.push((label, value.map_or_else(|_| Span::none(), |it| Span::text(&it))));
    }
    let form = Form::filter(cx, "Show")
        .hidden("subject", subject)
        .field(version_field("version", "Version", &versions, &entry));
    page.add(
        &Card::default()
            .with(&form)
            .with(&Facts::list(facts))
            .with(&SchemaText::new(&entry.document.indented(), false)),
    );
    if !entry.document.references.is_empty() {
        let mut table = Table::new(&["Name", "Subject", "#Version"], "");
        for it in &entry.document.references {
            let link = Span::link(&it.subject, url("/schema", &it.subject_from(subject), Some(it.version)));
            table.push(row![Span::code(&it.name), link, Span::id(Some(it.version.into()))]);
        }
        page.add(&Card::new("References").with(&table));
    }
    Ok(page.action(Span::primary("New version", url("/schemas/new", subject, entry.version))).into())
}

async fn compare(cx: &Context) -> Outcome<Reply> {
    let (client, subject) = (client(cx), cx.text("subject"));
    let (versions, new) =
        (client.versions(subject, false).await?, client.version(subject, cx.number("version")?).await?);
    let previous = versions.iter().copied().rfind(|it| Some(*it) < new.version);
    let old = client.version(subject, cx.number("from")?.or(previous)).await?;
    let form = Form::filter(cx, "Compare")
        .hidden("subject", subject)
        .field(version_field("from", "From version", &versions, &old))
        .field(version_field("version", "To version", &versions, &new));
    let card = Card::default().with(&form);
    let card = match diff::unified(&old.document, &new.document).as_slice() {
        [] => card.with(&Notice::new(Tone::Neutral, "", "The schemas are equal.")),
        lines => card.with(&SchemaText::new(&lines.join("\n"), true)),
    };
    let page = Page::new("Compare versions").under("Schemas", Url::new("/schemas"));
    Ok(page.under(subject, url("/schema", subject, None)).with(&card).into())
}

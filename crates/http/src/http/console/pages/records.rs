//! Browses, searches, tails and exports the records of a topic. Every request does one bounded step, and the script repeats it.

use askama::Template;
use axum::http::header;
use axum::response::IntoResponse as _;
use serde_json::json;

use super::Reply;
use super::context::Context;
use super::failure::{Needs as _, Outcome, Resource, invalid};
use super::form::{Field, Form};
use super::record_search::RecordSearch;
use super::record_view::{Format, RecordView};
use super::text::{self, Url};
use super::topic;
use super::view::{Card, Facts, Notice, Page, Span, Tone};
use crate::admin::record::StoredRecord;
use crate::admin::record::conversion::Decoded;
use crate::admin::record::format::to_line;
use crate::admin::record::scan::{Cursor, Scan, Select, Step};
use crate::admin::record::time::{parse_time, time_warning};
use crate::admin::{AdminError, KafkaError};
use crate::types::{ErrorCode, Offset, TopicPartition};

const RECORDS_PER_STEP: usize = 50;
const SEARCH_BYTES_PER_STEP: usize = 16 << 20;
/// JSON escapes can make the response six times as large.
const EXPORT_BYTES_PER_STEP: usize = 2 << 20;
const SEARCH_TEXT_BYTES_MAX: usize = 1000;

/// The fields of the form above the records.
struct Query<'a> {
    cx: &'a Context,
    scan: Scan<'a>,
    pattern: Option<RecordSearch>,
}

impl<'a> Query<'a> {
    fn new(cx: &'a Context) -> Outcome<Query<'a>> {
        let search = cx.text("q");
        if search.len() > SEARCH_TEXT_BYTES_MAX {
            return Err(invalid(format!("The search text may have at most {SEARCH_TEXT_BYTES_MAX} bytes")));
        }
        let compile = || RecordSearch::new(search);
        let pattern = (!search.is_empty()).then(compile).transpose().map_err(|it| invalid(it.to_string()))?;
        let scan = Scan {
            client: &cx.client,
            topic: cx.text("topic"),
            read_committed: cx.is_set("committed"),
            is_backward: !["oldest", "offset", "time"].contains(&cx.text("from")),
            records_max: RECORDS_PER_STEP,
            bytes_max: SEARCH_BYTES_PER_STEP,
            #[cfg(feature = "schema-registry")]
            decoder: super::schemas::decoder(cx),
            #[cfg(not(feature = "schema-registry"))]
            decoder: None,
        };
        let query = Query { cx, scan, pattern };
        Ok(if Format::decodes(Format::parse(cx.text("format"))) { query } else { query.undecoded() })
    }

    fn is_live(&self) -> bool {
        self.cx.text("from") == "live"
    }

    /// For output that has the stored bytes. It needs schemas only to search.
    fn undecoded(mut self) -> Query<'a> {
        self.scan.decoder.take_if(|_| self.pattern.is_none());
        self
    }

    fn decode(&self, record: &StoredRecord<'_>) -> [Decoded; 2] {
        self.scan.decoder.as_ref().map(|it| it.decode(self.scan.topic, record)).unwrap_or_default()
    }

    fn decoder_problem(&self) -> Option<AdminError> {
        let cause = self.scan.decoder.as_ref()?.problem()?;
        Some(AdminError::Other(format!(
            "Some records are not decoded, and a search sees only their bytes. {cause}"
        )))
    }

    fn matches(&self, record: &StoredRecord<'_>, [key, value]: &[Decoded; 2]) -> bool {
        let Some(pattern) = &self.pattern else { return true };
        let has = |bytes: Option<&[u8]>| {
            bytes.is_some_and(|it| pattern.is_match(it) || pattern.is_number_match(it))
        };
        let in_headers = || { record.headers }.any(|(key, value)| has(Some(key)) || has(value));
        let in_key = || has(key.json().map(str::as_bytes)) || has(record.key);
        let in_value = || has(value.json().map(str::as_bytes)) || has(record.value);
        match self.cx.text("in") {
            "key" => in_key(),
            "value" => in_value(),
            "headers" => in_headers(),
            _ => in_key() || in_value() || in_headers(),
        }
    }

    /// All offsets that the query selects at this moment, and a warning for each reason why some are missing.
    async fn extent(&self) -> Outcome<(Cursor, Vec<String>)> {
        // A cursor already has its start, and an age would move it with every step.
        let (cx, from) = (self.cx, if self.cx.is_set("cursor") { "" } else { self.cx.text("from") });
        if ["offset", "time"].contains(&from) && !cx.is_set("at") {
            return Err(invalid(format!("Enter the {from} at which to start")));
        }
        let since =
            (from == "time").then(|| parse_time(cx.text("at").trim(), cx.session.now())).transpose()?;
        let extent = self.scan.extent(cx.number("partition")?, since).await;
        let (mut extent, offline) = extent.needs("Read", Resource::Topic(self.scan.topic))?;
        if from == "offset" {
            let at = cx.text("at").trim();
            let offset: Offset =
                at.parse().map_err(|_| invalid(format!("Invalid offset {at}: use a whole number")))?;
            extent.0.values_mut().for_each(|range| range.start = offset.clamp(range.start, range.end));
        }
        let warning =
            format!("These partitions have no leader and are left out: {}.", text::ranges(&offline));
        Ok((extent, Vec::from_iter((!offline.is_empty()).then_some(warning))))
    }

    /// What is left of `extent` after the steps that the browser has already taken.
    fn remaining(&self, extent: &Cursor) -> Outcome<Cursor> {
        let sent = self.cx.fields.get("cursor").map(Cursor::parse).transpose()?;
        Ok(sent.map_or_else(|| extent.clone(), |cursor| cursor.within(extent)))
    }

    async fn views(&self, cursor: &Cursor, is_listed: bool) -> Outcome<Step<RecordView>> {
        let format = Format::parse(self.cx.text("format"));
        let select: Select<'_, RecordView> = &|partition, record| {
            let decoded = self.decode(record);
            self.matches(record, &decoded)
                .then(|| RecordView::new(partition, record, &decoded, format, is_listed))
        };
        let mut step = self.step(cursor, select).await?;
        step.errors.splice(..0, self.decoder_problem());
        Ok(step)
    }

    async fn lines(&self, cursor: &Cursor) -> Outcome<Step<String>> {
        let select: Select<'_, String> = &|partition, record| {
            self.matches(record, &self.decode(record)).then(|| to_line(partition, record) + "\n")
        };
        let step = self.step(cursor, select).await?;
        self.decoder_problem().map_or(Ok(step), |problem| Err(problem.into()))
    }

    /// A step that only failed is an error. Otherwise its errors are warnings.
    async fn step<T>(&self, cursor: &Cursor, select: Select<'_, T>) -> Outcome<Step<T>> {
        let step = self.cx.session.in_scan_turn(self.scan.step(cursor, select)).await;
        let step = step.and_then(|step| match step.errors.first() {
            Some(error) if step.rest.offsets() == cursor.offsets() => Err(error.clone()),
            _ => Ok(step),
        });
        step.needs("Read", Resource::Topic(self.scan.topic))
    }
}

fn warnings(errors: &[AdminError]) -> impl Iterator<Item = String> {
    errors.iter().take(3).map(|error| format!("{error}."))
}

#[derive(Template)]
#[template(path = "records.html")]
struct RecordList<'a> {
    topic: &'a str,
    csrf: &'a str,
    url: &'a Url,
    /// `live`, `search` or `browse`.
    mode: &'static str,
    records: Vec<RecordView>,
    rest: Cursor,
    total: i64,
    has_more: bool,
    status: String,
    empty: &'static str,
}

impl askama::filters::HtmlSafe for RecordList<'_> {}

pub(super) async fn browse(cx: &Context) -> Outcome<Reply> {
    let topic = topic::load(cx).await?;
    let partitions = topic.partitions.iter().map(|it| it.index.to_string());
    let partition = Field::select("partition", "Partition", &[("", "All")]);
    let starts = [
        ("newest", "Newest"),
        ("oldest", "Oldest"),
        ("offset", "Offset"),
        ("time", "Time"),
        ("live", "Live tail"),
    ];
    let scopes = [("", "Anywhere"), ("key", "Key"), ("value", "Value"), ("headers", "Headers")];
    let formats = [("", "Detect"), ("json", "JSON"), ("text", "Text"), ("hex", "Hex")];
    let form = Form::filter(cx, "Show")
        .hidden("topic", &topic.name)
        .field(Field::select("from", "From", &starts))
        .field(Field::text("at", "Offset or time").placeholder("1200, 15m or 2026-01-31 08:00"))
        .field(partitions.fold(partition, |field, index| field.option(&index, &index)))
        .field(Field::new("search", "q", "Search").placeholder("Text in any case"))
        .field(Field::select("in", "In", &scopes))
        .field(Field::select("format", "Format", &formats))
        .field(Field::new("checkbox", "committed", "Committed only"));
    let card = Card::default().with(&form);
    let card = match first_step(cx).await {
        Ok((list, warnings)) => {
            warnings.iter().fold(card, |card, it| card.with(&Notice::new(Tone::Warning, "", it))).with(&list)
        }
        Err(failure) => card.with(&cx.lacking("the records", &failure)),
    };
    Ok(topic::frame(&topic).with(&card).into())
}

async fn first_step(cx: &Context) -> Outcome<(RecordList<'_>, Vec<String>)> {
    let query = Query::new(cx)?;
    let (extent, mut problems) = query.extent().await?;
    problems
        .extend(time_warning(cx.text("at").trim(), cx.session.now()).filter(|_| cx.text("from") == "time"));
    let step = query.views(&query.remaining(&extent)?, true).await?;
    problems.extend(warnings(&step.errors));
    let (total, left) = (cx.number("total")?.unwrap_or(extent.offsets()), step.rest.offsets());
    let read = total.saturating_sub(left);
    let (mode, empty) = match &query.pattern {
        _ if query.is_live() => ("live", "New records appear here as they are produced."),
        _ if total == 0 => ("browse", "There are no records in this range. Produce one, or start earlier."),
        Some(_) => ("search", "No record matches in the offsets that were read."),
        None => ("browse", "These offsets hold only transaction markers, or aborted or compacted records."),
    };
    let list = RecordList {
        topic: query.scan.topic,
        csrf: &cx.session.csrf_token,
        url: &cx.url,
        mode,
        status: format!(
            "Read {} of {} offsets; {} shown.",
            text::number(read),
            text::number(total),
            step.records.len()
        ),
        records: step.records,
        rest: if query.is_live() { extent } else { step.rest },
        total,
        has_more: left > 0 && !query.is_live(),
        empty,
    };
    Ok((list, problems))
}

/// The next step for the script. A tail's cursor is the extent that it has seen, and it skips what one step cannot show.
pub(super) async fn more(cx: &Context) -> Outcome<Reply> {
    let query = Query::new(cx)?;
    let (mut extent, mut problems) = query.extent().await?;
    let mut cursor = query.remaining(&extent)?;
    if query.is_live() {
        let seen = std::mem::replace(&mut cursor, extent.clone());
        for (partition, range) in seen.0 {
            cursor.0.entry(partition).and_modify(|new| new.start = range.end);
            extent.0.entry(partition).or_insert(range);
        }
    }
    let step = query.views(&cursor, true).await?;
    problems.extend(warnings(&step.errors));
    let (records, left) =
        (Vec::from_iter(step.records.iter().map(RecordView::to_string)), step.rest.offsets());
    let next = if query.is_live() { extent } else { step.rest };
    let undecoded = Vec::from_iter(warnings(query.decoder_problem().as_slice()));
    Ok(json!({ "records": records, "cursor": next.to_string(), "left": left, "warnings": problems, "undecoded": undecoded }).into())
}

/// One step of an export. It fails rather than leave records out.
pub(super) async fn export(cx: &Context) -> Outcome<Reply> {
    let mut query = Query::new(cx)?.undecoded();
    query.scan =
        Scan { is_backward: false, records_max: usize::MAX, bytes_max: EXPORT_BYTES_PER_STEP, ..query.scan };
    let (extent, problems) = query.extent().await?;
    if let Some(problem) = problems.first() {
        return Err(invalid(format!("{problem} Export the other partitions one at a time")));
    }
    let step = query.lines(&query.remaining(&extent)?).await?;
    let (cursor, left) = (step.rest.to_string(), step.rest.offsets());
    let count = step.records.len();
    Ok(json!({ "lines": step.records.concat(), "count": count, "cursor": cursor, "left": left, "total": extent.offsets() }).into())
}

/// The query for the record that the request names, and the range that holds it if it exists.
async fn single(cx: &Context) -> Outcome<(Query<'_>, Cursor)> {
    let (query, offset) = (Query::new(cx)?, cx.required_number::<Offset>("offset")?.max(0));
    let cursor = Cursor([(cx.required_number("partition")?, offset..offset.saturating_add(1))].into());
    let (extent, problems) = query.extent().await?;
    if !problems.is_empty() {
        return Err(KafkaError::new(ErrorCode::LeaderNotAvailable, "The partition has no leader").into());
    }
    Ok((query, cursor.within(&extent)))
}

fn missing_record(cx: &Context) -> KafkaError {
    let (topic, partition, offset) = (cx.text("topic"), cx.text("partition"), cx.text("offset"));
    let why = format!(
        "{topic}-{partition} has no record at offset {offset}. Retention or compaction may have removed it"
    );
    KafkaError::new(ErrorCode::OffsetOutOfRange, why)
}

pub(super) async fn show(cx: &Context) -> Outcome<Reply> {
    let (query, cursor) = single(cx).await?;
    let record = query.views(&cursor, false).await?.records.pop().ok_or_else(|| missing_record(cx))?;
    let partition = TopicPartition::new(query.scan.topic, cx.required_number("partition")?);
    let mut page = Page::new(&format!("Offset {} of {partition}", cx.text("offset")))
        .under("Topics", Url::new("/topics"))
        .under(query.scan.topic, Url::topic("/topic/records", query.scan.topic));
    for format in ["JSON", "Text", "Hex"] {
        page = page.action(Span::button(format, cx.url.clone().with("format", &format.to_lowercase())));
    }
    let facts = Facts::list(vec![("Time (UTC)", Span::text(&record.time()))]);
    let download = Span::primary("Download", cx.url.clone().at("/topic/record/download"));
    Ok(page.action(download).with(&Card::default().with(&facts).with(&record)).into())
}

pub(super) async fn download(cx: &Context) -> Outcome<Reply> {
    let (query, cursor) = single(cx).await?;
    let query = query.undecoded();
    let line = query.lines(&cursor).await?.records.pop().ok_or_else(|| missing_record(cx))?;
    // The topic exists, so its name has only letters, digits and `._-`.
    let (partition, offset) =
        (cx.required_number::<i32>("partition")?, cx.required_number::<Offset>("offset")?);
    let disposition = format!("attachment; filename=\"{}-{partition}-{offset}.jsonl\"", query.scan.topic);
    let headers = [(header::CONTENT_TYPE, "application/jsonl"), (header::CONTENT_DISPOSITION, &disposition)];
    Ok(Reply::Other((headers, line).into_response()))
}

//! The components of which pages are built. Each has one template, and its constructors make foreign text [`visible`].

use std::fmt;

use askama::Template;
use askama::filters::HtmlSafe;

use super::context::Context;
use super::sort::{Sort, SortKey};
use super::text::{self, Url, named, visible};

/// A rendered component. Only templates produce one, so it needs no further escaping.
pub(super) struct Html(String);

impl Html {
    pub(super) fn new(component: &dyn HtmlSafe) -> Html {
        Html(component.to_string())
    }
}

impl fmt::Display for Html {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl HtmlSafe for Html {}
impl HtmlSafe for Span {}
impl HtmlSafe for Table {}
impl HtmlSafe for Card {}
impl HtmlSafe for Facts {}
impl HtmlSafe for Notice {}

/// The colour of a badge or a notice.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Tone {
    Neutral,
    Good,
    Warning,
    Bad,
}

/// A piece of text, which may be a link.
#[derive(Clone, Template)]
#[template(path = "span.html")]
pub(super) struct Span {
    text: String,
    href: Option<Url>,
    class: &'static str,
    /// The quantity that the text stands for, by which lists are sorted.
    quantity: Option<i64>,
}

impl Span {
    pub(super) fn text(text: &str) -> Span {
        Span { text: visible(text), href: None, class: "", quantity: None }
    }

    pub(super) fn code(text: &str) -> Span {
        Span::text(text).class("code")
    }

    pub(super) fn muted(text: &str) -> Span {
        Span::text(text).class("muted")
    }

    /// Stands for a value that is unknown or does not apply.
    pub(super) fn none() -> Span {
        Span::muted("–")
    }

    pub(super) fn number(value: Option<i64>) -> Span {
        value.map_or_else(Span::none, |value| Span::text(&text::number(value)).sorted_as(value))
    }

    /// An id or an offset, which has no separators so that it can be pasted.
    pub(super) fn id(value: Option<i64>) -> Span {
        value.map_or_else(Span::none, |value| Span::text(&value.to_string()).sorted_as(value))
    }

    pub(super) fn count(value: usize) -> Span {
        Span::text(&text::count(value)).sorted_as(value as i64)
    }

    pub(super) fn size(bytes: Option<u64>) -> Span {
        bytes.map_or_else(Span::none, |bytes| Span::text(&text::size(bytes)).sorted_as(bytes as i64))
    }

    pub(super) fn duration(ms: Option<i64>) -> Span {
        ms.map_or_else(Span::none, |ms| Span::text(&text::duration(ms)).sorted_as(ms).class("nowrap"))
    }

    pub(super) fn time(ms: i64) -> Span {
        Span::text(&text::time(ms)).class("nowrap")
    }

    pub(super) fn badge(tone: Tone, text: &str) -> Span {
        Span::text(text).class(match tone {
            Tone::Neutral => "badge",
            Tone::Good => "badge good",
            Tone::Warning => "badge warning",
            Tone::Bad => "badge bad",
        })
    }

    pub(super) fn link(text: &str, url: Url) -> Span {
        Span { href: Some(url), ..Span::text(named(text)) }
    }

    pub(super) fn button(text: &str, url: Url) -> Span {
        Span::link(text, url).class("button")
    }

    pub(super) fn primary(text: &str, url: Url) -> Span {
        Span::link(text, url).class("button primary")
    }

    pub(super) fn topic(name: &str) -> Span {
        Span::link(name, Url::topic("/topic", name))
    }

    pub(super) fn class(self, class: &'static str) -> Span {
        Span { class, ..self }
    }

    pub(super) fn sorted_as(self, quantity: i64) -> Span {
        Span { quantity: Some(quantity), ..self }
    }

    /// A sentence in which commands stand between backticks.
    pub(super) fn sentence(text: &str) -> Vec<Span> {
        // A backtick in a foreign name would turn the rest into code.
        let parts = text
            .splitn(if text.matches('`').count().is_multiple_of(2) { usize::MAX } else { 1 }, '`')
            .enumerate();
        parts.map(|(index, part)| if index % 2 == 1 { Span::code(part) } else { Span::text(part) }).collect()
    }
}

/// The spans of a table cell.
pub(super) type Cell = Vec<Span>;

/// A row in which each cell is a [`Span`] or a [`Cell`].
macro_rules! row {
    ($($cell:expr),* $(,)?) => { vec![$($crate::http::console::pages::view::Cell::from($cell)),*] };
}
pub(super) use row;

impl From<Span> for Cell {
    fn from(span: Span) -> Cell {
        vec![span]
    }
}

/// `None` for a cell without a value.
fn sort_key(cell: &[Span]) -> Option<SortKey> {
    let first = cell.first().filter(|span| span.text != "–")?;
    let by_text = || SortKey::text(&Vec::from_iter(cell.iter().map(|span| span.text.as_str())).join(" "));
    Some(first.quantity.map_or_else(by_text, SortKey::Number))
}

/// The head of a column.
struct ColumnHead {
    label: Span,
    class: &'static str,
    /// The value of `aria-sort`, or an empty text.
    order: &'static str,
}

#[derive(Template)]
#[template(path = "table.html")]
pub(super) struct Table {
    /// The heading and the class of each column.
    columns: Vec<(&'static str, &'static str)>,
    rows: Vec<Vec<Cell>>,
    empty: Vec<Span>,
    pager: Option<Pager>,
}

impl Table {
    /// A heading that begins with `#` is that of a numeric column. `empty` stands in place of a table without rows.
    pub(super) fn new(headings: &[&'static str], empty: &str) -> Table {
        let column = |heading: &&'static str| match heading.strip_prefix('#') {
            Some(heading) => (heading, "number"),
            None => (*heading, if heading.is_empty() { "row-actions" } else { "" }),
        };
        let columns = headings.iter().map(column).collect();
        Table { columns, rows: Vec::new(), empty: Span::sentence(empty), pager: None }
    }

    pub(super) fn push(&mut self, row: Vec<Cell>) {
        self.rows.push(row);
    }

    /// Adds pages and sortable columns to a table that gets the rows in [`Pager::rows`].
    pub(super) fn paged(self, pager: Pager) -> Table {
        Table { pager: Some(pager), ..self }
    }

    /// Adds pages and sortable columns to a table that already has all its rows.
    pub(super) fn sortable(self, cx: &Context) -> Table {
        let pager = Pager { needs_all_rows: true, ..cx.pager(self.rows.len()) };
        self.paged(pager)
    }

    fn heads(&self) -> Vec<ColumnHead> {
        let head = |&(heading, class): &(&'static str, &'static str)| match &self.pager {
            _ if heading.is_empty() => {
                ColumnHead { label: Span::text("Actions").class("unseen"), class, order: "" }
            }
            None => ColumnHead { label: Span::text(heading), class, order: "" },
            Some(pager) => pager.head(heading, class),
        };
        self.columns.iter().map(head).collect()
    }

    fn shown_rows(&self) -> Vec<&Vec<Cell>> {
        let mut rows = Vec::from_iter(&self.rows);
        let Some(pager) = self.pager.as_ref().filter(|pager| pager.needs_all_rows) else { return rows };
        if let Some(sort) = &pager.sort
            && let Some(column) = self.columns.iter().position(|(heading, _)| sort.is_by(heading))
        {
            sort.apply(rows.as_mut_slice(), &|row| sort_key(row.get(column)?));
        }
        rows.into_iter().skip(pager.window().start).take(Pager::ROWS).collect()
    }
}

/// The order of a list, and the part of it that one page shows.
pub(super) struct Pager {
    url: Url,
    /// The first page has the number 1.
    page: usize,
    total: usize,
    sort: Option<Sort>,
    /// True if the table sorts the whole list and selects the page itself.
    needs_all_rows: bool,
}

impl Pager {
    pub(super) const ROWS: usize = 50;

    /// A page beyond the end becomes the last one.
    pub(super) fn new(url: Url, page: usize, total: usize, sort: Option<Sort>) -> Pager {
        let page = page.min(total.div_ceil(Pager::ROWS)).max(1);
        Pager { url, page, total, needs_all_rows: sort.is_some(), sort }
    }

    /// The items for which the table needs rows: those of the page, or all if it has to sort them.
    pub(super) fn rows(&self) -> std::ops::Range<usize> {
        if self.needs_all_rows { 0..self.total } else { self.window() }
    }

    /// Sorts `items` if the order is by this column, so that expensive details are loaded for one page only.
    pub(super) fn presort<T>(&mut self, items: &mut [T], heading: &str, cell: &dyn Fn(&T) -> Span) {
        if let Some(sort) = self.sort.as_ref().filter(|sort| sort.is_by(heading)) {
            sort.apply(items, &|item| sort_key(&[cell(item)]));
            self.needs_all_rows = false;
        }
    }

    /// For items that arrive in the requested order.
    pub(super) fn presorted(self) -> Pager {
        Pager { needs_all_rows: false, ..self }
    }

    fn window(&self) -> std::ops::Range<usize> {
        (self.page - 1) * Pager::ROWS..self.total.min(self.page * Pager::ROWS)
    }

    fn has_pages(&self) -> bool {
        self.total > Pager::ROWS
    }

    /// The link reverses the current order. A numeric column starts with its largest value.
    fn head(&self, heading: &str, class: &'static str) -> ColumnHead {
        let (order, descends_next) = match self.sort.as_ref().filter(|sort| sort.is_by(heading)) {
            Some(sort) if sort.is_descending => ("descending", false),
            Some(_) => ("ascending", true),
            None => ("", class == "number"),
        };
        let url = self.url.clone().without("page").with("sort", &Sort::encode(heading, descends_next));
        ColumnHead { label: Span::link(heading, url), class, order }
    }

    fn summary(&self) -> String {
        let rows = self.window();
        format!("{}–{} of {}", text::count(rows.start + 1), text::count(rows.end), text::count(self.total))
    }

    fn links(&self) -> Vec<Span> {
        let last = self.total.div_ceil(Pager::ROWS);
        let targets = [("First", 1), ("Previous", self.page - 1), ("Next", self.page + 1), ("Last", last)];
        let link = |(label, page): (&str, usize)| match page != self.page && (1..=last).contains(&page) {
            true => Span::button(label, self.url.clone().with("page", &page.to_string())),
            false => Span::text(label).class("button disabled"),
        };
        targets.into_iter().map(link).collect()
    }
}

/// Labelled values.
#[derive(Template)]
#[template(path = "facts.html")]
pub(super) struct Facts {
    class: &'static str,
    items: Vec<(&'static str, Span)>,
}

impl Facts {
    /// The headline figures of a page.
    pub(super) fn tiles(items: Vec<(&'static str, Span)>) -> Facts {
        Facts { class: "tiles", items }
    }

    pub(super) fn list(items: Vec<(&'static str, Span)>) -> Facts {
        Facts { class: "facts", items }
    }
}

#[derive(Clone, Template)]
#[template(path = "notice.html")]
pub(super) struct Notice {
    tone: Tone,
    title: String,
    items: Vec<String>,
    detail: Vec<Span>,
    links: Vec<Span>,
}

impl Notice {
    pub(super) fn new(tone: Tone, title: &str, detail: &str) -> Notice {
        let detail = if detail.is_empty() { Vec::new() } else { Span::sentence(detail) };
        Notice { tone, title: visible(title), items: Vec::new(), detail, links: Vec::new() }
    }

    pub(super) fn item(mut self, text: &str) -> Notice {
        self.items.push(visible(text));
        self
    }

    pub(super) fn link(mut self, link: Span) -> Notice {
        self.links.push(link);
        self
    }

    fn class(&self) -> &'static str {
        match self.tone {
            Tone::Neutral => "info",
            Tone::Good => "good",
            Tone::Warning => "warning",
            Tone::Bad => "bad",
        }
    }

    fn role(&self) -> &'static str {
        if self.tone == Tone::Bad { "alert" } else { "status" }
    }
}

/// A titled part of a page.
#[derive(Default, Template)]
#[template(path = "card.html")]
pub(super) struct Card {
    title: &'static str,
    note: Vec<Span>,
    actions: Vec<Span>,
    blocks: Vec<Html>,
}

impl Card {
    pub(super) fn new(title: &'static str) -> Card {
        Card { title, ..Card::default() }
    }

    pub(super) fn note(self, note: &str) -> Card {
        Card { note: Span::sentence(note), ..self }
    }

    pub(super) fn action(mut self, link: Span) -> Card {
        self.actions.push(link);
        self
    }

    pub(super) fn with(mut self, block: &dyn HtmlSafe) -> Card {
        self.blocks.push(Html::new(block));
        self
    }
}

/// What the layout surrounds.
#[derive(Default)]
pub(super) struct Page {
    pub(super) title: String,
    pub(super) crumbs: Vec<Span>,
    pub(super) badges: Vec<Span>,
    pub(super) actions: Vec<Span>,
    pub(super) tabs: Vec<(&'static str, Url)>,
    pub(super) blocks: Vec<Html>,
}

impl Page {
    pub(super) fn new(title: &str) -> Page {
        Page { title: visible(named(title)), ..Page::default() }
    }

    pub(super) fn under(mut self, label: &str, url: Url) -> Page {
        self.crumbs.push(Span::link(label, url));
        self
    }

    pub(super) fn action(mut self, link: Span) -> Page {
        self.actions.push(link);
        self
    }

    pub(super) fn add(&mut self, block: &dyn HtmlSafe) {
        self.blocks.push(Html::new(block));
    }

    pub(super) fn with(mut self, block: &dyn HtmlSafe) -> Page {
        self.add(block);
        self
    }
}

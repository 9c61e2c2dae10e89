//! The runbooks that findings link to.

use askama::Template;

use super::Reply;
use super::context::Context;
use super::failure::Outcome;
use super::text::Url;
use super::view::{Card, Page, Span, Table, row};
use crate::admin::runbooks::{RUNBOOKS, Runbook};

#[derive(Template)]
#[template(path = "runbook.html")]
struct RunbookText {
    text: &'static str,
}

impl askama::filters::HtmlSafe for RunbookText {}

pub(super) fn link(runbook: &Runbook) -> Span {
    Span::link(&format!("Runbook: {}", runbook.title()), Url::new("/runbook").with("name", runbook.name))
}

pub(super) async fn show(cx: &Context) -> Outcome<Reply> {
    let runbook = Runbook::find(cx.text("name"))?;
    let text = runbook.text.split_once('\n').map_or("", |(_title, text)| text.trim());
    let mut page = Page::new(runbook.title())
        .under("Overview", Url::new(""))
        .with(&Card::new("").with(&RunbookText { text }));
    let linked: Vec<_> = RUNBOOKS.iter().filter(|it| text.contains(&format!("]({}.md", it.name))).collect();
    if !linked.is_empty() {
        let mut table = Table::new(&["Page", "File"], "");
        linked.iter().for_each(|it| table.push(row![link(it), Span::code(&format!("{}.md", it.name))]));
        page.add(&Card::new("Linked runbooks").with(&table));
    }
    Ok(page.into())
}

//! The frame around every page, and the pages that are shown without a session.

use askama::Template;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse as _, Response};

use super::assets::VERSION;
use super::text::{Url, visible};
use super::view::{Html, Notice, Page, Span, Tone};
use crate::http::console::{ConsoleSession, LoginView};
use crate::telemetry::text::counted;

/// The label, the path and the icon of each section, and the prefix of all its paths.
const SECTIONS: &[(&str, &str, &str, &str)] = &[
    ("Overview", "", "M3 12h4l3-8 4 16 3-8h4", ""),
    ("Topics", "/topics", "M12 3l9 5-9 5-9-5zM3 12.5l9 5 9-5M3 17l9 5 9-5", "/topic"),
    ("Groups", "/groups", "M9 3h6v6H9zM3 15h6v6H3zM15 15h6v6h-6zM12 9v3M6 15v-3h12v3", "/group"),
    #[cfg(feature = "schema-registry")]
    ("Schemas", "/schemas", "M9 4H7v6l-3 2 3 2v6h2M15 4h2v6l3 2-3 2v6h-2", "/schema"),
    ("Transactions", "/transactions", "M4 8h15l-4-4M20 16H5l4 4", "/transaction"),
    ("Balance", "/topics/reassignments", "M5 20v-9M12 20V5M19 20v-9M3 8h5M16 8h5", "/topics/reassignments"),
    ("Mirrors", "/mirrors", "M12 3v18M8 7l-5 5 5 5zM16 7l5 5-5 5z", "/mirror"),
    ("Clients", "/clients", "M3 5h18v11H3zM8 20h8M12 16v4", "/client"),
    ("ACLs", "/acls", "M12 3l8 3v6c0 5-4 8-8 9-4-1-8-4-8-9V6zM9 12l2 2 4-4", "/acl"),
    ("Users", "/users", "M12 4a4 4 0 100 8 4 4 0 000-8zM4 21c0-4 4-6 8-6s8 2 8 6", "/user"),
    ("Quotas", "/quotas", "M5 19a9 9 0 1114 0M12 14l4-5", "/quota"),
    (
        "Explain",
        "/explain",
        "M12 3a9 9 0 100 18 9 9 0 000-18zM9.5 9.5a2.5 2.5 0 114 2L12 13M12 16.5v.1",
        "/explain",
    ),
];

struct NavItem {
    label: &'static str,
    url: Url,
    icon: &'static str,
    is_current: bool,
}

/// The sidebar of a page that has a session.
struct Sidebar<'a> {
    items: Vec<NavItem>,
    session: &'a ConsoleSession,
    principal: String,
    /// The groups that the user's token names.
    groups: Vec<String>,
    group_count: String,
}

#[derive(Template)]
#[template(path = "layout.html")]
struct Layout<'a> {
    page: &'a Page,
    path: &'a str,
    sidebar: Option<Sidebar<'a>>,
    version: u64,
}

impl Layout<'_> {
    fn is_at(&self, url: &Url) -> bool {
        url.path() == self.path
    }
}

/// The label of the section to which a path belongs.
pub(super) fn section(path: &str) -> &'static str {
    SECTIONS.iter().rfind(|(.., prefix)| path.starts_with(prefix)).map_or("", |(label, ..)| label)
}

fn html(status: StatusCode, body: String) -> Response {
    (status, [(header::CONTENT_TYPE, "text/html; charset=utf-8")], body).into_response()
}

pub(super) fn respond(status: StatusCode, session: &ConsoleSession, path: &str, page: &Page) -> Response {
    let items = SECTIONS.iter().map(|&(label, home, icon, _)| NavItem {
        label,
        url: Url::new(home),
        icon,
        is_current: section(path) == label,
    });
    let groups: Vec<String> = session.claimed_groups().iter().map(|group| visible(group)).collect();
    let group_count = counted(groups.len(), "group");
    let sidebar = Sidebar {
        items: items.collect(),
        session,
        principal: visible(&session.principal),
        groups,
        group_count,
    };
    html(status, Layout { page, path, sidebar: Some(sidebar), version: VERSION }.to_string())
}

fn respond_bare(status: StatusCode, page: &Page) -> Response {
    html(status, Layout { page, path: "", sidebar: None, version: VERSION }.to_string())
}

#[derive(Template)]
#[template(path = "login.html")]
struct Login<'a> {
    view: &'a LoginView,
    certificate: Option<String>,
}

impl askama::filters::HtmlSafe for Login<'_> {}

pub(in crate::http::console) fn login_page(view: &LoginView) -> Response {
    let mut page = Page::new("Log in");
    let notices = [(Tone::Bad, &view.error), (Tone::Neutral, &view.notice)];
    for (tone, text) in notices {
        page.blocks.extend(text.as_ref().map(|text| Html::new(&Notice::new(tone, "", text))));
    }
    page.add(&Login { view, certificate: view.certificate.as_deref().map(visible) });
    respond_bare(StatusCode::OK, &page)
}

#[derive(Template)]
#[template(path = "onward.html")]
struct Onward<'a> {
    url: &'a str,
}

impl askama::filters::HtmlSafe for Onward<'_> {}

/// A link to `url`, for a browser that ignores the `Refresh` header.
pub(in crate::http::console) fn onward_page(title: &str, url: &str) -> Response {
    respond_bare(StatusCode::OK, &Page::new(title).with(&Onward { url }))
}

pub(in crate::http::console) fn rejection_page(status: StatusCode, title: &str, detail: &str) -> Response {
    let notice = Notice::new(Tone::Bad, "", detail).link(Span::link("Go to the overview", Url::new("")));
    respond_bare(status, &Page::new(title).with(&notice))
}

//! The paths of the console, below `/console`.

use super::context::{Context, Pending};
use super::failure::Outcome;
use super::{Reply, acls, produce, quotas, records, settings, topic, topics, transactions, users};

type Handler = fn(&Context) -> Pending<'_, Outcome<Reply>>;

pub(super) struct Route {
    pub(super) path: &'static str,
    /// It changes nothing.
    pub(super) get: Handler,
    pub(super) post: Option<Handler>,
    /// Failures are plain text instead of a page.
    pub(super) is_for_script: bool,
}

macro_rules! route {
    ($path:literal, $get:path) => {
        Route { path: $path, get: |cx| Box::pin($get(cx)), post: None, is_for_script: false }
    };
    ($path:literal, $get:path, $post:path) => {
        Route { post: Some(|cx| Box::pin($post(cx))), ..route!($path, $get) }
    };
}

/// The record routes take POST as well, because the cursor of a topic with many partitions does not fit in a URL.
pub(super) static ROUTES: &[Route] = &[
    route!("/topics", topics::list),
    route!("/topics/new", topics::new, topics::create),
    route!("/topic", topic::partitions),
    route!("/topic/producers", transactions::producers),
    route!("/topic/settings", settings::list),
    route!("/topic/setting", settings::edit, settings::save),
    route!("/topic/grow", topic::grow_form, topic::grow),
    route!("/topic/delete", topic::delete_form, topic::delete),
    route!("/topic/produce", produce::form, produce::submit),
    route!("/topic/records", records::browse, records::browse),
    Route { is_for_script: true, ..route!("/topic/records/more", records::more, records::more) },
    Route { is_for_script: true, ..route!("/topic/records/export", records::export, records::export) },
    route!("/topic/record", records::show),
    route!("/topic/record/download", records::download),
    route!("/transactions", transactions::list),
    route!("/transaction", transactions::show, transactions::abort),
    route!("/acls", acls::list),
    route!("/acls/new", acls::new, acls::create),
    route!("/acls/delete", acls::delete_form, acls::delete),
    route!("/users", users::list),
    route!("/users/edit", users::edit, users::save),
    route!("/users/delete", users::delete_form, users::delete),
    route!("/quotas", quotas::list),
    route!("/quotas/new", quotas::new, quotas::create),
    route!("/quotas/edit", quotas::edit, quotas::save),
];

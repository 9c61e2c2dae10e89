//! The paths of the console, below `/console`.

use super::context::{Context, Pending};
use super::failure::Outcome;
use super::{
    Reply, acls, balance, clients, dead_letters, delete_records, deleted_topics, explain, group, group_reset,
    groups, mirrors, overview, produce, quotas, records, runbook, setting_change, settings, topic, topics,
    transactions, user_groups, users,
};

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
#[cfg(feature = "schema-registry")]
pub(super) use route;

/// The record routes take POST as well, because the cursor of a topic with many partitions does not fit in a URL.
pub(super) static ROUTES: &[Route] = &[
    route!("", overview::show),
    route!("/broker", overview::broker),
    Route { is_for_script: true, ..route!("/counters", overview::counters) },
    route!("/runbook", runbook::show),
    route!("/topics", topics::list),
    route!("/topics/new", topics::new, topics::create),
    route!("/topics/deleted", deleted_topics::list),
    route!("/topics/reassignments", balance::show),
    route!("/topics/restore", deleted_topics::restore_form, deleted_topics::restore),
    route!("/topics/purge", deleted_topics::purge_form, deleted_topics::purge),
    route!("/topic", topic::partitions),
    route!("/topic/groups", groups::of_topic),
    route!("/topic/producers", transactions::producers),
    route!("/topic/dead-letters", dead_letters::list),
    route!("/topic/explain", explain::topic),
    route!("/topic/settings", settings::list),
    route!("/topic/setting", setting_change::edit, setting_change::save),
    route!("/topic/grow", topic::grow_form, topic::grow),
    route!("/topic/delete", topic::delete_form, topic::delete),
    route!("/topic/delete-records", delete_records::form, delete_records::submit),
    route!("/topic/produce", produce::form, produce::submit),
    route!("/topic/records", records::browse, records::browse),
    Route { is_for_script: true, ..route!("/topic/records/more", records::more, records::more) },
    Route { is_for_script: true, ..route!("/topic/records/export", records::export, records::export) },
    route!("/topic/record", records::show),
    route!("/topic/record/download", records::download),
    route!("/groups", groups::list),
    route!("/group", group::offsets),
    route!("/group/members", group::members),
    route!("/group/rebalances", group::rebalances),
    route!("/group/explain", explain::group),
    route!("/group/pause", group::pause_form, group::pause),
    route!("/group/resume", group::resume_form, group::resume),
    route!("/group/delete", group::delete_form, group::delete),
    route!("/group/reset", group_reset::form, group_reset::submit),
    route!("/transactions", transactions::list),
    route!("/transaction", transactions::show, transactions::abort),
    route!("/mirrors", mirrors::list),
    route!("/mirror", mirrors::topics),
    route!("/mirror/groups", mirrors::groups),
    route!("/clients", clients::list),
    route!("/acls", acls::list),
    route!("/acls/new", acls::new, acls::create),
    route!("/acls/delete", acls::delete_form, acls::delete),
    route!("/users", users::list),
    route!("/users/edit", users::edit, users::save),
    route!("/users/delete", users::delete_form, users::delete),
    route!("/users/groups", user_groups::list),
    route!("/users/groups/join", user_groups::join_form, user_groups::join),
    route!("/users/groups/leave", user_groups::leave_form, user_groups::leave),
    route!("/quotas", quotas::list),
    route!("/quotas/new", quotas::new, quotas::create),
    route!("/quotas/edit", quotas::edit, quotas::save),
    route!("/explain", explain::index, explain::choose),
    route!("/explain/partition", explain::partition),
    route!("/explain/access", explain::access),
];

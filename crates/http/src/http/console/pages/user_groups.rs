//! Lists and changes the users in groups.

use super::context::Context;
use super::failure::{Needs as _, Outcome, Resource};
use super::form::{Field, Form};
use super::text::{Url, named};
use super::view::{Card, Facts, Page, Span, Table, row};
use super::{Done, Reply};
use crate::admin::user_groups;

const TITLE: &str = "Groups of users";
const LIST: &str = "/users/groups";

pub(super) async fn list(cx: &Context) -> Outcome<Reply> {
    let groups = user_groups::list(&cx.client).await.needs("Describe", Resource::Cluster)?;
    let matching: Vec<_> =
        user_groups::memberships(&groups).filter(|(user, group)| cx.matches(&[user, group])).collect();
    let pager = cx.pager(matching.len());
    let shown = &matching[pager.rows()];
    let empty = "No user is in a group. The groups that OAuth tokens claim are not stored in the cluster.";
    let mut table = Table::new(&["Group", "User", ""], cx.empty(empty)).paged(pager);
    for (user, group) in shown {
        let links = vec![
            Span::link("ACLs", Url::new("/acls").with("q", &format!("Group:{group}"))),
            Span::link("Remove", Url::new("/users/groups/leave").with("user", user).with("group", group)),
        ];
        table.push(row![Span::text(named(group)), Span::text(named(user)), links]);
    }
    let card = Card::default().with(&Form::search(cx, "Group or user name")).with(&table);
    let page = Page::new(TITLE).under("Users", Url::new("/users"));
    Ok(page.action(Span::primary("Add member", Url::new("/users/groups/join"))).with(&card).into())
}

pub(super) async fn join_form(cx: &Context) -> Outcome<Reply> {
    let form = Form::post(cx, Url::new("/users/groups/join"), "Add member")
        .field(Field::text("user", "User name").required())
        .field(
            Field::text("group", "Group name")
                .required()
                .hint("The ACLs for `Group:NAME` then apply to the user."),
        )
        .cancel(Url::new(LIST));
    Ok(Page::new("Add a member").under(TITLE, Url::new(LIST)).with(&Card::default().with(&form)).into())
}

pub(super) async fn leave_form(cx: &Context) -> Outcome<Reply> {
    let facts =
        Facts::list(vec![("User", Span::text(cx.text("user"))), ("Group", Span::text(cx.text("group")))]);
    let form = Form::post(cx, cx.url.clone(), "Remove member").dangerous().cancel(Url::new(LIST));
    let card = Card::new("Membership")
        .note("The group's ACLs stop applying to the user at once, including any DENY.");
    Ok(Page::new("Remove a member").under(TITLE, Url::new(LIST)).with(&card.with(&facts).with(&form)).into())
}

pub(super) async fn join(cx: &Context) -> Outcome<Reply> {
    alter(cx, true).await.map(|()| Done::Saved.then(Url::new(LIST)))
}

pub(super) async fn leave(cx: &Context) -> Outcome<Reply> {
    alter(cx, false).await.map(|()| Done::Deleted.then(Url::new(LIST)))
}

async fn alter(cx: &Context, is_member: bool) -> Outcome<()> {
    let change = user_groups::change(cx.text("user"), cx.text("group"), is_member);
    user_groups::alter_one(&cx.client, &change).await.needs("Alter", Resource::Cluster)
}

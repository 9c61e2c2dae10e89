//! Lists, sets and deletes SCRAM credentials.

use super::context::{Context, propagated};
use super::failure::{Needs as _, Outcome, Resource, invalid};
use super::form::{Field, Form};
use super::text::{Url, named};
use super::view::{Card, Facts, Page, Span, Table, row};
use super::{Done, Reply};
use crate::admin::users::{self, DEFAULT_ITERATIONS, ScramMechanism};

pub(super) async fn list(cx: &Context) -> Outcome<Reply> {
    let users = users::list(&cx.client, &[]).await.needs("Describe", Resource::Cluster)?;
    let matching = users.iter().filter(|user| cx.matches(&[&user.name]));
    let credentials: Vec<_> =
        matching.flat_map(|user| user.credentials.iter().map(|it| (&user.name, *it))).collect();
    let pager = cx.pager(credentials.len());
    let shown = &credentials[pager.rows()];
    let empty = "There are no SCRAM users. Users of PLAIN, Kerberos, OAuth and certificates are not stored in the cluster.";
    let mut table = Table::new(&["User", "Mechanism", "#Iterations", ""], cx.empty(empty)).paged(pager);
    for (name, (mechanism, iterations)) in shown {
        let url = Url::new("/users/edit").with("user", name).with("mechanism", mechanism.name());
        let links = vec![
            Span::link("ACLs", Url::new("/acls").with("q", &format!("User:{name}"))),
            Span::link("Change password", url.clone().with("iterations", &iterations.to_string())),
            Span::link("Delete", url.at("/users/delete")),
        ];
        table.push(row![
            Span::text(named(name)),
            Span::text(mechanism.name()),
            Span::number(Some((*iterations).into())),
            links
        ]);
    }
    let card = Card::default().with(&Form::search(cx, "User name")).with(&table);
    Ok(Page::new("Users")
        .action(Span::link("Groups", Url::new("/users/groups")))
        .action(Span::primary("Add user", Url::new("/users/edit")))
        .with(&card)
        .into())
}

fn subpage(title: &str) -> Page {
    Page::new(title).under("Users", Url::new("/users"))
}

pub(super) async fn edit(cx: &Context) -> Outcome<Reply> {
    let (mut card, mut form) = (Card::default(), Form::post(cx, cx.url.clone(), "Save"));
    match cx.fields.get("user") {
        Some(user) => card = card.with(&Facts::list(vec![("User", Span::text(user))])),
        None => {
            form = form.field(
                Field::text("name", "User name").required().hint("An existing user gets the new password."),
            )
        }
    }
    let form = form
        .field(Field::new("password", "password", "Password").required())
        .field(Field::choice("mechanism", "Mechanism", &["SCRAM-SHA-512", "SCRAM-SHA-256"]))
        .field(Field::text("iterations", "Iterations").value(&DEFAULT_ITERATIONS.to_string()).required())
        .cancel(Url::new("/users"));
    Ok(subpage(if cx.is_set("user") { "Change a password" } else { "Add a user" })
        .with(&card.with(&form))
        .into())
}

fn mechanism(cx: &Context) -> Outcome<ScramMechanism> {
    ScramMechanism::parse(cx.text("mechanism")).map_err(|why| invalid(format!("Invalid mechanism: {why}")))
}

async fn await_presence(cx: &Context, name: &str, mechanism: ScramMechanism, is_present: bool) {
    let is_settled = || async {
        let Ok(found) = users::list(&cx.client, &[name.to_owned()]).await else { return true };
        found.iter().flat_map(|user| &user.credentials).any(|(it, _)| *it == mechanism) == is_present
    };
    propagated(&|| Box::pin(is_settled())).await;
}

pub(super) async fn save(cx: &Context) -> Outcome<Reply> {
    let name = cx.fields.get("user").unwrap_or(cx.text("name"));
    if !cx.is_set("password") {
        return Err(invalid("Enter a password"));
    }
    let (mechanism, iterations) = (mechanism(cx)?, cx.required_number("iterations")?);
    let set = users::set(&cx.client, &cx.session.env, name, mechanism, iterations, cx.text("password")).await;
    set.needs("Alter", Resource::Cluster)?;
    await_presence(cx, name, mechanism, true).await;
    Ok(Done::Saved.then(Url::new("/users")))
}

pub(super) async fn delete_form(cx: &Context) -> Outcome<Reply> {
    let facts = Facts::list(vec![
        ("User", Span::text(cx.text("user"))),
        ("Mechanism", Span::text(mechanism(cx)?.name())),
    ]);
    let form = Form::post(cx, cx.url.clone(), "Delete credential").dangerous().cancel(Url::new("/users"));
    let card =
        Card::new("Credential").note("The user's ACLs and open connections remain.").with(&facts).with(&form);
    Ok(subpage("Delete a credential").with(&card).into())
}

pub(super) async fn delete(cx: &Context) -> Outcome<Reply> {
    let (name, mechanism) = (cx.text("user"), mechanism(cx)?);
    users::delete(&cx.client, name, mechanism).await.needs("Alter", Resource::Cluster)?;
    await_presence(cx, name, mechanism, false).await;
    Ok(Done::Deleted.then(Url::new("/users")))
}

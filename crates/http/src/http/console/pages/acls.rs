//! Lists, adds and removes ACLs.

use super::context::{Context, propagated};
use super::failure::{Needs as _, Outcome, Resource, invalid};
use super::form::{Field, Form};
use super::text::{Url, named};
use super::view::{Card, Facts, Notice, Page, Span, Table, Tone, row};
use super::{Done, Reply};
use crate::admin::acls::{self, Acl, Names, OPERATIONS, PATTERN_TYPES, PERMISSIONS, Pattern, RESOURCE_TYPES};
use crate::admin::doubts;
use crate::admin::items::has_code;
use crate::types::ErrorCode;

fn permission(acl: &Acl) -> Span {
    Span::badge(if acl.permission == "ALLOW" { Tone::Good } else { Tone::Bad }, acl.permission)
}

fn delete_url(acl: &Acl) -> Url {
    Url::new("/acls/delete")
        .with("principal", &acl.principal)
        .with("permission", acl.permission)
        .with("operation", acl.operation)
        .with("type", acl.pattern.resource_type)
        .with("name", &acl.pattern.name)
        .with("pattern", acl.pattern.pattern_type)
        .with("host", &acl.host)
}

/// The ACL in the request. Wildcards of filters are rejected, so that a removal affects only the ACL that was shown.
fn requested(cx: &Context) -> Outcome<Acl> {
    let word = |names: &Names, field: &str| {
        let found = names.concrete().into_iter().find(|name| *name == cx.text(field));
        found.ok_or_else(|| invalid(format!("Invalid {field}: use one of {}", names.concrete().join(", "))))
    };
    let resource_type = word(&RESOURCE_TYPES, "type")?;
    let name =
        if resource_type == "CLUSTER" && !cx.is_set("name") { "kafka-cluster" } else { cx.text("name") };
    Ok(Acl {
        pattern: Pattern {
            resource_type,
            name: name.to_owned(),
            pattern_type: word(&PATTERN_TYPES, "pattern")?,
        },
        principal: cx.text("principal").to_owned(),
        host: cx.text("host").to_owned(),
        operation: word(&OPERATIONS, "operation")?,
        permission: word(&PERMISSIONS, "permission")?,
    })
}

async fn await_presence(cx: &Context, acl: &Acl, is_present: bool) {
    let patterns = std::slice::from_ref(&acl.pattern);
    let is_settled = || async {
        acls::list(&cx.client, patterns).await.map_or(true, |all| all.contains(acl) == is_present)
    };
    propagated(&|| Box::pin(is_settled())).await;
}

pub(super) async fn list(cx: &Context) -> Outcome<Reply> {
    let listed = acls::list(&cx.client, &[]).await;
    if has_code(&listed, ErrorCode::SecurityDisabled) {
        let detail = "Every client may do everything. Set `authorizer.class.name` on every node to use ACLs.";
        return Ok(Page::new("ACLs")
            .with(&Notice::new(Tone::Neutral, "This cluster has no authorizer", detail))
            .into());
    }
    let mut listed = Vec::from_iter(listed.needs("Describe", Resource::Cluster)?);
    listed.retain(|it| {
        cx.matches(&[&it.principal, &it.pattern.name, it.pattern.resource_type, it.operation, &it.host])
    });
    let pager = cx.pager(listed.len());
    let shown = &listed[pager.rows()];
    let columns = ["Principal", "Permission", "Operation", "Resource type", "Resource", "Host", ""];
    let empty =
        "There are no ACLs. Only super users have access, unless `allow.everyone.if.no.acl.found` is set.";
    let mut table = Table::new(&columns, cx.empty(empty)).paged(pager);
    for acl in shown {
        let mut resource = vec![Span::code(named(&acl.pattern.name))];
        resource
            .extend((acl.pattern.pattern_type == "PREFIXED").then(|| Span::badge(Tone::Neutral, "prefix")));
        table.push(row![
            Span::text(&acl.principal),
            permission(acl),
            Span::text(acl.operation),
            Span::text(acl.pattern.resource_type),
            resource,
            Span::text(&acl.host),
            Span::link("Remove", delete_url(acl)),
        ]);
    }
    let card = Card::default().with(&Form::search(cx, "Principal, resource, operation or host")).with(&table);
    let page = Page::new("ACLs").action(Span::button("Explain access", Url::new("/explain/access")));
    Ok(page.action(Span::primary("Add ACL", Url::new("/acls/new"))).with(&card).into())
}

pub(super) async fn new(cx: &Context) -> Outcome<Reply> {
    let patterns = [("LITERAL", "Exactly this name"), ("PREFIXED", "Every name with this prefix")];
    let form = Form::post(cx, Url::new("/acls/new"), "Add ACL")
        .field(
            Field::text("principal", "Principal")
                .required()
                .placeholder("User:alice")
                .hint("`User:*` matches every user, and `Group:NAME` the members of a group."),
        )
        .field(Field::choice("permission", "Permission", &["ALLOW", "DENY"]))
        .field(Field::choice("operation", "Operation", &OPERATIONS.concrete()).value("READ"))
        .field(Field::choice("type", "Resource type", &RESOURCE_TYPES.concrete()))
        .field(Field::text("name", "Resource name").hint("`*` matches every name. The cluster needs none."))
        .field(Field::select("pattern", "Match", &patterns))
        .field(Field::text("host", "Host").value("*").required().hint("The client's IP address, or `*`."))
        .cancel(Url::new("/acls"));
    Ok(Page::new("Add an ACL").under("ACLs", Url::new("/acls")).with(&Card::default().with(&form)).into())
}

pub(super) async fn create(cx: &Context) -> Outcome<Reply> {
    let acl = requested(cx)?;
    let supported = acls::supported_operations(acl.pattern.resource_type);
    if !supported.contains(&acl.operation) {
        let (operation, kind) = (acl.operation, acl.pattern.resource_type);
        return Err(invalid(format!(
            "{operation} has no effect on a {kind}: use one of {}",
            supported.join(", ")
        )));
    }
    for result in acls::create(&cx.client, std::slice::from_ref(&acl)).await? {
        result.needs("Alter", Resource::Cluster)?;
    }
    await_presence(cx, &acl, true).await;
    Ok(Done::Created.with_warnings(&doubts::acl(&acl), Url::new("/acls")))
}

pub(super) async fn delete_form(cx: &Context) -> Outcome<Reply> {
    let acl = requested(cx)?;
    let facts = Facts::list(vec![
        ("Principal", Span::text(&acl.principal)),
        ("Permission", permission(&acl)),
        ("Operation", Span::text(acl.operation)),
        ("Resource type", Span::text(acl.pattern.resource_type)),
        ("Resource", Span::code(named(&acl.pattern.name))),
        ("Match", Span::text(acl.pattern.pattern_type)),
        ("Host", Span::text(&acl.host)),
    ]);
    let form = Form::post(cx, delete_url(&acl), "Remove ACL").dangerous().cancel(Url::new("/acls"));
    Ok(Page::new("Remove an ACL")
        .under("ACLs", Url::new("/acls"))
        .with(&Card::default().with(&facts).with(&form))
        .into())
}

pub(super) async fn delete(cx: &Context) -> Outcome<Reply> {
    let acl = requested(cx)?;
    acls::delete(&cx.client, &acl).await.needs("Alter", Resource::Cluster)?;
    await_presence(cx, &acl, false).await;
    Ok(Done::Deleted.then(Url::new("/acls")))
}

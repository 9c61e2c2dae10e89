//! The findings of [`crate::admin::explain`] about a group, a partition, a topic or an access decision.

use super::context::Context;
use super::failure::{Needs as _, Outcome, Resource, invalid};
use super::form::{Field, Form};
use super::group::LoadedGroup;
use super::text::Url;
use super::view::{Card, Notice, Page, Span, Tone};
use super::{Reply, runbook, topic};
use crate::admin::explain::group::{
    NOT_FOUND, OFFSETS_UNWRITABLE, SHARE_STATE_UNWRITABLE, UNAVAILABLE, explain_group,
};
use crate::admin::explain::{
    AccessQuestion, Explanation, Finding, Severity, explain_access, explain_partition, explain_topic,
    with_controller_check,
};
use crate::admin::health::Code;
use crate::admin::runbooks::Runbook;

fn with_findings(cx: &Context, mut page: Page, explanation: Outcome<Explanation>) -> Reply {
    let findings = match explanation {
        Ok(explanation) => explanation.findings,
        Err(failure) => return page.with(&cx.lacking("an explanation", &failure)).into(),
    };
    findings.iter().for_each(|finding| page.add(&notice(finding)));
    page.into()
}

pub(super) fn notice(finding: &Finding) -> Notice {
    let tone = match finding.severity {
        Severity::Problem => Tone::Bad,
        Severity::Warning => Tone::Warning,
        Severity::Info => Tone::Neutral,
    };
    let step = if finding.next_step.is_empty() {
        String::new()
    } else {
        format!("Next step: {}", finding.next_step)
    };
    let notice =
        finding.evidence.iter().fold(Notice::new(tone, &finding.cause, &step), |notice, it| notice.item(it));
    let notice = Runbook::named_in(&finding.next_step).map(runbook::link).fold(notice, Notice::link);
    notice.link(Span::code(finding.code).class("code muted"))
}

pub(super) async fn index(cx: &Context) -> Outcome<Reply> {
    let kinds = [
        ("group", "A group: why it rebalanced, or is not advancing"),
        ("partition", "A partition: why it is offline, under-replicated or stuck"),
        ("topic", "A topic: why it has not freed disk space"),
    ];
    let form = Form::post(cx, Url::new("/explain"), "Explain")
        .field(Field::select("kind", "Subject", &kinds))
        .field(Field::text("name", "Name").required().hint("A partition is written as `orders-0`."));
    let state =
        Card::new("Why is it stuck?").note("Each answer names the cause, the evidence and the next step.");
    Ok(Page::new("Explain").with(&state.with(&form)).with(&access_card(cx)).into())
}

pub(super) async fn choose(cx: &Context) -> Outcome<Reply> {
    let name = cx.text("name");
    let next = match cx.text("kind") {
        "group" => Url::group("/group/explain", name),
        "topic" => Url::topic("/topic/explain", name.trim()),
        _ => {
            let partition =
                name.trim().rsplit_once('-').and_then(|(topic, index)| Some((topic, index.parse().ok()?)));
            let (topic, index) = partition.ok_or_else(|| {
                invalid(format!("Invalid partition {name}: use TOPIC-NUMBER, such as orders-0"))
            })?;
            topic::explain_url(topic, index)
        }
    };
    Ok(next.into())
}

pub(super) async fn topic(cx: &Context) -> Outcome<Reply> {
    let topic = topic::load(cx).await?;
    let explaining = Box::pin(explain_topic(&cx.client, &topic.name));
    let explanation = with_controller_check(&cx.client, format!("Topic {}", topic.name), explaining).await;
    Ok(with_findings(cx, topic::frame(&topic), explanation.needs("Describe", Resource::Topic(&topic.name))))
}

pub(super) async fn partition(cx: &Context) -> Outcome<Reply> {
    let (name, index) = (topic::load(cx).await?.name, cx.required_number("partition")?);
    let explaining = Box::pin(explain_partition(&cx.client, &name, index));
    let explanation =
        with_controller_check(&cx.client, format!("Partition {name}-{index}"), explaining).await;
    let explanation = explanation.needs("Describe", Resource::Topic(&name));
    Ok(with_findings(cx, topic::subpage(&format!("Partition {name}-{index}"), &name), explanation))
}

pub(super) async fn group(cx: &Context) -> Outcome<Reply> {
    let id = cx.text("group");
    let subject = format!("Group {id}");
    let explanation =
        with_controller_check(&cx.client, subject.clone(), Box::pin(explain_group(&cx.client, id))).await;
    // The frame needs the coordinator, whose failure must not hide the cause of the outage.
    let frameless = [
        Code::NoActiveController.info().name,
        UNAVAILABLE,
        NOT_FOUND,
        OFFSETS_UNWRITABLE,
        SHARE_STATE_UNWRITABLE,
    ];
    let page = match explanation.iter().flat_map(|it| &it.findings).any(|it| frameless.contains(&it.code)) {
        true => Page::new(&subject),
        false => LoadedGroup::load(cx).await?.frame(),
    };
    Ok(with_findings(cx, page, explanation.needs("Describe", Resource::Group(id))))
}

fn access_card(cx: &Context) -> Card {
    let operations = [
        "Read",
        "Write",
        "Create",
        "Delete",
        "Alter",
        "Describe",
        "DescribeConfigs",
        "AlterConfigs",
        "ClusterAction",
        "IdempotentWrite",
    ];
    let form = Form::get(cx, "/explain/access", "Explain access")
        .field(Field::text("principal", "Principal").value(&cx.session.principal).required())
        .field(Field::choice("operation", "Operation", &operations))
        .field(Field::text("resource", "Resource").placeholder("topic:orders").required())
        .field(Field::text("host", "Client address").placeholder("Optional"))
        .field(Field::text("member_of", "Group of the token").placeholder("Optional"));
    let note = "A resource is `topic:NAME`, `group:NAME`, `transactional-id:NAME` or `cluster`.";
    Card::new("Which ACL decides?").note(note).with(&form)
}

pub(super) async fn access(cx: &Context) -> Outcome<Reply> {
    let page = Page::new("Access").under("Explain", Url::new("/explain")).with(&access_card(cx));
    if !cx.is_set("resource") {
        return Ok(page.into());
    }
    let explanation = async {
        let question = AccessQuestion::parse(
            cx.text("principal"),
            cx.text("operation"),
            cx.text("resource"),
            cx.fields.get("host"),
        )?
        .with_claimed_groups(cx.fields.get("member_of").filter(|it| !it.is_empty()))?;
        explain_access(&cx.client, &question).await
    };
    Ok(with_findings(cx, page, explanation.await.needs("Describe", Resource::Cluster)))
}

//! Changes one setting of a topic. A change that can delete records is saved only with a confirmation.

use super::context::{Context, propagated};
use super::failure::{Needs as _, Outcome, Resource, invalid};
use super::form::{Field, Form};
use super::text::Url;
use super::view::{Card, Facts, Notice, Span, Tone};
use super::{Done, Reply, settings, topic};
use crate::admin::configs::{self, ConfigChange, ConfigEntry, ConfigKind, ConfigOperation};
use crate::admin::data_loss::{self, BrokerValues};
use crate::admin::{doubts, units};
use crate::config::topic::{broker_synonyms, property};

async fn entry(cx: &Context) -> Outcome<ConfigEntry> {
    let key = cx.text("key");
    let entry = settings::of_topic(cx).await?.into_iter().find(|entry| entry.key == key);
    entry.ok_or_else(|| invalid(format!("Topics have no setting {key}")))
}

/// The target of the forms. It drops the rest of the query, so that a link cannot supply the confirmation.
fn action(cx: &Context) -> Url {
    Url::topic("/topic/setting", cx.text("topic")).with("key", cx.text("key"))
}

/// What a topic without an override inherits.
async fn inherited(cx: &Context, key: &str) -> BrokerValues {
    if broker_synonyms(key).is_empty() {
        return data_loss::inherited(key, &[]);
    }
    let describe =
        |broker: i32| async move { settings::describe(cx, ConfigKind::Broker, &broker.to_string()).await };
    let brokers = cx.at_brokers(&|broker| Box::pin(describe(broker))).await.unwrap_or_default();
    let brokers: Vec<_> = brokers.into_iter().map(|(_, entries)| entries.unwrap_or_default()).collect();
    data_loss::inherited(key, &brokers)
}

fn shown(key: &str, values: &BrokerValues) -> Span {
    let texts = values.iter().map(|value| match value.as_deref() {
        None => "a value that could not be read from the brokers".to_owned(),
        Some("") => "empty".to_owned(),
        Some(value) => {
            settings::amount(key, value).map_or_else(|| value.to_owned(), |it| format!("{value} ({it})"))
        }
    });
    Span::text(&Vec::from_iter(texts).join(" or "))
}

pub(super) async fn edit(cx: &Context) -> Outcome<Reply> {
    let (name, entry) = (cx.text("topic"), entry(cx).await?);
    let (key, current) = (entry.key.as_str(), entry.value.as_deref().unwrap_or_default());
    let field = Field::text("value", "Value");
    let field = match current {
        "true" | "false" => Field::choice("value", "Value", &["true", "false"]),
        _ if key.ends_with(".ms") => field.hint("In milliseconds, or with a unit: `30s`, `12h`, `7d`."),
        _ if key.ends_with(".bytes") => field.hint("In bytes, or with a unit: `512MiB`, `1GiB`."),
        _ => field,
    };
    let mut facts = vec![
        ("Description", settings::description(property(key))),
        ("Current value", shown(key, &BrokerValues::from([Some(current.to_owned())]))),
        ("Source", settings::source(&entry)),
    ];
    let allowed = property(key).map(|it| it.allowed()).filter(|it| !it.is_empty());
    facts.extend(allowed.map(|it| ("Valid values", Span::code(&it))));
    let form = Form::post(cx, action(cx), "Save").field(field.value(current));
    let card =
        Card::default().with(&Facts::list(facts)).with(&form.cancel(Url::topic("/topic/settings", name)));
    let mut page = topic::subpage(key, name).with(&card);
    if entry.is_override {
        let facts = Facts::list(vec![("Without the override", shown(key, &inherited(cx, key).await))]);
        let reset = Form::post(cx, action(cx), "Remove the override").hidden("remove", "1").secondary();
        page.add(&Card::new("Override").with(&facts).with(&reset));
    }
    Ok(page.into())
}

/// The page that asks for a confirmation, if the change can delete records on any broker. A `value` of `None` removes the override.
async fn confirmation_page(cx: &Context, value: Option<&str>) -> Option<Reply> {
    let (name, key) = (cx.text("topic"), cx.text("key"));
    // Most changes are harmless whatever the topic's settings are, and need no request.
    data_loss::consequence(key, None, value, None)?;
    let entries = settings::of_topic(cx).await.unwrap_or_default();
    let mut old = BrokerValues::from([configs::value(&entries, key).map(str::to_owned)]);
    if entries.iter().any(|it| it.key == key && !it.is_override) {
        old.extend(inherited(cx, key).await.into_iter().filter(Option::is_some));
    }
    let form = Form::post(cx, action(cx), "Save and delete data");
    let (new, form) = match value {
        Some(value) => (BrokerValues::from([Some(value.to_owned())]), form.hidden("value", value)),
        None => (inherited(cx, key).await, form.hidden("remove", "1")),
    };
    let policy = configs::value(&entries, "cleanup.policy");
    let consequence = data_loss::on_any_broker(key, &old, &new, policy)?;
    let mut page = topic::subpage(key, name);
    if cx.is_set("confirm")
        && let Err(failure) = topic::check_confirmation(cx)
    {
        page.add(&failure.notice(&cx.session.principal, None));
    }
    if let Some(warning) = value.and_then(|_| doubts::setting(key, cx.text("value"))) {
        page.add(&Notice::new(Tone::Warning, &warning, ""));
    }
    let detail = format!("{consequence} This cannot be undone. Nothing has changed yet.");
    let card = Card::default()
        .with(&Facts::list(vec![("Current value", shown(key, &old)), ("New value", shown(key, &new))]))
        .with(&form.field(topic::confirmation(name)).dangerous().cancel(action(cx)));
    Some(page.with(&Notice::new(Tone::Warning, "This change can delete data", &detail)).with(&card).into())
}

pub(super) async fn save(cx: &Context) -> Outcome<Reply> {
    let (name, key) = (cx.text("topic"), cx.text("key"));
    let value = (!cx.is_set("remove")).then(|| units::expand(key, cx.text("value").trim()));
    let value = value.transpose().map_err(invalid)?;
    let question = match topic::check_confirmation(cx) {
        Ok(_) => None,
        Err(_) => confirmation_page(cx, value.as_deref()).await,
    };
    let operation = if value.is_some() { ConfigOperation::Set } else { ConfigOperation::Delete };
    let change = ConfigChange { key: key.to_owned(), operation, value: value.clone() };
    // The user is not asked to confirm a change that the broker would reject.
    let validate_only = question.is_some();
    let altered = configs::alter(&cx.client, ConfigKind::Topic, name, &[change], validate_only).await;
    altered.needs("AlterConfigs", Resource::Topic(name))?;
    if let Some(page) = question {
        return Ok(page);
    }
    let is_current = |entry: ConfigEntry| entry.value.filter(|_| entry.is_override) == value;
    propagated(&|| Box::pin(async { entry(cx).await.map_or(true, is_current) })).await;
    // The confirmation has shown the warning already, and its form holds the value without its unit.
    let warnings = Vec::from_iter(doubts::setting(key, cx.text("value")).filter(|_| !cx.is_set("confirm")));
    Ok(Done::Saved.with_warnings(&warnings, Url::topic("/topic/settings", name)))
}

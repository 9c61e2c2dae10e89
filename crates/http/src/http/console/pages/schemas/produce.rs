//! The schemas in the form that produces a record. The encoder is that of `ottla produce`.

use std::time::Duration;

use super::{SchemaText, client, url};
use crate::admin::AdminError;
use crate::admin::record::NewRecord;
use crate::admin::record::conversion::{Encoder as _, RecordPart};
use crate::admin::schemas::{RecordEncoder, SchemaEntry, if_found, subject};
use crate::http::console::pages::context::{Context, promptly, within};
use crate::http::console::pages::failure::{Outcome, invalid};
use crate::http::console::pages::form::Field;
use crate::http::console::pages::produce::{SchemaOffer, schema_field};
use crate::http::console::pages::topic;
use crate::http::console::pages::view::{Card, Html, Span};
use crate::schema_format::SchemaType;

/// For each of the two schemas, so that the form returns with its input before the request times out.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

fn message_field(part: RecordPart) -> &'static str {
    if part == RecordPart::Key { "key_message" } else { "value_message" }
}

/// The latest version of the topic's own subject is the default, because its consumers cannot read plain bytes.
fn fields(cx: &Context, part: RecordPart, subject: &str, latest: Option<&SchemaEntry>) -> Vec<Field> {
    let name = part.name();
    let hint = format!(
        "`SUBJECT`, `SUBJECT:VERSION` or an id. With a schema, write the {name} as JSON. Leave it empty for none."
    );
    let schema = Field::text(schema_field(part), &format!("Schema of the {name}")).hint(&hint);
    let mut fields = vec![schema.value(latest.map_or("", |_| subject))];
    let may_be_protobuf = latest.is_none_or(|it| it.document.schema_type == SchemaType::Protobuf);
    if may_be_protobuf || cx.is_set(message_field(part)) {
        let message = Field::text(message_field(part), &format!("Protobuf message of the {name}"));
        fields.push(message.placeholder("The first one in the schema"));
    }
    fields
}

fn card(part: RecordPart, subject: &str, entry: &SchemaEntry) -> Card {
    let (version, format) = (entry.version.unwrap_or_default(), entry.document.schema_type.name());
    Card::new(if part == RecordPart::Key { "The topic's key schema" } else { "The topic's value schema" })
        .note(&format!("Version {version} of `{subject}`, {format}."))
        .action(Span::button("Open", url("/schema", subject, entry.version)))
        .with(&SchemaText::new(&entry.document.indented(), false))
}

/// It does not fail, because a rejected form must be shown again even if the registry is the cause.
pub(in crate::http::console::pages) async fn offer(cx: &Context, topic: &str) -> SchemaOffer {
    let mut offer = SchemaOffer::default();
    let Some(context) = cx.session.schema_context(topic) else { return offer };
    let (client, mut problem) = (client(cx), None);
    for (part, part_fields) in RecordPart::BOTH.into_iter().zip(&mut offer.fields) {
        let (subject, mut latest) = (subject::of_topic(context.trim(), topic, part), None);
        if !problem.as_ref().is_some_and(AdminError::is_retriable) {
            match if_found(promptly(Box::pin(client.version(&subject, None))).await) {
                Ok(found) => latest = found,
                Err(error) => problem = Some(error),
            }
        }
        *part_fields = fields(cx, part, &subject, latest.as_ref());
        offer.below.extend(latest.map(|entry| Html::new(&card(part, &subject, &entry))));
    }
    offer.above.extend(problem.map(|error| Html::new(&cx.lacking("the topic's schemas", &error.into()))));
    offer
}

/// Encodes the JSON in each part of `record` for which the form names a schema. A null part stays null.
pub(in crate::http::console::pages) async fn encode(
    cx: &Context,
    mut record: NewRecord,
) -> Outcome<NewRecord> {
    for (part, is_null) in
        [(RecordPart::Key, record.key.is_none()), (RecordPart::Value, record.value.is_none())]
    {
        let selector = cx.text(schema_field(part)).trim();
        let message = Some(cx.text(message_field(part)).trim()).filter(|it| !it.is_empty());
        if selector.is_empty() && message.is_some() {
            return Err(invalid(format!("The Protobuf message of the {} needs a schema", part.name())));
        }
        if selector.is_empty() || is_null {
            continue;
        }
        // The registry's errors name the topic's context, so the user must be allowed to describe the topic.
        let topic = topic::load(cx).await?;
        let (client, context) = (client(cx), cx.session.schema_context(&topic.name).unwrap_or_default());
        let lookup = RecordEncoder::new(&client, part, context.trim(), selector, message);
        let encoder = within(LOOKUP_TIMEOUT, Box::pin(lookup)).await?;
        encoder.encode(&mut record, None).map_err(|why| invalid(format!("Nothing was written: {why}")))?;
    }
    Ok(record)
}

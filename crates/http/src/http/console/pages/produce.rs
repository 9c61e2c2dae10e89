//! Produces one record.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::context::Context;
use super::failure::{Needs as _, Outcome, Resource, invalid};
use super::form::{Field, Form};
use super::text::Url;
use super::view::{Card, Html};
use super::{Done, Reply, topic};
use crate::admin::producer::Producer;
use crate::admin::record::NewRecord;
use crate::admin::record::conversion::RecordPart;
use crate::admin::{AdminError, topics};
use crate::types::ErrorCode;
use crate::wire::compress::Codec;

/// What the schema registry adds to the page of the form.
#[derive(Default)]
pub(super) struct SchemaOffer {
    /// They follow the key and the value.
    pub(super) fields: [Vec<Field>; 2],
    pub(super) above: Vec<Html>,
    pub(super) below: Vec<Html>,
}

pub(super) fn schema_field(part: RecordPart) -> &'static str {
    if part == RecordPart::Key { "key_schema" } else { "value_schema" }
}

pub(super) async fn form(cx: &Context) -> Outcome<Reply> {
    let topic = topic::load(cx).await?;
    let encodings = [("text", "Text (UTF-8)"), ("hex", "Hex"), ("base64", "Base64")];
    #[cfg(feature = "schema-registry")]
    let offer = super::schemas::produce::offer(cx, &topic.name).await;
    #[cfg(not(feature = "schema-registry"))]
    let offer = SchemaOffer::default();
    let SchemaOffer { fields: [key_fields, value_fields], above, below } = offer;
    let encoding = match key_fields.as_slice() {
        [] => "The key and the value are written as",
        _ => "A key or a value without a schema is written as",
    };
    let form = Form::post(cx, cx.url.clone(), "Produce")
        .field(Field::text("key", "Key").hint("Leave it empty for a null key."));
    let form = key_fields.into_iter().fold(form, Form::field).field(Field::new("textarea", "value", "Value"));
    let form = value_fields
        .into_iter()
        .fold(form, Form::field)
        .field(Field::new("checkbox", "tombstone", "Send a null value (a tombstone)"))
        .field(Field::select("encoding", encoding, &encodings))
        .field(Field::new("textarea", "headers", "Headers").hint("One `name=value` on each line."))
        .field(
            Field::text("partition", "Partition").hint("By default the key decides, as in the Java client."),
        )
        .cancel(Url::topic("/topic/records", &topic.name));
    let mut page = topic::subpage("Produce a record", &topic.name);
    page.blocks.extend(above);
    page.add(&Card::default().with(&form));
    page.blocks.extend(below);
    Ok(page.into())
}

/// The bytes that were typed. A part with a schema is JSON text.
fn decode(cx: &Context, part: RecordPart) -> Outcome<Vec<u8>> {
    let (field, has_schema) = (part.name(), !cx.text(schema_field(part)).trim().is_empty());
    let (text, encoding) = (cx.text(field), if has_schema { "text" } else { cx.text("encoding") });
    let compact = || text.split_whitespace().collect::<String>();
    let byte = |pair: &[u8]| match pair {
        [high, low] => Some((char::from(*high).to_digit(16)? * 16 + char::from(*low).to_digit(16)?) as u8),
        _ => None,
    };
    let bytes = match encoding {
        "hex" => compact().as_bytes().chunks(2).map(byte).collect(),
        "base64" => STANDARD.decode(compact()).ok(),
        // Browsers send every line break as CR LF.
        _ => Some(text.replace("\r\n", "\n").into_bytes()),
    };
    bytes.ok_or_else(|| invalid(format!("The {field} is not valid {encoding}")))
}

pub(super) async fn submit(cx: &Context) -> Outcome<Reply> {
    let name = cx.text("topic");
    if cx.is_set("tombstone") && cx.is_set("value") {
        return Err(invalid("A tombstone has no value: clear the value or the check box"));
    }
    let header = |line: &str| match line.split_once('=') {
        Some((key, value)) => (key.into(), Some(value.into())),
        None => (line.into(), None),
    };
    let record = NewRecord {
        topic: name.into(),
        partition: cx.number("partition")?,
        timestamp: None,
        key: cx.is_set("key").then(|| decode(cx, RecordPart::Key)).transpose()?,
        value: (!cx.is_set("tombstone")).then(|| decode(cx, RecordPart::Value)).transpose()?,
        headers: cx.text("headers").lines().filter(|line| !line.is_empty()).map(header).collect(),
    };
    #[cfg(feature = "schema-registry")]
    let record = super::schemas::produce::encode(cx, record).await?;
    let produced = async {
        // The producer would create a topic that was deleted after the form was shown.
        topics::partitions(&cx.client, name, &[]).await?;
        let mut producer = Producer::new(&cx.session.env, &cx.client, Codec::None, -1).await?;
        producer.push(record).await?;
        producer.flush().await?;
        Ok::<_, AdminError>(producer.last_batch())
    };
    // A user who may write to no topic is denied the producer id, which the broker reports for the cluster.
    let produced = produced.await.map_err(|error| match error {
        AdminError::Kafka(it) if it.code == ErrorCode::ClusterAuthorizationFailed => {
            ErrorCode::TopicAuthorizationFailed.into()
        }
        other => other,
    });
    let next = match produced.needs("Write", Resource::Topic(name))? {
        Some((index, offset)) => Url::topic("/topic/records", name)
            .with("partition", &index.to_string())
            .with("from", "offset")
            .with("at", &offset.to_string()),
        None => Url::topic("/topic/records", name),
    };
    Ok(Done::Produced.then(next))
}

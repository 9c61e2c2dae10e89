//! Produces one record.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::context::Context;
use super::failure::{Needs as _, Outcome, Resource, invalid};
use super::form::{Field, Form};
use super::text::Url;
use super::view::Card;
use super::{Done, Reply, topic};
use crate::admin::producer::Producer;
use crate::admin::record::NewRecord;
use crate::admin::{AdminError, topics};
use crate::types::ErrorCode;
use crate::wire::compress::Codec;

pub(super) async fn form(cx: &Context) -> Outcome<Reply> {
    let topic = topic::load(cx).await?;
    let encodings = [("text", "Text (UTF-8)"), ("hex", "Hex"), ("base64", "Base64")];
    let form = Form::post(cx, cx.url.clone(), "Produce")
        .field(Field::text("key", "Key").hint("Leave it empty for a null key."))
        .field(Field::new("textarea", "value", "Value"))
        .field(Field::new("checkbox", "tombstone", "Send a null value (a tombstone)"))
        .field(Field::select("encoding", "The key and the value are written as", &encodings))
        .field(Field::new("textarea", "headers", "Headers").hint("One `name=value` on each line."))
        .field(
            Field::text("partition", "Partition").hint("By default the key decides, as in the Java client."),
        )
        .cancel(Url::topic("/topic/records", &topic.name));
    Ok(topic::subpage("Produce a record", &topic.name).with(&Card::default().with(&form)).into())
}

fn decode(cx: &Context, field: &str) -> Outcome<Vec<u8>> {
    let (text, encoding) = (cx.text(field), cx.text("encoding"));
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
        key: cx.is_set("key").then(|| decode(cx, "key")).transpose()?,
        value: (!cx.is_set("tombstone")).then(|| decode(cx, "value")).transpose()?,
        headers: cx.text("headers").lines().filter(|line| !line.is_empty()).map(header).collect(),
    };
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

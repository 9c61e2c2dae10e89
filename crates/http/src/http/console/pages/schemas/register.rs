//! Checks a schema against a subject, and registers it.

use super::{client, url};
use crate::admin::schemas::{SchemaDocument, detect_type, if_found};
use crate::http::console::pages::context::Context;
use crate::http::console::pages::failure::{Outcome, invalid};
use crate::http::console::pages::form::{Field, Form};
use crate::http::console::pages::text::Url;
use crate::http::console::pages::view::{Card, Notice, Page, Tone};
use crate::http::console::pages::{Done, Reply};
use crate::schema_format::SchemaType;
use crate::schema_format::limits::SCHEMA_BYTES_MAX;

fn page(cx: &Context, template: Option<&SchemaDocument>, verdict: Option<Notice>) -> Reply {
    let formats = [("", "Detect"), ("AVRO", "Avro"), ("PROTOBUF", "Protobuf"), ("JSON", "JSON Schema")];
    let references = Vec::from_iter(template.iter().flat_map(|it| &it.references).map(ToString::to_string));
    let form = Form::post(cx, Url::new("/schemas/new"), "Register")
        .preview("Check")
        .field(Field::text("subject", "Subject").required().hint("`TOPIC-value` for the values of a topic."))
        .field(
            Field::select("type", "Format", &formats).value(template.map_or("", |it| it.schema_type.name())),
        )
        .field(
            Field::new("textarea", "schema", "Schema")
                .required()
                .value(&template.map(SchemaDocument::indented).unwrap_or_default()),
        )
        .field(
            Field::new("textarea", "references", "References")
                .value(&references.join("\n"))
                .hint("One `NAME=SUBJECT:VERSION` on each line."),
        )
        .field(Field::new("checkbox", "normalize", "Normalize the schema"))
        .cancel(Url::new("/schemas"));
    let page = Page::new("Register a schema").under("Schemas", Url::new("/schemas"));
    verdict.iter().fold(page, |page, it| page.with(it)).with(&Card::default().with(&form)).into()
}

/// The form starts with the version that the request names, if any.
pub(super) async fn form(cx: &Context) -> Outcome<Reply> {
    let Some(version) = cx.number("version")? else { return Ok(page(cx, None, None)) };
    let entry = client(cx).version(cx.text("subject"), Some(version)).await?;
    Ok(page(cx, Some(&entry.document), None))
}

pub(super) async fn submit(cx: &Context) -> Outcome<Reply> {
    let (client, subject) = (client(cx), cx.text("subject").trim());
    // Browsers send every line break as CR LF.
    let text = cx.text("schema").trim_start_matches('\u{feff}').replace("\r\n", "\n");
    if text.len() > SCHEMA_BYTES_MAX {
        return Err(invalid(format!("The schema has {} bytes; the limit is {SCHEMA_BYTES_MAX}", text.len())));
    }
    let schema_type = SchemaType::from_name(cx.text("type")).map_or_else(|| detect_type(&text), Ok);
    let schema_type = schema_type.map_err(|why| invalid(format!("Cannot detect the format: {why}")))?;
    let lines = cx.text("references").lines().filter(|line| !line.trim().is_empty());
    let references = client.references(subject, &Vec::from_iter(lines.map(str::to_owned))).await?;
    let document = SchemaDocument { schema_type, text, references };
    if !cx.is_set("preview") {
        let (_, version) = client.register(subject, &document, cx.is_set("normalize"), None).await?;
        return Ok(Done::Saved.then(url("/schema", subject, version)));
    }
    let messages = client.incompatibilities(subject, &document, None).await?;
    let (tone, title) = if !messages.is_empty() {
        (Tone::Bad, "The schema is not compatible")
    } else if if_found(client.versions(subject, false).await)?.is_none() {
        (Tone::Good, "The schema is valid, and the subject is new")
    } else {
        (Tone::Good, "The schema is compatible")
    };
    let verdict =
        messages.iter().fold(Notice::new(tone, title, "Nothing was registered."), |it, why| it.item(why));
    Ok(page(cx, None, Some(verdict)))
}

//! The actions of `ottla schemas` that change nothing.

use serde_json::{Value, json};

use crate::admin::AdminError;
use crate::admin::schemas::{SchemaClient, SchemaDocument, SchemaEntry, Setting, diff, if_found};
use crate::cli::commands::output::Output;
use crate::cli::commands::report::cell;
use crate::schema_format::PrintStyle;
use crate::telemetry::text::json_escaped;

pub(super) async fn list(
    out: &Output,
    client: &SchemaClient,
    prefix: &str,
    with_deleted: bool,
) -> Result<(), AdminError> {
    let live = client.subjects(false).await?;
    let names = if with_deleted { &client.subjects(true).await? } else { &live };
    let item = |name| json!({"subject": name, "deleted": live.binary_search(name).is_err(), "error": null});
    let items: Vec<Value> = names.iter().filter(|it| it.starts_with(prefix)).map(item).collect();
    out.listing("subjects", &items, if with_deleted { &["subject", "deleted"] } else { &["subject"] });
    Ok(())
}

fn summary(entry: &SchemaEntry) -> Value {
    let (schema_type, references) =
        (entry.document.schema_type.name(), entry.document.to_json()["references"].take());
    json!({"subject": entry.subject, "version": entry.version, "id": entry.id, "guid": entry.guid, "type": schema_type, "references": references})
}

pub(super) async fn describe(out: &Output, client: &SchemaClient, subject: &str) -> Result<(), AdminError> {
    let all = client.versions(subject, true).await?;
    let live = if_found(client.versions(subject, false).await)?.unwrap_or_default();
    let mut versions = Vec::new();
    for version in all {
        let Some(entry) = if_found(client.version(subject, Some(version)).await)? else { continue };
        let mut item = summary(&entry);
        (item["deleted"], item["error"]) = (live.binary_search(&version).is_err().into(), Value::Null);
        if !out.is_json() {
            item["references"] = entry.document.references.iter().map(ToString::to_string).collect();
        }
        versions.push(item);
    }
    let mut result = json!({"subject": subject, "versions": versions});
    for setting in [Setting::Compatibility, Setting::Mode] {
        // The settings need a permission of their own, and not every registry has modes.
        let warn = |error| out.warn_once(&format!("Cannot read the {}: {error}", setting.name()));
        result[setting.name()] =
            client.governing_setting(setting, Some(subject)).await.map_err(warn).ok().into();
    }
    out.result(&result, |out| {
        out.line(&format!(
            "Subject {subject}: compatibility {}, mode {}",
            cell(&result["compatibility"]),
            cell(&result["mode"])
        ));
        out.item_table(&versions, &["version", "id", "type", "deleted", "references"]);
    });
    Ok(())
}

/// Keeps tabs and uses JSON's escapes, which Protobuf has too, so that a printed schema can be registered again.
fn print_source_line(out: &Output, line: &str) {
    let cells: Vec<String> = line.split('\t').map(|it| json_escaped(it.to_owned())).collect();
    out.tabbed(&Vec::from_iter(cells.iter().map(String::as_str)));
}

pub(super) fn schema(out: &Output, entry: &SchemaEntry) {
    let mut result = summary(entry);
    result["schema"] = entry.document.text.as_str().into();
    out.result(&result, |out| {
        entry.document.references.iter().for_each(|it| out.note(&format!("Reference: {it}")));
        entry.document.indented().lines().for_each(|line| print_source_line(out, line));
    });
}

pub(super) async fn check(
    out: &Output,
    client: &SchemaClient,
    subject: &str,
    document: &SchemaDocument,
    version: Option<i32>,
) -> Result<(), AdminError> {
    let messages = client.incompatibilities(subject, document, version).await?;
    if !messages.is_empty() {
        out.set_failed();
    } else if matches!(if_found(client.versions(subject, false).await), Ok(None)) {
        out.warn_once(&format!("Subject {subject} has no versions, so every valid schema is compatible"));
    }
    out.result(
        &json!({"subject": subject, "compatible": messages.is_empty(), "messages": messages}),
        |out| {
            out.line(&format!(
                "The schema is {}compatible with subject {subject}",
                if messages.is_empty() { "" } else { "not " }
            ));
            messages.iter().for_each(|message| out.line(&format!("  {message}")));
        },
    );
    Ok(())
}

pub(super) async fn diff_versions(
    out: &Output,
    client: &SchemaClient,
    subject: &str,
    from: Option<i32>,
    to: Option<i32>,
) -> Result<(), AdminError> {
    let new = client.version(subject, to).await?;
    let from = match from {
        Some(from) => from,
        None => client
            .versions(subject, false)
            .await?
            .into_iter()
            .rfind(|it| Some(*it) < new.version)
            .ok_or_else(|| {
                AdminError::Other(format!(
                    "Subject {subject} has only one version. To compare it with a file, pass --file"
                ))
            })?,
    };
    print_diff(out, subject, &client.version(subject, Some(from)).await?, &new.document, new.version);
    Ok(())
}

/// Both sides are printed as the registry would store them, so that layout and comments make no difference.
pub(super) async fn diff_file(
    out: &Output,
    client: &SchemaClient,
    subject: &str,
    from: Option<i32>,
    mut new: SchemaDocument,
) -> Result<(), AdminError> {
    let mut old = client.version(subject, from).await?;
    if new.references.is_empty() && new.schema_type == old.document.schema_type {
        new.references.clone_from(&old.document.references);
    }
    for document in [&mut new, &mut old.document] {
        document.text = client.parse(subject, document).await?.print(PrintStyle::Canonical);
    }
    print_diff(out, subject, &old, &new, None);
    Ok(())
}

fn print_diff(out: &Output, subject: &str, old: &SchemaEntry, new: &SchemaDocument, to: Option<i32>) {
    let lines = diff::unified(&old.document, new);
    out.result(&json!({"subject": subject, "from": old.version, "to": to, "equal": lines.is_empty(), "lines": lines}), |out| {
        if lines.is_empty() {
            return out.note("The schemas are equal");
        }
        for (sign, version) in [("---", old.version), ("+++", to)] {
            out.line(&version.map_or_else(|| format!("{sign} file"), |it| format!("{sign} {subject} version {it}")));
        }
        lines.iter().for_each(|line| print_source_line(out, line));
    });
}

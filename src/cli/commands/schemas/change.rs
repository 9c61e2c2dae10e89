//! The actions of `ottla schemas` that change the registry.

use serde_json::{Value, json};

use super::SettingArgs;
use crate::admin::AdminError;
use crate::admin::KafkaError;
use crate::admin::schemas::{SchemaClient, SchemaDocument, Setting, if_found};
use crate::cli::commands::output::{Confirmation, Output};
use crate::telemetry::text::counted;
use crate::types::ErrorCode;

pub(super) async fn register(
    out: &Output,
    client: &SchemaClient,
    subject: &str,
    document: &SchemaDocument,
    normalize: bool,
    imported: Option<(i32, i32)>,
) -> Result<(), AdminError> {
    let (id, version) = client.register(subject, document, normalize, imported).await?;
    out.result(
        &json!({"subject": subject, "id": id, "version": version, "type": document.schema_type.name()}),
        |out| {
            let version = version.map_or_else(|| "a version".to_owned(), |it| format!("version {it}"));
            out.line(&format!("The schema is {version} of subject {subject}, with id {id}"));
        },
    );
    Ok(())
}

pub(super) async fn delete(
    out: &Output,
    client: &SchemaClient,
    subject: &str,
    version: Option<i32>,
    permanent: bool,
    confirmation: Confirmation,
) -> Result<(), AdminError> {
    client.check_not_alias(subject).await?;
    let mut versions = client.versions(subject, permanent).await?;
    let live = if_found(client.versions(subject, false).await)?.unwrap_or_default();
    // `latest` is resolved once: after the soft deletion it would name the version before.
    let version = version
        .map(|it| if it == super::LATEST { *live.last().or(versions.last()).unwrap_or(&it) } else { it });
    versions.retain(|it| version.is_none_or(|wanted| wanted == *it));
    let object = version.map_or_else(|| counted(versions.len(), "version"), |it| format!("version {it}"));
    if versions.is_empty() {
        return Err(KafkaError::new(
            ErrorCode::ResourceNotFound,
            format!("Subject {subject} has no {object}"),
        )
        .into());
    }
    let (warning, verbs) = match permanent {
        true => (
            "Records cannot be decoded without their schema. Permanently delete",
            ["permanently delete", "Permanently deleted"],
        ),
        false => ("Soft-delete", ["soft-delete", "Soft-deleted"]),
    };
    out.confirm(confirmation, &format!("{warning} {object} of subject {subject}?"))?;
    if !confirmation.dry_run && versions.iter().any(|it| live.binary_search(it).is_ok()) {
        client.delete(subject, version, false).await?;
    }
    if !confirmation.dry_run && permanent {
        let note = |_: &AdminError| out.note(&format!("Only soft-deleted {object} of subject {subject}"));
        client.delete(subject, version, true).await.inspect_err(note)?;
    }
    let item =
        |version| json!({"subject": subject, "version": version, "permanent": permanent, "error": null});
    let items: Vec<Value> = versions.iter().map(item).collect();
    out.changes("versions", &items, confirmation.dry_run, verbs, &|it| {
        format!("version {} of subject {subject}", it["version"])
    });
    Ok(())
}

pub(super) async fn setting(
    out: &Output,
    client: &SchemaClient,
    setting: Setting,
    subject: Option<&str>,
    args: &SettingArgs,
    force: bool,
) -> Result<(), AdminError> {
    let value = if let Some(value) = &args.set {
        if let Some(target) = client.alias_target(subject).await? {
            let (alias, name) = (subject.unwrap_or_default(), setting.name());
            let why = format!(
                "Subject {alias} is an alias of subject {target}, whose {name} applies. Name that subject"
            );
            return Err(KafkaError::new(ErrorCode::InvalidRequest, why).into());
        }
        let value =
            value.trim().to_ascii_uppercase().replace('-', if setting == Setting::Mode { "" } else { "_" });
        let purges = setting == Setting::Mode && value == "IMPORT" && !force;
        let before = if purges { client.subjects(true).await? } else { Vec::new() };
        client.set(setting, subject, &value, force).await?;
        let after = if before.is_empty() { Vec::new() } else { client.subjects(true).await? };
        for name in before.iter().filter(|it| after.binary_search(it).is_err()) {
            out.note(&format!("Entering IMPORT permanently deleted the soft-deleted subject {name}"));
        }
        value
    } else {
        if args.reset {
            client.reset(setting, subject).await?;
        }
        // `ottla schemas mode IMPORT` reads the mode of a subject with that name.
        if let Some(name) = subject
            && matches!(if_found(client.versions(name, true).await), Ok(None))
            && !name.ends_with(':')
        {
            out.warn_once(&format!(
                "Subject {name} has no versions. To change the {}, pass --set",
                setting.name()
            ));
        }
        client.governing_setting(setting, subject).await?
    };
    out.result(&json!({"subject": subject, setting.name(): value}), |out| {
        let scope = subject.map_or_else(|| "the registry".to_owned(), |it| format!("subject {it}"));
        out.line(&format!("The {} of {scope} is {value}", setting.name()));
    });
    Ok(())
}

//! The operations of Confluent's REST API. A version of `None` is the latest one.

use std::time::Duration;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::document::{SchemaDocument, SchemaEntry, number, string};
use super::subject;
use super::transport::{Transport, malformed};
use crate::admin::{AdminError, KafkaError};
use crate::schema_format::framing::SchemaRef;
use crate::types::ErrorCode;

const RETRY_BACKOFF: Duration = Duration::from_millis(250);
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

/// What is set for a subject, a context or the whole registry.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Setting {
    Compatibility,
    Mode,
}

impl Setting {
    pub fn name(self) -> &'static str {
        if self == Setting::Mode { "mode" } else { "compatibility" }
    }

    fn path(self, subject: Option<&str>) -> Result<String, AdminError> {
        let root = if self == Setting::Mode { "/mode" } else { "/config" };
        subject.map_or_else(|| Ok(root.to_owned()), |subject| Ok(format!("{root}/{}", segment(subject)?)))
    }
}

/// Rejects the names that vanish from a URL's path: a request for one subject would then change the whole registry.
pub fn segment(subject: &str) -> Result<String, AdminError> {
    if matches!(subject.trim(), "" | "." | "..") {
        return Err(AdminError::Usage(format!(
            "Invalid subject \"{subject}\": use a name such as orders-value"
        )));
    }
    Ok(utf8_percent_encode(subject, RESERVED).to_string())
}

/// Turns the error for a missing subject, version or schema into `None`.
pub fn if_found<T>(result: Result<T, AdminError>) -> Result<Option<T>, AdminError> {
    match result {
        Err(AdminError::Kafka(error)) if error.code == ErrorCode::ResourceNotFound => Ok(None),
        other => other.map(Some),
    }
}

fn list<T>(json: &Value, item: fn(&Value) -> Option<T>) -> Result<Vec<T>, AdminError> {
    json.as_array().and_then(|items| items.iter().map(item).collect()).ok_or_else(malformed)
}

pub struct SchemaClient {
    transport: Box<dyn Transport>,
    retry_time: Duration,
}

impl SchemaClient {
    /// Requests are repeated for `retry_time` while the registry is unavailable.
    pub fn new(transport: Box<dyn Transport>, retry_time: Duration) -> SchemaClient {
        SchemaClient { transport, retry_time }
    }

    pub(super) async fn call(&self, method: &str, path: &str, body: &str) -> Result<Value, AdminError> {
        let deadline = Instant::now() + self.retry_time;
        loop {
            match self.transport.send(method, path, body).await {
                // A repeated deletion could remove a version that was registered in between.
                Err(error) if error.is_retriable() && method != "DELETE" && Instant::now() < deadline => {
                    sleep(RETRY_BACKOFF).await
                }
                result => return result,
            }
        }
    }

    pub async fn subjects(&self, with_deleted: bool) -> Result<Vec<String>, AdminError> {
        let mut names =
            list(&self.call("GET", &format!("/subjects?deleted={with_deleted}"), "").await?, string)?;
        names.sort();
        Ok(names)
    }

    pub async fn versions(&self, subject: &str, with_deleted: bool) -> Result<Vec<i32>, AdminError> {
        let path = format!("/subjects/{}/versions?deleted={with_deleted}", segment(subject)?);
        let mut versions = list(&self.call("GET", &path, "").await?, number)?;
        versions.sort_unstable();
        Ok(versions)
    }

    /// A number also finds a version that is soft-deleted.
    pub async fn version(&self, subject: &str, version: Option<i32>) -> Result<SchemaEntry, AdminError> {
        let version = version
            .filter(|it| *it != -1)
            .map_or_else(|| "latest".to_owned(), |it| format!("{it}?deleted=true"));
        let json =
            self.call("GET", &format!("/subjects/{}/versions/{version}", segment(subject)?), "").await?;
        SchemaEntry::from_json(&json).filter(|it| it.id.and(it.version).is_some()).ok_or_else(malformed)
    }

    /// Each context has its own ids. As for a deserializer, `likely_subject` selects the context; it may be empty.
    pub async fn schema(&self, schema: SchemaRef, likely_subject: &str) -> Result<SchemaEntry, AdminError> {
        let query = |subject: &str| match subject {
            "" => String::new(),
            _ => format!("?subject={}", utf8_percent_encode(subject, RESERVED)),
        };
        let path = |subject: &str| match schema {
            SchemaRef::Id(id) => format!("/schemas/ids/{id}{}", query(subject)),
            // Contexts share a GUID, but its references name other schemas in each.
            SchemaRef::Guid(guid) => format!("/schemas/guids/{guid}{}", query(likely_subject)),
        };
        // Under the record name strategies, the id belongs to another subject of the context.
        let (narrow, wide) =
            (path(likely_subject), path(&subject::qualified(subject::context(likely_subject), "")));
        let found = if narrow == wide { None } else { if_found(self.call("GET", &narrow, "").await)? };
        let json = match found {
            Some(json) => json,
            None => self.call("GET", &wide, "").await?,
        };
        let entry = SchemaEntry::from_json(&json).ok_or_else(malformed)?;
        Ok(if let SchemaRef::Id(id) = schema { SchemaEntry { id: Some(id), ..entry } } else { entry })
    }

    /// Returns the id and, if the registry reports it, the version. The mode IMPORT takes both from `imported`.
    pub async fn register(
        &self,
        subject: &str,
        document: &SchemaDocument,
        normalize: bool,
        imported: Option<(i32, i32)>,
    ) -> Result<(i32, Option<i32>), AdminError> {
        let mut body = document.to_json();
        if let Some((id, version)) = imported {
            (body["id"], body["version"]) = (id.into(), version.into());
        }
        let path = format!(
            "/subjects/{}/versions{}",
            segment(subject)?,
            if normalize { "?normalize=true" } else { "" }
        );
        let json = self.call("POST", &path, &body.to_string()).await?;
        Ok((number(&json["id"]).ok_or_else(malformed)?, number(&json["version"])))
    }

    /// Why `document` is incompatible with one version, or else with those that a registration checks. Empty if it is compatible.
    pub async fn incompatibilities(
        &self,
        subject: &str,
        document: &SchemaDocument,
        version: Option<i32>,
    ) -> Result<Vec<String>, AdminError> {
        let version = version.map_or_else(String::new, |it| format!("/{it}"));
        let path = format!("/compatibility/subjects/{}/versions{version}?verbose=true", segment(subject)?);
        let json = self.call("POST", &path, &document.to_json().to_string()).await?;
        if json["is_compatible"].as_bool().ok_or_else(malformed)? {
            return Ok(Vec::new());
        }
        let messages = list(&json["messages"], string).ok().filter(|it| !it.is_empty());
        Ok(messages.unwrap_or_else(|| vec!["The registry reports no reason".to_owned()]))
    }

    async fn configured_alias(&self, subject: &str) -> Result<Option<String>, AdminError> {
        let config = if_found(self.call("GET", &format!("/config/{}", segment(subject)?), "").await)?;
        let alias = config.and_then(|it| string(&it["alias"])).filter(|it| !it.is_empty());
        Ok(alias.map(|it| subject::qualified(subject::context(subject), &it)))
    }

    /// The subject of which `scope` is an alias. It is `None` also for a user who may not read the config.
    pub async fn alias_target(&self, scope: Option<&str>) -> Result<Option<String>, AdminError> {
        let Some(name) = scope else { return Ok(None) };
        match self.configured_alias(name).await {
            Err(AdminError::Kafka(KafkaError {
                code: ErrorCode::TopicAuthorizationFailed | ErrorCode::ClusterAuthorizationFailed,
                ..
            })) => Ok(None),
            other => other,
        }
    }

    /// Fails if `subject` is an alias, whose deletion would delete another subject.
    pub async fn check_not_alias(&self, subject: &str) -> Result<(), AdminError> {
        let encoded = segment(subject)?;
        let alias = match self.configured_alias(subject).await {
            Ok(alias) => alias,
            // Our registry also tells a user who may not read the config.
            Err(AdminError::Kafka(error)) if error.code == ErrorCode::TopicAuthorizationFailed => {
                if_found(
                    self.call("GET", &format!("/subjects/{encoded}/versions?followAlias=false"), "").await,
                )?;
                None
            }
            Err(error) => return Err(error),
        };
        let Some(target) = alias else { return Ok(()) };
        let why = format!(
            "Subject {subject} is an alias of subject {target}. Name that subject, or remove the alias"
        );
        Err(KafkaError::new(ErrorCode::InvalidRequest, why).into())
    }

    /// Deletes one version, or else the subject. A permanent deletion must follow a soft one. Our registry rejects an alias.
    pub async fn delete(
        &self,
        subject: &str,
        version: Option<i32>,
        permanent: bool,
    ) -> Result<(), AdminError> {
        let version = version.map_or_else(String::new, |it| format!("/versions/{it}"));
        self.call(
            "DELETE",
            &format!("/subjects/{}{version}?permanent={permanent}&followAlias=false", segment(subject)?),
            "",
        )
        .await
        .map(drop)
    }

    /// The value in effect, which a subject may inherit.
    pub async fn setting(&self, setting: Setting, subject: Option<&str>) -> Result<String, AdminError> {
        let json = self.call("GET", &(setting.path(subject)? + "?defaultToGlobal=true"), "").await?;
        string(&json[if setting == Setting::Mode { "mode" } else { "compatibilityLevel" }])
            .ok_or_else(malformed)
    }

    /// The value that applies to a new version. For an alias, that is the value of its target.
    pub async fn governing_setting(
        &self,
        setting: Setting,
        subject: Option<&str>,
    ) -> Result<String, AdminError> {
        let target = self.alias_target(subject).await?;
        self.setting(setting, target.as_deref().or(subject)).await
    }

    pub async fn set(
        &self,
        setting: Setting,
        subject: Option<&str>,
        value: &str,
        force: bool,
    ) -> Result<(), AdminError> {
        let path = setting.path(subject)? + if force { "?force=true" } else { "" };
        let json = self.call("PUT", &path, &json!({setting.name(): value}).to_string()).await?;
        json.get(setting.name()).map(drop).ok_or_else(malformed)
    }

    /// Removes the mode, or the whole configuration to which the compatibility level belongs.
    pub async fn reset(&self, setting: Setting, subject: Option<&str>) -> Result<(), AdminError> {
        if_found(self.call("DELETE", &setting.path(subject)?, "").await).map(drop)
    }
}

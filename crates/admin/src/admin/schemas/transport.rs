//! How a request reaches a registry, and what its response means.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use serde_json::{Value, json};

use crate::admin::{AdminClient, AdminError, KafkaError, Target};
use crate::schema::message_text;
use crate::schema::messages::schema_registry::SchemaRegistryCallRequest;
use crate::schema_format::limits::REGISTRY_BODY_BYTES_MAX;
use crate::telemetry::text::shortened;
use crate::types::ErrorCode;

pub(super) const RESPONSE_BYTES_MAX: usize = 32 << 20;
const MESSAGE_BYTES_MAX: usize = 4000;

pub trait Transport: Send + Sync {
    /// Sends one request, and returns the JSON of a successful response. `path` includes the query.
    fn send<'a>(
        &'a self,
        method: &'a str,
        path: &'a str,
        body: &'a str,
    ) -> BoxFuture<'a, Result<Value, AdminError>>;
}

impl Transport for AdminClient {
    fn send<'a>(
        &'a self,
        method: &'a str,
        path: &'a str,
        body: &'a str,
    ) -> BoxFuture<'a, Result<Value, AdminError>> {
        Box::pin(call_registry(self, method, path, body))
    }
}

/// One request to the cluster's own registry.
pub async fn call_registry(
    client: &AdminClient,
    method: &str,
    path: &str,
    body: &str,
) -> Result<Value, AdminError> {
    // Sending copies the body several times, and the console runs in the broker's process. The error code is the registry's own.
    if body.len() > REGISTRY_BODY_BYTES_MAX {
        let message = format!(
            "The request body exceeds the limit of {REGISTRY_BODY_BYTES_MAX} bytes: it has {} bytes with JSON escapes",
            body.len()
        );
        return interpret(422, json!({"error_code": 42209, "message": message}).to_string().as_bytes(), &[]);
    }
    let body = Bytes::copy_from_slice(body.as_bytes());
    let request = SchemaRegistryCallRequest { method: method.to_owned(), path: path.to_owned(), body };
    let response = client.call_private(Target::Any, &request).await.map_err(|error| match error {
        AdminError::Disconnected(why) => AdminError::Disconnected(format!(
            "{why}. For an outside registry, commands take --schema-registry URL"
        )),
        other => other,
    })?;
    KafkaError::check(response.error_code, Some("The broker does not serve the schema registry"))?;
    interpret(response.status.unsigned_abs(), &response.body, &[])
}

pub(super) fn malformed() -> AdminError {
    AdminError::Other("The response is not that of a schema registry. Check the registry's URL".to_owned())
}

/// `secrets` are removed from an error message, in which a server or a proxy may repeat the request.
pub(super) fn interpret(status: u16, body: &[u8], secrets: &[String]) -> Result<Value, AdminError> {
    if body.len() > RESPONSE_BYTES_MAX {
        return Err(AdminError::Other(format!(
            "The schema registry's response has more than {RESPONSE_BYTES_MAX} bytes"
        )));
    }
    let json = serde_json::from_slice::<Value>(body);
    if (200..300).contains(&status) {
        return if status == 204 { Ok(Value::Null) } else { json.map_err(|_| malformed()) };
    }
    let json = json.unwrap_or_default();
    let code = json["error_code"].as_i64();
    let why = match (code, json["message"].as_str()) {
        (Some(code), Some(message)) => {
            let message = secrets.iter().fold(message.to_owned(), |text, it| text.replace(it, "[hidden]"));
            format!("{} (registry error {code})", shortened(message.trim_end_matches('.'), MESSAGE_BYTES_MAX))
        }
        _ => format!("The schema registry responded with HTTP status {status}"),
    };
    let registry_code = code.filter(|_| json["message"].is_string());
    let code = match status {
        300..=399 => return Err(AdminError::Other(format!("{why}, and redirects are not followed"))),
        401 => {
            return Err(AdminError::Other(format!("{why}. Check basic.auth.user.info or bearer.auth.token")));
        }
        403 if message_text::denies_cluster(&why) => ErrorCode::ClusterAuthorizationFailed,
        403 => ErrorCode::TopicAuthorizationFailed,
        // A plain 404 comes from a wrong URL, and is no evidence that a subject or a schema is missing.
        404 if code > Some(40400) => ErrorCode::ResourceNotFound,
        404 => return Err(AdminError::Other(format!("{why}. Check the registry's URL"))),
        409 => ErrorCode::PolicyViolation,
        408 | 429 | 500.. => return Err(AdminError::Disconnected(why)),
        _ => ErrorCode::InvalidRequest,
    };
    Err(KafkaError { code, message: Some(why), registry_code }.into())
}

//! Finds the registry of a command: the one at a URL, or else the cluster's own.

use std::time::Duration;

use crate::admin::AdminError;
use crate::admin::record::conversion::{Decoder, Encoder, RecordPart};
use crate::admin::schemas::http::{HttpTransport, registry_settings};
use crate::admin::schemas::{RecordDecoder, RecordEncoder, SchemaClient, subject};
use crate::cli::commands::conversion::{DecodeArgs, EncodeArgs, RegistryArgs};
use crate::cli::commands::{Context, client_properties};

const URL_KEY: &str = "schema.registry.url";
/// Long enough for a failover, and short enough for a person who waits for the error.
const RETRY_TIME_MAX: Duration = Duration::from_secs(8);

pub(super) async fn client(cx: &Context<'_>, args: &RegistryArgs) -> Result<SchemaClient, AdminError> {
    client_at(cx, args.schema_registry.as_deref()).await
}

/// Without `url`, the client properties decide.
pub(super) async fn client_at(cx: &Context<'_>, url: Option<&str>) -> Result<SchemaClient, AdminError> {
    let mut connection = cx.connection.clone();
    connection.command_property.extend(url.map(|url| format!("{URL_KEY}={url}")));
    // The credentials of the default profile must not be sent to another registry.
    connection.skips_default_profile =
        connection.command_property.iter().any(|it| it.trim_start().starts_with(URL_KEY));
    let mut settings = registry_settings(&Context { connection: &connection, ..*cx }.settings()?);
    let retry_time = settings.timeout()?.min(RETRY_TIME_MAX);
    if settings.get("url").is_none() && url.is_none() {
        return cluster_client(cx).await;
    }
    settings.props.insert("security.protocol".to_owned(), "SSL".to_owned());
    client_properties::translate_tls(cx.env, &mut settings)
        .map_err(|why| AdminError::Usage(format!("Invalid schema.registry.ssl settings: {why}")))?;
    Ok(SchemaClient::new(Box::new(HttpTransport::new(cx.env, &settings)?), retry_time))
}

/// The cluster's own registry, even if the client properties name another.
pub(super) async fn cluster_client(cx: &Context<'_>) -> Result<SchemaClient, AdminError> {
    let retry_time = cx.settings()?.timeout()?.min(RETRY_TIME_MAX);
    let client = cx.connect().await?;
    // The client learns the other brokers now, because the bootstrap server may fail before a consumer meets a new schema.
    client.broker_ids().await?;
    Ok(SchemaClient::new(Box::new(client), retry_time))
}

pub(in crate::cli::commands) async fn decoder(
    cx: &Context<'_>,
    args: &DecodeArgs,
) -> Result<Box<dyn Decoder>, AdminError> {
    let client = client(cx, &args.registry).await?;
    Ok(Box::new(RecordDecoder::for_command(client, &args.decode, &args.registry.schema_context)))
}

pub(in crate::cli::commands) async fn encoders(
    cx: &Context<'_>,
    args: &EncodeArgs,
    topic: Option<&str>,
) -> Result<Vec<Box<dyn Encoder>>, AdminError> {
    let (client, context) = (client(cx, &args.registry).await?, &args.registry.schema_context);
    let mut encoders: Vec<Box<dyn Encoder>> = Vec::new();
    for part in RecordPart::BOTH {
        let Some((schema, message)) = args.selection(part) else { continue };
        let name = part.name();
        let schema = match (schema, topic) {
            // Confluent's console producer takes the text of a schema here.
            (Some(schema), _) if schema.contains(['{', '"']) => {
                let why =
                    format!("--{name}-schema takes an id or a subject. Run `ottla schemas register` first");
                return Err(AdminError::Usage(why));
            }
            (Some(schema), _) => schema.to_owned(),
            (None, Some(topic)) => subject::of_topic(context, topic, part),
            (None, None) => {
                return Err(AdminError::Usage(format!("Name the topic, or pass --{name}-schema")));
            }
        };
        encoders.push(Box::new(RecordEncoder::new(&client, part, context, &schema, message).await?));
    }
    Ok(encoders)
}

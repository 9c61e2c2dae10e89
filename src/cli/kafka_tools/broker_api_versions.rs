//! `kafka-broker-api-versions`, which container health checks call.

use std::ffi::OsString;
use std::process::ExitCode;

use super::ToolConnection;
use crate::admin::{AdminError, Target};
use crate::cli::Environment;
use crate::cli::commands::Context;
use crate::cli::commands::connection::ConnectionArgs;
use crate::env::Env;
use crate::schema::api::ApiVersionsResponse;
use crate::types::ErrorCode;
use crate::wire::versions;

/// The APIs that no broker listener serves. Kafka's tool does not list them as unsupported.
const NOT_FOR_BROKERS: [i16; 16] = [4, 5, 6, 7, 52, 53, 54, 56, 58, 59, 62, 63, 67, 70, 73, 82];

/// Print the API versions of every broker
#[derive(clap::Parser)]
#[command(name = "kafka-broker-api-versions")]
struct Args {
    #[command(flatten)]
    connection: ToolConnection,
}

pub(super) fn run(env: &Env, environment: &Environment, args: Vec<OsString>) -> ExitCode {
    match super::parse::<Args>(args) {
        Ok(args) => {
            // Unlike the other tools, this one fails at once, which health checks rely on.
            let connection = ConnectionArgs { waits_for_broker: false, ..args.connection.into() };
            super::run(env, environment, connection, print)
        }
        Err(status) => status,
    }
}

async fn print(context: &Context<'_>) -> Result<(), AdminError> {
    let (client, out) = (context.connect().await?, context.out);
    let brokers = client.retrying(async || {
        let brokers = client.metadata(Some(&[])).await?.brokers;
        if brokers.is_empty() { Err(ErrorCode::LeaderNotAvailable.into()) } else { Ok(brokers) }
    });
    for broker in brokers.await? {
        let (id, rack) = (broker.node_id.0, broker.rack.as_deref().unwrap_or("null"));
        let node = format!("{}:{} (id: {id} rack: {rack} isFenced: false)", broker.host, broker.port);
        match client.link(Target::Broker(id)).await {
            Ok(link) => {
                out.line(&format!("{node} -> ("));
                let lines = api_lines(&link.api_versions);
                for (index, line) in lines.iter().enumerate() {
                    out.tabbed(&["", &format!("{line}{}", if index + 1 < lines.len() { "," } else { "" })]);
                }
                out.line(")");
            }
            // The exit status stays 0 as in Kafka: health checks run in containers that cannot reach the advertised address.
            Err(error) => out.line(&format!("{node} -> ERROR: {error}")),
        }
    }
    Ok(())
}

fn api_lines(response: &ApiVersionsResponse) -> Vec<String> {
    let last_key = response.api_keys.iter().map(|api| api.api_key).max().unwrap_or(0).max(i16::from(u8::MAX));
    let line = |key| {
        let known = versions::known(key);
        let name = known.map_or("UNKNOWN", |api| api.name);
        let Some(api) = response.api_keys.iter().find(|api| api.api_key == key) else {
            return known
                .filter(|_| !NOT_FOR_BROKERS.contains(&key))
                .map(|_| format!("{name}({key}): UNSUPPORTED"));
        };
        let (min, max) = (api.min_version, api.max_version);
        let range = if min == max { min.to_string() } else { format!("{min} to {max}") };
        let usable = known.map(|known| match (min..=max).rev().find(|version| known.supports(*version)) {
            Some(version) => format!(" [usable: {version}]"),
            None => " [unusable]".to_owned(),
        });
        Some(format!("{name}({key}): {range}{}", usable.unwrap_or_default()))
    };
    (0..=last_key).filter_map(line).collect()
}

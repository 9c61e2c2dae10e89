//! The routes that describe brokers, topics and partitions.

use axum::response::Response;
use bytes::Bytes;
use serde_json::{Map, Value, json};

use super::call::{Call, PooledClient};
use super::error::RestError;
use super::formats::Format;
use super::limits::Quota;
use super::routes::Input;
use super::{RestServer, json};
use crate::admin::configs::{self, ConfigKind};
use crate::admin::{AdminError, topics};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Subject {
    Brokers,
    Clusters,
    Topics,
    Topic,
    Partitions,
    Offsets,
}

pub(super) fn ready(server: &RestServer) -> Result<Response, RestError> {
    if !server.backend.broker.has_caught_up() {
        return Err(RestError::unavailable(
            "The broker has no contact with a controller, so it may not know the current leaders",
        ));
    }
    Ok(json::response(200, Bytes::from_static(b"{\"ready\":true}\n")))
}

pub(super) async fn describe(call: Call, subject: Subject, input: &Input<'_>) -> Result<Response, RestError> {
    Format::of_response(input)?;
    let client = call.client(Quota::Other)?;
    let body = match subject {
        Subject::Brokers => json!({"brokers": client.admin.broker_ids().await?}),
        Subject::Clusters => {
            let cluster =
                json!({"kind": "KafkaCluster", "cluster_id": &*call.server.backend.broker.cluster_id});
            json!({"kind": "KafkaClusterList", "data": [cluster]})
        }
        Subject::Topics => topics::describe(&client.admin, None)
            .await?
            .into_iter()
            .filter(|it| !it.is_internal)
            .map(|it| it.name)
            .collect(),
        Subject::Topic => {
            let partitions = partitions(&call, &client, input).await?;
            json!({"name": input.topic, "configs": settings(&client, &input.topic).await?, "partitions": partitions})
        }
        Subject::Partitions => partitions(&call, &client, input).await?,
        Subject::Offsets => {
            let (route, partition) = (
                call.route(&client, &input.topic, input.partition, false).await?,
                input.partition.as_slice(),
            );
            let (start, end) = (
                client.start_offsets(&route, partition).await?,
                client.end_offsets(&route, partition, false).await?,
            );
            json!({"beginning_offset": start[0].1, "end_offset": end[0].1})
        }
    };
    let body = json::line(body.to_string().into_bytes());
    let reservation = call.reserve_response(body.len())?;
    Ok(json::response(200, call.unsent(body, reservation)))
}

/// The partition that the path names, or else the list of all.
async fn partitions(call: &Call, client: &PooledClient, input: &Input<'_>) -> Result<Value, RestError> {
    call.route(client, &input.topic, input.partition, false).await?;
    let topic = topics::describe(&client.admin, Some(&[input.topic.to_string()])).await?.pop();
    let topic = topic.ok_or_else(|| RestError::unavailable("The broker reports no topics yet"))?;
    if let Some(error) = topic.error {
        return Err(AdminError::from(error).into());
    }
    let mut described = topic.partitions.iter().filter(|it| input.partition.is_none_or(|index| index == it.index)).map(|it| {
        let replica = |id| json!({"broker": id, "leader": it.leader == Some(id), "in_sync": it.isr.contains(&id)});
        json!({"partition": it.index, "leader": it.leader.unwrap_or(-1), "replicas": Value::from_iter(it.replicas.iter().copied().map(replica))})
    });
    match input.partition {
        Some(_) => described.next().ok_or_else(|| {
            RestError::new(RestError::NO_PARTITION, "The topic was recreated with fewer partitions")
        }),
        None => Ok(described.collect()),
    }
}

/// Empty for a user who may not describe them.
async fn settings(client: &PooledClient, topic: &str) -> Result<Map<String, Value>, RestError> {
    match configs::describe(&client.admin, ConfigKind::Topic, &[topic.to_owned()]).await?.pop() {
        Some(Ok(entries)) => Ok(entries.into_iter().map(|it| (it.key, it.value.into())).collect()),
        Some(Err(error)) if !error.code.is_denial() => Err(AdminError::from(error).into()),
        _ => Ok(Map::new()),
    }
}

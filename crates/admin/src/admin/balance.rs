//! The private RPCs of the balancer.

use kafka_protocol::protocol::Request;
use serde::de::DeserializeOwned;

use super::health::{NodeReport, ReportQuery};
use super::{AdminClient, AdminError, KafkaError, Target};
use crate::schema::balance::{
    BalanceCommand, BalanceCommandResult, BalancePreview, BalanceQuery, BalanceStatus, Objective,
};
use crate::schema::messages::balance::{AlterBalanceRequest, BalanceResponse, DescribeBalanceRequest};
use crate::types::{ErrorCode, Offset};

/// False if the bootstrap server is Apache Kafka or an older release. A closed connection would not prove that.
pub async fn is_served(client: &AdminClient) -> Result<bool, AdminError> {
    let request = ReportQuery::Controller.request();
    let response = client.retrying(async || client.call(Target::Any, 0..=2, &request).await).await?;
    Ok(NodeReport::of(&response).is_some_and(|report| report.serves_balancing))
}

/// A status that includes `metadata_offset`, or any recent one for -1.
pub async fn status(client: &AdminClient, metadata_offset: Offset) -> Result<BalanceStatus, AdminError> {
    let query = BalanceQuery::Status { metadata_offset };
    call(client, &DescribeBalanceRequest::new(&query, client.timeout_ms()), "Describe").await
}

pub async fn preview(client: &AdminClient, objectives: &[Objective]) -> Result<BalancePreview, AdminError> {
    let query = BalanceQuery::Preview { objectives: objectives.to_vec() };
    call(client, &DescribeBalanceRequest::new(&query, client.timeout_ms()), "Describe").await
}

pub async fn state(
    client: &AdminClient,
    objectives: &[Objective],
    throttle: Option<u64>,
) -> Result<BalanceCommandResult, AdminError> {
    let command = BalanceCommand::State { objectives: objectives.to_vec(), throttle };
    call(client, &AlterBalanceRequest::new(&command, client.timeout_ms()), "Alter").await
}

/// Cancels all goals if `objectives` is empty.
pub async fn cancel(
    client: &AdminClient,
    objectives: &[Objective],
) -> Result<BalanceCommandResult, AdminError> {
    let command = BalanceCommand::Cancel { objectives: objectives.to_vec() };
    call(client, &AlterBalanceRequest::new(&command, client.timeout_ms()), "Alter").await
}

async fn call<T: DeserializeOwned>(
    client: &AdminClient,
    request: &impl Request<Response = BalanceResponse>,
    permission: &str,
) -> Result<T, AdminError> {
    let attempt = async || {
        let response = client.call_private(Target::Any, request).await?;
        response.result().map_err(|(code, message)| match code {
            ErrorCode::ClusterAuthorizationFailed => {
                KafkaError::new(code, format!("This needs {permission} on the cluster")).into()
            }
            _ => KafkaError::new(code, message).into(),
        })
    };
    client.retrying(attempt).await
}

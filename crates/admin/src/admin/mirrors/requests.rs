//! The private RPCs of mirroring.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::timeout;

use super::{MirrorView, Overview, merge};
use crate::admin::failover::at_any_broker;
use crate::admin::{AdminClient, AdminError, KafkaError, Target};
use crate::schema::messages::mirror::{AlterMirrorRequest, CheckMirrorSourceRequest, DescribeMirrorsRequest};
use crate::schema::mirror::{
    BrokerMirrorReport, MirrorChange, MirrorCommand, MirrorCommandResult, MirrorQuery, SourceCheck,
    SourceCheckResult,
};
use crate::types::{CollectBTree, ErrorCode, NodeId};

/// A frozen broker keeps its connections open, and would use up the client's whole timeout.
const REPORT_TIMEOUT: Duration = Duration::from_secs(3);

fn rejected((code, message): (ErrorCode, String)) -> AdminError {
    KafkaError::new(code, message).into()
}

/// The reports of the brokers that respond, and the errors of the others. Fails if none responds.
pub(super) async fn reports(
    client: &AdminClient,
    query: &MirrorQuery,
) -> Result<(BTreeMap<NodeId, BrokerMirrorReport>, BTreeMap<NodeId, AdminError>), AdminError> {
    let brokers = at_any_broker(client, || client.broker_ids()).await?;
    let request = DescribeMirrorsRequest::new(query, client.timeout_ms());
    let mut calls = Vec::new();
    for broker in &brokers {
        calls.push(report(client, *broker, &request));
    }
    let (mut reports, mut errors) = (BTreeMap::new(), BTreeMap::new());
    for (result, broker) in join_all(calls).await.into_iter().zip(brokers) {
        reports.extend(result.map(|it| (broker, it)).map_err(|error| errors.insert(broker, error)));
    }
    if reports.is_empty() {
        let error = errors.into_values().min_by_key(AdminError::is_retriable);
        return Err(error.unwrap_or_else(|| AdminError::Unreachable("No broker is online".to_owned())));
    }
    Ok((reports, errors))
}

/// Merges the reports of the brokers that respond. Fails if none does, or if the query names a mirror that does not exist.
pub async fn describe(client: &AdminClient, query: &MirrorQuery) -> Result<Overview, AdminError> {
    let (reports, errors) = reports(client, query).await?;
    let unreachable = errors.into_iter().map(|(broker, error)| (broker, error.to_string())).collect_btree();
    let verifying_brokers =
        reports.iter().filter(|it| it.1.supports_verification).map(|it| *it.0).collect_btree();
    let supports_opposite_mirrors = reports.values().all(|it| it.supports_opposite_mirrors);
    let overview = Overview {
        unreachable,
        verifying_brokers,
        supports_opposite_mirrors,
        ..merge(reports.into_values().collect())
    };
    match &query.mirror {
        Some(name) if overview.mirrors.is_empty() => Err(rejected((
            ErrorCode::ResourceNotFound,
            format!("Mirror {name} does not exist. List the mirrors with `ottla mirror list`"),
        ))),
        _ => Ok(overview),
    }
}

async fn report(
    client: &AdminClient,
    broker: NodeId,
    request: &DescribeMirrorsRequest,
) -> Result<BrokerMirrorReport, AdminError> {
    let response = timeout(REPORT_TIMEOUT, client.call_private(Target::Broker(broker), request)).await;
    let overdue = |_| {
        AdminError::Unreachable(format!(
            "Broker {broker} did not respond within {} s",
            REPORT_TIMEOUT.as_secs()
        ))
    };
    response.map_err(overdue)??.result().map_err(rejected)
}

/// One mirror, with the named topics or all of them.
pub async fn describe_one(
    client: &AdminClient,
    mirror: &str,
    topics: Option<&[String]>,
) -> Result<MirrorView, AdminError> {
    let query = MirrorQuery { mirror: Some(mirror.to_owned()), topics: topics.map(<[String]>::to_vec) };
    crate::admin::items::only(Box::pin(describe(client, &query)).await?.mirrors)
}

/// Sends a change to the controller, in as many requests as it needs.
pub async fn change(
    client: &AdminClient,
    mirror: &str,
    change: MirrorChange,
    dry_run: bool,
) -> Result<MirrorCommandResult, AdminError> {
    let command = MirrorCommand { mirror: mirror.to_owned(), validate_only: dry_run, change };
    let request = AlterMirrorRequest::new(&command, client.timeout_ms());
    let mut total = MirrorCommandResult::default();
    loop {
        let response = Box::pin(client.call_private(Target::Any, &request)).await?;
        let mut part: MirrorCommandResult = response.result().map_err(rejected)?;
        total.changed.append(&mut part.changed);
        total.rejected.append(&mut part.rejected);
        if dry_run || !part.has_more {
            // A repeated request carries outdated generations for the topics that it has changed already.
            total.changed.iter().for_each(|name| _ = total.rejected.remove(name));
            return Ok(total);
        }
    }
}

/// Lets a broker connect to the source. Fails if the mirror could not work with these settings.
pub(super) async fn check_source(
    client: &AdminClient,
    check: &SourceCheck,
) -> Result<SourceCheckResult, AdminError> {
    let request = CheckMirrorSourceRequest::new(check, client.timeout_ms());
    let response = Box::pin(client.call_private(Target::Any, &request)).await?;
    let result: SourceCheckResult = response.result().map_err(rejected)?;
    if result.errors.is_empty() {
        return Ok(result);
    }
    Err(AdminError::Other(format!("The source check failed: {}", super::waiting::summary(&result.errors))))
}

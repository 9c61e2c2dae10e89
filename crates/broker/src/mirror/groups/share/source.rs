//! Reads share groups at the source.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;

use crate::admin::configs::{self, ConfigKind};
use crate::admin::requests::{ShareOffsets, share_settings};
use crate::admin::{AdminClient, AdminError, CoordinatorKind, KafkaError, Target};
use crate::config::Props;
use crate::mirror::groups::source_groups::SOURCE_TIMEOUT;
use crate::mirror::source::in_time;
use crate::schema::api::ShareGroupDescribeRequest;
use crate::schema::text;
use crate::types::{ErrorCode, NodeId};

pub(super) struct SourceShareGroup {
    pub(super) offsets: ShareOffsets,
    /// The subscription of each member. It is `None` if it includes a topic that the mirror's user may not describe.
    members: Vec<Option<BTreeSet<String>>>,
}

impl SourceShareGroup {
    /// The number of members that may subscribe to one of `topics`.
    pub(super) fn member_count(&self, topics: &[&str]) -> usize {
        let members = self.members.iter();
        members
            .filter(|it| it.as_ref().is_none_or(|all| topics.iter().any(|name| all.contains(*name))))
            .count()
    }
}

type Results = BTreeMap<String, Result<SourceShareGroup, AdminError>>;

/// Returns a result for each of `names`. A listing omits the groups of a coordinator that is moving, so the others are looked up.
pub(super) async fn read(
    client: &AdminClient,
    names: &[String],
    listed: &BTreeMap<String, NodeId>,
) -> Results {
    let lookups: Vec<_> = names.iter().map(|name| coordinator(client, name, listed)).collect();
    let (mut results, mut by_broker) = (Results::new(), BTreeMap::<NodeId, Vec<String>>::new());
    for (name, found) in names.iter().zip(join_all(lookups).await) {
        match found {
            Ok(broker) => by_broker.entry(broker).or_default().push(name.clone()),
            Err(error) => _ = results.insert(name.clone(), Err(error)),
        }
    }
    let reads =
        by_broker.iter().map(|(id, names)| in_time(SOURCE_TIMEOUT, Box::pin(read_at(client, *id, names))));
    let reads: Vec<_> = reads.collect();
    for (names, read) in by_broker.values().zip(join_all(reads).await) {
        match read {
            Ok(read) => results.extend(read),
            Err(error) => results.extend(names.iter().map(|name| (name.clone(), Err(error.clone())))),
        }
    }
    results
}

async fn coordinator(
    client: &AdminClient,
    name: &str,
    listed: &BTreeMap<String, NodeId>,
) -> Result<NodeId, AdminError> {
    match listed.get(name) {
        Some(broker) => Ok(*broker),
        None => in_time(SOURCE_TIMEOUT, Box::pin(client.coordinator(CoordinatorKind::Group, name))).await,
    }
}

/// Reads the members before the offsets, so that the offsets of an empty group include its last acknowledgement.
async fn read_at(client: &AdminClient, broker: NodeId, names: &[String]) -> Result<Results, AdminError> {
    let request =
        ShareGroupDescribeRequest::default().with_group_ids(names.iter().map(|it| text(it).into()).collect());
    let described = client.call(Target::Broker(broker), 1..=1, &request).await?;
    let offsets =
        client.call(Target::Broker(broker), ShareOffsets::VERSIONS, &ShareOffsets::request(names)).await?;
    let read = |name: &str| -> Result<SourceShareGroup, AdminError> {
        let found = described.groups.iter().find(|it| it.group_id.as_str() == name);
        let found = found.ok_or_else(|| AdminError::Other("the response omits the group".to_owned()))?;
        let members = match ErrorCode::from_answer(found.error_code) {
            ErrorCode::GroupIdNotFound => Vec::new(),
            ErrorCode::TopicAuthorizationFailed => vec![None],
            _ => {
                KafkaError::check(found.error_code, None)?;
                let subscriptions = found.members.iter().map(|it| &it.subscribed_topic_names);
                subscriptions.map(|all| Some(all.iter().map(|it| it.to_string()).collect())).collect()
            }
        };
        Ok(SourceShareGroup { offsets: ShareOffsets::of(&offsets, name)?, members })
    };
    Ok(names.iter().map(|name| (name.clone(), read(name))).collect())
}

/// The own settings of each of `names`, or the reason why they cannot be read.
pub(super) async fn settings(client: &AdminClient, names: &[String]) -> Vec<Result<Props, String>> {
    let reason = |error: AdminError| match error.is_denial() {
        true => "the mirror's user needs DescribeConfigs on the group at the source".to_owned(),
        false => error.to_string(),
    };
    match in_time(SOURCE_TIMEOUT, Box::pin(configs::describe(client, ConfigKind::Group, names))).await {
        Ok(all) => all
            .into_iter()
            .map(|it| it.map(|it| share_settings(&it)).map_err(|it| reason(it.into())))
            .collect(),
        Err(error) => vec![Err(reason(error)); names.len()],
    }
}

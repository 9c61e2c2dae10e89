//! Finds the open transactions of this broker's partitions that no coordinator will end (KIP-664).
//!
//! An operator may abort what is reported. A transaction therefore counts as hanging only if every partition of `__transaction_state`
//! was searched for it, and it is still open afterwards.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{Instant, timeout};

use crate::admin::health::{Code, Conditions, NodeReport, PRODUCERS_MAX, ReportQuery};
use crate::api::Broker;
use crate::config::internal_topics::TRANSACTION_STATE;
use crate::coordinator::txn::command::ListTransactions;
use crate::coordinator::txn::{Command, Reply};
use crate::replica::IdleTransaction;
use crate::types::{CollectBTree, NodeId, PartitionIndex, ProducerId};

const TIMEOUT: Duration = Duration::from_secs(1);

pub(super) async fn check(broker: &Broker, mut idle: Vec<IdleTransaction>, conditions: &mut Conditions) {
    if idle.is_empty() {
        return;
    }
    let mut producers: BTreeSet<ProducerId> = idle.iter().map(|it| it.producer).collect_btree();
    if producers.len() > PRODUCERS_MAX {
        producers = producers.into_iter().take(PRODUCERS_MAX).collect_btree();
        idle.retain(|it| producers.contains(&it.producer));
        conditions
            .add(Code::LimitedEvidence, &format!("only {PRODUCERS_MAX} open transactions were checked"));
    }
    match timeout(TIMEOUT, find(broker, idle, &producers)).await {
        Ok(Some(hanging)) => hanging.iter().for_each(|it| conditions.add(Code::HangingTransaction, it)),
        _ => conditions.add(
            Code::LimitedEvidence,
            "its open transactions were not checked: the controller or a coordinator is unavailable, or runs an older release",
        ),
    }
}

async fn find(
    broker: &Broker,
    mut idle: Vec<IdleTransaction>,
    producers: &BTreeSet<ProducerId>,
) -> Option<Vec<String>> {
    let (mut unsearched, mut coordinators) = (BTreeSet::<PartitionIndex>::new(), BTreeSet::<NodeId>::new());
    let image = broker.image();
    if let Some(topic) = image.topics().get(TRANSACTION_STATE) {
        for (index, partition) in topic.iter() {
            unsearched.insert(index);
            coordinators.insert(partition.leader);
        }
    }
    let calls: Vec<_> = coordinators.into_iter().map(|id| search_at(broker, id, producers)).collect();
    let mut coordinated = BTreeSet::<(ProducerId, String)>::new();
    for report in join_all(calls).await.into_iter().flatten() {
        unsearched.retain(|index| !report.searched.contains(index));
        coordinated.extend(report.transactions);
    }
    idle.retain(|it| !coordinated.contains(&(it.producer, it.partition.name().to_string())));
    // Without its lease this broker may have been replaced as the leader, and then never receives the markers.
    if !idle.is_empty() && (!unsearched.is_empty() || broker.replicas.lease().check().is_err()) {
        return None;
    }
    let confirm = move || {
        let mut hanging = Vec::new();
        for it in idle {
            if it.is_still_open()? {
                hanging.push(format!("{} at offset {}", it.partition.name(), it.start_offset));
            }
        }
        Some(hanging)
    };
    broker.tasks.run_blocking(confirm).await.flatten()
}

async fn search_at(
    broker: &Broker,
    coordinator: NodeId,
    producers: &BTreeSet<ProducerId>,
) -> Option<NodeReport> {
    if coordinator == broker.config.node_id {
        return Some(search(broker, producers).await);
    }
    let (request, deadline) =
        (ReportQuery::Transactions(producers.clone()).request(), Instant::now() + TIMEOUT);
    // On the lane of the reports, two brokers could wait for each other.
    let response = broker.brokers.call(coordinator, "transaction search", 0, &request, deadline).await;
    NodeReport::of(&response.ok()?)
}

/// Reports the transactions of `producers` that this broker coordinates.
pub(super) async fn search(broker: &Broker, producers: &BTreeSet<ProducerId>) -> NodeReport {
    let mut report = NodeReport::default();
    // A busy shard replies only once its earlier records are replicated, so the shards are asked at the same time.
    let (shards, mut searches) = (broker.transactions.partitions(), Vec::new());
    for &shard in &shards {
        searches.push(search_shard(broker, shard, producers));
    }
    let results = join_all(searches).await;
    for (shard, found) in shards.into_iter().zip(results) {
        if let Some(found) = found {
            report.searched.push(shard);
            report.transactions.extend(found);
        }
    }
    report
}

async fn search_shard(
    broker: &Broker,
    shard: PartitionIndex,
    producers: &BTreeSet<ProducerId>,
) -> Option<Vec<(ProducerId, String)>> {
    let list = ListTransactions { producer_ids: Some(producers.clone()), ..ListTransactions::default() };
    let reply = broker.transactions.request_if_led(shard, Command::List(list)).await;
    let Ok(Some(Reply::Listed(listed))) = reply else { return None };
    let mut found = Vec::new();
    for one in listed {
        let producer = one.producer_id;
        let reply = broker.transactions.request_if_led(shard, Command::Describe(one.id)).await;
        let Ok(Some(Reply::Described(Some(transaction)))) = reply else { return None };
        for (topic, indexes) in transaction.partitions.iter() {
            found.extend(indexes.iter().map(|index| (producer, format!("{topic}-{index}"))));
        }
    }
    Some(found)
}

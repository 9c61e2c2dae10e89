//! Findings about the open transactions that a group waits for.

use std::collections::{BTreeMap, BTreeSet};

use super::progress::Selection;
use super::{Facts, STALL_MS, finding};
use crate::admin::explain::internal_topics::TRANSACTIONS;
use crate::admin::explain::reading::{self, Reading};
use crate::admin::explain::{Finding, Severity};
use crate::admin::items::Partition;
use crate::admin::text::{duration, last_argument};
use crate::admin::transactions::{self, Transaction};
use crate::admin::{AdminClient, AdminError, group_control};
use crate::schema::api::describe_producers_response::ProducerState;
use crate::types::{CollectBTree, Ms};

/// Each costs a request.
const DESCRIBED_MAX: usize = 10;

/// The transactional id and the current transaction of each producer, as far as the user may describe them.
type Known = BTreeMap<i64, (String, Transaction)>;

async fn describe(client: &AdminClient, producers: BTreeSet<i64>) -> Known {
    let producers: Vec<_> = producers.into_iter().take(DESCRIBED_MAX).collect();
    let mut found = Known::new();
    for listing in transactions::list(client, &[], &producers).await.unwrap_or_default() {
        if let Ok(transaction) = transactions::describe(client, &listing.id).await {
            found.insert(listing.producer_id, (listing.id, transaction));
        }
    }
    found
}

/// The id and the start of the producer's open transaction. It must include `partition`: a producer that has left a hanging
/// transaction there goes on with others, whose age says nothing about it.
fn owner<'a>(known: &'a Known, producer: i64, partition: Option<&Partition>) -> Option<(&'a str, Ms)> {
    let (id, transaction) = known.get(&producer)?;
    let is_open = transaction.state == "Ongoing" || transaction.state.starts_with("Prepare");
    let has_partition = partition
        .is_none_or(|(topic, index)| transaction.partitions.get(topic).is_some_and(|it| it.contains(index)));
    Some((id.as_str(), transaction.start_time_ms.filter(|_| is_open && has_partition)?))
}

/// The text and the severity for one transaction. Those that last milliseconds are normal.
fn assess(facts: &Facts, known: &Known, producer: i64, partition: Option<&Partition>) -> (String, Severity) {
    // A producer that commits at checkpoints, as Flink's does, has a timeout well above their interval.
    let overdue_ms = known.get(&producer).map_or(0, |(_, it)| Ms::from(it.timeout_ms) / 2);
    match owner(known, producer, partition).map(|(id, start)| (id, facts.age(start))) {
        Some((id, age)) => (
            format!("transaction {id} of producer {producer}, open for {}", duration(age)),
            match age {
                ..STALL_MS => Severity::Info,
                _ if age < overdue_ms => Severity::Warning,
                _ => Severity::Problem,
            },
        ),
        None => (
            format!(
                "a transaction of producer {producer} whose age is unknown: it hangs, or you may not describe its transactional id"
            ),
            Severity::Warning,
        ),
    }
}

/// The findings about open transactions and their coordinators. Removes the partitions that they block from `behind`.
pub(super) async fn findings(
    client: &AdminClient,
    facts: &Facts,
    behind: &mut Selection<'_>,
) -> Result<Vec<Finding>, AdminError> {
    let mut owners = Vec::new();
    let mut findings = Vec::from_iter(pending_offsets(client, facts, &mut owners).await?);
    findings.extend(open_transactions(client, facts, behind, &mut owners).await?);
    // The coordinator of an unidentified transaction may be that of any partition.
    let ids: Option<Vec<String>> = owners.into_iter().collect();
    match Box::pin(TRANSACTIONS.check(client, ids.as_deref())).await {
        Ok(cause) => findings.extend(cause),
        Err(error) => {
            let stalled = findings.iter_mut().filter(|it| it.severity != Severity::Info);
            stalled.for_each(|it| it.evidence.push(TRANSACTIONS.gap(&error)));
        }
    }
    Ok(findings)
}

/// Adds the transactional id of each reported transaction to `owners`.
async fn pending_offsets(
    client: &AdminClient,
    facts: &Facts,
    owners: &mut Vec<Option<String>>,
) -> Result<Option<Finding>, AdminError> {
    let Some(before) = facts.activity.as_ref().filter(|it| !it.pending_offsets.is_empty()) else {
        return Ok(None);
    };
    let known = describe(client, before.pending_offsets.values().copied().collect_btree()).await;
    // A transaction that has ended since the first request would pass for a hanging one.
    let after = group_control::activity(client, &facts.group.id).await?.unwrap_or_default();
    let (mut evidence, mut worst) = (Vec::new(), Severity::Info);
    for (partition, producer) in &before.pending_offsets {
        if after.pending_offsets.get(partition) == Some(producer)
            && after.last_commits.get(partition) == before.last_commits.get(partition)
        {
            let (transaction, severity) = assess(facts, &known, *producer, None);
            evidence.push(format!("An offset of {}-{} is part of {transaction}.", partition.0, partition.1));
            worst = worst.min(severity);
            owners.push(known.get(producer).map(|it| it.0.clone()));
        }
    }
    Ok((!evidence.is_empty()).then(|| {
        finding(
            "PENDING_TRANSACTIONAL_OFFSETS",
            worst,
            "An open transaction holds offsets of the group, and a member that is assigned those partitions waits until it ends.",
            evidence,
            "The transaction ends when its producer commits, or after its transaction.timeout.ms. `ottla txn list` shows it.",
        )
    }))
}

/// The oldest open transaction of each partition. DescribeProducers needs Read on the topic: without it, the partition is left out.
async fn oldest_open(
    client: &AdminClient,
    partitions: &[Partition],
) -> Result<BTreeMap<Partition, ProducerState>, AdminError> {
    let found = transactions::producers(client, partitions).await?.into_iter().filter_map(
        |(partition, producers)| {
            let open = producers.into_iter().flatten().filter(|it| it.current_txn_start_offset >= 0);
            Some((partition, open.min_by_key(|it| it.current_txn_start_offset)?))
        },
    );
    Ok(found.collect_btree())
}

/// Finds the partitions in which the group has reached the last stable offset, and removes them from `behind`. Adds the transactional
/// id of each reported transaction to `owners`.
async fn open_transactions(
    client: &AdminClient,
    facts: &Facts,
    behind: &mut Selection<'_>,
    owners: &mut Vec<Option<String>>,
) -> Result<Option<Finding>, AdminError> {
    // The leader knows whether a transaction holds a share group back, which depends on its share.isolation.level.
    let is_unblocked = |partition: &Partition| {
        facts.share_status(partition).is_some_and(|it| it.has_started && it.readable_end == it.log_end)
    };
    let partitions: Vec<Partition> = behind.keys().copied().filter(|it| !is_unblocked(it)).cloned().collect();
    let mut blocked = oldest_open(client, &partitions).await?;
    let distance = |partition: &Partition, first: &ProducerState| {
        behind.get(partition).map_or(-1, |it| first.current_txn_start_offset.saturating_sub(it.next()))
    };
    // A consumer's position may stop before markers and aborted records. One that is past the transaction's start reads uncommitted.
    let earlier = blocked.iter().filter(|(partition, first)| distance(partition, first) > 1);
    let positions: Vec<_> =
        earlier.map(|(partition, _)| (partition.clone(), behind[partition].next())).collect();
    let outcomes = positions.iter().zip(Box::pin(reading::waiting_at(client, &positions)).await);
    let arrived: Vec<_> = outcomes.filter(|(_, it)| *it == Reading::NoRecords).map(|(it, _)| &it.0).collect();
    blocked.retain(|partition, first| {
        (0..=1).contains(&distance(partition, first)) || arrived.contains(&partition)
    });
    if blocked.is_empty() {
        return Ok(None);
    }
    behind.retain(|partition, _| !blocked.contains_key(*partition));
    let known = describe(client, blocked.values().map(|it| it.producer_id.0).collect_btree()).await;
    // A transaction that has ended since the first request would pass for a hanging one.
    let after = oldest_open(client, &blocked.keys().cloned().collect::<Vec<_>>()).await?;
    let mut found = Vec::new();
    for (partition, it) in &blocked {
        let (producer, offset) = (it.producer_id.0, it.current_txn_start_offset);
        if after.get(partition).is_some_and(|it| it.current_txn_start_offset == offset) {
            let (transaction, mut severity) = assess(facts, &known, producer, Some(partition));
            if owner(&known, producer, Some(partition)).is_none() && facts.age(it.last_timestamp) >= STALL_MS
            {
                severity = Severity::Problem;
            }
            let name = format!("{}-{}", partition.0, partition.1);
            let line = format!("The last stable offset of {name} is held at {offset} by {transaction}.");
            found.push((severity, name, line));
            owners.push(known.get(&producer).map(|it| it.0.clone()));
        }
    }
    found.sort_by_key(|it| it.0);
    Ok(found.first().map(|(severity, name, _)| {
        finding(
            "OPEN_TRANSACTION",
            *severity,
            "The group has reached an open transaction, which consumers with isolation.level=read_committed cannot read past.",
            found.iter().map(|it| it.2.clone()).collect(),
            format!("Run `ottla explain partition {}`.", last_argument(name)),
        )
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_producers_transaction_in_other_partitions_is_not_the_one_that_blocks() {
        let known = |state: &str| {
            let transaction = Transaction {
                coordinator: 1,
                producer_id: 7,
                producer_epoch: 3,
                state: state.to_owned(),
                timeout_ms: 60_000,
                start_time_ms: Some(500),
                partitions: [("orders".to_owned(), vec![1])].into(),
            };
            Known::from([(7, ("billing".to_owned(), transaction))])
        };
        let partition = |index| ("orders".to_owned(), index);
        assert_eq!(owner(&known("Ongoing"), 7, Some(&partition(1))), Some(("billing", 500)));
        assert_eq!(owner(&known("Ongoing"), 7, Some(&partition(0))), None);
        assert_eq!(owner(&known("CompleteCommit"), 7, None), None);
    }
}

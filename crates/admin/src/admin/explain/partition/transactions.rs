//! The transactions that hold a partition's last stable offset.

use super::replicas::PartitionFacts;
use crate::admin::explain::internal_topics::TRANSACTIONS;
use crate::admin::explain::probe::{self, SLOW};
use crate::admin::explain::{Finding, Severity};
use crate::admin::items::{Partition, has_code, only};
use crate::admin::text::{duration, last_argument, option};
use crate::admin::transactions::{self, Transaction};
use crate::admin::{AdminClient, AdminError, KafkaError, topics};
use crate::schema::api::describe_producers_response::ProducerState;
use crate::telemetry::text::id_list;
use crate::types::{ErrorCode, Ms};

/// The most open transactions that get a finding, the oldest first.
const SHOWN_MAX: usize = 3;
/// A transaction that is open for less than the default `transaction.timeout.ms` is ordinary.
const ORDINARY_MS: Ms = 60_000;
/// A transaction that is ending, and whose last record is this old, may be waiting for a marker that cannot be written.
const MARKER_DUE_MS: Ms = 5_000;
const STATE_TOPIC: &str = "__transaction_state";

/// What the coordinators say about an open transaction.
enum Owner {
    Coordinator {
        id: String,
        transaction: Transaction,
    },
    /// No coordinator will write a marker. The producer may have a transactional id whose transaction lacks the partition.
    Missing {
        id: Option<String>,
    },
    /// These partitions of `__transaction_state` have no leader.
    Offline(Vec<i32>),
    /// No coordinator lists the producer, but an ACL may hide it.
    Hidden,
}

pub(super) async fn findings(
    client: &AdminClient,
    facts: &PartitionFacts,
    sees_all_transactions: bool,
) -> Result<Vec<Finding>, AdminError> {
    let partition = (facts.topic.clone(), facts.index);
    probe::within(client, SLOW, async {
        let open = open_transactions(client, &partition).await;
        if has_code(&open, ErrorCode::TopicAuthorizationFailed) {
            let why = format!("The producers of {} are shown only with Read on the topic", facts.name());
            return Err(KafkaError::new(ErrorCode::TopicAuthorizationFailed, why).into());
        }
        let mut owned = Vec::new();
        for producer in open?.into_iter().take(SHOWN_MAX) {
            owned.push((
                owner(client, &partition, producer.producer_id.0, sees_all_transactions).await?,
                producer,
            ));
        }
        if owned.is_empty() {
            return Ok(Vec::new());
        }
        // A transaction that has ended since the first request would pass for a hanging one.
        let (open, now) = (open_transactions(client, &partition).await?, client.now());
        let start = |it: &ProducerState| (it.producer_id, it.current_txn_start_offset);
        owned.retain(|(_, producer)| open.iter().any(|it| start(it) == start(producer)));
        let mut findings = Vec::new();
        for (owner, producer) in &owned {
            let mut found = finding(facts, producer, owner, open.len(), now);
            if let Owner::Coordinator { id, .. } = owner {
                match Box::pin(TRANSACTIONS.check(client, Some(std::slice::from_ref(id)))).await {
                    Ok(Some(cause)) => {
                        found.next_step = format!("Resolve {} first.", cause.code);
                        findings.extend((!findings.contains(&cause)).then_some(cause));
                    }
                    Err(error) if found.severity != Severity::Info => {
                        found.evidence.push(TRANSACTIONS.gap(&error))
                    }
                    Ok(None) | Err(_) => {}
                }
            }
            findings.push(found);
        }
        Ok(findings)
    })
    .await
}

async fn open_transactions(
    client: &AdminClient,
    partition: &Partition,
) -> Result<Vec<ProducerState>, AdminError> {
    let found = transactions::producers(client, std::slice::from_ref(partition)).await?;
    let mut producers = only(found.into_values().collect())??;
    producers.retain(|it| it.current_txn_start_offset >= 0);
    producers.sort_by_key(|it| it.current_txn_start_offset);
    Ok(producers)
}

async fn owner(
    client: &AdminClient,
    (topic, index): &Partition,
    producer_id: i64,
    sees_all_transactions: bool,
) -> Result<Owner, AdminError> {
    if let Some(listing) = transactions::list(client, &[], &[producer_id]).await?.pop() {
        let (transaction, id) = (transactions::describe(client, &listing.id).await?, listing.id);
        let has_partition = transaction.partitions.get(topic).is_some_and(|indexes| indexes.contains(index));
        return Ok(if has_partition {
            Owner::Coordinator { id, transaction }
        } else {
            Owner::Missing { id: Some(id) }
        });
    }
    let state = only(topics::describe(client, Some(&[STATE_TOPIC.to_owned()])).await?)?;
    let offline: Vec<_> =
        state.partitions.iter().filter(|it| it.leader.is_none()).map(|it| it.index).collect();
    Ok(match (offline.is_empty(), sees_all_transactions) {
        (false, _) => Owner::Offline(offline),
        (true, true) => Owner::Missing { id: None },
        (true, false) => Owner::Hidden,
    })
}

fn finding(
    facts: &PartitionFacts,
    producer: &ProducerState,
    owner: &Owner,
    open_count: usize,
    now: Ms,
) -> Finding {
    let (producer_id, start) = (producer.producer_id.0, producer.current_txn_start_offset);
    let mut evidence = vec![format!(
        "Producer id {producer_id}, epoch {}: its transaction starts at offset {start}",
        producer.producer_epoch
    )];
    if producer.last_timestamp >= 0 {
        let age = duration(now.saturating_sub(producer.last_timestamp).max(0));
        evidence.push(format!("Its last record here is {age} old"));
    }
    evidence.extend(facts.offsets());
    if open_count > 1 {
        evidence.push(format!("{open_count} transactions are open in this partition"));
    }
    let effect = format!("read_committed consumers cannot read past offset {start}");
    let location = format!("{} --partition {}", option("--topic", &facts.topic), facts.index);
    let (code, severity, cause, next_step) = match owner {
        Owner::Coordinator { id, transaction } => {
            let age = transaction.start_time_ms.map_or(0, |at| now.saturating_sub(at).max(0));
            let timeout = Ms::from(transaction.timeout_ms);
            evidence.push(format!(
                "Coordinator {} has it in state {}, open for {} of transaction.timeout.ms={timeout} ({})",
                transaction.coordinator,
                transaction.state,
                duration(age),
                duration(timeout)
            ));
            let is_ongoing = transaction.state == "Ongoing";
            let awaits_marker = !is_ongoing && now.saturating_sub(producer.last_timestamp) >= MARKER_DUE_MS;
            let next_step = if is_ongoing {
                format!(
                    "Wait until the producer ends it, or the coordinator aborts it in {}. To abort it now, run `ottla txn abort {}`.",
                    duration((timeout - age).max(0)),
                    last_argument(id)
                )
            } else {
                format!(
                    "The coordinator is writing its markers. If that lasts, check that broker {} can connect and log in to the leader \
                     on the inter-broker listener, and has ClusterAction on the cluster.",
                    transaction.coordinator
                )
            };
            (
                "OPEN_TRANSACTION",
                if age < ORDINARY_MS && !awaits_marker { Severity::Info } else { Severity::Warning },
                format!(
                    "Transactional id {id} (producer id {producer_id}) has an open transaction: {effect}."
                ),
                next_step,
            )
        }
        Owner::Missing { id } => {
            evidence.push(id.as_ref().map_or_else(
                || "No coordinator knows this producer id".to_owned(),
                |id| {
                    format!(
                        "The current transaction of its transactional id {id} does not include this partition"
                    )
                },
            ));
            (
                "HANGING_TRANSACTION",
                Severity::Problem,
                format!(
                    "Producer id {producer_id} has a transaction that no coordinator will end: {effect}."
                ),
                format!(
                    "Read the warning in docs/runbooks/hanging-transaction.md, then run `ottla txn abort {location} --start-offset {start}`."
                ),
            )
        }
        Owner::Offline(partitions) => {
            evidence.push(format!("The partitions {} of {STATE_TOPIC} have no leader", id_list(partitions)));
            (
                "TRANSACTION_COORDINATOR_OFFLINE",
                Severity::Problem,
                format!(
                    "Producer id {producer_id} has an open transaction that no online coordinator knows: {effect}."
                ),
                format!(
                    "Do not abort it: it may be committed. Run `ottla explain partition {STATE_TOPIC}-{}`.",
                    partitions.first().unwrap_or(&0)
                ),
            )
        }
        Owner::Hidden => {
            evidence.push("It belongs to none of the transactional ids that you may describe".to_owned());
            (
                "UNIDENTIFIED_TRANSACTION",
                Severity::Warning,
                format!(
                    "Producer id {producer_id} has a transaction that is either open or hanging: {effect}."
                ),
                format!(
                    "As a user with Describe on all transactional ids, run `ottla txn find-hanging {location}`."
                ),
            )
        }
    };
    Finding::new(code, severity, cause, evidence, next_step)
}

//! Produces and consumes a record through every broker, on a topic that is deleted afterwards.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::Instant;

use super::trial::{Failure, Step, add_failures};
use super::{CHECK_TIMEOUT, Code, Diagnosis};
use crate::admin::explain::probe::within;
use crate::admin::fetching::{self, FetchOptions, PARTITION_BYTES};
use crate::admin::items::{has_code, only};
use crate::admin::leaders::{Leaders, check_partition};
use crate::admin::partition_states::log_dirs;
use crate::admin::topics::{self, NewTopic};
use crate::admin::{AdminClient, AdminError, KafkaError, Target};
use crate::env::Env;
use crate::schema::api::produce_request::{PartitionProduceData, TopicProduceData};
use crate::schema::api::{InitProducerIdRequest, ProduceRequest};
use crate::schema::mirror::probe_topic;
use crate::schema::text;
use crate::types::{ErrorCode, NodeId, Offset, ProducerEpoch, ProducerId, TopicPartition};
use crate::wire::records::BatchBuilder;

const REPLICAS_MAX: usize = 3;
/// The time limit of a step with its retries.
const STEP_TIMEOUT: Duration = Duration::from_secs(20);

/// Adds the outcome to `diagnosis`, and returns the number of brokers that passed. The topic is also deleted after a failure, and when
/// `interrupted` completes. The only error is that interruption.
pub async fn probe(
    env: &Env,
    client: &AdminClient,
    diagnosis: &mut Diagnosis,
    interrupted: impl Future<Output = ()>,
) -> Result<usize, AdminError> {
    let topic = probe_topic(env.seeds.rng().below(u64::MAX));
    let brokers = match prepare(client, &topic).await {
        Ok(brokers) => brokers,
        Err(failure) => {
            add_failures(client, diagnosis, vec![failure]).await;
            return Ok(0);
        }
    };
    let brokers = without_cordoned(client, diagnosis, brokers).await;
    if brokers.is_empty() {
        return Ok(0);
    }
    // The creation is not interrupted, because a deletion that overtook it would leave the topic behind.
    let created = within(client, STEP_TIMEOUT, create(client, &topic, &brokers)).await;
    let is_rejected = has_code(&created, ErrorCode::ThrottlingQuotaExceeded)
        || created
            .as_ref()
            .is_err_and(|error| matches!(error, AdminError::Kafka(_)) && !error.is_retriable());
    let outcome = match &created {
        Err(error) => Some((0, vec![Failure::of(Step::TopicCreation, None, &topic, error)])),
        Ok(()) => tokio::select! {
            biased;
            () = interrupted => None,
            outcome = Box::pin(round_trips(client, &topic, &brokers)) => Some(outcome),
        },
    };
    let remedy = format!("Run `ottla topics delete {topic}`");
    let leftover = if is_rejected {
        None
    } else {
        match delete(&client.sibling(), &topic).await {
            // A creation that got no response may still be on its way to the controller.
            Ok(false) if created.is_err() => {
                Some(format!("the probe's topic may still be created. {remedy} if it appears"))
            }
            Ok(_) => None,
            Err(error) => Some(format!("the probe's topic may remain ({error}). {remedy}")),
        }
    };
    let Some((passed, failures)) = outcome else {
        let state = leftover.unwrap_or_else(|| "the probe's topic was deleted".to_owned());
        return Err(AdminError::Other(format!("Interrupted: {state}")));
    };
    add_failures(client, diagnosis, failures).await;
    leftover.into_iter().for_each(|why| diagnosis.add(Code::TrialFailed, why));
    Ok(passed)
}

/// Returns the brokers. Deleting the topic before it exists shows whether it could be deleted afterwards.
async fn prepare(client: &AdminClient, topic: &str) -> Result<Vec<NodeId>, Failure> {
    let brokers = within(client, STEP_TIMEOUT, client.broker_ids()).await;
    let brokers = brokers.map_err(|error| Failure::of(Step::Metadata, None, "", &error))?;
    delete(client, topic).await.map_err(|error| Failure::of(Step::TopicDeletion, None, topic, &error))?;
    Ok(brokers)
}

/// A cordoned broker serves its clients, but accepts no new replica.
async fn without_cordoned(
    client: &AdminClient,
    diagnosis: &mut Diagnosis,
    brokers: Vec<NodeId>,
) -> Vec<NodeId> {
    let mut checks = Vec::new();
    for id in &brokers {
        checks.push(within(client, CHECK_TIMEOUT, log_dirs(client, *id, false)));
    }
    let responses = join_all(checks).await;
    let mut usable = Vec::new();
    for (id, response) in brokers.into_iter().zip(responses) {
        if response.is_ok_and(|dirs| !dirs.is_empty() && dirs.iter().all(|dir| dir.is_cordoned)) {
            diagnosis
                .add(Code::TrialSkipped, format!("broker {id}: it is cordoned, so the probe leaves it out"));
        } else {
            usable.push(id);
        }
    }
    usable
}

/// Each broker leads the partition at its position.
async fn create(client: &AdminClient, topic: &str, brokers: &[NodeId]) -> Result<(), AdminError> {
    let replicas =
        |first| brokers.iter().cycle().skip(first).take(brokers.len().min(REPLICAS_MAX)).copied().collect();
    let configs = [("deletion.protection.enable", "false"), ("deletion.grace.ms", "0")];
    let mut new = NewTopic {
        partitions: None,
        replication_factor: None,
        assignment: (0..brokers.len()).map(replicas).collect(),
        configs: configs.map(|(key, value)| (key.to_owned(), value.to_owned())).to_vec(),
    };
    let created = topics::create(client, topic, &new, false).await;
    if !has_code(&created, ErrorCode::InvalidConfig) {
        return created;
    }
    // Apache Kafka has neither setting.
    new.configs.clear();
    topics::create(client, topic, &new, false).await
}

/// Returns false if the topic does not exist.
async fn delete(client: &AdminClient, topic: &str) -> Result<bool, AdminError> {
    let deleted =
        within(client, STEP_TIMEOUT, client.retrying(async || topics::delete(client, topic).await)).await;
    if has_code(&deleted, ErrorCode::UnknownTopicOrPartition) { Ok(false) } else { deleted.map(|()| true) }
}

/// Returns the number of brokers that passed, and the failures.
async fn round_trips(client: &AdminClient, topic: &str, brokers: &[NodeId]) -> (usize, Vec<Failure>) {
    let request =
        InitProducerIdRequest::default().with_transactional_id(None).with_transaction_timeout_ms(i32::MAX);
    let init = client.retrying(async || {
        let response = client.call(Target::Any, 0..=4, &request).await?;
        KafkaError::check(response.error_code, None)?;
        Ok((response.producer_id.0, response.producer_epoch))
    });
    let producer = match within(client, STEP_TIMEOUT, init).await {
        Ok(producer) => producer,
        Err(error) => return (0, vec![Failure::of(Step::ProducerId, None, "", &error)]),
    };
    let leaders = Leaders([(topic.to_owned(), brokers.to_vec())].into());
    let mut trips = Vec::new();
    for (index, broker) in (0..).zip(brokers) {
        trips.push(round_trip(client, &leaders, *broker, TopicPartition::new(topic, index), producer));
    }
    let failures: Vec<Failure> = join_all(trips).await.into_iter().filter_map(Result::err).collect();
    (brokers.len() - failures.len(), failures)
}

async fn round_trip(
    client: &AdminClient,
    leaders: &Leaders,
    broker: NodeId,
    partition: TopicPartition,
    (producer, epoch): (ProducerId, ProducerEpoch),
) -> Result<(), Failure> {
    let value = partition.to_string();
    let mut batch = BatchBuilder::new(0).producer(producer, epoch, 0);
    // The key keeps the record valid if topics are compacted by default.
    batch.append(client.now(), Some(value.as_bytes()), Some(value.as_bytes()));
    let data = PartitionProduceData::default()
        .with_index(partition.partition)
        .with_records(Some(batch.finish().into()));
    let topic =
        TopicProduceData::default().with_name(text(&partition.topic).into()).with_partition_data(vec![data]);
    let request = ProduceRequest::default()
        .with_acks(-1)
        .with_timeout_ms(client.timeout_ms())
        .with_topic_data(vec![topic]);
    let produced = with_retries(client, async || {
        let response = client.call(Target::Broker(broker), 7..=11, &request).await?;
        let throttle = Duration::from_millis(u64::try_from(response.throttle_time_ms).unwrap_or(0));
        let result = only(only(response.responses)?.partition_responses)?;
        check_partition(&partition, result.error_code, result.error_message.as_deref())?;
        Ok((result.base_offset, throttle))
    });
    let (offset, throttle) =
        produced.await.map_err(|error| Failure::of(Step::Produce, Some(broker), &value, &error))?;
    let started = Instant::now();
    let fetched =
        with_retries(client, async || read_back(client, leaders, &partition, offset, value.as_bytes()).await);
    let Err(mut error) = fetched.await else { return Ok(()) };
    // The broker reads no request from a throttled connection, so a fetch that has mostly waited for that proves no outage.
    if error.is_retriable() && throttle > started.elapsed() / 2 {
        error = throttled(format!("the broker throttled the write for {} ms", throttle.as_millis()));
    }
    Err(Failure::of(Step::Fetch, Some(broker), &value, &error))
}

fn throttled(why: impl Into<String>) -> AdminError {
    KafkaError::new(ErrorCode::ThrottlingQuotaExceeded, why).into()
}

/// [`AdminClient::retrying`] within the time limit of a step. It returns the broker's last error in place of the timeout.
async fn with_retries<T>(
    client: &AdminClient,
    mut attempt: impl AsyncFnMut() -> Result<T, AdminError>,
) -> Result<T, AdminError> {
    let mut last = None;
    let attempts = client.retrying(async || attempt().await.inspect_err(|error| last = Some(error.clone())));
    let result = within(client, STEP_TIMEOUT, attempts).await;
    result.map_err(|error| last.unwrap_or(error))
}

async fn read_back(
    client: &AdminClient,
    leaders: &Leaders,
    partition: &TopicPartition,
    offset: Offset,
    value: &[u8],
) -> Result<(), AdminError> {
    let options = FetchOptions { max_wait_ms: 500, partition_bytes: PARTITION_BYTES, read_committed: true };
    let data = fetching::fetch_one(client, leaders, partition, offset, options).await?;
    check_partition(partition, data.error_code, None)?;
    let (mut position, mut is_same) = (offset, None);
    let read =
        fetching::read(data, true, &mut position, offset + 1, &mut Vec::new(), 1 << 20, &mut |record| {
            is_same = Some(record.value == Some(value));
            true
        });
    read.map_err(AdminError::Other)?;
    match is_same {
        Some(true) => Ok(()),
        Some(false) => {
            Err(AdminError::Other(format!("offset {offset} has another record than the acknowledged one")))
        }
        None => {
            Err(KafkaError::new(ErrorCode::RequestTimedOut, "the acknowledged record was not returned")
                .into())
        }
    }
}

//! A transactional producer, as Kafka's clients are: it tries again what it may try again, and knows when it does not know.
//!
//! With transaction version 2 (KIP-890) each transaction has an epoch of its own, so that nothing which arrives late
//! can do harm. Before, that was the client's care: whatever may still be under way when a transaction ends is fenced
//! by the next epoch, which is asked for.

use std::collections::BTreeMap;
use std::io;

use kafka_protocol::protocol::{Request, StrBytes};
use tokio::time::sleep;

use super::commit::group_id;
use super::{BACKOFF, Context, kafka_topic};
use crate::env::Clock as _;
use crate::schema::api::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use crate::schema::api::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use crate::schema::api::{
    AddOffsetsToTxnRequest, AddPartitionsToTxnRequest, ApiVersionsRequest, EndTxnRequest,
    InitProducerIdRequest, ProducerId, TransactionalId, TxnOffsetCommitRequest,
};
use crate::sim::model::{Slot, Source, Step, Txn};
use crate::sim::route::Routed;
use crate::types::{ErrorCode, Offset, TransactionVersion};
use crate::wire::records::BatchBuilder;

const ADD_PARTITIONS_VERSION: i16 = 3;
const ADD_OFFSETS_VERSION: i16 = 3;
const INIT_PRODUCER_ID_VERSION: i16 = 5;
const API_VERSIONS_VERSION: i16 = 3;
/// How often a producer tries something before it gives up.
const TRIES: u32 = 20;
/// And a ghost, for which everything is in vain.
const GHOST_TRIES: u32 = 2;

/// Id and epoch of a producer.
type Identity = (i64, i16);

/// A way of working.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Protocol {
    /// All transactions of a producer have one epoch: transaction version 0 and 1.
    OneEpoch,
    /// Each has its own: transaction version 2.
    EpochEach,
}

impl Protocol {
    /// The newest version of a request that a client knows, by the newest for either way of working.
    fn version(self, one_epoch: i16, epoch_each: i16) -> i16 {
        match self {
            Protocol::OneEpoch => one_epoch,
            Protocol::EpochEach => epoch_each,
        }
    }

    fn produce(self) -> i16 {
        self.version(11, 12)
    }

    fn commit_offsets(self) -> i16 {
        self.version(4, 5)
    }

    fn end(self) -> i16 {
        self.version(4, 5)
    }
}

/// Something that did not go well.
#[derive(Clone, Copy, Debug)]
pub(super) struct Unwell {
    /// What was said last; `None` if nothing was.
    pub(super) error: Option<ErrorCode>,
    /// Nothing came of it: it was sent once, and refused.
    pub(super) is_certain: bool,
}

impl Unwell {
    /// What was said last, in words.
    pub(super) fn name(self) -> &'static str {
        self.error.map_or("no answer", ErrorCode::name)
    }
}

/// The producer.
pub(super) struct Transactional {
    cx: Context,
    /// Connections, while they are of use.
    client: Option<Routed>,
    name: TransactionalId,
    /// The newest way of working that this client knows.
    newest: Protocol,
    /// The one that is in use.
    protocol: Protocol,
    identity: Identity,
    /// The next sequence number of each partition.
    sequences: BTreeMap<Slot, i32>,
    /// Something that was sent in this epoch may arrive yet.
    is_haunted: bool,
    /// How often something is tried before it is given up.
    tries: u32,
}

/// Who is to answer.
#[derive(Clone)]
enum To {
    Coordinator,
    Group(u32),
    Leader(Slot),
}

/// The value of an output.
pub(super) fn encode_output((client, number): Txn, ((topic, partition), offset): Source) -> String {
    format!("{client}/{number}/{topic}/{partition}/{offset}")
}

/// What [`encode_output`] has made a value of.
pub(super) fn decode_output(bytes: &[u8]) -> Option<(Txn, Source)> {
    let mut parts = std::str::from_utf8(bytes).ok()?.split('/');
    let txn = (parts.next()?.parse().ok()?, parts.next()?.parse().ok()?);
    let slot = (parts.next()?.parse().ok()?, parts.next()?.parse().ok()?);
    Some((txn, (slot, parts.next()?.parse().ok()?)))
}

impl Transactional {
    /// Begins to work under a transactional id; whoever did so before cannot any more.
    pub(super) async fn begin(cx: &Context, name: &str, newest: Protocol) -> Result<Transactional, Unwell> {
        let mut producer = Transactional {
            cx: cx.clone(),
            client: None,
            name: TransactionalId(StrBytes::from_string(name.to_owned())),
            newest,
            protocol: if cx.options.upgrade.is_some() { Protocol::OneEpoch } else { newest },
            identity: (-1, -1),
            sequences: BTreeMap::new(),
            is_haunted: false,
            tries: TRIES,
        };
        producer.init().await?;
        Ok(producer)
    }

    /// The producer as it is, for somebody who does not know that it was replaced.
    pub(super) fn ghost(&self) -> Transactional {
        Transactional {
            cx: self.cx.clone(),
            client: None,
            name: self.name.clone(),
            newest: self.newest,
            protocol: self.protocol,
            identity: self.identity,
            sequences: self.sequences.clone(),
            is_haunted: true,
            tries: GHOST_TRIES,
        }
    }

    /// True if each transaction has its own epoch.
    pub(super) fn has_epoch_each(&self) -> bool {
        self.protocol == Protocol::EpochEach
    }

    /// Before a transaction: works in the newest way from now on if the cluster has come so far, as Kafka's clients do.
    pub(super) async fn keep_up(&mut self) {
        if self.protocol == self.newest {
            return;
        }
        match self.cluster_version().await {
            Ok(version) if version.bumps_epoch() => self.protocol = self.newest,
            Ok(_) => {}
            Err(_) => self.client = None,
        }
    }

    /// The cluster's level of `transaction.version`, as far as one of its nodes knows.
    async fn cluster_version(&mut self) -> io::Result<TransactionVersion> {
        if self.client.is_none() {
            self.client = self.cx.connect().await;
        }
        let client = self.client.as_mut().ok_or(io::ErrorKind::NotConnected)?;
        let request = ApiVersionsRequest {
            client_software_name: StrBytes::from_static_str("sim"),
            client_software_version: StrBytes::from_static_str("1"),
            ..ApiVersionsRequest::default()
        };
        let answer = client.any().await?.call(API_VERSIONS_VERSION, &request).await?;
        let mut features = answer.finalized_features.iter();
        let found = features.find(|feature| &*feature.name == TransactionVersion::FEATURE);
        Ok(TransactionVersion::of_level(found.map_or(0, |feature| feature.max_version_level)))
    }

    async fn init(&mut self) -> Result<(), Unwell> {
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(self.name.clone()))
            .with_transaction_timeout_ms(self.cx.options.transaction_ms)
            .with_producer_id(ProducerId(self.identity.0))
            .with_producer_epoch(self.identity.1);
        let version = INIT_PRODUCER_ID_VERSION;
        let answer =
            self.call((Step::Begin, To::Coordinator), version, &request, |answer| answer.error_code).await?;
        self.is((answer.producer_id.0, answer.producer_epoch));
        Ok(())
    }

    fn is(&mut self, identity: Identity) {
        if self.identity != identity {
            self.identity = identity;
            self.sequences.clear();
            self.is_haunted = false;
        }
    }

    /// Writes a batch.
    pub(super) async fn write(&mut self, slot: Slot, values: &[String]) -> Result<(), Unwell> {
        let model = self.cx.model.clone();
        let append = |mut batch: BatchBuilder| {
            for value in values {
                batch.append(model.clock().now(), None, Some(value.as_bytes()));
            }
            batch
        };
        self.write_batch(slot, append).await.map(drop)
    }

    /// Writes the records that `append` adds. Returns their base offset, or -1 if the response does not have it.
    pub(super) async fn write_batch(
        &mut self,
        slot: Slot,
        append: impl FnOnce(BatchBuilder) -> BatchBuilder,
    ) -> Result<Offset, Unwell> {
        if self.protocol == Protocol::OneEpoch {
            let topic = AddPartitionsToTxnTopic::default()
                .with_name(kafka_topic(slot.0))
                .with_partitions(vec![slot.1]);
            let request = AddPartitionsToTxnRequest::default()
                .with_v3_and_below_transactional_id(self.name.clone())
                .with_v3_and_below_producer_id(ProducerId(self.identity.0))
                .with_v3_and_below_producer_epoch(self.identity.1)
                .with_v3_and_below_topics(vec![topic]);
            self.call((Step::Add, To::Coordinator), ADD_PARTITIONS_VERSION, &request, |answer| {
                let topics = answer.results_by_topic_v3_and_below.iter();
                let mut all = topics.flat_map(|topic| &topic.results_by_partition);
                all.find(|one| one.partition_error_code != 0).map_or(0, |one| one.partition_error_code)
            })
            .await?;
        }
        let sequence = self.sequences.get(&slot).copied().unwrap_or(0);
        let builder =
            append(BatchBuilder::new(0).producer(self.identity.0, self.identity.1, sequence).transactional());
        let count = builder.count();
        let request =
            self.cx.produce_request(slot, builder.finish()).with_transactional_id(Some(self.name.clone()));
        let response = self
            .call((Step::Write, To::Leader(slot)), self.protocol.produce(), &request, |answer| {
                let partition = answer.responses.first().and_then(|topic| topic.partition_responses.first());
                match partition.map_or(ErrorCode::UnknownServerError.code(), |partition| partition.error_code)
                {
                    // It is there already.
                    code if code == ErrorCode::DuplicateSequenceNumber.code() => 0,
                    code => code,
                }
            })
            .await?;
        self.sequences.insert(slot, sequence + count);
        Ok(response
            .responses
            .first()
            .and_then(|it| it.partition_responses.first())
            .map_or(-1, |it| it.base_offset))
    }

    /// Commits a group's offsets within the transaction.
    pub(super) async fn commit_offsets(
        &mut self,
        group: u32,
        generation: i32,
        member: &str,
        offsets: &[(Slot, Offset)],
    ) -> Result<(), Unwell> {
        if self.protocol == Protocol::OneEpoch {
            let request = AddOffsetsToTxnRequest::default()
                .with_transactional_id(self.name.clone())
                .with_producer_id(ProducerId(self.identity.0))
                .with_producer_epoch(self.identity.1)
                .with_group_id(group_id(group));
            self.call((Step::Add, To::Coordinator), ADD_OFFSETS_VERSION, &request, |answer| {
                answer.error_code
            })
            .await?;
        }
        let topics = offsets.iter().map(|((topic, partition), offset)| TxnOffsetCommitRequestTopic {
            name: kafka_topic(*topic),
            partitions: vec![TxnOffsetCommitRequestPartition {
                partition_index: *partition,
                committed_offset: *offset,
                ..TxnOffsetCommitRequestPartition::default()
            }],
            ..TxnOffsetCommitRequestTopic::default()
        });
        let request = TxnOffsetCommitRequest {
            transactional_id: self.name.clone(),
            group_id: group_id(group),
            producer_id: ProducerId(self.identity.0),
            producer_epoch: self.identity.1,
            generation_id_or_member_epoch: generation,
            member_id: StrBytes::from_string(member.to_owned()),
            topics: topics.collect(),
            ..TxnOffsetCommitRequest::default()
        };
        self.call(
            (Step::CommitOffsets, To::Group(group)),
            self.protocol.commit_offsets(),
            &request,
            |answer| {
                let mut all = answer.topics.iter().flat_map(|topic| &topic.partitions);
                all.find(|one| one.error_code != 0).map_or(0, |one| one.error_code)
            },
        )
        .await?;
        Ok(())
    }

    /// Ends the transaction.
    pub(super) async fn end(&mut self, commit: bool) -> Result<(), Unwell> {
        let request = EndTxnRequest::default()
            .with_transactional_id(self.name.clone())
            .with_producer_id(ProducerId(self.identity.0))
            .with_producer_epoch(self.identity.1)
            .with_committed(commit);
        let version = self.protocol.end();
        let answer =
            self.call((Step::End, To::Coordinator), version, &request, |answer| answer.error_code).await?;
        match self.protocol {
            Protocol::EpochEach => self.is((answer.producer_id.0, answer.producer_epoch)),
            Protocol::OneEpoch => {}
        }
        Ok(())
    }

    /// Before the next transaction: takes the next epoch where something that was sent in this one may arrive yet.
    pub(super) async fn settle(&mut self) -> Result<(), Unwell> {
        match self.protocol == Protocol::OneEpoch && self.is_haunted {
            true => self.init().await,
            false => Ok(()),
        }
    }

    /// Asks until there is an answer that is not about who should be asked, or when. `code` is an answer's error.
    async fn call<R: Request>(
        &mut self,
        what: (Step, To),
        version: i16,
        request: &R,
        code: impl Fn(&R::Response) -> i16,
    ) -> Result<R::Response, Unwell> {
        let mut unwell = Unwell { error: None, is_certain: true };
        for _ in 0..self.tries {
            match self.ask(what.clone(), version, request).await {
                Some(answer) => match ErrorCode::from_code(code(&answer)) {
                    Some(ErrorCode::None) => return Ok(answer),
                    Some(error) if error.is_retriable() => unwell.error = Some(error),
                    error => return Err(Unwell { error, ..unwell }),
                },
                None => unwell.error = None,
            }
            (unwell.is_certain, self.is_haunted) = (false, true);
            self.client = None;
            sleep(BACKOFF).await;
        }
        Err(unwell)
    }

    async fn ask<R: Request>(
        &mut self,
        (step, to): (Step, To),
        version: i16,
        request: &R,
    ) -> Option<R::Response> {
        if self.client.is_none() {
            self.client = self.cx.connect().await;
        }
        let routed = self.client.as_mut()?;
        let client = match to {
            To::Coordinator => routed.txn_coordinator(self.name.0.clone()).await,
            To::Group(group) => routed.coordinator(group_id(group).0).await,
            To::Leader(slot) => {
                // Connecting looks up only the topics of the options.
                if routed.topic_id(slot.0).is_err() {
                    routed.ask(&[slot.0], false).await.ok()?;
                }
                routed.leader(slot).await
            }
        };
        let client = client.ok()?;
        self.cx.model.steps(step, &client.host);
        client.call(version, request).await.ok()
    }
}

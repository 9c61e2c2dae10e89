//! Transactions, as their coordinators see them: who a producer is, what it writes to, how it ends.
//!
//! Handlers turn requests into commands of [`crate::coordinator::txn`], send them to the shard that keeps the transactional
//! id, and turn what it says into answers. Those who write to partitions ask the coordinator through [`TxnVerifier`], wherever
//! it is; what it decides comes back to the partitions in [`WriteTxnMarkers`].

mod add_offsets_to_txn;
mod add_partitions_to_txn;
mod describe_transactions;
mod end_txn;
mod init_producer_id;
mod list_transactions;
mod txn_offset_commit;
mod txn_verifier;
mod verification;
mod write_txn_markers;

use std::sync::Arc;

pub use add_offsets_to_txn::AddOffsetsToTxn;
pub use add_partitions_to_txn::{AddPartitionsToTxn, add_partitions};
pub use describe_transactions::DescribeTransactions;
pub use end_txn::EndTxn;
pub use init_producer_id::InitProducerId;
pub use list_transactions::ListTransactions;
pub use txn_offset_commit::TxnOffsetCommit;
pub use txn_verifier::{AskCoordinator, TxnVerifier, in_process, over_the_network};
pub(super) use verification::{Looked, Verified, verify_produce};
pub use write_txn_markers::{MarkerSenders, WriteTxnMarkers, write_markers};

use crate::api::{Broker, RequestContext};
use crate::coordinator::routing::{self, TRANSACTION_STATE};
use crate::coordinator::runtime::Refused;
use crate::coordinator::txn::state::TransactionalId;
use crate::coordinator::txn::{Command, Reply};
use crate::security::acl::{Operation, Resource};
use crate::types::{ErrorCode, PartitionIndex};

/// The longest transactional id: what a record's key can hold.
const ID_BYTES_MAX: usize = i16::MAX as usize;

/// The partition of `__transaction_state` that keeps `id`; NOT_COORDINATOR while the topic is not there.
pub(super) fn partition_of(broker: &Broker, id: &str) -> Result<PartitionIndex, Refused> {
    routing::partition_of(&broker.image(), TRANSACTION_STATE, id).ok_or(Refused::NotCoordinator)
}

/// Asks the shard that keeps `id`, if it is on this broker.
async fn ask(broker: &Broker, id: &str, command: Command) -> Result<Reply, ErrorCode> {
    let partition = partition_of(broker, id).map_err(Refused::error_code)?;
    let reply = broker.transactions.request(partition, command).await.map_err(Refused::error_code)?;
    const FENCED: ErrorCode = ErrorCode::ProducerFenced;
    if let Reply::InitProducerId(Err(FENCED))
    | Reply::Added(Err(FENCED))
    | Reply::Verified(Err(FENCED))
    | Reply::Ended(Err(FENCED)) = reply
    {
        let id = crate::telemetry::text::shortened(id, 200);
        if broker.repeats.is_due(&format!("fenced {id}")) {
            tracing::warn!(
                "Rejected a producer of transactional id {id} with PRODUCER_FENCED: it is fenced by a newer instance, or its transaction timed out"
            );
        }
    }
    Ok(reply)
}

/// Fails with `TRANSACTIONAL_ID_AUTHORIZATION_FAILED` unless the operation is allowed.
fn check_id(cx: &RequestContext, operation: Operation, id: &str) -> Result<(), ErrorCode> {
    let is_allowed = cx.authorize(operation, Resource::TransactionalId(id));
    is_allowed.then_some(()).ok_or(ErrorCode::TransactionalIdAuthorizationFailed)
}

/// A transactional id that outlives the request it came in, if it can be one.
fn kept(id: &str) -> Result<TransactionalId, ErrorCode> {
    match id.len() {
        1..=ID_BYTES_MAX => Ok(Arc::from(id)),
        _ => Err(ErrorCode::InvalidRequest),
    }
}

/// The error as a client of the request's version knows it: before `fenced_from` there was no PRODUCER_FENCED (KIP-588).
fn answerable(cx: &RequestContext, error: ErrorCode, fenced_from: i16) -> ErrorCode {
    match error {
        ErrorCode::ProducerFenced if cx.version < fenced_from => ErrorCode::InvalidProducerEpoch,
        other => other,
    }
}

/// A reply of another kind than the command's cannot be; if it is, the client hears of an error of ours.
fn mismatched(reply: &Reply) -> ErrorCode {
    tracing::error!(?reply, "Unexpected reply from the transaction coordinator");
    ErrorCode::UnknownServerError
}

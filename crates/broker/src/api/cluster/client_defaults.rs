//! Finds the limits of this broker that reject a client with default settings.
//!
//! The trial cannot find them, because only a request that joins a group or starts a transaction meets them. A cluster whose clients all
//! have suitable settings works, so a limit is reported only while it has recently rejected a request.

use std::collections::BTreeSet;

use crate::admin::health::{Code, Conditions};
use crate::config::BrokerConfig;
use crate::types::ErrorCode;

/// The defaults of the Java client and librdkafka.
const SESSION_TIMEOUT_MS: i32 = 45_000;
const TRANSACTION_TIMEOUT_MS: i32 = 60_000;

/// `reasons` are those of this broker's recent rejections.
pub(super) fn check(config: &BrokerConfig, reasons: &BTreeSet<String>, conditions: &mut Conditions) {
    let join =
        ("Joining a group", ErrorCode::InvalidSessionTimeout, "session.timeout.ms", SESSION_TIMEOUT_MS);
    let init = (
        "Starting a transaction",
        ErrorCode::InvalidTransactionTimeout,
        "transaction.timeout.ms",
        TRANSACTION_TIMEOUT_MS,
    );
    let (min, max) = (config.group_min_session_timeout_ms, config.group_max_session_timeout_ms);
    let transaction_max = config.transaction_max_timeout_ms;
    for ((step, error, client_key, default), key, limit, excludes_default) in [
        (join, "group.min.session.timeout.ms", min, min > SESSION_TIMEOUT_MS),
        (join, "group.max.session.timeout.ms", max, max < SESSION_TIMEOUT_MS),
        (init, "transaction.max.timeout.ms", transaction_max, transaction_max < TRANSACTION_TIMEOUT_MS),
    ] {
        let error = error.name();
        if excludes_default && reasons.contains(error) {
            let why = format!("{key} is {limit}, but the default {client_key} of clients is {default}");
            conditions.add(Code::TrialFailed, &format!("{step} recently failed with {error}: {why}"));
        }
    }
}

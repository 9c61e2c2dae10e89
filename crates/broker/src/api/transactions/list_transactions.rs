//! ListTransactions: the transactional ids that this broker coordinates (KIP-664, KIP-994, KIP-1152).

use std::collections::BTreeSet;

use kafka_protocol::messages::{ProducerId, TransactionalId};
use kafka_protocol::protocol::StrBytes;

use super::mismatched;
use crate::api::{Api, On, RequestContext};
use crate::coordinator::pattern::Pattern;
use crate::coordinator::txn::command::{ListTransactions as List, Listed};
use crate::coordinator::txn::state::State;
use crate::coordinator::txn::{Command, Reply};
use crate::schema::api::list_transactions_response::TransactionState;
use crate::schema::api::{ListTransactionsRequest, ListTransactionsResponse};
use crate::schema::text;
use crate::security::acl::{Operation, Resource};
use crate::types::{CollectBTree, ErrorCode};

/// Key 66.
pub struct ListTransactions;

impl Api for ListTransactions {
    type Request = ListTransactionsRequest;
    type Response = ListTransactionsResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=2;
    const ON: On = On::Broker;
    const DESCRIBES: bool = true;

    async fn handle(cx: &RequestContext, request: ListTransactionsRequest) -> ListTransactionsResponse {
        let response = ListTransactionsResponse::default();
        // An empty one is none, as in Kafka.
        let pattern = request.transactional_id_pattern.as_deref().filter(|pattern| !pattern.is_empty());
        let Ok(pattern) = pattern.map(Pattern::new).transpose() else {
            return response.with_error_code(ErrorCode::InvalidRegularExpression.code());
        };
        let filters = &request.state_filters;
        let unknown = filters.iter().filter(|name| !State::is_name(name)).cloned().collect();
        let states: BTreeSet<State> =
            filters.iter().filter_map(|name| State::from_name(name)).collect_btree();
        let producer_ids: BTreeSet<i64> = request.producer_id_filters.iter().map(|id| id.0).collect_btree();
        let list = List {
            states: (!filters.is_empty()).then_some(states),
            producer_ids: (!producer_ids.is_empty()).then_some(producer_ids),
            longer_than_ms: (request.duration_filter >= 0).then_some(request.duration_filter),
        };
        match all(cx, &list).await {
            Ok(listed) => {
                let passes = |one: &&Listed| pattern.as_ref().is_none_or(|pattern| pattern.matches(&one.id));
                let is_visible =
                    |one: &&Listed| cx.is_allowed(Operation::Describe, Resource::TransactionalId(&one.id));
                let states = listed.iter().filter(is_visible).filter(passes).map(state).collect();
                cx.listed(response.with_unknown_state_filters(unknown).with_transaction_states(states))
            }
            Err(error) => response.with_error_code(error.code()),
        }
    }
}

async fn all(cx: &RequestContext, list: &List) -> Result<Vec<Listed>, ErrorCode> {
    let transactions = &cx.broker.transactions;
    let mut all = Vec::new();
    for partition in transactions.partitions() {
        match transactions.request_if_led(partition, Command::List(list.clone())).await {
            Ok(Some(Reply::Listed(listed))) => all.extend(listed),
            Ok(Some(other)) => return Err(mismatched(&other)),
            // Lost on the way: another broker has its ids now.
            Ok(None) => {}
            Err(refused) => return Err(refused.error_code()),
        }
    }
    Ok(all)
}

fn state(listed: &Listed) -> TransactionState {
    TransactionState::default()
        .with_transactional_id(TransactionalId(text(&listed.id)))
        .with_producer_id(ProducerId(listed.producer_id))
        .with_transaction_state(StrBytes::from_static_str(listed.state.name()))
}

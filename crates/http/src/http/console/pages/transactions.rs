//! Transactional ids, and the producers that the partitions of a topic know.

use super::context::{Context, promptly};
use super::failure::{Needs as _, Outcome, Resource, invalid};
use super::form::{Field, Form};
use super::text::{self, Url};
use super::view::{Card, Facts, Page, Span, Table, Tone, row};
use super::{Done, Reply, topic};
use crate::admin::transactions::{self, Transaction};

fn state(state: &str) -> Span {
    Span::badge(
        if state == "Ongoing" || state.starts_with("Prepare") { Tone::Warning } else { Tone::Neutral },
        state,
    )
}

fn url(id: &str) -> Url {
    Url::new("/transaction").with("id", id)
}

pub(super) async fn list(cx: &Context) -> Outcome<Reply> {
    let states = Vec::from_iter(cx.is_set("state").then(|| cx.text("state").to_owned()));
    let (mut listed, mut page) = (Vec::new(), Page::new("Transactions"));
    for (broker, result) in
        cx.at_brokers(&|broker| Box::pin(transactions::list_at(&cx.client, broker, &states, &[]))).await?
    {
        match result {
            Ok(more) => listed.extend(more.into_iter().filter(|it| cx.matches(&[&it.id]))),
            Err(error) => {
                page.add(&cx.lacking(&format!("the transactions of broker {broker}"), &error.into()))
            }
        }
    }
    listed.sort_by(|a, b| a.id.cmp(&b.id));
    let pager = cx.pager(listed.len());
    let shown = &listed[pager.rows()];
    let empty = "No transactional id that you may describe is in this state. A producer registers one with `transactional.id`.";
    let mut table =
        Table::new(&["Transactional id", "State", "#Producer id", "#Coordinator"], cx.empty(empty))
            .paged(pager);
    for it in shown {
        table.push(row![
            Span::link(&it.id, url(&it.id)),
            state(&it.state),
            Span::id(Some(it.producer_id)),
            Span::id(Some(it.coordinator.into())),
        ]);
    }
    let names = ["Ongoing", "PrepareCommit", "PrepareAbort", "CompleteCommit", "CompleteAbort", "Empty"];
    let states =
        names.iter().fold(Field::select("state", "State", &[("", "Any")]), |field, it| field.option(it, it));
    Ok(page
        .with(&Card::default().with(&Form::search(cx, "Transactional id").field(states)).with(&table))
        .into())
}

async fn load(cx: &Context) -> Outcome<Transaction> {
    let id = cx.text("id");
    transactions::describe(&cx.client, id).await.needs("Describe", Resource::TransactionalId(id))
}

/// Tells one transaction of a transactional id from the next.
fn identity(transaction: &Transaction) -> String {
    format!(
        "{}-{}-{}",
        transaction.producer_id,
        transaction.producer_epoch,
        transaction.start_time_ms.unwrap_or(-1)
    )
}

pub(super) async fn show(cx: &Context) -> Outcome<Reply> {
    let transaction = load(cx).await?;
    let is_open = transaction.state == "Ongoing";
    let tiles = Facts::tiles(vec![
        (
            "Open for",
            Span::duration(transaction.start_time_ms.filter(|_| is_open).map(|ms| cx.session.now() - ms)),
        ),
        ("Timeout", Span::duration(Some(transaction.timeout_ms.into()))),
        ("Producer id", Span::id(Some(transaction.producer_id))),
        ("Producer epoch", Span::id(Some(transaction.producer_epoch.into()))),
        ("Coordinator", Span::id(Some(transaction.coordinator.into()))),
    ]);
    let mut table = Table::new(&["Topic", "Partitions", ""], "No partition is part of a transaction now.");
    for (topic, indexes) in &transaction.partitions {
        let mut indexes = indexes.clone();
        indexes.sort_unstable();
        let explain = indexes.first().map(|index| Span::link("Explain", topic::explain_url(topic, *index)));
        table.push(row![Span::topic(topic), Span::text(&text::ranges(&indexes)), Vec::from_iter(explain)]);
    }
    let mut page = Page { badges: vec![state(&transaction.state)], ..Page::new(cx.text("id")) }
        .under("Transactions", Url::new("/transactions"))
        .with(&tiles)
        .with(&Card::new("Partitions").with(&table.sortable(cx)));
    if is_open {
        let form = Form::post(cx, cx.url.clone(), "Abort the transaction")
            .hidden("shown", &identity(&transaction))
            .field(Field::new("checkbox", "confirm", "Discard its records and fence its producer").required())
            .dangerous();
        page.add(
            &Card::new("Abort")
                .note("An open transaction holds back `read_committed` consumers.")
                .with(&form),
        );
    }
    Ok(page.into())
}

pub(super) async fn abort(cx: &Context) -> Outcome<Reply> {
    let (id, transaction) = (cx.text("id"), load(cx).await?);
    if !cx.is_set("confirm") {
        return Err(invalid("Tick the check box to confirm"));
    }
    if transaction.state != "Ongoing" || identity(&transaction) != cx.text("shown") {
        return Err(invalid("The transaction that was shown has ended, so nothing was aborted"));
    }
    transactions::fence(&cx.client, id, transaction.timeout_ms)
        .await
        .needs("Write", Resource::TransactionalId(id))?;
    Ok(Done::Aborted.then(url(id)))
}

pub(super) async fn producers(cx: &Context) -> Outcome<Reply> {
    let topic = topic::load(cx).await?;
    let mut page = topic::frame(&topic);
    let online = topic.partitions.iter().filter(|it| it.leader.is_some());
    let partitions: Vec<_> = online.map(|it| (topic.name.clone(), it.index)).collect();
    let (mut producers, mut error) = (Vec::new(), None);
    match promptly(Box::pin(transactions::producers(&cx.client, &partitions))).await {
        Ok(results) => results.into_iter().for_each(|((_, index), result)| match result {
            Ok(found) => producers.extend(found.into_iter().map(|producer| (index, producer))),
            Err(failed) => error = Some(failed.into()),
        }),
        Err(failed) => error = Some(failed),
    }
    if let Err(failure) = error.map_or(Ok(()), Err).needs("Read", Resource::Topic(&topic.name)) {
        page.add(&cx.lacking("all producers", &failure));
    }
    producers.sort_by_key(|(_, it)| (it.current_txn_start_offset < 0, std::cmp::Reverse(it.last_timestamp)));
    let pager = cx.pager(producers.len());
    let shown = &producers[pager.rows()];
    let columns =
        ["Partition", "#Producer id", "#Epoch", "#Last sequence", "Last write (UTC)", "Transaction", ""];
    let mut table =
        Table::new(&columns, "No idempotent or transactional producer has written here recently.")
            .paged(pager);
    for (index, it) in shown {
        let open = format!("Open since offset {}", it.current_txn_start_offset);
        table.push(row![
            Span::text(&index.to_string()),
            Span::id(Some(it.producer_id.0)),
            Span::id(Some(it.producer_epoch.into())),
            Span::id(Some(it.last_sequence.into())),
            Span::time(it.last_timestamp),
            if it.current_txn_start_offset < 0 { Span::none() } else { Span::badge(Tone::Warning, &open) },
            Span::link("Explain", topic::explain_url(&topic.name, *index)),
        ]);
    }
    Ok(page.with(&Card::default().with(&table)).into())
}

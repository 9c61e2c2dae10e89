//! The overview of the cluster, the samples for its charts, and the page of one broker.

use std::collections::BTreeMap;
use std::time::Duration;

use askama::Template;
use futures_util::future::join;
use serde_json::json;

use super::context::{Context, promptly};
use super::failure::{Needs as _, Outcome, Resource};
use super::form::Form;
use super::text::{self, Url};
use super::view::{Card, Facts, Notice, Page, Span, Table, Tone, row};
use super::{Reply, balance, explain, settings, topic};
use crate::admin::activity::GroupQuery;
use crate::admin::cluster::{self, ClusterNode, EndpointType, Quorum, QuorumRole};
use crate::admin::configs::ConfigKind;
use crate::admin::explain::Severity;
use crate::admin::health::{Code, Diagnosis, Liveness, Status, controller_state, describe_rejections};
use crate::admin::partition_states::log_dirs;
use crate::admin::topics::{self, Topic};
use crate::schema::balance::BrokerStatus;
use crate::types::{CollectBTree, ErrorCode, NodeId};

/// How long the overview waits for disk use and traffic. The health check runs meanwhile.
const LOAD_TIMEOUT: Duration = Duration::from_secs(1);

/// The label, the name in the script and the unit of a line.
type Series = (&'static str, &'static str, &'static str);

const CHARTS: [(&str, [Series; 2]); 4] = [
    ("Throughput", [("In", "bytes_in", "bytes"), ("Out", "bytes_out", "bytes")]),
    ("Records and requests", [("Records in", "records_in", "rate"), ("Requests", "requests", "rate")]),
    (
        "Latency, 99th percentile",
        [("Produce", "produce_latency", "micros"), ("Fetch", "fetch_latency", "micros")],
    ),
    ("Consumer lag", [("Records", "lag_records", "count"), ("Longest", "lag_seconds", "seconds")]),
];

#[derive(Template)]
#[template(path = "charts.html")]
struct Charts<'a> {
    cluster: &'a str,
    charts: &'a [(&'static str, [Series; 2])],
}

impl askama::filters::HtmlSafe for Charts<'_> {}

fn health(diagnosis: &Diagnosis, topics: &[Topic]) -> Notice {
    let (tone, title) = match diagnosis.status() {
        Status::Healthy if diagnosis.codes(Severity::Warning).is_empty() => {
            (Tone::Good, "The cluster is healthy")
        }
        Status::Healthy => (Tone::Warning, "The cluster is healthy, with warnings"),
        Status::Unknown => (Tone::Warning, "The cluster's health is unknown"),
        Status::Unhealthy => (Tone::Bad, "The cluster needs attention"),
    };
    let mut notice = Notice::new(tone, title, "");
    let partitions = topics.iter().flat_map(|topic| topic.partitions.iter().map(move |it| (topic, it)));
    let degraded = partitions.filter(|(_, it)| it.leader.is_none() || it.isr.len() < it.replicas.len());
    if let Some((topic, worst)) =
        degraded.min_by_key(|(topic, it)| (it.leader.is_some(), topic::is_internal(topic)))
    {
        let label = format!("Explain {}-{}", topic.name, worst.index);
        notice = notice
            .link(Span::link("Show the degraded topics", Url::new("/topics").with("show", "degraded")))
            .link(Span::link(&label, topic::explain_url(&topic.name, worst.index)));
    }
    notice
}

fn disk_use((used, capacity): (u64, u64)) -> Span {
    let percent = (u128::from(used) * 100 / u128::from(capacity.max(1))).min(100) as i64;
    Span::text(&format!("{percent}% of {}", text::size(capacity))).sorted_as(percent)
}

fn broker_table(
    nodes: &[ClusterNode],
    topics: &[Topic],
    diagnosis: &Diagnosis,
    loads: &[BrokerStatus],
) -> Table {
    // The numbers of led partitions, of replicas, and of replicas outside the ISR.
    let mut counts: BTreeMap<NodeId, [usize; 3]> = nodes.iter().map(|node| (node.id, [0; 3])).collect_btree();
    for partition in topics.iter().flat_map(|topic| &topic.partitions) {
        for id in &partition.replicas {
            let [led, replicas, behind] = counts.entry(*id).or_default();
            *led += usize::from(partition.leader == Some(*id));
            *replicas += 1;
            *behind += usize::from(!partition.isr.contains(id));
        }
    }
    let columns = [
        "Broker",
        "Status",
        "Address",
        "Rack",
        "#Leaders",
        "#Replicas",
        "#Not in ISR",
        "#Disk used",
        "#In/s",
        "#Out/s",
    ];
    let mut table = Table::new(&columns, "No broker is registered.");
    for (id, [led, replicas, behind]) in counts {
        let node = nodes.iter().find(|node| node.id == id);
        let load = loads.iter().find(|it| it.id == id && it.is_measured);
        table.push(row![
            Span::link(&format!("Broker {id}"), Url::new("/broker").with("id", &id.to_string()))
                .class("nowrap"),
            match node.filter(|node| !node.is_fenced).map(|_| diagnosis.liveness(id)) {
                Some(Liveness::Online) => Span::badge(Tone::Good, "Online"),
                Some(Liveness::Unreachable) => Span::badge(Tone::Bad, "Unreachable"),
                Some(Liveness::Unknown) => Span::badge(Tone::Warning, "Unknown"),
                None => Span::badge(Tone::Bad, "Fenced"),
            },
            node.map_or_else(Span::none, |node| Span::code(&node.address.to_string())),
            node.and_then(|node| node.rack.as_deref()).map_or_else(Span::none, Span::text),
            Span::count(led),
            Span::count(replicas),
            if behind > 0 {
                Span::badge(Tone::Warning, &text::count(behind)).sorted_as(behind as i64)
            } else {
                Span::count(0)
            },
            load.and_then(|it| it.disk).map_or_else(Span::none, disk_use),
            Span::size(load.map(|it| it.bytes_in)),
            Span::size(load.map(|it| it.bytes_out)),
        ]);
    }
    table
}

fn quorum_card(quorum: &Quorum) -> Card {
    let mut table =
        Table::new(&["Node", "Role", "#End offset", "#Lag", "#Last caught up"], "The quorum has no members.");
    for it in &quorum.replicas {
        let ago = |ms| Span::text(&format!("{} ago", text::duration(ms)));
        table.push(row![
            Span::text(&format!("Node {}", it.id)).class("nowrap"),
            Span::badge(
                if it.role == QuorumRole::Leader { Tone::Good } else { Tone::Neutral },
                it.role.name()
            ),
            Span::id(Some(it.log_end_offset).filter(|offset| *offset >= 0)),
            Span::number(Some(it.lag)),
            quorum.lag_ms(it).filter(|_| it.role != QuorumRole::Leader).map_or_else(Span::none, ago),
        ]);
    }
    let note = format!(
        "Node {} leads in epoch {}. The high watermark is {}.",
        quorum.leader, quorum.epoch, quorum.high_watermark
    );
    Card::new("Metadata quorum").note(&note).with(&table)
}

pub(super) async fn show(cx: &Context) -> Outcome<Reply> {
    let cluster = cluster::describe(&cx.client, EndpointType::Broker).await?;
    let topics = topics::describe(&cx.client, None).await?;
    let query = GroupQuery { limit: 1, ..GroupQuery::default() };
    let groups = promptly(Box::pin(cx.client.group_summaries(&query))).await.ok();
    let (permitted, status) = join(cx.session.health(), balance::status(cx, LOAD_TIMEOUT)).await;
    let permitted =
        permitted.ok_or(ErrorCode::ClusterAuthorizationFailed).needs("Describe", Resource::Cluster);
    let mut diagnosis = match &permitted {
        Ok(diagnosis) => Diagnosis::clone(diagnosis),
        Err(_) => Diagnosis::of_controller(controller_state(&cx.client).await),
    };
    describe_rejections(&cx.client, &mut diagnosis).await;
    let count = |state: Liveness| {
        cluster.nodes.iter().filter(|it| !it.is_fenced && diagnosis.liveness(it.id) == state).count()
    };
    let online = match count(Liveness::Unknown) {
        0 => format!("{} of {}", count(Liveness::Online), cluster.nodes.len()),
        _ => "Unknown".to_owned(),
    };
    let own = topics.iter().filter(|topic| !topic::is_internal(topic));
    let tiles = Facts::tiles(vec![
        ("Brokers online", Span::text(&online)),
        ("Topics", Span::count(own.clone().count())),
        ("Partitions", Span::count(own.map(|topic| topic.partitions.len()).sum())),
        (
            "Groups",
            groups.filter(|it| it.failures.is_empty()).map_or_else(Span::none, |it| Span::count(it.total)),
        ),
    ]);
    let (loads, remark) = match status {
        Ok(it) if it.waits_for_upgrade.is_empty() => {
            (it.brokers, "Disk use is that of a broker's fullest disk.".to_owned())
        }
        Ok(_) => (Vec::new(), "Disk use and traffic are unknown until all nodes are upgraded.".to_owned()),
        Err(failure) => (
            Vec::new(),
            format!("Disk use and traffic are unknown. {}", failure.sentence(&cx.session.principal)),
        ),
    };
    let brokers = Card::new("Brokers").note(&format!("The cluster id is `{}`. {remark}", cluster.id));
    let brokers = brokers.with(&broker_table(&cluster.nodes, &topics, &diagnosis, &loads).sortable(cx));
    let summary = match &permitted {
        Ok(_) => health(&diagnosis, &topics),
        Err(failure) => cx.lacking("the health, the charts and the quorum", failure),
    };
    let mut page = Page::new("Overview").with(&summary);
    diagnosis.findings().iter().for_each(|finding| page.add(&explain::notice(finding)));
    if permitted.is_err() {
        return Ok(page.with(&tiles).with(&brokers).into());
    }
    let mut page =
        page.with(&tiles).with(&Charts { cluster: cx.session.cluster_id(), charts: &CHARTS }).with(&brokers);
    if diagnosis.has(Code::NoActiveController) {
        return Ok(page.into());
    }
    match promptly(Box::pin(cluster::quorum(&cx.client))).await {
        Ok(quorum) => page.add(&quorum_card(&quorum)),
        Err(error) => page.add(&cx.lacking("the metadata quorum", &error.into())),
    }
    Ok(page.into())
}

/// One sample of every broker's counters. The script computes rates from two of them, so no node keeps a history.
pub(super) async fn counters(cx: &Context) -> Outcome<Reply> {
    let (mut brokers, mut warnings) = (serde_json::Map::new(), Vec::new());
    for (id, result) in cx.at_brokers(&|broker| Box::pin(cx.client.node_counters(broker))).await? {
        match result.needs("Describe", Resource::Cluster) {
            Ok(it) => {
                let sample = json!({
                    "taken_at": it.taken_at, "bytes_in": it.bytes_in, "bytes_out": it.bytes_out, "records_in": it.records_in,
                    "requests": it.produce_requests + it.fetch_requests, "lag_records": it.lag_records,
                    "lag_seconds": it.lag_seconds_max, "produce_latency": it.produce_latency, "fetch_latency": it.fetch_latency,
                });
                brokers.insert(id.to_string(), sample);
            }
            Err(failure) if failure.code() == Some(ErrorCode::ClusterAuthorizationFailed) => {
                return Err(failure);
            }
            Err(_) => warnings.push(format!("Broker {id} did not respond and is missing from the charts.")),
        }
    }
    Ok(json!({ "brokers": brokers, "warnings": warnings }).into())
}

pub(super) async fn broker(cx: &Context) -> Outcome<Reply> {
    let id: NodeId = cx.required_number("id")?;
    let mut page = Page::new(&format!("Broker {id}"))
        .under("Overview", Url::new(""))
        .action(Span::button("Clients", Url::new("/clients").with("broker", &id.to_string())));
    if let Ok(counters) = promptly(Box::pin(cx.client.node_counters(id))).await {
        page.add(&Facts::tiles(vec![
            ("Connections", Span::number(counters.connections.try_into().ok())),
            ("Records in since the start", Span::number(counters.records_in.try_into().ok())),
            ("Bytes in", Span::size(Some(counters.bytes_in))),
            ("Bytes out", Span::size(Some(counters.bytes_out))),
        ]));
    }
    match promptly(Box::pin(log_dirs(&cx.client, id, false))).await.needs("Describe", Resource::Cluster) {
        Ok(dirs) => {
            let mut table = Table::new(
                &["Directory", "Status", "#Free", "#Capacity"],
                "The broker has no log directory.",
            );
            for dir in dirs {
                table.push(row![
                    Span::code(&dir.log_dir),
                    if dir.error_code == 0 {
                        Span::badge(Tone::Good, "Online")
                    } else {
                        Span::badge(Tone::Bad, "Offline")
                    },
                    Span::size(dir.usable_bytes.try_into().ok()),
                    Span::size(dir.total_bytes.try_into().ok()),
                ]);
            }
            page.add(&Card::new("Log directories").with(&table));
        }
        Err(failure) => page.add(&cx.lacking("the log directories", &failure)),
    }
    let name = id.to_string();
    let entries = promptly(Box::pin(settings::describe(cx, ConfigKind::Broker, &name))).await;
    match entries.needs("DescribeConfigs", Resource::Cluster) {
        Ok(entries) => {
            let card = Card::new("Settings").note("Change them with `ottla configs`.");
            page.add(
                &card
                    .with(&Form::search(cx, "Setting").hidden("id", &name))
                    .with(&settings::table(cx, entries, None)),
            );
        }
        Err(failure) => page.add(&cx.lacking("the settings", &failure)),
    }
    Ok(page.into())
}

//! One topic: its partitions, and the forms that grow and delete it.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;

use super::context::{Context, promptly, propagated};
use super::failure::{Failure, Needs as _, Outcome, Resource, invalid};
use super::form::{Field, Form};
use super::text::{self, Url};
use super::view::{Card, Cell, Facts, Notice, Page, Span, Table, Tone, row};
use super::{Done, Reply, delete_records, mirrors, reassignments, settings};
use crate::admin::items::{Partition, PartitionResults};
use crate::admin::partition_states::leader_sizes;
use crate::admin::topics::{self, EARLIEST, LATEST, PartitionState, Topic};
use crate::admin::{AdminError, KafkaError, configs};
use crate::config::internal_topics::SCHEMAS_TOPIC;
use crate::types::{CollectBTree, ErrorCode};

/// Metadata does not flag the schema registry's topic as internal, because to Kafka it is an ordinary one. An outside registry uses
/// the same name, so this does not depend on the `schema-registry` feature.
pub(super) fn is_internal(topic: &Topic) -> bool {
    topic.is_internal || topic.name == SCHEMAS_TOPIC
}

/// The topic that the request names.
pub(super) async fn load(cx: &Context) -> Outcome<Topic> {
    let name = cx.text("topic");
    let topic = topics::describe(&cx.client, Some(&[name.to_owned()])).await?.pop();
    let topic = topic.ok_or(ErrorCode::UnknownTopicOrPartition)?;
    match topic.error.as_ref().map(|error| error.code) {
        None => Ok(topic),
        Some(ErrorCode::UnknownTopicOrPartition | ErrorCode::InvalidTopicException) => {
            Err(KafkaError::new(ErrorCode::UnknownTopicOrPartition, format!("Topic {name} does not exist"))
                .into())
        }
        Some(code) => Err(code).needs("Describe", Resource::Topic(name)),
    }
}

pub(super) fn status(topic: &Topic) -> (Tone, String) {
    let offline = topic.partitions.iter().filter(|it| it.leader.is_none()).count();
    match topic.partitions.iter().filter(|it| it.isr.len() < it.replicas.len()).count() {
        _ if offline > 0 => (Tone::Bad, format!("{offline} offline")),
        0 => (Tone::Good, "In sync".to_owned()),
        behind => (Tone::Warning, format!("{behind} under-replicated")),
    }
}

/// The heading and the tabs of a topic's pages.
pub(super) fn frame(topic: &Topic) -> Page {
    let tabs = [
        ("Partitions", "/topic"),
        ("Records", "/topic/records"),
        ("Groups", "/topic/groups"),
        ("Producers", "/topic/producers"),
        ("Dead letters", "/topic/dead-letters"),
        ("Settings", "/topic/settings"),
        ("Explain", "/topic/explain"),
    ];
    let tabs = tabs.map(|(label, path)| (label, Url::topic(path, &topic.name))).into();
    let (tone, status) = status(topic);
    Page { tabs, badges: vec![Span::badge(tone, &status)], ..Page::new(&topic.name) }
        .under("Topics", Url::new("/topics"))
        .action(Span::primary("Produce a record", Url::topic("/topic/produce", &topic.name)))
}

pub(super) fn subpage(title: &str, topic: &str) -> Page {
    Page::new(title).under("Topics", Url::new("/topics")).under(topic, Url::topic("/topic", topic))
}

pub(super) fn explain_url(topic: &str, partition: i32) -> Url {
    Url::topic("/explain/partition", topic).with("partition", &partition.to_string())
}

/// The offsets and sizes of some topics, as far as their leaders report them.
#[derive(Default)]
pub(super) struct LogDetails {
    starts: PartitionResults<i64>,
    ends: PartitionResults<i64>,
    sizes: BTreeMap<Partition, u64>,
    gaps: Vec<(&'static str, Failure)>,
}

impl LogDetails {
    pub(super) async fn load(cx: &Context, topics: &[Topic]) -> LogDetails {
        let mut details = LogDetails::default();
        let mut led: Vec<Partition> = Vec::new();
        for topic in topics {
            let online = topic.partitions.iter().filter(|it| it.leader.is_some());
            led.extend(online.map(|it| (topic.name.clone(), it.index)));
        }
        let sizes = promptly(Box::pin(async { Ok(leader_sizes(&cx.client, topics).await) })).await;
        let (sizes, error) = sizes.unwrap_or_else(|error| (BTreeMap::new(), Some(error)));
        details.sizes = sizes;
        if let Err(failure) = error.map_or(Ok(()), Err).needs("Describe", Resource::Cluster) {
            details.gaps.push(("all sizes", failure));
        }
        let offsets = promptly(Box::pin(async {
            let starts = topics::offsets_at(&cx.client, &led, EARLIEST).await?;
            Ok((starts, topics::offsets_at(&cx.client, &led, LATEST).await?))
        }));
        match offsets.await {
            Ok(offsets) => (details.starts, details.ends) = offsets,
            Err(error) => details.gaps.push(("the offsets", error.into())),
        }
        details
    }

    /// A user who may not describe the cluster never sees sizes, which is not worth a warning on every page.
    pub(super) fn explain_gaps(&self, cx: &Context, page: &mut Page) {
        let unexpected =
            self.gaps.iter().filter(|(_, it)| it.code() != Some(ErrorCode::ClusterAuthorizationFailed));
        unexpected.for_each(|(part, failure)| page.add(&cx.lacking(part, failure)));
    }

    fn offsets(&self, topic: &Topic, partition: &PartitionState) -> [Option<i64>; 2] {
        let key = (topic.name.clone(), partition.index);
        [&self.starts, &self.ends].map(|offsets| offsets.get(&key)?.as_ref().ok().copied())
    }

    fn size(&self, topic: &Topic, partition: &PartitionState) -> Option<u64> {
        self.sizes.get(&(topic.name.clone(), partition.index)).copied()
    }

    /// `None` unless every partition is known, because a partial sum would mislead.
    pub(super) fn offset_count(&self, topic: &Topic) -> Option<i64> {
        let count = |[start, end]: [Option<i64>; 2]| Some(end? - start?);
        topic.partitions.iter().map(|it| count(self.offsets(topic, it))).sum()
    }

    pub(super) fn local_bytes(&self, topic: &Topic) -> Option<u64> {
        topic.partitions.iter().map(|it| self.size(topic, it)).sum()
    }
}

/// The bytes in remote storage of each tiered partition, and whether every leader has reported them.
async fn remote_sizes(cx: &Context, topic: &Topic) -> (BTreeMap<i32, u64>, bool) {
    let leaders = BTreeSet::from_iter(topic.partitions.iter().map(|it| it.leader));
    let ask = |leader: &i32| promptly(Box::pin(cx.client.remote_sizes(*leader, Some(&topic.name))));
    let results = join_all(leaders.iter().flatten().map(ask)).await;
    let is_complete = !leaders.contains(&None) && results.iter().all(Result::is_ok);
    (
        results.into_iter().flatten().flatten().map(|(it, bytes)| (it.partition, bytes)).collect_btree(),
        is_complete,
    )
}

fn replica_badges(partition: &PartitionState) -> Cell {
    let badge = |id: &i32| match partition.isr.contains(id) {
        true => Span::badge(Tone::Neutral, &id.to_string()),
        false => Span::badge(Tone::Warning, &format!("{id} not in ISR")),
    };
    partition.replicas.iter().map(badge).collect()
}

pub(super) async fn partitions(cx: &Context) -> Outcome<Reply> {
    let topic = load(cx).await?;
    let details = LogDetails::load(cx, std::slice::from_ref(&topic)).await;
    let (remote, is_complete) = remote_sizes(cx, &topic).await;
    let remote_total = match remote.values().copied().reduce(u64::saturating_add) {
        None if is_complete => Span::muted("Not tiered"),
        total => Span::size(total.filter(|_| is_complete)),
    };
    let pager = cx.pager(topic.partitions.len());
    let shown = &topic.partitions[pager.rows()];
    let columns = [
        "Partition",
        "Leader",
        "Replicas",
        "ISR",
        "#Start offset",
        "#End offset",
        "#Local size",
        "#Remote size",
        "",
    ];
    let mut table = Table::new(&columns, "The topic has no partitions yet.").paged(pager);
    for it in shown {
        let ([start, end], size) = (details.offsets(&topic, it), details.size(&topic, it));
        let records = Url::topic("/topic/records", &topic.name).with("partition", &it.index.to_string());
        table.push(row![
            Span::text(&it.index.to_string()),
            it.leader.map_or_else(|| Span::badge(Tone::Bad, "No leader"), |id| Span::text(&id.to_string())),
            replica_badges(it),
            Span::text(&text::list(&it.isr)).class("nowrap"),
            Span::id(start),
            Span::id(end),
            Span::size(size),
            Span::size(remote.get(&it.index).copied()),
            vec![Span::link("Records", records), Span::link("Explain", explain_url(&topic.name, it.index))],
        ]);
    }
    let mut page = frame(&topic);
    mirrors::add_notices(cx, &topic.name, &mut page).await;
    if let Some(notice) = reassignments::notice(cx, &topic).await {
        page.add(&notice);
    }
    details.gaps.iter().for_each(|(part, failure)| page.add(&cx.lacking(part, failure)));
    let tiles = Facts::tiles(vec![
        ("Partitions", Span::count(topic.partitions.len())),
        ("Replication factor", Span::count(topic.replication_factor())),
        ("Offsets", Span::number(details.offset_count(&topic))),
        ("Local size", Span::size(details.local_bytes(&topic))),
        ("Remote size", remote_total),
    ]);
    let card = Card::new("Partitions")
        .note(&format!("Sizes are those of the leaders. The topic id is `{}`.", topic.id))
        .action(Span::button("Add partitions", Url::topic("/topic/grow", &topic.name)))
        .action(Span::button("Delete records", delete_records::url(&topic.name)).class("button danger"));
    Ok(page.with(&tiles).with(&card.with(&table)).into())
}

pub(super) async fn grow_form(cx: &Context) -> Outcome<Reply> {
    let topic = load(cx).await?;
    let warning =
        "Keys will map to other partitions, which breaks their order. Partitions cannot be removed again.";
    let count = Field::text("count", "New number of partitions").required();
    let form = Form::post(cx, cx.url.clone(), "Add partitions")
        .field(count.hint(&format!("The topic has {} now.", topic.partitions.len())))
        .cancel(Url::topic("/topic", &topic.name));
    let page = subpage("Add partitions", &topic.name).with(&Notice::new(Tone::Warning, "", warning));
    Ok(page.with(&Card::default().with(&form)).into())
}

pub(super) async fn grow(cx: &Context) -> Outcome<Reply> {
    let (name, count) = (cx.text("topic"), cx.required_number("count")?);
    topics::add_partitions(&cx.client, name, count, &[], false)
        .await
        .needs("Alter", Resource::Topic(name))?;
    propagated(&|| Box::pin(async { topics::partitions(&cx.client, name, &[count - 1]).await.is_ok() }))
        .await;
    Ok(Done::Saved.then(Url::topic("/topic", name)))
}

/// The field in which the user types the name of a topic whose records will be lost.
pub(super) fn confirmation(name: &str) -> Field {
    Field::text("confirm", "Type the topic's name to confirm").required().hint(&format!("`{name}`"))
}

pub(super) fn check_confirmation(cx: &Context) -> Outcome<&str> {
    let name = cx.text("topic");
    if cx.text("confirm").trim() != name {
        return Err(invalid(format!("The confirmation does not match. Type {name} to confirm")));
    }
    Ok(name)
}

pub(super) async fn delete_form(cx: &Context) -> Outcome<Reply> {
    let topic = load(cx).await?;
    let entries = settings::of_topic(cx).await.unwrap_or_default();
    let notice = match configs::value(&entries, settings::GRACE_KEY).and_then(|ms| ms.parse().ok()) {
        _ if settings::is_protected(&entries) => {
            let edit = Url::topic("/topic/setting", &topic.name).with("key", settings::PROTECTION_KEY);
            Notice::new(Tone::Neutral, "This topic is protected", "The broker rejects its deletion.")
                .link(Span::link("Change the protection", edit))
        }
        Some(ms @ 1..) => {
            let detail = format!("Its clients fail at once. You can restore it for {}.", text::duration(ms));
            Notice::new(Tone::Warning, "The topic is kept for a grace period", &detail)
        }
        _ => Notice::new(
            Tone::Warning,
            "This cannot be undone",
            "All records and committed offsets of the topic are deleted.",
        ),
    };
    let form = Form::post(cx, cx.url.clone(), "Delete topic")
        .hidden("id", &topic.id)
        .field(confirmation(&topic.name))
        .dangerous()
        .cancel(Url::topic("/topic/settings", &topic.name));
    Ok(subpage("Delete the topic", &topic.name).with(&notice).with(&Card::default().with(&form)).into())
}

pub(super) async fn delete(cx: &Context) -> Outcome<Reply> {
    let name = check_confirmation(cx)?;
    if load(cx).await?.id != cx.text("id") {
        return Err(AdminError::Other(format!(
            "Topic {name} was recreated after this form was shown. Confirm again"
        ))
        .into());
    }
    topics::delete(&cx.client, name).await.needs("Delete", Resource::Topic(name))?;
    propagated(&|| Box::pin(async { load(cx).await.is_err() })).await;
    Ok(Done::Deleted.then(Url::new("/topics")))
}

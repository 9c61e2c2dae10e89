//! `ottla groups`.

mod control;
mod queue;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::output::{Confirmation, Output};
use super::report::{cell, elements, in_partition, partition_name};
use super::values::{self, TopicSelection};
use super::{CommonArgs, Context, json};
use crate::admin::group_control::{self, GroupActivity};
use crate::admin::group_offsets::{self, ResetTo};
use crate::admin::groups::{self, Group, GroupType};
use crate::admin::items::{ItemResult, Partition, PartitionResults, by_topic, item_error};
use crate::admin::record::time::future_warning;
use crate::admin::text::last_argument;
use crate::admin::{AdminClient, AdminError, KafkaError};
use crate::telemetry::text::{counted, json_value};
use crate::types::{CollectBTree, ErrorCode, Ms, NodeId, TimeSpec};

const PAUSED: &str = "Paused";

#[derive(clap::Args)]
pub(in crate::cli) struct GroupsArgs {
    #[command(subcommand)]
    action: Action,
    #[command(flatten)]
    pub(in crate::cli) common: CommonArgs,
}

#[derive(clap::Subcommand)]
enum Action {
    /// List groups
    List {
        /// Only groups of this type
        #[arg(long = "type", value_name = "TYPE", value_parser = ["classic", "consumer", "share", "streams"])]
        group_type: Option<String>,
        /// Only groups in this state, such as Stable, Empty or Paused
        #[arg(long)]
        state: Option<String>,
    },
    /// Show the members, offsets and lag of groups, and the records of share groups by state
    Describe {
        /// The groups [default: all]
        groups: Vec<String>,
    },
    /// Move the offsets of a group that has no members
    #[command(mut_group("ResetArgs", |group| group.required(true)))]
    ResetOffsets {
        /// The group
        group: String,
        /// A topic, or some of its partitions; may be repeated [default: wherever the group has offsets]
        #[arg(short, long, value_name = "TOPIC[:0,1]", value_parser = values::topic_selection)]
        topic: Vec<TopicSelection>,
        #[command(flatten)]
        to: ResetArgs,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Take all partitions from a group's consumers, which keep running, until it is resumed
    Pause {
        /// The group
        group: String,
        #[command(flatten)]
        timeout: control::RevokeTimeout,
    },
    /// Give a paused group its partitions back
    Resume {
        /// The group
        group: String,
    },
    /// Move the offsets of a group that is stopped or paused, or with --live of one that is running
    #[command(mut_group("ResetArgs", |group| group.required(true)))]
    Seek(control::SeekArgs),
    /// Show the recent rebalances of a group, with their causes
    History {
        /// The group
        group: String,
    },
    /// Delete groups that have no members, with their offsets
    Delete {
        /// The groups
        #[arg(required = true)]
        groups: Vec<String>,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Delete a group's offsets in topics that it no longer consumes
    DeleteOffsets {
        /// The group
        group: String,
        /// A topic, or some of its partitions; may be repeated
        #[arg(short, long, required = true, value_name = "TOPIC[:0,1]", value_parser = values::topic_selection)]
        topic: Vec<TopicSelection>,
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

// The flags are those of kafka-consumer-groups.
#[derive(clap::Args)]
#[group(multiple = false)]
pub(in crate::cli) struct ResetArgs {
    /// Reset to the oldest record
    #[arg(long)]
    to_earliest: bool,
    /// Reset to the end of the log
    #[arg(long)]
    to_latest: bool,
    /// Reset to this offset
    #[arg(long, value_name = "OFFSET")]
    to_offset: Option<i64>,
    /// Move by this many records; a negative number moves back
    #[arg(long, value_name = "COUNT", allow_negative_numbers = true)]
    shift_by: Option<i64>,
    /// Reset to this time, as in 2026-03-01T14:30:00Z
    #[arg(long, value_name = "TIME", value_parser = values::datetime)]
    to_datetime: Option<TimeSpec>,
    /// Reset to this long ago, as in 15m or PT15M
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    by_duration: Option<Ms>,
    /// Keep the offsets, but move those outside of the log into it
    #[arg(long)]
    to_current: bool,
}

impl ResetArgs {
    pub(in crate::cli) fn target(&self, cx: &Context<'_>) -> Result<ResetTo, AdminError> {
        let now = cx.env.clock.now();
        if let Some(warning) = self.to_datetime.and_then(|time| future_warning(time.resolve(now), now)) {
            cx.out.warn_once(&warning);
        }
        let targets = [
            self.to_earliest.then_some(ResetTo::Earliest),
            self.to_latest.then_some(ResetTo::Latest),
            self.to_current.then_some(ResetTo::Current),
            self.to_offset.map(ResetTo::Offset),
            self.shift_by.map(ResetTo::Shift),
            self.to_datetime
                .map(|time| time.resolve(now))
                .or(self.by_duration.map(|ago| now.saturating_sub(ago)))
                .map(ResetTo::Timestamp),
        ];
        let missing = "Pass one of --to-earliest, --to-latest, --to-offset, --shift-by, --to-datetime, --by-duration and --to-current";
        targets.into_iter().flatten().next().ok_or_else(|| AdminError::Usage(missing.to_owned()))
    }
}

const STATES: [&str; 9] = [
    "Stable",
    "Empty",
    "Paused",
    "PreparingRebalance",
    "CompletingRebalance",
    "Assigning",
    "Reconciling",
    "NotReady",
    "Dead",
];

pub(in crate::cli) async fn run(cx: &Context<'_>, args: &GroupsArgs) -> Result<(), AdminError> {
    let client = &cx.connect().await?;
    match &args.action {
        Action::List { group_type, state } => {
            if let Some(state) = state
                && !STATES.iter().any(|it| it.eq_ignore_ascii_case(state))
            {
                cx.out.warn_once(&format!("Unknown group state {state}: use one of {}", STATES.join(", ")));
            }
            let matches = |wanted: &Option<String>, actual: &str| {
                wanted.as_ref().is_none_or(|it| it.eq_ignore_ascii_case(actual))
            };
            let groups = groups::list(client).await?;
            let paused = client.pause_states(groups.iter().map(|it| it.coordinator).collect()).await;
            let groups = groups.into_iter().filter(|it| {
                let is_paused = paused.get(&it.id) == Some(&true);
                matches(group_type, &it.group_type)
                    && (matches(state, &it.state) || (is_paused && matches(state, PAUSED)))
            });
            let items = groups.map(|it| {
                json_value(&json::GroupListing {
                    group: &it.id,
                    r#type: &it.group_type,
                    protocol: &it.protocol,
                    state: &it.state,
                    paused: paused.get(&it.id).copied(),
                    coordinator: it.coordinator,
                    error: None,
                })
            });
            let items: Vec<_> = items.collect();
            cx.out.result(&json::Listing::new("groups", &items), |out| {
                let rows: Vec<_> = items.iter().map(table_row).collect();
                out.item_table(&rows, &["group", "type", "protocol", "state", "coordinator"]);
            });
            Ok(())
        }
        Action::Describe { groups } => describe(cx, client, groups).await,
        Action::ResetOffsets { group, topic, to, confirmation } => {
            reset(cx, client, group, topic, to.target(cx)?, *confirmation).await
        }
        Action::Pause { group, timeout } => control::pause(cx, client, group, *timeout).await,
        Action::Resume { group } => control::resume(cx, client, group).await,
        Action::Seek(args) => control::seek(cx, client, args).await,
        Action::History { group } => control::history(cx, client, group).await,
        Action::Delete { groups, confirmation } => delete(cx, client, groups, *confirmation).await,
        Action::DeleteOffsets { group, topic, confirmation } => {
            delete_offsets(cx, client, group, topic, *confirmation).await
        }
    }
}

/// A table shows a pause as the state. JSON keeps Kafka's state, and has `paused`.
fn table_row(group: &Value) -> Value {
    let mut row = group.clone();
    if group["paused"] == true {
        row["state"] = PAUSED.into();
    }
    row
}

async fn describe(cx: &Context<'_>, client: &AdminClient, ids: &[String]) -> Result<(), AdminError> {
    let ids = if ids.is_empty() {
        groups::list(client).await?.into_iter().map(|it| it.id).collect()
    } else {
        ids.to_vec()
    };
    let (mut items, mut without_activity) = (Vec::new(), BTreeSet::new());
    for id in ids {
        items.push(group_item(cx.out, client, &id, &mut without_activity).await.unwrap_or_else(|error| {
            json_value(&json::Group {
                group: &id,
                r#type: None,
                state: None,
                assignor: None,
                coordinator: None,
                lag: None,
                uncommitted_partitions: None,
                members: Vec::new(),
                offsets: Vec::new(),
                paused: None,
                pause: None,
                held_by_mirror: None,
                queue: None,
                error: cx.out.item_error(Some(&item_error(error))),
            })
        }));
    }
    cx.out.result(&json::Listing::new("groups", &items), |out| {
        for (n, item) in items.iter().filter(|item| item["error"].is_null()).enumerate() {
            if n > 0 {
                out.line("");
            }
            out.field_table(
                vec![&table_row(item)],
                &["group", "type", "state", "assignor", "coordinator", "lag"],
            );
            if let Some(caveat) =
                groups::lag_caveat(item["uncommitted_partitions"].as_u64().unwrap_or(0) as usize)
                && item["queue"]["unsettled"].is_null()
            {
                out.line("");
                out.line(&caveat);
            }
            if let (Some(id), Some(principal)) = (item["group"].as_str(), item["pause"]["principal"].as_str())
            {
                let state = if item["paused"] == true { "Paused" } else { "Being paused or moved" };
                out.line("");
                out.line(&format!(
                    "{state} by {principal}. Resume it with `ottla groups resume {}`",
                    last_argument(id)
                ));
            }
            if let Some(mirror) = item["held_by_mirror"].as_str() {
                out.line("");
                out.line(&format!(
                    "Held by mirror {mirror}: the offsets follow the source, and members here wait"
                ));
            }
            let members = ["member_id", "instance_id", "client_id", "host", "assignment"];
            let offsets = ["topic", "partition", "offset", "end_offset", "lag", "member_id"];
            for (rows, columns) in
                [(elements(&item["members"]), &members[..]), (elements(&item["offsets"]), &offsets[..])]
            {
                if !rows.is_empty() {
                    out.line("");
                    out.field_table(rows.iter().collect(), columns);
                    out.item_errors(rows, columns[0]);
                }
            }
            queue::print(out, &item["queue"]);
        }
        out.item_errors(&items, "group");
    });
    Ok(())
}

/// `without_activity` has the coordinators that cannot pause groups. Each is asked once, because it closes the connection.
async fn group_item(
    out: &Output,
    client: &AdminClient,
    id: &str,
    without_activity: &mut BTreeSet<NodeId>,
) -> Result<Value, AdminError> {
    let group = groups::describe(client, id).await?;
    let is_consuming = group.state == "Stable" && group.members.iter().any(|it| !it.assignment.is_empty());
    let mut activity = None;
    if !is_consuming && !without_activity.contains(&group.coordinator) {
        activity = group_control::activity(client, id).await?;
        without_activity.extend(activity.is_none().then_some(group.coordinator));
    }
    let mut positions = group_offsets::positions(client, &group).await?;
    let uncommitted_partitions = group_offsets::count_uncommitted(client, &positions).await.ok();
    let mut queue = None;
    if group.group_type == GroupType::Share {
        let asks_coordinator = !without_activity.contains(&group.coordinator);
        let loaded = Box::pin(queue::load(client, id, &positions, asks_coordinator)).await?;
        queue::correct_lags(&loaded, &mut positions);
        queue = Some(loaded);
    }
    let members = group.members.iter().map(|it| json::GroupMember {
        member_id: &it.id,
        instance_id: it.instance_id.as_deref(),
        client_id: &it.client_id,
        host: &it.host,
        assignment: by_topic(&it.assignment),
    });
    let offsets = positions.iter().map(|(partition, it)| {
        let fields = json::GroupOffset {
            offset: it.offset,
            end_offset: it.end_offset,
            lag: it.lag,
            member_id: it.member.map(|it| it.id.as_str()),
            error: out.item_error(it.error.as_ref()),
        };
        in_partition(partition, fields)
    });
    Ok(json_value(&json::Group {
        group: id,
        r#type: Some(group.group_type.name()),
        state: Some(&group.state),
        assignor: Some(&group.assignor),
        coordinator: Some(group.coordinator),
        lag: positions.values().filter_map(|it| it.lag).reduce(i64::saturating_add),
        uncommitted_partitions,
        paused: Some(activity.as_ref().is_some_and(GroupActivity::is_paused)),
        pause: control::pause_field(activity.as_ref().and_then(|it| it.control.as_ref())),
        held_by_mirror: activity.as_ref().and_then(|it| it.holding_mirror.as_deref()),
        queue: queue.as_ref().map(queue::field),
        members: members.collect(),
        offsets: offsets.collect(),
        error: None,
    }))
}

/// The selected partitions, or those in which the group has offsets if nothing is selected.
pub(in crate::cli) async fn partitions_to_reset(
    client: &AdminClient,
    group: &Group,
    topics: &[TopicSelection],
) -> Result<Vec<Partition>, AdminError> {
    if topics.is_empty() {
        return Ok(group_offsets::committed(client, group).await?.into_keys().collect());
    }
    values::selected_partitions(client, topics).await
}

/// The previous and the new offset of each partition.
type Plan = BTreeMap<Partition, (Option<i64>, ItemResult<i64>)>;

async fn selected_targets(
    client: &AdminClient,
    group: &Group,
    topics: &[TopicSelection],
    to: ResetTo,
) -> Result<BTreeMap<Partition, ResetTo>, AdminError> {
    let partitions = partitions_to_reset(client, group, topics).await?;
    if partitions.is_empty() {
        return Err(AdminError::Other(format!(
            "Group {} has no offsets. Name the topics to reset with --topic",
            group.id
        )));
    }
    Ok(partitions.into_iter().map(|it| (it, to)).collect_btree())
}

/// Shows the new offsets, and asks whether `action` may go ahead.
fn confirm_offsets(
    cx: &Context<'_>,
    plan: &Plan,
    offsets: &BTreeMap<Partition, i64>,
    confirmation: Confirmation,
    action: &str,
) -> Result<(), AdminError> {
    if !confirmation.yes {
        for (partition @ (topic, index), new) in offsets {
            cx.out.note(&format!("{topic}-{index}: {} -> {new}", cell(&plan[partition].0.into())));
        }
    }
    cx.out.confirm(confirmation, &format!("{action} in {}?", counted(offsets.len(), "partition")))
}

/// Prints the outcome of a plan. Only a seek reports `paused`.
fn print_offsets(
    cx: &Context<'_>,
    plan: &Plan,
    mut results: PartitionResults<()>,
    dry_run: bool,
    paused: Option<bool>,
) {
    let items = plan.iter().map(|(partition, (previous, new))| {
        let result = new.clone().and(results.remove(partition).unwrap_or(Ok(())));
        let fields = json::OffsetChange {
            previous_offset: *previous,
            offset: new.as_ref().ok().copied(),
            error: cx.out.item_error(result.as_ref().err()),
        };
        in_partition(partition, fields)
    });
    let fields = json_value(&json::OffsetReset { offsets: items.collect(), dry_run, paused });
    cx.out.result(&fields, |out| {
        out.item_table(elements(&fields["offsets"]), &["topic", "partition", "previous_offset", "offset"]);
        if dry_run {
            out.note("Dry run: no offset was changed");
        }
    });
}

async fn reset(
    cx: &Context<'_>,
    client: &AdminClient,
    id: &str,
    topics: &[TopicSelection],
    to: ResetTo,
    confirmation: Confirmation,
) -> Result<(), AdminError> {
    let group = group_offsets::inactive_group(client, id).await?;
    let targets = selected_targets(client, &group, topics, to).await?;
    let plan = group_offsets::plan_reset(client, &group, &targets).await?;
    let offsets: BTreeMap<_, _> = plan
        .iter()
        .filter_map(|(partition, (_, new))| Some((partition.clone(), new.clone().ok()?)))
        .collect_btree();
    let mut results = PartitionResults::new();
    if !confirmation.dry_run && !offsets.is_empty() {
        confirm_offsets(cx, &plan, &offsets, confirmation, &format!("Reset the offsets of group {id}"))?;
        results = group_offsets::commit(client, &group, &offsets).await?;
    }
    print_offsets(cx, &plan, results, confirmation.dry_run, None);
    Ok(())
}

async fn delete(
    cx: &Context<'_>,
    client: &AdminClient,
    ids: &[String],
    confirmation: Confirmation,
) -> Result<(), AdminError> {
    cx.out.confirm(
        confirmation,
        &format!("Delete {} with all offsets: {}?", counted(ids.len(), "group"), ids.join(", ")),
    )?;
    let mut items = Vec::new();
    for id in ids {
        let result = if confirmation.dry_run {
            groups::describe(client, id).await.and_then(|it| {
                if it.members.is_empty() { Ok(()) } else { Err(ErrorCode::NonEmptyGroup.into()) }
            })
        } else {
            groups::delete(client, id).await
        };
        items.push(cx.out.item(json::GroupName { group: id }, &result.map_err(item_error)));
    }
    cx.out.changes("groups", &items, confirmation.dry_run, ["delete", "Deleted"], &|item| {
        format!("group {}", cell(&item["group"]))
    });
    Ok(())
}

async fn delete_offsets(
    cx: &Context<'_>,
    client: &AdminClient,
    id: &str,
    topics: &[TopicSelection],
    confirmation: Confirmation,
) -> Result<(), AdminError> {
    let group = groups::describe(client, id).await?;
    if group.group_type == GroupType::Share && topics.iter().any(|it| !it.indexes.is_empty()) {
        return Err(AdminError::Usage(format!(
            "{id} is a share group, whose offsets are deleted by topic. Omit the partitions"
        )));
    }
    let partitions = values::selected_partitions(client, topics).await?;
    cx.out.confirm(
        confirmation,
        &format!("Delete the offsets of group {id} in {}?", counted(partitions.len(), "partition")),
    )?;
    let results = if confirmation.dry_run {
        let is_consumed =
            |topic: &str| group.members.iter().flat_map(|it| &it.assignment).any(|it| it.0 == topic);
        let expected = |topic: &str| {
            if is_consumed(topic) { Err(KafkaError::from(ErrorCode::GroupSubscribedToTopic)) } else { Ok(()) }
        };
        partitions.iter().map(|it| (it.clone(), expected(&it.0))).collect_btree()
    } else {
        group_offsets::delete(client, &group, &partitions).await?
    };
    let items: Vec<_> =
        results.iter().map(|(partition, result)| cx.out.item(in_partition(partition, ()), result)).collect();
    cx.out.changes("offsets", &items, confirmation.dry_run, ["delete", "Deleted"], &|item| {
        format!("the offset of group {id} in {}", partition_name(item))
    });
    Ok(())
}

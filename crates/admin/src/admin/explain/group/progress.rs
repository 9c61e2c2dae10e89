//! Findings about partitions that the group could read, but in which its offsets do not move.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::partitions::{GroupOffsets, PartitionOffsets};
use super::{Facts, STALL_MS, finding};
use crate::admin::explain::{Finding, Severity};
use crate::admin::groups::GroupType;
use crate::admin::items::Partition;
use crate::admin::text::{duration, last_argument};
use crate::admin::{AdminClient, AdminError, group_control, group_offsets, topics, transactions};
use crate::types::{CollectBTree, Ms};

/// How long offsets are watched: a little more than the default `auto.commit.interval.ms`.
const WATCH: Duration = Duration::from_secs(6);
const WATCH_INTERVAL: Duration = Duration::from_millis(500);
/// Each costs a request.
const TRANSACTIONS_DESCRIBED_MAX: usize = 10;

type Selection<'a> = BTreeMap<&'a Partition, &'a PartitionOffsets>;

pub(super) async fn findings(
    client: &AdminClient,
    facts: &Facts,
    offsets: &GroupOffsets,
) -> Result<Vec<Finding>, AdminError> {
    let mut findings = Vec::new();
    if facts.is_held() {
        return Ok(findings);
    }
    let is_behind =
        |it: &PartitionOffsets| it.owner.is_some() && it.committed.unwrap_or(it.start).max(it.start) < it.end;
    let mut behind: Selection = offsets.partitions.iter().filter(|(_, it)| is_behind(it)).collect_btree();
    findings.extend(pending_offsets(client, facts).await);
    findings.extend(open_transactions(client, facts, &mut behind).await?);
    // The start offset of a share group stays at its oldest unacknowledged record while the group advances.
    if facts.group.state == "Stable" && facts.group.group_type != GroupType::Share {
        findings.extend(stalls(client, facts, with_old_backlog(client, facts, behind).await?).await?);
    }
    Ok(findings)
}

/// The transactional id and the age of the transaction of each producer, as far as the user may describe them.
async fn describe_transactions(
    client: &AdminClient,
    facts: &Facts,
    producers: BTreeSet<i64>,
) -> BTreeMap<i64, (String, Ms)> {
    let producers: Vec<_> = producers.into_iter().take(TRANSACTIONS_DESCRIBED_MAX).collect();
    let mut found = BTreeMap::new();
    for listing in transactions::list(client, &[], &producers).await.unwrap_or_default() {
        if let Some(start) =
            transactions::describe(client, &listing.id).await.ok().and_then(|it| it.start_time_ms)
        {
            found.insert(listing.producer_id, (listing.id, facts.age(start)));
        }
    }
    found
}

fn transaction_text(producer: i64, known: Option<&(String, Ms)>) -> String {
    match known {
        Some((id, age)) => format!("transaction {id} of producer {producer}, open for {}", duration(*age)),
        None => format!("an open transaction of producer {producer}"),
    }
}

/// Transactions that last milliseconds are normal.
fn severity_of(age: Ms) -> Severity {
    if age >= STALL_MS { Severity::Problem } else { Severity::Info }
}

async fn pending_offsets(client: &AdminClient, facts: &Facts) -> Option<Finding> {
    let pending = facts.activity.as_ref().map(|it| &it.pending_offsets).filter(|it| !it.is_empty())?;
    let known = describe_transactions(client, facts, pending.values().copied().collect_btree()).await;
    let evidence = pending.iter().map(|((topic, index), producer)| {
        format!(
            "An offset of {topic}-{index} is part of {}.",
            transaction_text(*producer, known.get(producer))
        )
    });
    Some(finding(
        "PENDING_TRANSACTIONAL_OFFSETS",
        severity_of(known.values().map(|it| it.1).max().unwrap_or(0)),
        "An open transaction holds offsets of the group, and a member that is assigned those partitions waits until it ends.",
        evidence.collect(),
        "The transaction ends when its producer commits, or after its transaction.timeout.ms. `ottla txn list` shows it.",
    ))
}

/// Finds the partitions in which the group has reached the last stable offset, and removes them from `behind`.
async fn open_transactions(
    client: &AdminClient,
    facts: &Facts,
    behind: &mut Selection<'_>,
) -> Result<Option<Finding>, AdminError> {
    let partitions: Vec<Partition> = behind.keys().copied().cloned().collect();
    let mut blocked = Vec::new();
    // DescribeProducers needs Read on the topic. Without it, the partition is reported as stalled.
    for (partition, producers) in transactions::producers(client, &partitions).await? {
        let open = producers.into_iter().flatten().filter(|it| it.current_txn_start_offset >= 0);
        let (Some(first), Some(it)) =
            (open.min_by_key(|it| it.current_txn_start_offset), behind.get(&partition))
        else {
            continue;
        };
        // A consumer's position may stop before the marker of the previous transaction. One that is further on reads uncommitted.
        if (0..=1).contains(&first.current_txn_start_offset.saturating_sub(it.committed.unwrap_or(it.start)))
        {
            behind.remove(&partition);
            blocked.push((partition, first));
        }
    }
    let Some(((topic, index), _)) = blocked.first() else { return Ok(None) };
    let known =
        describe_transactions(client, facts, blocked.iter().map(|it| it.1.producer_id.0).collect_btree())
            .await;
    let ages = blocked
        .iter()
        .map(|(_, it)| known.get(&it.producer_id.0).map_or(facts.age(it.last_timestamp), |it| it.1));
    let evidence = blocked.iter().map(|((topic, index), it)| {
        let transaction = transaction_text(it.producer_id.0, known.get(&it.producer_id.0));
        format!(
            "The last stable offset of {topic}-{index} is held at {} by {transaction}.",
            it.current_txn_start_offset
        )
    });
    Ok(Some(finding(
        "OPEN_TRANSACTION",
        severity_of(ages.max().unwrap_or(0)),
        "The group has reached an open transaction, which consumers with isolation.level=read_committed cannot read past.",
        evidence.collect(),
        format!("Run `ottla explain partition {}`.", last_argument(&format!("{topic}-{index}"))),
    )))
}

/// When the members got their partitions, if that is known.
fn assigned_at(facts: &Facts) -> Option<Ms> {
    let last = facts.activity.as_ref()?.rebalances.first()?;
    Some(last.time_ms.saturating_add(last.duration_ms.unwrap_or(0)))
}

/// Keeps the partitions whose oldest unconsumed record is older than a stall. Newer records may await the next commit.
async fn with_old_backlog<'a>(
    client: &AdminClient,
    facts: &Facts,
    mut behind: Selection<'a>,
) -> Result<Selection<'a>, AdminError> {
    let partitions: Vec<Partition> = behind.keys().copied().cloned().collect();
    let recent =
        topics::offsets_at(client, &partitions, facts.now_ms.saturating_sub(STALL_MS).max(0)).await?;
    // Without a commit, auto.offset.reset may have skipped everything from before the assignment.
    let uncommitted: Vec<Partition> =
        partitions.into_iter().filter(|it| behind[it].committed.is_none()).collect();
    let since_assignment = match assigned_at(facts) {
        Some(at) => topics::offsets_at(client, &uncommitted, at.max(0)).await?,
        None => BTreeMap::new(),
    };
    behind.retain(|partition, it| {
        let first_new = || since_assignment.get(*partition)?.clone().ok().filter(|offset| *offset >= 0);
        let (Some(next), Some(Ok(recent))) = (it.committed.or_else(first_new), recent.get(*partition)) else {
            return false;
        };
        *recent < 0 || next < *recent
    });
    Ok(behind)
}

fn position_text((topic, index): &Partition, it: &PartitionOffsets) -> String {
    let owner = it.owner.as_ref().map_or_else(String::new, |it| format!(" of member {it}"));
    match it.committed {
        Some(offset) => format!("{topic}-{index}{owner} is at offset {offset} with a lag of {}", it.lag()),
        None => format!("{topic}-{index}{owner} ends at offset {} and has no committed offset", it.end),
    }
}

async fn stalls(
    client: &AdminClient,
    facts: &Facts,
    mut lagging: Selection<'_>,
) -> Result<Vec<Finding>, AdminError> {
    let mut findings = Vec::new();
    let mut silent = Vec::new();
    // A member that works through one partition may leave its others alone for a while, so members are judged as a whole.
    let last_commits = last_commits_by_member(facts);
    lagging.retain(|partition, it| {
        let last_commit = owner_id(it).and_then(|id| last_commits.get(id).copied());
        let silence =
            last_commit.max(assigned_at(facts)).map(|at| facts.age(at)).filter(|ms| *ms >= STALL_MS);
        silent.extend(silence.map(|ms| {
            format!("{}. There was no commit for {}.", position_text(partition, it), duration(ms))
        }));
        silence.is_none()
    });
    if !silent.is_empty() {
        findings.push(finding(
            "MEMBER_NOT_COMMITTING",
            Severity::Problem,
            "A member sends heartbeats, but does not commit although records are waiting.",
            silent,
            "Take a thread dump of that client: its processing may be blocked. With enable.auto.commit=false, check that it commits.",
        ));
    }
    let started = Instant::now();
    let advancing = watch(client, facts, &lagging).await?;
    let watched = duration(Ms::try_from(started.elapsed().as_millis()).unwrap_or(Ms::MAX));
    let (moving, stuck): (Vec<_>, Vec<_>) =
        lagging.into_iter().partition(|(_, it)| advancing.contains(&owner_id(it)));
    if !stuck.is_empty() {
        findings.push(finding(
            "OFFSET_NOT_MOVING",
            Severity::Warning,
            "Committed offsets do not move although records are waiting.",
            stuck.iter().map(|(partition, it)| format!("{}. It did not move in {watched}.", position_text(partition, it))).collect(),
            format!(
                "Check the client's log for a record that it retries. `ottla groups seek --live --topic TOPIC:PARTITION --shift-by 1 {}` \
                 skips one record.",
                facts.argument()
            ),
        ));
    }
    if !moving.is_empty() {
        findings.push(finding(
            "LAGGING",
            Severity::Info,
            format!("The group advances, but is more than {} behind.", duration(STALL_MS)),
            moving.iter().map(|(partition, it)| format!("{}.", position_text(partition, it))).collect(),
            "If the lag keeps growing, speed up the processing or add consumers.",
        ));
    }
    Ok(findings)
}

/// Returns the members that move an offset. It stops as soon as each member has committed again.
async fn watch<'a>(
    client: &AdminClient,
    facts: &Facts,
    partitions: &Selection<'a>,
) -> Result<BTreeSet<Option<&'a str>>, AdminError> {
    let (started, mut advancing) = (Instant::now(), BTreeSet::new());
    let mut silent: BTreeSet<_> = partitions.values().copied().map(owner_id).collect_btree();
    while !silent.is_empty() && started.elapsed() < WATCH {
        sleep(WATCH_INTERVAL).await;
        let activity = match facts.activity {
            Some(_) => group_control::activity(client, &facts.group.id).await?,
            None => None,
        };
        let committed = group_offsets::committed(client, &facts.group).await?;
        for (&partition, &it) in partitions {
            let has_moved = committed.get(partition).and_then(|it| it.offset) != it.committed;
            let last_commit = activity.as_ref().and_then(|it| it.last_commits.get(partition));
            advancing.extend(has_moved.then(|| owner_id(it)));
            if has_moved || last_commit.is_some_and(|at| *at > facts.now_ms) {
                silent.remove(&owner_id(it));
            }
        }
    }
    Ok(advancing)
}

fn owner_id(partition: &PartitionOffsets) -> Option<&str> {
    partition.owner.as_ref().map(|it| it.id.as_str())
}

fn last_commits_by_member(facts: &Facts) -> BTreeMap<&str, Ms> {
    let last_commits = facts.group.members.iter().filter_map(|member| {
        let commits = &facts.activity.as_ref()?.last_commits;
        Some((member.id.as_str(), *member.assignment.iter().filter_map(|it| commits.get(it)).max()?))
    });
    last_commits.collect_btree()
}

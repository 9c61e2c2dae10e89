//! Checks that the group advances in every partition in which records are waiting.
//!
//! Each such partition is seen to advance or gets a finding. If there is no evidence either way, that finding is [`UNKNOWN`].

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::partitions::{GroupOffsets, PartitionOffsets};
use super::{Facts, STALL_MS, finding, queue, transactions};
use crate::admin::activity::GroupQuery;
use crate::admin::explain::reading::{self, Reading};
use crate::admin::explain::{Finding, Severity, probe};
use crate::admin::groups::GroupType;
use crate::admin::items::Partition;
use crate::admin::text::duration;
use crate::admin::{AdminClient, AdminError, group_control, group_offsets, topics};
use crate::types::{CollectBTree, Ms};

/// The code of the finding that takes the place of `NO_PROBLEM_FOUND` if progress was neither seen nor ruled out.
pub(super) const UNKNOWN: &str = "PROGRESS_UNKNOWN";

/// How long offsets are watched: a little more than the default `auto.commit.interval.ms`.
const WATCH: Duration = Duration::from_secs(6);
const WATCH_INTERVAL: Duration = Duration::from_millis(500);

pub(super) type Selection<'a> = BTreeMap<&'a Partition, &'a PartitionOffsets>;

/// What is known about a partition in which records are waiting.
#[derive(Clone, Copy, Debug, Default)]
struct Observation {
    /// The oldest waiting record is older than a stall.
    has_old_backlog: bool,
    /// The time since its member's last commit or assignment.
    silence_ms: Option<Ms>,
    /// The client commits less often than the watch lasts, and its last commit is not overdue.
    is_between_commits: bool,
    /// The client has committed the same offset again.
    has_repeated: bool,
    has_moved: bool,
    has_member_moved: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Progress {
    KeepsUp,
    Lags,
    NotCommitting(Ms),
    NotMoving,
    Unknown,
}

impl Observation {
    fn progress(self, stall_ms: Ms) -> Progress {
        match (self.has_old_backlog, self.silence_ms) {
            (true, _) if self.has_moved => Progress::Lags,
            (false, _) if self.has_moved || self.is_between_commits => Progress::KeepsUp,
            (true, Some(ms)) if ms >= stall_ms => Progress::NotCommitting(ms),
            // The absence of a commit during the watch proves nothing. A member that works through one partition may also leave its
            // others alone for a while.
            (true, _) if self.has_repeated && !self.has_member_moved => Progress::NotMoving,
            _ => Progress::Unknown,
        }
    }
}

pub(super) async fn findings(
    client: &AdminClient,
    facts: &Facts,
    offsets: &GroupOffsets,
) -> Result<Vec<Finding>, AdminError> {
    let mut findings = Vec::new();
    if facts.is_held() {
        return Ok(findings);
    }
    let is_self_assigned = facts.is_self_assigned();
    let is_behind = |partition: &Partition, it: &PartitionOffsets| {
        // The public lag of a share group also counts a transaction marker that a member has not acknowledged.
        let is_settled =
            facts.share_status(partition).is_some_and(|it| it.has_started && it.unsettled() == 0);
        let is_consumed = it.owner.is_some() || (is_self_assigned && it.committed >= Some(it.start));
        is_consumed && it.next() < it.end && it.share_lag != Some(0) && !is_settled
    };
    let mut behind: Selection =
        offsets.partitions.iter().filter(|(partition, it)| is_behind(partition, it)).collect_btree();
    findings.extend(queue::findings(facts, offsets, &mut behind));
    findings.extend(transactions::findings(client, facts, &mut behind).await?);
    findings.extend(rewinds(facts, &mut behind));
    if facts.group.state == "Stable" || is_self_assigned {
        findings.extend(stalls(client, facts, &behind).await?);
    }
    Ok(findings)
}

/// Finds the partitions that a member reads again and again, and removes them from `behind`: their offsets move, but do not advance.
fn rewinds(facts: &Facts, behind: &mut Selection<'_>) -> Option<Finding> {
    let mut evidence = Vec::new();
    for (partition, it) in &facts.activity.as_ref()?.rewinds {
        let age = facts.age(it.last_time_ms);
        if it.count > 1 && age <= it.interval_ms.saturating_mul(2).max(STALL_MS) {
            behind.remove(partition);
            let (topic, index) = partition;
            evidence.push(format!(
                "The offset of {topic}-{index} went back {} times, the last {} ago.",
                it.count,
                duration(age)
            ));
        }
    }
    (!evidence.is_empty()).then(|| {
        finding(
            "OFFSET_REWINDING",
            Severity::Warning,
            "A member keeps committing earlier offsets, so the group reads the same records again.",
            evidence,
            "Check the client's log for an error after which it seeks back.",
        )
    })
}

/// When the members got their partitions, if that is known.
fn assigned_at(facts: &Facts) -> Option<Ms> {
    let last = facts.activity.as_ref()?.rebalances.first()?;
    Some(last.time_ms.saturating_add(last.duration_ms.unwrap_or(0)))
}

/// The partitions whose oldest unconsumed record is known to be older than a stall. Newer records may await the next commit.
async fn with_old_backlog<'a>(
    client: &AdminClient,
    facts: &Facts,
    behind: &Selection<'a>,
) -> Result<BTreeSet<&'a Partition>, AdminError> {
    let partitions: Vec<Partition> = behind.keys().copied().cloned().collect();
    let since = facts.now_ms.saturating_sub(facts.commit_stall_ms()).max(0);
    let recent = topics::offsets_at(client, &partitions, since).await?;
    // Without a commit, auto.offset.reset may have skipped everything from before the assignment.
    let uncommitted: Vec<Partition> =
        partitions.into_iter().filter(|it| behind[it].committed.is_none()).collect();
    let since_assignment = match assigned_at(facts) {
        Some(at) => topics::offsets_at(client, &uncommitted, at.max(0)).await?,
        None => BTreeMap::new(),
    };
    let old = behind.iter().filter(|(partition, it)| {
        let first_new = || since_assignment.get(**partition)?.clone().ok().filter(|offset| *offset >= 0);
        let (Some(next), Some(Ok(recent))) = (it.committed.or_else(first_new), recent.get(**partition))
        else {
            return false;
        };
        let next = facts.share_status(partition).map_or(next, |it| next.max(queue::backlog_start(it)));
        if *recent < 0 { next < it.end } else { next < *recent }
    });
    Ok(old.map(|(partition, _)| *partition).collect_btree())
}

fn position_text((topic, index): &Partition, it: &PartitionOffsets) -> String {
    let owner = it.owner.as_ref().map_or_else(String::new, |it| format!(" of member {it}"));
    match it.committed {
        Some(offset) => format!("{topic}-{index}{owner} is at offset {offset} with a lag of {}", it.lag()),
        None => format!("{topic}-{index}{owner} ends at offset {} and has no committed offset", it.end),
    }
}

/// The progress of each partition.
async fn observe<'a>(
    client: &AdminClient,
    facts: &Facts,
    behind: &Selection<'a>,
) -> Result<BTreeMap<&'a Partition, Progress>, AdminError> {
    let (stall_ms, last_commits) = (facts.commit_stall_ms(), last_commits_by_member(facts));
    let old = with_old_backlog(client, facts, behind).await?;
    let is_share = facts.group.group_type == GroupType::Share;
    let commits_seldom = facts.framework_stall_ms().is_some()
        || facts.commit_interval_ms().is_some_and(|ms| u128::from(ms.unsigned_abs()) > WATCH.as_millis());
    let is_repeating = facts.activity.as_ref().is_some_and(|it| it.repeating_ms >= stall_ms);
    let (mut observations, mut watched) = (BTreeMap::new(), Selection::new());
    for (&partition, &it) in behind {
        let own_commit = facts.activity.as_ref().and_then(|it| it.last_commits.get(partition).copied());
        let last_commit = owner_id(it).map_or(own_commit, |id| last_commits.get(id).copied());
        let is_recent = |commit: Option<Ms>| commit.is_some_and(|at| facts.age(at) < stall_ms);
        // The members of a share group acknowledge records instead of committing.
        let last_sign = last_commit.max(assigned_at(facts)).filter(|_| !is_share && it.owner.is_some());
        let observation = Observation {
            has_old_backlog: old.contains(partition),
            silence_ms: last_sign.map(|at| facts.age(at)),
            is_between_commits: commits_seldom && is_recent(last_commit),
            has_repeated: is_share || (is_repeating && is_recent(own_commit)),
            ..Observation::default()
        };
        if matches!(observation.progress(stall_ms), Progress::NotMoving | Progress::Unknown) {
            watched.insert(partition, it);
        }
        observations.insert(partition, observation);
    }
    let [moved, recommitted] = watch(client, facts, &watched).await?;
    let members: BTreeSet<_> = moved.iter().map(|it| owner_id(behind[*it])).collect_btree();
    let progress = observations.into_iter().map(|(partition, it): (&Partition, Observation)| {
        let (has_moved, has_member_moved) =
            (moved.contains(partition), members.contains(&owner_id(behind[partition])));
        let has_repeated = it.has_repeated || recommitted.contains(partition);
        (partition, Observation { has_moved, has_member_moved, has_repeated, ..it }.progress(stall_ms))
    });
    Ok(progress.collect_btree())
}

async fn stalls(
    client: &AdminClient,
    facts: &Facts,
    behind: &Selection<'_>,
) -> Result<Vec<Finding>, AdminError> {
    let mut progress = observe(client, facts, behind).await?;
    // A client that cannot fetch looks like one that is blocked, so its fetch is tried before it is blamed.
    let halted = progress.iter().filter(|(_, it)| !matches!(it, Progress::KeepsUp | Progress::Lags));
    let positions: Vec<_> =
        halted.map(|(partition, _)| ((*partition).clone(), behind[*partition].next())).collect();
    let (mut failed, mut untried) = (Vec::new(), BTreeMap::new());
    let outcomes = Box::pin(reading::waiting_at(client, &positions)).await;
    let is_undecided =
        outcomes.len() < positions.len() || outcomes.iter().any(|it| matches!(it, Reading::Unknown(_)));
    if is_undecided && !outcomes.contains(&Reading::Records) && has_no_lag_time(client, facts).await {
        let is_readable = !outcomes.iter().any(|it| matches!(it, Reading::Unknown(_)));
        // The lag time covers only committed offsets. Without Read, an open transaction may still block the group.
        for (partition, _) in positions.iter().filter(|(partition, _)| behind[partition].committed.is_some())
        {
            if is_readable {
                progress.remove(partition);
            } else if let Some(it) = progress.get_mut(partition) {
                *it = Progress::Unknown;
            }
        }
    }
    for ((partition, offset), outcome) in positions.iter().zip(outcomes) {
        if matches!(outcome, Reading::Failed(_) | Reading::NoRecords) {
            progress.retain(|it, _| *it != partition);
            failed.extend(outcome.evidence(partition, *offset));
        } else {
            untried.extend(outcome.evidence(partition, *offset).map(|line| (partition, format!(" {line}"))));
        }
    }
    let is_halted = |it: &Progress| matches!(it, Progress::NotMoving | Progress::Unknown);
    let locked = progress.extract_if(.., |partition, it| is_halted(it) && queue::is_locked(facts, partition));
    let locked: Vec<&Partition> = locked.map(|(partition, _)| partition).collect();
    let (mut silent, mut stuck, mut unknown, mut moving) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    let unmoved = format!(" It did not advance in {} s.", WATCH.as_secs());
    for (partition, it) in progress {
        let (list, detail) = match it {
            Progress::KeepsUp => continue,
            Progress::Lags => (&mut moving, String::new()),
            Progress::NotCommitting(ms) => {
                (&mut silent, format!(" There was no commit for {}.", duration(ms)))
            }
            Progress::NotMoving => (&mut stuck, unmoved.clone()),
            Progress::Unknown => (&mut unknown, unmoved.clone()),
        };
        let fetch = untried.get(partition).map_or("", String::as_str);
        list.push(format!("{}.{detail}{fetch}", position_text(partition, behind[partition])));
    }
    let stall = duration(facts.commit_stall_ms());
    let findings = [
        finding(
            "FETCH_FAILS",
            Severity::Problem,
            "The records at the group's offsets cannot be fetched.",
            failed,
            reading::FAILED_STEP,
        ),
        finding(
            "MEMBER_NOT_COMMITTING",
            Severity::Problem,
            "A member sends heartbeats, but does not commit although records are waiting.",
            silent,
            "Take a thread dump of that client: its processing may be blocked. With enable.auto.commit=false, check that it commits.",
        ),
        finding(
            "OFFSET_NOT_MOVING",
            Severity::Warning,
            "Committed offsets do not move although records are waiting.",
            stuck,
            not_moving_step(facts),
        ),
        finding(
            UNKNOWN,
            Severity::Info,
            "Whether the group advances is unknown: records are waiting, and its offsets did not move while they were watched.",
            unknown,
            format!(
                "Compare these offsets with `ottla groups describe` in {stall}. If they are the same, check the client's log, unless \
                 auto.offset.reset has made it skip these records."
            ),
        ),
        finding(
            "LAGGING",
            Severity::Info,
            format!("The group advances, but is more than {stall} behind."),
            moving,
            "If the lag keeps growing, speed up the processing or add consumers.",
        ),
    ];
    let findings = findings.into_iter().filter(|it| !it.evidence.is_empty());
    Ok(findings.chain(queue::lock_findings(facts, &locked)).collect())
}

fn not_moving_step(facts: &Facts) -> String {
    if facts.group.group_type == GroupType::Share {
        return "Check that the members poll, and that they acknowledge their records.".to_owned();
    }
    let mut step = "Check the client's log for a record that it retries.".to_owned();
    if !facts.is_self_assigned() {
        let group = facts.argument();
        step += &format!(
            " `ottla groups seek --live --topic TOPIC:PARTITION --shift-by 1 {group}` skips one record."
        );
    }
    step
}

/// Returns the partitions that advance, and those that receive any commit. It stops as soon as all have advanced.
async fn watch<'a>(
    client: &AdminClient,
    facts: &Facts,
    partitions: &Selection<'a>,
) -> Result<[BTreeSet<&'a Partition>; 2], AdminError> {
    let (started, mut moved, mut recommitted) = (Instant::now(), BTreeSet::new(), BTreeSet::new());
    while moved.len() < partitions.len() && started.elapsed() < WATCH {
        sleep(WATCH_INTERVAL).await;
        // The commit times are read before the offsets, so a commit that advances never passes for a repeated one.
        if let Some(before) = &facts.activity {
            let now = group_control::activity(client, &facts.group.id).await?.unwrap_or_default();
            let is_newer = |it: &&Partition| now.last_commits.get(*it) > before.last_commits.get(*it);
            recommitted.extend(partitions.keys().copied().filter(is_newer));
        }
        for partition in Box::pin(queue::advanced(client, facts)).await? {
            moved.extend(partitions.get_key_value(&partition).map(|(partition, _)| *partition));
        }
        let committed = group_offsets::committed(client, &facts.group).await?;
        for (&partition, &before) in partitions {
            let Some(now) = committed.get(partition) else { continue };
            // The offset of a share group stays at its oldest unacknowledged record while the group advances.
            let has_less_lag = now.lag.zip(before.share_lag).is_some_and(|(now, before)| now < before);
            if now.offset > Some(before.next()) || has_less_lag {
                moved.insert(partition);
            }
        }
    }
    Ok([moved, recommitted])
}

/// True if the leaders find no record that waits for the group. They skip the same batches as [`reading::waiting_at`], for all
/// partitions at once and without Read on the topics, but do not report a read that fails.
async fn has_no_lag_time(client: &AdminClient, facts: &Facts) -> bool {
    let query = GroupQuery { id: Some(facts.group.id.clone()), limit: 1, ..GroupQuery::default() };
    facts.activity.is_some()
        && probe::within(client, probe::QUICK, Box::pin(client.group_summaries(&query)))
            .await
            .is_ok_and(|page| page.groups.first().is_some_and(|it| it.lag_seconds == Some(0.0)))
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::group_control::GroupActivity;
    use crate::admin::groups::Group;

    fn stall_ms(group: Group, commit_interval_ms: Option<Ms>) -> Ms {
        let activity = Some(GroupActivity { commit_interval_ms, ..GroupActivity::default() });
        Facts { group, activity, queue: None, now_ms: 0 }.commit_stall_ms()
    }

    #[test]
    fn a_partition_that_did_not_move_never_counts_as_advancing() {
        for bits in 0..16 {
            let it = Observation {
                has_old_backlog: bits & 1 != 0,
                silence_ms: (bits & 2 != 0).then_some(20_000),
                has_repeated: bits & 4 != 0,
                has_member_moved: bits & 8 != 0,
                ..Observation::default()
            };
            assert!(!matches!(it.progress(STALL_MS), Progress::KeepsUp | Progress::Lags), "{it:?}");
        }
    }

    #[test]
    fn the_time_between_two_commits_is_not_a_stall() {
        let classic_streams = Group { assignor: "stream".to_owned(), ..Group::default() };
        for (group, measured, interval) in [
            (Group::default(), None, 60_000),
            (Group::default(), Some(1), 25_000),
            (Group::default(), Some(25_000), 25_000),
            (Group::default(), Some(600_000), 600_000),
            (classic_streams, Some(1), 60_000),
            (Group { group_type: GroupType::Streams, ..Group::default() }, Some(1), 60_000),
        ] {
            let stall_ms = stall_ms(group, measured);
            let between_commits = Observation {
                silence_ms: Some(interval),
                is_between_commits: true,
                ..Observation::default()
            };
            let catching_up = Observation { has_old_backlog: true, ..between_commits };
            let blocked =
                Observation { silence_ms: Some(2 * interval), is_between_commits: false, ..catching_up };
            let progress = [between_commits, catching_up, blocked].map(|it| it.progress(stall_ms));
            assert_eq!(
                progress,
                [Progress::KeepsUp, Progress::Unknown, Progress::NotCommitting(2 * interval)]
            );
        }
    }
}

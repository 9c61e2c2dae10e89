//! What an ottla coordinator knows about a group beyond the public protocol. All times are on the coordinator's clock.

use std::collections::BTreeMap;
use std::fmt;

use super::{AwaitedStep, RebalanceCause, query_coordinator};
use crate::admin::items::Partition;
use crate::admin::{AdminClient, AdminError};
use crate::schema::messages::describe_group_activity::{
    DescribeGroupActivityRequest, DescribeGroupActivityResponse, GroupHolder, MemberIdentity,
};
use crate::types::{ErrorCode, Ms};

#[derive(Clone, Debug, Default)]
pub struct GroupActivity {
    pub now_ms: Ms,
    pub control: Option<GroupControl>,
    /// The mirror that withholds the group's partitions, unless an operator does too.
    pub holding_mirror: Option<String>,
    /// The newest first. The history starts when the broker becomes the group's coordinator.
    pub rebalances: Vec<Rebalance>,
    pub(crate) waiting_for: Vec<(Member, AwaitedStep)>,
    pub(crate) rejected_commits: Vec<RejectedCommits>,
    pub(crate) last_commits: BTreeMap<Partition, Ms>,
    /// The producer whose open transaction has an offset for the partition.
    pub(crate) pending_offsets: BTreeMap<Partition, i64>,
    pub(crate) rewinds: BTreeMap<Partition, Rewinds>,
    /// The recent time between two commits of a partition.
    pub(crate) commit_interval_ms: Option<Ms>,
    /// For how long the group's commits have advanced no offset.
    pub(crate) repeating_ms: Ms,
}

/// The commits of members that moved a partition's offset back, without progress in between.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rewinds {
    pub(crate) count: i32,
    pub(crate) last_time_ms: Ms,
    /// The time between the last two.
    pub(crate) interval_ms: Ms,
}

/// An operator withholds the group's partitions.
#[derive(Clone, Debug)]
pub struct GroupControl {
    /// False while a pause or seek is in progress.
    pub is_paused: bool,
    pub since_ms: Ms,
    pub principal: String,
}

#[derive(Clone, Debug)]
pub struct Rebalance {
    pub time_ms: Ms,
    /// The generation or group epoch that the rebalance leads to.
    pub epoch: i32,
    pub cause: RebalanceCause,
    pub member: Option<Member>,
    /// The client's own words.
    pub reason: Option<String>,
    /// `None` while the rebalance is in progress.
    pub duration_ms: Option<Ms>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub id: String,
    pub client_id: String,
    pub host: String,
}

#[derive(Clone, Debug)]
pub(crate) struct RejectedCommits {
    /// `None` for a client that commits without a member id.
    pub(crate) member: Option<Member>,
    pub(crate) error: ErrorCode,
    pub(crate) count: i32,
    pub(crate) last_time_ms: Ms,
}

impl From<&MemberIdentity> for Member {
    fn from(it: &MemberIdentity) -> Member {
        Member {
            id: it.id.to_string(),
            client_id: it.client_id.to_string(),
            host: it.client_host.to_string(),
        }
    }
}

impl fmt::Display for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.id)?;
        match self.host.trim_start_matches('/') {
            "" => Ok(()),
            host => write!(f, " (client {} at {host})", self.client_id),
        }
    }
}

impl GroupActivity {
    pub fn is_paused(&self) -> bool {
        self.control.as_ref().is_some_and(|it| it.is_paused)
    }
}

/// Returns `None` if the coordinator is Apache Kafka or an older release.
pub async fn activity(client: &AdminClient, group: &str) -> Result<Option<GroupActivity>, AdminError> {
    let request = DescribeGroupActivityRequest { group_id: group.to_owned() };
    let response = query_coordinator(client, group, &request, |it| it.error_code).await?;
    Ok(response.as_ref().map(from_response))
}

fn from_response(response: &DescribeGroupActivityResponse) -> GroupActivity {
    let member = |it: &MemberIdentity| (!it.id.is_empty()).then(|| Member::from(it));
    let rebalances = response.rebalances.iter().map(|it| Rebalance {
        time_ms: it.time_ms,
        epoch: it.epoch,
        cause: RebalanceCause::from_id(it.cause),
        member: member(&it.member),
        reason: (!it.reason.is_empty()).then(|| it.reason.to_string()),
        duration_ms: (it.duration_ms >= 0).then_some(it.duration_ms.into()),
    });
    let rejected_commits = response.rejected_commits.iter().map(|it| RejectedCommits {
        member: member(&it.member),
        error: ErrorCode::from_answer(it.error_code),
        count: it.count,
        last_time_ms: it.last_time_ms,
    });
    let awaited =
        response.awaited_members.iter().map(|it| (Member::from(&it.member), AwaitedStep::from_id(it.step)));
    let (control, holding_mirror) = match response.holder() {
        Some(GroupHolder::Operator { principal, since_ms }) => (
            Some(GroupControl { is_paused: response.is_paused, since_ms, principal: principal.to_string() }),
            None,
        ),
        Some(GroupHolder::Mirror(name)) => (None, Some(name.to_string())),
        None => (None, None),
    };
    let mut activity = GroupActivity {
        now_ms: response.now_ms,
        control,
        holding_mirror,
        rebalances: rebalances.collect(),
        waiting_for: awaited.collect(),
        rejected_commits: rejected_commits.collect(),
        commit_interval_ms: Some(response.commit_interval_ms).filter(|ms| *ms > 0),
        repeating_ms: response.repeating_ms,
        ..GroupActivity::default()
    };
    for topic in &response.topics {
        for it in &topic.partitions {
            let partition = || (topic.name.to_string(), it.index);
            activity.last_commits.extend((it.commit_time_ms >= 0).then(|| (partition(), it.commit_time_ms)));
            let rewinds = Rewinds {
                count: it.rewinds,
                last_time_ms: it.rewind_time_ms,
                interval_ms: it.rewind_interval_ms,
            };
            activity.rewinds.extend((it.rewinds > 0).then(|| (partition(), rewinds)));
            activity
                .pending_offsets
                .extend((it.pending_producer_id >= 0).then(|| (partition(), it.pending_producer_id)));
        }
    }
    activity
}

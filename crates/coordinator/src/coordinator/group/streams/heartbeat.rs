//! StreamsGroupHeartbeat: members join, stay, change who they are, and leave.

use std::sync::Arc;

use super::command::{StreamsBeat, StreamsHeartbeat};
use super::endpoints::Endpoints;
use super::live::Live;
use super::member::{Current, Member, Metadata};
use super::reconcile::{self, Goal, Others};
use super::record::{Change, Topology};
use super::said::{check, check_tasks, offsets};
use super::settings;
use super::state::StreamsGroup;
use super::status::Status;
use super::step::Step;
use super::tasks::Assignment;
use crate::coordinator::group::classic::MemberId;
use crate::coordinator::group::command::Refusal;
use crate::coordinator::group::config::GroupConfigs;
use crate::coordinator::group::modern::members::{self, Joins};
use crate::coordinator::group::modern::{JOIN_EPOCH, LEAVE_STATIC_EPOCH, MemberEpochs, MemberState};
use crate::coordinator::group::record::GroupRecord;
use crate::coordinator::shard::Cx;
use crate::types::{CollectBTree, ErrorCode, Ms};

/// What has been decided.
#[derive(Default)]
pub(in super::super) struct Decided {
    /// What is to be written.
    pub(in super::super) records: Vec<GroupRecord>,
    /// What the member is told.
    pub(in super::super) beat: StreamsBeat,
    /// Until when the member has to give up tasks, from now; `None` leaves that as it is, `Some(None)` is that it has not to.
    pub(in super::super) revokes_in: Option<Option<Ms>>,
    /// Whose place the member takes.
    pub(in super::super) replaces: Option<MemberId>,
    /// When the group's first assignment is to be made, from now.
    pub(in super::super) starts_in: Option<Ms>,
}

/// Takes a member's heartbeat that is not its last. `group` is the group as it is; none if there is none.
///
/// # Errors
///
/// Kafka's, in its words; then `live` is as it was.
pub(in super::super) fn heartbeat(
    group: Option<&StreamsGroup>,
    live: &mut Live,
    beat: &StreamsHeartbeat,
    cx: &Cx<'_, GroupConfigs>,
) -> Result<Decided, Refusal> {
    let owned = check(beat)?;
    let fresh = StreamsGroup::default();
    let group = match group {
        Some(group) => group,
        None if beat.epoch == JOIN_EPOCH => &fresh,
        None => {
            let why = format!("Streams group {} not found.", beat.group);
            return Err(Refusal::new(ErrorCode::GroupIdNotFound, why));
        }
    };
    let offsets = offsets(beat)?;
    let is_first = group.members().is_empty();
    let mut step = Step::new(&beat.group, group, cx);
    let (before, replaces) = step.before(beat, owned.as_ref())?;
    let metadata = metadata(beat, before.as_ref().map(|member| &member.metadata));
    let mut changed = step.describe_member(&beat.member, before.as_ref(), &metadata);
    let topology = step.take_topology(beat)?;
    if metadata.topology_epoch < topology.epoch {
        let why = format!(
            "The member's topology epoch {} is behind the group's topology epoch {}.",
            metadata.topology_epoch, topology.epoch
        );
        step.status.push((Status::StaleTopology, why));
    }
    let topics = step.look_at_topics(&topology, live.topics.as_ref().filter(|_| group.topology.is_some()))?;
    if let (true, Some(owned), Some(before)) = (topics.are_ready(), &owned, &before) {
        check_tasks(owned, &before.current, &topics)?;
    }
    changed |= step.is_outdated(&topology, &topics);
    if changed {
        step.next_epoch(&topology, &topics);
    }
    let delay = settings::initial_rebalance_delay_ms(cx, &beat.group);
    let starts_in = Some(delay).filter(|delay| is_first && *delay > 0 && live.starting.is_none());
    let told_offsets = offsets.applied(live.offsets.get(&beat.member), &topics);
    let said = told_offsets.as_ref().map(|offsets| (&beat.member, offsets));
    if live.starting.is_some() || starts_in.is_some() {
        let why = "Assignment delayed due to the configured initial rebalance delay.";
        step.status.push((Status::AssignmentDelayed, why.to_owned()));
    } else {
        step.assign(&topics, &live.offsets, said);
    }
    let (member, revokes_in) = step.lead(&beat.member, owned.as_ref())?;

    // Nothing can fail any more: what is not in the topic may change.
    if let Some(offsets) = told_offsets {
        live.offsets.insert(beat.member.clone(), offsets);
    }
    if let Some(old) = &replaces {
        live.offsets.remove(old);
        live.awaiting_resend.remove(old);
    }
    if beat.shutdown {
        live.shutdown.get_or_insert_with(|| beat.member.clone());
    }
    live.topics = Some(Arc::clone(&topics));
    let had = before.map(|member| member.current.assigned.clone()).unwrap_or_default();
    let assigned = &member.current.assigned;
    let is_news = had != *assigned;
    // A member that reports other tasks may have missed the response that assigned them.
    let was_awaiting = live.awaiting_resend.remove(&beat.member);
    let may_have_missed = owned.as_ref().map_or(was_awaiting, |owned| owned != assigned);
    // While a new target is pending, the member would take the old assignment for the result of the rebalance. A revocation cannot wait.
    let is_deferred = step.group.epochs.target < step.group.epochs.group
        && owned.as_ref().is_none_or(|owned| assigned.contains(owned));
    let is_to_tell = is_news || (may_have_missed && !is_deferred);
    if may_have_missed && !is_to_tell {
        live.awaiting_resend.insert(beat.member.clone());
    }
    let had_endpoint = group.members().get(&beat.member).and_then(|member| member.metadata.endpoint.as_ref());
    let endpoint = member.metadata.endpoint.as_ref();
    if had_endpoint != endpoint || is_news && endpoint.is_some() {
        live.endpoints_epoch = live.endpoints_epoch.wrapping_add(1);
    }
    let told = step.tell(live, beat, &member, is_to_tell, &topology);
    Ok(Decided { records: step.records, beat: told, revokes_in, replaces, starts_in })
}

/// A member leaves, for good or, if it is static, for a while.
///
/// # Errors
///
/// Kafka's, in its words.
pub(in super::super) fn leave(
    group: &StreamsGroup,
    live: &mut Live,
    beat: &StreamsHeartbeat,
    cx: &Cx<'_, GroupConfigs>,
) -> Result<Decided, Refusal> {
    check(beat)?;
    let mut step = Step::new(&beat.group, group, cx);
    let (id, member) = match &beat.instance_id {
        None => {
            let found = group.members().get_key_value(&beat.member);
            found.ok_or_else(|| members::unknown(&beat.group, &beat.member))?
        }
        Some(instance_id) => {
            members::static_member(group.static_member(instance_id), instance_id, &beat.member)?
        }
    };
    if beat.shutdown {
        live.shutdown.get_or_insert_with(|| beat.member.clone());
    }
    let told = StreamsBeat { epoch: beat.epoch, acceptable_recovery_lag: -1, ..StreamsBeat::default() };
    if beat.epoch == LEAVE_STATIC_EPOCH {
        let had = &member.current;
        let current = Current {
            epochs: MemberEpochs { current: LEAVE_STATIC_EPOCH, ..had.epochs },
            state: had.state,
            assigned: had.assigned.clone(),
            revoking: Assignment::default(),
            active_since: had.assigned.active.iter().map(|task| (task.clone(), 0)).collect_btree(),
        };
        step.put(Change::Current(id.clone(), Some(current)));
        return Ok(Decided {
            records: step.records,
            beat: told,
            revokes_in: Some(None),
            ..Decided::default()
        });
    }
    step.remove(id);
    Ok(Decided { records: step.records, beat: told, ..Decided::default() })
}

impl Step<'_, '_> {
    /// The answer to a member, as it is now. `is_to_tell` is that it may not know its tasks.
    fn tell(
        &mut self,
        live: &mut Live,
        beat: &StreamsHeartbeat,
        member: &Member,
        is_to_tell: bool,
        topology: &Arc<Topology>,
    ) -> StreamsBeat {
        let (cx, id) = (self.cx, &beat.group);
        let topics = live.topics.clone().unwrap_or_default();
        let mut status = std::mem::take(&mut self.status);
        status.extend(topics.problem.clone());
        status.extend(live.shutdown.as_ref().map(|member| {
            let why = format!(
                "Streams group member {member} encountered a fatal error and requested a shutdown for the entire \
                 application."
            );
            (Status::ShutdownApplication, why)
        }));
        status.extend(missing_tags(beat, member, &self.spread.tags));
        let is_current = member.metadata.topology_epoch == topology.epoch;
        let is_to_describe =
            beat.knows_more && is_current && live.description.ask(topology.epoch, cx.monotonic);
        let knows_endpoints = live.endpoints_epoch == beat.endpoints_epoch;
        let endpoints = || Endpoints {
            group: StreamsGroup::clone(&self.group),
            topology: Arc::clone(topology),
            topics: Arc::clone(&topics),
            image: cx.cluster.clone(),
        };
        StreamsBeat {
            epoch: member.current.epochs.current,
            heartbeat_interval_ms: settings::heartbeat_interval_ms(cx, id),
            task_offset_interval_ms: settings::task_offset_interval_ms(cx, id),
            acceptable_recovery_lag: settings::acceptable_recovery_lag(cx, id),
            status,
            assignment: (beat.epoch == JOIN_EPOCH || is_to_tell).then(|| member.current.assigned.clone()),
            endpoints_epoch: live.endpoints_epoch,
            endpoints: (!knows_endpoints).then(endpoints),
            missing: topics.missing.clone(),
            is_to_describe,
        }
    }

    /// The member as it was; none if it is new. A static member that comes back under another id takes the place of the
    /// old one, whose id is given too.
    fn before(
        &mut self,
        beat: &StreamsHeartbeat,
        owned: Option<&Assignment>,
    ) -> Result<(Option<Arc<Member>>, Option<MemberId>), Refusal> {
        let joins = beat.epoch == JOIN_EPOCH;
        let known = self.group.members().get(&beat.member).cloned();
        let holder = beat.instance_id.as_ref().and_then(|instance_id| self.group.static_member(instance_id));
        let max_size = self.cx.config.streams.max_size;
        if joins && holder.is_none() && known.is_none() && self.group.members().len() >= max_size {
            let why = format!("The streams group has reached its maximum capacity of {max_size} members.");
            return Err(Refusal::new(ErrorCode::GroupMaxSizeReached, why));
        }
        let member = match &beat.instance_id {
            None if joins => return Ok((known, None)),
            None => known.ok_or_else(|| members::unknown(&beat.group, &beat.member))?,
            Some(instance_id) if joins => {
                let known = known.as_ref().map(|member| (member, member.metadata.instance_id.as_deref()));
                let has_left = |member: &Arc<Member>| member.current.epochs.current == LEAVE_STATIC_EPOCH;
                let (old, member) = match members::join((&beat.member, instance_id), known, holder, has_left)?
                {
                    Joins::New => return Ok((None, None)),
                    Joins::Again(member) => return Ok((Some(member.clone()), None)),
                    Joins::After(old, member) => (old.clone(), member),
                };
                let current = Current { epochs: MemberEpochs::default(), ..member.current.clone() };
                let member = Member { metadata: member.metadata.clone(), current };
                self.replace(&old, &beat.member, &member);
                return Ok((Some(Arc::new(member)), Some(old)));
            }
            Some(instance_id) => members::static_member(holder, instance_id, &beat.member)?.1.clone(),
        };
        let owns_no_more = || owned.is_some_and(|owned| member.current.assigned.contains(owned));
        member.current.epochs.check("streams", beat.epoch, owns_no_more)?;
        Ok((Some(member), None))
    }

    /// The topology that the group runs, which who joins first has brought.
    fn take_topology(&mut self, beat: &StreamsHeartbeat) -> Result<Arc<Topology>, Refusal> {
        match (&beat.topology, &self.group.topology) {
            (None, Some(topology)) => Ok(Arc::clone(topology)),
            (None, None) => {
                let why = "The group has no topology. The member must abandon all its tasks and rejoin.";
                Err(Refusal::new(ErrorCode::FencedMemberEpoch, why))
            }
            (Some(brought), None) => {
                let topology = Arc::new(brought.clone());
                self.put(Change::Topology(Some(Arc::clone(&topology))));
                Ok(topology)
            }
            (Some(brought), Some(topology))
                if brought.epoch < topology.epoch || is_same(brought, topology) =>
            {
                Ok(Arc::clone(topology))
            }
            (Some(_), Some(_)) => {
                Err(Refusal::new(ErrorCode::InvalidRequest, "Topology updates are not supported yet."))
            }
        }
    }

    /// Leads a member to its target. Gives it as it is then, and what changes of the time it has to give up tasks.
    fn lead(
        &mut self,
        id: &MemberId,
        owned: Option<&Assignment>,
    ) -> Result<(Arc<Member>, Option<Option<Ms>>), Refusal> {
        let member = self.group.members().get(id).cloned().unwrap_or_default();
        let target = self.group.target(id);
        let others = Others { group: &self.group, id, process_id: &member.metadata.process_id };
        let goal = Goal { epoch: self.group.epochs.target, target: &target, others, owned };
        let next = reconcile::next(&member, &goal).map_err(|error| {
            let why = "The streams group member is in a unknown state. The member must abandon all its tasks and rejoin.";
            Refusal::new(error, why)
        })?;
        if next == member.current {
            return Ok((member, None));
        }
        let timeout = Ms::from(member.metadata.rebalance_timeout_ms.max(0));
        let revokes_in = Some(timeout).filter(|_| next.state == MemberState::UnrevokedPartitions);
        self.put(Change::Current(id.clone(), Some(next)));
        Ok((self.group.members().get(id).cloned().unwrap_or_default(), Some(revokes_in)))
    }
}

/// True if two topologies are one. The topics that are read together are a set to the application, as these sets are: it may
/// name them in another order each time it starts.
fn is_same(a: &Topology, b: &Topology) -> bool {
    a == b || in_order(a) == in_order(b)
}

/// A topology with everything in order that has none.
fn in_order(topology: &Topology) -> Topology {
    let mut topology = topology.clone();
    topology.subtopologies.sort_by(|a, b| a.subtopology_id.cmp(&b.subtopology_id));
    for subtopology in &mut topology.subtopologies {
        for group in &mut subtopology.copartition_groups {
            group.source_topics.sort_unstable();
            group.repartition_source_topics.sort_unstable();
        }
        subtopology.copartition_groups.sort_by(|a, b| {
            let of_a = (&a.source_topics, &a.repartition_source_topics);
            of_a.cmp(&(&b.source_topics, &b.repartition_source_topics))
        });
    }
    topology
}

/// Who the member is now.
fn metadata(beat: &StreamsHeartbeat, before: Option<&Metadata>) -> Metadata {
    let before = before.cloned().unwrap_or_default();
    let joins = beat.epoch == JOIN_EPOCH;
    Metadata {
        instance_id: beat.instance_id.clone().or(before.instance_id),
        rack_id: beat.rack_id.clone().or(before.rack_id),
        client_id: beat.client_id.clone(),
        client_host: beat.client_host.clone(),
        rebalance_timeout_ms: match beat.rebalance_timeout_ms {
            -1 => before.rebalance_timeout_ms,
            timeout => timeout,
        },
        topology_epoch: beat.topology.as_ref().map_or(before.topology_epoch, |topology| topology.epoch),
        process_id: beat.process_id.clone().unwrap_or(before.process_id),
        endpoint: beat.endpoint.clone().or(before.endpoint.filter(|_| !joins)),
        tags: beat.tags.clone().unwrap_or(before.tags),
    }
}

/// The tags that copies are spread by and that the member has not.
fn missing_tags(beat: &StreamsHeartbeat, member: &Member, tags: &[String]) -> Option<(Status, String)> {
    let missing = tags.iter().filter(|tag| !member.metadata.tags.contains_key(tag.as_str()));
    let missing: Vec<&str> = missing.map(String::as_str).collect();
    (beat.knows_more && !missing.is_empty()).then(|| {
        let why = format!(
            "Missing required client tags for rack-aware standby assignment: [{}]. Configure them via \
             'client.tag.<tagKey>' in your Streams config.",
            missing.join(", ")
        );
        (Status::MissingClientTags, why)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema::groups::{CopartitionGroup, Subtopology};

    #[test]
    fn topics_that_are_read_together_have_no_order() {
        let group = |source_topics: &[i16], repartition_source_topics: &[i16]| CopartitionGroup {
            source_topics: source_topics.to_vec(),
            repartition_source_topics: repartition_source_topics.to_vec(),
            ..CopartitionGroup::default()
        };
        let topology = |copartition_groups| {
            let of = |id: &str| Subtopology { subtopology_id: id.to_owned(), ..Subtopology::default() };
            let joins = Subtopology { copartition_groups, ..of("0") };
            Topology { epoch: 0, subtopologies: vec![joins, of("1")] }
        };
        let one = topology(vec![group(&[0, 1], &[0, 1]), group(&[2], &[2])]);
        let mut other = topology(vec![group(&[2], &[2]), group(&[1, 0], &[1, 0])]);
        assert!(is_same(&one, &other));
        other.subtopologies.reverse();
        assert!(is_same(&one, &other));
        assert!(!is_same(&one, &topology(vec![group(&[0, 1], &[0, 2]), group(&[2], &[1])])));
    }
}

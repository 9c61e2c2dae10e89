//! Turns the topics of a former source into copies of the cluster that took over.
//!
//! Each step starts from the state in the two clusters, so an interrupted failback continues when it runs again.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::Mutex;
use tokio::time::timeout;

use super::access_check::{self, Selection, wider_access};
use super::common_prefix::common_prefix;
use super::diverged::{Diverged, Saved, offsets_of};
use super::failback_check::{CheckedPrefix, FailbackCheck, Prefix};
use super::failback_gaps::Gaps;
use super::manage::{check_settings, expect_cluster};
use super::promotion_check::Verdict;
use super::readiness::state_of;
use super::record_check::confirm_prefix;
use super::requests::reports;
use super::reverse_options::{Reversal, may_lack_old_records};
use super::verify::report::AclIssue;
use super::waiting::{CHECK_TIME_MIN, Waiter, summary};
use super::{
    Finding, FindingKind, MirrorView, Overview, SwitchRequest, Switched, TopicView, change, describe,
    describe_one, failback_effects, failback_scope, hidden_topics, saved_access, share_rewind,
};
use crate::admin::cluster::{self, EndpointType};
use crate::admin::items::{ItemResult, item_error};
use crate::admin::topics::{self, LATEST, Topic};
use crate::admin::{AdminClient, AdminError, KafkaError};
use crate::env::Env;
use crate::schema::mirror::{
    MirrorChange, MirrorCommandResult, MirrorOptions, MirrorQuery, MirroredTopic, SourceAccess, Switch,
    TopicState,
};
use crate::types::{CollectBTree, ErrorCode, Offset, TopicId};

pub struct FailbackTopic {
    pub name: String,
    /// `None` if the topic already was a copy.
    pub result: ItemResult<Option<Truncation>>,
    /// The findings of the verification that have stopped the failback.
    pub differences: Vec<Finding>,
}

pub struct Truncation {
    /// The end of the shared records by partition, or 0 for one that is outdated.
    pub offsets: Vec<Offset>,
    /// The committed and the uncommitted diverged records, and the older ones that the other cluster lacks.
    pub saved: [Saved; 3],
}

/// A local topic and its stopped copy in the other cluster.
pub(super) struct Pair<'a> {
    id: TopicId,
    local: &'a Topic,
    copy: &'a MirroredTopic,
    switch: &'a Switch,
}

pub(super) type Results = BTreeMap<String, ItemResult<Option<Truncation>>>;

/// Verifies that `local` may become a copy of `theirs`. `None` if it is one already. `ours` is its own mirroring state.
pub(super) fn pair<'a>(
    mirror: &str,
    local: &'a Topic,
    ours: Option<&MirroredTopic>,
    theirs: &'a TopicView,
) -> Result<Option<Pair<'a>>, String> {
    let copy = &theirs.topic;
    let (TopicState::Stopped, Some(switch)) = (copy.state, &copy.switch) else {
        return Err(format!(
            "It is {} in the other cluster. Promote it or fail it over there first",
            copy.state.name()
        ));
    };
    let Some(id) = copy.source_id.filter(|id| id.to_string() == local.id) else {
        return Err("The other cluster copied another topic of this name: the topic ids differ".to_owned());
    };
    if let Some(ours) = ours {
        if ours.state == TopicState::Stopped {
            if ours.switch.as_ref().is_some_and(|it| it.first_local_epoch >= switch.first_local_epoch) {
                return Err(
                    "This cluster took it over last. Run the failback against the other cluster".to_owned()
                );
            }
        } else if ours.mirror != mirror || ours.source_id != Some(copy.id) {
            return Err(format!("It is {} in mirror {}", ours.state.name(), ours.mirror));
        } else if ours.state != TopicState::Fenced {
            return Ok(None);
        }
    }
    let (here, there) = (local.partitions.len(), theirs.partitions.len());
    if here > there {
        return Err(format!(
            "It has {here} partitions here and {there} in the other cluster. Add the others there first"
        ));
    }
    Ok(Some(Pair { id, local, copy, switch }))
}

/// The mirrors and topics of `other` whose source is the cluster of `client`.
pub async fn failback_candidates(client: &AdminClient, other: &AdminClient) -> Result<Overview, AdminError> {
    let id = cluster::describe(client, EndpointType::Broker).await?.id;
    let mut theirs = describe(other, &MirrorQuery::default()).await.map_err(|error| match error {
        AdminError::Kafka(error) if error.code.is_denial() => KafkaError::new(
            error.code,
            "The user of --source-config lacks Describe on the cluster of --source",
        )
        .into(),
        error => error,
    })?;
    for mirror in &mut theirs.mirrors {
        theirs.detached_topics.append(&mut mirror.topics);
    }
    theirs.detached_topics.retain(|it| it.topic.source_cluster_id == id);
    theirs.mirrors.retain(|it| it.mirror.source_cluster_id == id);
    if theirs.topics().next().is_none() {
        return Err(AdminError::Other(format!(
            "The cluster of --source has no copy of a topic of this cluster ({id}). Run the command against the former source"
        )));
    }
    Ok(theirs)
}

/// `client` is connected to the former source. `other` and `source` both lead to the cluster that took over.
pub async fn failback(
    env: &Env,
    client: &AdminClient,
    other: &AdminClient,
    source: &SourceAccess,
    request: &SwitchRequest,
) -> Result<Switched<FailbackTopic>, AdminError> {
    let ours = describe(client, &MirrorQuery::default()).await?;
    let mut theirs = failback_candidates(client, other).await?;
    let existing =
        ours.mirrors.iter().find(|it| it.mirror.name == request.mirror).map(|it| &it.mirror.options);
    let locals = topics::describe(client, None).await?;
    let (mut hidden, mut left_running) = (None, Vec::new());
    if request.topics.is_none() {
        failback_scope::omit_reversed_mirrors(&mut theirs, &ours, &request.mirror, &locals);
        left_running =
            failback_scope::omit_running_mirrors(&mut theirs, existing).map_err(AdminError::Other)?;
        Box::pin(hidden_topics::reject_local(client, &theirs, &locals)).await?;
        hidden = Box::pin(hidden_topics::warn_of_remote(other, &theirs, &locals)).await?;
    }
    let check = FailbackCheck::new(client, other, [ours.scanning_brokers(), theirs.scanning_brokers()]);
    let run = Failback { env, client, other, request, theirs: &theirs, check, checked: Mutex::default() };
    let (mut results, pairs) = run.in_time(Box::pin(run.verify(&locals, &ours, &theirs))).await?;
    let reversal = Reversal {
        name: &request.mirror,
        existing,
        theirs: &theirs,
        copies: theirs.topics().filter(|it| matches!(results.get(&it.name), Some(Ok(_)))).collect(),
        pending: theirs.topics().filter(|it| matches!(results.get(&it.name), Some(Ok(Some(_))))).collect(),
        is_whole: request.topics.is_none() && results.values().all(Result::is_ok),
    };
    let (mut options, mut warnings, mut access) = (None, left_running, Verdict::default());
    warnings.extend(hidden);
    if !reversal.copies.is_empty() && (reversal.is_whole || !pairs.is_empty()) {
        let (mut wanted, mut found) = reversal.options().map_err(AdminError::Other)?;
        warnings.append(&mut found);
        // Earlier runs with --topics may have left only the selection of new topics to do.
        if !pairs.is_empty() || reversal.existing != Some(&wanted) {
            access = Box::pin(run.check_access(&reversal, &locals, &mut wanted)).await;
            if !(ours.supports_opposite_mirrors && theirs.supports_opposite_mirrors) {
                warnings.extend(reversal.prevent_acl_loop(&mut wanted));
            }
            options = Some(wanted);
        }
    }
    let mut verdict = run.verdict(&access);
    let shares = Box::pin(share_rewind::run(client, request, &results, true)).await;
    verdict.obstacles.extend(shares.obstacles);
    if !verdict.obstacles.is_empty() {
        if pairs.is_empty() {
            return Err(obstacle(&verdict.obstacles).into());
        }
        return Ok(stopped(results, verdict));
    }
    if let Some(options) = options {
        warnings.extend(Box::pin(run.prepare_mirror(&ours, source, options)).await?);
    }
    let mut share_warnings = shares.warnings;
    if !request.dry_run && results.values().any(Result::is_ok) {
        share_warnings = Box::pin(run.reverse(pairs, &mut results)).await?;
    }
    warnings.extend(failback_effects::replaced_schemas(&results));
    let gap_warnings = run.gaps(&results).warnings();
    let topics =
        results.into_iter().map(|(name, result)| FailbackTopic { name, result, differences: Vec::new() });
    Ok(Switched {
        topics: topics.collect(),
        warnings: [run.verdict(&access).warnings, warnings, share_warnings, gap_warnings].concat(),
    })
}

/// Gives each topic that would have changed its own obstacles, or else those of the others.
fn stopped(results: Results, verdict: Verdict) -> Switched<FailbackTopic> {
    let mut own = BTreeMap::<&str, Vec<Finding>>::new();
    for it in &verdict.obstacles {
        own.entry(it.topic.as_deref().unwrap_or_default()).or_default().push(it.clone());
    }
    let shared = obstacle(&verdict.obstacles);
    let topics = results.into_iter().map(|(name, result)| {
        let differences = own.remove(name.as_str()).unwrap_or_default();
        let error = if differences.is_empty() { shared.clone() } else { obstacle(&differences) };
        FailbackTopic { name, result: result.and_then(|it| it.map_or(Ok(None), |_| Err(error))), differences }
    });
    Switched { topics: topics.collect(), warnings: verdict.warnings }
}

fn obstacle(findings: &[Finding]) -> KafkaError {
    let mut why = summary(&Vec::from_iter(findings.iter().map(|it| it.message.clone())));
    why.push_str(access_check::advice(findings));
    if findings.iter().any(|it| it.acl_issue.is_none()) {
        why.push_str(
            ". With --accept-differences the failback continues, and saves the records that it removes",
        );
    }
    KafkaError::new(ErrorCode::OperationNotAttempted, why)
}

/// Makes the selected `Fenced` topics ordinary topics again.
pub async fn cancel_failback(
    client: &AdminClient,
    request: &SwitchRequest,
) -> Result<MirrorCommandResult, AdminError> {
    let is_fenced = |it: &&TopicView| it.topic.state == TopicState::Fenced;
    let view = describe_one(client, &request.mirror, request.topics.as_deref()).await?;
    let fenced: Vec<_> = view.topics.iter().filter(is_fenced).map(|it| it.topic.id).collect();
    let may_keep_copies = request.topics.is_some()
        || view.topics.iter().any(|it| !is_fenced(&it) && it.topic.state != TopicState::Stopped);
    // A mirror that keeps running would let the other cluster control the ACLs of the names that it selects.
    // Excluding the names instead would remove their copied ACLs, including the denials.
    if view.mirror.options.copy_acls && may_keep_copies && !fenced.is_empty() {
        let options = MirrorOptions { copy_acls: false, ..view.mirror.options.clone() };
        let update = MirrorChange::Update { source: None, options: Some(options) };
        change(client, &request.mirror, update, request.dry_run).await?;
        (request.on_progress)("The cancellation turns --acls off. Change ACLs in both clusters");
    }
    let mut result = change(client, &request.mirror, MirrorChange::Unfence(fenced), request.dry_run).await?;
    for it in view.topics.iter().filter(|it| !is_fenced(it) && it.topic.state != TopicState::Stopped) {
        result
            .rejected
            .insert(it.name.clone(), "It is a copy already. Promote it to make it writable".to_owned());
    }
    let query = MirrorQuery { mirror: Some(request.mirror.clone()), topics: Some(result.changed.clone()) };
    let mut waiter = Waiter::new(client, request, request.timeout);
    // The merged view drops a topic as soon as one broker has, while its leaders may still reject writes.
    while !request.dry_run && !result.changed.is_empty() {
        let why = "The cancellation is stored, but a broker has yet to apply it".to_owned();
        match Box::pin(reports(client, &query)).await {
            Ok((reports, _)) if reports.values().all(|it| it.topics.is_empty()) => break,
            Ok(_) => {
                if !waiter.pause(std::slice::from_ref(&why)).await {
                    return Err(KafkaError::new(ErrorCode::RequestTimedOut, why).into());
                }
            }
            Err(error) => waiter.retry(error).await?,
        }
    }
    Ok(result)
}

fn invalid(why: impl Into<String>) -> KafkaError {
    KafkaError::new(ErrorCode::InvalidRequest, why)
}

fn topic_error(error: AdminError) -> KafkaError {
    match error {
        AdminError::Other(why) | AdminError::Login { message: why, .. } => invalid(why),
        other => item_error(other),
    }
}

fn pending_state(view: &MirrorView, name: &str) -> String {
    view.topic(name).map_or_else(|| format!("{name} is not in the mirror"), state_of)
}

fn is_truncating(view: &MirrorView, name: &str) -> bool {
    view.topic(name).is_none_or(|it| {
        !it.is_settled || matches!(it.topic.state, TopicState::Fenced | TopicState::Truncating)
    })
}

struct Failback<'a> {
    env: &'a Env,
    client: &'a AdminClient,
    other: &'a AdminClient,
    request: &'a SwitchRequest,
    theirs: &'a Overview,
    check: FailbackCheck,
    /// By topic: the end of the shared records of each partition and whether records follow, and what their check found.
    checked: Mutex<BTreeMap<String, (Vec<(Offset, bool)>, CheckedPrefix)>>,
}

impl Failback<'_> {
    /// Adds the findings about records to `access`.
    fn verdict(&self, access: &Verdict) -> Verdict {
        let findings: Vec<_> = self.checked.lock().values().flat_map(|it| it.1.findings.clone()).collect();
        let mut verdict = Verdict::new(findings, self.request.accepts_differences);
        verdict.obstacles.extend_from_slice(&access.obstacles);
        verdict.warnings.extend_from_slice(&access.warnings);
        verdict
    }

    /// A grant that the other cluster has revoked would stay here. That stops the failback if the other cluster's ACLs are copies of
    /// these. The new mirror then copies ACLs too.
    async fn check_access(
        &self,
        reversal: &Reversal<'_>,
        locals: &[Topic],
        options: &mut MirrorOptions,
    ) -> Verdict {
        let inherits_acls = reversal.inherits_acls();
        let selection = Selection {
            reversed: reversal.pending.iter().map(|it| it.name.as_str()).collect(),
            local_topics: locals,
            topics: &options.topics,
            groups: &options.groups,
        };
        let findings = wider_access(self.client, self.other, selection).await.unwrap_or_else(|error| {
            Some(vec![
                Finding::new(FindingKind::Unreadable, None, format!("Cannot compare the ACLs: {error}"))
                    .about_acls(AclIssue::Unchecked),
            ])
        });
        options.copy_acls |= inherits_acls && findings.is_some();
        let mut findings = findings.unwrap_or_default();
        let accepted = access_check::take_accepted(self.request, &mut findings);
        let mut verdict = Verdict::new(findings, self.request.accepts_differences || !inherits_acls);
        verdict.warnings.extend(accepted);
        verdict
    }

    /// Reads the shared records back from the other cluster, unless that has been done for the same truncation.
    async fn check_prefix(
        &self,
        pair: &Pair<'_>,
        shared: &[Offset],
        ends: &[Offset],
    ) -> Result<CheckedPrefix, AdminError> {
        let topic = pair.local.name.as_str();
        let truncation: Vec<_> =
            shared.iter().zip(ends).map(|(shared, end)| (*shared, shared < end)).collect();
        if let Some((_, checked)) = self.checked.lock().get(topic).filter(|it| it.0 == truncation) {
            return Ok(checked.clone());
        }
        let prefix = Prefix {
            topic,
            switch: pair.switch,
            age_ms: self.client.now().saturating_sub(pair.copy.changed_at),
            may_lack_old_records: may_lack_old_records(self.theirs, pair.copy),
            shared,
            ends,
        };
        let checked = self.in_time(Box::pin(self.check.run(&prefix))).await??;
        self.checked.lock().insert(topic.to_owned(), (truncation, checked.clone()));
        Ok(checked)
    }

    /// Ends a check at the timeout. The margin lets a topic that was retried until then report its own error.
    async fn in_time<T>(&self, check: impl Future<Output = T>) -> Result<T, AdminError> {
        timeout(self.request.timeout.saturating_add(CHECK_TIME_MIN), check).await.map_err(|_| {
            let why = "The records were not compared within --timeout, so the failback has stopped before truncating them. \
                       Run the command again with a longer --timeout, or with fewer --topics";
            AdminError::Other(why.to_owned())
        })
    }

    /// The gaps of the topics that this run turns into copies.
    fn gaps(&self, results: &Results) -> Gaps {
        let mut gaps = Gaps::default();
        for (name, (_, checked)) in self.checked.lock().iter() {
            if matches!(results.get(name), Some(Ok(Some(_)))) {
                gaps.add(name, &checked.gaps);
            }
        }
        gaps
    }

    fn waiter(&self) -> Waiter<'_> {
        Waiter::new(self.client, self.request, self.request.timeout)
    }

    async fn send(&self, command: MirrorChange) -> Result<MirrorCommandResult, AdminError> {
        change(self.client, &self.request.mirror, command, self.request.dry_run).await
    }

    /// Checks each selected topic before any write is stopped. Returns what would happen, and the topics to truncate.
    async fn verify<'a>(
        &self,
        locals: &'a [Topic],
        ours: &Overview,
        theirs: &'a Overview,
    ) -> (Results, Vec<Pair<'a>>) {
        let locals: BTreeMap<_, _> = locals.iter().map(|it| (&it.name, it)).collect_btree();
        let ours: BTreeMap<_, _> = ours.topics().map(|it| (&it.name, &it.topic)).collect_btree();
        let (mut results, mut pairs, mut waiter) = (Results::new(), Vec::new(), self.waiter());
        for name in self.request.topics.iter().flatten() {
            results.insert(
                name.clone(),
                Err(invalid("It does not exist here, or the other cluster has not copied it")),
            );
        }
        for copy in theirs.topics() {
            let is_selected = self.request.topics.is_none() || results.contains_key(&copy.name);
            let Some(local) = locals.get(&copy.name).filter(|_| is_selected) else { continue };
            let result = match pair(&self.request.mirror, local, ours.get(&copy.name).copied(), copy) {
                Ok(Some(pair)) => {
                    let preview = self.compare_retrying(&pair, None, &mut waiter).await;
                    pairs.extend(preview.is_ok().then_some(pair));
                    preview.map(Some).map_err(topic_error)
                }
                Ok(None) => Ok(None),
                Err(why) => Err(invalid(why)),
            };
            results.insert(copy.name.clone(), result);
        }
        (results, pairs)
    }

    /// Finds the diverged records. With the final `fenced_ends` of the log, it also saves them.
    async fn compare(
        &self,
        pair: &Pair<'_>,
        fenced_ends: Option<&[Offset]>,
    ) -> Result<Truncation, AdminError> {
        let (client, name) = (self.client, pair.local.name.as_str());
        let ends = match fenced_ends {
            Some(ends) => ends.to_vec(),
            None => offsets_of(client, name, pair.local.partitions.len(), LATEST).await?,
        };
        let offsets =
            common_prefix(client, self.other, name, &ends, &pair.copy.offsets, pair.switch.first_local_epoch)
                .await?;
        let mut offsets = Box::pin(confirm_prefix(client, self.other, name, &offsets)).await?;
        let CheckedPrefix { findings, outdated, unmatched, .. } =
            Box::pin(self.check_prefix(pair, &offsets, &ends)).await?;
        let diverged =
            Box::pin(Diverged::find(client, pair.local, pair.switch, &offsets, &ends, &unmatched)).await?;
        Box::pin(saved_access::check(client, name, &diverged.saved)).await?;
        outdated.into_iter().for_each(|at| offsets[at] = 0);
        if fenced_ends.is_some() {
            let Verdict { obstacles, .. } = Verdict::new(findings, self.request.accepts_differences);
            if !obstacles.is_empty() {
                return Err(obstacle(&obstacles).into());
            }
            for it in diverged.saved.iter().filter(|it| it.records > 0) {
                (self.request.on_progress)(&format!("Saving records of {name} in {}", it.topic));
            }
            Box::pin(diverged.save(self.env)).await?;
        }
        Ok(Truncation { offsets, saved: diverged.saved })
    }

    /// Creates or updates the mirror, once a broker has shown that it can copy from the other cluster. Returns the warnings.
    async fn prepare_mirror(
        &self,
        ours: &Overview,
        source: &SourceAccess,
        options: MirrorOptions,
    ) -> Result<Vec<String>, AdminError> {
        let (name, source) = (&self.request.mirror, source.clone());
        let checked = check_settings(self.client, name, Some(&source), &options).await?;
        expect_cluster(&checked, &cluster::describe(self.other, EndpointType::Broker).await?.id)?;
        let command = match ours.mirrors.iter().find(|it| it.mirror.name == *name) {
            None => MirrorChange::Create { source, source_cluster_id: checked.cluster_id, options },
            Some(existing) => {
                expect_cluster(&checked, &existing.mirror.source_cluster_id)?;
                MirrorChange::Update { source: Some(source), options: Some(options) }
            }
        };
        self.send(command).await?;
        // A topic that the other cluster has copied from this one is the original, and must not be deleted.
        let copied: BTreeSet<_> = self.theirs.topics().map(|it| &it.name).collect_btree();
        let conflicts = checked.conflicts.iter().filter(|it| !copied.contains(it)).map(|topic| {
            format!(
                "Topic {topic} of the other cluster is not mirrored, because this cluster has a topic of that name. Save its \
                 records and delete it here, or leave it out with `ottla mirror alter {name} --exclude-topics`"
            )
        });
        Ok(conflicts.chain(checked.warnings).collect())
    }

    /// Fences, saves and truncates `pairs`, and waits until each topic without an error is a copy. Returns the warnings about share groups.
    async fn reverse(
        &self,
        mut pairs: Vec<Pair<'_>>,
        results: &mut Results,
    ) -> Result<Vec<String>, AdminError> {
        let fence =
            self.send(MirrorChange::Fence(pairs.iter().map(|it| (it.id, it.copy.id)).collect())).await?;
        pairs.retain(|it| !fence.rejected.contains_key(&it.local.name));
        results.extend(fence.rejected.into_iter().map(|(name, why)| (name, Err(invalid(why)))));
        let fenced = |view: &MirrorView, pair: &Pair<'_>| {
            let it = view.topic(&pair.local.name)?;
            let is_fenced = (it.topic.id, it.topic.source_id, it.topic.state)
                == (pair.id, Some(pair.copy.id), TopicState::Fenced);
            it.done_offsets().filter(|_| is_fenced).map(|ends| (it.topic.version(), ends))
        };
        let unfenced = |view: &MirrorView| {
            pairs
                .iter()
                .filter(|it| fenced(view, it).is_none())
                .map(|it| pending_state(view, &it.local.name))
                .collect()
        };
        let view = self.waiter().until(&unfenced).await?;
        let (mut truncations, mut waiter) = (Vec::new(), self.waiter());
        for pair in &pairs {
            let name = &pair.local.name;
            let result = match fenced(&view, pair) {
                Some((version, ends)) => self
                    .compare_retrying(pair, Some(&ends), &mut waiter)
                    .await
                    .inspect(|it| truncations.push((version, it.offsets.clone()))),
                None => Err(KafkaError::new(ErrorCode::RequestTimedOut, pending_state(&view, name)).into()),
            };
            let result = result.map_err(topic_error).map_err(|error| {
                let why = error.message.unwrap_or_else(|| "The records were not saved".to_owned());
                KafkaError::new(
                    error.code,
                    format!(
                        "{why}. The topic rejects writes until the command is run again, or with --cancel"
                    ),
                )
            });
            results.insert(name.clone(), result.map(Some));
        }
        let shares = Box::pin(share_rewind::run(self.client, self.request, results, false)).await;
        if !shares.obstacles.is_empty() {
            let why = obstacle(&shares.obstacles).message.unwrap_or_default();
            return Err(AdminError::Other(format!(
                "{why}. The topics reject writes until the command is run again, or with --cancel"
            )));
        }
        let rejected = self.send(MirrorChange::Truncate(truncations)).await?.rejected;
        results.extend(rejected.into_iter().map(|(name, why)| (name, Err(invalid(why)))));
        let gaps = self.gaps(results);
        if !gaps.is_empty() {
            let truncating = |view: &MirrorView| {
                let names =
                    results.iter().filter(|(name, result)| result.is_ok() && is_truncating(view, name));
                names.map(|(name, _)| pending_state(view, name)).collect()
            };
            let view = self.waiter().until(&truncating).await?;
            Box::pin(gaps.accept(self.client, self.request, &view)).await?;
        }
        self.await_copying(results, &gaps).await?;
        Ok(shares.warnings)
    }

    async fn compare_retrying(
        &self,
        pair: &Pair<'_>,
        fenced_ends: Option<&[Offset]>,
        waiter: &mut Waiter<'_>,
    ) -> Result<Truncation, AdminError> {
        loop {
            match self.compare(pair, fenced_ends).await {
                Err(error) if !self.request.dry_run => waiter.retry(error).await?,
                result => return result,
            }
        }
    }

    async fn await_copying(&self, results: &mut Results, gaps: &Gaps) -> Result<(), AdminError> {
        let is_pending =
            |view: &MirrorView, name: &str| is_truncating(view, name) || gaps.is_pending(view, name);
        let pending = |view: &MirrorView| {
            let waiting = results.iter().filter(|(name, result)| result.is_ok() && is_pending(view, name));
            waiting.map(|(name, _)| pending_state(view, name)).collect()
        };
        let view = self.waiter().until(&pending).await?;
        for (name, result) in results.iter_mut().filter(|it| it.1.is_ok()) {
            if is_pending(&view, name) {
                let why = format!("{}, and the failback continues", pending_state(&view, name));
                *result = Err(KafkaError::new(ErrorCode::RequestTimedOut, why));
            } else if view.topic(name).is_some_and(|it| it.topic.state == TopicState::Failed) {
                *result = Err(invalid(pending_state(&view, name)));
            }
        }
        Ok(())
    }
}

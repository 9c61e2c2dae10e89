//! Copies the source's ACLs, as far as [`super::acl_plan`] allows.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::acl_plan::{self, ACLS_MAX, Local, Scope, is_allow};
use super::source_reads::{Listing, ask};
use super::{MirrorCoordinator, Reasons, expect_none};
use crate::admin::{AdminClient, Target, requests};
use crate::config::internal_topics::INTERNAL_TOPICS;
use crate::metadata::MetadataImage;
use crate::mirror::source::printable;
use crate::schema::mirror::{BrokerChange, GroupLocation, Mirror, NameFilter, SourceAcl, omit_copies_of};
use crate::types::{CollectBTree, ErrorCode};

const ACLS_PER_COMMAND: usize = 1000;
/// For the resource name, the principal and the host together.
const ACL_BYTES_MAX: usize = 2000;
/// Bounds the rate of scans while the metadata keeps changing.
const NARROWING_PAUSE: Duration = Duration::from_millis(500);

#[derive(Clone, Copy)]
enum Change {
    Add,
    Remove,
}

impl MirrorCoordinator {
    /// `obsolete` has the copied ACLs that the last round did not find. One stale response must not revoke a right.
    ///
    /// Returns false if a grant that awaits its removal would open one of the topics that have no copy yet.
    pub(super) async fn sync_acls(
        &self,
        client: &AdminClient,
        listing: &Listing,
        obsolete: &mut BTreeSet<SourceAcl>,
    ) -> Result<bool, String> {
        let earlier = std::mem::take(obsolete);
        let mirror = self.context.image().mirror(&self.mirror);
        let Some(mirror) = mirror.filter(|it| it.options.copy_acls && it.new_topics.is_some()) else {
            return Ok(true);
        };
        let began = Instant::now();
        let source = read(client, &self.context.cluster.id).await?;
        let image = self.context.image();
        let (mut topics, groups, local) = self.scopes(&image, &mirror)?;
        let is_upcoming =
            |name: &&String| topics.filter.selects_topic(name) && image.topics().get(name).is_none();
        let upcoming: BTreeSet<String> = listing.topics.keys().filter(is_upcoming).cloned().collect_btree();
        topics.mirrored.extend(upcoming.iter().cloned());
        let wanted = acl_plan::wanted(&source, &local, &topics, &groups)?;
        *obsolete = &local.owned - &wanted;
        let is_settled = obsolete.is_empty() && wanted.is_subset(&local.acls);
        self.findings.lock().acls_settled_at = is_settled.then_some(began);
        let (new_allows, new_denies): (Vec<_>, Vec<_>) =
            wanted.difference(&local.acls).cloned().partition(is_allow);
        let (old_allows, old_denies): (Vec<_>, Vec<_>) =
            obsolete.intersection(&earlier).cloned().partition(is_allow);
        // Access widens only after every restriction is in place.
        let denied = self.change_acls(&new_denies, Change::Add).await;
        denied.and(self.change_acls(&old_allows, Change::Remove).await)?;
        let allowed = self.change_acls(&new_allows, Change::Add).await;
        allowed.and(self.change_acls(&old_denies, Change::Remove).await)?;
        Ok(!obsolete.difference(&earlier).any(|it| acl_plan::opens_any(it, &upcoming)))
    }

    /// A new topic or a new filter can put a name outside the mirror under a copied grant, also while the source is down.
    pub(super) async fn narrow_acls_on_changes(self: Arc<Self>) {
        let mut images = self.context.images();
        let mut scanned = None;
        loop {
            let image = Arc::clone(&images.borrow_and_update());
            let mirror =
                image.mirror(&self.mirror).filter(|it| it.options.copy_acls && it.new_topics.is_some());
            let inputs = mirror.map(|it| {
                let topics: Vec<_> = image.topics().iter().map(|it| it.id).collect();
                (it, topics, image.mirrored_acl_ids(&self.mirror))
            });
            let outcome = match &inputs {
                Some((mirror, ..)) if inputs != scanned => self.narrow_acls(&image, mirror).await,
                _ => Ok(()),
            };
            let has_failed = outcome.is_err();
            scanned = inputs.filter(|_| !has_failed);
            self.record("narrow ACLs", outcome);
            sleep(NARROWING_PAUSE).await;
            if !has_failed && images.changed().await.is_err() {
                return;
            }
        }
    }

    async fn narrow_acls(&self, image: &MetadataImage, mirror: &Mirror) -> Result<(), String> {
        let (topics, groups, local) = self.scopes(image, mirror)?;
        let (wide, replacements) = acl_plan::too_wide(&local, &topics, &groups)?;
        self.change_acls(&replacements, Change::Add).await?;
        self.change_acls(&wide, Change::Remove).await
    }

    fn scopes(&self, image: &MetadataImage, mirror: &Mirror) -> Result<(Scope, Scope, Local), String> {
        let (mut topics, mut groups) =
            (Scope::new(mirror.options.topics.compile()?), Scope::new(mirror.options.groups.compile()?));
        let mut local = Local {
            acls: image.acls().iter().map(|(_, acl)| SourceAcl::from(&**acl)).collect_btree(),
            owned: BTreeSet::from_iter(image.mirrored_acls(&self.mirror)),
            ..Local::default()
        };
        // An ACL on `*` covers the internal topics, which also hold the state of the groups outside the mirror.
        if mirror.options.groups != NameFilter::default() {
            topics.foreign.extend(INTERNAL_TOPICS.map(str::to_owned));
        }
        let mut switching_mirrors = BTreeSet::new();
        for topic in image.topics().iter().filter(|it| !INTERNAL_TOPICS.contains(&&*it.name)) {
            let (name, entry) = (topic.name.to_string(), image.mirrored_topic(topic.id));
            if let Some(entry) = entry.as_ref().filter(|it| !it.state.is_copy()) {
                local.switched_topics.insert(name.clone());
                switching_mirrors.insert(entry.mirror.clone());
            }
            match entry {
                Some(entry) if self.owns(&entry) => {
                    topics.switched.extend((!entry.state.is_copy()).then(|| name.clone()));
                    topics.mirrored.insert(name);
                }
                None if topics.filter.selects_topic(&name) => {}
                _ => _ = topics.foreign.insert(name),
            }
        }
        // The group sync starts without knowledge of what a group reads. So a group that has moved counts as switched, unless it is
        // known to read only copies.
        let reads_only_copies =
            &self.groups.local_readers_of(&topics.mirrored) - &self.groups.local_readers_of(&topics.switched);
        for name in &switching_mirrors {
            let moved = image.mirrored_groups(name).into_iter().filter(|it| it.1 == GroupLocation::Local);
            let moved = moved.map(|it| it.0);
            groups
                .switched
                .extend(moved.filter(|it| *name != self.mirror || !reads_only_copies.contains(it)));
        }
        for (_, name) in image.mirrored_share_groups().into_iter().filter(|it| it.0 == self.mirror) {
            let scope = if groups.filter.matches(&name) { &mut groups.mirrored } else { &mut groups.foreign };
            scope.insert(name);
        }
        for (name, location) in image.mirrored_groups(&self.mirror) {
            if !groups.filter.matches(&name) {
                groups.foreign.insert(name);
                continue;
            }
            if location == GroupLocation::Source && !groups.switched.contains(&name) {
                local.held_groups.insert(name.clone());
            }
            groups.mirrored.insert(name);
        }
        Ok((topics, groups, local))
    }

    async fn change_acls(&self, acls: &[SourceAcl], change: Change) -> Result<(), String> {
        let mut rejected = Reasons::new();
        for acls in acls.chunks(ACLS_PER_COMMAND) {
            let (verb, add, remove) = match change {
                Change::Add => ("added", acls.to_vec(), Vec::new()),
                Change::Remove => ("removed", Vec::new(), acls.to_vec()),
            };
            let mut result = self.context.alter(&self.mirror, BrokerChange::Acls { add, remove }).await?;
            for acl in result.changed {
                tracing::info!("Mirror {} {verb} an {}", self.mirror, printable(&acl));
            }
            rejected.append(&mut result.rejected);
        }
        expect_none(rejected)
    }
}

/// Fails instead of leaving an ACL out, because that one may deny what another allows. The source omits only its copies of the ACLs of
/// the cluster `own_id`, which would bring an ACL back after its removal here.
pub(in crate::mirror) async fn read(client: &AdminClient, own_id: &str) -> Result<Vec<SourceAcl>, String> {
    let request = crate::admin::acls::request_for_all().with_unknown_tagged_fields(omit_copies_of(own_id));
    let response =
        ask(Box::pin(client.call(Target::Any, 2..=3, &request))).await.map_err(|error| error.to_string())?;
    if response.error_code != 0 {
        let code = ErrorCode::from_answer(response.error_code).name();
        return Err(format!(
            "the source returns {code} for DescribeAcls, which needs an authorizer and Describe on the cluster"
        ));
    }
    let mut acls = Vec::new();
    for acl in requests::source_acls(&response) {
        if acls.len() == ACLS_MAX
            || acl.resource_name.len() + acl.principal.len() + acl.host.len() > ACL_BYTES_MAX
        {
            return Err(format!(
                "the source has more than {ACLS_MAX} ACLs, or one of more than {ACL_BYTES_MAX} bytes"
            ));
        }
        acls.push(acl);
    }
    Ok(acls)
}

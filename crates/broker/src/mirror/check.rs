//! Checks that a mirror could work with a source: the connections, the versions and the rights. It changes nothing there.

use std::ops::RangeInclusive;

use futures_util::future::join_all;
use kafka_protocol::protocol::Request as _;

use super::MirrorContext;
use super::source::{self, SourceError, printable};
use super::sync::acls;
use super::sync::settings::{MIN_ISR_KEY, with_settings};
use super::sync::source_reads::{Listing, ask, list_named, listing, named_topics};
use crate::admin::requests::{self, OPERATIONS_NOT_REPORTED, lacks};
use crate::admin::{AdminClient, Target, mirrors};
use crate::config::{Props, schema_validation};
use crate::metadata::MetadataImage;
use crate::schema::api::{
    DescribeConfigsRequest, DescribeGroupsRequest, FetchRequest, ListGroupsRequest, ListOffsetsRequest,
    OffsetFetchRequest, OffsetForLeaderEpochRequest,
};
use crate::schema::mirror::{
    MirrorQuery, NameMatcher, SourceCheck, SourceCheckResult, is_internal_topic, omit_copies_of,
};
use crate::security::acl::Operation;
use crate::types::{ErrorCode, NodeId};

const REQUIRED_APIS: [(&str, i16, RangeInclusive<i16>); 5] = [
    ("Fetch", FetchRequest::KEY, 12..=i16::MAX),
    ("ListOffsets", ListOffsetsRequest::KEY, 5..=7),
    ("OffsetForLeaderEpoch", OffsetForLeaderEpochRequest::KEY, 2..=4),
    ("OffsetFetch", OffsetFetchRequest::KEY, 7..=i16::MAX),
    ("DescribeConfigs", DescribeConfigsRequest::KEY, 1..=4),
];
/// The most groups of one source broker whose rights are checked.
const GROUPS_MAX: usize = 1000;
const NAMED_MAX: usize = 5;
const TIERED_KEY: &str = "remote.storage.enable";

pub(super) async fn run(context: &MirrorContext, check: &SourceCheck) -> Result<SourceCheckResult, String> {
    let (topics, groups) = (check.options.topics.compile()?, check.options.groups.compile()?);
    let client = connect(context, check).await?;
    let request = requests::metadata(None::<&[&str]>)
        .with_unknown_tagged_fields(omit_copies_of(&context.cluster.id))
        .with_include_topic_authorized_operations(true)
        .with_include_cluster_authorized_operations(true);
    let response =
        ask(Box::pin(client.call(Target::Any, 9..=10, &request))).await.map_err(|it| it.to_string())?;
    let cluster_id = printable(response.cluster_id.as_deref().unwrap_or_default());
    if *cluster_id == *context.cluster.id {
        return Err(format!(
            "The source has this cluster's own id, {cluster_id}. A mirror needs two clusters with different ids"
        ));
    }
    let lists_all_groups = !lacks(response.cluster_authorized_operations, Operation::Describe);
    let mut listing = listing(response).map_err(|it| it.to_string())?;
    listing.topics.retain(|name, _| topics.selects_topic(name));
    let mut checker = Checker {
        client: &client,
        check,
        result: SourceCheckResult { cluster_id, ..SourceCheckResult::default() },
    };
    checker.topics(&context.image(), &listing);
    checker.named_topics(&topics, &listing).await.map_err(|it| it.to_string())?;
    checker.uncopied_settings(context, &listing).await;
    checker.brokers_and_groups(&listing.brokers, &groups, lists_all_groups).await;
    if check.options.copy_acls {
        checker.acls(context, &topics).await;
        checker.opposite_mirrors(context).await;
    } else {
        checker.uncopied_acls(context, &listing, lists_all_groups).await;
    }
    Ok(checker.result)
}

async fn connect(context: &MirrorContext, check: &SourceCheck) -> Result<AdminClient, String> {
    let image = context.image();
    let access = check.source.clone().or_else(|| image.mirror_source(&check.mirror));
    let access = access.ok_or_else(|| format!("Mirror {} does not exist", printable(&check.mirror)))?;
    let pinned =
        image.mirror(&check.mirror).filter(|_| check.source.is_none()).map(|it| it.source_cluster_id.clone());
    let client = source::connect(context, &access, pinned.as_deref()).await;
    client.map_err(|why| format!("Broker {} cannot use the source: {why}", context.node_id))
}

struct Checker<'a> {
    client: &'a AdminClient,
    check: &'a SourceCheck,
    result: SourceCheckResult,
}

impl Checker<'_> {
    fn topics(&mut self, image: &MetadataImage, listing: &Listing) {
        let (result, mut rights, mut unchecked) = (&mut self.result, Vec::new(), Vec::new());
        for (name, listed) in &listing.topics {
            result.topics.insert(name.clone(), listed.as_ref().map_or(0, |it| it.leaders.len() as i32));
            let entry = image.mirrored_topic(image.topics().id_of(name));
            match entry
                .filter(|it| it.mirror == self.check.mirror && it.source_cluster_id == result.cluster_id)
            {
                Some(entry) if !entry.state.is_copy() => continue,
                None if image.topics().get(name).is_some() => result.conflicts.push(name.clone()),
                _ => {}
            }
            match listed.as_ref().map(|it| it.authorized_operations) {
                Ok(OPERATIONS_NOT_REPORTED) | Err(_) => unchecked.push(name.as_str()),
                Ok(operations) => rights.push((name.clone(), operations)),
            }
        }
        let write = self.check.for_forwarding.then_some((Operation::Write, "Write"));
        for (operation, right) in [(Operation::Read, "Read"), (Operation::DescribeConfigs, "DescribeConfigs")]
            .into_iter()
            .chain(write)
        {
            result.errors.extend(finding(
                &format!("The mirror's user lacks {right} on these source topics"),
                lacking(&rights, operation),
            ));
        }
        result.warnings.extend(finding("The source does not report the rights on these topics", unchecked));
        if listing.topics.is_empty() {
            result.warnings.push(
                "The mirror selects no topic yet. The source hides the topics that its user may not describe"
                    .to_owned(),
            );
        }
    }

    /// The source hides the topics that the user may not describe, unless the request names them.
    async fn named_topics(&mut self, selected: &NameMatcher, listing: &Listing) -> Result<(), SourceError> {
        let mut names = named_topics(&self.check.options.topics);
        let internal = names.iter().map(String::as_str).filter(|it| is_internal_topic(it)).collect();
        self.result.warnings.extend(finding("These topics are internal, and are never copied", internal));
        names.retain(|it| selected.selects_topic(it) && !listing.topics.contains_key(it));
        let names: Vec<&str> = names.iter().map(String::as_str).collect();
        let named = list_named(self.client, Target::Any, &names).await?;
        let with = |code| {
            named
                .topics
                .iter()
                .filter(|it| it.1.as_ref().err() == Some(&code))
                .map(|it| it.0.as_str())
                .collect()
        };
        let denied = with(ErrorCode::TopicAuthorizationFailed);
        self.result.errors.extend(finding("The mirror's user lacks Read on these source topics", denied));
        self.result.warnings.extend(finding(
            "The source does not have these topics",
            with(ErrorCode::UnknownTopicOrPartition),
        ));
        Ok(())
    }

    /// A source of an older release returns its copies of this cluster's ACLs as its own. A Kafka source has no mirrors, and rejects the request.
    async fn opposite_mirrors(&mut self, context: &MirrorContext) {
        let Ok(theirs) = ask(Box::pin(mirrors::describe(self.client, &MirrorQuery::default()))).await else {
            return;
        };
        if theirs.supports_opposite_mirrors {
            return;
        }
        let opposite = theirs.mirrors.iter().map(|it| &it.mirror);
        let opposite =
            opposite.filter(|it| *it.source_cluster_id == *context.cluster.id && it.new_topics.is_some());
        self.result.warnings.extend(finding(
            "Until the source is upgraded, a group that moves between the clusters can skip records, because no offset is copied \
             back from the copies of these mirrors of the source",
            opposite.clone().map(|it| it.name.as_str()).collect(),
        ));
        let opposite = opposite.filter(|it| it.options.copy_acls);
        self.result.warnings.extend(finding(
            "Until the source is upgraded, a revoked ACL comes back if this mirror selects the same topic or group as one of these \
             mirrors of the source, which copy this cluster's ACLs",
            opposite.map(|it| it.name.as_str()).collect(),
        ));
    }

    /// These settings are not copied, because they depend on the replicas, the remote storage and the schema registry of this cluster.
    async fn uncopied_settings(&mut self, context: &MirrorContext, listing: &Listing) {
        let defaults = context.cluster.layers.load().topic_entries(&Props::new());
        let local =
            defaults.into_iter().find(|it| it.name == MIN_ISR_KEY).and_then(|it| it.value?.parse().ok());
        let (image, local) = (context.image(), local.unwrap_or(1));
        let new: Vec<&str> =
            listing.topics.keys().map(String::as_str).filter(|it| image.topics().get(it).is_none()).collect();
        let matters = |key: &str, value: &str| match key {
            MIN_ISR_KEY => value.parse::<i64>().is_ok_and(|it| it > local),
            _ => value.eq_ignore_ascii_case("true"),
        };
        let groups = [&[MIN_ISR_KEY][..], &[TIERED_KEY], &schema_validation::SWITCHES];
        let [higher, tiered, validated] = match with_settings(self.client, &new, groups, matters).await {
            Ok(found) => found,
            Err(why) => {
                let keys = groups.concat().join(", ");
                return self.result.warnings.push(format!("Cannot read {keys} at the source: {why}"));
            }
        };
        for (key, names, effect) in [
            (MIN_ISR_KEY, higher, &*format!("is higher at the source than this cluster's {local}")),
            (
                TIERED_KEY,
                tiered,
                "without it and local.retention.ms or local.retention.bytes the source's remote records fill the local disks",
            ),
            ("confluent.*.schema.validation", validated, "without it a promoted topic accepts any record"),
        ] {
            let text = format!("{key} is not copied, and {effect}. Set it here on these topics");
            self.result.warnings.extend(finding(&text, names));
        }
    }

    async fn brokers_and_groups(
        &mut self,
        brokers: &[NodeId],
        selected: &NameMatcher,
        lists_all_groups: bool,
    ) {
        let (mut calls, mut rights, result) = (Vec::new(), Vec::new(), &mut self.result);
        for broker in brokers {
            calls.push(check_broker(self.client, Target::Broker(*broker), selected));
        }
        for (outcome, broker) in join_all(calls).await.into_iter().zip(brokers) {
            match outcome {
                Ok(groups) => rights.extend(groups),
                Err(why) => result.errors.push(format!("Source broker {broker}: {why}")),
            }
        }
        result.errors.extend(finding(
            "The mirror's user lacks Describe on these source groups",
            lacking(&rights, Operation::Describe),
        ));
        if self.check.for_forwarding {
            let text = "The mirror's user lacks Read on these source groups, so they would read records again if they moved back";
            result.warnings.extend(finding(text, lacking(&rights, Operation::Read)));
        }
        if !lists_all_groups {
            result.warnings.push(format!(
                "The mirror's user lacks Describe on the source cluster, so it finds only the groups that it may describe (now {})",
                rights.len()
            ));
        }
    }

    /// A standby without the applications' ACLs rejects them after a failover, when the source can no longer be read.
    async fn uncopied_acls(
        &mut self,
        context: &MirrorContext,
        listing: &Listing,
        may_describe_cluster: bool,
    ) {
        let image = context.image();
        if !context.cluster.layers.load().has_authorizer()
            || listing.topics.keys().all(|it| image.topics().get(it).is_some())
        {
            return;
        }
        // A source that denies something has an authorizer.
        if !may_describe_cluster
            || acls::read(self.client, &context.cluster.id).await.is_ok_and(|it| !it.is_empty())
        {
            self.result.warnings.push(
                "The source's ACLs are not copied, so its applications may be denied here. Add --acls, or grant their rights here"
                    .to_owned(),
            );
        }
    }

    async fn acls(&mut self, context: &MirrorContext, selected: &NameMatcher) {
        let result = &mut self.result;
        result.errors.extend(
            acls::read(self.client, &context.cluster.id)
                .await
                .err()
                .map(|why| format!("Cannot copy ACLs: {why}")),
        );
        if !context.cluster.layers.load().has_authorizer() {
            result.warnings.push(
                "The copied ACLs have no effect until this cluster sets authorizer.class.name".to_owned(),
            );
        }
        let image = context.image();
        let local =
            image.topics().iter().filter(|it| image.mirrored_topic(it.id).is_none()).map(|it| &*it.name);
        let covered = local.filter(|it| selected.selects_topic(it)).collect();
        result.warnings.extend(finding(
            "The source's ACLs also apply to these local topics, unless the mirror excludes them",
            covered,
        ));
    }
}

/// Returns the authorized operations on the selected groups that the broker coordinates.
async fn check_broker(
    client: &AdminClient,
    broker: Target,
    selected: &NameMatcher,
) -> Result<Vec<(String, i32)>, SourceError> {
    let link = ask(Box::pin(client.link(broker))).await?;
    for (name, key, versions) in REQUIRED_APIS {
        let api = link.api_versions.api_keys.iter().find(|it| it.api_key == key);
        if !api.is_some_and(|it| it.max_version >= *versions.start() && it.min_version <= *versions.end()) {
            let why = format!(
                "it does not support {name} version {}. A source must be Kafka 2.8 or later",
                versions.start()
            );
            return Err(SourceError::Other(why));
        }
    }
    let listed = ask(Box::pin(client.call(broker, 3..=4, &ListGroupsRequest::default()))).await?;
    let groups = listed
        .groups
        .into_iter()
        .map(|it| it.group_id)
        .filter(|it| selected.matches(it))
        .take(GROUPS_MAX)
        .collect();
    let request =
        DescribeGroupsRequest::default().with_groups(groups).with_include_authorized_operations(true);
    let described = ask(Box::pin(client.call(broker, 3..=5, &request))).await?;
    let rights = described.groups.iter().take(GROUPS_MAX).map(|group| {
        let is_denied = group.error_code == ErrorCode::GroupAuthorizationFailed.code();
        (printable(&group.group_id), if is_denied { 0 } else { group.authorized_operations })
    });
    Ok(rights.collect())
}

fn lacking(rights: &[(String, i32)], operation: Operation) -> Vec<&str> {
    rights.iter().filter(|it| lacks(it.1, operation)).map(|it| it.0.as_str()).collect()
}

/// `text` with the first names, if there are any.
fn finding(text: &str, names: Vec<&str>) -> Option<String> {
    match names.len() {
        0 => None,
        1..=NAMED_MAX => Some(format!("{text}: {}", names.join(", "))),
        count => Some(format!("{text}: {} and {} more", names[..NAMED_MAX].join(", "), count - NAMED_MAX)),
    }
}

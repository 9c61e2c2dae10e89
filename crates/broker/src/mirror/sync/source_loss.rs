//! Fails the copies whose source topic was deleted or recreated, or whose source cluster was replaced.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::Instant;

use super::source_reads::{Listing, list_named};
use super::{LocalTopic, MirrorCoordinator, Reasons, expect_none};
use crate::admin::{AdminClient, Target};
use crate::schema::mirror::{Failure, FailureCause, TopicChange, TopicVersion};
use crate::types::ErrorCode;

/// A failure needs an operator, so it must outlast a broker's start or a brief error in DNS.
const CONFIRMATION: Duration = Duration::from_secs(4);
/// The most source brokers that are asked about a missing topic.
const WITNESSES_MAX: usize = 8;

/// Since when each topic has seemed lost in every round.
pub(super) type Suspicions = BTreeMap<TopicVersion, Instant>;
/// The evidence that a source topic is lost, or why there is none although it is not listed.
pub(super) type Verdict = Result<Failure, String>;

/// Asks several brokers about each copy whose source topic is not in `listing`.
pub(super) async fn investigate(
    client: &AdminClient,
    listing: &Listing,
    copies: &[LocalTopic],
) -> Vec<(LocalTopic, Verdict)> {
    let missing: Vec<_> = copies.iter().filter(|it| it.original(listing).is_none()).collect();
    if missing.is_empty() {
        return Vec::new();
    }
    let names: Vec<&str> = missing.iter().map(|it| it.name()).collect();
    let mut calls = Vec::new();
    for broker in listing.brokers.iter().take(WITNESSES_MAX) {
        calls.push(list_named(client, Target::Broker(*broker), &names));
    }
    let witnesses: Result<Vec<Listing>, _> = join_all(calls).await.into_iter().collect();
    let verdict = |copy| unanimous(copy, witnesses.as_ref().map_err(|error| error.to_string())?);
    missing.into_iter().map(|copy| (copy.clone(), verdict(copy))).collect()
}

fn unanimous(copy: &LocalTopic, witnesses: &[Listing]) -> Verdict {
    let mut verdict = Err("the source lists no broker".to_owned());
    for listing in witnesses {
        verdict = Ok(verdict_of(copy, listing)?);
    }
    verdict
}

fn verdict_of(copy: &LocalTopic, listing: &Listing) -> Verdict {
    let (cause, event) = match listing.topics.get(copy.name()) {
        Some(Err(ErrorCode::UnknownTopicOrPartition)) => (FailureCause::SourceDeleted, "deleted".to_owned()),
        Some(Err(code)) => return Err(format!("the source returns {}", code.name())),
        Some(Ok(listed)) if copy.original(listing).is_none() => {
            let evidence = match (copy.entry.source_id, listed.id) {
                (Some(old), Some(new)) => format!("its id changed from {old} to {new}"),
                (Some(_), None) => return Err("the source returns no topic id".to_owned()),
                (None, _) => format!(
                    "its partition count fell from {} to {}",
                    copy.topic.partitions.len(),
                    listed.leaders.len()
                ),
            };
            (FailureCause::SourceRecreated, format!("recreated: {evidence}"))
        }
        _ => return Err("the source's brokers disagree about the topic".to_owned()),
    };
    Ok(Failure { cause, message: format!("Source topic {} was {event}", copy.name()) })
}

pub(super) fn replaced(copies: &[LocalTopic], found: &str) -> Vec<(LocalTopic, Verdict)> {
    let failure = |copy: &LocalTopic| Failure {
        cause: FailureCause::SourceReplaced,
        message: format!(
            "The source's address belongs to cluster {found} instead of {}",
            copy.entry.source_cluster_id
        ),
    };
    copies.iter().map(|copy| (copy.clone(), Ok(failure(copy)))).collect()
}

impl MirrorCoordinator {
    /// Fails the topics whose loss is confirmed. The error names the topics without a verdict.
    pub(super) async fn fail_lost_topics(
        &self,
        verdicts: Vec<(LocalTopic, Verdict)>,
        suspicions: &mut Suspicions,
    ) -> Result<(), String> {
        let (earlier, mut changes, mut problems) = (std::mem::take(suspicions), Vec::new(), Reasons::new());
        for (copy, verdict) in verdicts {
            let version = copy.entry.version();
            match verdict {
                Ok(failure) => {
                    let since = earlier.get(&version).copied().unwrap_or_else(Instant::now);
                    suspicions.insert(version, since);
                    if since.elapsed() >= CONFIRMATION {
                        changes.push((version, TopicChange::Fail(failure)));
                    }
                }
                Err(why) => drop(problems.insert(copy.name().to_owned(), why)),
            }
        }
        self.change_topics(changes).await?;
        expect_none(problems)
    }
}

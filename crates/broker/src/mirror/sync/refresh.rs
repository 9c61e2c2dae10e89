//! The periodic round that reads the source's topics, ACLs and users.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout_at};

use super::source_loss::{self, Suspicions};
use super::source_reads::{Ends, Listing, ask, list_originals};
use super::{LISTED_MAX, MirrorCoordinator, has_user};
use crate::admin::{AdminClient, user_groups, users};
use crate::mirror::source::{SourceError, printable};
use crate::mirror::stale_broker;
use crate::schema::mirror::{BrokerChange, Mirror, MirrorOptions, SourceAccess, SourceAcl, TopicState};
use crate::security::principal::GROUP_PREFIX;
use crate::types::CollectBTree;

const INTERVAL_KEY: &str = "mirror.metadata.refresh.interval.ms";
/// Bounds the rate of rounds while the metadata keeps changing.
const PAUSE_MIN: Duration = Duration::from_millis(100);
/// Listing users is optional, and the source logs each denial.
const USERS_RETRY: Duration = Duration::from_secs(300);
const STORED_BROKERS_MAX: usize = 8;

/// What one round passes to the next.
#[derive(Default)]
struct History {
    suspicions: Suspicions,
    obsolete_acls: BTreeSet<SourceAcl>,
    users_failed_at: Option<Instant>,
    high_watermarks: Ends,
}

/// A change of these starts a round at once.
#[derive(PartialEq)]
struct RoundInputs {
    options: Option<MirrorOptions>,
    access: Option<SourceAccess>,
    copying_topics: usize,
}

impl MirrorCoordinator {
    pub(super) async fn refresh_periodically(self: Arc<Self>) {
        let (mut images, mut history) = (self.context.images(), History::default());
        let interval = self.refresh_interval();
        while let Some(mirror) = self.context.image().mirror(&self.mirror) {
            let inputs = self.round_inputs();
            Box::pin(self.refresh(&mirror, &mut history)).await;
            let due = Instant::now() + interval;
            sleep(PAUSE_MIN).await;
            while Instant::now() < due
                && self.round_inputs() == inputs
                && timeout_at(due, images.changed()).await.is_ok()
            {
                sleep(PAUSE_MIN).await;
            }
        }
    }

    pub(super) fn refresh_interval(&self) -> Duration {
        Duration::from_millis(self.context.cluster.layers.load().number(INTERVAL_KEY).unsigned_abs())
    }

    fn round_inputs(&self) -> RoundInputs {
        let image = self.context.image();
        RoundInputs {
            options: image.mirror(&self.mirror).map(|it| it.options.clone()),
            access: image.mirror_source(&self.mirror),
            copying_topics: self.topics(&image, TopicState::is_copying).len(),
        }
    }

    async fn refresh(&self, mirror: &Mirror, history: &mut History) {
        // The local topics are read first, so that the listing is never older than one of them.
        let (began, copies, promoted) = (
            Instant::now(),
            self.topics(&self.context.image(), TopicState::is_copying),
            self.promoted_topics(),
        );
        let is_following = mirror.new_topics.is_some() || !copies.is_empty();
        let listed = if is_following || !promoted.is_empty() { Some(self.list_source().await) } else { None };
        let (mut topics, mut acls, mut verdicts) = (Ok(()), Ok(()), Vec::new());
        match &listed {
            Some(Ok((client, listing))) => {
                let stored = self.store_brokers(mirror, client).await;
                // A new topic must not be readable before its ACLs are in place.
                let synced = self.sync_acls(client, listing, &mut history.obsolete_acls).await;
                let added = if synced == Ok(true) {
                    self.add_new_topics(client, listing).await
                } else {
                    self.skip_new_topics(listing);
                    Ok(())
                };
                acls = synced.map(drop);
                topics = stored.and(added).and(self.update_copies(client, listing, &copies).await);
                if is_following && history.users_failed_at.is_none_or(|at| at.elapsed() >= USERS_RETRY) {
                    history.users_failed_at = self
                        .find_missing_users(client, mirror.options.copy_acls)
                        .await
                        .err()
                        .map(|_| Instant::now());
                }
                self.watch_promoted_topics(client, listing, &promoted).await;
                self.watch_high_watermarks(client, listing, &copies, &mut history.high_watermarks).await;
                verdicts = source_loss::investigate(client, listing, &copies).await;
            }
            Some(Err(error)) if is_following => {
                topics = Err(error.to_string());
                if let SourceError::Replaced { found } = error {
                    verdicts = source_loss::replaced(&copies, found);
                }
            }
            // After a switch, the source may be gone.
            _ => {
                *self.client.lock() = None;
                self.findings.lock().skipped_topics.clear();
            }
        }
        let topics = topics.and(self.fail_lost_topics(verdicts, &mut history.suspicions).await);
        if topics.is_ok() {
            self.findings.lock().synced_at = Some(began);
        }
        self.record("sync topics", topics);
        self.record(super::SYNC_ACLS, acls);
    }

    /// Reports the selected topics that wait for the ACL sync.
    fn skip_new_topics(&self, listing: &Listing) {
        let (new, skipped) = self.new_topics(listing);
        let waiting = new.into_iter().map(|it| (it.0.to_owned(), "the ACLs are not synced".to_owned()));
        self.findings.lock().skipped_topics =
            skipped.into_iter().chain(waiting).take(LISTED_MAX).collect_btree();
    }

    async fn list_source(&self) -> Result<(Arc<AdminClient>, Listing), SourceError> {
        let client = self.source().await?;
        stale_broker::avoid(&client).await?;
        let listing = list_originals(&client, None, &self.context.cluster.id).await?;
        Ok((client, listing))
    }

    /// A broker that is merely missing causes no change, because it is probably restarting.
    async fn store_brokers(&self, mirror: &Mirror, client: &AdminClient) -> Result<(), String> {
        let addresses = client.broker_addresses(STORED_BROKERS_MAX);
        if addresses.iter().all(|it| mirror.source_brokers.contains(it)) {
            return Ok(());
        }
        let change =
            BrokerChange::SourceBrokers { found_through: mirror.bootstrap_servers.clone(), addresses };
        self.context.alter(&self.mirror, change).await.map(drop)
    }

    async fn compare_memberships(&self, client: &AdminClient) -> Result<(), SourceError> {
        let Some(source) = ask(Box::pin(user_groups::list_if_any(client))).await? else { return Ok(()) };
        let image = self.context.image();
        let (acls, local) = (image.mirrored_acls(&self.mirror), image.user_groups());
        let named: BTreeSet<&str> =
            acls.iter().filter_map(|it| it.principal.strip_prefix(GROUP_PREFIX)).collect_btree();
        let missing =
            user_groups::memberships(&source).filter(|it| !user_groups::is_listed(&local, it.0, it.1));
        let extra = user_groups::memberships(&local)
            .filter(|it| named.contains(it.1.as_str()) && !user_groups::is_listed(&source, it.0, it.1));
        let owned = |(user, group): (&String, &String)| (user.clone(), group.clone());
        let (missing, extra) =
            (missing.take(LISTED_MAX).map(owned).collect(), extra.take(LISTED_MAX).map(owned).collect());
        let mut findings = self.findings.lock();
        (findings.missing_memberships, findings.extra_memberships) = (missing, extra);
        Ok(())
    }

    async fn find_missing_users(&self, client: &AdminClient, copies_acls: bool) -> Result<(), SourceError> {
        if copies_acls {
            self.compare_memberships(client).await?;
        }
        let users = ask(Box::pin(users::list(client, &[]))).await?;
        let image = self.context.image();
        let missing = users.iter().filter(|it| !it.credentials.is_empty() && !has_user(&image, &it.name));
        self.findings.lock().missing_users =
            missing.take(LISTED_MAX).map(|it| printable(&it.name)).collect_btree();
        Ok(())
    }
}

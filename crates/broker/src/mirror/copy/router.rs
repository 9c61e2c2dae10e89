//! Reads the source's metadata, and hands each partition to the loops of its source leader.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{sleep, timeout};

use super::assignment::Assignment;
use super::connection::response_to;
use super::led_partition::{LedPartition, Route};
use super::lookups::EndQuery;
use super::mirror_copy::MirrorCopy;
use super::source_broker::{SourceBroker, Turn};
use super::{LedTopic, Task};
use crate::admin::AdminClient;
use crate::mirror::{source, stale_broker};
use crate::schema::api::metadata_response::MetadataResponseTopic;
use crate::schema::mirror::{Failure, FailureCause, TopicState};
use crate::types::{CollectBTree, ErrorCode, FastMap, Ms, NodeId, TopicId};

const CONNECT_RETRY: Duration = Duration::from_secs(1);
/// How often all routes are read. That moves partitions away from a leader that hangs.
const REFRESH_MS: Ms = 5_000;
/// The shortest time between two scans of the partitions.
const SCAN_PAUSE: Duration = Duration::from_millis(20);
const END_SCAN_MS: Ms = 500;
/// How long the source must report another topic id. A stale broker may still know an earlier topic of the name.
const RECREATED_PATIENCE_MS: Ms = 5_000;

struct Router {
    mirror: Arc<MirrorCopy>,
    client: Arc<Mutex<Arc<AdminClient>>>,
    brokers: Mutex<BTreeMap<(NodeId, bool), (Arc<SourceBroker>, Vec<Task>)>>,
}

pub(super) async fn run(mirror: &Arc<MirrorCopy>) {
    let client = loop {
        match source::connect(
            &mirror.copier.context,
            &mirror.access,
            Some(&mirror.settings.source_cluster_id),
        )
        .await
        {
            Ok(client) => break client,
            Err(error) => report_unreachable(mirror, &error.to_string()),
        }
        sleep(CONNECT_RETRY).await;
    };
    let router = Router {
        mirror: Arc::clone(mirror),
        client: Arc::new(Mutex::new(Arc::new(client))),
        brokers: Mutex::default(),
    };
    let current_client = || Some(Arc::clone(&*router.client.lock()));
    tokio::join!(router.keep_assigned(), router.watch_ends(), stale_broker::watch(&current_client));
}

fn report_unreachable(mirror: &MirrorCopy, error: &str) {
    mirror.warn("read the source's metadata", error);
    for led in mirror.topics().iter().flat_map(|it| it.partitions.values()) {
        let mut state = led.lock();
        if !state.is_assigned() {
            state.back_off(error, mirror.copier.now());
        }
    }
}

fn broker_key(route: Route) -> (NodeId, bool) {
    (route.leader, route.topic_id != TopicId::NIL)
}

/// When the first of the topic's partitions needs fresh metadata.
fn due_at(topic: &LedTopic) -> Option<Ms> {
    let states = topic.partitions.values().map(|led| led.lock());
    let is_new = |retry_at| retry_at == 0;
    states
        .filter(|it| it.needs_assignment() || (it.route.is_none() && is_new(it.retry_at)))
        .map(|it| it.retry_at)
        .min()
}

impl Router {
    fn broker(&self, route: Route) -> Arc<SourceBroker> {
        let (mut brokers, key) = (self.brokers.lock(), broker_key(route));
        Arc::clone(
            &brokers.entry(key).or_insert_with(|| SourceBroker::start(&self.mirror, &self.client, key)).0,
        )
    }

    async fn keep_assigned(&self) {
        let mut refresh_at = 0;
        loop {
            let (now, topics) = (self.mirror.copier.now(), self.mirror.topics());
            let is_refresh = now >= refresh_at;
            let due: Vec<_> = topics
                .iter()
                .filter(|it| is_refresh || due_at(it).is_some_and(|at| at <= now))
                .cloned()
                .collect();
            if !due.is_empty() {
                self.route(&due, is_refresh).await;
            }
            if is_refresh {
                refresh_at = now + REFRESH_MS;
                let routes =
                    topics.iter().flat_map(|it| it.partitions.values()).filter_map(|it| it.lock().route);
                let leaders: BTreeSet<_> = routes.map(broker_key).collect_btree();
                self.brokers.lock().retain(|key, _| leaders.contains(key));
            }
            sleep(SCAN_PAUSE).await;
            let wake_at = topics.iter().filter_map(|it| due_at(it)).fold(refresh_at, Ms::min);
            let wait = Duration::from_millis((wake_at - self.mirror.copier.now()).max(0) as u64);
            let _woken_or_due = timeout(wait, self.mirror.unassigned.notified()).await;
        }
    }

    async fn route(&self, topics: &[Arc<LedTopic>], is_refresh: bool) {
        let mut client = Arc::clone(&self.client.lock());
        if is_refresh && topics.iter().any(|it| due_at(it).is_some_and(|at| at > 0)) {
            // The errors may be due to a broker with stale metadata, so the others get a chance to respond.
            client = Arc::new(client.sibling());
            *self.client.lock() = Arc::clone(&client);
        }
        let names: Vec<_> = topics.iter().map(|it| it.metadata.name.to_string()).collect();
        let response = match response_to(client.metadata(Some(&names))).await {
            Ok(response) => response,
            Err(error) => return report_unreachable(&self.mirror, &error),
        };
        let by_name: FastMap<&str, _> =
            response.topics.iter().filter_map(|it| Some((it.name.as_ref()?.as_str(), it))).collect();
        let mut unassigned = Vec::new();
        for topic in topics {
            let routed = self.update_routes(topic, by_name.get(&*topic.metadata.name).copied());
            unassigned.extend(routed.into_iter().map(|(led, route)| (led, route, self.broker(route))));
        }
        if unassigned.is_empty() {
            return;
        }
        let open = move || {
            for (led, route, broker) in unassigned {
                if let Some(assignment) =
                    Assignment::open(&broker.mirror, led, route, Arc::clone(&broker.membership))
                {
                    broker.dispatch(assignment, Turn::Last);
                }
            }
        };
        self.mirror.copier.context.env.tasks.run_blocking(open).await;
    }

    /// Returns the partitions to assign now. Metadata can be stale, so only a newer leader ends an assignment that works.
    fn update_routes(
        &self,
        topic: &LedTopic,
        found: Option<&MetadataResponseTopic>,
    ) -> Vec<(Arc<LedPartition>, Route)> {
        let now = self.mirror.copier.now();
        let error =
            found.map_or(ErrorCode::UnknownTopicOrPartition, |it| ErrorCode::from_answer(it.error_code));
        let found = found.filter(|_| !error.is_err());
        let found_id = found.map(|it| TopicId(it.topic_id)).filter(|&id| id != TopicId::NIL);
        let topic_id = topic.mirrored.source_id.or(found_id).unwrap_or(TopicId::NIL);
        let other_id = found_id.filter(|&id| id != topic_id);
        let partitions =
            found.iter().flat_map(|it| &it.partitions).filter(|it| it.leader_id.0 >= 0 && other_id.is_none());
        let routes: FastMap<_, _> = partitions
            .map(|it| {
                (
                    it.partition_index,
                    Route { leader: it.leader_id.0, leader_epoch: it.leader_epoch, topic_id },
                )
            })
            .collect();
        let mut unassigned = Vec::new();
        for (index, led) in &topic.partitions {
            let (mut state, route) = (led.lock(), routes.get(index).copied());
            let is_newer = route
                .zip(state.route)
                .is_some_and(|(new, old)| new != old && new.leader_epoch >= old.leader_epoch);
            if is_newer {
                state.revoke();
            } else if state.is_assigned() || state.retry_at > now && state.route == route {
                continue;
            }
            state.route = route;
            match (route, other_id) {
                (Some(route), _) if state.needs_assignment() => unassigned.push((Arc::clone(led), route)),
                (Some(_), _) => {}
                (None, Some(id)) => {
                    drop(state);
                    let message = format!("the source topic has the id {id} instead of {topic_id}");
                    self.mirror.suspect(
                        led,
                        Failure { cause: FailureCause::SourceRecreated, message },
                        RECREATED_PATIENCE_MS,
                    );
                }
                (None, None) if error.is_err() => {
                    state.back_off(&format!("the source returned {}", error.name()), now)
                }
                (None, None) => state.back_off("the partition has no leader at the source", now),
            }
        }
        unassigned
    }

    /// Has the source's end read for the partitions that are draining, or that no fetch has reported lately.
    async fn watch_ends(&self) {
        let (mut changes, mut scan_at) = (self.mirror.topics.subscribe(), 0);
        loop {
            let now = self.mirror.copier.now();
            let is_scan = now >= scan_at;
            if is_scan {
                scan_at = now + END_SCAN_MS;
            }
            let mut wait = Duration::from_millis((scan_at - now) as u64);
            for topic in self.mirror.topics().iter() {
                let is_draining = topic.mirrored.state == TopicState::Draining;
                if is_draining {
                    wait = SCAN_PAUSE;
                }
                if is_scan || is_draining {
                    topic.partitions.values().for_each(|led| self.query_end(led, is_scan, now));
                }
            }
            let _changed_or_due = timeout(wait, changes.changed()).await;
        }
    }

    fn query_end(&self, led: &Arc<LedPartition>, is_scan: bool, now: Ms) {
        let settings = led.partition.settings();
        let mut state = led.lock();
        if is_scan && settings.log.cleanup.compact && !state.has_own_compaction() {
            state.keep_overdue_retention(settings.log.compaction.delete_retention_ms, now);
        }
        let Some(route) = state.route else { return };
        let is_stale = is_scan && state.progress.needs_source_end(now);
        let lacks_final =
            state.topic.state == TopicState::Draining && state.drain_end.is_none() && state.is_assigned();
        let version = (state.topic.generation, state.leader_epoch);
        drop(state);
        let (topic, index) = (led.partition.topic_id(), led.partition.index());
        let is_final = lacks_final && self.mirror.copier.forwarder.is_idle(topic, index);
        if is_stale || is_final {
            let broker = self.broker(route);
            broker
                .end_queries
                .lock()
                .insert((topic, index), EndQuery { led: Arc::clone(led), route, version, is_final });
            broker.lookups.wake.notify_one();
        }
    }
}

//! Finds the source's leaders for one mirror, and keeps a sender for each.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::sleep;

use super::sender::{FailureLog, Sender};
use crate::admin::AdminClient;
use crate::client::Backoff;
use crate::env::Signal;
use crate::metadata::MetadataImage;
use crate::mirror::{MirrorContext, source, stale_broker};
use crate::replica::Partition;
use crate::schema::mirror::SourceAccess;
use crate::types::{ErrorCode, NodeId, PartitionIndex, TopicId, TopicName};

const LOOKUP_INTERVAL: Duration = Duration::from_millis(50);
const LOOKUP_BACKOFF_MAX: Duration = Duration::from_secs(1);
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(12);

pub(super) struct Route {
    context: Arc<MirrorContext>,
    mirror: String,
    access: SourceAccess,
    cluster_id: String,
    state: Mutex<RouteState>,
    lookup_wanted: Notify,
    retired: Signal,
    failures: Arc<FailureLog>,
}

#[derive(Default)]
struct RouteState {
    client: Option<Arc<AdminClient>>,
    /// Each leader, with the source's topic id.
    leaders: BTreeMap<(TopicName, PartitionIndex), (NodeId, TopicId)>,
    /// The topics of the next lookup.
    wanted: BTreeSet<TopicName>,
    senders: BTreeMap<NodeId, Sender>,
}

impl Route {
    /// `None` if the mirror does not exist.
    pub(super) fn start(context: &Arc<MirrorContext>, mirror: &str) -> Option<Arc<Route>> {
        let image = context.image();
        let route = Arc::new(Route {
            context: Arc::clone(context),
            mirror: mirror.to_owned(),
            access: image.mirror_source(mirror)?,
            cluster_id: image.mirror(mirror)?.source_cluster_id.clone(),
            state: Mutex::default(),
            lookup_wanted: Notify::new(),
            retired: Signal::default(),
            failures: Arc::new(FailureLog::new(mirror)),
        });
        let running = Arc::clone(&route);
        context.env.tasks.spawn("mirror-forward-route", async move {
            let retired = running.retired.token();
            let current_client = || running.state.lock().client.clone();
            tokio::select! {
                biased;
                () = retired.cancelled() => {}
                () = running.serve_lookups() => {}
                () = stale_broker::watch(&current_client) => {}
            }
        });
        Some(route)
    }

    pub(super) fn is_current(&self, image: &MetadataImage) -> bool {
        image.mirror(&self.mirror).is_some_and(|it| it.source_cluster_id == self.cluster_id)
            && image.mirror_source(&self.mirror).is_some_and(|it| it == self.access)
    }

    /// Ends the lookups. The connections close when their batches have results.
    pub(super) fn retire(&self) {
        self.retired.give();
    }

    pub(super) fn is_retired(&self) -> bool {
        self.retired.is_given()
    }

    /// The sender to the source's leader. If that is unknown, a lookup starts. A recreated topic has no leader.
    pub(super) fn sender(&self, partition: &Partition, source_id: Option<TopicId>) -> Option<Sender> {
        let state = &mut *self.state.lock();
        let leader = state.leaders.get(&(partition.topic().clone(), partition.index()));
        let leader = leader.filter(|(_, id)| source_id.is_none_or(|pinned| pinned == *id));
        let (Some(&(leader, _)), Some(client)) = (leader, &state.client) else {
            state.wanted.insert(partition.topic().clone());
            self.lookup_wanted.notify_one();
            return None;
        };
        if state.senders.get(&leader).is_none_or(Sender::is_closed) {
            state.senders.retain(|_, sender| !sender.is_closed());
            let sender =
                Sender::start(&self.context.env.tasks, client.sibling(), leader, Arc::clone(&self.failures));
            state.senders.insert(leader, sender);
        }
        state.senders.get(&leader).cloned()
    }

    pub(super) fn forget_leader(&self, partition: &Partition) {
        self.state.lock().leaders.remove(&(partition.topic().clone(), partition.index()));
    }

    async fn serve_lookups(&self) {
        let (mut backoff, mut rng) =
            (Backoff::new(LOOKUP_INTERVAL, LOOKUP_BACKOFF_MAX), self.context.env.seeds.rng());
        loop {
            self.lookup_wanted.notified().await;
            match self.look_up().await {
                Ok(()) => backoff.reset(),
                Err(error) => self.failures.warn(&error.to_string()),
            }
            sleep(backoff.next(&mut rng)).await;
        }
    }

    async fn look_up(&self) -> Result<(), source::SourceError> {
        let known = self.state.lock().client.clone();
        let client = match known {
            Some(client) => client,
            None => Arc::new(source::connect(&self.context, &self.access, Some(&self.cluster_id)).await?),
        };
        self.state.lock().client = Some(Arc::clone(&client));
        let wanted = std::mem::take(&mut self.state.lock().wanted);
        let names: Vec<String> = wanted.iter().map(ToString::to_string).collect();
        let response = source::in_time(LOOKUP_TIMEOUT, Box::pin(client.metadata(Some(&names)))).await?;
        let (image, mut state) = (self.context.image(), self.state.lock());
        for topic in &response.topics {
            let Some(name) = topic.name.as_ref().and_then(|name| wanted.get(&TopicName::from(name.as_str())))
            else {
                continue;
            };
            let Some(local) = image.topics().get(name) else { continue };
            if topic.error_code != 0 {
                self.failures
                    .warn(&format!("{} for topic {name}", ErrorCode::from_answer(topic.error_code).name()));
            }
            for partition in &topic.partitions {
                let (index, leader) = (partition.partition_index, partition.leader_id.0);
                if leader >= 0 && local.partition(index).is_some() {
                    state.leaders.insert((name.clone(), index), (leader, TopicId(topic.topic_id)));
                }
            }
        }
        Ok(())
    }
}

//! Starts the nodes of a cluster, and checks each metadata change on them.

use std::sync::Arc;

use futures_util::future::join_all;

use super::World;
use crate::schema::mirror::TopicState;
use crate::sim::node::Machine;
pub(super) use crate::sim::site::{Host, Site};

impl World {
    pub(super) async fn start_site(&self, site: &Site) -> Result<(), String> {
        let mut machines = site.machines().await;
        let starts =
            site.hosts.iter().zip(&mut machines).map(|(host, machine)| self.start(site, host, machine));
        join_all(starts).await.into_iter().collect()
    }

    pub(super) async fn start(&self, site: &Site, host: &Host, machine: &mut Machine) -> Result<(), String> {
        let name = host.name.clone();
        Box::pin(machine.start()).await.map_err(|why| format!("{name} does not start: {why}"))?;
        self.model.started();
        let Some(node) = machine.node() else { return Ok(()) };
        let (model, switching) = (self.model.clone(), Arc::clone(&site.switching));
        node.subscribe(Box::new(move |delta, image| {
            for topic in image.topics().iter() {
                for (index, partition) in topic.iter() {
                    let before = delta.before.topics().partition(&topic.name, index);
                    if before.is_some_and(|it| it.leader_epoch > partition.leader_epoch) {
                        model.violated(format!("{name}: the leader epoch of {}-{index} falls", topic.name));
                    }
                }
                let Some(entry) = image.mirrored_topic(topic.id) else { continue };
                if delta.before.mirrored_topic(topic.id).is_some_and(|it| it.state == entry.state) {
                    continue;
                }
                model.note(format!("{name}: {} is {} {:?}", topic.name, entry.state.name(), entry.offsets));
                match entry.state {
                    TopicState::Failed => {
                        model.violated(format!("{name}: {} fails: {:?}", topic.name, entry.failure));
                    }
                    TopicState::Mirroring | TopicState::Forwarding => {}
                    _ => switching.notify_waiters(),
                }
            }
        }));
        Ok(())
    }
}

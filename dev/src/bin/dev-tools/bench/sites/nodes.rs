//! The three combined nodes, one in each site.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};

use super::interrupt::is_interrupted;
use super::network::Network;
use super::router::{SITES, host};
use crate::bench::broker::{Broker, Endpoints, Kind, Site};
use crate::bench::client::{Client, until};
use crate::bench::cluster::require;
use crate::bench::scratch::{DELETE_PROMPTLY, ScratchTopics};

const START_TIMEOUT: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A follower receives at most one fetch response, and one socket buffer, per fetcher and round trip. With -1 the kernel sizes the buffers.
const KAFKA_TUNING: [(&str, &str); 5] = [
    ("num.replica.fetchers", "4"),
    ("replica.fetch.max.bytes", "8388608"),
    ("socket.send.buffer.bytes", "-1"),
    ("socket.receive.buffer.bytes", "-1"),
    ("replica.socket.receive.buffer.bytes", "-1"),
];

/// The brokers of the current run. They are in a static so that the cleanup after a signal can reach them.
static BROKERS: Mutex<Vec<Broker>> = Mutex::new(Vec::new());

/// The address of the broker listener in a site.
pub(super) fn address(site: i32) -> SocketAddr {
    SocketAddr::from((host(site), 9092))
}

/// Kills the brokers and removes their directories. No broker can start while the returned lock is held.
pub(super) fn remove_all() -> MutexGuard<'static, Vec<Broker>> {
    let mut brokers = BROKERS.lock();
    brokers.clear();
    brokers
}

/// Removes the nodes when it is dropped. Only one may exist at a time.
pub(super) struct RunningNodes(());

impl RunningNodes {
    /// Starts the nodes, and waits until each responds.
    pub(super) fn start(network: &Network, kind: Kind, installation: &Site) -> io::Result<RunningNodes> {
        let nodes = RunningNodes(());
        let endpoints =
            SITES.map(|site| Endpoints { broker: address(site), controller: (host(site), 9093).into() });
        for site in SITES {
            let rack = format!("site{site}");
            let mut properties = vec![("broker.rack", rack.as_str()), ("min.insync.replicas", "2")];
            if kind == Kind::Kafka {
                properties.extend(KAFKA_TUNING);
                properties.extend(DELETE_PROMPTLY);
            }
            network.in_site(site, || {
                // The lock comes first, so that a signal cannot miss the new directory.
                let mut brokers = BROKERS.lock();
                require(!is_interrupted(), "interrupted")?;
                let id = site as usize;
                brokers.push(Broker::prepare_node(
                    kind,
                    installation,
                    &properties,
                    id,
                    &endpoints,
                    SITES.len(),
                )?);
                Ok(())
            })?;
        }
        for (index, site) in SITES.into_iter().enumerate() {
            network.in_site(site, || BROKERS.lock()[index].launch())?;
        }
        for (index, site) in SITES.into_iter().enumerate() {
            network.in_site(site, || {
                // This loop does not hold the lock, so that a signal need not wait for a JVM to start.
                let running = until(START_TIMEOUT, POLL_INTERVAL, || match nodes.check_running() {
                    Ok(()) => Client::connect(address(site))?.api_versions().map(Ok),
                    exited => Ok(exited),
                });
                running
                    .map_err(|error| io::Error::other(format!("node {site} did not start: {error}")))??;
                BROKERS.lock()[index].wait_answers()
            })?;
        }
        Ok(nodes)
    }

    /// Fails with the end of its log if a node has exited.
    pub(super) fn check_running(&self) -> io::Result<()> {
        BROKERS.lock().iter_mut().try_for_each(Broker::check_running)
    }

    pub(super) fn scratch_topics(&self) -> ScratchTopics {
        ScratchTopics::on(&BROKERS.lock())
    }

    pub(super) fn pids(&self) -> Vec<u32> {
        BROKERS.lock().iter().map(Broker::pid).collect()
    }
}

impl Drop for RunningNodes {
    fn drop(&mut self) {
        drop(remove_all());
    }
}

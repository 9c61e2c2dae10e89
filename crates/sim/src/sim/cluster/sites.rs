//! Two sites and a witness, with `min.insync.racks=2`. Sites die and return, and their link is cut, flaps or slows down. See `docs/simulator.md`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use kafka_protocol::protocol::StrBytes;
use tokio::time::{Instant, sleep, timeout};

use super::{Cluster, LOOK, Member, Work, all, run_with};
use crate::metadata::racks::RackPhase;
use crate::metadata::{MetadataImage, Partition};
use crate::schema::api::CreateTopicsRequest;
use crate::schema::api::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use crate::sim::cluster_options::ClusterOptions;
use crate::sim::fault_plan::pick;
use crate::sim::net::SimNet;
use crate::sim::node::{CONTROLLER_PORT, PORT, host_name};
use crate::sim::route::Place;
use crate::sim::runner::Outcome;
use crate::sim::workload::coordinated::Coordinated;
use crate::sim::workload::kafka_topic;
use crate::sim::workload::ledger::{Ledger, Pace, connect};
use crate::types::{CollectBTree, NodeId, Rng, WriteBug};

/// The bugs of the waiver that can be planted.
pub const RACK_BUGS: [WriteBug; 2] = [WriteBug::LeaderWaivesRacks, WriteBug::ElectsReturningRack];

const PARTITIONS: i32 = 4;
const EPISODES: usize = 3;
/// Writes, commits and transactions must resume within this time.
const RESUME_MAX: Duration = Duration::from_secs(15);
/// It covers the longest time for which a flapping rack is kept out.
const RETURN_MAX: Duration = Duration::from_secs(240);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Site {
    A,
    B,
    Witness,
}

impl Site {
    fn rack(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    fn other(self) -> Site {
        if self == Site::A { Site::B } else { Site::A }
    }
}

/// Runs one seed on the calling thread, which must not be within a runtime.
pub fn run(seed: u64) -> Outcome {
    let mut rng = Rng::new(seed ^ 0x7369_7465_735f_3031);
    // Combined nodes, one dedicated controller in each site, or two.
    let (nodes, controllers, isolated, witness) =
        pick(&[(5, 3, false, 3), (7, 3, true, 7), (9, 5, true, 9)], &mut rng);
    let mut options = ClusterOptions::without_faults(seed, nodes, controllers, isolated);
    (options.base.fsync, options.base.upgrade) = (true, None);
    options.in_sync_min = 1 + rng.below(2) as u32;
    run_with(&options, |cluster| Box::pin(simulate(cluster, witness, rng)))
}

/// The clients reach both sites at all times.
struct Clients {
    net: SimNet,
    ledgers: Vec<Ledger>,
    coordinated: Vec<Coordinated>,
}

struct Operator<'a> {
    cluster: &'a mut Cluster,
    clients: &'a Clients,
    witness: NodeId,
    preferred: Option<Site>,
    rng: Rng,
}

async fn simulate(cluster: &mut Cluster, witness: NodeId, mut rng: Rng) -> Result<(), String> {
    let clients = Clients {
        net: cluster.clients.clone(),
        ledgers: (0..PARTITIONS).map(|index| Ledger::new((0, index), -1)).collect(),
        coordinated: (0..2).map(Coordinated::new).collect(),
    };
    clients.ledgers.iter().for_each(|it| it.set_pace(Pace::steady(50)));
    let preferred = pick(&[None, Some(Site::A), Some(Site::B)], &mut rng);
    let mut operator = Operator { cluster, clients: &clients, witness, preferred, rng };
    Box::pin(operator.create_cluster()).await?;
    for _ in 0..EPISODES {
        Box::pin(operator.episode()).await?;
    }
    operator.verify(&[Site::A, Site::B]).await
}

fn partitions(image: &MetadataImage) -> impl Iterator<Item = (String, &Partition)> {
    image
        .topics()
        .iter()
        .flat_map(|topic| topic.iter().map(|(index, it)| (format!("{}-{index}", topic.name), &**it)))
}

fn is_waived(image: &MetadataImage) -> bool {
    image.rack_outages().values().any(|it| it.phase != RackPhase::Restored)
}

impl Operator<'_> {
    fn site_of(&self, id: NodeId) -> Site {
        if id == self.witness { Site::Witness } else { [Site::B, Site::A][id as usize % 2] }
    }

    fn members(&mut self, site: Site) -> impl Iterator<Item = &mut Member> {
        let ids: Vec<NodeId> =
            (1..=self.cluster.options.nodes).filter(|id| self.site_of(*id) == site).collect();
        self.cluster.members.iter_mut().filter(move |it| ids.contains(&it.id))
    }

    fn places(&self, sites: &[Site]) -> Vec<Place> {
        // A client keeps a connection to a running broker for its metadata, and does not wait for a dead one again and again.
        let running = self.cluster.members.iter().filter(|it| it.machine.is_running()).map(|it| it.id);
        let ids = running.filter(|id| self.cluster.options.is_broker(*id));
        ids.filter(|id| sites.contains(&self.site_of(*id))).map(|id| (host_name(id), PORT)).collect()
    }

    /// Applies `change` to each direction of each link between two sites.
    fn links(&self, one: Site, other: Site, change: impl Fn(&SimNet, &SimNet)) {
        let hosts = |site| self.cluster.members.iter().filter(move |it| self.site_of(it.id) == site);
        for (from, to) in hosts(one).flat_map(|from| hosts(other).map(move |to| (from, to))) {
            change(&from.machine.net, &to.machine.net);
            change(&to.machine.net, &from.machine.net);
        }
    }

    /// The newest metadata that a node has.
    fn image(&self) -> Arc<MetadataImage> {
        let images = self.cluster.members.iter().filter_map(|it| Some(it.machine.node()?.image()));
        images.max_by_key(|it| it.offset()).expect("one site is running")
    }

    fn active_controller(&self) -> Option<NodeId> {
        let leads =
            |it: &&Member| it.machine.node().is_some_and(|node| node.quorum.leadership().borrow().is_me);
        self.cluster.members.iter().find(leads).map(|it| it.id)
    }

    fn note(&self, what: impl std::fmt::Display) {
        let controller = self.active_controller().map(|id| self.site_of(id));
        self.cluster
            .model
            .note(format!("{what} (active controller: {controller:?}, {:?})", self.image().rack_outages()));
    }

    async fn create_cluster(&mut self) -> Result<(), String> {
        let round_trip_ms = pick(&[2, 20, 60], &mut self.rng);
        for (one, other) in [(Site::A, Site::B), (Site::A, Site::Witness), (Site::B, Site::Witness)] {
            let round_trip_ms = round_trip_ms + if other == Site::Witness { 20 } else { 0 };
            self.links(one, other, |from, to| from.set_link(to, round_trip_ms, 10_000_000));
        }
        let min_isr = self.cluster.options.in_sync_min;
        self.cluster.model.note(format!(
            "{round_trip_ms} ms apart, minimum ISR {min_isr}, preferred: {:?}",
            self.preferred
        ));
        for site in [Site::A, Site::B] {
            let options = self.cluster.options.clone();
            for member in self.members(site) {
                // A dedicated controller learns the value from the brokers.
                let is_broker = options.is_broker(member.id);
                member.machine.set(&[
                    &format!("broker.rack={}", site.rack()),
                    if is_broker { "min.insync.racks=2" } else { "min.insync.racks=1" },
                    "offsets.topic.replication.factor=4",
                    "transaction.state.log.replication.factor=4",
                    "leader.imbalance.check.interval.seconds=2",
                ]);
            }
        }
        for member in self.members(Site::Witness) {
            let listener = format!("listeners=CONTROLLER://{}:{CONTROLLER_PORT}", host_name(member.id));
            let advertised = format!("advertised.{listener}");
            member.machine.set(&[
                "process.roles=controller",
                &listener,
                &advertised,
                "leader.imbalance.check.interval.seconds=2",
            ]);
        }
        self.cluster.start_all().await?;
        let preference = self.preferred.map(|site| {
            let name = StrBytes::from_static_str("balance.leader.rack");
            CreatableTopicConfig::default()
                .with_name(name)
                .with_value(Some(StrBytes::from_string(site.rack())))
        });
        let topic = CreatableTopic::default().with_name(kafka_topic(0)).with_num_partitions(PARTITIONS);
        let topic = topic.with_replication_factor(4).with_configs(preference.into_iter().collect());
        let (request, places) =
            (CreateTopicsRequest::default().with_topics(vec![topic]), self.places(&[Site::A]));
        let create = async {
            connect(&self.clients.net, &places, 0, &mut self.rng).await?.any().await?.call(7, &request).await
        };
        create.await.map_err(|error| format!("the topic cannot be created: {error}"))?;
        self.resume("the start").await?;
        self.until_whole().await
    }

    /// Lets the clients work until `holds`, which is checked continually and may fail the run. False if that takes longer than `limit`.
    async fn work_until(
        &mut self,
        limit: Duration,
        mut holds: impl FnMut(&Self) -> Result<bool, String>,
    ) -> Result<bool, String> {
        let (clients, places) = (self.clients, self.places(&[Site::A, Site::B]));
        let mut works = FuturesUnordered::<Work<'_>>::new();
        works.extend(
            clients
                .ledgers
                .iter()
                .map(|it| Box::pin(it.produce(&clients.net, &places, self.rng.split())) as Work<'_>),
        );
        works.extend(
            clients
                .coordinated
                .iter()
                .map(|it| Box::pin(it.run(&clients.net, &places, self.rng.split())) as Work<'_>),
        );
        let wait = async {
            while !holds(self)? {
                sleep(LOOK).await;
            }
            Ok(true)
        };
        tokio::select! {
            biased;
            Some(lost) = works.next() => lost.map(|()| false),
            waited = timeout(limit, wait) => waited.unwrap_or(Ok(false)),
        }
    }

    async fn work(&mut self, ms: std::ops::Range<u64>) -> Result<(), String> {
        let length = Duration::from_millis(ms.start + self.rng.below(ms.end - ms.start));
        self.work_until(length, |_| Ok(false)).await.map(drop)
    }

    /// Every client must succeed again in time. While the sites are apart, none may before the metadata has the waiver.
    async fn resume(&mut self, after: &str) -> Result<(), String> {
        let (began, clients) = (Instant::now(), self.clients);
        let before: Vec<usize> = clients.ledgers.iter().map(Ledger::len).collect();
        let is_apart = !["the start", "the witness's loss"].contains(&after);
        self.note(format!("after {after}"));
        let mut was_waived = false;
        let resumed = self.work_until(RESUME_MAX, |operator| {
            if is_waived(&operator.image()) && !std::mem::replace(&mut was_waived, true) {
                operator.note("a rack is waived");
            }
            let written = clients
                .ledgers
                .iter()
                .zip(&before)
                .filter(|(ledger, before)| ledger.len() > **before)
                .count();
            if is_apart && written > 0 && !is_waived(&operator.image()) {
                return Err(format!("after {after}, one site acknowledges records without a waiver"));
            }
            Ok(written == before.len()
                && clients.coordinated.iter().all(|it| it.served_at.get() >= Some(began)))
        });
        let has_resumed = resumed.await?;
        self.note(format!("resumed: {has_resumed}, in {} ms", began.elapsed().as_millis()));
        let written = clients.ledgers.iter().zip(before).map(|(ledger, before)| ledger.len() - before);
        let served = clients.coordinated.iter().map(|it| it.served_at.get() >= Some(began));
        let (written, served) = (Vec::from_iter(written), Vec::from_iter(served));
        has_resumed.then_some(()).ok_or_else(|| {
            format!("the clients do not resume after {after}: {written:?} records, {served:?}")
        })
    }

    /// Waits until every replica is in the ISR, and nothing is waived.
    async fn until_whole(&mut self) -> Result<(), String> {
        let is_whole = |image: &MetadataImage| {
            image.spans_racks() && !is_waived(image) && partitions(image).all(|(_, it)| it.isr.len() == 4)
        };
        if !self.work_until(RETURN_MAX, |it| Ok(is_whole(&it.image()))).await? {
            let image = self.image();
            return Err(format!(
                "the cluster does not recover: {:?}, {:?}",
                image.rack_outages(),
                partitions(&image).collect::<Vec<_>>()
            ));
        }
        self.note("the cluster is whole");
        Ok(())
    }

    /// The brokers of `sites` must serve every acknowledged record.
    async fn verify(&mut self, sites: &[Site]) -> Result<(), String> {
        // The last requests of the clients end, and a new leader's high watermark reaches its log end.
        sleep(Duration::from_secs(2)).await;
        let places = self.places(sites);
        for ledger in &self.clients.ledgers {
            ledger.verify(&self.clients.net, &places, &mut self.rng).await?;
        }
        Ok(())
    }

    fn leader_sites(&self) -> BTreeMap<String, Site> {
        let image = self.image();
        partitions(&image)
            .filter(|(_, it)| it.leader >= 0)
            .map(|(name, it)| (name, self.site_of(it.leader)))
            .collect_btree()
    }

    async fn lose(&mut self, site: Site) -> Result<(), String> {
        let how = self.rng.below(4);
        for member in self.members(site) {
            match how {
                0 => member.stop().await?,
                1 => member.kill().await,
                _ => member.lose_power().await,
            }
        }
        Ok(())
    }

    async fn start(&mut self, site: Site) -> Result<(), String> {
        all(self.members(site).map(|it| Box::pin(it.start()) as Work<'_>).collect()).await
    }

    async fn episode(&mut self) -> Result<(), String> {
        if self.rng.chance(2)
            && let Some(id) = self.active_controller()
        {
            let member = &mut self.cluster.members[id as usize - 1];
            member.stop().await?;
            member.start().await?;
            self.until_whole().await?;
        }
        self.work(1000..3000).await?;
        let site = pick(&[Site::A, Site::B], &mut self.rng);
        match self.rng.below(12) {
            0..3 => {
                self.lose(site).await?;
                self.resume("a site's loss").await?;
                self.verify(&[site.other()]).await?;
                self.start(site).await?;
            }
            3..6 => self.cut().await?,
            6 => {
                [site.other(), Site::Witness]
                    .into_iter()
                    .for_each(|other| self.links(site, other, SimNet::cut));
                self.resume("a site's isolation").await?;
                self.verify(&[site.other()]).await?;
                [site.other(), Site::Witness]
                    .into_iter()
                    .for_each(|other| self.links(site, other, SimNet::mend));
            }
            7 => self.flap().await?,
            8 => {
                let delay_ms_max = 100 + self.rng.below(3000);
                self.note(format!("the link delays by up to {delay_ms_max} ms"));
                self.links(Site::A, Site::B, |from, to| from.slow_down(to, Some(delay_ms_max)));
                self.work(5000..20_000).await?;
                self.links(Site::A, Site::B, |from, to| from.slow_down(to, None));
            }
            9 => {
                self.lose(Site::Witness).await?;
                self.resume("the witness's loss").await?;
                self.start(Site::Witness).await?;
            }
            _ => self.lose_during_return(site).await?,
        }
        self.until_whole().await
    }

    async fn cut(&mut self) -> Result<(), String> {
        self.links(Site::A, Site::B, SimNet::cut);
        self.resume("the cut").await?;
        self.work(500..5000).await?;
        let leaders = self.leader_sites();
        let chosen = self.preferred.or(leaders.values().next().copied()).unwrap_or(Site::A);
        if leaders.values().any(|site| *site != chosen) {
            return Err(format!("site {chosen:?} should serve everything during the cut: {leaders:?}"));
        }
        self.verify(&[chosen]).await?;
        if self.rng.chance(3) {
            // The site that was not chosen may win the election.
            self.members(Site::Witness).next().expect("there is a witness").stop().await?;
            self.start(Site::Witness).await?;
            self.work(8000..12_000).await?;
            self.resume("the witness's restart during the cut").await?;
        }
        self.links(Site::A, Site::B, SimNet::mend);
        Ok(())
    }

    /// Once a site has been chosen, no leader may leave it.
    async fn flap(&mut self) -> Result<(), String> {
        self.links(Site::A, Site::B, SimNet::cut);
        self.resume("the first of several cuts").await?;
        self.work(2000..3000).await?;
        let chosen = self.leader_sites();
        for change in [SimNet::mend, SimNet::cut].into_iter().cycle().take(7) {
            self.links(Site::A, Site::B, change);
            self.note("the link flaps");
            let length = Duration::from_millis(1000 + self.rng.below(11_000));
            if self
                .work_until(length, |it| {
                    Ok(it.leader_sites().iter().any(|(name, site)| chosen[name] != *site))
                })
                .await?
            {
                return Err(format!(
                    "a flapping link moves the leaders from {chosen:?} to {:?}",
                    self.leader_sites()
                ));
            }
        }
        Ok(())
    }

    /// The site that has served alone fails while the other one is catching up, and returns with its disks.
    async fn lose_during_return(&mut self, site: Site) -> Result<(), String> {
        self.lose(site).await?;
        self.resume("a site's loss").await?;
        self.work(500..2000).await?;
        self.links(Site::A, Site::B, |from, to| from.slow_down(to, Some(300)));
        self.start(site).await?;
        if self.rng.chance(2) {
            self.links(Site::A, Site::B, SimNet::cut);
        }
        self.work(0..2500).await?;
        self.note("the site that has served alone fails");
        self.lose(site.other()).await?;
        self.links(Site::A, Site::B, |from, to| from.slow_down(to, None));
        self.links(Site::A, Site::B, SimNet::mend);
        self.work(5000..12_000).await?;
        self.start(site.other()).await
    }
}

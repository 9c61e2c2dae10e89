//! A stand-in for `create` in the tests of the store's modules. It knows what each point must contain.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use ottla_core::sim::clock::SimClock;
use ottla_core::sim::disk::SimDisk;
use ottla_core::sim::net::SimNet;
use ottla_core::sim::store::{Effect, Method, SimStore, StoreFault};

use super::format::{Manifest, PartitionPoint, PointId, RunId, StreamId, TopicPoint};
use super::{BackupError, BackupStore, ChunkReader, DataBuilder, IndexWriter, series_of};
use crate::env::{Env, Seeds, Tasks};
use crate::schema::mirror::NameFilter;
use crate::types::{Ms, Offset, Rng};
use crate::wire::records::BatchBuilder;

pub(super) const DAY_MS: Ms = 86_400_000;

/// A simulated bucket and disk. No request leaves the process.
pub(super) struct World {
    pub(super) env: Env,
    pub(super) clock: Arc<SimClock>,
    pub(super) bucket: Arc<SimStore>,
    pub(super) store: BackupStore,
}

pub(super) fn options(extra: &[(&str, &str)]) -> Vec<(String, String)> {
    let usual = [
        ("endpoint", "http://127.0.0.1:9"),
        ("access.key.id", "key"),
        ("secret.access.key", "secret"),
        ("option.disable_system_certificates", "true"),
    ];
    usual
        .iter()
        .chain(extra)
        .map(|(key, value)| (format!("remote.storage.{key}"), (*value).to_owned()))
        .collect()
}

/// Runs a test on virtual time, for proptest.
pub(super) fn run(test: impl Future<Output = ()>) {
    tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .unwrap()
        .block_on(test);
}

impl World {
    pub(super) fn new() -> World {
        let (clock, net) = (Arc::new(SimClock::new()), Arc::new(SimNet::new(Rng::new(1), 0)));
        let bucket = net.store();
        let disk = Arc::new(SimDisk::new());
        let env =
            Env { clock: clock.clone(), disk, net, seeds: Seeds::from_seed(1), tasks: Tasks::simulated() };
        let store = BackupStore::open(&env, "s3://bucket/b", &options(&[]), true).unwrap();
        World { env, clock, bucket, store }
    }

    /// Relative to the backup's URL.
    pub(super) fn keys(&self, directory: &str) -> Vec<String> {
        let keys = self.bucket.keys().into_iter().map(|key| key["b/".len()..].to_owned());
        keys.filter(|key| key.starts_with(directory)).collect()
    }

    pub(super) fn object(&self, key: &str) -> Vec<u8> {
        self.bucket.object(&format!("b/{key}")).unwrap().to_vec()
    }

    pub(super) fn set_object(&self, key: &str, content: Option<Vec<u8>>) {
        self.bucket.set_object(&format!("b/{key}"), content.map(Bytes::from));
    }

    /// Flips a bit of the byte that is `from_end` bytes before the last one.
    pub(super) fn flip(&self, key: &str, from_end: usize) {
        let mut bytes = self.object(key);
        *bytes.iter_mut().nth_back(from_end).unwrap() ^= 4;
        self.set_object(key, Some(bytes));
    }

    pub(super) fn fail(&self, method: Method, key_contains: &'static str, one_in: u64, effect: Effect) {
        self.bucket.set_faults(vec![StoreFault { method: Some(method), key_contains, one_in, effect }]);
    }

    /// Requires that the point has exactly the batches of its offsets, in order.
    pub(super) async fn read_back(&self, manifest: &Manifest) -> Result<(), BackupError> {
        let mut left = manifest.ranges();
        let mut reader = ChunkReader::new(&self.store, manifest, left.clone());
        while let Some(chunks) = reader.next().await? {
            for (chunk, bytes) in chunks {
                let offsets = left.get_mut(&chunk.stream).unwrap();
                assert!((chunk.from..chunk.to).contains(&offsets.start), "{chunk:?} at {offsets:?}");
                assert_eq!(bytes, batch(chunk.stream, chunk.from..chunk.to));
                offsets.start = chunk.to;
            }
        }
        assert!(left.values().all(|it| it.start == it.end), "{left:?}");
        Ok(())
    }
}

pub(super) fn batch(stream: StreamId, offsets: Range<Offset>) -> Vec<u8> {
    let mut builder = BatchBuilder::new(offsets.start);
    for offset in offsets {
        builder.append(offset, None, Some(format!("{stream}/{offset}").as_bytes()));
    }
    builder.finish()
}

/// The points of one selection. Each topic has one partition.
#[derive(Clone, Default)]
pub(super) struct Series {
    selection: NameFilter,
    pub(super) topics: BTreeMap<String, PartitionPoint>,
    pub(super) last: Option<Manifest>,
    pub(super) cluster_time: Option<Ms>,
    pub(super) keep_ms: Option<Ms>,
}

impl Series {
    pub(super) fn of(pattern: &str) -> Series {
        let selection = NameFilter { include: vec![pattern.to_owned()], exclude: Vec::new() };
        Series { selection, ..Series::default() }
    }

    /// Retention deletes all but the last `kept` records.
    pub(super) fn expire(&mut self, topic: &str, kept: Offset) {
        if let Some(it) = self.topics.get_mut(topic) {
            it.start = it.start.max(it.end - kept);
        }
    }

    /// Writes a data object for each of `objects`, with three records for each of its topics, whose names are single letters.
    pub(super) async fn add(&mut self, world: &World, objects: &[&str]) -> Manifest {
        self.write(world, objects, false).await
    }

    pub(super) async fn write(&mut self, world: &World, objects: &[&str], is_partial: bool) -> Manifest {
        let (store, mut rng) = (&world.store, world.env.seeds.rng());
        let run = RunId { began: world.env.clock.now(), random: rng.below(1 << 53) };
        let mut index = IndexWriter::new(store, run, self.last.take().map(|it| it.pages).unwrap_or_default());
        for topics in objects {
            let mut builder = DataBuilder::default();
            for name in topics.chars().map(String::from) {
                let new = PartitionPoint { stream: rng.below(1 << 53), ..PartitionPoint::default() };
                let it = self.topics.entry(name.clone()).or_insert(new);
                builder.push(&name, 0, it.stream, it.end..it.end + 3, &batch(it.stream, it.end..it.end + 3));
                it.end += 3;
            }
            let object = store.put_data(run, index.next_number(), builder).await.unwrap();
            index.add(object).await.unwrap();
        }
        let topics = Vec::from_iter(self.topics.iter().map(|(name, partition)| TopicPoint {
            name: name.clone(),
            id: None,
            replication_factor: 1,
            configs: BTreeMap::new(),
            inherited_configs: BTreeMap::new(),
            partitions: vec![partition.clone()],
        }));
        let manifest = Manifest {
            id: PointId { time: world.env.clock.now(), series: series_of(&self.selection), run, is_partial },
            began: run.began,
            cluster_time: self.cluster_time,
            keep_ms: self.keep_ms,
            cluster_id: "cluster".to_owned(),
            offsets_topic_id: None,
            selection: self.selection.clone(),
            pages: index.pages(&topics).await.unwrap(),
            topics,
            groups: BTreeMap::new(),
            share_groups: BTreeMap::new(),
            acls: None,
            user_groups: BTreeMap::new(),
            quotas: None,
            added_bytes: 0,
            gaps: Vec::new(),
            warnings: Vec::new(),
        };
        store.put_manifest(&manifest).await.unwrap();
        self.last.insert(manifest).clone()
    }
}

#[derive(Clone, Debug)]
pub(super) enum Step {
    Point {
        objects: Vec<String>,
        is_partial: bool,
    },
    Expire(String, Offset),
    /// If it gets records again, it has a new stream.
    DeleteTopic(String),
}

pub(super) fn steps() -> impl proptest::strategy::Strategy<Value = Vec<Step>> {
    use proptest::prelude::*;
    let topic = || prop::sample::select(vec!["a", "b", "c"]).prop_map(str::to_owned);
    let object = prop::collection::vec(topic(), 1..4).prop_map(|topics| topics.concat());
    let point = (prop::collection::vec(object, 0..4), prop::bool::weighted(0.15));
    let step = prop_oneof![
        6 => point.prop_map(|(objects, is_partial)| Step::Point { objects, is_partial }),
        3 => (topic(), 0..8_i64).prop_map(|(topic, kept)| Step::Expire(topic, kept)),
        1 => topic().prop_map(Step::DeleteTopic),
    ];
    prop::collection::vec(step, 1..25)
}

impl Series {
    pub(super) async fn apply(&mut self, world: &World, step: &Step) -> Option<Manifest> {
        match step {
            Step::Point { objects, is_partial } => {
                let objects = Vec::from_iter(objects.iter().map(String::as_str));
                return Some(self.write(world, &objects, *is_partial).await);
            }
            Step::Expire(topic, kept) => self.expire(topic, *kept),
            Step::DeleteTopic(topic) => _ = self.topics.remove(topic),
        }
        None
    }
}

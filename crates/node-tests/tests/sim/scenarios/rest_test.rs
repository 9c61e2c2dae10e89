//! Producers, a stream and queue workers that send each HTTP request to any broker, while brokers fail.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::time::Duration;

use futures_util::future::join_all;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout};

use super::node::host_name;
use super::scenario::{BROKERS, Scenario, ms, with_properties};
use crate::env::Net as _;
use crate::types::Rng;

const FAULTS_MS: u64 = 40_000;
const PROPERTIES: &[&str] = &[
    "rest.listener=0.0.0.0:8082",
    "offsets.topic.num.partitions=1",
    "share.coordinator.state.topic.num.partitions=1",
    "group.share.min.record.lock.duration.ms=1000",
    "group.share.record.lock.duration.ms=3000",
    "group.share.delivery.count.limit=10",
    "num.partitions=3",
    "default.replication.factor=3",
    "min.insync.replicas=2",
];

/// A partition and an offset.
type Place = (i64, i64);

struct Run<'a> {
    cluster: &'a Scenario,
    seed: u64,
    acknowledged: RefCell<BTreeMap<Place, String>>,
    streamed: RefCell<BTreeMap<Place, String>>,
    /// A worker has sent an acceptance, and when one was confirmed.
    accepted: RefCell<BTreeMap<Place, Option<Instant>>>,
    is_calm: Cell<bool>,
    is_done: Cell<bool>,
}

fn place(record: &Value) -> Place {
    (record["partition"].as_i64().unwrap(), record["offset"].as_i64().unwrap())
}

impl Run<'_> {
    /// Returns the status, or 0 without one, and as much of the body as has arrived within `limit`.
    async fn request(&self, rng: &mut Rng, line: &str, body: &str, limit: Duration) -> (u16, String) {
        let (host, mut response) = (host_name(BROKERS[rng.below(3) as usize]), Vec::new());
        let request = format!("{line} HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}", body.len());
        let exchange = async {
            let (conn, mut unsent, mut chunk) =
                (self.cluster.clients.connect(&host, 8082).await?, request.as_bytes(), [0; 4096]);
            loop {
                let progress = if unsent.is_empty() {
                    poll_fn(|cx| conn.poll_read_ready(cx)).await?;
                    conn.try_read(&mut chunk).inspect(|count| response.extend(&chunk[..*count]))
                } else {
                    poll_fn(|cx| conn.poll_write_ready(cx)).await?;
                    conn.try_write(&[IoSlice::new(unsent)], false).inspect(|count| unsent = &unsent[*count..])
                };
                match progress {
                    Ok(0) => return Ok(()),
                    Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Err(error),
                    _ => {}
                }
            }
        };
        _ = timeout(limit, exchange).await;
        let response = String::from_utf8(response).unwrap();
        let Some((head, body)) = response.split_once("\r\n\r\n") else { return (0, String::new()) };
        let status = head[9..12].parse().unwrap();
        assert!(
            [200, 409, 500, 503].contains(&status) && !body.contains("50002"),
            "seed {}: {line}: {response}",
            self.seed
        );
        (status, body.to_owned())
    }

    /// The body of a complete response, whatever its status.
    async fn call(&self, rng: &mut Rng, line: &str, body: &str) -> Option<(u16, Value)> {
        // Some clients give up early.
        let limit = ms(if rng.chance(20) && !self.is_calm.get() { rng.below(20) } else { 40_000 });
        let (status, body) = self.request(rng, line, body, limit).await;
        Some((status, serde_json::from_str(&body).ok()?))
    }

    /// No value is sent twice.
    async fn produce(&self, mut rng: Rng) {
        while !self.is_calm.get() {
            let values = [(); 3].map(|()| rng.next_u64().to_string());
            let body =
                json!({"records": Value::from_iter(values.iter().map(|it| json!({"key": it, "value": it})))});
            if let Some((status, response)) =
                self.call(&mut rng, "POST /topics/t?format=text", &body.to_string()).await
            {
                for (result, value) in response["offsets"].as_array().into_iter().flatten().zip(values) {
                    if result["error_code"].is_null() {
                        assert_eq!(
                            self.acknowledged.borrow_mut().insert(place(result), value),
                            None,
                            "seed {}",
                            self.seed
                        );
                    } else {
                        assert_ne!(status, 200, "seed {}: {response}", self.seed);
                    }
                }
            }
            sleep(ms(rng.below(800))).await;
        }
    }

    async fn stream(&self, mut rng: Rng) {
        let (mut last_id, mut next_offsets) = (String::new(), BTreeMap::new());
        while !self.is_done.get() {
            let line = format!("GET /topics/t/stream?format=text&offset=earliest&last_event_id={last_id}");
            let limit = ms(rng.below(12_000));
            let (_, body) = self.request(&mut rng, &line, "", limit).await;
            for event in body.split_inclusive("\n\n").filter(|it| it.ends_with("\n\n")) {
                let field = |name| event.lines().find_map(|it| it.strip_prefix(name));
                assert_eq!(field("event: "), None, "seed {}: {event}", self.seed);
                if let Some(record) = field("data: ").map(|it| serde_json::from_str::<Value>(it).unwrap()) {
                    let (partition, offset) = place(&record);
                    assert_eq!(
                        next_offsets.insert(partition, offset + 1).unwrap_or(0),
                        offset,
                        "seed {}",
                        self.seed
                    );
                    self.streamed
                        .borrow_mut()
                        .insert((partition, offset), record["value"].as_str().unwrap().to_owned());
                }
                last_id = field("id: ").map_or(last_id, str::to_owned);
            }
            sleep(ms(100)).await;
        }
    }

    async fn work(&self, mut rng: Rng) {
        while !self.is_done.get() {
            let requested = Instant::now();
            let received =
                self.call(&mut rng, "POST /queues/g/t/receive?max_records=4&timeout=3000", "").await;
            let jobs = received.and_then(|it| it.1["records"].as_array().cloned()).unwrap_or_default();
            for job in &jobs {
                let confirmed = *self.accepted.borrow_mut().entry(place(job)).or_default();
                assert!(
                    confirmed.is_none_or(|at| at > requested),
                    "seed {}: {job} comes after it was accepted",
                    self.seed
                );
            }
            sleep(ms(50 + rng.below(300))).await;
            if !jobs.is_empty() {
                let body = json!({"receipts": Value::from_iter(jobs.iter().map(|it| it["receipt"].clone()))});
                let response = self
                    .call(&mut rng, "POST /queues/g/t/accept", &body.to_string())
                    .await
                    .unwrap_or_default()
                    .1;
                let results = response["results"].as_array().into_iter().flatten();
                for (_, job) in results.zip(&jobs).filter(|it| it.0["error_code"].is_null()) {
                    self.accepted.borrow_mut().insert(place(job), Some(Instant::now()));
                }
            }
        }
    }

    async fn inject_faults(&self, mut rng: Rng) {
        let (cluster, began) = (self.cluster, Instant::now());
        while began.elapsed() < ms(FAULTS_MS) {
            sleep(ms(1000 + rng.below(5000))).await;
            let [id, other] = [(); 2].map(|()| BROKERS[rng.below(3) as usize]);
            match rng.below(5) {
                0 => cluster.kill(id).await,
                1 => cluster.lose_power(id).await,
                2 => cluster.stop(id).await,
                _ => cluster.hosts[&id].net.reset_between(&cluster.hosts[&other].net),
            }
            if !cluster.is_running(id) {
                sleep(ms(rng.below(8000))).await;
                cluster.start(id).await;
            }
        }
        self.is_calm.set(true);
    }

    /// The first acknowledged record that the stream or the workers have not had.
    fn unfinished(&self) -> Option<Place> {
        let (streamed, accepted) = (self.streamed.borrow(), self.accepted.borrow());
        self.acknowledged
            .borrow()
            .keys()
            .copied()
            .find(|it| !streamed.contains_key(it) || !accepted.contains_key(it))
    }
}

fn run(seed: u64) {
    with_properties(&BROKERS, PROPERTIES, async |cluster| {
        let (mut rng, (acknowledged, streamed, accepted, is_calm, is_done)) =
            (Rng::new(seed), Default::default());
        let run = Run { cluster, seed, acknowledged, streamed, accepted, is_calm, is_done };
        // The first record creates the topic. The group starts after it, once a response shows that it has a position.
        for line in ["POST /topics/t/raw", "POST /queues/g/t/receive?timeout=5000"] {
            while run.request(&mut rng, line, "first", ms(40_000)).await.0 != 200 {
                sleep(ms(200)).await;
            }
        }
        let (workers, stream) = (join_all([(); 3].map(|()| run.work(rng.split()))), run.stream(rng.split()));
        let rest = async {
            tokio::join!(
                join_all([(); 2].map(|()| run.produce(rng.split()))),
                run.inject_faults(rng.split())
            );
            let calm_since = Instant::now();
            while let Some(place) = run.unfinished() {
                assert!(calm_since.elapsed() < ms(120_000), "seed {seed}: {place:?} is not finished");
                sleep(ms(500)).await;
            }
            run.is_done.set(true);
        };
        Box::pin(async { tokio::join!(workers, stream, rest) }).await;
        let (acknowledged, streamed) = (run.acknowledged.take(), run.streamed.take());
        assert!(acknowledged.len() > 50, "seed {seed}: only {} records", acknowledged.len());
        assert_eq!(
            acknowledged.iter().find(|(place, value)| streamed[*place] != **value),
            None,
            "seed {seed}"
        );
        let values = Vec::from_iter(streamed.values().filter(|it| *it != "first"));
        assert_eq!(
            BTreeSet::from_iter(&values).len(),
            values.len(),
            "seed {seed}: a retry of the broker has duplicated a record"
        );
    });
}

#[test]
fn acknowledged_records_reach_the_stream_and_the_workers_once() {
    let seeds = std::env::var("OTTLA_REST_SEEDS").map_or(3, |it| it.parse().unwrap());
    (0..seeds).for_each(|seed| run(crate::run_seed() + seed));
}

//! The loads that write as fast as node 1 acknowledges: the bulk load, and the warm-up of a JVM.

use std::io;
use std::time::Duration;

use super::nodes::{RunningNodes, address};
use super::router::SITES;
use super::topics;
use crate::bench::client::Topic;
use crate::bench::frames::Shape;
use crate::bench::load::produce::{self, Node, Plan, Produced, Until};
use crate::bench::measure::Window;
use crate::bench::scenario::{Cx, warm_up_with};

const SHAPE: Shape = Shape { batch_bytes: 500_000, value_bytes: 1000, variants: 1, compressor: None };
const CONNECTIONS: usize = 8;
const IN_FLIGHT: usize = 5;
/// Kafka serves one request of a connection at a time, so the request rate of the warm-up depends on this number.
const WARMUP_CONNECTIONS: usize = 200;

/// The bulk load, with the command line's overrides.
pub(super) fn write(cx: &Cx<'_>, topic: &Topic, until: Until) -> io::Result<Produced> {
    run(topic, &Plan { until, ..cx.produce_plan(SHAPE, (CONNECTIONS, IN_FLIGHT)) })
}

/// Warms up with large batches and then with single records, so that the JVM compiles both paths.
pub(super) fn warm_up(cx: &Cx<'_>, nodes: &RunningNodes) -> io::Result<()> {
    let (scratch, bulk) = (nodes.scratch_topics(), cx.produce_plan(SHAPE, (CONNECTIONS, IN_FLIGHT)));
    let single = Plan {
        shape: Shape { batch_bytes: 0, ..SHAPE },
        connections: WARMUP_CONNECTIONS,
        in_flight: 1,
        ..bulk
    };
    let round = |plan: &Plan| {
        let load = |topic: &Topic| {
            let window = Window::begin_for(nodes.pids(), std::process::id());
            let mut done = run(topic, plan)?;
            done.usage.broker_s = window.end().broker_s;
            Ok(done)
        };
        scratch.with(|name| topics::create(name, 12, &SITES), load)
    };
    [bulk, single].into_iter().try_for_each(|plan| warm_up_with(cx, Duration::ZERO, plan, round).map(drop))
}

fn run(topic: &Topic, plan: &Plan) -> io::Result<Produced> {
    // The run counts CPU time itself, so the load needs no process id.
    let leader = Node { address: address(1), pid: 0, partitions: (0..topic.partitions).collect() };
    produce::run(&[leader], topic, plan)
}

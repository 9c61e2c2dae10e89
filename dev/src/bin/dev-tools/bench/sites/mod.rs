//! `cargo dev bench sites`: one cluster across three sites, whose links have a delay, a rate limit and packet loss.
//!
//! Node N runs in site N, which is a network namespace. Node 1 leads every partition. Each run has a new network and a new cluster.

mod bulk;
mod failover;
mod interrupt;
mod latency;
mod link;
mod network;
mod nodes;
mod reassignment;
mod router;
mod stability;
mod topics;

use std::io;
use std::thread::sleep;
use std::time::Duration;

use super::broker::Kind;
use super::cluster::require;
use super::load::produce::Until;
use super::measure::Window;
use super::scenario::{Cx, Metrics, Scenario};
use super::{Args, scenarios};
use link::LinkOptions;
use network::Network;
use nodes::RunningNodes;
use router::SITES;
use stability::while_stable;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "sites",
    about: "latency, throughput, reassignment and failover of one cluster across three sites; needs root",
    more: &["bulk_1_of_link", "bulk_12_of_link", "copy_of_link"],
    less: &["p50_rtts", "p99_rtts", "copy_p50_rtts", "copy_p99_rtts", "longest_gap_s"],
    run: measure,
};

/// The options that apply only to `sites`.
#[derive(clap::Args, Debug, serde::Serialize)]
pub(crate) struct SitesOptions {
    #[command(flatten)]
    #[serde(flatten)]
    link: LinkOptions,
    /// sites: the parts to measure
    #[arg(long, value_delimiter = ',', default_value = "latency,bulk,reassignment,failover")]
    parts: Vec<Part>,
}

#[derive(clap::ValueEnum, Clone, Copy, PartialEq, Eq, Debug, serde::Serialize)]
#[serde(rename_all = "lowercase")]
enum Part {
    Latency,
    Bulk,
    Reassignment,
    Failover,
}

/// The parts in the order in which they run. The failover is last, because site 1 does not return.
const PARTS: [Part; 4] = [Part::Latency, Part::Bulk, Part::Reassignment, Part::Failover];

/// Returns false if a run failed.
pub(super) fn run(args: &Args) -> io::Result<bool> {
    require(
        rustix::process::geteuid().is_root(),
        "`bench sites` needs root: it creates network namespaces and tun devices",
    )?;
    interrupt::on_interrupt(nodes::remove_all)?;
    scenarios(args, &[&SCENARIO])
}

fn measure(cx: &Cx<'_>) -> io::Result<Metrics> {
    let network = Network::create(cx.sites.link)?;
    let nodes = RunningNodes::start(&network, cx.kind, cx.site)?;
    let result = network.in_site(1, || measure_parts(cx, &network, &nodes));
    // A failure of a node or of the router explains the errors of the clients, so it takes precedence.
    nodes.check_running()?;
    drop(nodes);
    let stats = network.stop()?;
    let mut metrics = result?;
    metrics
        .put("link_late_p99_ms", stats.lateness.quantile_ms(0.99))
        .put("link_queue_drops", stats.queue_drops as f64);
    Ok(metrics)
}

fn measure_parts(cx: &Cx<'_>, network: &Network, nodes: &RunningNodes) -> io::Result<Metrics> {
    if cx.kind == Kind::Kafka {
        bulk::warm_up(cx, nodes)?;
    }
    let (mut metrics, window) = (Metrics::default(), Window::begin_for(nodes.pids(), std::process::id()));
    for part in PARTS.into_iter().filter(|part| cx.sites.parts.contains(part)) {
        let result = match part {
            Part::Latency => measure_latency(cx, &mut metrics),
            Part::Bulk => measure_bulk(cx, &mut metrics),
            Part::Reassignment => measure_reassignment(cx, &mut metrics),
            Part::Failover => measure_failover(cx, network, &mut metrics),
        };
        result.map_err(|error| io::Error::other(format!("{part:?}: {error}")))?;
    }
    metrics.usage(&window.end());
    Ok(metrics)
}

fn measure_latency(cx: &Cx<'_>, metrics: &mut Metrics) -> io::Result<()> {
    let (topic, window) = (topics::create("latency", 1, &SITES)?, cx.window(10));
    let wait = || {
        sleep(window);
        Ok(())
    };
    let (latencies, _) = while_stable(|| latency::during(&topic, wait))?;
    let round_trips = |quantile| cx.sites.link.round_trips(latencies.quantile_ms(quantile));
    metrics.put("p50_rtts", round_trips(0.5)).put("p99_rtts", round_trips(0.99));
    Ok(())
}

fn measure_bulk(cx: &Cx<'_>, metrics: &mut Metrics) -> io::Result<()> {
    let until =
        Until::Time { warmup: Duration::from_secs(if cx.quick { 1 } else { 4 }), window: cx.window(8) };
    for (partitions, metric) in [(1, "bulk_1_of_link"), (12, "bulk_12_of_link")] {
        let topic = topics::create(&format!("bulk{partitions}"), partitions, &SITES)?;
        let produced = while_stable(|| bulk::write(cx, &topic, until))?;
        metrics.put(metric, cx.sites.link.share(produced.batch_bytes, produced.usage.wall_s));
    }
    Ok(())
}

fn measure_reassignment(cx: &Cx<'_>, metrics: &mut Metrics) -> io::Result<()> {
    let (steady, copied) = (topics::create("steady", 1, &SITES)?, topics::create("copied", 1, &[1])?);
    let gigabytes = cx.gigabytes.unwrap_or(if cx.quick { 0.03 } else { 0.3 });
    let bytes = bulk::write(cx, &copied, Until::Bytes((gigabytes * 1e9) as u64))?.total_bytes;
    let (latencies, duration) =
        while_stable(|| latency::during(&steady, || reassignment::copy_to_all_sites(&copied)))?;
    let round_trips = |quantile| cx.sites.link.round_trips(latencies.quantile_ms(quantile));
    metrics
        .put("copy_of_link", cx.sites.link.share(bytes, duration.as_secs_f64()))
        .put("copy_p50_rtts", round_trips(0.5))
        .put("copy_p99_rtts", round_trips(0.99));
    Ok(())
}

fn measure_failover(cx: &Cx<'_>, network: &Network, metrics: &mut Metrics) -> io::Result<()> {
    let (topic, rtt) =
        (topics::create("failover", 1, &SITES)?, Duration::from_millis(cx.sites.link.rtt_ms.into()));
    let result = failover::measure(network, &topic, rtt, cx.window(22))?;
    metrics
        .put("longest_gap_s", result.longest_gap.as_secs_f64())
        .put("new_leader_s", result.election.as_secs_f64())
        .put("controller_isolated", f64::from(u8::from(result.lost_controller)))
        .put("checked_records", result.checked_records as f64);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_parts_run_unless_some_are_chosen() {
        let parts = |line| Args::from_line(line).map(|args| args.sites.parts);
        assert_eq!(parts("sites").unwrap(), PARTS);
        assert_eq!(parts("sites --parts latency,bulk").unwrap(), [Part::Latency, Part::Bulk]);
        assert!(parts("sites --parts other").is_err());
    }

    #[test]
    fn a_link_that_cannot_carry_packets_is_rejected() {
        for line in ["sites --mbit 0", "sites --rtt-ms 0", "sites --loss-ppm 1000000"] {
            assert!(Args::from_line(line).is_err(), "{line}");
        }
    }
}

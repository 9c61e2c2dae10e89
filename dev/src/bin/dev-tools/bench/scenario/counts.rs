//! What one replicated produce costs three nodes when nothing else shares its messages, wake-ups and syncs.

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::process::{Child, Stdio};

use super::{BATCHES, Cx, Metrics, PARTITIONS, SINGLE, Scenario, replication, wrong};
use crate::bench::frames::Shape;
use crate::bench::load::produce::{self, Node, Plan, Until};
use crate::install;
use crate::process::quietly;

/// Each column, and the `perf` events that it sums.
const COUNTS: [(&str, &[&str]); 7] = [
    ("switches", &["context-switches"]),
    ("system_calls", &["raw_syscalls:sys_enter"]),
    ("futex_calls", &["syscalls:sys_enter_futex"]),
    ("epoll_waits", &["syscalls:sys_enter_epoll_wait"]),
    ("sends", &["syscalls:sys_enter_sendto", "syscalls:sys_enter_sendmsg", "syscalls:sys_enter_sendfile64"]),
    ("file_writes", &["syscalls:sys_enter_pwritev", "syscalls:sys_enter_pwrite64"]),
    ("syncs", &["syscalls:sys_enter_fdatasync", "syscalls:sys_enter_fsync"]),
];
const LESS: &[&str] = &["switches", "system_calls", "allocations", "broker_cpu_us_per_req", "ack_p50_ms"];

pub(super) const RECORD: Scenario = Scenario {
    name: "counts-record",
    about: "one record at a time to three replicas: its switches, system calls and allocations; needs perf",
    more: &[],
    less: LESS,
    run: |cx| run(cx, SINGLE),
};

pub(super) const BATCH: Scenario = Scenario {
    name: "counts-batch",
    about: "as counts-record, with a 64 KiB batch",
    more: &[],
    less: LESS,
    run: |cx| run(cx, BATCHES),
};

fn run(cx: &Cx<'_>, shape: Shape) -> io::Result<Metrics> {
    let (cluster, topic) = replication::start(cx, PARTITIONS)?;
    let nodes = cluster.nodes()?;
    let pids: Vec<u32> = nodes.iter().map(|node| node.pid).collect();
    // Only the first node gets requests, but the CPU time of all counts.
    let nodes: Vec<Node> = (nodes.into_iter().enumerate())
        .map(|(index, node)| if index == 0 { node } else { Node { partitions: Vec::new(), ..node } })
        .collect();
    let load = |window| {
        let until = Until::Time { warmup: std::time::Duration::ZERO, window };
        produce::run(&nodes, &topic, &Plan { shape, connections: 1, in_flight: 1, until })
    };
    load(cx.warmup.fixed_time())?;
    let counted = |events: &[&str]| {
        let perf = start_perf(&pids, events)?;
        let done = load(cx.window(5));
        // This closes the input of `cat`, and perf reports when that exits.
        let report = String::from_utf8_lossy(&perf.wait_with_output()?.stderr).into_owned();
        io::Result::Ok((done?, report))
    };
    let (done, report) = counted(&COUNTS.map(|(_, events)| events).concat())?;
    let mut metrics = Metrics::default();
    for (name, events) in COUNTS {
        let sum = events.iter().map(|event| count_of(&report, event)).sum::<io::Result<f64>>()?;
        metrics.put(name, sum / done.requests as f64);
    }
    // The probe slows every allocation down, so it has a measurement of its own.
    let probe = AllocationProbe::add(pids[0])?;
    let (probed, report) = counted(&[&probe.event])?;
    metrics
        .put("allocations", count_of(&report, &probe.event)? / probed.requests as f64)
        .put("broker_cpu_us_per_req", done.usage.broker_s * 1e6 / done.requests as f64)
        .acknowledged(&done.acknowledged)
        .usage(&done.usage);
    replication::finish(&cluster, metrics)
}

/// A `perf` event for the calls of the allocator. The kernel keeps it until it is dropped.
struct AllocationProbe {
    event: String,
}

impl AllocationProbe {
    /// Adds the event for the binary that the process `pid` runs.
    fn add(pid: u32) -> io::Result<AllocationProbe> {
        let binary = std::fs::read_link(format!("/proc/{pid}/exe"))?;
        let event = format!("ottla_bench:allocation_{pid}");
        let mut command = install::command("perf", &["probe", "--exec"]);
        command.arg(binary).args(["--add", &format!("{event}=mi_malloc_aligned")]);
        quietly(command).map_err(wrong)?;
        Ok(AllocationProbe { event })
    }
}

impl Drop for AllocationProbe {
    fn drop(&mut self) {
        if let Err(why) = quietly(install::command("perf", &["probe", "--del", &self.event])) {
            eprintln!("The perf event {} is left behind: {why}", self.event);
        }
    }
}

/// Returns once perf counts `events`, which it does for as long as its child `cat` runs.
fn start_perf(pids: &[u32], events: &[&str]) -> io::Result<Child> {
    let events = events.join(",");
    let pids = pids.iter().map(u32::to_string).collect::<Vec<_>>().join(",");
    let mut command = install::command("perf", &["stat", "-x,", "-e", &events, "-p", &pids, "--", "cat"]);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut perf = command.spawn().map_err(|error| wrong(format!("cannot run perf: {error}")))?;
    let echoed = writeln!(perf.stdin.as_mut().expect("it is piped")).and_then(|()| {
        BufReader::new(perf.stdout.as_mut().expect("it is piped")).read_line(&mut String::new())
    });
    if echoed.is_ok_and(|bytes| bytes > 0) {
        return Ok(perf);
    }
    let output = perf.wait_with_output()?;
    Err(wrong(format!("perf cannot count {events}: {}", String::from_utf8_lossy(&output.stderr))))
}

/// Finds `event` in the output of `perf stat -x,`.
fn count_of(report: &str, event: &str) -> io::Result<f64> {
    let line = report.lines().find(|line| line.split(',').nth(2) == Some(event));
    let count = line.and_then(|line| line.split(',').next()?.parse().ok());
    count.ok_or_else(|| wrong(format!("perf has not counted {event}: {report}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_that_was_not_counted_is_an_error() {
        let report = "12,,context-switches,5,100.00,,\n<not counted>,,raw_syscalls:sys_enter,0,100.00,,\n";
        assert_eq!(count_of(report, "context-switches").ok(), Some(12.0));
        assert!(count_of(report, "raw_syscalls:sys_enter").is_err());
        assert!(count_of(report, "syscalls:sys_enter_futex").is_err());
    }
}

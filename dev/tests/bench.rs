//! The benchmark counts honestly: what it says was acknowledged is what the broker stored and what is read
//! back.
//!
//! The command checks that itself in every run (offsets, end offsets, records read) and fails where it does
//! not hold; this runs it for a moment, against the broker as it was built for tests.
#![cfg(target_os = "linux")]
#![allow(clippy::disallowed_methods, clippy::disallowed_types, clippy::unwrap_used)] // Tests are outside of `Env`.

use std::process::Command;

/// Returns the path of the broker, which Cargo builds only if the tests of the whole workspace are selected.
fn ottla_binary() -> String {
    let binary = std::path::Path::new(env!("CARGO_BIN_EXE_dev-tools")).with_file_name("ottla");
    assert!(binary.exists(), "{} is missing: run the tests with --workspace", binary.display());
    binary.to_str().unwrap().to_owned()
}

/// Runs scenarios for a moment. -> what they say
fn run(scenarios: &[&str], port: &str) -> String {
    run_with_warm_up(scenarios, port, "0.1")
}

fn run_with_warm_up(scenarios: &[&str], port: &str, seconds: &str) -> String {
    let dir = std::path::Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("bench-{port}"));
    let done = Command::new(env!("CARGO_BIN_EXE_dev-tools"))
        .arg("bench")
        .args(scenarios)
        .args(["--quick", "--warmup", seconds, "--seconds", "0.4", "--gigabytes", "0.01"])
        .args(["--port", port, "--dir"])
        .arg(&dir)
        .env("OTTLA_BIN", ottla_binary())
        .env_remove("BENCH_LOCK")
        .output()
        .expect("the command starts");
    let said = String::from_utf8_lossy(&done.stdout);
    assert!(done.status.success(), "{said}{}", String::from_utf8_lossy(&done.stderr));
    let left: Vec<_> = std::fs::read_dir(&dir).map(|d| d.flatten().collect()).unwrap_or_default();
    assert!(left.is_empty(), "brokers leave nothing behind: {left:?}");
    said.into_owned()
}

#[test]
fn a_short_run_of_the_benchmark_passes_its_own_checks() {
    let scenarios = [
        "produce-max",
        "produce-small",
        "produce-lz4-4m",
        "fetch",
        "offset-commits",
        "offsets-load",
        "repl3-small",
        "txn-1",
        "rest-batch",
        "rest-single",
        "rest-readers",
        "rest-body",
    ];
    let said = run(&scenarios, "28592");
    let checked: Vec<f64> = said
        .lines()
        .filter_map(|line| line.trim().strip_prefix("checked_records"))
        .filter_map(|count| count.trim().replace(',', "").parse().ok())
        .collect();
    assert_eq!(checked.len(), scenarios.len(), "{said}");
    assert!(checked.iter().all(|count| *count > 0.0), "{said}");
}

#[test]
fn the_large_log_is_filled_after_a_warm_up_on_other_topics() {
    let output = run_with_warm_up(&["large-log", "--rate", "1000"], "29692", "1.1");
    let value = |metric: &str| {
        let row = output.lines().find_map(|line| line.get(2..)?.strip_prefix(metric)).expect(metric);
        row.trim().replace(',', "").parse::<f64>().expect(metric)
    };
    assert!((0.01..0.011).contains(&value("full_gb")), "{output}");
    assert!(value("empty_msg_s") > 0.0 && value("full_msg_s") > 0.0, "{output}");
}

#[test]
fn the_large_log_is_not_written_to_a_disk_that_is_too_small() {
    let done = Command::new(env!("CARGO_BIN_EXE_dev-tools"))
        .args([
            "bench",
            "large-log",
            "--quick",
            "--gigabytes",
            "1000000",
            "--dir",
            env!("CARGO_TARGET_TMPDIR"),
        ])
        .env("OTTLA_BIN", "/nonexistent")
        .env_remove("BENCH_LOCK")
        .output()
        .expect("the command starts");
    let output = String::from_utf8_lossy(&done.stdout);
    assert!(!done.status.success() && output.contains("GB of disk space, but the run needs"), "{output}");
}

#[test]
fn groups_of_every_protocol_settle() {
    let scenarios = ["group-classic", "group-consumer", "group-share", "group-streams"];
    let ports = ["28692", "28792", "28892", "28992"];
    // At once, for they wait for their members most of the time.
    std::thread::scope(|scope| {
        for (scenario, port) in scenarios.into_iter().zip(ports) {
            scope.spawn(move || run(&[scenario], port));
        }
    });
}

#[test]
fn the_backup_benchmark_restores_what_it_has_produced() {
    let output = run(&["backup", "--runs", "1"], "29492");
    let values =
        |metric| output.lines().filter_map(move |line| line.strip_prefix(metric)?.split_whitespace().next());
    assert_eq!(
        Vec::from_iter(values("idle_point_objects").map(|it| it.parse::<f64>())),
        [Ok(1.0), Ok(1.0)],
        "{output}"
    );
    assert_eq!(values("checked_records").filter(|it| *it != "0").count(), 2, "{output}");
}

#[test]
fn the_scale_benchmark_compares_two_binaries() {
    let output = run(&["scale", "--brokers", "4", "--baseline", &ottla_binary()], "29292");
    for metric in ["idle_cores", "first_write_ms", "failover_ms", "unasked_moves"] {
        let row = output.lines().find_map(|line| line.strip_prefix(metric)).expect(metric);
        let is_measured = |value: &str| value.replace(',', "").parse::<f64>().is_ok_and(|value| value >= 0.0);
        assert!(row.split_whitespace().take(2).all(is_measured), "{output}");
    }
}

#[test]
fn the_curve_measures_both_modes() {
    let json = concat!(env!("CARGO_TARGET_TMPDIR"), "/curve.json");
    let output = run(&["curve", "--against", "replicated", "--partitions", "5", "--json", json], "29092");
    assert!(output.contains("p99_ms"), "{output}");
    for mode in ["fsync (default)", "replicated"] {
        assert!(output.contains(&format!("ottla, {mode}, 5 partitions, 1000 records/s: ")), "{output}");
    }
    assert!(
        output.contains("| Kafka, defaults | not measured |") && output.contains("Nothing was published"),
        "{output}"
    );
}

#[test]
fn the_comparison_with_a_release_has_rate_cpu_latency_and_memory() {
    let output = run(&["--against-release", "produce-small", "--baseline", &ottla_binary()], "29192");
    for metric in ["req_s", "broker_cpu_us_per_req", "ack_p99_ms", "anon_mib"] {
        let row = output.lines().find_map(|line| line.trim().strip_prefix(metric)).expect(metric);
        assert_eq!(row.matches(" .. ").count(), 2, "{output}");
    }
}

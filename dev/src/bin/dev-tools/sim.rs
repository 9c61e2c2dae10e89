//! `cargo dev sim`: runs of the simulator, one seed after another.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use ottla::sim::cluster_options::ClusterOptions;
use ottla::sim::fault_plan::FaultPlan;
use ottla::sim::options::Options;
use ottla::sim::runner::Outcome;
use ottla::sim::sabotage::Sabotage;
use ottla::sim::{backup, cluster, mirror, runner};
use ottla::types::{Bug, TieringBug};

/// How many lines of the trace of a failed run are shown.
const TRACE_LINES: usize = 60;
/// How many lines before and after the first difference of two traces are shown.
const LINES_AROUND: usize = 12;

/// Options of `cargo dev sim`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// The first seed, or the only one; by default it is drawn from the time of day
    #[arg(long)]
    seed: Option<u64>,
    /// How many seeds; one if --seed is given
    #[arg(long)]
    runs: Option<u64>,
    /// How long to go on
    #[arg(long, conflicts_with = "runs")]
    minutes: Option<f64>,
    /// Breaks the node on purpose, to see whether it is found
    #[arg(long, value_parser = |name: &str| named(&Sabotage::ALL, name))]
    sabotage: Option<Sabotage>,
    /// Runs clusters of several nodes
    #[arg(long, conflicts_with_all = ["sabotage", "few_kinds"])]
    cluster: bool,
    /// Runs two clusters with a mirror between them
    #[arg(long, conflicts_with_all = ["sabotage", "few_kinds", "cluster", "bug"])]
    mirror: bool,
    /// Runs clusters with the clients of the schema registry
    #[arg(long, conflicts_with_all = ["sabotage", "few_kinds", "cluster", "mirror", "bug"])]
    registry: bool,
    /// Runs clusters without faults, in which partitions move, leaders are elected and brokers restart
    #[arg(long, conflicts_with_all = ["sabotage", "few_kinds", "cluster", "mirror", "registry", "bug"])]
    planned: bool,
    /// Runs clusters that balance, grow and shrink by themselves, most of them with faults
    #[arg(long, conflicts_with_all = ["sabotage", "few_kinds", "cluster", "mirror", "registry", "planned", "bug"])]
    balance: bool,
    /// Runs a cluster whose backups are taken under faults, and restores them
    #[arg(long, conflicts_with_all = ["sabotage", "few_kinds", "cluster", "mirror", "registry", "planned", "balance", "bug"])]
    backup: bool,
    /// Runs two sites and a witness, which lose a site or the link
    #[arg(long, conflicts_with_all = ["sabotage", "few_kinds", "cluster", "mirror", "registry", "planned", "balance", "backup", "bug"])]
    sites: bool,
    /// Plants a bug in the waiver of min.insync.racks
    #[arg(long, requires = "sites", value_parser = |name: &str| named(&cluster::sites::RACK_BUGS, name))]
    rack_bug: Option<backup::WriteBug>,
    /// Plants a bug in the backup, the prune or the restore
    #[arg(long, requires = "backup", value_parser = |name: &str| named(&backup::BUGS, name))]
    backup_bug: Option<backup::WriteBug>,
    /// Leaves out kinds of clients that came later, as the tests do with the first seeds that found bugs
    #[arg(long)]
    few_kinds: bool,
    /// Plants a bug in every node, to see whether it is found
    #[arg(long, value_parser = |name: &str| named(&Bug::ALL, name))]
    bug: Option<Bug>,
    /// Plants a bug in tiered storage, which seeds 600000 to 699999 use
    #[arg(long, requires = "cluster", value_parser = |name: &str| named(&TieringBug::ALL, name))]
    tiering_bug: Option<TieringBug>,
    /// Plants a bug in the replication stream, which seeds from 1000000 on use
    #[arg(long, value_parser = |name: &str| named(&cluster::links::STREAM_BUGS, name))]
    stream_bug: Option<backup::WriteBug>,
    /// Shows all that happened in each run
    #[arg(long)]
    trace: bool,
    /// Shows what the node logs, on stderr, from this level on
    #[arg(long, value_name = "LEVEL", num_args = 0..=1, default_missing_value = "info")]
    log: Option<tracing::Level>,
    /// With --log, the level for the Raft library
    #[arg(long, default_value = "error")]
    raft_log: tracing::Level,
    /// Goes on after a failure
    #[arg(long)]
    keep_going: bool,
    /// Runs each seed four times, twice one after the other and then twice at once, to see whether all traces are the same
    #[arg(long)]
    same: bool,
}

/// The one of `kinds` that has this name in the code.
fn named<T: Copy + Debug>(kinds: &[T], name: &str) -> Result<T, String> {
    let names: Vec<String> = kinds.iter().map(|kind| format!("{kind:?}")).collect();
    let at = names.iter().position(|known| known == name);
    at.map(|at| kinds[at]).ok_or_else(|| format!("one of {}", names.join(", ")))
}

/// Runs the same again, on this thread and on two others at once. -> where a trace differs first, in words
fn difference(first: &Outcome, once: impl Fn() -> Outcome + Sync) -> Option<String> {
    let mut others = vec![once()];
    std::thread::scope(|scope| {
        let running = [scope.spawn(&once), scope.spawn(&once)];
        others.extend(running.into_iter().filter_map(|run| run.join().ok()));
    });
    if others.len() < 3 {
        return Some("a run panics".to_owned());
    }
    others.iter().zip(["second", "third", "fourth"]).find_map(|(other, which)| {
        let at = first.first_difference(other)?;
        let around = |outcome: &Outcome| {
            let from = at.saturating_sub(LINES_AROUND);
            let lines = outcome.trace.iter().skip(from).take(2 * LINES_AROUND);
            lines.map(|line| format!("  {line}\n")).collect::<String>()
        };
        let (one, another) = (around(first), around(other));
        Some(format!("line {at} differs; the first run had\n{one}and the {which}\n{another}"))
    })
}

/// -> whether every run went well
pub(crate) fn run(args: &Args) -> bool {
    if let Some(level) = args.log {
        let filter = tracing_subscriber::EnvFilter::new(format!("{level},openraft={}", args.raft_log));
        tracing_subscriber::fmt().with_writer(std::io::stderr).without_time().with_env_filter(filter).init();
    }
    args.stream_bug.or(args.rack_bug).into_iter().for_each(backup::WriteBug::plant);
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    let first = args.seed.unwrap_or(now.as_secs() * 1000);
    let runs = args.runs.unwrap_or(match (args.minutes, args.seed) {
        (Some(_), _) => u64::MAX,
        (None, Some(_)) => 1,
        (None, None) => 100,
    });
    let minutes = args.minutes.map(|minutes| Duration::from_secs_f64(minutes.max(0.0) * 60.0));
    let (begun, mut failed, mut done) = (Instant::now(), 0u64, 0u64);
    let (mut acked, mut read, mut starts) = (0u64, 0u64, 0u64);
    let (mut transactions, mut accepted) = (0u64, 0u64);
    let mut situations = BTreeMap::<String, u64>::new();
    while done < runs && minutes.is_none_or(|minutes| begun.elapsed() < minutes) {
        let seed = first.wrapping_add(done);
        let mut options = Options::from_seed(seed);
        if args.few_kinds {
            options = options.with_few_kinds_of_clients();
        }
        if let Some(sabotage) = args.sabotage {
            options = options.with_sabotage(sabotage);
        }
        options.bug = args.bug;
        let of_cluster = args.cluster.then(|| ClusterOptions::from_seed(seed)).map(|mut cluster| {
            cluster.base.bug = args.bug;
            cluster
        });
        let mut shown =
            of_cluster.as_ref().map_or_else(|| format!("{options:#?}"), |all| format!("{all:#?}"));
        if let Some(plan) = FaultPlan::from_seed(seed).filter(|_| args.cluster) {
            shown = format!("{shown}\n{plan:#?}");
        }
        if args.mirror {
            shown = format!("mirror seed {seed}");
        } else if args.registry {
            shown = format!("registry seed {seed}");
        } else if args.planned {
            shown = format!("planned work seed {seed}");
        } else if args.balance {
            shown = format!("balance seed {seed}");
        } else if args.sites {
            shown = format!("sites seed {seed}");
        } else if args.backup {
            shown = format!("backup seed {seed}");
        }
        if runs == 1 {
            println!("{shown}");
        }
        let once = || match &of_cluster {
            Some(options) => {
                TieringBug::plant(args.tiering_bug);
                cluster::run(options)
            }
            None if args.mirror => mirror::run(seed),
            None if args.registry => cluster::schema_registry::run(seed),
            None if args.planned => cluster::planned_work::run(seed),
            None if args.balance => cluster::balance::run(seed),
            None if args.sites => cluster::sites::run(seed),
            None if args.backup => {
                args.backup_bug.into_iter().for_each(backup::WriteBug::plant);
                backup::run(seed)
            }
            None => runner::run(&options),
        };
        let mut outcome = once();
        if args.same
            && let Some(differs) = difference(&outcome, once)
        {
            println!("{differs}");
            outcome.violation.get_or_insert("the same seed does not give the same run".to_owned());
        }
        done += 1;
        acked += outcome.counts.acked.values().sum::<u64>();
        read += outcome.counts.read.values().sum::<u64>();
        starts += outcome.counts.starts;
        transactions += outcome.counts.transactions;
        accepted += outcome.counts.accepted;
        backup::situations(&outcome).for_each(|it| *situations.entry(it.to_owned()).or_default() += 1);
        if args.trace {
            outcome.trace.iter().for_each(|line| println!("{line}"));
        }
        if let Some(violation) = &outcome.violation {
            failed += 1;
            if !args.trace && !args.keep_going {
                println!("{shown}");
                let from = outcome.trace.len().saturating_sub(TRACE_LINES);
                outcome.trace[from..].iter().for_each(|line| println!("{line}"));
            }
            let bug = args.tiering_bug.map(|bug| format!(" --tiering-bug {bug:?}")).unwrap_or_default();
            let mode = if args.mirror { " --mirror" } else { "" };
            let command = match args.registry {
                true => format!("cargo dev sim --registry --seed {seed}"),
                false if args.planned => format!("cargo dev sim --planned --seed {seed}"),
                false if args.balance => format!("cargo dev sim --balance --seed {seed}"),
                false if args.sites => {
                    let bug = args.rack_bug.map(|bug| format!(" --rack-bug {bug:?}")).unwrap_or_default();
                    format!("cargo dev sim --sites --seed {seed}{bug}")
                }
                false if args.backup => {
                    let bug = args.backup_bug.map(|bug| format!(" --backup-bug {bug:?}")).unwrap_or_default();
                    format!("cargo dev sim --backup --seed {seed}{bug}")
                }
                false => format!("{}{mode}{bug}", outcome.command()),
            };
            let stream_bug = args.stream_bug.map(|bug| format!(" --stream-bug {bug:?}")).unwrap_or_default();
            println!("seed {seed}: {violation}\n  again: {command}{stream_bug}");
            if !args.keep_going {
                break;
            }
        }
    }
    println!(
        "{done} seeds from {first}, {failed} failed, in {:.0} s: {starts} starts, {acked} batches \
         acknowledged, {read} records read, {transactions} transactions committed, {accepted} records accepted by \
         share groups",
        begun.elapsed().as_secs_f64()
    );
    situations.iter().for_each(|(situation, seeds)| println!("{seeds:>6} seeds: {situation}"));
    failed == 0
}

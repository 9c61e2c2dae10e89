//! `cargo dev bench`: what ottla does in a second, and what that costs, beside Apache Kafka on the same work.
//!
//! Brokers run one at a time, in turns, each in an empty directory; the load generator is this process, built
//! for release. Numbers of a machine mean little alone: what counts is the ratio out of one run of both.
//! docs/benchmarks.md says what each scenario does and what the columns mean.

mod against_release;
mod backup;
mod balance;
mod broker;
mod chart;
mod client;
mod cluster;
mod compressed;
mod curve;
mod disk;
mod frames;
mod headline;
mod http;
mod load;
mod measure;
mod overrides;
mod parts;
mod published;
mod report;
mod scale;
mod scenario;
mod scratch;
mod sites;
mod sync_delay;
mod warm_up;

use std::io;
use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rustix::fs::{FlockOperation, flock};
use serde_json::{Map, Value, json};

use crate::install;
use crate::process::{quietly, target};
use broker::{Kind, Site};
use overrides::Overrides;
use report::Runs;
use scenario::{ALL, Cx, Metrics, Scenario};
use sync_delay::SyncDelay;
use warm_up::WarmUp;

/// Below the ports that the system gives to clients, so that a broker finds its own again when it is
/// restarted.
const PORT: u16 = 28_092;

/// Options of `cargo dev bench`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Scenarios, `all`, `parts` (instruction counts), `scale` (large clusters), `sites` (one cluster across three sites), `balance` (a broker joins), `backup` (against a mirror), `curve` (latency against the rate), `headline` (ratios to Kafka) or `chart`; none prints a list
    scenarios: Vec<String>,
    /// Runs the same work in turns on Apache Kafka, on ottla in `replicated` mode or on both, and prints ratios
    #[arg(long, value_delimiter = ',', value_parser = ["kafka", "replicated"])]
    against: Vec<String>,
    /// Compares the data path with that of the last release, or of --baseline, and fails if it is worse
    #[arg(long, conflicts_with_all = ["against", "sync_delay_ms", "partitions", "connections", "in_flight", "batch_bytes", "rate"])]
    against_release: bool,
    /// Runs of each broker
    #[arg(long, default_value_t = 1, value_parser = clap::builder::RangedU64ValueParser::<usize>::new().range(1..))]
    runs: usize,
    /// Seconds of load before the clock starts (default: until the rate is flat, 60 to 300; quick: 2)
    #[arg(long)]
    warmup: Option<f64>,
    /// Seconds of the measured window, where a scenario has one
    #[arg(long)]
    seconds: Option<f64>,
    /// Gigabytes of data, where a scenario goes by size
    #[arg(long)]
    gigabytes: Option<f64>,
    #[command(flatten)]
    overrides: Box<Overrides>,
    /// Adds this delay to each fsync, fdatasync and syncfs of every broker, as a network disk does
    #[arg(long, value_name = "MS", value_parser = sync_delay::parse_ms)]
    sync_delay_ms: Option<f64>,
    /// Little of everything: shows that it works, says nothing about speed
    #[arg(long)]
    quick: bool,
    /// A property for both brokers, or for one: `ottla:acks.all.durability=replicated`
    #[arg(long, value_name = "KEY=VALUE")]
    set: Vec<String>,
    /// Where data goes; on tmpfs produce measures processors instead of the disk
    #[arg(long)]
    dir: Option<PathBuf>,
    /// The first port of loopback to use
    #[arg(long, default_value_t = PORT)]
    port: u16,
    /// Writes medians and all runs as JSON
    #[arg(long)]
    json: Option<PathBuf>,
    /// Another ottla binary to compare with
    #[arg(long, value_name = "PATH")]
    baseline: Option<PathBuf>,
    /// scale: the cluster sizes
    #[arg(long, value_delimiter = ',', default_value = "10,30,100", value_parser = clap::value_parser!(u16).range(4..=1000))]
    brokers: Vec<u16>,
    #[command(flatten)]
    sites: Box<sites::SitesOptions>,
    /// parts: fails when a count is above the committed one
    #[arg(long)]
    check: bool,
    /// parts: writes the counts to benches/instructions.tsv
    #[arg(long)]
    update: bool,
    /// parts: only does the work of one, so often. What is counted is this process
    #[arg(long, hide = true, value_name = "TIMES")]
    work: Option<u64>,
}

impl Args {
    fn from_line(line: &str) -> Result<Args, clap::Error> {
        let command = <Args as clap::Args>::augment_args(clap::Command::new("bench").no_binary_name(true));
        clap::FromArgMatches::from_arg_matches(&command.try_get_matches_from(line.split(' '))?)
    }

    /// Returns `None` if the warm-up lasts until the rate is flat.
    fn warmup(&self) -> Option<Duration> {
        self.warmup.map(Duration::from_secs_f64).or(self.quick.then_some(warm_up::QUICK))
    }

    /// The brokers to run. The last is compared with each of the others.
    fn kinds(&self) -> Vec<Kind> {
        let is_chosen = |kind: &Kind| match kind {
            Kind::Kafka | Kind::Replicated => self.against.iter().any(|name| name == kind.name()),
            Kind::Baseline => self.baseline.is_some(),
            Kind::Ottla => true,
        };
        [Kind::Kafka, Kind::Baseline, Kind::Replicated, Kind::Ottla].into_iter().filter(is_chosen).collect()
    }

    /// Prepares to run brokers: installs Kafka if it is needed, and raises the open file limit that they inherit.
    fn site(&self, with_kafka: bool) -> io::Result<Site> {
        let class_path = match with_kafka {
            true => install::kafka_class_path().map_err(io::Error::other)?,
            false => String::new(),
        };
        ottla::env::open_files::allow_all();
        let baseline = self.baseline.as_ref().map(|path| {
            path.canonicalize()
                .map_err(|error| io::Error::other(format!("--baseline {}: {error}", path.display())))
        });
        Ok(Site {
            dir: self.dir.clone().unwrap_or_else(|| target().join("bench")),
            port: self.port,
            set: self.set.iter().map(|text| property(text)).collect::<io::Result<_>>()?,
            class_path,
            baseline: baseline.transpose()?,
            sync_delay: self.sync_delay_ms.map(SyncDelay::build).transpose()?,
        })
    }

    fn cx<'a>(&'a self, kind: Kind, site: &'a Site) -> Cx<'a> {
        let window = self.seconds.map(Duration::from_secs_f64);
        Cx {
            kind,
            site,
            warmup: WarmUp::new(self.warmup(), self.quick),
            window,
            gigabytes: self.gigabytes,
            overrides: *self.overrides,
            sites: &self.sites,
            quick: self.quick,
        }
    }
}

/// Runs what was asked for. -> whether all of it ran and every check of what was acknowledged and read held
pub(crate) fn run(args: &Args) -> bool {
    if args.scenarios.is_empty() && !args.against_release {
        list();
        return true;
    }
    if let Err(error) = args.scenarios.iter().try_for_each(|name| args.overrides.check(name)) {
        println!("{error}");
        return false;
    }
    if let Some(times) = args.work {
        return args.scenarios.get(1).is_some_and(|part| parts::work(part, times));
    }
    let done = match args.scenarios.as_slice() {
        _ if args.against_release => against_release::run(args),
        [only] if only == "curve" => curve::measure(args),
        [only] if only == "parts" => parts::run(args.check, args.update),
        [only] if only == "headline" => headline::measure(args),
        [only] if only == "scale" => scale::run(args),
        [only] if only == "sites" => sites::run(args),
        [only] if only == "balance" => balance::run(args),
        [only] if only == "backup" => backup::run(args),
        [only] if only == "chart" => redraw(),
        names => chosen(names).and_then(|chosen| scenarios(args, &chosen)),
    };
    done.unwrap_or_else(|error| {
        println!("{error}");
        false
    })
}

/// Regenerates the tables and the charts from the stored results.
fn redraw() -> io::Result<bool> {
    published::write(headline::generated()?)?;
    published::write(curve::generated()?)
}

fn list() {
    println!(
        "cargo dev bench SCENARIO… [--against kafka,replicated] [--baseline PATH] [--runs N]\ncargo dev bench --against-release\n"
    );
    for scenario in ALL {
        println!("{:18} {}", scenario.name, scenario.about);
    }
    println!("{:18} idle CPU, first write and failover with 10, 30 and 100 brokers", "scale");
    println!("{:18} {}", sites::SCENARIO.name, sites::SCENARIO.about);
    println!("{:18} evenness, bytes moved and latency when a fourth broker joins under load", "balance");
    println!("{:18} the rates of a backup and a restore against a mirror's, and their memory", "backup");
    println!("{:18} instructions that hot parts take, under callgrind", "parts");
    println!("{:18} latency against the rate, beside Kafka; updates the manual", "curve");
    println!(
        "{:18} the highest rates of both durability modes, beside Kafka; updates the manual",
        "headline"
    );
    println!("{:18} regenerates those tables and charts from the results in benches/", "chart");
}

fn chosen(names: &[String]) -> io::Result<Vec<&'static Scenario>> {
    if names == ["all"] {
        return Ok(ALL.iter().collect());
    }
    let find = |name: &String| {
        let found = ALL.iter().find(|scenario| scenario.name == name);
        found.ok_or_else(|| io::Error::other(format!("there is no scenario {name}")))
    };
    names.iter().map(find).collect()
}

fn property(text: &str) -> io::Result<(Option<Kind>, String, String)> {
    let (whose, rest) = match text.split_once(':') {
        Some(("kafka", rest)) => (Some(Kind::Kafka), rest),
        Some(("ottla", rest)) => (Some(Kind::Ottla), rest),
        _ => (None, text),
    };
    let (key, value) =
        rest.split_once('=').ok_or_else(|| io::Error::other(format!("--set {text}: no KEY=VALUE")))?;
    Ok((whose, key.to_owned(), value.to_owned()))
}

/// What a reader of the numbers must know.
fn about(args: &Args, warmup: Option<Duration>, kinds: &[Kind]) -> Value {
    let says = |program: PathBuf, argument: &str| {
        let mut command = Command::new(program);
        command.arg(argument);
        quietly(command).unwrap_or_default().lines().next().unwrap_or_default().to_owned()
    };
    let mut about = json!({
        "at_unix_s": SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |d| d.as_secs()),
        "processors": std::thread::available_parallelism().map_or(1, usize::from),
        "runs": args.runs,
        "warmup_s": warmup.map_or(warm_up::MIN_S, |it| it.as_secs_f64()),
        "warmup_until_flat": warmup.is_none(),
        "quick": args.quick,
        "set": args.set,
        "overrides": args.overrides,
        "sync_delay_ms": args.sync_delay_ms,
        "ottla": says(broker::ottla_binary(), "--version"),
    });
    if args.scenarios == [sites::SCENARIO.name] {
        about["sites"] = json!(args.sites);
    }
    if kinds.contains(&Kind::Kafka) {
        about["java"] = json!(says(broker::java(), "--version"));
    }
    if let Some(baseline) = args.baseline.as_ref().and_then(|path| path.canonicalize().ok()) {
        about["baseline"] = json!(says(baseline, "--version"));
    }
    about
}

fn scenarios(args: &Args, chosen: &[&Scenario]) -> io::Result<bool> {
    let kinds = args.kinds();
    let site = args.site(kinds.contains(&Kind::Kafka))?;
    let about = about(args, args.warmup(), &kinds);
    println!("{about}");
    let (mut good, mut results) = (true, Map::new());
    for scenario in chosen {
        let all = alternate(scenario, args, &site);
        good &= all.iter().all(|of| of.runs.len() == args.runs);
        print!("{}", report::table(scenario, &all));
        results.insert(scenario.name.to_owned(), report::json(scenario, &all));
        if let Some(path) = &args.json {
            report::write(path, &about, &results)?;
        }
    }
    if args.quick {
        println!("quick: these numbers say that it works, not how fast it is");
    }
    Ok(good)
}

/// Runs the brokers in turns. A failed run is printed and left out.
fn alternate(scenario: &Scenario, args: &Args, site: &Site) -> Vec<Runs> {
    let mut all: Vec<Runs> = args.kinds().into_iter().map(|kind| Runs { kind, runs: Vec::new() }).collect();
    for turn in 1..=args.runs {
        for of in &mut all {
            let line = match once(scenario, &args.cx(of.kind, site)) {
                Ok(metrics) => report::run_line(scenario, of.runs.push_mut(metrics)),
                Err(error) => format!("FAILED: {error}"),
            };
            println!("{} {} {turn}: {line}", scenario.name, of.kind.name());
        }
    }
    all
}

/// One run, alone on the machine as far as others keep to the same lock.
fn once(scenario: &Scenario, cx: &Cx<'_>) -> io::Result<Metrics> {
    let _locked = lock_machine()?;
    let mut metrics = (scenario.run)(cx)?;
    cx.warmup.report(&mut metrics);
    Ok(metrics)
}

/// Locks the file that `BENCH_LOCK` names, if it is set.
fn lock_machine() -> io::Result<Option<std::fs::File>> {
    let lock = std::env::var_os("BENCH_LOCK").map(|path| {
        let file = std::fs::OpenOptions::new().create(true).append(true).open(path)?;
        flock(&file, FlockOperation::LockExclusive)?;
        io::Result::Ok(file)
    });
    lock.transpose()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_published_figures_match_the_stored_results() {
        if std::env::var_os("UPDATE_EXPECT").is_some() {
            redraw().unwrap();
        }
        for (path, content) in [headline::generated().unwrap(), curve::generated().unwrap()].concat() {
            let found = std::fs::read_to_string(crate::process::root().join(path)).unwrap_or_default();
            assert!(found == content, "{path} is stale: run `cargo dev bench chart`");
        }
    }

    #[test]
    fn ottla_runs_after_the_brokers_that_it_is_compared_with() {
        let kinds = |line| Args::from_line(line).unwrap().kinds();
        assert_eq!(kinds("fetch"), [Kind::Ottla]);
        assert_eq!(kinds("--against kafka fetch"), [Kind::Kafka, Kind::Ottla]);
        assert_eq!(
            kinds("fetch --against replicated,kafka --baseline old"),
            [Kind::Kafka, Kind::Baseline, Kind::Replicated, Kind::Ottla]
        );
    }

    #[test]
    fn an_override_is_rejected_where_it_has_no_effect() {
        let applies = |line, scenario| Args::from_line(line).unwrap().overrides.check(scenario).is_ok();
        assert!(applies(
            "--partitions 100 --connections 16 --in-flight 5 --batch-bytes 16384",
            "produce-max"
        ));
        assert!(applies("--partitions 1000 --rate 100", "production"));
        assert!(applies("--record-bytes 100 --partitions 16", "curve"));
        assert!(!applies("--record-bytes 100", "produce-max"));
        assert!(applies("--quick", "headline"));
        assert!(!applies("--partitions 1", "headline"));
        assert!(!applies("--in-flight 5", "production"));
        assert!(!applies("--batch-bytes 16384", "produce-lz4"));
        assert!(Args::from_line("--connections 0").is_err());
    }

    #[test]
    fn properties_are_for_one_or_both() {
        let read = |text| property(text).unwrap();
        assert_eq!(read("a.b=c=d"), (None, "a.b".to_owned(), "c=d".to_owned()));
        assert_eq!(read("ottla:a=b"), (Some(Kind::Ottla), "a".to_owned(), "b".to_owned()));
        assert_eq!(read("kafka:a="), (Some(Kind::Kafka), "a".to_owned(), String::new()));
        assert_eq!(read("a=b:c"), (None, "a".to_owned(), "b:c".to_owned()));
        assert!(property("a").is_err());
    }

    #[test]
    fn metrics_that_count_are_named_once() {
        for scenario in ALL {
            let names: Vec<_> = scenario.more.iter().chain(scenario.less).collect();
            for name in &names {
                assert_eq!(
                    names.iter().filter(|other| other == &name).count(),
                    1,
                    "{}: {name}",
                    scenario.name
                );
            }
        }
    }
}

//! `ottla dead-letters`.

use std::num::NonZeroU32;

use super::interrupt::interrupted;
use super::output::{Output, error_info};
use super::{CommonArgs, Context, json};
use crate::admin::dead_letters::{
    self, Budget, DEFAULT_REPLAYS_MAX, Event, LetterGroup, ReplayOptions, Report, Selection,
};
use crate::admin::record::time::{parse_time, time_warning};
use crate::admin::{AdminError, text};
use crate::telemetry::text::counted;
use crate::types::{Ms, Offset};

#[derive(clap::Args)]
pub(in crate::cli) struct DeadLettersArgs {
    #[command(subcommand)]
    action: Action,
    #[command(flatten)]
    pub(in crate::cli) common: CommonArgs,
}

#[derive(clap::Subcommand)]
enum Action {
    /// Count the letters of a topic by origin and error
    List(SelectionArgs),
    /// Deliver the records of dead letters again, each once
    Replay {
        #[command(flatten)]
        selection: SelectionArgs,
        /// Show what would be replayed, and change nothing
        #[arg(long)]
        dry_run: bool,
        /// Replay at most this many letters
        #[arg(short = 'n', long, value_name = "COUNT")]
        limit: Option<u64>,
        /// Replay at most this many letters per second
        #[arg(long, value_name = "COUNT")]
        rate: Option<NonZeroU32>,
        /// Produce the records of share groups again, for all groups of their topic, and allow producing to a compacted topic
        #[arg(long)]
        produce: bool,
        /// Also replay the letters that are marked as replayed. Each round replays a letter once, however often it is run
        #[arg(long, value_name = "ROUND", num_args = 0..=1, require_equals = true, default_missing_value = "1", value_parser = clap::value_parser!(u32).range(1..))]
        again: Option<u32>,
        /// With --again, only letters that were replayed from this time on
        #[arg(long, value_name = "TIME", requires = "again")]
        replayed_since: Option<String>,
    },
}

#[derive(clap::Args)]
struct SelectionArgs {
    /// The dead-letter topic
    topic: String,
    /// Only letters from this topic; may be repeated
    #[arg(long, value_name = "TOPIC")]
    origin: Vec<String>,
    /// Only letters of this group; that of a connector is connect-NAME
    #[arg(short, long)]
    group: Option<String>,
    /// Only letters whose exception or message contains this text, in any case
    #[arg(long, value_name = "TEXT")]
    error: Option<String>,
    /// Only letters from this time on, such as 2026-01-31T08:00:00Z or 2h
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// Only letters before this time
    #[arg(long, value_name = "TIME")]
    until: Option<String>,
    /// Only this partition of the dead-letter topic
    #[arg(short, long)]
    partition: Option<i32>,
    /// The first offset of the dead-letter topic
    #[arg(long, value_name = "OFFSET", value_parser = clap::value_parser!(i64).range(0..))]
    from_offset: Option<Offset>,
    /// The last offset of the dead-letter topic
    #[arg(long, value_name = "OFFSET", value_parser = clap::value_parser!(i64).range(0..))]
    to_offset: Option<Offset>,
    /// Stop a letter whose record has been replayed this often
    #[arg(long, value_name = "COUNT", default_value_t = DEFAULT_REPLAYS_MAX, value_parser = clap::value_parser!(u32).range(1..))]
    max_replays: u32,
    /// The compacted topic that remembers the replays [default: TOPIC.replays]
    #[arg(long, value_name = "TOPIC")]
    state_topic: Option<String>,
}

fn time_of(cx: &Context<'_>, text: &str, now: Ms) -> Result<Ms, AdminError> {
    time_warning(text, now).inspect(|it| cx.out.warn_once(it));
    parse_time(text, now)
}

impl SelectionArgs {
    fn selection(&self, cx: &Context<'_>) -> Result<Selection, AdminError> {
        let now = cx.env.clock.now();
        let time =
            |text: &Option<String>, default: Ms| text.as_ref().map_or(Ok(default), |it| time_of(cx, it, now));
        let times = time(&self.since, Ms::MIN)?..time(&self.until, Ms::MAX)?;
        let offsets =
            self.from_offset.unwrap_or(0)..self.to_offset.map_or(Offset::MAX, |it| it.saturating_add(1));
        if times.is_empty() {
            return Err(AdminError::Usage("--since must be before --until".to_owned()));
        }
        if offsets.is_empty() {
            return Err(AdminError::Usage("--from-offset must not be after --to-offset".to_owned()));
        }
        Ok(Selection {
            topic: self.topic.clone(),
            state_topic: self
                .state_topic
                .clone()
                .unwrap_or_else(|| dead_letters::default_state_topic(&self.topic)),
            replays_max: self.max_replays,
            round: 0,
            partition: self.partition,
            offsets,
            times,
            origins: self.origin.clone(),
            group: self.group.clone(),
            error: self.error.clone(),
        })
    }
}

pub(in crate::cli) async fn run(cx: &Context<'_>, args: &DeadLettersArgs) -> Result<(), AdminError> {
    match &args.action {
        Action::List(selection) => list(cx, &selection.selection(cx)?).await,
        Action::Replay { selection, dry_run, limit, rate, produce, again, replayed_since } => {
            let replayed_since =
                replayed_since.as_ref().map(|it| time_of(cx, it, cx.env.clock.now())).transpose()?;
            let options = ReplayOptions {
                is_dry_run: *dry_run,
                always_produces: *produce,
                replayed_since,
                limit: *limit,
                rate: *rate,
            };
            replay(cx, &Selection { round: again.unwrap_or(0), ..selection.selection(cx)? }, &options).await
        }
    }
}

async fn list(cx: &Context<'_>, selection: &Selection) -> Result<(), AdminError> {
    let client = cx.connect().await?;
    let progress = cx.out.progress(&format!("Reading {}", selection.topic), 1);
    let summary = dead_letters::summarize(&client, selection, Budget::COMMAND, &|done, total| {
        progress.set(done, total)
    })
    .await?;
    drop(progress);
    let groups = summary.groups.iter().map(|it| group_json(it, summary.has_state)).collect();
    let result = json::DeadLetters {
        dead_letters: groups,
        ungrouped: summary.ungrouped,
        unrecognized: summary.unrecognized.count,
    };
    cx.out.result(&result, |out| {
        let rows = result.dead_letters.iter().map(|it| {
            let error = Vec::from_iter([it.exception, it.message].into_iter().flatten()).join(": ");
            let counts = [Some(it.letters), it.pending, it.replayed, it.stopped]
                .map(|it| it.map_or("-".to_owned(), |it| it.to_string()));
            let age = text::duration(client.now().saturating_sub(it.newest_ms).max(0));
            let names = [it.origin, it.group.unwrap_or("-"), it.kind].map(str::to_owned);
            names.into_iter().chain(counts).chain([age, error]).collect()
        });
        out.table(
            &["ORIGIN", "GROUP", "KIND", "LETTERS", "PENDING", "REPLAYED", "STOPPED", "NEWEST", "ERROR"],
            rows,
        );
    });
    summary.warnings.iter().for_each(|it| cx.out.warn_once(it));
    Ok(())
}

fn group_json(group: &LetterGroup, has_state: bool) -> json::DeadLetterGroup<'_> {
    json::DeadLetterGroup {
        kind: group.kind.name(),
        origin: &group.origin,
        group: group.group.as_deref(),
        exception: group.exception.as_deref(),
        message: group.message.as_deref(),
        letters: group.letters,
        pending: has_state.then(|| group.pending()),
        replayed: has_state.then_some(group.replayed),
        stopped: has_state.then_some(group.stopped),
        oldest_ms: group.oldest,
        newest_ms: group.newest,
        first_partition: group.first.0,
        first_offset: group.first.1,
    }
}

async fn replay(cx: &Context<'_>, selection: &Selection, options: &ReplayOptions) -> Result<(), AdminError> {
    let (client, mut report) = (cx.connect().await?, Report::default());
    let progress = cx.out.detailed_progress(&format!(
        "{} {}",
        if options.is_dry_run { "Reading" } else { "Replaying" },
        selection.topic
    ));
    let observe = |event: Event<'_>| match event {
        Event::Progress { done, total, replayed } => {
            progress.set_detail(&counted(replayed as usize, "letter"));
            progress.set(done, total);
        }
        Event::Warning(text) => progress.suspend(|| cx.out.warn_once(text)),
    };
    let interrupted = interrupted()?;
    let result = tokio::select! {
        biased;
        () = interrupted => Err(AdminError::Other("Interrupted. Repeat the command to continue".to_owned())),
        result = dead_letters::replay(cx.env, &client, selection, options, &mut report, &observe) => result,
    };
    drop(progress);
    report.unrecognized.warning().inspect(|it| cx.out.warn_once(it));
    if report.failed > 0 || report.deferred > 0 && !options.is_dry_run {
        cx.out.set_failed();
    }
    let failures = report.failures.iter().map(|it| json::ReplayFailure {
        origin: &it.origin,
        letters: it.letters,
        first_partition: it.first.0,
        first_offset: it.first.1,
        error: error_info(&it.error),
    });
    let json = json::Replay {
        dry_run: options.is_dry_run,
        redelivered: report.redelivered,
        produced: report.produced,
        resumed: report.resumed,
        replayed_earlier: report.replayed_earlier,
        duplicates: report.duplicates,
        stopped: report.stopped,
        deferred: report.deferred,
        failed: report.failed,
        unrecognized: report.unrecognized.count,
        failures: failures.collect(),
        other_groups: &report.other_groups,
        error: result.as_ref().err().map(error_info),
    };
    cx.out.result(&json, |out| {
        if result.is_ok() || report.replayed() + report.resumed + report.failed > 0 {
            print_report(out, &report, selection, options);
        }
    });
    result
}

fn print_report(out: &Output, report: &Report, selection: &Selection, options: &ReplayOptions) {
    let letters = |count: u64| counted(count as usize, "letter");
    if report.resumed > 0 {
        out.line(&format!("Completed an interrupted replay of {}", letters(report.resumed)));
    }
    let routes = [
        (report.redelivered, "to their share group alone"),
        (report.produced, "produced to their topic again"),
    ];
    let routes =
        Vec::from_iter(routes.iter().filter(|it| it.0 > 0).map(|(count, how)| format!("{count} {how}")));
    let verb = if options.is_dry_run { "Would replay" } else { "Replayed" };
    out.line(&format!(
        "{verb} {}{}{}",
        letters(report.replayed()),
        if routes.is_empty() { "" } else { ": " },
        routes.join(", ")
    ));
    let limit = format!(
        "stopped after {}. Fix the cause, and raise --max-replays",
        counted(selection.replays_max as usize, "replay")
    );
    let earlier = match selection.round {
        0 => "replayed earlier".to_owned(),
        round => {
            format!("replayed earlier with --again. The next round is --again={}", round.saturating_add(1))
        }
    };
    for (count, why) in [
        (report.replayed_earlier, earlier.as_str()),
        (report.duplicates, "the same record as another letter"),
        (report.stopped, limit.as_str()),
        (report.deferred, "left for a later replay"),
        (report.failed, "failed"),
    ] {
        if count > 0 {
            out.line(&format!("Skipped {}: {why}", letters(count)));
        }
    }
    for it in &report.failures {
        let (count, (partition, offset)) = (letters(it.letters), it.first);
        out.note(&format!(
            "ottla: Cannot replay {count} to {}, from offset {offset} of partition {partition}: {}",
            it.origin, it.error
        ));
    }
}

//! `ottla consume`.

mod template;

use std::io::{self, BufWriter, IsTerminal as _, Stdout, Write as _};
use std::process::ExitCode;
use std::time::Duration;

use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use self::template::{Fields, Template};
use super::conversion::{self, DecodeArgs};
use super::interrupt::{exit_soon_after_signal, interrupted};
use super::output::Output;
use super::{CommonArgs, Context, record_format, values};
use crate::admin::consumer::{Consumer, ConsumerOptions, RecordSink, Start};
use crate::admin::record::conversion::{Decoded, Decoder, RecordPart};
use crate::admin::record::time::{parse_time, time_warning};
use crate::admin::record::{StoredRecord, decoded_format};
use crate::admin::{AdminError, share_reader};
use crate::cli::Environment;
use crate::env::Env;
use crate::types::{PartitionIndex, TopicPartition};

/// A part of a record that is printed on its line.
#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(in crate::cli) enum Field {
    Topic,
    Timestamp,
    Partition,
    Offset,
    Headers,
    Key,
    Value,
}

const FORMAT_HELP: &str = r"Tokens of --format, which adds no newline:
  %s, %v  value        %S, %V  length of the value    %t  topic
  %k      key          %K      length of the key      %p  partition
  %h      headers      %H      number of headers      %o  offset
  %T, %d  timestamp    %R      %S in four bytes       %i  count of records
  %%, %{, %}, \n, \r, \t, \xNN and \\ print one character.
  rpk's modifiers work too, as in %v{hex}, %V{big32}, %h{%k=%v } and %d{strftime[%F %T]}.";

#[derive(clap::Args)]
#[command(after_help = FORMAT_HELP)]
pub(in crate::cli) struct ConsumeArgs {
    /// The topics to read
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    /// Read only these partitions
    #[arg(short, long, value_delimiter = ',', conflicts_with = "group")]
    partition: Vec<PartitionIndex>,
    /// Join this consumer group, start at its committed offsets, and commit what is printed
    #[arg(short, long)]
    group: Option<String>,
    /// Read as a member of the share group --group, and acknowledge what is printed
    #[arg(long)]
    share: bool,
    /// Start at the first record instead of waiting for new ones
    #[arg(long, group = "start")]
    from_beginning: bool,
    /// Start at this offset, or at `start` or `end`; -N starts N offsets before the end
    #[arg(short, long, group = "start", conflicts_with = "group", allow_negative_numbers = true, value_parser = parse_offset)]
    offset: Option<Start>,
    /// Start at this time: 2026-01-31T08:00:00Z, milliseconds since 1970, or an age such as 15m
    #[arg(long, group = "start", value_name = "TIME")]
    since: Option<String>,
    /// Stop after this many records
    #[arg(short = 'n', long, value_name = "N")]
    max_messages: Option<u64>,
    /// Stop at the current end of the partitions; starts at the beginning by default
    #[arg(short = 'e', long)]
    until_end: bool,
    /// Stop when no record has arrived for this long
    #[arg(long, value_name = "MS", value_parser = values::millis::<u64>)]
    timeout_ms: Option<u64>,
    /// Skip the records of aborted and open transactions
    #[arg(long)]
    read_committed: bool,
    /// The fields of each line, which are separated by tabs
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "value",
        value_name = "FIELDS",
        conflicts_with = "json"
    )]
    print: Vec<Field>,
    /// Print each record in a format of kcat or rpk, such as '%p %o %k %s\n', or as `json`
    #[arg(short, long, allow_hyphen_values = true, conflicts_with_all = ["print", "json"], value_parser = parse_format)]
    format: Option<Format>,
    #[command(flatten)]
    schemas: DecodeArgs,
    #[command(flatten)]
    common: CommonArgs,
}

#[derive(Clone)]
enum Format {
    Json,
    Template(Template),
}

fn parse_format(text: &str) -> Result<Format, String> {
    match text {
        "json" => Ok(Format::Json),
        // A group would commit its records while the command printed only this word, or the next option, for each.
        _ if text.chars().all(char::is_alphabetic) || (text.starts_with('-') && !text.contains('%')) => {
            Err(r"use json, or a format with tokens such as '%k %s\n'".to_owned())
        }
        _ => Template::parse(text).map(Format::Template),
    }
}

fn parse_offset(text: &str) -> Result<Start, &'static str> {
    match (text.parse::<i64>(), text.to_ascii_lowercase().as_str()) {
        (Ok(offset @ 0..), _) => Ok(Start::Offset(offset)),
        (Ok(offset), _) => Ok(Start::BeforeEnd(offset.saturating_neg())),
        (_, "start" | "beginning" | "earliest" | "oldest") => Ok(Start::Beginning),
        (_, "end" | "latest" | "newest") => Ok(Start::End),
        _ => Err("use an offset, -N, start or end; for a time, pass --since"),
    }
}

pub(in crate::cli) fn run(env: &Env, environment: &Environment, args: &ConsumeArgs) -> ExitCode {
    let json = args.common.json || matches!(args.format, Some(Format::Json));
    let common = CommonArgs { json, ..args.common.clone() };
    super::run(env, environment, &common, async |context| consume(context, args).await)
}

/// The group of `--share`. Fails for the options that only the group's own state and settings can decide.
fn share_group(args: &ConsumeArgs) -> Result<Option<&str>, AdminError> {
    let group = match args.group.as_deref() {
        _ if !args.share => return Ok(None),
        None => return Err(AdminError::Usage("--share needs --group".to_owned())),
        Some(group) => group,
    };
    let start = format!(
        "the group decides where its members start. Before it first joins, run `ottla configs set --group {group} \
         share.auto.offset.reset=earliest`, and later `ottla groups reset-offsets`"
    );
    let isolation =
        format!("run `ottla configs set --group {group} share.isolation.level=read_committed` instead");
    let conflicts = [
        (args.from_beginning, "--from-beginning", start.as_str()),
        (args.since.is_some(), "--since", &start),
        (args.read_committed, "--read-committed", &isolation),
        (args.until_end, "--until-end", "a queue has no end, because records come back. Use --timeout-ms"),
    ];
    match conflicts.iter().find(|it| it.0) {
        Some((_, option, why)) => {
            Err(AdminError::Usage(format!("{option} cannot be used with --share: {why}")))
        }
        None => Ok(Some(group)),
    }
}

async fn consume(context: &Context<'_>, args: &ConsumeArgs) -> Result<(), AdminError> {
    let share_group = share_group(args)?;
    if let Some(warning) = args.since.as_deref().and_then(|it| time_warning(it, context.env.clock.now())) {
        context.out.warn_once(&warning);
    }
    let start = match (args.offset, &args.since) {
        (Some(start), _) => start,
        (_, Some(time)) => Start::Time(parse_time(time, context.env.clock.now())?),
        _ if args.from_beginning || args.until_end => Start::Beginning,
        _ => Start::End,
    };
    if matches!(start, Start::End) && args.group.is_none() && io::stdout().is_terminal() {
        context.out.note("Waiting for new records. Pass --from-beginning to read the existing ones.");
    }
    let mut decoder = None;
    if !args.schemas.decode.is_empty() {
        decoder = Some(Box::pin(conversion::decoder(context, &args.schemas)).await?);
    } else if args.schemas.registry.is_set() {
        return Err(AdminError::Usage("--schema-registry and --schema-context need --decode".to_owned()));
    }
    let options = ConsumerOptions {
        topics: args.topics.clone(),
        partitions: args.partition.clone(),
        group: args.group.clone(),
        start,
        read_committed: args.read_committed,
        max_records: args.max_messages,
        until_end: args.until_end,
        idle_timeout: args.timeout_ms.map(Duration::from_millis),
        decoder,
        ..ConsumerOptions::default()
    };
    let layout = match &args.format {
        Some(Format::Template(template)) => Layout::Template(template.clone()),
        _ => Layout::Fields(LineFormat { fields: args.print.clone(), ..LineFormat::default() }),
    };
    match share_group {
        Some(group) => Box::pin(print_shared_records(context, group, &options, layout)).await.map(drop),
        None => print_records(context, &options, layout).await.map(drop),
    }
}

async fn print_shared_records(
    context: &Context<'_>,
    group: &str,
    options: &ConsumerOptions,
    layout: Layout,
) -> Result<u64, AdminError> {
    let client = context.connect().await?;
    let mut printer = RecordPrinter::new(context, options, layout);
    let interrupted = interrupted()?;
    exit_soon_after_signal()?;
    let stop = async {
        tokio::select! {
            biased;
            () = interrupted => {}
            () = stdout_closed() => {}
        }
    };
    share_reader::read((context.env, &client), group, options, &mut printer, stop).await
}

/// Completes when the reader of a pipe has gone. Finding that out with the next write would cost a record a delivery attempt.
async fn stdout_closed() {
    // SAFETY: the command never closes or replaces its standard output.
    let registered = unsafe { AsyncFd::register_with_interest(io::stdout(), Interest::ERROR) };
    // A file cannot be watched.
    if let Ok(stdout) = registered
        && stdout.ready(Interest::ERROR).await.is_ok()
    {
        return;
    }
    std::future::pending().await
}

/// How a record is printed without `--json`.
pub(in crate::cli) enum Layout {
    Fields(LineFormat),
    Template(Template),
}

/// A line of fields with a separator between them.
pub(in crate::cli) struct LineFormat {
    pub(in crate::cli) fields: Vec<Field>,
    /// Labels the numbers as Kafka's console consumer does.
    pub(in crate::cli) has_labels: bool,
    pub(in crate::cli) field_separator: String,
    pub(in crate::cli) header_separator: String,
    pub(in crate::cli) line_separator: String,
    pub(in crate::cli) null_literal: String,
}

impl Default for LineFormat {
    fn default() -> LineFormat {
        LineFormat {
            fields: Vec::new(),
            has_labels: false,
            field_separator: "\t".to_owned(),
            header_separator: ",".to_owned(),
            line_separator: "\n".to_owned(),
            null_literal: "null".to_owned(),
        }
    }
}

/// Prints records until a limit or a signal stops the consumer, and returns their number.
pub(in crate::cli) async fn print_records(
    context: &Context<'_>,
    options: &ConsumerOptions,
    layout: Layout,
) -> Result<u64, AdminError> {
    let client = context.connect().await?;
    let mut printer = RecordPrinter::new(context, options, layout);
    let mut consumer = Consumer::new(&client, options, &mut printer);
    let interrupted = interrupted()?;
    exit_soon_after_signal()?;
    let result = tokio::select! {
        biased;
        () = interrupted => Ok(()),
        result = consumer.run() => result,
    };
    result.and(consumer.close().await).map(|()| consumer.count())
}

struct RecordPrinter<'a> {
    out: &'a Output,
    stdout: BufWriter<Stdout>,
    is_terminal: bool,
    layout: Layout,
    decoder: Option<&'a dyn Decoder>,
    count: i64,
}

impl<'a> RecordPrinter<'a> {
    fn new(context: &'a Context<'_>, options: &'a ConsumerOptions, layout: Layout) -> RecordPrinter<'a> {
        let (stdout, decoder) =
            (BufWriter::with_capacity(64 << 10, io::stdout()), options.decoder.as_deref());
        let is_terminal = io::stdout().is_terminal();
        RecordPrinter { out: context.out, is_terminal, stdout, layout, decoder, count: 0 }
    }

    /// Reports each part that cannot be decoded. It is printed as it is stored.
    fn decode(&self, partition: &TopicPartition, record: &StoredRecord<'_>) -> Option<[Decoded; 2]> {
        let decoded = self.decoder?.decode(&partition.topic, record);
        for (part, decoded) in RecordPart::BOTH.map(RecordPart::name).into_iter().zip(&decoded) {
            let Some(why) = decoded.error() else { continue };
            self.out.set_failed();
            self.out.note(&format!(
                "ottla: Cannot decode the {part} at offset {} of {partition}: {why}",
                record.offset
            ));
        }
        Some(decoded)
    }
}

impl RecordSink for RecordPrinter<'_> {
    fn write(&mut self, partition: &TopicPartition, record: &StoredRecord<'_>) -> io::Result<()> {
        let decoded = self.decode(partition, record);
        let RecordPrinter { out, stdout, is_terminal, layout, count, .. } = self;
        *count += 1;
        if out.is_json() {
            return match &decoded {
                Some(decoded) => writeln!(stdout, "{}", decoded_format::to_line(partition, record, decoded)),
                None => writeln!(stdout, "{}", record_format::to_line(partition, record)),
            };
        }
        let json = |part: RecordPart| decoded.as_ref()?[part as usize].json().map(str::as_bytes);
        let (key, value) = (json(RecordPart::Key).or(record.key), json(RecordPart::Value).or(record.value));
        let format = match &*layout {
            Layout::Fields(format) => format,
            Layout::Template(template) => {
                let fields = Fields { partition, record, key, value, ordinal: *count };
                return template.write(stdout, fields, *is_terminal);
            }
        };
        let write_bytes = |stdout: &mut BufWriter<Stdout>, bytes: Option<&[u8]>| match bytes {
            Some(bytes) if *is_terminal => record_format::write_escaped(stdout, bytes),
            bytes => stdout.write_all(bytes.unwrap_or(format.null_literal.as_bytes())),
        };
        let label = |label| if format.has_labels { label } else { "" };
        for (index, field) in format.fields.iter().enumerate() {
            if index > 0 {
                stdout.write_all(format.field_separator.as_bytes())?;
            }
            match field {
                Field::Topic => write_bytes(stdout, Some(partition.topic.as_bytes()))?,
                Field::Timestamp if record.is_log_append_time => {
                    write!(stdout, "{}{}", label("LogAppendTime:"), record.timestamp)?
                }
                Field::Timestamp => write!(stdout, "{}{}", label("CreateTime:"), record.timestamp)?,
                Field::Partition => write!(stdout, "{}{}", label("Partition:"), partition.partition)?,
                Field::Offset => write!(stdout, "{}{}", label("Offset:"), record.offset)?,
                Field::Headers if record.headers.is_empty() => {
                    stdout.write_all(label("NO_HEADERS").as_bytes())?
                }
                Field::Headers => {
                    for (index, (key, value)) in record.headers.enumerate() {
                        stdout.write_all(if index > 0 { format.header_separator.as_bytes() } else { b"" })?;
                        write_bytes(stdout, Some(key))?;
                        stdout.write_all(b":")?;
                        write_bytes(stdout, value)?;
                    }
                }
                Field::Key => write_bytes(stdout, key)?,
                Field::Value => write_bytes(stdout, value)?,
            }
        }
        stdout.write_all(format.line_separator.as_bytes())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.stdout.flush()
    }

    fn warn(&mut self, text: &str) {
        self.out.note(text);
    }
}

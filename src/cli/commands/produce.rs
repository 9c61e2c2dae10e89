//! `ottla produce`.

use std::io::{self, IsTerminal as _, Read as _};
use std::process::ExitCode;
use std::sync::Arc;

use tokio::sync::mpsc;

use super::conversion::{self, EncodeArgs};
use super::key_separator::KeySeparator;
use super::{CommonArgs, Context, json, record_format};
use crate::admin::AdminError;
use crate::admin::producer::Producer;
use crate::admin::record::conversion::RecordPart;
use crate::admin::record::{NewRecord, decoded_format};
use crate::cli::Environment;
use crate::env::Env;
use crate::telemetry::text::counted;
use crate::types::PartitionIndex;
use crate::wire::compress::Codec;

const LINE_BYTES_MAX: usize = 64 << 20;
/// A Linux terminal silently truncates a longer line to this length, which includes the line break.
const TERMINAL_LINE_BYTES: usize = 4096;
const READ_BYTES: usize = 64 << 10;
/// The number of reads that may wait while earlier records are sent.
const READ_AHEAD: usize = 32;
/// The years 2001 to 2286 in seconds since 1970.
const EPOCH_SECONDS: std::ops::Range<i64> = 1_000_000_000..10_000_000_000;

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Format {
    /// Each line is a value
    Lines,
    /// Each line is a record as `ottla consume --json` prints it
    Json,
}

#[derive(clap::Args)]
pub(in crate::cli) struct ProduceArgs {
    /// The topic; JSON records may name their own instead
    topic: Option<String>,
    /// The format of the input [default: json with --json, otherwise lines]
    #[arg(long)]
    format: Option<Format>,
    /// The key of records that have none
    #[arg(short, long)]
    key: Option<String>,
    /// Split each line into a key and a value at the first SEPARATOR; \t is a tab
    #[arg(short = 'K', long, value_name = "SEPARATOR", conflicts_with = "key", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    key_separator: Option<String>,
    /// Add a header to every record; without =VALUE its value is null
    #[arg(short = 'H', long, value_name = "KEY=VALUE")]
    header: Vec<String>,
    /// Write every record to this partition
    #[arg(short, long, value_parser = clap::value_parser!(i32).range(0..))]
    partition: Option<PartitionIndex>,
    /// Ignore the partitions of JSON records, and partition by key
    #[arg(long, conflicts_with = "partition")]
    repartition: bool,
    /// none, gzip, snappy, lz4 or zstd
    #[arg(short = 'z', long, default_value = "none", value_name = "CODEC", value_parser = parse_codec)]
    compression: Codec,
    #[command(flatten)]
    schemas: EncodeArgs,
    #[command(flatten)]
    common: CommonArgs,
}

pub(in crate::cli) fn parse_codec(name: &str) -> Result<Codec, String> {
    let lower = name.to_ascii_lowercase();
    let codec = if lower == "none" { Some(Codec::None) } else { Codec::from_name(&lower) };
    codec.ok_or_else(|| format!("unknown codec {name}: use none, gzip, snappy, lz4 or zstd"))
}

pub(in crate::cli) fn run(env: &Env, environment: &Environment, args: &ProduceArgs) -> ExitCode {
    super::run(env, environment, &args.common, async |context| produce(context, args).await)
}

async fn produce(context: &Context<'_>, args: &ProduceArgs) -> Result<(), AdminError> {
    let is_json = args.format.map_or(context.out.is_json(), |format| format == Format::Json);
    if !is_json && args.topic.is_none() {
        return Err(AdminError::Usage("Name the topic: ottla produce TOPIC".to_owned()));
    }
    if is_json && args.key_separator.is_some() {
        return Err(AdminError::Usage(
            "--key-separator does not apply to JSON records. Pass --format lines".to_owned(),
        ));
    }
    let topic: Option<Arc<str>> = args.topic.as_deref().map(Arc::from);
    let separator = args.key_separator.as_deref().map(KeySeparator::new);
    for warning in args.header.iter().filter_map(|header| header_warning(header)) {
        context.out.warn_once(&warning);
    }
    let [encodes_keys, encodes_values] = RecordPart::BOTH.map(|part| args.schemas.selection(part).is_some());
    let mut encoders = Vec::new();
    if encodes_keys || encodes_values {
        encoders = Box::pin(conversion::encoders(context, &args.schemas, args.topic.as_deref())).await?;
    } else if args.schemas.registry.is_set() {
        return Err(AdminError::Usage("--schema-registry and --schema-context need --encode".to_owned()));
    }
    let encode = |mut record: NewRecord| {
        encoders.iter().try_for_each(|it| it.encode(&mut record, None)).map(|()| record)
    };
    let default_key =
        encode(NewRecord { key: args.key.clone().map(String::into_bytes), ..NewRecord::default() })
            .map_err(|why| AdminError::Usage(format!("Invalid --key: {why}")))?
            .key;
    let parse = |line: &[u8]| {
        let mut record = match &separator {
            _ if (is_json || encodes_values) && line.trim_ascii().is_empty() => return Ok(None),
            _ if is_json && encoders.is_empty() => record_format::from_json(line)?,
            _ if is_json => decoded_format::from_json(line, &encoders)?,
            Some(separator) => {
                let Some((key, value)) = separator.split(context.out, line)? else { return Ok(None) };
                encode(NewRecord {
                    key: Some(key.to_vec()),
                    value: Some(value.to_vec()),
                    ..NewRecord::default()
                })?
            }
            None => encode(NewRecord { value: Some(line.to_vec()), ..NewRecord::default() })?,
        };
        if line.is_empty() {
            context.out.warn_once("An empty line is produced as a record with an empty value");
        }
        if record.timestamp.is_some_and(|ms| EPOCH_SECONDS.contains(&ms)) {
            context.out.warn_once(
                "A timestamp looks like seconds but is read as milliseconds, so its record dates from 1970",
            );
        }
        record.topic = topic.clone().unwrap_or(record.topic);
        if record.topic.is_empty() {
            return Err("the record has no \"topic\", and the command names none".to_owned());
        }
        record.partition = args.partition.or(record.partition.filter(|_| !args.repartition));
        record.key = record.key.or_else(|| default_key.clone());
        for header in &args.header {
            record.headers.push(header.split_once('=').map_or_else(
                || (header.as_str().into(), None),
                |(key, value)| (key.into(), Some(value.into())),
            ));
        }
        Ok(Some(record))
    };
    let client = context.connect().await?;
    let mut producer = Producer::new(context.env, &client, args.compression, -1).await?;
    if let Some(topic) = &args.topic {
        producer.partition_count(topic).await?;
    }
    if io::stdin().is_terminal() {
        context.out.note("Type one record per line. Ctrl-D ends the input.");
    }
    send_stdin(context, &mut producer, &parse).await?;
    let count = producer.acknowledged();
    context.out.result(&json::Produced { records: count }, |out| {
        out.note(&format!("Produced {}", counted(count as usize, "record")))
    });
    Ok(())
}

/// Other tools take `KEY:VALUE` or a list. Both are valid as one header here. The warning omits the value, which may be a token.
fn header_warning(header: &str) -> Option<String> {
    let (name, value) = header.split_once('=').unwrap_or((header, ""));
    if let Some((key, _)) = name.split_once(':') {
        return Some(format!(
            "The colon in -H {key}:... is part of the header's name. For a value, write -H {key}=VALUE"
        ));
    }
    let is_list = value.split_once(',').is_some_and(|(_, rest)| rest.contains('='));
    is_list.then(|| format!("The comma in -H {name}=... is part of the value. Repeat -H for each header"))
}

pub(in crate::cli) fn split_once<'a>(bytes: &'a [u8], separator: &str) -> Option<(&'a [u8], &'a [u8])> {
    let at = bytes.windows(separator.len().max(1)).position(|window| window == separator.as_bytes())?;
    Some((&bytes[..at], &bytes[at + separator.len()..]))
}

/// Turns a line into a record, into nothing, or into the reason why it is invalid.
pub(in crate::cli) type LineParser<'a> = dyn Fn(&[u8]) -> Result<Option<NewRecord>, String> + 'a;

/// Produces the lines of stdin. Whatever has arrived is sent at once, so batches grow only while the brokers are the bottleneck.
pub(in crate::cli) async fn send_stdin(
    context: &Context<'_>,
    producer: &mut Producer<'_>,
    parse: &LineParser<'_>,
) -> Result<(), AdminError> {
    let (sender, mut receiver) = mpsc::channel(READ_AHEAD);
    let tasks = context.env.tasks.clone();
    context
        .env
        .tasks
        .spawn("stdin", async move { _ = tasks.run_blocking(move || read_stdin(&sender)).await });
    let truncates_lines = cfg!(target_os = "linux") && io::stdin().is_terminal();
    let (mut reads, mut line, mut number) = (Vec::new(), Vec::new(), 1_u64);
    loop {
        let is_last = receiver.recv_many(&mut reads, READ_AHEAD).await == 0;
        if is_last && !line.is_empty() {
            reads.push(Ok(b"\n".to_vec()));
        }
        let queued = async {
            for read in reads.drain(..) {
                for piece in read
                    .map_err(|error| format!("cannot read the input: {error}"))?
                    .split_inclusive(|byte| *byte == b'\n')
                {
                    line.extend_from_slice(piece);
                    if line.len() > LINE_BYTES_MAX {
                        return Err(format!("it is longer than {} MiB", LINE_BYTES_MAX >> 20));
                    }
                    let Some(mut text) = line.strip_suffix(b"\r\n").or(line.strip_suffix(b"\n")) else {
                        continue;
                    };
                    if number == 1 {
                        if text.starts_with(b"\xff\xfe") || text.starts_with(b"\xfe\xff") {
                            return Err(
                                "the input is UTF-16; convert it with `iconv -f UTF-16 -t UTF-8`".to_owned()
                            );
                        }
                        text = text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(text);
                        if text.contains(&b'\r') {
                            context.out.warn_once(
                                r"A CR without LF does not end a line. To split there, use `tr '\r' '\n'`",
                            );
                        }
                    }
                    if truncates_lines && line.len() == TERMINAL_LINE_BYTES {
                        // Exiting here would leave the rest of a pasted text for the shell to run.
                        context.out.set_failed();
                        context.out.note(&format!(
                            "ottla: Line {number} was not produced: the terminal truncates lines at {} bytes. Pass it in a file or a pipe",
                            TERMINAL_LINE_BYTES - 1
                        ));
                    } else if let Some(record) = parse(text)? {
                        producer.push(record).await.map_err(|error| error.to_string())?;
                    }
                    line.clear();
                    number += 1;
                }
            }
            Ok(())
        };
        let queued = queued.await;
        if let Err(error) = producer.flush().await {
            context.out.note(&format!(
                "Acknowledged before the failure: {}",
                counted(producer.acknowledged() as usize, "record")
            ));
            return Err(error);
        }
        queued.map_err(|why| {
            AdminError::Other(format!(
                "Line {number}: {why}. All lines before it were produced, and none after it"
            ))
        })?;
        if is_last {
            return Ok(());
        }
    }
}

fn read_stdin(sender: &mpsc::Sender<io::Result<Vec<u8>>>) {
    let mut buffer = vec![0; READ_BYTES];
    loop {
        let read = match io::stdin().read(&mut buffer) {
            Ok(0) => return,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            read => read.map(|count| buffer[..count].to_vec()),
        };
        let has_failed = read.is_err();
        if sender.blocking_send(read).is_err() || has_failed {
            return;
        }
    }
}

//! `kafka-console-producer`.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use super::console::{ConsoleConnection, LineProperties};
use crate::admin::AdminError;
use crate::admin::producer::Producer;
use crate::admin::record::NewRecord;
use crate::cli::Environment;
use crate::cli::commands::Context;
use crate::cli::commands::produce::{parse_codec, send_stdin, split_once};
use crate::env::Env;

/// Produce the lines of standard input to a topic
#[derive(clap::Parser)]
#[command(name = "kafka-console-producer")]
struct Args {
    #[command(flatten)]
    connection: ConsoleConnection,
    /// The topic
    #[arg(long)]
    topic: String,
    /// none, gzip, snappy, lz4 or zstd
    #[arg(long, num_args = 0..=1, default_missing_value = "gzip", value_name = "CODEC")]
    compression_codec: Option<String>,
    /// all, -1, 1 or 0; 0 is treated as 1
    #[arg(long, allow_negative_numbers = true, value_name = "ACKS")]
    request_required_acks: Option<String>,
    /// Has no effect: every line is sent as soon as it is read, and in order
    #[arg(long = "sync")]
    _sync: bool,
    /// Has no effect: these flags tune the Java producer
    #[arg(long = "batch-size", value_name = "N", allow_negative_numbers = true, visible_aliases = [
        "max-block-ms", "max-memory-bytes", "max-partition-memory-bytes", "message-send-max-retries", "metadata-expiry-ms",
        "request-timeout-ms", "retry-backoff-ms", "socket-buffer-size", "timeout",
    ])]
    _tuning: Vec<i64>,
    /// Only the default reader is supported
    #[arg(long = "line-reader", value_name = "CLASS", value_parser = ["org.apache.kafka.tools.LineMessageReader", "kafka.tools.ConsoleProducer$LineMessageReader"])]
    _line_reader: Option<String>,
    /// parse.key, key.separator, parse.headers, headers.delimiter, headers.separator, headers.key.separator, null.marker or ignore.error
    #[arg(long, alias = "property", value_name = "KEY=VALUE")]
    reader_property: Vec<String>,
    /// A file with reader properties
    #[arg(long, value_name = "FILE")]
    reader_config: Option<PathBuf>,
}

pub(super) fn run(env: &Env, environment: &Environment, args: Vec<OsString>) -> ExitCode {
    match super::parse::<Args>(args) {
        Ok(args) => {
            super::run(env, environment, &args.connection, async |context| produce(context, &args).await)
        }
        Err(status) => status,
    }
}

async fn produce(context: &Context<'_>, args: &Args) -> Result<(), AdminError> {
    let mut props = LineProperties::new(context, args.reader_config.as_deref(), &args.reader_property)?;
    let reader = LineReader {
        topic: args.topic.as_str().into(),
        key_separator: props.flag("parse.key", false).then_some(props.text("key.separator", "\t")),
        headers_delimiter: props
            .flag("parse.headers", false)
            .then_some(props.text("headers.delimiter", "\t")),
        headers_separator: props.text("headers.separator", ","),
        headers_key_separator: props.text("headers.key.separator", ":"),
        null_marker: props.take("null.marker"),
        ignores_errors: props.flag("ignore.error", false),
    };
    props.finish()?;
    let settings = context.settings()?;
    let codec = args.compression_codec.as_deref().or(settings.get("compression.type"));
    let codec = parse_codec(codec.unwrap_or("none")).map_err(AdminError::Usage)?;
    let acks = match args.request_required_acks.as_deref().or(settings.get("acks")) {
        None | Some("all" | "-1") => -1,
        Some("0" | "1") => 1,
        Some(other) => {
            return Err(AdminError::Usage(format!("Invalid value {other} for acks: use all, -1, 1 or 0")));
        }
    };
    let client = context.connect().await?;
    let mut producer = Producer::new(context.env, &client, codec, acks).await?;
    send_stdin(context, &mut producer, &|line| reader.parse(line).map(Some)).await
}

/// Reads `headers<delimiter>key<separator>value`, as Kafka's `LineMessageReader` does.
struct LineReader {
    topic: Arc<str>,
    key_separator: Option<String>,
    headers_delimiter: Option<String>,
    headers_separator: String,
    headers_key_separator: String,
    null_marker: Option<String>,
    ignores_errors: bool,
}

impl LineReader {
    fn parse(&self, mut line: &[u8]) -> Result<NewRecord, String> {
        let nullable = |bytes: &[u8]| {
            self.null_marker.as_ref().is_none_or(|marker| marker.as_bytes() != bytes).then(|| bytes.to_vec())
        };
        let mut take = |separator: &Option<String>, name| match separator
            .as_ref()
            .map(|separator| split_once(line, separator))
        {
            Some(Some((field, rest))) => {
                line = rest;
                Ok(nullable(field))
            }
            Some(None) if !self.ignores_errors => Err(format!("No {name} found")),
            _ => Ok(None),
        };
        let (headers, key) = (
            take(&self.headers_delimiter, "headers delimiter")?,
            take(&self.key_separator, "key separator")?,
        );
        let mut record =
            NewRecord { topic: Arc::clone(&self.topic), key, value: nullable(line), ..NewRecord::default() };
        let mut rest = headers.as_deref();
        while let Some(headers) = rest {
            let header;
            (header, rest) = split_once(headers, &self.headers_separator)
                .map_or((headers, None), |(first, rest)| (first, Some(rest)));
            record.headers.push(match split_once(header, &self.headers_key_separator) {
                Some((key, value)) => (key.to_vec(), nullable(value)),
                None if self.ignores_errors => (header.to_vec(), None),
                None => return Err("No header key separator found".to_owned()),
            });
        }
        Ok(record)
    }
}

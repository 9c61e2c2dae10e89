//! `kafka-console-consumer`.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use regex::Regex;

use super::console::{ConsoleConnection, LineProperties};
use crate::admin::AdminError;
use crate::admin::consumer::{ConsumerOptions, Start};
use crate::cli::Environment;
use crate::cli::commands::Context;
use crate::cli::commands::consume::{Field, Layout, LineFormat, print_records};
use crate::env::Env;

/// Print the records of topics
#[derive(clap::Parser)]
#[command(name = "kafka-console-consumer")]
struct Args {
    #[command(flatten)]
    connection: ConsoleConnection,
    /// The topic
    #[arg(long, required_unless_present = "include", conflicts_with = "include")]
    topic: Option<String>,
    /// A regular expression for the topics
    #[arg(long, alias = "whitelist", value_name = "REGEX")]
    include: Option<String>,
    /// Read only this partition
    #[arg(long, conflicts_with_all = ["group", "include"])]
    partition: Option<i32>,
    /// An offset, earliest or latest
    #[arg(long, requires = "partition", conflicts_with = "from_beginning", value_parser = parse_offset)]
    offset: Option<Start>,
    /// Start at the first record unless the group has committed an offset
    #[arg(long)]
    from_beginning: bool,
    /// The consumer group
    #[arg(long)]
    group: Option<String>,
    /// Stop after this many records
    #[arg(long, value_name = "N", allow_negative_numbers = true)]
    max_messages: Option<i64>,
    /// Stop when no record has arrived for this long
    #[arg(long, value_name = "MS", allow_negative_numbers = true)]
    timeout_ms: Option<i64>,
    /// Whether records of aborted and open transactions are skipped
    #[arg(long, value_parser = ["read_committed", "read_uncommitted"])]
    isolation_level: Option<String>,
    /// print.timestamp, print.partition, print.offset, print.headers, print.key, print.value, key.separator, line.separator, headers.separator or null.literal
    #[arg(long, alias = "property", value_name = "KEY=VALUE")]
    formatter_property: Vec<String>,
    /// A file with formatter properties
    #[arg(long, value_name = "FILE")]
    formatter_config: Option<PathBuf>,
    /// Only the default formatter is supported
    #[arg(long = "formatter", value_name = "CLASS", value_parser = ["org.apache.kafka.tools.consumer.DefaultMessageFormatter", "kafka.tools.DefaultMessageFormatter"])]
    _formatter: Option<String>,
    /// Only the deserializers for strings and byte arrays are supported
    #[arg(long = "value-deserializer", visible_alias = "key-deserializer", value_name = "CLASS", value_parser = [
        "org.apache.kafka.common.serialization.StringDeserializer",
        "org.apache.kafka.common.serialization.ByteArrayDeserializer",
    ])]
    _deserializers: Vec<String>,
    /// Has no effect: formatting a record cannot fail
    #[arg(long = "skip-message-on-error")]
    _skip_message_on_error: bool,
}

fn parse_offset(text: &str) -> Result<Start, &'static str> {
    match text.to_ascii_lowercase().as_str() {
        "earliest" => Ok(Start::Beginning),
        "latest" => Ok(Start::End),
        number => number
            .parse()
            .ok()
            .filter(|offset| *offset >= 0)
            .map(Start::Offset)
            .ok_or("use earliest, latest or an offset"),
    }
}

pub(super) fn run(env: &Env, environment: &Environment, args: Vec<OsString>) -> ExitCode {
    match super::parse::<Args>(args) {
        Ok(args) => {
            super::run(env, environment, &args.connection, async |context| consume(context, &args).await)
        }
        Err(status) => status,
    }
}

async fn consume(context: &Context<'_>, args: &Args) -> Result<(), AdminError> {
    let mut props = LineProperties::new(context, args.formatter_config.as_deref(), &args.formatter_property)?;
    let fields = [
        ("print.timestamp", Field::Timestamp),
        ("print.partition", Field::Partition),
        ("print.offset", Field::Offset),
        ("print.headers", Field::Headers),
        ("print.key", Field::Key),
        ("print.value", Field::Value),
    ];
    let format = LineFormat {
        fields: fields
            .into_iter()
            .filter_map(|(key, field)| props.flag(key, field == Field::Value).then_some(field))
            .collect(),
        has_labels: true,
        field_separator: props.text("key.separator", "\t"),
        header_separator: props.text("headers.separator", ","),
        line_separator: props.text("line.separator", "\n"),
        null_literal: props.text("null.literal", "null"),
    };
    props.finish()?;
    let settings = context.settings()?;
    let pattern = args.include.as_ref().map(|pattern| Regex::new(&format!("^(?:{pattern})$"))).transpose();
    let is_from_beginning = args.from_beginning || settings.get("auto.offset.reset") == Some("earliest");
    let options = ConsumerOptions {
        decoder: None,
        topics: args.topic.iter().cloned().collect(),
        pattern: pattern
            .map_err(|error| AdminError::Usage(format!("Invalid value for --include: {error}")))?,
        awaits_topics: true,
        partitions: args.partition.into_iter().collect(),
        group: args
            .group
            .as_deref()
            .or(settings.get("group.id"))
            .filter(|_| args.partition.is_none())
            .map(str::to_owned),
        skips_commits: settings.get("enable.auto.commit") == Some("false"),
        start: args.offset.unwrap_or(if is_from_beginning { Start::Beginning } else { Start::End }),
        read_committed: args.isolation_level.as_deref().or(settings.get("isolation.level"))
            == Some("read_committed"),
        max_records: args.max_messages.and_then(|max| max.try_into().ok()),
        until_end: false,
        idle_timeout: args.timeout_ms.and_then(|ms| ms.try_into().ok()).map(Duration::from_millis),
    };
    let count = print_records(context, &options, Layout::Fields(format)).await?;
    context.out.note(&format!("Processed a total of {count} messages"));
    Ok(())
}

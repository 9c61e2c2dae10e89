//! Formats one event as one line. Control characters are escaped in both formats, so foreign text cannot forge a line.

use std::fmt::{self, Write as _};

use serde::Serialize;
use serde_json::{Map, Value};
use tracing::field::{Field, Visit};
use tracing::{Event, Metadata};

use super::{Civil, civil};
use crate::telemetry::text::{escaped, json_line, json_value};
use crate::types::Ms;

/// The format of log lines.
#[derive(clap::ValueEnum, Clone, Copy, Default, Debug, PartialEq, Eq)]
pub(in crate::cli) enum LogFormat {
    /// Kafka's format: [time] LEVEL message (logger)
    #[default]
    Text,
    /// One JSON object on each line
    Json,
}

/// The message of an event and its other fields.
#[derive(Default)]
pub(super) struct Content {
    pub(super) message: String,
    fields: Vec<(&'static str, Value)>,
}

/// A line of the JSON format. The standard fields come last, so they replace fields of the event with the same name.
#[derive(Serialize)]
struct JsonLine<'a> {
    #[serde(flatten)]
    fields: Map<String, Value>,
    time: String,
    level: &'a str,
    logger: &'a str,
    message: String,
}

impl Visit for Content {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        match field.name() {
            "message" => self.message = format!("{value:?}"),
            name => self.fields.push((name, format!("{value:?}").into())),
        }
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.fields.push((field.name(), value.into()));
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.fields.push((field.name(), value.into()));
    }
}

impl Content {
    pub(super) fn of(event: &Event<'_>) -> Content {
        let mut content = Content::default();
        event.record(&mut content);
        content
    }

    pub(super) fn summary(message: String) -> Content {
        Content { message, fields: Vec::new() }
    }

    pub(super) fn line(self, format: LogFormat, now: Ms, metadata: &Metadata<'_>) -> String {
        let Civil { year, month, day, hour, minute, second, millisecond } = civil(now);
        let (date, time) =
            (format!("{year:04}-{month:02}-{day:02}"), format!("{hour:02}:{minute:02}:{second:02}"));
        let (level, logger) = (metadata.level().as_str(), metadata.target());
        match format {
            LogFormat::Text => {
                let mut text = self.message;
                for (name, value) in &self.fields {
                    // Writing to a string cannot fail.
                    _ = write!(
                        text,
                        " {name}={}",
                        value.as_str().map_or_else(|| value.to_string(), str::to_owned)
                    );
                }
                format!("[{date} {time},{millisecond:03}] {level} {} ({logger})\n", escaped(&text))
            }
            LogFormat::Json => {
                let fields = self.fields.into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
                let time = format!("{date}T{time}.{millisecond:03}Z");
                json_line(&json_value(&JsonLine { fields, time, level, logger, message: self.message }))
                    + "\n"
            }
        }
    }
}

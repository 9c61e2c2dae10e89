//! The loggers of a node as a configuration resource (KIP-412). A restart resets their levels.

use crate::api::errors::invalid_request;
use crate::config::{Entry, Source};
use crate::controller::command::{ApiError, ConfigChange, ConfigOp};
use crate::telemetry::log_level::{self, Level, ROOT};
use crate::types::ErrorCode;

/// DescribeConfigs of the loggers.
pub(super) fn entries() -> Vec<Entry> {
    let entry = |(name, level): (&str, Level)| Entry {
        name: name.to_owned(),
        value: Some(level.name().to_owned()),
        source: Source::DynamicBrokerLogger,
        read_only: false,
        sensitive: false,
        synonyms: Vec::new(),
        property: None,
    };
    log_level::all().into_iter().map(entry).collect()
}

/// Changes levels, all or none.
pub(super) fn alter(changes: &[ConfigChange], validate_only: bool) -> Result<(), ApiError> {
    // What no logger allows comes first: a client that knows Kafka's loggers is told what it would be told there.
    for op in changes.iter().map(|change| change.op) {
        if matches!(op, ConfigOp::Append | ConfigOp::Subtract) {
            let op = op.name();
            let why = format!("{op} operation is not allowed for the BROKER_LOGGER resource");
            return Err(invalid_request(why));
        }
    }
    let mut wanted = Vec::new();
    for ConfigChange { name, op, value } in changes {
        let logger = log_level::logger(name)
            .ok_or_else(|| invalid_config(format!("Logger {name} does not exist!")))?;
        match op {
            ConfigOp::Append | ConfigOp::Subtract => {}
            ConfigOp::Set => {
                let value = value.as_deref().unwrap_or_default();
                let level = Level::from_name(value).ok_or_else(|| {
                    let levels = "[DEBUG, ERROR, FATAL, INFO, TRACE, WARN]";
                    invalid_config(format!(
                        "Cannot set the log level of {name} to {value} as it is not a supported log level. Valid log \
                         levels are {levels}"
                    ))
                })?;
                wanted.push((logger, Some(level)));
            }
            ConfigOp::Delete if logger != ROOT => wanted.push((logger, None)),
            ConfigOp::Delete => {
                let why = format!("Removing the log level of the {ROOT} logger is not allowed");
                return Err(invalid_request(why));
            }
        }
    }
    if validate_only {
        return Ok(());
    }
    log_level::change(&wanted)
        .map_err(|why| invalid_request(format!("The log level cannot be changed: {why}")))?;
    for (logger, level) in wanted {
        tracing::info!(
            "Changed the level of logger {logger} to {}",
            level.map_or("that of its parent", Level::name)
        );
    }
    Ok(())
}

fn invalid_config(message: String) -> ApiError {
    ApiError::new(ErrorCode::InvalidConfig, message)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(name: &str, op: ConfigOp, value: &str) -> ConfigChange {
        ConfigChange { name: name.to_owned(), op, value: Some(value.to_owned()) }
    }

    #[test]
    fn what_is_wrong_is_said_in_kafkas_order() {
        let code = |changes: &[ConfigChange]| alter(changes, true).map_err(|error| error.code);
        let unknown = change("kafka.server.KafkaRequestHandler", ConfigOp::Set, "INFO");
        for op in [ConfigOp::Append, ConfigOp::Subtract] {
            let lists = change("kafka.network.SocketServer", op, "ERROR");
            assert_eq!(code(&[unknown.clone(), lists]), Err(ErrorCode::InvalidRequest));
        }
        assert_eq!(code(&[unknown]), Err(ErrorCode::InvalidConfig));
        assert_eq!(code(&[change(ROOT, ConfigOp::Set, "OFF")]), Err(ErrorCode::InvalidConfig));
        assert_eq!(code(&[change(ROOT, ConfigOp::Delete, "")]), Err(ErrorCode::InvalidRequest));
        assert_eq!(code(&[change(ROOT, ConfigOp::Set, "DEBUG")]), Ok(()));
    }
}

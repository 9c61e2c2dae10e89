//! Errors of the command-line client. Each names the cause and, where there is one, the next step.

use crate::client::Retry;
use crate::types::ErrorCode;

/// An error that a broker returned for a request or for one of its items.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KafkaError {
    pub code: ErrorCode,
    pub message: Option<String>,
    /// The `error_code` of a schema registry, whose error this stands for.
    pub registry_code: Option<i64>,
}

impl KafkaError {
    pub fn new(code: ErrorCode, message: impl Into<String>) -> KafkaError {
        KafkaError { message: Some(message.into()), ..code.into() }
    }

    /// Turns the error fields of a response into a result.
    pub fn check(code: i16, message: Option<&str>) -> Result<(), KafkaError> {
        let message = message.filter(|text| !text.is_empty()).map(str::to_owned);
        if code == 0 { Ok(()) } else { Err(KafkaError { message, ..ErrorCode::from_answer(code).into() }) }
    }

    fn next_step(&self) -> Option<&'static str> {
        Some(match self.code {
            ErrorCode::UnknownTopicOrPartition => "List the topics with `ottla topics list`",
            ErrorCode::GroupIdNotFound => "List the groups with `ottla groups list`",
            ErrorCode::NonEmptyGroup | ErrorCode::GroupSubscribedToTopic => {
                "Stop the group's consumers first"
            }
            ErrorCode::SecurityDisabled => "Set authorizer.class.name on every node to use ACLs",
            ErrorCode::NotEnoughReplicas
            | ErrorCode::NotEnoughReplicasAfterAppend
            | ErrorCode::LeaderNotAvailable
            | ErrorCode::CoordinatorNotAvailable
            | ErrorCode::NotController
            | ErrorCode::RequestTimedOut => "Check the cluster with `ottla cluster health`",
            code if code.is_denial() => "An administrator can grant the permission with `ottla acls add`",
            _ => return None,
        })
    }
}

impl From<ErrorCode> for KafkaError {
    fn from(code: ErrorCode) -> KafkaError {
        KafkaError { code, message: None, registry_code: None }
    }
}

impl std::fmt::Display for KafkaError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.code.name())?;
        // Some responses repeat the name of the error as their message.
        if let Some(message) = self.message.as_ref().filter(|it| *it != self.code.name()) {
            write!(f, ": {}", message.trim_end_matches('.'))?;
        }
        self.next_step().map_or(Ok(()), |step| write!(f, ". {step}"))
    }
}

impl std::error::Error for KafkaError {}

/// Why a command failed as a whole.
#[derive(Clone, Debug, thiserror::Error)]
pub enum AdminError {
    #[error(transparent)]
    Kafka(#[from] KafkaError),
    /// No connection could be opened, so nothing was sent.
    #[error("{0}")]
    Unreachable(String),
    /// The connection failed after the request was sent, so the request may have been carried out.
    #[error("{0}")]
    Disconnected(String),
    /// A node has accepted two connections in a row and failed their handshakes: the client settings are wrong, or it is at a limit.
    #[error("{0}")]
    Handshake(String),
    /// A node has rejected the login. `lacks_mechanism` means that it has not examined the credentials.
    #[error("{message}")]
    Login { message: String, lacks_mechanism: bool },
    /// The address of a mirror's source leads to the cluster with this id.
    #[error("INCONSISTENT_CLUSTER_ID: the source's address now belongs to cluster {0}")]
    OtherCluster(String),
    /// The arguments or the client settings are wrong. The exit status is 2.
    #[error("{0}")]
    Usage(String),
    #[error("{0}")]
    Other(String),
}

impl AdminError {
    /// True if the same request may succeed later, or at another broker.
    pub fn is_retriable(&self) -> bool {
        match self {
            AdminError::Kafka(error) => error.code.is_retriable() && !is_missing(error.code),
            AdminError::Unreachable(_) | AdminError::Disconnected(_) => true,
            _ => false,
        }
    }

    /// [`AdminError::is_retriable`] for work whose topic names and client settings are known to be right. An unknown topic then means that
    /// a broker has not learned of it yet, and a failed handshake that the broker is at a limit.
    pub fn is_transient(&self) -> bool {
        match self {
            AdminError::Kafka(error) => error.code.is_retriable(),
            AdminError::Handshake(_) => true,
            other => other.is_retriable(),
        }
    }

    /// Sleeps until the next attempt, or returns this error if none should follow.
    pub async fn await_retry(self, retry: &mut Retry) -> Result<(), AdminError> {
        if self.is_retriable() && retry.pause_or_repeat_once().await { Ok(()) } else { Err(self) }
    }

    #[doc(hidden)]
    pub fn is_denial(&self) -> bool {
        matches!(self, AdminError::Kafka(error) if error.code.is_denial())
    }
}

/// Kafka calls these retriable, but for a person at a terminal they mean a wrong name.
fn is_missing(code: ErrorCode) -> bool {
    matches!(code, ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId)
}

impl From<ErrorCode> for AdminError {
    fn from(code: ErrorCode) -> AdminError {
        AdminError::Kafka(code.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_that_repeats_the_name_of_its_error_is_left_out() {
        let error = KafkaError::new(ErrorCode::GroupAuthorizationFailed, "GROUP_AUTHORIZATION_FAILED");
        assert_eq!(error.to_string().matches("GROUP_AUTHORIZATION_FAILED").count(), 1, "{error}");
    }
}

//! Turns the error of an operation into a notice. A denied operation names the permission that is missing.

use axum::http::StatusCode;

use super::text::Url;
use super::view::{Notice, Span, Tone};
use crate::admin::{AdminError, KafkaError};
use crate::types::ErrorCode;

/// What an ACL applies to.
#[derive(Clone, Copy)]
pub(super) enum Resource<'a> {
    Cluster,
    Topic(&'a str),
    Group(&'a str),
    TransactionalId(&'a str),
}

impl Resource<'_> {
    /// The resource as `ottla explain access` takes it.
    pub(super) fn argument(self) -> String {
        match self {
            Resource::Cluster => "cluster".to_owned(),
            Resource::Topic(name) => format!("topic:{name}"),
            Resource::Group(name) => format!("group:{name}"),
            Resource::TransactionalId(name) => format!("transactional-id:{name}"),
        }
    }

    fn denial(self) -> ErrorCode {
        match self {
            Resource::Cluster => ErrorCode::ClusterAuthorizationFailed,
            Resource::Topic(_) => ErrorCode::TopicAuthorizationFailed,
            Resource::Group(_) => ErrorCode::GroupAuthorizationFailed,
            Resource::TransactionalId(_) => ErrorCode::TransactionalIdAuthorizationFailed,
        }
    }
}

pub(super) struct Failure {
    error: AdminError,
    /// The operation and the resource of the missing permission.
    permission: Option<(&'static str, String)>,
}

pub(super) type Outcome<T> = Result<T, Failure>;

impl<E: Into<AdminError>> From<E> for Failure {
    fn from(error: E) -> Failure {
        Failure { error: error.into(), permission: None }
    }
}

/// The failure of a request whose fields are wrong.
pub(super) fn invalid(why: impl Into<String>) -> Failure {
    AdminError::Usage(why.into()).into()
}

pub(super) trait Needs<T> {
    /// Names the permission that is missing if the broker denied access to this kind of resource.
    fn needs(self, operation: &'static str, resource: Resource<'_>) -> Outcome<T>;
}

impl<T, E: Into<Failure>> Needs<T> for Result<T, E> {
    fn needs(self, operation: &'static str, resource: Resource<'_>) -> Outcome<T> {
        self.map_err(|error| error.into().needing(operation, resource))
    }
}

impl Failure {
    fn needing(mut self, operation: &'static str, resource: Resource<'_>) -> Failure {
        if self.code() == Some(resource.denial()) {
            self.permission.get_or_insert((operation, resource.argument()));
        }
        self
    }

    pub(super) fn code(&self) -> Option<ErrorCode> {
        if let AdminError::Kafka(error) = &self.error { Some(error.code) } else { None }
    }

    pub(super) fn status(&self) -> StatusCode {
        match self.code() {
            Some(code) if code.is_denial() => StatusCode::FORBIDDEN,
            Some(
                ErrorCode::UnknownTopicOrPartition
                | ErrorCode::GroupIdNotFound
                | ErrorCode::ResourceNotFound
                | ErrorCode::TransactionalIdNotFound,
            ) => StatusCode::NOT_FOUND,
            _ if self.error.is_retriable() => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::BAD_REQUEST,
        }
    }

    fn title(&self) -> &'static str {
        match self.status() {
            StatusCode::FORBIDDEN => "Permission denied",
            StatusCode::NOT_FOUND => "Not found",
            StatusCode::SERVICE_UNAVAILABLE => "The cluster did not respond",
            _ => "The request was rejected",
        }
    }

    /// The cause, without the next step that the command line appends to a broker's message.
    pub(super) fn sentence(&self, principal: &str) -> String {
        match (&self.permission, &self.error) {
            (Some((operation, resource)), _) => {
                let object = if resource == "cluster" {
                    "the cluster".to_owned()
                } else {
                    resource.replacen(':', " ", 1)
                };
                format!("{principal} needs the {operation} permission on {object}.")
            }
            (_, AdminError::Kafka(KafkaError { code, message: Some(message), .. })) => {
                format!("{} ({}).", message.trim_end_matches('.'), code.name())
            }
            (_, error) => format!("{}.", error.to_string().trim_end_matches('.')),
        }
    }

    /// `lacking` names the part of a page that is missing, if the rest is shown.
    pub(super) fn notice(&self, principal: &str, lacking: Option<&str>) -> Notice {
        let tone = if lacking.is_some() { Tone::Warning } else { Tone::Bad };
        let title = lacking.map_or_else(|| self.title().to_owned(), |part| format!("Cannot show {part}"));
        let notice = Notice::new(tone, &title, &self.sentence(principal));
        // An explanation itself needs Describe on the cluster.
        let can_explain =
            |(operation, resource): &&(&str, String)| *operation != "Describe" || resource != "cluster";
        let Some((operation, resource)) = self.permission.as_ref().filter(can_explain) else { return notice };
        let question = Url::new("/explain/access")
            .with("principal", principal)
            .with("operation", operation)
            .with("resource", resource);
        notice.link(Span::link("Explain this decision", question))
    }
}

//! Confluent's REST API with its authorization and audit events, for any transport.
//!
//! A handler is a function of the request and one state, and returns a body or a command. This file chooses the state and the thread,
//! and submits the command.

mod access;
mod admission;
mod alias;
mod parser;
mod purge;
mod request;
mod response;
mod routes;
mod schemas;
mod settings;
mod subjects;

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::oneshot;

pub use self::access::Caller;
pub(crate) use self::access::belongs_to_topic;
use self::request::RestRequest;
pub use self::request::{BODY_BYTES_MAX, body_too_large};
pub use self::response::RestResponse;
use self::response::{HandlerResult, Outcome, RestError};
use self::routes::{Consistency, Cost};
use super::SchemaRegistry;
use super::service::Tenant;
use super::state::{Command, CommandResult, RegistryError, RegistryState};

/// A request and its sender.
struct RestCall {
    registry: Arc<SchemaRegistry>,
    caller: Caller,
    tenant: Tenant,
    request: RestRequest,
}

pub async fn handle(
    registry: &Arc<SchemaRegistry>,
    caller: Caller,
    method: &str,
    path_and_query: &str,
    body: Bytes,
) -> RestResponse {
    let tenant = Tenant::new(&caller.principal, &caller.client_id, &caller.security.quotas);
    let call = match RestRequest::parse(method, path_and_query, body) {
        Ok(request) => Arc::new(RestCall { registry: Arc::clone(registry), caller, tenant, request }),
        Err(error) => return error.into(),
    };
    let response = match call.evaluate().await {
        Ok(Outcome::Respond(response)) => Ok(response),
        Ok(Outcome::Submit(command)) => Box::pin(call.write(*command)).await,
        Err(error) => Err(error),
    };
    match response {
        Ok(response) => response,
        Err(RestError::Registry(error)) => error.into(),
        Err(RestError::Denied(denial)) => call.caller.enforce(&call.conceal_alias(denial)).into(),
    }
}

impl RestCall {
    /// Runs the handler on a state that is recent enough. A state that may be stale never yields an error or a command.
    async fn evaluate(self: &Arc<Self>) -> HandlerResult {
        let consistency = self.request.route.consistency;
        if consistency == Consistency::Stateless {
            return self.run(Arc::default()).await;
        }
        if consistency == Consistency::Immutable
            && self.registry.snapshot().is_some_and(|state| schemas::is_unambiguous(self, &state))
            && let Some(response) = self.local_hit().await
        {
            return Ok(Outcome::Respond(response));
        }
        if consistency != Consistency::Current {
            if let Ok(state) = self.registry.catch_up_promptly().await {
                return self.run(state).await;
            }
            if let Some(response) = self.local_hit().await {
                return Ok(Outcome::Respond(response));
            }
        }
        self.run(self.registry.catch_up().await?).await
    }

    async fn local_hit(self: &Arc<Self>) -> Option<RestResponse> {
        match self.run(self.registry.snapshot()?).await {
            Ok(Outcome::Respond(response)) => Some(response),
            Ok(Outcome::Submit(_)) | Err(_) => None,
        }
    }

    async fn run(self: &Arc<Self>, state: Arc<RegistryState>) -> HandlerResult {
        let route = self.request.route;
        let is_cheap = route.cost == Cost::Cheap && self.request.print_style().is_none();
        // Authorizing a version can scan all versions that share its id.
        if is_cheap
            && (route.consistency == Consistency::Stateless || self.caller.security.authorizer.is_none())
        {
            return (route.handler)(self, &state);
        }
        let call = Arc::clone(self);
        let job = move || (route.handler)(&call, &state);
        if is_cheap {
            self.registry.compute_for_lookup(&self.tenant, job).await?
        } else {
            self.registry.compute(&self.tenant, job).await?
        }
    }

    async fn write(self: &Arc<Self>, command: Command) -> Result<RestResponse, RestError> {
        let admission = self.admit(&command).await?;
        let is_registration = matches!(command, Command::Register { .. });
        let needs_printing = is_registration && self.request.print_style().is_some();
        let (call, (sender, receiver)) = (Arc::clone(self), oneshot::channel());
        // In its own task, so that a client cannot avoid the audit event by closing its connection.
        self.registry.env.tasks.spawn("schema registry write", async move {
            let change = describe_change(&command);
            let result = call.registry.submit(&call.tenant, command, admission).await;
            call.caller.audit_change(describe_result(&result).map(|suffix| change + &suffix));
            drop(sender.send(result));
        });
        let stopped = |_| RegistryError::new(RegistryError::STORE, "The broker is shutting down");
        let result = match receiver.await.map_err(stopped)? {
            // The leader may have compared the schema with a newer version, and quotes its references whatever the caller may read.
            Err(error)
                if is_registration
                    && [RegistryError::INCOMPATIBLE, RegistryError::INVALID_SCHEMA].contains(&error.code) =>
            {
                return Err(self.evaluate().await.err().unwrap_or(error.into()));
            }
            result => result?,
        };
        let printed = if needs_printing { self.local_hit().await } else { None };
        Ok(printed.unwrap_or_else(|| RestResponse::json(&result)))
    }
}

fn describe_change(command: &Command) -> String {
    let deleted = |permanent: &bool| if *permanent { "permanently deleted" } else { "soft-deleted" };
    let named = |scope: &str| {
        if scope.is_empty() { "schema registry".to_owned() } else { format!("subject {scope}") }
    };
    match command {
        Command::Register { subject, force: true, .. } => format!("subject {subject} registered by force"),
        Command::Register { subject, .. } => format!("subject {subject} registered"),
        Command::DeleteVersion { subject, permanent, .. } => {
            format!("subject {subject} {} version", deleted(permanent))
        }
        Command::DeleteSubject { subject, permanent } => {
            format!("subject {subject} {} versions", deleted(permanent))
        }
        Command::SetConfig { scope, .. } => format!("{} config set", named(scope)),
        Command::DeleteConfig { scope } => format!("{} config deleted", named(scope)),
        Command::SetMode { scope, .. } => format!("{} mode set", named(scope)),
        Command::DeleteMode { scope } => format!("{} mode deleted", named(scope)),
        Command::DeleteModes { scope } => format!("{} modes deleted recursively", named(scope)),
    }
}

/// `None` if nothing has changed. Schemas, metadata and rules are left out, because they may hold secrets.
fn describe_result(result: &Result<CommandResult, RegistryError>) -> Option<String> {
    match result {
        Ok(CommandResult::Object(fields)) => {
            let field = |key: &&str| Some(format!(" {key}={}", fields.get(*key)?));
            Some(["version", "id", "compatibility", "alias", "mode"].iter().filter_map(field).collect())
        }
        Ok(versions) => Some(format!(" {versions}")),
        Err(error) => (error.status() >= 500).then(|| format!(" (unconfirmed: error {})", error.code)),
    }
}

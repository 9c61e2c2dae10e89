//! The routes. They are part of the product's interface, and `docs/reference/schema-registry-api.md` lists them.

use serde_json::json;

use self::Consistency::{Available, Current, Immutable, Stateless};
use self::Cost::{Cheap, Expensive};
use super::response::{HandlerResult, respond};
use super::{RestCall, purge, schemas, settings, subjects};
use crate::schema_format::SchemaType;
use crate::schema_registry::state::{RegistryError, RegistryState};

/// The state that a route needs.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Consistency {
    /// None: the handler gets an empty state. A health check must not start the reader.
    Stateless,
    /// A hit in the local state is final.
    Immutable,
    /// The leader's, but a hit in the local state will do while the leader is unreachable. Serializers need these routes.
    Available,
    /// The leader's, because an old state would give a wrong response that looks like a hit.
    Current,
}

#[derive(PartialEq)]
pub(super) enum Cost {
    /// It runs in place or in its own queue, so that consumers do not wait behind compatibility checks.
    Cheap,
    /// It parses or scans, and runs off the async threads.
    Expensive,
}

type Handler = fn(&RestCall, &RegistryState) -> HandlerResult;

pub(super) struct Route {
    method: &'static str,
    pub(super) path: &'static str,
    pub(super) consistency: Consistency,
    pub(super) cost: Cost,
    pub(super) handler: Handler,
}

const fn route(
    method: &'static str,
    path: &'static str,
    consistency: Consistency,
    cost: Cost,
    handler: Handler,
) -> Route {
    Route { method, path, consistency, cost, handler }
}

#[rustfmt::skip]
static ROUTES: &[Route] = &[
    route("GET", "", Stateless, Cheap, |_, _| respond(json!({}))),
    route("GET", "schemas", Current, Expensive, schemas::list),
    route("GET", "schemas/types", Stateless, Cheap, |_, _| respond(json!(SchemaType::ALL.map(SchemaType::name)))),
    route("GET", "schemas/ids/{id}", Immutable, Cheap, schemas::get),
    route("GET", "schemas/ids/{id}/schema", Immutable, Cheap, schemas::get_text),
    route("GET", "schemas/ids/{id}/subjects", Available, Expensive, schemas::list_subjects),
    route("GET", "schemas/ids/{id}/versions", Available, Expensive, schemas::list_versions),
    route("GET", "schemas/guids/{guid}", Immutable, Cheap, schemas::get),
    route("GET", "schemas/guids/{guid}/ids", Available, Expensive, schemas::list_ids),
    route("GET", "subjects", Current, Expensive, subjects::list),
    route("POST", "subjects/{subject}", Available, Expensive, subjects::look_up),
    route("DELETE", "subjects/{subject}", Current, Cheap, subjects::delete),
    route("GET", "subjects/{subject}/metadata", Available, Expensive, subjects::get_by_metadata),
    route("GET", "subjects/{subject}/versions", Available, Expensive, subjects::list_versions),
    route("POST", "subjects/{subject}/versions", Available, Expensive, subjects::register),
    route("GET", "subjects/{subject}/versions/{version}", Available, Cheap, subjects::get),
    route("DELETE", "subjects/{subject}/versions/{version}", Current, Cheap, subjects::delete),
    route("GET", "subjects/{subject}/versions/{version}/schema", Available, Cheap, subjects::get_text),
    route("GET", "subjects/{subject}/versions/{version}/referencedby", Current, Expensive, subjects::list_referrers),
    route("POST", "compatibility/subjects/{subject}/versions", Current, Expensive, subjects::check),
    route("POST", "compatibility/subjects/{subject}/versions/{version}", Current, Expensive, subjects::check),
    route("GET", "config", Available, Cheap, settings::get_config),
    route("PUT", "config", Stateless, Cheap, settings::set_config),
    route("DELETE", "config", Stateless, Cheap, settings::delete_config),
    route("GET", "config/{subject}", Available, Cheap, settings::get_config),
    route("PUT", "config/{subject}", Stateless, Cheap, settings::set_config),
    route("DELETE", "config/{subject}", Stateless, Cheap, settings::delete_config),
    route("GET", "mode", Available, Cheap, settings::get_mode),
    route("PUT", "mode", Current, Cheap, purge::set_mode),
    route("DELETE", "mode", Current, Expensive, settings::delete_mode),
    route("GET", "mode/{subject}", Available, Cheap, settings::get_mode),
    route("PUT", "mode/{subject}", Current, Cheap, purge::set_mode),
    route("DELETE", "mode/{subject}", Current, Expensive, settings::delete_mode),
    route("GET", "contexts", Current, Expensive, settings::list_contexts),
    route("DELETE", "contexts/{context}", Current, Cheap, settings::delete_context),
    route("GET", "v1/metadata/id", Stateless, Cheap, settings::get_cluster_id),
    route("GET", "v1/metadata/version", Stateless, Cheap, |_, _| respond(json!({"version": env!("CARGO_PKG_VERSION"), "commitId": "unknown"}))),
    // Serializers ask for a topic's associations first, and fall back to its name if there are none.
    route("GET", "associations/resources/{namespace}/{name}", Stateless, Cheap, |_, _| respond(json!([]))),
];

pub(super) fn find(method: &str, segments: &[String]) -> Result<&'static Route, RegistryError> {
    let fits = |(pattern, segment): (&str, &String)| {
        pattern == segment || (pattern.starts_with('{') && !segment.is_empty())
    };
    let has_path = |route: &&Route| {
        route.path.split('/').zip(segments).all(fits) && route.path.split('/').count() == segments.len()
    };
    let mut routes = ROUTES.iter().filter(has_path).peekable();
    routes.peek().ok_or_else(|| RegistryError::new(404, "HTTP 404 Not Found"))?;
    let method = if method == "HEAD" { "GET" } else { method };
    routes
        .find(|route| route.method == method)
        .ok_or_else(|| RegistryError::new(405, "HTTP 405 Method Not Allowed"))
}

//! Internal to ottla, with no stable API: depend on `ottla` instead.
//!
//! It owns what a node serves over HTTP: metrics, health checks, the console, the REST API and the listener of the schema registry. It
//! changes a cluster only by requests, and must not know of the order in which a node starts its parts.

use ottla_admin::admin;
#[cfg(feature = "schema-registry")]
use ottla_broker::schema_registry;
use ottla_broker::{api, server};
use ottla_control::{controller, quorum};
use ottla_coordinator::coordinator;
use ottla_core::{client, config, env, metadata, schema, security, telemetry, types, wire};
#[cfg(feature = "schema-registry")]
use ottla_formats::schema_format;
use ottla_replica::replica;

pub mod monitoring;

pub mod http;

//! Internal to ottla, with no stable API: depend on `ottla` instead.
//!
//! It owns the format of a backup and the work of `ottla backup`. It sees a cluster only through the protocol.

use ottla_admin::admin;
use ottla_core::{client, config, env, metadata, schema, security, store_client, telemetry, types, wire};

pub mod backup;

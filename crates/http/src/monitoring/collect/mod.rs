//! Turns a snapshot into series, one file for each part of the node.

mod balance;
mod controller;
mod groups;
mod mirrors;
mod node;
mod queues;
mod quotas;
mod replicas;
mod requests;
mod rest;
#[cfg(feature = "schema-registry")]
mod schemas;
mod tiering;
mod transactions;

use super::exposition::Exposition;
use super::snapshot::Snapshot;

pub(super) fn all(snapshot: &Snapshot, out: &mut Exposition<'_>) -> std::fmt::Result {
    node::write(snapshot, out)?;
    requests::write(snapshot, out)?;
    quotas::write(snapshot, out)?;
    controller::write(snapshot, out)?;
    if snapshot.broker.config.is_broker {
        replicas::write(snapshot, out)?;
        tiering::write(snapshot, out)?;
        balance::write(snapshot, out)?;
        mirrors::write(snapshot, out)?;
        #[cfg(feature = "schema-registry")]
        schemas::write(snapshot, out)?;
        rest::write(snapshot, out)?;
        groups::write(snapshot, out)?;
        queues::write(snapshot, out)?;
        transactions::write(snapshot, out)?;
    }
    Ok(())
}

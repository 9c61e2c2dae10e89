//! Deterministic simulation: the outside world as values that one seed decides.
//!
//! [`clock`], [`disk`] and [`net`] stand in for the parts of [`crate::env::Env`]; [`node`] is a machine with
//! a real [`crate::node::Node`] on it. [`runner`] does what [`options`] says: clients of [`workload`] at work
//! while the machine loses power, is killed and runs out of disk; [`model`] writes down what clients were
//! promised and saw, and asks every one of [`checkers`]. Nothing in the product imports it, and nothing in
//! the product knows that it runs on it.
//!
//! The same seed gives the same run, to the byte of its trace: one thread, virtual time, tokio's scheduler
//! seeded, every generator split from the seed.

#[doc(hidden)]
pub mod backup;
pub mod checkers;
pub mod client;
pub mod cluster;
pub mod cluster_options;
mod commands;
pub mod fault_plan;
pub mod images;
pub mod leaders;
pub mod logs;
pub mod mirror;
pub mod model;
mod monitor;
pub mod node;
pub mod old_release;
pub mod options;
mod panics;
pub mod route;
pub mod runner;
pub mod sabotage;
mod site;
pub mod storage;
pub mod workload;

use ottla_core::sim::store;

/// The simulated clock.
pub mod clock {
    pub use ottla_core::sim::clock::{EPOCH, SimClock};
}

/// The simulated disk.
pub mod disk {
    pub use ottla_core::sim::disk::{Call, Fault, SECTOR_BYTES, SimDisk};
}

/// The simulated network.
pub mod net {
    pub use ottla_core::sim::net::{SimNet, WINDOW_BYTES};
}

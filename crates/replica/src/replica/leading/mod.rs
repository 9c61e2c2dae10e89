//! What this broker does where it leads.
//!
//! - `leader` (pure): what it knows of its followers, and what follows from it: the high watermark, and changes of in-sync sets,
//!   which `alter_partition` asks the controller for.
//! - `fetch_session` (pure), in `session_shards`: what those who fetch were told last.
//!   `follower_waits` lets a follower end a wait of its own.
//! - `lease`: how long it may lead without hearing from the controller. `predecessors`: who led before, and has to give way first.
//! - `probes` collects `confirmations` from other brokers, which stand in for an expired lease. `cut_off` handles having neither.
//!   `probe_schedule` decides which brokers are probed.
//! - `unreachable`: shrinks ISRs early when a follower can reach the controller but not this broker.
//! - `rack_probes`: tells the controller which other racks this broker reaches.
//! - `hung_disk`: hands partitions over when their log directory hangs. `hung_calls` judges its single disk calls.
//! - `slow_disk`: leaves the ISRs while `sync_pace` finds a log directory slow and `sync_latencies` finds other replicas faster.
//! - `hang_notices`: notifies other brokers of such a hang, for the diagnosis.

mod alter_partition;
mod api;
mod confirmations;
pub(super) mod controller;
mod cut_off;
pub mod fetch_session;
pub(super) mod follower_waits;
mod hang_notices;
mod hung_calls;
pub(super) mod hung_disk;
pub(super) mod isr_changes;
pub mod leader;
pub(super) mod lease;
pub(super) mod predecessors;
mod probe_schedule;
pub(super) mod probes;
mod rack_probes;
pub(super) mod session_shards;
mod slow_disk;
pub(super) mod sync_latencies;
mod sync_pace;
mod taken_partitions;
mod unreachable;

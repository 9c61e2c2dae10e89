//! Tests on the simulator. Only `samples` is in the quick tier.

pub(crate) use ottla_sim::sim::*;

mod samples;
mod scenarios;
mod seeds;

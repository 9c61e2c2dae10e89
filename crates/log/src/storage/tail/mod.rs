//! The newest bytes of a busy segment, in memory.
//!
//! An append that is acknowledged only once it is durable does not have to reach the kernel before its sync. It is copied into the
//! segment's tail, from which followers and consumers read. The next sync of the segment writes all such bytes at once, with direct I/O
//! if they are many. `docs/architecture/write-path.md` has the rules.
//!
//! [`TailedFile`] is the segment's file with its tail, `buffer` holds the bytes, and [`TailPool`] bounds the memory of a log directory.

mod buffer;
mod file;
mod pool;

pub(super) use file::{TailOwner, TailedFile};
pub(super) use pool::TailPool;

#[cfg(test)]
#[path = "tail_test.rs"]
mod tests;

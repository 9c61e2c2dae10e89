//! The environment: the only code that may use the operating system, time or randomness.
//!
//! An [`Env`] is created once, by the node or the simulator, and passed to constructors. All waiting uses `tokio::time`, which is virtual
//! in the simulator.

pub(crate) use ottla_core::env::*;
pub use ottla_core::env::{
    Allocator, Clock, Conn, Disk, Env, File, Listener, Net, ReadBuffer, Seeds, Signal, Tasks, Threads,
};

/// The wall clock, and the clock of leases.
pub mod clock {
    pub use ottla_core::env::clock::{Clock, at_or_never};
}

/// Files and directories, as a log store needs them.
///
/// Calls may block, so run a sync or a read that may miss the page cache with [`Tasks::run_blocking`]. Data is durable only after its file
/// is synced and, for a new or renamed file, its directory too ([`Disk::sync_dir`]). The simulator drops everything else at a crash.
///
/// A call waits during a shortage of file descriptors or kernel memory.
pub mod disk {
    pub(crate) use ottla_core::env::disk::*;
    pub use ottla_core::env::disk::{
        DirEntry, Disk, File, LockGuard, Metadata, OpenMode, put_in_place, read_exact_at, read_file,
        replace_file, write_beside,
    };
}

/// Sockets.
///
/// A connection is based on readiness: wait until it is readable or writable, then try. One task can wait for both directions.
pub mod net {
    pub use ottla_core::env::net::{BoxFuture, Conn, Listener, Net, SecuredConn};
}

/// Object stores, as tiered storage needs them.
///
/// Keys are paths with `/` between their parts. A missing object is `NotFound`, and rejected credentials are `PermissionDenied`. The
/// caller sets the deadline: dropping a future cancels the request, which may still take effect.
pub mod object_store {
    pub(crate) use ottla_core::env::object_store::*;
    pub use ottla_core::env::object_store::{
        Bucket, ObjectInfo, ObjectStore, Provider, StoreFuture, UploadPart,
    };
}

/// How many files and sockets the process may have open, and how they share that limit.
pub mod open_files {
    pub use ottla_core::env::open_files::allow_all;
    pub(crate) use ottla_core::env::open_files::*;
}

/// Where seeds come from: the machine, or the simulator's one seed.
pub mod rng {
    pub use ottla_core::env::rng::Seeds;
}

/// What happens once and concerns every task of a node, such as its end.
pub mod signal {
    pub use ottla_core::env::signal::{Signal, SignalWatch};
}

/// Where work runs: named tasks that die with their node, and a place for calls that block.
pub mod tasks {
    pub use ottla_core::env::tasks::{Tasks, Threads};
}

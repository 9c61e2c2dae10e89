//! The environment: the only code that may use the operating system, time or randomness.

pub(crate) use ottla_core::env::*;
pub use ottla_core::env::{
    Allocator, Clock, Conn, Disk, Env, File, Listener, Net, ReadBuffer, Seeds, Signal, Tasks, Threads,
};

/// The wall clock, and the clock of leases.
pub mod clock {
    pub use ottla_core::env::clock::{Clock, at_or_never};
}

/// Files and directories, as a log store needs them.
pub mod disk {
    pub(crate) use ottla_core::env::disk::*;
    pub use ottla_core::env::disk::{
        DirEntry, Disk, File, LockGuard, Metadata, OpenMode, put_in_place, read_exact_at, read_file,
        replace_file, write_beside,
    };
}

/// Sockets.
pub mod net {
    pub use ottla_core::env::net::{BoxFuture, Conn, Listener, Net, SecuredConn};
}

/// Object stores, as tiered storage needs them.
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

//! The outside world: the only code that may touch the operating system, time or chance.
//!
//! [`Env`] is made once, in `node.rs` or by the simulator, and handed to constructors; a component keeps only the
//! part that it uses. Waiting is `tokio::time` everywhere, which the simulator runs on virtual time.

pub mod aligned;
mod allocator;
mod backend;
mod blocking_pool;
pub mod clock;
pub mod disk;
mod file_cache;
#[cfg(feature = "gssapi")]
pub mod gss;
pub mod http_client;
pub mod http_io;
mod inline_task;
mod memory_file;
mod memory_limit;
mod names;
pub mod net;
pub mod object_store;
pub mod open_files;
mod os_disk;
mod os_http_client;
mod os_net;
mod os_object_store;
mod os_store_client;
pub mod process;
mod read_buffer;
mod reserved_port;
pub mod rewrite;
pub mod rng;
pub mod shortage;
pub mod signal;
pub mod slabs;
mod stealable;
pub mod tasks;
mod thread_yield;
#[cfg(any(test, feature = "sim"))]
#[allow(clippy::unwrap_used)] // Only tests use it.
pub mod transport_test;

use std::sync::Arc;

pub use allocator::Allocator;
pub use backend::IoBackend;
pub use blocking_pool::{BLOCKING_THREAD_IDLE_MAX, block_in_place};
pub use clock::Clock;
pub use disk::{Disk, File};
#[doc(hidden)]
pub use inline_task::InlineTask;
pub use memory_file::MemoryFile;
pub use net::{Conn, Listener, Net};
pub use read_buffer::ReadBuffer;
pub use reserved_port::ReservedPort;
pub use rng::Seeds;
pub use signal::Signal;
#[cfg(any(test, feature = "sim"))]
pub use stealable::assert_stealable;
pub use stealable::spawn_stealable;
pub use tasks::{Tasks, Threads};

/// Everything a node needs of the world. Cheap to clone.
#[derive(Clone)]
pub struct Env {
    /// The wall clock.
    pub clock: Arc<dyn Clock>,
    /// Files and directories.
    pub disk: Arc<dyn Disk>,
    /// Sockets.
    pub net: Arc<dyn Net>,
    /// Where generators come from.
    pub seeds: Seeds,
    /// Where work runs.
    pub tasks: Tasks,
}

impl Env {
    /// The same world, with [vital](Tasks::vital) tasks.
    pub fn vital(&self) -> Env {
        Env { tasks: self.tasks.vital(), ..self.clone() }
    }

    /// The real world, through the backend that `OTTLA_IO_BACKEND` names, or else the default one.
    pub fn os() -> Env {
        Env::os_with(IoBackend::from_environment().unwrap_or_default())
    }

    /// The real world, through the given backend.
    #[doc(hidden)]
    pub fn os_with(backend: IoBackend) -> Env {
        Env {
            clock: Arc::new(clock::OsClock),
            disk: match backend {
                #[cfg(target_os = "linux")]
                IoBackend::Linux => Arc::new(os_disk::OsDisk::<os_disk::Linux>::new()),
                IoBackend::Portable => Arc::new(os_disk::OsDisk::<os_disk::Portable>::new()),
            },
            net: Arc::new(os_net::OsNet::new(backend)),
            seeds: Seeds::os(),
            tasks: Tasks::os(),
        }
    }
}

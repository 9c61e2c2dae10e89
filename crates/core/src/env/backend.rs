//! Selects the system calls behind the real disk and network.

use std::ffi::OsStr;

/// The environment variable that selects the backend.
const VARIABLE: &str = "OTTLA_IO_BACKEND";

/// A set of system calls for files and sockets. Both backends write the same files and give the same durability.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum IoBackend {
    /// Uses `sendfile`, `RWF_NOWAIT`, `fallocate`, `syncfs` and TCP corking.
    #[cfg(target_os = "linux")]
    #[default]
    Linux,
    /// Uses only calls that Linux and macOS have in common, and `F_FULLFSYNC` on macOS.
    #[cfg_attr(not(target_os = "linux"), default)]
    Portable,
}

impl IoBackend {
    /// The backends of this operating system, by name.
    pub(crate) const ALL: &[(&str, IoBackend)] = &[
        #[cfg(target_os = "linux")]
        ("linux", IoBackend::Linux),
        ("portable", IoBackend::Portable),
    ];

    /// Returns the backend that the process environment selects, or a message that names the allowed values.
    pub fn from_environment() -> Result<IoBackend, String> {
        IoBackend::parse(&std::env::var_os(VARIABLE).unwrap_or_default())
    }

    fn parse(value: &OsStr) -> Result<IoBackend, String> {
        if value.is_empty() {
            return Ok(IoBackend::default());
        }
        let found = IoBackend::ALL.iter().find(|(name, _)| value.eq_ignore_ascii_case(name));
        found.map(|(_, backend)| *backend).ok_or_else(|| {
            let names: Vec<&str> = IoBackend::ALL.iter().map(|(name, _)| *name).collect();
            format!("Invalid value {value:?} for {VARIABLE}: must be one of: {}", names.join(", "))
        })
    }
}

#[cfg(test)]
#[path = "backend_test.rs"]
mod tests;

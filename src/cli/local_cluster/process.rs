//! A node as a child process.

use std::io;
use std::path::PathBuf;
use std::process::Stdio;

use rustix::process::{Pid, Signal};
use tokio::process::{Child, Command};

/// The command `ottla start --cluster-id ID`. On Linux, the node receives `orphan_signal` when the spawning thread exits, because
/// `kill_on_drop` does nothing after SIGKILL.
pub(in crate::cli) fn start_command(cluster_id: &str, orphan_signal: Signal) -> io::Result<Command> {
    let mut command = Command::new(own_executable()?);
    command.args(["start", "--cluster-id", cluster_id]).stdin(Stdio::null()).kill_on_drop(true);
    #[cfg(target_os = "linux")]
    {
        use rustix::process::{getpid, getppid, set_parent_process_death_signal};

        let parent = getpid();
        let request = move || {
            set_parent_process_death_signal(Some(orphan_signal))?;
            // The kernel sends no signal for a parent that has exited before the request.
            if getppid() == Some(parent) { Ok(()) } else { Err(rustix::io::Errno::SRCH.into()) }
        };
        // SAFETY: The closure makes two system calls, and neither allocates nor takes a lock.
        unsafe { command.pre_exec(request) };
    }
    #[cfg(not(target_os = "linux"))]
    let _ = orphan_signal;
    Ok(command)
}

/// Linux appends " (deleted)" to the path of a binary that has no name, such as the one that the jar runs where no directory is private.
/// Another user could create a file with that path.
fn own_executable() -> io::Result<PathBuf> {
    let path = std::env::current_exe()?;
    let is_deleted =
        cfg!(target_os = "linux") && path.as_os_str().as_encoded_bytes().ends_with(b" (deleted)");
    Ok(if is_deleted { PathBuf::from("/proc/self/exe") } else { path })
}

/// `None` once the node has been reaped, because another process may then have its ID.
pub(in crate::cli) fn pid(node: &Child) -> Option<Pid> {
    node.id().and_then(|pid| Pid::from_raw(pid as i32))
}

pub(in crate::cli) fn send_signal(node: &Child, signal: Signal) {
    if let Some(pid) = pid(node) {
        // This fails only if the node has exited, which its caller learns by waiting for it.
        let _ = rustix::process::kill_process(pid, signal);
    }
}

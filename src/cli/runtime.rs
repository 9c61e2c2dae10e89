//! Starts the threads of a node, or exits.

use std::io::{self, Write as _};
use std::{panic, process};

use tokio::runtime::{Builder, Runtime};

use crate::env::{Allocator, BLOCKING_THREAD_IDLE_MAX};

/// Builds a runtime that returns its idle threads and its free memory. `builder` must have timers enabled.
///
/// tokio panics if it cannot create a runtime's first thread. Unwinding would drop an earlier runtime, which can wait forever for
/// workers that never started, so the process exits from the panic hook.
pub(super) fn build_or_exit(builder: &mut Builder) -> io::Result<Runtime> {
    let previous = panic::take_hook();
    panic::set_hook(Box::new(|info| {
        let cause = info.payload().downcast_ref::<String>().map_or("unknown cause", String::as_str);
        let _ = writeln!(io::stderr(), "ottla: cannot start threads: {cause}. Raise TasksMax or ulimit -u");
        process::exit(1);
    }));
    let runtime = builder.thread_keep_alive(BLOCKING_THREAD_IDLE_MAX).build();
    panic::set_hook(previous);
    runtime.inspect(|runtime| Allocator::release_periodically(runtime.handle()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thread_shortage_exits_with_its_cause() {
        const CHILD: &str = "THREAD_SHORTAGE_CHILD";
        if std::env::var_os(CHILD).is_some() {
            // No address space holds this stack.
            build_or_exit(Builder::new_multi_thread().thread_stack_size(1 << 60)).unwrap();
            return;
        }
        let mut child = process::Command::new(std::env::current_exe().unwrap());
        let output = child.arg("a_thread_shortage_exits_with_its_cause").env(CHILD, "1").output().unwrap();
        assert_eq!(output.status.code(), Some(1));
        assert!(String::from_utf8_lossy(&output.stderr).contains("cannot start threads: OS can't spawn"));
    }
}

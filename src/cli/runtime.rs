//! Starts the threads of a node.

use std::io::{self, ErrorKind};

use tokio::runtime::{Builder, Runtime};

use crate::env::{Allocator, BLOCKING_THREAD_IDLE_MAX};

/// Builds a runtime that returns its idle threads and its free memory. `builder` must have timers enabled.
pub(super) fn build_runtime(builder: &mut Builder) -> io::Result<Runtime> {
    let runtime =
        builder.thread_keep_alive(BLOCKING_THREAD_IDLE_MAX).build().map_err(|e| match e.kind() {
            ErrorKind::WouldBlock => io::Error::new(e.kind(), format!("{e}. Raise TasksMax or ulimit -u")),
            _ => e,
        })?;
    Allocator::release_periodically(runtime.handle());
    Ok(runtime)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thread_shortage_is_an_error_that_names_the_limits() {
        // No address space holds this stack.
        let error = build_runtime(Builder::new_multi_thread().thread_stack_size(1 << 60)).unwrap_err();
        assert!(error.to_string().ends_with("(os error 11). Raise TasksMax or ulimit -u"), "{error}");
    }
}

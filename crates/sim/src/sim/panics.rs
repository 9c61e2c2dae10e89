//! Panics on the thread of a run. The runtime keeps those of tasks to itself, and a node lives on without the task: nobody else would say
//! that something it takes for certain did not hold.

use std::cell::RefCell;
use std::panic;
use std::sync::Once;

thread_local! {
    /// What the first one has said.
    static FIRST: RefCell<Option<String>> = const { RefCell::new(None) };
}

static WATCH: Once = Once::new();

/// Looks for panics on the calling thread, from now on.
pub(super) fn watch() {
    WATCH.call_once(|| {
        let before = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            let note = |first: &RefCell<Option<String>>| {
                first.borrow_mut().get_or_insert_with(|| info.to_string());
            };
            // Other threads panic as well, even while they end.
            let _ = FIRST.try_with(note);
            before(info);
        }));
    });
    FIRST.set(None);
}

/// What the first panic on the calling thread has said since then, if there was one.
pub(super) fn first() -> Option<String> {
    FIRST.take()
}

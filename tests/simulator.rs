//! The simulator's integration tests.
#![allow(clippy::disallowed_methods, clippy::disallowed_types, clippy::unwrap_used)] // Tests are outside of `Env`.

mod sim;

// The C library's allocator would take a twelfth of the time.
#[global_allocator]
static ALLOCATOR: ottla::env::Allocator = ottla::env::Allocator;

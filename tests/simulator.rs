//! The simulator's integration tests. They are a target of their own so that `cargo dev test` can run them optimised.
#![allow(clippy::disallowed_methods, clippy::disallowed_types, clippy::unwrap_used)] // Tests are outside of `Env`.

mod sim;

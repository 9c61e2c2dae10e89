//! The integration tests: one binary, a module per part of the server.
#![allow(clippy::disallowed_methods, clippy::disallowed_types, clippy::unwrap_used)] // Tests are outside of `Env`.

mod coordinator;
mod process;
mod wire;

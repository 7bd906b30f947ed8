//! Tests that run the `hedgerow` binary and check its output and exit code.
//!
//! xtask builds this target by name together with the binaries, so that Cargo enables the same
//! features of dependencies as for the tests. Keep it quick to compile.

mod jepsen;
mod streams;

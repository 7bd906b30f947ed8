//! The simulator: Hedgerow's production code in a seeded, deterministic world that breaks networks,
//! disks, clocks and nodes, under oracles that judge what clients saw.
//!
//! The modules are layers, each of which uses only those before it (`cargo xtask tidy` checks that):
//!
//! - `world` implements the seams, and `sent` records which requests a run sends.
//! - `plan` says what a run consists of. `view` shows a cluster to the `oracles`, read-only.
//! - `cluster` runs the nodes. `faults`, `workloads` and `operators` act on them.
//! - `run` draws a seed's plan, and takes a cluster through the stages of a run.
//! - The rest are tools. `tape` writes runs down, `shrink` makes tapes smaller, `compare` finds where two
//!   runs differ, `timeline` shows one, and `story` explains its failure. `scenario_file` reads a user's
//!   cluster and faults. `from_test` takes tests of real processes over, and `target` runs them as they
//!   are. `coverage` shows which faults struck during what, and `measures` times rebuilds and stalls.
//!
//! Invariant: the same plan gives the same trace.

// Whether a client's future is `Send` depends on a node's whole path of an admin request.
#![recursion_limit = "256"]

#[cfg(not(madsim))]
compile_error!(
    "hedgerow-sim needs `--cfg madsim`, which .cargo/config.toml sets: run cargo inside the \
     checkout and unset RUSTFLAGS (it replaces that setting; pass lints by `cargo clippy -- ...`). \
     `cargo install` does not read that file: set RUSTFLAGS='--cfg madsim' for it"
);

pub mod cluster;
pub mod compare;
pub mod coverage;
pub mod failure;
mod fault_words;
pub mod faults;
pub mod from_test;
pub mod measures;
mod message_words;
pub mod operators;
pub mod oracles;
pub mod plan;
pub mod run;
pub mod scenario_file;
pub mod sent;
pub mod shrink;
mod spans;
pub mod story;
pub mod tape;
pub mod target;
pub mod timeline;
pub mod view;
mod words;
pub mod workloads;
pub mod world;

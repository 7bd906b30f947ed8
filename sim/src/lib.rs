//! The simulator: Hedgerow's production code in a seeded, deterministic world that breaks networks,
//! disks, clocks and nodes, under oracles that judge what clients saw.
//!
//! `world` implements the seams; `scenario` builds clusters, workloads and faults from a seed;
//! `oracles` judge; `tape` writes runs down, `shrink` makes tapes smaller, `compare` finds where two
//! runs differ, `timeline` shows one, `story` explains its failure; `from_test` takes tests of real
//! processes over, `target` runs them as they are; `coverage` shows which faults struck during what;
//! `measures` times rebuilds and stalls; `disaster` destroys nodes for good, and recovers the
//! cluster; `mirror` runs two clusters; `rot` corrupts drives beneath their page caches;
//! `full_rebuild` has a full cluster lose a node; `site` is the cluster of those two;
//! `sent` records which requests a run sends; `scenario_file` reads a user's cluster and faults.
//! Invariant: the same plan gives the same trace.

// Whether a client's future is `Send` depends on a node's whole path of an admin request.
#![recursion_limit = "256"]

#[cfg(not(madsim))]
compile_error!(
    "hedgerow-sim needs `--cfg madsim`, which .cargo/config.toml sets: run cargo inside the \
     checkout and unset RUSTFLAGS (it replaces that setting; pass lints by `cargo clippy -- ...`). \
     `cargo install` does not read that file: set RUSTFLAGS='--cfg madsim' for it"
);

pub mod compare;
pub mod coverage;
pub mod disaster;
mod form;
pub mod from_test;
pub mod full_rebuild;
pub mod measures;
pub mod mirror;
pub mod oracles;
pub mod rot;
pub mod scenario;
pub mod scenario_file;
pub mod sent;
pub mod shrink;
mod site;
pub mod story;
pub mod tape;
pub mod target;
pub mod timeline;
mod words;
pub mod world;

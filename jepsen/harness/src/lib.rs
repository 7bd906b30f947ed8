//! The harness of `hedgerow jepsen run`: clusters of real processes (Hedgerow's or etcd's) under
//! faults.
//!
//! It starts, signals and damages nodes, cuts their links with proxies or network namespaces, and
//! hands them to the runner of `hedgerow-jepsen` as a target. For a simulated cluster it starts
//! `hedgerow-sim`. Storage that already runs is a target too (`remote`).
//!
//! Does not: run in the simulator, judge a history, or implement a seam. The program that embeds it
//! supplies those through [`Host`].

mod cluster;
mod control;
mod damage;
mod etcd;
mod junit;
mod namespaces;
mod node_process;
mod options;
pub mod orders;
mod os;
mod plan;
mod processes;
mod remote;
mod run;
mod s3;
mod sim;

use std::path::Path;

use hedgerow_env::{BoxFuture, Env, Random, WallTime};

pub use etcd::client::{EtcdClient, EtcdClients};
pub use options::Options;
pub use run::run;

/// What the harness needs from the program that it runs in.
pub trait Host {
    /// The production seams, with files below `folder`.
    ///
    /// # Errors
    /// The folder cannot be created or is in use.
    fn env(&self, folder: &Path) -> anyhow::Result<Env>;
    /// The wall time, which names a run's folder.
    fn wall(&self) -> WallTime;
    /// Random numbers that differ from run to run.
    fn random(&self) -> Random;
    /// Completes when the user interrupts the program, and at once if that has happened already.
    fn interrupted(&self) -> BoxFuture<'static, ()>;
    /// Whether nodes of this build have a clock and a disk that obey [`orders`].
    fn has_test_seams(&self) -> bool;
}

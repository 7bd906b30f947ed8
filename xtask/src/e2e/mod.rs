//! `cargo xtask e2e`: scenarios with real processes and real clients.
//!
//! Each scenario is one file with one `tell`, and a row in [`catalogue`]. It works in a folder of its own below `target/e2e`,
//! which is removed when the scenario passes and kept for a look when it does not.

mod admin;
pub(crate) mod aged;
mod alerts;
mod ansible;
pub(crate) mod api;
mod applications;
mod backup;
mod cache;
mod catalogue;
mod chap;
mod checks;
mod closed;
mod corruption;
mod counter;
mod dead_host;
mod dev;
mod doctor;
pub(crate) mod drivers;
mod drives;
mod erasure;
mod guards;
pub(crate) mod image;
pub(crate) mod install;
mod kms;
mod late_import;
mod late_writes;
mod lifecycle;
pub(crate) mod load;
mod loop_disk;
mod loss;
mod memory;
mod metrics;
mod mirror;
mod monitoring;
mod nbd;
pub(crate) mod nfs;
mod nodes;
mod nvme;
mod old_store;
mod overwrite;
mod ownership;
mod pair;
mod paths;
mod pools;
mod power;
mod pressure;
mod process;
mod proxmox;
pub(crate) mod qemu;
mod rack;
mod rot;
pub(crate) mod runner;
mod s3;
mod scenario;
mod scrub;
mod secure;
mod services;
mod settings;
mod snapshots;
mod sole_holder;
mod space;
mod suites;
mod swift;
mod tenants;
mod tiers;
mod trash;
pub(crate) mod ui;
mod unsynced;
mod volumes;

use std::cell::Cell;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Instant;

use anyhow::{Context as _, bail};
use clap::builder::PossibleValuesParser;

use self::runner::Runner;
pub(crate) use self::scenario::Scenario;
pub(crate) use self::secure::pages::Manual;
use crate::{ci, repository};

/// `cargo xtask e2e`.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// Use the binaries as they were last built
    #[arg(long)]
    no_build: bool,
    /// Scenarios to run at a time; without root always 1
    #[arg(long, default_value_t = runner::JOBS)]
    jobs: NonZeroUsize,
    /// Run each scenario so many times
    #[arg(long, value_name = "N", default_value_t = NonZeroUsize::MIN)]
    repeat: NonZeroUsize,
    /// Start further scenarios after one has failed
    #[arg(long)]
    keep_going: bool,
    /// Run only what `cargo xtask ci` runs, without the long scenarios
    #[arg(long, conflicts_with = "names")]
    usual: bool,
    /// Run one scenario in this process, in the folder of this name
    #[arg(long, hide = true, requires = "names")]
    worker: Option<String>,
    /// The scenarios to run [default: all]
    #[arg(value_name = "NAME")]
    #[arg(value_parser = PossibleValuesParser::new(Scenario::all().map(|one| one.name)))]
    names: Vec<String>,
}

pub(crate) fn command(options: &Options) -> anyhow::Result<()> {
    let mut scenarios = Scenario::ordered_for(&[], !options.usual);
    let names = &options.names;
    scenarios.retain(|one| names.is_empty() || names.iter().any(|name| name == one.name));
    if let Some(label) = &options.worker {
        return runner::worker::work(scenarios[0], label);
    }
    if !options.no_build {
        ci::build_for(&scenarios)?;
    }
    let has_failed = Cell::new(false);
    let results = Runner {
        scenarios,
        jobs: options.jobs,
        rounds: options.repeat.get(),
        on_failure: &|| has_failed.set(true),
        is_stopped: &|| has_failed.get() && !options.keep_going,
        late_from: &|| None,
    }
    .run()?;
    for (word, lines) in [("repeated", &results.repeated), ("failed", &results.failed)] {
        lines.iter().for_each(|line| println!("{word}: {line}"));
    }
    let tally = results.tally;
    println!("{} passed, {} failed", tally.passed, tally.failed);
    if tally.failed > 0 {
        bail!("e2e: {} scenarios failed", tally.failed);
    }
    Ok(())
}

/// An empty folder below the target folder, which is on a real disk.
pub(crate) fn empty_folder(name: &str) -> anyhow::Result<PathBuf> {
    let folder = repository::target().join(name);
    if folder.exists() {
        std::fs::remove_dir_all(&folder)
            .with_context(|| format!("{}: of an older run", folder.display()))?;
    }
    std::fs::create_dir_all(&folder)?;
    Ok(folder)
}

/// Prints a step of a scenario, and returns what the step returned.
pub(crate) fn step<T>(text: &str, run: impl FnOnce() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let began = Instant::now();
    let result = run().with_context(|| text.to_owned())?;
    let seconds = began.elapsed().as_secs_f64();
    match std::thread::current().name() {
        None | Some("" | "main") => eprintln!("   {seconds:6.1} s  {text}"),
        Some(scenario) => eprintln!("   {seconds:6.1} s  {scenario}: {text}"),
    }
    Ok(result)
}

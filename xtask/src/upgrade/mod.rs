//! `cargo xtask upgrade`: a rolling upgrade from the last release to this build, under load.
//!
//! Run it whenever a stored format or a message changes. It also writes the fixture of the
//! end-to-end test `old-store`, which is the part of this that CI runs.

pub(crate) mod cli;
pub(crate) mod fixture;
pub(crate) mod identity;
mod release;
mod rolling;

use std::path::PathBuf;
use std::time::Instant;

use anyhow::{Context as _, ensure};

use crate::ci;
use crate::e2e::empty_folder;

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// A `hedgerow` of the last release [default: build it from git, once, into target/upgrade]
    #[arg(long, value_name = "BINARY")]
    old: Option<PathBuf>,
    /// Use this tree's `hedgerow` as it was last built
    #[arg(long)]
    no_build: bool,
    /// Instead of upgrading, let the last release write the store in tests/fixtures again
    #[arg(long)]
    write_fixture: bool,
}

pub(crate) fn command(options: &Options) -> anyhow::Result<()> {
    let old = match &options.old {
        Some(path) => {
            ensure!(path.is_file(), "--old {}: no such file", path.display());
            std::path::absolute(path)?
        }
        None => release::program()?,
    };
    if !options.no_build && !options.write_fixture {
        ci::build()?;
    }
    let folder = empty_folder("upgrade/run")?;
    let began = Instant::now();
    let result = if options.write_fixture {
        fixture::write(&old, &folder)
    } else {
        rolling::run(&old, &folder)
    };
    let summary = result.with_context(|| format!("upgrade (data kept in {})", folder.display()))?;
    std::fs::remove_dir_all(&folder)?;
    println!("done in {} s: {summary}", began.elapsed().as_secs());
    Ok(())
}

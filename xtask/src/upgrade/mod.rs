//! `cargo xtask upgrade`: a rolling upgrade from 1.0.0 under load, or the migration of a preview.
//!
//! Run it whenever a stored format or a message changes. It also writes the fixtures of the
//! end-to-end test `old-store`, which is the part of this that CI runs.

pub(crate) mod cli;
mod clients;
pub(crate) mod dev_cluster;
mod disks;
mod extents;
pub(crate) mod fixture;
pub(crate) mod identity;
pub(crate) mod metadata_backup;
pub(crate) mod model;
pub(crate) mod no_room;
mod offline;
pub(crate) mod release;
mod rolling;
pub(crate) mod script;
mod shares;
mod small_drive;
mod states;
pub(crate) mod unmigrated;
mod variants;
mod xattrs;

use std::path::PathBuf;
use std::time::Instant;

use anyhow::{Context as _, ensure};
use clap::builder::PossibleValuesParser;

use self::fixture::Fixture;
use self::release::{RELEASES, Release};
use self::variants::VARIANTS;
use crate::ci;
use crate::e2e::empty_folder;

#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// The release to start from [default: the latest]
    #[arg(long, value_name = "COMMIT")]
    #[arg(value_parser = PossibleValuesParser::new(RELEASES.iter().map(Release::name)))]
    from: Option<String>,
    /// A `hedgerow` of an earlier release [default: build it from git, once, into target/upgrade]
    #[arg(long, value_name = "BINARY")]
    old: Option<PathBuf>,
    /// Use this tree's `hedgerow` as it was last built
    #[arg(long)]
    no_build: bool,
    /// Instead of upgrading, let the release write its store in tests/fixtures again
    #[arg(long)]
    write_fixture: bool,
    /// Write this store, which a release leaves on top of an earlier release's
    #[arg(
        long,
        value_name = "NAME",
        requires = "write_fixture",
        conflicts_with = "from"
    )]
    #[arg(value_parser = PossibleValuesParser::new(VARIANTS.iter().map(|one| one.name)))]
    variant: Option<String>,
}

pub(crate) fn command(options: &Options) -> anyhow::Result<()> {
    let name = options.variant.as_deref().or(options.from.as_deref());
    let chosen = Fixture::all().find(|fixture| name == Some(fixture.name));
    let latest = RELEASES.last().expect("there is a release");
    run(options, &chosen.unwrap_or(Fixture::of(latest)))
}

fn run(options: &Options, fixture: &Fixture) -> anyhow::Result<()> {
    let release = fixture.writer;
    let old = match &options.old {
        Some(path) => {
            ensure!(path.is_file(), "--old {}: no such file", path.display());
            std::path::absolute(path)?
        }
        None => release::program(release)?,
    };
    if !options.no_build && !options.write_fixture {
        ci::build()?;
    }
    let folder = empty_folder("upgrade/run")?;
    let began = Instant::now();
    let result = if options.write_fixture {
        fixture.write(&old, &folder)
    } else if release.level < release::OLDEST_SERVING_LEVEL {
        offline::run(&old, &folder)
    } else {
        // Without `--from`, `--old` may be a build of any commit.
        let is_release = options.from.is_some() || options.old.is_none();
        rolling::run(&old, is_release.then_some(release.level), &folder)
    };
    let summary = result.with_context(|| format!("upgrade (data kept in {})", folder.display()))?;
    std::fs::remove_dir_all(&folder)?;
    println!("done in {} s: {summary}", began.elapsed().as_secs());
    Ok(())
}

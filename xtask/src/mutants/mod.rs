//! `cargo xtask mutants`: the power of the simulator, measured.
//!
//! Each mutant of the catalogue is run on several samples of seeds until one fails; how many seeds
//! that took is a sample's figure, and the median of the samples is told. A campaign goes breadth first
//! and is kept in a file of the repository after every stretch, so it may be broken off and gone on with
//! at any time, by anybody.
//!
//! Invariants: a seed kills only if it passes without the mutant (one that fails either way is a
//! false alarm, and is counted as one); results of other sources count only as far as they were seen to stand.
//! Does not: judge which mutants matter; `sim/mutants.toml` explains those that no seed can kill.

mod campaign;
mod carry;
mod options;
mod record;
mod report;
mod sources;
mod table;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::bail;

use self::options::Options;
use self::record::Record;
use self::table::Row;
use crate::repository;
use crate::run::shown;

pub(crate) use self::sources::source;
/// The step of CI.
pub(crate) use self::table::{kill as kill_listed, seeds_beyond};

/// What a campaign runs is built to run long.
const PROFILE: &str = "sweep";

/// `cargo xtask mutants`.
pub(crate) fn command(arguments: &[&str]) -> anyhow::Result<()> {
    let options = Options::parse(arguments)?;
    let rows = table::read()?;
    let names: Vec<String> = rows.iter().map(|row| row.name.clone()).collect();
    check_names(&names, &options.mutants)?;
    let record = match options.report {
        true => Record::read(&options.resume)?,
        false => campaign(&options, &wanted(&options, &rows))?,
    };
    let explained: BTreeMap<String, String> = rows
        .into_iter()
        .filter_map(|row| Some((row.name.clone(), row.explanation()?)))
        .collect();
    let report = report::Report::new(&record, &names, &explained);
    println!("{report}");
    println!("results: {}", options.resume.display());
    if let Some(path) = &options.markdown {
        std::fs::write(path, report.markdown())?;
        println!("table: {}", path.display());
    }
    Ok(())
}

/// The mutants to be tried.
fn wanted(options: &Options, rows: &[Row]) -> Vec<String> {
    let is_wanted = |row: &&Row| match options.mutants.as_slice() {
        [] => row.explained.is_some() == options.explained,
        chosen => chosen.contains(&row.name),
    };
    let wanted = rows.iter().filter(is_wanted);
    wanted.map(|row| row.name.clone()).collect()
}

fn campaign(options: &Options, wanted: &[String]) -> anyhow::Result<Record> {
    let source = source()?;
    let simulator = simulator(options.no_build, options.simulator.as_deref())?;
    if options.no_build || options.simulator.is_some() {
        sources::check(&simulator, &source)?;
    }
    let (samples, others) = (&options.samples, options.others);
    let mut record = Record::open(&options.resume, &source, samples, others)?;
    if record.is_of_others(&source) {
        let run =
            |stretch: &campaign::Stretch<'_>| campaign::sweep(&simulator, stretch, options.jobs);
        let changes = carry::check(&record, &run)?;
        record.carry(&source, changes)?;
    }
    campaign::run(options, wanted, &mut record, &simulator)?;
    Ok(record)
}

/// Refuses names that are no mutant's.
pub(crate) fn check_names(names: &[String], chosen: &[String]) -> anyhow::Result<()> {
    if let Some(unknown) = chosen.iter().find(|name| !names.contains(name)) {
        bail!("no mutant {unknown:?}: sim/mutants.toml lists them");
    }
    Ok(())
}

/// The names of all mutants.
pub(crate) fn names() -> anyhow::Result<Vec<String>> {
    let rows = table::read()?.into_iter();
    Ok(rows.map(|row| row.name).collect())
}

/// The simulator that runs long: the chosen one, or that of the checkout, built unless it is to be taken as it is.
pub(crate) fn simulator(no_build: bool, chosen: Option<&Path>) -> anyhow::Result<PathBuf> {
    if let Some(chosen) = chosen {
        return Ok(chosen.to_owned());
    }
    if !no_build {
        let build = ["build", "--profile", PROFILE, "-p", "hedgerow-sim"];
        shown(repository::cargo().args(build))?;
    }
    Ok(repository::target().join(PROFILE).join("hedgerow-sim"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn explanations_are_tried_by_themselves() {
        let rows = table::read().unwrap();
        let explained = rows.iter().filter(|row| row.explained.is_some()).count();
        let count = |arguments: &[&str]| wanted(&Options::parse(arguments).unwrap(), &rows).len();
        assert_eq!(count(&["--explained"]), explained);
        assert_eq!(count(&[]), rows.len() - explained);
        assert_eq!(count(&["--mutant", &rows[0].name, "--explained"]), 1);
    }
}

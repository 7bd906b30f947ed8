//! `cargo xtask coverage`: which lines of the simulated crates a range of seeds never runs.
//!
//! Builds the simulator with the compiler's instrumentation, runs the seeds, and has LLVM's tools
//! turn the counts into lines. Everything it writes is in `target/coverage`.

mod excuses;
mod lines;
mod report;

use std::num::NonZeroUsize;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::{Context as _, bail};

use self::excuses::Excuses;
use crate::run::{collected, expected, shown};
use crate::{ci, parallel, repository};

/// Its major version must be that of the LLVM in `rustc -vV`.
const LLVM_TOOLS: &str = "llvm-tools=22.1.2";
/// Each process runs so many seeds. Few, so that all cores stay busy until the end.
const SEEDS_PER_PROCESS: u64 = 4;

/// `cargo xtask coverage`.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// The seeds to run
    #[arg(long, value_name = "FROM..TO", default_value = "0..200", value_parser = parse_seeds)]
    seeds: Range<u64>,
    /// Keep the program and the counts of the last run, and add these seeds to them
    #[arg(long)]
    add: bool,
    /// Run nothing, and report on the counts of the last run
    #[arg(long, conflicts_with_all = ["seeds", "add"])]
    report: bool,
    /// Seeds that run at the same time
    #[arg(long, default_value_t = crate::cores())]
    jobs: NonZeroUsize,
}

fn parse_seeds(text: &str) -> Result<Range<u64>, String> {
    let ends = text.split_once("..");
    let seeds = ends.and_then(|(from, to)| Some(from.parse().ok()?..to.parse().ok()?));
    let seeds = seeds.filter(|seeds: &Range<u64>| !seeds.is_empty());
    seeds.ok_or_else(|| "expected a range with at least one seed, such as 0..200".to_owned())
}

pub(crate) fn command(options: &Options) -> anyhow::Result<()> {
    let excuses = Excuses::read()?;
    let tools = ci::conda_forge("llvm-cov", LLVM_TOOLS)?;
    let folder = Folder(repository::target().join("coverage"));
    if !options.add && !options.report {
        folder.build()?;
    } else if !folder.program().is_file() {
        bail!("coverage: there is no earlier run: start one without --add and --report");
    }
    let has_passed = options.report || folder.run(options)?;
    let files = lines::read(&folder.export(&tools)?, &repository::root())?;
    let listing = folder.0.join("uncovered.txt");
    std::fs::write(&listing, report::listing(&files, &excuses))
        .with_context(|| listing.display().to_string())?;
    print!("{}", report::summary(&files, &excuses));
    println!("\nThe lines that never ran: {}", listing.display());
    if !has_passed {
        let tapes = folder.0.join("failures");
        bail!(
            "coverage: seeds failed; their tapes are in {}",
            tapes.display()
        );
    }
    Ok(())
}

/// `target/coverage`.
struct Folder(PathBuf);

impl Folder {
    fn program(&self) -> PathBuf {
        self.0.join("hedgerow-sim")
    }

    /// Builds the instrumented simulator, and empties the folder.
    fn build(&self) -> anyhow::Result<()> {
        let wrapper = repository::root().join("xtask/coverage-wrapper.sh");
        let mut cargo = ci::build_command();
        cargo.env("RUSTC_WORKSPACE_WRAPPER", wrapper);
        // One small test turns on the features of dev-dependencies, so CI's libraries are reused.
        shown(cargo.args(["--bin", "hedgerow-sim", "--test", "wire"]))?;
        let context = || self.0.display().to_string();
        if self.0.exists() {
            std::fs::remove_dir_all(&self.0).with_context(context)?;
        }
        std::fs::create_dir_all(&self.0).with_context(context)?;
        // Moved, so that nobody takes it for the ordinary program. The next build puts that back.
        let built = repository::target().join(ci::PROFILE).join("hedgerow-sim");
        std::fs::rename(built, self.program()).with_context(context)
    }

    /// Runs the seeds, and returns whether all have passed.
    fn run(&self, options: &Options) -> anyhow::Result<bool> {
        let all = options.seeds.end - options.seeds.start;
        let done = AtomicU64::new(0);
        let results = parallel::map(parts(&options.seeds), options.jobs.get(), |seeds| {
            let count = seeds.end - seeds.start;
            let finished = collected(&mut self.sweep(&seeds))?;
            if !finished.status.success() {
                eprint!("{}", finished.text);
            }
            let done = done.fetch_add(count, Ordering::Relaxed) + count;
            eprintln!("coverage: {done} of {all} seeds");
            anyhow::Ok(finished.status.success())
        });
        let results: anyhow::Result<Vec<bool>> = results.into_iter().collect();
        Ok(!results?.contains(&false))
    }

    fn sweep(&self, seeds: &Range<u64>) -> Command {
        let mut command = Command::new(self.program());
        // With `%m`, each process adds its counts to one file, under a lock.
        command.env("LLVM_PROFILE_FILE", self.0.join("counts/%m.profraw"));
        command.args(["sweep", "--jobs", "1", "--no-html", "--seeds"]);
        command.arg(format!("{seeds:?}"));
        command.arg("--tapes").arg(self.0.join("failures"));
        let results = self.0.join(format!("results/{}.json", seeds.start));
        command.arg("--json").arg(results);
        command
    }

    /// The count of each line, in LCOV's format.
    fn export(&self, llvm_cov: &Path) -> anyhow::Result<String> {
        let merged = self.0.join("counts.profdata");
        let mut merge = Command::new(llvm_cov.with_file_name("llvm-profdata"));
        merge.args(["merge", "-sparse", "-o"]).arg(&merged);
        expected(merge.arg(self.0.join("counts")))?;
        let mut export = Command::new(llvm_cov);
        export.args(["export", "-format=lcov", "-skip-functions"]);
        export.arg("-instr-profile").arg(merged);
        expected(export.arg(self.program()))
    }
}

fn parts(seeds: &Range<u64>) -> impl Iterator<Item = Range<u64>> + Send + use<> {
    let end = seeds.end;
    let from = move |start: u64| {
        (start < end).then(|| start..start.saturating_add(SEEDS_PER_PROCESS).min(end))
    };
    std::iter::successors(from(seeds.start), move |part| from(part.end))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_seed_is_in_one_part_and_an_empty_range_is_refused() {
        let all: Vec<_> = parts(&parse_seeds("3..12").unwrap()).collect();
        assert_eq!(all, [3..7, 7..11, 11..12]);
        for text in ["", "5", "5..5", "9..2", "a..b"] {
            assert!(parse_seeds(text).is_err(), "{text}");
        }
    }
}

//! The simulator's steps: many seeds once, and a few twice to compare their traces.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::PathBuf;
use std::process::Command;
use std::sync::OnceLock;

use anyhow::{Context as _, bail};
use serde_json::{Value, json};

use super::{PROFILE, Tally, sent};
use crate::repository;

/// The seeds that every change has to pass.
const USUAL_SEEDS: Range<u64> = 0..20;
/// Those that run with the class `aged` too, which none of them draws. The second has an upgrade.
const AGED_SEEDS: Range<u64> = 1..3;
/// Those that run with the class `mirror`, which none of the usual ones draws.
const MIRROR_SEEDS: Range<u64> = 0..3;
/// Those that run with the class `rot`, which none of the usual ones draws.
const ROT_SEEDS: Range<u64> = 0..3;
/// The same for the class `full-rebuild`.
const FULL_SEEDS: Range<u64> = 0..2;
/// The seeds of `--long`, within which each sampled mutant has to die. One that one seed in eight
/// kills survives them with a probability of (7/8)^100, about 2e-6.
pub(crate) const SEEDS: Range<u64> = 0..100;
/// The seeds that run twice: enough to see a leak of chance, which shows in most seeds.
const REPEATED: Range<u64> = 0..5;

/// The manual's scenario files. Each costs a few seconds of a core.
const SCENARIOS: &str = "docs/examples/scenarios";

/// So many failures get their pages: each takes two more runs of its seed, and 5 MB.
const PAGES: &str = "5";

/// The traces of this process's sweep of [`USUAL_SEEDS`], if that has run.
static FIRST_TRACES: OnceLock<BTreeMap<u64, String>> = OnceLock::new();

/// What a sweep wrote down.
pub(crate) struct Sweep {
    pub(crate) passed: usize,
    /// The failing seeds with the oracles that stopped them, by seed.
    pub(crate) failures: Vec<(u64, String)>,
    /// With `--sent`: the requests, commands and operations that any seed sent.
    sent: BTreeSet<String>,
    traces: BTreeMap<u64, String>,
}

impl Sweep {
    fn tally(&self) -> Tally {
        Tally {
            passed: self.passed,
            failed: self.failures.len(),
        }
    }
}

/// A sweep of `seeds` on the cores of the machine, with results in `target/NAME.json`.
pub(crate) fn run(name: &str, seeds: Range<u64>, options: &[&str]) -> anyhow::Result<Sweep> {
    let json = repository::target().join(format!("{name}.json"));
    // The results of an older run must not be taken for this one's.
    if json.exists() {
        std::fs::remove_file(&json)?;
    }
    let mut command = Command::new(simulator());
    command.current_dir(repository::root());
    command.args([
        "sweep",
        "--seeds",
        &format!("{}..{}", seeds.start, seeds.end),
    ]);
    command.arg("--json").arg(&json).args(options);
    let status = command.status().context("hedgerow-sim: is it built?")?;
    let text = std::fs::read_to_string(&json)
        .with_context(|| format!("hedgerow-sim sweep: {status}, and no results"))?;
    let sweep = parse(&text)?;
    if status.success() != sweep.failures.is_empty() {
        bail!(
            "hedgerow-sim sweep: {status}, but {} seeds failed",
            sweep.failures.len()
        );
    }
    Ok(sweep)
}

pub(crate) fn simulator() -> PathBuf {
    repository::target().join(PROFILE).join("hedgerow-sim")
}

fn parse(text: &str) -> anyhow::Result<Sweep> {
    let document: Value = serde_json::from_str(text)?;
    if [json!(null), json!("interrupt")].contains(&document["ended_by"]) {
        bail!("hedgerow-sim sweep: it was cut off: these are the results of some of its seeds");
    }
    let results = document["results"]
        .as_array()
        .context("results: an array is expected")?;
    let mut sweep = Sweep {
        passed: 0,
        failures: Vec::new(),
        sent: BTreeSet::new(),
        traces: BTreeMap::new(),
    };
    for result in results {
        let seed = result["seed"]
            .as_u64()
            .context("seed: a number is expected")?;
        (sweep.traces).extend(result["trace"].as_str().map(|it| (seed, it.to_owned())));
        let names = result["sent"].as_array().into_iter().flatten();
        (sweep.sent).extend(names.filter_map(Value::as_str).map(str::to_owned));
        match result["exit_code"]
            .as_i64()
            .context("exit_code: a number is expected")?
        {
            0 => sweep.passed += 1,
            _ => {
                let oracle = result["oracle"].as_str().unwrap_or("none");
                sweep.failures.push((seed, oracle.to_owned()));
            }
        }
    }
    Ok(sweep)
}

/// A sweep without any mutant: tapes and pages of what fails all the same lie in `target/NAME`.
fn all_pass(name: &str, seeds: Range<u64>, options: &[&str]) -> anyhow::Result<Sweep> {
    let failures = repository::target().join(name);
    if failures.exists() {
        std::fs::remove_dir_all(&failures)?;
    }
    let failures = failures.to_str().context("target: its path is no text")?;
    let shown = ["--tapes", failures, "--pages", PAGES];
    let expected = usize::try_from(seeds.end - seeds.start)?;
    let sweep = run(name, seeds, &[&shown, options].concat())?;
    let seen = sweep.passed + sweep.failures.len();
    if seen != expected {
        bail!("{seen} seeds have results, {expected} were asked for");
    }
    Ok(sweep)
}

/// Every seed of CI once. Together they must draw every feature, and send every request.
pub(super) fn sweep() -> anyhow::Result<Tally> {
    sweep_with(USUAL_SEEDS, MIRROR_SEEDS)
}

fn sweep_with(usual: Range<u64>, mirror: Range<u64>) -> anyhow::Result<Tally> {
    let seeds = format!("{}..{}", USUAL_SEEDS.start, USUAL_SEEDS.end);
    let mut counting = Command::new(simulator());
    let counted = counting.args(["features", "--seeds", &seeds]).status();
    if !counted.context("hedgerow-sim: is it built?")?.success() {
        bail!("seeds {seeds} do not draw every feature: choose others in xtask/src/ci/seeds.rs");
    }
    let usual = all_pass("ci-seeds", usual, &["--sent"])?;
    FIRST_TRACES.get_or_init(|| usual.traces.clone());
    let aged = all_pass("ci-aged", AGED_SEEDS, &["--with", "aged"])?;
    let mirror = all_pass("ci-mirror", mirror, &["--with", "mirror", "--sent"])?;
    let rot = all_pass("ci-rot", ROT_SEEDS, &["--with", "rot", "--sent"])?;
    let full = all_pass("ci-full", FULL_SEEDS, &["--with", "full-rebuild", "--sent"])?;
    let sweeps = [usual, aged, mirror, rot, full];
    let mut tally = Tally {
        passed: sweeps.iter().map(|it| it.passed).sum(),
        failed: sweeps.iter().map(|it| it.failures.len()).sum(),
    };
    // A seed that fails ends early.
    if tally.failed == 0 {
        sent::check(&sweeps.into_iter().flat_map(|it| it.sent).collect())?;
    }
    tally += scenarios()?;
    Ok(tally)
}

/// One seed of each scenario file that the manual has as an example.
fn scenarios() -> anyhow::Result<Tally> {
    let mut tally = Tally::default();
    for entry in std::fs::read_dir(repository::root().join(SCENARIOS)).context(SCENARIOS)? {
        let path = entry?.path();
        let name = format!("ci-{}", path.file_stem().unwrap_or_default().display());
        let path = path.to_str().context("a scenario's path is no text")?;
        tally += all_pass(&name, 0..1, &["--scenario", path])?.tally();
    }
    if tally.passed + tally.failed == 0 {
        bail!("{SCENARIOS} has no scenario");
    }
    Ok(tally)
}

/// All that [`sweep`] checks, with more seeds, and with the class `nvme`.
pub(super) fn sweep_long() -> anyhow::Result<Tally> {
    let mut tally = sweep_with(SEEDS, SEEDS)?;
    tally += all_pass("ci-nvme", SEEDS, &["--with", "nvme"])?.tally();
    Ok(tally)
}

/// A few seeds have the same trace in two processes. The sweep counts as the first, if it has run.
pub(super) fn repeat() -> anyhow::Result<Tally> {
    let Some(first) = FIRST_TRACES.get() else {
        return Ok(all_pass("ci-repeat", REPEATED, &["--twice"])?.tally());
    };
    let again = all_pass("ci-repeat", REPEATED, &[])?;
    if let Some(seed) = first_difference(first, &again.traces) {
        bail!(
            "seed {seed} has two traces: see `hedgerow-sim determinism --seeds {seed}..{}`",
            seed + 1
        );
    }
    Ok(again.tally())
}

/// The first repeated seed whose trace differs, or is missing.
fn first_difference(first: &BTreeMap<u64, String>, again: &BTreeMap<u64, String>) -> Option<u64> {
    let differs = |seed: &u64| first.get(seed).is_none_or(|it| again.get(seed) != Some(it));
    REPEATED.into_iter().find(differs)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_seed_needs_the_same_trace_in_both_sweeps() {
        let first = BTreeMap::from_iter(USUAL_SEEDS.map(|seed| (seed, seed.to_string())));
        let mut again = first.clone();
        assert_eq!(first_difference(&first, &again), None);
        again.insert(3, "other".into());
        assert_eq!(first_difference(&first, &again), Some(3));
        assert_eq!(
            first_difference(&BTreeMap::new(), &BTreeMap::new()),
            Some(0)
        );
    }

    #[test]
    fn results_are_read_from_the_sweep() {
        let text = r#"{"schema_version":2,"ended_by":"seeds","results":[
            {"seed":3,"exit_code":0,"oracle":null},
            {"seed":4,"exit_code":10,"oracle":"linearizability"}]}"#;
        let sweep = parse(text).unwrap();
        assert_eq!(sweep.passed, 1);
        assert_eq!(sweep.failures, [(4, "linearizability".to_owned())]);
        assert!(parse(r#"{"ended_by":"seeds","results":[{"seed":1}]}"#).is_err());
        assert!(parse(r#"{"ended_by":null,"results":[]}"#).is_err());
    }
}

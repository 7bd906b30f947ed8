//! The `regressions` step: replays the tapes in `sim/regressions`.
//!
//! Every tape must pass without a mutant. A tape that names a mutant must also fail with it, but
//! that may depend on an order of tasks which any change of the code reshuffles. So the tape is
//! tried under other seeds, and one that fails under none of them is *stale*, which fails the step.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context as _, bail};
use serde::Deserialize;

use super::{Tally, seeds};
use crate::repository;

/// Other seeds tried before a tape counts as stale. A tape that one seed in 25 makes fail is found
/// within these 98 times in 100.
const OTHER_SEEDS: &str = "100";

/// What `hedgerow-sim regressions --json` writes.
#[derive(Deserialize)]
struct Results {
    results: Vec<Replayed>,
}

#[derive(Deserialize)]
struct Replayed {
    exit_code: u8,
}

/// Also replays every tape as it was recorded, without and with its mutant.
pub(super) fn replay_long() -> anyhow::Result<Tally> {
    let mut tally = replay()?;
    tally += replay_with(&["--other-seeds", OTHER_SEEDS])?;
    Ok(tally)
}

/// Replays every tape without its mutant, and with the switches that production has on.
pub(super) fn replay() -> anyhow::Result<Tally> {
    replay_with(&["--no-mutants", "--production-tuning"])
}

fn replay_with(options: &[&str]) -> anyhow::Result<Tally> {
    remove_results()?;
    let mut command = Command::new(seeds::simulator());
    command.current_dir(repository::root()).arg("regressions");
    command.args(options).arg("--json").arg(results_path());
    let status = command.status().context("hedgerow-sim: is it built?")?;
    let results = read_results()?;
    if results.is_empty() || status.success() != results.iter().all(|one| one.exit_code == 0) {
        let count = results.len();
        bail!("hedgerow-sim regressions: {status}, with results of {count} tapes");
    }
    Ok(tally(&results))
}

fn tally(results: &[Replayed]) -> Tally {
    let passed = results.iter().filter(|one| one.exit_code == 0).count();
    Tally {
        passed,
        failed: results.len() - passed,
    }
}

/// Removes the results of an earlier run, so that they are not taken for this one's.
fn remove_results() -> anyhow::Result<()> {
    let path = results_path();
    if path.exists() {
        std::fs::remove_file(&path).with_context(|| path.display().to_string())?;
    }
    Ok(())
}

fn results_path() -> PathBuf {
    repository::target().join("ci-regressions.json")
}

/// Empty if the simulator wrote nothing.
fn read_results() -> anyhow::Result<Vec<Replayed>> {
    let path = results_path();
    let text = std::fs::read_to_string(&path).unwrap_or_default();
    if text.is_empty() {
        return Ok(Vec::new());
    }
    let document = serde_json::from_str::<Results>(&text);
    Ok(document.context(path.display().to_string())?.results)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(codes: &[u8]) -> (usize, usize) {
        let replayed = |code: &u8| Replayed { exit_code: *code };
        let tally = tally(&codes.iter().map(replayed).collect::<Vec<_>>());
        (tally.passed, tally.failed)
    }

    #[test]
    fn a_stale_tape_fails_like_any_other() {
        let stale = 1;
        assert_eq!(check(&[0, 0, stale]), (2, 1));
        assert_eq!(check(&[0, 2, 10, 11, 12]), (1, 4));
    }
}

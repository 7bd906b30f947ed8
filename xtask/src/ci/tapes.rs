//! The `regressions` step: replays the tapes in `sim/regressions`.
//!
//! Every tape must pass without a mutant. A tape that names a mutant should also fail with it, but
//! that may depend on an order of tasks which any change of the code reshuffles. So the tape is
//! tried under other seeds, and one that fails under none of them is *stale*. Stale tapes are named
//! in CI's closing lines, and more than [`STALE_MAX`] fail the step.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context as _, bail};
use serde::Deserialize;

use super::{Tally, seeds};
use crate::repository;

/// Other seeds tried before a tape counts as stale. A tape that one seed in 25 makes fail is found
/// within these 98 times in 100.
const OTHER_SEEDS: &str = "100";
/// Stale tapes that are tolerated: enough for bad luck with traces, and few enough that they
/// cannot pile up unnoticed.
const STALE_MAX: usize = 3;

/// The simulator's exit code for a tape that passes with its mutant.
const STALE: u8 = 1;

/// What `hedgerow-sim regressions --json` writes.
#[derive(Deserialize)]
struct Results {
    results: Vec<Replayed>,
}

#[derive(Deserialize)]
struct Replayed {
    tape: String,
    exit_code: u8,
}

/// Replays every tape, without and with its mutant.
pub(super) fn replay() -> anyhow::Result<Tally> {
    replay_with(&["--other-seeds", OTHER_SEEDS])
}

/// Replays every tape without its mutant.
pub(super) fn replay_clean() -> anyhow::Result<Tally> {
    replay_with(&["--no-mutants"])
}

fn replay_with(options: &[&str]) -> anyhow::Result<Tally> {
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

/// A tolerated stale tape counts as neither passed nor failed.
fn tally(results: &[Replayed]) -> Tally {
    let count = |code| results.iter().filter(|one| one.exit_code == code).count();
    let (passed, stale) = (count(0), count(STALE));
    let tolerated = if stale <= STALE_MAX { stale } else { 0 };
    Tally {
        passed,
        failed: results.len() - passed - tolerated,
    }
}

/// The tapes that this run of CI found stale.
pub(super) fn stale() -> anyhow::Result<Vec<String>> {
    let results = read_results()?.into_iter();
    let stale = results.filter(|one| one.exit_code == STALE);
    Ok(stale.map(|one| one.tape).collect())
}

/// Removes the results of an earlier run, so that they are not taken for this one's.
pub(super) fn remove_results() -> anyhow::Result<()> {
    let path = results_path();
    if path.exists() {
        std::fs::remove_file(&path).with_context(|| path.display().to_string())?;
    }
    Ok(())
}

fn results_path() -> PathBuf {
    repository::target().join("ci-regressions.json")
}

/// Empty if the step did not run or the simulator wrote nothing.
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
        let replayed = |code: &u8| Replayed {
            tape: "a.json".into(),
            exit_code: *code,
        };
        let tally = tally(&codes.iter().map(replayed).collect::<Vec<_>>());
        (tally.passed, tally.failed)
    }

    #[test]
    fn a_few_stale_tapes_are_tolerated_and_no_other_failure_is() {
        assert_eq!(check(&[0, 0, STALE]), (2, 0));
        assert_eq!(check(&[STALE; STALE_MAX]), (0, 0));
        assert_eq!(check(&[STALE; STALE_MAX + 1]), (0, STALE_MAX + 1));
        assert_eq!(check(&[0, STALE, 2, 10, 11, 12]), (1, 4));
    }
}

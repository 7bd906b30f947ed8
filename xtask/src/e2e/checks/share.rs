//! The workload `share` of `hedgerow jepsen run`: valid under faults, and invalid with a mutant.

use std::path::Path;

use anyhow::ensure;

use super::{ends, run};
use crate::e2e::step;
use crate::run::{collected, set_up};

const TEST: &str = "--workload share --nodes 3 --keys 3 --seed 7";
/// The exit codes of a test that has no verdict.
const NO_VERDICT: [Option<i32>; 2] = [Some(2), Some(3)];

pub(in crate::e2e) fn tell(folder: &Path) -> anyhow::Result<String> {
    let valid = step("locks and writes outlive the share's holder", || {
        let finished = collected(&mut run(
            folder,
            &format!("{TEST} --time 10 --nemesis restart"),
        ))?;
        let (status, text) = (finished.status, finished.text);
        // The share is created through node-1, which therefore holds it.
        let has_struck = |line: &str| line.starts_with("faults ") && line.contains(": node-1");
        let check = || {
            ensure!(status.success(), "{status}\n{text}");
            ensure!(text.lines().any(has_struck), "node-1 is not named\n{text}");
            let verdict = text.lines().find(|line| line.starts_with("valid: "));
            Ok(verdict.unwrap_or_default().to_owned())
        };
        match NO_VERDICT.contains(&status.code()) && !text.contains("did not recover") {
            true => set_up("the fault test", check),
            false => check(),
        }
    })?;
    step("a server that grants a lock twice is invalid", || {
        let mutant = format!("{TEST} --time 30 --mutant nlm-locks-ignored");
        ends(&mut run(folder, &mutant), 1, "held conflicting locks")
    })?;
    Ok(valid)
}

//! The files that a change touches, which decide the process tests that CI runs first.

use std::process::Command;

use anyhow::Context as _;

use crate::repository;
use crate::run::expected;

/// In a checkout that has no upstream branch, or equals it, the change is the commits that are at
/// most so much older than the newest. Older ones have passed CI, as a rule.
const RECENT_SECONDS: u64 = 3 * 3_600;

/// The files that differ from `base`, committed or not. Without a `base` it is the commit at which
/// this branch left its upstream.
pub(crate) fn files(base: Option<&str>) -> anyhow::Result<Vec<String>> {
    if let Some(base) = base {
        return since(base).with_context(|| format!("--since {base}"));
    }
    let fork = git(&["merge-base", "HEAD", "@{upstream}"]);
    let unpushed = fork.and_then(|commit| since(commit.trim())).ok();
    if let Some(files) = unpushed.filter(|files| !files.is_empty()) {
        return Ok(files);
    }
    let log = git(&["log", "--first-parent", "--format=%ct %H", "HEAD"])?;
    match recent_base(&log) {
        Some(base) => since(base),
        // Nothing says what the oldest commit of a shallow clone has changed.
        None => repository::files(&repository::root()),
    }
}

/// The newest commit that is not recent. `log` has each commit's time and hash, newest first.
fn recent_base(log: &str) -> Option<&str> {
    let mut commits = log.lines().filter_map(|line| {
        let (seconds, hash) = line.split_once(' ')?;
        Some((seconds.parse::<u64>().ok()?, hash))
    });
    let (newest, _) = commits.next()?;
    let base = commits.find(|(seconds, _)| seconds + RECENT_SECONDS < newest);
    base.map(|(_, hash)| hash)
}

fn since(base: &str) -> anyhow::Result<Vec<String>> {
    let diff = ["diff", "--name-only", "--no-renames", "-z"];
    let changed = git(&[&diff[..], &["--end-of-options", base, "--"]].concat())?;
    let new = git(&["ls-files", "--others", "--exclude-standard", "-z"])?;
    let names = changed
        .split_terminator('\0')
        .chain(new.split_terminator('\0'));
    Ok(names.map(str::to_owned).collect())
}

fn git(arguments: &[&str]) -> anyhow::Result<String> {
    let mut git = Command::new("git");
    expected(git.args(arguments).current_dir(repository::root()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_change_is_every_commit_of_the_last_three_hours() {
        let many = "20000 b\n".repeat(30);
        let log = format!("20800 a\n{many}10000 c\n9999 d\n1 e\n");
        assert_eq!(recent_base(&log), Some("d"));
        assert_eq!(recent_base("20800 a\n20000 b\n"), None);
    }
}

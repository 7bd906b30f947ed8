//! The files that a change touches, which decide the process tests that CI runs first.

use std::process::Command;

use anyhow::Context as _;

use crate::repository;
use crate::run::expected;

/// Commits that count as the change in a checkout that has no upstream branch, or equals it.
const RECENT_COMMITS: usize = 10;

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
    // A shallow clone has fewer commits.
    let count = format!("--max-count={}", RECENT_COMMITS + 1);
    let commits = git(&["rev-list", "--first-parent", &count, "HEAD"])?;
    match commits.lines().skip(1).last() {
        Some(oldest) => since(oldest),
        // Nothing says what the only commit has changed.
        None => repository::files(&repository::root()),
    }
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

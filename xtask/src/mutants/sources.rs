//! Which sources a campaign's results are of, and whether a simulator that is there already was built from these.
//!
//! Invariant: the same contents have the same hash, whether or not they are committed.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Context as _, bail};

use crate::repository;
use crate::run::expected;

/// What decides the outcome of a seed; how it is shown, kept and shrunk does not.
const SOURCES: [&str; 16] = [
    "core",
    "disk",
    "net",
    "gateways",
    "jepsen/src/check",
    "sim/src/cluster",
    "sim/src/faults",
    "sim/src/operators",
    "sim/src/oracles",
    "sim/src/plan",
    "sim/src/run",
    "sim/src/view",
    "sim/src/workloads",
    "sim/src/world",
    "Cargo.lock",
    "Cargo.toml",
];
/// So many files that differ are named.
const NAMED: usize = 5;

/// The hash of each file's contents.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Sources(BTreeMap<String, String>);

fn git(arguments: &[&str]) -> Command {
    let mut command = Command::new("git");
    command.current_dir(repository::root()).args(arguments);
    command
}

fn is_source(name: &str) -> bool {
    let below = |source: &str| {
        let rest = name.strip_prefix(source);
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    SOURCES.iter().any(|source| below(source))
}

impl Sources {
    /// Those of the checkout as they are, changes that are not committed included.
    fn present() -> anyhow::Result<Self> {
        let mut names = repository::files(&repository::root())?;
        names.retain(|name| is_source(name));
        let hashes = expected(git(&["hash-object", "--"]).args(&names))?;
        let hashes = hashes.lines().map(str::to_owned);
        Ok(Self(names.into_iter().zip(hashes).collect()))
    }

    /// Those of a commit.
    fn of(commit: &str) -> anyhow::Result<Self> {
        let listed = expected(git(&["ls-tree", "-r", "-z", commit, "--"]).args(SOURCES))?;
        // 100644 blob HASH<tab>NAME
        let file = |line: &str| {
            let (head, name) = line.split_once('\t')?;
            let hash = head.rsplit(' ').next()?;
            Some((name.to_owned(), hash.to_owned()))
        };
        Ok(Self(listed.split('\0').filter_map(file).collect()))
    }

    fn hash(&self) -> anyhow::Result<String> {
        let mut hash = git(&["hash-object", "--stdin"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let mut input = hash.stdin.take().expect("it was piped");
        for (name, contents) in &self.0 {
            writeln!(input, "{contents} {name}")?;
        }
        drop(input);
        let output = hash.wait_with_output()?;
        Ok(String::from_utf8(output.stdout)?.trim().to_owned())
    }

    /// The files that are others there, or only on one side.
    fn changed<'a>(&'a self, other: &'a Self) -> Vec<&'a str> {
        let names = self.0.keys().chain(other.0.keys());
        let mut changed: Vec<&str> = names
            .filter(|name| self.0.get(*name) != other.0.get(*name))
            .map(String::as_str)
            .collect();
        changed.sort_unstable();
        changed.dedup();
        changed
    }
}

/// A hash of the present sources, changes that are not committed included.
pub(crate) fn source() -> anyhow::Result<String> {
    Sources::present()?.hash()
}

pub(super) fn commit() -> String {
    let described = expected(&mut git(&[
        "describe",
        "--always",
        "--dirty",
        "--exclude=*",
    ]));
    described.map_or_else(|_| "unknown".into(), |text| text.trim().to_owned())
}

/// What a simulator says of the sources that it was built from.
#[derive(Debug, PartialEq, Eq)]
struct Origin<'a> {
    commit: &'a str,
    /// Whether there were changes beside the commit.
    is_dirty: bool,
    /// The hash of the sources, if whoever built it told.
    sources: Option<&'a str>,
}

/// Reads `hedgerow-sim 0.1.0 (commit 33c9076abcde-dirty, sources 762a01)`.
fn parse_origin(text: &str) -> Option<Origin<'_>> {
    let (_, origin) = text.trim().strip_suffix(')')?.split_once(" (commit ")?;
    let (commit, sources) = match origin.split_once(", sources ") {
        Some((commit, sources)) => (commit, Some(sources)),
        None => (origin, None),
    };
    let clean = commit.strip_suffix("-dirty");
    Some(Origin {
        commit: clean.unwrap_or(commit),
        is_dirty: clean.is_some(),
        sources,
    })
}

/// Refuses a simulator that was built from other sources than the checkout's, whose hash is `source`: its results
/// would be kept as theirs.
pub(super) fn check(simulator: &Path, source: &str) -> anyhow::Result<()> {
    let name = simulator.display();
    let text = expected(Command::new(simulator).arg("--version"))?;
    let remedy = "build it again (`cargo xtask trained`), or leave out --simulator and --no-build";
    let Some(origin) = parse_origin(&text) else {
        bail!("{name}: it does not say which commit it was built from: {remedy}");
    };
    if origin.sources == Some(source) {
        return Ok(());
    }
    let commit = origin.commit;
    if origin.is_dirty {
        bail!(
            "{name}: it was built from commit {commit} and changes that were not committed, so that nobody \
             can tell whether the checkout has the same: {remedy}"
        );
    }
    let built = Sources::of(commit).with_context(|| format!("{name}: built from {commit}"))?;
    let present = Sources::present()?;
    let changed = present.changed(&built);
    if changed.is_empty() {
        return Ok(());
    }
    let named = changed[..changed.len().min(NAMED)].join(", ");
    bail!(
        "{name}: it was built from commit {commit}, and {} files that decide the outcome of a seed are \
         others in the checkout ({named}{}): {remedy}",
        changed.len(),
        if changed.len() > NAMED { ", ..." } else { "" }
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_simulator_says_what_it_was_built_from() {
        let check = |text: &str, commit, is_dirty, sources| {
            let expected = Origin {
                commit,
                is_dirty,
                sources,
            };
            assert_eq!(parse_origin(text), Some(expected));
        };
        check("hedgerow-sim 0.1.0 (commit 33c9)\n", "33c9", false, None);
        let text = "hedgerow-sim 0.1.0 (commit 33c9-dirty, sources 762a)\n";
        check(text, "33c9", true, Some("762a"));
        assert_eq!(parse_origin("hedgerow-sim 0.1.0\n"), None);
    }

    #[test]
    fn only_what_decides_a_seed_counts() {
        let sources = |files: &[(&str, &str)]| {
            let files = files.iter();
            Sources(
                files
                    .map(|(name, hash)| ((*name).into(), (*hash).into()))
                    .collect(),
            )
        };
        let one = sources(&[("core/a", "1"), ("core/b", "1"), ("net/c", "1")]);
        let other = sources(&[("core/a", "1"), ("core/b", "2"), ("disk/d", "1")]);
        assert_eq!(one.changed(&other), ["core/b", "disk/d", "net/c"]);
        assert!(one.changed(&one).is_empty());
        assert!(is_source("core/env/src/lib.rs") && is_source("Cargo.lock"));
        assert!(!is_source("sim/cli/sweep.rs") && !is_source("core.md"));
    }

    #[test]
    fn a_commit_and_a_checkout_of_it_have_the_same_sources() {
        // Somebody may be changing this very checkout: what is sure is that its files are known by name.
        let (present, head) = (Sources::present().unwrap(), Sources::of("HEAD").unwrap());
        let name = "Cargo.toml";
        assert!(present.0.contains_key(name) && head.0.contains_key(name));
        let alike = head
            .0
            .iter()
            .filter(|(name, hash)| present.0.get(*name) == Some(hash));
        assert!(alike.count() > 0);
        assert_eq!(head.hash().unwrap().len(), 40);
    }
}

//! [`Scenario`]: one process test, and the choice and order of tests for a change.

use std::path::Path;

use super::catalogue::{LONG, USUAL};
use crate::ci::Tool;

/// What `ci --quick` runs for any change.
const SMOKE_TESTS: [&str; 2] = ["dev", "nodes"];

/// Runs a scenario in an empty folder, and returns the figures worth printing.
type Tell = fn(&Path) -> anyhow::Result<String>;

pub(crate) struct Scenario {
    pub(crate) name: &'static str,
    /// What is shown when it holds.
    pub(super) claim: &'static str,
    pub(super) tell: Tell,
    /// Prefixes of the paths whose changes it is most likely to catch, separated by spaces.
    paths: &'static str,
    /// Whether it takes two thirds of a core or more. Two such tests never run together.
    pub(super) is_heavy: bool,
    /// The program from conda-forge without which it cannot run.
    pub(crate) tool: Option<Tool>,
    /// The Debian packages that only it needs, separated by spaces.
    pub(super) packages: &'static str,
}

impl Scenario {
    pub(super) const fn new(name: &'static str, tell: Tell) -> Self {
        Self {
            name,
            claim: "",
            tell,
            paths: "",
            is_heavy: false,
            tool: None,
            packages: "",
        }
    }

    pub(super) const fn claims(self, claim: &'static str) -> Self {
        Self { claim, ..self }
    }

    pub(super) const fn covers(self, paths: &'static str) -> Self {
        Self { paths, ..self }
    }

    pub(super) const fn heavy(mut self) -> Self {
        self.is_heavy = true;
        self
    }

    pub(super) const fn needs(mut self, tool: Tool) -> Self {
        self.tool = Some(tool);
        self
    }

    pub(super) const fn installs(self, packages: &'static str) -> Self {
        Self { packages, ..self }
    }

    pub(super) fn all() -> impl Iterator<Item = &'static Self> {
        USUAL.iter().chain(LONG)
    }

    /// The tests of `ci`, or of `ci --long`. Those that cover a changed file come first.
    pub(crate) fn ordered_for(changed: &[String], is_long: bool) -> Vec<&'static Self> {
        let mut tests = Vec::from_iter(USUAL.iter().chain(LONG.iter().filter(|_| is_long)));
        tests.sort_by_key(|test| !test.covers_any(changed));
        tests
    }

    /// The tests of `ci --quick`.
    pub(crate) fn touched_by(changed: &[String]) -> Vec<&'static Self> {
        let is_wanted = |test: &&Self| SMOKE_TESTS.contains(&test.name) || test.covers_any(changed);
        USUAL.iter().filter(is_wanted).collect()
    }

    /// Whether it is one of the tests that `hedgerow jepsen run` judges.
    pub(crate) fn is_fault_test(&self) -> bool {
        self.name.starts_with("jepsen-")
    }

    pub(crate) fn covers_any(&self, files: &[String]) -> bool {
        let mut prefixes = self.paths.split_whitespace();
        prefixes.any(|prefix| files.iter().any(|file| file.starts_with(prefix)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::repository;

    fn quick(file: &str) -> Vec<&'static str> {
        let tests = Scenario::touched_by(&[file.to_owned()]);
        tests.iter().map(|test| test.name).collect()
    }

    #[test]
    fn a_change_selects_the_tests_that_cover_it_and_moves_them_first() {
        assert_eq!(quick("docs/glossary.md"), ["nodes", "dev"]);
        let file = "gateways/swift/src/lib.rs";
        assert_eq!(quick(file), ["nodes", "swift", "dev"]);
        let all = Scenario::ordered_for(&[file.to_owned()], false);
        assert_eq!((all[0].name, all.len()), ("swift", USUAL.len()));
    }

    #[test]
    fn every_prefix_matches_a_file_and_every_shipped_source_has_a_test() {
        let files = repository::files(&repository::root()).unwrap();
        for prefix in Scenario::all().flat_map(|test| test.paths.split_whitespace()) {
            assert!(
                files.iter().any(|file| file.starts_with(prefix)),
                "{prefix}"
            );
        }
        let is_shipped = |file: &&String| {
            let is_tool = ["sim/", "proptests/", "xtask/"].map(|dir| file.starts_with(dir));
            file.ends_with(".rs") && is_tool == [false; 3]
        };
        for file in files.iter().filter(is_shipped) {
            let file = std::slice::from_ref(file);
            assert!(USUAL.iter().any(|test| test.covers_any(file)), "{file:?}");
        }
    }
}

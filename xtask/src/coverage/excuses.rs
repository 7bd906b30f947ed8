//! `sim/uncovered.toml`: which code writes, frees or recovers data, and why seeds need not run some of it.

use std::collections::BTreeMap;

use anyhow::Context as _;
use serde::Deserialize;

use crate::repository;

pub(super) const PATH: &str = "sim/uncovered.toml";

/// The file's contents.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Excuses {
    /// Folders and files whose code writes, frees or recovers data.
    data_paths: Vec<String>,
    excuse: BTreeMap<String, Excuse>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Excuse {
    reason: String,
    /// A line is a folder, a file, or a file with the names of some of its functions.
    code: String,
}

impl Excuse {
    /// Each path with its functions; none stands for all.
    fn entries(&self) -> impl Iterator<Item = (&str, Vec<&str>)> {
        self.code.lines().filter_map(|line| {
            let mut words = line.split_whitespace();
            Some((words.next()?, words.collect()))
        })
    }
}

fn contains(outer: &str, path: &str) -> bool {
    std::path::Path::new(path).starts_with(outer)
}

impl Excuses {
    pub(super) fn read() -> anyhow::Result<Self> {
        let text = std::fs::read_to_string(repository::root().join(PATH)).context(PATH)?;
        Self::parse(&text)
    }

    pub(super) fn parse(text: &str) -> anyhow::Result<Self> {
        toml::from_str(text).context(PATH)
    }

    pub(super) fn is_data_path(&self, path: &str) -> bool {
        self.data_paths.iter().any(|outer| contains(outer, path))
    }

    /// Why seeds need not run a function.
    pub(super) fn reason(&self, path: &str, function: &str) -> Option<&str> {
        let covers = |excuse: &&Excuse| {
            excuse.entries().any(|(outer, functions)| {
                contains(outer, path) && (functions.is_empty() || functions.contains(&function))
            })
        };
        let excuse = self.excuse.values().find(covers)?;
        Some(&excuse.reason)
    }
}

#[cfg(test)]
mod tests {
    use super::super::lines::functions;
    use super::*;

    #[test]
    fn the_file_names_only_code_that_exists() {
        let excuses = Excuses::read().unwrap();
        let whole = excuses.data_paths.iter().map(|it| (it.as_str(), vec![]));
        let entries = excuses.excuse.values().flat_map(Excuse::entries);
        let mut missing = Vec::new();
        for (path, names) in whole.chain(entries) {
            let place = repository::root().join(path);
            if !place.exists() {
                missing.push(path.to_owned());
            }
            let source = std::fs::read_to_string(place).unwrap_or_default();
            let defined = functions(&source);
            let unknown = (names.iter()).filter(|name| !defined.iter().any(|it| it.name == **name));
            missing.extend(unknown.map(|name| format!("{path} {name}")));
        }
        assert!(missing.is_empty(), "{PATH} names {missing:#?}");
    }
}

//! Reads LCOV's line counts, and sorts the lines into the functions of their source files.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::Path;

use anyhow::{Context as _, bail};

/// Crates that are linked into the simulator, but are the test and not the product.
const TEST_CRATES: [&str; 2] = ["sim/", "jepsen/"];
/// A crate's mocks for the unit tests of other crates.
const MOCKS: &str = "/src/testing";

/// A source file of the product.
#[derive(Debug)]
pub(super) struct File {
    /// From the top of the repository.
    pub(super) path: String,
    pub(super) source: String,
    /// Whether each line that has code has run, by its number.
    pub(super) has_run: BTreeMap<usize, bool>,
}

/// A function with a body. Its closures and inner functions count as part of it.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Function<'a> {
    pub(super) name: &'a str,
    pub(super) lines: RangeInclusive<usize>,
}

impl File {
    /// The folder of its crate.
    pub(super) fn crate_folder(&self) -> &str {
        let parts = self.path.split_once("/src/");
        parts.map_or(&self.path, |(folder, _)| folder)
    }

    /// Whether a function has code, and none of it has run.
    pub(super) fn is_never_called(&self, function: &Function<'_>) -> bool {
        let mut lines = self.has_run.range(function.lines.clone()).peekable();
        lines.peek().is_some() && lines.all(|(_, has_run)| !has_run)
    }
}

/// The product's files in `lcov`, with their sources from below `root`.
pub(super) fn read(lcov: &str, root: &Path) -> anyhow::Result<Vec<File>> {
    let mut files = Vec::new();
    for (path, has_run) in parse(lcov)? {
        let inside = Path::new(path).strip_prefix(root).ok();
        let Some(inside) = inside.and_then(Path::to_str) else {
            continue;
        };
        let is_test = TEST_CRATES.iter().any(|folder| inside.starts_with(folder));
        if !is_test && !inside.contains(MOCKS) && inside.contains("/src/") {
            files.push(File {
                path: inside.to_owned(),
                source: std::fs::read_to_string(path).with_context(|| path.to_owned())?,
                has_run,
            });
        }
    }
    if files.is_empty() {
        bail!("coverage: no count is of a file below {}", root.display());
    }
    Ok(files)
}

fn parse(lcov: &str) -> anyhow::Result<BTreeMap<&str, BTreeMap<usize, bool>>> {
    let mut files: BTreeMap<&str, BTreeMap<usize, bool>> = BTreeMap::new();
    let mut path = "";
    for line in lcov.lines() {
        if let Some(next) = line.strip_prefix("SF:") {
            path = next;
        } else if let Some(entry) = line.strip_prefix("DA:") {
            let parts = entry.split_once(',');
            let parsed = parts.and_then(|(number, count)| Some((number.parse().ok()?, count)));
            let (number, count) = parsed.with_context(|| format!("llvm-cov wrote {line:?}"))?;
            files.entry(path).or_default().insert(number, count != "0");
        }
    }
    Ok(files)
}

/// The functions of a source file. It relies on rustfmt: a body ends at the indentation of its `fn`.
pub(super) fn functions(source: &str) -> Vec<Function<'_>> {
    let mut found = Vec::new();
    let mut lines = (1..).zip(source.lines());
    while let Some((first, line)) = lines.next() {
        let Some(name) = function_name(line) else {
            continue;
        };
        let is_last =
            |text: &str| indentation(text) == indentation(line) && text.ends_with(['}', ';']);
        let mut own = std::iter::once((first, line)).chain(lines.by_ref());
        if let Some((last, text)) = own.find(|(_, text)| is_last(text))
            && text.ends_with('}')
        {
            let lines = first..=last;
            found.push(Function { name, lines });
        }
    }
    found
}

fn indentation(line: &str) -> usize {
    line.len() - line.trim_start().len()
}

fn function_name(line: &str) -> Option<&str> {
    let (before, after) = line.split_once("fn ")?;
    let is_qualifier =
        |word: &str| word.starts_with("pub") || ["const", "async", "unsafe"].contains(&word);
    let end = after.find(['(', '<'])?;
    let is_function = before.split_whitespace().all(is_qualifier);
    is_function.then(|| &after[..end])
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    const SOURCE: &str = "trait Store {
    fn declared(
        &self,
    );
    /// Not this fn comment(s).
    fn empty() {}
}
pub(crate) async fn write<T>(
    value: T,
) -> bool {
    if value.is_late() {
        return false;
    }
    true
}
fn free() {
    drop(blob);
}
";

    /// `write` has run but for one branch, and `free` has not.
    pub(in crate::coverage) fn sample() -> File {
        let lcov = "SF:/a\nDA:8,3\nDA:11,3\nDA:12,0\nDA:14,10\nDA:16,0\nDA:17,0\nend_of_record\n";
        File {
            path: "core/store/src/blob.rs".to_owned(),
            source: SOURCE.to_owned(),
            has_run: parse(lcov).unwrap().remove("/a").unwrap(),
        }
    }

    #[test]
    fn a_function_is_never_called_only_if_none_of_its_lines_ran() {
        let file = sample();
        let found = functions(&file.source);
        let told: Vec<_> = (found.iter())
            .map(|it| (it.name, it.lines.clone(), file.is_never_called(it)))
            .collect();
        let expected = [
            ("empty", 6..=6, false),
            ("write", 8..=15, false),
            ("free", 16..=18, true),
        ];
        assert_eq!(told, expected);
    }

    #[test]
    fn counts_of_another_checkout_are_refused() {
        let error = read("SF:/other/core/a/src/b.rs\nDA:1,1\n", Path::new("/this")).unwrap_err();
        assert!(error.to_string().contains("no count"), "{error}");
    }
}

//! Checks that CI's seeds send every request, command and operation, except those that
//! `sim/unsent.toml` excuses.
//!
//! What is defined is read from the sources, so a new variant or enum needs no entry here.
//! Does not: refuse an excuse for something that a seed has sent, which may be luck.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, bail};

use crate::repository;

const EXCUSES: &str = "sim/unsent.toml";
const PROTOCOL: &str = "core/protocol/src/";
/// An enum of the protocol whose name ends so asks a node to do something.
const ENDINGS: [&str; 12] = [
    "Request",
    "Command",
    "Query",
    "Action",
    "Call",
    "Step",
    "Forward",
    "PoolChange",
    "RowChange",
    "RowRead",
    "BucketTransfer",
    "GroupBody",
];
/// The numbered operations: their protocol, their file, and the text before and after their list.
const NUMBERED: [(&str, &str, &str, &str); 3] = [
    ("NFSv3", "gateways/nfs/src/v3/wire.rs", "Procedure {", "}"),
    ("NFSv4", "gateways/nfs/src/v4/wire.rs", "Opcode:", "}"),
    (
        "NLM",
        "gateways/nfs/src/nlm/mod.rs",
        "XdrError};\n\n",
        "\n\n",
    ),
];

/// Each name that people use, with the one under which the simulator reports it.
type Defined = BTreeMap<String, String>;

/// Fails unless each defined name is in `sent` or excused, and each excuse is for a defined name.
pub(super) fn check(sent: &BTreeSet<String>) -> anyhow::Result<()> {
    let problems = problems(&defined()?, sent, &excused()?);
    if !problems.is_empty() {
        bail!("{}", problems.join("\n"));
    }
    Ok(())
}

fn problems(defined: &Defined, sent: &BTreeSet<String>, excused: &BTreeSet<String>) -> Vec<String> {
    let unsent = (defined.iter())
        .filter(|(name, reported)| !sent.contains(*reported) && !excused.contains(*name))
        .map(|(name, _)| {
            format!("no seed sends {name}: add it to a workload, or with a reason to {EXCUSES}")
        });
    let unknown = (excused.iter().filter(|name| !defined.contains_key(*name)))
        .map(|name| format!("{EXCUSES} excuses {name}, which is not defined: remove it"));
    unsent.chain(unknown).collect()
}

fn read(path: &str) -> anyhow::Result<String> {
    std::fs::read_to_string(repository::root().join(path)).with_context(|| path.to_owned())
}

fn defined() -> anyhow::Result<Defined> {
    let mut defined = Defined::new();
    for path in repository::files(&repository::root())? {
        if path.starts_with(PROTOCOL) {
            let names = variants(&read(&path)?).into_iter();
            defined.extend(names.map(|name| (name.clone(), name)));
        }
    }
    for (protocol, path, before, after) in NUMBERED {
        let text = read(path)?;
        let list = text.split_once(before);
        let list = list.and_then(|(_, rest)| rest.split_once(after));
        let (list, _) = list.with_context(|| format!("{path}: no list after {before:?}"))?;
        for (name, number) in list.lines().filter_map(numbered) {
            defined.insert(
                format!("{protocol}::{name}"),
                format!("{protocol}::{number}"),
            );
        }
    }
    Ok(defined)
}

fn identifier(text: &str) -> &str {
    let end = text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    &text[..end.unwrap_or(text.len())]
}

/// `Enum::Variant` for each request in a formatted source file.
fn variants(source: &str) -> Vec<String> {
    let mut names = Vec::new();
    for item in source.split("\npub enum ").skip(1) {
        let name = identifier(item);
        if ENDINGS.iter().any(|ending| name.ends_with(ending)) {
            let body = item.lines().take_while(|line| *line != "}");
            let starts = body.filter_map(|line| line.strip_prefix("    ").map(identifier));
            // Nothing can send a placeholder, such as `Removed3`.
            let is_placeholder = |variant: &str| {
                (variant.strip_prefix("Removed")).is_some_and(|at| at.parse::<u32>().is_ok())
            };
            let variants = starts.filter(|variant| !variant.is_empty() && !is_placeholder(variant));
            names.extend(variants.map(|variant| format!("{name}::{variant}")));
        }
    }
    names
}

/// The name and the number in `NAME = 1,`, `const NAME: u32 = 1;` or `Name = 1 "NAME",`.
fn numbered(line: &str) -> Option<(&str, u32)> {
    let (left, right) = line.trim().split_once(" = ")?;
    let name = right.split('"').nth(1);
    let name = name.unwrap_or_else(|| identifier(left.trim_start_matches("const ")));
    Some((name, identifier(right).replace('_', "").parse().ok()?))
}

fn excused() -> anyhow::Result<BTreeSet<String>> {
    let table: toml::Table = read(EXCUSES)?.parse().context(EXCUSES)?;
    let mut excused = BTreeSet::new();
    for (group, excuse) in &table {
        let text = |key| excuse.get(key).and_then(toml::Value::as_str);
        let (Some(_), Some(names)) = (text("reason"), text("names")) else {
            bail!("{EXCUSES}: [{group}] needs the strings `reason` and `names`");
        };
        excused.extend(names.split_whitespace().map(str::to_owned));
    }
    Ok(excused)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(names: &[&str]) -> BTreeSet<String> {
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    #[test]
    fn a_new_request_fails_until_it_is_sent_or_excused() {
        let source = "\npub enum DiskRequest {\n    /// Old.\n    Read,\n    Erase {\n        \
                      all: bool,\n    },\n}\n\npub enum DiskReply {\n    Done,\n}\n";
        let names = variants(source).into_iter();
        let defined: Defined = names.map(|name| (name.clone(), name)).collect();
        let (read, erase) = ("DiskRequest::Read", "DiskRequest::Erase");
        let found = problems(&defined, &set(&[read]), &set(&[]));
        assert!(matches!(&found[..], [one] if one.starts_with("no seed sends DiskRequest::Erase")));
        assert!(problems(&defined, &set(&[read, erase]), &set(&[])).is_empty());
        assert!(problems(&defined, &set(&[read]), &set(&[erase])).is_empty());
        let found = problems(&defined, &set(&[read, erase]), &set(&["DiskRequest::Gone"]));
        assert!(matches!(&found[..], [one] if one.contains("which is not defined")));
    }

    #[test]
    fn every_protocol_is_found_in_the_sources() {
        let defined = defined().unwrap();
        for (name, reported) in [
            ("RootCommand::DeleteDisk", "RootCommand::DeleteDisk"),
            ("NFSv3::WRITE", "NFSv3::7"),
            ("NFSv4::DEALLOCATE", "NFSv4::62"),
            ("NLM::UNLOCK", "NLM::4"),
        ] {
            assert_eq!(defined[name], reported);
        }
        assert!(!defined.contains_key("NLM::GRANTED"));
    }
}

//! Rules on Rust files.

use super::code::{code_only, identifiers};
use super::{Finding, Tree};

/// Above this a file holds more than one matter.
const LONGEST_FILE_LINES: usize = 800;

/// A library that only a few folders may know, so that it can be replaced there.
pub(super) struct Home {
    pub(super) library: &'static str,
    pub(super) folders: &'static [&'static str],
    /// The crate that the folders belong to.
    pub(super) package: &'static str,
}

pub(super) const HOMES: &[Home] = &[
    Home {
        library: "openraft",
        folders: &[
            "core/pages/src/raft_types/",
            "core/pages/src/store/",
            "core/pages/src/log/",
            "core/pages/src/raft/",
            "core/pages/src/repair/",
            "core/pages/src/host/",
        ],
        package: "hedgerow-pages",
    },
    Home {
        library: "openraft_rt",
        folders: &["core/pages/src/raft_types/", "core/pages/src/host/tests/"],
        package: "hedgerow-pages",
    },
    Home {
        library: "redb",
        folders: &["core/pages/src/import/"],
        package: "hedgerow-pages",
    },
    Home {
        library: "madsim",
        folders: &["sim/"],
        package: "hedgerow-sim",
    },
    Home {
        library: "bincode",
        folders: &["core/protocol/"],
        package: "hedgerow-protocol",
    },
];

pub(super) fn homes(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (path, text) in tree.texts(".rs") {
        let strangers: Vec<&Home> = HOMES
            .iter()
            .filter(|home| !home.folders.iter().any(|folder| path.starts_with(folder)))
            .collect();
        for (number, line) in code_only(text).lines().enumerate() {
            for home in &strangers {
                if identifiers(line).any(|word| word == home.library) {
                    let (library, folders) = (home.library, home.folders.join(" and "));
                    let text = format!("names {library}, which only {folders} may");
                    findings.push(Finding::new(path, number + 1, text));
                }
            }
        }
    }
    findings
}

/// Folders whose code also runs in the simulator.
const SIMULATED: &[&str] = &["core/", "net/src/", "disk/src/", "gateways/"];
/// The production side of the seams.
const SEAMS: &[&str] = &[
    "disk/src/os.rs",
    "disk/src/os/calls.rs",
    "disk/src/os/device.rs",
    "disk/src/os/file.rs",
    "disk/src/os/file_systems.rs",
    "disk/src/os/locks.rs",
    "disk/src/os/ring.rs",
    "disk/src/os/uncached.rs",
    "disk/src/thread_shares.rs",
    "net/src/tcp.rs",
    "net/src/tcp/addresses.rs",
    "net/src/tcp/probe.rs",
    "net/src/tcp/resolver.rs",
    "net/src/tcp/netlink.rs",
    "net/src/tcp/virtual_address.rs",
];
/// What runs on a machine alone.
pub(super) const TESTS: &[&str] = &[
    "/tests",
    "tests.rs",
    "/testing",
    "/examples/",
    "/transcripts",
];
/// Ways past the seams: the machine's clock, network, files and chance.
const WAYS_PAST: &[&str] = &[
    "tokio::time",
    "tokio::net",
    "tokio::fs",
    "tokio::process",
    "std::fs",
    "std::net::Tcp",
    "std::net::Udp",
    "std::process",
    "RandomState",
    "ahash",
    "rand::rng(",
    "rand::random",
];

pub(super) fn seams(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (path, text) in tree.texts(".rs") {
        let simulated = SIMULATED.iter().any(|folder| path.starts_with(folder));
        let spared = TESTS.iter().any(|part| path.contains(part));
        if !simulated || spared || SEAMS.contains(&path) {
            continue;
        }
        let code = code_only(text);
        let tests_begin = "#[cfg(test)]\nmod tests";
        let code = code.split(tests_begin).next().unwrap_or_default();
        for (number, line) in code.lines().enumerate() {
            for way in WAYS_PAST.iter().filter(|way| line.contains(*way)) {
                let text = format!("uses {way}: go through Env, so that the simulator sees it");
                findings.push(Finding::new(path, number + 1, text));
            }
        }
    }
    findings
}

/// What a release leaves out: a broken invariant would go on there, and corrupt what it touches.
const CHECKS_OF_DEBUG_BUILDS: &[&str] = &[
    "debug_assert",
    "debug_assert_eq",
    "debug_assert_ne",
    "debug_assertions",
];

pub(super) fn assertions(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (path, text) in tree.texts(".rs") {
        for (number, line) in code_only(text).lines().enumerate() {
            for word in identifiers(line).filter(|word| CHECKS_OF_DEBUG_BUILDS.contains(word)) {
                let text = format!("{word}: use assert, and check less where it costs too much");
                findings.push(Finding::new(path, number + 1, text));
            }
        }
    }
    findings
}

pub(super) fn aliases(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (path, text) in tree.texts(".rs") {
        for (number, line) in code_only(text).lines().enumerate() {
            if line.contains("#[deprecated") || line.contains("#![deprecated") {
                let text = "deprecated: move the callers, and delete the item";
                findings.push(Finding::new(path, number + 1, text));
            }
        }
    }
    findings
}

/// The methods of the simulator's world that change nothing in it.
const WORLD_READS: &str = "bytes_below disk_failed disk_hung env exposure find halted now_ns random
    seed sleep spec";

pub(super) fn oracles(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (path, text) in tree.texts(".rs") {
        if !path.starts_with("sim/src/oracles/") {
            continue;
        }
        let code = code_only(text.split("#[cfg(test)]\nmod tests").next().unwrap_or(text));
        for (at, word) in code.match_indices("world") {
            let rest = code[at + word.len()..]
                .trim_start_matches("()")
                .trim_start();
            let method = rest
                .strip_prefix('.')
                .and_then(|rest| identifiers(rest).next());
            let is_read = |name: &&str| WORLD_READS.split_whitespace().any(|it| it == *name);
            if let Some(name) = method.filter(|name| !is_read(name)) {
                let text = format!("calls World::{name}: an oracle only reads the world");
                findings.push(Finding::new(
                    path,
                    code[..at].matches('\n').count() + 1,
                    text,
                ));
            }
        }
    }
    findings
}

pub(super) fn opening(tree: &Tree) -> Vec<Finding> {
    let bare = tree
        .texts(".rs")
        .filter(|(_, text)| !text.starts_with("//!"));
    bare.map(|(path, _)| {
        let text = "the first line is no //! that says what the file is and keeps";
        Finding::new(path, 1, text)
    })
    .collect()
}

pub(super) fn length(tree: &Tree) -> Vec<Finding> {
    let lengths = tree
        .texts(".rs")
        .map(|(path, text)| (path, text.lines().count()));
    let long = lengths.filter(|(_, lines)| *lines > LONGEST_FILE_LINES);
    long.map(|(path, lines)| {
        let text = format!("{lines} lines, {LONGEST_FILE_LINES} at most: split it by matter");
        Finding::new(path, lines, text)
    })
    .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::found;

    #[test]
    fn a_library_is_named_in_its_home_alone() {
        let files = [
            (
                "core/pages/src/store/views.rs",
                "//! Views.\nuse openraft::Raft;\n",
            ),
            (
                "core/pages/src/import/tree.rs",
                "//! Old states.\nuse redb::Error;\n",
            ),
            (
                "core/pages/src/shard.rs",
                "//! Not redb.\nuse x;\nuse redb::Error;\n",
            ),
            (
                "cli/src/main.rs",
                "//! Main.\n#[cfg(madsim)]\nlet text = \"bincode\";\n",
            ),
        ];
        assert_eq!(
            found(homes, &files),
            [
                "cli/src/main.rs:2: names madsim, which only sim/ may",
                "core/pages/src/shard.rs:3: names redb, which only core/pages/src/import/ may",
            ]
        );
    }

    #[test]
    fn simulated_code_goes_through_the_seams() {
        let past = "//! X.\nuse tokio::time::sleep;\n";
        let files = [
            ("core/proxy/src/read.rs", past),
            ("core/proxy/src/tests.rs", past),
            ("disk/src/os.rs", "//! Disk.\nuse std::fs::File;\n"),
            ("cli/src/main.rs", past),
            (
                "net/src/pool.rs",
                "//! Not tokio::time.\n\n#[cfg(test)]\nmod tests {\n    use tokio::time::sleep;\n}\n",
            ),
        ];
        assert_eq!(
            found(seams, &files),
            [
                "core/proxy/src/read.rs:2: uses tokio::time: go through Env, so that the simulator \
                 sees it"
            ]
        );
    }

    #[test]
    fn releases_keep_their_assertions() {
        let files = [
            ("disk/src/good.rs", "//! No debug_assert.\nassert!(x);\n"),
            (
                "disk/src/weak.rs",
                "//! X.\ndebug_assert_eq!(x, y);\n#[cfg(debug_assertions)]\n",
            ),
        ];
        assert_eq!(
            found(assertions, &files),
            [
                "disk/src/weak.rs:2: debug_assert_eq: use assert, and check less where it costs too \
                 much",
                "disk/src/weak.rs:3: debug_assertions: use assert, and check less where it costs \
                 too much",
            ]
        );
    }

    #[test]
    fn no_item_is_deprecated_but_a_library_may_have_some() {
        let files = [
            (
                "net/src/good.rs",
                "//! No #[deprecated].\n#[expect(deprecated)]\nuse library::Old;\n",
            ),
            (
                "net/src/old.rs",
                "//! X.\n#![deprecated]\n#[deprecated(note = \"x\")]\npub type Old = New;\n",
            ),
        ];
        assert_eq!(
            found(aliases, &files),
            [
                "net/src/old.rs:2: deprecated: move the callers, and delete the item",
                "net/src/old.rs:3: deprecated: move the callers, and delete the item",
            ]
        );
    }

    #[test]
    fn an_oracle_reads_the_world_and_strikes_nothing() {
        let text = "world.sleep(PAUSE);\ncluster.world()\n    .crash(node);\n";
        let files = [
            ("sim/src/oracles/a.rs", text),
            ("sim/src/faults/a.rs", text),
        ];
        let refusal = "sim/src/oracles/a.rs:2: calls World::crash: an oracle only reads the world";
        assert_eq!(found(oracles, &files), [refusal]);
    }

    #[test]
    fn files_say_what_they_are() {
        let files = [
            ("a/good.rs", "//! Good.\n"),
            ("a/bare.rs", "use x;\n//! late\n"),
        ];
        let lines = found(opening, &files);
        assert_eq!(lines.len(), 1);
        assert!(lines[0].starts_with("a/bare.rs:1: "), "{lines:?}");
    }

    #[test]
    fn files_end_in_time() {
        let just = "x\n".repeat(800);
        let long = "x\n".repeat(801);
        let files = [("a/just.rs", just.as_str()), ("a/long.rs", long.as_str())];
        let text = "a/long.rs:801: 801 lines, 800 at most: split it by matter";
        assert_eq!(found(length, &files), [text]);
    }
}

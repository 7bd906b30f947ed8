//! Only a few places name the feature levels that every serving cluster has.
//!
//! A node's gate holds all other code back until the cluster is at `OLDEST_SERVING_LEVEL`, so a test
//! of that level or a lower one would always pass there.

use std::collections::BTreeSet;

use super::code::{code_only, identifiers};
use super::sources::TESTS;
use super::{Finding, Tree};

/// Defines the levels.
const LEVELS: &str = "core/protocol/src/levels.rs";
const OLDEST_SERVING: &str = "OLDEST_SERVING_LEVEL";
/// Tests for that level without naming it.
const MIGRATED: &str = "is_migrated";

/// The files and folders that may name an old level, by reason.
const PLACES: &[&str] = &[
    // The levels of commands, policies and settings.
    LEVELS,
    "core/protocol/src/disk_settings/table.rs",
    "core/protocol/src/mirrors/root.rs",
    "core/protocol/src/policy.rs",
    // The state machines replay old log entries, and the importer reads old states.
    "core/pages/src/import/",
    "core/pages/src/root/",
    "core/pages/src/shard/",
    // A group's own level: a new shard begins at level 1.
    "core/pages/src/service/coding.rs",
    "core/pages/src/service/levels.rs",
    "core/pages/src/service/placing.rs",
    // A pool's own level, which its superblock has.
    "core/node/src/state_format.rs",
    "disk/src/direct.rs",
    "disk/src/grains.rs",
    "disk/src/store_open.rs",
    "disk/src/superblock.rs",
    // The gate, and `cluster upgrade`, which is answered below it.
    "core/node/src/upgrade/",
    "core/admin/src/upgrade.rs",
    "core/node/src/admin/nodes/upgrade.rs",
    "core/protocol/src/admin_reports.rs",
    // Tasks that start before the gate.
    "core/node/src/refresh.rs",
    "core/node/src/watch/mod.rs",
    "core/pages/src/drivers/",
    // The level of a mirror's other cluster.
    "core/node/src/mirroring/replies.rs",
    // The simulator and the process tests check the migration.
    "sim/",
    "xtask/",
];

pub(super) fn old_levels(tree: &Tree) -> Vec<Finding> {
    let Some(names) = tree.text(LEVELS).and_then(old_names) else {
        return vec![Finding::new(
            LEVELS,
            1,
            format!("{OLDEST_SERVING} is not defined here"),
        )];
    };
    let mut findings = Vec::new();
    for (path, text) in tree.texts(".rs") {
        let is_test = TESTS.iter().any(|part| path.contains(part));
        if is_test || PLACES.iter().any(|place| path.starts_with(place)) {
            continue;
        }
        let code = code_only(text);
        let code = code.split("#[cfg(test)]\nmod tests").next();
        for (number, line) in (1..).zip(code.unwrap_or_default().lines()) {
            for name in identifiers(line).filter(|word| names.contains(word)) {
                let text =
                    format!("{name}: every serving cluster has this level, so drop the test");
                findings.push(Finding::new(path, number, text));
            }
            if compares_with_number(line) {
                let text = "compares a feature level with a number: name the level";
                findings.push(Finding::new(path, number, text));
            }
        }
    }
    findings
}

/// The names that stand for `OLDEST_SERVING_LEVEL` or a lower level, by the text of [`LEVELS`].
fn old_names(levels: &str) -> Option<BTreeSet<&str>> {
    let constants = levels.lines().filter_map(|line| {
        let (name, value) = line.strip_prefix("pub const ")?.split_once(": u16 = ")?;
        Some((name, value.strip_suffix(';')?.parse::<u16>().ok()?))
    });
    let (_, oldest) = (constants.clone()).find(|(name, _)| *name == OLDEST_SERVING)?;
    let old = constants.filter(|(name, level)| name.starts_with("LEVEL_") && *level <= oldest);
    let names = old.map(|(name, _)| name);
    Some(names.chain([OLDEST_SERVING, MIGRATED]).collect())
}

/// It relies on rustfmt, which puts spaces around the operator.
fn compares_with_number(line: &str) -> bool {
    let is_level = |word: &str| identifiers(word).any(|name| name == "feature_level");
    let is_number = |word: &str| {
        let word = word.trim_start_matches('(');
        word.starts_with(|first: char| first.is_ascii_digit())
    };
    let words = Vec::from_iter(line.split_whitespace());
    words.windows(3).any(|three| {
        let (left, operator, right) = (three[0], three[1], three[2]);
        matches!(operator, "<" | "<=" | "==" | "!=" | ">=" | ">")
            && (is_level(left) && is_number(right) || is_number(left) && is_level(right))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::found;

    const DEFINED: &str = "pub const OLDEST_SERVING_LEVEL: u16 = 24;\n\
        pub const LEVEL_OLD: u16 = 24;\npub const LEVEL_NEW: u16 = 25;\n";
    const GATE: &str = "core/proxy/src/gate.rs";

    /// The number of findings for a file at `path` that has `code`.
    fn check(path: &str, code: &str) -> usize {
        found(old_levels, &[(LEVELS, DEFINED), (path, code)]).len()
    }

    #[test]
    fn an_old_level_is_named_in_its_places_and_in_tests_alone() {
        for code in [
            "level >= LEVEL_OLD",
            "level < OLDEST_SERVING_LEVEL",
            "state.is_migrated()",
            "if state.feature_level >= 12 {",
            "(3 < Machine::feature_level(view)?)",
        ] {
            assert_eq!(check(GATE, code), 1, "{code}");
            assert_eq!(check("core/pages/src/root/disks.rs", code), 0, "{code}");
            assert_eq!(check("core/proxy/src/tests/gate.rs", code), 0, "{code}");
            assert_eq!(
                check(GATE, &format!("#[cfg(test)]\nmod tests {{ {code} }}")),
                0
            );
        }
    }

    #[test]
    fn newer_levels_comments_and_other_numbers_are_free() {
        let code = "feature_level >= LEVEL_NEW && fill_level > 90 // LEVEL_OLD\nLEVEL_TIMEOUT";
        assert_eq!(check(GATE, code), 0);
    }

    #[test]
    fn the_rule_does_not_pass_without_the_levels() {
        assert_eq!(found(old_levels, &[(GATE, "LEVEL_OLD")]).len(), 1);
    }
}

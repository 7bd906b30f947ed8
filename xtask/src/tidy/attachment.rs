//! The rule that no further file adds methods to the proxy's `Attachment`.
//!
//! Every such file can reach all the state of an attached disk, so none of them can be understood
//! or tested alone.

use super::code::{code_only, identifiers};
use super::{Finding, Tree};

/// Other crates have unrelated types of the same name.
const PROXY: &str = "core/proxy/";
const THIS_FILE: &str = "xtask/src/tidy/attachment.rs";

/// The files in [`PROXY`] that have an inherent `impl Attachment`. This list may only shrink.
const EXTENDING_FILES: &[&str] = &[
    "src/attachment/clustered.rs",
    "src/attachment/disk.rs",
    "src/attachment/fence.rs",
    "src/attachment/pause.rs",
    "src/attachment/policy.rs",
    "src/attachment/term.rs",
    "src/cache/audit.rs",
    "src/cache/map.rs",
    "src/cache/mod.rs",
    "src/cache/units.rs",
    "src/change/batch.rs",
    "src/change/loan.rs",
    "src/change/mod.rs",
    "src/change/rewrite.rs",
    "src/compaction/flatten.rs",
    "src/compaction/merge.rs",
    "src/compaction/mod.rs",
    "src/compaction/relocate.rs",
    "src/dedup/copy.rs",
    "src/dedup/locate.rs",
    "src/dedup/mod.rs",
    "src/dedup/publish.rs",
    "src/dedup/write.rs",
    "src/metrics/blame.rs",
    "src/read/allocation.rs",
    "src/read/mod.rs",
    "src/recovery/mod.rs",
    "src/rows.rs",
    "src/staging/early_reply.rs",
    "src/staging/writer.rs",
    "src/stalls/notes.rs",
    "src/write/contents.rs",
    "src/write/fan_out.rs",
    "src/write/map_update.rs",
    "src/write/mod.rs",
];

pub(super) fn extensions(tree: &Tree) -> Vec<Finding> {
    check(tree, EXTENDING_FILES)
}

fn check(tree: &Tree, allowed: &[&str]) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut stale = allowed.to_vec();
    for (path, text) in tree.texts(".rs") {
        let Some(file) = path.strip_prefix(PROXY) else {
            continue;
        };
        let Some(line) = inherent_impl_line(text) else {
            continue;
        };
        stale.retain(|entry| *entry != file);
        if !allowed.contains(&file) {
            let text = "adds methods to Attachment: give the feature its own type with a \
                        synchronous core, and pass it the state that it needs";
            findings.push(Finding::new(path, line, text));
        }
    }
    findings.extend(stale.iter().map(|file| {
        let text = format!("{file} no longer extends Attachment: remove it from EXTENDING_FILES");
        Finding::new(THIS_FILE, 1, text)
    }));
    findings
}

/// The number of the line on which the first inherent `impl` block of `Attachment` begins.
fn inherent_impl_line(text: &str) -> Option<usize> {
    let code = code_only(text);
    let lines: Vec<&str> = code.lines().collect();
    let begins_block = |index: &usize| {
        if identifiers(lines[*index]).next() != Some("impl") {
            return false;
        }
        let rest = lines[*index..].join("\n");
        let header = rest.split(['{', ';']).next().unwrap_or_default();
        let words: Vec<&str> = identifiers(header)
            .take_while(|word| *word != "where")
            .collect();
        // `impl Wrapper<Attachment>` extends another type.
        let is_argument = header.trim_end().ends_with('>');
        words.last() == Some(&"Attachment") && !words.contains(&"for") && !is_argument
    };
    (0..lines.len()).find(begins_block).map(|index| index + 1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tidy::found;

    const OLD: (&str, &str) = ("core/proxy/src/old.rs", "impl Attachment {}\n");

    fn findings(files: &[(&str, &str)]) -> Vec<String> {
        found(|tree| check(tree, &["src/old.rs"]), files)
    }

    #[test]
    fn a_further_file_is_refused_however_it_names_the_type() {
        for block in [
            "impl Attachment {\n}",
            "impl crate::attachment::Attachment {}",
            "    impl\n    super::Attachment\n{}",
        ] {
            let text = format!("//! New.\n{block}\n");
            assert_eq!(
                findings(&[OLD, ("core/proxy/src/new.rs", &text)]),
                [
                    "core/proxy/src/new.rs:2: adds methods to Attachment: give the feature its own \
                  type with a synchronous core, and pass it the state that it needs"
                ]
            );
        }
    }

    #[test]
    fn traits_other_types_comments_and_other_crates_are_accepted() {
        let text = "impl Drop for Attachment {}\nimpl AttachmentState {}\n\
                    impl Wrapper<Attachment> {}\n// impl Attachment {}\n";
        let files = [
            OLD,
            ("core/proxy/src/new.rs", text),
            ("net/src/a.rs", OLD.1),
        ];
        assert_eq!(findings(&files), [""; 0]);
    }

    #[test]
    fn an_entry_is_stale_once_its_block_or_its_file_is_gone() {
        let stale = "xtask/src/tidy/attachment.rs:1: src/old.rs no longer extends Attachment: \
                     remove it from EXTENDING_FILES";
        assert_eq!(findings(&[(OLD.0, "impl Other {}\n")]), [stale]);
        assert_eq!(findings(&[]), [stale]);
    }
}

//! Checks that the tag, the changelog and the files outside Cargo's workspace have one version.

use std::fs;
use std::path::Path;

use anyhow::{Context as _, bail, ensure};

/// (a file, its line that repeats the workspace's version).
const COPIES: &[(&str, &str)] = &[
    ("integrations/ansible/galaxy.yml", "version: @"),
    ("integrations/cinder/pyproject.toml", "version = \"@\""),
    (
        "integrations/cinder/src/hedgerow_cinder/driver.py",
        "VERSION = \"@\"",
    ),
    ("integrations/helm/hedgerow/Chart.yaml", "version: @"),
    ("integrations/helm/hedgerow/Chart.yaml", "appVersion: @"),
    ("integrations/helm/hedgerow-csi/Chart.yaml", "version: @"),
    ("integrations/helm/hedgerow-csi/Chart.yaml", "appVersion: @"),
    ("integrations/vsphere/pyproject.toml", "version = \"@\""),
    (
        "integrations/vsphere/src/hedgerow_vsphere/__init__.py",
        "VERSION = \"@\"",
    ),
];

pub(super) fn check_tag(tag: &str, version: &str) -> anyhow::Result<()> {
    ensure!(
        tag.strip_prefix('v') == Some(version),
        "the tag is {tag:?}, but Cargo.toml has the version {version}, whose tag is v{version}"
    );
    // dpkg and rpm would both sort 1.1.0-rc.1 after 1.1.0.
    let is_plain = version.bytes().all(|it| it.is_ascii_digit() || it == b'.');
    ensure!(is_plain, "packages need a version such as 1.2.3: {version}");
    Ok(())
}

/// Fails with every file that has another version.
pub(super) fn check_copies(root: &Path, version: &str) -> anyhow::Result<()> {
    let mut stale = String::new();
    for (path, pattern) in COPIES {
        let text = fs::read_to_string(root.join(path)).context(*path)?;
        let wanted = pattern.replace('@', version);
        if !text.lines().any(|line| line.trim() == wanted) {
            stale += &format!("\n{path} needs the line: {wanted}");
        }
    }
    ensure!(
        stale.is_empty(),
        "Cargo.toml has the version {version}, but{stale}"
    );
    Ok(())
}

/// The text of the changelog's first section, whose heading must begin with `version`.
pub(super) fn notes(changelog: &str, version: &str) -> anyhow::Result<String> {
    let mut lines = changelog.lines();
    let Some(heading) = lines.find_map(|line| line.strip_prefix("## ")) else {
        bail!("CHANGELOG.md has no section; add \"## {version}\"");
    };
    ensure!(
        heading.split_whitespace().next() == Some(version),
        "the first section of CHANGELOG.md is {heading:?}; it must be \"{version}\""
    );
    let section = Vec::from_iter(lines.take_while(|line| !line.starts_with("## ")));
    ensure!(
        section.iter().any(|line| line.starts_with("- ")),
        "the section {version} of CHANGELOG.md lists no change"
    );
    let mut notes = without_links(section.join("\n").trim()) + "\n";
    if notes.contains('†') {
        notes += "\n† On an upgraded cluster, this waits for `hedgerow cluster upgrade`.\n";
    }
    Ok(notes)
}

/// Replaces each Markdown link by its text. The targets are relative, and the notes are read outside the repository.
fn without_links(markdown: &str) -> String {
    let (mut plain, mut rest) = (String::new(), markdown);
    while let Some((before, after)) = rest.split_once("](")
        && let Some((head, text)) = before.rsplit_once('[')
        && let Some((_target, tail)) = after.split_once(')')
    {
        plain.extend([head, text]);
        rest = tail;
    }
    plain + rest
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{dist, repository};

    #[test]
    fn every_file_has_the_version_of_the_workspace() {
        check_copies(&repository::root(), dist::VERSION).unwrap();
        let error = check_copies(&repository::root(), "9.9.9").unwrap_err();
        assert_eq!(error.to_string().lines().count(), 1 + COPIES.len());
    }

    #[test]
    fn a_tag_is_the_version_after_a_v() {
        check_tag("v1.2.3", "1.2.3").unwrap();
        for tag in ["1.2.3", "v1.2", "v1.2.30", ""] {
            assert!(check_tag(tag, "1.2.3").is_err(), "{tag}");
        }
        assert!(check_tag("v1.2.3-rc.1", "1.2.3-rc.1").is_err());
    }

    #[test]
    fn the_notes_are_the_first_section_of_the_changelog() {
        let text = "# Log\r\n\r\n## 1.1.0 (May)\r\n\r\n### New\r\n- a\r\n\r\n## 1.0.0\r\n- b\r\n";
        assert_eq!(notes(text, "1.1.0").unwrap(), "### New\n- a\n");
        let linked = notes("## 2\n- [a](b.md)† [c] and [d](e.md#f).", "2").unwrap();
        assert!(linked.starts_with("- a† [c] and d.\n\n† On an"), "{linked}");
        for (text, cause) in [
            ("", "has no section"),
            ("## Unreleased\n- a\n## 1.1.0\n- b\n", "is \"Unreleased\""),
            ("## 1.1.01\n- a\n", "it must be"),
            ("## 1.1.0\n\n## 1.0.0\n- b\n", "lists no change"),
        ] {
            let error = notes(text, "1.1.0").unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
        }
    }
}

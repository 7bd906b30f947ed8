//! The shell commands of the manual's runbooks, and the test that runs each section of them.
//!
//! Invariant: every section with commands is in [`SECTIONS`], so a new one cannot go untested.

use anyhow::{Context as _, ensure};

use crate::repository;

const PAGES: [&str; 10] = [
    "install",
    "upgrading",
    "nodes",
    "drives",
    "backup",
    "encryption",
    "recovery",
    "mirroring",
    "networks",
    "shutdown",
];

/// A scenario or a job of `cargo xtask conformance`, and the headings of the sections that it runs.
#[rustfmt::skip]
const SECTIONS: &[(&str, &[&str])] = &[
    // It takes a release build. The scenario `install` packages the programs of the tests.
    ("none", &["Build the package"]),
    // Other ways to install, which the scenario `install` and `xtask git-install` try.
    ("none", &["An apt repository", "The RPM", "The tarball", "Cargo", "Containers"]),
    // Examples for disks and peers that the runbook of `mirror` does not have.
    ("none", &[
        "Pair the clusters", "A peer's settings", "Create a mirror", "Add and remove disks",
    ]),
    // Mounting takes FUSE. The scenarios `backup` and `nfs` run Hedgerow's commands.
    ("none", &["Getting one file back"]),
    ("conformance runbooks", &["Mount it"]),
    ("secure", &[
        "Install", "The first node", "Further nodes", "A first disk", "The web UI and the API",
        "Rejoin with an empty first pool",
    ]),
    ("secure-running", &["Make the authority", "Give the other nodes certificates", "Require TLS"]),
    ("disaster", &[
        "Start recovery mode", "Plan and apply", "With a backup of the metadata",
        "Start the survivors", "Confirm tokens, keys and certificates", "Finish",
    ]),
    ("runbooks", &[
        "Set up a key file", "Encryption", "Rotate the master key", "Backing up",
        "The owner of a directory", "Through the REST API and the web UI", "On a schedule",
        "Back the metadata up", "Drives", "Add a drive", "Replace a drive", "Settings",
        "Maintenance", "Split a shard", "Upgrade", "Drain and remove a node",
        "Some data has no copy", "Corrupt data", "A lost or corrupt write log",
    ]),
    ("networks", &[
        "The first node on two networks", "Further nodes on two networks", "Close the ports",
        "Which addresses clients are told", "Check the cluster", "Stop the hosts",
        "Suspend rebuilds", "Stop each server", "Start each server", "Wait for the cluster",
        "Allow rebuilds again", "Certificates without a majority", "The certificate of a late node",
        "A node does not return",
    ]),
    ("mirror", &[
        "Check the standby", "Planned failover", "Forced failover", "Admit the hosts",
        "Two primaries", "Read the diverged data", "Fail back", "Run a drill", "End the drill",
        "A site is lost for good", "Mirror to a new site",
    ]),
];

/// One command of a block.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Line {
    /// The number of the server that its block names in `# on node-N`.
    pub(crate) server: Option<usize>,
    /// The cluster that its block names in `# in NAME`.
    pub(crate) cluster: Option<String>,
    pub(crate) text: String,
}

/// The pages, as the heading and the commands of each section that has any.
pub(crate) struct Manual(Vec<(String, Vec<Line>)>);

impl Manual {
    pub(crate) fn read() -> anyhow::Result<Self> {
        let mut sections = Vec::new();
        for page in PAGES {
            let path = repository::root().join(format!("docs/operations/{page}.md"));
            sections.extend(parse(&std::fs::read_to_string(path)?));
        }
        Ok(Self(sections))
    }

    /// The commands between `heading` and the next heading.
    pub(crate) fn lines(&self, heading: &str) -> anyhow::Result<Vec<Line>> {
        let section = self.0.iter().find(|(title, _)| title == heading);
        let (_, lines) = section.with_context(|| format!("no commands below {heading:?}"))?;
        Ok(lines.clone())
    }

    /// Fails unless `has_run` holds for every command of the sections of `scenario`.
    pub(crate) fn check_all_ran(
        &self,
        scenario: &str,
        has_run: impl Fn(&Line) -> bool,
    ) -> anyhow::Result<()> {
        let own = SECTIONS.iter().filter(|(test, _)| *test == scenario);
        for heading in own.flat_map(|(_, headings)| *headings) {
            for line in self.lines(heading)? {
                ensure!(
                    has_run(&line),
                    "{heading:?} has a command that was not run: {}",
                    line.text
                );
            }
        }
        Ok(())
    }
}

fn parse(page: &str) -> Vec<(String, Vec<Line>)> {
    let mut sections: Vec<(String, Vec<Line>)> = Vec::new();
    let (mut language, mut server, mut cluster) = (None, None, None);
    for line in page.replace("\\\n", " ").lines().map(str::trim) {
        match (language, line.strip_prefix("```")) {
            (None, Some(opened)) => {
                (language, server, cluster) = (Some(opened == "sh"), None, None)
            }
            (Some(_), Some(_)) => language = None,
            (None, None) if line.starts_with('#') => {
                sections.push((line.trim_start_matches(['#', ' ']).to_owned(), Vec::new()));
            }
            (Some(true), None) if line.starts_with('#') => {
                let named = line.strip_prefix("# on node-");
                server = named.and_then(|number| number.parse().ok()).or(server);
                cluster = line.strip_prefix("# in ").or(cluster);
            }
            (Some(true), None) => {
                let (_, lines) = sections.last_mut().expect("a page begins with its title");
                let (cluster, text) = (cluster.map(str::to_owned), line.to_owned());
                lines.push(Line {
                    server,
                    cluster,
                    text,
                });
            }
            _ => {}
        }
    }
    sections.retain(|(_, lines)| !lines.is_empty());
    sections
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_section_with_commands_has_one_test() {
        let manual = Manual::read().unwrap();
        let mut written = Vec::from_iter(manual.0.iter().map(|(heading, _)| heading.as_str()));
        let mut listed = Vec::from_iter(SECTIONS.iter().flat_map(|(_, it)| it.iter().copied()));
        written.sort_unstable();
        listed.sort_unstable();
        assert_eq!(written, listed);
    }
}

//! The command line of either build, pointed at one node.

use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, ensure};
use serde_json::Value;

use crate::cluster::{wait_for, whole};
use crate::run::{Finished, collected};

/// `program`, asking the node at `address`.
#[derive(Clone, Copy)]
pub(crate) struct Cli<'a> {
    pub(crate) program: &'a Path,
    pub(crate) address: &'a str,
}

/// What `cluster upgrade --check` reports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Levels {
    /// The feature level that the cluster has committed to.
    pub(crate) cluster: u64,
    /// The level that this build can reach.
    pub(crate) newest: u64,
}

impl Cli<'_> {
    /// Runs a command with `--json`, whatever its exit code.
    pub(crate) fn attempt(self, arguments: &[&str]) -> anyhow::Result<Finished> {
        let mut command = Command::new(self.program);
        command.args(["--log", "error"]).args(arguments);
        collected(command.args(["--json", "--connect", self.address]))
    }

    /// The answer of a command that has to succeed.
    pub(crate) fn ask(self, arguments: &[&str]) -> anyhow::Result<Value> {
        let Finished { status, text } = self.attempt(arguments)?;
        let typed = || format!("{} {}", self.program.display(), arguments.join(" "));
        ensure!(status.success(), "{}: {status}: {text}", typed());
        first_value(&text).with_context(typed)
    }

    /// Waits until all three nodes are up and no data lacks a copy.
    pub(crate) fn wait_whole(self) -> anyhow::Result<()> {
        wait_for(|| self.ask(&["status"]), |status| whole(status, 3))
    }

    /// Waits until `disk` is exported at `portal`, and returns its URL there.
    pub(crate) fn url(self, disk: &str, portal: &str) -> anyhow::Result<String> {
        let start = format!("iscsi://{portal}/");
        wait_for(
            || self.ask(&["disk", "list"]),
            |list| {
                let disks = list["disks"].as_array()?;
                let urls = disks.iter().find(|entry| entry["name"] == disk)?["urls"].as_array()?;
                let mut urls = urls.iter().filter_map(Value::as_str);
                urls.find(|url| url.starts_with(&start)).map(str::to_owned)
            },
        )
    }

    /// Every disk's name and size in bytes, ordered by name.
    pub(crate) fn disks(self) -> anyhow::Result<Vec<(String, u64)>> {
        let list = self.ask(&["disk", "list"])?;
        let entry =
            |disk: &Value| Some((disk["name"].as_str()?.into(), disk["size_bytes"].as_u64()?));
        let disks = list["disks"].as_array();
        let disks: Option<Vec<_>> = disks.and_then(|disks| disks.iter().map(entry).collect());
        let mut disks = disks.with_context(|| format!("disk list: {list}"))?;
        disks.sort();
        Ok(disks)
    }

    pub(crate) fn levels(self) -> anyhow::Result<Levels> {
        let report = self.ask(&["cluster", "upgrade", "--check"])?;
        let level = |key: &str| {
            let level = report[key].as_u64();
            level.with_context(|| format!("cluster upgrade --check: no {key}: {report}"))
        };
        Ok(Levels {
            cluster: level("feature_level")?,
            newest: level("newest_level")?,
        })
    }

    /// Finalises the upgrade, and checks that this raised the level to the newest, which it
    /// returns.
    pub(crate) fn finalise(self) -> anyhow::Result<u64> {
        let before = self.levels()?;
        ensure!(
            before.cluster < before.newest,
            "finalised already: {before:?}"
        );
        self.ask(&["cluster", "upgrade"])?;
        let after = self.levels()?;
        ensure!(after.cluster == before.newest, "not finalised: {after:?}");
        Ok(after.cluster)
    }
}

/// The JSON value on standard output; warnings from standard error may follow it.
fn first_value(text: &str) -> anyhow::Result<Value> {
    let mut values = serde_json::Deserializer::from_str(text).into_iter();
    let value = values.next().context("it printed nothing")?;
    value.with_context(|| text.to_owned())
}

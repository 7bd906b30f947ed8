//! The web UI of `hedgerow dev` and of a secured cluster, in Chromium. The tests themselves are in `tests/ui`.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, ensure};

use super::cluster::program;
use super::{api, step};
use crate::ci::packages::installing;
use crate::repository;
use crate::run::{expected, limited};

/// Each wait of the test has a limit of its own; this one ends a browser that hangs.
const TEST_TIMEOUT: Duration = Duration::from_secs(600);
const STOP_TIMEOUT: Duration = Duration::from_secs(20);

pub(super) fn tell(folder: &Path) -> anyhow::Result<String> {
    step("install playwright-core", install)?;
    let (mut dev, url, token) = step("start hedgerow dev", || api::start(folder))?;
    let run = |file| {
        let mut command = node(file);
        command.env("HEDGEROW_API", &url);
        expected(command.env("HEDGEROW_TOKEN", &token))
    };
    let report = step("create, load and delete a disk in Chromium", || {
        run("console.test.js")
    })?;
    step("snapshot and clone a disk in the plug-in's frame", || {
        run("vsphere.test.js")
    })?;
    let status = dev.stop("INT", STOP_TIMEOUT)?;
    ensure!(status.success(), "after Ctrl-C: {status}{}", dev.tail());
    passed(&report)
}

pub(super) fn tell_secured(folder: &Path) -> anyhow::Result<String> {
    step("install playwright-core", install)?;
    let mut command = node("operations.test.js");
    command
        .env("HEDGEROW", program())
        .env("HEDGEROW_FOLDER", folder);
    passed(&step("log in, set up mail and lose a node", || {
        expected(&mut command)
    })?)
}

fn node(file: &str) -> Command {
    let mut command = limited(TEST_TIMEOUT, "node");
    command.current_dir(repository::root().join("tests/ui"));
    command.args(["--test-reporter=tap", file]);
    command
}

fn passed(report: &str) -> anyhow::Result<String> {
    let passed = report.lines().find_map(|line| line.strip_prefix("# pass "));
    let passed = passed.with_context(|| format!("no summary in:\n{report}"))?;
    Ok(format!("{passed} steps"))
}

/// Installs the npm packages of `tests/ui`, unless those of the present lock file are there.
pub(crate) fn install() -> anyhow::Result<()> {
    let tests = repository::root().join("tests/ui");
    let wanted = std::fs::read(tests.join("package-lock.json"))?;
    let installed = tests.join("node_modules/.installed-lock.json");
    if std::fs::read(&installed).is_ok_and(|present| present == wanted) {
        return Ok(());
    }
    installing(|| expected(Command::new("npm").arg("ci").current_dir(&tests)))?;
    Ok(std::fs::write(installed, wanted)?)
}

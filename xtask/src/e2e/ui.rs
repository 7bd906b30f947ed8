//! The web UI of `hedgerow dev` and of a secured cluster, in Chromium. The tests themselves are in `tests/ui`.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::Context as _;

use super::step;
use crate::ci::Tool;
use crate::ci::packages::installing;
use crate::cluster::{program, start_with_api};
use crate::repository;
use crate::run::{expected, limited};

/// Each wait of the test has a limit of its own; this one ends a browser that hangs.
const TEST_TIMEOUT: Duration = Duration::from_secs(600);

pub(super) fn tell(folder: &Path) -> anyhow::Result<String> {
    step("install playwright-core", install)?;
    let (mut dev, url, token) = step("start hedgerow dev", || start_with_api(folder))?;
    let run = |file| {
        let mut command = node(file)?;
        command.env("HEDGEROW", program());
        command.env("HEDGEROW_API", &url);
        command.env("HEDGEROW_FOLDER", folder);
        expected(command.env("HEDGEROW_TOKEN", &token))
    };
    let report = step("create, load and delete a disk in Chromium", || {
        run("console.test.js")
    })?;
    step("fail a mirror over and back on a phone", || {
        run("mirrors.test.js")
    })?;
    step("read the page on damage", || run("damage.test.js"))?;
    step("snapshot and clone a disk in the plug-in's frame", || {
        run("vsphere.test.js")
    })?;
    step("configure a bucket, a key and a destination", || {
        run("buckets.test.js")
    })?;
    step(
        "close, open and restore a disk, and change several at once",
        || run("disks.test.js"),
    )?;
    step("limit, bill and suspend a tenant", || {
        run("tenants.test.js")
    })?;
    step("damage, delete and move backups", || run("backups.test.js"))?;
    step("double-click, and empty a list's last page", || {
        run("controls.test.js")
    })?;
    step("sign a browser with several tabs out", || {
        run("session.test.js")
    })?;
    dev.interrupt()?;
    passed(&report)
}

pub(super) fn tell_secured(folder: &Path) -> anyhow::Result<String> {
    step("install playwright-core", install)?;
    let mut command = node("operations.test.js")?;
    command
        .env("HEDGEROW", program())
        .env("HEDGEROW_FOLDER", folder);
    passed(&step("log in, set up mail and lose a node", || {
        expected(&mut command)
    })?)
}

fn node(file: &str) -> anyhow::Result<Command> {
    let mut command = limited(TEST_TIMEOUT, &Tool::Node.path()?.to_string_lossy());
    command.current_dir(repository::root().join("tests/ui"));
    command.args(["--test-reporter=tap", file]);
    Ok(command)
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
    let is_current = || std::fs::read(&installed).is_ok_and(|present| present == wanted);
    if is_current() {
        return Ok(());
    }
    let mut npm = npm()?;
    installing(|| {
        // Another test may have installed them while this one waited for the lock.
        if !is_current() {
            expected(npm.arg("ci"))?;
        }
        Ok(std::fs::write(&installed, &wanted)?)
    })
}

/// npm, in `tests/ui`.
pub(crate) fn npm() -> anyhow::Result<Command> {
    let mut npm = Command::new("npm");
    npm.env("PATH", Tool::Node.search_path()?);
    npm.current_dir(repository::root().join("tests/ui"));
    Ok(npm)
}

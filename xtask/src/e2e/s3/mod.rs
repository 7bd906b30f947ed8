//! S3 with real clients on three nodes: boto3 and s3cmd (in `tests/s3`), aws-cli and rclone.

pub(super) mod billing;
mod dev;
pub(super) mod failover;
mod site;

use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, ensure};

use self::site::Site;
use super::{image, step};
use crate::ci::packages::object_clients;
use crate::cluster::same_trees;
use crate::repository;
use crate::run::expected;

/// Above aws-cli's threshold of 8 MiB, so that it is uploaded in parts and downloaded in ranges.
const LARGE_FILE_BYTES: usize = 20 << 20;

pub(super) fn tell(folder: &Path) -> anyhow::Result<String> {
    let python = step("install the clients", object_clients)?;
    step(
        "the commands that dev prints work, also after a restart",
        || dev::check(folder, &python),
    )?;
    let mut site = step("start three nodes", || Site::start(folder))?;
    let toured = step("boto3", || boto3(&site, &python))?;
    let files = sync(&site, &python)?;
    step("stop", || site.cluster.stop())?;
    Ok(format!("boto3: {toured}; {files} files synced both ways"))
}

/// pytest, on the `tests` at a path of the repository.
fn pytest(site: &Site, python: &Path, tests: &str) -> anyhow::Result<Command> {
    let mut pytest = site.cluster.s3_client(python)?;
    pytest.args(["-m", "pytest", "-q", "--tb=short", "-p", "no:cacheprovider"]);
    pytest.arg(repository::root().join(tests));
    pytest.envs(site.description()?);
    Ok(pytest)
}

/// Returns pytest's summary.
fn boto3(site: &Site, python: &Path) -> anyhow::Result<String> {
    let output = expected(&mut pytest(site, python, "tests/s3")?)?;
    let summary = output.lines().rfind(|line| line.contains(" passed"));
    Ok(summary.with_context(|| output.clone())?.to_owned())
}

/// Syncs a tree up through one node and down through another. Returns its number of files.
fn sync(site: &Site, python: &Path) -> anyhow::Result<usize> {
    let tree = site.cluster.folder.join("tree");
    let files = image::copy_sources(&tree, "docs/")? + 2;
    std::fs::write(tree.join("large"), image::noise(1, LARGE_FILE_BYTES))?;
    std::fs::write(tree.join("a b+c %41 ü.txt"), "")?;
    let aws = |url: &str, arguments: &[&str]| {
        let mut command = site.cluster.s3_client(python)?;
        command.args([
            "-m",
            "awscli",
            "--endpoint-url",
            url,
            "--ca-bundle",
            "s3.crt",
            "s3",
        ]);
        expected(command.args(arguments))
    };
    let check = || {
        let report = expected(&mut site.cluster.rclone_at(2, "check tree :s3:synced")?)?;
        ensure!(report.contains(" 0 differences found"), "{report}");
        Ok(())
    };
    step("aws s3 sync, up over HTTPS", || {
        aws(&site.urls[1], &["mb", "s3://synced"])?;
        aws(&site.urls[1], &["sync", "tree", "s3://synced"])
    })?;
    step("rclone check", check)?;
    step("aws s3 sync, down through another node", || {
        aws(&site.urls[0], &["sync", "s3://synced", "synced"])?;
        same_trees(&tree, &site.cluster.folder.join("synced"))
    })?;
    step("every proxy writes to the bucket directly", || {
        for url in &site.urls {
            aws(url, &["cp", "tree/large", "s3://synced/large"])?;
        }
        let direct = site.direct_bytes()?;
        let borrowers = direct.iter().filter(|bytes| **bytes > 0.0).count();
        ensure!(borrowers >= 2, "stored for other holders: {direct:?}");
        check()
    })?;
    step("a second sync transfers only what changed", || {
        std::fs::remove_file(tree.join("large"))?;
        std::fs::write(tree.join("new"), "new")?;
        let arguments = ["sync", "--delete", "--no-progress", "tree", "s3://synced"];
        let changes = aws(&site.urls[0], &arguments)?;
        ensure!(changes.lines().count() == 2, "{changes}");
        check()
    })?;
    Ok(files)
}

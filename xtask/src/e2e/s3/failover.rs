//! restic backs a tree up through one node while another, which holds the bucket, is killed.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::Value;

use super::site::Site;
use crate::cluster::{same_trees, text, wait_for};
use crate::e2e::{image, step};
use crate::run::{Background, expected, signal_group};

const BUCKET: &str = "backups";
/// Incompressible, so that the backup has a dozen packs of 4 MiB.
const NOISE_BYTES: usize = 48 << 20;
/// Makes the backup last some seconds, so that uploads are under way at the kill.
const UPLOAD_KIBIBYTES_PER_SECOND: &str = "8192";
/// How long restic runs between two listings of its packs.
const ADVANCE: Duration = Duration::from_millis(500);
/// Only bounds a hang.
const BACKUP_TIMEOUT: Duration = Duration::from_secs(240);

pub(in crate::e2e) fn tell(folder: &Path) -> anyhow::Result<String> {
    let tree = folder.join("tree");
    let files = image::copy_sources(&tree, "")? + 1;
    std::fs::write(tree.join("noise"), image::noise(2, NOISE_BYTES))?;
    let mut site = step("start three nodes", || Site::start(folder))?;
    let packs = back_up_and_restore(&mut site)?;
    same_trees(&tree, &folder.join("restored/tree"))?;
    step("stop", || site.cluster.stop())?;
    let (before, all) = packs;
    Ok(format!(
        "{files} files restored equal; the holder was killed after {before} of {all} packs"
    ))
}

/// Returns the number of packs at the kill, and at the end.
fn back_up_and_restore(site: &mut Site) -> anyhow::Result<(usize, usize)> {
    step("restic init, through the third node", || {
        expected(restic(site, 2)?.arg("init"))
    })?;
    let mut command = restic(site, 0)?;
    command.args(["backup", "tree", "--pack-size", "4"]);
    command.args(["--limit-upload", UPLOAD_KIBIBYTES_PER_SECOND]);
    let mut backup = Background::start("restic backup", &mut command)?;
    let (before, holder) = step("kill the holder during a backup through the first", || {
        // These listings also keep the bucket at the third node until restic has begun.
        let begun = |packs: &Value| packs.as_array().map(Vec::len).filter(|&count| count > 0);
        let advance = || {
            // restic is paused while the test looks, so it cannot end first on a slow machine.
            signal_group(backup.pid(), "CONT")?;
            std::thread::sleep(ADVANCE);
            signal_group(backup.pid(), "STOP")?;
            packs(site, 2)
        };
        let before = wait_for(advance, begun)?;
        let shown = site.cluster.ask(&format!("bucket show {BUCKET}"))?;
        let holder = site.cluster.index_of(&text(&shown, "/bucket/holder")?)?;
        backup.must_run().context("it ended before the kill")?;
        site.cluster.nodes[holder].kill()?;
        signal_group(backup.pid(), "CONT")?;
        // restic knows one endpoint. That node holds the bucket only if the third let it go.
        if holder == 0 {
            site.cluster.nodes[holder].start()?;
        }
        Ok((before, holder))
    })?;
    step("the backup ends", || backup.finish(BACKUP_TIMEOUT))?;
    let all = packs(site, 0)?.as_array().map_or(0, Vec::len);
    ensure!(before < all, "all {all} packs were stored before the kill");
    step("restic check, with all data", || {
        expected(restic(site, 0)?.args(["check", "--read-data"]))
    })?;
    if holder != 0 {
        step("start the node again", || {
            site.cluster.nodes[holder].start()
        })?;
    }
    step("restic restore, over HTTPS", || {
        expected(restic(site, 1)?.args(["restore", "latest", "--target", "restored"]))
    })?;
    Ok((before, all))
}

/// restic, on the repository as the node of this index serves it.
fn restic(site: &Site, node: usize) -> anyhow::Result<Command> {
    let mut command = site.cluster.s3_client("restic")?;
    command.env("RESTIC_PASSWORD", "test");
    let repository = format!("s3:{}/{BUCKET}", site.urls[node]);
    command.args(["--no-cache", "--cacert", "s3.crt", "--repo", &repository]);
    Ok(command)
}

/// The repository's packs, as the node of this index lists them.
fn packs(site: &Site, node: usize) -> anyhow::Result<Value> {
    let options = "--quiet --recursive --files-only --no-modtime --no-mimetype";
    let line = format!("lsjson {options} :s3:{BUCKET}/data");
    let listing = expected(&mut site.cluster.rclone_at(node, &line)?)?;
    Ok(serde_json::from_str(&listing)?)
}

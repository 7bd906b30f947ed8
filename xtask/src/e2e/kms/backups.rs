//! Nodes with a key file each rotate, and their backups of a disk and a bucket are restored elsewhere.

use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};

use super::{IMAGE, Site, contents};
use crate::cluster::{program, same_trees};
use crate::e2e::qemu;
use crate::run::expected;

const OBJECT_NAME: &str = "a-telling-name";

/// Returns the new cluster, whose node N has its own copy of one key file, as `N.keys`.
fn start(folder: &Path, name: &str, nodes: usize) -> anyhow::Result<Site> {
    let file = |number: usize| folder.join(format!("{name}/{number}.keys"));
    expected(Command::new(program()).args(["kms", "keygen"]).arg(file(1)))?;
    for number in 2..=nodes {
        std::fs::copy(file(1), file(number))?;
    }
    let table = |number| json!({ "file": format!("{number}.keys") });
    Site::start(folder, name, &Vec::from_iter((1..=nodes).map(table)))
}

pub(super) fn tell(folder: &Path) -> anyhow::Result<()> {
    let first = start(folder, "first", 2)?;
    first.import("db")?;
    let files = folder.join("files");
    std::fs::create_dir(&files)?;
    std::fs::copy(folder.join(IMAGE), files.join(OBJECT_NAME))?;
    // Whole chunks of it are not stored, and must not become holes.
    std::fs::write(files.join("zeros"), vec![0; 3 << 20])?;
    first
        .cluster
        .ask("bucket create photos --encryption --replication-factor 1")?;
    first.cluster.rclone("sync files :s3:photos")?;
    let full = first.cluster.ask("backup create db repository")?;
    first.cluster.ask("backup create photos repository")?;

    first.cluster.refused(
        "kms rotate",
        "node-2: the key service (KMS) lacks the master key",
    )?;
    let status = first.cluster.ask("kms status")?;
    ensure!(
        status["master_key"] == full["backup"]["master_key"],
        "{status}"
    );
    std::fs::copy(folder.join("first/1.keys"), folder.join("first/2.keys"))?;
    let key = first.rotate(2)?;
    ensure!(status["rotating_to"] == key, "{key} after {status}");

    qemu::io(&first.cluster.url("db")?, &["write -P 7 0 4k"])?;
    std::fs::write(files.join("later"), "written after the rotation")?;
    first.cluster.rclone("sync files :s3:photos")?;
    for name in ["db", "photos"] {
        let created = first
            .cluster
            .ask(&format!("backup create {name} repository"))?;
        let is_rewrapped = created["backup"]["master_key"] == key;
        ensure!(
            is_rewrapped && created["read_bytes"] == 1 << 20,
            "{created}"
        );
    }
    first.cluster.ask("disk delete db --purge")?;
    check_secret_is_wrapped(&first, &folder.join("first"))?;
    drop(first);
    check_nothing_readable(folder)?;
    restore(folder, &full)
}

/// The nodes' files have the id of the access key that rclone has used, but not its secret.
fn check_secret_is_wrapped(site: &Site, own: &Path) -> anyhow::Result<()> {
    for (field, code) in [("id", 0), ("secret", 1)] {
        let text = site.cluster.access_key()?[field]
            .as_str()
            .context("no access key")?;
        let found = Command::new("grep")
            .args(["-rqaF", text])
            .arg(own)
            .status()?;
        ensure!(
            found.code() == Some(code),
            "grep for the key's {field}: {found}"
        );
    }
    let secrets = &site.cluster.ask("kms status")?["secrets"];
    ensure!(
        secrets["wrapped"] == 1 && secrets["clear"] == 0,
        "{secrets}"
    );
    Ok(())
}

/// No file of the repository has the image's bytes, the hash of a chunk of it, an object's name or a
/// master key.
fn check_nothing_readable(folder: &Path) -> anyhow::Result<()> {
    let script = r"find repository -type f; find repository -type f -exec gzip -dcf {} +";
    let mut shell = Command::new("sh");
    let all = shell
        .args(["-c", script])
        .current_dir(folder)
        .output()?
        .stdout;
    ensure!(
        all.len() > 2 * contents().len(),
        "the repository was not read"
    );
    let mut shell = Command::new("sh");
    let hash = expected(
        shell
            .args(["-c", "tail -c 1M image | sha256sum"])
            .current_dir(folder),
    )?;
    let (keys, image) = (
        std::fs::read_to_string(folder.join("first/1.keys"))?,
        contents(),
    );
    let key = keys.split_whitespace().next_back().context("no key")?;
    for secret in [
        &image[8192..8224],
        &hash.as_bytes()[..64],
        OBJECT_NAME.as_bytes(),
        key.as_bytes(),
    ] {
        let is_found = all.windows(secret.len()).any(|part| part == secret);
        ensure!(
            !is_found,
            "the repository has {:?}",
            String::from_utf8_lossy(secret)
        );
    }
    Ok(())
}

fn restore(folder: &Path, full: &Value) -> anyhow::Result<()> {
    let second = start(folder, "second", 1)?;
    second.cluster.ask("backup verify repository")?;
    for line in [
        "backup verify repository --keys",
        "backup restore repository db copy",
    ] {
        second.cluster.refused(line, "lacks the master key")?;
    }
    let [ours, theirs] = ["second", "first"].map(|name| folder.join(name).join("1.keys"));
    std::fs::write(
        &ours,
        [std::fs::read(theirs)?, std::fs::read(&ours)?].concat(),
    )?;
    second.cluster.ask("backup verify repository --keys")?;
    let old = full["backup"]["id"].as_str().context("no id")?;
    second
        .cluster
        .ask(&format!("backup restore repository {old} old"))?;
    second.holds("old", &contents())?;
    second
        .cluster
        .ask("backup expire repository --keep-last 1")?;
    second.cluster.ask("backup restore repository db copy")?;
    second.holds("copy", &[&[7; 4096], &contents()[4096..]].concat())?;

    let restored = second
        .cluster
        .ask("backup restore repository photos pictures")?;
    ensure!(
        restored["disk"]["policy"]["encryption"] == "xchacha20-poly1305",
        "{restored}"
    );
    second.cluster.rclone("copy :s3:pictures back")?;
    same_trees(&folder.join("files"), &folder.join("back"))
}

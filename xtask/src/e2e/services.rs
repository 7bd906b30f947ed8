//! Deduplication, compression, encryption and caching together, on three nodes, with qemu and rclone.

use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, bail, ensure};
use serde_json::{Value, json};

use super::{image, qemu, step};
use crate::cluster::Gateway::{Iscsi, S3};
use crate::cluster::{Cluster, same_trees, wait_for};
use crate::repository;

const IMAGE_BYTES: u64 = 48 << 20;
/// Several blobs of a bucket.
const OBJECT_BYTES: usize = 3 << 20;
const SERVICES: &str = "--deduplication --compression --encryption --client-cache";

/// The first node serves the clients, and the last one is lost.
struct Site {
    cluster: Cluster,
}

pub(super) fn tell(folder: &Path) -> anyhow::Result<String> {
    let image = step("make a file system of the tree", || {
        image::make_small(folder, IMAGE_BYTES)
    })?;
    let cache = json!({ "directory": folder.join("node-1/cache"), "size": "64MiB" });
    let plan = Cluster::plan(folder).key_file().serve(0, &[Iscsi, S3]);
    let plan = plan.configure(0, |config| config.set(json!({ "cache": cache })));
    let cluster = step("start three nodes with a key file", || plan.start())?;
    Site { cluster }.tour(&image)
}

fn bytes(shown: &Value, key: &str) -> anyhow::Result<u64> {
    let figure = shown["savings"][key].as_u64();
    figure.with_context(|| format!("no savings.{key} in {shown}"))
}

impl Site {
    fn tour(&mut self, image: &Path) -> anyhow::Result<String> {
        let (first, second) = step("write the image to two disks", || self.fill_disks(image))?;
        let url = self.cluster.url("second")?;
        step("write two equal trees to a bucket", || self.fill_bucket())?;
        step("read the second disk, which fills the cache", || {
            qemu::compare(image, &url, IMAGE_BYTES)
        })?;
        step("no node's files have any of the text", || {
            let found = self.files_with_text()?;
            ensure!(found.is_empty(), "plaintext in {found}");
            Ok(())
        })?;
        step("delete the first disk and the first tree", || {
            self.cluster.ask("disk delete first --purge")?;
            self.cluster.rclone("delete :s3:objects/first")?;
            // What only one disk still refers to is no longer a saving.
            self.await_savings("deduplication_bytes", first / 2)
        })?;
        step("kill -9 a node", || self.cluster.nodes[2].kill())?;
        step("rotate the master key", || self.rotate())?;
        step("restart the proxy without its cache", || {
            self.cluster.nodes[0].terminate()?;
            std::fs::remove_dir_all(self.cluster.folder.join("node-1/cache"))?;
            self.cluster.nodes[0].start()
        })?;
        step(
            "the second disk and the second tree read back equal",
            || {
                qemu::compare(image, &self.cluster.url("second")?, IMAGE_BYTES)?;
                self.cluster.rclone("copy :s3:objects/second back")?;
                same_trees(
                    &self.cluster.folder.join("files"),
                    &self.cluster.folder.join("back"),
                )
            },
        )?;
        step("deleting the rest frees everything", || {
            self.cluster.ask("disk delete second --purge")?;
            self.cluster.ask("bucket delete objects --force --purge")?;
            self.await_savings("stored_bytes", 0)
        })?;
        step("the search finds the text of an unencrypted disk", || {
            self.cluster.nodes[2].start()?;
            self.cluster.ask("disk create plain 1GiB --compression")?;
            qemu::copy(image, &self.cluster.url("plain")?)?;
            ensure!(!self.files_with_text()?.is_empty(), "it finds nothing");
            Ok(())
        })?;
        Ok(format!(
            "the first disk stored {} KiB and the second {} KiB",
            first >> 10,
            second >> 10
        ))
    }

    /// Returns the bytes that each disk stores.
    fn fill_disks(&self, image: &Path) -> anyhow::Result<(u64, u64)> {
        let fill = |name| {
            self.cluster
                .ask(&format!("disk create {name} 1GiB {SERVICES}"))?;
            qemu::copy(image, &self.cluster.url(name)?)?;
            self.cluster.ask(&format!("disk show {name}"))
        };
        let (first, second) = (fill("first")?, fill("second")?);
        let cipher = &first["disk"]["policy"]["encryption"];
        ensure!(cipher == "xchacha20-poly1305", "{first}");
        ensure!(bytes(&first, "compression_bytes")? > 0, "{first}");
        let stored = (
            bytes(&first, "stored_bytes")?,
            bytes(&second, "stored_bytes")?,
        );
        ensure!(
            stored.1 < stored.0 / 20,
            "the copy stores too much: {second}"
        );
        ensure!(
            bytes(&second, "deduplication_bytes")? > stored.0,
            "{second}"
        );
        Ok(stored)
    }

    fn fill_bucket(&self) -> anyhow::Result<()> {
        self.cluster.ask(&format!(
            "bucket create objects --cipher aes-256-gcm {SERVICES}"
        ))?;
        let files = self.cluster.folder.join("files");
        image::copy_sources(&files, "Cargo.lock")?;
        std::fs::write(files.join("noise"), image::noise(99, OBJECT_BYTES))?;
        self.cluster.rclone("copy files :s3:objects/first")?;
        self.cluster.rclone("copy files :s3:objects/second")?;
        let shown = self.cluster.ask("disk show objects")?;
        let saved = bytes(&shown, "deduplication_bytes")?;
        ensure!(saved > OBJECT_BYTES as u64 * 9 / 10, "{shown}");
        Ok(())
    }

    /// The nodes' files that have a line of the image's README, or a checksum of the `Cargo.lock`
    /// that the image and the bucket both have. Compression leaves the middle of many checksums
    /// as it is, but not the quotes around them.
    fn files_with_text(&self) -> anyhow::Result<String> {
        let read = |name| std::fs::read_to_string(repository::root().join(name));
        let (readme, lock) = (read("README.md")?, read("Cargo.lock")?);
        let sentences = readme.lines().filter(|line| line.len() > 80);
        let checksums = lock
            .lines()
            .filter_map(|l| l.strip_prefix("checksum = ")?.get(9..41));
        let needles: Vec<&str> = sentences.chain(checksums).collect();
        let list = self.cluster.folder.join("needles");
        std::fs::write(&list, needles.join("\n"))?;
        let mut grep = Command::new("grep");
        grep.env("LC_ALL", "C").current_dir(&self.cluster.folder);
        grep.args(["-rlsF", "-f"]).arg(&list);
        grep.args(["node-1", "node-2", "node-3"]);
        let search = || {
            let output = grep.output()?;
            let found = String::from_utf8_lossy(&output.stdout).into_owned();
            // 2 says that a file could not be read, which may be a segment that was just freed.
            match output.status.code() {
                Some(0 | 1) => Ok(Value::from(found)),
                _ if !found.is_empty() => Ok(Value::from(found)),
                _ => bail!("grep: {}", output.status),
            }
        };
        wait_for(search, |found| found.as_str().map(str::to_owned))
    }

    fn await_savings(&self, key: &str, most: u64) -> anyhow::Result<()> {
        let is_low = |status: &Value| (bytes(status, key).ok()? <= most).then_some(());
        self.cluster.wait_for("status", is_low)
    }

    fn rotate(&self) -> anyhow::Result<()> {
        let is_down = |status: &Value| {
            let mut nodes = status["nodes"].as_array()?.iter();
            nodes.any(|node| node["state"] == "down").then_some(())
        };
        self.cluster.wait_for("status", is_down)?;
        let rotation = self.cluster.ask("kms rotate --ignore-down")?;
        // One key ring for each cipher.
        ensure!(rotation["rewrapped"] == 2, "{rotation}");
        ensure!(
            rotation["master_key"] != rotation["previous_key"],
            "{rotation}"
        );
        Ok(())
    }
}

//! Deduplication, compression, encryption and caching together, on three nodes, with qemu and rclone.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use serde_json::Value;

use super::cluster::{
    Node, READY_TIMEOUT, ask_node, free_ports, program, url_of, wait_until, whole,
};
use super::s3::site::{isolated, same_trees};
use super::{image, qemu, step};
use crate::repository;
use crate::run::expected;

const IMAGE_BYTES: u64 = 48 << 20;
/// Several blobs of a bucket.
const OBJECT_BYTES: usize = 3 << 20;
/// Only bounds a hang: a drop takes a few seconds.
const RECLAIM_TIMEOUT: Duration = Duration::from_secs(60);
const SERVICES: [&str; 4] = [
    "--deduplication",
    "--compression",
    "--encryption",
    "--client-cache",
];

struct Cluster {
    folder: PathBuf,
    /// The first one serves the clients, and the last one is lost.
    nodes: Vec<Node>,
    s3_url: String,
    /// The answer of `key create`.
    access_key: Value,
}

pub(super) fn tell(folder: &Path) -> anyhow::Result<String> {
    let image = step("make a file system of the tree", || {
        image::make_small(folder, IMAGE_BYTES)
    })?;
    let mut cluster = step("start three nodes with a key file", || {
        Cluster::start(folder)
    })?;
    let outcome = cluster.tour(&image);
    let logs = || cluster.nodes.iter().map(Node::tail).collect::<String>();
    outcome.with_context(logs)
}

fn bytes(shown: &Value, key: &str) -> anyhow::Result<u64> {
    let figure = shown["savings"][key].as_u64();
    figure.with_context(|| format!("no savings.{key} in {shown}"))
}

impl Cluster {
    fn start(folder: &Path) -> anyhow::Result<Self> {
        let ports = free_ports(5)?.into_iter();
        let addresses: Vec<String> = ports.map(|port| format!("127.0.0.1:{port}")).collect();
        let (rpc, portal, s3) = (&addresses[..3], &addresses[3], &addresses[4]);
        let keys = folder.join("master.keys");
        expected(Command::new(program()).args(["kms", "keygen"]).arg(&keys))?;
        let mut nodes = Vec::new();
        for number in 1..=3 {
            let portal = (number == 1).then_some(portal.as_str());
            let mut node = Node::configure(folder, number, rpc, portal)?;
            node.append(&format!("[kms]\nfile = {keys:?}\n"))?;
            if number == 1 {
                let cache = folder.join("node-1/cache");
                node.append(&format!(
                    "[s3]\nlisten = {s3:?}\n[cache]\ndirectory = {cache:?}\nsize = \"64MiB\"\n"
                ))?;
            }
            node.start()?;
            nodes.push(node);
        }
        let status = || ask_node(&rpc[0], &["status"]);
        wait_until(READY_TIMEOUT, status, |status| whole(status, 3))?;
        Ok(Self {
            folder: folder.to_owned(),
            nodes,
            s3_url: format!("http://{s3}"),
            access_key: ask_node(&rpc[0], &["key", "create", "test"])?,
        })
    }

    fn tour(&mut self, image: &Path) -> anyhow::Result<String> {
        let (first, second) = step("write the image to two disks", || self.fill_disks(image))?;
        let url = self.url("second")?;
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
            self.ask(&["disk", "delete", "first"])?;
            self.rclone(&["delete", ":s3:objects/first"])?;
            // What only one disk still refers to is no longer a saving.
            self.await_savings("deduplication_bytes", first / 2)
        })?;
        step("kill -9 a node", || self.nodes[2].kill())?;
        step("rotate the master key", || self.rotate())?;
        step("restart the proxy without its cache", || {
            self.nodes[0].terminate()?;
            std::fs::remove_dir_all(self.folder.join("node-1/cache"))?;
            self.nodes[0].start()
        })?;
        step(
            "the second disk and the second tree read back equal",
            || {
                qemu::compare(image, &self.url("second")?, IMAGE_BYTES)?;
                self.rclone(&["copy", ":s3:objects/second", "back"])?;
                same_trees(&self.folder.join("files"), &self.folder.join("back"))
            },
        )?;
        step("deleting the rest frees everything", || {
            self.ask(&["disk", "delete", "second"])?;
            self.ask(&["bucket", "delete", "objects", "--force"])?;
            self.await_savings("stored_bytes", 0)
        })?;
        step("the search finds the text of an unencrypted disk", || {
            self.nodes[2].start()?;
            self.ask(&["disk", "create", "plain", "1GiB", "--compression"])?;
            qemu::copy(image, &self.url("plain")?)?;
            ensure!(!self.files_with_text()?.is_empty(), "it finds nothing");
            Ok(())
        })?;
        Ok(format!(
            "the first disk stored {} KiB and the second {} KiB",
            first >> 10,
            second >> 10
        ))
    }

    fn ask(&self, arguments: &[&str]) -> anyhow::Result<Value> {
        ask_node(&self.nodes[0].address, arguments)
    }

    fn url(&self, disk: &str) -> anyhow::Result<String> {
        let list = || self.ask(&["disk", "list"]);
        wait_until(READY_TIMEOUT, list, |list| url_of(list, disk))
    }

    /// Returns the bytes that each disk stores.
    fn fill_disks(&self, image: &Path) -> anyhow::Result<(u64, u64)> {
        let fill = |name| {
            self.ask(&[&["disk", "create", name, "1GiB"], &SERVICES[..]].concat())?;
            qemu::copy(image, &self.url(name)?)?;
            self.ask(&["disk", "show", name])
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
        let create = ["bucket", "create", "objects", "--cipher", "aes-256-gcm"];
        self.ask(&[&create[..], &SERVICES[..]].concat())?;
        let files = self.folder.join("files");
        image::copy_sources(&files, "Cargo.lock")?;
        std::fs::write(files.join("noise"), image::noise(99, OBJECT_BYTES))?;
        self.rclone(&["copy", "files", ":s3:objects/first"])?;
        self.rclone(&["copy", "files", ":s3:objects/second"])?;
        let shown = self.ask(&["disk", "show", "objects"])?;
        let saved = bytes(&shown, "deduplication_bytes")?;
        ensure!(saved > OBJECT_BYTES as u64 * 9 / 10, "{shown}");
        Ok(())
    }

    fn rclone(&self, arguments: &[&str]) -> anyhow::Result<()> {
        let text = |key: &str| self.access_key[key].as_str().context("no access key");
        let mut command = isolated(&self.folder, "rclone");
        command.env("AWS_ACCESS_KEY_ID", text("id")?);
        command.env("AWS_SECRET_ACCESS_KEY", text("secret")?);
        command.args(["--s3-provider=Other", "--s3-env-auth", "--s3-endpoint"]);
        expected(command.arg(&self.s3_url).args(arguments)).map(drop)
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
        let list = self.folder.join("needles");
        std::fs::write(&list, needles.join("\n"))?;
        let mut grep = Command::new("grep");
        grep.env("LC_ALL", "C").current_dir(&self.folder);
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
        wait_until(READY_TIMEOUT, search, |found| {
            found.as_str().map(str::to_owned)
        })
    }

    fn await_savings(&self, key: &str, most: u64) -> anyhow::Result<()> {
        let is_low = |status: &Value| (bytes(status, key).ok()? <= most).then_some(());
        wait_until(RECLAIM_TIMEOUT, || self.ask(&["status"]), is_low)
    }

    fn rotate(&self) -> anyhow::Result<()> {
        let is_down = |status: &Value| {
            let mut nodes = status["nodes"].as_array()?.iter();
            nodes.any(|node| node["state"] == "down").then_some(())
        };
        wait_until(READY_TIMEOUT, || self.ask(&["status"]), is_down)?;
        let rotation = self.ask(&["kms", "rotate", "--ignore-down"])?;
        // One key ring for each cipher.
        ensure!(rotation["rewrapped"] == 2, "{rotation}");
        ensure!(
            rotation["master_key"] != rotation["previous_key"],
            "{rotation}"
        );
        Ok(())
    }
}

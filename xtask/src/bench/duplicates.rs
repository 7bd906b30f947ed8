//! The scenario `duplicates`: what a second copy of an image stores and sends, and what a second
//! ext4 image of the same files saves.
//!
//! The nodes restart between the two writes of a pair, so the second finds the first through the
//! shards' index and not in the proxy's memory.

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::Context as _;
use serde::Serialize;

use super::cluster::Cluster;
use super::figures::number;
use super::process::sleep;
use super::report::Report;
use crate::e2e::image::{noise, path_with_sbin};

/// Index rows are written behind the data.
const INDEX_DELAY: Duration = Duration::from_secs(5);
/// The files of an ext4 image have 2^10 to 2^22 bytes, with as many of each order of magnitude.
const FILE_BITS: std::ops::Range<u64> = 10..22;
/// Files to a directory.
const DIRECTORY_FILES: u64 = 64;

#[derive(Debug, Clone, Serialize)]
pub(super) struct Duplicates {
    /// Incompressible data, written twice.
    pub(super) copy: Pair,
    /// Two file systems of the same files, made in different orders.
    pub(super) ext4: Pair,
}

impl Duplicates {
    pub(super) fn rows(&self) -> Vec<(String, String)> {
        let stored = self.copy.percent(|cost| cost.stored_bytes);
        let sent = self.copy.percent(|cost| cost.sent_bytes);
        let saved = 100.0 - self.ext4.percent(|cost| cost.stored_bytes);
        let rows = [
            ("a second copy stores, % (aim: under 5)", stored),
            ("a second copy sends, % (aim: under 5)", sent),
            ("a second ext4 saves, % (aim: 60 or more)", saved),
        ];
        rows.map(|(name, figure)| (name.into(), number(figure)))
            .into()
    }
}

#[derive(Debug, Clone, Serialize)]
pub(super) struct Pair {
    pub(super) first: Cost,
    pub(super) second: Cost,
}

/// What it took to write one image.
#[derive(Debug, Clone, Copy, Serialize)]
pub(super) struct Cost {
    /// Of one copy.
    pub(super) stored_bytes: u64,
    /// Between the nodes, metadata included.
    pub(super) sent_bytes: u64,
}

impl Pair {
    /// The second image's cost as a percentage of the first's.
    pub(super) fn percent(&self, of: impl Fn(&Cost) -> u64) -> f64 {
        of(&self.second) as f64 * 100.0 / of(&self.first) as f64
    }
}

pub(super) fn run(
    cluster: &mut Cluster,
    bytes: u64,
    report: &Report,
) -> anyhow::Result<Duplicates> {
    cluster.await_health()?;
    report.progress("duplicates: writing one image to two disks");
    let image = cluster.folder.path().join("noise.raw");
    let mut file = std::fs::File::create(&image)?;
    (0..bytes >> 20).try_for_each(|seed| file.write_all(&noise(seed, 1 << 20)))?;
    let copy = pair(cluster, "copy", [&image, &image])?;
    std::fs::remove_file(&image)?;

    report.progress("duplicates: writing two file systems of the same files");
    let [first, second] = [false, true].map(|is_shuffled| ext4(cluster, bytes, is_shuffled));
    let ext4 = pair(cluster, "ext4", [&first?, &second?])?;
    Ok(Duplicates { copy, ext4 })
}

fn pair(cluster: &mut Cluster, name: &str, images: [&Path; 2]) -> anyhow::Result<Pair> {
    let first = write(cluster, &format!("{name}-1"), images[0])?;
    cluster.kill_nodes()?;
    cluster.start_nodes()?;
    cluster.await_health()?;
    let second = write(cluster, &format!("{name}-2"), images[1])?;
    Ok(Pair { first, second })
}

fn write(cluster: &Cluster, disk: &str, image: &Path) -> anyhow::Result<Cost> {
    let size = format!("{}MiB", image.metadata()?.len() >> 20);
    let mut create = vec!["disk", "create", disk, &size, "--deduplication"];
    create.extend(cluster.policy_flags());
    create.dedup();
    cluster.ask(&create)?;
    let before = sent_bytes(cluster)?;
    let mut convert = Command::new("qemu-img");
    convert.args([
        "convert",
        "-n",
        "--target-is-zero",
        "-f",
        "raw",
        "-O",
        "raw",
    ]);
    let url = cluster.nbd_url_of(disk);
    cluster.folder.run(convert.arg(image).arg(&url))?;
    sleep(INDEX_DELAY)?;
    let sent_bytes = sent_bytes(cluster)?.saturating_sub(before);
    let shown = cluster.ask(&["disk", "show", disk])?;
    let stored_bytes = shown["disk"]["stored_bytes"].as_u64();
    let mut compare = Command::new("qemu-img");
    compare.args(["compare", "-f", "raw", "-F", "raw"]);
    cluster.folder.run(compare.arg(image).arg(&url))?;
    Ok(Cost {
        stored_bytes: stored_bytes.with_context(|| format!("no stored_bytes in {shown}"))?,
        sent_bytes,
    })
}

/// The bytes that the nodes' open RPC connections have carried, both ways.
fn sent_bytes(cluster: &Cluster) -> anyhow::Result<u64> {
    let ends = |port| format!("sport = :{port} or dport = :{port}");
    let filter = Vec::from_iter(cluster.rpc_ports().map(ends)).join(" or ");
    let mut command = Command::new("ss");
    command.args(["--tcp", "--info", "--numeric", "--no-header", &filter]);
    Ok(received_bytes(&cluster.folder.run(&mut command)?))
}

fn received_bytes(sockets: &str) -> u64 {
    let count = |word: &str| word.strip_prefix("bytes_received:")?.parse::<u64>().ok();
    sockets.split_whitespace().filter_map(count).sum()
}

/// A file system of `bytes` that is half full. mke2fs places files in the order of their paths,
/// so other names put each file somewhere else.
fn ext4(cluster: &Cluster, bytes: u64, is_shuffled: bool) -> anyhow::Result<PathBuf> {
    let tree = cluster.folder.path().join("tree");
    let (mut number, mut written) = (0_u64, 0);
    while written < bytes / 2 {
        let mixed = number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let least = 1 << (FILE_BITS.start + number % (FILE_BITS.end - FILE_BITS.start));
        let length = least + (mixed >> 32) % least;
        let (directory, name) = match is_shuffled {
            true => (mixed >> 60, mixed),
            false => (number / DIRECTORY_FILES, number),
        };
        let directory = tree.join(format!("{directory:04}"));
        std::fs::create_dir_all(&directory)?;
        let content = noise((1 << 40) + number, length.try_into()?);
        std::fs::write(directory.join(format!("{name:020}")), content)?;
        (number, written) = (number + 1, written + length);
    }
    let image = cluster
        .folder
        .path()
        .join(format!("ext4-{is_shuffled}.raw"));
    let mut mke2fs = Command::new("mke2fs");
    mke2fs.env("PATH", path_with_sbin());
    mke2fs.args(["-q", "-F", "-t", "ext4", "-b", "4096", "-d"]);
    mke2fs
        .args([&tree, &image])
        .arg(format!("{}M", bytes >> 20));
    cluster.folder.run(&mut mke2fs)?;
    std::fs::remove_dir_all(&tree)?;
    Ok(image)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_byte_counts_at_the_socket_that_received_it() {
        let sockets = "ESTAB 0 0 127.0.0.1:1 127.0.0.1:2\n\t cubic bytes_sent:700 bytes_received:30\n\
                       ESTAB 0 0 127.0.0.1:2 127.0.0.1:1\n\t cubic bytes_sent:30 bytes_received:700\n";
        assert_eq!(received_bytes(sockets), 730);
    }
}

//! Seven nodes hold a restic repository and an ext4 image with 4+2. They lose two nodes for good, get one
//! back empty, heal, and lose a third, which only rebuilt fragments can make up for.

pub(super) mod space;

use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use anyhow::ensure;
use serde_json::Value;

use super::{image, qemu, step};
use crate::cluster::Gateway::{Iscsi, S3};
use crate::cluster::{Cluster, has_five_replicas, list, pool_sum, same_trees};
use crate::run::expected;

const POLICY: &str = "--erasure 4+2 --erasure-after 1s";
const IMAGE_BYTES: u64 = 48 << 20;
/// The incompressible part of each backup. The image has as much.
const NOISE_BYTES: usize = 8 << 20;
/// The most that 4+2 may take, in percent of the data.
const SPACE_PERCENT_MAX: u64 = 160;

/// Clients use the first node, which is never lost.
struct Site {
    cluster: Cluster,
    image: PathBuf,
    url: String,
}

pub(super) fn tell(folder: &Path) -> anyhow::Result<String> {
    let mut site = step("start seven nodes", || Site::start(folder))?;
    step("store a backup and an image", || {
        site.restic("init")?;
        site.back_up(1)?;
        qemu::copy(&site.image, &site.url)
    })?;
    let percent = step("all of it is coded, and the copies are freed", || {
        site.measure_space()
    })?;
    step("lose two nodes for good", || {
        site.cluster.wait_until("status", has_five_replicas)?;
        site.destroy(5)?;
        site.destroy(6)?;
        let is_degraded = |status: &Value| status["under_replicated_bytes"].as_u64() > Some(0);
        site.cluster.wait_until("status", is_degraded)
    })?;
    step("read and write without them", || {
        site.verify()?;
        site.back_up(2)?;
        site.overwrite()
    })?;
    step("one returns empty, and the cluster heals", || site.heal(5))?;
    step("lose a third node, and read everything", || {
        site.destroy(4)?;
        site.verify()?;
        site.restic("restore latest --target restored")?;
        same_trees(&folder.join("files"), &folder.join("restored/files"))
    })?;
    site.cluster.must_run()?;
    Ok(format!("the pools held {percent} % of the data"))
}

/// Waits until a disk or bucket has `least` coded bytes and no copies. Returns its coded bytes, and those of
/// its fragments.
pub(super) fn await_coded(
    cluster: &Cluster,
    kind: &str,
    name: &str,
    least: u64,
) -> anyhow::Result<[u64; 2]> {
    cluster.wait_for(&format!("{kind} show {name}"), |shown| {
        let coding = &shown[kind]["coding"];
        let coded = coding["coded_bytes"].as_u64()?;
        let is_done = coded >= least && coding["waiting_bytes"] == 0;
        is_done.then_some([coded, coding["fragment_bytes"].as_u64()?])
    })
}

/// Waits until the pools have no more live data than 4+2 may take for `data_bytes`. Returns what they have.
fn await_freed(cluster: &Cluster, data_bytes: u64) -> anyhow::Result<u64> {
    let expected = data_bytes..=data_bytes * SPACE_PERCENT_MAX / 100;
    cluster.wait_for("status", |status| {
        pool_sum(status, "/space/live_bytes").filter(|live| expected.contains(live))
    })
}

impl Site {
    fn start(folder: &Path) -> anyhow::Result<Self> {
        let plan = Cluster::plan(folder).nodes(7).serve(0, &[Iscsi, S3]);
        let cluster = plan.start()?;
        cluster.ask(&format!("bucket create backups {POLICY}"))?;
        cluster.ask(&format!("disk create volume {IMAGE_BYTES} {POLICY}"))?;
        image::copy_sources(&folder.join("files"), "docs/")?;
        Ok(Self {
            image: image::make_small(folder, IMAGE_BYTES)?,
            url: cluster.url("volume")?,
            cluster,
        })
    }

    fn restic(&self, line: &str) -> anyhow::Result<()> {
        let mut command = self.cluster.s3_client("restic")?;
        let repository = format!("s3:{}/backups", self.cluster.nodes[0].http_url(S3));
        command.env("RESTIC_PASSWORD", "test");
        command.args(["--no-cache", "--repo", &repository]);
        expected(command.args(line.split(' '))).map(drop)
    }

    /// Adds a file, and makes a backup.
    fn back_up(&self, number: u64) -> anyhow::Result<()> {
        let file = self.cluster.folder.join(format!("files/noise-{number}"));
        std::fs::write(file, image::noise(number, NOISE_BYTES))?;
        self.restic("backup files")
    }

    /// Changes parts of coded blobs, on the disk and in the image.
    fn overwrite(&self) -> anyhow::Result<()> {
        let image = std::fs::File::options().write(true).open(&self.image)?;
        for (offset, bytes) in [(9 << 20, 4096), ((12 << 20) + 8192, 1 << 20)] {
            qemu::io(&self.url, &[&format!("write -P 7 {offset} {bytes}")])?;
            image.write_all_at(&vec![7; bytes], offset)?;
        }
        Ok(())
    }

    fn verify(&self) -> anyhow::Result<()> {
        self.restic("check --read-data")?;
        qemu::compare(&self.image, &self.url, IMAGE_BYTES)
    }

    fn await_all_coded(&self) -> anyhow::Result<[[u64; 2]; 2]> {
        let of = |kind, name| await_coded(&self.cluster, kind, name, NOISE_BYTES as u64);
        Ok([of("bucket", "backups")?, of("disk", "volume")?])
    }

    /// What the pools hold, in percent of the data.
    fn measure_space(&self) -> anyhow::Result<u64> {
        let mut data_bytes = 0;
        for [coded, fragments] in self.await_all_coded()? {
            ensure!(
                fragments * 100 <= coded * SPACE_PERCENT_MAX,
                "the fragments of {coded} bytes take {fragments}"
            );
            data_bytes += coded;
        }
        Ok(await_freed(&self.cluster, data_bytes)? * 100 / data_bytes)
    }

    fn destroy(&mut self, index: usize) -> anyhow::Result<()> {
        let node = &mut self.cluster.nodes[index];
        node.kill()?;
        Ok(std::fs::remove_dir_all(&node.data_directory)?)
    }

    /// Starts the empty node, and waits until nothing depends on the lost ones.
    fn heal(&mut self, index: usize) -> anyhow::Result<()> {
        self.cluster.nodes[index].start()?;
        self.cluster.ask("cluster set rebuild-after 2s")?;
        self.cluster.wait_until("status", |status| {
            let mut lost = (list(status, "nodes").iter()).filter(|node| node["state"] != "up");
            lost.all(|node| node["containers"] == 0 && node["metadata_replicas"] == 0)
                && status["under_replicated_bytes"] == 0
                && has_five_replicas(status)
        })?;
        self.await_all_coded().map(drop)
    }
}

//! Three processes; one that does not export the disk is killed in the middle of a copy.
//!
//! Node 1 exports, and is in maintenance so that it leads no shard. The disk is one container, so
//! one shard is in use. During the first copy its leader is killed. During the second copy the
//! remaining node is killed, after the shard was split until the disk is in a new one.

use std::path::Path;
use std::time::Instant;

use anyhow::{Context as _, bail};
use serde_json::Value;

use super::{image, qemu, step};
use crate::cluster::Gateway::Iscsi;
use crate::cluster::{Cluster, list, wait_until};
use crate::run::send_signal;
use crate::usage::bytes_read;

/// The copy takes a few seconds, however fast the machine is; the node is killed well within them.
const COPY_RATE: &str = "64M";
const KILL_AFTER_BYTES: u64 = 48 << 20;
const DISK: &str = "volume";
/// The node that exports.
const EXPORTER: usize = 0;

/// Each split moves half of a shard's hash range. The container's hash is the same in every run.
const SPLITS: usize = 8;

/// Who is killed.
#[derive(Clone, Copy)]
enum Victim {
    /// Whoever leads the shard in use at that moment. It does not export.
    Leader,
    /// This node.
    Node(usize),
}

struct Site {
    cluster: Cluster,
    url: String,
    /// The shard in use: that of the disk's data. Its write log is in another.
    shard: u64,
}

pub(super) fn tell(folder: &Path) -> anyhow::Result<String> {
    let mut site = step("start three nodes, create a disk", || start(folder))?;
    step("write a block, so that the disk is in a shard", || {
        qemu::io(&site.url, &["write -P 0x11 0 4k", "flush"])?;
        let only = |used: Vec<u64>| <[u64; 1]>::try_from(used).ok();
        [site.shard] = site
            .cluster
            .wait_for("status", |status| only(shards_in_use(status)?))?;
        Ok(())
    })?;
    step("restart the exporting node: the disk keeps its URL", || {
        site.restart_exporter()
    })?;
    step("have another than the exporting node lead it", || {
        (site.cluster).wait_until("status", |status| status["health"] == "ok")?;
        site.cluster.ask("cluster maintenance node-1")?;
        site.await_leader(|leader| leader != EXPORTER)
    })?;
    let (leader, first) = site.lose_one(folder, 0, Victim::Leader)?;
    let other = (0..3).find(|node| ![EXPORTER, leader].contains(node));
    let other = other.context("there are three nodes")?;
    let splits = step("split the shard in use until the disk has moved", || {
        site.move_by_splits()
    })?;
    let (_, second) = site.lose_one(folder, 1, Victim::Node(other))?;
    step("SIGTERM to each node", || site.cluster.stop())?;
    Ok([first, splits, second].join(", "))
}

fn start(folder: &Path) -> anyhow::Result<Site> {
    let cluster = Cluster::plan(folder).serve(EXPORTER, &[Iscsi]).start()?;
    cluster.ask(&format!("disk create {DISK} 1GiB"))?;
    let url = cluster.url(DISK)?;
    Ok(Site {
        cluster,
        url,
        shard: 0,
    })
}

/// The shards that have containers; nothing while a shard has no leader, and so does not tell.
fn shards_in_use(status: &Value) -> Option<Vec<u64>> {
    let mut used = Vec::new();
    for shard in list(status, "shards") {
        if shard["containers"].as_u64()? > 0 {
            used.push(shard["shard"].as_u64()?);
        }
    }
    Some(used)
}

impl Site {
    /// Splits the shard in use, and again the one in use then, until the disk is in a new one.
    fn move_by_splits(&mut self) -> anyhow::Result<String> {
        let first = self.shard;
        for count in 1..=SPLITS {
            let done = self.cluster.ask(&format!("shard split {first}"))?;
            let new = done["split"]["to"].as_u64().context("the new shard")?;
            let list = self.cluster.ask("shard list")?;
            let shards = list["shards"].as_array().context("shards")?;
            if !shards.iter().any(|shard| shard["shard"] == new) || !list["split"].is_null() {
                bail!("after the split: {list}");
            }
            let used = self.cluster.wait_for("status", shards_in_use)?;
            if used.contains(&new) && !used.contains(&first) {
                self.shard = new;
                return Ok(format!("moved by {count} splits"));
            }
        }
        bail!("the disk is in shard {first} after {SPLITS} splits")
    }

    /// The leader of the shard in use, once all nodes are its members and `wanted` accepts it.
    fn await_leader(&self, wanted: impl Fn(usize) -> bool) -> anyhow::Result<usize> {
        self.cluster.wait_for("status", |status| {
            let mut shards = list(status, "shards").iter();
            let shard = shards.find(|shard| shard["shard"] == self.shard)?;
            let leader = self.cluster.index_of(shard["leader"].as_str()?).ok()?;
            (list(shard, "members").len() == 3 && wanted(leader)).then_some(leader)
        })
    }

    /// The others notice that the node is down before it starts again.
    fn restart_exporter(&mut self) -> anyhow::Result<()> {
        self.cluster.nodes[EXPORTER].kill()?;
        self.cluster.wait_until("status", |status| {
            list(status, "nodes")
                .iter()
                .any(|node| node["state"] == "down")
        })?;
        self.cluster.nodes[EXPORTER].start()?;
        self.cluster.wait_until_whole()?;
        let url = self.cluster.url(DISK)?;
        if url != self.url {
            bail!("the URL changed from {} to {url}", self.url);
        }
        Ok(())
    }

    /// One copy, one kill, one return. Each copy has an image of its own, so that what an earlier one
    /// left behind is not taken for it.
    /// Tells who was killed, and the figures.
    fn lose_one(
        &mut self,
        folder: &Path,
        edition: u64,
        victim: Victim,
    ) -> anyhow::Result<(usize, String)> {
        let whom = match victim {
            Victim::Leader => "the leader of the shard in use",
            Victim::Node(number) => &self.cluster.nodes[number].name.clone(),
        };
        let image = step("make a file system of the tree", || {
            image::make(folder, edition)
        })?;
        let killed = step(
            &format!("copy the image, kill -9 {whom} in the middle"),
            || self.copy_while_killing(&image, victim),
        )?;
        let name = self.cluster.nodes[killed].name.clone();
        step("read it back and compare", || {
            qemu::compare(&image, &self.url, image::IMAGE_BYTES)
        })?;
        let lacking = self.lacking()?;
        let seconds = step(&format!("start {name}: it catches up"), || {
            self.bring_back(killed)
        })?;
        step("compare, all nodes up", || {
            qemu::compare(&image, &self.url, image::IMAGE_BYTES)
        })?;
        std::fs::remove_file(&image)?;
        let role = match victim {
            Victim::Leader => "the leader ",
            Victim::Node(_) => "",
        };
        let mib = lacking >> 20;
        let figures = format!("{role}{name} caught up with {mib} MiB in {seconds:.1} s");
        Ok((killed, figures))
    }

    /// The bytes that lack a copy, which are not none while a node is away.
    fn lacking(&self) -> anyhow::Result<u64> {
        let lacking = |status: &Value| {
            let bytes = status["under_replicated_bytes"].as_u64()?;
            (bytes > 0).then_some(bytes)
        };
        self.cluster
            .wait_for("status", lacking)
            .context("a node is away, and nothing lacks a copy")
    }

    /// Returns who was killed.
    fn copy_while_killing(&mut self, image: &Path, victim: Victim) -> anyhow::Result<usize> {
        let mut copy = qemu::start_copy(image, &self.url, COPY_RATE)?;
        wait_until(|| Ok(bytes_read(copy.pid())? >= KILL_AFTER_BYTES))
            .with_context(|| copy.tail())?;
        // The copy must not end while the victim is looked up, however long that takes.
        send_signal(copy.pid(), "STOP")?;
        let killed = match victim {
            Victim::Leader => self.await_leader(|leader| leader != EXPORTER)?,
            Victim::Node(number) => number,
        };
        copy.must_run()
            .context("the copy was over before the kill")?;
        send_signal(copy.pid(), "CONT")?;
        self.cluster.nodes[killed].kill()?;
        if let Victim::Leader = victim {
            self.await_leader(|leader| leader != killed)?;
        }
        copy.finish(qemu::COPY_TIMEOUT)?;
        self.cluster.must_run()?;
        Ok(killed)
    }

    /// Returns the seconds until nothing lacks a copy.
    fn bring_back(&mut self, victim: usize) -> anyhow::Result<f64> {
        let began = Instant::now();
        self.cluster.nodes[victim].start()?;
        self.cluster.wait_until_whole()?;
        Ok(began.elapsed().as_secs_f64())
    }
}

//! A cluster's life under continuous verified load: every node of three is replaced in turn, then
//! it grows to five, a disk's policy changes, and it shrinks back to three.
//!
//! Each of the first three nodes serves one disk under [`Load`], so every replacement also takes a
//! client's portal away. A fourth disk is written once, before any of it, in many containers; at
//! the end none of the pools that it was written to exists.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use serde_json::Value;

use super::load::{Load, REGION_BYTES};
use super::{qemu, step};
use crate::cluster::Gateway::Iscsi;
use crate::cluster::{Cluster, list};
use crate::run::Finished;

const FIRST_NODES: usize = 3;
const ALL_NODES: usize = 5;
/// Containers of the disk that is written once. Of so many, each new node gets some.
const COLD_CONTAINERS: u64 = 24;
/// Operations that every client completes after each event.
const OPERATIONS_PER_STAGE: u64 = 10;
/// The exit code of a node that was removed.
const EXIT_REMOVED: i32 = 78;

struct Site {
    /// Before the cluster, so that the clients stop while they still get answers.
    loads: Vec<(String, Load)>,
    cluster: Cluster,
}

pub(super) fn tell(folder: &Path) -> anyhow::Result<String> {
    let mut site = step("start three nodes and the load", || Site::start(folder))?;
    let mut seconds = Vec::new();
    for index in 0..FIRST_NODES {
        let began = Instant::now();
        step(
            &format!("replace node-{} by an empty one", index + 1),
            || site.replace(index),
        )?;
        seconds.push(format!("{:.0}", began.elapsed().as_secs_f64()));
    }
    step("grow to five nodes", || site.grow())?;
    step("four copies of a disk, then three", || {
        site.set_copies(4)?;
        site.set_copies(3)
    })?;
    step("drain and remove node-5", || site.drain_and_remove(4))?;
    step("lose node-4, rebuild, remove it", || {
        site.lose_and_remove(3)
    })?;
    let load = step("without node-2, read every disk back", || site.read_back())?;
    Ok(format!(
        "replacements took {} s; {load}",
        seconds.join(", ")
    ))
}

/// A qemu-io command for the start of each container of the cold disk, each with its own byte.
fn cold_io(url: &str, verb: &str) -> anyhow::Result<()> {
    let command = |index| format!("{verb} -P {} {index}G 256k", index + 1);
    let commands: Vec<String> = (0..COLD_CONTAINERS).map(command).collect();
    qemu::io(
        url,
        &commands.iter().map(String::as_str).collect::<Vec<_>>(),
    )
}

fn nodes(status: &Value) -> &[Value] {
    list(status, "nodes")
}

fn holds_nothing(node: &Value) -> bool {
    node["containers"] == 0 && node["metadata_replicas"] == 0
}

/// Whether nothing is missing or moving, and `count` nodes are up that all hold data and metadata.
fn is_settled(status: &Value, count: usize) -> bool {
    let holds_both = |node: &&Value| {
        let some = |key: &str| node[key].as_u64().is_some_and(|count| count > 0);
        node["state"] == "up" && some("containers") && some("metadata_replicas")
    };
    let (holders, others): (Vec<_>, Vec<_>) = nodes(status).iter().partition(holds_both);
    holders.len() == count
        && others.into_iter().all(holds_nothing)
        && status["disk_health"]
            .as_array()
            .is_some_and(|disks| disks.iter().all(|disk| disk["health"] == "ok"))
        && status["misplaced_bytes"] == 0
}

impl Site {
    fn start(folder: &Path) -> anyhow::Result<Self> {
        let plan = Cluster::plan(folder).nodes(FIRST_NODES);
        let cluster = plan.serve(.., &[Iscsi]).start()?;
        cluster.ask(&format!("disk create cold {COLD_CONTAINERS}GiB"))?;
        cold_io(&cluster.nodes[0].iscsi_url("cold"), "write")?;
        let mut loads = Vec::new();
        for (seed, node) in (1..).zip(&cluster.nodes) {
            cluster.ask(&format!("disk create hot-{seed} {REGION_BYTES}"))?;
            let url = node.iscsi_url(&format!("hot-{seed}"));
            let load = Load::start(&url, seed)?;
            loads.push((url, load));
        }
        let mut site = Self { loads, cluster };
        site.settle(FIRST_NODES)?;
        Ok(site)
    }

    /// The first status that is as `wanted`.
    fn wait(&self, wanted: impl Fn(&Value) -> bool) -> anyhow::Result<Value> {
        self.cluster.wait_until("status", wanted)
    }

    /// Waits until the cluster has settled on `count` nodes and every client has made progress.
    fn settle(&mut self, count: usize) -> anyhow::Result<Value> {
        let mut loads = self.loads.iter_mut();
        loads.try_for_each(|(_, load)| load.advance(OPERATIONS_PER_STAGE))?;
        self.wait(|status| is_settled(status, count))
    }

    /// Removes a node, and waits until the cluster is healthy with `count` nodes.
    fn remove(&self, node: &str, count: usize) -> anyhow::Result<()> {
        self.cluster.ask(&format!("cluster remove {node} --yes"))?;
        self.wait(|status| status["health"] == "ok" && nodes(status).len() == count)?;
        Ok(())
    }

    /// `rebuild-after` is still five minutes, so only the replacement itself starts the rebuild.
    fn replace(&mut self, index: usize) -> anyhow::Result<()> {
        let node = &mut self.cluster.nodes[index];
        let name = node.name.clone();
        node.kill()?;
        std::fs::remove_dir_all(&node.data_directory)?;
        node.start()?;
        self.wait(|status| nodes(status).len() == FIRST_NODES + 1)?;
        let status = self.settle(FIRST_NODES)?;
        let refusal = self
            .cluster
            .ask(&format!("cluster remove {name} --yes"))
            .err();
        let refusal = format!("{:#}", refusal.context("an ambiguous name was accepted")?);
        let mut former = nodes(&status).iter().filter(|node| holds_nothing(node));
        let former = former.find_map(|node| node["id"].as_str());
        let former = former.context("the former node is not listed")?;
        ensure!(
            refusal.contains(former),
            "it should list the ids: {refusal}"
        );
        self.remove(former, FIRST_NODES)
    }

    fn grow(&mut self) -> anyhow::Result<()> {
        for _ in FIRST_NODES..ALL_NODES {
            self.cluster.add_node(|_| ())?;
        }
        let status = self.settle(ALL_NODES)?;
        let refused = self.cluster.ask("cluster remove node-5 --yes").is_err();
        ensure!(refused, "a node in service was removed: {status}");
        Ok(())
    }

    /// Changes the replication factor of the cold disk and of one under load.
    fn set_copies(&mut self, copies: u64) -> anyhow::Result<()> {
        for disk in ["cold", "hot-1"] {
            self.cluster
                .ask(&format!("disk set {disk} --replication-factor {copies}"))?;
        }
        let status = self.settle(ALL_NODES)?;
        let held = |status: &Value| -> Option<u64> {
            let counts = nodes(status).iter().map(|node| node["containers"].as_u64());
            counts.sum()
        };
        // A disk under load has one container of data, and one for its write log.
        let wanted = (COLD_CONTAINERS + 2) * copies + 2 * 2 * 3;
        let due = || format!("{wanted} copies are due: {status}");
        ensure!(held(&status) >= Some(wanted), due());
        // Under load a container can have one more member for a while, such as a substitute.
        let exact =
            self.wait(|status| is_settled(status, ALL_NODES) && held(status) == Some(wanted));
        exact.map(drop).with_context(due)
    }

    fn drain_and_remove(&mut self, index: usize) -> anyhow::Result<()> {
        let name = self.cluster.nodes[index].name.clone();
        self.cluster.ask(&format!("drain {name}"))?;
        let is_drained = |node: &Value| node["name"] == *name && node["drained"] == true;
        let status = self.wait(|status| nodes(status).iter().any(is_drained))?;
        let drained = nodes(&status).iter().find(|node| is_drained(node));
        ensure!(drained.is_some_and(holds_nothing), "not empty: {status}");
        self.cluster.nodes[index].terminate()?;
        self.remove(&name, index)?;
        self.settle(index).map(drop)
    }

    /// The node keeps its pool, and is refused when it is started again.
    fn lose_and_remove(&mut self, index: usize) -> anyhow::Result<()> {
        self.cluster.ask("cluster set rebuild-after 2s")?;
        self.cluster.nodes[index].kill()?;
        self.settle(index)?;
        self.remove(&self.cluster.nodes[index].name, index)?;
        let Finished { status, text } = self.cluster.nodes[index].run_to_end()?;
        ensure!(
            status.code() == Some(EXIT_REMOVED) && text.contains("removed"),
            "it should exit with code {EXIT_REMOVED} and say why: {status}: {text}"
        );
        Ok(())
    }

    /// With one node of the three gone, so that the other two must hold data and metadata.
    fn read_back(&mut self) -> anyhow::Result<String> {
        let (mut operations, mut longest) = (0, Duration::ZERO);
        let mut images = Vec::new();
        for (number, (url, load)) in self.loads.iter_mut().enumerate() {
            let outcome = load.finish()?;
            operations += outcome.operations;
            longest = longest.max(outcome.longest);
            let image = self.cluster.folder.join(format!("{number}.image"));
            std::fs::write(&image, outcome.contents)?;
            images.push((image, url.clone()));
        }
        let compare = |(image, url): &(PathBuf, String)| {
            qemu::compare(image, url, REGION_BYTES as u64).context(url.clone())
        };
        // Its own disk is read through its own portal first.
        compare(&images.remove(1))?;
        self.cluster.nodes[1].kill()?;
        images.iter().try_for_each(compare)?;
        cold_io(&self.cluster.nodes[0].iscsi_url("cold"), "read")?;
        self.cluster.must_run()?;
        let longest = longest.as_secs_f64();
        Ok(format!(
            "{operations} operations, no client error, longest wait {longest:.1} s"
        ))
    }
}

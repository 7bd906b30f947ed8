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

use super::cluster::{Node, ask_node, free_ports, program, wait_until, whole};
use super::load::{Load, REGION_BYTES};
use super::{qemu, step};

/// For the cluster to form, to heal or to rebalance. Each takes seconds.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(120);
const FIRST_NODES: usize = 3;
const ALL_NODES: usize = 5;
/// Containers of the disk that is written once. Of so many, each new node gets some.
const COLD_CONTAINERS: u64 = 24;
/// Operations that every client completes after each event.
const OPERATIONS_PER_STAGE: u64 = 10;
/// The exit code of a node that was removed.
const EXIT_REMOVED: i32 = 78;

struct Cluster {
    folder: PathBuf,
    /// Before the nodes, so that the clients stop while they still get answers.
    loads: Vec<(String, Load)>,
    nodes: Vec<Node>,
    addresses: Vec<String>,
    cold_url: String,
}

pub(super) fn tell(folder: &Path) -> anyhow::Result<String> {
    let mut cluster = step("start three nodes and the load", || Cluster::start(folder))?;
    let mut seconds = Vec::new();
    for index in 0..FIRST_NODES {
        let began = Instant::now();
        step(
            &format!("replace node-{} by an empty one", index + 1),
            || cluster.replace(index),
        )?;
        seconds.push(format!("{:.0}", began.elapsed().as_secs_f64()));
    }
    step("grow to five nodes", || cluster.grow())?;
    step("four copies of a disk, then three", || {
        cluster.set_copies(4)?;
        cluster.set_copies(3)
    })?;
    step("drain and remove node-5", || cluster.drain_and_remove(4))?;
    step("lose node-4, rebuild, remove it", || {
        cluster.lose_and_remove(3)
    })?;
    let load = step("without node-2, read every disk back", || {
        cluster.read_back()
    })?;
    Ok(format!(
        "replacements took {} s; {load}",
        seconds.join(", ")
    ))
}

fn url(portal: &str, disk: &str) -> String {
    format!("iscsi://{portal}/iqn.2026-11.io.hedgerow:{disk}/0")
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
    status["nodes"].as_array().map_or(&[], Vec::as_slice)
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

impl Cluster {
    fn start(folder: &Path) -> anyhow::Result<Self> {
        let ports = free_ports(ALL_NODES + FIRST_NODES)?;
        let all = ports.iter().map(|port| format!("127.0.0.1:{port}"));
        let mut addresses: Vec<String> = all.collect();
        let portals = addresses.split_off(ALL_NODES);
        let mut cluster = Self {
            folder: folder.to_owned(),
            loads: Vec::new(),
            nodes: Vec::new(),
            addresses,
            cold_url: url(&portals[0], "cold"),
        };
        for (index, portal) in portals.iter().enumerate() {
            let seeds = &cluster.addresses[..FIRST_NODES];
            let mut node = Node::configure(folder, index + 1, seeds, Some(portal))?;
            node.start()?;
            cluster.nodes.push(node);
        }
        cluster.wait(|status| whole(status, FIRST_NODES).is_some())?;
        cluster.ask(&["disk", "create", "cold", &format!("{COLD_CONTAINERS}GiB")])?;
        cold_io(&cluster.cold_url, "write")?;
        for (seed, portal) in (1..).zip(&portals) {
            let name = format!("hot-{seed}");
            cluster.ask(&["disk", "create", &name, &REGION_BYTES.to_string()])?;
            let url = url(portal, &name);
            let load = Load::start(&url, seed)?;
            cluster.loads.push((url, load));
        }
        cluster.settle(FIRST_NODES)?;
        Ok(cluster)
    }

    fn ask(&self, arguments: &[&str]) -> anyhow::Result<Value> {
        ask_node(&self.addresses[0], arguments)
    }

    /// The first status that is as `wanted`.
    fn wait(&self, wanted: impl Fn(&Value) -> bool) -> anyhow::Result<Value> {
        let found = |status: &Value| wanted(status).then(|| status.clone());
        wait_until(SETTLE_TIMEOUT, || self.ask(&["status"]), found)
    }

    /// Waits until the cluster has settled on `count` nodes and every client has made progress.
    fn settle(&mut self, count: usize) -> anyhow::Result<Value> {
        let mut loads = self.loads.iter_mut();
        loads.try_for_each(|(_, load)| load.advance(OPERATIONS_PER_STAGE))?;
        self.wait(|status| is_settled(status, count))
    }

    /// Removes a node, and waits until the cluster is healthy with `count` nodes.
    fn remove(&self, node: &str, count: usize) -> anyhow::Result<()> {
        self.ask(&["cluster", "remove", node, "--yes"])?;
        self.wait(|status| status["health"] == "ok" && nodes(status).len() == count)?;
        Ok(())
    }

    /// `rebuild-after` is still five minutes, so only the replacement itself starts the rebuild.
    fn replace(&mut self, index: usize) -> anyhow::Result<()> {
        let node = &mut self.nodes[index];
        let name = node.name.clone();
        node.kill()?;
        std::fs::remove_dir_all(self.folder.join(&name))?;
        node.start()?;
        self.wait(|status| nodes(status).len() == FIRST_NODES + 1)?;
        let status = self.settle(FIRST_NODES)?;
        let refusal = self.ask(&["cluster", "remove", &name, "--yes"]).err();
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
        for number in FIRST_NODES + 1..=ALL_NODES {
            let mut node = Node::configure(&self.folder, number, &self.addresses, None)?;
            node.start()?;
            self.nodes.push(node);
        }
        let status = self.settle(ALL_NODES)?;
        let refused = self.ask(&["cluster", "remove", "node-5", "--yes"]).is_err();
        ensure!(refused, "a node in service was removed: {status}");
        Ok(())
    }

    /// Changes the replication factor of the cold disk and of one under load.
    fn set_copies(&mut self, copies: u64) -> anyhow::Result<()> {
        let factor = copies.to_string();
        for disk in ["cold", "hot-1"] {
            self.ask(&["disk", "set", disk, "--replication-factor", &factor])?;
        }
        let status = self.settle(ALL_NODES)?;
        let held = |status: &Value| -> Option<u64> {
            let counts = nodes(status).iter().map(|node| node["containers"].as_u64());
            counts.sum()
        };
        let wanted = (COLD_CONTAINERS + 1) * copies + 2 * 3;
        let due = || format!("{wanted} copies are due: {status}");
        ensure!(held(&status) >= Some(wanted), due());
        // Under load a container can have one more member for a while, such as a substitute.
        let exact =
            self.wait(|status| is_settled(status, ALL_NODES) && held(status) == Some(wanted));
        exact.map(drop).with_context(due)
    }

    fn drain_and_remove(&mut self, index: usize) -> anyhow::Result<()> {
        let name = self.nodes[index].name.clone();
        self.ask(&["drain", &name])?;
        let is_drained = |node: &Value| node["name"] == *name && node["drained"] == true;
        let status = self.wait(|status| nodes(status).iter().any(is_drained))?;
        let drained = nodes(&status).iter().find(|node| is_drained(node));
        ensure!(drained.is_some_and(holds_nothing), "not empty: {status}");
        self.nodes[index].terminate()?;
        self.remove(&name, index)?;
        self.settle(index).map(drop)
    }

    /// The node keeps its pool, and is refused when it is started again.
    fn lose_and_remove(&mut self, index: usize) -> anyhow::Result<()> {
        self.ask(&["cluster", "set", "rebuild-after", "2s"])?;
        self.nodes[index].kill()?;
        self.settle(index)?;
        self.remove(&self.nodes[index].name, index)?;
        let ended = self.nodes[index].spawn(&program())?.finish(SETTLE_TIMEOUT);
        let text = ended.err().context("it exited with code 0")?.to_string();
        ensure!(
            text.contains(&format!("exit status: {EXIT_REMOVED}")) && text.contains("removed"),
            "it should exit with code {EXIT_REMOVED} and say why: {text}"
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
            let image = self.folder.join(format!("{number}.image"));
            std::fs::write(&image, outcome.contents)?;
            images.push((image, url.clone()));
        }
        let compare = |(image, url): &(PathBuf, String)| {
            qemu::compare(image, url, REGION_BYTES as u64).context(url.clone())
        };
        // Its own disk is read through its own portal first.
        compare(&images.remove(1))?;
        self.nodes[1].kill()?;
        images.iter().try_for_each(compare)?;
        cold_io(&self.cold_url, "read")?;
        self.nodes[0].must_run()?;
        self.nodes[2].must_run()?;
        let longest = longest.as_secs_f64();
        Ok(format!(
            "{operations} operations, no client error, longest wait {longest:.1} s"
        ))
    }
}

//! A node with twelve pools loses one, gets a new drive for it, and has another drained, one added
//! and the first replaced, while fio writes and verifies.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::Value;

use super::cluster::{Node, ask_node, free_ports, wait_until};
use super::step;
use crate::run::Background;

const POOLS: usize = 12;
/// Enough for several in each pool. fio writes 2 MiB to each.
const CONTAINERS: usize = 48;
const TIMEOUT: Duration = Duration::from_secs(90);

struct Site<'a> {
    folder: &'a Path,
    nodes: Vec<Node>,
    nbd: String,
}

pub(super) fn tell(folder: &Path) -> anyhow::Result<String> {
    let mut site = step("start three nodes, one with twelve pools", || start(folder))?;
    step("write to every container", || {
        site.ask(&format!("disk create volume {CONTAINERS}GiB"))?;
        let is_exported = |list: &Value| list.to_string().contains("nbd://").then_some(());
        wait_until(TIMEOUT, || site.ask("disk list"), is_exported)?;
        site.fio(&[])?.finish(TIMEOUT)
    })?;
    let mut writer = site.fio(&["--loops=1000", "--rate_iops=100"])?;
    let lost = site.fullest()?;
    step("a drive is gone at a start", || {
        site.nodes[1].kill()?;
        std::fs::remove_dir_all(site.drive(&lost))?;
        site.nodes[1].start()?;
        site.await_pool(&lost, |pool| pool["state"] == "failed")?;
        let refusal = site.ask(&format!("pool add node-2 {lost}")).err();
        let refusal = format!("{:#}", refusal.context("a missing drive was added")?);
        ensure!(refusal.contains("leads nowhere"), "{refusal}");
        Ok(())
    })?;
    step("a new one takes its place while the node serves", || {
        std::fs::create_dir(site.drive(&lost))?;
        site.ask(&format!("pool add node-2 {lost}"))?;
        site.await_health()
    })?;
    step("another is drained, released, and added again", || {
        let name = site.fullest()?;
        site.ask(&format!("pool drain node-2 {name} --wait"))?;
        site.ask(&format!("pool remove node-2 {name}"))?;
        let open = open_files(site.nodes[1].pid()?, &site.drive(&name))?;
        ensure!(open.is_empty(), "it cannot be unmounted: {open:?}");
        site.ask(&format!("pool add node-2 {name}")).map(drop)
    })?;
    step("a thirteenth is added, and outlasts a restart", || {
        site.mount("pool-new")?;
        site.ask("pool add node-2 pool-new --capacity 2GiB")?;
        site.await_health()?;
        site.nodes[1].kill()?;
        site.nodes[1].start()?;
        site.await_pool("pool-new", |pool| pool["state"] == "ok")?;
        site.await_health()
    })?;
    step(
        "the first drive is replaced, and the others keep their data",
        || site.replace_first_drive(),
    )?;
    step("the writer has seen no error", || {
        writer.must_run()?;
        writer.kill()?;
        site.fio(&["--verify_only"])?.finish(TIMEOUT)
    })?;
    Ok(format!("{} pools", site.pools()?.len()))
}

impl Site<'_> {
    fn ask(&self, command: &str) -> anyhow::Result<Value> {
        ask_node(&self.nodes[0].address, &Vec::from_iter(command.split(' ')))
    }

    /// Where the link of a pool of the second node leads.
    fn drive(&self, pool: &str) -> std::path::PathBuf {
        self.folder.join("drives").join(pool)
    }

    fn mount(&self, pool: &str) -> anyhow::Result<()> {
        let data = self.folder.join("node-2");
        std::fs::create_dir_all(self.drive(pool))?;
        std::fs::create_dir_all(&data)?;
        Ok(std::os::unix::fs::symlink(
            self.drive(pool),
            data.join(pool),
        )?)
    }

    fn pools(&self) -> anyhow::Result<Vec<Value>> {
        let list = self.ask("pool list node-2")?;
        Ok(list["pools"].as_array().context("no pools")?.clone())
    }

    /// The second node comes back as a new one, with the stores of its other pools.
    fn replace_first_drive(&mut self) -> anyhow::Result<()> {
        let stores = |pools: &[Value]| Vec::from_iter(pools.iter().map(|it| it["id"].clone()));
        let before = self.pools()?;
        let first = before[0]["directory"].as_str().context("no first pool")?;
        let first = self.folder.join("node-2").join(first);
        let status = self.ask("status")?;
        let mut nodes = status["nodes"].as_array().into_iter().flatten();
        let former = nodes.find(|node| node["name"] == "node-2");
        let former = former.and_then(|node| node["id"].as_str());
        let former = former.context("no second node")?;
        self.nodes[1].kill()?;
        std::fs::remove_dir_all(&first)?;
        std::fs::create_dir(&first)?;
        self.nodes[1].start()?;
        let removal = || self.ask(&format!("cluster remove {former}"));
        wait_until(TIMEOUT, removal, |_| Some(()))?;
        self.await_health()?;
        let (before, after) = (stores(&before), stores(&self.pools()?));
        ensure!(
            before[0] != after[0] && before[1..] == after[1..],
            "the stores were {before:?}, and are {after:?}"
        );
        Ok(())
    }

    /// The data pool of the second node with most containers.
    fn fullest(&self) -> anyhow::Result<String> {
        let fullest = |list: &Value| {
            let pools = list["pools"].as_array()?.iter().skip(1);
            let pools = pools.filter(|pool| pool["containers"].as_u64() > Some(0));
            let pool = pools.max_by_key(|pool| pool["containers"].as_u64())?;
            pool["directory"].as_str().map(str::to_owned)
        };
        wait_until(TIMEOUT, || self.ask("pool list node-2"), fullest)
    }

    fn await_pool(&self, name: &str, wanted: impl Fn(&Value) -> bool) -> anyhow::Result<()> {
        let is_as_wanted = |list: &Value| {
            let mut pools = list["pools"].as_array()?.iter();
            wanted(pools.find(|pool| pool["directory"] == name)?).then_some(())
        };
        wait_until(TIMEOUT, || self.ask("pool list node-2"), is_as_wanted)
    }

    fn await_health(&self) -> anyhow::Result<()> {
        // The writer always has some copies in flight.
        let is_healthy = |status: &Value| {
            let is_formed = status["nodes"].as_array()?.len() == self.nodes.len();
            (is_formed && status["health"] == "ok").then_some(())
        };
        wait_until(TIMEOUT, || self.ask("status"), is_healthy)
    }

    fn fio(&self, more: &[&str]) -> anyhow::Result<Background> {
        let mut command = Command::new("fio");
        command.current_dir(self.folder).args([
            "--name=pools",
            "--thread",
            "--ioengine=nbd",
            &format!("--uri=nbd://{}/volume", self.nbd),
            "--rw=write",
            "--bs=64k",
            "--zonemode=strided",
            "--zonerange=1g",
            "--zonesize=2m",
            &format!("--io_size={}m", 2 * CONTAINERS),
            "--iodepth=4",
            "--verify=crc32c",
            "--verify_fatal=1",
        ]);
        Background::start("fio", command.args(more))
    }
}

/// What the process `pid` has open below `directory`.
fn open_files(pid: u32, directory: &Path) -> anyhow::Result<Vec<std::path::PathBuf>> {
    let directory = directory.canonicalize()?;
    let descriptors = std::fs::read_dir(format!("/proc/{pid}/fd"))?.flatten();
    let files = descriptors.filter_map(|entry| std::fs::read_link(entry.path()).ok());
    Ok(files.filter(|file| file.starts_with(&directory)).collect())
}

fn start(folder: &Path) -> anyhow::Result<Site<'_>> {
    let ports = free_ports(4)?.into_iter();
    let mut addresses: Vec<String> = ports.map(|port| format!("127.0.0.1:{port}")).collect();
    let (nbd, nodes) = (addresses.pop().expect("four ports"), Vec::new());
    let mut site = Site { folder, nodes, nbd };
    for number in 1..=3 {
        let mut node = Node::configure(folder, number, &addresses, None)?;
        node.set_capacity("2GiB")?;
        if number == 1 {
            node.append(&format!("\n[nbd]\nlisten = \"{}\"\n", site.nbd))?;
        }
        for pool in (1..POOLS).filter(|_| number == 2) {
            site.mount(&format!("pool-{pool}"))?;
            let table = format!("[[pool]]\ndirectory = \"pool-{pool}\"\ncapacity = \"1GiB\"\n");
            node.append(&table)?;
        }
        node.start()?;
        site.nodes.push(node);
    }
    site.await_health()?;
    Ok(site)
}

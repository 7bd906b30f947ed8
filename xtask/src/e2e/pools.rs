//! A node with twelve pools loses one, gets a new drive for it, and has another drained, one added
//! and the first replaced, while fio writes and verifies.

use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, ensure};
use serde_json::Value;

use super::step;
use crate::cluster::Gateway::Nbd;
use crate::cluster::{CONVERGE_TIMEOUT, Cluster, Pool, list, wait_for};
use crate::run::{Background, collected, expected};

const POOLS: usize = 12;
/// Enough for several in each pool. fio writes 2 MiB to each.
const CONTAINERS: usize = 48;

struct Site {
    cluster: Cluster,
}

pub(super) fn tell(folder: &Path) -> anyhow::Result<String> {
    let mut site = step("start three nodes, one with twelve pools", || start(folder))?;
    step("write to every container", || {
        site.cluster
            .ask(&format!("disk create volume {CONTAINERS}GiB"))?;
        site.cluster.url("volume")?;
        site.fio(&[])?.finish(CONVERGE_TIMEOUT)
    })?;
    let mut writer = site.fio(&["--loops=1000", "--rate_iops=100"])?;
    let lost = site.fullest()?;
    step("a drive is gone at a start", || site.start_without(&lost))?;
    step("a new one takes its place while the node serves", || {
        std::fs::create_dir(site.drive(&lost))?;
        site.cluster.ask(&format!("pool add node-2 {lost}"))?;
        site.await_health()
    })?;
    step("another is drained, released, and added again", || {
        let name = site.fullest()?;
        site.cluster
            .ask(&format!("pool drain node-2 {name} --wait"))?;
        site.cluster.ask(&format!("pool remove node-2 {name}"))?;
        let open = open_files(site.cluster.nodes[1].pid()?, &site.drive(&name))?;
        ensure!(open.is_empty(), "it cannot be unmounted: {open:?}");
        site.cluster
            .ask(&format!("pool add node-2 {name}"))
            .map(drop)
    })?;
    step("a thirteenth is added, and outlasts a restart", || {
        link_drive(folder, "pool-new")?;
        site.cluster
            .ask("pool add node-2 pool-new --capacity 2GiB")?;
        site.await_health()?;
        site.cluster.nodes[1].kill()?;
        site.mock_drives()?;
        site.cluster.nodes[1].start()?;
        site.await_pool("pool-new", |pool| pool["state"] == "ok")?;
        site.await_health()
    })?;
    step("a drive predicts its failure", || site.check_drives())?;
    step("a configured pool grows", || site.grow())?;
    step(
        "the first drive is replaced, and the others keep their data",
        || site.replace_first_drive(),
    )?;
    step("the writer has seen no error", || {
        writer.must_run()?;
        writer.kill()?;
        site.fio(&["--verify_only"])?.finish(CONVERGE_TIMEOUT)
    })?;
    Ok(format!("{} pools", site.pools()?.len()))
}

impl Site {
    /// Where the link of a pool of the second node leads.
    fn drive(&self, pool: &str) -> std::path::PathBuf {
        self.cluster.folder.join("drives").join(pool)
    }

    fn pools(&self) -> anyhow::Result<Vec<Value>> {
        let list = self.cluster.ask("pool list node-2")?;
        Ok(list["pools"].as_array().context("no pools")?.clone())
    }

    /// `pool add` follows the second start at once, while the cluster still has the node as down.
    fn start_without(&mut self, lost: &str) -> anyhow::Result<()> {
        let add = format!("pool add node-2 {lost}");
        self.cluster.nodes[1].kill()?;
        std::fs::remove_dir_all(self.drive(lost))?;
        self.cluster.nodes[1].start()?;
        self.await_pool(lost, |pool| pool["state"] == "failed")?;
        self.cluster.nodes[1].kill()?;
        self.cluster.wait_until("status", |status| {
            let mut nodes = list(status, "nodes").iter();
            nodes.any(|node| node["name"] == "node-2" && node["state"] == "down")
        })?;
        self.cluster.refused(&add, "is down")?;
        self.cluster.nodes[1].start()?;
        // A slow start may get "try again", but never the advice to start the node.
        let ask = || Ok(collected(&mut self.cluster.command(&add))?.text.into());
        let is_final = |text: &String| !text.contains("not possible at present");
        let answer = wait_for(ask, |text| Some(text.to_string()).filter(is_final))?;
        ensure!(answer.contains("leads nowhere"), "{answer}");
        self.cluster.refused(&add, "leads nowhere")?;
        self.await_pool(lost, |pool| pool["state"] == "failed")
    }

    /// From its next start on, the second node sees the drives of `tests/fixtures/drives.sh`.
    fn mock_drives(&mut self) -> anyhow::Result<()> {
        let script = crate::repository::root().join("tests/fixtures/drives.sh");
        let root = self.cluster.folder.join("machine");
        expected(Command::new("sh").arg(script).arg(&root))?;
        let root = root.display();
        let exports = format!("export HEDGEROW_SYSTEM_ROOT='{root}' PATH='{root}/bin':\"$PATH\"");
        self.cluster.nodes[1].prologue = Some(exports);
        Ok(())
    }

    fn check_drives(&self) -> anyhow::Result<()> {
        self.cluster.wait_until("pool list node-2", |answer| {
            let drive = &answer["drives"][0];
            drive["health"] == "failing" && list(drive, "pools").len() == POOLS + 1
        })?;
        self.cluster.wait_until("status", |status| {
            let mut alerts = list(status, "alerts").iter();
            alerts.any(|alert| alert["id"] == "drive_failing:node-2/WORN-1")
        })?;
        let text = expected(&mut self.cluster.command("pool drives node-2 --unused"))?;
        ensure!(text.contains("SPARE-2") && !text.contains("WORN"), "{text}");
        Ok(())
    }

    fn grow(&mut self) -> anyhow::Result<()> {
        let beyond = "pool add node-2 pool-new --capacity 1000TiB";
        self.cluster.refused(beyond, "grow it first")?;
        let line = "pool add node-2 pool-0 --capacity 3GiB";
        self.cluster.refused(line, "raise its capacity there")?;
        self.cluster.nodes[1].reconfigure(|config| config.pools[0].capacity = "3GiB")?;
        let said = expected(&mut self.cluster.command(line))?;
        ensure!(said.contains("pool-0 was a pool already"), "{said}");
        self.await_pool("pool-0", |pool| pool["capacity_bytes"] == 3_u64 << 30)
    }

    /// The second node comes back as a new one, with the stores of its other pools.
    fn replace_first_drive(&mut self) -> anyhow::Result<()> {
        let stores = |pools: &[Value]| Vec::from_iter(pools.iter().map(|it| it["id"].clone()));
        let before = self.pools()?;
        let first = before[0]["directory"].as_str().context("no first pool")?;
        let first = self.cluster.folder.join("node-2").join(first);
        let status = self.cluster.ask("status")?;
        let mut nodes = status["nodes"].as_array().into_iter().flatten();
        let former = nodes.find(|node| node["name"] == "node-2");
        let former = former.and_then(|node| node["id"].as_str());
        let former = former.context("no second node")?;
        self.cluster.nodes[1].kill()?;
        std::fs::remove_dir_all(&first)?;
        std::fs::create_dir(&first)?;
        self.cluster.nodes[1].start()?;
        let removal = || self.cluster.ask(&format!("cluster remove {former}"));
        wait_for(removal, |_| Some(()))?;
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
        self.cluster.wait_for("pool list node-2", fullest)
    }

    fn await_pool(&self, name: &str, wanted: impl Fn(&Value) -> bool) -> anyhow::Result<()> {
        let is_as_wanted = |list: &Value| {
            let mut pools = list["pools"].as_array()?.iter();
            wanted(pools.find(|pool| pool["directory"] == name)?).then_some(())
        };
        self.cluster.wait_for("pool list node-2", is_as_wanted)
    }

    fn await_health(&self) -> anyhow::Result<()> {
        // The writer always has some copies in flight.
        let is_healthy = |status: &Value| {
            let is_formed = status["nodes"].as_array()?.len() == self.cluster.nodes.len();
            (is_formed && status["health"] == "ok").then_some(())
        };
        self.cluster.wait_for("status", is_healthy)
    }

    fn fio(&self, more: &[&str]) -> anyhow::Result<Background> {
        let mut command = Command::new("fio");
        command.current_dir(&self.cluster.folder).args([
            "--name=pools",
            "--thread",
            "--ioengine=nbd",
            &format!("--uri={}", self.cluster.nodes[0].nbd_url("volume")),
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

fn start(folder: &Path) -> anyhow::Result<Site> {
    let names = Vec::from_iter((1..POOLS).map(|pool| format!("pool-{pool}")));
    let plan = Cluster::plan(folder).serve(0, &[Nbd]);
    let plan = plan.configure(.., |config| config.pools[0].capacity = "2GiB");
    let plan = plan.configure(1, |config| {
        let pools = names.iter().map(|name| Pool::new(name, "1GiB"));
        config.pools.extend(pools);
    });
    names.iter().try_for_each(|name| link_drive(folder, name))?;
    let site = Site {
        cluster: plan.start()?,
    };
    site.await_health()?;
    Ok(site)
}

/// Makes a pool of the second node a link to a new directory in `drives`.
fn link_drive(folder: &Path, pool: &str) -> anyhow::Result<()> {
    let (drive, data) = (folder.join("drives").join(pool), folder.join("node-2"));
    std::fs::create_dir_all(&drive)?;
    std::fs::create_dir_all(&data)?;
    Ok(std::os::unix::fs::symlink(drive, data.join(pool))?)
}

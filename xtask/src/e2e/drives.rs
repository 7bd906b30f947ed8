//! A node with four drives loses each in turn beside a verifying client, and gets a new one by the
//! manual's steps. Nothing but the node itself restarts its process when its first drive fails.

use std::path::Path;

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};

use super::load::{Load, REGION_BYTES};
use super::{qemu, step};
use crate::cluster::Gateway::{Iscsi, Nbd};
use crate::cluster::{Cluster, Pool, STOP_TIMEOUT, list, whole};

const DRIVES: [&str; 4] = ["pool-0", "pool-1", "pool-2", "pool-3"];
/// The drive with the journal of the last of `DRIVES`.
const FLASH: &str = "ssd";
/// The node with the drives. The first node serves the client.
const VICTIM: usize = 2;
/// The disk `wide` has a block in so many containers, so that every drive has copies.
const CONTAINERS: u64 = 12;
/// Operations that the client completes during and after each fault.
const OPERATIONS: u64 = 20;

struct Server {
    /// Before the cluster, so that the client stops while it still gets answers.
    load: Load,
    cluster: Cluster,
}

pub(super) fn tell(folder: &Path) -> anyhow::Result<String> {
    let mut server = step("start three nodes and the load", || Server::start(folder))?;
    for drive in DRIVES {
        step(&format!("{drive} fails, and is replaced"), || {
            server.cluster.nodes[VICTIM].drive(drive)?.fail()?;
            server.replace(drive, &[drive])
        })?;
    }
    step("the flash with a journal fails, and is replaced", || {
        server.cluster.nodes[VICTIM].drive(FLASH)?.fail()?;
        server.replace(DRIVES[3], &[FLASH, DRIVES[3]])
    })?;
    step(
        "the drive with the metadata is drained, and replaced",
        || {
            let drive = server.first_drive()?;
            (server.cluster).ask(&format!("pool drain node-3 {drive} --wait"))?;
            server.cluster.ask(&format!("pool remove node-3 {drive}"))?;
            ensure!(server.first_drive()? != drive, "the metadata has stayed");
            server.add(&drive, &[&drive])
        },
    )?;
    step("the node is restarted while a drive hangs", || {
        server.restart_beside_hung_drive()
    })?;
    step("the drive with the metadata hangs", || {
        let drive = server.first_drive()?;
        server.cluster.nodes[VICTIM].drive(&drive)?.freeze()?;
        server.await_failure(&drive)?;
        server.cluster.nodes[VICTIM].drive(&drive)?.thaw()?;
        server.replace(&drive, &[&drive])
    })?;
    step("both disks are intact without another node", || {
        let outcome = server.load.finish()?;
        let image = folder.join("expected.image");
        std::fs::write(&image, outcome.contents)?;
        server.cluster.nodes[1].kill()?;
        let victim = &mut server.cluster.nodes[VICTIM];
        qemu::compare(&image, &victim.iscsi_url("db"), REGION_BYTES as u64)?;
        each_container(&victim.iscsi_url("wide"), "read")?;
        victim.terminate()?;
        Ok(format!(
            "{} operations, no client error",
            outcome.operations
        ))
    })
}

fn each_container(url: &str, verb: &str) -> anyhow::Result<()> {
    let commands = (0..CONTAINERS).map(|index| format!("{verb} -P {} {index}G 64k", index + 1));
    let commands = Vec::from_iter(commands);
    qemu::io(url, &Vec::from_iter(commands.iter().map(String::as_str)))
}

impl Server {
    fn start(folder: &Path) -> anyhow::Result<Self> {
        let plan = Cluster::plan(folder)
            .serve(0, &[Nbd])
            .serve(VICTIM, &[Iscsi]);
        let plan = plan.configure(VICTIM, |config| {
            config.pools = DRIVES
                .map(|drive| Pool::new(drive, "2GiB").on_drive())
                .into();
            config.pools[3].keys = json!({ "journal_directory": FLASH });
        });
        let mut cluster = plan.prepare()?;
        cluster.nodes[VICTIM].mount_drive(FLASH)?;
        cluster.nodes.iter_mut().try_for_each(|node| node.start())?;
        cluster.wait_until("status", |status| status["health"] == "ok")?;
        cluster.open_new_disks()?;
        cluster.ask(&format!("disk create db {REGION_BYTES}"))?;
        cluster.ask(&format!("disk create wide {CONTAINERS}GiB"))?;
        cluster.url("wide")?;
        each_container(&cluster.nodes[0].nbd_url("wide"), "write")?;
        let mut load = Load::start(&cluster.nodes[0].nbd_url("db"), 1)?;
        load.advance(OPERATIONS)?;
        Ok(Self { load, cluster })
    }

    /// The drive that has the victim's first pool.
    fn first_drive(&self) -> anyhow::Result<String> {
        let answer = self.cluster.ask("pool list node-3")?;
        let first = list(&answer, "pools")
            .iter()
            .find(|pool| pool["system"] == true);
        let drive = first.and_then(|pool| pool["directory"].as_str()?.split('/').next());
        Ok(drive.context("no first pool")?.to_owned())
    }

    /// Waits until the victim serves without the pool in `directory`.
    fn await_failure(&mut self, directory: &str) -> anyhow::Result<()> {
        self.load.advance(OPERATIONS)?;
        let is_failed = |pool: &Value| pool["directory"] == directory && pool["state"] == "failed";
        let has_failed = |answer: &Value| {
            let (pools, is_elsewhere) = (list(answer, "pools"), |pool: &Value| {
                let own = pool["directory"].as_str().unwrap_or(directory);
                pool["system"] == true && pool["state"] == "ok" && !own.starts_with(directory)
            });
            pools.iter().any(is_failed) && pools.iter().any(is_elsewhere)
        };
        self.cluster.wait_until("pool list node-3", has_failed)?;
        self.cluster.must_run()
    }

    /// Replaces the failed pool in `directory`, with new `drives`.
    fn replace(&mut self, directory: &str, drives: &[&str]) -> anyhow::Result<()> {
        self.await_failure(directory)?;
        self.cluster
            .wait_until(&format!("pool remove node-3 {directory}"), |_| true)?;
        self.add(directory, drives)
    }

    fn add(&mut self, directory: &str, drives: &[&str]) -> anyhow::Result<()> {
        for drive in drives {
            self.cluster.nodes[VICTIM].mount_drive(drive)?;
        }
        self.cluster.ask(&format!("pool add node-3 {directory}"))?;
        self.settle()
    }

    fn settle(&mut self) -> anyhow::Result<()> {
        self.load.advance(OPERATIONS)?;
        // Under load some write always lacks its last copy.
        self.load.set_paused(true);
        let settled = self.cluster.wait_until("status", |status| {
            let is_alone = list(status, "nodes").len() == 3;
            whole(status, 3).is_some() && is_alone && status["health"] == "ok"
        });
        self.load.set_paused(false);
        settled.map(drop)
    }

    /// The former process cannot end before the drive answers, and must not keep the next from starting.
    fn restart_beside_hung_drive(&mut self) -> anyhow::Result<()> {
        let first = self.first_drive()?;
        let drive = DRIVES[..3].iter().find(|drive| **drive != first);
        let drive = drive.context("no data drive")?;
        self.cluster.nodes[VICTIM].drive(drive)?.freeze()?;
        self.cluster.wait_until("alert list", |answer| {
            let mut alerts = list(answer, "alerts").iter();
            alerts.any(|alert| alert["id"] == "drive_hung:node-3")
        })?;
        let mut former = self.cluster.nodes[VICTIM].terminate_without_waiting()?;
        self.cluster.nodes[VICTIM].wait_for_log("only the drive that hangs stays locked")?;
        self.cluster.nodes[VICTIM].start()?;
        self.await_failure(drive)?;
        self.cluster.nodes[VICTIM].drive(drive)?.thaw()?;
        former.finish(STOP_TIMEOUT)?;
        self.cluster
            .wait_until(&format!("pool add node-3 {drive}"), |_| true)?;
        self.settle()
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_unit_waits_for_every_pool_and_requires_none() {
        let unit = include_str!("../../../packaging/hedgerow.service");
        let values = |key: &str| {
            let lines = unit.lines().filter_map(|line| line.strip_prefix(key));
            Vec::from_iter(lines.flat_map(str::split_whitespace))
        };
        for number in 0..64 {
            let mount = format!(r"var-lib-hedgerow-pool\x2d{number}.mount");
            assert!(values("After=").contains(&&*mount), "{mount}");
        }
        assert_eq!(values("RequiresMountsFor="), ["/var/lib/hedgerow"]);
        assert!(values("Requires=").is_empty() && values("BindsTo=").is_empty());
    }
}

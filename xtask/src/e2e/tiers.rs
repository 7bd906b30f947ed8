//! One node with a flash pool and an HDD pool. The HDD pool's journal moves to flash and back, and
//! the containers of a disk with `--residence auto` follow their use.

use std::path::Path;

use anyhow::ensure;
use serde_json::{Value, json};

use super::{qemu, step};
use crate::cluster::Gateway::Iscsi;
use crate::cluster::{Cluster, Node, Pool, wait_while_running};

/// What the first and the second container of the tiered disk hold.
const READS: [&str; 2] = ["read -P 1 0 64k", "read -P 2 1G 512k"];
const BYTES: [u64; 2] = [64 << 10, 512 << 10];

struct Machine {
    cluster: Cluster,
}

fn on_flash() -> Value {
    json!({ "journal_directory": "ssd", "read_cache_directory": "ssd", "read_cache_size": "64MiB" })
}

impl Machine {
    fn start(folder: &Path) -> anyhow::Result<Self> {
        let control = folder.join("control");
        std::fs::create_dir_all(&control)?;
        let plan = Cluster::plan(folder).nodes(1).configure(0, |config| {
            config.serve(&[Iscsi]);
            config.pools[0].keys = json!({ "residence": "flash" });
            config.pools.push(Pool::new("hdd", "20GiB"));
            config.set(json!({ "test": { "control": control, "small_stores": true } }));
        });
        plan.start().map(|cluster| Self { cluster })
    }

    fn node(&mut self) -> &mut Node {
        &mut self.cluster.nodes[0]
    }

    /// Starts the stopped node, with these further keys of its HDD pool.
    fn start_with(&mut self, keys: Value) -> anyhow::Result<()> {
        self.node()
            .reconfigure(|config| config.pools[1].keys = keys)?;
        self.node().start()
    }

    fn read_plain(&self) -> anyhow::Result<()> {
        let reads = ["read -P 3 0 4k", "read -P 4 1M 1M"];
        qemu::io(&self.cluster.url("plain")?, &reads)
    }

    /// Waits until the HDD pool is as `wanted`, and runs `meanwhile` before each look.
    fn await_pool(
        &self,
        meanwhile: impl Fn() -> anyhow::Result<()>,
        wanted: impl Fn(&Value) -> bool,
    ) -> anyhow::Result<()> {
        wait_while_running(
            meanwhile,
            || self.cluster.ask("status"),
            |status| {
                let mut pools = status["pools"].as_array()?.iter();
                let pool = pools.find(|pool| pool["directory"] == "hdd")?;
                wanted(pool).then_some(())
            },
        )
    }

    /// Reads as `reads` say until the tiered disk has these bytes on flash and on HDD.
    fn await_tiers(&self, reads: &[&str], [flash, hdd]: [u64; 2]) -> anyhow::Result<()> {
        let url = self.cluster.url("tiered")?;
        let read = || match reads {
            [] => Ok(()),
            _ => qemu::io(&url, reads),
        };
        wait_while_running(
            read,
            || self.cluster.ask("disk show tiered"),
            |disk| {
                let tiers = &disk["disk"]["tiers"];
                let is_there = tiers["flash_bytes"] == flash && tiers["hdd_bytes"] == hdd;
                (is_there && tiers["moving_containers"] == 0).then_some(())
            },
        )
    }
}

pub(super) fn tell(folder: &Path) -> anyhow::Result<String> {
    let mut machine = step("start a node", || Machine::start(folder))?;
    step(
        "write, kill the node, and move the journal to flash",
        || {
            machine
                .cluster
                .ask("disk create plain 1GiB --replication-factor 1 --block-size 512")?;
            let writes = ["write -P 3 0 4k", "write -P 4 1M 1M"];
            qemu::io(&machine.cluster.url("plain")?, &writes)?;
            machine.node().kill()?;
            machine.start_with(on_flash())?;
            machine.read_plain()?;
            let left = std::fs::read_dir(folder.join("node-1/hdd/journal"))?.count();
            ensure!(
                left == 0,
                "{left} files of the journal are left in the pool"
            );
            Ok(())
        },
    )?;
    step("the read cache answers", || {
        machine.await_pool(
            || machine.read_plain(),
            |pool| {
                let flash = &pool["flash"];
                flash["journal_directory"] == "ssd" && flash["read_cache_hits"].as_u64() > Some(0)
            },
        )
    })?;
    step("containers follow their use", || follow_use(&machine))?;
    let (device, away) = (folder.join("node-1/ssd"), folder.join("away"));
    step("without the journal's device the pool fails", || {
        machine.node().terminate()?;
        std::fs::rename(&device, &away)?;
        machine.start_with(on_flash())?;
        let says_why = |pool: &Value| pool["reason"].to_string().contains("missing or empty");
        machine.await_pool(|| Ok(()), says_why)?;
        machine.node().terminate()
    })?;
    step("with it the journal moves back", || {
        std::fs::rename(&away, &device)?;
        machine.start_with(json!({}))?;
        machine.await_pool(|| machine.read_plain(), |pool| pool["flash"].is_null())?;
        qemu::io(&machine.cluster.url("tiered")?, &READS)
    })?;
    Ok("2 moves of the journal, 3 of containers".to_owned())
}

fn follow_use(machine: &Machine) -> anyhow::Result<()> {
    machine
        .cluster
        .ask("disk create tiered 2GiB --replication-factor 1 --block-size 512 --residence auto")?;
    let writes = ["write -P 1 0 64k", "write -P 2 1G 512k"];
    qemu::io(&machine.cluster.url("tiered")?, &writes)?;
    machine.await_tiers(&[], [BYTES[0] + BYTES[1], 0])?;
    for setting in ["window 2s", "cold-after 2s", "hot-requests 40"] {
        machine
            .cluster
            .ask(&format!("cluster set tier-{setting}"))?;
    }
    machine.await_tiers(&[READS[0]; 40], BYTES)?;
    machine.cluster.ask("disk set tiered --residence hdd")?;
    machine.await_tiers(&[], [0, BYTES[0] + BYTES[1]])?;
    machine.cluster.ask("disk set tiered --residence auto")?;
    machine.await_tiers(&[READS[1]; 40], [BYTES[1], BYTES[0]])
}

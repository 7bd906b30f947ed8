//! Three servers with cables and drives of their own, whose nodes do not run as root. A verifying
//! client goes on while a cable, the network and drives fail.

use std::path::Path;

use anyhow::ensure;
use serde_json::Value;

use super::load::{Load, REGION_BYTES};
use super::{qemu, step};
use crate::cluster::Gateway::{Iscsi, Nbd};
use crate::cluster::{Account, Cluster, Pool, Switch, list, whole};
use crate::run::{collected, expected};

const SWITCH: Switch = Switch {
    name: "rack",
    network: [10, 9, 0],
};
/// The only data pool that the disk can use, since the first pool is flash.
const DRIVE: &str = "hdd";
/// The node that the faults strike. The first node serves the client.
const VICTIM: usize = 2;
/// Operations that the client completes during and after each fault.
const OPERATIONS: u64 = 30;

struct Rack {
    /// Before the cluster, so that the client stops while it still gets answers.
    load: Load,
    cluster: Cluster,
}

pub(super) fn tell(folder: &Path) -> anyhow::Result<String> {
    let mut rack = step("start three servers and the load", || Rack::start(folder))?;
    step("an ordinary user gets the status, but not the keys", || {
        rack.operate()
    })?;
    step("a cable is pulled", || {
        rack.cluster.nodes[VICTIM].host()?.unplug(SWITCH)?;
        rack.await_victim_down()?;
        rack.cluster.nodes[VICTIM].host()?.plug_in(SWITCH)?;
        rack.settle()
    })?;
    step("a node sends, but receives nothing", || {
        let host = rack.cluster.nodes[VICTIM].host()?;
        host.drop_incoming("ip protocol tcp")?;
        rack.await_victim_down()?;
        rack.cluster.nodes[VICTIM].host()?.accept_all()?;
        rack.settle()
    })?;
    step("a switch port drops large packets", || rack.narrow_port())?;
    step("a drive hangs", || {
        rack.cluster.nodes[VICTIM].drive(DRIVE)?.freeze()?;
        rack.load.advance(OPERATIONS)?;
        rack.cluster.wait_until("status", |status| {
            status["under_replicated_bytes"].as_u64() > Some(0)
        })?;
        rack.cluster.nodes[VICTIM].drive(DRIVE)?.thaw()?;
        rack.settle()
    })?;
    step("a drive fails, and is replaced", || rack.replace_drive())?;
    step("the disk is intact without another node", || {
        let outcome = rack.load.finish()?;
        let image = folder.join("expected.image");
        std::fs::write(&image, outcome.contents)?;
        rack.cluster.nodes[1].kill()?;
        let url = rack.cluster.nodes[VICTIM].iscsi_url("db");
        qemu::compare(&image, &url, REGION_BYTES as u64)?;
        Ok(format!(
            "{} operations, no client error",
            outcome.operations
        ))
    })
}

impl Rack {
    fn start(folder: &Path) -> anyhow::Result<Self> {
        SWITCH.create()?;
        let plan = Cluster::plan(folder).connect(SWITCH).accounts().key_file();
        let plan = plan
            .serve(0, &[Nbd])
            .serve(VICTIM, &[Iscsi])
            .configure(.., |config| {
                config.pools[0].keys = serde_json::json!({ "residence": "flash" });
                config.pools.push(Pool::new(DRIVE, "4GiB").on_drive());
            });
        let cluster = plan.start()?;
        cluster.ask(&format!(
            "disk create db {REGION_BYTES} --residence hdd --encryption"
        ))?;
        cluster.url("db")?;
        let mut load = Load::start(&cluster.nodes[0].nbd_url("db"), 1)?;
        load.advance(OPERATIONS)?;
        Ok(Self { load, cluster })
    }

    fn operate(&self) -> anyhow::Result<()> {
        let node = &self.cluster.nodes[0];
        let process = std::fs::read_to_string(format!("/proc/{}/status", node.pid()?))?;
        let owner = format!("\nUid:\t{}\t", Account::SERVICE.0);
        ensure!(process.contains(&owner), "the node's user: {process}");
        let command = |line: &str| self.cluster.command_as(Account::OPERATOR, line);
        let status = expected(&mut command(&format!("status --connect {}", node.address)))?;
        ensure!(status.contains("node-3"), "{status}");
        let refused = collected(&mut command("node --config node-1.toml"))?;
        ensure!(
            !refused.status.success() && refused.text.contains("Permission denied"),
            "another user started the node: {refused:?}"
        );
        Ok(())
    }

    /// The client goes on, and the other nodes notice the fault.
    fn await_victim_down(&mut self) -> anyhow::Result<()> {
        let is_down = |node: &Value| node["name"] == "node-3" && node["state"] == "down";
        self.cluster
            .wait_until("status", |status| list(status, "nodes").iter().any(is_down))?;
        self.load.advance(OPERATIONS)
    }

    fn narrow_port(&mut self) -> anyhow::Result<()> {
        let host = self.cluster.nodes[VICTIM].host()?;
        host.drop_incoming("meta length > 1400")?;
        self.await_victim_down()?;
        let is_of_mtu = |alert: &&Value| alert["kind"] == "mtu_mismatch";
        let answer = self.cluster.wait_until("alert list", |answer| {
            list(answer, "alerts").iter().any(|alert| is_of_mtu(&alert))
        })?;
        for alert in list(&answer, "alerts").iter().filter(is_of_mtu) {
            let names_it = alert["message"].to_string().contains("is 1400");
            ensure!(alert["subject"] == "node-3" && names_it, "{alert}");
        }
        let doctor = collected(&mut self.cluster.command("doctor"))?.text;
        let blames_others = doctor.contains("cannot connect") || doctor.contains("start it");
        ensure!(
            doctor.contains("node-3 (its likely MTU is 1400)") && !blames_others,
            "{doctor}"
        );
        self.cluster.nodes[VICTIM].host()?.accept_all()?;
        self.settle()
    }

    fn settle(&mut self) -> anyhow::Result<()> {
        self.load.advance(OPERATIONS)?;
        // Under load some write always lacks its last copy.
        self.load.set_paused(true);
        let settled = self.cluster.wait_until("status", |status| {
            whole(status, 3).is_some() && status["health"] == "ok"
        });
        self.load.set_paused(false);
        settled.map(drop)
    }

    fn replace_drive(&mut self) -> anyhow::Result<()> {
        self.cluster.nodes[VICTIM].drive(DRIVE)?.fail()?;
        self.load.advance(OPERATIONS)?;
        self.cluster.wait_until("pool list node-3", |answer| {
            let mut pools = list(answer, "pools").iter();
            pools.any(|pool| pool["directory"] == DRIVE && pool["state"] == "failed")
        })?;
        self.cluster.ask(&format!("pool remove node-3 {DRIVE}"))?;
        self.cluster.nodes[VICTIM].mount_drive(DRIVE)?;
        self.cluster.ask(&format!("pool add node-3 {DRIVE}"))?;
        self.settle()
    }
}

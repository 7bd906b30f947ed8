//! [`Lab`]: three nodes, and the files for a guest that shares their network.
//!
//! Each node serves on an address of its own, so that clients find it on the standard ports.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Context as _;
use serde_json::{Value, json};

use super::guest::Guest;
use super::root::{self, Release};
use crate::cluster::Gateway::{Api, Iscsi, Nbd, Nfs, Nvme};
use crate::cluster::{Cluster, Switch, ip};
use crate::e2e::step;
use crate::run::expected;

/// The host's end of each guest's network.
const TAPS: [&str; 2] = ["tap0", "tap1"];
/// Joins the guest, the nodes and the proxies of a pair.
pub(super) const SWITCH: Switch = Switch {
    name: BRIDGE,
    network: [10, 0, 2],
};
const BRIDGE: &str = "lab";
/// Of the nodes' gateways. The guest has 10.0.2.15, and a second guest 10.0.2.16.
pub(super) const HOSTS: [&str; 3] = ["10.0.2.1", "10.0.2.2", "10.0.2.3"];
/// The standard port of NVMe's discovery.
pub(super) const DISCOVERY_PORT: u16 = 8009;

/// Sets up the new network namespace of this thread.
pub(super) fn make_network() -> anyhow::Result<()> {
    // With an Ethernet address of its own, or it would change it with its ports.
    ip(&format!(
        "link add {BRIDGE} address 02:00:00:00:02:01 up type bridge"
    ))?;
    for host in HOSTS {
        ip(&format!("address add {host}/24 dev {BRIDGE}"))?;
    }
    for tap in TAPS {
        ip(&format!("tuntap add {tap} mode tap"))?;
        ip(&format!("link set {tap} master {BRIDGE} up"))?;
    }
    Ok(())
}

pub(super) struct Lab {
    pub(super) folder: PathBuf,
    pub(super) cluster: Cluster,
    /// Of the guests that boot from now on.
    pub(super) cpus: u8,
    /// Of the guests that boot from now on.
    pub(super) release: Release,
}

impl Lab {
    pub(super) fn start(folder: &Path, is_secured: bool) -> anyhow::Result<Self> {
        let plan = Cluster::plan(folder).configure(.., |config| {
            let host = HOSTS[config.index];
            config.host = Some(host.to_owned());
            config.serve(&[Iscsi, Api, Nfs, Nbd, Nvme]);
            let discovery = format!("{host}:{DISCOVERY_PORT}");
            config.set(json!({ "nvme": { "discovery_listen": discovery } }));
        });
        let plan = if is_secured { plan.secured() } else { plan };
        let lab = Self {
            folder: folder.to_owned(),
            cluster: step("three nodes start", || plan.start())?,
            cpus: 1,
            release: Release::Debian13,
        };
        lab.give(&root::scripts(), "")?;
        Ok(lab)
    }

    /// Copies a file or folder to `/job/NAME` of the guests that boot from now on.
    /// `/job/bin` is in their `PATH`.
    pub(super) fn give(&self, path: &Path, name: &str) -> anyhow::Result<()> {
        let payload = self.folder.join("payload");
        std::fs::create_dir_all(payload.join("bin"))?;
        let copy = payload.join(name);
        expected(Command::new("cp").arg("-aT").args([path, &copy])).map(drop)
    }

    pub(super) fn boot(&self) -> anyhow::Result<Guest> {
        Guest::boot(
            (self.release, &self.folder),
            &self.payload()?,
            self.cpus,
            TAPS[0],
        )
    }

    /// Every guest boots with the same addresses, so the second boots first and changes its own.
    pub(super) fn boot_two(&self) -> anyhow::Result<[Guest; 2]> {
        let mut second = Guest::boot(
            (self.release, &self.folder),
            &self.payload()?,
            self.cpus,
            TAPS[1],
        )?;
        second.run("two_hosts_become_second")?;
        Ok([self.boot()?, second])
    }

    /// A tar file of all that was given.
    pub(super) fn payload(&self) -> anyhow::Result<PathBuf> {
        let mut tar = Command::new("tar");
        tar.args(["--sparse", "-C", "payload", "-cf", "payload.tar", "."]);
        expected(tar.current_dir(&self.folder))?;
        Ok(self.folder.join("payload.tar"))
    }

    /// Runs `hedgerow LINE` against the third node, which no job kills.
    pub(super) fn ask(&self, line: &str) -> anyhow::Result<Value> {
        step(&format!("hedgerow {line}"), || {
            self.cluster.ask_at(HOSTS.len() - 1, line)
        })
    }

    /// The secret of a new admin token, for the API at `http://HOST:7480`. A job calls it once.
    pub(super) fn token(&self) -> anyhow::Result<String> {
        let created = self.ask("token create lab --role admin")?;
        let secret = created["secret"].as_str().context("a token's secret")?;
        Ok(secret.to_owned())
    }

    /// `kill -9`.
    pub(super) fn kill(&mut self, index: usize) -> anyhow::Result<()> {
        let node = &mut self.cluster.nodes[index];
        step(&format!("kill -9 {}", node.name), || node.kill())
    }

    pub(super) fn start_again(&mut self, index: usize) -> anyhow::Result<()> {
        let node = &mut self.cluster.nodes[index];
        step(&format!("{} starts again", node.name), || node.start())
    }
}

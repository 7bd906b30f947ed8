//! [`Lab`]: three nodes, and the files for a guest that shares their network.
//!
//! Each node serves on an address of its own, so that clients find it on the standard ports.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::Context as _;
use serde_json::Value;

use super::guest::Guest;
use super::root;
use crate::e2e::cluster::{Node, ask_node, program, wait_until, whole};
use crate::e2e::step;
use crate::run::expected;

/// The host's end of the guest's network.
pub(super) const TAP: &str = "tap0";
/// Joins the guest, the nodes and the proxies of a pair.
pub(super) const BRIDGE: &str = "lab";
/// Of the nodes' gateways. The guest has 10.0.2.15.
pub(super) const HOSTS: [&str; 3] = ["10.0.2.1", "10.0.2.2", "10.0.2.3"];
/// Generous, since the emulator takes a core.
const READY_TIMEOUT: Duration = Duration::from_secs(120);

/// Sets up the new network namespace of this thread.
pub(super) fn make_network() -> anyhow::Result<()> {
    let ip = |line: &str| expected(Command::new("ip").args(line.split(' '))).map(drop);
    // With an Ethernet address of its own, or it would change it with its ports.
    ip(&format!(
        "link add {BRIDGE} address 02:00:00:00:02:01 up type bridge"
    ))?;
    for host in HOSTS {
        ip(&format!("address add {host}/24 dev {BRIDGE}"))?;
    }
    ip(&format!("tuntap add {TAP} mode tap"))?;
    ip(&format!("link set {TAP} master {BRIDGE} up"))
}

pub(super) struct Lab {
    pub(super) folder: PathBuf,
    nodes: Vec<Node>,
    /// The last lines of the nodes that were killed.
    logs: String,
}

impl Lab {
    pub(super) fn start(folder: &Path) -> anyhow::Result<Self> {
        let mut lab = Self {
            folder: folder.to_owned(),
            nodes: Vec::new(),
            logs: String::new(),
        };
        lab.give(&root::scripts(), "")?;
        let addresses = HOSTS.map(|host| format!("{host}:7100"));
        step("three nodes start", || {
            for (index, host) in HOSTS.iter().enumerate() {
                let portal = format!("{host}:3260");
                let mut node = Node::configure(folder, index + 1, &addresses, Some(&portal))?;
                node.append(&format!("[api]\nlisten = \"{host}:7480\"\n"))?;
                node.append(&format!("[nfs]\nlisten = \"{host}:2049\"\n"))?;
                node.append(&format!("[nbd]\nlisten = \"{host}:10809\"\n"))?;
                node.start_program(&program(), READY_TIMEOUT)?;
                lab.nodes.push(node);
            }
            // A member is up a moment before it serves.
            for address in &addresses {
                let list = || ask_node(address, &["disk", "list"]);
                wait_until(READY_TIMEOUT, list, |_| Some(()))?;
            }
            let status = || ask_node(&addresses[0], &["status"]);
            wait_until(READY_TIMEOUT, status, |status| whole(status, HOSTS.len()))
        })?;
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
        Guest::boot(&self.folder, &self.payload()?)
    }

    /// A tar file of all that was given.
    pub(super) fn payload(&self) -> anyhow::Result<PathBuf> {
        let mut tar = Command::new("tar");
        tar.args(["--sparse", "-C", "payload", "-cf", "payload.tar", "."]);
        expected(tar.current_dir(&self.folder))?;
        Ok(self.folder.join("payload.tar"))
    }

    /// Runs `hedgerow LINE` against the last node, which no job kills.
    pub(super) fn ask(&self, line: &str) -> anyhow::Result<Value> {
        let arguments: Vec<&str> = line.split(' ').collect();
        let address = &self.nodes[HOSTS.len() - 1].address;
        step(&format!("hedgerow {line}"), || {
            ask_node(address, &arguments)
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
        let node = &mut self.nodes[index];
        self.logs += &format!("{}, killed:{}\n", node.name, node.tail());
        step(&format!("kill -9 {}", node.name), || node.kill())
    }

    pub(super) fn start_again(&mut self, index: usize) -> anyhow::Result<()> {
        let node = &mut self.nodes[index];
        step(&format!("{} starts again", node.name), || {
            node.start_program(&program(), READY_TIMEOUT)
        })
    }

    /// Fails if a node has ended by itself, or does not stop in order.
    pub(super) fn stop(&mut self) -> anyhow::Result<()> {
        let mut running = self.nodes.iter_mut().filter(|node| node.pid().is_ok());
        running.try_for_each(Node::terminate)
    }

    /// Writes the last lines of each node to `nodes.log`.
    pub(super) fn save_logs(&mut self) -> anyhow::Result<()> {
        for node in &self.nodes {
            self.logs += &format!("{}:{}\n", node.name, node.tail());
        }
        Ok(std::fs::write(self.folder.join("nodes.log"), &self.logs)?)
    }
}

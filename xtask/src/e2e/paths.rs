//! Two portals export one disk: discovery, ALUA, and reservations that outlive a restart.
//!
//! The hosts are libiscsi, driven by `tests/iscsi/paths.py`. The node of the second portal is only
//! a proxy, so it can be killed without an election.

use std::path::Path;
use std::process::Command;

use anyhow::ensure;
use serde_json::{Value, json};

use super::step;
use crate::cluster::Gateway::Iscsi;
use crate::cluster::{CONVERGE_TIMEOUT, Cluster, Node, wait_for};
use crate::repository;
use crate::run::{Background, expected, limited};

const DISK: &str = "shared";
/// NOT READY: LOGICAL UNIT NOT ACCESSIBLE, TARGET PORT IN STANDBY STATE.
const STANDBY: &str = "status 2 sense 2/040b";
/// BUSY, which an initiator retries.
const BUSY: &str = "status 8 sense 0/0000";

struct Lab {
    cluster: Cluster,
    portals: Vec<String>,
    hosts: Background,
}

pub(super) fn tell(folder: &Path) -> anyhow::Result<String> {
    let mut lab = step("start two nodes with portals", || Lab::start(folder))?;
    lab.tell()?;
    step("stop", || lab.cluster.stop())?;
    Ok(String::new())
}

impl Lab {
    fn start(folder: &Path) -> anyhow::Result<Self> {
        let plan = Cluster::plan(folder).nodes(2).serve(.., &[Iscsi]);
        let cluster = plan.configure(1, |it| it.roles = &["proxy"]).start()?;
        cluster.ask(&format!("disk create {DISK} 64MiB --replication-factor 1"))?;
        let mut python = Command::new("python3");
        python.arg("-B");
        python.arg(repository::root().join("tests/iscsi/paths.py"));
        python.arg(format!("iqn.2026-11.io.hedgerow:{DISK}"));
        Ok(Self {
            portals: Vec::from_iter(cluster.nodes.iter().map(|node| node.endpoint(Iscsi))),
            cluster,
            hosts: Background::start_talking("hosts", &mut python)?,
        })
    }

    fn tell(&mut self) -> anyhow::Result<()> {
        let ports = step("discovery names both portals", || self.discover())?;
        step("the second portal is standby until it is activated", || {
            self.fail_over(ports)
        })?;
        step("a reservation is the same at both portals", || {
            self.reserve()
        })?;
        step("it outlives kill -9 of both nodes", || self.restart())?;
        step("an operator clears it", || self.clear())
    }

    /// What `hedgerow disk COMMAND` says of the disk.
    fn disk(&self, command: &str, flags: &[&str]) -> anyhow::Result<Value> {
        let arguments = [&["disk", command, DISK][..], flags].concat();
        self.cluster.ask(&arguments.join(" "))
    }

    /// Has `host` send `command` through the portal of this index.
    fn send(&mut self, host: &str, at: usize, command: &str) -> anyhow::Result<String> {
        let line = format!("{host} {} {command}", self.portals[at]);
        self.hosts.say(&line)?;
        self.hosts.wait_line("answer", CONVERGE_TIMEOUT)
    }

    fn check(&mut self, host: &str, at: usize, command: &str, wanted: &str) -> anyhow::Result<()> {
        let answer = self.send(host, at, command)?;
        ensure!(
            answer == wanted,
            "{host} at portal {at}, {command}: {answer}, not {wanted}"
        );
        Ok(())
    }

    /// The value of `key` for each portal in an answer of `disk paths`.
    fn column(&self, paths: &Value, key: &str) -> Option<[Value; 2]> {
        let of = |portal: &str| {
            let mut paths = paths["paths"].as_array()?.iter();
            Some(paths.find(|path| path["address"] == portal)?[key].clone())
        };
        Some([of(&self.portals[0])?, of(&self.portals[1])?])
    }

    fn await_states(&self, wanted: [&str; 2]) -> anyhow::Result<()> {
        let has_them = |paths: &Value| {
            let states = self.column(paths, "state")?;
            (states == wanted.map(Value::from)).then_some(())
        };
        wait_for(|| self.disk("paths", &[]), has_them)
    }

    /// Returns the port of each portal.
    fn discover(&self) -> anyhow::Result<[Value; 2]> {
        let ask = || self.disk("paths", &[]);
        let ports = wait_for(ask, |paths| self.column(paths, "port"))?;
        ensure!(ports[0] != ports[1], "both are port {}", ports[0]);
        for asked in &self.portals {
            let found =
                expected(limited(CONVERGE_TIMEOUT, "iscsi-ls").arg(format!("iscsi://{asked}")))?;
            for (portal, tag) in self.portals.iter().zip(&ports) {
                let line = format!("{DISK} Portal:{portal},{tag}");
                ensure!(found.contains(&line), "{asked} lacks {line}: {found}");
            }
        }
        Ok(ports)
    }

    fn fail_over(&mut self, [first, second]: [Value; 2]) -> anyhow::Result<()> {
        self.check("a", 0, "write 1", "good")?;
        self.await_states(["active", "standby"])?;
        self.check("b", 1, "read", STANDBY)?;
        self.check("b", 1, &format!("state {first}"), "active")?;
        self.check("b", 1, &format!("state {second}"), "standby")?;
        // The host of the first portal has no session at the second, and would be stranded.
        self.check(
            "b",
            1,
            &format!("activate {second}"),
            "status 2 sense 4/670a",
        )?;
        self.check("a", 0, "write 2", "good")?;
        self.check("b", 1, "leave", "good")?;

        self.check("a", 1, &format!("activate {second}"), "good")?;
        self.check("a", 1, "read", "2")?;
        self.check("a", 0, "write 3", STANDBY)?;
        self.await_states(["standby", "active"])
    }

    /// Host `a` reserves at the active portal, and `b` preempts it through the standby one.
    fn reserve(&mut self) -> anyhow::Result<()> {
        self.check("a", 1, "register 0 10", "good")?;
        self.check("a", 1, "reserve 10 0", "good")?;
        self.check("b", 0, "register 0 11", "good")?;
        self.check("a", 1, "keys", "[10, 11]")?;
        self.check("a", 1, "write 4", "good")?;
        self.check("b", 0, "preempt 11 10", "good")?;
        self.check("a", 1, "write 5", "conflict")?;

        // The disk follows the host that is left.
        self.check("a", 1, "leave", "good")?;
        self.await_states(["active", "active"])?;
        // A former holder does not take the disk back for a few seconds after a hand-over.
        let read = || Ok(Value::from(self.send("b", 0, "read")?));
        let is_final = |it: &Value| (it != STANDBY && it != BUSY).then(|| it.clone());
        let answer = wait_for(read, is_final)?;
        ensure!(answer == "4", "b read {answer}, not 4");
        self.check("b", 0, "write 6", "good")
    }

    fn restart(&mut self) -> anyhow::Result<()> {
        for host in ["a", "b"] {
            self.check(host, 0, "leave", "good")?;
        }
        self.cluster.nodes.iter_mut().try_for_each(Node::kill)?;
        self.cluster.nodes.iter_mut().try_for_each(Node::start)?;
        self.await_states(["active", "active"])?;
        self.check("a", 1, "keys", "[11]")?;
        self.check("a", 1, "write 7", "conflict")?;
        self.check("b", 0, "write 8", "good")
    }

    fn clear(&mut self) -> anyhow::Result<()> {
        let shown = self.disk("reservations", &[])?;
        let holder = &shown["registrations"][0];
        let found = [&shown["reservation"], &holder["key"], &holder["holder"]];
        ensure!(
            json!(found) == json!(["write-exclusive", "0xb", true]),
            "{shown}"
        );
        self.check("a", 0, "write 9", "conflict")?;
        let cleared = self.disk("reservations", &["--clear"])?;
        ensure!(cleared["registrations"] == json!([]), "{cleared}");
        self.check("a", 0, "write 9", "good")
    }
}

//! The job `hyperconverged`: a server with guests boots and shuts down under systemd.
//!
//! The emulated machine is that server, and has a fourth node. A unit stands in for its guests.

use std::process::Command;
use std::time::Duration;

use anyhow::ensure;
use serde_json::Value;

use super::guest::Guest;
use super::lab::Lab;
use crate::cluster::{CONVERGE_TIMEOUT, list, program};
use crate::dist;
use crate::e2e::step;
use crate::run::Background;

const NODE: &str = "node-4";

fn own(status: &Value) -> &Value {
    let found = list(status, "nodes").iter().find(|it| it["name"] == NODE);
    found.unwrap_or(&Value::Null)
}

fn expect_maintenance(lab: &Lab, is_wanted: bool) -> anyhow::Result<()> {
    let status = lab.ask("status")?;
    ensure!(own(&status)["maintenance"] == is_wanted, "{}", own(&status));
    Ok(())
}

fn boot(guest: &mut Guest) -> anyhow::Result<()> {
    guest.run("server_boot")?;
    guest.run("server_await_guest")
}

pub(super) fn order(lab: &mut Lab) -> anyhow::Result<()> {
    let (programs, out) = (program().with_file_name(""), lab.folder.join("dist"));
    let packages = step("make the packages", || dist::make(&programs, &out))?;
    lab.give(&packages.deb, "hedgerow.deb")?;
    lab.ask("disk create vm 1GiB")?;
    let mut guest = lab.boot()?;
    guest.run(&format!("server_install {}", lab.cluster.nodes[2].address))?;
    boot(&mut guest)?;

    // A reboot: the guest's last write comes first, and the node is in maintenance until it is back.
    lab.cluster
        .wait_until("status", |it| it["health"] == "ok")?;
    guest.run("server_power_off; server_await_off 'node-4 is in maintenance for 15m'")?;
    expect_maintenance(lab, true)?;

    // A power-up, at which this server is the first.
    lab.kill(0)?;
    lab.kill(1)?;
    guest.run("server_boot; server_await_log 'waiting for the cluster'; server_has_no_guest")?;
    lab.start_again(0)?;
    lab.start_again(1)?;
    guest.run("server_await_guest")?;
    expect_maintenance(lab, false)?;

    // A shutdown of all servers: one is off, and another has a guest that is slow to stop.
    lab.ask("disk create slow 1GiB --replication-factor 4")?;
    let mut command = Command::new("qemu-io");
    command.args(["-f", "raw", &lab.cluster.nodes[2].nbd_url("slow")]);
    let mut slow = Background::start_talking("qemu-io", &mut command)?;
    slow.say("write -P 1 0 4k")?;
    slow.wait_line("wrote 4096/4096", CONVERGE_TIMEOUT)?;
    lab.kill(0)?;
    let is_down = |node: &Value| node["state"] == "down";
    (lab.cluster).wait_until("status", |it| list(it, "nodes").iter().any(is_down))?;
    guest.run("server_power_off; server_await_log 'waiting until no disk has a client'")?;
    // A node that is silent for a moment hides its clients, and here the quorum too.
    lab.cluster.nodes[2].signal("STOP")?;
    std::thread::sleep(Duration::from_secs(4));
    lab.cluster.nodes[2].signal("CONT")?;
    guest.run("sleep 25")?;
    slow.say("write -P 2 0 4k")?;
    slow.wait_line("wrote 4096/4096", CONVERGE_TIMEOUT)?;
    guest.run("pgrep -x hedgerow")?;
    slow.kill()?;
    guest.run("server_await_off 'no disk has a client$'")?;
    lab.start_again(0)
}

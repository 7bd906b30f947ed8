//! The job `migration`: qemu moves the running guest from host to host, each with its own proxy.
//! Its steps in the guest are in `tests/conformance/migration.sh`.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, ensure};

use super::guest::{Guest, quoted};
use super::lab::{HOSTS, Lab};
use super::root;
use crate::cluster::wait_within;
use crate::e2e::step;
use crate::run::expected;

/// With the options that create them. Each one's name is its serial number in the guest.
const DISKS: [(&str, &str); 2] = [("plain", ""), ("shared", " --clustered")];
/// Of each emulator, at its host's address.
const MONITOR_PORT: u16 = 4444;
const INCOMING_PORT: u16 = 4445;
/// Only bounds a hang.
const TIMEOUT: Duration = Duration::from_secs(600);

/// The guest writes to an ordinary and a clustered disk while it visits every host, and sees no error.
pub(super) fn live(lab: &mut Lab) -> anyhow::Result<()> {
    for (disk, options) in DISKS {
        lab.ask(&format!("disk create {disk} 1GiB{options}"))?;
    }
    // Both ends of a migration need the same root disk.
    let mut overlay = Command::new("qemu-img");
    overlay.args(["create", "-f", "qcow2", "-F", "raw", "-b"]);
    overlay.arg(root::folder().join("root.img"));
    expected(overlay.arg(lab.folder.join("root.qcow2")))?;
    let payload = lab.payload()?;
    let start = |host: &str, more: &[String]| {
        let devices = [&devices(lab, host)[..], more].concat();
        Guest::start(&lab.folder, &payload, &devices)
    };
    let on_both = |step: &str| DISKS.map(|(disk, _)| format!("{step} {disk}")).join("; ");

    let mut guest = step("the guest boots", || start(HOSTS[0], &[])?.booted())?;
    guest.run(&on_both("migration_start_load"))?;
    guest.run(&on_both("scsi_await_load"))?;
    for (from, to) in HOSTS.into_iter().zip(&HOSTS[1..]) {
        let incoming = format!("tcp:{to}:{INCOMING_PORT}");
        let destination = start(to, &["-incoming".into(), incoming.clone()])?;
        step(&format!("migrate from {from} to {to}"), || {
            await_status(to, "inmigrate")?;
            let commands = format!("migrate {incoming}\ninfo status");
            let status = monitor(from, &commands)?;
            ensure!(status.contains("postmigrate"), "the source says: {status}");
            await_status(to, "running")
        })?;
        // The source keeps its connections until the guest has written at the destination.
        let _source = std::mem::replace(&mut guest, destination);
        guest.run(&on_both("scsi_await_load"))?;
    }
    guest.run(&on_both("scsi_check_load"))
}

/// The arguments of an emulator that reaches the disks at `host`.
fn devices(lab: &Lab, host: &str) -> Vec<String> {
    let root = quoted(&lab.folder.join("root.qcow2"));
    let mut line = format!(
        "-device virtio-blk-pci,drive=root -netdev hubport,id=lab,hubid=0 \
         -monitor tcp:{host}:{MONITOR_PORT},server=on,wait=off"
    );
    for (slot, (disk, _)) in (10..).zip(DISKS) {
        line += &format!(
            " -drive file=nbd://{host}/{disk},if=none,id={disk},format=raw,werror=report \
             -device virtio-blk-pci,drive={disk},serial={disk},addr={slot}"
        );
    }
    let mut arguments: Vec<String> = line.split_whitespace().map(String::from).collect();
    arguments.extend(["-drive".into(), format!("file={root},if=none,id=root")]);
    arguments
}

fn await_status(host: &str, wanted: &str) -> anyhow::Result<()> {
    let ask = || Ok(monitor(host, "info status")?.into());
    wait_within(TIMEOUT, ask, |said| {
        said.as_str()?.contains(wanted).then_some(())
    })
}

/// Gives the monitor of the emulator at `host` its commands, and returns the status that it prints.
fn monitor(host: &str, commands: &str) -> anyhow::Result<String> {
    let mut stream = TcpStream::connect((host, MONITOR_PORT))?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    writeln!(stream, "{commands}")?;
    let mut lines = BufReader::new(stream).lines().map_while(Result::ok);
    let found = lines.find(|line| line.contains("VM status:"));
    found.with_context(|| format!("the monitor at {host} did not answer"))
}

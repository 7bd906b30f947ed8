//! The jobs `migration*`: qemu moves the running guest from host to host, each with its own proxy.
//! Their steps in the guest are in `tests/conformance/migration.sh`.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, ensure};

use super::guest::{Guest, quoted};
use super::lab::{HOSTS, Lab};
use super::root;
use crate::cluster::Mode::Exclusive;
use crate::cluster::wait_within;
use crate::e2e::step;
use crate::run::expected;

/// With the options that create them.
const DISKS: [(&str, &str); 2] = [("plain", ""), ("shared", " --clustered")];
/// Of the job `migration-iscsi`.
const MIGRATIONS: usize = 10;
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
    let disks = DISKS.map(|(disk, _)| disk);
    let machine = Machine::create(lab, &disks, |host, disk| format!("nbd://{host}/{disk}"))?;
    let on_both = |step: &str| disks.map(|disk| format!("{step} {disk}")).join("; ");

    let mut guest = machine.boot()?;
    guest.run(&on_both("migration_start_load"))?;
    guest.run(&on_both("scsi_await_load"))?;
    for (from, to) in HOSTS.into_iter().zip(&HOSTS[1..]) {
        // The source keeps its connections until the guest has written at the destination.
        let _source = std::mem::replace(&mut guest, machine.migrate(from, to)?);
        guest.run(&on_both("scsi_await_load"))?;
    }
    guest.run(&on_both("scsi_check_load"))
}

/// The guest moves between two nodes of a clustered disk over iSCSI, and sees no error. Afterwards
/// its node holds the disk exclusively again.
pub(super) fn back_and_forth(lab: &mut Lab) -> anyhow::Result<()> {
    const DISK: &str = "clustered";
    lab.ask(&format!(
        "disk create {DISK} 1GiB --block-size 512 --clustered"
    ))?;
    lab.cluster.url(DISK)?;
    let machine = Machine::create(lab, &[DISK], |host, disk| {
        format!("iscsi://{host}/iqn.2026-11.io.hedgerow:{disk}/0")
    })?;
    let await_exclusive = |node: usize| {
        step(&format!("the disk is exclusive at {}", HOSTS[node]), || {
            lab.cluster.wait_until_held(DISK, Exclusive, &[node])
        })
    };

    let mut guest = machine.boot()?;
    guest.run(&format!("migration_measure {DISK} before"))?;
    guest.run(&format!(
        "migration_start_load {DISK}; migration_start_fio {DISK}"
    ))?;
    guest.run(&format!("scsi_await_load {DISK}"))?;
    await_exclusive(0)?;
    for done in 0..MIGRATIONS {
        let destination = machine.migrate(HOSTS[done % 2], HOSTS[(done + 1) % 2])?;
        let _source = std::mem::replace(&mut guest, destination);
        guest.run(&format!("scsi_await_load {DISK}"))?;
    }
    await_exclusive(MIGRATIONS % 2)?;
    guest.run(&format!("scsi_await_load {DISK}"))?;
    guest.run(&format!("migration_check_fio; scsi_check_load {DISK}"))?;
    guest.run(&format!(
        "migration_measure {DISK} after; migration_print_rates"
    ))
}

/// What the emulators of one guest have in common.
struct Machine<'a> {
    folder: &'a Path,
    payload: PathBuf,
    /// Each one's name is its serial number in the guest.
    disks: &'a [&'a str],
    /// Of a disk, from the host and the disk's name.
    url: fn(&str, &str) -> String,
}

impl<'a> Machine<'a> {
    fn create(
        lab: &'a Lab,
        disks: &'a [&'a str],
        url: fn(&str, &str) -> String,
    ) -> anyhow::Result<Self> {
        // Both ends of a migration need the same root disk.
        let mut overlay = Command::new("qemu-img");
        overlay.args(["create", "-f", "qcow2", "-F", "raw", "-b"]);
        overlay.arg(root::folder().join("root.img"));
        expected(overlay.arg(lab.folder.join("root.qcow2")))?;
        Ok(Self {
            folder: &lab.folder,
            payload: lab.payload()?,
            disks,
            url,
        })
    }

    /// Boots the guest at the first host.
    fn boot(&self) -> anyhow::Result<Guest> {
        step("the guest boots", || self.start(HOSTS[0], &[])?.booted())
    }

    /// Returns the emulator at `to`, once it runs the guest.
    fn migrate(&self, from: &str, to: &str) -> anyhow::Result<Guest> {
        let incoming = format!("tcp:{to}:{INCOMING_PORT}");
        let destination = self.start(to, &["-incoming", &incoming])?;
        step(&format!("migrate from {from} to {to}"), || {
            await_status(to, "inmigrate")?;
            let commands = format!("migrate {incoming}\ninfo status");
            let status = monitor(from, &commands)?;
            ensure!(status.contains("postmigrate"), "the source says: {status}");
            await_status(to, "running")
        })?;
        Ok(destination)
    }

    /// Starts an emulator that reaches the disks at `host`, with `more` arguments.
    fn start(&self, host: &str, more: &[&str]) -> anyhow::Result<Guest> {
        let root = quoted(&self.folder.join("root.qcow2"));
        let mut line = format!(
            "-device virtio-blk-pci,drive=root -netdev hubport,id=lab,hubid=0 \
             -monitor tcp:{host}:{MONITOR_PORT},server=on,wait=off"
        );
        for (slot, disk) in (10..).zip(self.disks) {
            let url = (self.url)(host, disk);
            line += &format!(
                " -drive file={url},if=none,id={disk},format=raw,werror=report \
                 -device virtio-blk-pci,drive={disk},serial={disk},addr={slot}"
            );
        }
        let mut arguments: Vec<String> = line.split_whitespace().map(String::from).collect();
        arguments.extend(["-drive".into(), format!("file={root},if=none,id=root")]);
        arguments.extend(more.iter().map(|&argument| argument.to_owned()));
        Guest::start(self.folder, &self.payload, &arguments)
    }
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

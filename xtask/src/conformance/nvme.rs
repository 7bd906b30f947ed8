//! The jobs of NVMe over TCP: nvme-cli and the kernel's native multipath. Their steps in the guest
//! are in `tests/conformance/nvme.sh`.
//!
//! Invariant: the guest connects with the commands that `hedgerow disk show` prints. Pauses of I/O
//! are printed and never asserted, because they depend on the machine.

use std::os::unix::fs::PermissionsExt;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use serde_json::{Value, json};

use super::guest::Guest;
use super::lab::{DISCOVERY_PORT, HOSTS, Lab};
use super::proxies::{self, ADDRESS};
use crate::cluster::{Gateway, list};
use crate::e2e::step;
use crate::run::expected;

const GUEST: &str = "nqn.2026-01.test:guest";
const OTHER: &str = "nqn.2026-01.test:other";
/// A host's secret and a controller's, and the next two.
pub(super) const SECRETS: [&str; 4] = [
    "DHHC-1:00:AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQHMnzFi:",
    "DHHC-1:01:AgICAgICAgICAgICAgICAgICAgICAgICAgICAgICAgJvwX3v:",
    "DHHC-1:01:AwMDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAwMDAwMOC0aU:",
    "DHHC-1:00:BAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBARoepQu:",
];
const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;

/// A disk, with what `disk show` says about connecting to it.
struct Disk {
    name: &'static str,
    nqn: String,
    commands: Vec<String>,
}

impl Disk {
    fn create(lab: &Lab, name: &'static str, options: &str) -> anyhow::Result<Self> {
        lab.ask(format!("disk create {name} 1GiB {options}").trim_end())?;
        Self::shown(lab, name)
    }

    fn shown(lab: &Lab, name: &'static str) -> anyhow::Result<Self> {
        let show = format!("disk show {name}");
        let nqn = lab.cluster.wait_for(&show, |shown| {
            let urls = list(&shown["disk"], "urls")
                .iter()
                .filter_map(Value::as_str);
            let mut urls = urls.filter(|url| url.starts_with("nvme://"));
            Some(urls.nth(HOSTS.len() - 1)?.rsplit('/').next()?.to_owned())
        })?;
        let text = expected(&mut lab.cluster.command(&show))?;
        let advice = text.split_once("over NVMe/TCP, run as root:\n");
        let (_, script) = advice.with_context(|| format!("no commands in: {text}"))?;
        let commands = script.lines().map_while(|line| line.strip_prefix("  "));
        Ok(Self {
            name,
            nqn,
            commands: commands.map(String::from).collect(),
        })
    }

    /// The printed command for the portal at `host`.
    fn command(&self, host: &str) -> anyhow::Result<&str> {
        let names_host = |line: &&String| line.split([' ', '=']).any(|word| word == host);
        let found = self.commands.iter().find(names_host).map(String::as_str);
        found.with_context(|| format!("no command for {host} in {:?}", self.commands))
    }

    /// Connects to `hosts` with these further flags. The first takes the disk.
    fn connect(&self, guest: &mut Guest, hosts: &[&str], flags: &str) -> anyhow::Result<()> {
        guest.run(&format!("nvme_name {} {}", self.name, self.nqn))?;
        self.add_paths(guest, hosts, flags)?;
        self.await_paths(guest, hosts.len(), hosts[0])
    }

    /// Runs the printed commands, without those for the portals of other hosts.
    fn add_paths(&self, guest: &mut Guest, hosts: &[&str], flags: &str) -> anyhow::Result<()> {
        let connects = |line: &String| line.starts_with("nvme connect ");
        let parts = Vec::from_iter(self.commands.split(connects));
        let [before, .., after] = parts[..] else {
            bail!("no `nvme connect` in {:?}", self.commands);
        };
        before.iter().try_for_each(|line| guest.run(line))?;
        for host in hosts {
            guest.run(&format!("{} {flags}", self.command(host)?))?;
        }
        after.iter().try_for_each(|line| guest.run(line))
    }

    /// `holder` is the host of the optimized path, or empty for any.
    fn await_paths(&self, guest: &mut Guest, count: usize, holder: &str) -> anyhow::Result<()> {
        let name = self.name;
        guest.run(&format!(
            "nvme_until nvme_has_paths {name} {count} {holder}"
        ))
    }

    /// Makes `holder` take the disk, by leaving the other nodes for a moment.
    fn move_to(&self, guest: &mut Guest, holder: &str) -> anyhow::Result<()> {
        let others = Vec::from_iter(HOSTS.into_iter().filter(|host| *host != holder));
        for host in &others {
            guest.run(&format!("nvme_disconnect {} {host}", self.name))?;
        }
        self.await_paths(guest, 1, holder)?;
        self.add_paths(guest, &others, "")?;
        self.await_paths(guest, HOSTS.len(), holder)
    }

    /// The guest must notice the new size without a rescan.
    fn resize(&self, lab: &Lab, guest: &mut Guest, bytes: u64) -> anyhow::Result<()> {
        let line = format!("disk resize {} {bytes}", self.name);
        step(&format!("hedgerow {line}"), || lab.cluster.ask(&line))?;
        guest.run(&format!("nvme_until nvme_has_size {} {bytes}", self.name))
    }

    /// Waits until `holds` for the number of mapped bytes, and returns that number.
    fn await_used(&self, lab: &Lab, holds: impl Fn(u64) -> bool) -> anyhow::Result<u64> {
        let used = |shown: &Value| shown["disk"]["used_bytes"].as_u64().filter(|it| holds(*it));
        step("the disk's usage follows", || {
            let show = format!("disk show {}", self.name);
            lab.cluster.wait_for(&show, used)
        })
    }
}

/// Linux opens an I/O queue for each CPU.
fn boot(lab: &mut Lab) -> anyhow::Result<Guest> {
    lab.cpus = 2;
    let mut guest = lab.boot()?;
    guest.run(&format!("nvme_start {GUEST}"))?;
    Ok(guest)
}

/// Discovery, masking, the admin commands, a reset and a disconnect.
pub(super) fn commands(lab: &mut Lab) -> anyhow::Result<()> {
    let mine = Disk::create(lab, "mine", &format!("--allow-initiator {GUEST}"))?;
    let other = Disk::create(lab, "other", &format!("--allow-initiator {OTHER}"))?;
    let open = Disk::create(lab, "open", "")?;
    let mut guest = boot(lab)?;
    let port = Gateway::Nvme.standard_port();
    let portals = |disk: &str| HOSTS.map(|host| format!("{disk}@{host}:{port}")).join(" ");
    let [of_mine, of_open, of_other] = ["mine", "open", "other"].map(portals);
    for (port, host) in [(DISCOVERY_PORT, HOSTS[0]), (port, HOSTS[1])] {
        let discover = format!("nvme_discovers {port} {host}");
        guest.run(&format!("{discover} '{of_mine} {of_open}'"))?;
        guest.run(&format!("{discover} '{of_open} {of_other}' -q {OTHER}"))?;
    }
    mine.connect(&mut guest, &HOSTS, "")?;
    guest.run(&format!("nvme_describes mine {GIB}"))?;
    guest.run("nvme_put mine; nvme_holds mine; nvme_is_quiet")?;
    let show = "disk show mine";
    let is_listed = |shown: &Value| shown["disk"]["clients"][0]["name"] == GUEST;
    lab.cluster.wait_until(show, is_listed)?;

    guest.run("nvme_start_load /tmp/mine")?;
    for state in ["inaccessible", "optimized"] {
        guest.run(&format!(
            "nvme reset $(nvme_controller mine {state} | sed -n 1p)"
        ))?;
        mine.await_paths(&mut guest, HOSTS.len(), "")?;
        guest.run(&format!("nvme_pause 'reset of an {state} path'"))?;
    }
    guest.run("nvme_stop_load; nvme_disconnect mine")?;
    let is_unused = |shown: &Value| shown["disk"]["clients"] == json!([]);
    lab.cluster.wait_until(show, is_unused)?;
    lab.ask("disk delete mine --yes")?;
    // A host that was still connected at the deletion would be barred from a disk of this name.
    Disk::create(lab, "mine", "")?.connect(&mut guest, &HOSTS[..1], "")?;

    let command = other.command(HOSTS[0])?;
    guest.run(&format!("refused 'could not add new controller' {command}"))?;
    guest.run("dmesg | grep 'Connect Invalid Data Parameter, subsysnqn'")?;

    guest.run(&format!("nvme connect-all -t tcp -a {}", HOSTS[0]))?;
    guest.run(&format!("nvme_name open {}", open.nqn))?;
    open.await_paths(&mut guest, HOSTS.len(), "")
}

pub(super) fn ext4(lab: &mut Lab) -> anyhow::Result<()> {
    data(lab, "ext4", 512, "")
}

pub(super) fn xfs(lab: &mut Lab) -> anyhow::Result<()> {
    data(lab, "xfs", 4096, "--hdr-digest --data-digest")
}

/// Uses a raw disk, and then a file system that is trimmed, grown and cloned.
fn data(lab: &mut Lab, kind: &str, block_bytes: u32, flags: &str) -> anyhow::Result<()> {
    let disk = Disk::create(lab, "data", &format!("--block-size {block_bytes}"))?;
    let mut guest = boot(lab)?;
    disk.connect(&mut guest, &HOSTS, flags)?;
    guest.run(&format!("nvme_verify data {block_bytes}"))?;
    disk.await_used(lab, |bytes| bytes >= 32 * MIB)?;
    guest.run(&format!("nvme_zeroes data {block_bytes}"))?;
    disk.await_used(lab, |bytes| bytes == 0)?;

    guest.run(&format!("nvme_make_file_system data {kind}"))?;
    let full = disk.await_used(lab, |bytes| bytes >= 20 * MIB)?;
    guest.run("nvme_trim")?;
    disk.await_used(lab, |bytes| bytes <= full - 12 * MIB)?;

    guest.run("nvme_start_load /mnt/load")?;
    disk.resize(lab, &mut guest, 2 * GIB)?;
    guest.run(&format!("nvme_grow data {kind}; nvme_pause resize"))?;
    lab.ask("snapshot create data busy")?;
    guest.run("nvme_pause snapshot; nvme_stop_load; umount /mnt")?;
    guest.run(&format!("nvme_check_file_system data {kind}"))?;

    lab.ask("disk clone data@busy clone")?;
    Disk::shown(lab, "clone")?.connect(&mut guest, &HOSTS[1..], flags)?;
    guest.run(&format!("nvme_check_file_system clone {kind}"))?;
    lab.ask("disk clone data frozen --read-only")?;
    Disk::shown(lab, "frozen")?.connect(&mut guest, &HOSTS[2..], flags)?;
    guest.run(&format!("nvme_check_file_system frozen {kind} ro"))?;
    guest.run("nvme_is_quiet; nvme_is_read_only frozen")
}

/// A limit delays I/O without an error. A change of the mask and a deletion fail it.
pub(super) fn guards(lab: &mut Lab) -> anyhow::Result<()> {
    /// After so long a node hands a waiting command back to its host.
    const COMMAND_TIMEOUT: Duration = Duration::from_secs(20);

    let disk = Disk::create(lab, "guarded", &format!("--allow-initiator {GUEST}"))?;
    let mut guest = boot(lab)?;
    disk.connect(&mut guest, &HOSTS, "")?;
    lab.ask("disk set guarded --max-iops 10")?;
    let began = Instant::now();
    guest.run("nvme_deep_queue guarded --do_verify=0")?;
    ensure!(began.elapsed() > COMMAND_TIMEOUT, "the limit did not hold");
    lab.ask("disk set guarded --max-iops none")?;
    guest.run("nvme_deep_queue guarded --verify_only; nvme_is_quiet")?;

    guest.run("nvme_start_load /tmp/guarded")?;
    lab.ask(&format!("disk set guarded --allow-initiator {OTHER}"))?;
    guest.run("nvme_load_fails")?;
    lab.ask(&format!("disk set guarded --allow-initiator {GUEST}"))?;
    disk.await_paths(&mut guest, HOSTS.len(), "")?;

    guest.run("nvme_start_load /tmp/guarded")?;
    lab.ask("disk delete guarded --force")?;
    guest.run("nvme_load_fails")?;
    guest.run("nvme_disconnect guarded")
}

/// Both sides prove their secrets on every path. New secrets cost no path and no error, whichever
/// side gets them first.
pub(super) fn secrets(lab: &mut Lab) -> anyhow::Result<()> {
    let names = ["host.key", "controller.key", "next.key", "next-ctrl.key"];
    for (name, secret) in names.into_iter().zip(SECRETS) {
        std::fs::write(lab.folder.join(name), secret)?;
        std::fs::set_permissions(lab.folder.join(name), PermissionsExt::from_mode(0o600))?;
        lab.give(&lab.folder.join(name), name)?;
    }
    let flags = "--nvme-secret-file host.key --nvme-controller-secret-file controller.key";
    let disk = Disk::create(lab, "secret", flags)?;
    let mut guest = boot(lab)?;
    let command = disk.command(HOSTS[0])?;
    let without = command.split(" --dhchap").next().unwrap_or_default();
    for refused in [
        without,
        &command.replace("host.key", "next.key"),
        &command.replace("controller.key", "next.key"),
    ] {
        guest.run(&format!("refused 'could not add new controller' {refused}"))?;
    }
    disk.connect(&mut guest, &HOSTS, "")?;
    guest.run("dmesg | grep 'authenticated with hash hmac(sha256) dhgroup ffdhe2048'")?;
    guest.run("dmesg | grep 'controller authenticated'; nvme_start_load /tmp/secret")?;

    // The host changes first, and the holder restarts before the disk follows.
    guest.run("nvme_give dhchap_secret next.key; nvme_give dhchap_ctrl_secret next-ctrl.key")?;
    guest.run("nvme_pause 'new secrets on the host'")?;
    lab.cluster.nodes[0].wait_for_log("the host's secret is wrong")?;
    Failure::Kill.begin(lab, &mut guest, 0)?;
    Failure::Kill.end(lab, 0)?;
    guest.run("nvme_keeps_retrying secret 1")?;
    let next = "--nvme-secret-file next.key --nvme-controller-secret-file next-ctrl.key";
    lab.ask(&format!("disk set secret {next}"))?;
    for node in &lab.cluster.nodes[1..] {
        node.wait_for_log("NVMe secrets have changed")?;
    }
    disk.await_paths(&mut guest, HOSTS.len(), "")?;
    guest.run("nvme_pause 'new secrets on the disk'")?;

    // The disk changes first. The host's secret opens no path, and the host gives none up.
    lab.ask(&format!("disk set secret {flags}"))?;
    guest.run("nvme_keeps_retrying secret 3")?;
    guest.run("nvme_give dhchap_ctrl_secret controller.key; nvme_give dhchap_secret host.key")?;
    disk.await_paths(&mut guest, HOSTS.len(), "")?;
    guest.run("nvme_stop_load")
}

/// How a node is lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Failure {
    Kill,
    Stop,
    Pause,
}

impl Failure {
    /// Loses the node at `index`, and waits until the guest's I/O goes on.
    fn begin(self, lab: &mut Lab, guest: &mut Guest, index: usize) -> anyhow::Result<()> {
        let node = &mut lab.cluster.nodes[index];
        let signal = match self {
            Self::Kill => "SIGKILL",
            Self::Stop => "SIGTERM",
            Self::Pause => "SIGSTOP",
        };
        step(&format!("{signal} to {}", node.name), || match self {
            Self::Kill => node.kill(),
            Self::Stop => node.terminate(),
            Self::Pause => node.signal("STOP"),
        })?;
        guest.run(&format!("nvme_pause '{signal} to the holder'"))
    }

    fn end(self, lab: &mut Lab, index: usize) -> anyhow::Result<()> {
        match self {
            Self::Kill | Self::Stop => lab.start_again(index)?,
            Self::Pause => step("SIGCONT", || lab.cluster.nodes[index].signal("CONT"))?,
        }
        step("the cluster is whole", || lab.cluster.wait_until_whole())
    }
}

/// Each node in turn holds the disk and is lost under load. No write or read fails, and every path
/// returns, also if the disk has grown meanwhile.
pub(super) fn multipath(lab: &mut Lab, failure: Failure) -> anyhow::Result<()> {
    let disk = Disk::create(lab, "moving", "")?;
    let mut guest = boot(lab)?;
    disk.connect(&mut guest, &HOSTS, "")?;
    guest.run("nvme_start_load /tmp/moving")?;
    let mut bytes = GIB;
    for (index, host) in HOSTS.into_iter().enumerate() {
        if index > 0 {
            disk.move_to(&mut guest, host)?;
            guest.run("nvme_pause 'disconnect of paths'")?;
        }
        failure.begin(lab, &mut guest, index)?;
        if failure == Failure::Kill {
            bytes += GIB;
            disk.resize(lab, &mut guest, bytes)?;
        }
        failure.end(lab, index)?;
        disk.await_paths(&mut guest, HOSTS.len(), "")?;
        guest.run("nvme_pause 'return of the node'")?;
        guest.run(&format!("nvme_has_size moving {bytes}"))?;
    }
    guest.run("nvme_stop_load; nvme_longest_pauses")
}

/// One path, to a pair's address, survives the loss of each proxy.
pub(super) fn pair(lab: &mut Lab) -> anyhow::Result<()> {
    proxies::start(lab)?;
    let disk = Disk::create(lab, "paired", "")?;
    let mut guest = boot(lab)?;
    disk.connect(&mut guest, &[ADDRESS], "")?;
    guest.run("nvme_start_load /tmp/paired")?;
    for failure in [Failure::Kill, Failure::Kill, Failure::Stop] {
        let active = lab.cluster.active_proxy()?;
        failure.begin(lab, &mut guest, active)?;
        failure.end(lab, active)?;
        guest.run("nvme_pause 'return of the node'")?;
    }
    guest.run("nvme_stop_load; nvme_longest_pauses")
}

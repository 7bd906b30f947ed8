//! The jobs of TLS: Linux's NFS client with tlshd, qemu's NBD client, and stunnel for iSCSI and
//! NVMe/TCP. Their steps in the guest are in `tests/conformance/tls.sh`.
//!
//! Invariant: a job that finds no plaintext in a capture has found its own control text there.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context as _, ensure};

use super::guest::Guest;
use super::lab::{HOSTS, Lab};
use super::proxies::{self, ADDRESS};
use crate::cluster::{list, wait_until};
use crate::e2e::step;
use crate::repository;
use crate::run::Background;

/// What the guest writes and reads through TLS, and what it sends in the clear at the end.
const PLAINTEXT: &str = "known-plaintext";
const CONTROL: &str = "control-in-the-clear";

/// All that the guest sends and receives.
struct Capture {
    _tcpdump: Background,
    file: PathBuf,
}

impl Capture {
    fn start(lab: &Lab) -> anyhow::Result<Self> {
        let (file, mut tcpdump) = (lab.folder.join("capture"), Command::new("tcpdump"));
        tcpdump.args(["-U", "-B", "65536", "-Z", "root", "-i", "tap0", "-w"]);
        let _tcpdump = Background::start_talking("tcpdump", tcpdump.arg(&file))?;
        wait_until(|| Ok(file.exists()))?;
        Ok(Self { _tcpdump, file })
    }

    fn has(&self, text: &str) -> anyhow::Result<bool> {
        let mut grep = Command::new("grep");
        Ok(grep
            .args(["-qaF", text])
            .arg(&self.file)
            .status()?
            .success())
    }

    /// Fails if it has the plaintext, or is too short to have held the data.
    fn check(self, guest: &mut Guest, bytes_min: u64) -> anyhow::Result<()> {
        guest.run(&format!("echo {CONTROL} > /dev/udp/{}/9", HOSTS[2]))?;
        step("the capture has no plaintext", || {
            wait_until(|| self.has(CONTROL))?;
            let bytes = self.file.metadata()?.len();
            ensure!(bytes >= bytes_min, "it has only {bytes} bytes");
            ensure!(!self.has(PLAINTEXT)?, "it has {PLAINTEXT:?}");
            Ok(())
        })
    }
}

/// A guest that has the certificate of the host `guest`, installed as the manual says.
fn boot(lab: &Lab) -> anyhow::Result<Guest> {
    lab.ask("cluster host-certificate create guest")?;
    lab.give(&lab.folder.join("guest"), "certificate")?;
    let mut guest = lab.boot()?;
    guest.run(&format!("tls_start {PLAINTEXT}"))?;
    Ok(guest)
}

/// Each demand of an export against each kind of mount, through the holder and through another node.
pub(super) fn nfs(lab: &mut Lab) -> anyhow::Result<()> {
    let shares = [
        ("open", "rw"),
        ("tls", "tls"),
        ("mtls", "mtls"),
        ("named", "host=guest"),
        ("other", "host=b"),
    ];
    for (name, demand) in shares {
        lab.ask(&format!(
            "share create {name} 1GiB --export any,no-root-squash,{demand}"
        ))?;
    }
    let (mut guest, [first, second, _]) = (boot(lab)?, HOSTS);
    guest.run(&format!(
        "tls_mounts {first} none open; tls_mounts {first} tls 'open tls'"
    ))?;
    guest.run(&format!("tls_mounts {first} mtls 'open tls mtls named'"))?;
    guest.run(&format!(
        "nfs_start_services; refused denied mount -o vers=3,xprtsec=mtls {first}:/tls /mnt"
    ))?;

    // The reason for that refusal: with TLS for the data, MOUNT and the locks still go without.
    let capture = Capture::start(lab)?;
    guest.run(&format!("tls_version_3 {first}"))?;
    wait_until(|| Ok(capture.has("/open")? && capture.has("@guest")?))?;
    capture.check(&mut guest, 1 << 20)?;

    // A mount in the clear from the same server must not carry the calls of one with TLS.
    let capture = Capture::start(lab)?;
    guest.run(&format!("nfs_mount {first}:/open /plain 4.2; ls /plain"))?;
    guest.run(&format!(
        "nfs_mount {first}:/named /mnt 4.2 xprtsec=mtls; tls_put /mnt/a"
    ))?;
    guest.run(&format!(
        "nfs_mount {second}:/named /mnt1 4.2 xprtsec=mtls; tls_holds /mnt1/a"
    ))?;
    guest.run("nfs_lock_conflicts /mnt /mnt1; tls_put /mnt1/b; nfs_hold /mnt1/held")?;
    lab.kill(0)?;
    guest.run("tls_holds /mnt1/b")?;
    lab.start_again(0)?;
    guest.run("tls_holds /mnt/b; nfs_is_locked /mnt/held")?;
    capture.check(&mut guest, 16 << 20)?;

    lab.ask("cluster host-certificate revoke guest")?;
    guest.run(&format!("nvme_until tls_is_cut_off {second}; ls /plain"))
}

/// Linux over NFS and qemu over NBD write and verify at a pair's address, while its proxies fail.
pub(super) fn pair(lab: &mut Lab) -> anyhow::Result<()> {
    proxies::start(lab)?;
    lab.ask("share create files 1GiB --export any,no-root-squash,host=guest")?;
    lab.ask("disk create db 1GiB --allow-host guest")?;
    let (mut guest, capture) = (boot(lab)?, Capture::start(lab)?);
    guest.run(&format!("nfs_mount {ADDRESS}:/files /mnt 4.2 xprtsec=mtls"))?;
    guest.run(&format!(
        "tls_start_load /mnt {ADDRESS} db; nfs_await_load; tls_use_disk 0"
    ))?;
    for round in 1..=2 {
        let active = lab.cluster.active_proxy()?;
        lab.kill(active)?;
        guest.run(&format!("nfs_await_load; tls_use_disk {round}"))?;
        lab.start_again(active)?;
        lab.cluster.wait_until_whole()?;
    }
    guest.run("nfs_stop_load; umount /mnt")?;
    guest.run(&format!(
        "nfs_mount {}:/files /mnt 4.2 xprtsec=mtls; nfs_check_load /mnt",
        HOSTS[2]
    ))?;
    capture.check(&mut guest, 16 << 20)
}

/// The manual's configuration of stunnel that begins with this line, for the first node.
fn from_manual(first_line: &str) -> anyhow::Result<String> {
    let page = std::fs::read_to_string(repository::root().join("docs/operations/hosts.md"))?;
    let mut blocks = page
        .split("```ini\n")
        .filter_map(|it| it.split("```").next());
    let block = blocks.find(|block| block.starts_with(first_line));
    Ok(block
        .context("hosts.md lacks it")?
        .replace("10.0.0.1", HOSTS[0]))
}

/// iSCSI and NVMe/TCP through stunnel on the host and on the node.
pub(super) fn stunnel(lab: &mut Lab) -> anyhow::Result<()> {
    let node = &lab.cluster.nodes[0];
    let server = from_manual("# on the node")?
        .replace(
            "/var/lib/hedgerow",
            &node.data_directory.display().to_string(),
        )
        .replace("= 127.0.0.1:", &format!("= {}:", HOSTS[0]));
    let [on_node, on_host] = ["node.conf", "host.conf"].map(|name| lab.folder.join(name));
    std::fs::write(&on_node, format!("foreground = quiet\npid =\n{server}"))?;
    std::fs::write(&on_host, from_manual("# on the host")?)?;
    lab.give(&on_host, "stunnel.conf")?;
    let _stunnel = Background::start_talking("stunnel", Command::new("stunnel4").arg(on_node))?;
    lab.ask("disk create db 1GiB")?;
    let nqn = lab.cluster.wait_for("disk show db", |shown| {
        let mut urls = list(&shown["disk"], "urls")
            .iter()
            .filter_map(|it| it.as_str());
        Some(
            urls.find(|url| url.starts_with("nvme:"))?
                .rsplit('/')
                .next()?
                .to_owned(),
        )
    })?;
    let (mut guest, capture) = (boot(lab)?, Capture::start(lab)?);
    guest.run(&format!("tls_through_stunnel db {nqn}"))?;
    capture.check(&mut guest, 8 << 20)
}

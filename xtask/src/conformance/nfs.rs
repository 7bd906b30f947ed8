//! The jobs of NFS. Their steps in the guest are in `tests/conformance/nfs.sh`.
//!
//! Invariant: what a job wrote is checked through a new mount, so that no cache of the client
//! answers for the server.

use std::process::Command;
use std::time::Duration;

use anyhow::ensure;
use serde_json::{Value, json};

use super::guest::Guest;
use super::lab::{HOSTS, Lab};
use crate::cluster::list;
use crate::e2e::image;
use crate::run::expected;

const SHARE: &str = "files";
const SHARE_BYTES: u64 = 4 << 30;
/// The part of this repository that is unpacked: some hundred files.
const TREE: &str = "core/pages";
const IMAGE_BYTES: u64 = 48 << 20;
/// Long enough for another node to take a share over.
const DOWN_TIME: Duration = Duration::from_secs(10);
/// Longer than a grace period.
const REBOOT_TIME: Duration = Duration::from_secs(110);
const RESTARTS: usize = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Version {
    V3,
    V4,
}

impl Version {
    /// The version that the mount must have, and its options.
    fn arguments(self) -> &'static str {
        match self {
            Self::V3 => "3 vers=3",
            Self::V4 => "4.2",
        }
    }

    fn mount(self, guest: &mut Guest, source: &str, folder: &str) -> anyhow::Result<()> {
        if self == Self::V3 {
            guest.run("nfs_start_services")?;
        }
        guest.run(&format!("nfs_mount {source} {folder} {}", self.arguments()))
    }

    fn mount_again(self, guest: &mut Guest) -> anyhow::Result<()> {
        guest.run("umount /mnt")?;
        self.mount(guest, &source(0, SHARE), "/mnt")
    }
}

fn source(node: usize, share: &str) -> String {
    format!("{}:/{share}", HOSTS[node])
}

/// Returns what to mount.
pub(super) fn create_share(lab: &Lab) -> anyhow::Result<String> {
    lab.ask(&format!(
        "share create {SHARE} {SHARE_BYTES} --export any,no-root-squash"
    ))?;
    Ok(source(0, SHARE))
}

/// A guest with a new share of the first node at `/mnt`.
fn mounted(lab: &Lab, version: Version) -> anyhow::Result<Guest> {
    let source = create_share(lab)?;
    let mut guest = lab.boot()?;
    version.mount(&mut guest, &source, "/mnt")?;
    Ok(guest)
}

/// A mount needs no option but the older version, and keeps every kind of file.
pub(super) fn mount(lab: &mut Lab, version: Version) -> anyhow::Result<()> {
    let mut guest = mounted(lab, version)?;
    if version == Version::V3 {
        guest.run(&format!("nfs_listed {} {SHARE}", HOSTS[0]))?;
    }
    guest.run("nfs_make_kinds /mnt")?;
    version.mount_again(&mut guest)?;
    guest.run(&format!("nfs_check_kinds /mnt {SHARE_BYTES}"))
}

fn give_tree(lab: &Lab) -> anyhow::Result<()> {
    image::copy_sources(&lab.folder.join("sources"), TREE)?;
    let mut tar = Command::new("tar");
    tar.args(["-C", "sources", "-cf", "tree.tar", "."]);
    expected(tar.current_dir(&lab.folder))?;
    lab.give(&lab.folder.join("tree.tar"), "tree.tar")
}

/// A source tree is unpacked, compared and removed.
pub(super) fn tree(lab: &mut Lab, version: Version) -> anyhow::Result<()> {
    give_tree(lab)?;
    let mut guest = mounted(lab, version)?;
    guest.run("nfs_unpack /mnt")?;
    version.mount_again(&mut guest)?;
    guest.run("nfs_compare /mnt")?;
    guest.run("rm -r /mnt/tree; same '' \"$(ls -A /mnt)\"")
}

pub(super) fn fio(lab: &mut Lab, version: Version) -> anyhow::Result<()> {
    let mut guest = mounted(lab, version)?;
    guest.run("nfs_fio /mnt")?;
    version.mount_again(&mut guest)?;
    guest.run("nfs_fio /mnt --verify_only")
}

/// Writers with mounts of their own, through different nodes, lose no transaction while each node is
/// killed and started again in turn. Only the server's locks keep them apart.
pub(super) fn sqlite(lab: &mut Lab, version: Version) -> anyhow::Result<()> {
    let mut guest = mounted(lab, version)?;
    version.mount(&mut guest, &source(1, SHARE), "/mnt1")?;
    guest.run("nfs_lock_conflicts /mnt /mnt1")?;
    guest.run("nfs_hold /mnt1/held")?;
    guest.run("nfs_sqlite_start /mnt /mnt1; nfs_await_load")?;
    for node in [0, 1, 2, 0] {
        lab.kill(node)?;
        std::thread::sleep(DOWN_TIME);
        lab.start_again(node)?;
        guest.run("nfs_await_load; nfs_is_locked /mnt/held")?;
    }
    guest.run("nfs_sqlite_stop")?;
    version.mount_again(&mut guest)?;
    guest.run("nfs_sqlite_check /mnt")
}

/// Locks of both versions conflict. One of NFSv3 outlives its node, and ends with its host's restart.
pub(super) fn locks(lab: &mut Lab) -> anyhow::Result<()> {
    let mut guest = mounted(lab, Version::V3)?;
    Version::V4.mount(&mut guest, &source(1, SHARE), "/mnt1")?;
    guest.run("nfs_lock_conflicts /mnt /mnt1")?;
    guest.run("nfs_lock_conflicts /mnt1 /mnt")?;
    guest.run("nfs_hold /mnt/held")?;
    lab.kill(0)?;
    guest.run("nfs_is_locked /mnt1/held")?;
    drop(guest);

    let mut guest = lab.boot()?;
    Version::V4.mount(&mut guest, &source(1, SHARE), "/mnt1")?;
    guest.run("nfs_is_locked /mnt1/held")?;
    guest.run("nfs_start_services restarted; flock -w 60 /mnt1/held true")
}

/// A host whose node has died mounts through another, and is not blocked by its own lock.
pub(super) fn remount(lab: &mut Lab) -> anyhow::Result<()> {
    let mut guest = mounted(lab, Version::V3)?;
    guest.run("nfs_hold /mnt/held")?;
    check_listed(lab, "/held", "held")?;
    lab.kill(0)?;
    guest.run("nfs_abandon /mnt")?;
    Version::V3.mount(&mut guest, &source(1, SHARE), "/mnt1")?;
    guest.run("flock -n /mnt1/held true")?;
    let left = lab.ask(&format!("share locks {SHARE}"))?;
    ensure!(left["locks"] == json!([]), "{left}");
    Ok(())
}

fn check_listed(lab: &Lab, path: &str, state: &str) -> anyhow::Result<()> {
    let listed = lab.ask(&format!("share locks {SHARE}"))?;
    let is_it = |lock: &Value| lock["path"] == path && lock["state"] == state;
    ensure!(list(&listed, "locks").iter().any(is_it), "{listed}");
    Ok(())
}

/// A program keeps its lock through a long reboot of its node, while others work in the share.
pub(super) fn reboot(lab: &mut Lab) -> anyhow::Result<()> {
    let mut guest = mounted(lab, Version::V4)?;
    guest.run("nfs_hold_to_write /mnt/held")?;
    Version::V4.mount(&mut guest, &source(1, SHARE), "/mnt1")?;
    lab.kill(0)?;
    guest.run("nfs_hold /mnt1/other")?;
    std::thread::sleep(REBOOT_TIME);
    check_listed(lab, "/held", "dormant")?;
    lab.start_again(0)?;
    guest.run("nfs_write_held; nfs_is_locked /mnt1/held")?;
    check_listed(lab, "/held", "held")
}

/// A mount that is idle with a lock keeps it through its node's restart, and holds nothing else back.
pub(super) fn idle(lab: &mut Lab) -> anyhow::Result<()> {
    let mut guest = mounted(lab, Version::V4)?;
    Version::V4.mount(&mut guest, &source(1, SHARE), "/mnt1")?;
    guest.run("nfs_hold /mnt/held")?;
    lab.kill(0)?;
    guest.run("time timeout 30 flock /mnt1/other cp /etc/hosts /mnt1/new")?;
    lab.start_again(0)?;
    guest.run("nfs_is_locked /mnt1/held")
}

/// `rsync -aX`, `fallocate` and a VM image that shrinks, through a node that does not hold the share.
/// A snapshot and a restored backup have the same.
pub(super) fn extended(lab: &mut Lab) -> anyhow::Result<()> {
    let mut guest = mounted(lab, Version::V4)?;
    guest.run("nfs_hold /mnt/held")?;
    Version::V4.mount(&mut guest, &source(1, SHARE), "/mnt1")?;
    guest.run("nfs_xattrs /mnt1 /mnt")?;
    guest.run("nfs_holes /mnt1")?;
    lab.ask(&format!("snapshot create {SHARE} whole"))?;
    guest.run("nfs_same_extended /mnt /mnt1/.snapshot/whole")?;
    let repository = lab.folder.join("repository").display().to_string();
    lab.ask(&format!("backup create {SHARE}@whole {repository}"))?;
    lab.ask(&format!("backup restore {repository} {SHARE} restored"))?;
    Version::V4.mount(&mut guest, &source(2, "restored"), "/restored")?;
    guest.run("nfs_same_extended /mnt /restored")
}

/// The serving node is killed and started again under load, and no program notices.
pub(super) fn restart(lab: &mut Lab, version: Version) -> anyhow::Result<()> {
    let mut guest = mounted(lab, version)?;
    guest.run("nfs_start_load /mnt; nfs_await_load")?;
    for _ in 0..RESTARTS {
        lab.kill(0)?;
        lab.start_again(0)?;
        guest.run("nfs_await_load")?;
    }
    guest.run("nfs_stop_load")?;
    version.mount_again(&mut guest)?;
    guest.run("nfs_check_load /mnt")
}

/// A tree and a VM image survive the loss of the node that took them, and of the client. A snapshot
/// and a clone have them too.
pub(super) fn loss(lab: &mut Lab, version: Version) -> anyhow::Result<()> {
    give_tree(lab)?;
    lab.give(&image::make_small(&lab.folder, IMAGE_BYTES)?, "vm.img")?;
    let mut guest = mounted(lab, version)?;
    guest.run("nfs_unpack /mnt")?;
    guest.run("nfs_write_image /mnt")?;
    lab.kill(0)?;
    drop(guest);

    let mut guest = lab.boot()?;
    version.mount(&mut guest, &source(1, SHARE), "/mnt")?;
    guest.run("nfs_compare /mnt; nfs_compare_image /mnt")?;
    lab.ask(&format!("snapshot create {SHARE} whole"))?;
    lab.ask(&format!("disk clone {SHARE}@whole copy"))?;
    guest.run("rm /mnt/vm.qcow2; nfs_compare_image /mnt/.snapshot/whole")?;
    version.mount(&mut guest, &source(1, "copy"), "/clone")?;
    guest.run("nfs_compare /clone; nfs_compare_image /clone")
}

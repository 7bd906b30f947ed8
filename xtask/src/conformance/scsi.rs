//! The jobs of SCSI: sg3-utils and multipath over open-iscsi, all with their default settings.
//! Their steps in the guest are in `tests/conformance/scsi.sh`.

use super::guest::Guest;
use super::lab::{HOSTS, Lab};
use crate::cluster::Node;

/// Served by one proxy at a time.
const PLAIN: &str = "plain";
/// Served by all at once.
const SHARED: &str = "shared";

/// A guest that has sessions with `hosts` for two new disks, which have these further options.
fn logged_in(lab: &Lab, disks: [(&str, &str); 2], hosts: &[&str]) -> anyhow::Result<Guest> {
    for (disk, options) in disks {
        lab.ask(&format!(
            "disk create {disk} 1GiB --block-size 512{options}"
        ))?;
    }
    let mut guest = lab.boot()?;
    guest.run("start_iscsid")?;
    for (disk, _) in disks {
        guest.run(&format!("scsi_discover {disk} {}", HOSTS.join(" ")))?;
        guest.run(&format!("scsi_log_in {disk} {}", hosts.join(" ")))?;
    }
    Ok(guest)
}

/// COMPARE AND WRITE, EXTENDED COPY and reservations agree at two portals. A fenced host stays
/// fenced when both portals have been killed.
pub(super) fn commands(lab: &mut Lab) -> anyhow::Result<()> {
    let disks = [SHARED, "copy"].map(|disk| (disk, " --clustered"));
    let mut guest = logged_in(lab, disks, &HOSTS[..2])?;
    let hosts = HOSTS[..2].join(" ");
    guest.run(&format!("scsi_compare_and_write {SHARED} {hosts}"))?;
    guest.run(&format!("scsi_copy {SHARED} copy {hosts}"))?;
    guest.run(&format!("scsi_kernel_reserves copy {}", HOSTS[0]))?;
    guest.run(&format!("scsi_fence {SHARED} {hosts}"))?;
    guest.run(&format!("scsi_is_fenced {SHARED} {hosts}"))?;
    (0..2).try_for_each(|node| lab.kill(node))?;
    (0..2).try_for_each(|node| lab.start_again(node))?;
    guest.run(&format!("scsi_is_fenced {SHARED} {hosts}"))
}

/// What hosts see of a disk's options, of a registration for all ports, and of a deletion.
pub(super) fn options(lab: &mut Lab) -> anyhow::Result<()> {
    let csv = " --csv --space-threshold 1";
    let rdm = " --rdm --allow-initiator iqn.2026-01.test:guest";
    let mut guest = logged_in(lab, [("csv", csv), ("rdm", rdm)], &HOSTS[..2])?;
    let hosts = HOSTS[..2].join(" ");
    guest.run(&format!("scsi_registers_everywhere csv {hosts}"))?;
    guest.run(&format!("scsi_is_warned csv {}", HOSTS[0]))?;
    guest.run(&format!("scsi_has_one_identity rdm {hosts}"))?;

    lab.ask("disk create other 1GiB --rdm --allow-initiator iqn.2026-01.test:other")?;
    for disk in ["golden", "copy"] {
        lab.ask(&format!(
            "disk create {disk} 1GiB --block-size 4096 --deduplication"
        ))?;
        guest.run(&format!("scsi_discover {disk} {}", HOSTS.join(" ")))?;
        guest.run(&format!("scsi_log_in {disk} {}", HOSTS[0]))?;
    }
    guest.run(&format!("scsi_is_hidden other {}", HOSTS[0]))?;
    guest.run(&format!("echo {} > /tmp/token", lab.token()?))?;
    guest.run(&format!(
        "scsi_copies_by_reference golden copy {}",
        HOSTS[0]
    ))?;

    lab.ask("disk delete copy --force")?;
    guest.run(&format!("scsi_is_gone copy {}", HOSTS[0]))
}

/// A disk with a snapshot is deleted while its ext4 is mounted, and undeleted after every node was
/// killed. The former host is barred until it is admitted, and then finds both as they were.
pub(super) fn trash(lab: &mut Lab) -> anyhow::Result<()> {
    let host = HOSTS[0];
    lab.ask("disk create db 1GiB")?;
    let mut guest = lab.boot()?;
    guest.run("start_iscsid")?;
    guest.run(&format!("scsi_discover db {}", HOSTS.join(" ")))?;
    guest.run(&format!("scsi_log_in db {host}; scsi_make_ext4 db {host}"))?;
    guest.run("scsi_add_files first")?;
    lab.ask("snapshot create db first")?;
    guest.run("scsi_add_files second")?;

    lab.cluster.refused("disk delete db", "--force")?;
    lab.ask("disk delete db --force")?;
    guest.run(&format!("scsi_is_gone db {host}; scsi_abandon db"))?;
    (0..HOSTS.len()).try_for_each(|node| lab.kill(node))?;
    (lab.cluster.nodes.iter_mut()).try_for_each(Node::spawn)?;
    lab.cluster.wait_until_whole()?;

    lab.ask("disk undelete db")?;
    guest.run(&format!("scsi_is_barred db {host}"))?;
    lab.ask("disk admit db --all")?;
    lab.ask("disk clone db@first earlier")?;
    for (disk, edition) in [("db", "second"), ("earlier", "first")] {
        guest.run(&format!(
            "scsi_eventually scsi_discover {disk} {}",
            HOSTS.join(" ")
        ))?;
        guest.run(&format!("scsi_log_in {disk} {host}"))?;
        guest.run(&format!("scsi_has_files {disk} {host} {edition}"))?;
    }
    Ok(())
}

/// Each node is killed in turn under load, so also the one whose path is in use. No write or read
/// fails, and every path returns.
pub(super) fn multipath(lab: &mut Lab) -> anyhow::Result<()> {
    let mut guest = logged_in(lab, [(PLAIN, ""), (SHARED, " --clustered")], &HOSTS)?;
    let on_both = |step: &str| format!("{step} {PLAIN}; {step} {SHARED}");
    let all_paths = format!("scsi_eventually scsi_has_paths {}", 2 * HOSTS.len());
    guest.run(&format!(
        "scsi_start_multipath {} {PLAIN} {SHARED}",
        HOSTS[0]
    ))?;
    guest.run(&all_paths)?;
    guest.run(&on_both("scsi_start_load"))?;
    guest.run(&on_both("scsi_await_load"))?;
    guest.run("multipath -ll")?;
    for node in 0..HOSTS.len() {
        lab.kill(node)?;
        guest.run(&on_both("scsi_await_load"))?;
        lab.start_again(node)?;
        guest.run(&all_paths)?;
    }
    guest.run(&on_both("scsi_check_load"))
}

/// pgbench runs on a thin disk of 1 TiB while each node is killed in turn: the holder, and the other
/// members of its write log. Its steps are in `tests/conformance/postgres.sh`.
pub(super) fn postgres(lab: &mut Lab) -> anyhow::Result<()> {
    lab.ask("disk create postgres 1TiB")?;
    let (mut guest, hosts) = (lab.boot()?, HOSTS.join(" "));
    let all_paths = format!("scsi_eventually scsi_has_paths {}", HOSTS.len());
    guest.run(&format!("echo {} > /tmp/token", lab.token()?))?;
    guest.run("start_iscsid")?;
    guest.run(&format!("scsi_discover postgres {hosts}"))?;
    guest.run(&format!("scsi_log_in postgres {hosts}"))?;
    guest.run(&format!("scsi_start_multipath {} postgres", HOSTS[0]))?;
    guest.run(&all_paths)?;
    guest.run("pg_create")?;
    guest.run("pg_start_load")?;
    for node in 0..HOSTS.len() {
        guest.run("scsi_await_load postgres")?;
        guest.run(&format!("pg_is_logged {hosts}"))?;
        lab.kill(node)?;
        guest.run("scsi_await_load postgres")?;
        lab.start_again(node)?;
        guest.run(&all_paths)?;
    }
    guest.run("pg_check")
}

//! The jobs in which two guests use one clustered disk, each through multipath with its default
//! settings. Their steps in the guests are in `tests/conformance/two_hosts.sh` and `scsi.sh`.

use anyhow::ensure;

use super::guest::Guest;
use super::lab::{HOSTS, Lab};
use crate::cluster::Mode::Exclusive;
use crate::cluster::holders;
use crate::e2e::step;

const DISK: &str = "shared";
/// The first block of each guest's load.
const REGIONS: [u32; 2] = [1 << 10, 1 << 20];
/// Each guest's reservation key.
const KEYS: [&str; 2] = ["a", "b"];

/// Both guests find the same node without any configuration, so that the disk becomes exclusive.
pub(super) fn steering(lab: &mut Lab) -> anyhow::Result<()> {
    let mut guests = boot(lab)?;
    log_in(&mut guests[0], HOSTS)?;
    start_load(&mut guests[0], REGIONS[0])?;
    let holder = await_sole_holder(lab)?;

    // A host that ignored the ports' states would use the path that it found first.
    let mut hosts = HOSTS;
    hosts.rotate_left((holder + 1) % HOSTS.len());
    log_in(&mut guests[1], hosts)?;
    start_load(&mut guests[1], REGIONS[1])?;
    on_both(
        &mut guests,
        &format!("two_hosts_uses {DISK} {}", HOSTS[holder]),
    )?;
    let later = await_sole_holder(lab)?;
    ensure!(later == holder, "the disk has moved to {}", HOSTS[later]);
    check_each_other(&mut guests)?;
    let shown = lab.ask(&format!("disk show {DISK}"))?;
    let is_exclusive = holders(&shown).is_some_and(|(mode, _)| mode == Exclusive);
    ensure!(is_exclusive, "the loads have shared the disk: {shown}");
    stop_loads(&mut guests)
}

/// Both guests write under one reservation while each node is killed in turn, the sole holder
/// first. Then one fences the other.
pub(super) fn reservations(lab: &mut Lab) -> anyhow::Result<()> {
    let mut guests = boot(lab)?;
    let paths = format!("{DISK} {}", HOSTS.join(" "));
    for guest in &mut guests {
        log_in(guest, HOSTS)?;
    }
    let [first, second] = &mut guests;
    first.run(&format!("two_hosts_register {} {paths}", KEYS[0]))?;
    first.run(&format!("two_hosts_reserve {} {paths}", KEYS[0]))?;
    second.run(&format!("two_hosts_cannot_write {paths}"))?;
    second.run(&format!("two_hosts_register {} {paths}", KEYS[1]))?;
    for (guest, region) in guests.iter_mut().zip(REGIONS) {
        start_load(guest, region)?;
    }

    let holder = await_sole_holder(lab)?;
    for node in (holder..).take(HOSTS.len()).map(|node| node % HOSTS.len()) {
        lab.kill(node)?;
        check_each_other(&mut guests)?;
        lab.start_again(node)?;
        on_both(&mut guests, &all_paths())?;
    }
    stop_loads(&mut guests)?;

    let [first, second] = &mut guests;
    second.run(&format!(
        "two_hosts_preempt {} {} {paths}",
        KEYS[1], KEYS[0]
    ))?;
    first.run(&format!("two_hosts_cannot_write {paths}"))?;
    second.run(&format!("two_hosts_publish {DISK} {}", REGIONS[1]))?;
    first.run(&format!("two_hosts_check {DISK} {}", REGIONS[1]))
}

/// Creates the disk, and boots two guests with different initiator names.
fn boot(lab: &Lab) -> anyhow::Result<[Guest; 2]> {
    lab.ask(&format!(
        "disk create {DISK} 1GiB --block-size 512 --clustered"
    ))?;
    let mut guests = lab.boot_two()?;
    for (guest, key) in guests.iter_mut().zip(KEYS) {
        guest.run(&format!("start_iscsid iqn.2026-01.test:{key}"))?;
    }
    Ok(guests)
}

/// Logs in at `hosts` in their order, and starts multipath.
fn log_in(guest: &mut Guest, hosts: [&str; 3]) -> anyhow::Result<()> {
    guest.run(&format!("scsi_discover {DISK} {}", HOSTS.join(" ")))?;
    guest.run(&format!("scsi_log_in {DISK} {}", hosts.join(" ")))?;
    guest.run(&format!("scsi_start_multipath {} {DISK}", hosts[0]))?;
    guest.run(&all_paths())?;
    guest.run("multipath -ll")
}

fn all_paths() -> String {
    format!("scsi_eventually scsi_has_paths {}", HOSTS.len())
}

fn start_load(guest: &mut Guest, region: u32) -> anyhow::Result<()> {
    guest.run(&format!("scsi_start_load {DISK} {region}"))?;
    guest.run(&format!("scsi_await_load {DISK}"))
}

/// Linux reads the partition table through every path, so a login shares the disk for a minute or more.
fn await_sole_holder(lab: &Lab) -> anyhow::Result<usize> {
    step("the disk becomes exclusive", || {
        lab.cluster.wait_for(&format!("disk show {DISK}"), |shown| {
            let (_, names) = holders(shown).filter(|(mode, _)| *mode == Exclusive)?;
            lab.cluster.index_of(names.first()?).ok()
        })
    })
}

/// Both loads go on, and each guest reads all that the other has written so far.
fn check_each_other(guests: &mut [Guest; 2]) -> anyhow::Result<()> {
    on_both(guests, &format!("scsi_await_load {DISK}"))?;
    exchange(guests)
}

fn stop_loads(guests: &mut [Guest; 2]) -> anyhow::Result<()> {
    for (guest, region) in guests.iter_mut().zip(REGIONS) {
        guest.run(&format!("scsi_check_load {DISK} {region}"))?;
    }
    exchange(guests)
}

fn exchange(guests: &mut [Guest; 2]) -> anyhow::Result<()> {
    for (writer, region) in REGIONS.into_iter().enumerate() {
        guests[writer].run(&format!("two_hosts_publish {DISK} {region}"))?;
        guests[1 - writer].run(&format!("two_hosts_check {DISK} {region}"))?;
    }
    Ok(())
}

fn on_both(guests: &mut [Guest; 2], line: &str) -> anyhow::Result<()> {
    guests.iter_mut().try_for_each(|guest| guest.run(line))
}

//! The jobs `libvirt*`: two libvirt hosts follow the manual, while their guest verifies its writes.
//!
//! Invariant: the operator's commands and the disk's XML come from [`PAGE`]. The set-up and the
//! checks are in `tests/conformance/libvirt`.

use anyhow::Context as _;

use super::hypervisor::Hypervisor;
use super::lab::{HOSTS, Lab};
use crate::cluster::program;
use crate::repository;

const PAGE: &str = "docs/integrations/libvirt.md";
const AWAIT_LOAD: &str = "in_guest await_load";

/// The page as it is written: a clustered disk over iSCSI with CHAP, and a node for each host.
pub(super) fn clustered(lab: &mut Lab) -> anyhow::Result<()> {
    let [first, second] = &start_hosts(lab)?;
    first.run(&commands("Import an image")?)?;
    clone_image(lab, first, "Give a guest a clone")?;
    first.run(&commands("Define the secret")?)?;
    start_guest(first)?;
    first.run("in_guest mark")?;
    first.run(&commands("Take a snapshot")?)?;
    first.run("in_guest mark")?;

    first.refused(&migration_to(second)?, "Secret not found")?;
    second.run(&commands("Define the secret")?)?;
    there_and_back(first, second, HOSTS[1])?;

    lab.kill(0)?;
    lab.start_again(0)?;
    first.run(AWAIT_LOAD)?;
    first.run(&commands("Grow the disk")?)?;
    first.run("[ $(in_guest sectors) = $((40 * 2**30 / 512)) ]")?;

    first.run("check_disk; check_golden")?;
    lab.ask("disk clone vm1@nightly restored")?;
    first.run("check_snapshot restored")
}

/// Over iSCSI an ordinary disk needs both hosts at one node, where they share an initiator name.
pub(super) fn ordinary(lab: &mut Lab) -> anyhow::Result<()> {
    let [first, second] = &start_hosts(lab)?;
    import_ordinary(first)?;
    clone_image(lab, first, "Give a guest a clone")?;
    for host in [first, second] {
        host.run(&commands("Define the secret")?)?;
    }
    start_guest(first)?;

    first.refused(&migration_to(second)?, "NOT READY")?;
    first.run(AWAIT_LOAD)?;
    choose_node(second, HOSTS[0])?;
    there_and_back(first, second, HOSTS[0])?;

    lab.kill(0)?;
    choose_node(first, HOSTS[1])?;
    first.run(AWAIT_LOAD)?;
    first.run("check_disk; check_golden")
}

/// Over NBD an ordinary disk follows the guest from node to node.
pub(super) fn nbd(lab: &mut Lab) -> anyhow::Result<()> {
    let [first, second] = &start_hosts(lab)?;
    import_ordinary(first)?;
    clone_image(lab, first, "NBD instead of iSCSI")?;
    start_guest(first)?;
    there_and_back(first, second, HOSTS[1])?;

    lab.kill(0)?;
    first.run("until [ $(virsh domstate vm1) = paused ]; do sleep 1; done")?;
    lab.start_again(0)?;
    first.run("resume_guest")?;
    first.run(AWAIT_LOAD)?;
    first.run("check_disk; check_golden")
}

/// Starts two hosts that use different nodes, and makes the image.
fn start_hosts(lab: &Lab) -> anyhow::Result<[Hypervisor; 2]> {
    lab.give(&program().canonicalize()?, "bin/hedgerow")?;
    let hosts = [Hypervisor::start(lab, 1)?, Hypervisor::start(lab, 2)?];
    for (host, node) in hosts.iter().zip(HOSTS) {
        choose_node(host, node)?;
    }
    hosts[0].run("make_image")?;
    Ok(hosts)
}

fn choose_node(host: &Hypervisor, address: &str) -> anyhow::Result<()> {
    let append = commands("Choose each host's node")?.replace(HOSTS[0], address);
    host.run(&format!("sed -i /hedgerow-portal/d /etc/hosts; {append}"))
}

fn import_ordinary(host: &Hypervisor) -> anyhow::Result<()> {
    host.run(&commands("Import an image")?.replace(" --clustered", ""))
}

/// Makes the guest's disk and XML as the section `heading` says.
fn clone_image(lab: &Lab, host: &Hypervisor, heading: &str) -> anyhow::Result<()> {
    host.run(&commands(heading)?)?;
    std::fs::write(lab.folder.join("home/disk.xml"), block(heading, "xml")?)?;
    host.run("make_domain")
}

fn start_guest(host: &Hypervisor) -> anyhow::Result<()> {
    host.run(&commands("Start the guest")?)?;
    host.run("in_guest start_load")?;
    host.run(AWAIT_LOAD)
}

/// Cancels one migration and completes two. `second` must reach the disk at `second_node`.
fn there_and_back(
    first: &Hypervisor,
    second: &Hypervisor,
    second_node: &str,
) -> anyhow::Result<()> {
    first.run("cancel_migration")?;
    first.run(AWAIT_LOAD)?;
    for (from, to, node) in [(first, second, second_node), (second, first, HOSTS[0])] {
        from.run(&migration_to(to)?)?;
        from.run("check_guest_left")?;
        to.run(&format!("{AWAIT_LOAD}; check_portal {node}"))?;
    }
    Ok(())
}

/// The hosts have no SSH server.
fn migration_to(host: &Hypervisor) -> anyhow::Result<String> {
    Ok(commands("Migrate")?.replace("ssh://host2", &format!("tcp://{}", host.name)))
}

fn commands(heading: &str) -> anyhow::Result<String> {
    block(heading, "sh")
}

/// The first block of `language` in the page's section `heading`, with the lab's addresses.
fn block(heading: &str, language: &str) -> anyhow::Result<String> {
    let page = std::fs::read_to_string(repository::root().join(PAGE))?;
    let (block, _) = page
        .split("\n## ")
        .find(|section| section.lines().next() == Some(heading))
        .and_then(|section| section.split_once(&format!("```{language}\n")))
        .and_then(|(_, rest)| rest.split_once("\n```"))
        .with_context(|| format!("{PAGE} has no {language} block below {heading:?}"))?;
    Ok(block.replace("10.0.0.", "10.0.2."))
}

//! The job `package`: the guest installs the Debian package, and runs its units under systemd.

use std::time::Duration;

use anyhow::Context as _;
use serde_json::Value;

use super::lab::Lab;
use super::root::Release;
use crate::cluster::{ask_node, program, wait_within};
use crate::dist;
use crate::e2e::{qemu, step};

const NODE: &str = "10.0.2.15:7100";
const DISK: &str = "nbd://10.0.2.15/docker-db";
const DISK_AT_VIRTUAL_ADDRESS: &str = "nbd://10.0.2.50/docker-db";
/// A node takes minutes to start under emulation.
const START_TIMEOUT: Duration = Duration::from_secs(900);

pub(super) fn service(lab: &mut Lab) -> anyhow::Result<()> {
    let (programs, out) = (program().with_file_name(""), lab.folder.join("dist"));
    let packages = step("make the packages", || dist::make(&programs, &out))?;
    lab.give(&packages.deb, "hedgerow.deb")?;
    lab.release = Release::Debian12;
    let mut guest = lab.boot()?;
    guest.run("package_start_systemd")?;
    guest.run("package_inside package_install")?;
    guest.run("package_inside package_start")?;
    until_it_works("create a disk", || {
        let create = [
            "disk",
            "create",
            "docker-db",
            "1GiB",
            "--replication-factor=1",
        ];
        let exists = |_| ask_node(NODE, &["disk", "show", "docker-db"]);
        ask_node(NODE, &create).or_else(exists).map(drop)
    })?;
    until_it_works("write", || qemu::io(DISK, &["write -P 7 0 1M"]))?;
    guest.run("package_inside package_kill")?;
    until_it_works("read", || qemu::io(DISK, &["read -P 7 0 1M"]))?;
    guest.run("package_inside package_upgrade")?;

    let token = ask_node(NODE, &["token", "create", "docker", "--role", "operator"])?;
    let token = token["secret"].as_str().context("a token has no secret")?;
    guest.run(&format!("package_inside 'package_start_plugin {token}'"))?;
    guest.run("volumes_until package_list_volumes")?;

    guest.run("package_inside package_pair")?;
    until_it_works("read at the virtual address", || {
        qemu::io(DISK_AT_VIRTUAL_ADDRESS, &["read -P 7 0 1M"])
    })?;
    guest.run("package_inside package_announced")?;
    guest.run("package_inside package_purge")
}

fn until_it_works(text: &str, attempt: impl Fn() -> anyhow::Result<()>) -> anyhow::Result<()> {
    let attempt = || {
        // The guest needs the processor more than the next attempt does.
        std::thread::sleep(Duration::from_secs(3));
        attempt().map(|()| Value::Null)
    };
    step(text, || wait_within(START_TIMEOUT, attempt, |_| Some(())))
}

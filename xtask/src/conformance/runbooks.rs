//! The job `runbooks`: the guest is the manual's first server and its host, with Debian's own kernel
//! and systemd. It follows the sections that need no second server.

use super::guest::Guest;
use super::lab::Lab;
use crate::cluster::program;
use crate::e2e::Manual;
use crate::{dist, repository};

/// Each heading, the number of its commands to skip, and what has to be done before them.
const SECTIONS: &[(&str, usize, &str)] = &[
    ("Install", 0, "runbook_plug_in /dev/sdb1"),
    ("The first node", 0, ""),
    ("A first disk", 0, ""),
    ("The web UI and the API", 0, ""),
    ("Mount it", 0, "runbook_become_host"),
    ("Set up a key file", 0, "runbook_check_mount"),
    ("Encryption", 0, ""),
    // One node has no file to copy.
    ("Rotate the master key", 2, ""),
    ("The owner of a directory", 0, ""),
    ("Backing up", 0, ""),
    ("Through the REST API and the web UI", 0, ""),
    ("On a schedule", 0, ""),
    (
        "Add a drive",
        0,
        "runbook_await_backups; runbook_plug_in /dev/sdc1",
    ),
    ("Replace a drive", 0, "runbook_plug_in /dev/sdd1"),
    ("Settings", 0, ""),
];

pub(super) fn first_server(lab: &mut Lab) -> anyhow::Result<()> {
    let package = dist::make_node_package(&program(), &lab.folder)?;
    let name = package.file_name().unwrap_or_default().to_string_lossy();
    lab.give(&package, &name)?;
    lab.give(
        &repository::root().join("tests/runbooks/accounts.sh"),
        "bin/accounts.sh",
    )?;
    let (manual, mut guest) = (Manual::read()?, lab.boot()?);
    guest.run("runbook_prepare; package_start_systemd")?;
    for (heading, skipped, before) in SECTIONS {
        if !before.is_empty() {
            guest.run(before)?;
        }
        for line in manual.lines(heading)?.iter().skip(*skipped) {
            if !line.text.contains(" ssh ") {
                follow(&mut guest, &line.text.replace("node-2", "node-1"))?;
            }
        }
    }
    Ok(())
}

fn follow(guest: &mut Guest, command: &str) -> anyhow::Result<()> {
    guest.run(&format!(
        "runbook_follow '{}'",
        command.replace('\'', r"'\''")
    ))?;
    match command.starts_with("sudo systemctl restart") {
        true => guest.run("runbook_follow 'hedgerow status --wait'"),
        false => Ok(()),
    }
}

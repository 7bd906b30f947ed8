//! A year of a secured cluster, by the manual: keys, backups, drives, an upgrade, and nodes that come
//! and go.

use std::path::Path;

use anyhow::{Context as _, ensure};
use serde_json::Value;

use super::manual::{SERVERS, Servers};
use super::{KEY_FILE, on_servers};
use crate::cluster::{CONVERGE_TIMEOUT, User, list, wait_for};
use crate::e2e::{qemu, step};

const GATEWAYS: &str = r#"printf '%s\n' '[nfs]' 'listen = "10.0.0.1"' '[s3]' 'listen = "10.0.0.1:7900"' \
    'region = "north"' >> /etc/hedgerow/node.toml"#;
const UPGRADE_SCRIPT: &str = "printf '#!/bin/sh\\nsudo dpkg -i hedgerow_*.deb && sudo systemctl restart hedgerow\\n' \
    > upgrade-and-restart; chmod +x upgrade-and-restart";

fn url(server: usize, disk: &str) -> String {
    format!("iscsi://10.0.0.{server}:3260/iqn.2026-11.io.hedgerow:{disk}/0")
}

pub(in crate::e2e) fn tell(folder: &Path) -> anyhow::Result<String> {
    on_servers(folder, "runbooks", |servers| {
        step(
            "nodes join with the first one's gateways and key service",
            || join(servers),
        )?;
        step("the master key is rotated", || rotate(servers))?;
        step("backups run by hand and on a schedule", || back_up(servers))?;
        step("a drive is added and replaced", || drives(servers))?;
        step("a node has its maintenance, and a shard is split", || {
            servers.follow("Settings", 2)?;
            servers.follow("Maintenance", 2)?;
            servers.follow("Split a shard", 2).map(drop)
        })?;
        step("the cluster is upgraded", || upgrade(servers))?;
        step("a fourth node is drained, and another one is lost", || {
            leave(servers)
        })?;
        step("the encrypted disk and its restored copy read back", || {
            qemu::io(&url(3, "db-1"), &["read -P 7 0 1M"])?;
            qemu::io(&url(2, "db-1-restored"), &["read -P 7 0 1M"])
        })
    })
}

/// The servers whose addresses `disk show` offers for the encrypted disk.
fn offered(servers: &Servers) -> anyhow::Result<Vec<usize>> {
    let shown = servers.ask("disk show db-1")?.to_string();
    Ok(Vec::from_iter(
        (1..=4).filter(|server| shown.contains(&url(*server, "db-1"))),
    ))
}

fn wait_for_alert(servers: &Servers, kind: &str, subject: &str) -> anyhow::Result<()> {
    let is_it = |alert: &Value| alert["kind"] == kind && alert["subject"] == subject;
    let is_raised = |status: &Value| list(status, "alerts").iter().any(is_it).then_some(());
    wait_for(|| servers.ask("status"), is_raised).with_context(|| format!("no alert {kind}"))
}

fn check_same_keys(servers: &Servers, server: usize, path: &str) -> anyhow::Result<()> {
    let own = servers.run(server, &format!("stat -c %a {path}; sha256sum < {path}"))?;
    let first = servers.run(1, &format!("echo 600; sha256sum < {KEY_FILE}"))?;
    ensure!(own == first, "{path} on node-{server}: {own}");
    Ok(())
}

/// A `cluster join` with a new token.
fn join_command(servers: &Servers) -> anyhow::Result<String> {
    let token = &servers.ask("cluster join-token")?["token"];
    Ok(format!("hedgerow cluster join {token}"))
}

/// Only node-1 has the new key, and node-2 is asked.
fn join_during_rotation(servers: &Servers) -> anyhow::Result<()> {
    let site = "--listen 10.0.0.5 --name late --pool p:2GiB --data-directory late";
    let join = join_command(servers)?;
    let join = format!("{join} {site} --config late.toml --connect 10.0.0.2:7100");
    servers.refused(2, &join, "is not overwritten")?;
    let within = format!("{join} --kms late/keys");
    servers.refused(2, &within, "within")?;
    servers.run(2, &format!("{join} --kms late.keys"))?;
    check_same_keys(servers, 2, "late.keys")
}

/// A proxy whose own configuration lacks `[kms]` gets both the table and the key file.
fn join_without_key_service(servers: &Servers) -> anyhow::Result<()> {
    let config = "/etc/hedgerow/node.toml";
    let forget = format!("rm {KEY_FILE}; sed -i '/kms]$/d; /^file = .*master.keys/d' {config}");
    let find_table = format!("grep -A 3 '^.kms.$' {config} | grep master.keys");
    servers.run(3, &forget)?;
    ensure!(servers.run(3, &find_table).is_err());
    servers.run(3, &join_command(servers)?)?;
    servers.run(3, &find_table)?;
    check_same_keys(servers, 3, KEY_FILE)
}

fn join(servers: &mut Servers) -> anyhow::Result<()> {
    servers.follow("The first node", 2)?;
    servers.ask("cluster set new-disks open")?;
    servers.run(1, GATEWAYS)?;
    // So node-2 has the key file before it joins, and node-3 does not.
    servers.follow("Set up a key file", 2)?;
    servers.follow("Further nodes", 2)?;
    servers.follow("Further nodes", 3)?;
    check_same_keys(servers, 3, KEY_FILE)?;
    servers.run(3, &format!("rm {KEY_FILE}"))?;
    for node in list(&servers.wait_until_whole()?, "nodes") {
        let gateways = &node["host"]["gateways"];
        ensure!(
            *gateways == serde_json::json!(["iscsi", "nfs", "s3"]),
            "{node}"
        );
    }
    servers.run(3, "grep north /etc/hedgerow/node.toml")?;
    let lines = servers.lines("Encryption")?;
    servers.follow_lines(&lines[..1], 2)?;
    qemu::io(&url(1, "db-1"), &["write -P 7 0 1M"])?;
    wait_for_alert(servers, "key_unavailable", "node-3")?;
    ensure!(offered(servers)? == [1, 2]);
    servers.run(3, &join_command(servers)?)?;
    servers.wait_until_healthy()?;
    ensure!(offered(servers)? == SERVERS);
    join_without_key_service(servers)?;
    servers.follow_lines(&lines[1..], 2)?;
    // Nothing is damaged yet, so these must leave the disk as it is. The scenario `corruption` has damage.
    servers.follow("Corrupt data", 2)?;
    servers.follow("A lost or corrupt write log", 2).map(drop)
}

fn rotate(servers: &mut Servers) -> anyhow::Result<()> {
    let before = servers.ask("kms status")?["master_key"].clone();
    let lines = servers.lines("Rotate the master key")?;
    let [refused, copy, repeated] = &lines[..] else {
        anyhow::bail!("the runbook has other steps: {lines:?}");
    };
    let error = servers
        .follow_line(refused, 1, 2)
        .err()
        .context("it was not refused")?;
    ensure!(format!("{error:#}").contains("node-3"), "{error:#}");
    join_during_rotation(servers)?;
    servers.follow_line(copy, 1, 2)?;
    servers.follow_line(copy, 1, 3)?;
    servers.follow_line(repeated, 1, 2)?;
    ensure!(servers.ask("kms status")?["master_key"] != before);
    Ok(())
}

fn back_up(servers: &mut Servers) -> anyhow::Result<()> {
    let add = "hedgerow backup target add offsite";
    servers.refused(
        1,
        &format!("{add} /mnt/nosuch/dir"),
        "on node-3, /mnt/nosuch",
    )?;
    servers.refused(
        1,
        &format!("{add} /mnt/backups"),
        "cannot write to /mnt/backups",
    )?;
    servers.refused(
        1,
        &format!("{add} /var/lib/hedgerow/own"),
        "does not see the same repository",
    )?;
    for server in SERVERS {
        servers.follow_on("The owner of a directory", server)?;
        servers.wait_until_healthy()?;
    }
    // The schedules then share a repository and its chunks with what root has written.
    servers.follow("Backing up", 2)?;
    servers.follow("Through the REST API and the web UI", 2)?;
    servers.follow("On a schedule", 2)?;
    let has_run = |schedules: &Value| {
        let all = list(schedules, "schedules");
        let has_backup = |it: &&Value| it["last_good"].is_string();
        (all.iter().filter(has_backup).count() >= 2).then_some(())
    };
    wait_for(|| servers.ask("backup schedule list"), has_run)?;
    servers.follow("Back the metadata up", 2)?;
    servers.wait_until_healthy()
}

fn drives(servers: &mut Servers) -> anyhow::Result<()> {
    servers.server(2).plug_in("/dev/sdc1")?;
    servers.follow("Add a drive", 2)?;
    servers.server(2).plug_in("/dev/sdd1")?;
    servers.follow("Replace a drive", 2)?;
    let listed = servers.follow("Drives", 2)?;
    ensure!(listed.contains("pool-7"), "{listed}");
    servers.wait_until_healthy()
}

fn upgrade(servers: &mut Servers) -> anyhow::Result<()> {
    for server in SERVERS {
        servers.run_as(User::Administrator, server, UPGRADE_SCRIPT)?;
    }
    for line in servers.lines("Upgrade")? {
        if !line.text.contains("--roll") || line.text.contains("--exec") {
            servers.follow_line(&line, 1, 2)?;
            continue;
        }
        let mut roll = servers.start_in_terminal(1, &line.text)?;
        for _ in SERVERS {
            let named = roll.wait_line("restart node-", CONVERGE_TIMEOUT)?;
            let server = named.get(..1).context("no number")?.parse()?;
            servers.run_as(User::Administrator, server, "./upgrade-and-restart")?;
        }
        roll.finish(CONVERGE_TIMEOUT)?;
        servers.note_followed(&line);
    }
    servers.wait_until_healthy()
}

fn join_fourth(servers: &mut Servers) -> anyhow::Result<()> {
    servers.follow("Further nodes", 4)?;
    servers.wait_until_healthy()
}

fn leave(servers: &mut Servers) -> anyhow::Result<()> {
    servers.add(4)?;
    join_fourth(servers)?;
    servers.follow("Drain and remove a node", 2)?;
    servers.wait_until_removed(4)?;
    servers.erase(4, true)?;
    servers.run(4, "rm /etc/hedgerow/node.toml")?;
    join_fourth(servers)?;

    // Its containers are spread over all nodes, and not put on the one drive that was added as an HDD.
    servers
        .ask("disk create single 32GiB --replication-factor 1 --residence flash --allow-ip any")?;
    let writes = Vec::from_iter((0..32).map(|gib| format!("write {gib}G 4k")));
    qemu::io(
        &url(1, "single"),
        &Vec::from_iter(writes.iter().map(String::as_str)),
    )?;
    servers.kill(4)?;
    wait_for_alert(servers, "data_unavailable", "")?;
    servers.follow("Some data has no copy", 2)?;
    wait_for_alert(servers, "data_lost", "")
}

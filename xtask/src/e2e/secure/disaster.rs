//! A secured cluster with an encrypted disk, a share and a bucket loses two of its three servers, and is
//! recovered with the commands of the runbook.

use std::path::Path;

use anyhow::{Context as _, ensure};
use serde_json::Value;

use super::manual::Servers;
use super::{on_servers, wait_for_key};
use crate::cluster::User;
use crate::e2e::{image, step};

/// The first server also serves NFS and S3, and so do those that join.
const SECTIONS: &str = "printf '%s\\n' '[nfs]' 'listen = \"10.0.0.1:12049\"' \\
    '[s3]' 'listen = \"10.0.0.1:19000\"' 'https = false' >> /etc/hedgerow/node.toml";
const DISK: &str = "iscsi://10.0.0.1:3260/iqn.2026-11.io.hedgerow:db/0";
const FILE: &str = "'nfs://10.0.0.1/files/report?nfsport=12049&mountport=12049'";
const RCLONE: &str = "rclone --s3-provider Other --s3-env-auth --s3-endpoint http://10.0.0.1:19000";

pub(in crate::e2e) fn tell(folder: &Path) -> anyhow::Result<String> {
    std::fs::write(folder.join("noise"), image::noise(69, 8 << 20))?;
    on_servers(folder, "disaster", |servers| {
        step("three servers hold a disk, a share and a bucket", || {
            fill(servers)
        })?;
        let former = servers.ask("status")?["cluster"].clone();
        step("two are lost, and status says what to do", || {
            servers.kill(2)?;
            servers.kill(3)?;
            let advice = "without node-2, node-3: start these nodes. If they are lost for good, see \
                          `hedgerow recover";
            servers.refused(1, "hedgerow status", advice)?;
            servers.refused(1, "hedgerow recover plan", "--recovery")
        })?;
        step("they return, and all three die under a busy disk", || {
            servers.start_all(&[2, 3])?;
            servers.wait_until_whole()?;
            keep_log_open(servers)?;
            // The disk's node goes first, or it would drain its log as far as it can.
            (1..=3).try_for_each(|server| servers.kill(server))?;
            stop_writer(servers)
        })?;
        step("the runbook recovers the cluster", || recover(servers))?;
        step("the survivor alone serves all data", || {
            servers.run(1, "hedgerow disk admit db --all")?;
            confirm(servers)?;
            compare(servers)
        })?;
        step("a lost node that returns stops", || {
            let printed = servers.start_removed(2)?;
            ensure!(printed.contains("hedgerow recover"), "{printed}");
            Ok(())
        })?;
        step(
            "two empty servers join, and the recovery is finished",
            || {
                for server in [2, 3] {
                    servers.erase(server, true)?;
                    servers.run(server, "rm /etc/hedgerow/{node.toml,master.keys}")?;
                    servers.follow("Further nodes", server)?;
                }
                let status = servers.wait_until_whole()?;
                ensure!(
                    status["held"] == true && status["cluster"] != former,
                    "{status}"
                );
                servers.follow("Finish", 2)?;
                servers.wait_until_healthy()
            },
        )?;
        step("all data is equal, and can be written", || {
            compare(servers)?;
            servers.run(
                1,
                &format!(
                    "qemu-io -f raw -c 'write -P 7 0 1M' -c 'sleep 200' -c 'read -P 7 0 1M' {DISK}"
                ),
            )?;
            servers
                .run(
                    1,
                    &format!("{RCLONE} copyto /srv/test/noise :s3:photos/later"),
                )
                .map(drop)
        })
    })
}

fn fill(servers: &mut Servers) -> anyhow::Result<()> {
    servers.follow("The first node", 2)?;
    servers.run(1, SECTIONS)?;
    servers.restart(1)?;
    servers.follow("Further nodes", 2)?;
    servers.follow("Further nodes", 3)?;
    servers.wait_until_whole()?;
    wait_for_key(servers)?;
    servers.ask("disk create db 8MiB --encryption --allow-ip 10.0.0.0/24")?;
    servers
        .ask("disk create files 1GiB --type nfs --export 10.0.0.0/24,no-root-squash,insecure")?;
    servers.ask("bucket create photos")?;
    servers.run_as(User::Root, 1, "chown hedgerow /mnt/backups")?;
    servers.ask("cluster credential create ana --role admin --output ana.pem")?;
    let key = servers.ask("key create test")?;
    let script = format!(
        "export AWS_ACCESS_KEY_ID={} AWS_SECRET_ACCESS_KEY={}
        qemu-img convert -n -f raw -O raw /srv/test/noise {DISK}
        hedgerow backup metadata create /mnt/backups
        nfs-cp /srv/test/noise {FILE}
        {RCLONE} copyto /srv/test/noise :s3:photos/cat",
        key["id"], key["secret"]
    );
    servers.run(1, &script)?;
    servers.wait_until_whole().map(drop)
}

/// Has a host write the disk's first block again and again, until `stop_writer`.
fn keep_log_open(servers: &Servers) -> anyhow::Result<()> {
    let script = format!(
        ": >writes
        (yes 'write -s /srv/test/noise 0 4k' | qemu-io -f raw {DISK}) </dev/null >writes 2>&1 &
        until [ $(grep -c wrote writes) -ge 100 ]; do kill -0 $! || {{ head writes; false; }}; sleep 0.1; done"
    );
    servers.run(1, &script).map(drop)
}

/// The host of `keep_log_open` would reconnect after the recovery, and overwrite what later steps check.
fn stop_writer(servers: &Servers) -> anyhow::Result<()> {
    let script = "pkill -KILL -x qemu-io
        while pgrep -x qemu-io; do sleep 0.1; done";
    servers.run(1, script).map(drop)
}

fn recover(servers: &mut Servers) -> anyhow::Result<()> {
    servers.follow("Start recovery mode", 2)?;
    servers.refused(
        1,
        "hedgerow recover plan --lost node-2",
        "--lost node-2,node-3",
    )?;
    // The backup is older than the replicas, but is decrypted and checked all the same.
    servers.follow("With a backup of the metadata", 2)?;
    servers.follow("Plan and apply", 2)?;
    servers.interrupt()?;
    servers.follow("Start the survivors", 2)?;
    let doctor = servers.run(1, "hedgerow doctor || true")?;
    ensure!(doctor.contains("hedgerow recover finish"), "{doctor}");
    let report = servers.ask("recover report")?;
    let disks = report["recovery"]["disks"].as_array().context("no disks")?;
    let is_whole = |disk: &Value| disk["lost_bytes"] == 0 && disk["verdict"] == "possibly stale";
    ensure!(disks.len() == 3 && disks.iter().all(is_whole), "{report}");
    Ok(())
}

/// Only the credential that has applied the recovery works until the others are confirmed.
fn confirm(servers: &mut Servers) -> anyhow::Result<()> {
    const AS_ANA: &str = "hedgerow disk list --credential ana.pem";
    servers.refused(1, AS_ANA, "hedgerow recover confirm")?;
    let listing = format!("{RCLONE} --retries 1 ls :s3:photos");
    servers.refused(1, &listing, "hedgerow recover confirm access-key")?;
    servers.follow("Confirm tokens, keys and certificates", 2)?;
    // A gateway caches a key for a second.
    servers.run(1, &format!("{AS_ANA}; sleep 2")).map(drop)
}

fn compare(servers: &Servers) -> anyhow::Result<()> {
    let script = format!(
        "qemu-img compare -f raw -F raw /srv/test/noise {DISK}
        nfs-cat {FILE} | cmp - /srv/test/noise
        {RCLONE} cat :s3:photos/cat | cmp - /srv/test/noise"
    );
    servers.run(1, &script).map(drop)
}

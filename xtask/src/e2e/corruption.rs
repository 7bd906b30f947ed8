//! Three processes; a blob is corrupt in more pools than its policy survives, as copies and as fragments.

use std::os::unix::fs::FileExt as _;
use std::path::Path;

use anyhow::ensure;
use serde_json::{Value, json};

use super::erasure::await_coded;
use super::scrub::{flushed_blob, scrub};
use super::{qemu, step};
use crate::cluster::Gateway::Iscsi;
use crate::cluster::{Cluster, list};

const OFFSET: u64 = 4 << 20;
const BYTES: u64 = 256 << 10;
/// Each disk with its policy, and the byte that fills its blob.
const DISKS: [(&str, &str, u8); 3] = [
    ("copied", "", 0xa7),
    ("coded", " --erasure 2+1 --erasure-after 1s", 0xb3),
    ("intact", "", 0xc5),
];
/// Fills a last, small write. Once that is flushed, so is all that was in the journal before it.
const MARKER: u8 = 0xd9;
const AFFECTED: [&str; 3] = ["clone", "coded", "copied"];

pub(super) fn tell(folder: &Path) -> anyhow::Result<String> {
    let cluster = step("start three nodes, write, and clone", || start(folder))?;
    step("corrupt every copy, and both data fragments", || {
        for (_, _, pattern) in &DISKS[..2] {
            for node in &cluster.nodes {
                corrupt(&node.data_directory, *pattern)?;
            }
        }
        scrub(&cluster, "scrub", false).map(drop)
    })?;
    step("health and `disk damage` name the data", || {
        check_reported(&cluster)
    })?;
    step("`--accept-loss` marks it as lost", || give_up(&cluster))?;
    step("overwriting and deleting it restores health", || {
        cluster.ask("disk delete clone --purge")?;
        cluster.ask("snapshot delete copied@before")?;
        for (name, ..) in &DISKS[..2] {
            let commands = ["write", "read"].map(|verb| format!("{verb} -P 1 {OFFSET} {BYTES}"));
            qemu::io(&cluster.url(name)?, &[&commands[0], &commands[1]])?;
        }
        cluster.wait_until("status", |status| critical_disks(status).is_empty())?;
        cluster.wait_until("disk damage", |found| found["damage"] == json!([]))
    })?;
    Ok("3 affected disks reported".to_owned())
}

fn start(folder: &Path) -> anyhow::Result<Cluster> {
    let cluster = Cluster::plan(folder).serve(0, &[Iscsi]).start()?;
    for (name, policy, pattern) in DISKS {
        cluster.ask(&format!("disk create {name} 1GiB{policy}"))?;
        let write = format!("write -P {pattern} {OFFSET} {BYTES}");
        qemu::io(&cluster.url(name)?, &[&write])?;
        if !policy.is_empty() {
            await_coded(&cluster, "disk", name, BYTES)?;
        }
    }
    cluster.ask("snapshot create copied before")?;
    cluster.ask("disk clone copied@before clone")?;
    qemu::io(
        &cluster.url("intact")?,
        &[&format!("write -P {MARKER} 0 64k")],
    )?;
    cluster.wait_until_whole()?;
    Ok(cluster)
}

/// Flips a byte in every sector of the node's extent files that is filled with `pattern`.
fn corrupt(node: &Path, pattern: u8) -> anyhow::Result<()> {
    flushed_blob(node, MARKER)?;
    for entry in std::fs::read_dir(node.join("pool-0/extents"))? {
        let mut options = std::fs::File::options();
        let file = options.read(true).write(true).open(entry?.path())?;
        let mut bytes = vec![0; 4 << 20];
        let length = file.read_at(&mut bytes, 0)?;
        for (offset, sector) in (0..).step_by(512).zip(bytes[..length].chunks(512)) {
            if sector == [pattern; 512] {
                file.write_all_at(&[!pattern], offset)?;
            }
        }
    }
    Ok(())
}

fn critical_disks(status: &Value) -> Vec<&str> {
    let disks = list(status, "disk_health").iter();
    let critical = disks.filter(|disk| disk["health"] == "critical");
    let mut names = Vec::from_iter(critical.filter_map(|disk| disk["name"].as_str()));
    names.sort_unstable();
    names
}

/// The corrupt range, before or after it is given up.
fn only_range(is_lost: bool) -> Value {
    json!([{ "offset": OFFSET, "length": BYTES, "is_lost": is_lost, "is_corrupt": !is_lost }])
}

fn check_reported(cluster: &Cluster) -> anyhow::Result<()> {
    let expected = only_range(false);
    for name in AFFECTED {
        let shown = cluster.ask(&format!("disk show {name}"))?;
        let health = &shown["disk"]["health"];
        ensure!(health == "critical", "the health of {name} is {health}");
        let found = cluster.ask(&format!("disk damage {name}"))?;
        ensure!(found["damage"][0]["ranges"] == expected, "{name}: {found}");
    }
    let found = cluster.ask("disk damage")?;
    let mut names = list(&found, "damage").iter().map(|it| &it["name"]);
    ensure!(names.any(|it| it == "copied@before"), "{found}");
    let status = cluster.ask("status")?;
    ensure!(critical_disks(&status) == AFFECTED, "{status}");
    ensure!(cluster.ask("disk damage intact")?["damage"] == json!([]));
    Ok(())
}

fn give_up(cluster: &Cluster) -> anyhow::Result<()> {
    cluster.ask("disk damage --accept-loss --yes")?;
    let expected = only_range(true);
    for name in AFFECTED {
        let found = cluster.ask(&format!("disk damage {name}"))?;
        ensure!(found["damage"][0]["ranges"] == expected, "{name}: {found}");
    }
    let (url, [lost, beside]) = (cluster.url("copied")?, [OFFSET, OFFSET + BYTES]);
    let read = qemu::io(&url, &[&format!("read {lost} 4k")]);
    ensure!(read.is_err(), "lost data was read");
    qemu::io(&url, &[&format!("read -P 0 {beside} 4k")])?;
    cluster
        .wait_until("status", |status| status["damaged"] == 0)
        .map(drop)
}

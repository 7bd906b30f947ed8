//! Three processes; bytes in the files of their pools are flipped, and `hedgerow scrub` reports it.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use serde_json::Value;

use super::{qemu, step};
use crate::cluster::Gateway::Iscsi;
use crate::cluster::{CONVERGE_TIMEOUT, Cluster};
use crate::run::collected;

/// The test writes far less, so its blobs lie within so much of the start of a segment.
const SEARCHED_BYTES: usize = 4 << 20;
/// Each fills one blob.
const PATTERNS: [u8; 2] = [0xa7, 0xb3];

pub(super) fn tell(folder: &Path) -> anyhow::Result<String> {
    let (mut cluster, url) = step("start three nodes, write two blobs", || start(folder))?;
    let (file, offset) = step("wait for the flush", || {
        flushed_blob(&cluster.nodes[1].data_directory, PATTERNS[0])
    })?;
    step("a sound cluster passes", || {
        let report = scrub(&cluster, "scrub", true)?;
        check(&report, [6, 0, 0, 0, 0])
    })?;
    step("a damaged copy is found and repaired", || {
        file.write_all_at(&[!PATTERNS[0]], offset)?;
        check(&scrub(&cluster, "scrub", true)?, [6, 1, 1, 0, 0])?;
        check(&scrub(&cluster, "scrub --status", true)?, [6, 1, 1, 0, 0])?;
        let again = scrub(&cluster, "scrub --node node-2", true)?;
        check(&again, [2, 0, 0, 0, 0])?;
        qemu::io(&url, &[&format!("read -P {} 0 64k", PATTERNS[0])])
    })?;
    step("damaged metadata on two running nodes is repaired", || {
        (cluster.nodes[1..].iter()).try_for_each(|node| damage_states(&node.data_directory))?;
        // The periodic scrub may have been first, so only the outcome is certain.
        let report = scrub(&cluster, "scrub", true)?;
        ensure!(
            report["metadata"][1]["replicas_checked"].as_u64() > Some(1),
            "{report}"
        );
        check(&scrub(&cluster, "scrub", true)?, [6, 0, 0, 0, 0])
    })?;
    step("and on two stopped nodes", || {
        for node in &mut cluster.nodes[1..] {
            node.terminate()?;
            damage_states(&node.data_directory)?;
        }
        for node in &mut cluster.nodes[1..] {
            node.start()?;
        }
        cluster.wait_until("status", |status| status["health"] == "ok")?;
        qemu::io(&url, &[&format!("read -P {} 1M 64k", PATTERNS[1])])
    })?;
    step("a node that is stopped is named", || {
        cluster.nodes[2].terminate()?;
        let report = scrub(&cluster, "scrub", false)?;
        let pool = &report["pools"][2];
        ensure!(pool["node"] == "node-3" && pool["reason"].is_string());
        check(&report, [4, 0, 0, 0, 1])
    })?;
    Ok("1 damaged copy repaired".to_owned())
}

fn start(folder: &Path) -> anyhow::Result<(Cluster, String)> {
    let cluster = Cluster::plan(folder).serve(0, &[Iscsi]).start()?;
    cluster.ask("disk create volume 1GiB")?;
    let url = cluster.url("volume")?;
    for (index, pattern) in PATTERNS.iter().enumerate() {
        qemu::io(&url, &[&format!("write -P {pattern} {index}M 64k")])?;
    }
    cluster.wait_until_whole()?;
    Ok((cluster, url))
}

/// Overwrites the first two pages of each state file, which hold both copies of its root.
fn damage_states(node: &Path) -> anyhow::Result<()> {
    for entry in std::fs::read_dir(node.join("pool-0/pages"))? {
        let path = entry?.path();
        if path.to_string_lossy().ends_with(".state.runs") {
            let file = File::options().write(true).open(path)?;
            file.write_all_at(&[0xff; 8192], 0)?;
        }
    }
    Ok(())
}

/// The report of `hedgerow scrub`, which must succeed or fail as `succeeds` says.
pub(super) fn scrub(cluster: &Cluster, line: &str, succeeds: bool) -> anyhow::Result<Value> {
    let finished = collected(cluster.command(line).arg("--json"))?;
    let (status, text) = (finished.status, finished.text);
    ensure!(status.success() == succeeds, "{status}: {text}");
    let report = text.lines().next().unwrap_or_default();
    serde_json::from_str(report).with_context(|| text.clone())
}

fn check(report: &Value, expected: [u64; 5]) -> anyhow::Result<()> {
    let keys = [
        "blobs_checked",
        "damaged",
        "repaired",
        "unrepaired",
        "not_checked",
    ];
    for (key, expected) in keys.into_iter().zip(expected) {
        ensure!(report[key] == expected, "{key} is not {expected}: {report}");
    }
    Ok(())
}

/// The extent file with the blob of `pattern`, and an offset within its payload, once it was flushed there.
/// Damage to the journal would race with the flush, which restores the blob from memory.
pub(super) fn flushed_blob(node: &Path, pattern: u8) -> anyhow::Result<(File, u64)> {
    let (end, run) = (Instant::now() + CONVERGE_TIMEOUT, [pattern; 512]);
    while Instant::now() < end {
        // The first flush creates the directory.
        let entries = std::fs::read_dir(node.join("pool-0/extents"));
        for entry in entries.into_iter().flatten() {
            let file = File::options().read(true).write(true).open(entry?.path())?;
            let mut bytes = vec![0; SEARCHED_BYTES];
            let length = file.read_at(&mut bytes, 0)?;
            let mut sectors = bytes[..length].chunks(run.len());
            if let Some(sector) = sectors.position(|sector| sector == run) {
                return Ok((file, u64::try_from(sector * run.len())?));
            }
        }
        std::thread::sleep(Duration::from_millis(200));
    }
    bail!("{}: the blob is in no extent file", node.display())
}

//! Three processes; bytes in the files of their pools are flipped, and `hedgerow scrub` reports it.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use serde_json::Value;

use super::cluster::{Node, ask_node, free_ports, program, url_of, wait_until, whole};
use super::{qemu, step};
use crate::run::collected;

/// The cluster forms within the time that a person waits for `dev`.
const FORM_TIMEOUT: Duration = Duration::from_secs(30);
/// A pool flushes its journal every 10 s.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(30);
/// The test writes far less, so its blobs lie within so much of the start of a segment.
const SEARCHED_BYTES: usize = 4 << 20;
/// Each fills one blob.
const PATTERNS: [u8; 2] = [0xa7, 0xb3];

pub(super) fn tell(folder: &Path) -> anyhow::Result<String> {
    let (mut nodes, url) = step("start three nodes, write two blobs", || start(folder))?;
    let address = nodes[0].address.clone();
    let (file, offset) = step("wait for the flush", || {
        flushed_blob(&folder.join(&nodes[1].name))
    })?;
    step("a sound cluster passes", || {
        let report = scrub(&address, &[], true)?;
        check(&report, [6, 0, 0, 0, 0])
    })?;
    step("a damaged copy is found and repaired", || {
        file.write_all_at(&[!PATTERNS[0]], offset)?;
        check(&scrub(&address, &[], true)?, [6, 1, 1, 0, 0])?;
        check(&scrub(&address, &["--status"], true)?, [6, 1, 1, 0, 0])?;
        let again = scrub(&address, &["--node", &nodes[1].name], true)?;
        check(&again, [2, 0, 0, 0, 0])?;
        qemu::io(&url, &[&format!("read -P {} 0 64k", PATTERNS[0])])
    })?;
    step("a node that is stopped is named", || {
        nodes[2].terminate()?;
        let report = scrub(&address, &[], false)?;
        let pool = &report["pools"][2];
        ensure!(pool["node"] == "node-3" && pool["reason"].is_string());
        check(&report, [4, 0, 0, 0, 1])
    })?;
    Ok("1 damaged copy repaired".to_owned())
}

fn start(folder: &Path) -> anyhow::Result<(Vec<Node>, String)> {
    let ports = free_ports(4)?.into_iter();
    let mut addresses: Vec<String> = ports.map(|port| format!("127.0.0.1:{port}")).collect();
    let mut portal = addresses.pop();
    let mut nodes = Vec::new();
    for number in 1..=3 {
        let portal = portal.take();
        let mut node = Node::configure(folder, number, &addresses, portal.as_deref())?;
        node.start()?;
        nodes.push(node);
    }
    let ask = |arguments: &[&str]| ask_node(&addresses[0], arguments);
    let wait_whole = || wait_until(FORM_TIMEOUT, || ask(&["status"]), |status| whole(status, 3));
    wait_whole()?;
    ask(&["disk", "create", "volume", "1GiB"])?;
    let list = || ask(&["disk", "list"]);
    let url = wait_until(FORM_TIMEOUT, list, |list| url_of(list, "volume"))?;
    for (index, pattern) in PATTERNS.iter().enumerate() {
        qemu::io(&url, &[&format!("write -P {pattern} {index}M 64k")])?;
    }
    wait_whole()?;
    Ok((nodes, url))
}

/// The report of `hedgerow scrub`, which must succeed or fail as `succeeds` says.
fn scrub(address: &str, arguments: &[&str], succeeds: bool) -> anyhow::Result<Value> {
    let mut command = Command::new(program());
    command.args(["scrub", "--json", "--connect", address]);
    let finished = collected(command.args(arguments))?;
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

/// The extent file with the first blob, and an offset within its payload, once it was flushed there.
/// Damage to the journal would race with the flush, which restores the blob from memory.
fn flushed_blob(node: &Path) -> anyhow::Result<(File, u64)> {
    let (end, run) = (Instant::now() + FLUSH_TIMEOUT, [PATTERNS[0]; 512]);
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

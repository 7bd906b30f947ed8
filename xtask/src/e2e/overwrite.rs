//! fio overwrites a small cluster that is 80 % live three times at random, and verifies each pass, through
//! snapshots that come and go and a `kill -9`.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::Value;

use super::cluster::{Node, ask_node, free_ports, wait_until, whole};
use super::step;
use crate::run::Background;

/// Most of it goes to the journal and the reserve.
const CAPACITY: &str = "1480MiB";
/// What a busy shard's page log, and the reserve for its growth, take of a new pool's room.
const METADATA_BYTES: u64 = 48 << 20;
const FORM_TIMEOUT: Duration = Duration::from_secs(60);
const PASS_TIMEOUT: Duration = Duration::from_secs(300);
/// A snapshot keeps what is overwritten while it lives, so it lives only so long.
const SNAPSHOT_LIFE: Duration = Duration::from_millis(300);

pub(super) fn tell(folder: &Path) -> anyhow::Result<String> {
    let (mut nodes, nbd) = step("start three small nodes", || start(folder))?;
    let address = nodes[0].address.clone();
    let ask = |arguments: &[&str]| ask_node(&address, arguments);
    let room = least_room(&ask(&["status"])?)? - METADATA_BYTES;
    let mebibytes = (room * 4 / 5) >> 20;
    let pass = |pattern: &str, block: &str, seed: u32| {
        let mut command = Command::new("fio");
        command.current_dir(folder).args([
            "--name=overwrite",
            "--ioengine=nbd",
            &format!("--uri=nbd://{nbd}/volume"),
            &format!("--rw={pattern}"),
            &format!("--bsrange={block}"),
            &format!("--randseed={seed}"),
            "--iodepth=16",
            "--verify=crc32c",
            "--verify_fatal=1",
        ]);
        Background::start("fio", &mut command)
    };
    step("fill four fifths", || {
        ask(&["disk", "create", "volume", &format!("{mebibytes}MiB")])?;
        let list = || ask(&["disk", "list"]);
        let is_exported = |list: &Value| list.to_string().contains("nbd://").then_some(());
        wait_until(FORM_TIMEOUT, list, is_exported)?;
        pass("write", "1m-1m", 0)?.finish(PASS_TIMEOUT)
    })?;
    step("overwrite it", || {
        pass("randwrite", "4k-32k", 1)?.finish(PASS_TIMEOUT)
    })?;
    step("again, while snapshots come and go", || {
        let mut fio = pass("randwrite", "4k-32k", 2)?;
        for name in ["first", "second", "third"] {
            ask(&["snapshot", "create", "volume", name])?;
            std::thread::sleep(SNAPSHOT_LIFE);
            ask(&["snapshot", "delete", "volume", name, "--yes"])?;
            std::thread::sleep(10 * SNAPSHOT_LIFE);
        }
        fio.finish(PASS_TIMEOUT)
    })?;
    step("again, while a node is killed and starts", || {
        let mut fio = pass("randwrite", "4k-32k", 3)?;
        std::thread::sleep(Duration::from_secs(2));
        nodes[2].kill()?;
        nodes[2].start()?;
        fio.finish(PASS_TIMEOUT)
    })?;
    step("every byte is there and accounted for", || {
        account(&address, mebibytes)
    })?;
    Ok(format!("{mebibytes} MiB in {} MiB of room", room >> 20))
}

/// Waits until each pool holds little more than the disk's `mebibytes`, and adds its parts up.
fn account(address: &str, mebibytes: u64) -> anyhow::Result<()> {
    let is_exact = |pool: &Value| {
        let live = pool["space"]["live_bytes"].as_u64();
        live.is_some_and(|live| (mebibytes..mebibytes * 21 / 20).contains(&(live >> 20)))
    };
    let is_settled = |status: &Value| {
        whole(status, 3)?;
        let pools = status["pools"].as_array()?;
        pools.iter().all(is_exact).then(|| pools.clone())
    };
    for pool in wait_until(
        2 * FORM_TIMEOUT,
        || ask_node(address, &["status"]),
        is_settled,
    )? {
        let parts = ["live", "metadata", "journal", "reserve"];
        let parts = parts.map(|part| pool["space"][format!("{part}_bytes")].as_u64());
        let parts = parts.into_iter().chain([pool["available_bytes"].as_u64()]);
        ensure!(
            parts.sum::<Option<u64>>() == pool["capacity_bytes"].as_u64(),
            "{pool}"
        );
    }
    Ok(())
}

fn least_room(status: &Value) -> anyhow::Result<u64> {
    let pools = status["pools"].as_array().into_iter().flatten();
    let least = pools.map(|pool| pool["available_bytes"].as_u64()).min();
    least
        .flatten()
        .with_context(|| format!("no room in {status}"))
}

/// The nodes, and the NBD address of the first.
fn start(folder: &Path) -> anyhow::Result<(Vec<Node>, String)> {
    let ports = free_ports(4)?.into_iter();
    let mut addresses: Vec<String> = ports.map(|port| format!("127.0.0.1:{port}")).collect();
    let (nbd, mut nodes) = (addresses.pop().expect("four ports"), Vec::new());
    for number in 1..=3 {
        let mut node = Node::configure(folder, number, &addresses, None)?;
        node.set_capacity(CAPACITY)?;
        if number == 1 {
            node.append(&format!("\n[nbd]\nlisten = \"{nbd}\"\n"))?;
        }
        node.start()?;
        nodes.push(node);
    }
    let status = || ask_node(&addresses[0], &["status"]);
    // A pool learns within seconds what Pages keeps in it.
    let has_metadata = |pool: &Value| pool["space"]["metadata_bytes"].as_u64() > Some(16 << 20);
    wait_until(FORM_TIMEOUT, status, |status| {
        whole(status, 3)?;
        status["pools"]
            .as_array()?
            .iter()
            .all(has_metadata)
            .then_some(())
    })?;
    Ok((nodes, nbd))
}

//! fio overwrites a small cluster that is 80 % live three times at random, and verifies each pass, through
//! snapshots that come and go and a `kill -9`. A last pass finds the pools nearly full.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::Value;

use super::step;
use crate::cluster::Gateway::Nbd;
use crate::cluster::{Cluster, list, wait_until, whole};
use crate::run::Background;
use crate::usage::loopback_bytes;

/// Most of it goes to the journal and the reserve.
const CAPACITY: &str = "1480MiB";
/// What a busy shard's state, and the reserve for its growth, take of a new pool's room.
const METADATA_BYTES: u64 = 48 << 20;
const PASS_TIMEOUT: Duration = Duration::from_secs(300);
/// Far more traffic than an idle cluster has, and a small part of a pass.
const UNDER_WAY_BYTES: u64 = 16 << 20;
/// A snapshot keeps what is overwritten while it lives, so it lives only so long.
const SNAPSHOT_LIFE: Duration = Duration::from_millis(300);
/// From here on writers are paced hardest, and bypass the write log.
const CRITICAL_PERCENT: u64 = 93;

pub(super) fn tell(folder: &Path) -> anyhow::Result<String> {
    let mut cluster = step("start three small nodes", || start(folder))?;
    let url = cluster.nodes[0].nbd_url("volume");
    let room = least_room(&cluster.ask("status")?)? - METADATA_BYTES;
    let mebibytes = (room * 4 / 5) >> 20;
    let fio = |pattern: &str, block: &str, seed: u32| {
        let mut command = Command::new("fio");
        command.current_dir(folder).args([
            "--name=overwrite",
            "--ioengine=nbd",
            &format!("--uri={url}"),
            &format!("--rw={pattern}"),
            &format!("--bsrange={block}"),
            &format!("--randseed={seed}"),
            "--iodepth=16",
            "--verify=crc32c",
            "--verify_fatal=1",
        ]);
        command
    };
    let pass = |pattern, block, seed| Background::start("fio", &mut fio(pattern, block, seed));
    step("fill four fifths", || {
        cluster.ask(&format!("disk create volume {mebibytes}MiB"))?;
        cluster.url("volume")?;
        pass("write", "1m-1m", 0)?.finish(PASS_TIMEOUT)
    })?;
    step("overwrite it", || {
        pass("randwrite", "4k-32k", 1)?.finish(PASS_TIMEOUT)
    })?;
    step("again, while snapshots come and go", || {
        let mut fio = under_way(|| pass("randwrite", "4k-32k", 2))?;
        for name in ["first", "second", "third"] {
            cluster.ask(&format!("snapshot create volume {name}"))?;
            std::thread::sleep(SNAPSHOT_LIFE);
            cluster.ask(&format!("snapshot delete volume {name} --yes"))?;
            std::thread::sleep(10 * SNAPSHOT_LIFE);
        }
        fio.finish(PASS_TIMEOUT)
    })?;
    step("again, while a node is killed and starts", || {
        let mut fio = under_way(|| pass("randwrite", "4k-32k", 3))?;
        cluster.nodes[2].kill()?;
        cluster.nodes[2].start()?;
        fio.finish(PASS_TIMEOUT)
    })?;
    step("every byte is there and accounted for", || {
        account(&cluster, mebibytes)
    })?;
    step("again, on pools that are nearly full", || {
        crowd(&cluster, folder)?;
        let mut command = fio("randwrite", "4k-32k", 4);
        Background::start("fio", command.arg("--io_size=32m"))?.finish(PASS_TIMEOUT)
    })?;
    Ok(format!("{mebibytes} MiB in {} MiB of room", room >> 20))
}

/// Fills a second disk until the pools are a little over [`CRITICAL_PERCENT`] full.
fn crowd(cluster: &Cluster, folder: &Path) -> anyhow::Result<()> {
    let status = cluster.ask("status")?;
    let used = status["pools"][0]["used_bytes"].as_u64();
    let (used, room) = (used.context("no used bytes")?, least_room(&status)?);
    let missing = ((used + room) * (CRITICAL_PERCENT + 1) / 100).saturating_sub(used);
    cluster.ask(&format!("disk create ballast {}MiB", (missing >> 20) + 1))?;
    cluster.url("ballast")?;
    let mut fill = Command::new("fio");
    fill.current_dir(folder)
        .args(["--name=ballast", "--ioengine=nbd", "--rw=write", "--bs=1m"])
        .arg(format!("--uri={}", cluster.nodes[0].nbd_url("ballast")));
    Background::start("fio", &mut fill)?.finish(PASS_TIMEOUT)?;
    let is_critical = |pool: &Value| pool["used_percent"].as_u64() >= Some(CRITICAL_PERCENT);
    cluster.wait_until("status", |status| {
        list(status, "pools").iter().any(is_critical)
    })?;
    Ok(())
}

/// Starts fio, and returns while it writes.
fn under_way(start: impl FnOnce() -> anyhow::Result<Background>) -> anyhow::Result<Background> {
    let goal = loopback_bytes()? + UNDER_WAY_BYTES;
    let fio = start()?;
    wait_until(|| Ok(loopback_bytes()? >= goal)).with_context(|| fio.tail())?;
    fio.must_run().context("the pass ended too early")?;
    Ok(fio)
}

/// Waits until each pool holds little more than the disk's `mebibytes`, and adds its parts up.
fn account(cluster: &Cluster, mebibytes: u64) -> anyhow::Result<()> {
    let is_exact = |pool: &Value| {
        let live = pool["space"]["live_bytes"].as_u64();
        live.is_some_and(|live| (mebibytes..mebibytes * 21 / 20).contains(&(live >> 20)))
    };
    let is_settled = |status: &Value| {
        whole(status, 3)?;
        let pools = status["pools"].as_array()?;
        pools.iter().all(is_exact).then(|| pools.clone())
    };
    for pool in cluster.wait_for("status", is_settled)? {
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

fn start(folder: &Path) -> anyhow::Result<Cluster> {
    let plan = Cluster::plan(folder).serve(0, &[Nbd]);
    let plan = plan.configure(.., |config| config.pools[0].capacity = CAPACITY);
    let cluster = plan.start()?;
    // A pool learns within seconds what Pages keeps in it.
    let has_metadata = |pool: &Value| pool["space"]["metadata_bytes"].as_u64() > Some(16 << 20);
    cluster.wait_until("status", |status| {
        whole(status, 3).is_some() && list(status, "pools").iter().all(has_metadata)
    })?;
    Ok(cluster)
}

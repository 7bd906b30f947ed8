//! The first hour of a newcomer: `hedgerow dev`, a file system copied onto its disk, a kill, a restart.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use serde_json::Value;

use super::{image, qemu, step};
use crate::cluster::{Dev, DevStart, START_TIMEOUT, free_ports, isolated, url_of};
use crate::repository;
use crate::run::expected;
use crate::usage::Usage;

/// Spans several rounds of heartbeats, lease renewals and polls.
const IDLE_WINDOW: Duration = Duration::from_secs(20);
/// Elections and the first duties after a start are over before the last of so many windows.
const IDLE_WINDOWS_MAX: usize = 2;
/// Timers wake an idle cluster about 220 times a second, on a fast and on a slow machine.
const IDLE_WAKE_UPS_PER_SECOND: f64 = 400.0;
/// Only a busy loop, which never sleeps, takes so much of a core. `cargo xtask bench` measures what
/// an idle release build takes.
const IDLE_PERCENT: f64 = 25.0;
const IDLE_MEBIBYTES: u64 = 300;

pub(super) fn tell(folder: &Path) -> anyhow::Result<String> {
    let image = step("make a file system of the tree", || image::make(folder, 0))?;
    let data = folder.join("data");
    let start = DevStart::new(&data, free_ports(1)?[0]);

    let mut dev = step("start hedgerow dev in an empty folder", || start.start())?;
    let first_start = dev.ready_after;
    let url = dev.url.clone();
    check_list(&dev.ask(&["disk", "list"])?, &url)?;
    check_status(&dev.ask(&["status"])?)?;
    check_free_space(&data, &dev.ask(&["status"])?)?;
    let connect = dev.process.wait_line("nvme connect ", START_TIMEOUT)?;
    step("connect as the printed command says", || {
        connect_over_nvme(folder, &connect)
    })?;
    step("make a disk, cut it, let it grow, delete it", || {
        lifecycle(&dev)
    })?;
    step("copy the image", || qemu::copy(&image, &url))?;
    step("read it back and compare", || {
        qemu::compare(&image, &url, image::IMAGE_BYTES)
    })?;
    step("patterns, discard and flush", || patterns(&url))?;

    step("kill -9, start", || {
        dev.process.kill()?;
        dev = start.start()?;
        Ok(())
    })?;
    let second_start = dev.ready_after;
    if dev.url != url {
        bail!("the URL changed from {url} to {}", dev.url);
    }
    step("compare", || {
        qemu::compare(&image, &url, image::IMAGE_BYTES)
    })?;
    step("patterns are still there", || patterns_survived(&url))?;

    step("the same command connects again", || {
        connect_over_nvme(folder, &connect)
    })?;

    step("Ctrl-C, start", || {
        dev.interrupt()?;
        dev = start.start()?;
        Ok(())
    })?;
    step("compare", || {
        qemu::compare(&image, &url, image::IMAGE_BYTES)
    })?;
    let cost = step("nobody does anything", || idle(dev.process.pid()))?;
    step("Ctrl-C", || dev.interrupt())?;
    step("the image is a sound file system", || image::check(&image))?;
    Ok(format!(
        "ready after {:.1} s, after kill -9 in {:.1} s; {cost}",
        first_start.as_secs_f64(),
        second_start.as_secs_f64()
    ))
}

/// The three nodes share one file system, so together they promise no more than its size.
fn check_free_space(data: &Path, status: &Value) -> anyhow::Result<()> {
    let mut df = isolated(data, "df");
    let table = expected(df.args(["--block-size=1", "--output=size"]).arg(data))?;
    let size: u64 = table.lines().last().unwrap_or_default().trim().parse()?;
    for key in ["capacity_bytes", "available_bytes"] {
        let promised = status[key].as_u64();
        ensure!(
            promised.is_some_and(|it| it <= size),
            "{key} is {promised:?} of {size}"
        );
    }
    Ok(())
}

/// `options` are those of `nvme connect`.
fn connect_over_nvme(folder: &Path, options: &str) -> anyhow::Result<()> {
    let mut python = isolated(folder, "python3");
    python.arg(repository::root().join("tests/nvme/connect.py"));
    let size: u64 = expected(python.args(options.split(' ')))?.trim().parse()?;
    ensure!(size == 10 << 30, "the namespace has {size} bytes");
    Ok(())
}

/// Waits until a cluster with an image on it that nobody uses costs no more than it may.
fn idle(pid: u32) -> anyhow::Result<String> {
    let early = (1..IDLE_WINDOWS_MAX).find_map(|_| measure_idle(pid).ok());
    early.map_or_else(|| measure_idle(pid), Ok)
}

fn measure_idle(pid: u32) -> anyhow::Result<String> {
    let before = Usage::of(pid)?;
    std::thread::sleep(IDLE_WINDOW);
    let after = Usage::of(pid)?;
    let percent = after.since(&before) / IDLE_WINDOW.as_secs_f64() * 100.0;
    let mebibytes = after.memory_bytes >> 20;
    let wake_ups = after.sleeps.saturating_sub(before.sleeps) as f64 / IDLE_WINDOW.as_secs_f64();
    let cost = format!(
        "idle {wake_ups:.0} wake-ups a second, {percent:.1} % of a core and {mebibytes} MiB"
    );
    if wake_ups > IDLE_WAKE_UPS_PER_SECOND || percent > IDLE_PERCENT || mebibytes > IDLE_MEBIBYTES {
        bail!(
            "{cost}; {IDLE_WAKE_UPS_PER_SECOND}, {IDLE_PERCENT} % and {IDLE_MEBIBYTES} MiB are allowed"
        );
    }
    Ok(cost)
}

/// Beyond the image. What is discarded reads as zeros, beside what is not.
fn patterns(url: &str) -> anyhow::Result<()> {
    qemu::io(
        url,
        &[
            "write -P 0xab 512M 1M",
            "read -P 0xab 512M 1M",
            "discard 512M 512k",
            "read -P 0 512M 512k",
            "read -P 0xab 524800k 512k",
            // One block, a few that begin in the middle of a page, and both sides of a container's border.
            "write -P 0xcd 700M 512",
            "write -P 0xce 734007808 4k",
            "write -P 0xcf 1073737728 8k",
            "read -P 0xcd 700M 512",
            "read -P 0xce 734007808 4k",
            "read -P 0xcf 1073737728 8k",
            "write -z 900M 1M",
            "read -P 0 900M 1M",
            "read -P 0 5G 1M",
            "flush",
        ],
    )
}

fn patterns_survived(url: &str) -> anyhow::Result<()> {
    qemu::io(
        url,
        &[
            "read -P 0 512M 512k",
            "read -P 0xab 524800k 512k",
            "read -P 0xcd 700M 512",
            "read -P 0xce 734007808 4k",
            "read -P 0xcf 1073737728 8k",
        ],
    )
}

/// A disk's life by the command line, and that its second death is refused, in JSON.
fn lifecycle(dev: &Dev) -> anyhow::Result<()> {
    let size = |arguments: &[&str]| {
        let answer = dev.ask(arguments)?;
        let size = answer["disk"]["size_bytes"].as_u64();
        size.with_context(|| format!("{arguments:?}: {answer}"))
    };
    let sizes = [
        size(&["disk", "create", "scratch", "2GiB"])?,
        size(&["disk", "resize", "scratch", "1GiB", "--yes"])?,
        size(&["disk", "resize", "scratch", "3GiB"])?,
    ];
    if sizes != [2 << 30, 1 << 30, 3 << 30] {
        bail!("disk resize: {sizes:?}");
    }
    dev.ask(&["disk", "delete", "scratch"])?;
    let list = dev.ask(&["disk", "list"])?;
    let names = list["disks"].as_array().map_or(0, Vec::len);
    if names != 1 {
        bail!("disk list after the deletion: {list}");
    }
    match dev.ask(&["disk", "delete", "scratch"]) {
        Ok(answer) => bail!("a disk that is gone was deleted: {answer}"),
        Err(error) => {
            let text = format!("{error:#}");
            if !text.contains("no virtual disk is called") || !text.contains("\"exit_code\":1") {
                bail!("a disk that is gone was not refused: {text}");
            }
        }
    }
    Ok(())
}

/// The fields that scripts rely on.
fn check_list(list: &Value, url: &str) -> anyhow::Result<()> {
    if url_of(list, "demo").as_deref() != Some(url) {
        bail!("disk list does not show {url}: {list}");
    }
    let disk = &list["disks"][0];
    let good = disk["id"].is_u64()
        && disk["size_bytes"] == 10_u64 << 30
        && disk["replication_factor"] == 3
        && disk["policy"].is_object()
        && disk["block_size"] == 512
        && disk["state"] == "ready";
    if !good {
        bail!("disk list: a field is missing or wrong: {disk}");
    }
    Ok(())
}

fn check_status(status: &Value) -> anyhow::Result<()> {
    let nodes = status["nodes"]
        .as_array()
        .map(Vec::as_slice)
        .unwrap_or_default();
    let good_node = |node: &Value| {
        let roles = node["roles"].as_array().map_or(0, Vec::len);
        node["id"].is_string()
            && node["name"].is_string()
            && node["state"] == "up"
            && node["reason"].is_string()
            && roles == 3
    };
    let good = status["cluster"].is_string()
        && nodes.len() == 3
        && nodes.iter().all(good_node)
        && status["disks"] == 1
        && status["under_replicated_bytes"].is_u64()
        && status["damaged"] == 0
        && status["silent_nodes"].is_array()
        && status["shards"].is_array();
    if !good {
        bail!("status: a field is missing or wrong: {status}");
    }
    Ok(())
}

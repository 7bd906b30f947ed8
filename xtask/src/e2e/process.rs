//! One node as a process: its `serving` line, SIGHUP, few descriptors, and a pool that is not there.

use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, ensure};
use serde_json::Value;

use super::{qemu, step};
use crate::cluster::Gateway::Iscsi;
use crate::cluster::{Cluster, Node, START_TIMEOUT};
use crate::run::{Background, Finished};

/// The limits on open files that the node is started with. It needs about 50.
const SOFT_LIMIT: usize = 32;
const HARD_LIMIT: usize = 128;
const DISK: &str = "kept";

pub(super) fn tell(folder: &Path) -> anyhow::Result<String> {
    let plan = Cluster::plan(folder).nodes(1).serve(0, &[Iscsi]);
    let mut cluster = plan.prepare()?;
    let node = &mut cluster.nodes[0];
    node.prologue = Some(format!("ulimit -n {HARD_LIMIT} && ulimit -Sn {SOFT_LIMIT}"));
    node.arguments = &["--json"];
    step("it says ready, and then serving", || start(node))?;
    step("it has raised its soft limit", || check_limit(node))?;
    let url = step("a disk is created", || {
        cluster.open_new_disks()?;
        cluster.ask(&format!("disk create {DISK} 1GiB --replication-factor 1"))?;
        cluster.url(DISK)
    })?;
    let node = &mut cluster.nodes[0];
    step("SIGHUP does not end it", || {
        node.signal("HUP")?;
        qemu::io(&url, &["write -P 1 0 1M"])?;
        node.must_run()
    })?;
    step("a session writes while descriptors are short", || {
        write_during_shortage(node, &url)
    })?;
    step("SIGTERM ends it in order", || node.terminate())?;
    step("it refuses to start with an empty pool", || {
        start_without_pool(node)
    })?;
    step("with the pool back it serves the same data", || {
        start(node)?;
        qemu::io(&url, &["read -P 1 0 1M", "read -P 2 1M 8M"])?;
        node.terminate()
    })?;
    Ok(format!("at most {HARD_LIMIT} open files"))
}

/// Starts the node, and checks its first two lines.
fn start(node: &mut Node) -> anyhow::Result<()> {
    node.spawn()?;
    let mut next_line = || -> anyhow::Result<Value> {
        let line = node.wait_line("")?;
        serde_json::from_str(&line).context(line)
    };
    let (ready, serving) = (next_line()?, next_line()?);
    ensure!(ready["ready"].is_array(), "the first line: {ready}");
    let portal = format!("iscsi://{}", node.endpoint(Iscsi));
    let is_right = serving["serving"] == true && serving["endpoints"]["iscsi"] == portal;
    ensure!(is_right, "the second line: {serving}");
    Ok(())
}

fn check_limit(node: &Node) -> anyhow::Result<()> {
    let limits = std::fs::read_to_string(format!("/proc/{}/limits", node.pid()?))?;
    let mut lines = limits.lines();
    let line = lines.find_map(|line| line.strip_prefix("Max open files"));
    let soft = line.and_then(|line| line.split_whitespace().next());
    ensure!(soft == Some(&HARD_LIMIT.to_string()), "it is {soft:?}");
    Ok(())
}

/// Opens more connections to the portal than the node may have descriptors.
fn write_during_shortage(node: &Node, url: &str) -> anyhow::Result<()> {
    let mut command = Command::new("qemu-io");
    let mut session = Background::start_talking("qemu-io", command.args(["-f", "raw", url]))?;
    session.say("read -P 1 0 1M")?;
    session.wait_line("read 1048576/", START_TIMEOUT)?;
    let idle = (0..HARD_LIMIT).map(|_| TcpStream::connect(node.endpoint(Iscsi)));
    let _idle = idle.collect::<Result<Vec<_>, _>>()?;
    node.wait_for_log("out of file descriptors")?;
    session.say("write -P 2 1M 8M")?;
    session.wait_line("wrote 8388608/", START_TIMEOUT)?;
    session.say("quit")?;
    session.finish(START_TIMEOUT)
}

/// Puts an empty directory in the pool's place, as a mount point without its mount is.
fn start_without_pool(node: &mut Node) -> anyhow::Result<()> {
    let data = &node.data_directory;
    let (pool, away) = (data.join("pool-0"), data.with_extension("away"));
    std::fs::rename(&pool, &away)?;
    std::fs::create_dir(&pool)?;
    let Finished { status, text } = node.run_to_end()?;
    let is_refused = status.code() == Some(1) && text.contains("pool pool-0 is empty");
    ensure!(is_refused, "{status}: {text}");
    std::fs::remove_dir(&pool).context("something was written into the mount point")?;
    Ok(std::fs::rename(&away, &pool)?)
}

//! One node as a process: its `serving` line, SIGHUP, few descriptors, and a pool that is not there.

use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use serde_json::Value;

use super::cluster::{Node, READY_TIMEOUT, ask_node, free_ports, program, url_of, wait_until};
use super::{qemu, step};
use crate::run::{Background, limited, send_signal};

/// The limits on open files that the node is started with. It needs about 50.
const SOFT_LIMIT: usize = 32;
const HARD_LIMIT: usize = 128;
const DISK: &str = "kept";

pub(super) fn tell(folder: &Path) -> anyhow::Result<String> {
    let ports = free_ports(2)?;
    let [address, portal] = [0, 1].map(|at| format!("127.0.0.1:{}", ports[at]));
    let name = Node::configure(folder, 1, std::slice::from_ref(&address), Some(&portal))?.name;
    let config = folder.join(format!("{name}.toml"));
    let mut node = step("it says ready, and then serving", || {
        start(&config, &portal)
    })?;
    step("it has raised its soft limit", || check_limit(&node))?;
    let url = step("a disk is created", || create_disk(&address))?;
    step("SIGHUP does not end it", || {
        send_signal(node.pid(), "HUP")?;
        qemu::io(&url, &["write -P 1 0 1M"])?;
        node.must_run()
    })?;
    step("a session writes while descriptors are short", || {
        write_during_shortage(&node, &url, &portal)
    })?;
    step("SIGTERM ends it in order", || terminate(&mut node))?;
    step("it refuses to start with an empty pool", || {
        start_without_pool(&config, &folder.join(&name))
    })?;
    step("with the pool back it serves the same data", || {
        let mut node = start(&config, &portal)?;
        qemu::io(&url, &["read -P 1 0 1M", "read -P 2 1M 8M"])?;
        terminate(&mut node)
    })?;
    Ok(format!("at most {HARD_LIMIT} open files"))
}

/// Starts the node under the low limits and waits until it serves at `portal`.
fn start(config: &Path, portal: &str) -> anyhow::Result<Background> {
    let script = format!("ulimit -n {HARD_LIMIT} && ulimit -Sn {SOFT_LIMIT} && exec \"$@\"");
    let mut command = Command::new("sh");
    command.args(["-c", &script, "sh"]).arg(program());
    command.args(["node", "--json", "--config"]).arg(config);
    let mut node = Background::start("node", &mut command)?;
    let mut next_line = || -> anyhow::Result<Value> {
        let line = node.wait_line("", READY_TIMEOUT)?;
        serde_json::from_str(&line).context(line)
    };
    let (ready, serving) = (next_line()?, next_line()?);
    ensure!(ready["ready"].is_array(), "the first line: {ready}");
    let is_right =
        serving["serving"] == true && serving["endpoints"]["iscsi"] == format!("iscsi://{portal}");
    ensure!(is_right, "the second line: {serving}");
    Ok(node)
}

fn check_limit(node: &Background) -> anyhow::Result<()> {
    let limits = std::fs::read_to_string(format!("/proc/{}/limits", node.pid()))?;
    let mut lines = limits.lines();
    let line = lines.find_map(|line| line.strip_prefix("Max open files"));
    let soft = line.and_then(|line| line.split_whitespace().next());
    ensure!(soft == Some(&HARD_LIMIT.to_string()), "it is {soft:?}");
    Ok(())
}

fn create_disk(address: &str) -> anyhow::Result<String> {
    let create = ["disk", "create", DISK, "1GiB", "--replication-factor", "1"];
    ask_node(address, &create)?;
    let list = || ask_node(address, &["disk", "list"]);
    wait_until(READY_TIMEOUT, list, |list| url_of(list, DISK))
}

/// Opens more connections to the portal than the node may have descriptors.
fn write_during_shortage(node: &Background, url: &str, portal: &str) -> anyhow::Result<()> {
    let mut command = Command::new("qemu-io");
    let mut session = Background::start_talking("qemu-io", command.args(["-f", "raw", url]))?;
    session.say("read -P 1 0 1M")?;
    session.wait_line("read 1048576/", READY_TIMEOUT)?;
    let idle = (0..HARD_LIMIT).map(|_| TcpStream::connect(portal));
    let _idle = idle.collect::<Result<Vec<_>, _>>()?;
    let end = Instant::now() + READY_TIMEOUT;
    while !node.tail().contains("out of file descriptors") {
        if Instant::now() >= end {
            bail!("the log does not name the shortage{}", node.tail());
        }
        std::thread::sleep(Duration::from_millis(50));
    }
    session.say("write -P 2 1M 8M")?;
    session.wait_line("wrote 8388608/", READY_TIMEOUT)?;
    session.say("quit")?;
    session.finish(READY_TIMEOUT)
}

fn terminate(node: &mut Background) -> anyhow::Result<()> {
    let status = node.stop("TERM", READY_TIMEOUT)?;
    ensure!(status.success(), "{status}{}", node.tail());
    Ok(())
}

/// Puts an empty directory in the pool's place, as a mount point without its mount is.
fn start_without_pool(config: &Path, data: &Path) -> anyhow::Result<()> {
    let (pool, away) = (data.join("pool-0"), data.with_extension("away"));
    std::fs::rename(&pool, &away)?;
    std::fs::create_dir(&pool)?;
    let mut command = limited(READY_TIMEOUT, &program().to_string_lossy());
    let output = command.args(["node", "--config"]).arg(config).output()?;
    let said = String::from_utf8_lossy(&output.stderr);
    let is_refused = output.status.code() == Some(1) && said.contains("pool pool-0 is empty");
    ensure!(is_refused, "{}: {said}", output.status);
    std::fs::remove_dir(&pool).context("something was written into the mount point")?;
    Ok(std::fs::rename(&away, &pool)?)
}

//! A clustered disk goes from exclusive to shared and back beside a verifying writer, and then its
//! sole holder is killed.
//!
//! The writer is fio over NBD, which never reconnects, so a closed connection fails the test too.
//! Does not: assert any speed. `cargo xtask bench --scenario clustered` measures the changes.

use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};

use super::dead_host::open;
use super::{load, qemu, step};
use crate::cluster::Gateway::{Api, Iscsi, Nbd};
use crate::cluster::Mode::{Exclusive, Shared};
use crate::cluster::{CONVERGE_TIMEOUT, Cluster, STOP_TIMEOUT, list, wait_for, wait_while_running};
use crate::repository;
use crate::run::Background;

const DISK: &str = "sole";
/// The node that holds the disk first.
const HOLDER: usize = 0;
/// Beyond the blocks of qemu-io. The rate keeps the write log open, and one pass lasts six minutes.
const WRITER: &str = "--name=writer --thread --ioengine=nbd --offset=8m --size=56m --rw=randwrite \
    --bs=4k --iodepth=4 --rate_iops=,40 --verify=crc32c --verify_backlog=32 --verify_fatal=1 \
    --verify_state_save=0 --output-format=json --output=writer.json";
/// Enough small writes to open the write log, and too few to start a drain.
const LOGGED_BLOCKS: u8 = 32;

pub(super) fn tell(folder: &Path) -> anyhow::Result<String> {
    let plan = Cluster::plan(folder).serve(.., &[Iscsi, Nbd]);
    let mut cluster = step("start three nodes", || plan.serve(HOLDER, &[Api]).start())?;
    let writer = step("fio writes to an ordinary disk", || start_writer(&cluster))?;
    let mut host = open(&cluster.nodes[HOLDER].iscsi_url(DISK))?;
    step("the disk is made clustered, and is exclusive", || {
        load::run(&mut host, "write -P 1 0 4k")?;
        cluster.ask(&format!("disk set {DISK} --clustered"))?;
        cluster.wait_until_held(DISK, Exclusive, &[HOLDER])
    })?;
    step("only the holder's port is optimized", || {
        await_one_optimized_port(&cluster)?;
        let log = cluster.nodes[HOLDER].log()?;
        let was_shared = log.contains(&format!("{DISK}: now shared"));
        ensure!(!was_shared, "asking for the ports has shared the disk");
        Ok(())
    })?;
    step(
        "a second node joins, and each reads the other's writes",
        || share(&cluster, &mut host),
    )?;
    step("it leaves, and the disk is exclusive again", || {
        cluster.nodes[HOLDER].wait_for_log(&format!("{DISK}: now exclusive"))?;
        cluster.wait_until_held(DISK, Exclusive, &[HOLDER])?;
        load::run(&mut host, "read -P 4 0 4k")
    })?;
    step("the write log is in use again", || {
        await_logged_writes(&cluster, &mut host)
    })?;
    let verified = step("fio has seen no error", || stop_writer(writer, folder))?;
    step("the holder is killed with writes in its log", || {
        run_all(&mut host, &on_each_block("write", 100))?;
        cluster.nodes[HOLDER].kill()
    })?;
    drop(host);
    step("both other nodes read those writes", || {
        read_at_survivors(&cluster)
    })?;
    Ok(format!("fio verified {verified} blocks"))
}

fn start_writer(cluster: &Cluster) -> anyhow::Result<Background> {
    let node = &cluster.nodes[HOLDER];
    cluster.ask(&format!("disk create {DISK} 64MiB"))?;
    cluster.url(DISK)?;
    let mut fio = Command::new("fio");
    fio.current_dir(&cluster.folder);
    fio.args(WRITER.split_whitespace());
    let writer = Background::start("fio", fio.arg(format!("--uri={}", node.nbd_url(DISK))))?;
    wait_while_running(
        || writer.must_run(),
        || cluster.ask(&format!("disk show {DISK}")),
        |shown| (shown["disk"]["attached_to"] == json!([node.name])).then_some(()),
    )?;
    Ok(writer)
}

/// Returns the number of blocks that fio has read back.
fn stop_writer(mut writer: Background, folder: &Path) -> anyhow::Result<u64> {
    // The exit code only tells of the signal.
    writer.stop("INT", STOP_TIMEOUT)?;
    let text = std::fs::read_to_string(folder.join("writer.json"))?;
    let start = text.find("{\n").with_context(|| format!("fio: {text}"))?;
    let mut values = serde_json::Deserializer::from_str(&text[start..]).into_iter::<Value>();
    let report = values.next().context("fio printed no result")??;
    let job = &report["jobs"][0];
    ensure!(job["error"] == 0, "error {}{}", job["error"], writer.tail());
    let verified = job["read"]["total_ios"].as_u64().filter(|count| *count > 0);
    verified.context("fio has verified nothing")
}

/// Each side reads the block before the other overwrites it, so a stale cached map would show.
fn share(cluster: &Cluster, first: &mut Background) -> anyhow::Result<()> {
    let mut second = open(&cluster.nodes[1].iscsi_url(DISK))?;
    run_all(first, &["read -P 1 0 4k", "write -P 2 0 4k"])?;
    load::run(&mut second, "read -P 2 0 4k")?;
    cluster.nodes[HOLDER].wait_for_log(&format!("{DISK}: now shared"))?;
    cluster.wait_until_held(DISK, Shared, &[HOLDER, 1])?;
    await_one_optimized_port(cluster)?;
    run_all(first, &["read -P 2 0 4k", "write -P 3 0 4k"])?;
    run_all(&mut second, &["read -P 3 0 4k", "write -P 4 0 4k"])?;
    load::run(first, "read -P 4 0 4k")?;
    second.say("quit")?;
    second.finish(STOP_TIMEOUT)
}

/// Sends REPORT TARGET PORT GROUPS to every portal, through libiscsi.
fn await_one_optimized_port(cluster: &Cluster) -> anyhow::Result<()> {
    let portals = Vec::from_iter(cluster.nodes.iter().map(|node| node.endpoint(Iscsi)));
    let port = cluster.wait_for(&format!("disk paths {DISK}"), |shown| {
        let mut paths = list(shown, "paths").iter();
        paths.find(|path| path["address"] == portals[HOLDER])?["port"].as_u64()
    })?;
    let mut python = Command::new("python3");
    python.arg("-B");
    python.arg(repository::root().join("tests/iscsi/paths.py"));
    python.arg(format!("iqn.2026-11.io.hedgerow:{DISK}"));
    let mut hosts = Background::start_talking("libiscsi", &mut python)?;
    let wanted = format!("optimized [{port}], {} non-optimized", portals.len() - 1);
    for portal in &portals {
        let ask = || {
            hosts.say(&format!("observer {portal} preference"))?;
            Ok(hosts.wait_line("answer", CONVERGE_TIMEOUT)?.into())
        };
        wait_for(ask, |answer| (*answer == wanted).then_some(()))
            .with_context(|| format!("{portal} should report {wanted}"))?;
    }
    Ok(())
}

/// Writes until the holder has acknowledged more writes from its log.
fn await_logged_writes(cluster: &Cluster, host: &mut Background) -> anyhow::Result<()> {
    let token = cluster.token("metrics", "admin")?;
    let count = || -> anyhow::Result<f64> {
        Ok(super::aged::logged_writes(
            &cluster.metrics(HOLDER, &token)?,
        ))
    };
    let goal = count()? + f64::from(LOGGED_BLOCKS);
    let host = std::cell::RefCell::new(host);
    wait_while_running(
        || run_all(&mut host.borrow_mut(), &on_each_block("write", 10)),
        || Ok(count()?.into()),
        |logged| (logged.as_f64()? >= goal).then_some(()),
    )
}

/// Both ask at once, so one replays the log while the other waits to share the disk.
fn read_at_survivors(cluster: &Cluster) -> anyhow::Result<()> {
    let commands = on_each_block("read", 100);
    let commands = &Vec::from_iter(commands.iter().map(String::as_str));
    let (nbd, iscsi) = (
        cluster.nodes[1].nbd_url(DISK),
        cluster.nodes[2].iscsi_url(DISK),
    );
    std::thread::scope(|scope| {
        let other = scope.spawn(|| qemu::io(&nbd, commands));
        let result = qemu::io(&iscsi, commands);
        result.and(other.join().expect("the reader does not panic"))
    })
}

/// Commands of qemu-io that give each of [`LOGGED_BLOCKS`] blocks a pattern of its own.
fn on_each_block(verb: &str, first_pattern: u8) -> Vec<String> {
    let command = |block| {
        let offset_kib = 8 * u32::from(block);
        format!("{verb} -P {} {offset_kib}k 4k", first_pattern + block)
    };
    (0..LOGGED_BLOCKS).map(command).collect()
}

fn run_all(host: &mut Background, commands: &[impl AsRef<str>]) -> anyhow::Result<()> {
    (commands.iter()).try_for_each(|command| load::run(host, command.as_ref()))
}

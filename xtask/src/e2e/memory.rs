//! Clients of three gateways have several times a node's `memory` in flight, and no node exceeds it.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use serde_json::json;

use super::{image, step};
use crate::cluster::Gateway::{Iscsi, Nbd, S3};
use crate::cluster::{Cluster, Node};
use crate::run::Background;

/// The least that a node accepts.
pub(super) const MEMORY_MIB: u64 = 128;
/// Only bounds a hang.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(240);
/// Objects that are uploaded, and then downloaded, all at once.
const OBJECTS: usize = 24;
const OBJECT_BYTES: usize = 3 << 20;
/// 192 MiB in flight on eight connections.
const FIO: &str = "--name=deep --ioengine=nbd --rw=write --bs=4m --iodepth=6 --numjobs=8 \
    --size=24m --offset_increment=24m --verify=crc32c --verify_fatal=1";
/// 64 MiB in flight, behind fio's ranges.
const QEMU: &str = "bench -w -f raw -d 64 -c 64 -s 1M -o 192M --pattern 7";

pub(super) fn tell(folder: &Path) -> anyhow::Result<String> {
    let plan = Cluster::plan(folder)
        .serve(0, &[Nbd, Iscsi])
        .serve(0..2, &[S3]);
    let plan = plan.configure(.., |config| {
        config.set(json!({ "memory": format!("{MEMORY_MIB}MiB") }));
    });
    let mut cluster = step("start three nodes", || plan.start())?;
    step("write and read through NBD, iSCSI and S3", || {
        push(&cluster)
    })?;
    let peaks = (cluster.nodes)
        .iter()
        .map(peak_mib)
        .collect::<anyhow::Result<Vec<u64>>>()?;
    let figures = format!("peak resident memory {peaks:?} MiB, of {MEMORY_MIB}");
    ensure!(peaks.iter().all(|peak| *peak <= MEMORY_MIB), "{figures}");
    step("stop", || cluster.stop())?;
    Ok(figures)
}

fn push(cluster: &Cluster) -> anyhow::Result<()> {
    cluster.ask("disk create deep 256MiB --block-size 512")?;
    let (folder, iscsi) = (&cluster.folder, cluster.url("deep")?);
    std::fs::create_dir(folder.join("up"))?;
    let object = image::noise(3, OBJECT_BYTES);
    for number in 0..OBJECTS {
        std::fs::write(folder.join(format!("up/{number}")), &object)?;
    }
    let rclone = |index: usize, paths: &str| {
        let line = format!("--transfers={OBJECTS} copy {paths}");
        Background::start("rclone", &mut cluster.rclone_at(index, &line)?)
    };
    let mut fio = Command::new("fio");
    fio.current_dir(folder).args(FIO.split_whitespace());
    let mut fio = Background::start(
        "fio",
        fio.arg(format!("--uri={}", cluster.nodes[0].nbd_url("deep"))),
    )?;
    let mut qemu = Background::start(
        "qemu-img",
        Command::new("qemu-img").args(QEMU.split(' ')).arg(iscsi),
    )?;
    rclone(0, "up :s3:objects")?.finish(CLIENT_TIMEOUT)?;
    // Through the second node, which passes the requests on to the bucket's holder.
    rclone(1, ":s3:objects down")?.finish(CLIENT_TIMEOUT)?;
    qemu.finish(CLIENT_TIMEOUT)?;
    fio.finish(CLIENT_TIMEOUT)?;
    for number in 0..OBJECTS {
        let read = std::fs::read(folder.join(format!("down/{number}")))?;
        ensure!(read == object, "object {number} differs");
    }
    Ok(())
}

/// The most that the node has had resident.
pub(super) fn peak_mib(node: &Node) -> anyhow::Result<u64> {
    let status = std::fs::read_to_string(format!("/proc/{}/status", node.pid()?))?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
    let kib = line.and_then(|line| line.split_whitespace().next());
    Ok(kib.context("no VmHWM")?.parse::<u64>()?.div_ceil(1024))
}

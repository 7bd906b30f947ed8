//! A client gives up writes that wait at a node, while its machine stays up and answers TCP's probes.
//! They must not replace what its successor writes through another node. And a node that stays cut
//! off must let its hosts go.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::ensure;

use super::dead_host::{await_lease_end, open, share};
use super::{qemu, step};
use crate::cluster::Gateway::{Iscsi, Nbd};
use crate::cluster::{CONVERGE_TIMEOUT, Cluster, Node, Switch};
use crate::run::{Background, expected, limited, send_signal};

const SWITCH: Switch = Switch {
    name: "lan",
    network: [10, 77, 0],
};
/// The node of the clients that give up.
const OLD: usize = 2;
/// Long enough for writes to be sent.
const PAUSE: Duration = Duration::from_millis(1500);
/// Long enough for the other node to release the disks, and for old writes to land.
const LANDING_TIME: Duration = Duration::from_secs(6);
/// The manual promises a minute.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(70);
/// More blocks than the 256 requests that the gateway reads ahead.
const QUEUED_KIB: usize = 4 * 260;

pub(super) fn tell(folder: &Path) -> anyhow::Result<String> {
    SWITCH.create()?;
    let plan = Cluster::plan(folder).connect(SWITCH);
    let cluster = plan.serve(.., &[Iscsi, Nbd]).start()?;
    step("a client with a full queue is killed", || {
        kill_with_full_queue(&cluster, folder)
    })?;
    step("clients are killed or frozen behind a partition", || {
        give_up_behind_partition(&cluster)
    })?;
    let waited = step("a node that stays cut off lets its hosts go", || {
        stay_cut_off(&cluster)
    })?;
    Ok(format!("an NBD write waited for {} s", waited.as_secs()))
}

fn cut_off(node: &Node) -> anyhow::Result<()> {
    let peers = format!("ip saddr {}-{}", SWITCH.host(0), SWITCH.host(1));
    node.host()?.drop_incoming(&peers)
}

/// No node or link fails: the writes wait because the disk is busy at another node.
fn kill_with_full_queue(cluster: &Cluster, folder: &Path) -> anyhow::Result<()> {
    cluster.ask("disk create queue 64MiB")?;
    let [new, old] = [0, OLD].map(|node| cluster.nodes[node].nbd_url("queue"));
    let mut bench = Command::new("qemu-img");
    bench.args("bench -f raw -w -c 100000000 -d 4 -o 32M -S 1 -s 4k".split(' '));
    let busy = Background::start("qemu-img bench", bench.arg(&new))?;
    std::thread::sleep(PAUSE);
    let image = folder.join("old.raw");
    std::fs::write(&image, vec![1; QUEUED_KIB << 10])?;
    let mut copy = Command::new("nbdcopy");
    copy.args(["--connections=1", "--requests=300", "--request-size=4096"]);
    let killed = Background::start("nbdcopy", copy.arg(&image).arg(&old))?;
    std::thread::sleep(PAUSE);
    drop(killed);
    qemu::io(&new, &[&format!("write -P 2 0 {QUEUED_KIB}k")])?;
    drop(busy);
    std::thread::sleep(LANDING_TIME);
    qemu::io(&new, &[&format!("read -P 2 0 {QUEUED_KIB}k")])
}

fn give_up_behind_partition(cluster: &Cluster) -> anyhow::Result<()> {
    let (new, old) = (&cluster.nodes[0], &cluster.nodes[OLD]);
    let disks = [
        "killed",
        "killed-clustered",
        "killed-shared",
        "frozen",
        "frozen-iscsi",
    ];
    let mut clients = Vec::new();
    for disk in disks {
        let flag = ["", " --clustered"][usize::from(disk.starts_with("killed-"))];
        cluster.ask(&format!("disk create {disk} 64MiB{flag}"))?;
        clients.push(match disk.ends_with("iscsi") {
            true => open(&old.iscsi_url(disk))?,
            false => open(&old.nbd_url(disk))?,
        });
    }
    share(cluster, "killed-shared")?;
    cut_off(old)?;
    for client in &mut clients {
        client.say("write -P 1 0 64k")?;
    }
    std::thread::sleep(PAUSE);
    // The FINs of the killed clients are lost. The frozen ones never close their sockets.
    old.host()?.drop_incoming("tcp flags fin")?;
    let frozen = clients.split_off(3);
    drop(clients);
    for client in &frozen {
        send_signal(client.pid(), "STOP")?;
    }
    await_lease_end(cluster, "killed-clustered")?;
    await_lease_end(cluster, "killed-shared")?;
    for disk in disks {
        qemu::io(&new.nbd_url(disk), &["write -P 2 0 64k"])?;
    }
    old.host()?.accept_all()?;
    std::thread::sleep(LANDING_TIME);
    drop(frozen);
    (disks.iter()).try_for_each(|disk| qemu::io(&new.nbd_url(disk), &["read -P 2 0 64k"]))
}

/// Returns how long the NBD client has waited.
fn stay_cut_off(cluster: &Cluster) -> anyhow::Result<Duration> {
    let node = &cluster.nodes[OLD];
    for disk in ["nbd", "iscsi", "unused"] {
        cluster.ask(&format!("disk create {disk} 64MiB"))?;
    }
    let log_in = |disk| expected(limited(CONVERGE_TIMEOUT, "iscsi-inq").arg(node.iscsi_url(disk)));
    let (mut nbd, mut iscsi) = (open(&node.nbd_url("nbd"))?, open(&node.iscsi_url("iscsi"))?);
    for client in [&mut nbd, &mut iscsi] {
        client.say("write -P 1 0 4k")?;
        client.wait_line("wrote 4096/", CONVERGE_TIMEOUT)?;
    }
    cut_off(node)?;
    let began = Instant::now();
    nbd.say("write -P 2 0 8k")?;
    iscsi.say("write -P 2 0 8k")?;
    nbd.wait_line("write failed", RELEASE_TIMEOUT)?;
    let waited = began.elapsed();
    ensure!(log_in("iscsi").is_err(), "it accepts a new iSCSI session");
    log_in("unused")?;
    node.host()?.accept_all()?;
    // qemu has reconnected all the while, and sends its write again.
    iscsi.wait_line("wrote 8192/", CONVERGE_TIMEOUT)?;
    qemu::io(&node.nbd_url("nbd"), &["write -P 3 0 4k"])?;
    Ok(waited)
}

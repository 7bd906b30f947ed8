//! Writes wait at a node that is cut off or paused. Those of a host that dies meanwhile must
//! not replace newer data, and those of a live host must complete.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use super::{qemu, step};
use crate::cluster::Gateway::{Iscsi, Nbd, Nfs};
use crate::cluster::{CONVERGE_TIMEOUT, Cluster, Host, Node, Switch};
use crate::run::{Background, expected, limited};

const SWITCH: Switch = Switch {
    name: "lan",
    network: [10, 77, 0],
};
/// The node that is cut off.
const CUT: usize = 2;
/// The node holds `nbd-clustered` exclusively, and `nbd-shared` with a shared attachment.
const KINDS: [&str; 5] = [
    "iscsi",
    "iscsi-clustered",
    "nbd",
    "nbd-clustered",
    "nbd-shared",
];
/// Long enough for a write to be sent, and for a host to count as silent.
const PAUSE: Duration = Duration::from_millis(1500);
/// Long enough for the other node to release the disks, and for old writes to land.
const LANDING_TIME: Duration = Duration::from_secs(5);

pub(super) fn tell(folder: &Path) -> anyhow::Result<String> {
    SWITCH.create()?;
    let plan = Cluster::plan(folder).connect(SWITCH);
    let cluster = plan.serve(.., &[Iscsi, Nbd, Nfs]).start()?;
    let (cut, other) = (&cluster.nodes[CUT], &cluster.nodes[0]);
    let doomed = Host::connect(cluster.nodes.len(), &[SWITCH])?;
    let (mut dead, mut live) = step("two hosts connect to five disks each", || {
        let dead = doomed.run(|| connect(&cluster, "dead"))?;
        let live = connect(&cluster, "live")?;
        share(&cluster, "dead-nbd-shared")?;
        share(&cluster, "live-nbd-shared")?;
        Ok((dead, live))
    })?;
    step("their node is cut off, they write, and one dies", || {
        let peers = format!("ip saddr {}-{}", SWITCH.host(0), SWITCH.host(1));
        cut.host()?.drop_incoming(&peers)?;
        for session in dead.iter_mut().chain(&mut live) {
            session.say("write -P 1 0 64k")?;
        }
        std::thread::sleep(PAUSE);
        doomed.unplug(SWITCH)?;
        std::thread::sleep(PAUSE);
        Ok(())
    })?;
    step("its successor writes through another node", || {
        await_lease_end(&cluster, "dead-nbd-clustered")?;
        await_lease_end(&cluster, "dead-nbd-shared")?;
        on_each(other, "dead", "write -P 2 0 64k")
    })?;
    step("the node returns, and serves the live host", || {
        cut.host()?.accept_all()?;
        for session in &mut live {
            session.wait_line("wrote 65536/", CONVERGE_TIMEOUT)?;
        }
        on_each(cut, "live", "read -P 1 0 64k")
    })?;
    step("the successor's data stays", || {
        std::thread::sleep(LANDING_TIME);
        // The dead host's iSCSI sessions keep their disks for a while. Its NBD connections do not.
        KINDS.iter().try_for_each(|kind| {
            let node = if kind.starts_with("nbd") { other } else { cut };
            qemu::io(&url(node, "dead", kind), &["read -P 2 0 64k"])
        })
    })?;
    step("the same holds for NFS at a paused node", || {
        write_files_at_paused_node(&cluster)
    })?;
    Ok(format!("{} writes were held back", dead.len() + 1))
}

fn write_files_at_paused_node(cluster: &Cluster) -> anyhow::Result<()> {
    let url = |node: usize, file: &str| format!("nfs://{}/files/{file}", SWITCH.host(node));
    cluster
        .ask("disk create files 1GiB --type nfs --export 10.77.0.0/24,no-root-squash,insecure")?;
    for file in ["dead", "live"] {
        let create = ["create", "-f", "raw", &url(0, file), "64M"];
        expected(limited(CONVERGE_TIMEOUT, "qemu-img").args(create))?;
    }
    let doomed = Host::connect(cluster.nodes.len() + 1, &[SWITCH])?;
    let mut dead = doomed.run(|| open(&url(CUT, "dead")))?;
    let mut live = open(&url(CUT, "live"))?;
    cluster.nodes[CUT].signal("STOP")?;
    dead.say("write -P 1 0 4k")?;
    live.say("write -P 1 0 4k")?;
    std::thread::sleep(PAUSE);
    doomed.unplug(SWITCH)?;
    qemu::io(&url(0, "dead"), &["write -P 2 0 4k"])?;
    cluster.nodes[CUT].signal("CONT")?;
    live.wait_line("wrote 4096/", CONVERGE_TIMEOUT)?;
    std::thread::sleep(PAUSE);
    qemu::io(&url(0, "live"), &["read -P 1 0 4k"])?;
    qemu::io(&url(0, "dead"), &["read -P 2 0 4k"])
}

/// An NBD connection attaches a clustered disk when it opens. Its node is fenced only by the end of its lease.
pub(super) fn await_lease_end(cluster: &Cluster, disk: &str) -> anyhow::Result<()> {
    cluster.wait_until(&format!("disk show {disk}"), |shown| {
        (shown["disk"]["attached_to"].as_array()).is_some_and(Vec::is_empty)
    })?;
    Ok(())
}

/// Makes the sole holder of `disk` share it. It stays shared for 30 s after the first node has left.
pub(super) fn share(cluster: &Cluster, disk: &str) -> anyhow::Result<()> {
    qemu::io(&cluster.nodes[0].nbd_url(disk), &["read 0 4k"])
}

/// Opens an image of 64 MiB without any I/O.
pub(super) fn open(url: &str) -> anyhow::Result<Background> {
    let mut command = Command::new("qemu-io");
    let mut session = Background::start_talking("qemu-io", command.args(["-f", "raw", url]))?;
    session.say("length")?;
    session.wait_line("64 MiB", CONVERGE_TIMEOUT)?;
    Ok(session)
}

fn url(node: &Node, owner: &str, kind: &str) -> String {
    match kind.starts_with("nbd") {
        true => node.nbd_url(&format!("{owner}-{kind}")),
        false => node.iscsi_url(&format!("{owner}-{kind}")),
    }
}

/// A node that has lost a clustered disk closes its NBD connections, so their clients reconnect.
fn reconnecting(node: &Node, owner: &str, kind: &str) -> String {
    let port = node.port(Nbd).to_string();
    let server = serde_json::json!({"type": "inet", "host": SWITCH.host(CUT), "port": port});
    let export = format!("{owner}-{kind}");
    let file = serde_json::json!({
        "driver": "nbd", "server": server, "export": export, "reconnect-delay": 60,
    });
    format!("json:{}", serde_json::json!({"file": file}))
}

/// Creates the disks of `owner`, and opens them without any I/O.
fn connect(cluster: &Cluster, owner: &str) -> anyhow::Result<Vec<Background>> {
    let create = |kind: &str| {
        let flag = if kind.ends_with("clustered") || kind.ends_with("shared") {
            " --clustered"
        } else {
            ""
        };
        cluster.ask(&format!("disk create {owner}-{kind} 64MiB{flag}"))?;
        match kind {
            "nbd-clustered" | "nbd-shared" => open(&reconnecting(&cluster.nodes[CUT], owner, kind)),
            _ => open(&url(&cluster.nodes[CUT], owner, kind)),
        }
    };
    KINDS.into_iter().map(create).collect()
}

fn on_each(node: &Node, owner: &str, command: &str) -> anyhow::Result<()> {
    (KINDS.iter()).try_for_each(|kind| qemu::io(&url(node, owner, kind), &[command]))
}

//! A cluster with no option set: a host gets in only once a rule names it, and NFS has Linux's
//! defaults. Two nodes serve each share, so one of them forwards its calls.

use std::path::Path;

use anyhow::{bail, ensure};

use super::{image, qemu, step};
use crate::cluster::Gateway::{Iscsi, Nbd, Nfs};
use crate::cluster::{CONVERGE_TIMEOUT, Cluster, DevStart, Node, free_ports, wait_until};
use crate::run::{expected, limited};

const IMAGE_BYTES: u64 = 48 << 20;
/// Runs a program under an account that cannot bind a port below 1024.
const UNPRIVILEGED: [&str; 4] = ["setpriv", "--reuid=2000", "--regid=2000", "--clear-groups"];
/// The owner of the private file.
const USER: u32 = 1000;
const SECRET: &str = "salaries";

pub(super) fn tell(folder: &Path) -> anyhow::Result<String> {
    let plan = Cluster::plan(folder)
        .default_settings()
        .serve(0..2, &[Iscsi, Nbd, Nfs]);
    let mut cluster = step("start three nodes", || plan.start())?;
    step("an imported image serves only an admitted host", || {
        disk(&cluster)
    })?;
    std::fs::write(folder.join("file"), SECRET)?;
    step(
        "a share squashes root, and demands a privileged port",
        || share(&cluster),
    )?;
    step("doctor lists the insecure export", || {
        let findings = crate::run::collected(&mut cluster.command("doctor"))?.text;
        ensure!(findings.contains("act as any user of files"), "{findings}");
        Ok(())
    })?;
    step("removing the last export closes the share", || {
        cluster.ask("share unexport files 127.0.0.1")?;
        on_both(&cluster, |node| Ok(!reads(node, true, USER)?))
    })?;
    step("SIGTERM", || cluster.stop())?;
    step("dev is open only while it listens on loopback", || {
        dev(folder)
    })?;
    Ok("a disk and a share".into())
}

fn dev(folder: &Path) -> anyhow::Result<()> {
    let (data, ports) = (folder.join("dev"), free_ports(2)?);
    let mut start = DevStart::new(&data, ports[0]);
    for (host, is_closed, ranges) in [
        ("127.0.0.1", false, "any"),
        ("0.0.0.0", true, "127.0.0.0/8"),
    ] {
        start.arguments = vec![format!("--nbd={host}:{}", ports[1])];
        let mut dev = start.start()?;
        let made = dev.ask(&["disk", "create", &format!("at-{host}"), "16MiB"])?;
        ensure!(made["disk"]["closed"] == is_closed, "{made}");
        let demo = dev.ask(&["disk", "show", "demo"])?;
        ensure!(demo["disk"]["access"]["ip_ranges"][0] == ranges, "{demo}");
        qemu::io(&dev.url, &["read 0 4k"])?;
        dev.interrupt()?;
    }
    Ok(())
}

/// Waits until `holds` at both nodes that serve hosts.
fn on_both(cluster: &Cluster, holds: impl Fn(&Node) -> anyhow::Result<bool>) -> anyhow::Result<()> {
    (cluster.nodes[..2].iter()).try_for_each(|node| wait_until(|| holds(node)))
}

fn opens_disk(node: &Node) -> bool {
    let urls = [node.iscsi_url("db"), node.nbd_url("db")];
    urls.iter().any(|url| qemu::io(url, &["read 0 4k"]).is_ok())
}

fn disk(cluster: &Cluster) -> anyhow::Result<()> {
    let (image, node) = (
        image::make_small(&cluster.folder, IMAGE_BYTES)?,
        &cluster.nodes[0],
    );
    cluster.ask(&format!("disk import {} db", image.display()))?;
    let shown = cluster.ask("disk show db")?;
    let command = &shown["disk"]["access_notice"]["command"];
    ensure!(
        command == "hedgerow disk set db --allow-ip RANGE",
        "{shown}"
    );
    ensure!(!opens_disk(node), "a host has opened a new disk");
    cluster.ask("disk set db --allow-ip 192.0.2.9")?;
    ensure!(
        !opens_disk(node),
        "another host than the admitted one has opened it"
    );
    cluster.ask("disk set db --allow-ip 127.0.0.1")?;
    wait_until(|| Ok(opens_disk(node)))?;
    qemu::compare(&image, &node.iscsi_url("db"), IMAGE_BYTES)
}

fn url(node: &Node, user: u32) -> String {
    let port = node.port(Nfs);
    format!("nfs://127.0.0.1/files/file?nfsport={port}&mountport={port}&uid={user}&gid={user}")
}

/// Whether a process reads the private file by claiming to be `user`. Only a refusal counts as no.
fn reads(node: &Node, is_root: bool, user: u32) -> anyhow::Result<bool> {
    let mut command = limited(CONVERGE_TIMEOUT, "env");
    command.args(UNPRIVILEGED.iter().filter(|_| !is_root));
    match expected(command.arg("nfs-cat").arg(url(node, user))) {
        Ok(text) if text.trim() == SECRET => Ok(true),
        Err(error) if error.to_string().contains("ACCES") => Ok(false),
        other => bail!("nfs-cat: {other:?}"),
    }
}

fn share(cluster: &Cluster) -> anyhow::Result<()> {
    let first = &cluster.nodes[0];
    cluster.ask("share create files 64MiB")?;
    on_both(cluster, |node| Ok(!reads(node, true, USER)?))?;
    cluster.ask("disk set files --allow-ip 127.0.0.1")?;
    let mut copy = limited(CONVERGE_TIMEOUT, "nfs-cp");
    copy.arg(cluster.folder.join("file")).arg(url(first, USER));
    wait_until(|| expected(&mut copy).map(|_| true))?;
    on_both(cluster, |node| reads(node, true, USER))?;
    for node in &cluster.nodes[..2] {
        ensure!(!reads(node, true, 0)?, "root is not squashed");
        ensure!(
            !reads(node, false, USER)?,
            "an account has passed for another"
        );
    }
    first.wait_for_log("the share files refused a source port above 1023")?;
    let set = cluster.ask("share export files 127.0.0.1,insecure")?;
    ensure!(set["exports"].as_array().map(Vec::len) == Some(1), "{set}");
    on_both(cluster, |node| reads(node, false, USER))
}

//! An import's node is cut off and then hangs, with writes waiting in it. The import finishes through
//! another node. Its image must survive `kill -9`, and those writes must not replace a host's data.

use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use serde_json::{Value, json};

use super::{image, qemu, step};
use crate::cluster::Gateway::Nbd;
use crate::cluster::{CONVERGE_TIMEOUT, Cluster, Link, Node, Switch, wait_until};
use crate::run::{Background, expected, limited, signal_group};

const SWITCH: Switch = Switch {
    name: "lan",
    network: [10, 78, 0],
};
/// The node at which the import begins.
const CUT: usize = 2;
const IMAGE_BYTES: u64 = 96 << 20;
/// With these the image has data for several rounds of the import's four requests.
const FILLER_FILES: u64 = 6;
/// Keeps the import from finishing before the test stops it.
const LINK_DELAY: Duration = Duration::from_millis(100);
/// A link that carries little for this long has delivered every request.
const QUIET: Duration = Duration::from_secs(1);
/// Less than a request with data, and more than keep-alives.
const QUIET_BYTES_MAX: u64 = 4096;
/// What a holder logs for each write that is too late.
const REFUSAL: &str = "refused a write of an import or restore that has ended";

pub(super) fn tell(folder: &Path) -> anyhow::Result<String> {
    SWITCH.create()?;
    let plan = Cluster::plan(folder).connect(SWITCH);
    let mut cluster = plan.serve(.., &[Nbd]).start()?;
    let source = image::make_with(folder, 0, IMAGE_BYTES, FILLER_FILES)?;
    let url = cluster.nodes[0].nbd_url("root");
    step("an ext4 image is imported beside a partition", || {
        import(&cluster, &source)
    })?;
    step("it is equal after kill -9 of the other nodes", || {
        let others = &mut cluster.nodes[..CUT];
        others.iter_mut().try_for_each(Node::kill)?;
        others.iter_mut().try_for_each(Node::spawn)?;
        (others.iter_mut()).try_for_each(|node| node.wait_line("serving").map(drop))?;
        await_release(&cluster)?;
        let copy = folder.join("copy");
        let mut convert = limited(qemu::COPY_TIMEOUT, "qemu-img");
        expected(
            convert
                .args(["convert", "-f", "raw", "-O", "raw", &url])
                .arg(&copy),
        )?;
        qemu::same(&source, &copy)?;
        image::check(&copy)
    })?;
    step("a host overwrites it, and leaves", || {
        qemu::io(&url, &[&format!("write -P 0x22 0 {IMAGE_BYTES}")])?;
        await_release(&cluster)
    })?;
    step("the first node returns, and the host's data stays", || {
        let cut = &cluster.nodes[CUT];
        cut.host()?.accept_all()?;
        cut.signal("CONT")?;
        // The waiting writes attach the disk, whether or not they are then refused.
        wait_until(|| Ok(cut.log()?.contains(REFUSAL) || holders(&cluster)? == json!([cut.name])))
            .context("no write had waited at the node")?;
        await_release(&cluster)?;
        qemu::io(&url, &[&format!("read -P 0x22 0 {IMAGE_BYTES}")])
    })?;
    let refused = cluster.nodes[CUT].log()?.matches(REFUSAL).count();
    Ok(format!("{refused} late writes were refused"))
}

/// Leaves the node [`CUT`] stopped and cut off, with writes that wait for the disk's attachment.
fn import(cluster: &Cluster, source: &Path) -> anyhow::Result<()> {
    let (cut, mut link) = (&cluster.nodes[CUT], Link::default());
    let first = link.relay_to(&cut.address)?;
    link.set_delay(LINK_DELAY);
    let (source, second) = (source.display(), &cluster.nodes[0].address);
    let line = format!("exec \"$0\" disk import '{source}' root --connect {first},{second}");
    let mut import = Background::start("disk import", &mut cluster.shell(&line))?;
    wait_until(|| Ok(link.bytes() > IMAGE_BYTES / 8))?;
    signal_group(import.pid(), "STOP")?;
    await_quiet(&link)?;
    await_release(cluster)?;

    let peers = format!("ip saddr {}-{}", SWITCH.host(0), SWITCH.host(1));
    cut.host()?.drop_incoming(&peers)?;
    let sent = link.bytes();
    signal_group(import.pid(), "CONT")?;
    wait_until(|| Ok(link.bytes() - sent > QUIET_BYTES_MAX)).context("the import did not go on")?;
    await_quiet(&link)?;
    cut.signal("STOP")?;
    link.cut_after(0);
    import.finish(CONVERGE_TIMEOUT)
}

fn await_quiet(link: &Link) -> anyhow::Result<()> {
    wait_until(|| {
        let before = link.bytes();
        std::thread::sleep(QUIET);
        Ok(link.bytes() - before < QUIET_BYTES_MAX)
    })
}

fn holders(cluster: &Cluster) -> anyhow::Result<Value> {
    Ok(cluster.ask("disk show root")?["disk"]["attached_to"].take())
}

fn await_release(cluster: &Cluster) -> anyhow::Result<()> {
    wait_until(|| Ok(holders(cluster)? == json!([])))
}
